"""Computes `Results.total` lazily, when counting would have to read every match.

That is worth doing only if the program uses the total, so the blocking API counts at the first access.

The asyncio API cannot, because an attribute cannot be awaited. It counts ahead, as part of the query. It stops doing
so for a kind of query whose total has never been read. If that guess turns out wrong, one access blocks the event loop,
and later queries are counted ahead again.

When a database is closed, it first *settles* the counts of the results that the program still holds, within a budget. A
total that is not settled raises an error.
"""

from __future__ import annotations

import warnings
from typing import Any

from pynori.api.names import NAMES_CACHED
from pynori.api.querying.matching import Matching
from pynori.errors import DatabaseClosed, PynoriError
from pynori.runtime.system.imports import loaded
from pynori.runtime.threadsafe.cache import LruCache

_is_total_read: LruCache[tuple[Any, str, str], bool] = LruCache(NAMES_CACHED)  # by class, collection and condition


class LateCount:
    """The total of one query. Calling it returns the number of matches. `candidates` says roughly how many documents
    a count has to look at.
    """

    def __init__(self, matching: Matching[Any], candidates: int) -> None:
        self._matching = matching
        self._candidates = candidates
        self._is_given_up = False
        self._kind = matching.documents.model, matching.documents.name, matching.upper.text
        self._total: int | None = None
        matching.documents.database.late_counts.add(self)

    def count_ahead(self) -> None:
        """Count now, unless this kind of query has run before without its total being read."""
        if _is_total_read.get(self._kind) is not False:
            self._total = self._matching.count()
        if _is_total_read.get(self._kind) is None:  # only now, because an inline read may begin again
            _is_total_read.put(self._kind, False)

    def settle(self, candidates_max: int) -> int:
        """Count before the database closes, if there are at most `candidates_max` candidates. Return the budget
        spent.
        """
        if self._total is not None:
            return 0
        self._is_given_up = True
        if self._candidates > candidates_max:
            return 0
        try:
            self._total = self._matching.count()
        except PynoriError:  # the others would fail too, each perhaps after a timeout
            return candidates_max
        return self._candidates

    def __call__(self) -> int:
        _is_total_read.put(self._kind, True)
        if self._total is not None:
            return self._total
        if self._is_given_up:
            raise DatabaseClosed(
                "the database was closed before `total` was counted. Read it while the database is open."
            )
        running_loop = loaded("asyncio", "_get_running_loop")
        if running_loop is not None and running_loop() is not None:
            message = "`total` has to read every match, which blocks the event loop. Use `await selection.count()`."
            warnings.warn(message, RuntimeWarning, stacklevel=4)
        self._total = self._matching.count()
        return self._total
