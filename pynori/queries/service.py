"""The general path of a query, which handles every request that no prepared query does (`prepared/`).

It has two stages. `plan_query` parses and plans the query and waits for its index; it runs on the event loop.
`PlannedQuery.begin` then opens snapshots and finds the matches; it reads, so it normally runs in a thread (threads.py).
The `Execution` that it returns writes the response piece by piece.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import fields, replace
from functools import partial
from operator import attrgetter, methodcaller
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pynori_core.plans import NotNative, result_etag

from pynori.documents.script_extensions import ANSWERS, Answers
from pynori.errors import IndexDoesNotExist, InvalidQuery
from pynori.js.scripts import Scripts
from pynori.queries.dependencies import is_volatile, reads_cluster_state, time_read_by
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex, open_index
from pynori.queries.match.indexed import IndexedQuery, is_intersection
from pynori.queries.match.view import IndexView
from pynori.queries.match.without_index import without_index
from pynori.queries.plan.planner import Access, Plan, plan, selects_by_terms, way
from pynori.queries.request import ProjectionBehavior, QueryRequest
from pynori.queries.results.by_terms import Finished, RawEntries, through_terms
from pynori.queries.results.execution import Execution, Facts, etag_number
from pynori.queries.results.filtering import Filter
from pynori.queries.results.names import omits_missing
from pynori.queries.results.projection import Fields, Projector, Sources, projected_parameters, projector_of
from pynori.queries.results.selection import CutFields
from pynori.queries.running import RunningQueries, RunningQuery
from pynori.queries.scripts import QueryScripts
from pynori.queries.timings import Timings, span, timings_of
from pynori.queries.values import Values
from pynori.rql.ast import Path, Query, included
from pynori.rql.parser import parse
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import Clock

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.indexes import Indexes
    from pynori.queries.match.found import Found
    from pynori.queries.plan.planner import Page
    from pynori.queries.results.highlights import Highlightings
    from pynori.queries.results.series import RunElsewhere

# These fields of a request are passed to `result_etag` directly. `etag_seed` covers the others, its options.
_IN_EACH_ETAG: Final = ("text", "parameters", "start", "page_size")
_IN_NO_ETAG: Final = ("time_series_names",)  # the URL has this option, and clients cache by URL
_options_of = attrgetter(
    *(field.name for field in fields(QueryRequest) if field.name not in _IN_EACH_ETAG + _IN_NO_ETAG)
)
INCLUDED_APART: Final = ("counters", "timeseries", "revisions", "cmpxchg")  # includes that follow all results
CUT_RESULTS_MIN: Final = 100  # the engine cuts the selected fields of a longer page
FROM_DOCUMENTS = (ProjectionBehavior.FROM_DOCUMENT, ProjectionBehavior.FROM_DOCUMENT_OR_THROW)


class Stages(NamedTuple):
    """The replaceable steps of a query: opening the documents, matching, and building results. A shard has its own."""

    open_documents: Callable[[Database], DocumentSnapshot] = methodcaller("snapshot")
    indexed: Callable[..., IndexedQuery] = IndexedQuery
    execution: Callable[..., Execution] = Execution
    answers: Answers = ANSWERS  # Serves reads of counters and other extensions.
    series_elsewhere: RunElsewhere | None = None


WHOLE_QUERY: Final = Stages()


class PlannedQuery:
    """A query that is parsed and planned, with its index and its result etag; nothing is open yet."""

    __slots__ = (
        "_began_ms",
        "_clock",
        "_database",
        "_index",
        "_indexes",
        "_loop",
        "_running",
        "_scripts",
        "_sorters",
        "_timings",
        "job",
        "plan",
        "request",
        "result_etag",
        "values",
    )

    def __init__(
        self,
        database: Database,
        indexes: Indexes,
        query_plan: Plan,
        request: QueryRequest,
        values: Values,
        index: OpenIndex | None,
        scripts: Scripts,
        clock: Clock,
        timings: Timings | None,
        raft_index_seen: int,
        sorters: Mapping[str, str],
        running: RunningQueries,
        began_ms: float,
    ) -> None:
        self._began_ms = began_ms
        self._database = database
        self._clock = clock
        self._timings = timings
        self._indexes = indexes
        self._loop = asyncio.get_running_loop()
        self._index = index
        self._scripts = scripts
        self._sorters = sorters
        self._running = running
        self.job = Job(database.id)
        self.plan = query_plan
        self.request = request
        self.values = values
        timestamp = time_read_by(query_plan.query, values.now)
        seed = etag_seed(database, index, _for_etag(request, query_plan.query), sorters, raft_index_seen, timestamp)
        self.result_etag = result_etag(
            seed,
            0 if index is None else index.txn_id,
            request.text,
            request.start,
            request.page_size,
            encode(request.parameters),
        )

    @property
    def is_volatile(self) -> bool:
        """Whether the result may change although no document does: with the time, or with compare-exchange values."""
        return is_volatile(self.plan.query)

    @property
    def finds_groups(self) -> bool:
        """Whether results come from a reduce, and stand for no documents."""
        return self._index is not None and self._index.is_reduced

    @property
    def map_counts(self) -> tuple[int, int]:
        """As `OpenIndex.map_counts`, and zeros without an index."""
        return (0, 0) if self._index is None else self._index.map_counts

    def begin(self, stages: Stages = WHOLE_QUERY) -> Execution:
        """Open the snapshots and find the matches. This blocks. The caller must close the execution."""
        # The index comes first, so that the snapshot of the documents has all that the index has seen.
        view = self._open_view()
        try:
            documents = stages.open_documents(self._database)
        except BaseException:
            if view is not None:
                view.snapshot.close()
            raise
        name = way(self.plan) if view is None else view.name
        running_query = self._running.begin(name, self.request, self._clock.now(), self._clock.monotonic_ms(), self.job)
        account = self.job.memory = self._database.query_memory.open()

        def close() -> None:
            if account is not None:
                account.close()
            running_query.job.close = None
            self._running.end(running_query)
            documents.close()
            if view is not None:
                view.snapshot.close()

        self.job.close = close
        try:
            self.job.brake_with(None if view is None else view.snapshot.stop_after)
            return self._execution(view, documents, running_query, close, stages)
        except BaseException:
            close()
            raise

    def _open_view(self) -> IndexView | None:
        """Open the index. If it was deleted or reset while the query waited for a thread, wait for it again."""
        while self._index is not None:
            try:
                view = self._index.view()
            except IndexDoesNotExist:
                if not self._index.is_deleted:
                    raise
            else:
                if self.request.wait_ms is None or view.is_stale == self._index.was_stale:
                    return view
                view.snapshot.close()
            if asyncio._get_running_loop() is self._loop:
                from pynori.queries.threads import TooLongForTheLoop

                raise TooLongForTheLoop
            reopening = open_index(self._indexes, self.plan, self.request.wait_ms)
            self._index = self.job.wait_for(asyncio.run_coroutine_threadsafe(reopening, self._loop))
        return None

    def _execution(
        self,
        view: IndexView | None,
        documents: DocumentSnapshot,
        running_query: RunningQuery,
        close: Callable[[], None],
        stages: Stages,
    ) -> Execution:
        """Find the matches, and choose the projector that turns them into results."""
        query = self.plan.query
        request = self.request
        scripts = self._scripts_over(documents, stages.answers)
        sources = self._sources(view, scripts)
        projector: Projector | None = None
        highlights: Highlightings | None = None
        match: Callable[[Page], Found] | None = None
        if view is None:
            match = partial(without_index, self.plan, documents)
            matches = match(self.plan.matched_page)
        else:
            is_of_documents = query.select is None or is_intersection(query)
            drops_duplicates = is_of_documents and not request.skip_duplicate_checking and request.debug != "entries"
            indexed = stages.indexed(
                self.plan,
                view,
                documents,
                self.values,
                scripts.find,
                once=drops_duplicates,
                keeps=sources.kept,
                sort=scripts.sort,
            )
            with span(self._timings, "Match"):
                if selects_by_terms(query):
                    matches, projector = self._through_terms(indexed)
                else:
                    match = indexed.found
                    matches = match(self.plan.matched_page)
            if request.debug == "entries":
                projector = RawEntries(view.snapshot)
            if included(indexed.plan.query, "highlight"):
                from pynori.queries.results.highlights import highlightings_of

                highlights = highlightings_of(query, self.values, view.analyzer, indexed.words.searched)
        facts = Facts(running_query.index_name, self._database.options.node_tag, self.result_etag)
        facts.is_stale = view is not None and view.is_stale
        if projector is None and request.reads_series:
            projector = self._series_projector(scripts, sources, facts, stages)
        filter = None if query.filter is None else Filter(query, self.values, scripts)
        return stages.execution(
            self.plan,
            matches,
            projector or self._select_projector(sources, matches.total),
            facts,
            documents,
            self.values,
            self._clock,
            metadata_only=request.metadata_only,
            streams=request.streams,
            close=close,
            highlights=highlights,
            timings=self._timings,
            running=running_query,
            included=scripts.included,
            filter=filter,
            unranked_score=unranked_score(query, self._index),
            began_ms=self._began_ms,
            match=match,
        )

    def _through_terms(self, indexed: IndexedQuery) -> tuple[Found, Finished]:
        """Return the facets or suggestions. A query over several shards has them already."""
        return through_terms(indexed)

    def _scripts_over(self, documents: DocumentSnapshot, answers: Answers) -> QueryScripts:
        database = self._database
        query = self.plan.query
        parameters = self.request.exact_parameters
        scripts = QueryScripts(
            query, parameters, documents, self._scripts, self._sorters, database.value_of, database.id
        )
        scripts.answers = answers
        return scripts

    def _sources(self, view: IndexView | None, scripts: QueryScripts) -> Sources:
        """Return what the projection reads its values from."""
        query = self.plan.query
        behavior = self.request.projection
        distinct = query.select is not None and query.select.distinct
        reads_stored = view is not None and not view.auto and behavior not in FROM_DOCUMENTS
        omits_absent = reads_stored and self._index is not None and omits_missing(query, self._index.stores)
        return Sources(self.values, scripts.runner, reads_stored, behavior, distinct, omits_absent, scripts.answers)

    def _select_projector(self, sources: Sources, match_count: int) -> Projector:
        """Return the projector for `select`. For a long page, it pays to describe plain fields to the engine."""
        query = self.plan.query
        projector = projector_of(query, sources)
        is_long = min(match_count, self.plan.page.take) > CUT_RESULTS_MIN
        is_lenient = sources.behavior in (ProjectionBehavior.DEFAULT, ProjectionBehavior.FROM_DOCUMENT)
        if not (isinstance(projector, Fields) and is_long and is_lenient) or sources.bare_metadata:
            return projector
        try:
            return CutFields(query, self._index, sources.kept, projector)
        except NotNative:
            return projector

    def _series_projector(
        self, scripts: QueryScripts, sources: Sources, facts: Facts, stages: Stages
    ) -> Projector | None:
        """Let scripts call the declared time series; returns the projector when `select` has some."""
        from pynori.queries.results.series import SeriesFields, SeriesFunctions, SeriesLayout  # slow to import

        configuration = self._database.series_configuration
        functions = SeriesFunctions(self.plan.query, self.values, configuration, stages.series_elsewhere)
        scripts.answers = {**scripts.answers, "seriesQuery": functions.for_script}
        if not functions.are_selected:
            return None
        layout = SeriesLayout(self.plan.query, functions, sources, self.request)
        fields = SeriesFields(layout, functions, self.request)
        if self.request.time_series_names:
            facts.more["TimeSeriesFields"] = fields.names
        return fields


def unranked_score(query: Query, index: OpenIndex | None) -> float | None:
    """Return the `@index-score` that RavenDB gives a result that nothing ranks, or None if it gives none."""
    if index is None:
        return None if query.select is None else 0
    return 1 if index.always_scores else None


def _for_etag(request: QueryRequest, query: Query) -> QueryRequest:
    """Drop the original digits of parameters that no result shows, since a prepared query does not have them."""
    if not request.written or request.exact_numbers:
        return request
    projected = projected_parameters(query)
    return replace(request, written={name: json for name, json in request.written.items() if name in projected})


def etag_seed(
    database: Database,
    index: OpenIndex | None,
    request: QueryRequest,
    sorters: Mapping[str, str],
    raft_index_seen: int = 0,
    timestamp: str = "",
) -> int:
    """Hash everything that a response depends on, except for the other arguments of `result_etag`."""
    index_etag = 0 if index is None else index.etag
    series = database.series_configuration if request.reads_series else None
    return etag_number(
        database.id, database.last_etag, index_etag, _options_of(request), raft_index_seen, sorters, timestamp, series
    )


def parsed(request: QueryRequest) -> Query:
    """Return the syntax tree of a query. Raise InvalidQuery if it is wrong, or has a clause that this route lacks."""
    query = parse(request.text)
    if query.update is not None and not request.patches:
        raise InvalidQuery(
            "update is allowed only in a patch by query, so nothing was changed. Use PATCH /databases/{db}/queries."
        )
    if request.streams and any(isinstance(item, Path) or item.name in INCLUDED_APART for item in query.includes):
        refusal = InvalidQuery(
            "Includes are not supported by this type of query: a stream has only results. "
            "Use load and select, or run the query without streaming."
        )
        refusal.wire_name = "System.NotSupportedException"  # as RavenDB has it; Pynori's clients go by the code
        raise refusal
    return query


async def plan_query(
    database: Database,
    indexes: Indexes,
    request: QueryRequest,
    scripts: Scripts,
    clock: Clock,
    compare_exchange: Callable[[str], dict[str, Any] | None],
    raft_index: int,
    running: RunningQueries,
    creates_index: bool = True,
) -> PlannedQuery:
    """Parse and plan a query, create the automatic index that it needs, and wait for the index.

    `compare_exchange` looks up a compare-exchange value by its key. `raft_index` is an index of the cluster's log
    since which those values have not changed. It goes into the etag of a query that reads them. Without
    `creates_index`, a missing automatic index raises IndexDoesNotExist whatever the request says.
    """
    began_ms = clock.monotonic_ms()
    values = Values(request.parameters, clock.now(), compare_exchange, request.written, request.exact_numbers)
    is_long = request.is_long
    query = await gil.run(is_long, lambda: parsed(request))
    timings = timings_of(query, clock)
    with span(timings, "Plan"):
        query_plan = await gil.run(is_long, lambda: plan(query, request, values))
    needed = query_plan.requirements
    if not (creates_index and request.creates_index) and needed is not None and indexes.covering(needed) is None:
        raise IndexDoesNotExist("the query needs a new automatic index, and 'DisableAutoIndexCreation' forbids that")
    index = None
    if query_plan.access in (Access.INDEX, Access.AUTO_INDEX):
        with span(timings, "Wait"):
            index = await open_index(indexes, query_plan, request.wait_ms)
    raft_index_seen = raft_index if reads_cluster_state(request.text) else 0
    sorters = indexes.sorters()
    return PlannedQuery(
        database,
        indexes,
        query_plan,
        request,
        values,
        index,
        scripts,
        clock,
        timings,
        raft_index_seen,
        sorters,
        running,
        began_ms,
    )
