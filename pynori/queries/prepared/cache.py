"""The prepared queries of one database: a cache of query shapes, each with its plan.

A *shape* is the text of a query without its literals. To *decline* a request is to send it to the general path.

The base class `PreparedRequests` is compiled, and does what every request needs: it finds the shape, checks that its
entry is current, and runs the query on the event loop or in a worker. It calls the methods here for the rare work:
adding a shape, planning it, and backing off from one that is declined. Slow shapes run in the thread pool, through
`run_in_pool`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
from collections import deque
from collections.abc import Hashable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from pynori_core.base import EngineError
from pynori_core.plans import CacheEntry, Call, NotNative, PreparedRequests, PreparedResult

from pynori.errors import InvalidQuery, OperationCanceled
from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import (
    QUERY_BRIEF_MS,
    QUERY_BRIEF_MS_MAX,
    QUERY_LOOP_MS_MAX,
    QUERY_SHORT_MS,
    QUERY_SHORT_TEXT_SIZE_MAX,
    QUERY_SHORT_TEXTS,
    QUERY_WORKER_MS_MAX,
)
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex
from pynori.queries.match.native import DECLINED, require
from pynori.queries.prepared.plan import PreparedPlan
from pynori.queries.request import QueryRequest, from_body
from pynori.queries.service import etag_seed
from pynori.rql.optional import evaluate_tests
from pynori.rql.parser import parse
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.system.resources import processors
from pynori.runtime.time.clock import Clock, SystemClock, wire_time

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori.documents.database import Database
    from pynori.documents.series.configuration import Configuration
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.running import RunningQueries
    from pynori.queries.threads import QueryThreads
    from pynori.queries.values import CompareExchange
    from pynori.rql.ast import Query
    from pynori.runtime.scheduling.turns import Turns

SLOW_MS: Final = 0.4  # a shape with more CPU time on average runs in threads, on all cores
ENTRY_VALID_MS: Final = 20  # for this long, responses of a shape state the same time, and count as one use of the index
BACKOFF_MAX: Final = 255  # the most requests between two tries of a shape that is declined every time

DECLINING_ERRORS: Final = (*DECLINED, EngineError)
DECODING_ERRORS: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError)

CALLS_WHEN: Final = re.compile(r"\bwhen\b", re.IGNORECASE)

# The text of a shape and the options of its requests, or else such a key and the outcomes of its `when()` tests.
ShapeKey = tuple[Hashable, Hashable]


class QueryBody(msgspec.Struct, rename="pascal", gc=False):
    """The body of `POST /queries`, with the types that clients send. Any other body takes the general path."""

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


class ClusterValues(NamedTuple):
    """How queries read the compare-exchange values of their database."""

    find: CompareExchange
    raft_index: Callable[[], int]  # returns an index of the cluster's log since which the values have not changed


class Shape(CacheEntry):
    """The cache entry for all requests that differ only in their values and their page."""

    __slots__ = ("fields_before_is_stale", "index", "index_name", "plan", "running_count", "waiters")

    index: Index | None  # None if the query reads documents directly
    index_name: str
    fields_before_is_stale: bytes  # `response_fields` up to the value of the last member, `IsStale`

    def __init__(self) -> None:
        self.plan: PreparedPlan | None = None
        self.valid_until_ms = -math.inf
        self.running_count = 0  # requests that were admitted to the thread pool
        self.waiters: deque[asyncio.Future[None]] = deque()  # requests that wait for admission

    def admit_waiters(self, thread_count: int) -> None:
        """Admit one waiting request for each free thread, or all of them if the shape is no longer slow.

        Once the event loop is busy with the shape again, requests that were admitted one by one would starve.
        """
        free_count = thread_count - self.running_count if self.is_slow else len(self.waiters)
        while free_count > 0 and self.waiters:
            waiter = self.waiters.popleft()
            if not waiter.cancelled():
                waiter.set_result(None)
                self.running_count += 1
                free_count -= 1


class PreparedQueries(PreparedRequests):
    """The prepared queries of one database. Only its event loop may call this object.

    `streams`, `time_series_names` and `debug` are as in `QueryRequest`, and hold for all requests to this object.
    """

    decoding_errors = DECODING_ERRORS
    declining_errors = DECLINING_ERRORS
    blocking_errors = (ScriptWouldBlock,)

    def __init__(
        self,
        database: Database,
        indexes: Indexes,
        clock: Clock,
        *,
        streams: bool = False,
        time_series_names: bool = False,
        debug: str = "",
    ) -> None:
        decode = msgspec.json.Decoder(QueryBody).decode
        now_ms = None if type(clock) is SystemClock else clock.monotonic_ms
        super().__init__(database.store, QUERY_SHORT_TEXT_SIZE_MAX, decode, encode, now_ms, indexes)
        self.brief_ms = QUERY_BRIEF_MS
        self.brief_ms_max = QUERY_BRIEF_MS_MAX
        self.slow_ms = SLOW_MS if processors() > 1 else QUERY_SHORT_MS
        self.loop_ms_max = QUERY_LOOP_MS_MAX
        self.worker_ms_max = QUERY_WORKER_MS_MAX
        self.turns: Turns | None = None  # in a server, the scheduler that shares threads fairly between databases
        self.cluster_values: ClusterValues | None = None  # without them, queries that read such values are declined
        self.fallback_count = 0  # attempts that were declined, for the metrics
        self._database = database
        self._indexes = indexes
        self._clock = clock
        self.streams = streams
        self._time_series_names = time_series_names
        self._debug = debug

    def add_shape(self, key: ShapeKey) -> None:
        """Note a new shape, which is planned if it comes again. A full cache drops its oldest shape."""
        self._database.owner.check()
        if len(self.cache) >= QUERY_SHORT_TEXTS:
            oldest_key = next(iter(self.cache))
            del self.cache[oldest_key]
        shape = Shape()
        text = key[0]
        if isinstance(text, str) and CALLS_WHEN.search(text):
            with contextlib.suppress(InvalidQuery):
                if (query := parse(text)).when_tests:
                    shape.find_variant = partial(self._find_variant, key, query)
        self.cache[key] = shape

    def _find_variant(self, key: ShapeKey, query: Query, parameters: dict[str, Any]) -> CacheEntry | None:
        """Return the entry for the clauses that `when()` keeps with these parameters, or None if it is new."""
        if any(name.startswith("$") for name in parameters):  # only the general path takes this spelling
            return None
        try:
            variant_key = (key, evaluate_tests(query, parameters))
        except InvalidQuery:
            return None
        variant = self.cache.get(variant_key)
        if variant is None:
            self.add_shape(variant_key)
        return variant

    def back_off(self, shape: Shape) -> None:
        """Note a declined attempt, and send the next requests of the shape to the general path: 1, 3, 7 and so on."""
        self.fallback_count += 1
        shape.backoff = min(shape.backoff * 2 + 1, BACKOFF_MAX)
        shape.skips_left = shape.backoff
        shape.valid_until_ms = -math.inf

    def declined_error(self) -> OperationCanceled:
        """Return the error by which the future of a worker's run sends its request to the general path."""
        return OperationCanceled("the query has to begin again")

    def may_use_workers(self, shape: Shape) -> bool:
        """Return whether workers may run the shape now. They keep neither a memory limit nor a database's share."""
        if self._database.query_memory.size_bytes_max:
            return False
        are_threads_contended = self.turns is not None and self.turns.is_shared
        return not (shape.is_slow and are_threads_contended)

    def refresh(self, shape: Shape, body: QueryBody, metadata_only: bool) -> bool:
        """Plan a shape if necessary, and bring its index, its staleness and its etag up to date.

        Return False if the request needs the general path: the shape cannot be prepared, or it must wait for its index.
        """
        database = self._database
        document_commits = self.document_commits  # read first, so that a commit meanwhile causes another refresh
        database.owner.check()
        try:
            if shape.plan is None:
                require(not body.exact_numbers)  # the engine's plans take numbers as doubles
                request = replace(
                    from_body(msgspec.to_builtins(body)),
                    metadata_only=metadata_only,
                    streams=self.streams,
                    time_series_names=self._time_series_names,
                    debug=self._debug,
                )
                shape.plan = PreparedPlan(request, self._clock, self._find_cluster_value)
            if self._clock.monotonic_ms() >= shape.valid_until_ms or shape.index_changes != self._indexes.changes:
                self._choose_index(shape, shape.plan)
            index = shape.index
            request = shape.plan.request
            progress = None if index is None else index.progress
            is_stale = index is not None and index.is_stale()
            if index is not None and _must_wait(request, index, is_stale):
                return False
            open_index = None if index is None else OpenIndex(index, is_stale)
            outside_state = self._read_outside_state(shape.plan)
            raft_index_seen, timestamp, _ = outside_state
            sorters = self._indexes.sorters()
            shape.etag_seed = etag_seed(database, open_index, request, sorters, raft_index_seen, timestamp)
        except DECLINING_ERRORS:
            self.back_off(shape)
            return False
        shape.response_fields = shape.fields_before_is_stale + (b"true" if is_stale else b"false")
        shape.document_commits = document_commits
        if shape.plan.reads_series or shape.plan.is_volatile:
            shape.read_outside_state = partial(self._read_outside_state, shape.plan)
            shape.outside_state = outside_state
        shape.stale_index = index if is_stale else None
        shape.stale_progress = progress
        return True

    def _read_outside_state(self, plan: PreparedPlan) -> tuple[int, str, Configuration]:
        """Return the parts of a shape's etag that change without a commit.

        They are the index of the cluster's log, the time, and the configuration of time series.
        """
        raft_index_seen = self._require_cluster_values().raft_index() if plan.reads_cluster_state else 0
        return raft_index_seen, plan.time_read(), self._database.series_configuration

    def _find_cluster_value(self, key: str) -> dict[str, Any] | None:
        return self._require_cluster_values().find(key)

    def _require_cluster_values(self) -> ClusterValues:
        if self.cluster_values is None:
            raise NotNative
        return self.cluster_values

    def _choose_index(self, shape: Shape, plan: PreparedPlan) -> None:
        """Find the index that serves the shape now, and set everything in the entry that depends on it."""
        database = self._database
        require(not (plan.may_need_much_memory and database.query_memory.size_bytes_max))
        index = plan.find_index(self._indexes)
        if index is not None:
            index.check_usable()
            index.note_query()
        shape.query = plan.query_for(database, None if index is None else OpenIndex(index, False))
        shape.index = index
        shape.index_name = plan.name_without_index if index is None else index.name
        now = wire_time(self._clock.now())
        fields = {
            "DurationInMs": 0,
            "IncludedPaths": plan.included_paths or None,
            "IndexName": shape.index_name,
            "IndexTimestamp": now,
            "LastQueryTime": now,
            "NodeTag": database.options.node_tag,
        }
        shape.fields_before_is_stale = encode(fields)[1:-1] + b',"IsStale":'
        shape.index_changes = self._indexes.changes
        shape.document_commits = 0  # the entry is not current until `refresh` has completed it
        shape.valid_until_ms = self._clock.monotonic_ms() + ENTRY_VALID_MS

    async def run_in_pool(
        self,
        threads: QueryThreads,
        running: RunningQueries,
        call: Call,
        body: bytes,
        metadata_only: bool,
        trace_id: str = "",
    ) -> PreparedResult | None:
        """Run the call that `call_for_thread` has made of `body`. Return None if it needs the general path."""
        shape = call.entry
        assert isinstance(shape, Shape)
        if self._database.query_memory.size_bytes_max:  # prepared queries do not count their memory
            return None
        # The shape may be refreshed while this request waits, but the call belongs to the present index.
        index = shape.index
        index_name = shape.index_name
        was_slow = shape.is_slow
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        shape.waiters.append(waiter)
        shape.admit_waiters(threads.shares.size)
        try:
            await waiter
            if was_slow and not shape.is_slow:
                outcome = self.try_run(body, metadata_only)
                if isinstance(outcome, PreparedResult):
                    return outcome
            result = await self._run_as_job(threads, running, call, index, index_name, trace_id)
            if result is None:
                self.back_off(shape)
            else:
                shape.backoff = 0
            return result
        finally:
            if not waiter.cancelled():  # it was admitted
                shape.running_count -= 1
            shape.admit_waiters(threads.shares.size)

    async def _run_as_job(
        self,
        threads: QueryThreads,
        running: RunningQueries,
        call: Call,
        index: Index | None,
        index_name: str,
        trace_id: str,
    ) -> PreparedResult | None:
        """Run a call in a thread, where it is listed, timed and can be cancelled like any other query."""
        job = Job(self._database.id)

        def run() -> PreparedResult | None:
            request = QueryRequest(call.text, call.parameters, trace_id=trace_id)
            running_query = running.begin(index_name, request, self._clock.now(), self._clock.monotonic_ms(), job)
            index_snapshot = None
            documents = None
            try:
                if index is not None:
                    index_snapshot = index.read()
                    job.brake_with(index_snapshot.stop_after)
                documents = self._database.snapshot()
                return self.run_in_thread(call, index_snapshot, documents)
            except DECLINING_ERRORS:
                job.check()  # a cancelled query must fail, not begin again on the general path
                return None
            finally:
                if documents is not None:
                    documents.close()
                if index_snapshot is not None:
                    index_snapshot.close()
                running.end(running_query)

        return await threads.run(run, job)


def _must_wait(request: QueryRequest, index: Index, is_stale: bool) -> bool:
    """Return whether the request has to wait for the index: it asks to, or an automatic index is still being built."""
    if is_stale and request.wait_ms is not None:
        return True
    return index.is_auto and not index.was_current
