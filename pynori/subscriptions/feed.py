"""The *feed* of one subscription, which hands batches to its workers and stores how far they have come.

Each etag of the item stream is in one of three states: *done*, in a worker's unacknowledged batch, or *free*, which
means that it has yet to be read. The stored position is just before the first etag that is not done. If a worker
leaves, its batch becomes free again. A document is with only one worker at a time: its next version stays free until
the batch with the previous version has ended.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Any

from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import OperationCanceled, PynoriError, SubscriptionInUse
from pynori.parts.expiration import TimeRules
from pynori.parts.runner import Host
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import wire_time
from pynori.subscriptions.batches import STREAM_END, Batch, Range, is_plain, read_batch
from pynori.subscriptions.definitions import Entry, Position, Store

# Returns when this instance has the writes that the other members of its database have accepted so far.
WaitForMembers = Callable[[], Awaitable[None]]


class Strategy(StrEnum):
    """What a new worker does if the subscription already has other workers."""

    OPEN_IF_FREE = "OpenIfFree"
    TAKE_OVER = "TakeOver"
    WAIT_FOR_FREE = "WaitForFree"
    CONCURRENT = "Concurrent"


@dataclass(slots=True, eq=False)
class Worker:
    """One connection, as its feed knows it."""

    id: str
    strategy: Strategy
    batch_count_max: int
    ends_when_empty: bool
    address: str
    connected_at: str
    end: Callable[[PynoriError], None]  # tells the client why, and closes the connection
    probe: Callable[[], None]  # sends a heartbeat, which shows whether the client is still there
    settles_expiry: bool = True  # It gets no expired document. RavenDB's clients may, until the next sweep.
    batch: Batch | None = None  # The batch that it has not yet acknowledged.

    def shown(self) -> dict[str, Any]:
        return {
            "WorkerId": self.id, "ClientUri": self.address, "Strategy": self.strategy.value,
            "ConnectedAt": self.connected_at, "DocumentsInFlight": self.batch.count if self.batch else 0,
        }  # fmt: skip


@dataclass(slots=True)
class Totals:
    """The counts of one subscription on this node, since the database was opened."""

    acknowledged: int = 0  # documents
    failed: int = 0
    last_failure: str | None = None


class Feed:
    """Distributes one subscription while it has workers on this node. Belongs to the database's event loop."""

    def __init__(
        self,
        entry: Entry,
        database: Database,
        host: Host,
        store: Store,
        totals: Totals,
        feed_count: Callable[[], int],
        wait_for_members: WaitForMembers | None,
        time_rules: TimeRules,
    ) -> None:
        self.entry = entry  # Kept up to date. A change of its `Version` ends the feed.
        self.workers: list[Worker] = []
        self.waiting: list[Worker] = []
        self._database, self._host, self._store, self._totals = database, host, store, totals
        self._feed_count = feed_count
        self._wait_for_members = wait_for_members
        self._time_rules = time_rules
        etag, seen = Position.of(entry, database)
        self._free = [Range(etag, STREAM_END, seen)]  # in order
        self._reading = asyncio.Lock()
        self._news = asyncio.Event()  # there may be something to read
        self._news.set()
        self._vacancy = asyncio.Event()
        self._is_behind = False  # the last read has not come to the end
        self._is_unstored = False  # Documents were skipped since the position was last stored.
        self._stored_ms = self._delivered_ms = host.clock.monotonic_ms()

    def wake(self) -> None:
        self._news.set()

    # ---- workers

    async def admit(self, worker: Worker) -> None:
        """Wait until a worker may receive batches, as its strategy decides. Raises: SubscriptionInUse.

        The caller must call `leave` afterwards, even if this fails.
        """
        self.waiting.append(worker)
        for other in list(self.workers):
            if worker.strategy is Strategy.TAKE_OVER or other.id == worker.id:
                self.leave(other)
                other.end(SubscriptionInUse("another worker has taken the subscription over"))
        if not self._has_room(worker):
            for other in self.workers:
                other.probe()
            grace_s = None if worker.strategy is Strategy.WAIT_FOR_FREE else limits.SUBSCRIPTION_VACANCY_MS / 1_000
            try:
                async with asyncio.timeout(grace_s):
                    while not self._has_room(worker):
                        self._vacancy.clear()
                        await self._vacancy.wait()
            except TimeoutError:
                name = self.entry["SubscriptionName"]
                raise SubscriptionInUse(f"the subscription '{name}' is in use by another worker") from None
        self.waiting.remove(worker)
        self.workers.append(worker)
        await self._store_position(LastClientConnectionTime=worker.connected_at)

    def _has_room(self, worker: Worker) -> bool:
        """Return whether a worker may start now: it is the only one, or it and the present ones are concurrent."""
        return not self.workers or worker.strategy is self.workers[0].strategy is Strategy.CONCURRENT

    def leave(self, worker: Worker) -> None:
        """Remove a worker. Its unacknowledged batch becomes free for the others."""
        if worker in self.waiting:
            self.waiting.remove(worker)
        elif worker in self.workers:
            self.workers.remove(worker)
            if worker.batch is not None:
                self._free = sorted(self._free + worker.batch.taken)
                worker.batch = None
            self._news.set()
            self._vacancy.set()

    # ---- batches

    async def next_batch(self, worker: Worker) -> Batch | None:
        """Wait for the worker's next batch. Raises: PynoriError.

        Return None if no documents are left and the worker has asked to end in that case. That includes the documents
        which other members had at the call, since the worker's program may have written them there.
        """
        wait_for_members = self._wait_for_members
        while True:
            async with self._reading:
                if not worker.ends_when_empty:
                    await self._wait_for_news()
                elif self._database.read_barrier is not None:
                    await self._database.read_barrier()
                if worker.settles_expiry and self._time_rules.is_due():
                    await self._time_rules.settle()
                batch = await self._read(worker)
            if batch.count:
                await self._host.confirm_majority()
                self._delivered_ms = self._host.clock.monotonic_ms()
                return batch
            self._is_unstored |= batch.has_examined
            if not batch.is_complete:
                await self._store_when_due()
            elif not worker.ends_when_empty:
                await self._pause()
            elif wait_for_members is not None:
                await wait_for_members()
                wait_for_members = None
            elif len(self._free) == 1:  # Only the empty rest of the stream is left.
                await self._store_position()
                return None
            else:  # What is left is blocked by the batches of other workers.
                await self._wait_for_news()

    async def _wait_for_news(self) -> None:
        while not self._news.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.SUBSCRIPTION_STORE_MS / 1_000 if self._is_unstored else None):
                    await self._news.wait()
            await self._store_when_due()

    async def _pause(self) -> None:
        """Sleep after an empty read, so that many subscriptions that match nothing do not all read after each commit.

        The pause grows with the time since the last delivery, up to a limit that grows with the number of feeds.
        """
        idle_ms = self._host.clock.monotonic_ms() - self._delivered_ms
        await asyncio.sleep(min(idle_ms / 10, (self._feed_count() - 1) * limits.SUBSCRIPTION_PAUSE_MS) / 1_000)
        await self._store_when_due()

    async def _read(self, worker: Worker) -> Batch:
        """Read the next batch from the free ranges: on the event loop if that is quick, and otherwise in a thread."""
        self._news.clear()
        ranges = list(self._free)
        is_concurrent = worker.strategy is Strategy.CONCURRENT
        busy = b"".join(other.batch.claims for other in self.workers if other.batch) if is_concurrent else None
        read = partial(read_batch, self.entry, self._database, self._host.clock, ranges, worker.batch_count_max, busy)
        batch = read(is_long=False) if is_plain(self.entry) and not self._is_behind else None
        if batch is None or not (batch.is_complete or batch.count == worker.batch_count_max):
            job = Job(self._database.id)
            try:
                batch = await asyncio.to_thread(job.step, partial(read, is_long=True))
            finally:
                job.cancel(OperationCanceled("the worker has gone"))
        self._is_behind = not batch.is_complete and batch.count > limits.SUBSCRIPTION_STEP_ITEMS
        if not batch.is_complete:
            self._news.set()
        given_back = set(self._free).difference(ranges)  # Ranges that leaving workers freed during the read.
        self._free = sorted([*given_back, *batch.left])
        worker.batch = batch if batch.count else None
        self._note_failures(batch.failures)
        return batch

    def _note_failures(self, failures: list[str]) -> None:
        if failures:
            self._totals.failed += len(failures)
            self._totals.last_failure = failures[-1]
            log.warn("subscriptions", f"{self.entry['SubscriptionName']}: {failures[0]}", db=self._database.name)

    async def acknowledge(self, worker: Worker) -> None:
        """Mark the worker's batch as done, and return when the position is durable. Raises: PynoriError."""
        assert worker.batch is not None
        self._totals.acknowledged += worker.batch.count
        worker.batch = None
        if len(self._free) > 1:
            self._news.set()
        await self._store_position(LastBatchAckTime=wire_time(self._host.clock.now()))

    # ---- the position

    @property
    def position(self) -> Position:
        """The position just before the first etag that is free or in an unacknowledged batch."""
        first_pending = min([self._free[0], *(worker.batch.taken[0] for worker in self.workers if worker.batch)])
        return Position(first_pending.start, merge_vectors(first_pending.seen, self.entry["Seen"]))

    async def _store_when_due(self) -> None:
        if self._is_unstored and self._host.clock.monotonic_ms() >= self._stored_ms + limits.SUBSCRIPTION_STORE_MS:
            await self._store_position()

    async def _store_position(self, **times: str) -> None:
        self._is_unstored = False
        self._stored_ms = self._host.clock.monotonic_ms()
        entry, position = self.entry, self.position.fields(self._database)
        fields = {"name": entry["SubscriptionName"], "version": entry["Version"], "changes": position | times}
        await self._store.change("acknowledge", fields)
