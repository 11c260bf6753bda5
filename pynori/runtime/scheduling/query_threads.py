"""Limits how many threads the queries of one database use."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from weakref import WeakValueDictionary

from pynori.limits import QUERY_THREADS, QUERY_THREADS_MAX
from pynori.runtime.scheduling.turns import Turns
from pynori.runtime.system.resources import processors


class QueryShares:
    """Limits the query threads of each database. It belongs to the event loop.

    `turns` is the number of turns (see `turns.py`) that one database may have at once, by default half the processors.
    """

    def __init__(self, turns: int | None = None) -> None:
        self.turns = Turns(turns)
        self.note = self.turns.note
        self.size = min(max(QUERY_THREADS, processors()), QUERY_THREADS_MAX // 2)  # threads of one database
        self._threads: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def take(self, owner: str) -> Callable[[], None]:
        """Wait until a database may use another thread, and has a turn. Return a function that releases both."""
        threads = self._threads.setdefault(owner, asyncio.Semaphore(self.size))
        await threads.acquire()
        try:
            end_turn = await self.turns.take(owner)
        except asyncio.CancelledError:
            threads.release()
            raise

        def give_back() -> None:
            end_turn()
            threads.release()

        return give_back


def cpu_ms() -> float:
    """The CPU time of this thread so far."""
    return time.thread_time() * 1_000
