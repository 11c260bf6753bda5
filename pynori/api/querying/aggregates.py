"""Computes counts, sums, means and extremes in Python, over the objects of a selection or over groups of them.

A `Tally` accumulates the values of one field, and an `Aggregate` picks its result from a tally. `grouped` keeps a tally
for each group and aggregate.

Most of the code handles lists. If a key of the grouping is a list, or leads through one, a document belongs to one
group for each item. Keys and aggregates that lead through the same list must then use the same item:
`group_by(P.lines.sku, sold=Sum(P.lines.quantity))` adds each line's quantity only to the group of that line's sku. A
*holder* is the object, dict or list in which the next step of a path is looked up.
"""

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
from pynori.api.querying.paths import LISTS, FieldPath, Step, is_size_of, items_of, member_of
from pynori.errors import InvalidArgument

_EXACT = Context(prec=limits.DECIMAL_SUM_DIGITS)
NestedKeys = Mapping[int, Sequence[Step]]  # The remaining steps of each key's path, by the key's position.
Combination = dict[int, Any]  # values of keys, by their positions


class Tally:
    """The sum, count, minimum and maximum of one field's values so far. None is ignored, and list items count
    singly.
    """

    def __init__(self, path: FieldPath) -> None:
        kind = next(iter(path.types)) if len(path.types) == 1 else Any
        self.total: Any = kind() if kind in (int, float, Decimal) else 0
        self.count = 0  # of the numbers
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
    """Group some objects by `fields`, and return a row with the keys and aggregates of each group, sorted by
    the keys.
    """
    keys = [path_of(field, root) for field in fields]
    titles = [key.title for key in keys]
    paths = _aggregated_paths(root, titles, aggregates)
    groups: dict[tuple[Any, ...], _Group] = {}
    nested_keys = {position: key.steps for position, key in enumerate(keys) if _is_nested(key)}
    for record in records:
        for key_values in _keys_of(record, keys, nested_keys):
            group = groups.get(key_values) or groups.setdefault(key_values, _Group(paths))
            group.count += 1
            for name, path in paths.items():
                is_nested = _is_nested(path)
                group.tallies[name].add(
                    _values_in_group(record, path.steps, nested_keys, key_values)
                    if is_nested
                    else path.values_of(record)
                )
    rows = []
    for key_values in sorted(groups, key=rank_of):
        group = groups[key_values]
        row = dict(zip(titles, key_values, strict=True))
        for name, aggregate in aggregates.items():
            row[name] = aggregate._result(group.count, group.tallies.get(name) or Tally(root))
        rows.append(row)
    return rows


def _aggregated_paths(root: FieldPath, titles: list[str], aggregates: Mapping[str, Aggregate]) -> dict[str, FieldPath]:
    """Validate the aggregates of a grouping, and return the field of each by its name. A Count has none."""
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


def _is_nested(path: FieldPath) -> bool:
    return "." in path.title


def _keys_of(record: Any, keys: Sequence[FieldPath], nested: NestedKeys) -> Iterable[tuple[Any, ...]]:
    """Return the key of each group that an object belongs to. A list gives one group for each distinct item."""
    choices = [_combinations(record, nested)]
    for position, key in enumerate(keys):
        if position not in nested:
            choices.append([{position: value} for value in items_of(key.values_of(record))])
    try:
        return dict.fromkeys(tuple(values[position] for position in range(len(keys))) for values in _crossed(choices))
    except TypeError as error:
        raise InvalidArgument(f"the key of a group must be hashable: {error}") from error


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
        wanted = {position: group[position] for position in keys}
        for item in holder:
            if wanted in _combinations(item, keys):
                yield from _values_in_group(item, steps, keys, group)


def _member(holder: Any, step: Step) -> Any:
    """Return the value one step further. Raises InvalidArgument if the step is a dotted name for a nested field.

    Such a name would hide the lists on its way, so keys and aggregates could not be matched by item.
    """
    first, dot, _ = step.name.partition(".")
    is_nested = dot and isinstance(holder, dict) and isinstance(holder.get(first.removesuffix("[]")), dict | list)
    if is_nested and step.name not in holder:
        raise InvalidArgument(f"group_by() needs each part of '{step.name}' as a field of its own, as in P.a.b")
    return member_of(holder, step)
