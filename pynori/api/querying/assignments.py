"""The new values of an update that are computed from the object, or belong to nested fields."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from pynori.api.computed import computed, value_under
from pynori.api.mapping.converters import converted_field
from pynori.api.mapping.shapes import set_field, shape_of
from pynori.api.models import ID_FIELDS
from pynori.api.querying.fields import Field, path_of
from pynori.api.querying.paths import FieldPath, Step, key_in
from pynori.errors import InvalidArgument

# Those of MongoDB, which a program must not store as fields by mistake.
_OPERATORS = frozenset(
    [
        "$set",
        "$unset",
        "$inc",
        "$mul",
        "$min",
        "$max",
        "$rename",
        "$push",
        "$pull",
        "$pullAll",
        "$pop",
        "$addToSet",
        "$setOnInsert",
        "$currentDate",
        "$bit",
    ]
)


class Assignments:
    """Sets fields in an object. All new values are computed from the object as it was. Raises: InvalidArgument."""

    def __init__(self, root: FieldPath, fields: Mapping[Any, Any]) -> None:
        self._values = [(name, _target(root, name), value_under(root, value)) for name, value in fields.items()]

    def __call__(self, record: Any) -> None:
        values = [_unshared(computed(value, record)) for _, _, value in self._values]
        for (name, path, _), value in zip(self._values, values, strict=True):
            if isinstance(record, dict) and isinstance(name, str) and name in record:  # as tables have them, with a dot
                record[name] = value
            else:
                _assign(record, path.steps, value, path)


def _unshared(value: Any) -> Any:
    """A value with its own lists, sets and dicts, for the objects of a session are changed further."""
    if type(value) is dict:
        return {key: _unshared(item) for key, item in value.items()}
    if type(value) in (list, set):
        return type(value)(map(_unshared, value))
    return copy.deepcopy(value) if shape_of(type(value)) else value


def _target(root: FieldPath, name: object) -> FieldPath:
    if isinstance(name, Field):
        path = path_of(name, root)
    elif not isinstance(name, str):
        raise InvalidArgument(f"the keys of an update must be fields or their names, got {name!r:.60}")
    elif name in _OPERATORS:
        raise InvalidArgument(f"update() expects fields, got the operator '{name}'. Write update(stock=P.stock + 1).")
    else:
        path, parts = root, name.split(".")
        is_path = all(part and part == part.strip() for part in parts)  # unlike "No. of items"
        for part in parts if is_path else [name]:
            path = path.child(part)
    if path.is_fanned_out:
        raise InvalidArgument(f"'{path.title}' leads through a list. To change its items, pass a function to update().")
    if path.title in ID_FIELDS and root.kind is not Any:
        raise InvalidArgument("an update cannot change the id. Put the object under a new id and delete the old.")
    return path


def _assign(holder: Any, steps: Sequence[Step], value: Any, path: FieldPath) -> None:
    """A nested object is replaced by a copy, for it may be a default that other objects share."""
    name = key_in(holder, steps[0]) if isinstance(holder, dict) else steps[0].attribute
    shape = shape_of(type(holder))
    if not isinstance(holder, dict) and (shape is None or name not in shape.by_attribute):
        raise InvalidArgument(f"'{path.title}' cannot be set, because {holder!r:.60} has no field '{name}'")
    if steps[1:]:
        inner = holder.get(name) if isinstance(holder, dict) else getattr(holder, name)
        inner = {} if inner is None and isinstance(holder, dict) else copy.copy(inner)
        _assign(inner, steps[1:], value, path)
        value = inner
    if isinstance(holder, dict):
        holder[name] = value
    elif shape is not None:
        set_field(holder, name, converted_field(shape.by_attribute[name], value))
