"""Decides when a query that scans has recurred often enough to get an automatic index."""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

from pynori_core.base import xxh3_64_of

from pynori import limits
from pynori.runtime.threadsafe.cache import LruCache

if TYPE_CHECKING:
    from pynori.documents.scan_counts import ScanCounts
    from pynori.indexes.auto import AutoIndexDefinition
    from pynori.queries.plan.planner import Plan

NEEDS_KEPT: Final = 256
# This only approximates RQL's lexer. A mistake merges or splits counts, and changes no result.
_VALUE_OR_SPACE: Final = re.compile(r"""'(?:[^'\\]|\\.)*+'?|"(?:[^"\\]|\\.)*+"?|\$\w+|-?\b\d[\w.]*|\s+""")


class Recurrence:
    """Counts the recent scans for each shape and for each set of fields. Any thread may use it."""

    def __init__(self, counts: ScanCounts) -> None:
        self._counts = counts
        self._widest_needs: LruCache[Hashable, AutoIndexDefinition] = LruCache(NEEDS_KEPT)  # by `_roots_key`

    def widest_like(self, need: AutoIndexDefinition) -> AutoIndexDefinition:
        """Return a need, or that of a scan which has also read other forms of its fields, such as their lengths.

        One call of the Python API sends several such queries, which are to share one index.
        """
        widest = self._widest_needs.get(_roots_key(need))
        return widest if widest is not None and widest.covers(need) else need

    def recurs(self, plan: Plan) -> bool:
        """Return whether a query has used up its scans, and is to get an index."""
        if self._counts.count(_fields_key(plan)) >= limits.QUERY_FIELD_SCANS_MAX:
            return True
        return self._counts.count(_shape_key(plan)) >= limits.QUERY_SHAPE_SCANS_MAX

    def note_scan(self, plan: Plan) -> None:
        self._counts.add(_fields_key(plan), 1)
        self._counts.add(_shape_key(plan), 1)
        need = _need_of(plan)
        self._widest_needs.put(_roots_key(need), self.widest_like(need))

    def note_failure(self, plan: Plan) -> None:
        """Use up the scans of a shape, because one of them has shown that it needs an index."""
        self._counts.add(_shape_key(plan), limits.QUERY_SHAPE_SCANS_MAX)


def _need_of(plan: Plan) -> AutoIndexDefinition:
    assert plan.requirements is not None, "only a query for an automatic index scans"
    return plan.requirements


def _roots_key(need: AutoIndexDefinition) -> Hashable:
    """Return the collection of a need, and the top-level members that it reads, apart from metadata."""
    roots = (re.split(r"[.\[]", name)[0] for name in need.fields if "@" not in name)
    return need.collection, frozenset(roots)


def _fields_key(plan: Plan) -> str:
    return _digest(_need_of(plan).name)


def _shape_key(plan: Plan) -> str:
    """Return what the runs of a query share, whatever their values.

    The size of the page belongs to it, since one question may ask for a count and for ever longer pages.
    """
    text = _VALUE_OR_SPACE.sub("", plan.query.text)
    return _digest(f"{_need_of(plan).name} {text} {plan.page.take}")


def _digest(text: str) -> str:
    return f"{xxh3_64_of(text.encode(errors='replace')):016x}"
