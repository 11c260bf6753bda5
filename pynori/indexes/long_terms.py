"""Distinguishes the terms of long strings that have the same beginning.

A string of more than 512 bytes is indexed as its beginning plus a hash. When the engine lists terms, it returns only
the beginning, called the term's *text* here. Several terms can thus have the same text, and a lookup of that text finds
none of them.

The hash is visible in an entry's sort key, though. The ascending key shows the entry's first term, and the descending
key its last. A term that only occurs between those two (an *inner* term) shows in no key, and needs a slower search.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple, TypeGuard

from pynori_core.index import Matches, sort_keys

from pynori.errors import NotSupportedInSharding

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

CUT_SIZE_BYTES_MIN: Final = 509  # a string is cut at 512 bytes, or before the character that has the 513th
READ_STEP: Final = 1_024  # entries
_COMPLEMENT: Final = bytes(range(255, -1, -1))  # turns a descending sort key into an ascending one


class LongTerm(NamedTuple):
    """One of the terms that share a text, with the entries that have it."""

    # Identifies the term in every index, and sorts as the terms do. None if no entry's sort key shows the term.
    key: bytes | None
    entries: Matches


def may_be_cut(term: object) -> TypeGuard[str]:
    """Return whether a listed term is so long that it may be only the beginning of its string."""
    # A character has at most 4 bytes, so the first test avoids encoding short strings.
    return isinstance(term, str) and 4 * len(term) >= CUT_SIZE_BYTES_MIN and len(term.encode()) >= CUT_SIZE_BYTES_MIN


def terms_with_text(snapshot: IndexSnapshot, field: int, text: str, within: Matches | None = None) -> list[LongTerm]:
    """Return the distinct terms that have this text, in index order. `within` restricts the entries."""
    candidates = snapshot.prefix(field, text, within=within)
    first: list[int] = []  # the entries whose first term has the text
    last: list[int] = []
    has_inner = False
    for start in range(0, len(candidates), READ_STEP):
        entries = candidates[start : start + READ_STEP]
        for entry, terms in zip(entries, snapshot.values(entries, field), strict=True):
            if terms[0] == text:
                first.append(entry)
            if terms[-1] == text and len(terms) > 1:
                last.append(entry)
            has_inner |= text in terms[1:-1]
    by_key: dict[bytes, list[int]] = {}
    shared_size = len(text.encode())  # so many bytes are the same in all of these keys
    for ids, is_descending in ((first, False), (last, True)):
        for start in range(0, len(ids), READ_STEP):
            entries = Matches.of(ids[start : start + READ_STEP])
            for entry, key in zip(entries, sort_keys(snapshot, entries, (field, is_descending), True), strict=True):
                by_key.setdefault(key[shared_size:].translate(_COMPLEMENT if is_descending else None), []).append(entry)
    keys = sorted(by_key)
    if not has_inner:
        return [LongTerm(key, Matches.of(by_key[key])) for key in keys]
    buckets = _entries_of_each_term(snapshot, field, text, candidates)
    if len(buckets) == len(keys):
        return list(map(LongTerm, keys, buckets))
    return [LongTerm(None, bucket) for bucket in buckets]


def _entries_of_each_term(snapshot: IndexSnapshot, field: int, text: str, within: Matches) -> list[Matches]:
    """Return the entries of each term with a text. This is slow, since it walks these terms once for each of them."""

    def entries_at(position: int) -> tuple[Matches, int]:
        term_counter = count()
        entries = snapshot.terms_matching(
            field, lambda term: term == text and next(term_counter) == position, prefix=text, within=within
        )
        return entries, next(term_counter)

    first, term_count = entries_at(0)
    buckets = [first, *(entries_at(position)[0] for position in range(1, term_count))]
    return [bucket for bucket in buckets if len(bucket)]


def check_keys(text: str, keys: Sequence[bytes | None]) -> None:
    """Raise NotSupportedInSharding if the shards' terms with this text cannot be matched up by their keys."""
    if None in keys and len(keys) > 1:
        raise NotSupportedInSharding(
            "a sharded database cannot tell apart strings that have the same first 512 bytes, if they occur only in "
            f"arrays of three or more values. One begins with {text[:40]!r}. Index shorter values."
        )
