"""Tries a lock in a way that Ctrl-C cannot leave held. `with` is as safe, but has no timeout."""

from __future__ import annotations

import threading
from collections.abc import Callable
from itertools import starmap


def call_if_acquired[T](lock: threading.Lock | threading.RLock, call: Callable[[], T], wait_s: float = 0) -> T | None:
    """Return the result of a call under a lock, or None if the lock is not free within `wait_s`."""
    outcome: list[bool] = []
    try:
        # A signal's handler can run between a call and the assignment of its result, but not within `extend`.
        outcome.extend(starmap(lock.acquire, [(True, wait_s)]))
        return call() if outcome[0] else None
    finally:
        if outcome == [True]:
            lock.release()
