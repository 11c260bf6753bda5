"""Converts the entries that a map returns, with values by field name, into the numbered fields of the index's writer.

A map gives an entry as an object of fields. A value may be a list, or marked as a place, a boost, or a field whose name
was computed. The options of a field decide which numbered fields get its value. The stored fields of an entry are kept
as JSON.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.base import let_go
from pynori_core.expressions import Boosted, DynamicField, Point, Shape, WithOptions
from pynori_core.index import NamedFields

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.indexes.fields import FieldOptions
from pynori.indexes.vectors import VectorWriter
from pynori.spatial import SHAPE, X, Y
from pynori.text.analyzers import STANDARD, Analyzer, find_analyzer
from pynori.vectors.embedder import Embedder
from pynori.vectors.values import is_created

if TYPE_CHECKING:
    from pynori_core.index import FieldInput, IndexWriter

    from pynori.spatial.options import SpatialOptions

Entry = Mapping[str, Any]
# (name, value, options that the entry itself gives)
Field = tuple[str, Any, FieldOptions | None]
# The suffix of a hidden field, which holds the boost of an entry's value in the field with the name before it.
BOOST = "#boost"
# The key, in the index's metadata, of the names of the fields to which this module has written a list.
LISTS_KEY = "lists"
# Before the id of a reduce's result, the key in the index's metadata of the dynamic fields that it stores.
STORED_PREFIX = "stored/"
CREATED = (DynamicField, WithOptions)  # The types that a map's CreateField call returns.
_NESTED = (dict, list)
_SCALARS = frozenset((str, float, bool, type(None)))
INTEGER_MIN, INTEGER_MAX = -(2**63), 2**63 - 1

# Decimals are stored as strings, so that they keep all their digits.
encode = msgspec.json.Encoder(decimal_format="string").encode


def analyzer_of(name: str, options: FieldOptions) -> Analyzer | None:
    """Return the analyzer that splits a field's strings into words, or None. Raises: CompilationError."""
    if not options.is_text:
        return None
    if options.analyzer is None:
        return STANDARD
    if options.analyzer_code is not None:
        from pynori.text.compose import analyzer_from

        return analyzer_from(options.analyzer, options.analyzer_code)
    return find_analyzer(options.analyzer, name)


def native_field(writer: IndexWriter, name: str, options: FieldOptions) -> int | None:
    """The number of a field that the engine can feed natively; None when its values need the interpreter."""
    if options.vector is not None:
        return None
    analyzer = analyzer_of(name, options)
    return None if analyzer is not None and analyzer.native is None else _field_of(writer, name, options)


def _field_of(writer: IndexWriter, name: str, options: FieldOptions) -> int:
    analyzer = analyzer_of(name, options)
    if analyzer is None:
        return writer.field(name, exact=options.is_exact, typed=True)
    return writer.field(name, text=True, typed=True, analyzer=analyzer.for_index())


class EntryWriter:
    """Puts entries into an index, translating the names of their fields into the engine's numbers.

    While an entry is converted, `indexed` collects its indexed values by field number, and `stored` its stored values
    by name.
    """

    def __init__(
        self, writer: IndexWriter, options_of: Callable[[str], FieldOptions], embedder: Embedder | None = None
    ) -> None:
        self.vectors = VectorWriter(writer, embedder)  # to be finished before the commit
        self._writer = writer
        self._options_of = options_of
        self._options: dict[str, FieldOptions] = {}
        self._numbers: dict[str, int] = {}
        self._named: NamedFields | None = None
        self._registered_count = 0  # How many fields of `_options` have been registered with `_named`.
        self._spatial: dict[str, SpatialOptions] = {}
        self._listed: set[str] | None = None  # the names under LISTS_KEY, once they are read
        # Fast paths for fields that have been seen, and are indexed but not stored: the number of each plain field, and
        # for each field of points a function that gives its values from a latitude and a longitude.
        self._plain: dict[str, int] = {}
        self._points: dict[str, Callable[[float, float], dict[int, FieldInput]]] = {}

    def put(self, document_id: str, entries: Sequence[Entry]) -> None:
        """Replace the entries of a document."""
        inputs: list[dict[int, FieldInput]] = []
        stored: list[bytes | None] = []
        for entry in entries:
            indexed, stored_values = self._entry(entry)
            inputs.append(indexed)
            stored.append(encode(stored_values) if stored_values else None)
        self._writer.put(document_id, inputs, stored if any(stored) else None)
        self.vectors.placed(document_id, inputs)

    def check(self, name: str, value: Any) -> None:
        """Raise the error that `put` would raise for a field with this value."""
        self._field(name, value, {}, {})

    def put_fields(self, document_id: str, entries: Sequence[Sequence[Field]], *, keep_empty: bool = False) -> None:
        """Replace the entries of a document, given as lists of fields that may have options of their own.

        Those options override the definition's. With `keep_empty`, an entry without fields is kept too.
        """
        inputs: list[dict[int, FieldInput]] = []
        stored: list[bytes | None] = []
        for entry in entries:
            indexed: dict[int, FieldInput] = {}
            stored_values: dict[str, Any] = {}
            for name, value, entry_options in entry:
                if entry_options is not None:
                    self.options(name, entry_options)
                self._field(name, value, indexed, stored_values)
            if indexed or stored_values or keep_empty:
                inputs.append(indexed)
                stored.append(encode(stored_values) if stored_values else None)
        if inputs:
            self._writer.put(document_id, inputs, stored if any(stored) else None)
            self.vectors.placed(document_id, inputs)
            let_go(inputs)
        else:
            self._writer.delete(document_id)

    def put_reduced(self, key: str, entry: Entry, json: bytes) -> bytes | None:
        """Replace the entry of a group; `json` is its document. Return its stored dynamic fields as JSON, if any."""
        indexed, stored = self._entry(entry)
        inputs = [indexed]
        self._writer.put(key, inputs, [json])
        self.vectors.placed(key, inputs)
        dynamic = {name: value for name, value in stored.items() if name not in entry}
        return encode(dynamic) if dynamic else None

    def plain_number(self, name: str) -> int | None:
        """The number of a field that holds plain values; None when it is not indexed, or kept in another way."""
        options = self.options(name)
        is_plain = options.is_indexed and options.spatial is None and options.vector is None and not options.is_text
        return self._number(name, options) if is_plain else None

    def put_reduced_row(self, key: str, row: bytes, fields: Sequence[tuple[bytes, int]], json: bytes) -> bool:
        """Do `put_reduced` in the engine, for a binary row of plain fields. Return False if the engine cannot."""
        return self._writer.put_object(key, row, fields, json)

    def number(self, name: str) -> int | None:
        """The number of the field itself; None when it is not indexed."""
        options = self.options(name)
        return self._number(name, options) if options.is_indexed else None

    def named(self, declared: Sequence[str]) -> NamedFields:
        """Return the table through which a native map finds field numbers, updated with the fields seen so far.

        `declared` are the fields that the map declares. Every call returns the same object.
        """
        if self._named is None:
            self._named = NamedFields()
            for name in declared:
                self._named.tell(name, None, self._options_of(name).is_stored)
        for name, options in islice(self._options.items(), self._registered_count, None):
            number = self._numbers.get(name) if options.is_indexed else 0
            is_plain = options.spatial is None and options.vector is None
            self._named.tell(name, number if is_plain else None, options.is_stored)
        self._registered_count = len(self._options)
        return self._named

    def options(self, name: str, own: FieldOptions | None = None) -> FieldOptions:
        """Return the options of a field. `own` has those that an entry gives, which count only if the field is new."""
        options = self._options.get(name)
        if options is None:
            if len(self._options) >= limits.INDEX_FIELDS_MAX:
                raise InvalidArgument(f"an index can have at most {limits.INDEX_FIELDS_MAX} fields (INDEX_FIELDS_MAX)")
            options = self._options[name] = self._options_of(name) if own is None else own.over(self._options_of(name))
        return options

    def _entry(self, entry: Entry) -> tuple[dict[int, FieldInput], dict[str, Any]]:
        """Convert an entry, and return its indexed values by field number and its stored values by name."""
        indexed: dict[int, FieldInput] = {}
        stored: dict[str, Any] = {}
        plain, listed = self._plain, self._listed or ()
        # This loop is hot. Its first two branches are fast paths for known fields: a scalar, and a point.
        for name, value in entry.items():
            is_list = type(value) is list and name in listed
            single = value[0] if is_list and len(value) == 1 else value
            number, kind = plain.get(name), type(single)
            if (
                number is not None
                and number not in indexed
                and (kind in _SCALARS or (kind is int and abs(single) < 2**63))
            ):
                indexed[number] = value
            elif is_list and name in self._points and len(value) == 2 and type(value[0]) is type(value[1]) is float:
                indexed.update(self._points[name](*value))
            else:
                self._field(name, value, indexed, stored)
        return indexed, stored

    def _field(
        self, name: str, value: Any, indexed: dict[int, FieldInput], stored: dict[str, Any], factor: float = 1.0
    ) -> None:
        """Add one value of an entry to `indexed` and `stored`. factor: the boost that the value has so far."""
        while isinstance(value, Boosted):
            value, factor = value.value, factor * value.boost
        if isinstance(value, CREATED):
            self._dynamic(value, factor, indexed, stored)
            return
        if isinstance(value, list) and any(isinstance(element, (CREATED, Boosted)) for element in value):
            plain, outer_factor = [], factor
            for element in value:
                item, boost = element if isinstance(element, Boosted) else (element, 1)
                if isinstance(item, CREATED):
                    self._dynamic(item, outer_factor * boost, indexed, stored)
                else:
                    plain.append(item)
                    factor *= boost
            value = plain
        options = self.options(name)
        if isinstance(value, list) and (self._listed is None or name not in self._listed):
            self._note_list(name)
        if options.vector is not None or (isinstance(value, _NESTED) and is_created(value)):
            self.vectors.add(name, value, options.vector, indexed)
            return
        if factor != 1 and options.is_indexed:
            indexed[self._boost(name)] = factor
        if options.is_stored:
            stored[name] = _joined(stored[name], value) if name in stored else value
        if options.spatial is not None or _is_place(value):
            self._place(name, value, options, indexed)
        elif options.is_indexed:
            number = self._number(name, options)
            if not options.is_stored:
                self._plain[name] = number
            converted = plain_value(value)
            indexed[number] = _joined(indexed[number], converted) if number in indexed else converted

    def _note_list(self, name: str) -> None:
        """Record in the index's metadata that a field has had a list as its value."""
        if self._listed is None:
            self._listed = set(msgspec.json.decode(self._writer.meta(LISTS_KEY) or b"[]"))
        if name not in self._listed:
            self._listed.add(name)
            self._writer.set_meta(LISTS_KEY, encode(sorted(self._listed)))

    def _dynamic(
        self, field: DynamicField | WithOptions, factor: float, indexed: dict[int, FieldInput], stored: dict[str, Any]
    ) -> None:
        """Add a field that CreateField has made, with the options that it brings if its name is new."""
        name, value = field.value if isinstance(field, WithOptions) else field
        if isinstance(field, WithOptions) and name not in self._options:
            options_json = field.options
            if isinstance(options_json, bool):
                options_json = {"Storage": "Yes" if options_json else None}
            self.options(name, FieldOptions.from_json(name, options_json))
        self._field(name, value, indexed, stored, factor)

    def _place(self, name: str, value: Any, options: FieldOptions, indexed: dict[int, FieldInput]) -> None:
        """Add a geospatial value to `indexed`, as the several fields in which the index keeps its shapes."""
        from pynori.spatial.options import options_from
        from pynori.spatial.shapes import many
        from pynori.spatial.stored import is_stored, stored_values

        spatial = self._spatial.get(name)
        if spatial is None:
            options_json = None if options.spatial is None else options.spatial.to_json()
            spatial = self._spatial[name] = options_from(options_json)
        values = value if isinstance(value, list) and _is_place(value) else [value]
        shapes = (spatial.indexed_shape(_place_value(location)) for location in values)
        places = [shape for shape in shapes if shape is not None and is_stored(shape)]
        if not places:
            return
        for suffix, content in stored_values(many(places), spatial, places).items():
            indexed[self._part(name + suffix, exact=suffix in ("", SHAPE))] = content
        is_only_indexed = options.spatial is not None and not (options.is_stored or spatial.boxes_only)
        if is_only_indexed and name not in self._points and name + X in self._numbers:
            self._points[name] = self._point_values(name, spatial)

    def _part(self, name: str, *, exact: bool) -> int:
        """Return the number of one of the fields that make up a geospatial field."""
        number = self._numbers.get(name)
        if number is None:
            number = self._numbers[name] = self._writer.field(name, exact=exact and not name.endswith((X, Y)))
        return number

    def _point_values(self, name: str, spatial: SpatialOptions) -> Callable[[float, float], dict[int, FieldInput]]:
        """Return a function that does the work of `_place` for a latitude and a longitude."""
        from pynori.spatial.stored import stored_values

        numbers = {suffix: self._numbers[name + suffix] for suffix in ("", X, Y)}
        return lambda latitude, longitude: {
            numbers[suffix]: content
            for suffix, content in stored_values(spatial.point(latitude, longitude), spatial).items()
        }

    def _boost(self, name: str) -> int:
        number = self._numbers.get(name + BOOST)
        if number is None:
            number = self._numbers[name + BOOST] = self._writer.field(name + BOOST)
        return number

    def _number(self, name: str, options: FieldOptions) -> int:
        number = self._numbers.get(name)
        if number is None:
            number = self._numbers[name] = _field_of(self._writer, name, options)
        return number


def plain_value(value: Any) -> FieldInput:
    """Convert a value for the engine: flatten lists, encode objects as JSON, and make huge integers floats."""
    if value is None or isinstance(value, bool | str | float):
        return value
    if isinstance(value, int):
        return value if INTEGER_MIN <= value <= INTEGER_MAX else float(value)
    if isinstance(value, Decimal):
        whole = value == value.to_integral_value() and INTEGER_MIN <= value <= INTEGER_MAX
        return int(value) if whole else float(value)
    if isinstance(value, list | tuple):
        flat: list[Any] = []
        for item in value:
            converted = plain_value(item)
            if isinstance(converted, list):
                flat.extend(converted)
            else:
                flat.append(converted)
        return flat
    return encode(value).decode()


def _joined(first: Any, second: Any) -> FieldInput:
    return [*(first if isinstance(first, list) else [first]), *(second if isinstance(second, list) else [second])]


def _is_place(value: Any) -> bool:
    if isinstance(value, list):
        return any(isinstance(item, Point | Shape) for item in value)
    return isinstance(value, Point | Shape)


def _place_value(value: Any) -> Any:
    if isinstance(value, Point):
        return [value.latitude, value.longitude]
    if isinstance(value, Shape):
        return value.wkt
    return [_place_value(item) for item in value] if isinstance(value, list) else value


def term_text(value: bool | int | float | str | None) -> str:
    """Return a term as the string that clients see, such as `null`, `true`, `1` or `1.5`."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e15:
        return str(int(value))
    return str(value)
