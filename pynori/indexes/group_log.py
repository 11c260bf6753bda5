"""Remembers which groups the recent batches of a shard's map-reduce index have changed, so that merges can catch up.

The *position* of a commit is the number of groups that the index has reduced up to it. It is part of the stored
progress, so two snapshots of an open index that have the same position have the same groups. A logged batch leads from
one position to another. Changes are known only along an unbroken chain of them, so a missing batch is always noticed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from pynori.indexes.progress import IndexProgress
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexWriter

CHANGES_MAX: Final = 50_000  # Their ids take about 4 MB.


def position_of(commit: IndexSnapshot | IndexWriter) -> int:
    """Return the position of a snapshot, or that from which a writer has started."""
    return IndexProgress.read(commit).reduce_attempts


class GroupLog(Locked):
    """The log of one open index. It starts when a merge asks, and stops after CHANGES_MAX unread changes."""

    def __init__(self) -> None:
        super().__init__()
        self._batches: dict[int, list[str]] = {}  # the ids of the groups, by the position before the batch
        self._followed_until = -1  # a position

    @property
    def is_followed(self) -> bool:
        return self._followed_until >= 0

    def follow(self, since: int | None, position: int) -> set[str] | None:
        """Log the coming batches. Return the ids of the groups that changed between two positions, if known."""
        with self._lock:
            self._followed_until = max(self._followed_until, position + CHANGES_MAX)
            if since is None:
                return None
            group_ids: set[str] = set()
            while since < position and (batch := self._batches.get(since)):
                group_ids.update(batch)
                since += len(batch)
            return group_ids if since == position else None

    def record(self, start: int, group_ids: list[str]) -> None:
        """Log the groups of a batch. If it is not committed, the next batch takes its place."""
        end = start + len(group_ids)
        with self._lock:
            if end > self._followed_until:
                self._followed_until = -1
                self._batches.clear()
                return
            self._batches[start] = group_ids
            while self._batches and (oldest := next(iter(self._batches))) < end - CHANGES_MAX:
                del self._batches[oldest]
