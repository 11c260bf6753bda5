"""Turns the shape of a query into a `ReadyQuery` of the engine, with slots where its values go.

Such a query reads a collection, some ids, or what a native plan finds (match/native.py). The engine writes documents
with what they include, groups, and plain fields of them. Python makes facets and the results of simple scripts
(ready_results.py), and all other results (ready_rows.py).
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from pynori_core.plans import NotNative, ReadyQuery

from pynori.limits import QUERY_PIECES_SIZE_BYTES
from pynori.queries.json_text import METADATA, encode, quoted
from pynori.queries.match.native import require, slot_of
from pynori.queries.plan.grouping import grouped_path
from pynori.queries.plan.planner import Access, plan, prefix_of_ids, selects_by_terms, way
from pynori.queries.ready_index import IndexPlans
from pynori.queries.request import ProjectionBehavior, QueryRequest
from pynori.queries.results.names import names_of, omits_missing, stored_names
from pynori.queries.service import is_volatile, parsed, unranked_score
from pynori.queries.values import Values
from pynori.rql.ast import Comparison, In, Path, Query, included, is_id
from pynori.rql.members import computed_name

if TYPE_CHECKING:
    from pynori_core.plans import Selected

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.ready_rows import RowResults
    from pynori.runtime.clock import Clock

PLAIN_NAME = re.compile(r"\w+(\[\])?")  # in the path of an include
GENERAL_WORDS = re.compile(r"timeseries|\bargs\b", re.IGNORECASE)  # they need more than a shape knows


class ReadyPlan:
    """What one request means whatever its parameters are. Everything raises one of DECLINED."""

    def __init__(self, request: QueryRequest, clock: Clock) -> None:
        self.request = request
        self._clock = clock
        self._plan = plan(parsed(request), request, Values(request.parameters, clock.now()))
        self._query = query = self._plan.query
        self._made: tuple[object, ReadyQuery] | None = None
        self.way = way(self._plan)
        self.included_paths = [e.without(query.source.alias).text for e in query.includes if isinstance(e, Path)]
        self.has_facets = selects_by_terms(query)
        self._is_distinct = query.select is not None and query.select.distinct
        self.may_be_large = self.has_facets or self._is_distinct  # in memory, which plans do not count
        require(not (query.filter or query.filter_limit))
        require(not included(query, "explanations"))

    def index_among(self, indexes: Indexes) -> Index | None:
        """The index that answers now; None: the query needs none."""
        if self._plan.access is Access.INDEX:
            return indexes.find(self._plan.index_name)
        if self._plan.requirements is None:
            return None
        index = indexes.covering(self._plan.requirements)
        require(index is not None)
        return index

    def native(self, database: Database, index: OpenIndex | None) -> ReadyQuery:
        """The query for an index."""
        query, score = self._query, unranked_score(self._query, index)
        state = None if index is None else (index.store, score)
        if self._made is None or self._made[0] != state:
            page = slot_of(query.skip), slot_of(query.take)
            native = ReadyQuery(database.store, *page, b"" if score is None else encode(score), QUERY_PIECES_SIZE_BYTES)
            plans = None if index is None else IndexPlans(query, index)
            self._shape_results(native, database, plans)
            if index is None or plans is None:
                self._read_collection(native)
            elif index.store is not None:
                once = query.select is None and not self.request.skip_duplicate_checking and not index.is_reduced
                native.read_index(index.store, index.is_reduced, once, plans)
            else:
                raise NotNative
            self._made = state, native
        return self._made[1]

    def _shape_results(self, native: ReadyQuery, database: Database, plans: IndexPlans | None) -> None:
        query = self._query
        if self.has_facets and plans is not None:
            from pynori.queries.ready_results import FacetResults

            require(not (query.order_by or query.includes or query.loads or self._is_distinct))
            require(not self.request.metadata_only)
            facets = plans.facets = FacetResults(query, plans.compiler_for)
            native.aggregate_by(facets, tuple(encode(each.name) for each in facets.plain))
            return
        try:
            self._shape_natively(native, None if plans is None else plans.index)
        except NotNative:
            native.finish_by(self._row_results(database, plans), True)
        else:
            if query.select is not None:
                with contextlib.suppress(NotNative):
                    native.finish_by(self._row_results(database, plans), False)

    def _row_results(self, database: Database, plans: IndexPlans | None) -> RowResults:
        from pynori.queries.ready_rows import RowResults

        text = self.request.text
        require(not (self._is_distinct or is_volatile(text) or GENERAL_WORDS.search(text)))
        return RowResults(self._query, self.request, database, plans, self._clock)

    def _shape_natively(self, native: ReadyQuery, index: OpenIndex | None) -> None:
        """Changes nothing if it raises."""
        query, select, paths = self._query, self._query.select, self.included_paths
        is_reduced, behavior = index is not None and index.is_reduced, self.request.projection
        require(not (query.declarations or query.loads or self.request.metadata_only))
        require(select is None or behavior in (ProjectionBehavior.DEFAULT, ProjectionBehavior.FROM_DOCUMENT))
        require(len(paths) == len(query.includes) and not (paths and (is_reduced or self._is_distinct)))
        require(all(PLAIN_NAME.fullmatch(n) for each in query.includes if isinstance(each, Path) for n in each.names))
        if select is not None and select.script is not None:
            from pynori.queries.ready_results import ScriptProjection

            require(not (is_reduced or paths or self._is_distinct))
            native.project_by(ScriptProjection(query, select.script.text, unranked_score(query, index)))
        elif select is not None:
            fields = _selected(query, index, behavior is ProjectionBehavior.DEFAULT)
            require(all(_adds_no_ids(field, path, index) for field in fields for path in paths))
            native.select(fields, self._is_distinct)
        if paths:
            native.include_at(tuple(each.encode() for each in paths))

    def _read_collection(self, native: ReadyQuery) -> None:
        where, collection = self._query.where, self._plan.collection
        if collection is not None:
            require(collection)
            native.read_collection(collection)
        if isinstance(where, Comparison | In):
            native.read_ids(tuple(map(slot_of, where.options if isinstance(where, In) else (where.right,))))
        elif where is not None and (prefix := prefix_of_ids(where)) is not None:
            native.read_prefix(slot_of(prefix))
        else:
            require(collection is not None)


def _adds_no_ids(field: Selected, path: str, index: OpenIndex | None) -> bool:
    """An include also looks into the result, where its document has nothing at the path."""
    title, _, own, _ = field
    name = re.split(r"[.\[]", path)[0]
    return (title,) != _members(name) or (own == (title,) and not (index is not None and index.stores(name)))


def _selected(query: Query, index: OpenIndex | None, reads_stored: bool) -> tuple[Selected, ...]:
    """The fields of `select`."""
    select = query.select
    assert select is not None
    is_reduced = index is not None and index.is_reduced
    may_be_stored = reads_stored and index is not None and not index.is_auto
    omits = index is not None and may_be_stored and omits_missing(query, index.stores)
    found: list[Selected] = []
    for name, each in zip(names_of(select.fields, query), select.fields, strict=True):
        path = grouped_path(each.expression, query) if query.group_by else None
        expression, (title,) = path or each.expression, _members(name)
        if is_id(expression) and not is_reduced:
            found.append((title, (), _members(METADATA, "@id"), False))
            continue
        if not isinstance(expression, Path) or expression.parts == (query.source.alias,):
            raise NotNative
        path = expression.without(query.source.alias)
        if query.group_by:
            found.append((title, _members(path.text), (), False))
            continue
        require("[" not in path.text and not any(map(computed_name, path.parts[1:])))
        require(path.names == path.parts)
        stored = _members(*stored_names(path)) if may_be_stored and not is_reduced else ()
        found.append((title, stored, _members(*path.parts), omits or path is not expression))
    return tuple(found)


def _members(*names: str) -> tuple[bytes, ...]:
    """Names as they begin a property. JSON has several spellings for those with escapes."""
    require(all(name.isprintable() and b"\\" not in quoted(name) for name in names))
    return tuple(quoted(name) + b":" for name in names)
