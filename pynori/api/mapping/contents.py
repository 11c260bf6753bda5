"""Finds the annotations that the fields of a `Shape` do not show: those in root models, named tuples and generics."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any, get_args, get_type_hints

import msgspec

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import Shape, bare, bind, origin_of, shape_of


def is_named_tuple(kind: Any) -> bool:
    return shapes.is_a(kind, tuple) and hasattr(origin_of(kind), "_fields")


def content_of(kind: Any) -> Any:
    """Return the annotation of what is stored for a class without named properties, and None for any other type."""
    origin = origin_of(kind)
    if getattr(origin, "__pydantic_root_model__", False):
        return origin.model_fields["root"].annotation
    if (config := getattr(origin, "__struct_config__", None)) is not None and config.array_like:
        tags = [] if config.tag is None else [Any]
        return tuple.__class_getitem__((*tags, *(field.type for field in msgspec.structs.fields(origin))))
    if is_named_tuple(origin):
        with suppress(NameError):  # pydantic also resolves local names.
            hints = get_type_hints(origin, include_extras=True)
            return bind(tuple.__class_getitem__(tuple(hints.values())), _bindings_of(kind))
    return None


def shapes_within(kind: Any, entered: list[Any] | None = None) -> Iterator[Shape]:
    """Yield the shapes of all classes that a value may contain, at any depth."""
    entered = [] if entered is None else entered
    for inner in shapes.types_within(kind):
        if (shape := shape_of(inner)) is not None:
            yield shape
        if (content := content_of(inner)) is not None and inner not in entered:
            entered.append(inner)
            yield from shapes_within(content, entered)


def bound_shape(kind: Any) -> Shape:
    """Return the shape of a class, in whose fields the type variables are replaced by the kind's arguments."""
    try:
        return _bound_shape(bare(kind))
    except TypeError:  # An argument may have no hash.
        return _bound_shape.__wrapped__(bare(kind))


@lru_cache(shapes.CLASSES_CACHED)
def _bound_shape(kind: Any) -> Shape:
    shape = shape_of(kind)
    assert shape is not None
    if shape.library == "pydantic":  # It makes a class for each set of arguments.
        return shape
    fields = [field._replace(kind=bind(field.kind, _bindings_for(kind, field.attribute))) for field in shape.fields]
    return shape if fields == shape.fields else Shape(shape.of, shape.library, fields, shape.is_passive)


def _bindings_of(kind: Any) -> dict[Any, Any]:
    return dict(zip(getattr(origin_of(kind), "__parameters__", ()), get_args(bare(kind)), strict=False))


def _bindings_for(kind: Any, attribute: str) -> dict[Any, Any]:
    """Return the values of the type variables of the class, or of that base of it, which declares a field."""
    origin = origin_of(kind)
    bindings = _bindings_of(kind)
    if hasattr(origin, "__orig_bases__") and attribute not in origin.__annotations__:
        for base in vars(origin).get("__orig_bases__", origin.__bases__):
            if (shape := shape_of(base)) is not None and attribute in shape.by_attribute:
                return _bindings_for(bind(base, bindings), attribute)
    return bindings
