"""Plans how a query is executed, from its syntax tree and its parameters. Planning reads no data.

A query that neither tests nor sorts by fields reads its collection, or all documents, in stored order. One that selects
only by id looks its documents up directly. Any other query uses an index: the one that it names, or an automatic one.
requirements.py works out which fields the automatic index needs. A report scans its collection (`queries/reports/`),
and a find chooses among its value indexes by itself (`queries/match/finds.py`).
"""

from __future__ import annotations

import sys
from dataclasses import replace
from enum import Enum
from typing import Protocol

import msgspec

from pynori.errors import InvalidQuery
from pynori.indexes.auto import AutoIndexDefinition
from pynori.limits import RQL_CACHED_QUERIES
from pynori.queries.plan.grouping import with_group_fields
from pynori.queries.plan.requirements import reasons_of, requirements_of
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest
from pynori.queries.values import Values
from pynori.rql.ast import (
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Path,
    Query,
    SourceKind,
    field_filter_of,
    find_of,
    is_call,
    is_id,
)
from pynori.rql.calls import check_calls
from pynori.rql.functions import Role, is_a
from pynori.rql.optional import Outcomes, choose_clauses, evaluate_tests
from pynori.rql.reports import is_report
from pynori.runtime.scheduling import gil
from pynori.runtime.threadsafe.cache import LruCache
from pynori.text.filters import lower


class Access(Enum):
    """How a query reaches its documents."""

    COLLECTION = "collection"
    IDS = "ids"
    PREFIX = "prefix"
    INDEX = "index"
    AUTO_INDEX = "auto index"
    REPORT = "report"
    FIND = "find"


class Paging(Protocol):
    """The page that a request asks for."""

    @property
    def start(self) -> int: ...
    @property
    def page_size(self) -> int: ...


class Page(msgspec.Struct, frozen=True):
    """The results to return: at most `take`, after skipping `skip`. `limited` is the query's own `limit`, if any."""

    skip: int
    take: int
    limited: int | None = None


class Plan(msgspec.Struct, frozen=True):
    """How a query reaches its documents, with the details that this kind of access needs.

    collection: as the query spells it; None for everything, and for named indexes. ids: in lower case, in order.
    reasons: sentences that say why, for people. report: the whole query of a report; `query` then has only
    the clauses that apply to its finished results.
    """

    query: Query
    access: Access
    page: Page
    collection: str | None = None
    ids: tuple[str, ...] = ()
    prefix: str = ""
    index_name: str = ""
    requirements: AutoIndexDefinition | None = None
    reasons: tuple[str, ...] = ()
    report: Query | None = None

    @property
    def counts_passed(self) -> bool:
        """Whether the total counts only the matches that have passed the filter."""
        has_index = self.access in (Access.INDEX, Access.AUTO_INDEX)
        return self.query.filter is not None and (not has_index or field_filter_of(self.query) is not None)

    @property
    def matched_page(self) -> Page:
        """The page that matching has to return.

        With `distinct` or `filter` that is all matches, because only the finished results show which are on the page.
        """
        distinct = self.query.select is not None and self.query.select.distinct
        return Page(0, PAGE_SIZE_MAX) if distinct or self.query.filter is not None else self.page


def plan(query: Query, request: QueryRequest, values: Values) -> Plan:
    """The plan of a query. Raises InvalidQuery for what no plan can answer."""
    if query.when_tests:
        query = _with_chosen_clauses(query, evaluate_tests(query, values.parameters))
    page = page_of(query, request, values)
    source = query.source
    if source.revisions:
        raise InvalidQuery("(Revisions = true) is allowed only in subscriptions")
    if is_report(query):
        return _report_plan(query, page)
    if find_of(query) is not None:
        return _find_plan(query, page)
    if source.kind is SourceKind.INDEX and query.group_by:
        raise InvalidQuery("group by is allowed only on a collection. To group in an index, give it a reduce.")
    if request.debug == "entries" and selects_by_terms(query):
        raise InvalidQuery("facets and suggestions have no index entries. Remove 'debug=entries' or the select clause.")
    query, needs, reasons = _needs_of(query)
    if source.kind is SourceKind.INDEX:
        return Plan(query, Access.INDEX, page, index_name=source.name, reasons=("the query names the index",))
    collection = _collection(query)
    if needs is not None:
        return Plan(query, Access.AUTO_INDEX, page, collection, requirements=needs, reasons=reasons)
    if query.where is None or is_true(query.where):
        return Plan(query, Access.COLLECTION, page, collection, reasons=("the query has no condition on a field",))
    prefix = prefix_of_ids(query.where)
    if prefix is not None:
        text = values.text(prefix, "the prefix of an id")
        return Plan(
            query,
            Access.PREFIX,
            page,
            collection,
            prefix=text,
            reasons=("documents are read by the prefix of their ids",),
        )
    ids = document_ids(query.where, values)
    return Plan(query, Access.IDS, page, collection, ids=ids, reasons=("documents are found by their ids",))


def _find_plan(query: Query, page: Page) -> Plan:
    check_calls(replace(query, where=None))
    collection = None if query.source.kind is SourceKind.INDEX else _collection(query)
    is_distinct = query.select is not None and query.select.distinct
    if not collection or query.group_by or query.order_by or query.filter or is_distinct or selects_by_terms(query):
        raise InvalidQuery("pynori.find() needs a collection, and allows only select, include, load and limit")
    return Plan(query, Access.FIND, page, collection, reasons=("the find reads a value index, or scans",))


def _report_plan(query: Query, page: Page) -> Plan:
    rest = replace(query, where=None, filter=None, order_by=(), loads=())
    reasons = ("the query is a report, which scans the collection and builds no index",)
    return Plan(rest, Access.REPORT, page, _collection(query), reasons=reasons, report=query)


def for_request(shape_plan: Plan, request: Paging, values: Values) -> Plan:
    """Return a plan for another request of the same shape. Raises InvalidQuery."""
    query = shape_plan.query
    page = page_of(query, request, values)
    if shape_plan.access is Access.IDS and query.where is not None:
        return msgspec.structs.replace(shape_plan, page=page, ids=document_ids(query.where, values))
    if shape_plan.access is Access.PREFIX and query.where is not None and (prefix := prefix_of_ids(query.where)):
        return msgspec.structs.replace(shape_plan, page=page, prefix=values.text(prefix, "the prefix of an id"))
    return msgspec.structs.replace(shape_plan, page=page)


def can_scan(plan: Plan) -> bool:
    """Return whether a scan can take the place of a plan's index. Locations and vectors are too slow to index."""
    if plan.requirements is None or plan.collection is None or plan.collection.startswith("@"):
        return False
    return not any(field.spatial or field.vectors for field in plan.requirements.fields.values())


def explanation(plan: Plan, scans: bool = False) -> list[dict[str, str]]:
    """Return the reasons for a plan as JSON: `[{Index, Reason}]`. `scans`: a scan takes the place of its index."""
    if scans:
        reason = "no index has its fields, and it scans until it recurs"
        return [{"Index": f"collection/{plan.collection}", "Reason": reason}]
    return [{"Index": way(plan), "Reason": reason} for reason in plan.reasons]


def way(plan: Plan) -> str:
    """Return the name of what a plan reads: an index, a collection, or all documents."""
    if plan.access is Access.INDEX:
        return plan.index_name
    if plan.access is Access.AUTO_INDEX:
        return "an automatic index"
    if plan.access is Access.FIND:
        return f"find/{plan.collection}"
    return "AllDocs" if plan.collection is None else f"collection/{plan.collection}"


# The results of `_needs_of`, by the `id` of the syntax tree. The parser returns the same tree for a repeated text.
# Each value begins with that tree, which shows that the `id` has not been reused. The result follows it.
_known_needs = LruCache[int, tuple[Query, Query, AutoIndexDefinition | None, tuple[str, ...]]](RQL_CACHED_QUERIES)


def _needs_of(query: Query) -> tuple[Query, AutoIndexDefinition | None, tuple[str, ...]]:
    """Return the query as it is run, the automatic index that it needs (or None), and the reasons for that.

    The result is cached. Raises InvalidQuery if a function is called where it is not allowed.
    """
    cached = _known_needs.get(id(query))
    if cached is None or cached[0] is not query:
        check_calls(query)
        needs = None
        if query.source.kind is not SourceKind.INDEX and needs_index(query):
            needs = requirements_of(query, _collection(query))
        reasons = () if needs is None else reasons_of(needs)
        cached = query, with_group_fields(query), needs, reasons
        _known_needs.put(id(query), cached)
    return cached[1:]


# The results of `_with_chosen_clauses`. A repeated choice gives the same tree, whose needs are then known.
_known_choices = LruCache[tuple[int, Outcomes], tuple[Query, Query]](RQL_CACHED_QUERIES)


def _with_chosen_clauses(query: Query, outcomes: Outcomes) -> Query:
    """Return the query without `when()`. Raises InvalidQuery for a wrong call, also in a clause that is left out."""
    key = (id(query), outcomes)
    cached = _known_choices.get(key)
    if cached is None or cached[0] is not query:
        if not is_report(query):
            check_calls(query)
        cached = query, choose_clauses(query, outcomes)
        _known_choices.put(key, cached)
    return cached[1]


def _collection(query: Query) -> str | None:
    return None if query.source.kind is SourceKind.ALL_DOCUMENTS else query.source.name


def page_of(query: Query, request: Paging, values: Values) -> Page:
    """Combine the query's `limit` with the request's page: the later start and the smaller size apply."""
    skip = values.count(query.skip, "the start of limit") if query.skip is not None else None
    take = values.count(query.take, "the size of limit") if query.take is not None else None
    limited = None if take is None or take >= PAGE_SIZE_MAX else take
    smaller = request.page_size if take is None else min(take, request.page_size)
    start = min(max(skip or 0, request.start), sys.maxsize - PAGE_SIZE_MAX)  # so that its end is a valid position
    return Page(start, smaller, limited)


def needs_index(query: Query) -> bool:
    """Whether the query needs an index, since storage order and ids are not enough."""
    if query.group_by or query.order_by or selects_by_terms(query):
        return True
    return not (query.where is None or is_true(query.where) or is_about_ids(query.where))


def has_result_for_each_match(query: Query) -> bool:
    if query.select is None:
        return True
    if query.loads or query.select.script is not None:
        return False
    return all(isinstance(field.expression, Path) or is_id(field.expression) for field in query.select.fields)


def selects_by_terms(query: Query) -> bool:
    """Whether the query selects facets or suggestions, which are made of an index's terms."""
    fields = query.select.fields if query.select is not None else ()
    return any(isinstance(selected.expression, Call) and is_a(selected.expression, Role.TERMS) for selected in fields)


def is_true(expression: Expression) -> bool:
    return isinstance(expression, Literal) and expression.value is True


def is_about_ids(where: Expression) -> bool:
    """Whether this is a single condition that names documents by their ids."""
    if isinstance(where, Comparison):
        return where.operator == "=" and is_id(where.left)
    if isinstance(where, In):
        return not where.every and is_id(where.value)
    return prefix_of_ids(where) is not None


def prefix_of_ids(where: Expression) -> Expression | None:
    """The prefix in `startsWith(id(), prefix)`; None for any other condition."""
    return where.arguments[1] if is_call(where, "startsWith") and is_id(where.arguments[0]) else None


def document_ids(where: Expression, values: Values) -> tuple[str, ...]:
    """The ids that a comparison or an `in` names, once each, in the order in which documents are kept by id."""
    assert isinstance(where, Comparison | In), "needs_index says that this is a condition on ids"
    id_values = values.scalars((where.right,) if isinstance(where, Comparison) else where.options)
    ids = [lower(value) for value in id_values if isinstance(value, str)]
    return tuple(ids if len(ids) == 1 else gil.in_order(ids))
