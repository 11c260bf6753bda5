"""Compiles the `where` of a time series query to a function that tests a whole chunk of entries, and returns a mask.

String comparisons are case-sensitive. Values of different kinds are neither equal nor ordered, and a missing value is
null.

Python never loops over the entries to compare them. A condition on the tag is evaluated once for each distinct tag. For
numbers, the engine's `order_cells` classifies each pair of *cells* as less, equal, greater or missing. The comparison
is evaluated once for each such class, on example values, and the outcomes are used as a translation table. A value that
is not a column is compared through its *pivot*, the nearest double.
"""

from __future__ import annotations

import math
import operator
import re
from array import array
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, reduce
from typing import Any, Final

import msgspec
from pynori_core.series import order_cells

from pynori.documents.series.reads import Chunk, Series
from pynori.documents.series.times import bound_of, offset_of
from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.limits import SERIES_CHUNK_ENTRIES
from pynori.queries.json_text import decode, split_part
from pynori.queries.values import Values
from pynori.rql.ast import And, Between, Comparison, Expression, In, Literal, Not, Or, Path, TimeSeriesQuery
from pynori.runtime.scheduling import jobs

Condition = Callable[[Chunk], bytes]  # returns a mask: for each entry, 1 if it passes and 0 otherwise
Test = Callable[[Any, Any], bool]  # a comparison of two JSON values

OWN_OFFSET: Final = re.compile(r":\d\d(?:\.\d+)?[+-]\d\d(?::?\d\d)?$")
NUMBERS: Final = (int, float)
ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
NEGATION: Final = bytes.maketrans(b"\0\1", b"\1\0")
# For each result of `order_cells`, two values that are in this order.
EXAMPLES_OF_ORDERS: Final = ((0.0, 1.0), (0.0, 0.0), (1.0, 0.0), (None, 0.0), (0.0, None), (None, None))


class Column(msgspec.Struct, frozen=True):
    """An operand that is the timestamp or one of the values. `of_chunk` gives NaN where an entry lacks it."""

    of_chunk: Callable[[Chunk], array[Any]]


class TagValue(msgspec.Struct, frozen=True):
    """An operand that is the same for all entries of one tag."""

    of_tag: Callable[[str | None], Any]
    is_constant: bool = False  # it is the same for all tags too


class EntryScope:
    """What the names in one time-series query mean for one document. The methods raise InvalidQuery."""

    def __init__(
        self, query: TimeSeriesQuery, series: Series, values: Values, bound: Mapping[str, Any], named: Sequence[str]
    ) -> None:
        """`bound` has a declaration's arguments or the query's documents, by name. `named` names the series' values."""
        self._query = query
        self._values = values
        self._bound = bound
        self._offset_ms = 0 if query.offset is None else offset_of(values.of(query.offset))
        self._named = [to_lower(name) for name in named]

        def loaded(tag: str | None) -> Any:
            document = series.snapshot.get(tag) if tag else None
            return None if document is None else decode(document.json)

        # Making a cache takes longer than a short query, and only `load Tag` needs one.
        self._loaded = loaded if query.load is None else lru_cache(SERIES_CHUNK_ENTRIES)(loaded)

    def constant(self, node: Expression) -> Any:
        """A value that is the same for all entries."""
        if not isinstance(node, Path) or node.quoted:
            return self._values.of(node)
        if split_part(node.parts[0])[0] not in self._bound:
            raise InvalidQuery(f"'{node.text}' is unknown. An entry has Timestamp, Tag, Value and Values[n].")
        return value_at(self._bound, node.parts)

    def of_tag(self, node: Expression) -> Callable[[str | None], Any] | None:
        """Return a function from a tag to `Tag` or to a field of the tag's document.

        Return None for other expressions.
        """
        return self._of_tag(node, self._entry_path(node))

    def _of_tag(self, node: Expression, word: str) -> Callable[[str | None], Any] | None:
        if word == "tag":
            return lambda tag: tag
        load = self._query.load
        if load is not None and isinstance(node, Path) and node.parts[0] == load.alias:
            return lambda tag: value_at(self._loaded(tag), node.parts[1:])
        return None

    def condition(self, node: Expression) -> Condition:
        """Compile a condition to a function that returns the mask of a chunk."""
        match node:
            case And() | Or():
                operands = [self.condition(child) for child in node.operands]
                join = operator.and_ if isinstance(node, And) else operator.or_
                return lambda chunk: _join_masks(join, [operand(chunk) for operand in operands])
            case Not():
                inner = self.condition(node.operand)
                return lambda chunk: inner(chunk).translate(NEGATION)
            case Between():
                ends = Comparison(">=", node.value, node.low), Comparison("<=", node.value, node.high)
                return self.condition(And(ends))
            case In():
                return self._in_condition(node)
            case Comparison():
                return self._comparison(node)
            case Literal(bool()):
                return lambda chunk: bytes([bool(node.value)]) * len(chunk.tags)
        raise InvalidQuery("the where of a time series takes comparisons, between, in, and, or, not")

    def _comparison(self, node: Comparison) -> Condition:
        left_word = self._entry_path(node.left)
        right_word = self._entry_path(node.right)
        is_time = "timestamp" in (left_word, right_word)
        left = self._operand(node.left, left_word, is_time)
        right = self._operand(node.right, right_word, is_time)
        order = ORDERS.get(node.operator)

        def test(one: Any, other: Any) -> bool:
            if order is not None:
                return _are_ordered(one, other) and bool(order(one, other))
            return bool(one == other) == (node.operator == "=")

        return lambda chunk: _compare(chunk, left, right, test)

    def _in_condition(self, node: In) -> Condition:
        constants = [self.constant(option) for option in node.options]
        options = [item for option in constants for item in (option if isinstance(option, list) else [option])]
        word = self._entry_path(node.value)
        if word == "timestamp":
            options = list(map(self._time_of, options))
        scalar_options = {option for option in options if not isinstance(option, list | dict)}
        operand = self._operand(node.value, word)

        def is_known(value: Any) -> bool:
            return not isinstance(value, list | dict) and value in scalar_options

        def among(chunk: Chunk) -> bytes:
            if isinstance(operand, TagValue):
                return bytes(chunk.map_tags(lambda tag: is_known(operand.of_tag(tag))))
            cells = operand.of_chunk(chunk)
            mask = bytes(map(scalar_options.__contains__, cells))
            if None in scalar_options:
                return _join_masks(operator.or_, [mask, bytes(map(math.isnan, cells))])
            return mask

        return among

    def _time_of(self, text: object) -> int:
        """Parse a timestamp of a condition. Unless it has its own offset, it is in the query's local time, like
        results.
        """
        return bound_of(text) - (0 if OWN_OFFSET.search(str(text)) else self._offset_ms)

    def _entry_path(self, node: Expression) -> str:
        """Return an unquoted path in lower case and without the alias, such as "timestamp", or "" for anything else."""
        return to_lower(node.without(self._query.alias).text) if isinstance(node, Path) and not node.quoted else ""

    def _operand(self, node: Expression, word: str, is_time: bool = False) -> Column | TagValue:
        """Return one side of a comparison, given its `_entry_path`. `is_time`: it is compared with the timestamp."""
        if word == "timestamp":
            return Column(lambda chunk: chunk.times)
        if (of_tag := self._of_tag(node, word)) is not None:
            if is_time:
                return TagValue(lambda tag: (text := of_tag(tag)) and self._time_of(text))
            return TagValue(of_tag)
        if not (isinstance(node, Path) and node.parts[0] in self._bound):
            name, index = split_part(word)
            if word == "value":
                return _value_column(0)
            if name == "values" and isinstance(index, int):
                return _value_column(index)
            if word and word in self._named:
                return _value_column(self._named.index(word))
        value = self.constant(node)
        if is_time and value is not None:
            value = self._time_of(value)
        return TagValue(lambda tag: value, is_constant=True)


def _join_masks(join: Callable[[int, int], int], masks: list[bytes]) -> bytes:
    """Combine masks by a bitwise operator, for which each is read as one large integer."""
    return reduce(join, map(int.from_bytes, masks)).to_bytes(len(masks[0]))


def _compare(chunk: Chunk, left: Column | TagValue, right: Column | TagValue, test: Test) -> bytes:
    """Return the mask of the entries whose operands pass a test."""
    jobs.check()
    if isinstance(left, TagValue):
        if isinstance(right, TagValue):
            return bytes(chunk.map_tags(lambda tag: test(left.of_tag(tag), right.of_tag(tag))))
        return _compare(chunk, right, left, lambda one, other: test(other, one))
    cells = left.of_chunk(chunk)
    if isinstance(right, Column):
        # `translate` needs a table of 256 bytes, so the outcomes are padded.
        outcomes = bytes(test(one, other) for one, other in EXAMPLES_OF_ORDERS)
        return order_cells(cells, right.of_chunk(chunk)).translate(outcomes.ljust(256))
    if right.is_constant:
        value = right.of_tag(None)
        pivots = array("d", [_pivot_of(value)]) * len(cells)
        return order_cells(cells, pivots).translate(_outcomes_against(value, test).ljust(256))
    pivots = array("d", chunk.map_tags(lambda tag: _pivot_of(right.of_tag(tag))))
    outcomes_of_entries = chunk.map_tags(lambda tag: _outcomes_against(right.of_tag(tag), test))
    return bytes(map(operator.getitem, outcomes_of_entries, order_cells(cells, pivots)))


def _pivot_of(value: Any) -> float:
    """Return the double that is nearest to a value, or NaN if the value can equal no number."""
    if not isinstance(value, NUMBERS):
        return math.nan
    try:
        return float(value)
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def _outcomes_against(value: Any, test: Test) -> bytes:
    """For each order of a cell and the pivot of a value, return whether the cell passes a test against the value."""
    pivot = _pivot_of(value)
    # One example cell for each result of `order_cells`, as in EXAMPLES_OF_ORDERS.
    cells = (math.nextafter(pivot, -math.inf), pivot, math.nextafter(pivot, math.inf), None, 0.0, None)
    return bytes([test(cell, value) for cell in cells])


def _are_ordered(one: Any, other: Any) -> bool:
    """Return whether `<` applies to two values: both are strings, or both are numbers."""
    return type(other) is str if type(one) is str else type(one) in NUMBERS and type(other) in NUMBERS


def _value_column(index: int) -> Column:
    def of_chunk(chunk: Chunk) -> array[float]:
        if index >= len(chunk.columns):
            return array("d", [math.nan]) * len(chunk.tags)
        return chunk.columns[index]

    return Column(of_chunk)


def value_at(value: Any, parts: Sequence[str]) -> Any:
    """What stands at a path below JSON values; None where there is nothing."""
    for part in parts:
        name, index = split_part(part)
        value = value.get(name) if isinstance(value, dict) else None
        if isinstance(index, int):
            value = value[index] if isinstance(value, list) and index < len(value) else None
    return value
