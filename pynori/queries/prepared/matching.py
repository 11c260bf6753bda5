"""Finds the page of a prepared query in Python, with the matcher of the general path.

This serves the conditions, orders and values that a native plan does not take, such as polygons, wildcards,
boosted fields and `hybrid()`. The engine still filters, counts and writes the results.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NoReturn

import msgspec
from pynori_core.plans import NotNative

from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import LOOP_ITEMS_MAX
from pynori.queries.match.indexed import IndexedQuery, is_intersection
from pynori.queries.match.native import require
from pynori.queries.plan.grouping import order_of
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.request import PAGE_SIZE_MAX
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot

    from pynori.documents.database import Database
    from pynori.queries.match.entries import Column, Ids
    from pynori.queries.plan.planner import Plan
    from pynori.queries.prepared.index_plans import IndexPlans
    from pynori.queries.values import Values

    MatchedPage = tuple[Ids, int, Column | None, Column | None]  # entries, number of all matches, scores, distances

# Sorting cannot be interrupted by a deadline, so more matches than these are sorted in a thread, not on the event loop.
LOOP_MATCHES_MAX: Final = 100_000


class PythonMatching:
    """Finds the pages of one shape on one index. Any thread may call it.

    A call raises one of `DECLINED` if the request needs the general path, and `ScriptWouldBlock` if it needs a thread.
    """

    def __init__(self, plan: Plan, plans: IndexPlans, database: Database) -> None:
        self._plan = plan
        self._plans = plans
        self._database = database
        self._orders = order_of(plan.query)
        self._is_intersection = is_intersection(plan.query)

    def __call__(
        self, snapshot: IndexSnapshot, documents: DocumentSnapshot, values: Values, skip: int, take: int
    ) -> MatchedPage:
        """Return the page of at most `take` entries that follows the first `skip` matches."""
        require(not self._database.query_memory.size_bytes_max)  # only the general path counts the memory of matches
        require(skip <= PAGE_SIZE_MAX)
        list_item_count = sum(len(value) for value in values.parameters.values() if isinstance(value, list))
        require(list_item_count <= LOOP_ITEMS_MAX)
        if self._is_intersection:  # `intersect()` counts documents, so each must have exactly one entry
            require(snapshot.entry_count == snapshot.document_count)
        # Scripts and the embedding model may take any time, which only the general path limits.
        view = msgspec.structs.replace(self._plans.index.view(snapshot), embedder=None)
        names = self._plans.names_for(snapshot)
        indexed = IndexedQuery(self._plan, view, documents, values, _decline, once=False, sort=_decline, names=names)
        is_in_thread = jobs.current() is not None
        return run_within_deadline(partial(self._find_page, indexed, skip, take, is_in_thread))

    def _find_page(self, indexed: IndexedQuery, skip: int, take: int, is_in_thread: bool) -> MatchedPage:
        where = self._plan.query.where
        matches = None if where is None else indexed.matcher.where(where)
        total = indexed.view.snapshot.entry_count if matches is None else len(matches)
        if total > LOOP_MATCHES_MAX and not is_in_thread:
            raise ScriptWouldBlock
        ids = indexed.orderer.page(matches, self._orders, skip, take)
        scores = indexed.scores(ids)
        distances = indexed.distances(ids)
        if indexed.view.reduced:  # the engine writes no numbers into a group
            require(scores is None and distances is None)
        jobs.check()  # a late run must count as a timeout, so that its shape leaves the event loop soon
        return ids, total, scores, distances


def _decline(*arguments: object) -> NoReturn:
    """Stand in for a script runner or a custom sorter, and send a query that needs one to the general path."""
    raise NotNative
