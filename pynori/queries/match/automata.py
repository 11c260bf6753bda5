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
    while number:
        yield (lowest := number & -number).bit_length() - 1
        number ^= lowest


class _Compiler:
    """A recursive descent parser that builds the automaton as it reads the pattern."""

    def __init__(self, pattern: str, ignores_case: bool) -> None:
        self._text, self._ignores_case = pattern, ignores_case
        self._at = 0
        self._following = [0] * POSITIONS_MAX
        self._symbols: list[int] = []  # The set of symbols that each position accepts.

    def compile(self) -> bytes:
        whole = self._alternatives(True)
        _require(self._at == len(self._text))
        if whole.may_be_empty:
            whole = self._position(BEGIN)
        taking = [0] * END.bit_length()
        for position, symbols in enumerate(self._symbols):
            for symbol in _bits(symbols):
                taking[symbol] |= 1 << position
        return array("Q", [whole.first, whole.last, *self._following, *taking]).tobytes()

    def _takes(self, text: str) -> bool:
        is_next = self._text.startswith(text, self._at)
        self._at += is_next * len(text)
        return is_next

    def _take(self) -> str:
        _require(self._at < len(self._text))
        self._at += 1
        return self._text[self._at - 1]

    def _position(self, symbols: int) -> Part:
        _require(len(self._symbols) < POSITIONS_MAX)
        self._symbols.append(symbols)
        return Part(bit := 1 << len(self._symbols) - 1, bit, False)

    def _joined(self, left: Part, right: Part) -> Part:
        """Concatenate two parts, by letting each first position of `right` follow each last position of `left`."""
        for position in _bits(left.last):
            self._following[position] |= right.first
        first, last = left.first | right.first * left.may_be_empty, right.last | left.last * right.may_be_empty
        return Part(first, last, left.may_be_empty and right.may_be_empty)

    def _alternatives(self, is_outermost: bool) -> Part:
        whole = Part(0, 0, False)
        while True:
            part = self._position(BEGIN) if is_outermost and self._takes("^") else Part()
            while self._text[self._at : self._at + 1] not in "|)$":
                part = self._joined(part, self._repeated())
            if is_outermost and self._takes("$"):
                part = self._joined(part, self._position(END))
            whole = Part(whole.first | part.first, whole.last | part.last, whole.may_be_empty or part.may_be_empty)
            if not self._takes("|"):
                return whole

    def _repeated(self) -> Part:
        """Parse an atom with its quantifier. The atom is parsed again for each repetition, which needs its own
        positions.
        """
        start, copy = self._at, self._atom()
        if (found := _QUANTIFIER.match(self._text, self._at)) is None:
            return copy
        low, comma, high = found.groups()
        least, most = _TIMES.get(found[0][0]) or (int(low), int(high or low) if high or not comma else None)
        _require(copy.first and (comma or not high) and (most is None or max(least, 1) <= most))
        whole = Part()
        for number in range(most or least or 1):
            if number:
                self._at = start
                copy = self._atom()
            whole = self._joined(whole, copy._replace(may_be_empty=copy.may_be_empty or number >= least))
        if most is None:
            self._joined(copy, copy)
        self._at = found.end()
        return whole

    def _atom(self) -> Part:
        if self._takes("(?:") or self._takes("("):
            inner = self._alternatives(False)
            _require(self._takes(")"))
            return inner
        if self._takes("."):
            return self._position(_DOT)
        if self._takes("["):
            return self._position(self._class())
        _require(self._text[self._at] not in "^*+?{}]")
        return self._position(self._folded(self._letter()))

    def _class(self) -> int:
        is_negated, symbols = self._takes("^"), 0
        while not self._takes("]"):
            low = self._letter()
            if not self._text.startswith("-]", self._at) and self._takes("-"):
                high = self._letter()
                _require(low.bit_count() == high.bit_count() == 1 and low <= high)
                low = 2 * high - low
            symbols |= low
        return ANY & ~self._folded(symbols) if is_negated else self._folded(symbols)

    def _letter(self) -> int:
        """Parse one character or escape, and return its set of symbols."""
        if not self._takes("\\"):
            return 1 << ord(self._take())
        name = self._take()
        if symbols := _CLASSES.get(name.lower()):
            return symbols if name.islower() else ANY & ~symbols
        _require(not name.isalnum())
        return 1 << ord(name)

    def _folded(self, symbols: int) -> int:
        """Add the other case of each letter to a set of symbols, if the pattern is case-insensitive."""
        return symbols | (symbols & _UPPER) << 32 | (symbols & _LOWER) >> 32 if self._ignores_case else symbols
