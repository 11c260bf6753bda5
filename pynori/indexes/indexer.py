"""Runs the batches of one index, one at a time, for its worker and for the queries that wait for it.

A waiting query needs a `Moment` that is not stale. If only a few documents have changed, it indexes them itself, in a
brief batch. Otherwise it opens a snapshot of the documents and leaves that here as a *target*. While there are targets,
batches read the oldest instead of the present documents, and the index is opened as soon as nothing of it is left.
Later writes thus add no work, so a steady writer cannot starve the query.

A batch for which somebody waits is *published*: readers see it at once, and it becomes durable later. A crash may lose
it, and the index then reads those documents again. The tombstones that this needs are kept (`Index.durable_progress`).
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from pynori_core.base import EngineError, TooLarge
from pynori_core.storage import page_budget

from pynori import limits
from pynori.errors import PynoriError
from pynori.indexes.batch import BatchOutcome, run_batch, settled
from pynori.indexes.brief import brief_batches_of
from pynori.indexes.feeders import has_output
from pynori.indexes.moment import Moment
from pynori.indexes.targets import Target, Targets
from pynori.runtime.reporting import log
from pynori.runtime.scheduling import jobs
from pynori.runtime.time.clock import wire_time

if TYPE_CHECKING:
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.backlog import Backlog
    from pynori.indexes.index import Index
    from pynori.indexes.progress import IndexingError, IndexProgress
    from pynori.indexes.settings import WorkSettings
    from pynori.runtime.time.clock import Clock

BATCH_ERRORS: Final = (EngineError, PynoriError, OSError, MemoryError)  # any other is a defect
TIME_VALID_MS: Final = 10  # for so long, brief batches state the same time


class BatchDone(msgspec.Struct, frozen=True, gc=False):
    """What the statistics of an index show of a batch."""

    document_count: int
    duration_ms: float
    was_full: bool  # it has left more to read


class Indexer:
    """The only writer of one index's entries and progress. Any thread may call it.

    `notify` is called in the thread of a query that has run a batch. It tells the worker, which announces the batch.
    """

    def __init__(self, index: Index, database: Database, clock: Clock, notify: Callable[[], object]) -> None:
        self._index = index
        self._database = database
        self._clock = clock
        self._notify = notify
        self.job = jobs.Job(f"indexes/{database.id}")  # Makes batches with scripts cancellable. Others are short.
        self._lock = threading.Lock()  # held for a batch; guards all that follows
        self.batch_count = 0
        self._is_stopped = False
        self._read_etag = 0  # the last etag of the latest documents that a batch has read
        self._changed_bytes_max: int = limits.INDEX_BATCH_CHANGED_BYTES_MAX
        # The outcome of the last batch while readers do not see its commit yet. The index has not been told of it.
        self._sealed: BatchOutcome | None = None
        self._backlog: Backlog | None = None  # as the last batch has left it
        self._failure: str | None = None  # why the index has stopped for its errors
        self._brief = brief_batches_of(index)
        self._now = ""  # the time that brief batches state
        self._now_valid_until_ms = -math.inf
        self._notified_at: int | None = None  # the value of `announced_count` at the last notification
        # Only the worker sets these.
        self.announced_count = 0
        # These have locks of their own, because the event loop cannot wait for a batch.
        self._targets = Targets()
        self._unreported: deque[BatchDone] = deque(maxlen=limits.INDEX_BATCHES_SHOWN)
        self._unreported_lock = threading.Lock()

    # ------------------------------------------------------------ for queries

    @property
    def may_take_long(self) -> bool:
        """Whether even a single document may take minutes, because it goes to a script or a model."""
        definition = self._index.definition
        return definition.type.startswith("JavaScript") or definition.may_embed

    @property
    def takes_targets(self) -> bool:
        """Whether it may run the batches that a target needs."""
        return not self._is_stopped and self._index.may_run

    def aim_at(self, documents: DocumentSnapshot) -> Future[Moment | None]:
        """Take over a snapshot that was just opened, and return the future of its moment. The worker has to be woken.

        The result is None if the index has stopped, or if a batch has read a later snapshot meanwhile.
        """
        target = Target(documents)
        self._targets.add(target)
        return target.reached

    def catch_up_briefly(self, wait_s: float = 0) -> Moment | None:
        """Return a moment that is not stale, or None if that needs more than a brief batch (`brief.py`).

        This waits neither for a sync nor, beyond `wait_s`, for another batch. The event loop may call it.
        """
        if self._brief is None or self._index.settings.interval_ms or not self._lock.acquire(True, wait_s):
            return None
        try:
            return self._moment_after_brief_batch() if self.takes_targets and not self._targets else None
        finally:
            self._lock.release()

    def _moment_after_brief_batch(self) -> Moment | None:
        index = self._index
        documents = self._database.snapshot()
        moment = None
        try:
            last_etag = documents.counts()[2]
            if self._run_brief_batch(documents, last_etag):
                moment = index.exact_moment(documents, last_etag)
        except BATCH_ERRORS:  # the worker meets the error in its turn, and reports it
            jobs.check()
        finally:
            if moment is None:
                documents.close()
            announced_count = self.announced_count
            if self.batch_count != announced_count and (self._notified_at != announced_count or index.hurry):
                self._notified_at = announced_count
                self._notify()
        return moment

    def _run_brief_batch(self, documents: DocumentSnapshot, last_etag: int) -> bool:
        index = self._index
        if self._brief is None or self._sealed is not None or self._backlog is not None:
            return False
        before = index.progress
        began_ms = self._clock.monotonic_ms()
        if began_ms >= self._now_valid_until_ms:
            self._now = wire_time(self._clock.now())
            self._now_valid_until_ms = began_ms + TIME_VALID_MS
        self._read_etag = last_etag
        outcome = self._brief.run(documents, last_etag, before, self._now)
        if outcome is None:
            return False
        progress, change_count = outcome
        if progress is not before:
            index.durable_progress = index.durable_progress or before
            index.progress = progress
            self._count(change_count, self._clock.monotonic_ms() - began_ms, False)
        return True

    # ------------------------------------------------------------ for the worker

    @property
    def has_targets(self) -> bool:
        return bool(self._targets)

    def run_next(self) -> BatchOutcome | None:
        """Work towards the targets, or else run a batch over the present documents. This blocks.

        Return the outcome of the last batch, or None if the targets have needed none.
        """
        with self._lock:
            if self._targets:
                return self._reach_targets()
            with closing(self._database.snapshot()) as documents:
                return self._run_step(documents, publishes=self._index.hurry > 0)

    def _reach_targets(self) -> BatchOutcome | None:
        """Finish the present targets in their order, until about one full batch has been done."""
        outcome = None
        document_count = 0
        for _ in range(len(self._targets)):
            target = self._targets.first()
            if target.reached.cancelled() or target.last_etag < self._read_etag:
                self._targets.finish_first(None)
                continue
            if self._sealed is not None or self._index.is_behind(target.documents):
                if not self._index.may_run:
                    self._targets.finish_first(None)
                    continue
                if document_count >= limits.INDEX_BATCH_DOCUMENTS_ENOUGH:
                    break
                outcome = self._run_step(target.documents, publishes=True)
                document_count += outcome.documents
                if outcome.more:
                    break
            self._targets.finish_first(self._moment_of(target))
        return outcome

    def _moment_of(self, target: Target) -> Moment | None:
        """Open the index, which has reached a target. Return None at an error, which the query then meets itself."""
        try:
            return self._index.exact_moment(target.documents, target.last_etag)
        except PynoriError:
            return None

    def _run_step(self, documents: DocumentSnapshot, publishes: bool) -> BatchOutcome:
        self._read_etag = documents.counts()[2]
        return self.job.step(partial(self._run_batch, documents, self._settings(), publishes))

    def take_unreported(self) -> list[BatchDone]:
        """Return the batches that have ended since the last call."""
        with self._unreported_lock:
            batches = list(self._unreported)
            self._unreported.clear()
        return batches

    @property
    def is_settled(self) -> bool:
        """Whether readers see the last batch."""
        return self._sealed is None

    def settle(self) -> None:
        """Block until readers see the last batch."""
        with self._lock:
            self._settle()

    def sync(self) -> None:
        """Block until the batches that were published so far are durable."""
        index = self._index
        assert index.store is not None
        progress = index.progress
        if index.path is not None:  # nothing in memory outlasts a crash
            index.store.make_durable()
        with self._lock:
            if index.durable_progress is not None:
                index.durable_progress = None if index.progress is progress else progress

    def try_stop(self) -> bool:
        """Refuse all further work for queries. Return False if a batch is running, and the call has to be repeated."""
        if not self._lock.acquire(blocking=False):
            return False
        self._is_stopped = True
        self._targets.close()
        self._lock.release()
        return True

    def give_up(self, counts: IndexProgress) -> None:
        """Stop the index, because of the attempts and errors of all shards together."""
        self._note_failure(counts, self._index.errors)
        self._index.progress.failure = self._failure

    # ------------------------------------------------------------ with the lock held

    def _run_batch(self, documents: DocumentSnapshot, settings: WorkSettings, publishes: bool) -> BatchOutcome:
        """Run one batch, and record what readers now see."""
        index = self._index
        store = index.store
        feeder = index.feeder
        assert store is not None and feeder is not None
        previous: BatchOutcome | Index = self._sealed or index
        # What a batch stores elsewhere would outlast it in a crash, and no longer agree with the index.
        publishes = publishes and index.references is None and not has_output(index.definition)
        try:
            outcome = run_batch(
                self._database,
                store,
                feeder,
                index.references,
                previous.progress,
                previous.errors,
                self._clock,
                settings,
                previous.values_seen,
                None if self._sealed is None else self._sealed.sealed,
                index.definition.archived,
                self._backlog,
                documents,
                publishes,
            )
        except BaseException as error:
            if index.references is not None:
                index.references.drop()
            if isinstance(error, TooLarge) and self._changed_bytes_max > limits.INDEX_BATCH_CHANGED_BYTES_MIN:
                self._changed_bytes_max //= 2
                return self._run_batch(documents, self._settings(), publishes)
            # The sealed batch may be lost. If it is not, indexing its documents again is harmless.
            self._sealed = self._backlog = None
            raise
        if self._sealed is not None:
            self._record(self._sealed)
        self._sealed = outcome
        self._backlog = outcome.backlog
        if outcome.sealed is None or self._fails_too_often(outcome):
            self._settle()
        return outcome

    def _settle(self) -> None:
        outcome = self._sealed
        if outcome is None:
            return
        try:
            self._record(settled(outcome))
        except EngineError:
            self._backlog = None
            raise
        finally:
            self._sealed = None

    def _record(self, outcome: BatchOutcome) -> None:
        """Tell the index of a batch that readers see."""
        index = self._index
        if outcome.committed and self._fails_too_often(outcome):
            self._note_failure(outcome.progress, outcome.errors)
        if self._failure is not None:
            outcome.progress.failure = self._failure
        if outcome.is_published:
            index.durable_progress = index.durable_progress or index.progress
        elif outcome.committed:
            index.durable_progress = None
        if outcome.has_new_errors:
            index.errors = outcome.errors
        index.values_seen = outcome.values_seen
        index.progress = outcome.progress
        self._count(outcome.documents, outcome.duration_ms, outcome.more)

    def _count(self, document_count: int, duration_ms: float, was_full: bool) -> None:
        if document_count:
            with self._unreported_lock:
                self._unreported.append(BatchDone(document_count, duration_ms, was_full))
        self.batch_count += 1

    def _fails_too_often(self, outcome: BatchOutcome) -> bool:
        """Return whether the index must stop. In a shard, the documents of all shards decide that: see `give_up`."""
        progress = outcome.progress
        has_errors = progress.map_errors or progress.reduce_errors
        return bool(has_errors) and self._database.options.buckets is None and progress.fails_too_often(outcome.more)

    def _note_failure(self, counts: IndexProgress, errors: list[IndexingError]) -> None:
        last_error = errors[-1].error if errors else "unknown"
        self._failure = f"{counts.describe_failures()}. The last error: {last_error}"
        log.error("indexes", f"index {self._index.name}: {self._failure}", db=self._database.name)

    def _settings(self) -> WorkSettings:
        """Return the index's settings with a batch size that fits the memory budget.

        A transaction holds all its pages in memory until it is written.
        """
        settings = self._index.settings
        changed_bytes_max = self._changed_bytes_max
        budget = page_budget()
        parts = limits.INDEX_BATCH_BUDGET_PARTS
        if self._index.definition.is_map_reduce:
            settings = msgspec.structs.replace(settings, documents_enough=limits.INDEX_BATCH_DOCUMENTS_MANY)
            parts *= limits.INDEX_REDUCE_BATCH_PARTS
            changed_bytes_max //= 2  # the pages of its entries come when the batch has ended
        if budget < limits.INDEX_DOCUMENT_BUDGET_BYTES:
            return msgspec.structs.replace(settings, changed_bytes_max=changed_bytes_max)
        documents_max = min(settings.documents_max, budget // limits.INDEX_DOCUMENT_BUDGET_BYTES)
        return msgspec.structs.replace(
            settings, documents_max=documents_max, changed_bytes_max=min(changed_bytes_max, budget // parts)
        )
