"""Lets the event loop call the blocking target of an ETL script, and notices a target that takes nothing."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

from pynori.errors import OperationCanceled
from pynori.etl.binding import Sighting
from pynori.etl.ownership import Owned
from pynori.etl.script import Entry, Failed
from pynori.etl.targets.base import Target
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import Clock

Result = TypeVar("Result")


class TargetConnection:
    """Calls a target from the event loop, and measures how long the target has been idle or stalled.

    Nothing can interrupt a database driver, so each call gets a thread that can be left behind.
    """

    def __init__(self, target: Target, clock: Clock, job: Job) -> None:
        self._target = target
        self._clock = clock
        self._job = job
        self._last_call: Future[Any] | None = None
        self._last_used_ms = -math.inf
        self._stalled_since_ms: float | None = None
        self.is_open = False

    def idle_ms(self) -> float:
        """Return the time since the target last finished a batch."""
        return self._clock.monotonic_ms() - self._last_used_ms

    def stalled_ms(self) -> float:
        """Return how long the target has been asked to take documents without taking one."""
        if self._stalled_since_ms is None:
            return 0
        return self._clock.monotonic_ms() - self._stalled_since_ms

    async def claims(self, entries: Sequence[Entry]) -> Owned:
        """Return what the task has to record before it writes the entries, as `Target.claims` does."""
        self.is_open = True
        if self._stalled_since_ms is None:
            self._stalled_since_ms = self._clock.monotonic_ms()
        return await self._call(partial(self._target.claims, entries))

    async def inspect(self) -> dict[str, Sighting]:
        """Return what the target shows, as `Target.inspect` does. Only a call that lasts counts as a stall."""
        self.is_open = True
        stalled_since_ms = self._stalled_since_ms
        if stalled_since_ms is None:
            self._stalled_since_ms = self._clock.monotonic_ms()
        try:
            return await self._call(self._target.inspect)
        finally:
            self._stalled_since_ms = stalled_since_ms

    async def load(self, entries: list[Entry], failures_max: int) -> list[Failed]:
        """Write the entries as `Target.load` does, and return those that the target has refused."""
        self.is_open = True
        if self._stalled_since_ms is None:
            self._stalled_since_ms = self._clock.monotonic_ms()
        refused = await self._call(partial(self._target.load, entries, failures_max))
        if self._target.postponed < len(entries):
            self._stalled_since_ms = None
        self._last_used_ms = self._clock.monotonic_ms()
        return refused

    async def disconnect(self) -> None:
        """Close the connection. The next `load` opens another."""
        if self.is_open:
            self.is_open = False
            await self._call(self._target.close)

    def abandon(self, reason: OperationCanceled) -> None:
        """Tell a call that is under way to stop, and close the target once it has returned."""
        self._job.cancel(reason)
        if self._last_call is not None:
            self._last_call.add_done_callback(lambda _: threads.start("etl", self._target.close))

    def _call(self, call: Callable[[], Result]) -> asyncio.Future[Result]:
        future = Future[Result]()
        self._last_call = future
        threads.start("etl", threads.run_once, future, [partial(self._job.step, call)])
        return asyncio.wrap_future(future)
