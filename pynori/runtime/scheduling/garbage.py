"""Chooses when a server runs full garbage collections, each of which holds up every request.

Python starts one when many objects have been allocated. That tends to be in the middle of a large request, whose
objects it then traverses for nothing, since reference counting is about to free them. This module turns automatic full
collections off, polls instead, and collects once the number of allocated blocks has dropped again.

The same holds for young objects. A few dozen requests that wait for one sync hold more of them than Python's threshold,
so each batch would be traversed several times. The threshold is raised, and what Python would have collected meanwhile
is collected at the next poll.
"""

from __future__ import annotations

import gc
import sys

from pynori import limits
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.time.clock import Clock

NEVER = 2**31 - 1
YOUNG_OBJECTS_MAX = 7_000  # above what a batch of small requests holds
YOUNG_COLLECTIONS_MAX = 1  # before the middle generation is collected too; a low number keeps that pause short
QUIET_GROWTH = 1.02  # of the allocated blocks, below which a collection can free little
QUIET_REST_TIMES = 2_000  # of the last collection's duration, for which the next one then waits


class FullCollections:
    """Schedules the garbage collections of the process. It belongs to the event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._thresholds = gc.get_threshold()
        self._blocks = sys.getallocatedblocks()  # the fewest since the last collection
        # The earliest time of the next full collection, and the time since which one has been due.
        self._next_ms = self._wanted_ms = clock.monotonic_ms()
        self._quiet_next_ms = self._next_ms  # the earliest time while the number of blocks has hardly grown

    async def run(self) -> None:
        """Poll until cancelled. Do nothing on a Python with incremental collection, which has no third threshold."""
        if not self._thresholds[2]:
            return
        gc.set_threshold(max(self._thresholds[0], YOUNG_OBJECTS_MAX), YOUNG_COLLECTIONS_MAX, NEVER)
        try:
            while True:
                await sleep_until_tick(limits.GARBAGE_POLL_MS)
                self.collect_young()
                self.look()
        finally:
            gc.set_threshold(*self._thresholds)

    def collect_young(self) -> None:
        """Collect the young generations if Python's own threshold is passed, since a cycle may hold a large buffer."""
        if gc.get_count()[0] > self._thresholds[0]:
            gc.collect(1)

    def look(self) -> None:
        """Run a full collection if one is due, unless memory use is high and it can still be postponed.

        The pause before the next collection is a multiple of the time that this one took, up to GARBAGE_WAIT_MS.
        """
        now_ms = self._clock.monotonic_ms()
        blocks = sys.getallocatedblocks()
        self._blocks = min(self._blocks, blocks)
        is_quiet = blocks < self._blocks * QUIET_GROWTH and now_ms < self._quiet_next_ms
        if gc.get_count()[2] <= self._thresholds[2] or now_ms < self._next_ms or is_quiet:
            self._wanted_ms = now_ms
            return
        is_busy = blocks > self._blocks + limits.GARBAGE_BUSY_BLOCKS
        if is_busy and now_ms < self._wanted_ms + limits.GARBAGE_WAIT_MS:
            return
        gc.collect()
        self._blocks = sys.getallocatedblocks()
        self._wanted_ms = self._clock.monotonic_ms()
        took_ms = self._wanted_ms - now_ms
        self._next_ms = now_ms + min(took_ms * limits.GARBAGE_REST_TIMES, limits.GARBAGE_WAIT_MS)
        self._quiet_next_ms = now_ms + took_ms * QUIET_REST_TIMES
