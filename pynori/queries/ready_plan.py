"""Turns the text of a small query into a `ReadyQuery` of the engine, with slots where its values go.

Such a query reads a collection, one id, conditions on plain fields in the order of fields, or the best of one search.
Its results are documents with what they include, groups, or plain fields of them.
"""

from __future__ import annotations

import re
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from pynori_core.index import ReadyQuery

from pynori.indexes.entries import BOOST
from pynori.limits import QUERY_PIECES_SIZE_BYTES, QUERY_SHORT_MS
from pynori.queries.json_text import METADATA, encode, quoted
from pynori.queries.match.digits import written_number
from pynori.queries.match.fulltext import needs_every_word
from pynori.queries.match.names import IndexNames
from pynori.queries.match.order import keys_of
from pynori.queries.match.simple import parts_of, shape_of
from pynori.queries.match.written import has_written_truths, long_number, written_as
from pynori.queries.plan.grouping import grouped_path, order_of
from pynori.queries.plan.planner import Access, plan, way
from pynori.queries.request import ProjectionBehavior, QueryRequest
from pynori.queries.results.names import names_of, omits_missing, stored_names
from pynori.queries.service import parsed, unranked_score
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import Call, Comparison, Expression, In, Literal, Or, Parameter, Path, Query, is_call, is_id
from pynori.rql.members import computed_name

if TYPE_CHECKING:
    from pynori_core.index import Selected, Slot, Slotted

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.match.indexed import IndexView

PLAIN_NAME = re.compile(r"\w+(\[\])?")  # in the path of an include


class NotReady(Exception):
    """The query is none of the small ones, or its index cannot answer at once."""


class ReadyPlan:
    """What one request means whatever its parameters are. Everything raises NotReady, and what planning raises."""

    def __init__(self, request: QueryRequest, now: datetime) -> None:
        self.request = request
        self._plan = plan(parsed(request), request, Values(request.parameters, now))
        self._query = query = self._plan.query
        self._made: tuple[object, ReadyQuery] | None = None
        self.way = way(self._plan)
        self.included_paths = _included_paths(query)
        _require(not (query.declarations or query.loads or query.filter or query.filter_limit))
        _require(request.projection is ProjectionBehavior.DEFAULT)

    def index_among(self, indexes: Indexes) -> Index | None:
        """The index that answers now; None: the query needs none."""
        if self._plan.access is Access.INDEX:
            return indexes.find(self._plan.index_name)
        if self._plan.requirements is None:
            return None
        index = indexes.covering(self._plan.requirements)
        _require(index is not None)
        return index

    def native(self, database: Database, index: OpenIndex | None) -> ReadyQuery:
        """The query for the present commit of its index."""
        query, score = self._query, unranked_score(self._query, index)
        state = None if index is None else (index.store, index.etag, score)
        if self._made is None or self._made[0] != state:
            page = _slot(query.skip), _slot(query.take), self.request.start, self.request.page_size
            fields = _selected(query, index)
            score_json = None if score is None else encode(score)
            native = ReadyQuery(database.store, page, fields, score_json, QUERY_PIECES_SIZE_BYTES, encode)
            if self.included_paths:
                _require(fields is None and not (index and index.is_reduced))
                native.include_at(tuple(each.encode() for each in self.included_paths))
            if index is None:
                self._read_collection(native)
            else:
                self._read_index(native, index)
            self._made = state, native
        return self._made[1]

    def _read_collection(self, native: ReadyQuery) -> None:
        where, collection = self._query.where, self._plan.collection
        if collection is None or not (where is None or isinstance(where, Comparison)):
            raise NotReady
        native.read_collection(collection, None if where is None else _slot(where.right))

    def _read_index(self, native: ReadyQuery, index: OpenIndex) -> None:
        query, view = self._query, index.view()
        with view.snapshot as snapshot:
            once = query.select is None and not self.request.skip_duplicate_checking
            _require(view.reduced or not once or snapshot.entry_count == snapshot.document_count)
            names = IndexNames(snapshot, query, auto=view.auto, declared=view.declared)
            where, orders = query.where, order_of(query)
            if where is not None and is_call(where, "search"):
                _require(all(is_call(each.expression, "score") and not each.descending for each in orders))
                native.rank_by(_search(where, names, view))
                where, orders = None, ()
            choices = () if where is None else tuple(_alternatives(each, names) for each in parts_of(where))
            equal = {each[0] for choice in choices for each in choice if len(each) < 4}
            has_truths = any(has_written_truths(snapshot, field) for field in equal if isinstance(field, int))
            written = partial(_written_as, has_truths)
            keys = keys_of(orders, names, snapshot)
            if keys is None or index.store is None:
                raise NotReady
            native.read_index(index.store, snapshot.txn_id, view.reduced, choices, keys, QUERY_SHORT_MS, written)


def _require(condition: bool) -> None:
    if not condition:
        raise NotReady


def _written_as(has_truths: bool, value: Scalar) -> list[Scalar]:
    if isinstance(value, bool) and not has_truths:
        return [value]
    if long_number(value) is not None:
        raise ValueError("the documents decide about a long number")
    return written_as(value)


def _slot(value: Expression | None) -> Slot:
    if isinstance(value, Parameter):
        return value.name
    if isinstance(value, Literal):
        _require(written_number(value) is None)
        return (value.value,)
    _require(value is None)
    return None


def _alternatives(node: Expression, names: IndexNames) -> tuple[Slotted, ...]:
    """The conditions of which one must hold, in the forms of `index/slots.pyx`."""
    if isinstance(node, Or):
        return tuple(each for operand in node.operands for each in _alternatives(operand, names))
    if isinstance(node, In) and not node.every:
        field = _plain_field(node.value, names)
        return tuple((field, _slot(each), True) for each in node.options)
    if is_call(node, "startsWith"):
        return ((_plain_field(node.arguments[0], names), _slot(node.arguments[1]), None),)
    shape = shape_of(node, names)
    if shape is None:
        raise NotReady
    return ((shape[0], *map(_slot, shape[1:3]), *shape[3:]),)


def _plain_field(path: Expression, names: IndexNames) -> int:
    """The number of a field that is neither cut into words nor boosted."""
    field = names.find_of(path) if isinstance(path, Path) else None
    if field is None or field.text or names.has(field.name + BOOST):
        raise NotReady
    return field.number


def _included_paths(query: Query) -> list[str]:
    paths = [each.without(query.source.alias) for each in query.includes if isinstance(each, Path)]
    _require(len(paths) == len(query.includes))
    _require(all(PLAIN_NAME.fullmatch(name) for path in paths for name in path.names))
    return [each.text for each in paths]


def _search(call: Call, names: IndexNames, view: IndexView) -> tuple[int, int, Slot, bool]:
    field = names.find_of(call.arguments[0], search=True)
    if field is None or not field.text or names.has(field.name + BOOST) or view.reduced:
        raise NotReady
    analyzer = view.analyzer(field.name).native
    if analyzer is None:
        raise NotReady
    return field.number, analyzer, _slot(call.arguments[1]), needs_every_word(call)


def _selected(query: Query, index: OpenIndex | None) -> tuple[Selected, ...] | None:
    """The fields of `select`; None for whole results."""
    select = query.select
    if select is None:
        return None
    _require(select.script is None and not select.distinct)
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
            raise NotReady
        path = expression.without(query.source.alias)
        if query.group_by:
            found.append((title, _members(path.text), (), False))
            continue
        _require("[" not in path.text and not any(map(computed_name, path.parts[1:])))
        _require(path.names == path.parts)
        stored = _members(*stored_names(path)) if may_be_stored and not is_reduced else ()
        found.append((title, stored, _members(*path.parts), omits or path is not expression))
    return tuple(found)


def _members(*names: str) -> tuple[bytes, ...]:
    """Names as they begin a property. JSON has several spellings for those with escapes."""
    _require(all(name.isprintable() and b"\\" not in quoted(name) for name in names))
    return tuple(quoted(name) + b":" for name in names)
