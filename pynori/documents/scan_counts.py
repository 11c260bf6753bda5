"""Counts the scans of a database's queries and finds, to tell a question that is asked once from one that recurs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori import limits
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori.runtime.time.clock import Clock

COUNTS_KEPT: Final = 4_096


class ScanCount(NamedTuple):
    scan_count: int
    last_scan_s: int  # Unix time


class ScanCounts(Locked):
    """The numbers of recent scans, by a digest that is the same in every process. Any thread may use it."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock
        self._counts = LruCache[str, ScanCount](COUNTS_KEPT)

    def all(self) -> dict[str, ScanCount]:
        """Return the counts that have not expired."""
        return {key: count for key, count in self._counts.items() if self._is_recent(count)}

    def restore(self, counts: Mapping[str, ScanCount]) -> None:
        for key, count in counts.items():
            self._counts.put(key, count)

    def count(self, key: str) -> int:
        count = self._counts.get(key)
        return count.scan_count if count is not None and self._is_recent(count) else 0

    def add(self, key: str, count: int) -> None:
        with self._lock:
            self._counts.put(key, ScanCount(self.count(key) + count, int(self._clock.now().timestamp())))

    def _is_recent(self, count: ScanCount) -> bool:
        return count.last_scan_s > self._clock.now().timestamp() - limits.QUERY_SCANS_KEPT_MS / 1_000
