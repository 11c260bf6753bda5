"""The live watch of requests. They are recorded only while somebody polls, or while the log level asks for them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori import limits
from pynori.runtime import log
from pynori.runtime.clock import Clock
from pynori.runtime.ring import Ring

Entry = dict[str, Any]


class Traffic:
    """Belongs to the event loop."""

    def __init__(self, clock: Clock) -> None:
        self.listeners: list[Callable[[], None]] = []  # called when `is_wanted` has changed
        self.is_wanted = False
        self.level = "info"  # of the log
        self._clock = clock
        # Entries, and until when they are recorded; by the group id of a database, or None for all requests.
        self._watches: dict[str | None, tuple[Ring[Entry], float]] = {}

    def poll(self, group_id: str | None, after: int | None) -> dict[str, Any]:
        """What has been recorded since a cursor. Recording goes on for LIVE_REQUESTS_MS."""
        ring = self._watches[group_id][0] if group_id in self._watches else Ring[Entry](limits.LIVE_REQUESTS_KEPT)
        self._watches[group_id] = ring, self._clock.monotonic_ms() + limits.LIVE_REQUESTS_MS
        self.adjust()
        return ring.page(after)

    def rings(self, group_id: str) -> list[Ring[Entry]]:
        """Those that record the requests of a database."""
        return [self._watches[key][0] for key in (None, group_id) if key in self._watches]

    def adjust(self) -> None:
        """End the watches that nobody polls, and follow the log level."""
        now_ms, self.level = self._clock.monotonic_ms(), log.level()
        self._watches = {key: watch for key, watch in self._watches.items() if watch[1] > now_ms}
        is_wanted = bool(self._watches) or self.level in ("trace", "debug")
        if is_wanted != self.is_wanted:
            self.is_wanted = is_wanted
            for listener in self.listeners:
                listener()
