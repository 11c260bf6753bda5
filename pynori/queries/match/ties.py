"""Tells whether the results on a page depend on the order of matches that tie.

An index keeps a changed document in its place among those, whereas a scan finds it last. A program that changes the
documents of one page would therefore miss some on the next, so such a page needs a stored index.
"""

from __future__ import annotations

import heapq
from itertools import pairwise
from typing import TYPE_CHECKING

from pynori.queries.plan.planner import Plan, has_result_for_each_match, selects_by_terms
from pynori.queries.request import PAGE_SIZE_MAX
from pynori.rql.ast import OrderKind, Query, is_call, is_id

if TYPE_CHECKING:
    from pynori.queries.match.indexed import IndexedQuery


def may_cut_tie(plan: Plan) -> bool:
    """Return whether a query has a page, and an order in which matches can tie."""
    query = plan.query
    page = plan.page
    if selects_by_terms(query) or (query.group_by and not query.order_by):
        return False
    has_id = any(is_id(order.expression) and order.kind is OrderKind.IMPLICIT for order in query.order_by)
    if has_id and not _is_shuffled(query):
        return False
    is_paged = page.take > 0 and (page.skip > 0 or page.take < PAGE_SIZE_MAX)
    return is_paged or query.filter_limit is not None


def cuts_tie(indexed: IndexedQuery) -> bool:
    """Return whether an edge of the page may lie between two matches that tie."""
    plan = indexed.plan
    query = plan.query
    page = plan.page
    if query.filter_limit is not None:
        return True
    matches = indexed.all_matches()
    edges = [edge for edge in (page.skip, page.skip + page.take) if 0 < edge < len(matches)]
    if not edges:
        return False
    columns = () if _is_shuffled(query) else indexed.orderer.columns(matches, query.order_by)
    if not columns:
        return True
    keys = zip(*columns, strict=True)
    if plan.matched_page != page or not has_result_for_each_match(query):  # Only later stages find the edges.
        return any(key == next_key for key, next_key in pairwise(sorted(keys)))
    first_keys = heapq.nsmallest(edges[-1] + 1, keys)
    return any(first_keys[edge - 1] == first_keys[edge] for edge in edges)


def _is_shuffled(query: Query) -> bool:
    """Return whether a query orders by `random()`, whose numbers depend on the order of the index."""
    return any(is_call(order.expression, "random") for order in query.order_by)
