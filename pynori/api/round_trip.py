"""Writes a row of a table back over the document that it came from, changing only the cells that were edited.

A program may read a collection as a data frame, edit it, and store it with `put_many(frame, id=...)`. But a table shows
values less exactly than documents hold them: a number as a float, a string as a timestamp, a missing property as null,
and a value in a column of mixed types as JSON text. Storing every cell would damage the values that nobody has touched.

So each cell is compared with the stored value. If the table would show that value as this cell, the cell counts as
unchanged, and the stored JSON is kept.
"""

from __future__ import annotations

import contextlib
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import cache
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api.columns import json_text
from pynori.api.document import METADATA, body_of, decode, members_of, stored_members
from pynori.api.documents import Documents
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.vector import as_vector
from pynori.api.models import DICTS
from pynori.api.names import folded, quoted
from pynori.api.values import moment_of, to_json

if TYPE_CHECKING:
    from pynori.api.records import Stored

_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class RoundTrip:
    """Merges the rows of one table into their documents. `column` is the column that has the ids."""

    def __init__(self, documents: Documents[Any], column: str) -> None:
        self._documents = documents
        self._column = column
        self._is_mixed = cache(self._column_is_mixed)

    def body_over(self, stored: Stored, row: dict[str, Any]) -> bytes:
        """Return the JSON to store for a row that replaces a document. Raises InvalidArgument.

        A property that has no column is dropped, as by any put.
        """
        model = self._documents.model
        members, metadata = stored_members(stored.json)
        fields = {field.name: field for base in model.shapes for shape in base.family() for field in shape.fields}
        new_members = {name: raw for name, raw in members.items() if name in row or name.endswith(codec.CLASS)}
        changed = {}
        for name, cell in row.items():
            field, text = fields.get(name), members.get(name)
            is_added_id = name in ("id", "@id") and text is None and folded(str(cell)) == folded(stored.id)
            if name == METADATA or is_added_id:
                continue
            # The table shows the default for a missing field, so compare the cell with that.
            if text is None and field is not None and field.default is not None:
                with contextlib.suppress(*codec.MISFITS):
                    text = msgspec.Raw(codec.field_text(model.shapes[0], field, field.default()))
            if field is not None and shapes.is_vector(shapes.sole(field.kind)) and cell is not None:
                if (
                    text is None
                    or bytes(text) == b"null"
                    or as_vector(decode(bytes(text)), None).tolist() != list(cell)
                ):
                    changed[name] = cell
            elif (new_value := self._merge_cell(text, cell, name)) is not text:
                changed[name] = new_value
        changed_fields = {fields[name].attribute: changed.pop(name) for name in list(changed) if name in fields}
        new_members |= changed
        if model.shapes:
            new_members = model.with_fields(new_members, changed_fields, stored.id)
        return body_of(new_members | {METADATA: metadata}, stored.collection)

    def _merge_cell(self, text: msgspec.Raw | None, cell: Any, column: str) -> Any:
        """Return the very object `text` if the cell is unchanged, and otherwise the new value.

        In a changed object or list, the unchanged parts keep their stored JSON. `cell != cell` is true for NaN.
        """
        value: Any = None if text is None else decode(bytes(text))
        if cell is None or cell != cell:
            return text if value is None else msgspec.Raw(b"null")
        if isinstance(cell, str) and cell != value and _is_json(cell) and self._is_mixed(column):
            return text if json_text(value) == cell else msgspec.Raw(cell.encode())
        if text is not None and isinstance(cell, dict) and isinstance(value, dict):
            members = members_of(text)
            new_members = {
                name: self._merge_cell(members.get(name), inner, f"{column}.{name}") for name, inner in cell.items()
            }
            if members.keys() <= new_members.keys() and all(
                inner is members.get(name) for name, inner in new_members.items()
            ):
                return text
            return msgspec.Raw(to_json({name: inner for name, inner in new_members.items() if inner is not None}))
        if text is not None and isinstance(cell, list) and isinstance(value, list) and len(cell) == len(value):
            items = _items(text)
            parts = [self._merge_cell(item, inner, f"{column}[]") for item, inner in zip(items, cell, strict=True)]
            is_unchanged = all(part is item for part, item in zip(parts, items, strict=True))
            return text if is_unchanged else msgspec.Raw(to_json(parts))
        if text is not None and _shows(cell, value, text):
            return text
        # A table may show integers as floats. An edited one is stored as an integer again, if that is exact.
        is_integer_as_float = type(value) is int and type(cell) is float and cell.is_integer() and abs(cell) < 2**53
        return int(cell) if is_integer_as_float else cell

    def _column_is_mixed(self, column: str) -> bool:
        """Return whether a table of the collection shows the values at a path as JSON text. This queries the
        collection.
        """
        from pynori.api.arrow import shows_as_json

        path = ".".join(quoted(step) if "[" not in step else step for step in column.split("."))
        rows = (
            Documents(self._documents.database, "", DICTS)
            .query(f"from {quoted(self._documents.name)} as d select d.{path} as v", {})
            .texts()
        )
        values = [decode(bytes(row)).get("v") for row in rows]
        for _ in range(column.count("[]")):
            values = [item for value in values for item in (value if isinstance(value, list) else [value])]
        return shows_as_json(values)


def _is_json(text: str) -> bool:
    try:
        return text[:1] in '"{[-0123456789tf' and msgspec.json.decode(text) is not None
    except msgspec.DecodeError:
        return False


def _shows(cell: Any, value: Any, text: msgspec.Raw) -> bool:
    """Return whether a table would show a stored scalar as this cell. `text` is its JSON, and `value` that decoded."""
    if isinstance(cell, date):
        moment = cell if isinstance(cell, datetime) else datetime(cell.year, cell.month, cell.day)
        plain = datetime.combine(moment.date(), moment.time(), moment.tzinfo or UTC)
        return plain == moment_of(value)
    if type(value) in (int, float) and not isinstance(cell, bool):
        if isinstance(cell, Decimal):
            return cell == Decimal(bytes(text).decode())
        return bool(cell == (float(value) if isinstance(cell, float) else value))
    return type(cell) is type(value) and bool(cell == value)
