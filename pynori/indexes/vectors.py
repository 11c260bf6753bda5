"""Collects the vectors of one index commit, and writes them at its end.

The entry itself gets a single term for a vector field: the hash of the field's value. The vectors are stored
separately, and can be written only once the entries have their ids. Strings that need an embedding are then sent to the
model together, and only if their hash has changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from pynori_core.base import xxh3_64_of
from pynori_core.scoring import count_with_field

from pynori.indexes.feeding import FeedResult
from pynori.indexes.fields import VectorFieldOptions
from pynori.limits import VECTOR_ENTRY_VECTORS_MAX
from pynori.vectors.embedder import Embedder, embedder_for
from pynori.vectors.lists import ListWriter
from pynori.vectors.stored import FIELDS_KEY, VectorField, vector_fields
from pynori.vectors.values import BINARY, SINGLE, TEXT, Vector, items_of, read_vector

if TYPE_CHECKING:
    from pynori_core.index import FieldInput, IndexWriter


class _Value(NamedTuple):
    """The vectors, or the strings to be embedded, that one entry has in one field."""

    name: str
    number: int
    term: int
    options: VectorFieldOptions
    items: list[Vector | str]


class VectorWriter:
    """Writes the vector fields of one commit.

    Call `add` while building a document's entries, `placed` after writing them, and `finish` before the commit.
    """

    def __init__(self, writer: IndexWriter, embedder: Embedder | None) -> None:
        self._writer = writer
        self._embedder = embedder
        self._lists = {name: ListWriter(writer, field) for name, field in vector_fields(writer).items()}
        self._added: dict[int, dict[object, _Value]] = {}  # of the document under way, by field and term
        self._waiting: dict[str, list[list[_Value]]] = {}  # by document, for each of its entries
        # What `finish` has found. For each document that it has removed, the field with the invalid vector.
        self.refused_fields: dict[str, str] = {}
        # Whether a field has lost its dimensions or all its vectors, so that a new index may accept what was refused.
        self.has_reshaped = False

    def add(self, name: str, value: Any, options: VectorFieldOptions | None, taken: dict[int, FieldInput]) -> None:
        """Remember a field's value, and put its hash into `taken`, the entry's values by field number.

        If the field has no options, strings are embedded and anything else is read as floats. Raises: ValueError.
        """
        raw_items = list(items_of(value))
        if not raw_items:
            return
        options = options or VectorFieldOptions(TEXT if isinstance(raw_items[0], str) else SINGLE)
        number = self._writer.field(name)
        added = self._added.setdefault(number, {})
        earlier = added.get(taken.get(number)) if isinstance(taken.get(number), int) else None
        items = [*(earlier.items if earlier else ()), *(_item(raw_item, options.source) for raw_item in raw_items)]
        if len(items) > VECTOR_ENTRY_VECTORS_MAX:
            raise ValueError(f"'{name}' has more vectors than VECTOR_ENTRY_VECTORS_MAX ({VECTOR_ENTRY_VECTORS_MAX})")
        # The term is a positive integer of 63 bits.
        term = taken[number] = xxh3_64_of(msgspec.msgpack.encode(items)) >> 1 or 1
        added[term] = _Value(name, number, term, options, items)

    def placed(self, document_id: str, entries: Sequence[Mapping[int, FieldInput]]) -> None:
        """Note which entries of a document have the values that were added."""
        if self._added:
            self._waiting[document_id] = [list(self._values_in(entry)) for entry in entries]
            self._added = {}
        elif self._waiting:
            self._waiting.pop(document_id, None)

    def finish(self, result: FeedResult, action: str) -> FeedResult:
        """Write the collected vectors. A document with an invalid vector is removed, and its error added to `result`.

        Raises: OperationFailed when texts cannot be embedded now.
        """
        changed = {id: list(self._changed(id, entries)) for id, entries in self._waiting.items()}
        new = [value for values in changed.values() for _, value in values]
        shapes = {name: list_writer.field.dimensions for name, list_writer in self._lists.items()}
        self._drop_replaced_fields(new)
        embedded = self._embed(new)
        for id, values in changed.items():
            try:
                for entry, value in values:
                    vectors = [embedded[item] if isinstance(item, str) else item for item in value.items]
                    packed = [self._packed(value, vector) for vector in vectors]
                    self._lists[value.name].put(entry, value.term, packed)
            except ValueError as error:
                self._writer.put(id, [])
                self.refused_fields[id] = value.name
                result.refuse(id, action, str(error))
        for list_writer in self._lists.values():
            list_writer.finish()
        self.has_reshaped = any(self._dimensions_in_use(name) != dimensions for name, dimensions in shapes.items())
        if self._lists or shapes:
            fields = {name: list_writer.field for name, list_writer in self._lists.items()}
            self._writer.set_meta(FIELDS_KEY, msgspec.json.encode(fields))
        self._waiting, self._lists = {}, {}  # the feeder keeps this object until its next commit
        return result

    def _dimensions_in_use(self, name: str) -> int | None:
        """Return the dimensions of a field's vectors, or None if it has none."""
        field = self._lists[name].field if name in self._lists else None
        return field.dimensions if field is not None and count_with_field(self._writer, field.number) else None

    def _values_in(self, entry: Mapping[int, FieldInput]) -> Iterator[_Value]:
        for number, added in self._added.items():
            term = entry.get(number)
            if isinstance(term, int) and term in added:
                yield added[term]

    def _changed(self, document_id: str, entries: list[list[_Value]]) -> Iterator[tuple[int, _Value]]:
        """Yield each value that the index does not hold yet, with the id of its entry."""
        # Not strict, because a document that was deleted later in this commit has no entries.
        for entry, values in zip(self._writer.entries_of(document_id), entries, strict=False):
            for value in values:
                if value.name not in self._lists or not self._lists[value.name].holds(entry, value.term):
                    yield entry, value

    def _drop_replaced_fields(self, new: list[_Value]) -> None:
        """Drop each field whose vectors are all being replaced, so that its dimensions and its model may change."""
        for (name, number), count in Counter((value.name, value.number) for value in new).items():
            if name in self._lists and count == count_with_field(self._writer, number):
                self._lists.pop(name).drop()

    def _embed(self, values: list[_Value]) -> dict[str, Vector | ValueError]:
        texts = dict.fromkeys(item for value in values for item in value.items if isinstance(item, str))
        model = next((item.field.model for item in self._lists.values() if item.field.model), "")
        return embedder_for(self._embedder, model).vectors(list(texts)) if texts else {}

    def _packed(self, value: _Value, vector: Vector | ValueError) -> bytes:
        if isinstance(vector, ValueError):
            raise vector
        if value.name not in self._lists:
            self._lists[value.name] = ListWriter(self._writer, self._new_field(value, vector))
        field = self._lists[value.name].field
        if vector.dimensions != field.dimensions:
            # RavenDB's words, which the tests of its clients look for.
            raise ValueError(
                f"Attempted to index embedding with {vector.dimensions} dimensions, but field {value.name} already "
                f"contains indexed embedding with {field.dimensions} dimensions, or was explicitly configured for "
                f"embeddings with {field.dimensions} dimensions."
            )
        return field.packed(vector)

    def _new_field(self, value: _Value, vector: Vector) -> VectorField:
        options = value.options
        dimensions = options.dimensions or vector.dimensions
        if vector.type == BINARY and len(vector.data) in (dimensions, -(-dimensions // 8)):
            dimensions = vector.dimensions  # a definition may count bytes or bits
        type = options.destination if vector.type == SINGLE else vector.type
        model = self._embedder.model if self._embedder and options.source == TEXT else ""
        return VectorField(value.number, options.source, type, dimensions, model)


def _item(given: Any, source: str) -> Vector | str:
    if source != TEXT:
        return read_vector(given, source)
    if not isinstance(given, str):
        raise ValueError(f"the embedding model requires a string, got {repr(given)[:60]}")
    return given
