"""Orders the writes that were refused because their unique values become free only by other writes of the same job.

Imports, reverts and ETL write in many transactions, so a document may come before the one that *hands over* its value.
Such a job postpones each write that is refused as a duplicate, and gives them all to `Handovers` at its end.

A refusal names the document that owns the value. If that has a postponed write too, it goes first. Writes that wait for
each other go into one transaction. This is the path-based search for strongly connected components, on a graph whose
edges the writer reveals. No rule is ever suspended, and what is still refused is a real duplicate.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, Generic, TypeVar

from pynori_core.documents import key_of

T = TypeVar("T")
_AT_ONCE_MAX: Final = 8_192  # So many writes are first tried as one transaction, which is enough for valid input.


class Handovers(Generic[T]):
    """Yields groups of writes, which are given by the `key_of` their ids.

    The caller writes each group as one transaction. If that is refused, it calls `will_retry` before it takes the next.
    """

    def __init__(self, writes: Mapping[bytes, T]) -> None:
        self._writes = writes
        self._untried = set(writes)
        self._path: list[bytes] = []  # Each group on it waits for the next one.
        self._group_starts: list[int] = []  # positions in the path
        self._positions: dict[bytes, int] = {}  # of the keys on the path
        self._group_size = 0  # of the group that the caller has
        self._is_refused = False
        self._has_new_group = False  # The refusal has changed the last group of the path.

    def __iter__(self) -> Iterator[list[T]]:
        if 1 < len(self._writes) <= _AT_ONCE_MAX:
            yield self._offer(list(self._writes))
            if not self._is_refused:
                return
        for key in self._writes:
            if key in self._untried:
                self._push(key)
                yield from self._follow_path()

    def will_retry(self, owner_id: str) -> bool:
        """Note a refusal, and return False if it is final for the group, which then has a single write.

        `owner_id` is the document that has the value, or "" after another kind of error.
        """
        self._is_refused = True
        owner = key_of(owner_id) if owner_id and self._path else b""
        if owner in self._untried:
            self._push(owner)
            self._has_new_group = True
        while owner in self._positions and self._positions[owner] < self._group_starts[-1]:
            self._group_starts.pop()
            self._has_new_group = True
        return self._has_new_group or self._group_size > 1

    def _follow_path(self) -> Iterator[list[T]]:
        while self._path:
            keys = self._path[self._group_starts[-1] :]
            yield self._offer(keys)
            if self._has_new_group:
                continue
            del self._path[self._group_starts.pop() :]
            for key in keys:
                del self._positions[key]
            if self._is_refused and len(keys) > 1:
                yield from self._offer_singly(keys)

    def _offer_singly(self, keys: list[bytes]) -> Iterator[list[T]]:
        """Each write of a refused group needs the others, so all fail. Let each get an error of its own."""
        path = self._path
        self._path = []  # so that no refusal is followed
        for key in keys:
            yield self._offer([key])
        self._path = path

    def _push(self, key: bytes) -> None:
        self._untried.remove(key)
        self._positions[key] = len(self._path)
        self._group_starts.append(len(self._path))
        self._path.append(key)

    def _offer(self, keys: list[bytes]) -> list[T]:
        self._group_size = len(keys)
        self._is_refused = False
        self._has_new_group = False
        return [self._writes[key] for key in keys]
