"""Feeds an automatic index without grouping: the values at given paths of each document become its entry.

`feeding.py` describes what a feeder is and what its methods do. The engine normally extracts and indexes the values by
itself. If the index has a geospatial field (a *place*) or a vector field, Python builds the entries instead. It then
does so for all fields, because the entry of a document is written as a whole.

A location or a vector that cannot be indexed costs only its own field. The document stays in the index with the others.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.index import FieldPaths

from pynori.errors import OperationFailed, PynoriError
from pynori.indexes.auto import ALL_DOCUMENTS, AutoField, AutoIndexDefinition
from pynori.indexes.entries import EntryWriter, native_field
from pynori.indexes.feeding import FeedResult, documents_of, each_document
from pynori.indexes.fields import FieldOptions, SpatialFieldOptions
from pynori.indexes.progress import IndexProgress
from pynori.limits import EMBEDDING_BATCH_DOCUMENTS_MAX, INDEX_BATCH_SIZE_BYTES_MAX, VECTOR_BATCH_DOCUMENTS_MAX
from pynori.vectors.embedder import Embedder

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument
    from pynori_core.index import Fed, IndexWriter

    from pynori.indexes.references import References

SEARCH = FieldOptions(indexing="Search")
EXACT = FieldOptions(indexing="Exact")
PLACE = FieldOptions(spatial=SpatialFieldOptions())
PLAIN = FieldOptions()

_decode = msgspec.json.Decoder(list[tuple[int, Any]]).decode


class Reshaped(OperationFailed):
    """An index would differ from a new one, because the vectors that gave a field its dimensions are gone."""

    code = "index_reshaped"


class AutoMapFeeder:
    """The feeder of an automatic index without grouping."""

    loaded_collections: frozenset[str | None] = frozenset()
    reads_values = False
    references: References | None = None

    def __init__(self, definition: AutoIndexDefinition, embedder: Embedder | None = None) -> None:
        reads_all_documents = definition.collection.lower() == ALL_DOCUMENTS
        self.collections: tuple[str, ...] | None = None if reads_all_documents else (definition.collection,)
        self._fields = [
            index_field for auto_field in definition.fields.values() for index_field in kept_fields(auto_field)
        ]
        self._options = {name: options for name, _, options in self._fields}
        self._places = {
            auto_field.name: auto_field.spatial for auto_field in definition.fields.values() if auto_field.spatial
        }
        self._options.update(dict.fromkeys(self._places, PLACE))
        self._vectors = definition.vector_fields
        self._options.update({name: FieldOptions(vector=options) for name, (_, options) in self._vectors.items()})
        self._embedder = embedder
        self._vectors_max = EMBEDDING_BATCH_DOCUMENTS_MAX if definition.may_embed else VECTOR_BATCH_DOCUMENTS_MAX
        self.is_native = not (self._places or self._vectors)  # The engine has the analyzer that searches use.
        self.declared_fields: frozenset[str] | None = frozenset((*definition.fields, *self._options))
        self._paths: FieldPaths | None = None
        self._has_text_fields = SEARCH in self._options.values()
        self._entries: EntryWriter | None = None
        self._refused: dict[str, set[str]] = {}  # the invalid fields of the present commit, by document

    def start(self, writer: IndexWriter) -> None:
        if self.is_native:
            numbers = [(native_field(writer, name, options), path) for name, path, options in self._fields]
            self._paths = FieldPaths([(number, path) for number, path in numbers if number is not None])
        else:
            self._entries = self._new_entry_writer(writer)
            self._refused = {}

    def resume(self, writer: IndexWriter) -> None:
        """As `start` for a native feeder, after a commit has stored the fields. Only analyzers must be set again."""
        if self._paths is None or self._has_text_fields:
            self.start(writer)

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        if self._paths is not None:
            return FeedResult.of(self.feed_natively(writer, documents, collection, since_etag, documents_max, etags))
        result = FeedResult(since_etag)
        if self._vectors:
            documents_max = min(documents_max, self._vectors_max)
        return self._put(writer, each_document(documents, collection, since_etag, documents_max, result, etags), result)

    def feed_natively(
        self,
        writer: IndexWriter,
        documents: DocumentSnapshot,
        collection: str,
        since_etag: int,
        documents_max: int,
        etags: memoryview | None = None,
    ) -> Fed:
        """As `feed`, for a feeder that `is_native`."""
        assert self._paths is not None, "start comes first"
        return writer.feed(
            documents,
            collection,
            since_etag,
            self._paths,
            documents_max=documents_max,
            bytes_max=INDEX_BATCH_SIZE_BYTES_MAX,
            etags=etags,
        )

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        result = FeedResult(0)
        return self._put(writer, documents_of(documents, collection, ids, result), result)

    def forget(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int
    ) -> FeedResult:
        return FeedResult.of(writer.feed_tombstones(documents, collection, since_etag, documents_max=documents_max))

    def remove(self, writer: IndexWriter, id: str) -> None:
        writer.put(id, [])

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        """Write the vectors. Raises Reshaped."""
        result = FeedResult(0)
        entries = self._entries
        while entries is not None:
            entries.vectors.finish(result, "Map")
            if entries.vectors.has_reshaped and (result.failed or IndexProgress.read(writer).map_errors):
                raise Reshaped("its vectors have other dimensions than before, so those that it has refused may fit")
            entries = self._put_without_refused(writer, documents, entries.vectors.refused_fields, result)
        result.partly_failed = result.failed
        return result

    def _put_without_refused(
        self, writer: IndexWriter, documents: DocumentSnapshot, refused_fields: dict[str, str], result: FeedResult
    ) -> EntryWriter | None:
        """Index documents again without their refused vectors. Return the writer to finish, if there is one."""
        if not refused_fields:
            return None
        entries = self._new_entry_writer(writer)
        for id, name in refused_fields.items():
            self._refused.setdefault(id, set()).add(name)
            document = documents.get(id)
            assert document is not None, "it was read from this snapshot"
            self._put_fields(entries, document, result)
        return entries

    def _new_entry_writer(self, writer: IndexWriter) -> EntryWriter:
        return EntryWriter(writer, lambda name: self._options.get(name, PLAIN), self._embedder)

    def _put(self, writer: IndexWriter, stored_documents: Iterable[StoredDocument], result: FeedResult) -> FeedResult:
        """Index documents in Python. One that fails is removed from the index, and its error is added to `result`."""
        entries = self._entries or self._new_entry_writer(writer)
        for document in stored_documents:
            try:
                self._put_fields(entries, document, result)
                result.outputs_max = 1
            except (PynoriError, ValueError) as error:
                writer.delete(document.id)
                result.refuse(document.id, "Map", str(error))
        return result

    def _put_fields(self, entries: EntryWriter, document: StoredDocument, result: FeedResult) -> None:
        """Index a document, without the locations and vectors that are invalid."""
        entry = self._entry(document)
        for name in self._refused.get(document.id, ()):
            del entry[name]
        try:
            entries.put(document.id, [entry])
        except PynoriError, ValueError:
            for name in sorted(entry.keys() & {*self._places, *self._vectors}):
                try:
                    entries.check(name, entry[name])
                except (PynoriError, ValueError) as error:
                    del entry[name]
                    self._refused.setdefault(document.id, set()).add(name)
                    result.refuse_field(document.id, str(error))
            entries.put(document.id, [entry])

    @cached_property
    def _all_paths(self) -> FieldPaths:
        """The distinct document paths of all ordinary and geospatial fields, numbered from 0."""
        paths = {path for _, path, _ in self._fields}.union(*self._places.values())
        return FieldPaths(list(enumerate(sorted(paths))))

    @cached_property
    def _path_names(self) -> list[str]:
        return [path for _, path in self._all_paths.fields]

    def _entry(self, document: StoredDocument) -> dict[str, Any]:
        """Build the entry of a document in Python, as values by field name."""
        values_by_path: dict[str, list[Any]] = {}
        names = self._path_names
        for path_number, value in _decode(self._all_paths.values_of(document)):
            values_by_path.setdefault(names[path_number], []).append(value)
        entry: dict[str, Any] = {name: values_by_path[path] for name, path, _ in self._fields if path in values_by_path}
        for name, paths in self._places.items():
            location = [values_by_path.get(path, [None])[0] for path in paths]
            entry[name] = location if len(location) > 1 else location[0]
        if self._vectors:
            content = msgspec.json.decode(document.json)
            entry.update({name: _values_at(content, path) for name, (path, _) in self._vectors.items()})
        return entry


def _values_at(content: Any, path: str) -> list[Any]:
    """Return the values at a path, descending into all arrays on the way.

    Unlike FieldPaths, this does not flatten an array at the end of the path, because that array may be a vector.
    """
    values = [content]
    if path in content:  # also a name with dots
        return [content[path]]
    for step in path.replace("[]", "").split("."):
        while any(isinstance(value, list) for value in values):
            values = [item for value in values for item in (value if isinstance(value, list) else [value])]
        values = [value.get(step) for value in values if isinstance(value, dict)]
    return values


def kept_fields(each: AutoField) -> list[tuple[str, str, FieldOptions]]:
    """Return the index fields that are kept for a field, each as (name in the index, document path, options)."""
    if each.spatial or each.vectors:
        return []
    index_fields = []
    if each.plain or each.suggestions or not (each.search or each.exact or each.highlighting):
        index_fields.append((each.name, each.name, PLAIN))
    if each.exact:
        index_fields.append((f"exact({each.name})", each.name, EXACT))
    if each.search or each.highlighting:
        index_fields.append((f"search({each.name})", each.name, SEARCH))
    return index_fields
