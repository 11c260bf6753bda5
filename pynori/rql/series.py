"""Reads time-series queries, which stand inside `timeseries( )` and in the body of `declare timeseries`.

`TimeSeriesParser` uses the tokens of the parser around it, and stops at the closing bracket. `ExpressionParser` reads
conditions in which such queries may stand.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any, Final

from pynori.letters import to_lower
from pynori.rql import tokens
from pynori.rql.ast import Duration, Expression, Literal, Parameter, Path, TimeSeriesQuery
from pynori.rql.conditions import ConditionParser
from pynori.rql.tokens import NAME, NUMBER, PARAMETER, STRING

# Every spelling of a unit, plural aside.
_UNITS: Final = {
    "ms": "millisecond", "milli": "millisecond", "millisecond": "millisecond",
    "s": "second", "sec": "second", "second": "second",
    "m": "minute", "min": "minute", "minute": "minute",
    "h": "hour", "hr": "hour", "hour": "hour",
    "d": "day", "day": "day",
    "w": "week", "week": "week",
    "mo": "month", "mon": "month", "month": "month",
    "q": "quarter", "quarter": "quarter",
    "y": "year", "yr": "year", "year": "year",
}  # fmt: skip
_DURATION = re.compile(r"\s*(\d{1,9})\s*([^\W\d_]+)\s*")
_INTERPOLATIONS: Final = ("linear", "nearest", "last", "next", "none")


def duration(text: str, position: int = 0) -> Duration | None:
    """The duration that a text like `1h`, `7 days`, `1 Month` means; None if it means none."""
    match = _DURATION.fullmatch(text)
    if match is None:
        return None
    word = to_lower(match[2])
    unit = _UNITS.get(word) or _UNITS.get(word.removesuffix("s"))
    return None if unit is None or int(match[1]) == 0 else Duration(int(match[1]), unit, position)


class TimeSeriesParser:
    """Reads one time-series query from the tokens of `parser`."""

    __slots__ = ("arguments", "parser")

    def __init__(self, parser: ConditionParser) -> None:
        self.parser = parser
        # The arguments for TimeSeriesQuery so far. The keys "between" and "group" only mark those clauses as seen.
        self.arguments: dict[str, Any] = {}

    def body(self) -> TimeSeriesQuery:
        """`from series [between] [first, last] [load] [where] [group by] [select] [scale] [offset]` in any order."""
        parser = self.parser
        start = parser.position()
        parser.expect_word("from")
        self.arguments["source"] = self._source()
        if parser.take_word("as"):
            self.arguments["alias"] = parser.name("an alias")
        while not (parser.at(")") or parser.at("}")):
            keyword = parser.word()
            # Each clause is parsed by the method of its name, such as `_between`.
            rule = getattr(self, f"_{keyword}", None) if keyword in _CLAUSES else None
            if rule is None or keyword in self.arguments:
                raise parser.failed("between, first, last, load, where, group by, select, scale, offset or the end")
            parser.index += 1
            rule()
        self.arguments.pop("between", None)
        self.arguments.pop("group", None)
        return TimeSeriesQuery(**self.arguments, position=start)

    def _source(self) -> Path | Parameter:
        parser = self.parser
        kind, token_text, start = parser.tokens[parser.index]
        if kind == PARAMETER:
            parser.index += 1
            return Parameter(token_text[1:], start)
        return parser.path()

    def _between(self) -> None:
        parser = self.parser
        self.arguments["low"] = parser.operand()
        parser.expect_word("and")
        self.arguments["high"] = parser.operand()
        self.arguments["between"] = True

    def _first(self) -> None:
        self._edge("first")

    def _last(self) -> None:
        self._edge("last")

    def _edge(self, edge: str) -> None:
        if "edge" in self.arguments:
            raise self.parser.failed("one of first and last")
        self.arguments["edge"] = edge
        self.arguments["span"] = self.duration()

    def _load(self) -> None:
        self.arguments["load"] = self.parser.load()

    def _where(self) -> None:
        self.arguments["where"] = self.parser.boolean(self.parser.condition())

    def _group(self) -> None:
        """Parse the rest of a `group` clause: `by 1h, tag` or `by '7 days' with interpolation(linear)`."""
        parser = self.parser
        parser.expect_word("by")
        keys: list[Expression] = [self._group_key(first=True)]
        while parser.take(","):
            keys.append(self._group_key(first=False))
        self.arguments["group_by"] = tuple(keys)
        self.arguments["group"] = True
        if parser.take_word("with"):
            parser.expect_word("interpolation")
            parser.expect("(")
            mode = parser.word()
            if mode not in _INTERPOLATIONS:
                raise parser.failed("'linear', 'nearest', 'last', 'next' or 'none'")
            parser.index += 1
            parser.expect(")")
            self.arguments["interpolation"] = None if mode == "none" else mode

    def _group_key(self, first: bool) -> Expression:
        parser = self.parser
        kind, token_text, start = parser.tokens[parser.index]
        if kind == PARAMETER:
            parser.index += 1
            return Parameter(token_text[1:], start)
        if kind == NUMBER or (first and kind == STRING):
            if not first:
                raise parser.failed("a field or a parameter")
            return self.duration()
        return parser.path()

    def _select(self) -> None:
        self.arguments["select"] = self.parser.select_fields()

    def _scale(self) -> None:
        self.arguments["scale"] = self._value("a number")

    def _offset(self) -> None:
        self.arguments["offset"] = self._value("an offset like '02:00'")

    def _value(self, expected: str) -> Expression:
        parser = self.parser
        index = parser.index
        value = parser.operand()
        if isinstance(value, Literal | Parameter):
            return value
        raise parser.failed(expected, index)

    def duration(self) -> Duration:
        """`1h`, `1 h`, `7 days`, `'1 month'`."""
        parser = self.parser
        index = parser.index
        kind, token_text, start = parser.tokens[index]
        spelt = ""
        if kind == STRING:
            spelt = tokens.unquote(token_text)
        elif kind == NUMBER and parser.tokens[index + 1][0] == NAME:
            spelt = f"{token_text} {parser.tokens[index + 1][1]}"
        parsed = duration(spelt, start)
        if parsed is None:
            raise parser.failed("a duration like 1h, 7 days, '1 month'", index)
        parser.index += 1 if kind == STRING else 2
        return parsed


_CLAUSES: Final = frozenset(("between", "first", "last", "load", "where", "group", "select", "scale", "offset"))


class ExpressionParser(ConditionParser):
    """Reads expressions, time-series queries among them."""

    __slots__ = ()

    def call(self) -> Expression:
        """`name(arguments)`, or `timeseries(from ...)`."""
        _, name, start = self.tokens[self.index]
        kind, following, _ = self.tokens[self.index + 2]
        if name.lower() != "timeseries" or name in self.declared or kind != NAME or following.lower() != "from":
            return super().call()
        self.deeper()
        self.index += 2
        series = replace(TimeSeriesParser(self).body(), position=start)
        self.expect(")")
        self.depth -= 1
        return series
