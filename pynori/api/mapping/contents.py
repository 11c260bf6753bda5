"""Finds the annotations that the fields of a `Shape` do not show: those in root models and named tuples."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, get_args, get_type_hints

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import Shape, bare, origin_of, shape_of
from pynori.api.mapping.type_variables import bind_field


def is_named_tuple(kind: Any) -> bool:
    return shapes.is_a(kind, tuple) and hasattr(origin_of(kind), "_fields")


def content_of(kind: Any) -> Any:
    """Return the annotation of what is stored for a class without named properties, and None for any other type."""
    origin = origin_of(kind)
    shape = shape_of(kind)
    if shape is not None and shape.root is not None:
        return shape.root.kind
    if shape is not None and shape.library == "msgspec" and (config := origin.__struct_config__).array_like:
        tags = [] if config.tag is None else [Any]
        return tuple.__class_getitem__((*tags, *(field.kind for field in shape.fields)))
    if is_named_tuple(origin):
        with suppress(NameError):  # pydantic also resolves local names.
            hints = get_type_hints(origin, include_extras=True)
            return tuple.__class_getitem__(tuple(bind_field(bare(kind), name, hint) for name, hint in hints.items()))
    return None


def stored_options(kind: Any) -> list[Any]:
    """Return the members of a union, with its content in place of each class that has no named properties."""
    options = shapes.options_of(kind)
    for option in options:
        if (content := content_of(option)) is not None:
            options += [inner for inner in shapes.options_of(content) if inner not in options]
    return [option for option in options if content_of(option) is None]


def with_item_kinds(kinds: list[Any]) -> list[Any]:
    """Return some annotations, and those of the items of their arrays and of the arrays within."""
    kinds = list(kinds)
    for kind in kinds:
        for sequence in filter(shapes.is_sequence, stored_options(kind)):
            kinds += [item for item in get_args(bare(sequence)) if item is not ... and item not in kinds]
    return kinds


def shapes_within(kind: Any, entered: list[Any] | None = None) -> Iterator[Shape]:
    """Yield the shapes of all classes that a value may contain, at any depth."""
    entered = [] if entered is None else entered
    for inner in shapes.types_within(kind):
        if (shape := shape_of(inner)) is not None:
            yield shape
        if (content := content_of(inner)) is not None and inner not in entered:
            entered.append(inner)
            yield from shapes_within(content, entered)
