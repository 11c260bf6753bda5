"""Reindexes ("refeeds") documents when a document or a compare-exchange value that their maps loaded has changed.

`references.py` records which documents have loaded what. One change may affect more documents than fit into a batch.
The remaining ones are *due*: they wait in memory for the next batches. The stored progress passes the change only when
none is left, so after a restart all of them are reindexed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from pynori import limits
from pynori.indexes.feeding import Feeder, FeedResult, collections_to_read
from pynori.indexes.progress import IndexProgress
from pynori.indexes.references import References
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter

IDS_STEP = 64  # For how many changed documents the referring documents are looked up at once.


class Refeeding:
    """The reindexing that one batch does.

    `room` takes the number of documents reindexed so far, and returns how many may follow, or 0 if the batch is full.
    Reindexed documents leave `missing`, which is that of the progress. The batch puts back those that fail again.
    """

    def __init__(
        self,
        feeder: Feeder,
        writer: IndexWriter,
        documents: DocumentSnapshot,
        references: References,
        room: Callable[[int], int],
        missing: dict[str, int],
    ) -> None:
        self._feeder = feeder
        self._writer = writer
        self._documents = documents
        self._references = references
        self._room = room
        self._missing = missing
        self.result = FeedResult(0)

    def by_documents(self, progress: IndexProgress, changed: dict[str, int], last_etag: int) -> None:
        """Reindex the documents that have loaded a document which changed since the last batch.

        changed: etag of the last change of each collection, by lower-case name.
        """
        loaded = self._feeder.loaded_collections
        reached = progress.references
        due = self._references.due
        names = set(changed) if None in loaded else {collection for collection in loaded if collection is not None}
        if any(reached.get(name, 0) < changed.get(name, 0) for name in names):
            self._retry_missing()
        for name in sorted(names):
            since = reached.get(name, 0)
            if name not in due and since < changed.get(name, 0):
                due[name] = self._referring(name, since, last_etag)
            if name in due:
                since = self._put_due(name, since)
            is_behind = name in due or since < changed.get(name, 0)
            reached[name] = since if is_behind else last_etag
        self.result.more = any(reached[name] < last_etag for name in names)

    def by_values(self, value_of: Callable[[str], bytes | None], changes: int, seen: int) -> int:
        """Reindex the documents that have read a compare-exchange value which is now different.

        Changes of these values are numbered. `changes` is the latest number, and `seen` the one up to which the index
        is current. Return the new `seen`.
        """
        references = self._references
        if None not in references.due:  # the key None stands for compare-exchange values
            self._retry_missing()
            after, begun_at = references.values_compared or (None, changes)
            ids, after = references.with_other_values(value_of, after, limits.INDEX_REFED_DOCUMENTS_MAX)
            references.values_compared = None if after is None else (after, begun_at)
            # The index counts as current up to `begun_at` only once all terms have been compared.
            references.due[None] = deque(ids), begun_at if after is None else seen
        seen = self._put_due(None, seen)
        self.result.more = seen != changes
        return seen

    def _retry_missing(self) -> None:
        """Reindex the documents whose maps have failed, since an interpreted map does not tell what it had loaded.

        One that fails again is not counted, or else repeated attempts would stop the index.
        """
        if not self._missing:
            return
        retried = FeedResult(0)
        for collection in collections_to_read(self._feeder, self._documents):
            retried.extend(self._feeder.feed_ids(self._writer, self._documents, collection, list(self._missing)))
        for id in self._missing.keys() - {lower(id) for id, _, _ in retried.errors}:
            del self._missing[id]
            self.result.documents += 1

    def _referring(self, name: str, since: int, last_etag: int) -> tuple[deque[str], int]:
        """Return the ids of the documents that a collection's next changes affect, and the last change's etag."""
        items, until = _changed_items(self._documents, name, since)
        ids: dict[str, None] = {}
        for start in range(0, len(items), IDS_STEP):
            step = items[start : start + IDS_STEP]
            ids |= dict.fromkeys(self._references.referring([id for id, _ in step]))
            if len(ids) >= limits.INDEX_REFED_DOCUMENTS_MAX:
                return deque(ids), _etag_of(step[-1])
        return deque(ids), last_etag if until is None else until

    def _put_due(self, name: str | None, since: int) -> int:
        """Reindex the documents due for a collection, or for compare-exchange values if `name` is None.

        Return the position reached if all of them fit into the batch, and `since` otherwise.
        """
        ids, reached = self._references.due[name]
        while ids:
            count = min(len(ids), self._room(self.result.documents))
            if count <= 0:
                return since
            step = [ids.popleft() for _ in range(count)]
            for id in step:
                self._missing.pop(lower(id), None)
            for collection in collections_to_read(self._feeder, self._documents):
                self.result.extend(self._feeder.feed_ids(self._writer, self._documents, collection, step))
        del self._references.due[name]
        return reached


def _changed_items(
    documents: DocumentSnapshot, collection: str, since: int
) -> tuple[list[tuple[str, int]], int | None]:
    """Return (id, etag) for the next documents written to, deleted from or moved out of a collection after `since`.

    Also return the etag at which to continue, or None if the list is complete.
    """
    count = min(limits.INDEX_BATCH_DOCUMENTS_MAX, limits.INDEX_REFED_DOCUMENTS_MAX)
    departed = [(id, etag) for etag, id, _ in documents.departed_since(collection, since, count=count)]
    until = departed[-1][1] if len(departed) == count else None
    written: list[tuple[str, int]] = []
    with documents.items_since(since) as items:
        for item in items:
            if len(written) == count or (until is not None and item.etag > until):
                until = written[-1][1] if len(written) == count else until
                break
            if lower(item.collection) == collection:
                written.append((item.id, item.etag))
    changed = sorted((*written, *departed), key=_etag_of)
    return [(id, etag) for id, etag in changed if until is None or etag <= until], until


def _etag_of(changed: tuple[str, int]) -> int:
    return changed[1]
