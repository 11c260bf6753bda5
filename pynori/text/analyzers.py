"""Analyzers turn a string into search terms, with a tokenizer and filters. Some are built in, and users can add more.

Clients may name an analyzer briefly (`StandardAnalyzer`), in full (`Lucene.Net.Analysis.Standard.StandardAnalyzer`), or
with an assembly after it. Names are case-insensitive.

An analyzer is *native* if the engine implements the same steps. A field with such an analyzer is indexed without
running Python code, and gets the same terms. docs/analyzers.md describes how users define analyzers.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from pynori_core import text as engine
from pynori_core.index import NativeAnalyzer, TextAnalyzer

from pynori.errors import CompilationError
from pynori.letters import to_lower
from pynori.text import filters, tokenizers
from pynori.text.filters import ENGLISH, Filter
from pynori.text.stemmer import languages
from pynori.text.tokenizers import Token, Tokenizer

GRAMS_LEAST: Final = 2
GRAMS_MOST: Final = 6


@dataclass(frozen=True, slots=True)
class Analyzer:
    """A tokenizer and its filters. `native` holds the engine's flags for the same steps, or None if it lacks them."""

    name: str
    tokenizer: Tokenizer
    filters: tuple[Filter, ...] = ()
    native: int | None = field(default=None, compare=False)

    def tokens(self, text: str) -> list[Token]:
        """The terms of a text with where they stood, for highlighting."""
        if self.native is not None:
            return list(map(Token._make, engine.tokens(text, self.native)))
        return list(self._steps(text))

    def terms(self, text: str) -> list[tuple[str, int]]:
        """(term, position) of a text, for an index."""
        if self.native is not None:
            return engine.terms(text, self.native)
        return [(token.text, token.position) for token in self._steps(text)]

    def for_index(self) -> TextAnalyzer | Callable[[str], list[tuple[str, int]]]:
        """Return what an index uses to tokenize a field: the engine's analyzer if there is one, or else a function."""
        return self.terms if self.native is None else NativeAnalyzer(self.native)

    def part(self, text: str) -> str:
        """Normalise part of a word, as in a wildcard pattern, with the filters that work character by character."""
        for token_filter in self.filters:
            if token_filter.by_character is not None:
                text = token_filter.by_character(text)
        return text

    def _steps(self, text: str) -> Iterable[Token]:
        tokens: Iterable[Token] = self.tokenizer(text)
        for token_filter in self.filters:
            tokens = token_filter.apply(tokens)
        return tokens


def short_name(name: str) -> str:
    """The class's name in lower case, without namespace, assembly and the ending Analyzer."""
    last = to_lower(name.split(",", 1)[0].strip().rsplit(".", 1)[-1])
    return last.removesuffix("analyzer") or last


def is_called(known: str, name: str) -> bool:
    """Whether a field that asks for `name` means the registered analyzer `known`."""
    return to_lower(known) == to_lower(name) or short_name(known) == short_name(name)


def find_analyzer(name: str, field_name: str, own: Mapping[str, Analyzer] | None = None) -> Analyzer:
    """Return the analyzer that a field names, or raise CompilationError if there is none.

    own: the analyzers that users have registered, by name. They take precedence over the built-in ones.
    """
    for known, analyzer in (own or {}).items():
        if is_called(known, name):
            return analyzer
    built_in = shipped(short_name(name))
    if built_in is not None:
        return built_in
    reason = "; culture-specific sorting is not supported" if "collation" in name.lower() else ""
    raise CompilationError(f"Cannot find analyzer type '{name}' for field: {field_name}{reason}", "Fields", name)


@functools.cache
def shipped(short: str) -> Analyzer | None:
    """A shipped analyzer by its short name. Each language with a stemmer has one, such as `german`."""
    if short in _SHIPPED:
        return _SHIPPED[short]
    if short == "snowball":
        return Analyzer("SnowballAnalyzer", tokenizers.standard_clean, language_filters("english"))
    if short in languages():
        return Analyzer(f"{short.capitalize()}Analyzer", tokenizers.standard_clean, language_filters(short))
    return None


def language_filters(language: str) -> tuple[Filter, ...]:
    """Lower case, stop words (of English alone), stems."""
    stops = (filters.stop(ENGLISH),) if language in ("english", "porter") else ()
    return (filters.LOWER, *stops, filters.stem(language))


def _native(name: str, tokenizer: Tokenizer, number: int) -> Analyzer:
    """Create an analyzer that the engine runs with the flags `number`. Its filters are listed too, for `part`."""
    steps = [filters.LOWER] if number & engine.LOWER else []
    steps += [filters.stop(ENGLISH)] if number & engine.STOP else []
    return Analyzer(name, tokenizer, tuple(steps), number)


def _table() -> dict[str, Analyzer]:
    flags = engine.LOWER | engine.STOP
    standard = _native("StandardAnalyzer", tokenizers.standard_clean, engine.STANDARD | engine.CLEAN | flags)
    grams = filters.grams(GRAMS_LEAST, GRAMS_MOST)
    return {
        "standard": standard,
        "ravenstandard": standard,
        "simple": _native("SimpleAnalyzer", tokenizers.letters, engine.LETTERS | engine.LOWER),
        "stop": _native("StopAnalyzer", tokenizers.letters, engine.LETTERS | flags),
        "whitespace": _native("WhitespaceAnalyzer", tokenizers.whitespace, engine.WHITESPACE),
        "lowercasewhitespace": _native(
            "LowerCaseWhitespaceAnalyzer", tokenizers.whitespace, engine.WHITESPACE | engine.LOWER
        ),
        "keyword": Analyzer("KeywordAnalyzer", tokenizers.keyword),
        "lowercasekeyword": Analyzer("LowerCaseKeywordAnalyzer", tokenizers.keyword, (filters.LOWER,)),
        "ngram": Analyzer("NGramAnalyzer", tokenizers.standard_clean, (filters.LOWER, filters.stop(ENGLISH), grams)),
    }


_SHIPPED: Final[dict[str, Analyzer]] = _table()
STANDARD: Final = _SHIPPED["standard"]
KEYWORD: Final = _SHIPPED["keyword"]
LOWER_CASE_KEYWORD: Final = _SHIPPED["lowercasekeyword"]
