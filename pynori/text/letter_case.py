"""Python's rules of case as they are in version 3.11, for the names from which stored ids are derived.

Each later version has more pairs of letters. A program must find its documents again after a change of version, so the
capitals that the engine's table lacks have no case here.
"""

from __future__ import annotations

from itertools import groupby


def to_lower(name: str) -> str:
    if name.isascii():
        return name.lower()
    runs = [(is_new, "".join(letters)) for is_new, letters in groupby(name, _is_new_capital)]
    return "".join(run if is_new else run.lower() for is_new, run in runs)


def to_upper(letter: str) -> str:
    capitals = letter.upper()
    return letter if any(map(_is_new_capital, capitals)) else capitals


def count_capitals(name: str) -> int:
    return sum(letter.isupper() and not _is_new_capital(letter) for letter in name)


def _is_new_capital(letter: str) -> bool:
    if letter.isascii() or letter == "\u0130" or letter.lower() == letter:  # The engine keeps İ for another reason.
        return False
    from pynori.text.filters import lower  # It loads a part of the engine, which a client seldom needs.

    return lower(letter) == letter
