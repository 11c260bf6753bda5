"""Bounds the cost of a periodic look at many quiet things, by taking a few of them at a time."""

from __future__ import annotations

from typing import TypeVar

Item = TypeVar("Item")


class Rotation:
    """Gives each item of a list its turn, as long as the list changes rarely."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._start = 0

    def take(self, items: list[Item]) -> list[Item]:
        """Return the next items, which are all of them unless there are more than `count_max`."""
        start = self._start if self._start < len(items) else 0
        self._start = start + self._count_max
        return items[start : self._start]
