"""The `total` of a page when counting has to read every match, which is worth doing only for a program that uses it.

An attribute cannot be awaited, so the asyncio form counts ahead, in its thread. It stops doing so for a kind of query
whose total has never been read. If that guess turns out wrong, one access blocks, and later ones are counted ahead.
A database that is closed first counts for the pages that the program still holds, within a budget.
"""

from __future__ import annotations

import warnings
from typing import Any

from pynori.api.names import NAMES_CACHED
from pynori.api.querying.matching import Matching
from pynori.errors import PynoriError
from pynori.runtime.system.imports import loaded
from pynori.runtime.threadsafe.cache import LruCache

_is_total_read: LruCache[tuple[Any, str, str], bool] = LruCache(NAMES_CACHED)  # by class, collection and condition


class LateCount:
    """Calling it returns the number of matches."""

    def __init__(self, matching: Matching[Any], candidates: int) -> None:
        self._matching = matching
        self._candidates = candidates
        self._is_given_up = False
        self._kind = matching.documents.model, matching.documents.name, matching.upper.text
        self._total: int | None = None
        matching.documents.database.late_counts.add(self)

    def count_ahead(self) -> None:
        if (is_read := _is_total_read.get(self._kind)) is None:
            _is_total_read.put(self._kind, False)
        if is_read is not False:
            self._total = self._matching.count()

    def settle(self, candidates_max: int) -> int:
        """Count, if that is still possible and cheap enough. Return how much of that budget it has spent."""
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
            message = "`total` is only an upper bound, because the database was closed before the matches were counted."
            warnings.warn(message, RuntimeWarning, stacklevel=4)
            return self._candidates
        running_loop = loaded("asyncio", "_get_running_loop")
        if running_loop is not None and running_loop() is not None:
            message = "`total` has to read every match, which blocks the event loop. Use `await selection.count()`."
            warnings.warn(message, RuntimeWarning, stacklevel=4)
        self._total = self._matching.count()
        return self._total
