"""Tokenizers, the first step of an analyzer. They split a text into tokens, each with its position and its offsets.

The standard, letter and whitespace tokenizers are the engine's (`pynori_core.text`), so an index gets the same terms
whether Python or the engine analyzes its fields.

Positions count from 0. A token that a filter drops leaves no gap, so a phrase matches with and without stop words. When
a filter turns one token into several, all of them keep its position.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeAlias

from pynori_core import text as engine


class Token(NamedTuple):
    """A term of a text. start, end: characters of the text, the end not included."""

    text: str
    position: int
    start: int
    end: int


Tokenizer: TypeAlias = Callable[[str], Iterable[Token]]


def standard(text: str) -> Iterable[Token]:
    """Words, addresses, host names, numbers: the grammar that `pynori_core.text` describes."""
    return map(Token._make, engine.tokens(text, engine.STANDARD))


def standard_clean(text: str) -> Iterable[Token]:
    """As `standard`, without a possessive `'s` and the dots of `U.S.A.`."""
    return map(Token._make, engine.tokens(text, engine.STANDARD | engine.CLEAN))


def letters(text: str) -> Iterable[Token]:
    """Runs of letters; everything else separates."""
    return map(Token._make, engine.tokens(text, engine.LETTERS))


def whitespace(text: str) -> Iterable[Token]:
    """What stands between white space."""
    return map(Token._make, engine.tokens(text, engine.WHITESPACE))


def keyword(text: str) -> Iterable[Token]:
    """The whole text as one token."""
    return (Token(text, 0, 0, len(text)),)


# Tokenizers by the names that definitions use, in lower case.
TOKENIZERS: Final[dict[str, Tokenizer]] = {
    "standard": standard,
    "letter": letters,
    "whitespace": whitespace,
    "keyword": keyword,
}
