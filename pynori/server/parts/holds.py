"""Ties a checked cluster-wide transaction to the documents of one instance, from its check until it is applied.

**Invariant:** a checked transaction is applied here to exactly the versions that it was checked against.

Two kinds of writes could come between. Other cluster-wide transactions are excluded by the cluster, which refuses a
`Basis` that one of them has outdated. This instance's ordinary writes are excluded by a *hold*: a lock on the documents
that ends only when the transaction has been applied here, or can no longer commit.

The proposer usually says which of the two has happened. If it does not, the instance reports a later raft index as
applied, and the cluster refuses the basis from then on. So time decides only when a hold ends, never whether it may.

Holds are in memory, and the disk only says whether there may be any. If so, the next start holds all documents until
the cluster refuses the earlier bases, and the transactions that it has accepted are applied.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any, Final

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.documents.database import Batch, Database
from pynori.documents.locks import Holder, Lock
from pynori.documents.trial import try_batch
from pynori.documents.wire import counts_of, covers
from pynori.errors import PynoriError, Unavailable, with_our_errors
from pynori.parts.part import Part
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.parts.cluster_transactions import ClusterTransactions

PROPOSER_SILENCE_S: Final = 2.0  # after which an instance ends a hold by itself
IDLE_S: Final = 5.0  # without a hold, after which the note on disk is erased
NOTE: Final = "holds"  # a position of the database: 1 while it may have holds


@dataclass(frozen=True, slots=True)
class _Hold:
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
        """is_complete: tells whether the instance has had all documents of its group at some time."""
        self._database = database
        self._state = state
        self._transactions = transactions
        self._is_complete = is_complete
        self._held: dict[str, _Hold] = {}
        self._taking_count = 0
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
        while True:
            try:
                await self._state.driver.read_barrier()
                await self._fence(self._state.raft_index)
                break
            except PynoriError:
                await asyncio.sleep(limits.REPLICATION_RETRY_MS_MIN / 1_000)
        self._database.locks.release(lock)
        self._erase_note_later()

    async def catch_up(self, index: int) -> int:
        """Apply all transactions up to a raft index at least, and return the index up to which they are applied."""
        await self._state.wait_for_index(index)
        has_others = len(self._state.records.instances(self._database.name)) > 1
        if has_others and not self._is_complete():
            raise Unavailable(f"node {self._state.node_tag} does not have all documents of '{self._database.name}' yet")
        return await self.apply_agreed()

    async def apply_agreed(self) -> int:
        """Apply the transactions that this node knows of, and return the raft index up to which they are applied."""
        index = self._state.raft_index
        await asyncio.shield(self._transactions.catch_up())  # one that is cancelled midway would be applied again
        return index

    async def take(self, id: str, index: int, trial: Batch) -> int:
        """Hold the documents of a batch, and return the raft index as of which the writer accepts the batch.

        That is not before `index`. Raises what the writer raises for the batch, and then holds nothing.
        """
        lock = Lock(trial, holder=Holder.CLUSTER_TRANSACTION)
        await self._database.locks.acquire(lock)
        self._taking_count += 1
        try:
            since = await self.catch_up(index)
            await try_batch(self._database, trial)
            await self._note()
        except BaseException:
            self._database.locks.release(lock)
            raise
        finally:
            self._taking_count -= 1
        timer = asyncio.get_running_loop().call_later(PROPOSER_SILENCE_S, self._start_revoking, id)
        self._held[id] = _Hold(lock, since, timer)
        return since

    async def end(self, id: str, index: int) -> None:
        """End a hold whose transaction has this raft index, or 0 if it was refused or never proposed."""
        if id in self._held and index > self._transactions.last_applied:
            await self._state.wait_for_index(index)
            await self.apply_agreed()
        self.release(id)

    def release(self, id: str) -> None:
        """End a hold whose transaction is applied here, or cannot commit."""
        if (hold := self._held.pop(id, None)) is not None:
            hold.timer.cancel()
            self._database.locks.release(hold.lock)

    async def _note(self) -> None:
        """Return when the disk says that this instance may have holds."""
        noted = self._noted
        if noted is None or (noted.done() and noted.exception() is not None):
            noted = self._noted = self._write_note(1)
        self._erase_note_later()
        await asyncio.shield(noted)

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
        with suppress(PynoriError):  # the next start then waits for the cluster without need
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
        """Have the cluster refuse this instance's bases up to a raft index, and apply what it has accepted before."""
        reported = 0
        while reported <= since:  # each report raises the raft index
            reported = await self.apply_agreed()
            await self._state.transactions.applied(self._database.name, reported)
        await self.apply_agreed()

    @with_our_errors
    def deleted_among(self, seen: Mapping[str, str]) -> list[str]:
        """Return the ids of the documents that a cluster-wide transaction has deleted, of some that have no guard.

        `seen` has the change vectors under which a client has read them. Any thread may call it.
        """
        present = counts_of(self._database.change_vector)
        deleted = []
        with closing(self._database.snapshot()) as snapshot:
            for id, vector in seen.items():
                newest = snapshot.newest(id)
                if newest is None:  # its tombstone is purged, or it has not arrived yet
                    is_deleted = bool(counts := counts_of(vector)) and covers(present, counts)
                else:
                    is_deleted = newest.kind != "DOCUMENT" and "TRXN:" in newest.change_vector
                if is_deleted:
                    deleted.append(id)
        return deleted

    def is_busy(self) -> bool:
        return bool(self._held or self._taking_count or self._database.locks)

    async def close(self) -> None:
        for hold in self._held.values():
            hold.timer.cancel()
        self._database.locks.abandon(Holder.CLUSTER_TRANSACTION)
        await self._tasks.cancel()
        if self._idle_timer is not None:
            await self._erase_note()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
