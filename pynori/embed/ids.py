"""Generates the ids of new documents in an embedded database, such as `products/1-A`.

Numbers are reserved in ranges. The end of each range is stored in the database before any of its numbers is used, in a
position that a server's HiLo generator reads too. So no number is given out twice, even after a deletion or a crash.
Closing the database gives back the unused rest of each range.

A *tag* is the prefix of the ids without its slash, in lower case.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

from pynori_core.documents import Batch, DocumentReader, DocumentStore, LoadedDocuments

from pynori import limits
from pynori.documents.numbers import (
    ID_PREFIX,
    POSITION_PREFIX,
    RESTORED_POSITION,
    are_free,
    free_run_from,
    last_taken,
    unique_id_tag,
)
from pynori.embed.folder_files import NODE_TAG
from pynori.errors import with_our_errors
from pynori.letters import to_lower


class NewIds:
    """The id ranges of one database. Any thread may take ids.

    `head`, `list_by_prefix`, `load` and `conflict_count` are there for `are_free` and `free_run_from`, which read
    documents through this object.
    """

    def __init__(self, store: DocumentStore, commit: Callable[[Batch], object]) -> None:
        self._store = store
        self._commit = commit
        # The end of each id.
        self.id_tag = unique_id_tag(NODE_TAG, store.database_id) if store.position(RESTORED_POSITION) else NODE_TAG
        self._reader = DocumentReader(store)
        self._lock = threading.Lock()
        self._ranges: dict[str, tuple[int, int]] = {}  # by lower-case tag: the last given and reserved numbers
        self.head = with_our_errors(self._reader.head)
        self.list_by_prefix = self._reader.list_by_prefix

    @property
    def conflict_count(self) -> int:
        return self._store.conflict_counts()[0]

    @with_our_errors
    def take(self, prefix: str, count: int, is_tagged: bool) -> list[str]:
        """Return `count` new ids with consecutive numbers, skipping ids under which users have stored documents by
        hand. Without `is_tagged`, an id ends with its number.
        """
        if not count:
            return []
        tag = to_lower(prefix[:-1])
        suffix = f"-{self.id_tag}" if is_tagged else ""
        with self._lock:
            last_used, last_reserved = self._ranges.get(tag) or (self._stored_number(tag), 0)
            first = last_used + 1
            ids = _ids_from(prefix, suffix, first, count)
            is_checked_at_once = count > 1 and is_tagged and are_free(self, ids)
            if not is_checked_at_once or last_taken(self, "", suffix, first, first + count - 1) is not None:
                first = free_run_from(self, prefix, suffix, first, count)
                ids = ids if first == last_used + 1 else _ids_from(prefix, suffix, first, count)
            last_used = first + count - 1
            if last_used > last_reserved:
                # The ranges grow with the numbers, so that a busy prefix seldom needs a write.
                last_reserved = last_used + min(max(last_used, limits.ID_RANGE_MIN), limits.ID_RANGE_MAX)
                self._note({tag: last_reserved})
            self._ranges[tag] = last_used, last_reserved
            if len(self._ranges) > limits.ID_PREFIXES_KEPT:
                del self._ranges[next(iter(self._ranges))]
        return ids

    @with_our_errors
    def last_used(self, tag: str) -> int:
        """Return the highest number of a tag that may have been given out."""
        tag = to_lower(tag)
        with self._lock:
            return self._ranges[tag][0] if tag in self._ranges else self._stored_number(tag)

    @with_our_errors
    def skip(self, tag: str, last: int) -> None:
        """Durably give up the numbers of a tag up to `last`, also those that are reserved already."""
        tag = to_lower(tag)
        with self._lock:
            last_used, _ = self._ranges.get(tag) or (self._stored_number(tag), 0)
            if last > last_used:
                self._ranges.pop(tag, None)
                self._note({tag: last})

    @with_our_errors
    def load(self, ids: Sequence[str], *, metadata_only: bool) -> LoadedDocuments:
        return self._reader.load(list(ids), [], metadata_only)

    def _stored_number(self, tag: str) -> int:
        """Return the highest number that is reserved for a tag, by an embedded database or by a server's HiLo
        document.
        """
        of_server = self._reader.get(ID_PREFIX + tag)
        number = None if of_server is None else of_server.body.get("Max")
        return max(self._store.position(POSITION_PREFIX + tag), number if isinstance(number, int) else 0)

    @with_our_errors
    def give_back(self) -> None:
        with self._lock:
            ranges, self._ranges = self._ranges, {}
            if ranges:
                self._note({tag: last_used for tag, (last_used, _) in ranges.items()})

    def _note(self, numbers: dict[str, int]) -> None:
        """Store the highest reserved number of each tag."""
        batch = Batch()
        for tag, number in numbers.items():
            batch.set_position(POSITION_PREFIX + tag, number)
        self._commit(batch)


def _ids_from(prefix: str, suffix: str, first: int, count: int) -> list[str]:
    return [f"{prefix}{number}{suffix}" for number in range(first, first + count)]
