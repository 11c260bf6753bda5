"""The `total` of a page when counting has to read every match, which is worth doing only for a program that uses it.

An attribute cannot be awaited, so the asyncio form counts ahead, in its thread. It stops doing so for a kind of query
whose total has never been read. If that guess turns out wrong, one access blocks, and later ones are counted ahead.
"""

from __future__ import annotations

import warnings
from typing import Any

from pynori.api.names import NAMES_CACHED
from pynori.api.querying.matching import Matching
from pynori.runtime.cache import LruCache
from pynori.runtime.imports import loaded

_is_total_read: LruCache[tuple[Any, str, str], bool] = LruCache(NAMES_CACHED)  # by class, collection and condition


class LateCount:
    """Calling it returns the number of matches."""

    def __init__(self, matching: Matching[Any]) -> None:
        self._matching = matching
        self._kind = matching.documents.model, matching.documents.name, matching.upper.text
        self._total: int | None = None

    def count_ahead(self) -> None:
        if (is_read := _is_total_read.get(self._kind)) is None:
            _is_total_read.put(self._kind, False)
        if is_read is not False:
            self._total = self._matching.count()

    def __call__(self) -> int:
        _is_total_read.put(self._kind, True)
        if self._total is not None:
            return self._total
        running_loop = loaded("asyncio", "_get_running_loop")
        if running_loop is not None and running_loop() is not None:
            message = "`total` has to read every match, which blocks the event loop. Use `await selection.count()`."
            warnings.warn(message, RuntimeWarning, stacklevel=4)
        return self._matching.count()
