"""Decides where a query runs: on the event loop if it is short, and otherwise in one of its database's threads.

`Pace` keeps a running mean of the duration of each query *text*, which includes the id of its database. The event loop
runs a text whose last runs were short on average. One very slow run sends the text back to the threads until its mean
is short again. A run that is only a little slow does not, since the machine may have been busy.

For a run in a thread, only CPU time counts. Otherwise waiting for the GIL would keep a text in the threads for as long
as it is in demand. But a text that has proved slow on the loop may be waiting for the disk or a process. It is
therefore *doubted*: for a number of runs, its whole duration counts in a thread too.

`QueryShares` limits how many threads the queries of one database use.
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


class Pace:
    """Tracks how long the recent runs of each query text took. It belongs to the event loop."""

    __slots__ = ("_doubts", "_means_ms", "_owner", "_runs")

    def __init__(self) -> None:
        self._owner = OwningThread("the durations of queries")
        self._means_ms: OrderedDict[str, float] = OrderedDict()  # the most recently run text is last
        self._runs: dict[str, int] = {}  # the number of runs so far, up to QUERY_SHORT_RUNS
        self._doubts: dict[str, int] = {}  # for how many more runs the whole duration counts

    def is_short(self, text: str) -> bool:
        """Return whether a query text should run on the event loop."""
        return self._runs.get(text, 0) >= QUERY_SHORT_RUNS and self._means_ms[text] <= QUERY_SHORT_MS

    def note(self, text: str, milliseconds: float, cpu_ms: float | None = None) -> None:
        """Record the duration of a run. `cpu_ms` is given only if it ran in a thread from the start."""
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
