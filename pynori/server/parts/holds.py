"""Keeps the documents of a cluster-wide transaction unchanged on one instance, from its check until it is applied.

Before a transaction is proposed to the cluster, an instance locks its documents, lets the earlier writes finish, and
checks it. The proposal then carries a `Basis`: the ids of the checked documents, and the raft index up to which the
instance had applied transactions at the time. In a group of several instances it also describes the checked versions
(`checked_versions.py`).

**Invariant:** a checked transaction replaces only the versions that it was checked against. A write that another
instance has accepted meanwhile is concurrent, and becomes a conflict.

Other cluster-wide transactions are excluded by the cluster, which refuses a basis that one of them has outdated. This
instance's ordinary writes are excluded by a *hold*: a lock on the documents that ends only when the transaction has
been applied here, or can no longer commit.

The proposer usually tells the instance which of the two has happened. If it stays silent, the instance *revokes* the
hold: it reports a later raft index as applied, after which the cluster refuses the old basis. A timeout thus only
starts the revocation, and safety never depends on a clock.

Holds are kept in memory. A flag on disk, the *note*, says only whether there may be any. If it is set at the next
start, all documents are locked until the cluster refuses the earlier bases and the transactions that it had accepted
are applied.

A session's hold is lighter (`take_for_session`). It is shared, has no note, and simply expires, so that sessions
never keep an instance without a quorum from taking ordinary writes. The invariant does not need it. It only spares this
instance's own writes from a conflict with the session.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

from pynori_core.documents import key_of

from pynori import limits
from pynori.cluster.model.compare_exchange import CheckedVersions
from pynori.cluster.state import ClusterState
from pynori.documents.database import Batch, Database
from pynori.documents.locks import Holder, Lock
from pynori.errors import PynoriError, Unavailable
from pynori.parts.part import Part
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.parts.checked_versions import Writes, read_versions
from pynori.server.parts.cluster_transactions import ClusterTransactions

PROPOSER_SILENCE_S: Final = 2.0  # If the proposer has not ended a hold by then, the instance revokes it.
IDLE_S: Final = 5.0  # The note on disk is erased after this long without a hold.
NOTE: Final = "holds"  # a position of the database: 1 while it may have holds

Result = TypeVar("Result")


@dataclass(frozen=True, slots=True)
class _Hold:
    """The lock of one hold, the raft index of its basis, and the timer that starts its revocation."""

    lock: Lock
    since: int
    timer: asyncio.TimerHandle


class Holds(Part):
    """The holds of one instance, by the ids that their proposers have given them. Belongs to its event loop."""

    def __init__(
        self,
        database: Database,
        state: ClusterState,
        transactions: ClusterTransactions,
        is_complete: Callable[[], bool],
    ) -> None:
        """`is_complete` returns whether the instance has had all documents of its group at some time."""
        self._database = database
        self._state = state
        self._transactions = transactions
        self._is_complete = is_complete
        self._held: dict[str, _Hold] = {}
        self._taking_count = 0
        self._next_settling: asyncio.Task[int] | None = None  # of `_settle`, until it has started
        self._noted: asyncio.Future[Any] | None = None  # the write of NOTE, unless that has been erased since
        self._idle_timer: asyncio.TimerHandle | None = None
        self._tasks = Tasks()

    def recover(self) -> None:
        """Hold all documents if the last run may have ended with holds. Call it before the instance takes writes."""
        if self._database.position(NOTE):
            lock = Lock.of_all(Holder.CLUSTER_TRANSACTION)
            self._database.locks.take(lock)
            self._tasks.start(f"end of the earlier holds in {self._database.name}", self._revoke_earlier(lock))

    async def _revoke_earlier(self, lock: Lock) -> None:
        """Revoke any holds from before the restart, retrying until that succeeds, and then release `lock`."""
        while True:
            try:
                await self._state.driver.read_barrier()
                await self._fence(self._state.raft_index)
                break
            except PynoriError:
                await asyncio.sleep(limits.REPLICATION_RETRY_MS_MIN / 1_000)
        self._database.locks.release(lock)
        self._erase_note_later()

    @property
    def has_all_documents(self) -> bool:
        """Whether cluster-wide work may rely on this instance's documents: it is complete, or the only one."""
        return self._is_complete() or len(self._state.records.instances(self._database.name)) <= 1

    async def catch_up(self, index: int) -> int:
        """Apply all transactions up to a raft index at least, and return the index up to which they are applied."""
        await self._state.wait_for_index(index)
        if not self.has_all_documents:
            raise Unavailable(f"node {self._state.node_tag} does not have all documents of '{self._database.name}' yet")
        return await self._apply_agreed()

    async def _apply_agreed(self) -> int:
        """Apply the transactions that this node knows of, and return the raft index up to which they are applied."""
        index = self._state.raft_index
        await shield(self._transactions.catch_up())  # one that is cancelled midway would be applied again
        return index

    async def take(self, id: str, lock: Lock, check: Callable[[], Awaitable[Result]]) -> tuple[int, Result]:
        """Take a lock under the hold `id`, and call `check` when the earlier writes and transactions are stored.

        Return the raft index for the basis, and the result of `check`. If that raises an error, nothing is held.
        """
        await self._database.locks.acquire(lock)
        self._taking_count += 1
        try:
            if self._next_settling is None:
                self._next_settling = asyncio.create_task(self._settle())
            settled_index = await shield(self._next_settling)
            # A later transaction may be applied by now. Its report would make the cluster refuse an older basis.
            since = max(settled_index, self._transactions.last_applied)
            result = await check()
            await self._note()
        except BaseException:
            self._database.locks.release(lock)
            raise
        finally:
            self._taking_count -= 1
        timer = asyncio.get_running_loop().call_later(PROPOSER_SILENCE_S, self._start_revoking, id)
        self._held[id] = _Hold(lock, since, timer)
        return since, result

    async def _settle(self) -> int:
        """Wait for the batches that the writer has now, and then return the result of `catch_up`.

        One call serves all holds that have taken their locks before it starts, and no later one.
        """
        self._next_settling = None
        await self._database.finish_writes()
        return await self.catch_up(0)

    async def take_for_session(self, id: str, document_ids: Collection[str]) -> None:
        """Make ordinary writes of some documents wait until the hold `id` is ended, or expires."""
        is_long = len(document_ids) > limits.GIL_STEP_ITEMS
        lock = await gil.run(is_long, partial(Lock.of_keys, map(key_of, document_ids), Holder.SESSION))
        await self._database.locks.acquire(lock)
        timer = asyncio.get_running_loop().call_later(PROPOSER_SILENCE_S, self.release, id)
        self._held[id] = _Hold(lock, 0, timer)

    async def read_versions(self, writes: Writes, sets_guards: bool = True) -> CheckedVersions:
        """Return the versions of locked documents, including the writes that were submitted before the lock.

        A version that replication brings later counts as concurrent.
        """
        await self._database.finish_writes()
        # A write that sets no guard must not take over the `TRXN` entry of another document through the common vector.
        applied = self._transactions.applied_vector if sets_guards else self._transactions.applied_commands
        read = partial(read_versions, self._database, writes, applied)
        return await gil.run(len(writes) > limits.GIL_STEP_ITEMS, read)

    async def end(self, id: str, index: int) -> None:
        """End a hold after applying its transaction, whose raft index is `index`.

        `index` is 0 if the transaction was refused or never proposed.
        """
        if id in self._held and index > self._transactions.last_applied:
            await self._state.wait_for_index(index)
            await self._apply_agreed()
        self.release(id)

    def release(self, id: str) -> None:
        """End a hold whose transaction is applied here, or cannot commit."""
        if (hold := self._held.pop(id, None)) is not None:
            hold.timer.cancel()
            self._database.locks.release(hold.lock)

    async def _note(self) -> None:
        """Write the note that this instance may have holds, unless it is already set, and wait until it is on disk."""
        noted = self._noted
        if noted is None or (noted.done() and noted.exception() is not None):
            noted = self._noted = self._write_note(1)
        self._erase_note_later()
        await shield(noted)

    def _write_note(self, value: int) -> asyncio.Future[Any]:
        batch = Batch()
        batch.set_position(NOTE, value)
        return self._database.submit_here(batch, is_accepted=True)

    def _erase_note_later(self) -> None:
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_S, self._start_erasing)

    def _start_erasing(self) -> None:
        self._tasks.start(f"note of the holds in {self._database.name}", self._erase_note())

    async def _erase_note(self) -> None:
        if self._held or self._taking_count:
            self._erase_note_later()
            return
        self._noted = self._idle_timer = None
        with suppress(PynoriError):  # If this fails, the next start merely waits for the cluster unnecessarily.
            await self._write_note(0)

    def _start_revoking(self, id: str) -> None:
        self._tasks.start(f"end of a hold in {self._database.name}", self._revoke(id))

    async def _revoke(self, id: str) -> None:
        """Have the cluster refuse the basis of a hold from now on, and end the hold."""
        while (hold := self._held.get(id)) is not None:
            try:
                await self._fence(hold.since)
                self.release(id)
            except PynoriError:
                await asyncio.sleep(limits.REPLICATION_RETRY_MS_MIN / 1_000)

    async def _fence(self, since: int) -> None:
        """Make the cluster refuse this instance's bases up to raft index `since`.

        The transactions that the cluster accepted before that are applied before this returns.
        """
        reported = 0
        while reported <= since:  # each report raises the raft index
            reported = await self._apply_agreed()
            await self._state.transactions.applied(self._database.name, reported)
        await self._apply_agreed()

    def is_busy(self) -> bool:
        return bool(self._held or self._taking_count or self._database.locks)

    async def close(self) -> None:
        for id, hold in list(self._held.items()):
            hold.timer.cancel()
            if hold.lock.holder is Holder.SESSION:
                self.release(id)
        self._database.locks.abandon(Holder.CLUSTER_TRANSACTION)
        await self._tasks.cancel()
        if self._idle_timer is not None:
            await self._erase_note()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
