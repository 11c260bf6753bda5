"""Decides whether the time of day can be trusted, for work that deletes data by it. Two things make it suspect.

The first is a *jump*: the time of day has moved against the monotonic clock. A node's *steady* time is its time of day
without the jump. It follows only when the new time has held for CLOCK_JUMP_DISTRUST_MS, or the other nodes confirm it.
A jump backwards cannot cause an early deletion, so it does not make the clock suspect.

The second is *skew*: the time of day differs from the steady time of the other nodes. Their last reported times are
advanced with this node's monotonic clock. So a jump here shows at once, and the clock of a node that has failed can
still be compared with.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import datetime, timedelta
from typing import NamedTuple

from pynori import limits
from pynori.runtime.system.host import suspended_ms
from pynori.runtime.time.clock import Clock, SystemClock

NOT_COMPARED = "the clock has not been compared with those of the other nodes yet"


class Reading(NamedTuple):
    """What a node tells of its clock, in milliseconds since 1970."""

    now_ms: float
    steady_ms: float


class ClockWatch:
    """Watches the clock of one node or embedded database. Only one event loop may use it."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # All times are kept as offsets from `_elapsed_ms`, which do not change as time passes.
        self._steady = self._latest = self._offset()
        self._jumped_ms = 0.0  # when the offset became `_latest`
        self._tags: Collection[str] = ()  # of the other nodes
        self._needed = 0  # how many of them make a majority with this one
        self._others: dict[str, Reading | None] = {}  # None: its version tells no time

    def set_nodes(self, tags: Collection[str], voters: int) -> None:
        """Set the tags of the other nodes, and the number of voters of which a majority decides."""
        self._tags = tags
        self._needed = min(len(tags), voters // 2)
        self._others = {tag: reading for tag, reading in self._others.items() if tag in tags}

    def reading(self) -> Reading:
        """Return this node's time of day and steady time, for a message to the others."""
        self._look()
        elapsed_ms = self._elapsed_ms()
        return Reading(self._latest + elapsed_ms, self._steady + elapsed_ms)

    def hear(self, tag: str, reading: Reading | None) -> None:
        """Record the clock reading in a message that has just arrived from another node."""
        if tag in self._tags:
            elapsed_ms = self._elapsed_ms()
            self._others[tag] = reading and Reading(reading.now_ms - elapsed_ms, reading.steady_ms - elapsed_ms)

    def differences_ms(self) -> dict[str, float]:
        """By tag, how far the clock of each other node is ahead of this one."""
        own_offset = self._offset()
        return {
            tag: reading.now_ms - own_offset for tag, reading in sorted(self._others.items()) if reading is not None
        }

    def doubt(self) -> str:
        """Return why the clock cannot be trusted for deleting data now, or "" if it can."""
        self._look()
        if len(self._others) < self._needed:
            return NOT_COMPARED
        if differing := self._outvoted_by():
            tag, ahead_ms = next(iter(differing.items()))
            return f"the clock of this node is {distance(ahead_ms)} that of node {tag}"
        if self._latest > self._steady:
            return f"the clock has jumped forward by {_duration(self._latest - self._steady)}"
        return ""

    def is_ahead_by(self, limit_ms: float) -> bool:
        """Return whether the clock is more than `limit_ms` ahead of this node's steady time or of the other nodes."""
        return self._lead_ms() > limit_ms

    def trusted_now(self) -> datetime:
        """Return the time of day, less that lead while the clock is in doubt."""
        return self._clock.now() - timedelta(milliseconds=self._lead_ms() if self.doubt() else 0)

    def _lead_ms(self) -> float:
        return max(self._ahead_ms() or 0, self._latest - self._steady, 0)

    def date_margin_ms(self) -> int | None:
        """Return the latest date that writes may get until the next call, as an offset from the present time of day.

        The offset is negative if this clock is well ahead of the other nodes, so that writes are dated by their time.
        It is None (no limit) if no other node has reported its time. A node alone cannot tell a wrong jump from a
        correction, and a limit after a correction would date its writes in the past.
        """
        if (ahead_ms := self._ahead_ms()) is None:
            return None
        if ahead_ms <= limits.CLOCK_SKEW_MS_MAX:
            return limits.CLOCK_JUMP_MS_MAX
        # The median time of the nodes, plus two report periods for the time that passes until the next call.
        return 2 * limits.REPORT_MS - round(ahead_ms)

    def outvoted_nodes(self) -> frozenset[str]:
        """Return the other nodes whose clocks differ from the steady time of most of the rest."""
        reported = {tag: reading for tag, reading in self._others.items() if reading is not None}

        def is_outvoted(tag: str) -> bool:
            steady = [self._steady, *(reading.steady_ms for other, reading in reported.items() if other != tag)]
            # True if more than half of these steady times are too far from the node's time of day.
            return 2 * sum(abs(reported[tag].now_ms - ms) > limits.CLOCK_SKEW_MS_MAX for ms in steady) > len(steady)

        return frozenset(filter(is_outvoted, reported))

    def _ahead_ms(self) -> float | None:
        """Return how far this clock is ahead of the median of all nodes, or None if no other has reported its time.

        With an even number of clocks, the later of the middle two counts, so that a single slow clock sets no other
        back.
        """
        self._look()
        times = sorted((self._latest, *(reading.now_ms for reading in self._others.values() if reading is not None)))
        return self._latest - times[len(times) // 2] if len(times) > 1 else None

    def _outvoted_by(self) -> dict[str, float]:
        """Return how far this clock is ahead of each node that disagrees with it, or nothing unless most others do."""
        ahead = {
            tag: self._latest - reading.steady_ms
            for tag, reading in sorted(self._others.items())
            if reading is not None
        }
        differing = {tag: by_ms for tag, by_ms in ahead.items() if abs(by_ms) > limits.CLOCK_SKEW_MS_MAX}
        return differing if 2 * len(differing) > len(ahead) else {}

    def _look(self) -> None:
        """Read the clock and note a jump. The steady time follows it if the step is small, confirmed or old enough."""
        offset, elapsed_ms = self._offset(), self._elapsed_ms()
        if abs(offset - self._latest) > limits.CLOCK_JUMP_MS_MAX:
            self._jumped_ms = elapsed_ms
        self._latest = offset
        is_confirmed = any(self._others.values()) and not self._outvoted_by()
        is_small = abs(offset - self._steady) <= limits.CLOCK_JUMP_MS_MAX
        if is_small or is_confirmed or elapsed_ms - self._jumped_ms >= limits.CLOCK_JUMP_DISTRUST_MS:
            self._steady = offset

    def _offset(self) -> float:
        """Return the time of day minus `_elapsed_ms`, which changes only if the clock is set or drifts."""
        return self._clock.now().timestamp() * 1_000 - self._elapsed_ms()

    def _elapsed_ms(self) -> float:
        """Return the monotonic time plus the time spent suspended, so that waking from sleep is not a jump."""
        return self._clock.monotonic_ms() + (suspended_ms() if isinstance(self._clock, SystemClock) else 0)


def distance(ahead_ms: float) -> str:
    """Describe a difference between clocks in words, such as "3 days ahead of"."""
    return f"{_duration(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'}"


def _duration(milliseconds: float) -> str:
    units = ((86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"))
    size, name = next((unit for unit in units if milliseconds >= 2 * unit[0]), (1_000, "seconds"))
    return f"{round(milliseconds / size):,} {name}"
