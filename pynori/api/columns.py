"""Turns a list of JSON documents into columns: one for the ids, and one for each property that any document has.

The columns are Python lists, from which Arrow tables (`arrow.py`) and the tables of notebooks are built. `array_of`
returns a single field as a NumPy array. Throughout, `kind` is the class of the documents, or Any if they have none.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, date
from decimal import Decimal
from operator import attrgetter
from typing import Any

import msgspec

from pynori import limits
from pynori.api.column_kinds import current_mark, may_have_decimals, member_kind
from pynori.api.document import METADATA, decode, members_of
from pynori.api.mapping import dumpers, shapes
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.shapes import FieldShape
from pynori.api.mapping.vector import as_vector
from pynori.api.models import no_such_field
from pynori.api.values import moment_of
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.runtime.time.builtin import Builtin

ID = "id"
ID_BESIDE_OWN = "@id"  # The name of the column of ids if the documents have a property `id` with other values.
SAMPLE_ROWS = 32


class _Identity(msgspec.Struct, gc=False, frozen=True):
    id: str | None = msgspec.field(name="@id", default=None)


def fields_of(kind: Any) -> dict[str, FieldShape]:
    """Return the stored fields of a class, or of all members of a union, by their names in documents."""
    declared = filter(None, map(shapes.shape_of, shapes.options_of(kind)))
    return {field.name: field for shape in declared for field in shape.fields if field.is_stored}


def columns_of(documents: Sequence[msgspec.Raw], kind: Any = Any) -> dict[str, list[Any]]:
    """Return the values of each column by its name. Raises LimitExceeded if there are too many columns.

    The fields of the class come first, and have their defaults where a document lacks them.
    """
    fields = fields_of(kind)
    if not documents:
        return {name: [] for name in (ID, *fields)}
    ids, stored_columns = _properties_of(documents)
    declared_columns = {
        name: _complete_column(documents, kind, field, stored_columns.get(name)) for name, field in fields.items()
    }
    if ID in declared_columns and any(ids) and shapes.sole(fields[ID].kind) is str:
        declared_columns[ID] = ids
    # A property `NAME@class` only records the dtype of an array, and is no column.
    columns = declared_columns | {
        name: _with_decimals(documents, kind, name, values)
        for name, values in stored_columns.items()
        if name not in declared_columns and not name[1:].endswith(CLASS)
    }
    if CLASS in columns and fields:
        columns[CLASS] = _with_current_marks(kind, columns[CLASS])
    return with_ids(ids, columns) if any(ids) else columns


def _with_current_marks(kind: Any, marks: list[Any]) -> list[Any]:
    """Return a column of marks with the present mark of each class in the place of a former one."""
    current = {mark: current_mark(kind, mark) for mark in {mark for mark in marks if isinstance(mark, str)}}
    return [current[mark] if isinstance(mark, str) else mark for mark in marks]


def _complete_column(
    documents: Sequence[msgspec.Raw], kind: Any, field: FieldShape, values: list[Any] | None
) -> list[Any]:
    """Return the values of a field with exact decimals, and with its default where a document lacks the field."""
    values = _with_decimals(documents, kind, field.name, values or [None] * len(documents))
    shape = shapes.shape_of(kind)
    if shape is None or None not in values or (default := dumpers.default_of(shape, field)) in (None, msgspec.UNSET):
        return values
    pairs = zip(values, documents, strict=True)
    return [default if value is None and field.name not in members_of(text) else value for value, text in pairs]


def _with_decimals(documents: Sequence[msgspec.Raw], kind: Any, name: str, values: list[Any]) -> list[Any]:
    """Return the values of a property, decoded again and exactly if some class declares decimals in it."""
    if not may_have_decimals(member_kind(kind, name)):
        return values
    return [_decode_exactly(members_of(document).get(name, b"null")) for document in documents]


_decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode


def array_of(documents: Sequence[msgspec.Raw], kind: Any, attribute: str) -> Any:
    """Return one field of all documents as a NumPy array. Raises InvalidArgument if it is unknown or forms no array."""
    import numpy

    fields = fields_of(kind)
    field = next((declared for declared in fields.values() if attribute in (declared.attribute, declared.name)), None)
    row_type = msgspec.defstruct(
        "Row", [("value", Any, None)], rename={"value": field.name if field else attribute}, gc=False
    )
    values = list(map(attrgetter("value"), map(msgspec.json.Decoder(row_type).decode, documents)))
    if field is not None:
        values = _complete_column(documents, kind, field, values)
    elif documents and not any(attribute in members_of(document) for document in documents):
        raise InvalidArgument(no_such_field("the result", attribute, fields or _names_in(documents[:1])))
    declared_type: Any = Any if field is None else shapes.sole(field.kind)
    first = next((value for value in values if value is not None), None)
    try:
        if shapes.is_vector(declared_type):
            size = declared_type.dimensions or (0 if first is None else as_vector(first, None).size)
            missing_vector = numpy.full(size, numpy.nan, "f4")
            rows = [missing_vector if value is None else as_vector(value, size) for value in values]
            return numpy.array(rows, "f4").reshape(len(rows), size)
        if shapes.is_a(declared_type, date) or (declared_type is Any and moment_of(first)):
            moments = (value and value.astimezone(UTC).replace(tzinfo=None) for value in map(moment_of, values))
            return numpy.array(list(moments), "M8[D]" if declared_type is Builtin.DATE else "M8[us]")
        if declared_type is float or (None in values and type(first) in (int, float)):
            return numpy.array(values, float)
        kinds = set(map(type, values))
        if len(kinds) > 1 and kinds != {int, float}:
            return numpy.fromiter(values, object)
        return numpy.array(values, shapes.dtype_of(declared_type) if shapes.is_array(declared_type) else None)
    except (TypeError, ValueError) as error:
        raise InvalidArgument(f"the values of '{attribute}' do not form an array: {error}") from error


def with_ids(ids: Any, columns: dict[str, Any]) -> dict[str, Any]:
    """Return the columns with that of the ids in front. Each column is a list or an Arrow array."""
    return {ID if columns.get(ID, ids) == ids else ID_BESIDE_OWN: ids} | columns


def _properties_of(documents: Sequence[msgspec.Raw]) -> tuple[list[Any], dict[str, list[Any]]]:
    """Return the ids, and the values of each property by its name, with None where a document lacks it."""
    try:
        return _by_structs(documents, _names_in(documents[:SAMPLE_ROWS]))
    except ValueError, msgspec.ValidationError:
        # A document after the sample has further properties, or a name is not allowed in a struct.
        rows = [decode(bytes(document)) for document in documents]
    ids = [row.get(METADATA, {}).get("@id") for row in rows]
    return ids, {name: [row.get(name) for row in rows] for name in _names_in(documents)}


def _names_in(documents: Sequence[msgspec.Raw]) -> list[str]:
    names: dict[str, Any] = {}
    for document in documents:
        names |= members_of(document)
    names.pop(METADATA, None)
    if len(names) > limits.TABLE_COLUMNS_MAX:
        raise LimitExceeded(
            f"a table must have at most {limits.TABLE_COLUMNS_MAX} columns (TABLE_COLUMNS_MAX), got {len(names)}. "
            "Select the fields that you need."
        )
    return list(names)


def _by_structs(documents: Sequence[msgspec.Raw], names: list[str]) -> tuple[list[Any], dict[str, list[Any]]]:
    """The fast path of `_properties_of`, for known names. Decoding into a struct takes half the time of a dict."""
    attributes = {f"field{index}": name for index, name in enumerate(names)}
    fields: list[Any] = [("metadata", _Identity, _Identity()), *((attribute, Any, None) for attribute in attributes)]
    rename = {"metadata": METADATA, **attributes}
    row_type = msgspec.defstruct("Row", fields, rename=rename, forbid_unknown_fields=True, gc=False)
    rows = list(map(msgspec.json.Decoder(row_type).decode, documents))
    columns = {name: list(map(attrgetter(attribute), rows)) for attribute, name in attributes.items()}
    return list(map(attrgetter("metadata.id"), rows)), columns


def cell_text(value: Any) -> str:
    """Return a value as a table shows it: a string as it is, "" for null, and anything else as JSON."""
    if isinstance(value, str):
        return value
    return "" if value is None else json_text(value)


def json_text(value: Any) -> str:
    return _encode(value).decode()


_encode = msgspec.json.Encoder(enc_hook=str, decimal_format="number").encode


def shortened(text: str) -> str:
    return text if len(text) <= limits.TABLE_CELL_SHOWN_MAX else text[: limits.TABLE_CELL_SHOWN_MAX - 3] + "..."
