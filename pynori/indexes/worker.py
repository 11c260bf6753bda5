"""The worker that keeps one index up to date, and the threads on which all workers run their batches.

A worker sleeps until the database has changes, and then runs batches (`indexer.py`) until the index has caught up. All
databases share a small pool of threads, with a lower priority than the threads that serve requests. Waiting queries
run brief batches too. The worker *announces* all batches on the event loop, and makes published ones durable.

Unless somebody waits for the index, the worker pauses between commits. A steady stream of writes thus costs a few syncs
a second, not one for each write. During a heavy stream the pauses are longer still, because each commit rewrites mostly
the same pages as the next, and batches take turns if they would occupy all processors.

A failed batch is retried later. If the engine has stopped writing to the files, they are reopened first. An index
stops, and reports why, when too many of its documents fail or its files are damaged.
"""

from __future__ import annotations

import asyncio
import functools
import heapq
import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TypeVar
from weakref import WeakValueDictionary

from pynori_core.base import CorruptError, EngineError, InvariantError, Poisoned, UnknownOutcome

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import Corrupt, DatabaseClosed, OperationCanceled
from pynori.indexes.auto_feeder import Reshaped
from pynori.indexes.index import Index
from pynori.indexes.indexer import BATCH_ERRORS, Indexer
from pynori.indexes.progress import IndexingError, IndexProgress
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.background import background_of
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.threads import stand_back
from pynori.runtime.system.resources import processors
from pynori.runtime.time.clock import Clock, wire_time

RANKS = {"High": 0, "Normal": 1, "Low": 2}
_PAGE_SIZE_BYTES = 8_192
STOPS = "the index is stopping"
SYNC_INTERVAL_MS = 1_000  # after which a published batch is made durable

Result = TypeVar("Result")


class IndexThreads:
    """The threads that run the batches of all databases of a process. Used from one event loop.

    When all threads are busy, batches wait here. Those of high priority go first, then normal ones, then low ones;
    equals take turns. A batch gets the thread that has worked last, whose memory is warm.
    """

    def __init__(self, executor: ThreadPoolExecutor | None = None) -> None:
        self._executors = [
            executor or ThreadPoolExecutor(1, "pynori-index", _stand_back) for _ in range(limits.INDEX_THREADS)
        ]
        self._idle = self._executors.copy()  # the last in the list is the one that has worked most recently
        self._script_executor = executor or ThreadPoolExecutor(limits.SCRIPT_THREADS_MAX, "pynori-index", _stand_back)
        self._for_scripts: WeakValueDictionary[str, IndexThreads] = WeakValueDictionary()
        self._free = limits.INDEX_THREADS
        # A heap of the waiting batches: the rank, the number of arrival, and the future that admits the batch.
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._numbers = itertools.count()

    def for_scripts(self, owner: str) -> IndexThreads:
        """The threads of one database's indexes whose batches may wait for child processes or a model for minutes."""
        return self._for_scripts.setdefault(owner, IndexThreads(self._script_executor))

    @property
    def is_crowded(self) -> bool:
        """Whether one more batch would leave no processor to the threads that serve."""
        running = limits.INDEX_THREADS - self._free
        return running >= max(1, processors() - 1)

    async def run(
        self, call: Callable[[], Result], priority: str, job: Job | None = None, database_id: str = ""
    ) -> Result:
        """Run a batch when a thread is free. The priority of the database counts before that of the index.

        job: its `close` ends the wait for a thread with OperationCanceled.
        """
        if self._free:
            self._free -= 1
        else:
            admission = asyncio.get_running_loop().create_future()
            rank = RANKS[priority] - len(RANKS) * background_of(database_id).priority
            heapq.heappush(self._waiting, (rank, next(self._numbers), admission))
            if job is not None:
                job.close = lambda: None if admission.done() else admission.set_exception(OperationCanceled(STOPS))
            try:
                await admission
            except asyncio.CancelledError:
                if admission.done() and not admission.cancelled():
                    self._release()
                raise
        executor = self._idle.pop()
        try:
            return await asyncio.get_running_loop().run_in_executor(executor, call)
        finally:
            self._idle.append(executor)
            self._release()

    def _release(self) -> None:
        """Give the thread to the next batch."""
        while self._waiting:
            _, _, admission = heapq.heappop(self._waiting)
            if not admission.done():
                admission.set_result(None)
                return
        self._free += 1

    def close(self) -> None:
        for executor in (*self._executors, self._script_executor):
            executor.shutdown(wait=False)


def _stand_back() -> None:
    stand_back(limits.INDEX_THREAD_NICE)


class IndexWorker:
    """Drives one index. Belongs to the event loop."""

    def __init__(
        self, index: Index, database: Database, threads: IndexThreads, clock: Clock, moved: Callable[[Index], None],
        reopen: Callable[[Index], None],
    ) -> None:  # fmt: skip
        self._index = index
        self._reopen = reopen  # Called when the store accepts no more writes. It stops this worker.
        self._database = database
        self._threads = threads
        self._clock = clock
        self._on_moved = moved  # called after each announcement
        self._woken = asyncio.Event()
        self._hurried = asyncio.Event()  # somebody waits for the index, or the worker is to stop
        self._task: asyncio.Task[None] | None = None
        self._stopping = False
        self._last_commit_ms = -1e9
        self._was_awaited = False  # a query has run the last batch, or has waited for it
        self._put_off_until_ms = -1e9  # until then, only a batch for which somebody waits may begin
        self._is_streaming = False  # the last batch has caught up with many writes
        # The bytes that the store had written when `_throttle_writes` last counted them.
        self._written_bytes: int | None = None
        self._sync_timer: asyncio.TimerHandle | None = None  # runs while published batches are not durable
        self._is_sync_due = False
        call_on_loop = asyncio.get_running_loop().call_soon_threadsafe
        self._indexer = index.indexer = Indexer(index, database, clock, functools.partial(call_on_loop, self.wake))
        index.wake = self.wake
        index.announce = self._announce_for_queries
        index.tell_broken = functools.partial(call_on_loop, self._report_stopped)

    def start(self) -> None:
        self._schedule_sync()  # an earlier worker may have left published batches
        self.wake()
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"index {self._index.name}")

    def wake(self) -> None:
        """Look for something to do."""
        self._woken.set()
        if self._index.hurry:
            self._was_awaited = True
            self._hurried.set()

    @property
    def is_idle(self) -> bool:
        return not self._woken.is_set()

    async def stop(self) -> None:
        """Stop; returns when no batch is running."""
        self._stopping = True
        job = self._indexer.job
        job.cancel(OperationCanceled(STOPS))
        if job.close is not None:
            job.close()
        self._woken.set()
        self._hurried.set()
        while not self._indexer.try_stop():
            await asyncio.sleep(limits.INDEX_WAKE_MS / 1_000)
        if self._task is not None:
            await asyncio.wait({self._task})
            self._task = None
        if self._sync_timer is not None:
            self._sync_timer.cancel()

    async def _run(self) -> None:
        while not self._stopping:
            await self._woken.wait()
            self._woken.clear()
            self._indexer.try_to_end_waits()
            self._leave_time_for_a_query()
            while not self._stopping and (self._indexer.has_news or self._is_sync_due or self._has_work()):
                await self._wait_for_interval()
                await self._let_writes_gather()
                await self._throttle_writes()
                if self._stopping or not await self._step():
                    break
                self._indexer.try_to_end_waits()  # these need no batch, and so no pause
            await self._settle()
        await self._settle()

    def _has_work(self) -> bool:
        try:
            return self._indexer.has_targets or self._indexer.must_repair_output or self._index.has_work()
        except DatabaseClosed:
            return False  # The database is closing, and this worker is stopped next.
        except Corrupt:
            return False  # the database reports its own damage, and is opened again after a lost page

    def _leave_time_for_a_query(self) -> None:
        """Put off the first batch after an idle time, if a query is likely to come and publish it without a sync."""
        # A query's batch may have been announced together with the worker's own. It is then known by not being durable.
        was_awaited = self._was_awaited or self._index.durable_progress is not None
        if was_awaited and self._index.definition.priority != "High":
            self._put_off_until_ms = self._clock.monotonic_ms() + limits.INDEX_BATCH_INTERVAL_MS

    async def _wait_for_interval(self) -> None:
        """Wait until the interval since the last commit has passed."""
        index = self._index
        while not self._stopping:
            # While somebody waits for the index, only the interval of its settings applies.
            if index.hurry:
                due_ms = self._last_commit_ms + index.settings.interval_ms
            else:
                due_ms = max(self._last_commit_ms + self._interval_ms(), self._put_off_until_ms)
            left_ms = due_ms - self._clock.monotonic_ms()
            if left_ms <= 0 or not await self._pause(left_ms):
                return

    async def _pause(self, time_ms: float) -> bool:
        """Sleep for some time. Return True early if a caller begins to wait for the index, or the worker must stop."""
        self._hurried.clear()
        try:
            async with asyncio.timeout(time_ms / 1_000):
                return await self._hurried.wait()
        except TimeoutError:
            return False

    async def _let_writes_gather(self) -> None:
        """During a stream of writes, wait longer for as long as writes keep coming and nobody waits for the index."""
        index = self._index
        if not self._is_streaming or index.definition.priority == "High":
            return
        with suppress(DatabaseClosed, Corrupt):
            first_etag = latest_etag = self._database.last_etag
            while not (self._stopping or index.hurry) and not self._is_due():
                await asyncio.sleep(limits.INDEX_STREAM_STEP_MS / 1_000)
                previous_etag, latest_etag = latest_etag, self._database.last_etag
                if latest_etag == previous_etag or latest_etag - first_etag >= limits.INDEX_BATCH_DOCUMENTS_ENOUGH:
                    return

    def _is_due(self) -> bool:
        """Whether the next batch of a stream should begin. It waits for other batches for one more interval at most."""
        intervals = 2 if self._threads.is_crowded else 1
        return self._clock.monotonic_ms() >= self._last_commit_ms + intervals * limits.INDEX_BATCH_INTERVAL_LOW_MS

    async def _throttle_writes(self) -> None:
        """Charge the index's writes to the database's limit on background I/O, and wait while that is exceeded."""
        background = background_of(self._database.id)
        store = self._index.store
        if not background.bytes_per_s or store is None:
            self._written_bytes = None
            return
        counters, before = store.statistics(), self._written_bytes
        # The new pages of a large batch bypass journal and checkpoint, so the growth of the file counts too.
        pages = counters["checkpoint_pages"] + counters["file_pages"] - counters["free_pages"]
        self._written_bytes = written_bytes = counters["journal_bytes"] + pages * _PAGE_SIZE_BYTES
        background.charge(0 if before is None else max(0, written_bytes - before))
        while not self._stopping and (wait_ms := background.charge()):
            await asyncio.sleep(min(wait_ms, limits.BACKGROUND_PAUSE_MS_MAX) / 1_000)

    def _interval_ms(self) -> int:
        """The time between two commits that nobody waits for, by the index's priority."""
        usual = {"High": 0, "Normal": limits.INDEX_BATCH_INTERVAL_MS, "Low": limits.INDEX_BATCH_INTERVAL_LOW_MS}
        return max(self._index.settings.interval_ms, usual[self._index.definition.priority])

    async def _step(self) -> bool:
        """Do what is due next, and return whether the worker should go on."""
        if self._is_sync_due:
            return await self._sync()
        if not self._indexer.has_news:
            return await self._batch() if self._has_work() else True
        # While queries run the batches, one of the worker's would only keep them waiting.
        self._last_commit_ms = self._clock.monotonic_ms()
        self._is_streaming = False
        self._announce_for_queries()
        return True

    def _announce_for_queries(self) -> None:
        self._was_awaited = self._was_awaited or self._indexer.has_news
        self._announce()

    async def _batch(self) -> bool:
        """Run one batch, and return whether the worker should go on."""
        index = self._index
        indexer = self._indexer
        if index.store is None or index.feeder is None:
            return False
        self._was_awaited = index.hurry > 0  # `wake` notes a query that comes during the batch
        try:
            if indexer.may_take_long or indexer.waits_for_members:
                threads = self._threads.for_scripts(indexer.job.owner)
                outcome = await threads.run(indexer.run_next, index.definition.priority, indexer.job)
            else:
                outcome = await self._threads.run(indexer.run_next, index.definition.priority, None, self._database.id)
        except BATCH_ERRORS as error:
            return not isinstance(error, OperationCanceled) and await self._handle_failure(error)
        except Exception as error:
            # A defect of ours in one index must not end the others.
            log.error("indexes", f"index {index.name} failed: {error}", error=error, db=self._database.name)
            self._mark_broken(f"{type(error).__name__}: {error}")
            return False
        if outcome is None:
            return True
        self._last_commit_ms = self._clock.monotonic_ms()
        self._is_streaming = not outcome.more and outcome.documents >= limits.INDEX_STREAM_DOCUMENTS_MIN
        self._announce()
        return True

    async def _settle(self) -> None:
        """Wait until readers see the last batch, and announce it."""
        if self._indexer.is_settled:
            return
        try:
            await self._threads.run(self._indexer.settle, self._index.definition.priority)
        except EngineError as error:
            if await self._handle_failure(error):
                self.wake()
        self._announce()

    async def _sync(self) -> bool:
        """Make the published batches durable, and return whether the worker should go on."""
        indexer = self._indexer
        self._is_sync_due = False
        self._sync_timer = None
        try:
            await asyncio.get_running_loop().run_in_executor(None, indexer.sync)
        except BATCH_ERRORS as error:
            return await self._handle_failure(error)
        finally:
            self._schedule_sync()
        self._on_moved(self._index)
        return True

    def _schedule_sync(self) -> None:
        if self._sync_timer is None and self._index.durable_progress is not None:
            self._sync_timer = asyncio.get_running_loop().call_later(SYNC_INTERVAL_MS / 1_000, self._note_sync_due)

    def _note_sync_due(self) -> None:
        self._is_sync_due = self._index.broken is None
        self.wake()

    def _announce(self) -> None:
        """Tell the rest of the server of the batches since the last announcement, whoever has run them."""
        index = self._index
        indexer = self._indexer
        if not indexer.has_news:
            return
        indexer.announced_count = indexer.batch_count
        index.batch_failure = None
        self._schedule_sync()
        index.move()
        self._on_moved(index)

    def give_up(self, counts: IndexProgress) -> None:
        """Stop the index, because of the attempts and errors of all shards together."""
        self._indexer.give_up(counts)
        self._report_stopped()

    async def _handle_failure(self, error: Exception) -> bool:
        """Record the failure of a batch, and return whether to try again, after a pause."""
        index = self._index
        if self._stopping:
            return False
        log.error("indexes", f"a batch of index {index.name} failed: {error}", db=self._database.name)
        now = wire_time(self._clock.now())
        indexing_error = IndexingError(now, "", "Map", str(error)[: limits.INDEX_ERROR_SIZE_MAX])
        index.batch_failure = indexing_error.error
        index.errors = [*index.errors, indexing_error][-limits.INDEX_ERRORS_KEPT_MAX :]
        if isinstance(error, CorruptError | InvariantError):
            index.is_damaged = True
            self._mark_broken(str(error))
            return False
        if isinstance(error, Reshaped):
            self._mark_broken(str(error))
            return False
        if index.is_auto:  # The queries that wait for it scan instead.
            self._indexer.try_to_end_waits()
            index.move()
        if isinstance(error, UnknownOutcome | Poisoned):
            self._reopen(index)
            return False
        # The cause may pass, as with a full disk or a database that is being closed.
        try:
            async with asyncio.timeout(limits.INDEX_RETRY_MS / 1_000):
                while not self._stopping:
                    await self._woken.wait()
                    if not self._stopping:
                        self._woken.clear()
        except TimeoutError:
            pass
        return not self._stopping

    def _mark_broken(self, why: str) -> None:
        self._index.broken = why
        self._report_stopped()

    def _report_stopped(self) -> None:
        """Notify waiters and the owner of the indexes that this index has stopped."""
        self.wake()  # to finish the targets
        self._index.move()
        self._on_moved(self._index)
