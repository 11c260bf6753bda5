"""A set of weak references that any thread may use, for example to close what is still open at the end.

Iterating over a `weakref.WeakSet` raises RuntimeError when another thread adds to it meanwhile.
"""

from __future__ import annotations

from weakref import ref

from pynori.runtime.threadsafe.locking import Locked


class SharedWeakSet[Member](Locked):
    """A member leaves the set when nothing else refers to it."""

    def __init__(self) -> None:
        super().__init__()
        # A reference removes itself when its member is freed. Unlike in a WeakSet, that runs no Python code.
        self._references: set[ref[Member]] = set()

    def __contains__(self, member: Member) -> bool:
        with self._lock:
            return ref(member) in self._references

    def __len__(self) -> int:
        with self._lock:
            return len(self._references)

    def add(self, member: Member) -> None:
        with self._lock:
            self._references.add(ref(member, self._references.discard))

    def discard(self, member: Member) -> None:
        with self._lock:
            self._references.discard(ref(member))

    def members(self) -> list[Member]:
        """Return the current members."""
        with self._lock:
            members = [reference() for reference in self._references.copy()]
        return [member for member in members if member is not None]
