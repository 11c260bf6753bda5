"""Decides when a query of a database gets a thread: it needs one of the database's QUERY_THREADS, and a turn."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from weakref import WeakValueDictionary

from pynori.limits import QUERY_THREADS
from pynori.runtime.turns import Turns


class QueryShares:
    """Belongs to the event loop. turns: of one database at the same time; None: half of the processors."""

    def __init__(self, turns: int | None = None) -> None:
        self.turns = Turns(turns)
        self.note = self.turns.note
        self._threads: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def take(self, owner: str) -> Callable[[], None]:
        """Wait for a thread of a database; returns what gives it back."""
        threads = self._threads.setdefault(owner, asyncio.Semaphore(QUERY_THREADS))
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
