"""Counts, sums, means and extremes of the values that objects have, for a selection and for its groups."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Context, Decimal
from itertools import product
from typing import Any

from pynori import limits
from pynori.api.mapping import shapes
from pynori.api.querying.fields import Field, as_field, path_of
from pynori.api.querying.ordering import rank_of
from pynori.api.querying.paths import FieldPath, items_of
from pynori.errors import InvalidArgument

_EXACT = Context(prec=limits.DECIMAL_SUM_DIGITS)


class Tally:
    """The values of one field so far, without None. The items of a list count one by one."""

    def __init__(self, path: FieldPath) -> None:
        self._path = path
        kind = next(iter(path.types)) if len(path.types) == 1 else Any
        self.total: Any = kind() if kind in (int, float, Decimal) else 0
        self.count = 0  # of the numbers
        self.least: Any = None
        self.greatest: Any = None

    def add(self, record: Any) -> None:
        for value in items_of(self._path.values_of(record)):
            if type(value) in (int, float, Decimal):
                is_decimal = Decimal in (type(value), type(self.total))
                self.total = _EXACT.add(Decimal(self.total), Decimal(value)) if is_decimal else self.total + value
                self.count += 1
            if value is not None:
                rank = rank_of(value)
                if self.least is None or rank < rank_of(self.least):
                    self.least = value
                if self.greatest is None or rank_of(self.greatest) < rank:
                    self.greatest = value


def check_numeric(path: FieldPath) -> None:
    if shapes.sole(path.kind) not in (int, float, Decimal, Any):
        raise InvalidArgument(f"expected a numeric field, got '{path.title}'")


class Aggregate:
    """What `Selection.group_by` computes for each group: a `Count`, `Sum`, `Avg`, `Min` or `Max`."""

    _needs_numbers = False

    def __init__(self, field: Field) -> None:
        self._field: Field | None = as_field(field)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({'' if self._field is None else repr(self._field)})"

    @abstractmethod
    def _result(self, count: int, tally: Tally) -> Any: ...


class Count(Aggregate):
    """`Count()` is the number of documents in a group."""

    def __init__(self) -> None:
        self._field = None

    def _result(self, count: int, tally: Tally) -> Any:
        return count


class Sum(Aggregate):
    """`Sum(P.total)` is the sum of a numeric field in a group, as `Selection.sum` computes it."""

    _needs_numbers = True

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.total


class Avg(Aggregate):
    """`Avg(P.total)` is the mean of a numeric field in a group, or `None` without values."""

    _needs_numbers = True

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.total / tally.count if tally.count else None


class Min(Aggregate):
    """`Min(P.total)` is the smallest value of a field in a group, or `None` without values."""

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.least


class Max(Aggregate):
    """`Max(P.total)` is the largest value of a field in a group, or `None` without values."""

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.greatest


class _Group:
    def __init__(self, paths: Mapping[str, FieldPath]) -> None:
        self.count = 0
        self.tallies = {name: Tally(path) for name, path in paths.items()}


def grouped(
    records: Iterable[Any], root: FieldPath, fields: Sequence[Field], aggregates: Mapping[str, Aggregate]
) -> list[dict[str, Any]]:
    """See `Selection.group_by`."""
    keys = [path_of(field, root) for field in fields]
    titles = [key.title for key in keys]
    paths = _aggregated_paths(root, titles, aggregates)
    groups: dict[tuple[Any, ...], _Group] = {}
    for record in records:
        for values in _keys_of(record, keys):
            group = groups.get(values) or groups.setdefault(values, _Group(paths))
            group.count += 1
            for tally in group.tallies.values():
                tally.add(record)
    rows = []
    for values in sorted(groups, key=rank_of):
        group, row = groups[values], dict(zip(titles, values, strict=True))
        for name, aggregate in aggregates.items():
            row[name] = aggregate._result(group.count, group.tallies.get(name) or Tally(root))
        rows.append(row)
    return rows


def _aggregated_paths(root: FieldPath, titles: list[str], aggregates: Mapping[str, Aggregate]) -> dict[str, FieldPath]:
    if not titles:
        raise InvalidArgument("group_by() expects at least one field")
    paths = {}
    for name, aggregate in aggregates.items():
        if not isinstance(aggregate, Aggregate):
            raise InvalidArgument(f"{name} must be an aggregate such as pynori.Sum(P.price), got {aggregate!r:.60}")
        if name in titles:
            raise InvalidArgument(f"an aggregate must not have the name of a key, got '{name}'")
        if aggregate._field is not None:
            paths[name] = path_of(aggregate._field, root)
            if aggregate._needs_numbers:
                check_numeric(paths[name])
    return paths


def _keys_of(record: Any, keys: Sequence[FieldPath]) -> Iterator[tuple[Any, ...]]:
    """A document belongs to a group for each distinct item of a list."""
    try:
        return product(*(dict.fromkeys(items_of(key.values_of(record))) for key in keys))
    except TypeError as error:
        raise InvalidArgument(f"the key of a group must be hashable: {error}") from error
