"""Keeps reads that wait for the disk off the event loop, once a database is known to be larger than its memory.

A read on the loop cannot tell beforehand that it will wait. So the first ones do, and whoever notices calls
`note_wait`. When such waits add up, a load or a patch has its documents fetched by threads (`bulk/fetching.pyx`) first,
unless they are known to be in memory. That ends after a period in which the fetches have hardly needed the disk.

Reads are slower meanwhile, even those that find their pages in memory. So the period is short at first, which lets a
burst of misses pass quickly. It doubles each time that the loop has to wait again soon after reads have returned to it.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING

from pynori_core.bulk import Fetcher

from pynori.errors import with_our_errors
from pynori.limits import COLD_READS_MS, COLD_WAITS_MS_MIN

if TYPE_CHECKING:
    from pynori_core.documents import DocumentStore

_FIRST_PERIOD_MS = 50  # The period grows up to COLD_READS_MS.


class ColdReads:
    """Of one database. Belongs to its event loop."""

    __slots__ = (
        "_counting_since",
        "_ended_at",
        "_fetcher",
        "_is_closed",
        "_loop",
        "_period_ms",
        "_store",
        "_waited_ms",
        "are_likely",
    )

    def __init__(self, store: DocumentStore) -> None:
        self._store = store
        self._loop = asyncio.get_running_loop()
        self._fetcher: Fetcher | None = None
        self._is_closed = False
        self._waited_ms = 0.0  # on the loop, from `_counting_since` on
        self._counting_since = -math.inf  # in seconds of the loop's clock
        self._period_ms = _FIRST_PERIOD_MS  # between two reviews
        self._ended_at = -math.inf  # when reads last returned to the loop, in seconds of its clock
        self.are_likely = False

    def note_wait(self, duration_ms: float) -> None:
        """A read on the loop has waited for the disk."""
        if self._is_closed or self.are_likely:
            return
        now = self._loop.time()
        if now - self._counting_since > COLD_READS_MS / 1_000:
            self._counting_since = now
            self._waited_ms = 0.0
        self._waited_ms += duration_ms
        if self._waited_ms >= COLD_WAITS_MS_MIN:
            self._begin(now)

    def _begin(self, now: float) -> None:
        if self._fetcher is None:
            try:
                self._fetcher = Fetcher(self._store)
            except OSError:
                return  # without a free descriptor the loop goes on reading by itself
            self._loop.add_reader(self._fetcher.descriptor, self._fetcher.finish)
        if now - self._ended_at <= COLD_READS_MS / 1_000:
            self._period_ms = min(2 * self._period_ms, COLD_READS_MS)
        else:
            self._period_ms = _FIRST_PERIOD_MS
        self._fetcher.waited_ms = self._waited_ms  # The first review goes by the loop's waits.
        self._counting_since = -math.inf  # The loop's next wait starts a new sum.
        self._review()

    def _review(self) -> None:
        fetcher = self._fetcher
        self.are_likely = fetcher is not None and fetcher.waited_ms >= COLD_WAITS_MS_MIN
        if fetcher is not None and self.are_likely:
            fetcher.waited_ms = 0
            self._loop.call_later(self._period_ms / 1_000, self._review)
        else:
            self._ended_at = self._loop.time()

    @with_our_errors
    def fetch(self, ids: list[str], includes: list[str]) -> asyncio.Future[None] | None:
        """What to wait for before these documents are read on the loop; None: they can be read now."""
        fetcher = self._fetcher
        if fetcher is None or (not includes and fetcher.are_resident(ids)):
            return None
        future: asyncio.Future[None] = self._loop.create_future()
        if fetcher.begin(ids, includes, future):
            self._loop.call_soon(fetcher.start)  # with those of the other requests of this turn
        return future

    async def close(self) -> None:
        """Finish the fetches under way, and end the threads."""
        fetcher, self._fetcher, self._is_closed = self._fetcher, None, True
        if fetcher is not None:
            await self._loop.run_in_executor(None, fetcher.close)
            self._loop.remove_reader(fetcher.descriptor)
            while fetcher.finish():
                pass
