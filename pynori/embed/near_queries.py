"""Prepared queries in the thread that asks, which saves the two switches to the event loop and back."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from pynori.queries.ready import Body, ReadyQueries, Shape

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.indexes.indexes import Indexes
    from pynori.runtime.clock import Clock
    from pynori.runtime.scheduling.loop_thread import OnLoop

T = TypeVar("T")


class NearQueries(ReadyQueries):
    """Belongs to the thread that holds its lock. The loop, on which it is made, changes its shapes."""

    def __init__(self, database: Database, indexes: Indexes, clock: Clock, on_loop: OnLoop) -> None:
        super().__init__(database, indexes, clock)
        self._on_loop = on_loop
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()

    def try_answer(self, body: bytes) -> bytes | None:
        """None: the loop has to answer. So it does for projections, whose scripts only it keeps short."""
        if body.lower().find(b"select") >= 0 or self._lock.locked():
            return None
        with self._lock:
            answer = self.answer(body)
        return None if answer is None else answer[0]

    def remember(self, name: Hashable) -> None:
        self._run_on_loop(partial(super().remember, name))

    def renew(self, shape: Shape, asked: Body, metadata_only: bool) -> bool:
        return self._run_on_loop(partial(super().renew, shape, asked, metadata_only))

    def rest(self, shape: Shape) -> None:
        self._run_on_loop(partial(super().rest, shape))

    def _run_on_loop(self, call: Callable[[], T]) -> T:
        async def run() -> T:
            return call()

        return call() if asyncio._get_running_loop() is self._loop else self._on_loop(run)
