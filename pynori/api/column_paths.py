"""Resolves the name of a table's column to the place in a document from which a read would take it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from pynori.api.cells import Path, Row, values_at
from pynori.api.document import members_of
from pynori.api.mapping.origins import is_object
from pynori.api.mapping.shapes import FieldShape, Shape, is_mapping, options_of, shape_of
from pynori.errors import InvalidArgument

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
    fields += [field for shape in family for field in shape.renamed if name in field.other_names]
    fields += [shape.by_attribute[name] for shape in family if name in shape.by_attribute]
    return fields[0] if fields else None


def is_nested_field(classes: Iterable[Shape], column: str) -> bool:
    """Return whether a column's name is not that of a field, and leads by dots into a field that holds objects."""
    root, dot, _ = column.partition(".")
    field = _field_named(classes, root) if dot and _field_named(classes, column) is None else None
    return field is not None and any(shape_of(kind) or is_mapping(kind) for kind in options_of(field.kind))


def split_path(path: Path) -> Path:
    """Return a path within a flattened column, such as `address.city`, as a path within its top-level property."""
    return *str(path[0]).split("."), *path[1:]


def cell_in(row: Row, column: str) -> Any:
    """Return the cell of a row, or the part of a cell that flattening would put into a column, or None."""
    if column in row or "." not in column:
        return row.get(column)
    return next(iter(values_at([row], split_path((column,)))), None)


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
