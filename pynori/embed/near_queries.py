"""Prepared queries in the thread that asks, which saves the two switches to the event loop and back."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from pynori.queries.ready import ReadyQueries, Shape

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.indexes.indexes import Indexes
    from pynori.queries.ready_plan import ReadyPlan
    from pynori.runtime.clock import Clock
    from pynori.runtime.scheduling.loop_thread import OnLoop


class NearQueries(ReadyQueries):
    """Belongs to the thread that holds its lock. Only the choice of an index is made on the loop."""

    def __init__(self, database: Database, indexes: Indexes, clock: Clock, on_loop: OnLoop) -> None:
        super().__init__(database, indexes, clock)
        self._on_loop = on_loop
        self._lock = threading.Lock()

    def try_answer(self, body: bytes) -> bytes | None:
        """None: the loop has to answer. So it does for projections, whose scripts only it keeps short."""
        if body.lower().find(b"select") >= 0 or not self._lock.acquire(blocking=False):
            return None
        try:
            answer = self.answer(body)
        finally:
            self._lock.release()
        return None if answer is None else answer[0]

    def _choose_index(self, shape: Shape, plan: ReadyPlan) -> None:
        choose = super()._choose_index

        async def on_loop() -> None:
            choose(shape, plan)

        self._on_loop(on_loop)
