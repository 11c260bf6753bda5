"""Keeps real threads, real time and the number of processors out of the queries and scripts of a simulation.

A server measures them to decide where they run. Here the seed decides whether a query leaves the event loop, and its
thread is a simulated one of storage.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from unittest import mock

from pynori.js.scripts import Scripts
from pynori.queries.threads import QueryThreads, Result, TimedQuery, TooLongForTheLoop

LONG_SHARE = 0.2  # the probability that a query is too long for the event loop
NEVER_MS = 3_600_000  # a limit of real time that no run reaches
PROCESSORS = 2


class _Executor:
    """Hands work to the simulated threads of the running node."""

    def submit(self, work: Callable[[], None]) -> None:
        asyncio.get_running_loop().run_in_executor(None, work)

    def shutdown(self, wait: bool) -> None:
        """Nothing to do: the work ends with the node's process."""


class _QueryThreads(QueryThreads):
    workers = None  # The engine's threads do not run here.

    def __init__(self, time_ms: int) -> None:
        super().__init__(time_ms)
        self._executor = _Executor()

    def run_on_loop(self, query: TimedQuery, call: Callable[[], Result]) -> Result:
        if asyncio.get_running_loop().threads.storage.toss(LONG_SHARE):
            raise TooLongForTheLoop
        return super().run_on_loop(query, call)


@contextmanager
def simulated_queries() -> Iterator[None]:
    """As long as this lasts, the speed of the machine has no effect on a server's queries and scripts."""
    with (
        mock.patch("pynori.server.server.QueryThreads", _QueryThreads),
        mock.patch("pynori.server.server.Scripts", partial(Scripts, NEVER_MS)),
        mock.patch("pynori.queries.threads.QUERY_LOOP_MS_MAX", NEVER_MS),
        mock.patch("pynori.queries.pipeline.cache.QUERY_LOOP_MS_MAX", NEVER_MS),
        mock.patch("pynori.queries.pipeline.stages.QUERY_LOOP_MS_MAX", NEVER_MS),
        mock.patch("pynori.queries.sharding.native.QUERY_LOOP_MS_MAX", NEVER_MS),
        mock.patch("pynori.queries.pipeline.cache.slow_ms", lambda: NEVER_MS),
        mock.patch("pynori.queries.pipeline.shape.slow_ms", lambda: NEVER_MS),
        mock.patch("pynori.runtime.scheduling.query_threads.processors", lambda: PROCESSORS),
        mock.patch("pynori.runtime.scheduling.turns.processors", lambda: PROCESSORS),
        # A real page fault would hand reads to the threads of the engine.
        mock.patch("pynori.documents.cold_reads.COLD_WAITS_MS_MIN", NEVER_MS),
    ):
        yield
