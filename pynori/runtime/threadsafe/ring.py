"""A ring buffer of the latest entries of a series, such as log lines, for readers that poll.

Any thread may add and read.
"""

from __future__ import annotations

import threading
from collections import deque
from itertools import islice
from typing import Any


class Ring[Entry]:
    """Keeps the last `count_max` entries. A reader's *cursor* is the number that had been added at its last read."""

    __slots__ = ("_added", "_entries", "_lock")

    def __init__(self, count_max: int) -> None:
        self._entries = deque[Entry](maxlen=count_max)
        self._added = 0
        self._lock = threading.RLock()  # a finalizer may add while its thread holds the lock

    def add(self, entry: Entry) -> None:
        with self._lock:
            self._entries.append(entry)
            self._added += 1

    def page(self, after: int | None) -> dict[str, Any]:
        """Return the `Entries` after a cursor, the next `Cursor`, and how many were `Missed` because they were dropped.

        If `after` is None, all entries that are kept are returned.
        """
        with self._lock:
            kept, added = self._entries.copy(), self._added
        # A cursor beyond the end is one of an earlier process.
        wanted = len(kept) if after is None or after > added else added - after
        entries = list(islice(kept, max(0, len(kept) - wanted), None))
        return {"Cursor": added, "Missed": wanted - len(entries), "Entries": entries}
