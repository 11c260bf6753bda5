"""Writes the times that Python's classes cannot hold, those with nanoseconds or months, as ISO 8601 strings.

A value that Python can hold becomes a `datetime`, `time` or `timedelta`, and is stored as those are.
"""

from __future__ import annotations

from datetime import datetime, time, timedelta
from typing import Any

_SECOND_NS = 10**9
DAY_NS = 86_400 * _SECOND_NS
_UNITS_BELOW_NS = ("[ps]", "[fs]", "[as]")


class PreciseTime(str):
    """The string of a timestamp, time or duration with nanoseconds. `coarse` is the value without them."""

    coarse: datetime | time | timedelta


def with_nanoseconds(coarse: datetime | time | timedelta, nanoseconds: int) -> Any:
    """Return the value to store for one that is up to 999 nanoseconds greater than `coarse`."""
    if not nanoseconds:
        return coarse
    if isinstance(coarse, timedelta):
        total_ns = coarse // timedelta(microseconds=1) * 1_000 + nanoseconds
        text = ("-" if total_ns < 0 else "") + _duration_text(0, *divmod(abs(total_ns), DAY_NS))
    else:
        seconds, _, rest = coarse.isoformat(timespec="microseconds").partition(".")
        text = f"{seconds}.{rest[:6]}{nanoseconds:03}{'Z' if rest[6:] == '+00:00' else rest[6:]}"
    precise = PreciseTime(text)
    precise.coarse = coarse
    return precise


def duration_of(months: int, days: int, nanoseconds: int) -> Any:
    """Return the value to store for an interval. With months, each part has its own sign, as in PostgreSQL."""
    if months:
        return _duration_text(months, days, nanoseconds)
    return with_nanoseconds(timedelta(days, microseconds=nanoseconds // 1_000), nanoseconds % 1_000)


def _duration_text(months: int, days: int, nanoseconds: int) -> str:
    text = "P" + "".join(f"{count}{unit}" for count, unit in ((months, "M"), (days, "D")) if count)
    if not nanoseconds:
        return text
    seconds, fraction = divmod(abs(nanoseconds), _SECOND_NS)
    number = f"{seconds}.{fraction:09}".rstrip("0").rstrip(".")
    return f"{text}T{'-' if nanoseconds < 0 else ''}{number}S"


def numpy_times(value: Any) -> Any:
    """Return the value to store for a `datetime64` or `timedelta64`, or for an array of them. Raises TypeError."""
    dtype = value.dtype
    has_months = dtype.name in ("timedelta64[M]", "timedelta64[Y]")
    coarse = value.astype(f"{dtype.kind}8[us]")
    if not has_months and not (value > coarse).any():
        return coarse.tolist()
    if value.ndim:
        return list(map(numpy_times, value))
    if has_months:
        months = value.astype("m8[M]").tolist()
        return None if months is None else duration_of(months, 0, 0)
    rest = (value - coarse).astype("m8[ns]")
    if dtype.name.endswith(_UNITS_BELOW_NS) and coarse + rest != value:
        raise TypeError(f"a time must consist of whole nanoseconds, got {value}")
    return with_nanoseconds(coarse.tolist(), rest.tolist())
