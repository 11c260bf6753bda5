"""Expressions such as `P.stock - 1`, for the new values of an update, for groupings and for conditions.

A field is a `Computed`, and the arithmetic operators combine fields and plain values into a tree of `Applied` nodes. An
update evaluates the tree in Python, for each object (`record`) that it changes.

An expression can also tell the *source* of its value: where that is in the document's stored JSON
(`mapping/origins.py`). A value that an update moves or copies can then keep the properties that the class does not
know.
"""

from __future__ import annotations

import operator
from abc import abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, NoReturn

from pynori.api.mapping.origins import Origin, Source, item_sources
from pynori.errors import InvalidArgument

if TYPE_CHECKING:
    from pynori.api.querying.comparisons import Sign
    from pynori.api.querying.conditions import Condition
    from pynori.api.querying.paths import FieldPath

SIGNS = ("+", "-", "*", "/")
_JOINABLE = (list, tuple, set, frozenset, deque, type(None))


class Computed:
    """A value that `update` computes from each object: a field, or fields and values joined by `+`, `-`, `*` or `/`.

    A field that is `None` or missing counts as 0 in a sum or a difference with a number. `group_by` and the
    aggregates take such values too. There, arithmetic with `None` gives `None`, and so does a division by zero.

    Comparing it gives a `Condition`, as in `P.price * P.units > P.budget`. There, arithmetic with `None` or a division
    by zero makes the comparison false.
    """

    __hash__ = object.__hash__

    @abstractmethod
    def _compute(self, record: Any) -> Any: ...

    @abstractmethod
    def _under(self, root: FieldPath) -> Computed:
        """Return this expression for the documents at `root`, whose collection may not be the one it was
        written for.
        """

    def _source(self, record: Any, root: Origin) -> Source:
        """Return where the value, or each of its items, is in the record's stored JSON, or None if it is not from
        there.
        """
        return None

    def _term(self) -> object:
        """Return this expression as an operand of a `Comparison`. Raises InvalidArgument."""
        raise InvalidArgument(f"{self!r} is only for the new values of an update")

    def __eq__(self, other: object) -> Condition:  # type: ignore[override]
        return _compare("==", self, other)

    def __ne__(self, other: object) -> Condition:  # type: ignore[override]
        return ~(self == other)

    def __lt__(self, other: object) -> Condition:
        return _compare("<", self, other)

    def __le__(self, other: object) -> Condition:
        return _compare("<=", self, other)

    def __gt__(self, other: object) -> Condition:
        return _compare("<", other, self)

    def __ge__(self, other: object) -> Condition:
        return _compare("<=", other, self)

    def between(self, low: object, high: object) -> Condition:
        """Match values from `low` to `high`, both included."""
        return _compare("<=", low, self, high)

    def is_in(self, values: Iterable[object]) -> Condition:
        """Match any of these values."""
        from pynori.api.querying.conditions import AnyOf

        return AnyOf.of(*(self == value for value in list_values(values)))

    def __neg__(self) -> Computed:
        return Applied("-", _subtracted, 0, self)

    def __format__(self, specification: str) -> NoReturn:
        raise TypeError(f"{self!r} has no value until an update computes it. To build a string, join its parts with +.")

    def __add__(self, other: object) -> Computed:
        return Applied("+", _added, self, other)

    def __radd__(self, other: object) -> Computed:
        return Applied("+", _added, other, self)

    def __sub__(self, other: object) -> Computed:
        return Applied("-", _subtracted, self, other)

    def __rsub__(self, other: object) -> Computed:
        return Applied("-", _subtracted, other, self)

    def __mul__(self, other: object) -> Computed:
        return Applied("*", operator.mul, self, other)

    def __rmul__(self, other: object) -> Computed:
        return Applied("*", operator.mul, other, self)

    def __truediv__(self, other: object) -> Computed:
        return Applied("/", operator.truediv, self, other)

    def __rtruediv__(self, other: object) -> Computed:
        return Applied("/", operator.truediv, other, self)


class Applied(Computed):
    """An operator applied to two operands, each of which is a plain value or a `Computed`. `sign` is for messages."""

    def __init__(self, sign: str, function: Callable[[Any, Any], Any], first: object, second: object) -> None:
        self._sign = sign
        self._function = function
        self._operands = first, second

    def __bool__(self) -> NoReturn:
        raise TypeError(f"{self!r} has no truth value. To choose between values, pass a function to update().")

    def __repr__(self) -> str:
        return f"({self._operands[0]!r} {self._sign} {self._operands[1]!r})"

    def _under(self, root: FieldPath) -> Computed:
        return Applied(self._sign, self._function, *(value_under(root, operand) for operand in self._operands))

    def _compute(self, record: Any) -> Any:
        return self._of(*(computed(operand, record) for operand in self._operands))

    def _term(self) -> object:
        from pynori.api.querying.comparisons import Calculation

        return Calculation(self._sign, _terms_of(self._operands)) if self._sign in SIGNS else super()._term()

    def _of(self, first: Any, second: Any) -> Any:
        try:
            result = self._function(first, second)
        except (TypeError, ArithmeticError) as error:
            raise InvalidArgument(f"{self!r} cannot be computed from {first!r:.60} and {second!r:.60}") from error
        if isinstance(result, float) and abs(result) == float("inf"):
            raise InvalidArgument(f"the result of {self!r} must be finite, got {result}")
        return result

    def _source(self, record: Any, root: Origin) -> Source:
        """Return the source of each item if this joins two lists. Any other result is a new value."""
        values = [computed(operand, record) for operand in self._operands]
        is_joined = self._sign in ("+", "appending") and all(isinstance(value, _JOINABLE) for value in values)
        if not is_joined:
            return None
        first, second = (
            item_sources(source_of(operand, record, root), len(value or ()))
            for operand, value in zip(self._operands, values, strict=True)
        )
        return first + second


def _compare(sign: Sign, *operands: object) -> Condition:
    from pynori.api.querying.comparisons import Comparison

    return Comparison(sign, *_terms_of(operands))


def _terms_of(operands: Iterable[object]) -> list[object]:
    return [operand._term() if isinstance(operand, Computed) else operand for operand in operands]


def list_values(values: Iterable[object]) -> list[object]:
    """Return the argument of `is_in` as a list. Raises InvalidArgument."""
    if isinstance(values, str | bytes | Computed):
        raise InvalidArgument(f"is_in() expects a list of values, got {values!r:.60}")
    return list(values)


def source_of(value: object, record: Any, root: Origin) -> Source:
    return value._source(record, root) if isinstance(value, Computed) else None


def computed(value: object, record: Any) -> Any:
    return value._compute(record) if isinstance(value, Computed) else value


def value_under(root: FieldPath, value: object) -> object:
    return value._under(root) if isinstance(value, Computed) else value


def are_plain(fields: Mapping[Any, Any]) -> bool:
    """Return whether an update only sets top-level fields to constant values."""
    return all(
        isinstance(name, str) and "." not in name and name[:1] != "$" and not isinstance(value, Computed)
        for name, value in fields.items()
    )


def _added(first: Any, second: Any) -> Any:
    if first is None:
        return second
    return first if second is None else first + second


def _subtracted(first: Any, second: Any) -> Any:
    return (0 if first is None else first) - (0 if second is None else second)
