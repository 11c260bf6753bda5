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


class Poll:
    """Chooses the databases for the rounds of one periodic check."""

    def __init__(self, open_databases: Callable[[], list[OpenDatabase]], clock: Clock) -> None:
        self._open_databases = open_databases
        self._clock = clock
        self._rotation = Rotation(RESTING_VISITS_MAX)

    def take_due(self) -> list[OpenDatabase]:
        """Return the databases that are awake, and the resting ones whose turn it is."""
        databases = self._open_databases()
        recent_ms = self._clock.monotonic_ms() - REST_AFTER_MS
        in_turn = set(self._rotation.take(databases))
        return [
            opened
            for opened in databases
            if not opened.may_rest or opened.used_ms > recent_ms or opened.woken_ms > recent_ms or opened in in_turn
        ]
