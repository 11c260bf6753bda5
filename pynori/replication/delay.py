"""Decides which items are old enough to be sent on a link with a delay.

An item's age is the time since its last change. Imports and wrong clocks can date a change in the future, so an item is
also old enough once the link has known of it for as long as the delay. If the clock jumps forward, the time before the
jump is used, so that nothing is sent early. Times are in *ticks* of 100 ns, as documents store them.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import NamedTuple

from pynori.runtime.time.clock import Clock, wire_ticks
from pynori.runtime.time.clock_watch import ClockWatch

TICKS_PER_MS = 10_000


class _Maturity(NamedTuple):
    """At the monotonic time `due_ms`, the link will have known all items up to `etag` for the whole delay."""

    due_ms: float
    etag: int


class Delay:
    """Tracks the delay of one link. A `delay_ms` of 0 means that it has none."""

    def __init__(self, delay_ms: int, clock: Clock) -> None:
        self._delay_ms = delay_ms
        self._clock = clock
        self._watch = ClockWatch(clock)
        self._due_ms = 0.0  # monotonic time at which the next item is old enough
        self._maturity: _Maturity | None = None
        self._old_etag = 0  # items up to this etag are old enough, whatever their time of change

    def bounds(self) -> tuple[int, int]:
        """Return the argument `until` of `Database.outgoing`, or (0, 0) if there is no delay.

        It has the latest time of change that may be sent, and the etag up to which items may be sent whatever their
        time.
        """
        if not self._delay_ms:
            return 0, 0
        if self._maturity is not None and self._maturity.due_ms <= self._clock.monotonic_ms():
            self._old_etag = self._maturity.etag
            self._maturity = None
        return max(1, self._now_ticks() - self._delay_ms * TICKS_PER_MS), self._old_etag

    def hold(self, ticks: int, last_etag: int) -> None:
        """Note that the next item, last changed at `ticks`, is too young to send. `last_etag` is the database's."""
        now_ms = self._clock.monotonic_ms()
        self._maturity = self._maturity or _Maturity(now_ms + self._delay_ms, last_etag)
        age_ms = (self._now_ticks() - ticks) / TICKS_PER_MS
        self._due_ms = min(now_ms + self._delay_ms - age_ms, self._maturity.due_ms)

    def wait_ms(self) -> float:
        """How long the link has to wait before it reads again."""
        return max(0.0, self._due_ms - self._clock.monotonic_ms()) if self._delay_ms else 0.0

    def _now_ticks(self) -> int:
        return wire_ticks(datetime.fromtimestamp(min(self._watch.reading()) / 1_000, UTC))
