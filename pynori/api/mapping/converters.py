"""Applies the converters of attrs classes to values that have not passed through a constructor.

A *converter* is a function that attrs calls on a field's value when an object is created. Two kinds of values bypass
it: the new values of an update, and dicts that stand for objects. Reading a document runs no converter, because it ran
before the value was stored.

A program may pass a value that is already converted, such as one that it has read. Converting that again must not
change it, so a converter's result is discarded if the converter would change that result again (`_normalized`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape
from pynori.errors import DocumentDoesNotFit


def converted_field(field: FieldShape, value: Any) -> Any:
    """Return a new value for a field as the constructor would set it. Raises DocumentDoesNotFit."""
    if field.converter is not None:
        try:
            value = _normalized(field.converter, value)
        except ValueError as error:
            raise DocumentDoesNotFit(f"`{field.attribute}` cannot take the value {value!r:.60}: {error}") from error
    return converted(field.kind, value)


def converted(kind: Any, value: Any) -> Any:
    """Return a value in which the fields of all dicts that stand for objects are converted. Raises
    DocumentDoesNotFit.
    """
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
    """Return the converted value, or the value itself if it may already be converted and a second conversion is
    harmful.
    """
    try:
        result = convert(value)
    except TypeError, AttributeError:
        # The converter does not accept this type, so the value is taken to be its result.
        return value
    try:
        return result if convert(result) == result else value
    except TypeError, AttributeError, ValueError:
        return result
