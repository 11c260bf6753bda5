"""Computes the counts and aggregates of a selection.

Each comes from the cheapest source that gives what the objects would: an index, a scan within the database
(`reports.py`), or the objects themselves (`aggregates.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, TypeVar

import msgspec

from pynori.api.computed import Applied, Computed
from pynori.api.mapping import shapes
from pynori.api.querying import bounds, ordering
from pynori.api.querying.aggregates import Avg, Grouping, Groups, Max, Min, Sum
from pynori.api.querying.conditions import Among, Condition, Not
from pynori.api.querying.criteria import Criteria, Scope
from pynori.api.querying.fields import as_field
from pynori.api.querying.functions import Function
from pynori.api.querying.lookups import Lookup
from pynori.api.querying.matching import Matching
from pynori.api.querying.needed_fields import require_fields
from pynori.api.querying.paths import FieldPath, Reading
from pynori.api.querying.reports import scanned_groups
from pynori.api.querying.rows import Row
from pynori.api.querying.rql import Clause, all_of, any_of
from pynori.api.querying.sort_keys import SortKey

Result = TypeVar("Result")
_RESULT = "result"  # the name of the only column of a grouping


class Summary:
    """One such call. `new_matching` takes further conditions, and counts as a request of the session."""

    def __init__(
        self, root: FieldPath, criteria: Criteria, new_matching: Callable[..., Matching[Any]], scope: Scope | None
    ) -> None:
        self._root = root
        self._criteria = criteria
        self._make_matching = new_matching
        self._scope = scope

    def _new_matching(self, *more: Condition) -> Matching[Any]:
        """Begin a summary. In a transaction, the guards of its queries stand for the versions of its documents."""
        if self._scope is not None and self._scope.guards_reads and self._scope.query_guards is not None:
            self._scope.query_guards.replace_versions()
        return self._make_matching(*more)

    def exists(self) -> bool:
        matching = self._new_matching()
        matching.takes_any_order = True
        find_first = partial(ordering.page, matching, (), self._criteria.offset, self._criteria.limit_of_first)
        return bool(self._summarize(matching, find_first, list))

    def total(self) -> int:
        """Return the number of all matches, whatever the limit and the offset."""
        return self._new_matching().count()

    def groups(self, grouping: Grouping) -> list[dict[str, Any]]:
        return self._aggregate(self._new_matching(), grouping)

    def distinct(self, field: Computed) -> list[Any]:
        if isinstance(field, Applied | Function):
            grouping = Grouping(self._root, (), {_RESULT: field})
        else:
            grouping = Grouping(self._root, [as_field(field)], {})
        return [key for group in self.groups(grouping) for key in group.values()]

    def sum_or_mean(self, aggregate: Sum | Avg) -> Any:
        grouping = Grouping(self._root, (), {_RESULT: aggregate})
        path = grouping.columns[_RESULT]
        matching = self._new_matching()
        if (
            not self._criteria.is_paged
            and isinstance(path, FieldPath)
            and (totals := matching.at_one_moment(partial(_indexed_totals, matching, path)))
        ):
            total, count = totals
            return total if isinstance(aggregate, Sum) else total / count
        return self._aggregate(matching, grouping)[0][_RESULT]

    def extreme(self, aggregate: Min | Max) -> Any:
        """Return a field's least or greatest value. Where possible, only one document is read."""
        grouping = Grouping(self._root, (), {_RESULT: aggregate})
        path = grouping.columns[_RESULT]
        is_irregular = not isinstance(path, FieldPath) or path.is_list or path.is_fanned_out or path.is_untyped
        if is_irregular or self._criteria.is_paged:
            return self.groups(grouping)[0][_RESULT]
        assert isinstance(path, FieldPath)
        matching = self._new_matching(Not(Among(path, [None])))
        key = SortKey(path, isinstance(aggregate, Max))
        matching.takes_any_order = True
        rows = matching.at_one_moment(partial(ordering.page, matching, [key], 0, 1))
        return grouping.rows_of(_groups_of(grouping, rows))[0][_RESULT]

    def _aggregate(self, matching: Matching[Any], grouping: Grouping) -> list[dict[str, Any]]:
        """Return the rows of a grouping of the matches within `limit` and `offset`."""
        groups = None if self._criteria.is_paged else scanned_groups(matching, grouping)
        if groups is None:
            find_rows = partial(self._rows, matching)
            groups = self._summarize(matching, find_rows, lambda rows: _groups_of(grouping, rows))
        return grouping.rows_of(groups)

    def _rows(self, matching: Matching[Any]) -> Iterable[Row[Any]]:
        """Iterate over the matches within `limit` and `offset`, in any order."""
        criteria = self._criteria
        if criteria.is_paged:
            return ordering.page(matching, criteria.order, criteria.offset, criteria.limit)
        return matching.stream()

    def _summarize(
        self,
        matching: Matching[Any],
        find_rows: Callable[[], Iterable[Row[Any]]],
        summarize: Callable[[Iterator[Row[Any]]], Result],
    ) -> Result:
        """Compute a result from rows of one moment."""
        return matching.at_one_moment(lambda: summarize(iter(find_rows())))


def _groups_of(grouping: Grouping, rows: Iterable[Row[Any]]) -> Groups:
    paths = grouping.field_paths()
    return grouping.groups_of(require_fields(row, paths) for row in rows)


def _indexed_totals(matching: Matching[Any], path: FieldPath) -> tuple[Any, int] | None:
    """Return the sum and the number of values from the index, or None if they might differ from those of the
    objects.
    """
    kind, name = shapes.sole(path.kind), path.rql
    if kind not in (int, float) or path.is_fanned_out or path.is_ambiguous or "'" in name:
        return None
    if path.reading is not Reading.PLAIN or not matching.is_settled():
        return None
    has_default = any(values != [None] for values in path.fallbacks)
    irregular = any_of(
        bounds.other_forms(path),
        bounds.under_other_names(path),
        bounds.missing(path) if has_default else bounds.lacking_required(path),
    )
    if matching.has_candidate_in(irregular):
        return None
    count = matching.count_in(all_of(matching.upper, Clause(f"(exists({name}) and {name} != null)")))
    if not count:
        return None
    facets = matching.ask(
        Lookup(matching.upper, results=f" select facet(sum({name}), min({name}), max({name}))")
    ).results
    values = msgspec.json.decode(facets[0])["Values"]
    if not values or any(values[0].get(total) is None for total in ("Sum", "Min", "Max")):  # An overflow is null.
        return None
    is_exact = kind is float or max(-values[0]["Min"], values[0]["Max"]) * count < bounds.EXACT_NUMBER_MAX
    total = values[0]["Sum"]
    is_of_kind = kind is float or total == int(total)  # Another version of the class may have stored fractions.
    return (kind(total), count) if is_exact and is_of_kind else None
