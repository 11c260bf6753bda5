"""Turns the shape of a query into a `ReadyQuery` of the engine, with slots where its values go.

Such a query reads a collection, one id, or what a native plan finds (match/native.py). Its results are documents with
what they include, groups, plain fields of them, what a simple script makes of them, or facets.
"""

from __future__ import annotations

import re
from datetime import datetime
from typing import TYPE_CHECKING

from pynori_core.plans import Plan, ReadyQuery

from pynori.limits import QUERY_PIECES_SIZE_BYTES
from pynori.queries.json_text import METADATA, encode, quoted
from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import Compiler, NotNative, require, slot_of
from pynori.queries.plan.grouping import grouped_path
from pynori.queries.plan.planner import Access, plan, selects_by_terms, way
from pynori.queries.request import ProjectionBehavior, QueryRequest
from pynori.queries.results.names import names_of, omits_missing, stored_names
from pynori.queries.service import parsed, unranked_score
from pynori.queries.values import Values
from pynori.rql.ast import Comparison, Path, Query, is_id
from pynori.rql.members import computed_name

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import Selected

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.ready_results import FacetResults

PLAIN_NAME = re.compile(r"\w+(\[\])?")  # in the path of an include


class ReadyPlan:
    """What one request means whatever its parameters are. Everything raises one of DECLINED."""

    def __init__(self, request: QueryRequest, now: datetime) -> None:
        self.request = request
        self._plan = plan(parsed(request), request, Values(request.parameters, now))
        self._query = query = self._plan.query
        self._made: tuple[object, ReadyQuery] | None = None
        self.way = way(self._plan)
        self.included_paths = _included_paths(query)
        self.has_facets = selects_by_terms(query)
        require(not (query.declarations or query.loads or query.filter or query.filter_limit))
        require(request.projection is ProjectionBehavior.DEFAULT and not (query.select and query.select.distinct))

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
            facets = self._shape_results(native, index, score)
            if index is None:
                self._read_collection(native)
            elif index.store is not None:
                once = query.select is None and not self.request.skip_duplicate_checking and not index.is_reduced
                native.read_index(index.store, index.is_reduced, IndexPlans(query, index, once, facets))
            else:
                raise NotNative
            self._made = state, native
        return self._made[1]

    def _shape_results(self, native: ReadyQuery, index: OpenIndex | None, score: float | None) -> FacetResults | None:
        query, select = self._query, self._query.select
        is_reduced = index is not None and index.is_reduced
        if self.included_paths:
            require(select is None and not is_reduced)
            native.include_at(tuple(each.encode() for each in self.included_paths))
        if select is None:
            return None
        if select.script is None and not self.has_facets:
            native.select(_selected(query, index))
            return None
        from pynori.queries.ready_results import FacetResults, ScriptProjection

        if select.script is not None:
            require(not is_reduced)
            native.project_by(ScriptProjection(query, select.script.text, score))
            return None
        require(not query.order_by)
        native.aggregate_by(facets := FacetResults(query))
        return facets

    def _read_collection(self, native: ReadyQuery) -> None:
        where, collection = self._query.where, self._plan.collection
        if collection is None or not (where is None or isinstance(where, Comparison)):
            raise NotNative
        native.read_collection(collection, None if where is None else slot_of(where.right))


class IndexPlans:
    """Gives the plan of a query for each commit of an index. once: a document counts once, by its first entry."""

    def __init__(self, query: Query, index: OpenIndex, once: bool, facets: FacetResults | None) -> None:
        self._query = query
        self._index = index
        self._once = once
        self._facets = facets
        self._compiled: tuple[int, Compiler] | None = None  # with the number of fields, which only grows

    def __call__(self, snapshot: IndexSnapshot) -> Plan:
        require(not self._once or snapshot.entry_count == snapshot.document_count)
        compiled, field_count = self._compiled, len(snapshot.fields())
        if compiled is None or compiled[0] != field_count:
            view = self._index.view(snapshot)
            names = IndexNames(snapshot, self._query, auto=view.auto, declared=view.declared)
            compiled = self._compiled = field_count, Compiler(self._query, names, view)
            if self._facets is not None:
                self._facets.names, self._facets.compiler = names, compiled[1]
        return compiled[1].plan(snapshot)


def _included_paths(query: Query) -> list[str]:
    paths = [each.without(query.source.alias) for each in query.includes if isinstance(each, Path)]
    require(len(paths) == len(query.includes))
    require(all(PLAIN_NAME.fullmatch(name) for path in paths for name in path.names))
    return [each.text for each in paths]


def _selected(query: Query, index: OpenIndex | None) -> tuple[Selected, ...]:
    """The fields of `select`."""
    select = query.select
    assert select is not None
    is_reduced = index is not None and index.is_reduced
    may_be_stored = index is not None and not index.is_auto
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
