"""Computes counts, sums, means and extremes in Python, over the objects of a selection or over groups of them.

A `Tally` accumulates the values of one field, and an `Aggregate` picks its result from a tally. A `Grouping` keeps a
tally for each group and aggregate. Where it can, `reports.py` has the database fill them instead.

Most of the code handles lists. If a key of the grouping is a list, or leads through one, a document belongs to one
group for each item. Keys and aggregates that lead through the same list must then use the same item:
`group_by(P.lines.sku, sold=Sum(P.lines.quantity))` adds each line's quantity only to the group of that line's sku. A
*holder* is the object, dict or list in which the next step of a path is looked up.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from decimal import Context, Decimal
from itertools import product
from typing import Any, ClassVar

from pynori import limits
from pynori.api.computed import Applied, Computed
from pynori.api.mapping import shapes
from pynori.api.querying.fields import Field, as_field, path_of
from pynori.api.querying.functions import Column, ComputedPath, ComputedStep, Function, column_of
from pynori.api.querying.paths import LISTS, FieldPath, Step, is_size_of, items_of, member_of
from pynori.api.querying.sort_keys import rank_of
from pynori.documents import scan_plans
from pynori.errors import InvalidArgument

_EXACT = Context(prec=limits.DECIMAL_SUM_DIGITS)
NestedKeys = Mapping[int, Sequence[Step]]  # The remaining steps of each key's path, by the key's position.
Combination = dict[int, Any]  # values of keys, by their positions


class _Box:
    """Lets a value without a hash, such as a dict, be a key. Boxes are equal if their contents are."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self._contents = _contents_of(value)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Box) and self._contents == other._contents

    def __hash__(self) -> int:
        return hash(self._contents)


def _contents_of(value: Any) -> Hashable:
    if isinstance(value, Mapping):
        return frozenset((name, _hashable(member)) for name, member in value.items())
    if isinstance(value, set):
        return frozenset(value)
    if isinstance(value, LISTS):
        return tuple(map(_hashable, value))
    if (shape := shapes.shape_of(type(value))) is None:
        raise InvalidArgument(f"values of the type {type(value).__name__} cannot be grouped or counted as distinct")
    return type(value).__qualname__, tuple(_hashable(shape.value_of(value, field)) for field in shape.fields)


def _hashable(value: Any) -> Any:
    try:
        hash(value)
    except TypeError:
        return _Box(value)
    return value


def _unboxed(key: Any) -> Any:
    return key.value if type(key) is _Box else key


class Tally:
    """The sum, count, minimum and maximum of one field's values so far. None is ignored, and list items count
    singly.
    """

    def __init__(self, path: Column) -> None:
        kind = next(iter(path.types)) if len(path.types) == 1 else Any
        self.total: Any = kind() if kind in (int, float, Decimal, timedelta) else 0
        self.count = 0  # of the numbers
        self.distinct_count = 0  # only for a CountDistinct
        self.least: Any = None
        self.greatest: Any = None

    def add(self, values: Iterable[Any]) -> None:
        for value in items_of(values):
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


def check_numeric(path: Column) -> None:
    if isinstance(path, ComputedPath) and path.kind is timedelta:
        return
    if shapes.sole(path.kind) not in (int, float, Decimal, Any):
        raise InvalidArgument(f"expected a numeric field, got '{path.title}'")


class Aggregate:
    """What `Selection.group_by` computes for each group: a `Count`, `CountDistinct`, `Sum`, `Avg`, `Min` or `Max`.

    The field may be computed, as in `Sum(P.lines.price * P.lines.quantity)`.
    """

    _functions: ClassVar[tuple[scan_plans.Function, ...]] = ()  # of the engine, from which its result follows

    def __init__(self, field: Computed) -> None:
        self._field: Computed | None = field if isinstance(field, Applied | Function) else as_field(field)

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

    _functions = ("sum",)

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.total


class Avg(Aggregate):
    """`Avg(P.total)` is the mean of a numeric field in a group, or `None` without values."""

    _functions = ("sum", "numbers")

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.total / tally.count if tally.count else None


class Min(Aggregate):
    """`Min(P.total)` is the smallest value of a field in a group, or `None` without values."""

    _functions = ("min",)

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.least


class Max(Aggregate):
    """`Max(P.total)` is the largest value of a field in a group, or `None` without values."""

    _functions = ("max",)

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.greatest


class CountDistinct(Aggregate):
    """`CountDistinct(P.customer)` is the number of different values of a field in a group, apart from `None`."""

    _functions = ("distinct",)

    def _result(self, count: int, tally: Tally) -> Any:
        return tally.distinct_count


class _DistinctTally(Tally):
    def __init__(self, path: Column) -> None:
        super().__init__(path)
        self._seen: set[Any] = {None}

    def add(self, values: Iterable[Any]) -> None:
        self._seen.update(map(_hashable, items_of(values)))
        self.distinct_count = len(self._seen) - 1


class _ComputedSumTally(Tally):
    """Adds up the values of an expression, whose type may be known only from them."""

    def __init__(self, path: Column) -> None:
        super().__init__(path)
        self._title = path.title

    def add(self, values: Iterable[Any]) -> None:
        for value in items_of(values):
            if isinstance(value, timedelta):
                self.total = self.total + value if self.count else value
                self.count += 1
            elif type(value) in (int, float, Decimal):
                super().add([value])
            elif value is not None:
                raise InvalidArgument(f"a sum needs numbers or durations, but {self._title} gives {value!r:.60}")


def _tally_for(aggregate: Aggregate, column: Column) -> Tally:
    if isinstance(aggregate, CountDistinct):
        return _DistinctTally(column)
    is_computed_sum = isinstance(column, ComputedPath) and isinstance(aggregate, Sum | Avg)
    return _ComputedSumTally(column) if is_computed_sum else Tally(column)


class Group:
    def __init__(self, grouping: Grouping) -> None:
        self.count = 0
        self.tallies = {
            name: _tally_for(grouping.aggregates[name], column) for name, column in grouping.columns.items()
        }


Groups = dict[tuple[Any, ...], Group]  # by their keys


class Grouping:
    """The keys and aggregates of one call. `named` has the aggregates and the computed keys. Raises InvalidArgument."""

    def __init__(self, root: FieldPath, fields: Sequence[Field], named: Mapping[str, Aggregate | Computed]) -> None:
        if any(isinstance(field, Applied | Function) for field in fields):
            raise InvalidArgument("a computed key needs a name, as in group_by(month=pynori.Month(P.placed))")
        self._root = root
        self.keys: list[Column] = [path_of(field, root) for field in fields]
        self._titles = [key.title for key in self.keys]
        self.aggregates: dict[str, Aggregate] = {}
        self.columns: dict[str, Column] = {}  # of the aggregates; a Count has none
        for name, value in named.items():
            if name in self._titles:
                raise InvalidArgument(f"an aggregate must not have the name of a key, got '{name}'")
            if isinstance(value, Applied | Function):
                self.keys.append(column_of(value, root))
                self._titles.append(name)
            else:
                self._add_aggregate(name, value)

    def _add_aggregate(self, name: str, aggregate: object) -> None:
        if not isinstance(aggregate, Aggregate):
            raise InvalidArgument(f"{name} must be an aggregate such as pynori.Sum(P.price), got {aggregate!r:.60}")
        self.aggregates[name] = aggregate
        if aggregate._field is not None:
            self.columns[name] = column_of(aggregate._field, self._root)
            if "sum" in aggregate._functions:
                check_numeric(self.columns[name])

    def field_paths(self) -> list[FieldPath]:
        """Return the fields that the keys and the aggregates read."""
        columns = (*self.keys, *self.columns.values())
        return [path for column in columns for path in (column.paths if isinstance(column, ComputedPath) else [column])]

    def groups_of(self, records: Iterable[Any]) -> Groups:
        """Group some objects. Without keys, there is always one group."""
        keys = self.keys
        groups: Groups = {} if keys else {(): Group(self)}
        nested_keys = {position: key.steps for position, key in enumerate(keys) if _is_nested(key)}
        for record in records:
            group_keys = _keys_of(record, keys, nested_keys) if keys else [()]
            for key_values in group_keys:
                group = groups.get(key_values) or groups.setdefault(key_values, Group(self))
                group.count += 1
                for name, column in self.columns.items():
                    is_nested = keys and _is_nested(column)
                    group.tallies[name].add(
                        _values_in_group(record, column.steps, nested_keys, key_values)
                        if is_nested or isinstance(column, ComputedPath)
                        else column.values_of(record)
                    )
        return groups

    def rows_of(self, groups: Groups) -> list[dict[str, Any]]:
        """Return a row with the keys and aggregates of each group, sorted by the keys."""
        rows = []
        no_tally = Tally(self._root)
        unboxed = ((tuple(map(_unboxed, key_values)), group) for key_values, group in groups.items())
        for key_values, group in sorted(unboxed, key=lambda pair: rank_of(pair[0])):
            row = dict(zip(self._titles, key_values, strict=True))
            for name, aggregate in self.aggregates.items():
                row[name] = aggregate._result(group.count, group.tallies.get(name, no_tally))
            rows.append(row)
        return rows


def _is_nested(column: Column) -> bool:
    return isinstance(column, ComputedPath) or "." in column.title


def _keys_of(record: Any, keys: Sequence[Column], nested: NestedKeys) -> Iterable[tuple[Any, ...]]:
    """Return the key of each group that an object belongs to. A list gives one group for each distinct item."""
    choices = [_combinations(record, nested)]
    for position, key in enumerate(keys):
        if position not in nested and isinstance(key, FieldPath):
            choices.append([{position: value} for value in items_of(key.values_of(record))])
    positions = range(len(keys))
    return dict.fromkeys(tuple(_hashable(values[position]) for position in positions) for values in _crossed(choices))


def _combinations(holder: Any, keys: NestedKeys) -> list[Combination]:
    """Return the combinations of values that some keys have in a holder.

    Keys that lead through the same list take their values from the same item. Independent lists are crossed.
    """
    next_steps = {steps[0].attribute: steps[0] for steps in keys.values() if steps}
    if next_steps and isinstance(holder, LISTS):
        sizes = {position: len(holder) for position, steps in keys.items() if steps and is_size_of(holder, steps[0])}
        keys_of_items = {position: steps for position, steps in keys.items() if position not in sizes}
        if not keys_of_items:
            return [sizes]
        return [sizes | combination for item in holder for combination in _combinations(item, keys_of_items)]
    choices = [[{position: value} for value in items_of([holder])] for position, steps in keys.items() if not steps]
    choices += [_combinations(_member(holder, step), _beyond(step, keys)) for step in next_steps.values()]
    return _crossed(choices)


def _crossed(choices: Sequence[list[Combination]]) -> list[Combination]:
    """Return the Cartesian product of some lists of combinations, with the parts of each merged into one."""
    return [{position: value for part in parts for position, value in part.items()} for parts in product(*choices)]


def _beyond(step: Step, keys: NestedKeys) -> NestedKeys:
    """Return the keys that begin with this step, each without that step."""
    return {position: steps[1:] for position, steps in keys.items() if steps and steps[0].attribute == step.attribute}


def _values_in_group(holder: Any, steps: Sequence[Step], keys: NestedKeys, group: tuple[Any, ...]) -> Iterator[Any]:
    """Yield the values at the end of some steps that count for one group.

    If a key leads through the same list, only the items that have the group's value for that key count.
    """
    if not steps:
        yield holder
    elif not isinstance(holder, LISTS):
        yield from _values_in_group(_member(holder, steps[0]), steps[1:], _beyond(steps[0], keys), group)
    elif is_size_of(holder, steps[0]):
        yield len(holder)
    else:
        keys = {position: rest for position, rest in keys.items() if not (rest and is_size_of(holder, rest[0]))}
        wanted = {position: _unboxed(group[position]) for position in keys}
        for item in holder:
            if wanted in _combinations(item, keys):
                yield from _values_in_group(item, steps, keys, group)


def _member(holder: Any, step: Step) -> Any:
    """Return the value one step further. Raises InvalidArgument if the step is a dotted name for a nested field.

    Such a name would hide the lists on its way, so keys and aggregates could not be matched by item.
    """
    if isinstance(step, ComputedStep):
        return step.compute(holder)
    first, dot, _ = step.name.partition(".")
    is_nested = dot and isinstance(holder, dict) and isinstance(holder.get(first), dict | list)
    if is_nested and step.name not in holder:
        raise InvalidArgument(f"group_by() needs each part of '{step.name}' as a field of its own, as in P.a.b")
    return member_of(holder, step)
