"""Moves reads that would wait for the disk (*cold* reads) off the event loop, once they have become frequent.

A read on the loop cannot know in advance that it will wait. So the first cold reads do block the loop, and the code
that notices calls `note_wait`. When these waits add up, `are_likely` is set. A load or a patch then has threads fetch
its documents first (`bulk/fetching.pyx`), unless they are known to be in memory. This mode ends after a period in which
the fetches have hardly needed the disk.

In this mode all reads are slower, even those that find their pages in memory. So the period is short at first, which
lets a burst of misses pass quickly. It doubles each time that the loop has to wait again soon after the mode has ended.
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
    """Tracks the disk waits of one database, and prefetches documents when needed. Belongs to its event loop."""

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
        self._waited_ms = 0.0  # How long the loop has waited since `_counting_since`.
        self._counting_since = -math.inf  # in seconds of the loop's clock
        self._period_ms = _FIRST_PERIOD_MS  # between two reviews
        self._ended_at = -math.inf  # when reads last returned to the loop, in seconds of its clock
        self.are_likely = False

    def note_wait(self, duration_ms: float) -> None:
        """Record that a read on the loop has waited for the disk, and start prefetching if such waits add up."""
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
        """Continue prefetching for another period if the fetches have waited enough, and otherwise stop it."""
        fetcher = self._fetcher
        self.are_likely = fetcher is not None and fetcher.waited_ms >= COLD_WAITS_MS_MIN
        if fetcher is not None and self.are_likely:
            fetcher.waited_ms = 0
            self._loop.call_later(self._period_ms / 1_000, self._review)
        else:
            self._ended_at = self._loop.time()

    @with_our_errors
    def fetch(self, ids: list[str], includes: list[str]) -> asyncio.Future[None] | None:
        """Start to prefetch documents and their includes. Return a future to await, or None if they can be read now."""
        fetcher = self._fetcher
        if fetcher is None or (not includes and fetcher.are_resident(ids)):
            return None
        future: asyncio.Future[None] = self._loop.create_future()
        if fetcher.begin(ids, includes, future):
            self._loop.call_soon(fetcher.start)  # Start together with the other requests of this loop iteration.
        return future

    async def close(self) -> None:
        """Finish the fetches under way, and end the threads."""
        fetcher, self._fetcher, self._is_closed = self._fetcher, None, True
        if fetcher is not None:
            await self._loop.run_in_executor(None, fetcher.close)
            self._loop.remove_reader(fetcher.descriptor)
            while fetcher.finish():
                pass
