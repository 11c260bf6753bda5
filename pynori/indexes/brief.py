"""A *brief* batch: the last few changes of one collection, which a query feeds to its automatic index.

It takes about a millisecond at most and needs no sync, so the event loop may run it. It is the usual case
of reading one's own write, and does only what that needs. Anything else is left to an ordinary batch (`batch.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from pynori import limits
from pynori.indexes.auto_feeder import AutoMapFeeder
from pynori.indexes.definition import ARCHIVED_RULES
from pynori.indexes.progress import CollectionProgress, IndexProgress
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexStore

    from pynori.indexes.index import Index

DOCUMENTS_MAX: Final = 64  # and as many deletions
SIZE_BYTES_MAX: Final = 128 * limits.KIB  # of those documents


def brief_batches_of(index: Index) -> BriefBatches | None:
    """Return what runs the brief batches of an index, or None if the time of its batches has no bound."""
    feeder = index.feeder
    if not isinstance(feeder, AutoMapFeeder) or not feeder.is_native or feeder.collections is None:
        return None
    assert index.store is not None
    return BriefBatches(index.store, feeder, feeder.collections[0], index.definition.archived)


class BriefBatches:
    """The brief batches of one index. Used by one thread at a time."""

    def __init__(self, store: IndexStore, feeder: AutoMapFeeder, collection: str, archived: str) -> None:
        self._store = store
        self._feeder = feeder
        self._collection = collection
        self._name = lower(collection)
        self._key = self._name.encode()
        self._archived_rule = ARCHIVED_RULES.index(archived)

    def run(
        self, documents: DocumentSnapshot, last_etag: int, progress: IndexProgress, now: str
    ) -> tuple[IndexProgress, int] | None:
        """Bring the index up to some documents, and publish that. Return None if it needs an ordinary batch.

        Otherwise return the new progress, and the number of changes. `last_etag` is that of the documents.
        """
        collection = self._collection
        position = progress.collections.get(self._name)
        if position is None or progress.last_indexing is None:  # the first batch has yet to make the fields
            return None
        _, tombstone_count, changed_etag = documents.collection_counts(self._key) or (0, 0, 0)
        if changed_etag <= position.document_etag and changed_etag <= position.tombstone_etag:
            return progress, 0
        if not self._are_few(documents, position) or (writer := self._store.try_write()) is None:
            return None
        try:
            documents.index_archived(self._archived_rule)
            self._feeder.resume(writer)
            deleted_count = 0
            if tombstone_count:
                deleted = self._feeder.forget(writer, documents, collection, position.tombstone_etag, DOCUMENTS_MAX)
                if deleted.more:
                    return None
                deleted_count = deleted.documents
            fed = self._feeder.feed_natively(writer, documents, collection, position.document_etag, DOCUMENTS_MAX + 1)
            if fed.more or fed.failed or fed.entries > fed.documents:
                return None
            progress = msgspec.structs.replace(
                progress,
                collections={self._name: CollectionProgress(last_etag, last_etag, position.reference_etag)},
                map_attempts=progress.map_attempts + fed.documents,
                outputs_max=progress.outputs_max or min(fed.entries, 1),
                last_indexing=now,
            )
            progress.write(writer)
            writer.publish()
            return progress, deleted_count + fed.documents
        finally:
            writer.abort()  # unless it was published

    def _are_few(self, documents: DocumentSnapshot, position: CollectionProgress) -> bool:
        """Return whether the pending documents fit into a brief batch, and none has left for another collection."""
        if documents.departed_since(self._collection, position.tombstone_etag, count=1):
            return False
        count = size_bytes = 0
        with documents.of_collection_since(self._collection, position.document_etag, count=DOCUMENTS_MAX + 1) as scan:
            while (head := scan.next_head()) is not None:
                count += 1
                size_bytes += head.size_bytes
        return count <= DOCUMENTS_MAX and size_bytes <= SIZE_BYTES_MAX
