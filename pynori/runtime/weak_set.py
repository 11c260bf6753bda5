"""A set of weak references that any thread may use, for example to close what is still open at the end.

Iterating over a `weakref.WeakSet` raises RuntimeError when another thread adds to it meanwhile.
"""

from __future__ import annotations

from typing import Generic, TypeVar
from weakref import WeakSet

from pynori.runtime.locking import Locked

Member = TypeVar("Member")


class SharedWeakSet(Locked, Generic[Member]):
    """A member leaves the set when nothing else refers to it."""

    def __init__(self) -> None:
        super().__init__()
        self._members: WeakSet[Member] = WeakSet()

    def __contains__(self, member: object) -> bool:
        with self._lock:
            return member in self._members

    def add(self, member: Member) -> None:
        with self._lock:
            self._members.add(member)

    def discard(self, member: Member) -> None:
        with self._lock:
            self._members.discard(member)

    def members(self) -> list[Member]:
        """Return the current members."""
        with self._lock:
            return list(self._members)
