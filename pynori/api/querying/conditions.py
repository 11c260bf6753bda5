"""The tree of a field expression, and its evaluation on an object.

The operators of `Field` (`fields.py`) build the leaves, which are subclasses of `FieldTest`, and `&`, `|` and `~`
combine them. `_holds` defines what a condition means: it tests an object, the `record`, with Python's own operators.
The only exception is a leaf of the class `Rql`, which the database has to evaluate. The caller passes those that hold
as `confirmed`.

Where Python would raise an exception, a comparison is false, except in two cases. Dates and datetimes of different
kinds are ordered as timestamps, in UTC unless they have a time zone. The members of an enumeration are ordered by their
values.
"""

from __future__ import annotations

import operator
from abc import abstractmethod
from collections.abc import Callable, Container, Iterable, Sequence
from datetime import UTC, date, datetime
from enum import Enum
from itertools import repeat
from types import FunctionType, NoneType
from typing import Any, NoReturn, Self
from uuid import UUID

from pynori.api.keys import id_of, ids_for, key_of
from pynori.api.names import folded
from pynori.api.querying.operands import operand_under
from pynori.api.querying.paths import LISTS, FieldPath, items_of
from pynori.api.querying.rql import Clause
from pynori.api.values import moment_of
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin

INCOMPARABLE = (TypeError, ValueError, ArithmeticError)
_ALTERNATIVES_TRIED_MAX = 16  # A find has a branch for each of so many.
_HASHED_TYPES = frozenset((str, int, bool, float, NoneType, UUID, Builtin.DATE))  # Equal values have equal hashes.
Confirmed = Container["Rql"]  # the conditions in RQL that the database has found to hold for a document


class Condition:
    """A condition on fields, for `Collection.where`. Combine conditions with `&`, `|` and `~`, in parentheses."""

    __slots__ = ()

    def __and__(self, other: Condition) -> Condition:
        return AllOf.of(self, other)

    def __or__(self, other: Condition) -> Condition:
        return AnyOf.of(self, other)

    def __invert__(self) -> Condition:
        return Not(self)

    def __bool__(self) -> NoReturn:
        raise TypeError("a condition has no truth value. Use &, | and ~ for and, or and not, and between() for ranges.")

    def __repr__(self) -> str:
        return f"Condition({self._shown()})"

    @abstractmethod
    def _shown(self) -> str: ...

    @abstractmethod
    def _holds(self, record: Any, confirmed: Confirmed) -> bool: ...

    def _holds_for_each(self, records: Sequence[Any]) -> Iterable[bool]:
        """Test some objects against a condition without RQL."""
        return map(self._holds, records, repeat(()))

    @abstractmethod
    def _under(self, root: FieldPath) -> Condition:
        """Return this condition for the documents at `root`, whose collection may not be the one it was written for."""

    def _rql_parts(self) -> Sequence[Rql]:
        """Return the parts of the condition that only the database can evaluate."""
        return ()

    def _reads_items_of(self, path: FieldPath) -> bool:
        """Return whether the condition reads nothing but one item of the list at `path`."""
        return False


def as_condition(condition: object) -> Condition:
    if not isinstance(condition, Condition):
        raise InvalidArgument(f"expected a condition such as `products.fields.price < 10`, got {condition!r:.60}")
    return condition


class Rql(Condition):
    """A condition that only the database can judge: a string of RQL, or a full-text search."""

    __slots__ = ("clause",)

    def __init__(self, clause: Clause) -> None:
        self.clause = clause

    def _shown(self) -> str:
        return self.clause.text.format(*map(repr, self.clause.values))

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return self in confirmed

    def _under(self, root: FieldPath) -> Condition:
        return self

    def _rql_parts(self) -> Sequence[Rql]:
        return [self]


class Not(Condition):
    __slots__ = ("operand",)

    def __init__(self, operand: Condition) -> None:
        self.operand = operand

    def __invert__(self) -> Condition:
        return self.operand

    def _shown(self) -> str:
        return f"~({self.operand._shown()})"

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return not self.operand._holds(record, confirmed)

    def _under(self, root: FieldPath) -> Condition:
        return Not(self.operand._under(root))

    def _rql_parts(self) -> Sequence[Rql]:
        return self.operand._rql_parts()

    def _reads_items_of(self, path: FieldPath) -> bool:
        return self.operand._reads_items_of(path)


class _Chain(Condition):
    """The base of `AllOf` and `AnyOf`. `of` flattens nested chains of the same operator."""

    __slots__ = ("operands",)
    sign = ""

    def __init__(self, operands: Sequence[Condition]) -> None:
        self.operands = operands

    @classmethod
    def of(cls, *conditions: Condition) -> Condition:
        operands: list[Condition] = []
        for condition in map(as_condition, conditions):
            operands += condition.operands if isinstance(condition, cls) else [condition]
        return operands[0] if len(operands) == 1 else cls(operands)

    def _shown(self) -> str:
        return f" {self.sign} ".join(f"({operand._shown()})" for operand in self.operands)

    def _under(self, root: FieldPath) -> Condition:
        return type(self)([operand._under(root) for operand in self.operands])

    def _rql_parts(self) -> Sequence[Rql]:
        return [part for operand in self.operands for part in operand._rql_parts()]

    def _reads_items_of(self, path: FieldPath) -> bool:
        return all(operand._reads_items_of(path) for operand in self.operands)


class AllOf(_Chain):
    __slots__ = ()
    sign = "&"

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return all(operand._holds(record, confirmed) for operand in self.operands)


class AnyOf(_Chain):
    __slots__ = ("_gathered",)
    sign = "|"

    def __init__(self, operands: Sequence[Condition]) -> None:
        self.operands = operands
        self._gathered: Sequence[Condition] | None = None

    @property
    def gathered(self) -> Sequence[Condition]:
        """The operands or, if they are many, equivalent ones with a `TupleAmong` for the equalities of some fields."""
        if self._gathered is None:
            is_long = len(self.operands) > _ALTERNATIVES_TRIED_MAX
            self._gathered = _gather_tuples(self.operands) if is_long else self.operands
        return self._gathered

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return any(operand._holds(record, confirmed) for operand in self.gathered)


class AnyItem(Condition):
    """One item of a list fulfils a condition on its fields."""

    __slots__ = ("condition", "path")

    def __init__(self, path: FieldPath, condition: Condition) -> None:
        self.path = path
        self.condition = condition

    def _shown(self) -> str:
        return f"{self.path.title}.any({self.condition._shown()})"

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        lists = (value for value in self.path.values_of(record) if isinstance(value, LISTS))
        return any(self.condition._holds(item, confirmed) for item in items_of(lists))

    def _under(self, root: FieldPath) -> Condition:
        return AnyItem(self.path.under(root), self.condition._under(root))

    def _reads_items_of(self, path: FieldPath) -> bool:
        return self.path.start == len(path.steps)


class FieldTest(Condition):
    """A test of one field. On a path through a list, it holds if it holds for one item."""

    __slots__ = ("operands", "path")
    name = ""

    def __init__(self, path: FieldPath, operands: Sequence[Any]) -> None:
        self.path = path
        self.operands = operands

    def _shown(self) -> str:
        return f"{self.path.title} {self.name} {', '.join(map(repr, self.operands))}"

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return any(map(self.accepts, self.path.values_of(record)))

    def _holds_for_each(self, records: Sequence[Any]) -> Iterable[bool]:
        values = self.path.column_of(records)
        return super()._holds_for_each(records) if values is None else map(self.accepts, values)

    def _under(self, root: FieldPath) -> Self:
        if (path := self.path.under(root)) is self.path:
            return self
        if isinstance(self, TextTest | IdAmong):
            return type(self)(path, self.operands)
        return type(self)(path, [operand_under(path, operand) for operand in self.operands])

    def _reads_items_of(self, path: FieldPath) -> bool:
        return self.path.start == len(path.steps)

    @abstractmethod
    def accepts(self, value: Any) -> bool:
        """Whether the test holds for a value of the field."""


class Among(FieldTest):
    """The value equals one of the operands."""

    __slots__ = ("_has_times", "_hashed")
    name = "in"

    def __init__(self, path: FieldPath, operands: Sequence[Any]) -> None:
        self.path = path
        self.operands = operands
        self._has_times = path.is_untyped and any(map(isinstance, operands, repeat(date)))
        self._hashed = _hashed(operands) if len(operands) > 1 else None

    def _shown(self) -> str:
        if len(self.operands) == 1:
            return f"{self.path.title} == {self.operands[0]!r}"
        # Sorted, because a subscription is known by this string, and a set has another order in each process.
        return f"{self.path.title} in {', '.join(sorted(map(repr, self.operands)))}"

    def accepts(self, value: Any) -> bool:
        if self.path.has_enum_values:
            value = self.path.as_held(value)
        try:
            if value in (self.operands if self._hashed is None else self._hashed):
                return True
        except INCOMPARABLE:
            return False
        if self._has_times and (moment := moment_of(value)) is not None:
            return any(moment == comparable(operand) for operand in self.operands)
        return self.path.is_address and str(value) in self.operands


class IdAmong(Among):
    """The document has one of these ids or keys. A dict's own key `id` takes precedence."""

    __slots__ = ("ids",)
    _holds_for_each = Condition._holds_for_each

    def __init__(self, path: FieldPath, operands: Sequence[Any]) -> None:
        super().__init__(path, operands)
        keys = (operand if isinstance(operand, UUID) else str(operand) for operand in operands if operand is not None)
        ids = {id for key in keys for id in (ids_for(path.prefix, key) if path.prefix else [str(key)])}
        # An object with a key does not show whether its id is bare, so an id also stands for its key.
        self.ids = ids | {key_of(path.prefix, id) for id in ids}

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        (value,) = self.path.values_of(record)
        if self.path.root is Any and "id" in record:
            return self.accepts(value)
        return id_of(self.path.prefix, str(value)) in self.ids


class Contains(Among):
    """A list has an item that equals the operand."""

    __slots__ = ()
    name = "contains"
    _shown = FieldTest._shown

    def accepts(self, value: Any) -> bool:
        return isinstance(value, LISTS) and any(map(super().accepts, value))


class Range(FieldTest):
    """The value is between two operands, of which one is None if that end is open."""

    __slots__ = ()
    name = "between"
    includes_ends = True

    def _shown(self) -> str:
        low, high = self.operands
        sign = "<=" if self.includes_ends else "<"
        parts = ([] if low is None else [repr(low)]) + [self.path.title] + ([] if high is None else [repr(high)])
        return f" {sign} ".join(parts)

    def accepts(self, value: Any) -> bool:
        low, high = self.operands
        if isinstance(value, str) and isinstance(high if low is None else low, date):
            value = moment_of(value)
        precedes = operator.le if self.includes_ends else operator.lt
        return (low is None or is_ordered(precedes, low, value)) and (high is None or is_ordered(precedes, value, high))


class OpenRange(Range):
    """A `Range` that excludes its ends, for `<` and `>`."""

    __slots__ = ()
    includes_ends = False


class TextTest(FieldTest):
    """A test of a string, or of each string in a list."""

    __slots__ = ()

    def accepts(self, value: Any) -> bool:
        if isinstance(value, LISTS):
            return any(map(self.accepts, value))
        if self.path.is_address and value is not None:
            value = str(value)
        value = self.path.as_held(value)
        return isinstance(value, str) and self.accepts_text(value)

    @abstractmethod
    def accepts_text(self, text: str) -> bool: ...


class StartsWith(TextTest):
    __slots__ = ()
    name = "starts with"

    def accepts_text(self, text: str) -> bool:
        return text.startswith(self.operands[0])


class EndsWith(TextTest):
    __slots__ = ()
    name = "ends with"

    def accepts_text(self, text: str) -> bool:
        return text.endswith(self.operands[0])


class EqualsIgnoringCase(TextTest):
    __slots__ = ()
    name = "equals, ignoring case,"

    def accepts_text(self, text: str) -> bool:
        return folded(text) == folded(self.operands[0])


class TupleAmong(AnyOf):
    """Alternatives that each require the same fields to equal constants. They are looked up instead of tried in turn.

    `tuples` has the constants of each alternative, in the order of `paths`.
    """

    __slots__ = ("_hashed", "paths", "tuples")

    def __init__(
        self, operands: Sequence[Condition], paths: Sequence[FieldPath], tuples: Sequence[tuple[Any, ...]]
    ) -> None:
        self.operands = self._gathered = operands
        self.paths = paths
        self.tuples = tuples
        self._hashed = frozenset(tuples)

    def narrowest_test(self) -> Among:
        """Return a test that all matches pass: that of the field with the most different constants."""
        columns = [list(dict.fromkeys(column)) for column in zip(*self.tuples, strict=True)]
        path, constants = max(zip(self.paths, columns, strict=True), key=lambda pair: len(pair[1]))
        return Among(path, constants)

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        fields = [path.values_of(record) for path in self.paths]
        if all(len(values) == 1 and _is_found_by_hash(values[0]) for values in fields):
            return tuple(value for (value,) in fields) in self._hashed
        return super()._holds(record, confirmed)


def _gather_tuples(alternatives: Sequence[Condition]) -> list[Condition]:
    gathered: list[Condition] = []
    groups: dict[tuple[FieldPath, ...], list[tuple[Condition, tuple[Any, ...]]]] = {}
    for alternative in alternatives:
        required = alternative.operands if isinstance(alternative, AllOf) else (alternative,)
        tests = [test for test in required if type(test) is Among and _is_plain_equality(test)]
        if not tests or len(tests) < len(required):
            gathered.append(alternative)
            continue
        tests.sort(key=lambda test: test.path.title)
        constants = tuple(test.operands[0] for test in tests)
        groups.setdefault(tuple(test.path for test in tests), []).append((alternative, constants))
    for paths, members in groups.items():
        operands, tuples = zip(*members, strict=True)
        gathered.append(operands[0] if len(operands) == 1 else TupleAmong(operands, paths, tuples))
    return gathered


def _is_plain_equality(test: Among) -> bool:
    """Return whether a test means no more than `value == constant`."""
    path = test.path
    has_other_rule = test._has_times or path.has_enum_values or path.is_address or path.is_fanned_out
    return len(test.operands) == 1 and _is_found_by_hash(test.operands[0]) and not has_other_rule


def _is_found_by_hash(value: Any) -> bool:
    kind = type(value)
    return kind in _HASHED_TYPES or (isinstance(value, Enum) and not isinstance(kind.__eq__, FunctionType))


def loosen_tuples(condition: Condition) -> Condition:
    """Return a condition that all matches fulfil, in which the narrowest test of each `TupleAmong` stands for it."""
    if isinstance(condition, TupleAmong):
        return condition.narrowest_test()
    if isinstance(condition, AnyOf):
        return AnyOf(list(map(loosen_tuples, condition.gathered)))
    return AllOf(list(map(loosen_tuples, condition.operands))) if isinstance(condition, AllOf) else condition


def without_rql(condition: Condition) -> Condition:
    """Return the conjunction of those required parts of a condition that can be tested without the database."""
    required = condition.operands if isinstance(condition, AllOf) else [condition]
    return AllOf([part for part in required if not part._rql_parts()])


def comparable(value: Any) -> Any:
    """Return a date or a datetime as an aware datetime, an enumeration's member as its value, and anything else as it
    is.
    """
    if isinstance(value, datetime):
        if type(value) is not Builtin.DATETIME:  # That of pandas has nanoseconds, which no parsed value has.
            value = Builtin.DATETIME.combine(value.date(), value.timetz())
        return value if value.tzinfo else value.replace(tzinfo=UTC)
    if isinstance(value, date):
        return Builtin.DATETIME(value.year, value.month, value.day, tzinfo=UTC)
    return value.value if isinstance(value, Enum) else value


def is_ordered(precedes: Callable[[Any, Any], Any], first: Any, second: Any) -> bool:
    try:
        return bool(precedes(first, second))
    except INCOMPARABLE:
        pass
    try:
        return bool(precedes(comparable(first), comparable(second)))
    except INCOMPARABLE:
        return False


def _hashed(operands: Sequence[Any]) -> frozenset[Any] | None:
    try:
        return frozenset(operands)
    except TypeError:
        return None
