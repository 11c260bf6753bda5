"""Numbers for new ids: the next ones under which no document lies, whoever has stored it.

Counters of ids know what they gave away, and nothing of documents that came otherwise: by an import, by replication or
from a client that numbers on its own. So whoever takes numbers from a counter asks here before he uses them. Ids lie in
the order of their text: one look tells that no id begins with `users/12`, and so answers for a thousand numbers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from pynori.errors import DocumentConflict

ID_PREFIX = "Raven/Hilo/"  # before a tag: the document with the highest number that was given away
POSITION_PREFIX = "hilo/"  # before a tag: the position with the same
NEAR_TRIES = 1_000  # so often the very next number is tried; behind a longer row of documents the steps double
LOADED_AT_ONCE_MAX = 128  # one load of so many ids is quicker than a search among ids that begin alike
NO_DOCUMENTS = b'{"Results":[]}'


class NumberedDocuments(Protocol):
    """What the search needs of a database."""

    @property
    def conflict_count(self) -> int: ...
    def head(self, id: str) -> Any: ...
    def load(self, ids: Sequence[str], *, metadata_only: bool) -> Any: ...
    def list_by_prefix(self, prefix: str, *, page_size: int, metadata_only: bool) -> bytes: ...


def id_prefix(collection: str) -> str:
    """The beginning of ids in a collection, as clients make them: people/ for People, OrderLines/ for OrderLines."""
    return (collection if sum(letter.isupper() for letter in collection) > 1 else collection.lower()) + "/"


def free_from(database: NumberedDocuments, prefix: str, suffix: str, first: int, count: int = 1) -> int:
    """The lowest number found, from `first` on, that begins `count` numbers without a document.

    A document's id is prefix, number and suffix. Up to NEAR_TRIES documents in a row, no free number is passed over.
    """
    window, tries = count, 0
    while (taken := last_taken(database, prefix, suffix, first, first + window - 1)) is not None:
        first = taken + 1
        tries += 1
        if tries > NEAR_TRIES:
            window *= 2
    return first


def last_taken(database: NumberedDocuments, prefix: str, suffix: str, low: int, high: int) -> int | None:
    """The highest number from `low` to `high` that a document has; None: they are all free."""
    in_blocks = not database.conflict_count  # a listing passes over ids in conflict
    if 1 < high - low + 1 <= LOADED_AT_ONCE_MAX:
        hundreds = range(low // 100, high // 100 + 1)
        if in_blocks and low >= 100 and not any(has_prefix(database, f"{prefix}{stem}") for stem in hundreds):
            return None
        if are_free(database, [f"{prefix}{number}{suffix}" for number in range(low, high + 1)]):
            return None
    while high >= low:
        size = 1  # of the numbers that end at `high` and begin alike
        while in_blocks and (high + 1) % (size * 10) == 0 and high + 1 - size * 10 >= max(low, 1):
            size *= 10
        while size > 1 and has_prefix(database, f"{prefix}{high // size}"):
            size //= 10
        if size == 1:  # the rest of this hundred is loaded at once, since each look may be a call to another shard
            rest = range(max(low, high - high % 100), high + 1)
            if (taken := _highest_taken(database, prefix, suffix, rest)) is not None:
                return taken
            size = len(rest)
        high -= size
    return None


def _highest_taken(database: NumberedDocuments, prefix: str, suffix: str, ascending: range) -> int | None:
    """Return the highest of a few numbers that a document has."""
    numbers = ascending[::-1]
    ids = [f"{prefix}{number}{suffix}" for number in numbers]
    if len(ids) > 1 and are_free(database, ids):
        return None
    return next((number for number, id in zip(numbers, ids, strict=True) if exists(database, id)), None)


def are_free(database: NumberedDocuments, ids: Sequence[str]) -> bool:
    """Return whether none of the ids has a document, or versions of one in conflict."""
    if exists(database, ids[0]):  # within a row of documents, this saves loading them
        return False
    try:
        return not database.load(ids, metadata_only=True).found
    except DocumentConflict:
        return False


def has_prefix(database: NumberedDocuments, prefix: str) -> bool:
    return database.list_by_prefix(prefix, page_size=1, metadata_only=True) != NO_DOCUMENTS


def exists(database: NumberedDocuments, id: str) -> bool:
    """Whether there is a document of that id, or versions of it in conflict."""
    try:
        return database.head(id) is not None
    except DocumentConflict:
        return True
