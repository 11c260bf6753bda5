"""Evaluates the trees of a plan in Python (`documents/scan_plans.py`), and so defines what they mean in RQL.

It takes the documents that the engine leaves undecided, and all expressions over finished groups. Those have two more
operators: `["column", position]` and `["mean", sum, count]`. A tree becomes a function of the *slots*, the first of
which is the document or the group. Each enclosing loop adds two: its array, and its present item.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterator, Sequence
from decimal import ROUND_FLOOR, Context, Decimal
from functools import partial
from typing import Any, Final

from pynori_core.sieve import FieldTest

from pynori.documents.scan_plans import Tree
from pynori.errors import InvalidQuery
from pynori.queries.reports.values import (
    EXACT,
    MISSING,
    NUMBERS,
    bounded,
    decimal_of,
    from_json,
    ticks_of,
    timestamp_of,
    to_json,
)
from pynori.rql.members import computed_name, computed_value
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower

Slots = tuple[Any, ...]
Evaluate = Callable[[Slots], Any]
Load = Callable[[str], Any]
ANY_ROW: Final = object()  # in both slots of a loop, to evaluate what is the same for all of its items
_MEAN: Final = Context(prec=28, traps=[])
_QUOTIENT: Final = Context(prec=17, traps=[])  # beyond the range of a double
_OF_SINGLE_VALUES: Final = ("+", "-", "*", "/", "coalesce", "part", "substring", "floor")


class _Instant(int):
    """The ticks of a timestamp, which do not compare with numbers."""


class DependsOnRow(Exception):
    """A path has met an array, of which a loop that `ANY_ROW` stands for may have chosen an item."""


def evaluator_of(tree: Tree, load: Load = lambda id: MISSING, is_single: bool = False) -> Evaluate:
    """Return the function for a value or a condition. With `is_single`, a path must not collect an array's items."""
    name, *operands = tree
    if name == "constant":
        constant = from_json(operands[0])
        return lambda slots: constant
    if name == "slot":
        return operator.itemgetter(2 * operands[0])
    if name == "column":
        return lambda slots: slots[0][operands[0]]
    if name == "id":
        return lambda slots: slots[0]["@metadata"]["@id"]
    takes_singles = name in _OF_SINGLE_VALUES
    parts = [evaluator_of(operand, load, takes_singles) for operand in operands if isinstance(operand, tuple)]
    if name == "member":
        return lambda slots: _member(parts[0](slots), operands[1], slots, is_single)
    if name in ("and", "or"):
        combine = all if name == "and" else any
        return lambda slots: combine(part(slots) for part in parts)
    if name == "indexed":
        test = FieldTest(operands[1])
        return lambda slots: (value := parts[0](slots)) is not MISSING and test.passes(to_json(value))
    if name == "any":
        return lambda slots: any(map(parts[1], rows_of(parts[:1], slots)))
    function = partial(_loaded, load) if name == "load" else _FUNCTIONS[name]
    options = operands[len(parts) :]
    return lambda slots: function(*[part(slots) for part in parts], *options)


def values_in_groups(tree: Tree, groups: Sequence[Sequence[Any]]) -> Iterator[Any]:
    """Yield a tree's value for each group. An aggregate needs fewer calls than by `evaluator_of`."""
    name, *operands = tree
    if name == "column":
        return map(operator.itemgetter(*operands), groups)
    if name == "mean":
        return map(_FUNCTIONS[name], *(values_in_groups(operand, groups) for operand in operands))
    return map(evaluator_of(tree), zip(groups))


def key_evaluator_of(tree: Tree, load: Load) -> Evaluate:
    """Return the function for a key. As in an index, a key without `[]` is all of an array, whatever the others are."""
    if tree[0] != "member":
        return evaluator_of(tree, load)
    holder_of = evaluator_of(tree[1], load)
    return lambda slots: _member(holder_of(slots), tree[2])


def input_evaluator_of(tree: Tree, load: Load) -> Callable[[Slots], list[Any]]:
    """Return the function that gives the values of an input, without the missing ones and nulls."""
    loops = []
    while tree[0] == "each":
        loops.append(evaluator_of(tree[1], load))
        tree = tree[2]
    evaluate = evaluator_of(tree, load)
    return lambda slots: [value for value in map(evaluate, rows_of(loops, slots)) if _is_present(value)]


def rows_of(loops: Sequence[Evaluate], slots: Slots) -> Iterator[Slots]:
    """Yield the slots with each combination of the items of some loops."""
    if not loops:
        yield slots
        return
    jobs.check()
    items = _items_of(loops[0](slots))
    for item in jobs.checked(items):
        yield from rows_of(loops[1:], (*slots, items, item))


def _items_of(value: Any) -> list[Any]:
    return value if type(value) is list else [value]


def _is_present(value: Any) -> bool:
    return value is not None and value is not MISSING


# ---- stored values


def _member(holder: Any, path: str, slots: Slots = (), is_single: bool = False) -> Any:
    names = path.split(".")
    while names and holder is not MISSING:
        if type(holder) is list and computed_name(names[0]) != "Length":
            return _member_of_items(holder, ".".join(names), slots, is_single)
        holder, name_count = _step(holder, names)
        del names[:name_count]
    return holder


def _member_of_items(items: list[Any], path: str, slots: Slots, is_single: bool) -> Any:
    """Follow a path from the present item if an enclosing loop has the array, and otherwise from all items."""
    for looped, item in zip(slots[1::2], slots[2::2], strict=True):
        if looped is ANY_ROW:
            raise DependsOnRow
        if looped is items:
            return _member(item, path, slots, is_single)
    members = (_member(item, path, slots) for item in jobs.checked(items))
    values = [value for member in members if member is not MISSING for value in _items_of(member)]
    if values and is_single:
        raise InvalidQuery(f"an operand reads '{path}' from an array. Write [] after the array, as in `...[].{path}`.")
    return MISSING if is_single else values


def _step(holder: Any, names: list[str]) -> tuple[Any, int]:
    """Return the value under the first names, and how many of them that has taken."""
    if type(holder) is dict:
        for count in jobs.checked(range(1, len(names) + 1)):
            if (name := ".".join(names[:count])) in holder:
                return holder[name], count
    known_name = computed_name(names[0])
    if known_name is None or type(holder) not in (dict, list, str):
        return MISSING, 1
    value = computed_value(to_json(holder), known_name)
    return MISSING if value is None else from_json(to_json(value).decode()), 1


def _entries(holder: Any) -> Any:
    if type(holder) is not dict:
        return holder if type(holder) is list else MISSING
    return [{**(value if type(value) is dict else {}), "Key": key, "Value": value} for key, value in holder.items()]


def _loaded(load: Load, id: Any) -> Any:
    return load(id) if type(id) is str else MISSING


# ---- values


def _calculate(function: Callable[[Any, Any], Decimal], first: Any, second: Any) -> Decimal | None:
    return bounded(function(first, second)) if type(first) in NUMBERS and type(second) in NUMBERS else None


def _divide(first: Any, second: Any) -> Decimal | None:
    if type(first) not in NUMBERS or type(second) not in NUMBERS or not second:
        return None
    divisor = float(second)
    if divisor and math.isfinite(divisor) and math.isfinite(quotient := float(first) / divisor):
        return decimal_of(repr(quotient))
    return bounded(_QUOTIENT.divide(first, second))


def _part(value: Any, position: int) -> int | None:
    timestamp = timestamp_of(value)
    return None if timestamp is None else timestamp.parts[position]


def _time(value: Any) -> Any:
    ticks = ticks_of(value)
    return value if ticks is None else _Instant(ticks)


# ---- conditions


def _are_ordered(first: Any, second: Any) -> bool:
    if type(first) in NUMBERS:
        return type(second) in NUMBERS
    return type(first) is type(second) and type(first) in (str, _Instant)


def _is_among(value: Any, *options: Any) -> bool:
    if value is None or type(value) is bool:
        return any(value is option for option in options)
    return any(value == option and _are_ordered(value, option) for option in options)


_FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "at": lambda items, position: items[position] if type(items) is list and position < len(items) else MISSING,
    "entries": _entries,
    "metadata": lambda holder: _member(holder, "@metadata"),
    "+": partial(_calculate, EXACT.add),
    "-": partial(_calculate, EXACT.subtract),
    "*": partial(_calculate, EXACT.multiply),
    "/": _divide,
    "mean": lambda total, count: _MEAN.divide(total, count) if count else None,
    "coalesce": lambda first, second: first if _is_present(first) else second,
    "part": _part,
    "substring": lambda text, start, count: text[start : start + count] if type(text) is str else None,
    "length": lambda value: len(value) if type(value) in (str, list, dict) else None,
    "floor": lambda value: Decimal(value).to_integral_value(ROUND_FLOOR) if type(value) in NUMBERS else None,
    "lower": lambda value: lower(value) if type(value) is str else value,
    "time": _time,
    "not": operator.not_,
    "exists": lambda value: value is not MISSING,
    "in": _is_among,
    "<": lambda first, second: _are_ordered(first, second) and first < second,
    "<=": lambda first, second: _are_ordered(first, second) and first <= second,
    "starts": lambda text, start: type(text) is type(start) is str and text.startswith(start),
    "ends": lambda text, end: type(text) is type(end) is str and text.endswith(end),
}
