"""The keys by which a selection is sorted, and the order that they give to values of all types."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from enum import Enum
from itertools import repeat
from typing import Any, NamedTuple, TypeVar

from pynori.api.names import folded
from pynori.api.querying.conditions import comparable
from pynori.api.querying.needed_fields import refuse_hidden_value
from pynori.api.querying.paths import LISTS, FieldPath, has_own_order
from pynori.api.querying.rows import Row, SpooledRow, read_records

T = TypeVar("T")


class SortKey(NamedTuple):
    path: FieldPath
    is_descending: bool = False
    ignores_case: bool = False

    def __str__(self) -> str:
        return ("-" if self.is_descending else "") + self.path.title + (".ignoring_case()" * self.ignores_case)

    def of(self, row: Row[Any]) -> tuple[Any, ...]:
        """Return the value by which a row is sorted. If it has several values, the one that sorts first counts."""
        if type(row) is SpooledRow:
            return row.ranks[row.keys.index(self)]
        values = self.path.values_of(row.record)
        if not row.fits:
            refuse_hidden_value(row, self.path)
        if len(values) == 1:
            return rank_of(values[0], self.ignores_case)
        ranks = map(rank_of, values, repeat(self.ignores_case))
        return (max if self.is_descending else min)(ranks, default=(0,))

    def sort(self, rows: list[Row[T]]) -> list[Row[T]]:
        """Return some rows in the order of this key. Numbers alone, or strings alone, need no ranks."""
        if SpooledRow in set(map(type, rows)):
            return sorted(rows, key=self.of, reverse=self.is_descending)
        values = self.path.column_of(read_records(rows)) or [None]
        kinds = set(map(type, values))
        if not (kinds <= {int, float} or (kinds == {str} and not self.ignores_case)):
            return sorted(rows, key=self.of, reverse=self.is_descending)
        positions = sorted(range(len(rows)), key=values.__getitem__, reverse=self.is_descending)
        return [rows[position] for position in positions]


class _Other:
    """A value that is sorted by its own `<`, and ties with what it cannot be compared with."""

    def __init__(self, value: Any) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Other) and not self < other and not other < self

    def __hash__(self) -> int:
        return 0

    def __lt__(self, other: _Other) -> bool:
        try:
            return bool(self.value < other.value)
        except TypeError, ValueError:
            return False


def rank_of(value: Any, ignores_case: bool = False) -> tuple[Any, ...]:
    """Return a key for `sorted` that works across types: None first, then numbers, strings, times, lists and
    the rest.
    """
    if type(value) is int or type(value) is float:  # This spares the usual keys the slow tests below.
        return 1, value
    if isinstance(value, Enum) and not has_own_order(type(value)):
        value = value.value
    if value is None:
        return (0,)
    if isinstance(value, Enum):
        return 5, _Other(value)
    if isinstance(value, int | float | Decimal):
        return 1, value
    if isinstance(value, str):
        return 2, folded(value) if ignores_case else value
    if isinstance(value, date):
        return 3, comparable(value)
    if isinstance(value, LISTS) and not isinstance(value, set | frozenset):
        return 4, [rank_of(item, ignores_case) for item in value]
    return 5, _Other(value)
