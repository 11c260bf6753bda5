"""Tells whether reading or writing the objects of a class may call functions of the program, which may block."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.values import CUSTOM_TYPES

_PLAIN_FACTORIES = (None, list, dict, set, frozenset, tuple)


def runs_own_code(kind: Any) -> bool:
    """Return whether a type, or one within it, has validators, converters, serializers or factories of defaults."""
    try:
        return _runs_own_code(kind)
    except NameError, TypeError:  # The call itself reports an annotation that cannot be used.
        return True


@lru_cache(shapes.CLASSES_CACHED)
def _runs_own_code(kind: Any) -> bool:
    for inner in shapes.types_within(kind):
        if shapes.is_a(inner, tuple(CUSTOM_TYPES)):
            return True
        shape = shapes.shape_of(inner)
        if shape is not None and any(map(_has_code, shape.family())):
            return True
    return False


def _has_code(shape: shapes.Shape) -> bool:
    for field in shape.fields:
        if field.is_custom or field.is_constrained or shape.factory_of(field) not in _PLAIN_FACTORIES:
            return True
    return not shape.is_passive
