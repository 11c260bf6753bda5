"""Finds the language, the source and the words of an index's maps, without compiling them.

The first tokens of a map usually tell its language and its source: `map(` begins JavaScript, and `docs` or `from x in
docs` begins C#. Two fallbacks search the raw text instead, so they also see comments and strings. A map that begins in
neither way is JavaScript if it contains `map(` anywhere. And the words of C# that cannot be tokenized are all its runs
of letters, digits and underscores.

These functions never fail. An invalid map is rejected later, by the compiler of its language. The C# tokenizer is
imported at first use, so that a database without static indexes loads no compiler.
"""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import islice
from typing import Final

from pynori.errors import CompilationError
from pynori.js_syntax.facts import facts_of
from pynori.js_syntax.tokens import tokenize
from pynori.letters import to_lower

_SCRIPT_SOURCES: Final = {"timeSeries": "TimeSeries", "counters": "Counters"}
_LINQ_SOURCES: Final = {"docs": "Documents", "timeseries": "TimeSeries", "counters": "Counters"}
_MAP_CALL: Final = re.compile(r"map\s*\(")
_TEXTS_CACHED: Final = 256  # Statistics, queries and batches ask about the same indexes again and again.


@lru_cache(_TEXTS_CACHED)
def is_script(text: str) -> bool:
    """Return whether a map is JavaScript. Everything else is taken for C#."""
    if _source_of_script(text) is not None:
        return True
    if _source_of_linq(text) is not None:
        return False
    # A script may declare things before it calls `map`, or call it by another name. Comments and strings count here,
    # because stored indexes got their language by this rule.
    return _MAP_CALL.search(text) is not None


@lru_cache(_TEXTS_CACHED)
def source_of(text: str) -> str:
    """Return the source that a map reads: Documents, TimeSeries or Counters."""
    return _source_of_script(text) or _source_of_linq(text) or "Documents"


@lru_cache(_TEXTS_CACHED)
def words_of(texts: tuple[str, ...], are_scripts: bool) -> frozenset[str]:
    """Return, in lower case, the words by which some texts may name a function.

    Comments do not count, except in C# that cannot be tokenized.
    """
    if are_scripts:
        return frozenset(to_lower(word) for word in facts_of(*texts).words)
    return frozenset(to_lower(name) for text in texts for name in _linq_names(text))


def _source_of_script(text: str) -> str | None:
    """Return the source of a text that begins as `map(` or `counters.map(` does, or None for any other."""
    match [token.text for token in islice(tokenize(text), 4)]:
        case ["map", "(", *_]:
            return "Documents"
        case [source, ".", "map", "("]:
            return _SCRIPT_SOURCES.get(source)
    return None


def _source_of_linq(text: str) -> str | None:
    """Return the source of a text that begins as `docs` or `from x in docs` does, or None for any other."""
    from pynori.linq.tokens import first_tokens

    match [to_lower(token.text) for token in first_tokens(text, 4)]:
        case ["from", _, "in", source] | [source, *_]:
            return _LINQ_SOURCES.get(source)
    return None


def _linq_names(text: str) -> list[str]:
    """Return the names in a text in C#, or all its words if it cannot be cut into tokens."""
    from pynori.linq import tokens

    try:
        return [token.text for token in tokens.tokenize(text, "Maps") if token.kind == tokens.NAME]
    except CompilationError:
        return re.findall(r"\w+", text)
