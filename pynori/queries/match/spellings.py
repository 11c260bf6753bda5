"""Finds the ways in which an index spells a word, with any accents or none, for `unaccented()`.

The sorted terms of a field are walked like a trie. Only beginnings that fit the word are followed, so the cost depends
on the word and on the alphabet of the field, and not on the number of its terms.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from math import prod
from typing import TYPE_CHECKING, Final

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX, SEARCH_TERMS_MAX
from pynori.runtime.scheduling import jobs
from pynori.text.filters import fold

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

_LAST_ASCII: Final = "\x7f"
_LAST_CHARACTER: Final = "\U0010ffff"
# An index orders terms only by their first bytes, and a step of the walk adds two characters.
_WALKED_SIZE_BYTES_MAX: Final = QUERY_TEXT_PART_SIZE_BYTES_MAX - 8


def find_spellings(snapshot: IndexSnapshot, field: int, word: str, *, is_prefix: bool) -> list[str]:
    """Return the word, and the beginnings of terms that differ from it only in accents.

    With `is_prefix`, a spelling may end in a letter of which the word has only a part, as `straß` does for `stras`.
    """
    wanted = _without_accents(word)
    spellings = {word}
    unvisited = [""] if wanted else []
    while unvisited:
        beginning = unvisited.pop()
        plain = _without_accents(beginning)
        if is_prefix and plain.startswith(wanted):
            spellings.add(beginning)
        elif wanted.startswith(plain):
            if plain == wanted:
                spellings.add(beginning)  # It is extended too, since an accent may follow as a character of its own.
            unvisited += jobs.checked(_extensions(snapshot, field, beginning, wanted[len(plain) :][:1]))
        _check_count(len(spellings))
    return sorted(spellings)


def find_phrases(snapshot: IndexSnapshot, field: int, terms: Sequence[tuple[str, int]]) -> list[list[tuple[str, int]]]:
    """Return every combination of the spellings of some terms, each of which has its position."""
    choices = [
        [(spelling, position) for spelling in find_spellings(snapshot, field, term, is_prefix=False)]
        for term, position in terms
    ]
    if len({position for _, position in terms}) == 1:  # Any one of the terms at a single position matches.
        return [[term for spellings in choices for term in spellings]]
    _check_count(prod(map(len, choices)))
    return list(map(list, product(*choices)))


def _extensions(snapshot: IndexSnapshot, field: int, beginning: str, letter: str) -> Iterator[str]:
    """Yield the beginnings of terms that have one more character, which is either `letter` or not in ASCII."""
    if len(beginning.encode(errors="surrogatepass")) >= _WALKED_SIZE_BYTES_MAX:
        return
    if letter and letter.isascii() and snapshot.terms(field, prefix=beginning + letter, limit=1):
        yield beginning + letter
    extension = beginning + _LAST_ASCII
    while terms := snapshot.terms(field, after=extension + _LAST_CHARACTER, limit=1):
        term = terms[0][0]
        # The strings are followed by terms of other types, some of which are also returned as strings.
        if not isinstance(term, str) or not term.startswith(beginning) or term[: len(extension)] <= extension:
            return
        extension = term[: len(extension)]
        yield extension


def _without_accents(text: str) -> str:
    return fold(text.replace("\u0130", "i"))  # Analyzers leave the dotted capital I in upper case.


def _check_count(count: int) -> None:
    if count > SEARCH_TERMS_MAX:
        raise LimitExceeded(f"a word or a phrase has more than SEARCH_TERMS_MAX ({SEARCH_TERMS_MAX}) spellings")
