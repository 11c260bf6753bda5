"""Resolves the name of a table's column to the place in a document from which a read would take it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from pynori.api.document import members_of
from pynori.api.mapping.origins import is_object
from pynori.api.mapping.shapes import FieldShape, Shape, options_of, shape_of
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
