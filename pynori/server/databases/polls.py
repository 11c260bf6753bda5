"""Spares the node's periodic checks the databases in which nothing happens.

An idle database is normally unloaded, but one with replicas must stay open. If it is strong and has only Members, its
failover depends on no check. Such a database *rests* once it has had no request, no commit and no change of its record
for REST_AFTER_MS. A check then visits it only in turn, until one of these events wakes it.
"""

from __future__ import annotations

from collections.abc import Callable

from pynori.runtime.scheduling.rotation import Rotation
from pynori.runtime.time.clock import Clock
from pynori.server.databases.open_database import OpenDatabase

REST_AFTER_MS = 10_000  # well after the watch of files has begun to probe the disk of the last write
RESTING_VISITS_MAX = 8  # in one round of a check


class Roster:
    """The open databases, and those of them that are awake. No call but `remove` looks at a resting one."""

    def __init__(self, clock: Clock) -> None:
        self.databases: list[OpenDatabase] = []
        self.on_remove: list[Callable[[OpenDatabase], object]] = []
        self._clock = clock
        self._awake: dict[OpenDatabase, None] = {}

    def add(self, opened: OpenDatabase) -> None:
        self.databases.append(opened)
        opened.on_wake = self.note_awake
        opened.wake()

    def remove(self, opened: OpenDatabase) -> None:
        self.databases.remove(opened)
        opened.on_wake = None
        self._awake.pop(opened, None)
        for listener in self.on_remove:
            listener(opened)

    def note_awake(self, opened: OpenDatabase) -> None:
        self._awake[opened] = None

    def list_awake(self) -> list[OpenDatabase]:
        """Return the databases that are awake, and let the others rest from now on."""
        recent_ms = self._clock.monotonic_ms() - REST_AFTER_MS
        awake = [
            opened
            for opened in self._awake
            if not opened.may_rest or opened.used_ms > recent_ms or opened.woken_ms > recent_ms
        ]
        if len(awake) < len(self._awake):
            self._awake = dict.fromkeys(awake)
        return awake


class Poll:
    """Chooses the databases for the rounds of one periodic check."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._rotation = Rotation(RESTING_VISITS_MAX)

    def take_due(self) -> list[OpenDatabase]:
        """Return the databases that are awake, and the resting ones whose turn it is."""
        return list(dict.fromkeys(self._roster.list_awake() + self._rotation.take(self._roster.databases)))
