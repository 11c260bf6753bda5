"""Keeps processors free for the other databases of a node while one database is busy.

A thread that wakes while all processors are busy waits for the kernel's next tick, several times in one request. So
while the node is *shared*, which means that several databases were used recently, a long query or a large write needs a
*turn*. A database has as many turns as half of the processors.

A turn ends after QUERY_TURN_MS at the latest. Work that takes longer then continues, next to the work that gets the
turn. A database of high priority needs no turns, and one of low priority has one at a time.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

from pynori.limits import QUERY_NEIGHBOUR_MS, QUERY_TURN_MS
from pynori.runtime.scheduling.background import HIGH, LOW, background_of
from pynori.runtime.system.resources import processors


class Turns:
    """Hands out turns, `count` to each database, by default half the processors. It belongs to the event loop."""

    def __init__(self, count: int | None = None) -> None:
        self.on_shared: Callable[[int], None] = lambda time_ms: None  # hears for how long the node counts as shared
        self._count = count or max(1, processors() // 2)
        self._free: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._last_owner: str | None = None
        self._shared_until_s = -math.inf

    @property
    def is_shared(self) -> bool:
        return asyncio.get_running_loop().time() < self._shared_until_s

    def note(self, owner: str) -> None:
        """Record that a database is in use. If the last one was another, the node counts as shared for a while."""
        if owner != self._last_owner:
            if self._last_owner is not None:
                self._shared_until_s = asyncio.get_running_loop().time() + QUERY_NEIGHBOUR_MS / 1_000
                self.on_shared(QUERY_NEIGHBOUR_MS)
            self._last_owner = owner

    async def take(self, owner: str) -> Callable[[], None]:
        """Wait for a turn of a database, and return the function that ends it."""
        self.note(owner)
        if not self.is_shared or (priority := background_of(owner).priority) == HIGH:
            return lambda: None
        semaphore = self._free.setdefault(owner, asyncio.Semaphore(1 if priority == LOW else self._count))
        await semaphore.acquire()
        has_ended = False

        def end() -> None:
            nonlocal has_ended
            if not has_ended:
                has_ended = True
                timer.cancel()
                semaphore.release()

        timer = asyncio.get_running_loop().call_later(QUERY_TURN_MS / 1_000, end)
        return end

    @asynccontextmanager
    async def turn(self, owner: str) -> AsyncIterator[Callable[[], None]]:
        """Hold a turn of a database for the duration of an `async with` block, whose value ends it earlier."""
        end = await self.take(owner)
        try:
            yield end
        finally:
            end()
