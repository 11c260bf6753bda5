"""Turns a row into the values to store, by undoing what a table does to give all rows one type.

A table pads an object with nulls for the properties of other rows, widens the integers of a tuple, and has JSON text
for mixed values. Only the class and the table's labels say where that has happened.
"""

from __future__ import annotations

from decimal import Decimal
from functools import cache
from types import NoneType
from typing import Any, get_args

import msgspec

from pynori.api.cells import Path, Row, decode_edited, is_json
from pynori.api.column_kinds import classes_of, family_of, kinds_within
from pynori.api.column_notes import labelled_paths
from pynori.api.mapping import shapes
from pynori.api.mapping.marks import CLASS, sole_shape_marked
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.system.imports import loaded


class NewRows:
    """Restores the rows of one table. `kind` is their class, or Any.

    In a mapping that allows None, a null may be a value. It is kept with `are_edits`, and otherwise left out.
    """

    def __init__(self, kind: Any, table: Any = None, *, are_edits: bool = False) -> None:
        self._are_edits = are_edits
        self._kind = kind
        self._json_paths = labelled_paths(table, allows_edits=False)
        self._is_ragged = cache(lambda column: _is_ragged(table, column))
        kinds = list(kinds_within(kind)) if classes_of(kind) else []
        self._has_tuples = any(map(_may_be_widened, kinds))
        self._has_padding = any(map(_may_be_padded, kinds))
        self._warned_columns: set[str] = set()
        self.is_needed = bool(self._json_paths) or self._has_tuples or self._has_padding

    def restore(self, row: Row) -> Row:
        """Return the value that a row stands for."""
        if self._has_tuples or (self._has_padding and _has_nulls(row)):
            row = self.as_declared(row, self._kind, "")
        for path in self._json_paths:
            row = _decode_at(row, path)
        return row

    def as_declared(self, cell: Any, kind: Any, column: str) -> Any:
        """Return a part of a cell in the form that its annotation asks for."""
        if isinstance(cell, float | Decimal):
            return int(cell) if shapes.sole(kind) is int and abs(float(cell)) < 2**64 and cell == int(cell) else cell
        if not isinstance(cell, dict | list):
            return cell
        sole = shapes.sole(kind)
        if isinstance(cell, list):
            if not shapes.is_sequence(sole):
                return cell
            return [self.as_declared(item, shapes.item_of(sole, index), column) for index, item in enumerate(cell)]
        if shapes.is_mapping(sole):
            return self._as_mapping(cell, shapes.item_of(sole), column)
        return self._as_object(cell, kind, column)

    def _as_mapping(self, cell: Row, kind: Any, column: str) -> Row:
        is_value = _allows_none(kind) and self._is_ragged(column)
        is_ambiguous = _allows_none(kind) and not is_value and any(item is None for item in cell.values())
        keeps_nulls = is_value or (is_ambiguous and self._are_edits)
        keys = [key for key, item in cell.items() if keeps_nulls or item is not None]
        entries = {key: self.as_declared(cell[key], kind, column) for key in keys}
        if is_ambiguous and column not in self._warned_columns:
            self._warned_columns.add(column)
            effect = "stored with None" if keeps_nulls else "left out"
            warn_caller(
                f"the keys with nulls in the column '{column}' are {effect}. A table does not tell None from a "
                "missing key. To control that, write dicts or objects instead.",
                UserWarning,
            )
        return entries

    def _as_object(self, cell: Row, kind: Any, column: str) -> Row:
        classes = classes_of(kind)
        filled = {name for name, value in cell.items() if value is not None}
        if CLASS in filled:
            mark = cell[CLASS]
            shape = sole_shape_marked(classes, msgspec.json.decode(mark) if isinstance(mark, msgspec.Raw) else mark)
        else:
            shape = classes[0] if len(classes) == 1 else None
        if shape is None:
            return {name: value for name, value in cell.items() if name in filled or name != CLASS}
        padding = {CLASS, *(name for relative in family_of(kind) for name in relative.by_name)}
        kinds: dict[str, Any] = {}
        for field in shape.fields:
            names = {field.name, *field.other_names}
            kinds |= dict.fromkeys(names, field.kind)
            padding = padding | (names - shape.shared_names) if names & filled else padding - names
        return {
            name: self.as_declared(value, kinds.get(name, Any), column or name)
            for name, value in cell.items()
            if name in filled or name not in padding
        }


def without_padding(cell: Any, kind: Any, column: str) -> Any:
    """Return an edited cell of a field with the annotation `kind`, without the nulls that cannot be values."""
    return NewRows(Any, are_edits=True).as_declared(cell, kind, column) if _has_nulls(cell) else cell


def _may_be_widened(kind: Any) -> bool:
    items = [item for item in get_args(kind) if item is not ...]
    return shapes.origin_of(kind) is tuple and any(item != items[0] for item in items)


def _may_be_padded(kind: Any) -> bool:
    family = family_of(kind)
    has_other_names = any(field.other_names for shape in family for field in shape.fields)
    return shapes.is_mapping(kind) or len(family) > 1 or has_other_names


def _is_ragged(table: Any, column: str) -> bool:
    """Return whether the dicts in a column have different keys, and so are not padded."""
    if not isinstance(table, loaded("pandas", "DataFrame") or ()) or column not in table:
        return False
    return len({frozenset(cell) for cell in table[column] if isinstance(cell, dict)}) > 1


def _allows_none(kind: Any) -> bool:
    return shapes.bare(kind) is Any or NoneType in get_args(shapes.bare(kind))


def _has_nulls(cell: Any) -> bool:
    if not isinstance(cell, dict | list):
        return False
    parts = cell.values() if isinstance(cell, dict) else cell
    types = set(map(type, parts))
    return NoneType in types or (not types.isdisjoint((dict, list)) and any(map(_has_nulls, parts)))


def _decode_at(cell: Any, path: Path) -> Any:
    if not path:
        return decode_edited(cell) if is_json(cell) else cell
    if isinstance(cell, list) and path[0] is None:
        return [_decode_at(item, path[1:]) for item in cell]
    if isinstance(cell, dict) and path[0] in cell:
        return cell | {path[0]: _decode_at(cell[path[0]], path[1:])}
    return cell
