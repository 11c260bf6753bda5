"""Makes `==` work for the objects of a class with `Vector` fields.

Those fields hold plain NumPy arrays, because libraries such as orjson accept no subclass. Comparing two arrays gives an
array, which has no truth value, so the `==` of a dataclass or a model raises ValueError. This module wraps the class's
`==` and `!=`. If the original raises, the wrapper repeats it on copies in which each array is replaced by a
`_WholeArray`.
"""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import Shape

Comparison = Callable[[Any, Any], Any]


def let_vectors_compare(shape: Shape) -> None:
    """Extend the `==` and `!=` of a class, if it has vectors. A second call does nothing."""
    names = [field.attribute for field in shape.fields if any(map(shapes.is_vector, shapes.types_within(field.kind)))]
    for method in ("__eq__", "__ne__") if names and shape.library != "typed dict" else ():
        compare = getattr(shape.of, method)
        if compare is not getattr(object, method) and getattr(compare, "vector_fields", None) != names:
            setattr(shape.of, method, _extended(compare, names))


def _extended(compare: Comparison, names: list[str]) -> Comparison:
    @wraps(compare)
    def extended(first: Any, second: Any) -> Any:
        try:
            result = compare(first, second)
            return result if result is NotImplemented else bool(result)
        except ValueError:
            if type(first) is not type(second):
                raise
        return compare(_with_whole_arrays(first, names), _with_whole_arrays(second, names))

    vars(extended)["vector_fields"] = names
    return extended


def _with_whole_arrays(record: Any, names: list[str]) -> Any:
    record = copy.copy(record)
    for name in names:
        shapes.set_field(record, name, _whole(getattr(record, name)))
    return record


def _whole(value: Any) -> Any:
    if shapes.is_array(type(value)):
        return _WholeArray(value)
    if type(value) in (list, tuple):
        return list(map(_whole, value))
    return {key: _whole(item) for key, item in value.items()} if type(value) is dict else value


class _WholeArray:
    """Wraps an array so that `==` compares all of it and returns a single bool."""

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, array: Any) -> None:
        self.array = array

    def __eq__(self, other: object) -> bool:
        return bool(sys.modules["numpy"].array_equal(self.array, getattr(other, "array", other)))
