"""Compiles simple regular expressions to automata, which the engine's native plans run over the terms of an index.

Supported are ASCII literals, `.`, classes, groups, alternatives, quantifiers, and `^` and `$` at the ends of an
outermost alternative. They mean what they do in JavaScript. Any other pattern raises NotNative, and is left to the
JavaScript engine (patterns.py), which also reports syntax errors.

The result is a Glushkov automaton. It has one state (*position*) for each character or class in the pattern, and
records which positions may follow which. A *symbol* is an ASCII character or one of five special values, such as the
end of the term. A set of symbols or of positions is an integer with one bit for each. `plans/patterns.pyx` has the
format.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from pynori_core.plans import NotNative

from pynori.limits import RQL_CACHED_QUERIES

POSITIONS_MAX: Final = 64
SIZE_MAX: Final = 256  # characters; it also bounds the depth of groups
OTHER, SPACE, LINE_END, BEGIN, END = (1 << symbol for symbol in range(128, 133))
ANY: Final = BEGIN - 1


def _span(first: str, last: str) -> int:
    """Return the set of the characters from `first` to `last`."""
    return (2 << ord(last)) - (1 << ord(first))


_DIGITS, _UPPER, _LOWER = _span("0", "9"), _span("A", "Z"), _span("a", "z")
_DOT: Final = ANY & ~(_span("\n", "\n") | _span("\r", "\r") | LINE_END)
_CLASSES: Final = {
    "d": _DIGITS,
    "w": _DIGITS | _UPPER | _LOWER | _span("_", "_"),
    "s": _span("\t", "\r") | _span(" ", " ") | SPACE | LINE_END,
}
_QUANTIFIER: Final = re.compile(r"(?:[*+?]|\{(\d\d?)(,?)(\d\d?)?\})\??")
_TIMES: Final = {"*": (0, None), "+": (1, None), "?": (0, 1)}


class Part(NamedTuple):
    """A subexpression: the sets of positions at which it can begin and end, and whether it matches an empty string."""

    first: int = 0
    last: int = 0
    may_be_empty: bool = True


@lru_cache(RQL_CACHED_QUERIES)
def automaton_of(ignores_case: bool, pattern: object) -> bytes:
    """Compile a pattern to the engine's format. Raises NotNative if it is not supported."""
    if not (isinstance(pattern, str) and len(pattern) <= SIZE_MAX and pattern.isascii() and pattern.isprintable()):
        raise NotNative("no short string of ASCII")
    return _Compiler(pattern.removeprefix("(?i)"), ignores_case or pattern.startswith("(?i)")).compile()


def _require(condition: object) -> None:
    if not condition:
        raise NotNative("no plain expression")


def _bits(number: int) -> Iterator[int]:
    """Yield the index of each bit that is set, from the lowest."""
    while number:
        lowest = number & -number
        yield lowest.bit_length() - 1
        number ^= lowest


class _Compiler:
    """A recursive descent parser that builds the automaton as it reads the pattern."""

    def __init__(self, pattern: str, ignores_case: bool) -> None:
        self._text = pattern
        self._ignores_case = ignores_case
        self._offset = 0
        self._following = [0] * POSITIONS_MAX  # The set of positions that may follow each position.
        self._symbols: list[int] = []  # The set of symbols that each position accepts.

    def compile(self) -> bytes:
        whole = self._alternatives(is_outermost=True)
        _require(self._offset == len(self._text))
        if whole.may_be_empty:  # then every term matches, as soon as it begins
            whole = self._add_position(BEGIN)
        positions_by_symbol = [0] * END.bit_length()
        for position, symbols in enumerate(self._symbols):
            for symbol in _bits(symbols):
                positions_by_symbol[symbol] |= 1 << position
        return array("Q", [whole.first, whole.last, *self._following, *positions_by_symbol]).tobytes()

    def _accept(self, text: str) -> bool:
        """Consume `text` if it comes next in the pattern, and return whether it did."""
        is_next = self._text.startswith(text, self._offset)
        self._offset += is_next * len(text)
        return is_next

    def _next_character(self) -> str:
        _require(self._offset < len(self._text))
        self._offset += 1
        return self._text[self._offset - 1]

    def _add_position(self, symbols: int) -> Part:
        """Add a position that accepts these symbols, and return the part that consists of it alone."""
        _require(len(self._symbols) < POSITIONS_MAX)
        self._symbols.append(symbols)
        bit = 1 << (len(self._symbols) - 1)
        return Part(first=bit, last=bit, may_be_empty=False)

    def _concatenate(self, left: Part, right: Part) -> Part:
        """Concatenate two parts, by letting each first position of `right` follow each last position of `left`."""
        for position in _bits(left.last):
            self._following[position] |= right.first
        first = left.first | right.first if left.may_be_empty else left.first
        last = right.last | left.last if right.may_be_empty else right.last
        return Part(first, last, left.may_be_empty and right.may_be_empty)

    def _alternatives(self, is_outermost: bool) -> Part:
        whole = Part(0, 0, False)
        while True:
            part = self._add_position(BEGIN) if is_outermost and self._accept("^") else Part()
            while self._text[self._offset : self._offset + 1] not in "|)$":
                part = self._concatenate(part, self._repeated())
            if is_outermost and self._accept("$"):
                part = self._concatenate(part, self._add_position(END))
            whole = Part(whole.first | part.first, whole.last | part.last, whole.may_be_empty or part.may_be_empty)
            if not self._accept("|"):
                return whole

    def _repeated(self) -> Part:
        """Parse an atom with its quantifier. The atom is parsed again for each repetition, which needs its own
        positions.
        """
        start = self._offset
        copy = self._atom()
        if (quantifier := _QUANTIFIER.match(self._text, self._offset)) is None:
            return copy
        low, comma, high = quantifier.groups()
        least, most = _TIMES.get(quantifier[0][0]) or (int(low), int(high or low) if high or not comma else None)
        _require(copy.first and (comma or not high) and (most is None or max(least, 1) <= most))
        whole = Part()
        for repetition in range(most or least or 1):
            if repetition:
                self._offset = start
                copy = self._atom()
            whole = self._concatenate(whole, copy._replace(may_be_empty=copy.may_be_empty or repetition >= least))
        if most is None:
            self._concatenate(copy, copy)  # lets the last copy follow itself
        self._offset = quantifier.end()
        return whole

    def _atom(self) -> Part:
        if self._accept("(?:") or self._accept("("):
            inner = self._alternatives(is_outermost=False)
            _require(self._accept(")"))
            return inner
        if self._accept("."):
            return self._add_position(_DOT)
        if self._accept("["):
            return self._add_position(self._class())
        _require(self._text[self._offset] not in "^*+?{}]")
        return self._add_position(self._fold_case(self._letter()))

    def _class(self) -> int:
        """Parse a character class after its `[`, and return its set of symbols."""
        is_negated = self._accept("^")
        symbols = 0
        while not self._accept("]"):
            low = self._letter()
            if not self._text.startswith("-]", self._offset) and self._accept("-"):
                high = self._letter()
                _require(low.bit_count() == high.bit_count() == 1 and low <= high)
                low = 2 * high - low  # sets all bits from the one of `low` to the one of `high`
            symbols |= low
        return ANY & ~self._fold_case(symbols) if is_negated else self._fold_case(symbols)

    def _letter(self) -> int:
        """Parse one character or escape, and return its set of symbols."""
        if not self._accept("\\"):
            return 1 << ord(self._next_character())
        name = self._next_character()
        if symbols := _CLASSES.get(name.lower()):
            return symbols if name.islower() else ANY & ~symbols
        _require(not name.isalnum())
        return 1 << ord(name)

    def _fold_case(self, symbols: int) -> int:
        """Add the other case of each letter to a set of symbols, if the pattern is case-insensitive."""
        return symbols | (symbols & _UPPER) << 32 | (symbols & _LOWER) >> 32 if self._ignores_case else symbols
