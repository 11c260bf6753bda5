"""One request on its way through its pipeline.

A `PlannedQuery` has its shape and its values. `wait` finds its index on the event loop, and waits for that if it is
behind. `open` then takes the moment that the query reads, in the thread that will read it. Only a query that has had to
wait for its index holds a snapshot while it waits for its turn.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec
from pynori_core.plans import Call, result_etag

from pynori.queries.completeness import require_all
from pynori.queries.context import QueryContext
from pynori.queries.facts import Facts
from pynori.queries.json_text import encode
from pynori.queries.match.finds import prepare_indexes
from pynori.queries.match.index_source import IndexSource
from pynori.queries.match.open_index import OpenIndex
from pynori.queries.pipeline.shape import Shape
from pynori.queries.pipeline.stages import NO_OVERRIDES, Overrides, Pipeline, QueryResponse
from pynori.queries.plan.planner import Access, Plan, for_request
from pynori.queries.request import QueryRequest
from pynori.queries.results.execution import Execution
from pynori.queries.running import new_query_id
from pynori.queries.threads import again_after_discard
from pynori.queries.timings import Timings, span
from pynori.queries.values import Values
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.jobs import Job

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager

    from pynori_core.documents import DocumentSnapshot

    from pynori.indexes.moment import Moment
    from pynori.queries.pipeline.cache import Pipelines
    from pynori.queries.running import RunningQuery

# A thread helps only with the time in which a query needs no GIL. So only a part of its time counts towards its mean.
PYTHON_TIME_DIVISOR: Final = 5  # if Python makes its results, or adds to them
MATCHING_TIME_DIVISOR: Final = 2  # if Python only matches, or leads the engine through the results


class Sent(Protocol):
    """What a request has besides its shape. Both a `Call` and a `QueryRequest` have it."""

    @property
    def text(self) -> str: ...
    @property
    def parameters(self) -> Mapping[str, Any]: ...
    @property
    def written(self) -> Mapping[str, msgspec.Raw] | None: ...
    @property
    def start(self) -> int: ...
    @property
    def page_size(self) -> int: ...


class PlannedQuery:
    """A request with its shape. Its steps may use different threads, one at a time."""

    def __init__(self, pipelines: Pipelines, shape: Shape, sent: Sent, began_ms: float | None = None) -> None:
        """`began_ms` is when the request arrived, if it was planned since. Raises InvalidQuery."""
        clock = pipelines.clock
        options = shape.options
        self._pipelines = pipelines
        self._sent = sent
        self.shape = shape
        self.job = Job(pipelines.database.id)
        self.began_ms = clock.monotonic_ms()
        self.timings = Timings(clock) if shape.is_timed else None
        if self.timings is not None:
            self.timings.add_earlier("Plan", 0 if began_ms is None else self.began_ms - began_ms)
        if began_ms is not None:
            self.began_ms = began_ms
        find = pipelines.cluster_values.find
        self.values = Values(sent.parameters, clock.now(), find, sent.written or {}, options.exact_numbers)
        self.plan: Plan = for_request(shape.plan, sent, self.values)
        self.source = IndexSource(pipelines.index_host, self.plan, options, self.values) if shape.has_index else None
        self.trace_id = ""
        self.is_listed = True  # among the running queries, from the time that it is opened
        self.time_divisor = 1  # as the last response has shown
        self._pipeline: Pipeline | None = None
        self._running: RunningQuery | None = None
        self._id: int | None = None  # under which it was listed during a wait
        self._kept_documents: DocumentSnapshot | None = None  # between two runs of a query without an index
        self._opened_ms = 0.0
        self._matched_ms = 0.0
        self._result_count: int | None = None

    @classmethod
    def of_call(cls, pipelines: Pipelines, call: Call) -> PlannedQuery:
        """Return the query for a call that the engine has not finished. Raises InvalidQuery."""
        shape = call.entry
        assert isinstance(shape, Shape)
        query = cls(pipelines, shape, call)
        if query.source is not None and call.binding is not None:
            query.source.index = call.binding.index
        return query

    @property
    def request(self) -> QueryRequest:
        """The request as it was sent."""
        sent = self._sent
        if isinstance(sent, QueryRequest):
            return sent
        assert isinstance(sent, Call)
        return self.shape.request_of(sent, self.trace_id)

    @property
    def pipeline(self) -> Pipeline:
        """That of the context which was opened last."""
        assert self._pipeline is not None
        return self._pipeline

    @property
    def has_lifted_literals(self) -> bool:
        """Whether its shape has another text, so that an error may state wrong names and positions."""
        return self.shape.options.text != self._sent.text

    @property
    def scans(self) -> bool:
        """Whether a scan takes the place of its automatic index. `wait` decides that."""
        return self.source is not None and self.source.scans

    @property
    def stamp_of_shards(self) -> str | None:
        """The joint stamp of the shards whose results the query merges, or None if it reads only this database."""
        return None

    @property
    def needs_thread(self) -> bool:
        """Whether the event loop must not even try to run it."""
        if self.plan.report is not None or self.scans:
            return True
        sent = self._sent
        is_slow = sent.needs_thread if isinstance(sent, Call) else self.request.is_long
        kept = self._kept_documents if self.source is None else self.source.awaited  # a failed attempt would lose it
        return is_slow or kept is not None or self.shape.calls_model or self._pipelines.database.cold_reads.are_likely

    @property
    def may_begin_at_once(self) -> bool:
        """Whether the event loop may try to run it now, without listing it."""
        return self.is_ready and not (self.shape.is_slow or self.needs_thread)

    @property
    def finds_groups(self) -> bool:
        """Whether results come from a reduce or a report, and stand for no documents."""
        return self.plan.report is not None or (self.source is not None and self.source.found.stores_results)

    @property
    def map_counts(self) -> tuple[int, int]:
        """As `IndexSource.map_counts`, and zeros without an index."""
        return (0, 0) if self.source is None else self.source.map_counts

    @property
    def is_ready(self) -> bool:
        """Whether it has its index, and may be opened without `wait`."""
        return self.source is None or self.source.index is not None

    async def wait(self) -> None:
        """Find or create the index, and wait as `IndexSource.wait` does."""
        if self.source is not None:
            with span(self.timings, "Wait"):
                await self.source.wait(self._list_as_waiting)
            self.job.close = self.source.close

    # ---- running

    def open(self, overrides: Overrides = NO_OVERRIDES) -> QueryContext:
        """Open the snapshots, which the caller must close. On the event loop, raise WouldBlock instead of waiting."""
        database = self._pipelines.database
        if self.plan.access is Access.FIND and self._kept_documents is None:
            prepare_indexes(database, self.plan, self.shape.options, self.values)
        moment = self._open_moment()
        documents = (self._pop_kept_documents() or database.snapshot()) if moment is None else moment.documents
        try:
            if overrides.reads_other_shards:
                database.widen(documents)
            context = self._context(documents, moment, overrides)
        except BaseException:
            (moment or documents).close()
            self._end_listing()
            raise
        return self._begin_job(context, moment)

    def _begin_job(self, context: QueryContext, moment: Moment | None) -> QueryContext:
        """Give the job what it needs to limit and to cancel an open query. Close the context if that fails."""
        job = self.job
        job.memory = self._pipelines.database.query_memory.open()
        job.close = context.close
        try:
            if self.is_listed:
                self.list_as_running()
            job.brake_with(None if moment is None else moment.entries.stop_after)
        except BaseException:
            context.close()
            raise
        return context

    def _open_moment(self) -> Moment | None:
        if self.source is None:
            return None
        with self._scanning() if self.source.scans else span(self.timings, "Wait"):
            return self.source.open(self._list_as_waiting)

    @contextmanager
    def _scanning(self) -> Iterator[None]:
        """Time a scan, and list its query meanwhile, so that it can be cancelled."""
        self._pipeline = self._find_pipeline()
        self._opened_ms = self._pipelines.clock.monotonic_ms()
        try:
            self.list_as_running()
            with span(self.timings, "Scan"):
                yield
        except BaseException:
            self._end_listing()
            raise

    def _find_pipeline(self) -> Pipeline:
        """Return the pipeline for the index that was just opened."""
        if self.source is not None and self.source.scans:
            return Pipeline(self.shape, OpenIndex(self.source.found), self._pipelines.database)
        return self._pipelines.pipeline_of(self.shape, None if self.source is None else self.source.found)

    def _context(self, documents: DocumentSnapshot, moment: Moment | None, overrides: Overrides) -> QueryContext:
        pipelines = self._pipelines
        shape = self.shape
        pipeline = self._pipeline = self._find_pipeline()
        index = pipeline.index
        if shape.options.requires_all:
            require_all(self.plan, None if index is None else index.index, documents, moment)
        view = None
        if moment is not None and index is not None:
            view = index.view(moment.entries, moment.omitted_count, moment.is_stale)
        last_etag = documents.counts()[2] if moment is None else moment.last_etag
        etag = self._result_etag(pipeline, last_etag, moment)
        is_stale = moment is not None and moment.is_stale
        self._opened_ms = pipelines.clock.monotonic_ms()
        return QueryContext(
            self.plan,
            shape.options,
            self.values,
            documents,
            view,
            Facts(pipeline.index_name, pipelines.database.options.node_tag, etag, is_stale, last_etag),
            pipelines.database,
            pipelines.clock,
            self.job,
            self.began_ms,
            self.timings,
            pipelines.indexes.sorters() if shape.uses_sorters else {},
            shape.script_parameters,
            overrides.answers,
            self._end,
            moment,
        )

    def _result_etag(self, pipeline: Pipeline, last_etag: int, moment: Moment | None) -> int:
        """Return the etag that the engine gives the same response (`plans/requests.pyx`)."""
        sent = self._sent
        shape = self.shape
        seed = pipeline.etag_seed
        if shape.reads_outside:
            seed ^= self._pipelines.outside_etag(shape, self.values.now)
        parameters_json = sent.parameters_json if isinstance(sent, Call) else encode(sent.parameters)
        if sent.written:  # only digits that a result can show count
            names = None if shape.options.exact_numbers else shape.script_parameters
            shown = {name: json for name, json in sent.written.items() if names is None or name in names}
            parameters_json += encode(shown) if shown else b""
        is_stale, txn_id = (False, 0) if moment is None else (moment.is_stale, moment.entries.txn_id)
        return result_etag(seed, last_etag, is_stale, txn_id, sent.text, sent.start, sent.page_size, parameters_json)

    def list_as_running(self) -> None:
        """Show the open query among the running ones, where it can be cancelled, and let the slow-query log see it."""
        if self._running is None:
            name = self.pipeline.index_name
            started = self._pipelines.clock.now()
            running = self._pipelines.running
            self._running = running.begin(name, self.request, started, self._opened_ms, self.job, self._id)

    def _list_as_waiting(self, index_name: str) -> AbstractAsyncContextManager[None]:
        pipelines = self._pipelines
        self._id = self._id or new_query_id()
        return pipelines.running.waiting(self._id, self.request, pipelines.clock, self.began_ms, index_name)

    def _end(self, context: QueryContext) -> None:
        job = self.job
        if job.memory is not None:
            job.memory.close()
        job.close = None if self.source is None else self.source.close
        if self._kept_documents is not None:
            job.close = self._kept_documents.close
        self._pipelines.count_python_stages(context.python_stage_count)
        self._matched_ms = context.matched_ms
        self._result_count = context.result_count
        self._end_listing()

    def _end_listing(self) -> None:
        running = self._running
        self._running = None
        if running is not None:
            running.asked_ms = self.began_ms
            running.matched_ms = self._matched_ms
            running.results = self._result_count
            self._pipelines.running.end(running)

    def report_if_notable(self) -> None:
        """Tell the log of slow queries of a query that has ended without being listed, if it wants to know."""
        taken_ms = self._pipelines.clock.monotonic_ms() - self.began_ms
        if self._pipeline is not None and self._pipelines.running.is_notable(taken_ms, self._result_count):
            self.list_as_running()
            self._end_listing()

    def respond(self, context: QueryContext) -> QueryResponse:
        """Find the matches in an open context, and return what writes the response. It closes the context."""
        sent = self._sent
        given_up = (sent.is_unmatched, sent.is_unwritten) if isinstance(sent, Call) else (False, False)
        try:
            response = self.pipeline.respond(context, *given_up)
        except BaseException:
            context.close()
            raise
        self._note_time_divisor(context, response)
        return response

    def begin(self, overrides: Overrides = NO_OVERRIDES) -> Execution:
        """Open the snapshots and find the matches, for a caller that takes results one by one. It must close them."""
        return again_after_discard(lambda: self.execute(self.open(overrides), overrides))

    def rehearse(self) -> Execution:
        """As `begin`, but its moment stays open for the next run. Without one, the caller ends with `close`."""
        return again_after_discard(self._rehearse)

    def _rehearse(self) -> Execution:
        context = self.open()
        context.owns_snapshots = False
        if self.source is None:
            self._kept_documents = context.documents
        else:
            self.source.awaited = context.moment
        return self.execute(context, NO_OVERRIDES)

    def close(self) -> None:
        """Close the moment that the query has kept for a run which will not come."""
        if self.source is not None:
            self.source.close()
        elif (documents := self._pop_kept_documents()) is not None:
            documents.close()

    def _pop_kept_documents(self) -> DocumentSnapshot | None:
        documents = self._kept_documents
        self._kept_documents = None
        return documents

    def execute(self, context: QueryContext, overrides: Overrides) -> Execution:
        """As `begin`, in an open context."""
        try:
            execution = self.pipeline.execute(context, overrides)
        except BaseException:
            context.close()
            raise
        self._note_time_divisor(context, execution)
        return execution

    def _note_time_divisor(self, context: QueryContext, response: QueryResponse) -> None:
        if isinstance(response, Execution):
            self.time_divisor = MATCHING_TIME_DIVISOR if response.is_written_by_engine else PYTHON_TIME_DIVISOR
        elif self.pipeline.includes.has_members:
            self.time_divisor = PYTHON_TIME_DIVISOR
        else:
            self.time_divisor = MATCHING_TIME_DIVISOR if context.python_stage_count else 1


async def find_shape(pipelines: Pipelines, request: QueryRequest) -> Shape:
    """Return the shape of a request. A long one is planned in a thread. Raises InvalidQuery."""
    values = pipelines.values_of(request.parameters)
    return await gil.run(request.is_long, lambda: pipelines.shape_of(request, values))


async def plan_without_index(pipelines: Pipelines, request: QueryRequest) -> PlannedQuery:
    """Plan a query, which has yet to `wait` for its index."""
    began_ms = pipelines.clock.monotonic_ms()
    shape = await find_shape(pipelines, request)
    return await gil.run(request.is_long, lambda: PlannedQuery(pipelines, shape, request, began_ms))


async def plan_query(pipelines: Pipelines, request: QueryRequest) -> PlannedQuery:
    """Plan a query, create the automatic index that it needs, and wait for the index."""
    planned = await plan_without_index(pipelines, request)
    await planned.wait()
    return planned
