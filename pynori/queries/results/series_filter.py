"""The `where` of a time-series query as a function of entries.

Texts compare with their letter case. Values of different kinds are neither equal nor ordered; a missing value is null.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from pynori.documents.series.reads import Chunk, Series
from pynori.documents.series.times import bound_of, offset_of
from pynori.errors import InvalidQuery
from pynori.limits import SERIES_CHUNK_ENTRIES
from pynori.queries.json_text import decode, split_part
from pynori.queries.values import Values
from pynori.rql.ast import And, Between, Comparison, Expression, In, Literal, Not, Or, Path, TimeSeriesQuery
from pynori.runtime.scheduling import jobs

Column = Callable[[Chunk], Sequence[Any]]  # something of each entry

OWN_OFFSET: Final = re.compile(r":\d\d(?:\.\d+)?[+-]\d\d(?::?\d\d)?$")
NUMBERS: Final = (int, float)
ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


class EntryScope:
    """What the names in one time-series query mean for one document. The methods raise InvalidQuery."""

    def __init__(
        self, query: TimeSeriesQuery, series: Series, values: Values, bound: Mapping[str, Any], named: Sequence[str]
    ) -> None:
        """bound: the arguments of a declaration, or the documents of the query, by name. named: the series' values."""
        self._query = query
        self._values = values
        self._bound = bound
        self._offset_ms = 0 if query.offset is None else offset_of(values.of(query.offset))
        self._named = [each.lower() for each in named]

        @lru_cache(SERIES_CHUNK_ENTRIES)
        def loaded(tag: str | None) -> Any:
            found = series.snapshot.get(tag) if tag else None
            return None if found is None else decode(found.json)

        self._loaded = loaded

    def constant(self, node: Expression) -> Any:
        """A value that is the same for all entries."""
        if not isinstance(node, Path) or node.quoted:
            return self._values.of(node)
        if split_part(node.parts[0])[0] not in self._bound:
            raise InvalidQuery(f"'{node.text}' is unknown. An entry has Timestamp, Tag, Value and Values[n].")
        return value_at(self._bound, node.parts)

    def of_tag(self, node: Expression) -> Callable[[str | None], Any] | None:
        """What gives `Tag`, or a field of the document that a tag names; None for anything else."""
        if self._word(node) == "tag":
            return lambda tag: tag
        load = self._query.load
        if load is not None and isinstance(node, Path) and node.parts[0] == load.alias:
            return lambda tag: value_at(self._loaded(tag), node.parts[1:])
        return None

    def condition(self, node: Expression) -> Column:
        match node:
            case And() | Or():
                operands = [self.condition(each) for each in node.operands]
                join = all if isinstance(node, And) else any
                return lambda chunk: list(map(join, zip(*(each(chunk) for each in operands), strict=True)))
            case Not():
                inner = self.condition(node.operand)
                return lambda chunk: [not each for each in inner(chunk)]
            case Between():
                ends = Comparison(">=", node.value, node.low), Comparison("<=", node.value, node.high)
                return self.condition(And(ends))
            case In():
                return self._among(node)
            case Comparison():
                return self._comparison(node)
            case Literal(bool()):
                return self._column(node)
        raise InvalidQuery("the where of a time series takes comparisons, between, in, and, or, not")

    def _comparison(self, node: Comparison) -> Column:
        is_time = "timestamp" in (self._word(node.left), self._word(node.right))
        left, right = self._column(node.left, is_time), self._column(node.right, is_time)
        order = ORDERS.get(node.operator)

        def compare(chunk: Chunk) -> list[bool]:
            jobs.check()
            pairs = zip(left(chunk), right(chunk), strict=True)
            if order is not None:
                return [_are_ordered(one, other) and order(one, other) for one, other in pairs]
            return [(one == other) == (node.operator == "=") for one, other in pairs]

        return compare

    def _among(self, node: In) -> Column:
        given = [self.constant(each) for each in node.options]
        options = [one for each in given for one in (each if isinstance(each, list) else [each])]
        if self._word(node.value) == "timestamp":
            options = list(map(self._time_of, options))
        known = {each for each in options if not isinstance(each, list | dict)}
        column = self._column(node.value)
        return lambda chunk: [not isinstance(each, list | dict) and each in known for each in column(chunk)]

    def _time_of(self, text: object) -> int:
        """A condition sees the local times that results show, unless its timestamp has an offset of its own."""
        return bound_of(text) - (0 if OWN_OFFSET.search(str(text)) else self._offset_ms)

    def _word(self, node: Expression) -> str:
        return node.without(self._query.alias).text.lower() if isinstance(node, Path) and not node.quoted else ""

    def _column(self, node: Expression, is_time: bool = False) -> Column:
        """is_time: it is compared with the timestamp."""
        word = self._word(node)
        if word == "timestamp":
            return lambda chunk: chunk.times
        if (of_tag := self.of_tag(node)) is not None:
            if is_time:
                return lambda chunk: [each and self._time_of(each) for each in map(of_tag, chunk.tags)]
            return lambda chunk: list(map(of_tag, chunk.tags))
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
        return lambda chunk: [value] * len(chunk.tags)


def _are_ordered(one: Any, other: Any) -> bool:
    return type(other) is str if type(one) is str else type(one) in NUMBERS and type(other) in NUMBERS


def _value_column(index: int) -> Column:
    def column(chunk: Chunk) -> list[float | None]:
        if index >= len(chunk.columns):
            return [None] * len(chunk.tags)
        return [None if math.isnan(value) else value for value in chunk.columns[index]]

    return column


def value_at(value: Any, parts: Sequence[str]) -> Any:
    """What stands at a path below JSON values; None where there is nothing."""
    for part in parts:
        name, index = split_part(part)
        value = value.get(name) if isinstance(value, Mapping) else None
        if isinstance(index, int):
            value = value[index] if isinstance(value, list) and index < len(value) else None
    return value
