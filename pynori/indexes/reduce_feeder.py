"""Feeds a static map-reduce index. `feeding.py` describes the methods of a feeder.

The maps turn each document into *rows*, and the reduce's key assigns each row to a *group*. At the end of a batch, the
changed groups are reduced, and each result becomes an index entry. That entry has the group's id in place of a document
id, and stores the result's JSON. The rows and partial results are kept in the index's own files, and are committed with
the entries.

If all fields of a result are plain, the engine writes its entry directly. Only the other groups pass through `_group`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from pynori_core.encoding import Document
from pynori_core.reduce import ReducedGroup, ReduceStore

from pynori.errors import PynoriError
from pynori.indexes.auto_feeder import PLAIN as PLAIN
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder as AutoReduceFeeder
from pynori.indexes.auto_reduce_feeder import GroupFeeder, plain_fields, result_of
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import STORED_PREFIX, EntryWriter
from pynori.indexes.feeding import FeedResult, documents_of, each_document
from pynori.indexes.group_parts import PartWriter
from pynori.indexes.maps import MapInput, Maps
from pynori.indexes.output import OutputWriter, result_id
from pynori.indexes.part_rows import PartRows
from pynori.indexes.progress import PROGRESS_KEY
from pynori.indexes.reducers import Reducer
from pynori.indexes.static_feeder import in_parts
from pynori.limits import ID_SIZE_BYTES_MAX, INDEX_ERRORS_KEPT_MAX, INDEX_SCRIPT_DOCUMENTS_MAX
from pynori.text.filters import lower
from pynori.vectors.embedder import Embedder

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter
    from pynori_core.reduce import ProgramRows

    from pynori.indexes.references import References


def key_of(group: ReducedGroup) -> bytes:
    return group.key


class StaticReduceFeeder(GroupFeeder):
    """Feeds a static index that has a reduce."""

    references: References | None = None

    def __init__(
        self, definition: IndexDefinition, maps: Maps, reducer: Reducer, output: OutputWriter | None = None,
        embedder: Embedder | None = None, keeps_parts: bool = False,
    ) -> None:  # fmt: skip
        """Set `keeps_parts` for the index of a shard, whose groups are merged with others (`group_parts.py`)."""
        super().__init__()
        self.keeps_parts = keeps_parts
        self._embedder = embedder
        self._definition = definition
        self._maps = maps
        self._reducer = reducer
        self._part_rows = PartRows(reducer)
        self._output = output
        self.collections = maps.collections
        self.loaded_collections = maps.loaded_collections
        self.reads_values = maps.reads_values
        self.declared_fields = reducer.declared_fields
        self._creates_fields = definition.reduce_creates_fields
        self._is_new = False  # nothing was ever committed to this index
        self._entries: EntryWriter | None = None
        self._rows: dict[str, ProgramRows | None] = {}  # by lower-case collection
        self._plain: list[tuple[bytes, int]] = []  # the names and numbers of a row's fields, if all are plain

    def start(self, writer: IndexWriter) -> None:
        self._groups = ReduceStore(writer)
        self._entries = EntryWriter(writer, self._definition.options_of, self._embedder)
        self._is_new = writer.meta(PROGRESS_KEY) is None

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        assert self._groups is not None, "start comes first"
        rows = self._rows_of(collection)
        if rows is not None:
            fed = self._groups.feed(documents, collection, since_etag, rows, documents_max=documents_max, etags=etags)
            return result_of(fed, rows)
        result = FeedResult(since_etag)
        count = min(documents_max, INDEX_SCRIPT_DOCUMENTS_MAX)
        scanned = each_document(
            documents, collection, since_etag, count, result, etags, self._definition.reads_attachments
        )
        return self.put(writer, documents, collection, scanned, result)

    def _rows_of(self, collection: str) -> ProgramRows | None:
        """Return the native program that gives the rows of a collection, or None if they need the interpreter."""
        key = lower(collection)
        if key not in self._rows:
            programs = self._maps.row_programs(collection)
            self._rows[key] = None if programs is None else self._reducer.rows(programs)
        return self._rows[key]

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        result = FeedResult(0)
        return self.put(writer, documents, collection, documents_of(documents, collection, ids, result), result)

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        assert self._groups is not None and self._entries is not None, "start comes first"
        result = FeedResult(0)
        self._plain = plain_fields(self._entries, self._reducer.row_fields)
        if self.keeps_parts:
            self._reduce_parts(writer, self._groups, result)
        else:
            function = self._reducer.native or self._reducer.reduce
            for group in self._reduce(writer, function, self._plain if self._output is None else (), result):
                self._group(writer, group, group.result, group.error, result)
        failed_count = result.failed
        self._entries.vectors.finish(result, "Reduce")
        self.failed_vector_count = result.failed - failed_count
        result.documents = self._groups.reduced_count
        if self._output is not None:
            if self._is_new:
                self._output.remove_left()
            for id, reason in self._output.write()[:INDEX_ERRORS_KEPT_MAX]:
                result.errors.append((id[:ID_SIZE_BYTES_MAX], "Output", reason))
        return result

    def _reduce_parts(self, writer: IndexWriter, groups: ReduceStore, result: FeedResult) -> None:
        """Reduce the changed groups of a shard, and keep the part of each.

        A reduce may fail for this shard's rows and still succeed for all of them, as when it divides by a sum. The
        part then has the rows themselves, and the failure does not count towards stopping the index.
        """
        parts = PartWriter(writer)
        failed_count = result.failed
        reduced = self._reduce(writer, self._reducer.native_part or self._reducer.reduce, (), result)
        for group, rows in self._part_rows.of_each(groups, reduced):
            row, error = None, group.error
            try:
                row = None if group.result is None else self._reducer.complete(group.result, rows)
            except PynoriError as failure:
                error = str(failure)
            has_entries = self._group(writer, group, row, error, result)
            parts.put(group.entry_id, group.key, rows, has_entries)
        parts.finish()
        result.failed = failed_count

    def _group(
        self, writer: IndexWriter, group: ReducedGroup, row: bytes | None, failure: str | None, result: FeedResult
    ) -> bool:
        """Replace a group's entries and output documents by those of its reduced row. Return whether it has any."""
        assert self._entries is not None
        if failure is not None:
            result.refuse("", "Reduce", f"{group.key.decode(errors='replace')[:100]}: {failure}")
        results_json: list[bytes] = []
        if row is not None:
            try:
                results_json = self._put_group(writer, group.entry_id, row)
            except (PynoriError, ValueError) as error:
                result.refuse("", "Reduce", str(error))
        end = len(results_json)  # grows to the number of results that the group has now or had before
        if not results_json:
            writer.put(group.entry_id, [])
            end = 1
        while self._reducer.fans_out and writer.delete(result_id(group.entry_id, end)):
            end += 1
        if self._creates_fields:
            for number in range(len(results_json), end):
                writer.set_meta(STORED_PREFIX + result_id(group.entry_id, number), None)
        if self._output is not None:
            for number in range(end):
                self._output.put(
                    result_id(group.id, number), results_json[number] if number < len(results_json) else None
                )
        return bool(results_json)

    def _put_group(self, writer: IndexWriter, id: str, row: bytes) -> list[bytes]:
        """Put the entries of a group; returns their JSON."""
        assert self._entries is not None
        if self._plain:
            json = Document.from_bytes(row).to_json()
            if self._entries.put_reduced_row(id, row, self._plain, json):
                return [json]
        results = self._reducer.entries(row)
        for number, (entry, json) in enumerate(results):
            key = result_id(id, number)
            stored = self._entries.put_reduced(key, entry, json)
            if self._creates_fields:
                writer.set_meta(STORED_PREFIX + key, stored)
        return [json for _, json in results]

    def put(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, found: Iterable[MapInput],
        result: FeedResult,
    ) -> FeedResult:  # fmt: skip
        """Run the maps on documents, and put the rows that they give into their groups."""
        assert self._groups is not None, "start comes first"
        for part in in_parts(found, INDEX_SCRIPT_DOCUMENTS_MAX):
            outcomes = self._maps.run(part, collection, documents, as_rows=True)
            rows = [row for mapped in outcomes if not isinstance(mapped, PynoriError) for row in mapped.rows]
            keys = iter(self._reducer.keys(rows))
            for document, outcome in zip(part, outcomes, strict=True):
                if isinstance(outcome, PynoriError):
                    self._groups.delete(document.id)
                    result.refuse(document.id, "Map", str(outcome))
                    continue
                keyed_rows = [(next(keys), row) for row in outcome.rows]
                failure = _put_rows(self._groups, document.id, keyed_rows)
                if failure is not None:
                    self._groups.delete(document.id)
                    result.refuse(document.id, "Reduce", str(failure))
                    continue
                result.outputs_max = max(result.outputs_max, len(keyed_rows))
                if self.references is not None:
                    self.references.note(document.id, outcome.loaded, outcome.values)
        return result


def _put_rows(groups: ReduceStore, id: str, rows: Sequence[tuple[bytes | PynoriError, bytes]]) -> Exception | None:
    """Put the rows of a document under their keys; returns why that cannot be done."""
    for key, _ in rows:
        if isinstance(key, PynoriError):
            return key
    try:
        groups.put(id, [(key, row) for key, row in rows if isinstance(key, bytes)])
    except ValueError as error:  # too many, or too large
        return error
    return None
