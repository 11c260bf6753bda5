"""Finds the ways in which an index spells a word, with any accents or none, for `unaccented()`.

The sorted terms of a field are walked like a trie. Only beginnings that fit the word are followed, so the cost depends
on the word and on the alphabet of the field, and not on the number of its terms.

The standard analyzer keeps O'Brien and l'été as one term. Their letter and apostrophe are an *elision*, and a word is
also looked for after each elision that the field has.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from string import ascii_lowercase
from typing import TYPE_CHECKING, Final

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX, SEARCH_TERMS_MAX
from pynori.runtime.scheduling import jobs
from pynori.text.filters import fold

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

_ELISIONS: Final = [letter + apostrophe for letter in ascii_lowercase for apostrophe in "'\u2019"]
_LAST_ASCII: Final = "\x7f"
_LAST_CHARACTER: Final = "\U0010ffff"
# An index orders terms only by their first bytes, and a step of the walk adds two characters.
_WALKED_SIZE_BYTES_MAX: Final = QUERY_TEXT_PART_SIZE_BYTES_MAX - 8

Phrase = list[tuple[str, int]]  # terms with their positions


class Spellings:
    """Finds spellings for one query. It reads each alphabet once, since that of Chinese has thousands of letters."""

    def __init__(self, snapshot: IndexSnapshot) -> None:
        self._snapshot = snapshot
        # By field and beginning: the characters outside ASCII that follow it, by their first letter without accents.
        self._alphabets: dict[tuple[int, str], dict[str, list[str]]] = {}
        self._elisions: dict[int, list[str]] = {}  # by field

    def find_words(self, field: int, word: str, *, is_prefix: bool) -> list[str]:
        """Return the word, and the beginnings of terms that differ from it only in accents or by an elision.

        With `is_prefix`, a spelling may end in a letter of which the word has only a part, as `straß` does for `stras`.
        """
        wanted = _without_accents(word)
        spellings = {word}
        unvisited = [(elision, elision) for elision in ("", *self._elisions_of(field))] if wanted else []
        while unvisited:
            elision, beginning = unvisited.pop()
            plain = _without_accents(beginning.removeprefix(elision))
            if is_prefix and plain.startswith(wanted):
                spellings.add(beginning)
            elif wanted.startswith(plain):
                if plain == wanted:
                    spellings.add(beginning)  # It is extended too, since an accent may be a character of its own.
                extensions = self._extensions(field, beginning, wanted[len(plain) :][:1])
                unvisited += [(elision, extension) for extension in extensions]
            _check_count(len(spellings))
        return sorted(spellings)

    def find_phrases(self, field: int, terms: Sequence[tuple[str, int]], slop: int) -> list[Phrase]:
        """Return the spellings of a phrase. It grows word by word, and only beginnings that occur are continued."""
        choices = [
            [(spelling, position) for spelling in self.find_words(field, term, is_prefix=False)]
            for term, position in terms
        ]
        if len({position for _, position in terms}) <= 1:  # Any one of the terms at a single position matches.
            return [[term for spellings in choices for term in spellings]]
        phrases = [[term] for term in choices[0]]
        for spellings in choices[1:]:
            longer = ([*phrase, term] for phrase in phrases for term in spellings)
            phrases = [
                phrase for phrase in jobs.checked(longer) if len(self._snapshot.phrase(field, phrase, slop=slop))
            ]
            _check_count(len(phrases))
        return phrases or [list(terms)]

    def _elisions_of(self, field: int) -> list[str]:
        if field not in self._elisions:
            terms = self._snapshot.terms
            self._elisions[field] = [elision for elision in _ELISIONS if terms(field, prefix=elision, limit=1)]
        return self._elisions[field]

    def _extensions(self, field: int, beginning: str, letter: str) -> list[str]:
        """Return the beginnings of terms that have one more character: a form of `letter`, or an accent alone."""
        if len(beginning.encode(errors="surrogatepass")) >= _WALKED_SIZE_BYTES_MAX:
            return []
        alphabet = self._alphabet_after(field, beginning)
        characters = {*alphabet.get(letter, ()), *alphabet.get("", ())}
        if letter and letter.isascii() and self._snapshot.terms(field, prefix=beginning + letter, limit=1):
            characters.add(letter)
        return [beginning + character for character in characters]

    def _alphabet_after(self, field: int, beginning: str) -> dict[str, list[str]]:
        if (field, beginning) not in self._alphabets:
            alphabet: dict[str, list[str]] = {}
            for character in jobs.checked(self._characters_after(field, beginning)):
                alphabet.setdefault(_without_accents(character)[:1], []).append(character)
            self._alphabets[field, beginning] = alphabet
        return self._alphabets[field, beginning]

    def _characters_after(self, field: int, beginning: str) -> Iterator[str]:
        """Yield the characters outside ASCII that follow a beginning in some term."""
        extension = beginning + _LAST_ASCII
        while terms := self._snapshot.terms(field, after=extension + _LAST_CHARACTER, limit=1):
            term = terms[0][0]
            # The strings are followed by terms of other types, some of which are also returned as strings.
            if not isinstance(term, str) or not term.startswith(beginning) or term[: len(extension)] <= extension:
                return
            extension = term[: len(extension)]
            yield extension[-1]


def _without_accents(text: str) -> str:
    # Analyzers leave the dotted capital I in upper case, and never turn a capital sigma into a final one.
    return fold(text.replace("\u0130", "i")).replace("\u03c2", "\u03c3")


def _check_count(count: int) -> None:
    if count > SEARCH_TERMS_MAX:
        raise LimitExceeded(f"a word or a phrase has more than SEARCH_TERMS_MAX ({SEARCH_TERMS_MAX}) spellings")
