"""Puts merged groups that tie into the order of their keys, so that pages do not depend on a node's earlier merges.

An index leaves ties in the order of its entries. A whole merge writes those by key, and a changed group
keeps its entry. Only the *late* entries, which later merges have added, must therefore be sorted into a page.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from pynori_core.index import Ordered, sort_keys

from pynori.queries.match.entries import Ids
from pynori.queries.match.found import Found
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.order import is_field, is_sorted_by_index, keys_of
from pynori.queries.plan.grouping import GROUP_FIELDS, order_of
from pynori.queries.plan.planner import Page
from pynori.queries.values import FUNCTIONS
from pynori.rql.ast import Call, Order, Query, walk
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori.indexes.group_merge import MergedGroups

# The functions of a condition that neither rank entries nor choose among them by their order.
UNRANKED_CALLS: Final = frozenset((*GROUP_FIELDS, *FUNCTIONS, "exact", "exists", "startsWith", "endsWith", "regex"))


def can_place_late_groups(query: Query) -> bool:
    """Return whether only fields decide the order of a query. Any other query needs a whole merge."""
    orders = order_of(query)
    nodes = () if query.where is None else walk(query.where)
    is_unranked = all(node.name in UNRANKED_CALLS for node in nodes if isinstance(node, Call))
    return is_unranked and is_sorted_by_index(orders) and all(map(is_field, orders))


class KeyOrderedQuery(IndexedQuery):
    """A query on merged groups with late entries."""

    def __init__(self, groups: MergedGroups, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._groups = groups

    def _find_page(self, page: Page) -> Found:
        orders = order_of(self.plan.query)
        matches = self.matcher.where(self.plan.query.where)
        early_count = bisect_right(matches, self._groups.last_early_entry)
        late = matches[early_count:]
        passed_count = max(0, page.skip - len(late))  # These precede the page wherever the late ones belong.
        skip = page.skip - passed_count
        early = self.orderer.page(matches[:early_count], orders, passed_count, skip + page.take)
        candidates = self._sorted(Ordered.of([*early, *late]), orders) if late else early
        return self._found(len(matches), candidates[skip : skip + page.take])

    def _sorted(self, entries: Ordered, orders: Sequence[Order]) -> Ids:
        snapshot = self.view.snapshot
        keys = keys_of(orders, self.names, snapshot) or []
        columns = [sort_keys(snapshot, entries, key, place == len(keys)) for place, key in enumerate(keys, 1)]
        result_ids = snapshot.documents(entries)  # They ascend among the results of one group.
        rows = zip(*columns, map(self._groups.key_of, result_ids), result_ids, entries, strict=True)
        return Ordered.of([row[-1] for row in sorted(jobs.checked(rows))])
