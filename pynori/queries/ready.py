"""Prepared queries: answers those that come again by plans that are made once for each shape (ready_plan.py).

The shape of a query is its text without its literals. The answer equals that of service.py. Whatever is unusual, large
or wrong gets no answer here, and takes that path. A shape that gets none again and again is tried less and less often.
Quick shapes run on the event loop, brief ones there or in workers, and slow ones in threads without the GIL.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.base import EngineError
from pynori_core.plans import Call, Known, ReadyRequests

from pynori.errors import OperationCanceled
from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import (
    QUERY_BRIEF_MS,
    QUERY_BRIEF_MS_MAX,
    QUERY_LOOP_MS_MAX,
    QUERY_READY_MS,
    QUERY_READY_REST_MAX,
    QUERY_READY_SLOW_MS,
    QUERY_SHORT_MS,
    QUERY_SHORT_TEXT_SIZE_MAX,
    QUERY_SHORT_TEXTS,
    QUERY_WORKER_MS_MAX,
)
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex
from pynori.queries.match.native import DECLINED, require
from pynori.queries.ready_plan import ReadyPlan
from pynori.queries.request import QueryRequest, from_body
from pynori.queries.service import etag_seed
from pynori.runtime.clock import Clock, SystemClock, wire_time
from pynori.runtime.resources import processors
from pynori.runtime.scheduling.jobs import Job

if TYPE_CHECKING:
    from collections.abc import Hashable

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.running import RunningQueries
    from pynori.queries.threads import QueryThreads
    from pynori.runtime.scheduling.turns import Turns

UNANSWERED: Final = (*DECLINED, EngineError)
UNREADABLE: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError)


class Body(msgspec.Struct, rename="pascal", gc=False):
    """What `request.from_body` reads, in the types that clients send."""

    query: str
    query_parameters: dict[str, Any] | None = None
    start: int | None = None
    page_size: int | None = None
    wait_for_non_stale_results: bool | None = None
    wait_for_non_stale_results_timeout: str | int | None = None
    disable_caching: bool | None = None
    skip_duplicate_checking: bool | None = None
    projection_behavior: str | None = None
    exact_numbers: bool | None = None


class Shape(Known):
    """A request that has come before, but for its values and its page."""

    __slots__ = ("in_threads", "index", "index_name", "plan", "stated", "waiting")

    index: Index | None
    index_name: str
    stated: bytes  # the facts but for IsStale

    def __init__(self) -> None:
        self.plan: ReadyPlan | None = None
        self.until_ms = -math.inf
        self.in_threads = 0
        self.waiting: deque[asyncio.Future[None]] = deque()  # for one of those to end

    def wake(self, threads: int) -> None:
        """Let in those for which a thread is free, or all once the shape is quick.

        If they went on one by one beside a loop that is busy with their shape again, they would starve.
        """
        free = threads - self.in_threads if self.is_slow else len(self.waiting)
        while free > 0 and self.waiting:
            if not (waiter := self.waiting.popleft()).cancelled():
                waiter.set_result(None)
                self.in_threads += 1
                free -= 1


class ReadyQueries(ReadyRequests):
    """Those of one database. Belongs to its event loop."""

    unreadable = UNREADABLE
    unanswered = UNANSWERED
    blocking = (ScriptWouldBlock,)

    def __init__(self, database: Database, indexes: Indexes, clock: Clock) -> None:
        decode = msgspec.json.Decoder(Body).decode
        now_ms = None if type(clock) is SystemClock else clock.monotonic_ms
        super().__init__(database.store, QUERY_SHORT_TEXT_SIZE_MAX, decode, encode, now_ms, indexes)
        self.turns: Turns | None = None  # of a server
        self.slow_ms = QUERY_READY_SLOW_MS if processors() > 1 else QUERY_SHORT_MS
        self.loop_ms_max = QUERY_LOOP_MS_MAX
        self.brief_ms, self.brief_ms_max, self.worker_ms_max = QUERY_BRIEF_MS, QUERY_BRIEF_MS_MAX, QUERY_WORKER_MS_MAX
        self._database = database
        self._indexes = indexes
        self._clock = clock

    def remember(self, name: Hashable) -> None:
        self._database.owner.check()
        if len(self.known) >= QUERY_SHORT_TEXTS:
            del self.known[next(iter(self.known))]
        self.known[name] = Shape()

    def rest(self, shape: Shape) -> None:
        """Its plan gave no answer."""
        shape.rest = shape.rested = min(shape.rested * 2 + 1, QUERY_READY_REST_MAX)
        shape.until_ms = -math.inf

    def declined(self) -> OperationCanceled:
        """What the future of a worker's run fails with where the general path has to answer."""
        return OperationCanceled("the query has to begin again")

    def may_share(self, shape: Shape) -> bool:
        """Whether workers may run it now. They neither count memory nor take turns with other databases."""
        if self._database.query_memory.size_bytes_max:
            return False
        return not (shape.is_slow and self.turns is not None and self.turns.is_shared)

    def renew(self, shape: Shape, asked: Body, metadata_only: bool) -> bool:
        """Do what the general path does before it reads. False: that path has to answer, or to wait for the index."""
        database, commits = self._database, self.commits
        database.owner.check()
        try:
            if shape.plan is None:
                require(not asked.exact_numbers)  # plans take numbers as doubles
                request = replace(from_body(msgspec.to_builtins(asked)), metadata_only=metadata_only)
                shape.plan = ReadyPlan(request, self._clock)
            if self._clock.monotonic_ms() >= shape.until_ms or shape.changes != self._indexes.changes:
                self._choose_index(shape, shape.plan)
            index, request = shape.index, shape.plan.request
            progress = None if index is None else index.progress
            is_stale = index is not None and index.is_stale()
            if index is not None and ((is_stale and request.wait_ms is not None) or _is_new(index)):
                return False
            opened = None if index is None else OpenIndex(index, is_stale)
            shape.seed = etag_seed(database, opened, request, self._indexes.sorters())
        except UNANSWERED:
            self.rest(shape)
            return False
        shape.facts = shape.stated + (b"true" if is_stale else b"false")
        shape.commits, shape.stale_index, shape.progress = commits, index if is_stale else None, progress
        return True

    def _choose_index(self, shape: Shape, plan: ReadyPlan) -> None:
        database = self._database
        require(not (plan.may_be_large and database.query_memory.size_bytes_max))
        index = plan.index_among(self._indexes)
        if index is not None:
            index.check_usable()
            index.note_query()
        shape.native = plan.native(database, None if index is None else OpenIndex(index, False))
        shape.index, shape.index_name = index, plan.way if index is None else index.name
        time = wire_time(self._clock.now())
        shape.stated = encode({
            "DurationInMs": 0, "IncludedPaths": plan.included_paths or None, "IndexName": shape.index_name,
            "IndexTimestamp": time, "LastQueryTime": time, "NodeTag": database.options.node_tag, "IsStale": 0,
        })[1:-2]  # fmt: skip
        shape.changes, shape.commits = self._indexes.changes, 0
        shape.until_ms = self._clock.monotonic_ms() + QUERY_READY_MS

    async def answer_in(
        self,
        threads: QueryThreads,
        running: RunningQueries,
        call: Call,
        body: bytes,
        metadata_only: bool,
        trace_id: str = "",
    ) -> tuple[bytes, int] | None:
        """As `answer`, for what `defer` has given for a body."""
        shape, waiter = call.known, asyncio.get_running_loop().create_future()
        assert isinstance(shape, Shape)
        if self._database.query_memory.size_bytes_max:  # plans do not count their memory
            return None
        index, name, was_slow = shape.index, shape.index_name, shape.is_slow
        shape.waiting.append(waiter)
        shape.wake(threads.shares.size)
        try:
            await waiter
            if was_slow and not shape.is_slow and (found := self.answer(body, metadata_only)) is not None:
                return found
            if (found := await self._run_in(threads, running, call, index, name, trace_id)) is None:
                self.rest(shape)
            else:
                shape.rested = 0
            return found
        finally:
            shape.in_threads -= not waiter.cancelled()
            shape.wake(threads.shares.size)

    async def _run_in(
        self, threads: QueryThreads, running: RunningQueries, call: Call, index: Index | None, name: str, trace_id: str
    ) -> tuple[bytes, int] | None:
        """It is listed, cancelled and timed as any query in a thread."""
        database, clock, job = self._database, self._clock, Job(self._database.id)

        def run() -> tuple[bytes, int] | None:
            listed = running.begin(
                name,
                QueryRequest(call.text, call.parameters, trace_id=trace_id),
                clock.now(),
                clock.monotonic_ms(),
                job,
            )
            snapshot = documents = None
            try:
                if index is not None:
                    snapshot = index.read()
                    job.brake_with(snapshot.stop_after)
                documents = database.snapshot()
                return self.run(call, snapshot, documents)
            except UNANSWERED:
                job.check()
                return None
            finally:
                for each in (documents, snapshot):
                    if each is not None:
                        each.close()
                running.end(listed)

        return await threads.run(run, job)


def _is_new(index: Index) -> bool:
    """Whether queries still wait for it to catch up for the first time."""
    return index.is_auto and not index.was_current
