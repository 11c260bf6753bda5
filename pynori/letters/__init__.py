"""The case of letters, and which characters are printable, by Unicode 14 on every version of Python.

The methods of `str` follow the interpreter's tables, which grow with each version. Names are stored, hashed and sent to
other nodes in lower case, so a new pair of letters would hide a record or a unique rule from another Python. Here a
character that is newer than Unicode 14 has no case, as in the engine. `tests/test_style.py` allows
`str.lower` only for comparisons with keywords.
"""

from __future__ import annotations

from bisect import bisect_right
from functools import cache, lru_cache
from itertools import groupby
from typing import AnyStr

_CHARACTERS_CACHED = 8_192


def to_lower[AnyStr: (bytes, str)](text: AnyStr) -> AnyStr:
    """Return `text.lower()` with the tables of Unicode 14."""
    lowered = text.lower()
    if text.isascii() or not isinstance(text, str):
        return lowered
    if lowered == text or not has_newer_character(text):
        return lowered
    runs = [(is_newer, "".join(characters)) for is_newer, characters in groupby(text, _is_newer)]
    return "".join(run if is_newer else run.lower() for is_newer, run in runs)


def to_upper(text: str) -> str:
    """Return `text.upper()` with the tables of Unicode 14."""
    capitals = text.upper()
    if not has_newer_character(text + capitals):
        return capitals
    return "".join(letter if has_newer_character(letter + letter.upper()) else letter.upper() for letter in text)


def count_capitals(text: str) -> int:
    return sum(letter.isupper() and not _is_newer(letter) for letter in text)


def is_printable(text: str) -> bool:
    """Return whether a name has no control characters and the like. Newer characters count as printable."""
    return all(character.isprintable() or _is_newer(character) for character in text)


def has_newer_character(text: str) -> bool:
    """Return whether a text has a character that is newer than Unicode 14."""
    return not text.isascii() and any(map(_is_newer, set(text)))


@lru_cache(_CHARACTERS_CACHED)
def _is_newer(character: str) -> bool:
    return not character.isascii() and bisect_right(_load_bounds(), ord(character)) % 2 == 1


@cache
def _load_bounds() -> list[int]:
    from pynori.letters.unassigned import BOUNDS

    return [int(bound, 16) for bound in BOUNDS.split()]
