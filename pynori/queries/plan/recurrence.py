"""Counts the scans of a database's queries, in order to tell a question that is asked once from one that recurs."""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

from pynori import limits
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori.queries.plan.planner import Plan
    from pynori.runtime.time.clock import Clock

COUNTS_KEPT: Final = 4_096
_VALUE_OR_SPACE: Final = re.compile(r"""'(?:[^'\\]|\\.)*+'?|"(?:[^"\\]|\\.)*+"?|\$\w+|-?\b\d[\w.]*|\s+""")


class Recurrence(Locked):
    """The numbers of recent scans, for each shape and for each set of fields. Any thread may use it."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock
        self._counts = LruCache[Hashable, tuple[int, float]](COUNTS_KEPT)  # each with the time of its last scan

    def recurs(self, plan: Plan) -> bool:
        """Return whether a query has used up its scans, and is to get an index."""
        if self._count(_fields_key(plan)) >= limits.QUERY_FIELD_SCANS_MAX:
            return True
        return self._count(_shape_key(plan)) >= limits.QUERY_SHAPE_SCANS_MAX

    def note_scan(self, plan: Plan) -> None:
        self._add(_fields_key(plan), 1)
        self._add(_shape_key(plan), 1)

    def note_failure(self, plan: Plan) -> None:
        """Use up the scans of a shape, because one of them has shown that it needs an index."""
        self._add(_shape_key(plan), limits.QUERY_SHAPE_SCANS_MAX)

    def _count(self, key: Hashable) -> int:
        count, scanned_ms = self._counts.get(key) or (0, 0.0)
        return count if self._clock.monotonic_ms() < scanned_ms + limits.QUERY_SCANS_KEPT_MS else 0

    def _add(self, key: Hashable, count: int) -> None:
        with self._lock:
            self._counts.put(key, (self._count(key) + count, self._clock.monotonic_ms()))


def _fields_key(plan: Plan) -> str:
    assert plan.requirements is not None, "only a query for an automatic index scans"
    return plan.requirements.name


def _shape_key(plan: Plan) -> Hashable:
    """Return what the runs of a query share, whatever their values. A count is not a run of the page's query."""
    return _fields_key(plan), hash(_VALUE_OR_SPACE.sub("", plan.query.text)), plan.page.take == 0
