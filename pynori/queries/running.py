"""Tracks the queries that a database is running, so that clients can list and cancel them.

A query is listed while it waits for its index, and while it holds its snapshots. Any thread may use this module, except
that `waiting` and `kill` belong to the event loop.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
from contextlib import asynccontextmanager
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from pynori.errors import OperationCanceled
from pynori.letters import to_lower
from pynori.runtime.scheduling.jobs import Job

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from pynori.queries.request import QueryRequest
    from pynori.runtime.time.clock import Clock


class RunningQuery:
    """One query under way."""

    __slots__ = (
        "asked_ms", "began_ms", "id", "index_name", "is_streaming", "job", "matched_ms", "request", "results",
        "started", "wait",
    )  # fmt: skip

    def __init__(
        self, id: int, index_name: str, request: QueryRequest, started: datetime, began_ms: float, is_streaming: bool,
        job: Job | None = None,
    ) -> None:  # fmt: skip
        self.id = id
        self.index_name = index_name
        self.request = request
        self.started = started
        self.began_ms = began_ms
        self.asked_ms = began_ms  # When the request arrived, before the wait for its index.
        self.matched_ms = 0.0  # When matching finished, or 0 until then.
        self.results: int | None = None  # The number of results in its response, if known.
        self.is_streaming = is_streaming
        self.job = job or Job()
        self.wait: asyncio.Timeout | None = None  # Ends its wait for an index, if it is listed for that.

    def check(self) -> None:
        """Raise OperationCanceled if a client has cancelled the query, or whichever other error ends its job."""
        self.job.check()


_numbers = itertools.count(1)  # shared by all databases, so that no two shards of one have a query of the same id


def new_query_id() -> int:
    return next(_numbers)


class RunningQueries:
    """The running queries of one database."""

    def __init__(self) -> None:
        self.on_end: Callable[[RunningQuery], None] | None = None
        # Takes the time and the number of results of a query that was not listed, and says whether `on_end` wants it.
        self.is_notable: Callable[[float, int | None], bool] = lambda taken_ms, result_count: False
        self._lock = threading.RLock()  # guards _running; the finalizer of a stream may end its query
        self._running: dict[int, RunningQuery] = {}

    def begin(
        self,
        index_name: str,
        request: QueryRequest,
        started: datetime,
        began_ms: float,
        job: Job | None = None,
        id: int | None = None,
    ) -> RunningQuery:
        """List a query. It has an `id` already if it has waited for its index."""
        query = RunningQuery(id or new_query_id(), index_name, request, started, began_ms, request.streams, job)
        with self._lock:
            self._running[query.id] = query
        return query

    def end(self, query: RunningQuery) -> None:
        with self._lock:
            was_running = self._running.pop(query.id, None) is not None
        if was_running and self.on_end is not None:
            self.on_end(query)

    @asynccontextmanager
    async def waiting(
        self, id: int, request: QueryRequest, clock: Clock, asked_ms: float, index_name: str
    ) -> AsyncIterator[None]:
        """List a query while the block waits for its index. `kill` ends the block with OperationCanceled."""
        started = clock.now() - timedelta(milliseconds=clock.monotonic_ms() - asked_ms)
        query = self.begin(index_name, request, started, asked_ms, id=id)
        try:
            async with asyncio.timeout(None) as query.wait:
                yield
        finally:
            if query.wait is None:  # it was killed, so this is its end
                query.began_ms = clock.monotonic_ms()
                self.end(query)
            else:
                with self._lock:
                    self._running.pop(id, None)
            query.check()

    def all(self) -> list[RunningQuery]:
        """Return the running queries, the oldest first."""
        with self._lock:
            return list(self._running.values())

    def kill(self, index_name: str, id: int) -> bool:
        """End a query; returns whether it was running."""
        query = self._running.get(id)
        if query is None or to_lower(query.index_name) != to_lower(index_name):
            return False
        query.job.cancel(OperationCanceled(f"query {id} on '{query.index_name}' was cancelled on request"))
        if query.wait is not None:
            query.wait.reschedule(0)
            query.wait = None
        return True


def as_json(query: RunningQuery, now_ms: float, started: str) -> dict[str, Any]:
    """A running query in the shape that clients show."""
    return {
        "QueryId": query.id,
        "IndexName": query.index_name,
        "StartTime": started,
        "DurationInMs": round(now_ms - query.began_ms, 3),
        "IsStreaming": query.is_streaming,
        "QueryInfo": {
            "Query": query.request.text,
            "QueryParameters": dict(query.request.parameters),
            "Start": query.request.start,
            "PageSize": query.request.page_size,
        },
    }
