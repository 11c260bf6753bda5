"""Feeds a static index without a reduce, by running its maps. `feeding.py` describes the methods of a feeder.

A map runs natively, without Python, if the engine can both run it and index all of its fields. If the map stores fields
or creates them dynamically, the engine may *decline* a document: one with a field that this batch has not seen yet, or
with an unusual value. Python (the *interpreter*) then indexes that document, and the engine continues after it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING

from pynori_core.base import let_go
from pynori_core.index import ExpressionFeed

from pynori.errors import PynoriError
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import EntryWriter, native_field
from pynori.indexes.feeding import FeedResult, documents_of, each_document
from pynori.indexes.fields import FieldOptions
from pynori.indexes.maps import MapInput, Maps, feeding_program, followed
from pynori.limits import INDEX_BATCH_SIZE_BYTES_MAX, INDEX_DECLINED_DOCUMENTS_MAX, INDEX_SCRIPT_DOCUMENTS_MAX
from pynori.text.filters import lower
from pynori.vectors.embedder import Embedder

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter

    from pynori.indexes.references import References


class StaticMapFeeder:
    """The feeder of a static index without a reduce."""

    references: References | None = None

    def __init__(self, definition: IndexDefinition, maps: Maps, embedder: Embedder | None = None) -> None:
        self._embedder = embedder
        self._definition = definition
        self._maps = maps
        self.collections = maps.collections
        self.loaded_collections = maps.loaded_collections
        self.reads_values = maps.reads_values
        self.declared_fields = maps.declared_fields
        self._entries: EntryWriter | None = None
        self._native: dict[str, ExpressionFeed | None] = {}

    def start(self, writer: IndexWriter) -> None:
        self._entries = EntryWriter(writer, self._options_of, self._embedder)
        self._native = {}

    def _options_of(self, name: str) -> FieldOptions:
        """Return a field's options. Over counters or time series the entries are the results, so all are stored."""
        options = self._definition.options_of(name)
        return options if self._maps.source == "Documents" else replace(options, storage="Yes")

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        native = self._native_of(writer, collection)
        if native is None:
            return self._interpret(writer, documents, collection, since_etag, documents_max, etags)
        assert self._entries is not None, "start comes first"
        result = FeedResult(since_etag, more=True)
        step = 1  # how many documents Python takes when the engine declines one
        bytes_left = INDEX_BATCH_SIZE_BYTES_MAX
        documents_max = documents_max if etags is None else min(documents_max, len(etags))

        def rest() -> memoryview | None:
            return None if etags is None else etags[result.documents :]

        while result.more and result.documents < documents_max and bytes_left > 0:
            fed = writer.feed(
                documents, collection, result.last_etag, native,
                documents_max=documents_max - result.documents, bytes_max=bytes_left, etags=rest(),
            )  # fmt: skip
            bytes_left -= fed.size_bytes
            for document, loaded in native.take_references():
                if self.references is not None:
                    self.references.note(document, followed(loaded))
            result.extend(FeedResult.of(fed))
            if not fed.declined:
                break
            # Each switch between the engine and Python costs a flush. While the engine keeps declining after a few
            # documents, double the number that Python takes.
            step = min(2 * step if fed.documents < 4 * step else 1, documents_max - result.documents)
            bytes_before = writer.changed_bytes
            result.extend(self._interpret(writer, documents, collection, result.last_etag, step, rest()))
            bytes_left -= max(0, writer.changed_bytes - bytes_before)
            self._entries.named(native.program.fields)
            if result.interpreted >= INDEX_DECLINED_DOCUMENTS_MAX:
                break
        return result

    def _interpret(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None,
    ) -> FeedResult:  # fmt: skip
        result = FeedResult(since_etag)
        count = min(documents_max, INDEX_SCRIPT_DOCUMENTS_MAX)
        scanned = each_document(
            documents, collection, since_etag, count, result, etags, self._definition.reads_attachments
        )
        return self.put(writer, documents, collection, scanned, result)

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        result = FeedResult(0)
        return self.put(writer, documents, collection, documents_of(documents, collection, ids, result), result)

    def forget(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int
    ) -> FeedResult:
        return FeedResult.of(writer.feed_tombstones(documents, collection, since_etag, documents_max=documents_max))

    def remove(self, writer: IndexWriter, id: str) -> None:
        writer.put(id, [])

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        return FeedResult(0) if self._entries is None else self._entries.vectors.finish(FeedResult(0), "Map")

    def put(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, found: Iterable[MapInput],
        result: FeedResult,
    ) -> FeedResult:  # fmt: skip
        """Run the maps on documents and write their entries. A document that fails is removed, and its error noted."""
        assert self._entries is not None, "start comes first"
        keep_empty = self._definition.keeps_empty
        for part in in_parts(found, INDEX_SCRIPT_DOCUMENTS_MAX):
            outcomes = self._maps.run(part, collection, documents, as_rows=False)
            for document, outcome in zip(part, outcomes, strict=True):
                try:
                    if isinstance(outcome, PynoriError):
                        raise outcome
                    self._entries.put_fields(document.id, outcome.entries, keep_empty=keep_empty)
                except (PynoriError, ValueError) as error:
                    writer.delete(document.id)
                    result.refuse(document.id, "Map", str(error))
                    continue
                result.outputs_max = max(result.outputs_max, len(outcome.entries))
                let_go(outcome.entries)
                if self.references is not None:
                    self.references.note(document.id, outcome.loaded, outcome.values)
        return result

    def _native_of(self, writer: IndexWriter, collection: str) -> ExpressionFeed | None:
        key = lower(collection)
        if key not in self._native:
            self._native[key] = self._make_native(writer, collection)
        return self._native[key]

    def _make_native(self, writer: IndexWriter, collection: str) -> ExpressionFeed | None:
        """Return the engine's feed for a collection, or None if Python has to index its documents."""
        program = self._maps.native(collection)
        if program is None or self._definition.keeps_empty or self._definition.may_embed:
            return None
        fields = {name: self._options_of(name) for name in program.fields}
        if any(options.spatial is not None for options in fields.values()):
            return None
        if program.has_marks or any(options.is_stored or not options.is_indexed for options in fields.values()):
            assert self._entries is not None, "start comes first"
            return ExpressionFeed(program, self._entries.named(program.fields))
        numbers: dict[str, int] = {}
        for name, options in fields.items():
            number = native_field(writer, name, options)
            if number is None:
                return None
            numbers[name] = number
        return feeding_program(program, numbers)


def in_parts(found: Iterable[MapInput], count: int) -> Iterator[list[MapInput]]:
    """The items in lists of up to `count`."""
    iterator = iter(found)
    while part := list(islice(iterator, count)):
        yield part
