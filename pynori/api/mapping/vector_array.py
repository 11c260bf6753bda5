"""The array that a `Vector` field is read as. Unlike a plain one, it lets `==` compare the objects that contain it."""

from __future__ import annotations

from typing import Any

import numpy


class _Derived(numpy.ndarray[Any, Any]):
    """What NumPy computes from it is a plain array or number."""

    __slots__ = ()  # encoders would take an empty `__dict__` for its content

    def __array_wrap__(self, array: Any, context: Any = None, return_scalar: bool = False) -> Any:
        plain = array.view(numpy.ndarray)
        return plain[()] if plain.ndim == 0 else plain

    def __repr__(self) -> str:
        return repr(self.view(numpy.ndarray))


class _Equalities(_Derived):
    """The result of `==` for each item. It is true if all are."""

    __slots__ = ()

    def __bool__(self) -> bool:
        return bool(self.view(numpy.ndarray).all())


class VectorArray(_Derived):
    __slots__ = ()
    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> Any:
        try:
            equalities = self.view(numpy.ndarray) == (
                other.view(numpy.ndarray) if type(other) is VectorArray else other
            )
        except ValueError:  # their sizes differ
            return False
        return equalities.view(_Equalities) if isinstance(equalities, numpy.ndarray) else equalities
