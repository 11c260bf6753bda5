"""Decides where a query runs: on the event loop if it is short, else in one of its database's threads, with a turn.

The event loop runs a query text whose last runs were short on average. One very slow run sends the text back to the
threads until its mean is short again. A run that is only a little late does not, since the machine may have been busy.
A text includes the id of its database.

In a thread, CPU time counts, because waiting for the GIL would keep a text there for as long as it is in demand. A text
that has proved slow on the loop may wait for the disk or a process, so for a while its whole duration counts.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable
from weakref import WeakValueDictionary

from pynori.limits import (
    QUERY_DOUBTED_RUNS,
    QUERY_SHORT_MS,
    QUERY_SHORT_RUNS,
    QUERY_SHORT_TEXT_SIZE_MAX,
    QUERY_SHORT_TEXTS,
    QUERY_THREADS,
    QUERY_THREADS_MAX,
)
from pynori.runtime.scheduling.turns import Turns
from pynori.runtime.system.resources import processors
from pynori.runtime.threadsafe.locking import OwningThread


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

    __slots__ = ("_doubts", "_means_ms", "_owner", "_runs")

    def __init__(self) -> None:
        self._owner = OwningThread("the durations of queries")
        self._means_ms: OrderedDict[str, float] = OrderedDict()  # those asked last at the end
        self._runs: dict[str, int] = {}  # answers so far, up to QUERY_SHORT_RUNS
        self._doubts: dict[str, int] = {}  # answers whose CPU time does not count yet

    def is_short(self, text: str) -> bool:
        """Whether the event loop answers this text."""
        return self._runs.get(text, 0) >= QUERY_SHORT_RUNS and self._means_ms[text] <= QUERY_SHORT_MS

    def note(self, text: str, milliseconds: float, cpu_ms: float | None = None) -> None:
        """Remember how long an answer took. cpu_ms: of one that a thread has made from the start."""
        self._owner.check()
        if len(text) > QUERY_SHORT_TEXT_SIZE_MAX:
            return
        doubts = self._doubts.pop(text, 0)
        if cpu_ms is not None and not doubts:
            milliseconds = cpu_ms
        runs = self._runs[text] = min(self._runs.get(text, 0) + 1, QUERY_SHORT_RUNS)
        mean = self._means_ms.pop(text, 0.0)
        self._means_ms[text] = mean + (milliseconds - mean) / runs
        if self._means_ms[text] > QUERY_SHORT_MS and (cpu_ms is None or doubts > 1):
            self._doubts[text] = QUERY_DOUBTED_RUNS if cpu_ms is None else doubts - 1
        if len(self._means_ms) > QUERY_SHORT_TEXTS:
            forgotten, _ = self._means_ms.popitem(last=False)
            del self._runs[forgotten]
            self._doubts.pop(forgotten, None)


def cpu_ms() -> float:
    """The CPU time of this thread so far."""
    return time.thread_time() * 1_000
