"""Decides whose scripts get a child process next, so that one owner's slow scripts keep no other owner waiting.

A thread needs a *turn* to use a script process. Each owner may have a few turns at a time, and half of all turns are
reserved for owners that have none. Within these rules, the thread that has waited longest goes first.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pynori.limits import SCRIPT_POLL_MS, SCRIPT_PROCESSES_MAX


class Shares:
    """Hands out turns, at most `count_max` to one owner. `check` raises when the calling thread must stop waiting."""

    def __init__(self, count_max: int, check: Callable[[], None]) -> None:
        self._count_max = count_max
        self._total_max = max(SCRIPT_PROCESSES_MAX, 2 * count_max)
        self._check = check
        self._changed = threading.Condition()
        self._running: list[str] = []  # the owner of each turn
        self._waiting: dict[int, str] = {}  # thread -> owner, the oldest first

    @contextmanager
    def turn(self, owner: str) -> Iterator[None]:
        """Wait for a turn, and keep it within the block. The event loop, which only compiles, never waits."""
        self._check()
        with self._changed:
            if asyncio._get_running_loop() is None:
                self._wait(owner)
            self._running.append(owner)
        try:
            yield
        finally:
            with self._changed:
                self._running.remove(owner)
                self._changed.notify_all()

    def _wait(self, owner: str) -> None:
        thread = threading.get_ident()
        self._waiting[thread] = owner
        try:
            while next((first for first, each in self._waiting.items() if self._has_room(each)), None) != thread:
                self._changed.wait(SCRIPT_POLL_MS / 1_000)
                self._check()
        finally:
            del self._waiting[thread]
            self._changed.notify_all()

    def _has_room(self, owner: str) -> bool:
        own = self._running.count(owner)
        return own < self._count_max and len(self._running) < (self._total_max // 2 if own else self._total_max)
