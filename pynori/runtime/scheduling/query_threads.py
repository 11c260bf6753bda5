"""Decides where a query runs: on the event loop if it is short, else in one of its database's threads, with a turn.

The event loop runs a query text whose last runs were short on average. One very slow run sends the text back to the
threads until its mean is short again. A run that is only a little late does not, since the machine may have been busy.
A text includes the id of its database.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from weakref import WeakValueDictionary

from pynori.limits import (
    QUERY_SHORT_MS,
    QUERY_SHORT_RUNS,
    QUERY_SHORT_TEXT_SIZE_MAX,
    QUERY_SHORT_TEXTS,
    QUERY_THREADS,
    QUERY_THREADS_MAX,
)
from pynori.runtime.resources import processors
from pynori.runtime.scheduling.turns import Turns


class QueryShares:
    """Belongs to the event loop. turns: of one database at the same time; None: half of the processors."""

    def __init__(self, turns: int | None = None) -> None:
        self.turns = Turns(turns)
        self.note = self.turns.note
        self.size = min(max(QUERY_THREADS, processors()), QUERY_THREADS_MAX // 2)  # threads of one database
        self._threads: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def take(self, owner: str) -> Callable[[], None]:
        """Wait for a thread of a database; returns what gives it back."""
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


class Pace:
    """How long the answers to each text took. Belongs to the event loop."""

    __slots__ = ("_means_ms", "_runs")

    def __init__(self) -> None:
        self._means_ms: OrderedDict[str, float] = OrderedDict()  # those asked last at the end
        self._runs: dict[str, int] = {}  # answers so far, up to QUERY_SHORT_RUNS

    def is_short(self, text: str) -> bool:
        """Whether the event loop answers this text."""
        return self._runs.get(text, 0) >= QUERY_SHORT_RUNS and self._means_ms[text] <= QUERY_SHORT_MS

    def note(self, text: str, milliseconds: float) -> None:
        """Remember how long an answer took."""
        if len(text) > QUERY_SHORT_TEXT_SIZE_MAX:
            return
        runs = self._runs[text] = min(self._runs.get(text, 0) + 1, QUERY_SHORT_RUNS)
        mean = self._means_ms.pop(text, 0.0)
        self._means_ms[text] = mean + (milliseconds - mean) / runs
        if len(self._means_ms) > QUERY_SHORT_TEXTS:
            forgotten, _ = self._means_ms.popitem(last=False)
            del self._runs[forgotten]
