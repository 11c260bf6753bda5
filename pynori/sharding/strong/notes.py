"""The agreed notes of a shard, as one instance reads and writes them. PROTOCOL.md has their formats.

The writer enforces the locks (`writer/shard_locks.pyx`). This module only waits for them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import closing, suppress
from typing import Final, TypeVar

import msgspec
from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import SHARD_LOCKS, blocking_lock, changed_keys, lock_has_any, write_agreed_note

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.errors import Corrupt, DatabaseClosed, Overloaded, PartLocked, ShardMoved, ShardUnavailable, with_our_errors
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance
from pynori.sharding.strong.lock_queue import LockQueue, Waiter
from pynori.sharding.surveys import ChangedKeys
from pynori.strong.host import SequenceEnded

FORMAT_VERSION: Final = 1
# The ids of the notes. Those of a transaction have its id as their name.
LOCKS: Final = SHARD_LOCKS
INTENTS: Final = "agreed/intents"
DECISIONS: Final = "agreed/decisions"
GENERATION: Final = "agreed/generation"
CONDITIONS: Final = "agreed/conditions"
SLOT: Final = b""  # the name of the note among them that has the id of the only one
# The names of closures begin with one of these.
FENCE: Final = b"fence/"
CUT: Final = b"cut/"
_CATCH_UP_S: Final = 0.1  # after which a member that waits for a lock asks whether it has missed a commit
_BUSY: Final = "other batches kept locking a document. This request has written nothing. Try again."

Result = TypeVar("Result")


class Intent(msgspec.Struct, array_like=True, frozen=True):
    """What belongs to the lock of a transaction."""

    version: int
    coordinator: Instance  # Its shard is the *home* of the transaction, which has the decision.
    part: Part | None  # None in the home shard, whose part is written with the decision
    changes: dict[bytes, list[bytes]] | None = None  # the `ChangedKeys` of the home's part


class Decision(msgspec.Struct, array_like=True, frozen=True):
    """A committed transaction, of which some intents may be left."""

    version: int
    timestamp: int
    participants: list[Instance]


class Conditional(msgspec.Struct, array_like=True, frozen=True):
    """A transaction that has all its locks, and is committed if the cluster changes its compare-exchange values."""

    version: int
    part: Part  # of the home
    decision: Decision
    condition: bytes
    after: int  # the raft index of the cluster's previous decision for this home


Note = TypeVar("Note", Intent, Decision, Conditional)


def is_closure(lock_name: bytes) -> bool:
    return lock_name.startswith((FENCE, CUT))


def cut_name(holder: str, id: bytes) -> bytes:
    """Return the name of a cut's closure. `holder` is the tag of the node that takes the snapshot."""
    return CUT + f"{holder}/{id.hex()}".encode()


def holder_of_cut(lock_name: bytes) -> str:
    holder, _, _ = lock_name.removeprefix(CUT).partition(b"/")
    return holder.decode()


@with_our_errors
def erasure_of(name: bytes, *ids: str) -> Batch:
    """Return the batch that erases the notes of a name, as far as they exist."""
    batch = Batch()
    for id in ids:
        write_agreed_note(batch, id, name, b"")
    return batch


class AgreedNotes:
    """Belongs to the database's event loop, but any thread may read. Reads are stale unless they follow `catch_up`."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._overdue: set[bytes] = set()  # the locks for which somebody has waited in vain
        self._queue = LockQueue()
        self._has_log = True
        self._taking_count = 0  # of the locks that are on their way to the writer
        self._is_unlocked = False  # known only without a log, when every lock is taken through this object

    def follow(self, has_log: bool) -> None:
        self._has_log = has_log
        self._is_unlocked = False

    async def catch_up(self) -> None:
        """Return when this instance has every commit that was agreed before the call."""
        if (read_barrier := self._database.read_barrier) is None:
            if self._has_log:
                raise DatabaseClosed(f"the database '{self._database.name}' is closed")
            return
        try:
            await read_barrier()
        except SequenceEnded as error:
            raise ShardMoved(f"'{self._database.name}' is giving up its log") from error

    def may_have_locks(self) -> bool:
        """Return False only if the writer meets no lock before a batch that it gets now. This is usually quick."""
        if not (self._is_unlocked or self._has_log or self._taking_count or self._database.may_become_strong):
            self._is_unlocked = not self.names(LOCKS)
        return not self._is_unlocked

    def take_lock(self, taking: Batch) -> asyncio.Future[list[CommandResult]]:
        """Give the writer a batch that stores a lock."""
        taken = self._database.submit_here(taking)
        self._is_unlocked = False
        self._taking_count += 1
        taken.add_done_callback(self._end_taking)
        return taken

    def _end_taking(self, taken: object) -> None:
        self._taking_count -= 1

    @with_our_errors
    def read(self, id: str, name: bytes) -> bytes:
        """Return the body of a note, or b"" if there is none."""
        with closing(self._database.snapshot()) as snapshot:
            note = snapshot.extension(Kind.NOTE, id, name)
        return b"" if note is None else note.body

    def decode(self, id: str, name: bytes, form: type[Note]) -> Note | None:
        if not (body := self.read(id, name)):
            return None
        try:
            note = msgspec.msgpack.decode(body, type=form)
        except msgspec.DecodeError as error:
            raise Corrupt(f"a note of a batch over several shards cannot be read: {error}") from None
        if note.version != FORMAT_VERSION:
            raise Corrupt(f"a note of a batch over several shards has the unknown format {note.version}")
        return note

    @with_our_errors
    def names(self, id: str, prefix: bytes = b"") -> list[bytes]:
        with closing(self._database.snapshot()) as snapshot:
            return [note.name for note in snapshot.extensions(Kind.NOTE, id, prefix, bodies=False)]

    def lock_names(self, keys: Collection[bytes] | None = None) -> list[bytes]:
        """Return the ids of the transactions that have locks, or of those that lock one of some documents."""
        names = [name for name in self.names(LOCKS) if not is_closure(name)]
        if keys is None:
            return names
        return [name for name in names if (body := self.read(LOCKS, name)) and lock_has_any(body, keys)]

    def read_changes(self, name: bytes) -> ChangedKeys:
        """Return what a transaction is going to change in this shard."""
        intent = self.decode(INTENTS, name, Intent)
        if intent is None:
            return {}
        return intent.changes if intent.part is None else changed_keys(intent.part.batch())

    async def write(self, id: str, name: bytes, body: bytes) -> None:
        batch = Batch()
        write_agreed_note(batch, id, name, body)
        await (self.take_lock(batch) if id == LOCKS and body else self._database.submit_here(batch))

    async def wait_for_release(self, lock_name: bytes, deadline: float) -> None:
        """Return when a lock is gone. Raises ShardUnavailable at the deadline, a time of the event loop.

        After that, waits for the same lock are short. Patches would otherwise hold each other up in their queue.
        If most of the time has gone to other locks, this one is not to blame, and the error is Overloaded.
        """
        now = asyncio.get_running_loop().time()
        is_to_blame = lock_name in self._overdue or deadline - now > limits.SHARD_LOCK_WAIT_MS_MAX / 1_000 / 2
        if lock_name in self._overdue:
            deadline = now + _CATCH_UP_S
        committed = asyncio.Event()
        self._database.listen(committed.set)
        try:
            async with asyncio.timeout_at(deadline):
                while self.names(LOCKS, lock_name):
                    committed.clear()
                    await self._wait_for_commit(committed)
        except TimeoutError:
            if not is_to_blame:
                raise Overloaded(_BUSY) from None
            self._overdue = {lock_name, *self._overdue.intersection(self.names(LOCKS))}
            raise ShardUnavailable(
                f"a document of '{self._database.name}' is locked by a batch over several shards that has not ended. "
                "This request has written nothing. See /health."
            ) from None
        finally:
            self._database.unlisten(committed.set)

    async def _wait_for_commit(self, committed: asyncio.Event) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S):
                await committed.wait()
                return
        await self.catch_up()

    async def past_locks(
        self, write: Callable[[], Awaitable[Result]], waiter: Waiter, deadline: float | None
    ) -> Result:
        """Repeat a write for as long as the writer refuses it for a lock. Without a deadline, raise PartLocked."""
        try:
            while True:
                try:
                    return await write()
                except Overloaded as error:
                    if not (lock_name := blocking_lock(error)):
                        raise
                if is_closure(lock_name):  # It may be waiting for the other locks of this very batch.
                    raise ShardMoved(f"'{self._database.name}' is being replaced, or is taking a snapshot")
                if deadline is None:
                    raise PartLocked("another batch over several shards has locked a document")
                self._queue.enter(waiter)
                await self.wait_for_release(lock_name, deadline)
                if asyncio.get_running_loop().time() > deadline:
                    raise Overloaded(_BUSY)
        finally:
            self._queue.leave(waiter)

    async def lock_in_turn(self, take: Callable[[], Awaitable[object]], waiter: Waiter, deadline: float | None) -> None:
        """As `past_locks`, for a write that takes a lock. The writes that wait for its documents go first."""
        try:
            if deadline is not None:
                await self._queue.wait_for_turn(waiter, deadline)
            elif self._queue.is_in_way_of(waiter):
                raise PartLocked("another write is waiting for a document")
            await self.past_locks(take, waiter, deadline)
        finally:
            self._queue.leave(waiter)
