"""What the two halves of the codec share: `dumpers.py` writes JSON by type annotations, and `loaders.py` reads it.

An annotation is called a `kind`. For each kind, `dumper_of` builds a *dumper*, which prepares a value for `to_json`,
and `loader_of` builds a *loader*, which parses JSON into a value. A *record* is an object of a class with fields, and a
`Shape` describes such a class (`shapes.py`).

msgspec and pydantic do the work wherever they preserve a value. The codec takes a value apart only around what they
would lose:

- the class of a subclass, of a union's member or of a `marked` class, which is stored in the property `@class`;
- the dtype of an array whose annotation names none, which is stored in `NAME@class`;
- private fields, the decimal places of a Decimal in pydantic, and types that the user has registered.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import content_of, is_named_tuple, shapes_within
from pynori.api.mapping.shapes import FieldShape, Shape, origin_of, shape_of
from pynori.api.values import registered

# The errors that mean that a value or a document does not fit its type.
MISFITS = (ValueError, TypeError, msgspec.DecodeError)
CONCRETE_SEQUENCES = shapes.SEQUENCES[:5]  # list, set, frozenset, tuple and deque, without the abstract classes
split_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def record_shapes(options: list[Any]) -> list[Shape]:
    """Return the shapes of the members of a union that are records. A registered type is not one."""
    return [shape for option in options if not registered(origin_of(option)) and (shape := shape_of(option))]


def is_tuple_of_records(kind: Any) -> bool:
    return is_named_tuple(kind) and any(shapes_within(content_of(kind)))


def has_private_fields(shape: Shape) -> bool:
    return shape.library == "attrs" and any(field.name.startswith("_") for field in shape.fields)


def is_loose_array(field: FieldShape) -> bool:
    """Return whether a field is a NumPy array whose annotation names no dtype."""
    return not field.is_custom and shapes.is_array(kind := shapes.sole(field.kind)) and not shapes.dtype_of(kind)


def is_plain_root(shape: Shape) -> bool:
    """Return whether a class is a root model that holds no class with fields, so that "@class" is an ordinary key."""
    return shape.root is not None and all(inner.root for inner in shapes_within(shape.root.kind))


def converted_fields(shape: Shape) -> list[FieldShape]:
    """Return the stored fields of a class whose annotations say how they are written and read."""
    if is_plain_root(shape):
        return []
    fields = [shape.root] if shape.root else shape.by_name.values()
    return [field for field in fields if field.is_stored and not field.is_custom]


def fields_by_any_name(shape: Shape) -> dict[str, FieldShape]:
    """Return the fields by their stored names, aliases and former names. A stored name takes precedence."""
    return {name: field for field in shape.fields for name in field.other_names} | shape.by_name
