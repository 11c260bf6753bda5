"""The time. All modules ask a Clock for it, so a test can stop it or move it on."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Protocol

from pynori.runtime.time.builtin import Builtin

_FIRST_DAY = Builtin.DATETIME(1, 1, 1, tzinfo=UTC)
_SECONDS_PER_DAY = 86_400
_TICKS_PER_SECOND = 10_000_000


class Clock(Protocol):
    """A source of time."""

    def monotonic_ms(self) -> float:
        """Milliseconds since some fixed moment; never goes back."""
        ...

    def now(self) -> datetime:
        """The time of day, in UTC."""
        ...


class SystemClock:
    """The machine's own clocks. freezegun sets the time of day, but does not stop the monotonic time."""

    __slots__ = ()

    def monotonic_ms(self) -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC) * 1_000.0

    def now(self) -> datetime:
        if datetime is Builtin.DATETIME:
            return Builtin.DATETIME.now(UTC)
        try:
            frozen = datetime.now(UTC)
        except IndexError:  # Another thread is just ending the freeze.
            return Builtin.DATETIME.now(UTC)
        return Builtin.DATETIME.combine(frozen.date(), frozen.timetz())


class DeletionClock(SystemClock):
    """The clock of sweeps that delete by age. A time has come only if it has for the machine and the program.

    A frozen future thus deletes no real data, and a frozen past does not lose what the program has just stored.
    """

    __slots__ = ()

    def now(self) -> datetime:
        return min(super().now(), _real_now())


class MachineClock(SystemClock):
    """The machine's time of day, whatever a test has set."""

    __slots__ = ()

    def now(self) -> datetime:
        return _real_now()


def _real_now() -> datetime:
    """Return the machine's time of day. Unlike freezegun, time-machine patches the built-in class itself."""
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if escape_hatch is not None:
        with suppress(ValueError):  # It is not travelling.
            return Builtin.DATETIME.fromtimestamp(escape_hatch.time.time(), UTC)
    return Builtin.DATETIME.now(UTC)


class ManualClock:
    """A clock that stands still until `advance` is called."""

    __slots__ = ("_monotonic_ms", "_start")

    def __init__(self, start: datetime | None = None) -> None:
        self._start = start or datetime(2026, 1, 1, tzinfo=UTC)
        self._monotonic_ms = 0.0

    def advance(self, milliseconds: float) -> None:
        if milliseconds < 0:
            raise ValueError("time does not go back")
        self._monotonic_ms += milliseconds

    def monotonic_ms(self) -> float:
        return self._monotonic_ms

    def now(self) -> datetime:
        return datetime.fromtimestamp(self._start.timestamp() + self._monotonic_ms / 1_000.0, UTC)


def wire_time(moment: datetime) -> str:
    """Format a timestamp as the protocol does, with seven fraction digits: `2026-11-20T21:17:16.2673140Z`."""
    return moment.astimezone(UTC).isoformat(timespec="microseconds")[:26] + "0Z"


def wire_ticks(moment: datetime) -> int:
    """Convert a timestamp to units of 100 ns since the year 1, as documents store it."""
    passed = moment - _FIRST_DAY
    return (passed.days * _SECONDS_PER_DAY + passed.seconds) * _TICKS_PER_SECOND + passed.microseconds * 10
