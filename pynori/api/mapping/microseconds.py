"""Cuts nanoseconds off the values for fields that Python's time classes hold, and warns of it."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import date, time, timedelta
from functools import lru_cache
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.values import plain
from pynori.documents.precise_times import PreciseTime
from pynori.runtime.reporting.callers import warn_caller

_END_OF_SECOND = re.compile(rb"\.999999(?<=:\d\d\.999999)[5-9]\d*")


def keep_seconds(kind: Any, native: Callable[[bytes], Any], by_parts: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Wrap a parser of msgspec, which would round 23:59:59.999999999 into the next day, so that it cuts such a time.

    JSON that has one is read by parts, because a field of strings must keep all the digits.
    """
    if shapes.is_a(kind, (date, time)):
        return lambda text: native(_END_OF_SECOND.sub(b".999999", text))
    if not _has_times(kind) or not all(map(_is_readable_by_parts, shapes.types_within(kind))):
        return native
    return lambda text: native(text) if text.find(b".999999") < 0 or not _END_OF_SECOND.search(text) else by_parts(text)


def _is_readable_by_parts(kind: Any) -> bool:
    """Return False for the types whose plain form only their library reads."""
    shape = shapes.shape_of(kind)
    if shape is None:
        return True
    config = getattr(shape.of, "__struct_config__", None)
    has_own_form = config is not None and (config.array_like or config.tag is not None)
    return not (has_own_form or shape.library == "pydantic" or hasattr(shape.of, "__parameters__"))


def without_nanoseconds(kind: Any, row: Any) -> Any:
    """Return a mapping that stands for an object of a class, with the precision that the class has."""
    names = _time_fields(kind)
    if not names or not isinstance(row, Mapping):
        return row
    cut = {name: value for name in names if name in row and (value := _cut(row[name])) is not row[name]}
    for name in cut:
        warn_caller(
            f"the nanoseconds of '{name}' are cut off, because its type has only microseconds. Round the values, or "
            "declare the field as a str."
        )
    return {**row, **cut} if cut else row


@lru_cache(shapes.CLASSES_CACHED)
def _time_fields(kind: Any) -> list[str]:
    classes = filter(None, map(shapes.shape_of, shapes.options_of(kind)))
    return [field.name for shape in classes for field in shape.fields if _has_times(field.kind)]


def _has_times(kind: Any) -> bool:
    return any(shapes.is_a(shapes.stands_for(inner), (date, time, timedelta)) for inner in shapes.types_within(kind))


def _cut(value: Any) -> Any:
    """Return a value without nanoseconds at any depth, or the very object if it has none."""
    try:
        converted = plain(value) if type(value).__module__.startswith(("numpy", "pandas")) else value
    except TypeError:  # The encoder reports it, with the name of its field.
        return value
    if isinstance(converted, PreciseTime):
        return converted.coarse
    if not isinstance(converted, dict | list | tuple):
        return value
    parts = list(converted.values() if isinstance(converted, dict) else converted)
    cut_parts = list(map(_cut, parts))
    if all(cut is part for cut, part in zip(cut_parts, parts, strict=True)):
        return value
    return dict(zip(converted, cut_parts, strict=True)) if isinstance(converted, dict) else cut_parts
