"""`Pipeline`: the stages of one shape on one index, and how a request passes through them.

`respond` gives the native stages as much of the work as they take, and `execute` runs the Python forms of the rest.
Each of those again leaves its loops to the engine where it can, so one unusual clause makes only its own stage slow.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pynori_core.plans import NotNative, Written

from pynori.documents.script_extensions import ANSWERS, Answers
from pynori.limits import QUERY_LOOP_MS_MAX
from pynori.queries import memory
from pynori.queries.facts import etag_number
from pynori.queries.match.finds import run_find
from pynori.queries.match.index_plans import IndexPlans
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.native import DECLINED, is_intersection
from pynori.queries.match.without_index import without_index
from pynori.queries.pipeline.native import NativePlanner
from pynori.queries.pipeline.projection import Projection
from pynori.queries.pipeline.shape import Shape, etag_options_of
from pynori.queries.pipeline.written import Members, WrittenResponse
from pynori.queries.plan.planner import Access, way
from pynori.queries.request import PAGE_SIZE_MAX
from pynori.queries.results.by_terms import Finished, RawEntries, through_terms
from pynori.queries.results.execution import NOTHING_INCLUDED, Execution, ResultStages
from pynori.queries.results.filtering import Filter, SplitFilter
from pynori.queries.results.includes import IncludeClause
from pynori.queries.timings import span
from pynori.queries.values import FUNCTIONS
from pynori.rql.ast import field_filter_of, included
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.index import Ordered
    from pynori_core.plans import NativeStages, Unfinished

    from pynori.documents.database import Database
    from pynori.queries.context import QueryContext
    from pynori.queries.match.found import Found
    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.pipeline.facets import SelectedFacets
    from pynori.queries.plan.planner import Page
    from pynori.queries.reports.finishing import FindGroups
    from pynori.queries.results.highlights import Highlightings
    from pynori.queries.results.projection import Projector
    from pynori.queries.results.series import RunElsewhere
    from pynori.queries.values import Values

    _Page = tuple[object, int, object, object]  # entries, the number of all matches, scores and distances

ADOPTED_ENTRIES_MAX: Final = 1_024  # the native stages would probably give up at a longer page, for its size

QueryResponse = Execution | WrittenResponse


class Overrides(NamedTuple):
    """What a query of a sharded database does otherwise."""

    reads_other_shards: bool = False
    answers: Answers = ANSWERS  # serves reads of counters and other extensions
    series_elsewhere: RunElsewhere | None = None
    indexed: Callable[..., IndexedQuery] | None = None  # takes the arguments of `IndexedQuery`
    through_terms: Callable[[IndexedQuery], tuple[Found, Finished]] | None = None
    execution: Callable[[QueryContext, Found, ResultStages], Execution] = Execution
    report_groups: FindGroups | None = None


NO_OVERRIDES: Final = Overrides()


class Pipeline(Locked):
    """Holds no state of a request, so any thread may use it."""

    def __init__(self, shape: Shape, index: OpenIndex | None, database: Database) -> None:
        super().__init__()
        query = shape.plan.query
        options = shape.options
        self.shape = shape
        self.index = index
        self._database = database
        self.index_name = way(shape.plan) if index is None else index.index.name
        self.etag_seed = etag_number(database.id, None if index is None else index.etag, etag_options_of(options))
        # The `@index-score` that RavenDB gives a result that nothing ranks, or None if it gives none.
        self.unranked_score: float | None = None
        if index is None:
            self.unranked_score = None if query.select is None else 0
        elif index.always_scores:
            self.unranked_score = 1
        self.plans = None if index is None else IndexPlans(shape.computed, index)
        self.includes = IncludeClause(query)
        self.members = Members(query, self.includes, self.unranked_score)
        self._is_highlighted = index is not None and bool(included(query, "highlight"))
        self._is_paged_late = query.filter is not None or shape.is_distinct
        # Whether each match of the page is one result of a response.
        self.counts_results = not (self._is_paged_late or shape.selects_by_terms or options.streams)
        is_of_documents = query.select is None or is_intersection(query)
        self._drops_duplicates = is_of_documents and not options.skip_duplicate_checking and options.debug != "entries"
        self._facets: SelectedFacets | None = None
        if self.plans is not None and shape.selects_by_terms and options.native_stages:
            from pynori.queries.pipeline.facets import selected_facets  # slow to import

            self._facets = selected_facets(query, self.plans)
        # Each of these is planned by the first request that needs it.
        self._native: NativeStages | None = None
        self._is_native_planned = False
        self._projection: Projection | None = None
        self._split_filter: SplitFilter | None = None
        self.native_part: Any = None  # the native stages of a shard's part, which `sharding/native.py` keeps here

    def native_stages(self, values: Values) -> NativeStages | None:
        """Return the native stages, or None if the engine cannot write the results. `values` are any request's."""
        if not self._is_native_planned:
            planner = NativePlanner(self.shape, self.plans, self._database, values)
            try:
                native = planner.stages(self.unranked_score, self.includes, self._facets)
            except NotNative:
                native = None
            except DECLINED:  # the values are wrong, which the Python forms will say
                return None
            with self._lock:
                self._native = native
                self._is_native_planned = True
        return self._native

    # ---- running a request

    def respond(self, context: QueryContext, is_unmatched: bool = False, is_unwritten: bool = False) -> QueryResponse:
        """Find the matches of a request, and return what writes its response. This blocks.

        The two flags say which native stages have already given up at this request.
        """
        native = self.native_stages(context.values)
        if native is None or is_unwritten or context.values.written or memory.is_limited():
            return self.execute(context)
        if not is_unmatched:
            outcome = self._run_native(native, context, None)
            if isinstance(outcome, Written):
                return self._written_response(context, outcome)
            context.job.check()  # it may have given up for its deadline
            if outcome is None or outcome.is_matched:
                return self.execute(context, page=None if outcome is None else outcome.page)
        if context.view is None or self._is_paged_late or self._is_highlighted or self.shape.selects_by_terms:
            return self.execute(context)  # these need more of the matches than one page
        return self._respond_after_python_match(native, context)

    def _respond_after_python_match(self, native: NativeStages, context: QueryContext) -> QueryResponse:
        indexed = self._indexed(context, NO_OVERRIDES, is_native=False)
        with span(context.timings, "Match"):
            found = indexed.found(context.plan.page)
        entries = found.page
        if entries is not None and len(entries) <= ADOPTED_ENTRIES_MAX:
            page = (entries, found.total, indexed.scores(entries), indexed.distances(entries))
            outcome = self._run_native(native, context, page)
            if isinstance(outcome, Written):
                context.python_stage_count += 1
                return self._written_response(context, outcome)
        return self._execution(context, NO_OVERRIDES, found, indexed)

    def _written_response(self, context: QueryContext, written: Written) -> WrittenResponse:
        if self.counts_results:
            page = context.plan.page
            context.result_count = max(0, min(page.take, written.match_count - page.skip))
        return WrittenResponse(context, written, self.members)

    def _run_native(
        self, native: NativeStages, context: QueryContext, found: _Page | None
    ) -> Written | Unfinished | None:
        """Run the native stages. Return None at an error, which the Python forms raise if it concerns the page."""
        page = context.plan.page
        try:
            return native.run(
                None if context.view is None else context.view.snapshot,
                context.documents,
                self.shape.computed.parameters_for(context.values, context.documents),
                page.skip,
                page.take,
                PAGE_SIZE_MAX if page.limited is None else page.limited,
                0 if asyncio._get_running_loop() is None else QUERY_LOOP_MS_MAX,
                found,
            )
        except DECLINED:
            context.job.check()
            return None

    def execute(
        self, context: QueryContext, overrides: Overrides = NO_OVERRIDES, page: Ordered | None = None
    ) -> Execution:
        """Find the matches, and return the Python forms of the later stages. This blocks.

        `page` has the matches if a native plan has found them already.
        """
        if context.plan.report is not None:
            return self._execute_report(context, overrides)
        if context.plan.access is Access.FIND:
            return self._execution(context, overrides, run_find(context.plan, context.documents, context.values), None)
        if context.view is None:
            found = without_index(context.plan, context.documents, context.plan.matched_page)
            return self._execution(context, overrides, found, None)
        indexed = self._indexed(context, overrides, self.shape.options.native_stages)
        finished = None
        with span(context.timings, "Match"):
            if not self.shape.selects_by_terms:
                found = indexed.found(context.plan.matched_page) if page is None else indexed.found_in(page)
            elif overrides.through_terms is not None:
                found, finished = overrides.through_terms(indexed)
            else:
                found, finished = through_terms(indexed, None if self._facets is None else self._facets.constant)
        return self._execution(context, overrides, found, indexed, finished)

    def _execute_report(self, context: QueryContext, overrides: Overrides) -> Execution:
        from pynori.queries.reports.finishing import ReportResults, run_report  # slow to import

        with span(context.timings, "Match"):
            found = run_report(context, overrides.report_groups)
        return overrides.execution(context, found, ResultStages(ReportResults(), self.includes))

    def _indexed(self, context: QueryContext, overrides: Overrides, is_native: bool) -> IndexedQuery:
        """Return the stage that matches and orders."""
        assert context.view is not None
        return (overrides.indexed or IndexedQuery)(
            context.plan,
            context.view,
            context.documents,
            context.values,
            context.find,
            once=self._drops_duplicates,
            keeps=self._planned_projection().reads_stored,
            sort=context.sort,
            plans=self.plans if overrides.indexed is None else None,
            is_native=is_native,
        )

    def _execution(
        self,
        context: QueryContext,
        overrides: Overrides,
        found: Found,
        indexed: IndexedQuery | None,
        finished: Finished | None = None,
    ) -> Execution:
        """Choose the stages that turn the matches into a response."""
        match: Callable[[Page], Found] | None = None
        projector: Projector | None = finished
        highlights: Highlightings | None = None
        if indexed is None:
            is_find = context.plan.access is Access.FIND
            match = None if is_find else partial(without_index, context.plan, context.documents)
        else:
            match = indexed.found if finished is None else None
            context.python_stage_count += not indexed.has_matched_natively
            if context.options.debug == "entries":
                projector = RawEntries(indexed.view.snapshot, indexed.names.all())
            if self._is_highlighted:
                from pynori.queries.results.highlights import highlightings_of

                analyzer = indexed.view.analyzer
                highlights = highlightings_of(context.plan.query, context.values, analyzer, indexed.searched_words())
        if projector is None:
            projector = self._planned_projection().projector_for(context, overrides.series_elsewhere)
        stages = ResultStages(
            projector,
            self.includes,
            None if context.plan.query.filter is None else self._filter(context),
            highlights,
            self.unranked_score,
            context.scripts.included if self.shape.has_scripts else NOTHING_INCLUDED,
            match,
        )
        return overrides.execution(context, found, stages)

    def _planned_projection(self) -> Projection:
        if self._projection is None:
            projection = Projection(self.shape, self.index)
            with self._lock:
                self._projection = projection
        return self._projection

    def _filter(self, context: QueryContext) -> Filter:
        query = context.plan.query
        split = self._split_filter
        if split is None and field_filter_of(query) is None:
            split = SplitFilter(query, context.values)
            if query.called_names.isdisjoint(FUNCTIONS):  # otherwise its programs hold the values of this request
                with self._lock:
                    self._split_filter = split
        return Filter(query, context.values, context.scripts, split=split)
