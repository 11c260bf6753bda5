"""Runs one batch of one index: reads the new changes from a snapshot of the database, indexes them and commits.

A batch runs in a thread, and does not use the event loop. For each collection it handles deletions first, and then
documents. In one snapshot an id is either a document or a tombstone, so the order of the deletions does not matter, and
a recreated document is indexed after it was removed. If a deleted id is reused in another collection, its tombstone
disappears. The old collection then has a *departure* record for the id, which the batch reads too.

A batch that finds nothing new advances the progress only in memory, without a commit or a sync. A batch that leaves
more to read is *sealed*: it is committed without waiting for the sync, which runs while the next batch is built. It
does not count as done until it is durable. A last batch may be *published* instead (`indexer.py`).

Each commit rewrites the existing pages that it changes, and *scattered* changes touch most of the index. So a batch
that has enough documents still continues while it rewrites many pages, or while it would only have to wait for the
previous batch's sync. If it must end anyway, the remaining documents are sorted into page order (`backlog.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from pynori import limits
from pynori.indexes.auto_feeder import AutoMapFeeder
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.backlog import Backlog
from pynori.indexes.definition import ARCHIVED_RULES
from pynori.indexes.extension_feeder import ExtensionFeeder
from pynori.indexes.feeding import Feeder, FeedResult, collections_to_read, last_changes
from pynori.indexes.progress import ERRORS_KEY, IndexingError, IndexProgress, decode_errors, with_errors, write_errors
from pynori.indexes.refeeding import Refeeding
from pynori.indexes.references import References
from pynori.indexes.settings import WorkSettings
from pynori.runtime.time.clock import Clock, wire_time
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexStore, IndexWriter
    from pynori_core.storage import PendingCommit

    from pynori.documents.database import Database


@dataclass(slots=True)
class BatchOutcome:
    """The result of a batch.

    more: a limit ended the batch, so there is more to read.
    sealed: the pending commit, to wait for. None if readers already see the batch.
    is_published: readers see the batch, but it is not durable.
    values_seen: the number of the last change of compare-exchange values that the index has accounted for, as
    `Database.value_changes` counts them.
    """

    progress: IndexProgress
    errors: list[IndexingError]
    values_seen: int
    documents: int = 0
    more: bool = False
    duration_ms: float = 0.0
    committed: bool = False
    sealed: PendingCommit | None = None
    backlog: Backlog | None = None  # for the next batch
    is_published: bool = False
    has_new_errors: bool = False


def settled(outcome: BatchOutcome) -> BatchOutcome:
    """Block until a batch is durable, and return its outcome."""
    if outcome.sealed is not None:
        outcome.sealed.wait()
    return outcome


def run_batch(
    database: Database,
    store: IndexStore,
    feeder: Feeder,
    references: References | None,
    progress: IndexProgress,
    errors: list[IndexingError],
    clock: Clock,
    settings: WorkSettings,
    values_seen: int,
    before: PendingCommit | None = None,
    archived: str = ARCHIVED_RULES[0],
    backlog: Backlog | None = None,
    documents: DocumentSnapshot | None = None,
    publishes: bool = False,
) -> BatchOutcome:
    """Run one batch. Errors of the disk or the engine propagate, and leave the index unchanged.

    values_seen: `BatchOutcome.values_seen` of the previous batch.
    before: the pending commit of the previous batch, if that was sealed. It is durable when this function returns.
    archived: the rule that says whether the index holds archived documents.
    backlog: what the previous batch has left to be indexed in page order.
    documents: the snapshot to read. It must not be older than that of any earlier batch. None: a new one.
    publishes: if the batch leaves nothing to read, do not wait until it is durable.
    """
    started_ms = clock.monotonic_ms()
    value_changes = database.value_changes
    snapshot = documents or database.snapshot()
    try:
        snapshot.index_archived(ARCHIVED_RULES.index(archived))
        batch = _Batch(snapshot, feeder, references, progress.copied(), wire_time(clock.now()), settings)
        batch.publishes = publishes
        if settings.batch_time_ms is not None:
            end_ms = started_ms + settings.batch_time_ms
            batch.is_late = lambda: clock.monotonic_ms() >= end_ms
        batch.is_long = lambda: clock.monotonic_ms() >= started_ms + limits.INDEX_BATCH_LONG_MS
        batch.before = before
        batch.backlog = backlog
        batch.values_seen = value_changes
        if feeder.reads_values and value_changes != values_seen:
            batch.values_seen = values_seen
            batch.values = (database.value_of, value_changes)
        sealed = batch.run(store.write())
    finally:
        if documents is None:
            snapshot.close()
    if before is not None:
        before.wait()
    outcome = BatchOutcome(batch.progress, errors, batch.values_seen, batch.documents, batch.more)
    outcome.committed = batch.committed
    outcome.sealed = sealed
    outcome.backlog = batch.backlog
    outcome.is_published = batch.committed and publishes and not batch.more
    if batch.errors:
        outcome.has_new_errors = True
        outcome.errors = batch.kept_errors(errors)
    outcome.duration_ms = clock.monotonic_ms() - started_ms
    return outcome


class _Batch:
    """The state of a batch while it runs."""

    def __init__(
        self,
        documents: DocumentSnapshot,
        feeder: Feeder,
        references: References | None,
        progress: IndexProgress,
        now: str,
        settings: WorkSettings,
    ) -> None:
        self._snapshot = documents
        self._feeder = feeder
        self._references = references
        self._now = now
        self._settings = settings
        # Set only if compare-exchange values have changed: a function that reads one, and the latest change's number.
        self.values: tuple[Callable[[str], bytes | None], int] | None = None
        self.values_seen = 0
        self.publishes = False
        self.before: PendingCommit | None = None
        self.backlog: Backlog | None = None
        self._unfinished: str | None = None  # The collection in which the batch left documents unread.
        self.is_long: Callable[[], bool] = lambda: True
        self.is_late: Callable[[], bool] | None = None  # whether the batch has used up its time; None: it has no limit
        self.progress = progress
        self.documents = 0
        self.more = False
        self.committed = False
        self.errors: list[IndexingError] = []
        self._last_etag = documents.counts()[2]
        self._changed = last_changes(feeder, documents)
        self._read_collections = {lower(name) for name in collections_to_read(feeder, documents)}

    def run(self, writer: IndexWriter) -> PendingCommit | None:
        """Index the pending changes and commit them. Return the pending commit if it was only sealed."""
        with writer:
            self._feeder.start(writer)
            for collection in collections_to_read(self._feeder, self._snapshot):
                self._index_collection(writer, collection)
            if self._references is not None:
                self._reindex_referring(writer, self._references)
            if self.documents == 0:
                writer.abort()
                return None
            self._finish(writer)
            self._order_backlog(writer)
            if self._references is not None:
                # Commit the references first. After a crash in between, a surplus reference only costs needless work,
                # but a missing one would leave an outdated entry forever.
                self._references.commit()
            self.committed = True
            if self.more and self._references is None:
                return writer.seal()
            if self.publishes and not self.more:
                writer.publish()
            else:
                writer.commit()
            return None

    def _step_size(self, writer: IndexWriter) -> int:
        """Return how many documents the batch may index before it checks its limits again."""
        step: int = limits.INDEX_BATCH_DOCUMENTS_ENOUGH
        bytes_max = self._settings.changed_bytes_max
        if self._is_scattered(writer) and (bytes_max is None or 2 * writer.size_before_bytes <= bytes_max):
            # Each step walks all pages, so take large steps. The pages fit in memory even if every one is split.
            step = limits.INDEX_BATCH_DOCUMENTS_MANY
        elif bytes_max is not None:
            # The id and the entry of a document cost as much as two fields.
            document_bytes = (len(writer.fields()) + 2) * limits.INDEX_FIELD_CHANGE_BYTES
            step = min(step, max((bytes_max - writer.changed_bytes) // document_bytes, limits.INDEX_STEP_DOCUMENTS_MIN))
        return step if self.is_late is None else min(step, limits.INDEX_TIMED_STEP)

    def _documents_left(self) -> int:
        """Return how many documents remain until the next count at which the batch may end."""
        enough, maximum = self._settings.documents_enough, self._settings.documents_max
        return max(1, (enough if self.documents < enough < maximum else maximum) - self.documents)

    def _is_full(self, writer: IndexWriter) -> bool:
        return self.documents > 0 and (
            self.documents >= self._settings.documents_max
            or self._is_spent(writer)
            or (self.documents >= self._settings.documents_enough and not self._more_pays(writer))
        )

    def _is_spent(self, writer: IndexWriter) -> bool:
        """Whether the batch has used up its memory or its time."""
        writer.merge()
        bytes_max = self._settings.changed_bytes_max
        if bytes_max is not None and writer.changed_bytes >= bytes_max:
            return True
        return self.is_late is not None and self.is_late()

    def _more_pays(self, writer: IndexWriter) -> bool:
        """Return whether it is more efficient to continue than to commit now. The module's docstring says why."""
        would_wait = self.before is not None and not self.before.done
        pays = self._is_scattered(writer) or (would_wait and self.documents < limits.INDEX_BATCH_DOCUMENTS_MANY)
        return pays and not self.is_long()

    def _is_scattered(self, writer: IndexWriter) -> bool:
        """Return whether the batch has rewritten many existing pages for the number of its documents."""
        documents = max(self.documents, limits.INDEX_BATCH_DOCUMENTS_ENOUGH)
        return writer.rewritten_bytes >= documents * limits.INDEX_DOCUMENT_REWRITTEN_BYTES

    def _index_collection(self, writer: IndexWriter, collection: str) -> None:
        """Index the pending deletions and then the pending documents of one collection, as far as they fit."""
        position = self.progress.of(collection)
        if isinstance(self._feeder, ExtensionFeeder):
            last_etag = self._feeder.last_etag(self._snapshot)
        else:
            last_etag = self._changed.get(lower(collection), 0)
        if last_etag <= position.etag:
            position.document_etag = position.tombstone_etag = self._last_etag
            return
        if self._is_full(writer):
            self.more = True
            return
        self._run_in_steps(writer, partial(self._forget, writer, collection))
        self._run_in_steps(writer, partial(self._feed, writer, collection))

    def _run_in_steps(self, writer: IndexWriter, take: Callable[[int], FeedResult]) -> None:
        """Call `take` with a number of documents until none is left or the batch is full; at least once."""
        more_before = self.more
        interpreted = 0
        while True:
            step = min(self._step_size(writer), self._documents_left())
            result = take(step)
            interpreted += result.interpreted
            feeder_is_full = result.documents < step or interpreted >= limits.INDEX_SCRIPT_DOCUMENTS_MAX
            if not result.more or self._is_full(writer) or (feeder_is_full and self.is_late is None):
                self.more = more_before or result.more
                return

    def _forget(self, writer: IndexWriter, collection: str, count: int) -> FeedResult:
        """Remove up to `count` deleted and `count` departed documents, and advance the collection's tombstone etag."""
        position = self.progress.of(collection)
        departed = self._remove_departed(writer, collection, position.tombstone_etag, count)
        deleted = self._feeder.forget(writer, self._snapshot, collection, position.tombstone_etag, count)
        position.tombstone_etag = min(
            deleted.last_etag if deleted.more else self._last_etag,
            departed.last_etag if departed.more else self._last_etag,
        )
        self._count(departed, is_map=False)
        self._count(deleted, is_map=False)
        return deleted if deleted.more else departed

    def _feed(self, writer: IndexWriter, collection: str, count: int) -> FeedResult:
        """Index up to `count` documents, in the backlog's order if there is one, and advance the document etag."""
        position = self.progress.of(collection)
        if (backlog := self.backlog) is not None and backlog.collection == collection and backlog.etags:
            fed = self._feeder.feed(writer, self._snapshot, collection, position.document_etag, count, backlog.etags)
            self.backlog, fed.last_etag = backlog.after(fed.documents, position.document_etag)
            fed.more = bool(self.backlog.etags) or backlog.last_etag < self._changed[lower(collection)]
        else:
            fed = self._feeder.feed(writer, self._snapshot, collection, position.document_etag, count)
        self._unfinished = collection if fed.more else None
        for id in fed.left_out:
            self._feeder.remove(writer, id)
        position.document_etag = fed.last_etag if fed.more else self._last_etag
        self._count(fed, is_map=True)
        return fed

    def _order_backlog(self, writer: IndexWriter) -> None:
        """Start a backlog if this batch rewrote many pages per document, and left more changes than it handled.

        A backlog that is still in progress is kept.
        """
        if (old := self.backlog) is not None and self.progress.of(old.collection).document_etag < old.last_etag:
            return
        self.backlog = None
        collection = self._unfinished
        if collection is None or self._references is not None or isinstance(self._feeder, ExtensionFeeder):
            return
        etag = self.progress.of(collection).document_etag
        is_many = self._changed[lower(collection)] - etag > self.documents
        if is_many and writer.rewritten_bytes >= self.documents * limits.INDEX_BACKLOG_REWRITTEN_BYTES:
            bytes_max = self._settings.changed_bytes_max or limits.INDEX_BACKLOG_SIZE_BYTES_MAX
            self.backlog = Backlog.of(writer, self._snapshot, collection, etag, bytes_max)

    def _remove_departed(self, writer: IndexWriter, collection: str, since_etag: int, count: int) -> FeedResult:
        """Remove ids that were deleted from this collection and reused in one that the index does not read."""
        result = FeedResult(since_etag)
        for etag, id, new_collection in self._snapshot.departed_since(collection, since_etag, count=count):
            result.last_etag = etag
            result.documents += 1
            if new_collection is None or lower(new_collection) not in self._read_collections:
                self._feeder.remove(writer, id)
        result.more = result.documents == count
        return result

    def _reindex_referring(self, writer: IndexWriter, references: References) -> None:
        """Reindex the documents whose maps have loaded something that has since changed."""

        def room(done: int) -> int:
            left = min(self._settings.documents_max, limits.INDEX_REFED_DOCUMENTS_MAX) - done
            return 0 if done and self._is_spent(writer) else min(left, self._step_size(writer))

        refeeding = Refeeding(self._feeder, writer, self._snapshot, references, room, self.progress.missing)
        refeeding.by_documents(self.progress, self._changed, self._last_etag)
        self.progress.reference_attempts += refeeding.result.documents
        if self.values is not None and not self.more and not refeeding.result.more:
            self.values_seen = refeeding.by_values(*self.values, self.values_seen)
        self._count(refeeding.result, is_map=True)

    def _count(self, result: FeedResult, is_map: bool) -> None:
        self.documents += result.documents
        self.more = self.more or result.more
        if is_map:
            self.progress.map_attempts += result.documents
            self._count_failed_maps(result)
        self.progress.outputs_max = max(self.progress.outputs_max, result.outputs_max)
        self._record_errors(result)

    def _count_failed_maps(self, result: FeedResult) -> None:
        progress = self.progress
        progress.map_errors += result.failed
        progress.accounted_errors += result.partly_failed
        # An automatic index is discarded if it lacks a document, and the inputs of these others are not documents.
        if isinstance(self._feeder, AutoMapFeeder | AutoReduceFeeder | ExtensionFeeder):
            return
        for id, _, _ in result.errors[: result.failed]:
            document = self._snapshot.head(id) if id else None
            if document is not None and len(progress.missing) < limits.INDEX_ERRORS_KEPT_MAX:
                progress.missing[lower(id)] = document.etag
                progress.accounted_errors += 1

    def _forget_corrected(self) -> None:
        """Take the documents out of `missing` that are gone, or of which a later version has been indexed."""
        missing = self.progress.missing
        for id, failed_etag in list(missing.items()):
            document = self._snapshot.head(id)
            if document is not None and lower(document.collection) in self._read_collections:
                read_etag = self.progress.of(document.collection).document_etag
                if not failed_etag < document.etag <= read_etag:
                    continue
            del missing[id]

    def _record_errors(self, result: FeedResult) -> None:
        self.errors += [
            IndexingError(self._now, document, action, message) for document, action, message in result.errors
        ]

    def _finish(self, writer: IndexWriter) -> None:
        """Let the feeder reduce groups and write vectors, and then store the progress and the errors."""
        reduced = self._feeder.finish(writer, self._snapshot)
        self.progress.reduce_attempts += reduced.documents
        if reduced.documents:
            self.progress.reduce_errors += reduced.failed
        else:  # No group was reduced, so the failures are documents with invalid vectors.
            self._count_failed_maps(reduced)
        self._forget_corrected()
        self._record_errors(reduced)
        self.progress.last_indexing = self._now
        self.progress.write(writer)
        if self.errors:
            write_errors(writer, self.kept_errors(_stored_errors(writer)))

    def kept_errors(self, before: list[IndexingError]) -> list[IndexingError]:
        return with_errors(before, self.errors)


def _stored_errors(writer: IndexWriter) -> list[IndexingError]:
    stored = writer.meta(ERRORS_KEY)
    return [] if stored is None else decode_errors(stored)
