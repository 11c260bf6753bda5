"""Resolves the name of a table's column to the place in a document from which a read would take it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from pynori.api.cells import Path, Row, values_at
from pynori.api.column_kinds import classes_of, excludes_objects, member_kind
from pynori.api.document import members_of
from pynori.api.mapping.origins import is_object
from pynori.api.mapping.shapes import FieldShape, Shape, is_mapping, options_of, shape_of
from pynori.errors import InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

Names = tuple[str, ...]  # of nested properties, the outermost first


def current_names(classes: Iterable[Shape], names: Sequence[str]) -> Names:
    """Return a path with the stored name of each field, in the place of its attribute or a former name."""
    field = _field_named(classes, names[0]) if names else None
    if field is None:
        return tuple(names)
    return field.name, *current_names(filter(None, map(shape_of, options_of(field.kind))), names[1:])


def _field_named(classes: Iterable[Shape], name: str) -> FieldShape | None:
    family = [shape for base in classes for shape in base.family()]
    fields = [shape.by_name[name] for shape in family if name in shape.by_name]
    fields += [field for shape in family for field in shape.with_several_names if name in shape.own_names(field)]
    fields += [shape.by_attribute[name] for shape in family if name in shape.by_attribute]
    return fields[0] if fields else None


def is_nested_field(classes: Iterable[Shape], column: str) -> bool:
    """Return whether a column's name is not that of a field, and leads by dots into a field that holds objects."""
    root, dot, _ = column.partition(".")
    field = _field_named(classes, root) if dot and _field_named(classes, column) is None else None
    return field is not None and any(shape_of(kind) or is_mapping(kind) for kind in options_of(field.kind))


def split_column(column: str, kind: Any, values_of: Callable[[str], list[Any]]) -> Names:
    """Return the names in a flattened column, whose keys may have dots themselves. Warn if nothing tells where.

    `kind` is the class of the rows, or Any. `values_of` gives the stored values of a top-level property.
    """
    root, _, rest = column.partition(".")
    names = [root]
    while "." in rest:
        field = _field_named(classes_of(kind), names[-1])
        kind = member_kind(kind, names[-1]) if field is None else field.kind
        keys = _leading_keys(rest)
        key = next((key for key in keys if _field_named(classes_of(kind), key)), None)
        if key is None and excludes_objects(member_kind(kind, rest)):
            key = rest
        if key is None:
            key = _stored_key(keys, values_at(values_of(root), tuple(names[1:]))) or _mapping_key(keys, kind)
        if key is None:
            warn_caller(
                f"the column '{column}' is stored as nested objects, although '{rest}' may be one key. "
                f"To control that, write the whole field '{root}' instead.",
                UserWarning,
            )
            return *names, *rest.split(".")
        if key == rest:
            break
        names.append(key)
        rest = rest.removeprefix(f"{key}.")
    return *names, rest


def _leading_keys(column: str) -> list[str]:
    """Return the keys that a dotted name may begin with, the longest first."""
    parts = column.split(".")
    return [".".join(parts[:count]) for count in range(len(parts), 0, -1)]


def _stored_key(keys: list[str], values: list[Any]) -> str | None:
    """Choose from a result of `_leading_keys`: the whole name if a value has it, or a key that holds an object."""
    objects = [value for value in values if isinstance(value, dict)]
    if any(keys[0] in value for value in objects):
        return keys[0]
    return next((key for key in keys if any(isinstance(value.get(key), dict) for value in objects)), None)


def _mapping_key(keys: list[str], kind: Any) -> str | None:
    """Choose from a result of `_leading_keys`: a key of a mapping whose declared values can hold the rest."""
    for key in keys[1:]:
        value_kind = member_kind(kind, key)
        name = keys[0].removeprefix(f"{key}.").partition(".")[0]
        if _field_named(classes_of(value_kind), name) or (len(keys) == 2 and is_mapping(value_kind)):
            return key
    return None


def find_names(holder: Any, column: str) -> Names | None:
    """Return the path of a column in an object, given as a dict or as JSON, or None. Longer keys come first."""
    if isinstance(holder, msgspec.Raw) and is_object(holder):
        holder = members_of(holder)
    if not isinstance(holder, dict):
        return None
    if holder.get(column) is not None:  # A table pads its objects with None.
        return (column,)
    for key in _leading_keys(column)[1:]:
        if inner := find_names(holder.get(key), column.removeprefix(f"{key}.")):
            return key, *inner
    return None


def path_in(rows: Iterable[Row], path: Path) -> Path:
    """Return where some rows or documents have a path that may begin with a flattened column."""
    column = str(path[0])
    places = ((column,) if column in row else find_names(row, column) for row in rows)
    return *next(filter(None, places), path[:1]), *path[1:]


def cell_in(row: Row, column: str) -> Any:
    """Return the cell of a row, or the part of a cell that flattening would put into a column, or None."""
    if column in row or "." not in column:
        return row.get(column)
    return next(iter(values_at([row], path_in([row], (column,)))), None)


def nest_cells(row: Row, resolve: Callable[[str], Names]) -> Row:
    """Return the properties of a new document. A null replaces no value, and creates no object around itself."""
    paths = {column: resolve(column) for column in row}
    filled = [paths[column] for column, cell in row.items() if cell is not None]
    occupied = {path[:length] for path in filled for length in range(1, len(path) + 1)}
    objects = {(), *(path[:length] for path in filled for length in range(len(path)))}
    values: Row = {}
    for column, cell in row.items():
        path = paths[column]
        if cell is not None or (path[:-1] in objects and path not in occupied):
            values[path[0]] = with_value_at(values.get(path[0]), path[1:], cell, column)
    return values


def text_at(text: msgspec.Raw | None, names: Sequence[str]) -> msgspec.Raw | None:
    """Return the JSON at a path within some JSON, or None if there is none."""
    for name in names:
        text = members_of(text).get(name) if text is not None and is_object(text) else None
    return text


def with_value_at(holder: Any, names: Sequence[str], value: Any, column: str) -> Any:
    """Return an object, given as a dict, as JSON or as None, with a value at a path. Raises InvalidArgument."""
    if not names:
        return value
    if holder is None or holder == msgspec.Raw(b"null"):
        holder = {}
    elif isinstance(holder, msgspec.Raw) and is_object(holder):
        holder = members_of(holder)
    if not isinstance(holder, dict) or "[]" in column:
        raise InvalidArgument(f"the column '{column}' must lead through objects only. Write the whole field instead.")
    return holder | {names[0]: with_value_at(holder.get(names[0]), names[1:], value, column)}


def refuse_overlaps(paths: dict[str, Names]) -> None:
    """Raise InvalidArgument if one of some columns would overwrite another."""
    columns = {path: column for column, path in paths.items()}
    for column, path in paths.items():
        for length in range(1, len(path) + 1):
            if (other := columns.get(path[:length], column)) != column:
                raise InvalidArgument(f"the columns '{column}' and '{other}' change the same field. Write one of them.")
