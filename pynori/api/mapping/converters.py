"""Applies the converters of attrs to values that no constructor has seen: those of updates, and dicts for objects.

Reading runs no converter, because it has run before the value was stored. A program may therefore pass a value that is
converted already, and a converter that would change its own result is left out.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape
from pynori.errors import DocumentDoesNotFit


def converted_field(field: FieldShape, value: Any) -> Any:
    """A new value for a field, as the constructor would set it. Raises: DocumentDoesNotFit."""
    if field.converter is not None:
        try:
            value = _normalized(field.converter, value)
        except ValueError as error:
            raise DocumentDoesNotFit(f"`{field.attribute}` cannot take the value {value!r:.60}: {error}") from error
    return converted(field.kind, value)


def converted(kind: Any, value: Any) -> Any:
    """A value in which the dicts that stand for objects have converted fields. Raises: DocumentDoesNotFit."""
    if not isinstance(value, dict | list | tuple):
        return value
    kind = shapes.sole(kind)
    if not isinstance(value, Mapping):
        return [converted(shapes.item_of(kind), item) for item in value] if _may_convert(kind) else value
    if not _may_convert(kind):
        return value
    if (shape := shapes.shape_of(kind)) is None:
        return {key: converted(shapes.item_of(kind), item) for key, item in value.items()}
    fields = shape.by_name
    return {name: converted_field(fields[name], item) if name in fields else item for name, item in value.items()}


def _may_convert(kind: Any) -> bool:
    try:
        return _has_converters(kind)
    except TypeError:  # an annotation without a hash
        return _has_converters.__wrapped__(kind)


@lru_cache(shapes.CLASSES_CACHED)
def _has_converters(kind: Any) -> bool:
    classes = filter(None, map(shapes.shape_of, shapes.types_within(kind)))
    return any(field.converter is not None for shape in classes for field in shape.fields)


def _normalized(convert: Callable[[Any], Any], value: Any) -> Any:
    try:
        result = convert(value)
    except (TypeError, AttributeError):  # it takes another type than it returns
        return value
    try:
        return result if convert(result) == result else value
    except (TypeError, AttributeError, ValueError):
        return result
