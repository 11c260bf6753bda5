"""Finds numbers for new ids, such as users/123, that no existing document has.

An id generator knows only the numbers that it has handed out. It knows nothing of documents that came by import, by
replication or from a client that numbers them itself. So generators use this module to skip the ids that are taken.

Ids are stored in alphabetical order, which makes the search cheap. If one prefix lookup finds no id that begins with
`users/12`, then a whole block such as 12000 to 12999 is free. So it is if the few ids with that prefix all have another
length, as `users/1234` has.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from functools import lru_cache
from string import ascii_uppercase
from typing import Any, Protocol

from pynori.errors import DocumentConflict
from pynori.letters import count_capitals, to_lower

ID_PREFIX = "Raven/Hilo/"  # Followed by a tag, the id of the document with the highest number handed out.
POSITION_PREFIX = "hilo/"  # Followed by a tag, the name of the position that stores the same number.
# This position is 1 in a restored database. Its original may have given out any number since the backup.
RESTORED_POSITION = "restored"
NEAR_TRIES = 1_000  # After this many taken numbers, the search doubles its window at each step.
LOADED_AT_ONCE_MAX = 128  # Up to this many ids, loading them all is faster than a search by prefixes.
MEASURED_BLOCK_SIZE_MIN = 100  # A smaller block is loaded, whatever the lengths of the ids with its prefix.
MEASURED_IDS_MAX = 20_000  # Comparing their lengths takes about a millisecond.
NO_DOCUMENTS = b'{"Results":[]}'
_PREFIXES_CACHED = 256


class NumberedDocuments(Protocol):
    """What the search needs of a database."""

    @property
    def conflict_count(self) -> int: ...
    def head(self, id: str) -> Any: ...
    def load(self, ids: Sequence[str], *, metadata_only: bool) -> Any: ...
    def list_by_prefix(
        self, prefix: str, *, matches: str, start: int, page_size: int, metadata_only: bool
    ) -> bytes: ...


class DividedDocuments(ABC):
    """Documents in several places, each of which can search its own."""

    @abstractmethod
    def last_taken_in_each(self, prefix: str, suffix: str, low: int, high: int) -> list[int | None] | None:
        """Return the result of `last_taken` in each place, or None if they cannot be asked for that now."""


@lru_cache(_PREFIXES_CACHED)
def id_prefix(collection: str) -> str:
    """The beginning of ids in a collection, as clients make them: people/ for People, OrderLines/ for OrderLines."""
    return (collection if count_capitals(collection) > 1 else to_lower(collection)) + "/"


def unique_id_tag(node_tag: str, random_id: bytes) -> str:
    """Return the end of the ids of an instance that cannot know which numbers were used with its node's tag."""
    return node_tag[0] + "".join(ascii_uppercase[byte % 26] for byte in random_id[:3])


def free_from(database: NumberedDocuments, prefix: str, suffix: str, first: int, count: int = 1) -> int:
    """Return a number, from `first` on, that starts a run of `count` numbers without a document.

    An id is the prefix, the number and the suffix. The result is the lowest such number, unless the search meets more
    than NEAR_TRIES taken ones. It then takes larger steps, and may skip free numbers.
    """
    window, tries = count, 0
    while (taken := last_taken(database, prefix, suffix, first, first + window - 1)) is not None:
        first = taken + 1
        tries += 1
        if tries > NEAR_TRIES:
            window *= 2
    return first


def free_run_from(database: NumberedDocuments, prefix: str, suffix: str, first: int, count: int) -> int:
    """As `free_from`. Also skip each number whose key is an id by itself, since that key would name both."""
    while True:
        first = free_from(database, prefix, suffix, first, count)
        bare_first = free_from(database, "", suffix, first, count)
        if bare_first == first:
            return first
        first = bare_first


def last_taken(database: NumberedDocuments, prefix: str, suffix: str, low: int, high: int) -> int | None:
    """Return the highest number from `low` to `high` that a document has, or None if all are free.

    The search goes down from `high`, and skips each block of 10, 100, ... numbers whose common prefix no id has.
    """
    if high - low + 1 > LOADED_AT_ONCE_MAX and isinstance(database, DividedDocuments):
        numbers = database.last_taken_in_each(prefix, suffix, low, high)
        if numbers is not None:
            return max((number for number in numbers if number is not None), default=None)
    in_blocks = not database.conflict_count  # A listing by prefix would miss ids in conflict.
    if 1 < high - low + 1 <= LOADED_AT_ONCE_MAX:
        hundreds = range(low // 100, high // 100 + 1)
        if in_blocks and low >= 100 and not any(has_prefix(database, f"{prefix}{stem}") for stem in hundreds):
            return None
        if are_free(database, [f"{prefix}{number}{suffix}" for number in range(low, high + 1)]):
            return None
    while high >= low:
        size = 1  # The size of the block that ends at `high`, whose numbers share a prefix.
        while in_blocks and (high + 1) % (size * 10) == 0 and high + 1 - size * 10 >= max(low, 1):
            size *= 10
        while size > 1 and _may_have_block(database, f"{prefix}{high // size}", size, suffix):
            size //= 10
        if size == 1:  # Load the rest of this hundred at once, since each lookup may be a call to another shard.
            rest = range(max(low, high - high % 100), high + 1)
            if (taken := _highest_taken(database, prefix, suffix, rest)) is not None:
                return taken
            size = len(rest)
        high -= size
    return None


def _may_have_block(database: NumberedDocuments, stem: str, size: int, suffix: str) -> bool:
    """Return whether a document may have one of the `size` ids that consist of `stem`, more digits and `suffix`."""
    if not has_prefix(database, stem):
        return False
    if size < MEASURED_BLOCK_SIZE_MIN or has_prefix(database, stem, start=min(size, MEASURED_IDS_MAX)):
        return True
    return has_prefix(database, stem, matches="?" * len(f"{size - 1}{suffix}"))


def _highest_taken(database: NumberedDocuments, prefix: str, suffix: str, ascending: range) -> int | None:
    """Return the highest of a few numbers that a document has."""
    numbers = ascending[::-1]
    ids = [f"{prefix}{number}{suffix}" for number in numbers]
    if len(ids) > 1 and are_free(database, ids):
        return None
    return next((number for number, id in zip(numbers, ids, strict=True) if exists(database, id)), None)


def are_free(database: NumberedDocuments, ids: Sequence[str]) -> bool:
    """Return whether none of the ids has a document, or versions of one in conflict."""
    if exists(database, ids[0]):  # Among consecutive documents, this check saves loading them all.
        return False
    try:
        return not database.load(ids, metadata_only=True).found
    except DocumentConflict:
        return False


def has_prefix(database: NumberedDocuments, prefix: str, matches: str = "", start: int = 0) -> bool:
    """Return whether more than `start` ids have a prefix, and a rest that fits the pattern `matches`, if given."""
    listing = database.list_by_prefix(prefix, matches=matches, start=start, page_size=1, metadata_only=True)
    return listing != NO_DOCUMENTS


def exists(database: NumberedDocuments, id: str) -> bool:
    """Whether there is a document of that id, or versions of it in conflict."""
    try:
        return database.head(id) is not None
    except DocumentConflict:
        return True
