"""Configures the `NativeStages` of the engine for a shape, with slots where the values of a request go.

The source of the results is a collection, a list or a prefix of ids, or an index. The engine writes them if they are
whole documents, groups, plain fields, plain facets or the values of a simple script (simple_scripts.py). For anything
else the shape has no native stages, although its pipeline may still match and filter in the engine.
"""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Final

from pynori_core.plans import NativeStages, NotNative

from pynori.limits import QUERY_NATIVE_SIZE_BYTES_MAX
from pynori.queries.json_text import encode
from pynori.queries.match.field_filter import FieldFilter
from pynori.queries.match.finds import find_plan_of
from pynori.queries.match.native import require, slot_of
from pynori.queries.pipeline.projection import LENIENT
from pynori.queries.plan.planner import Access, prefix_of_ids
from pynori.queries.request import ProjectionBehavior
from pynori.queries.results.includes import EXTENSION_INCLUDES
from pynori.queries.results.projection import result_script
from pynori.queries.results.selection import json_keys, loaded_documents, selected_fields
from pynori.queries.values import FUNCTIONS, Values
from pynori.rql.ast import Call, Comparison, In, Path, declared_functions, field_filter_of, included, walk

if TYPE_CHECKING:
    from pynori_core.plans import Selected

    from pynori.documents.database import Database
    from pynori.queries.match.index_plans import IndexPlans
    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.pipeline.facets import SelectedFacets
    from pynori.queries.pipeline.shape import Shape
    from pynori.queries.results.includes import IncludeClause
    from pynori.rql.ast import Query

PLAIN_NAME: Final = re.compile(r"\w+(\[\])?")  # a part of an `include` path that the engine can follow
# The functions of `include` that may follow a native projection. The others look into it, or measure it.
AFTER_ANY_RESULTS: Final = frozenset((*EXTENSION_INCLUDES, "highlight", "explanations"))


class NativePlanner:
    """Plans the native stages of one shape on one index. `values` are those of any request of the shape."""

    def __init__(self, shape: Shape, plans: IndexPlans | None, database: Database, values: Values) -> None:
        self._shape = shape
        self._query = shape.computed.query
        self._options = shape.options
        self._plans = plans
        self._index = None if plans is None else plans.index
        self._is_reduced = self._index is not None and self._index.is_reduced
        self._database = database
        self._values = values
        script_functions = declared_functions(self._query) | {"regex"}
        self._has_scripted_filter = not script_functions.isdisjoint(_calls_in_filter(self._query))

    def stages(self, score: float | None, includes: IncludeClause, facets: SelectedFacets | None) -> NativeStages:
        """Return the stages. Raise NotNative if the engine cannot write the results, or the error of wrong values.

        `score` is that of results that are not ranked, or None if they show none.
        """
        query = self._query
        options = self._options
        require(self._shape.plan.report is None)
        require(options.native_stages and not (options.exact_numbers or options.debug or options.patches))
        require(not self._shape.has_series_queries and (query.filter is not None or query.filter_limit is None))
        # A stream states its total first, but these queries know it only after their results.
        require(not (options.streams and (self._shape.is_distinct or (query.filter and self._index is None))))
        score_json = b"" if score is None else encode(score)
        skip = slot_of(query.skip)
        take = slot_of(query.take)
        stages = NativeStages(self._database.store, skip, take, score_json, QUERY_NATIVE_SIZE_BYTES_MAX)
        if self._shape.selects_by_terms:
            self._configure_facets(stages, facets)
        elif (script := result_script(query)) is not None:
            self._configure_script(stages, script)
        elif options.metadata_only:
            require(query.select is None and not (query.includes or query.loads or self._is_reduced))
            stages.select_metadata()
        else:
            self._configure_fields(stages, includes)
            self._configure_includes(stages, includes)
        if query.filter is not None:
            self._configure_filter(stages)
        if self._plans is None:
            self._configure_document_source(stages)
        else:
            self._configure_index_source(stages, self._plans)
        return stages

    def _configure_document_source(self, stages: NativeStages) -> None:
        """Tell a query without an index which documents to read: by a find, by ids or their prefix, or all."""
        where = self._query.where
        collection = self._shape.plan.collection
        if collection is not None:
            require(collection)
            stages.read_collection(collection)
        if self._shape.plan.access is Access.FIND:
            stages.read_found(partial(find_plan_of, self._query))
        elif isinstance(where, In):
            stages.read_ids(tuple(slot_of(option) for option in where.options))
        elif isinstance(where, Comparison):
            stages.read_ids((slot_of(where.right),))
        elif where is not None and (prefix := prefix_of_ids(where)) is not None:
            stages.read_prefix(slot_of(prefix))
        else:
            require(collection is not None)

    def _configure_index_source(self, stages: NativeStages, plans: IndexPlans) -> None:
        index = plans.index
        select = self._query.select
        if index.store is None:  # as for a scan, whose `omitted_count` the native stages would leave out of the total
            raise NotNative
        require(select is None or self._shape.selects_by_terms or not index.stores_beside_results)
        drops_duplicates = select is None and not (index.is_reduced or self._options.skip_duplicate_checking)
        stages.read_index(index.store, index.is_reduced, drops_duplicates, plans.plan_for, plans.is_per_commit)

    def _configure_filter(self, stages: NativeStages) -> None:
        """Tell the stages how to get the filter for a request."""
        query = self._query
        require(not (self._shape.selects_by_terms or self._shape.is_distinct))
        require(all(name not in FUNCTIONS for name in _calls_in_filter(query)))
        limit = slot_of(query.filter_limit)
        now = self._values.now
        if (argument := field_filter_of(query)) is not None:
            stages.filter_by(lambda parameters: FieldFilter(argument, Values(parameters, now)).native, limit)
            return
        if self._has_scripted_filter:
            from pynori.queries.pipeline.filters import ScriptedFilter

            scripted = ScriptedFilter(query, self._options, self._database, self._values)
            stages.filter_by(scripted, limit, scripted.runs_in_batches)
            return
        from pynori.queries.match.filter import CompiledFilter

        compiled = CompiledFilter(query, self._values)
        stages.filter_by(lambda parameters: compiled.bind(Values(parameters, now)).native, limit)

    def _configure_facets(self, stages: NativeStages, facets: SelectedFacets | None) -> None:
        query = self._query
        if facets is None:
            raise NotNative
        require(not (query.order_by or query.includes or query.loads or self._shape.is_distinct))
        require(not self._options.metadata_only)
        stages.count_facets(tuple(encode(facet.name) for facet in facets.plain))

    def _configure_script(self, stages: NativeStages, script: str) -> None:
        """Let a simple script project the documents or groups."""
        from pynori.queries.pipeline.simple_scripts import SimpleScript

        options = self._options
        require(not (self._query.includes or self._shape.is_distinct or options.metadata_only))
        require(options.projection in LENIENT)
        stages.project_by(SimpleScript(self._query, script).bind)

    def _configure_fields(self, stages: NativeStages, includes: IncludeClause) -> None:
        """Let the engine write whole results, or the selected fields."""
        query = self._query
        behavior = self._options.projection
        require(self._has_scripted_filter or not query.declarations)
        require("id" not in declared_functions(query))  # The engine would select the built-in function instead.
        if query.select is None:
            require(not query.loads)
            return
        require(behavior in LENIENT)
        fields = selected_fields(query, self._index, reads_stored=behavior is ProjectionBehavior.DEFAULT)
        require(all(_adds_no_included_id(field, path.text, self._index) for field in fields for path in includes.paths))
        if query.loads:
            require(not (self._is_reduced or self._shape.is_distinct or query.includes))
            stages.load_at(loaded_documents(query))
        stages.select(fields, self._shape.is_distinct)

    def _configure_includes(self, stages: NativeStages, includes: IncludeClause) -> None:
        """Let the engine include documents and highlight, and note what Python needs for the other includes."""
        query = self._query
        if not query.includes:
            return
        require(not self._shape.is_distinct)
        functions = {item.name for item in query.includes if isinstance(item, Call)}
        require(not (functions and self._is_reduced))
        require(query.select is None or functions <= AFTER_ANY_RESULTS)
        if includes.paths:
            require(not (query.group_by and query.select is not None))  # such results may name other ids than groups
            written_paths = [item for item in query.includes if isinstance(item, Path)]
            require(all(PLAIN_NAME.fullmatch(name) for path in written_paths for name in path.names))
            stages.include_at(tuple(path.text.encode() for path in includes.paths))
        if included(query, "highlight"):
            from pynori.queries.pipeline.highlights import HighlightedFields

            if self._plans is None or self._shape.is_volatile:
                raise NotNative
            stages.highlight_by(HighlightedFields(query, self._plans))
        stages.note_results(includes.has_members, includes.is_explained)


def _calls_in_filter(query: Query) -> list[str]:
    """Return the names of the functions that the `filter` clause calls."""
    nodes = () if query.filter is None else walk(query.filter)
    return [node.name for node in nodes if isinstance(node, Call)]


def _adds_no_included_id(field: Selected, include_path: str, index: OpenIndex | None) -> bool:
    """Return whether a selected field leaves the included documents unchanged.

    Where a document has nothing at an `include` path, the Python form looks into the projected result. The engine
    does not, so a field with the path's first name must be the document's own property of that name.
    """
    result_name, _, document_path, _ = field
    first_name = re.split(r"[.\[]", include_path)[0]
    if (result_name,) != json_keys(first_name):
        return True
    is_stored = index is not None and index.stores(first_name)
    return document_path == (result_name,) and not is_stored
