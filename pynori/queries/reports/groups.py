"""Merges partial groups: those of the engine, of documents that Python has evaluated, and of shards.

A *group* is its keys followed by its aggregates. A *partial* one has a list of values in place of each distinct count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import reduce
from typing import Any, Final

from pynori import limits
from pynori.documents.scan_plans import Function, ScanPlan
from pynori.errors import LimitExceeded
from pynori.queries import memory
from pynori.queries.reports.values import EXACT, NUMBERS, identity_of, rank_of
from pynori.runtime.scheduling import jobs

Group = Sequence[Any]
_PARSED_BYTES_PER_JSON_BYTE: Final = 8


class Budget:
    """Counts the memory of one report, against its own limit and that of its database."""

    def __init__(self) -> None:
        self.size_bytes = 0

    def hold(self, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        if self.size_bytes > limits.REPORT_SIZE_BYTES_MAX:
            raise LimitExceeded(
                f"the groups of a report must fit into {limits.REPORT_SIZE_BYTES_MAX} bytes (REPORT_SIZE_BYTES_MAX). "
                "Add a condition, or use keys and distinct counts with fewer values."
            )
        memory.hold(size_bytes)


class GroupTable:
    """The groups of one plan, by their keys."""

    def __init__(self, plan: ScanPlan, budget: Budget) -> None:
        self._plan = plan
        self._budget = budget
        # Only the client knows which keys of field expressions are equal.
        self._identity_of: Callable[[Any], Any] = identity_of if plan.objects is None else repr
        self._key_count = len(plan.keys)
        self._columns = list(enumerate(plan.aggregates, len(plan.keys)))
        self._groups: dict[tuple[Any, ...], list[Any]] = {}  # a distinct count is its values by their identities

    def __bool__(self) -> bool:
        return bool(self._groups)

    def merge(self, partial_group: Group) -> None:
        group = self._group_for(partial_group[: self._key_count])
        for column, (function, position) in self._columns:
            value = partial_group[column]
            if function == "distinct":
                self._add_distinct(group[column], value)
            elif function in ("numbers", "sum"):
                group[column] = _add(group[column], value)
            elif value is not None:
                _, reads_times = self._plan.inputs[position]
                group[column] = self._choose_extreme(function, group[column], value, reads_times)

    def _group_for(self, keys: Group) -> list[Any]:
        identity = tuple(map(self._identity_of, keys))
        if identity not in self._groups:
            group = [*keys]
            group += [{} if name == "distinct" else aggregate_of(name, []) for name, _ in self._plan.aggregates]
            self._budget.hold(memory.VALUE_SIZE_BYTES * (len(group) + 1) + sum(map(_text_size, identity)))
            self._groups[identity] = group
        return self._groups[identity]

    def _add_distinct(self, known: dict[Any, Any], values: list[Any]) -> None:
        for value in jobs.checked(values):
            if (identity := identity_of(value)) not in known:
                self._budget.hold(memory.VALUE_SIZE_BYTES + _text_size(identity))
                known[identity] = value

    def _choose_extreme(self, function: Function, known: Any, value: Any, reads_times: bool) -> Any:
        if known is not None:
            value = (min if function == "min" else max)(known, value, key=rank_of if reads_times else _rank_in_python)
        if value is not known:
            self._budget.hold(_text_size(identity_of(value)) - _text_size(identity_of(known)))
        return value

    def groups(self, are_partial: bool) -> Iterator[Group]:
        """Yield the groups. The table is of no use afterwards."""
        distinct_columns = self._plan.distinct_columns
        for group in jobs.checked(self._groups.values()):
            for column in distinct_columns:
                group[column] = list(group[column].values()) if are_partial else len(group[column])
            yield group


def empty_group(plan: ScanPlan) -> Group:
    """Return the aggregates of no rows."""
    return [None if function in ("min", "max") else 0 for function, _ in plan.aggregates]


def aggregate_of(function: Function, values: list[Any]) -> Any:
    """Return what a partial group has for some values."""
    if function == "distinct":
        return values
    if function in ("min", "max"):
        return (min if function == "min" else max)(values, key=rank_of, default=None)
    numbers = [value for value in values if type(value) in NUMBERS]
    return len(numbers) if function == "numbers" else reduce(_add, numbers, 0)


def _add(first: Any, second: Any) -> Any:
    return EXACT.add(Decimal(first), Decimal(second)) if Decimal in (type(first), type(second)) else first + second


def _rank_in_python(value: Any) -> tuple[bool, Any]:
    return type(value) is str, value


def _text_size(identity: Any) -> int:
    if type(identity) is bytes:
        return len(identity) * _PARSED_BYTES_PER_JSON_BYTE
    return len(identity) if type(identity) is str else 0
