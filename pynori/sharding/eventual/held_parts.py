"""The parts of batches over several shards that an instance holds until it learns whether to write or drop them.

A *part* is the commands of such a batch for one shard. An instance holds two kinds, and this module has their common
base class: *intents*, which it has prepared and is to write itself (`intents.py`), and *copies* of the parts that
another instance of its shard is to write (`standby.py`).

A held part locks its documents. To survive a restart it is stored in a *note*, a row that is not replicated. A part
that is still held after DOUBT_S is *in doubt*: the instance then asks other instances what has become of its batch
(`resolve_old`).
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from contextlib import ExitStack, closing
from typing import ClassVar, Final

import msgspec
from pynori_core.documents import Batch

from pynori.documents.database import Database
from pynori.documents.kinds import Kind, note_command
from pynori.documents.locks import Lock, Locks
from pynori.errors import BadRequest, Conflict, Corrupt, OperationFailed, PynoriError, with_our_errors
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.sharding.eventual.decisions import FORMAT_VERSION, Transaction, add_receipt
from pynori.sharding.parts import Part, records_of
from pynori.sharding.shards import Instance, Shards

DOUBT_S: Final = 1.0  # the age at which a part is in doubt
PROBLEM_S: Final = 5.0  # the age at which it is reported
LOGGED_IDS_MAX: Final = 20


class Primary(msgspec.Struct, array_like=True, frozen=True):
    """The instance that is to write a part, as its standby knows it."""

    node: str
    id: str  # The primary's instance id, which changes if it loses its files.
    etag: int  # The primary is known not to have written the part at or before this etag.


class StoredPart(msgspec.Struct, array_like=True, frozen=True):
    """The body of a part's note."""

    version: int
    transaction: Transaction
    part: Part
    primary: Primary | None = None  # only a copy has one
    is_committed: bool = False  # Set only in a copy, which may have to wait after it has learned of the commit.
    timestamp: int = 0  # of the batch. Only a copy has it, since an intent is stored before it is chosen.

    @property
    def awaited_node(self) -> str:
        """The node that the part waits for: the coordinator's for an intent, and the primary's for a copy."""
        return self.transaction.coordinator.node if self.primary is None else self.primary.node

    def lock(self, batch: Batch) -> Lock:
        """Return the lock for the part, whose commands `batch` has."""
        lock = Lock(batch, self.awaited_node, self.part.source_keys())
        lock.announce(self.transaction.id, batch)
        return lock


class HeldPart:
    """A part in memory."""

    def __init__(self, stored: StoredPart, lock: Lock) -> None:
        self.id = stored.transaction.id
        self.stored = stored
        self.lock = lock
        self.has_note = False  # True as soon as a note may have been stored.
        self.since = asyncio.get_running_loop().time()  # When this instance began to hold it.
        # When the part was last known not to be written. None if it was loaded from a note after a restart.
        self.unwritten_at: float | None = self.since
        self.turn = asyncio.Lock()  # A mutex, held by whoever stores, applies or drops it.
        self.holds = ExitStack()  # Keeps the contents of its attachments from being deleted.
        self.failure = ""  # Why the last attempt to resolve it has failed.

    def describe(self) -> str:
        """Return its first ids, for the log."""
        return ", ".join(dict.fromkeys(command[1] for command in self.stored.part.commands[:LOGGED_IDS_MAX]))


class HeldParts(ABC):
    """The parts of one kind that an instance holds. Belongs to its event loop."""

    notes_id: ClassVar[str]  # each note is named by its transaction

    def __init__(self, database: Database, own: Instance, locks: Locks, shards: Shards) -> None:
        self._database = database
        self._own = own
        self._locks = locks
        self._shards = shards
        self._loop = asyncio.get_running_loop()
        self._held: dict[bytes, HeldPart] = {}  # by the id of the transaction
        self._load()

    def __len__(self) -> int:
        return len(self._held)

    def __contains__(self, id: bytes) -> bool:
        return id in self._held

    @with_our_errors
    def _load(self) -> None:
        """Load the parts that were held when the database was last closed, and lock their documents again."""
        with closing(self._database.snapshot()) as snapshot:
            notes = snapshot.extensions(Kind.NOTE, self.notes_id)
        for note in notes:
            try:
                stored = msgspec.msgpack.decode(note.body, type=StoredPart)
            except msgspec.DecodeError as error:
                raise Corrupt(f"a prepared part of a batch cannot be read: {error}") from None
            if stored.version != FORMAT_VERSION:
                raise Corrupt(f"a prepared part of a batch has the unknown format {stored.version}")
            held = self._add(stored, stored.lock(stored.part.batch()))
            held.has_note = True
            held.unwritten_at = None
            held.lock.timestamp_min = 0

    def _add(self, stored: StoredPart, lock: Lock) -> HeldPart:
        """Begin to hold a part in memory: lock its documents, and keep the contents of its attachments."""
        self._locks.take(lock)
        held = HeldPart(stored, lock)
        self._held[held.id] = held
        held.holds.enter_context(self._database.contents.held(stored.part.contents()))
        return held

    def _remove(self, held: HeldPart) -> None:
        """Stop holding a part, and release what `_add` has acquired."""
        del self._held[held.id]
        held.holds.close()
        self._locks.release(held.lock)

    # ---- writes, for which the caller holds the lock `HeldPart.turn`

    async def _note_batch(self, held: HeldPart) -> Batch:
        """Return the batch that stores a part's note."""
        held.has_note = True
        stored = held.stored
        return await gil.run(
            stored.part.is_large, lambda: self._add_note_command(Batch(), held.id, msgspec.msgpack.encode(stored))
        )

    @with_our_errors
    def _add_note_command(self, batch: Batch, id: bytes, body: bytes) -> Batch:
        """Add the command that writes a note, or erases it if there is no body."""
        note_command(self.notes_id, id, body).add(batch)
        return batch

    async def _write(self, held: HeldPart, timestamp: int) -> list[bytes]:
        """Write a part with the timestamp of its batch and with its receipt, and return the records of its results."""
        part = held.stored.part

        @with_our_errors
        def make_batch() -> Batch:
            batch = self._add_note_command(part.batch(may_be_refused=False), held.id, b"")
            add_receipt(batch, held.id, timestamp)
            return batch

        results = await self._database.submit_here(await gil.run(part.is_large, make_batch), timestamp=timestamp)
        self._remove(held)
        return records_of(results[: len(part.commands)])

    async def _drop(self, held: HeldPart) -> None:
        """Forget a part and erase its note.

        The locks are released without waiting for the erasure, because the writer executes any later write after it.
        """
        erased = self._database.submit_here(self._add_note_command(Batch(), held.id, b"")) if held.has_note else None
        self._remove(held)
        if erased is not None:
            await erased

    # ---- ending a part

    async def drop(self, id: bytes) -> None:
        """Forget a part without writing it, if it is still there."""
        if (held := self._held.get(id)) is not None:
            async with held.turn:
                if id in self._held:
                    await self._drop(held)

    async def _give_up(self, held: HeldPart) -> None:
        """Drop a part whose coordinator was lost with all proofs of a commit, and log that."""
        node = held.stored.transaction.coordinator.node
        text = f"a batch of the lost node {node} is given up, because no node has a receipt of its commit"
        log.warn("sharding", text, db=self._shards.database)
        await self.drop(held.id)

    async def _write_late(self, held: HeldPart, timestamp: int) -> list[bytes] | None:
        """Write a part whose batch has turned out to be committed, if it is still there. Return its results."""
        async with held.turn:
            if held.id not in self._held:
                return None
            try:
                return await self._write(held, timestamp)
            except (BadRequest, Conflict, OperationFailed) as error:
                # A write that is exempt from the locks has changed a document. The part can never succeed, so keeping
                # its documents locked would not help.
                text = f"a committed part for {held.describe()} cannot be applied: {error}"
                log.error("sharding", text, db=self._database.name)
                await self._drop(held)
                return None

    async def resolve_old(self) -> None:
        """Find out what has become of the parts that are in doubt, and end them."""
        now = self._loop.time()
        in_doubt = [held for held in self._held.values() if now - held.since > DOUBT_S and not held.turn.locked()]
        await asyncio.gather(*map(self._try_to_resolve, in_doubt))

    async def _try_to_resolve(self, held: HeldPart) -> None:
        """Resolve a part, or record why that is not possible now."""
        try:
            await self._resolve(held)
            held.failure = ""
        except PynoriError as error:
            held.failure = error.message

    @abstractmethod
    async def _resolve(self, held: HeldPart) -> None:
        """Write or drop a part that is in doubt, unless its batch is still running.

        If that is not possible now, raise a PynoriError that gives the reason.
        """

    def stuck(self) -> list[HeldPart]:
        """Return the parts that have waited long for a node."""
        now = self._loop.time()
        return [held for held in self._held.values() if now - held.since > PROBLEM_S and held.failure]


def problems_of(stuck: list[HeldPart]) -> list[Problem]:
    """Return the problem that reports some parts which wait for a node, if there are any."""
    if not stuck:
        return []
    nodes = ", ".join(sorted({held.stored.awaited_node for held in stuck}))
    document_count = sum(len(held.lock.keys) for held in stuck)
    text = f"{document_count} documents are locked by batches that wait for node {nodes}: {stuck[0].failure}"
    return [Problem("shard-locks", text, "Start that node. If it is lost, remove it from the cluster.")]
