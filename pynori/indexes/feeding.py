"""The interface of feeders, and the helpers that they share.

A *feeder* turns documents into the entries of an index. It is made from the index's definition (`feeders.py`). For each
commit, a batch calls `start`, then `forget` and `feed` for each collection, and finally `finish`.

A *native* feeder lets the engine read the documents and index them without Python. Any other is *interpreted*: it gets
the documents one by one from `each_document`.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

import msgspec

from pynori import limits
from pynori.indexes.attachment_texts import readable_size_bytes
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument
    from pynori_core.index import Fed, IndexWriter

    from pynori.indexes.references import References

HILO = "@hilo"  # the collection of clients' id ranges, which is not part of "all documents"


@dataclass(slots=True)
class FeedResult:
    """What one call of a feeder did."""

    last_etag: int  # of the last item that was looked at
    documents: int = 0
    failed: int = 0
    more: bool = False  # a limit ended the call before the end of the collection
    outputs_max: int = 0  # the most entries that one document gave
    errors: list[tuple[str, str, str]] = field(default_factory=list)  # (document, action, message)
    # The ids of documents that the index must not hold, by its rule for archived documents.
    left_out: list[str] = field(default_factory=list)
    interpreted: int = 0  # how many of the documents went through Python
    partly_failed: int = 0  # how many of the failures have cost a document only one of its fields

    @classmethod
    def of(cls, fed: Fed) -> FeedResult:
        errors = [(document, "Map", message) for document, message in fed.errors]
        outputs_max = -(-fed.entries // max(1, fed.documents - fed.failed))  # the average, rounded up
        return cls(fed.last_etag, fed.documents, fed.failed, fed.more, outputs_max, errors)

    def extend(self, later: FeedResult) -> None:
        """Add the result of a call that continued where this one ended."""
        self.last_etag = later.last_etag
        self.more = later.more
        self.documents += later.documents
        self.interpreted += later.interpreted
        self.failed += later.failed
        self.partly_failed += later.partly_failed
        self.outputs_max = max(self.outputs_max, later.outputs_max)
        self.errors += later.errors[: limits.INDEX_ERRORS_KEPT_MAX - len(self.errors)]
        self.left_out += later.left_out

    def refuse(self, document: str, action: str, message: str) -> None:
        """Count a document that could not be indexed, and record its error."""
        self.failed += 1
        if len(self.errors) < limits.INDEX_ERRORS_KEPT_MAX:
            self.errors.append((document, action, message[: limits.INDEX_ERROR_SIZE_MAX]))

    def refuse_field(self, document: str, message: str) -> None:
        """Count a document that is indexed without one of its fields, and record the error."""
        self.refuse(document, "Map", message)
        self.partly_failed += 1


class MapItem(msgspec.Struct, frozen=True):
    """A counter or a segment of a time series, as the input of a map.

    id: the id under which the index keeps its entries.
    name: the name of the counter or the time series.
    """

    id: str
    json: bytes
    name: str


class Feeder(Protocol):
    """Feeds one index. Used by one thread at a time."""

    # Collections that it reads, as they are spelt in the definition; None: all.
    collections: tuple[str, ...] | None
    # The collections, in lower case, from which its maps load other documents. A None among them means any.
    loaded_collections: frozenset[str | None]
    # Whether it reads compare-exchange values.
    reads_values: bool
    # Where it records what each document loads. It is set if the maps load documents or compare-exchange values.
    references: References | None
    # Names of the fields that entries can have; None: any.
    declared_fields: frozenset[str] | None

    def start(self, writer: IndexWriter) -> None:
        """Prepare for one commit."""
        ...

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        """Index up to `documents_max` documents of a collection whose etags are above `since_etag`.

        If `etags` is given, index the documents with those etags instead, in that order. The result's `last_etag` is
        then meaningless, and its `documents` says how many of the etags were consumed.
        """
        ...

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        """Reindex these documents, because something that they load has changed. Missing ids are skipped."""
        ...

    def forget(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int
    ) -> FeedResult:
        """Remove the documents of a collection that were deleted after `since_etag`."""
        ...

    def remove(self, writer: IndexWriter, id: str) -> None:
        """Take out one document, if it is there."""
        ...

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        """Do what remains before the commit: reduce the groups that have changed, and write vectors."""
        ...


def each_document(
    documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int, result: FeedResult,
    etags: memoryview | None = None, reads_attachments: bool = False,
) -> Iterator[StoredDocument]:  # fmt: skip
    """Yield up to `documents_max` documents of a collection after an etag, and note in `result` how far that went.

    etags: as in `Feeder.feed`.
    reads_attachments: also stop when the documents' attachments fill a batch.
    """
    size_bytes = 0
    with closing(_scan(documents, collection, since_etag, documents_max + 1, etags)) as scan:
        for document in scan:
            if result.documents == documents_max or size_bytes >= limits.INDEX_BATCH_SIZE_BYTES_MAX:
                result.more = True
                return
            result.documents += 1
            if document is None:
                continue
            result.interpreted += 1
            if documents.indexes(document):
                size_bytes += readable_size_bytes(documents, document.id) if reads_attachments else 0
                yield document
            else:
                result.left_out.append(document.id)
            result.last_etag = document.etag


def _scan(
    documents: DocumentSnapshot, collection: str, since_etag: int, count: int, etags: memoryview | None
) -> Generator[StoredDocument | None]:
    """Yield documents after an etag, or those with the given etags. None stands for an etag whose document is gone."""
    if etags is None:
        with documents.of_collection_since(collection, since_etag, count=count) as scan:
            yield from scan
        return
    for etag in etags[:count]:
        with documents.of_collection_since(collection, etag - 1, count=1) as scan:
            yield next((document for document in scan if document.etag == etag), None)


def documents_of(
    documents: DocumentSnapshot, collection: str, ids: Iterable[str], result: FeedResult
) -> Iterator[StoredDocument]:
    """Yield the documents with these ids that are in the collection and that the index may hold."""
    lowered = lower(collection)
    for id in ids:
        document = documents.get(id)
        if document is not None and lower(document.collection) == lowered and documents.indexes(document):
            result.documents += 1
            yield document


def last_changes(feeder: Feeder, documents: DocumentSnapshot) -> dict[str, int]:
    """Return the etag of the last change of each collection that a feeder reads or loads from, by lower-case name."""
    if feeder.collections is None or feeder.loaded_collections:
        return {lower(name): etag for name, _, _, etag in documents.collections()}
    etags = {}
    for name in map(lower, feeder.collections):
        if (counts := documents.collection_counts(name.encode())) is not None:
            etags[name] = counts[2]
    return etags


def collections_to_read(feeder: Feeder, documents: DocumentSnapshot) -> list[str]:
    """Return the collections that the feeder names. If it reads all documents, return all that exist but `@hilo`."""
    if feeder.collections is not None:
        return list(feeder.collections)
    return [name for name, _, _, _ in documents.collections() if lower(name) != HILO]
