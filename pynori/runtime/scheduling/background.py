"""Holds each database's priority among the others of its node, and limits the rate of its background I/O.

After each step, indexing, backups and scrubbing call `charge` with the bytes that they have read or written. The bytes
are a debt that is paid off at the configured rate, and the caller pauses until it is. So the limit holds on average,
although one step may exceed it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

HIGH, NORMAL, LOW = 1, 0, -1
PRIORITIES: Final = {"High": HIGH, "Normal": NORMAL, "Low": LOW}


class Background:
    """The priority and the I/O rate of one database. Any thread may use it. A `bytes_per_s` of 0 means no limit."""

    def __init__(self, now_ms: Callable[[], float] = lambda: 0.0) -> None:
        self.priority = NORMAL
        self.bytes_per_s = 0
        self._now_ms = now_ms
        self._lock = threading.Lock()
        self._owed_bytes = 0.0
        self._paid_ms = now_ms()

    def charge(self, size_bytes: int = 0) -> float:
        """Count bytes of I/O, and return for how many milliseconds the caller should pause to stay within the rate."""
        with self._lock:
            if not (rate := self.bytes_per_s / 1_000):
                self._owed_bytes = 0.0
                return 0.0
            now_ms = self._now_ms()
            self._owed_bytes = max(0.0, self._owed_bytes - (now_ms - self._paid_ms) * rate) + size_bytes
            self._paid_ms = now_ms
            return self._owed_bytes / rate


_UNLIMITED: Final = Background()
BY_DATABASE_ID: Final[dict[str, Background]] = {}  # of the databases that a server has open


def background_of(database_id: str) -> Background:
    """Return the `Background` of a database. One that no server has open gets normal priority and no limit."""
    return BY_DATABASE_ID.get(database_id, _UNLIMITED)
