"""Remembers the collections that a handle has opened for each class, to warn a session that uses another.

A session is not redirected: a program may open an archive by name, and fill the default collection through sessions.
"""

from __future__ import annotations

import threading

from pynori.api.names import folded
from pynori.runtime.reporting.callers import warn_caller


class Bindings:
    def __init__(self) -> None:
        self._names: dict[str, str] = {}  # By default name: that name once it is opened, or else the first other one.
        self._lock = threading.RLock()

    def renew_lock(self) -> None:
        """Replace the lock in the child of a fork, where the thread that held it may be gone."""
        self._lock = threading.RLock()

    def note(self, default: str | None, name: str) -> None:
        """Record that a class with this default collection was opened under a name."""
        if default is None:
            return
        with self._lock:
            if folded(name) == folded(default):
                self._names[default] = default
            else:
                self._names.setdefault(default, name)

    def warn_if_bound_elsewhere(self, default: str) -> None:
        if (name := self._names.get(default, default)) != default:
            warn_caller(
                f"the session uses the collection '{default}', but its class was opened as '{name}'. "
                "Pass the result of db.collection() in place of the class, or as collection= to put()."
            )
