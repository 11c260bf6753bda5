"""Matches conditions on `id()` in one snapshot of an index. Ids are compared as lower-case strings."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import compress
from typing import TYPE_CHECKING

from pynori_core.index import Matches

from pynori.indexes.entries import term_text
from pynori.limits import QUERY_PATTERN_TERMS_STEP
from pynori.queries.match.entries import NOTHING
from pynori.queries.values import Scalar, Values
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

    from pynori.rql.ast import Comparison


def compared(snapshot: IndexSnapshot, comparison: Comparison, values: Values) -> Matches:
    """Return the entries for which a comparison of `id()` holds. An id equals an array if it is among its items."""
    operator = comparison.operator
    if operator in ("=", "!="):
        equal = among(snapshot, values.scalars([comparison.right]))
        return equal if operator == "=" else snapshot.all().minus(equal)
    value = values.scalar(comparison.right)
    if value is None:
        return NOTHING
    if operator in (">", ">="):
        return snapshot.documents_between(term_text(value), None, include_low=operator == ">=")
    return snapshot.documents_between(None, term_text(value), include_high=operator == "<=")


def between(snapshot: IndexSnapshot, low: Scalar, high: Scalar) -> Matches:
    """Entries with an id from `low` to `high`. None: open."""
    return snapshot.documents_between(*(None if bound is None else term_text(bound) for bound in (low, high)))


def among(snapshot: IndexSnapshot, values: Sequence[Scalar]) -> Matches:
    """Return the entries whose document has one of these ids. Values that are not strings match nothing."""
    return snapshot.documents_in([value for value in values if isinstance(value, str)])


def chosen(snapshot: IndexSnapshot, choose: Callable[[list[str]], Sequence[bool]], within: Matches) -> Matches:
    """Return the entries of `within` whose ids `choose` accepts. It is called with many lower-case ids at a time."""
    parts = []
    for start in range(0, len(within), QUERY_PATTERN_TERMS_STEP):
        entries = within[start : start + QUERY_PATTERN_TERMS_STEP]
        parts.append(Matches.of(list(compress(entries, choose([lower(id) for id in snapshot.documents(entries)])))))
    return Matches.union_all(parts)
