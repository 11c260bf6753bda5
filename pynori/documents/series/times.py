"""Times, ranges and periods of time series. A time is a number of milliseconds since 0001-01-01 UTC."""

from __future__ import annotations

import calendar
import re
from datetime import UTC, date, datetime, timedelta
from typing import Final

import msgspec
from pynori_core.documents import format_ticks, series_time
from pynori_core.series import parse_ticks

from pynori.errors import InvalidArgument
from pynori.runtime.time.timestamps import parse_timestamp

TICKS_PER_MS: Final = 10_000
DAY_MS: Final = 86_400_000
TIME_MAX: Final = date.max.toordinal() * DAY_MS - 1
UNIX_EPOCH: Final = (date(1970, 1, 1).toordinal() - 1) * DAY_MS
MILLISECONDS: Final = {
    "millisecond": 1, "second": 1_000, "minute": 60_000, "hour": 3_600_000, "day": DAY_MS, "week": 7 * DAY_MS,
}  # fmt: skip
MONTHS: Final = {"month": 1, "quarter": 3, "year": 12}
_TIME_ZERO: Final = datetime.min.replace(tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_YEAR_OR_MONTH: Final = re.compile(r"\d{4}(?:-\d\d)?")
_BELOW_MS: Final = re.compile(r"\.\d{3}(\d{1,4})")


def time_of(text: object) -> int:
    """Parse an ISO 8601 timestamp, cut to milliseconds. Without an offset it is in UTC. Raises InvalidArgument."""
    try:
        if isinstance(text, str):
            return series_time(text, parse_timestamp)
    except ValueError:
        pass
    raise InvalidArgument(f"expected a timestamp like 2026-12-31T23:59:59.999Z, got {str(text)[:40]!r}")


def time_at(timestamp: datetime) -> int:
    """Return the time of a timestamp that has a time zone, cut to milliseconds."""
    return (timestamp - _TIME_ZERO) // _MILLISECOND


def bound_of(text: object) -> int:
    """Parse a bound of a range or a condition like `time_of`. A bare year or month stands for its beginning."""
    is_short = isinstance(text, str) and _YEAR_OR_MONTH.fullmatch(text)
    return time_of(f"{text}-01-01"[:10] if is_short else text)


def time_text(time: int, offset_ms: int | None = None) -> str:
    """Format a time as clients read it. With an offset it is a local time, without the Z."""
    text = format_ticks(min(max(time + (offset_ms or 0), 0), TIME_MAX) * TICKS_PER_MS)
    return text if offset_ms is None else text[:-1]


def offset_of(text: object) -> int:
    """The milliseconds of an offset from UTC, such as `02:00` or `-05:30:00`. Raises InvalidArgument."""
    match = re.fullmatch(r"([+-]?)([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:\.0+)?)?", str(text).strip())
    if match is None:
        raise InvalidArgument(f"expected an offset like 02:00 or -05:30, got {str(text)[:40]!r}")
    seconds = (int(match[2]) * 60 + int(match[3])) * 60 + int(match[4] or 0)
    return seconds * (-1_000 if match[1] == "-" else 1_000)


class Range(msgspec.Struct, frozen=True):
    """A range of times that includes both ends.

    The ends are kept in ticks of 100 ns, since the caches of clients need them back exactly as they were sent.
    """

    low_ticks: int = 0
    high_ticks: int = TIME_MAX * TICKS_PER_MS

    @classmethod
    def parse(cls, low: object, high: object) -> Range:
        """Parse the two ends of a range, of which None and "" are open. Raises InvalidArgument."""
        return cls(_ticks_of(low, 0), _ticks_of(high, TIME_MAX))

    @classmethod
    def between(cls, low: int, high: int = TIME_MAX) -> Range:
        return cls(low * TICKS_PER_MS, high * TICKS_PER_MS)

    @property
    def low(self) -> int:
        """The first whole millisecond in the range."""
        return -(-self.low_ticks // TICKS_PER_MS)

    @property
    def high(self) -> int:
        return self.high_ticks // TICKS_PER_MS

    def ends(self) -> dict[str, str | None]:
        """Return the `From` and `To` of a response. An open end is null."""
        return {
            "From": format_ticks(self.low_ticks) if self.low_ticks > 0 else None,
            "To": format_ticks(self.high_ticks) if self.high < TIME_MAX else None,
        }


def _ticks_of(text: object, open_end: int) -> int:
    if text is None or text == "":
        return open_end * TICKS_PER_MS
    if isinstance(text, str) and (ticks := parse_ticks(text)) is not None:  # the form that clients send
        return ticks
    below = _BELOW_MS.search(str(text))
    return bound_of(text) * TICKS_PER_MS + (0 if below is None else int(below[1].ljust(4, "0")))


class Period(msgspec.Struct, frozen=True):
    """A duration in milliseconds or in months. It divides the calendar, from its beginning, into *frames*."""

    milliseconds: int = 0
    months: int = 0

    @classmethod
    def of(cls, count: int, unit: str) -> Period:
        """Return `count` times a unit, which is a key of MILLISECONDS or of MONTHS."""
        return cls(count * MILLISECONDS.get(unit, 0), count * MONTHS.get(unit, 0))

    def frame(self, time: int) -> tuple[int, int]:
        """The start of the frame that a time lies in, and that of the next one."""
        if not self.months:
            start = time - time % self.milliseconds
            return start, start + self.milliseconds
        day = _date_of(time)
        month = (day.year * 12 + day.month - 1) // self.months * self.months
        return min(time, _time_of_day(month, 1)), max(time + 1, _time_of_day(month + self.months, 1))

    def shift(self, time: int, count: int) -> int:
        """The time so many periods later, or earlier, within the calendar."""
        if self.months:
            day = _date_of(time)
            time = _time_of_day(day.year * 12 + day.month - 1 + count * self.months, day.day) + time % DAY_MS
        return min(max(time + count * self.milliseconds, 0), TIME_MAX)


def _date_of(time: int) -> date:
    return date.fromordinal(min(max(time, 0), TIME_MAX) // DAY_MS + 1)


def _time_of_day(months: int, day: int) -> int:
    """Return the time at which a day begins. `months` counts from the year 0.

    A day that the month lacks stands for its last one.
    """
    year, month = divmod(months, 12)
    if not date.min.year <= year <= date.max.year:
        return -DAY_MS if year < date.min.year else TIME_MAX + DAY_MS
    return (date(year, month + 1, min(day, calendar.monthrange(year, month + 1)[1])).toordinal() - 1) * DAY_MS
