"""The live view of requests. They are recorded only while somebody polls for them, or the log level asks for them.

A poll starts or renews a `Watch`, of one database or of all. A watch expires unless it is polled again. Each poll
allows a limited number of further entries, so a watch costs a busy node no more than a quiet one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pynori import limits
from pynori.runtime.reporting import log
from pynori.runtime.threadsafe.ring import Ring
from pynori.runtime.time.clock import Clock

Entry = dict[str, Any]


@dataclass(slots=True)
class Watch:
    ring: Ring[Entry]
    until_ms: float
    room: int = limits.LIVE_REQUESTS_STEP  # entries until the next poll


class Traffic:
    """The watches of one node. Belongs to the event loop."""

    def __init__(self, clock: Clock) -> None:
        self.listeners: list[Callable[[], None]] = []  # called when `is_wanted` has changed
        self.is_wanted = False
        self.level = "info"  # of the log
        self._clock = clock
        self._watches: dict[str | None, Watch] = {}  # by the group id of a database; None: of all requests

    def poll(self, group_id: str | None, after: int | None) -> dict[str, Any]:
        """Renew a watch, and return its entries after the cursor `after`. `IsPartial` says that it ran out of room."""
        before = self._watches.get(group_id) or Watch(Ring(limits.LIVE_REQUESTS_KEPT), 0)
        self._watches[group_id] = Watch(before.ring, self._clock.monotonic_ms() + limits.LIVE_REQUESTS_MS)
        self.adjust()
        return {"IsPartial": not before.room, **before.ring.page(after)}

    def watches(self, group_id: str) -> list[Watch]:
        """Return the watches that should record a request for this database."""
        return [watch for key in (None, group_id) if (watch := self._watches.get(key)) and watch.room]

    def add(self, watch: Watch, entry: Entry) -> None:
        watch.ring.add(entry)
        watch.room -= 1
        if not watch.room:
            self.adjust()

    def adjust(self) -> None:
        """End the watches that nobody polls, and follow the log level."""
        now_ms = self._clock.monotonic_ms()
        self.level = log.level()
        self._watches = {key: watch for key, watch in self._watches.items() if watch.until_ms > now_ms}
        is_wanted = any(watch.room for watch in self._watches.values()) or self.level in ("trace", "debug")
        if is_wanted != self.is_wanted:
            self.is_wanted = is_wanted
            for listener in self.listeners:
                listener()
