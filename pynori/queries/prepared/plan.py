"""Translates the shape of a query into a `PreparedQuery` of the engine, with slots where the request's values go.

Two things are decided here. The source of the results is a collection, a list or prefix of ids, or an index, which
Python matches where no native plan can (matching.py). The results are written by the engine if they are whole
documents, groups, plain fields or the values of a simple script (simple_scripts.py). Python adds included extensions
to those (members.py). It computes facets and suggestions (results.py), other scripts (projections.py), and everything
else (rows.py); those modules are imported only when a query needs them.

`require(condition)` raises `NotNative` if the condition is false, which sends the query to the general path.
"""

from __future__ import annotations

import contextlib
import re
from functools import partial
from typing import TYPE_CHECKING, Any

from pynori_core.plans import NotNative, PreparedQuery

from pynori.limits import QUERY_PREPARED_SIZE_BYTES_MAX
from pynori.queries.dependencies import is_volatile, reads_cluster_state, script_facts, time_read_by
from pynori.queries.json_text import encode
from pynori.queries.match.native import require, slot_of
from pynori.queries.plan.planner import Access, plan, prefix_of_ids, selects_by_terms, way
from pynori.queries.prepared.computed import ComputedParameters
from pynori.queries.prepared.entries import list_entries
from pynori.queries.prepared.index_plans import IndexPlans
from pynori.queries.prepared.matching import PythonMatching
from pynori.queries.request import ProjectionBehavior, QueryRequest
from pynori.queries.results.projection import result_script
from pynori.queries.results.selection import json_keys, loaded_documents, selected_fields
from pynori.queries.service import parsed, unranked_score
from pynori.queries.values import FUNCTIONS, CompareExchange, Values
from pynori.rql.ast import (
    Call,
    Comparison,
    In,
    Path,
    declared_functions,
    has_series_queries,
    included,
    is_call,
    walk,
)

if TYPE_CHECKING:
    from pynori_core.plans import Selected

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.prepared.rows import RowResults
    from pynori.rql.ast import Query
    from pynori.runtime.time.clock import Clock

PLAIN_NAME = re.compile(r"\w+(\[\])?")  # a part of an `include` path that the engine can follow


class PreparedPlan:
    """The part of a request's plan that does not depend on its parameters.

    The constructor and all methods raise one of `DECLINED` if the query cannot be prepared.
    """

    def __init__(self, request: QueryRequest, clock: Clock, compare_exchange: CompareExchange) -> None:
        self.request = request
        self._clock = clock
        self._compare_exchange = compare_exchange
        self._plan = plan(parsed(request), request, Values(request.parameters, clock.now(), compare_exchange))
        self._computed = ComputedParameters(self._plan.query)
        query = self._computed.query
        self._query = query
        self.is_volatile = is_volatile(query)
        self.reads_cluster_state = reads_cluster_state(request.text)
        self._reads_time = bool(time_read_by(query, clock.now()))
        self._reads_all_parameters = script_facts(query).reads_all_parameters
        self._is_distinct = query.select is not None and query.select.distinct
        self._has_facets = selects_by_terms(query)
        self._include_paths = [include for include in query.includes if isinstance(include, Path)]
        self._prepared: PreparedQuery | None = None
        self._prepared_for: object = None  # the index's store and the default score that `_prepared` was built with
        self.name_without_index = way(self._plan)  # the `IndexName` of a response that has used no index
        self.included_paths = [path.without(query.source.alias).text for path in self._include_paths]
        self.may_need_much_memory = self._has_facets or self._is_distinct
        self.reads_series = has_series_queries(query) or bool(included(query, "timeseries"))
        require(query.filter is not None or query.filter_limit is None)
        script_functions = declared_functions(query) | {"regex"}
        self._has_scripted_filter = not script_functions.isdisjoint(_calls_in_filter(query))
        if query.filter is not None:
            require(not (self._has_facets or self._is_distinct))
            require(all(name not in FUNCTIONS for name in _calls_in_filter(query)))
        conditions = () if query.where is None else walk(query.where)
        require(not any(is_call(node, "embedding.text") for node in conditions))  # the model takes most of the time
        if request.streams:  # a stream states its total first, but these queries know it only after their results
            require(not self._is_distinct)
            require(query.filter is None or self._plan.access in (Access.INDEX, Access.AUTO_INDEX))

    def _values_for(self, parameters: dict[str, Any]) -> Values:
        """Return the values of one request, at the present time."""
        return self._computed.add_to(Values(parameters, self._clock.now(), self._compare_exchange))

    def time_read(self) -> str:
        """Return the time or date that a result depends on at present, or an empty string."""
        return time_read_by(self._query, self._clock.now()) if self._reads_time else ""

    def find_index(self, indexes: Indexes) -> Index | None:
        """Return the index that serves the query at present, or None if it needs none."""
        if self._plan.access is Access.INDEX:
            return indexes.find(self._plan.index_name)
        if self._plan.requirements is None:
            return None
        index = indexes.covering(self._plan.requirements)
        require(index is not None)  # only the general path creates automatic indexes
        return index

    def query_for(self, database: Database, index: OpenIndex | None) -> PreparedQuery:
        """Return the engine's query for an index. It is built again only if the index has been replaced."""
        score = unranked_score(self._query, index)
        built_for = None if index is None else (index.store, score)
        if self._prepared is None or self._prepared_for != built_for:
            self._prepared = self._build_query(database, index, score)
            self._prepared_for = built_for
        return self._prepared

    def _build_query(self, database: Database, index: OpenIndex | None, score: float | None) -> PreparedQuery:
        """Build the engine's query: its page, its filter, its source and the writer of its results.

        `score` is the score of results that are not ranked, or None if they show none.
        """
        query = self._query
        score_json = b"" if score is None else encode(score)
        skip = slot_of(query.skip)
        take = slot_of(query.take)
        prepared = PreparedQuery(database.store, skip, take, score_json, QUERY_PREPARED_SIZE_BYTES_MAX)
        prepared.resolve_by(self._values_for, self.is_volatile)
        if query.filter is not None:
            self._configure_filter(prepared, database)
        if index is None:
            self._configure_results(prepared, database, None)
            self._configure_document_source(prepared)
            return prepared
        require(query.select is None or self._has_facets or not index.stores_beside_results)
        plans = IndexPlans(query, index, database)
        self._configure_results(prepared, database, plans)
        if index.store is None:
            raise NotNative
        is_of_documents = query.select is None and not index.is_reduced and self.request.debug != "entries"
        drops_duplicates = is_of_documents and not self.request.skip_duplicate_checking
        prepared.read_index(index.store, index.is_reduced, drops_duplicates, plans)
        if not (self._has_facets or included(query, "highlight")):  # these need more of a plan than its page
            prepared.match_by(PythonMatching(self._plan, plans, database))
        return prepared

    def _configure_filter(self, prepared: PreparedQuery, database: Database) -> None:
        """Tell the query how to get the filter for a request."""
        from pynori.queries.match.filter import CompiledFilter

        query = self._query
        limit = slot_of(query.filter_limit)
        now = self._clock.now()
        if self._has_scripted_filter:
            from pynori.queries.prepared.filters import ScriptedFilter

            scripted = ScriptedFilter(query, self.request, database, now)
            prepared.filter_by(scripted, limit, scripted.runs_in_batches)
            return
        compiled = CompiledFilter(query, Values(self.request.parameters, now))
        prepared.filter_by(lambda parameters, body: compiled.bind(Values(parameters, now)).native, limit)

    def _configure_document_source(self, prepared: PreparedQuery) -> None:
        """Tell a query without an index which documents to read: by ids, by a prefix of ids, or a whole collection."""
        where = self._query.where
        collection = self._plan.collection
        if collection is not None:
            require(collection)
            prepared.read_collection(collection)
        if isinstance(where, In):
            prepared.read_ids(tuple(slot_of(option) for option in where.options))
        elif isinstance(where, Comparison):
            prepared.read_ids((slot_of(where.right),))
        elif where is not None and (prefix := prefix_of_ids(where)) is not None:
            prepared.read_prefix(slot_of(prefix))
        else:
            require(collection is not None)

    def _configure_results(self, prepared: PreparedQuery, database: Database, plans: IndexPlans | None) -> None:
        """Choose who writes the results: the engine if it can, and otherwise Python."""
        if self.request.debug == "entries":
            self._configure_entries(prepared, plans)
            return
        if self._has_facets and plans is not None:
            self._configure_facets(prepared, plans)
            return
        try:
            if (script := result_script(self._query)) is not None:
                self._configure_script(prepared, script, database, plans)
            else:
                self._configure_engine_results(prepared, plans)
        except NotNative:
            prepared.finish_by(self._row_results(database, plans), always=True)
            return
        if self._query.select is not None or included(self._query, "highlight"):
            # The engine may still meet a document that it cannot project or highlight. Python then takes over.
            with contextlib.suppress(NotNative):
                prepared.finish_by(self._row_results(database, plans), always=False)

    def _configure_entries(self, prepared: PreparedQuery, plans: IndexPlans | None) -> None:
        """Let Python list the terms of the matching entries, for `debug=entries`."""
        query = self._query
        if plans is None:
            raise NotNative
        require(query.select is None and not self.request.metadata_only)
        require(not (query.filter or query.includes or query.loads or query.declarations))
        prepared.list_entries_by(partial(list_entries, are_groups=plans.index.is_reduced))

    def _configure_facets(self, prepared: PreparedQuery, plans: IndexPlans) -> None:
        """Let the query return facets or suggestions in place of documents."""
        from pynori.queries.prepared.results import FacetResults, SuggestionResults

        query = self._query
        require(not (query.order_by or query.includes or query.loads or self._is_distinct))
        require(not self.request.metadata_only)
        if query.select is not None and is_call(query.select.fields[0].expression, "suggest"):
            prepared.suggest_by(SuggestionResults(query, plans.names_for))
            return
        facets = FacetResults(query, plans.compiler_for)
        plans.facets = facets
        prepared.aggregate_by(facets, tuple(encode(facet.name) for facet in facets.plain_facets))

    def _configure_script(
        self, prepared: PreparedQuery, script: str, database: Database, plans: IndexPlans | None
    ) -> None:
        """Let a script project the engine's documents or groups. If that raises NotNative, nothing has changed."""
        from pynori.queries.prepared.projections import ScriptProjection, join_documents, join_groups
        from pynori.queries.prepared.simple_scripts import SimpleScript

        query = self._query
        request = self.request
        index = None if plans is None else plans.index
        require(not (query.includes or self._is_distinct or request.metadata_only or self.reads_series))
        require(request.projection in (ProjectionBehavior.DEFAULT, ProjectionBehavior.FROM_DOCUMENT))
        score = unranked_score(query, index)
        join = join_groups if index is not None and index.is_reduced else partial(join_documents, score)
        may_use_engine = not (request.reads_series or self._reads_all_parameters)
        if may_use_engine:
            prepared.project_by(ScriptProjection(query, script, database, join))
        try:
            prepared.project_natively_by(SimpleScript(query, script).bind)
        except NotNative:
            require(may_use_engine)

    def _configure_engine_results(self, prepared: PreparedQuery, plans: IndexPlans | None) -> None:
        """Let the engine write the results and includes. If that raises NotNative, `prepared` is unchanged."""
        query = self._query
        index = None if plans is None else plans.index
        highlights = included(query, "highlight")
        explanations = included(query, "explanations")
        select = query.select
        paths = self.included_paths
        is_reduced = index is not None and index.is_reduced
        behavior = self.request.projection
        require(not has_series_queries(query))
        require(self._has_scripted_filter or not query.declarations)
        require("id" not in declared_functions(query))  # The engine would select the built-in function instead.
        if query.loads:
            require(select is not None and not (is_reduced or self._is_distinct or query.includes))
        if self.request.metadata_only:
            require(select is None and not (query.includes or is_reduced))
            prepared.select_metadata()
            return
        require(select is None or behavior in (ProjectionBehavior.DEFAULT, ProjectionBehavior.FROM_DOCUMENT))
        further_members = None
        if explanations:
            require(len(paths) + len(highlights) + len(explanations) == len(query.includes))
            require(not any(call.arguments for call in explanations))
            require(not (is_reduced or self._is_distinct or self.request.streams))
        elif len(paths) + len(highlights) < len(query.includes):  # there are others, such as counters or timings
            from pynori.queries.prepared.members import FurtherMembers

            require(not (is_reduced or self._is_distinct))
            further_members = FurtherMembers(query, self._clock)
        if highlights:
            require(index is not None and not is_reduced)
            require(not (self._is_distinct or self.is_volatile))
        require(not (paths and self._is_distinct))
        require(not (paths and query.group_by and select is not None))  # such results may name other ids than groups
        require(all(PLAIN_NAME.fullmatch(name) for path in self._include_paths for name in path.names))
        if select is not None:
            fields = selected_fields(query, index, reads_stored=behavior is ProjectionBehavior.DEFAULT)
            require(all(_adds_no_included_id(field, path, index) for field in fields for path in paths))
            if query.loads:
                prepared.load_at(loaded_documents(query))
            prepared.select(fields, self._is_distinct)
        if paths:
            prepared.include_at(tuple(path.encode() for path in paths))
        if further_members is not None:
            prepared.add_members_by(further_members, further_members.needs_ids)
        if highlights and plans is not None:
            from pynori.queries.prepared.highlights import HighlightedFields

            prepared.highlight_by(HighlightedFields(query, plans))
        if explanations:
            from pynori.queries.prepared.rows import explain_matches

            prepared.explain_by(partial(explain_matches, unranked_score(query, index)))

    def _row_results(self, database: Database, plans: IndexPlans | None) -> RowResults:
        """Return the fallback that makes results in Python. Raise NotNative if even that cannot serve the query."""
        from pynori.queries.prepared.rows import RowResults

        require(not (self._is_distinct or self._reads_all_parameters))
        return RowResults(self._query, self.request, database, plans, self._clock)


def _calls_in_filter(query: Query) -> list[str]:
    """Return the names of the functions that the `filter` clause calls."""
    nodes = () if query.filter is None else walk(query.filter)
    return [node.name for node in nodes if isinstance(node, Call)]


def _adds_no_included_id(field: Selected, include_path: str, index: OpenIndex | None) -> bool:
    """Return whether a selected field leaves the included documents unchanged.

    Where a document has nothing at an `include` path, the general path looks into the projected result. The engine
    does not, so a field with the path's first name must be the document's own property of that name.
    """
    result_name, _, document_path, _ = field
    first_name = re.split(r"[.\[]", include_path)[0]
    if (result_name,) != json_keys(first_name):
        return True
    is_stored = index is not None and index.stores(first_name)
    return document_path == (result_name,) and not is_stored
