"""Runs the batches of one index, one at a time, for its worker and for the queries that wait for it.

A waiting query needs a `Moment` that is not stale. If only a few documents have changed, it indexes them itself, in a
brief batch. Otherwise it opens a snapshot of the documents and leaves that here as a *target*. While there are targets,
batches read one of them instead of the present documents, and the index is opened as soon as nothing of it is left.
Later writes thus add no work, so a steady writer cannot starve the query.

A batch for which somebody waits is *published*: readers see it at once, and it becomes durable later. A crash may lose
it, and the index then reads those documents again. The tombstones that this needs are kept (`Index.durable_progress`).
"""

from __future__ import annotations

import math
import threading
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
from pynori.indexes.feeders import has_output, make_output
from pynori.indexes.moment import Moment
from pynori.indexes.output_repair import OutputRepair
from pynori.indexes.progress import IndexingError, IndexProgress, with_errors
from pynori.indexes.targets import Round, Targets, hand_over
from pynori.runtime.reporting import log
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.try_lock import call_if_acquired
from pynori.runtime.time.clock import wire_time

if TYPE_CHECKING:
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.backlog import Backlog
    from pynori.indexes.index import Index
    from pynori.indexes.settings import WorkSettings
    from pynori.runtime.time.clock import Clock

BATCH_ERRORS: Final = (EngineError, PynoriError, OSError, MemoryError)  # any other is a defect
TIME_VALID_MS: Final = 10  # for so long, brief batches state the same time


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
        self._round: Round | None = None  # whose snapshot the batches are reading
        self._read_etag = 0  # the last etag of the latest documents that a batch has read
        self._changed_bytes_max: int = limits.INDEX_BATCH_CHANGED_BYTES_MAX
        # The outcome of the last batch while readers do not see its commit yet. The index has not been told of it.
        self._sealed: BatchOutcome | None = None
        self._backlog: Backlog | None = None  # as the last batch has left it
        self._failure: str | None = None  # why the index has stopped for its errors
        self._brief = brief_batches_of(index)
        output = None if index.feeder is None else make_output(index.definition, database, index.output_permit)
        self._output_repair = None if output is None else OutputRepair(database, output, index.output_permit)
        self._now = ""  # the time that brief batches state
        self._now_valid_until_ms = -math.inf
        self._notified_at: int | None = None  # the value of `announced_count` at the last notification
        # Only the worker sets these.
        self.announced_count = 0
        # These have locks of their own, because the event loop cannot wait for a batch.
        self._targets = Targets()
        self._news_lock = threading.Lock()  # makes a batch's progress and its count one change
        self._restore_failure()

    def _restore_failure(self) -> None:
        """Stop an index whose files have too many errors but no failure, as a crash can leave them."""
        index = self._index
        progress = index.progress
        if index.is_auto:
            if progress.failure is None and progress.is_incomplete:
                self.give_up(progress)
            return
        if progress.failure is not None or not progress.fails_too_often(is_behind=False):
            return
        # A small sample of an index that is still being built has decided nothing.
        if self._sees_all_documents() and progress.fails_too_often(is_behind=index.is_stale()):
            self.give_up(progress)

    # ------------------------------------------------------------ for queries

    @property
    def may_take_long(self) -> bool:
        """Whether even a single document may take minutes, because it goes to a script or a model."""
        definition = self._index.definition
        return definition.type.startswith("JavaScript") or definition.may_embed

    @property
    def waits_for_members(self) -> bool:
        """Whether a batch may wait for the other members of a strong database."""
        return self._output_repair is not None and self._database.read_barrier is not None

    @property
    def takes_targets(self) -> bool:
        """Whether it may run the batches that a target needs."""
        index = self._index
        return not self._is_stopped and index.may_run and not (index.is_auto and index.is_unfit)

    def aim_at(self, documents: DocumentSnapshot, is_exact: bool) -> Future[Moment | None]:
        """Take over a snapshot that was just opened, and return the future of its moment. Wake the worker then.

        Unless `is_exact`, the moment may have later documents. The result is None if the index has stopped, or if a
        batch has read a later snapshot meanwhile.
        """
        reached = self._targets.add(documents, is_exact)
        self.try_to_end_waits()
        return reached

    def catch_up_briefly(self, wait_s: float = 0) -> Moment | None:
        """Return a moment that is not stale, or None if that needs more than a brief batch (`brief.py`).

        This waits neither for a sync nor, beyond `wait_s`, for another batch. The event loop may call it.
        """
        if self._brief is None or self._index.settings.interval_ms:
            return None
        return call_if_acquired(self._lock, self._moment_after_brief_batch, wait_s)

    def _moment_after_brief_batch(self) -> Moment | None:
        if not self.takes_targets or self._targets:
            return None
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
            self._advance(progress, index.values_seen, change_count, self._clock.monotonic_ms() - began_ms, False)
        return True

    # ------------------------------------------------------------ for the worker

    @property
    def has_targets(self) -> bool:
        return bool(self._targets)

    @property
    def must_repair_output(self) -> bool:
        return self._output_repair is not None and self._output_repair.is_due and self._index.may_run

    def run_next(self) -> BatchOutcome | None:
        """Run a batch towards the targets, or else over the present documents. This blocks.

        Return None if the targets have needed no batch.
        """
        with self._lock:
            had_targets = bool(self._targets)
            self._end_waits()
            targets = [target for target in self._targets.all() if target.last_etag >= self._read_etag]
            if self._round is None and targets:
                self._round = Round.of_first(targets, self._round_etags_max())
            if self._round is not None:
                outcome = self._run_step(self._round.goal.documents, publishes=True)
                if not outcome.more:
                    self._end_round(self._round)
            elif had_targets or not self._index.may_run:
                return None
            else:
                with closing(self._database.snapshot()) as documents:
                    outcome = self._run_step(documents, publishes=self._index.hurry > 0)
            self._end_waits()
            return outcome

    def _round_etags_max(self) -> int:
        """Return how far a round may reach beyond its first target: as far as one batch goes."""
        batch_size = limits.INDEX_SCRIPT_DOCUMENTS_MAX if self.may_take_long else limits.INDEX_BATCH_DOCUMENTS_ENOUGH
        return min(batch_size, self._index.settings.documents_max)

    def try_to_end_waits(self) -> None:
        """End the waits that need no further batch, unless one is running. The event loop may call this."""
        call_if_acquired(self._lock, self._end_waits)

    def _end_waits(self) -> None:
        """End the waits for targets that have been reached, or that cannot be. The lock is held."""
        may_run = self.takes_targets
        if self._round is not None and may_run and not all(reached.done() for reached in self._round.waiting):
            return
        self._round = None
        for target in self._targets.all():
            try:
                is_passed = target.last_etag < self._read_etag
                is_reached = not is_passed and self._sealed is None and not self._index.is_behind(target.documents)
            except BATCH_ERRORS:  # the query meets the error itself
                hand_over(target.reached, None)
                continue
            if is_reached:
                self._end_round(Round(target, [target.reached]))
            elif is_passed or not may_run:
                hand_over(target.reached, None)
            else:
                return

    def _end_round(self, round: Round) -> None:
        """Give each query of a round a moment of the documents that the index has reached."""
        self._round = None
        goal = round.goal
        for reached in round.waiting:
            try:
                moment = self._index.exact_moment(self._database.snapshot(goal.documents), goal.last_etag)
            except BATCH_ERRORS:  # the query meets the error itself
                moment = None
            hand_over(reached, moment)
        goal.documents.close()

    def _run_step(self, documents: DocumentSnapshot, publishes: bool) -> BatchOutcome:
        self._read_etag = documents.counts()[2]
        return self.job.step(partial(self._run_batch, documents, self._settings(), publishes))

    @property
    def has_news(self) -> bool:
        """Whether the index shows the progress of a batch that has not been announced."""
        with self._news_lock:
            return self.batch_count != self.announced_count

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
        self._round = None
        self._targets.close()
        self._lock.release()
        return True

    def give_up(self, counts: IndexProgress) -> None:
        """Stop the index because of these attempts and errors, which may be those of all shards together."""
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
        # A lost batch is built again, and the user would pay the model for its texts twice.
        publishes = publishes and not index.definition.may_embed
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
            self._repair_output(outcome)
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

    def _repair_output(self, outcome: BatchOutcome) -> None:
        """Run a repair that is due, once the index has caught up and before it says so."""
        store = self._index.store
        if self._output_repair is None or store is None or outcome.more:
            return
        if left_out := self._output_repair.run_if_due(store, self._read_etag):
            now = wire_time(self._clock.now())
            errors = [IndexingError(now, id[: limits.ID_SIZE_BYTES_MAX], "Output", reason) for id, reason in left_out]
            outcome.errors = with_errors(outcome.errors, errors)
            outcome.has_new_errors = True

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
            self._store_failure(outcome.progress)
        if self._failure is not None:
            outcome.progress.failure = self._failure
        if outcome.is_published:
            index.durable_progress = index.durable_progress or index.progress
        elif outcome.committed:
            index.durable_progress = None
        if outcome.has_new_errors:
            index.errors = outcome.errors
        self._advance(outcome.progress, outcome.values_seen, outcome.documents, outcome.duration_ms, outcome.more)

    def _advance(
        self, progress: IndexProgress, values_seen: int, document_count: int, duration_ms: float, was_full: bool
    ) -> None:
        """Set the progress of a batch, last of all: whoever finds the index up to date must find its statistics so."""
        index = self._index
        if document_count:
            index.report_batch(progress.last_indexing or "", document_count, duration_ms, was_full)
        with self._news_lock:
            index.values_seen = values_seen
            index.progress = progress
            self.batch_count += 1

    def _fails_too_often(self, outcome: BatchOutcome) -> bool:
        """Return whether the index must stop. Among several shards, all documents decide that: see `give_up`."""
        progress = outcome.progress
        if self._index.is_auto:
            return progress.is_incomplete
        has_errors = progress.map_errors or progress.reduce_errors
        return bool(has_errors) and progress.fails_too_often(outcome.more) and self._sees_all_documents()

    def _sees_all_documents(self) -> bool:
        buckets = self._database.options.buckets
        if buckets is None:
            return True
        has_all_buckets = buckets.count(0xFF) == len(buckets)
        return has_all_buckets and not self._index.is_being_filled

    def _note_failure(self, counts: IndexProgress, errors: list[IndexingError]) -> None:
        last_error = errors[-1].error if errors else "unknown"
        if self._index.is_auto:
            subject = f"'{errors[-1].document}'" if errors and errors[-1].document else "a document or a group"
            self._failure = f"{subject} could not be indexed: {last_error}"
        else:
            self._failure = f"{counts.describe_failures()}. The last error: {last_error}"
        log.error("indexes", f"index {self._index.name}: {self._failure}", db=self._database.name)

    def _store_failure(self, progress: IndexProgress) -> None:
        store = self._index.store
        assert store is not None
        try:
            with store.write() as writer:
                msgspec.structs.replace(progress, failure=self._failure).write(writer)
        except EngineError as error:  # The batch is committed, and must still be recorded.
            log.error("indexes", f"index {self._index.name} cannot store its state: {error}", db=self._database.name)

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
