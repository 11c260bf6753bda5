"""One batch of one index: reads what is new on one snapshot of the database, feeds it and commits it.

A batch runs in a thread and knows no event loop. Deletions go first. On one snapshot an id is either a document or a
tombstone, so the order of deletions does not matter, and a document that came back is put after it was taken out. When
an id is used again in another collection, its tombstone is gone, and the departures of the old collection tell of it.
When a batch finds nothing new, only memory notes how far it looked: there is no commit and no sync.

While there is more to read, a batch is sealed and nobody waits for its sync: it becomes durable while the next one is
made. Until then it does not count as done.

Each commit writes the old pages again that it changes, and scattered changes touch most of them. So a batch with enough
documents goes on while it rewrites many pages, or while it would only wait for the sync of the one before. If it
has to end all the same, the documents that it leaves are put in a better order (`backlog.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from pynori import limits
from pynori.indexes.backlog import Backlog
from pynori.indexes.definition import ARCHIVED_RULES
from pynori.indexes.extension_feeder import ExtensionFeeder
from pynori.indexes.feeding import Feeder, FeedResult, collections_to_read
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
    """What a batch did. more: a limit has ended it. sealed: tells when it is durable; None: it is.

    values_seen: up to which change of compare-exchange values it has looked, as `Database.value_changes` counts them.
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


def settled(outcome: BatchOutcome) -> BatchOutcome:
    """The outcome, once it is durable."""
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
) -> BatchOutcome:
    """Run one batch. Raises what the disk or the engine raises; the index is as it was then.

    values_seen: as in BatchOutcome, before this batch. before: a sealed batch that `progress` and `errors` come from;
    it is durable when this returns. archived: which documents the index holds. backlog: of the batch before.
    """
    started_ms = clock.monotonic_ms()
    value_changes = database.value_changes
    documents = database.snapshot()
    try:
        documents.index_archived(ARCHIVED_RULES.index(archived))
        batch = _Batch(documents, store, feeder, references, progress.copied(), wire_time(clock.now()), settings)
        if settings.batch_time_ms is not None:
            end_ms = started_ms + settings.batch_time_ms
            batch.is_late = lambda: clock.monotonic_ms() >= end_ms
        batch.is_long = lambda: clock.monotonic_ms() >= started_ms + limits.INDEX_BATCH_LONG_MS
        batch.before, batch.backlog = before, backlog
        batch.values_seen = value_changes
        if feeder.reads_values and value_changes != values_seen:
            batch.values_seen, batch.values = values_seen, (database.value_of, value_changes)
        sealed = batch.run()
    finally:
        documents.close()
    if before is not None:
        before.wait()
    outcome = BatchOutcome(batch.progress, errors, batch.values_seen, batch.documents, batch.more)
    outcome.committed = batch.committed
    outcome.sealed, outcome.backlog = sealed, batch.backlog
    if batch.errors:
        outcome.errors = batch.kept_errors(errors)
    outcome.duration_ms = clock.monotonic_ms() - started_ms
    return outcome


class _Batch:
    """One batch on its way."""

    def __init__(
        self,
        documents: DocumentSnapshot,
        store: IndexStore,
        feeder: Feeder,
        references: References | None,
        progress: IndexProgress,
        now: str,
        settings: WorkSettings,
    ) -> None:
        self._snapshot = documents
        self._store = store
        self._feeder = feeder
        self._references = references
        self._now = now
        self._settings = settings
        # When compare-exchange values have changed: what reads them, and the number of their last change.
        self.values: tuple[Callable[[str], bytes | None], int] | None = None
        self.values_seen = 0
        self.before: PendingCommit | None = None
        self.backlog: Backlog | None = None
        self._unfinished: str | None = None  # a collection of which it has left documents
        self.is_long: Callable[[], bool] = lambda: True
        self.is_late: Callable[[], bool] | None = None  # whether the batch has used up its time; None: it has no limit
        self.progress = progress
        self.documents = 0
        self.more = False
        self.committed = False
        self.errors: list[IndexingError] = []
        self._last_etag = documents.counts()[2]
        self._changed = {lower(name): etag for name, _, _, etag in documents.collections()}
        self._reads = {lower(name) for name in collections_to_read(feeder, documents)}

    def run(self) -> PendingCommit | None:
        with self._store.write() as writer:
            self._feeder.start(writer)
            for collection in collections_to_read(self._feeder, self._snapshot):
                self._collection(writer, collection)
            if self._references is not None:
                self._referring(writer, self._references)
            if self.documents == 0:
                writer.abort()
                return None
            self._finish(writer)
            self._order_backlog(writer)
            if self._references is not None:
                # First: a reference too many costs a look, one too few would leave an entry behind for good.
                self._references.commit()
            self.committed = True
            if self.more and self._references is None:
                return writer.seal()
            writer.commit()
            return None

    def _step(self, writer: IndexWriter) -> int:
        """How many documents the batch takes before it looks at its limits again."""
        step: int = limits.INDEX_BATCH_DOCUMENTS_ENOUGH
        bytes_max = self._settings.changed_bytes_max
        if self._is_scattered(writer) and (bytes_max is None or 2 * writer.size_before_bytes <= bytes_max):
            step = limits.INDEX_BATCH_DOCUMENTS_MANY  # each step walks all pages, and they fit even if each is split
        elif bytes_max is not None:
            # The id and the entry of a document cost as much as two fields.
            document_bytes = (len(writer.fields()) + 2) * limits.INDEX_FIELD_CHANGE_BYTES
            step = min(step, max((bytes_max - writer.changed_bytes) // document_bytes, limits.INDEX_STEP_DOCUMENTS_MIN))
        return step if self.is_late is None else min(step, limits.INDEX_TIMED_STEP)

    def _documents_left(self) -> int:
        """Up to the next number at which the batch may end."""
        enough, most = self._settings.documents_enough, self._settings.documents_max
        return max(1, (enough if self.documents < enough < most else most) - self.documents)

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
        would_wait = self.before is not None and not self.before.done
        pays = self._is_scattered(writer) or (would_wait and self.documents < limits.INDEX_BATCH_DOCUMENTS_MANY)
        return pays and not self.is_long()

    def _is_scattered(self, writer: IndexWriter) -> bool:
        documents = max(self.documents, limits.INDEX_BATCH_DOCUMENTS_ENOUGH)
        return writer.rewritten_bytes >= documents * limits.INDEX_DOCUMENT_REWRITTEN_BYTES

    def _collection(self, writer: IndexWriter, collection: str) -> None:
        at = self.progress.of(collection)
        if isinstance(self._feeder, ExtensionFeeder):
            last_etag = self._feeder.last_etag(self._snapshot)
        else:
            last_etag = self._changed.get(lower(collection), 0)
        if last_etag <= at.etag:
            at.document_etag = at.tombstone_etag = self._last_etag
            return
        if self._is_full(writer):
            self.more = True
            return
        self._in_steps(writer, partial(self._forget, writer, collection))
        self._in_steps(writer, partial(self._feed, writer, collection))

    def _in_steps(self, writer: IndexWriter, take: Callable[[int], FeedResult]) -> None:
        """Call `take` with a number of documents until none is left or the batch is full; at least once."""
        more_before, interpreted = self.more, 0
        while True:
            step = min(self._step(writer), self._documents_left())
            taken = take(step)
            interpreted += taken.interpreted
            feeder_is_full = taken.documents < step or interpreted >= limits.INDEX_SCRIPT_DOCUMENTS_MAX
            if not taken.more or self._is_full(writer) or (feeder_is_full and self.is_late is None):
                self.more = more_before or taken.more
                return

    def _forget(self, writer: IndexWriter, collection: str, count: int) -> FeedResult:
        at = self.progress.of(collection)
        departed = self._departed(writer, collection, at.tombstone_etag, count)
        gone = self._feeder.forget(writer, self._snapshot, collection, at.tombstone_etag, count)
        at.tombstone_etag = min(
            gone.last_etag if gone.more else self._last_etag,
            departed.last_etag if departed.more else self._last_etag,
        )
        self._count(departed, False)
        self._count(gone, False)
        return gone if gone.more else departed

    def _feed(self, writer: IndexWriter, collection: str, count: int) -> FeedResult:
        at = self.progress.of(collection)
        if (backlog := self.backlog) is not None and backlog.collection == collection and backlog.etags:
            fed = self._feeder.feed(writer, self._snapshot, collection, at.document_etag, count, backlog.etags)
            self.backlog, fed.last_etag = backlog.after(fed.documents, at.document_etag)
            fed.more = bool(self.backlog.etags) or backlog.last_etag < self._changed[lower(collection)]
        else:
            fed = self._feeder.feed(writer, self._snapshot, collection, at.document_etag, count)
        self._unfinished = collection if fed.more else None
        for id in fed.left_out:
            self._feeder.remove(writer, id)
        at.document_etag = fed.last_etag if fed.more else self._last_etag
        self._count(fed, True)
        return fed

    def _order_backlog(self, writer: IndexWriter) -> None:
        """Begin one if this batch has rewritten pages for few documents each, and has left many."""
        if (old := self.backlog) is not None and self.progress.of(old.collection).document_etag < old.last_etag:
            return
        self.backlog, collection = None, self._unfinished
        if collection is None or self._references is not None or isinstance(self._feeder, ExtensionFeeder):
            return
        etag = self.progress.of(collection).document_etag
        is_many = self._changed[lower(collection)] - etag > self.documents
        if is_many and writer.rewritten_bytes >= self.documents * limits.INDEX_BACKLOG_REWRITTEN_BYTES:
            bytes_max = self._settings.changed_bytes_max or limits.INDEX_BACKLOG_SIZE_BYTES_MAX
            self.backlog = Backlog.of(writer, self._snapshot, collection, etag, bytes_max)

    def _departed(self, writer: IndexWriter, collection: str, since_etag: int, count: int) -> FeedResult:
        """Take out ids that were deleted in this collection, and made again in one that the index does not read."""
        result = FeedResult(since_etag)
        for etag, id, now in self._snapshot.departed_since(collection, since_etag, count=count):
            result.last_etag = etag
            result.documents += 1
            if now is None or lower(now) not in self._reads:
                self._feeder.remove(writer, id)
        result.more = result.documents == count
        return result

    def _referring(self, writer: IndexWriter, references: References) -> None:
        """Put documents again when what they load has changed."""

        def room(done: int) -> int:
            left = min(self._settings.documents_max, limits.INDEX_REFED_DOCUMENTS_MAX) - done
            return 0 if done and self._is_spent(writer) else min(left, self._step(writer))

        refeeding = Refeeding(self._feeder, writer, self._snapshot, references, room)
        refeeding.by_documents(self.progress, self._changed, self._last_etag)
        self.progress.reference_attempts += refeeding.result.documents
        if self.values is not None and not self.more and not refeeding.result.more:
            self.values_seen = refeeding.by_values(*self.values, self.values_seen)
        self._count(refeeding.result, True)

    def _count(self, result: FeedResult, is_map: bool) -> None:
        self.documents += result.documents
        self.more = self.more or result.more
        if is_map:
            self.progress.map_attempts += result.documents
            self.progress.map_errors += result.failed
        self.progress.outputs_max = max(self.progress.outputs_max, result.outputs_max)
        self._note(result)

    def _note(self, result: FeedResult) -> None:
        self.errors += [
            IndexingError(self._now, document, action, message) for document, action, message in result.errors
        ]

    def _finish(self, writer: IndexWriter) -> None:
        reduced = self._feeder.finish(writer, self._snapshot)
        self.progress.reduce_attempts += reduced.documents
        if reduced.documents:
            self.progress.reduce_errors += reduced.failed
        else:  # no group was reduced: these are documents whose vectors do not fit
            self.progress.map_errors += reduced.failed
        self._note(reduced)
        self.progress.last_indexing = self._now
        self.progress.write(writer)
        if self.errors:
            write_errors(writer, self.kept_errors(_stored_errors(writer)))

    def kept_errors(self, before: list[IndexingError]) -> list[IndexingError]:
        return with_errors(before, self.errors)


def _stored_errors(writer: IndexWriter) -> list[IndexingError]:
    stored = writer.meta(ERRORS_KEY)
    return [] if stored is None else decode_errors(stored)
