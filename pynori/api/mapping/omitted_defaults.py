"""Stores the defaults that a msgspec struct with `omit_defaults` leaves out, where a unique rule needs them.

The writer knows no classes, so it cannot check a value that is not stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping.shapes import shape_of, types_within
from pynori.api.values import to_json


def may_omit_defaults(kind: Any) -> bool:
    """Return whether a class, one inside it, or one of their subclasses has that option."""
    structs = (shape for shape in map(shape_of, types_within(kind)) if shape is not None and shape.library == "msgspec")
    return any(shape.of.__struct_config__.omit_defaults for struct in structs for shape in struct.family())


def add_omitted(members: Members, record: Any, path: Sequence[str]) -> None:
    """Add the field at a path of stored names to the properties of an object, unless it is there or None."""
    name, *inner_path = path
    shape = shape_of(type(record))
    if shape is None or name not in shape.by_name:
        return
    value = shape.value_of(record, shape.by_name[name])
    if value is None or value is msgspec.UNSET:
        return
    if shape.library == "msgspec" and name not in members:
        members[name] = msgspec.Raw(to_json(value))
    if inner_path and bytes(members.get(name, b"")).startswith(b"{"):
        inner_members = members_of(members[name])
        add_omitted(inner_members, value, inner_path)
        members[name] = msgspec.Raw(to_json(inner_members))
