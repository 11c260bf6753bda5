"""Turns a row into the values to store, by undoing what a table does to give all rows one type.

A table pads an object with nulls for the properties of other rows, widens the integers of a tuple, and has JSON text
for mixed values. A program may also have flattened its objects. Only the class and the table's labels say where
that has happened.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from enum import Enum
from functools import cache
from itertools import chain
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import msgspec

from pynori.api.cells import Path, Row, decode_edited, is_exact_integer, is_json, values_at
from pynori.api.column_kinds import SCALARS, classes_of, family_of, kinds_within
from pynori.api.column_notes import labelled_paths
from pynori.api.column_paths import Names, is_nested_field, nest_cells, split_column
from pynori.api.mapping import shapes
from pynori.api.mapping.marks import CLASS, sole_shape_marked
from pynori.api.unknown_columns import UnknownColumns
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.system.imports import loaded


class NewRows:
    """Restores the rows of one table. `kind` is their class, or Any.

    A null in a mapping is kept, unless its type certainly cannot hold None.
    """

    def __init__(self, kind: Any, table: Any = None, id_column: str | None = None) -> None:
        self.unknown_columns = UnknownColumns(kind, id_column)
        self._kind = kind
        self._json_paths = labelled_paths(table, allows_edits=False)
        self._doubtful_paths = labelled_paths(table, allows_edits=True) - self._json_paths
        self._is_ragged = cache(lambda column: _is_ragged(table, column))
        kinds = list(kinds_within(kind)) if classes_of(kind) else []
        self._has_tuples = any(map(_may_be_widened, kinds))
        self._has_padding = any(map(_may_be_padded, kinds))
        self._warned: set[tuple[str, str]] = set()
        self._paths: dict[str, Names] = {}  # of the columns that have been used
        self._is_changed_by_table = (
            bool(self._json_paths or self._doubtful_paths) or self._has_tuples or self._has_padding
        )

    def restore_all(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Yield the values that the rows stand for. The first row tells whether the table has flattened columns."""
        for first in rows:
            is_flattened = any(len(self.path_of(column)) > 1 for column in first)
            is_needed = self._is_changed_by_table or is_flattened or self.unknown_columns.needs_all_rows(first)
            all_rows = chain([first], rows)
            yield from map(self.restore, all_rows) if is_needed else all_rows

    def path_of(self, column: str) -> Names:
        """Return the names that a column stands for. Its dots are part of one name unless they lead into an object."""
        if column not in self._paths:
            is_nested = is_nested_field(classes_of(self._kind), column)
            self._paths[column] = split_column(column, self._kind, lambda _: []) if is_nested else (column,)
        return self._paths[column]

    def note_objects(self, column: str, objects: list[Row]) -> None:
        """Resolve a dotted column by some stored objects that it leads into. Warn if earlier rows went elsewhere."""
        path = split_column(column, self._kind, lambda _: objects)
        if self._paths.get(column, path) != path:
            self._warn(
                column,
                f"leads into a stored object as {list(path)}, but the earlier rows were stored with it as "
                f"{list(self._paths[column])}. Write the whole field '{path[0]}' instead.",
            )
        self._paths[column] = path

    def restore(self, row: Row) -> Row:
        """Return the value that a row stands for."""
        paths = (self.path_of(name) for name in row if "." in name)
        flattened = {".".join(path): path for path in paths if len(path) > 1 and row.get(path[0]) is None}
        value = nest_cells(row, lambda name: flattened.get(name, (name,))) if flattened else row
        if self._has_tuples or (self._has_padding and _has_nulls(value)):
            value = self.as_declared(value, self._kind, "")
        for path in self._json_paths:
            value = _decode_at(value, (*flattened.get(str(path[0]), path[:1]), *path[1:]))
        for path in self._doubtful_paths:
            if any(map(is_json, values_at([row], path))):
                self._warn(
                    str(path[0]),
                    "had JSON text, but was edited, filtered or sorted, so new documents get its cells as strings. "
                    "To store the values, decode them with json.loads().",
                )
        self.unknown_columns.note_new_row(value)
        return value

    def _warn(self, column: str, problem: str) -> None:
        if (column, problem) not in self._warned:
            self._warned.add((column, problem))
            warn_caller(f"the column '{column}' {problem}", UserWarning)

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
        if any(item is None for item in cell.values()):
            if _refuses_none(kind):
                cell = {key: item for key, item in cell.items() if item is not None}
            elif not self._is_ragged(column):
                self._warn(
                    column,
                    "has keys with nulls, which are stored with None. A table does not tell None from a missing key. "
                    "To control that, write dicts or objects instead.",
                )
        return {key: self.as_declared(item, kind, column) for key, item in cell.items()}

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
    """Return an edited cell of a field with the annotation `kind`, without padding nulls or widened integers."""
    if isinstance(cell, dict | list):
        return NewRows(Any).as_declared(cell, kind, column)
    return int(cell) if is_exact_integer(cell) and shapes.sole(kind) is int else cell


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
    return _have_different_keys(list(table[column]))


def _have_different_keys(cells: list[Any]) -> bool:
    key_sets = {frozenset(cell) for cell in cells if isinstance(cell, dict)}
    if len(key_sets) > 1:
        return True
    parts = (values_at(cells, (step,)) for step in (None, *next(iter(key_sets), ())))
    return any(map(_have_different_keys, filter(None, parts)))


def _refuses_none(kind: Any) -> bool:
    """Return whether an annotation certainly has no value that is stored as null."""
    origin = shapes.origin_of(kind)
    if get_origin(shapes.bare(kind)) in (Union, UnionType):
        return all(map(_refuses_none, get_args(shapes.bare(kind))))
    if origin is Literal:
        return None not in get_args(shapes.bare(kind))
    if shapes.is_a(kind, Enum):
        return all(member.value is not None for member in origin)
    if shapes.shape_of(kind) is not None:
        return not getattr(origin, "__pydantic_root_model__", False)
    is_container = any(
        test(kind) for test in (shapes.is_sequence, shapes.is_mapping, shapes.is_array, shapes.is_vector)
    )
    return is_container or shapes.is_a(kind, SCALARS)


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
