"""The pipelines of one database: a cache of query shapes, each bound to the index that serves it.

The base class `QueryRequests` is compiled, and does what every request needs. It finds the shape, checks that its
binding is current, and runs a pipeline whose results are native. It calls the methods here for the rare work:
planning a shape, and finding its index.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import msgspec
from pynori_core.base import EngineError
from pynori_core.plans import Binding, CacheEntry, NotNative, QueryRequests

from pynori.documents.wire import QueryBody
from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import (
    QUERY_BRIEF_MS,
    QUERY_BRIEF_MS_MAX,
    QUERY_LOOP_MS_MAX,
    QUERY_SHORT_TEXT_SIZE_MAX,
    QUERY_SHORT_TEXTS,
    QUERY_WORKER_MS_MAX,
)
from pynori.queries.completeness import describe_failed_replacement, describe_gap
from pynori.queries.dependencies import script_facts, time_read_by
from pynori.queries.facts import etag_number
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import IndexHost, moment_at_once, needs_stable_ties
from pynori.queries.match.native import DECLINED, require
from pynori.queries.match.open_index import OpenIndex
from pynori.queries.pipeline.shape import Shape, options_of, slow_ms
from pynori.queries.pipeline.stages import Pipeline
from pynori.queries.pipeline.written import timings_after
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import Access
from pynori.queries.plan.recurrence import Recurrence
from pynori.queries.request import QueryRequest, from_body
from pynori.queries.threads import WouldBlock
from pynori.queries.values import CompareExchange, Values
from pynori.rql.optional import evaluate_tests
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.runtime.time.clock import Clock, SystemClock, wire_time

if TYPE_CHECKING:
    from datetime import datetime

    from pynori_core.documents import DocumentSnapshot
    from pynori_core.plans import Finished, Written

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.indexes.moment import Moment
    from pynori.queries.running import RunningQueries
    from pynori.rql.ast import Query
    from pynori.runtime.scheduling.turns import Turns

T = TypeVar("T")

BINDING_VALID_MS: Final = (
    20  # for this long, responses of a shape state the same time, and count as one use of the index
)
CALLS_WHEN: Final = re.compile(r"\bwhen\b", re.IGNORECASE)
DECLINING_ERRORS: Final = (*DECLINED, EngineError)


class Flags(NamedTuple):
    """The options of a `QueryRequest` that come from its URL."""

    metadata_only: bool = False
    time_series_names: bool = False
    streams: bool = False
    debug: str = ""
    native_stages: bool = True


NO_FLAGS: Final = Flags()


class ClusterValues(NamedTuple):
    """How queries read the compare-exchange values of their database."""

    find: CompareExchange
    raft_index: Callable[[], int]  # returns an index of the cluster's log since which the values have not changed


NO_CLUSTER_VALUES: Final = ClusterValues(lambda key: None, lambda: 0)


class Pipelines(QueryRequests):
    """The pipelines of one database. It must be created on its event loop, and any thread may then use it."""

    decoding_errors = (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError)
    declining_errors = DECLINING_ERRORS
    blocking_errors = (ScriptWouldBlock, WouldBlock)

    def __init__(self, database: Database, indexes: Indexes, clock: Clock, running: RunningQueries) -> None:
        decode = msgspec.json.Decoder(QueryBody).decode
        now_ms = None if type(clock) is SystemClock else clock.monotonic_ms
        super().__init__(database.store, QUERY_SHORT_TEXT_SIZE_MAX, decode, encode, now_ms, indexes)
        self.brief_ms = QUERY_BRIEF_MS
        self.brief_ms_max = QUERY_BRIEF_MS_MAX
        self.loop_ms_max = QUERY_LOOP_MS_MAX
        self.worker_ms_max = QUERY_WORKER_MS_MAX
        self.turns: Turns | None = None  # in a server, the scheduler that shares threads fairly between databases
        self.cluster_values = NO_CLUSTER_VALUES
        self.database = database
        self.indexes = indexes
        self.clock = clock
        self.running = running
        recurrence = Recurrence(database.scan_counts)
        self.index_host = IndexHost(indexes, database, clock, self.block_on, SharedWeakSet(), recurrence)
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()  # guards changes of `cache`, and the pipelines and bindings of its shapes

    def block_on(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run some work on the event loop, and wait for it. Only a step of a job in another thread may call this."""

        async def run() -> T:
            return await work()

        return (jobs.current() or jobs.Job()).wait_for(asyncio.run_coroutine_threadsafe(run(), self._loop))

    def values_of(self, parameters: Mapping[str, Any]) -> Values:
        """Return the values of a request with these parameters, at the present time."""
        return Values(parameters, self.clock.now(), self.cluster_values.find)

    # ---- shapes

    def shape_of(self, request: QueryRequest, values: Values) -> Shape:
        """Return the shape of a request, with its literals left in. Raises InvalidQuery."""
        if len(request.text) > QUERY_SHORT_TEXT_SIZE_MAX:
            return Shape(request, values)
        key = (request.text, options_of(request))
        entry = self.cache.get(key) or self._add_entry(key, request, values)
        shape = entry if entry.find_variant is None else entry.find_variant(request.parameters)
        assert isinstance(shape, Shape)
        return shape

    def add_shape(self, key: Hashable, body: QueryBody, flags: Flags) -> CacheEntry:
        """Plan the shape of a body whose literals have become parameters. Raises one of `declining_errors`."""
        request = from_body(msgspec.to_builtins(body))
        if flags != NO_FLAGS:
            request = replace(request, **flags._asdict())
        # A script that reads all parameters would see the literals among them.
        require("$__" not in request.text or not script_facts(parsed(request)).reads_all_parameters)
        return self._add_entry(key, request, self.values_of(request.parameters))

    def _add_entry(self, key: Hashable, request: QueryRequest, values: Values) -> CacheEntry:
        if not (CALLS_WHEN.search(request.text) and (query := parsed(request)).when_tests):
            return self._keep(key, Shape(request, values))
        entry = CacheEntry(slow_ms())
        entry.find_variant = partial(self._find_variant, key, query, replace(request, parameters={}, written={}))
        return self._keep(key, entry)

    def _find_variant(
        self, key: Hashable, query: Query, request: QueryRequest, parameters: Mapping[str, Any]
    ) -> CacheEntry:
        """Return the shape of the clauses that `when()` keeps with these parameters."""
        variant_key = (key, evaluate_tests(query, parameters))
        if (variant := self.cache.get(variant_key)) is not None:
            return variant
        return self._keep(variant_key, Shape(replace(request, parameters=parameters), self.values_of(parameters)))

    def _keep(self, key: Hashable, entry: CacheEntry) -> CacheEntry:
        """Put an entry into the cache. A full cache drops its oldest."""
        with self._lock:
            if len(self.cache) >= QUERY_SHORT_TEXTS:
                del self.cache[next(iter(self.cache))]
            self.cache[key] = entry
        return entry

    # ---- pipelines

    def pipeline_of(self, shape: Shape, index: Index | None) -> Pipeline:
        """Return the pipeline of a shape for an index. The shape keeps the last one."""
        pipeline: Pipeline | None = shape.pipeline
        if pipeline is not None and (pipeline.index is None or pipeline.index.describes(index)):
            return pipeline
        pipeline = Pipeline(shape, None if index is None else OpenIndex(index), self.database)
        with self._lock:
            shape.pipeline = pipeline
        return pipeline

    def outside_etag(self, shape: Shape, now: datetime | None = None) -> int:
        """Hash what the response of a shape depends on that changes without a commit."""
        timestamp = time_read_by(shape.plan.query, now or self.clock.now()) if shape.reads_time else ""
        raft_index = self.cluster_values.raft_index() if shape.reads_cluster_state else 0
        series = self.database.series_configuration if shape.reads_series else None
        return etag_number(timestamp, raft_index, series, self.indexes.sorters() if shape.uses_sorters else None)

    def binding_of(self, shape: Shape, parameters: Mapping[str, Any]) -> Binding | None:
        """Return the current binding of a shape, as `bind` does."""
        binding = shape.binding
        if binding is None or binding.index_changes != self.indexes.changes:
            return self.bind(shape, parameters)
        return binding if self.clock.monotonic_ms() < binding.valid_until_ms else self.bind(shape, parameters)

    def bind(self, shape: Shape, parameters: Mapping[str, Any]) -> Binding | None:
        """Find the index that serves a shape now. Return None if the query has to create one, or to wait for it."""
        binding = Binding()
        binding.index_changes = self.indexes.changes  # first, so that a change during the search outdates the binding
        binding.valid_until_ms = self.clock.monotonic_ms() + BINDING_VALID_MS
        try:
            index = self._find_index(shape) if shape.has_index else None
            pipeline = self.pipeline_of(shape, index)
            if self._may_run_without_job(pipeline):
                binding.stages = pipeline.native_stages(self.values_of(parameters))
        except DECLINING_ERRORS:
            with self._lock:
                shape.binding = None
            return None
        binding.pipeline = pipeline
        if pipeline.members.stage_count or shape.is_timed:
            binding.add_members = partial(self._members_json, pipeline)
        if index is not None:
            binding.index = index
            binding.store = index.store
            binding.open_moment = partial(
                self._open_whole_moment if shape.options.requires_all else self.open_moment,
                index,
                shape.options.wait_ms is not None,
            )
        if shape.computed.adds_parameters:
            binding.parameters_for = partial(self._native_parameters, shape)
        if shape.reads_outside:
            binding.outside_etag = partial(self.outside_etag, shape)
        binding.etag_seed = pipeline.etag_seed
        binding.is_volatile = shape.is_volatile
        binding.requires_all = shape.options.requires_all
        binding.counts_results = pipeline.counts_results
        binding.response_fields = self._response_fields(pipeline)
        with self._lock:
            shape.binding = binding
        return binding

    def open_moment(self, index: Index, waits: bool) -> Moment | None:
        """Return the moment for `try_run`, or None if getting it would block."""
        return moment_at_once(index, waits)

    def _open_whole_moment(self, index: Index, waits: bool) -> Moment | None:
        """As `open_moment`, but also return None if the index lacks documents. Python then words the error."""
        moment = self.open_moment(index, waits)
        if moment is not None and describe_gap(index, moment):
            moment.close()
            return None
        return moment

    def _find_index(self, shape: Shape) -> Index:
        plan = shape.plan
        if plan.access is Access.INDEX:
            index: Index | None = self.indexes.find(plan.index_name)
        else:
            assert plan.requirements is not None
            index = self.indexes.covering(plan.requirements)
        # An index is listed a moment before it has its settings and its indexer.
        if index is None or index.indexer is None or (index.is_auto and not index.was_current):
            raise NotNative
        if shape.options.requires_all and describe_failed_replacement(index):
            raise NotNative
        index.check_usable()
        index.note_query()
        if needs_stable_ties(plan, shape.options):
            self.indexes.note_page(index)
        return index

    def _may_run_without_job(self, pipeline: Pipeline) -> bool:
        """Return whether the native stages of a pipeline, if it has any, need nothing that a job provides."""
        shape = pipeline.shape
        if shape.calls_model or (shape.is_timed and shape.options.wait_ms is not None):  # the engine times no wait
            return False
        may_need_much_memory = shape.selects_by_terms or shape.is_distinct or pipeline.members.stage_count > 0
        return not (may_need_much_memory and self.database.query_memory.size_bytes_max)  # only a job counts it

    def _members_json(
        self, pipeline: Pipeline, written: Written, documents: DocumentSnapshot, parameters: dict[str, Any]
    ) -> bytes:
        """Return the members that Python adds to native results, after a comma. Raise WouldBlock if that takes long."""
        members = pipeline.members
        timings = timings_after(written, self.clock, pipeline.shape.has_index) if pipeline.shape.is_timed else None
        found: dict[str, Any] = {}
        if members.stage_count:
            compute = partial(members.of, written, documents, self.values_of(parameters))
            found = jobs.Job().step(compute, self.loop_ms_max, WouldBlock)
            self.count_python_stages(members.stage_count)
        if timings is not None:
            found["Timings"] = timings.as_json()
        return b"," + encode(found)[1:-1] if found else b""

    def _native_parameters(
        self, shape: Shape, parameters: dict[str, Any], documents: DocumentSnapshot
    ) -> dict[str, Any]:
        return shape.computed.parameters_for(self.values_of(parameters), documents)

    def _response_fields(self, pipeline: Pipeline) -> bytes:
        now = wire_time(self.clock.now())
        fields = {
            "DurationInMs": 0,
            "IncludedPaths": [path.text for path in pipeline.includes.paths] or None,
            "IndexName": pipeline.index_name,
            "IndexTimestamp": now,
            "LastQueryTime": now,
            "NodeTag": self.database.options.node_tag,
        }
        return encode(fields)[1:-1] + b',"IsStale":'

    def report_finished(self, finished: Finished, trace_id: str) -> None:
        """Tell the log of slow queries of a query that the engine has finished, and that was never listed."""
        call = finished.call
        assert isinstance(call.entry, Shape) and call.binding is not None
        now_ms = self.clock.monotonic_ms()
        asked_ms = now_ms - finished.taken_ms
        started = self.clock.now() - timedelta(milliseconds=finished.taken_ms)
        request = call.entry.request_of(call, trace_id)
        query = self.running.begin(call.binding.pipeline.index_name, request, started, asked_ms + finished.waited_ms)
        query.asked_ms = asked_ms
        query.matched_ms = now_ms - finished.retrieved_ms
        query.results = finished.result_count
        self.running.end(query)

    def may_use_workers(self, shape: Shape) -> bool:
        """Return whether workers may run the shape now. They keep neither a memory limit nor a database's share."""
        if self.database.query_memory.size_bytes_max:
            return False
        are_threads_contended = self.turns is not None and self.turns.is_shared
        return not (shape.is_slow and are_threads_contended)
