"""Runs prepared queries of an embedded database directly in the calling thread.

A *prepared query* is one whose *shape*, its text without the literals, has been seen before, so that its plan can be
reused (`pynori/queries/prepared/`). Other queries are planned on the database's event loop. Staying in the caller's
thread saves the switch to that loop and back, which costs more than a small query.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from pynori_core.plans import PreparedResult

from pynori.errors import InvalidQuery
from pynori.queries.prepared.cache import PreparedQueries, QueryBody, Shape, ShapeKey
from pynori.rql.parser import parse

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.indexes.indexes import Indexes
    from pynori.runtime.scheduling.loop_thread import OnLoop
    from pynori.runtime.time.clock import Clock

T = TypeVar("T")


class DirectQueries(PreparedQueries):
    """Prepared queries for any thread, one at a time. It must be created on the event loop.

    The methods that change a shape use state that belongs to the loop, so they are forwarded to it.
    """

    def __init__(self, database: Database, indexes: Indexes, clock: Clock, on_loop: OnLoop) -> None:
        super().__init__(database, indexes, clock)
        self._on_loop = on_loop
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()

    def run_directly(self, body: bytes) -> bytes | None:
        """Return the response to a query's body, or None if the query has to go to the event loop."""
        if self._lock.locked():
            return None
        with self._lock:
            outcome = self.try_run(body)
        return outcome.body if isinstance(outcome, PreparedResult) else None

    def add_shape(self, key: ShapeKey) -> None:
        """Note a new shape, unless it may run a script: only the loop limits the time of one."""
        text = key[0]
        if not (isinstance(text, str) and _may_run_script(text)):
            self._run_on_loop(partial(super().add_shape, key))

    def refresh(self, shape: Shape, body: QueryBody, metadata_only: bool) -> bool:
        return self._run_on_loop(partial(super().refresh, shape, body, metadata_only))

    def back_off(self, shape: Shape) -> None:
        self._run_on_loop(partial(super().back_off, shape))

    def _run_on_loop(self, function: Callable[[], T]) -> T:
        """Call a function on the event loop, and wait for its result."""
        if asyncio._get_running_loop() is self._loop:
            return function()

        async def run() -> T:
            return function()

        return self._on_loop(run)


def _may_run_script(text: str) -> bool:
    try:
        query = parse(text)
    except InvalidQuery:
        return True
    return query.select is not None or bool(query.declarations)
