"""The string and the duration that an index sees in a value (`ext/pynori_core/index/times.pyx`)."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from typing import Any, Final

from pynori.indexes.entries import INTEGER_MAX, INTEGER_MIN
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX
from pynori.queries.reports.values import NUMBERS, ticks_of, to_json

DATE_LENGTH: Final = len("2024-05-01")
_SECOND: Final = 10**7  # in ticks
_DAY: Final = 86_400 * _SECOND
ALL_TICKS: Final = range(_DAY, (datetime.max.toordinal() + 1) * _DAY)  # as `ticks_of` counts them
_DURATION: Final = re.compile(r"(-?)(?:(\d{1,8})\.)?(\d\d):([0-5]\d):([0-5]\d)(?:\.(\d+))?", re.ASCII)
_ZONE: Final = re.compile(r"(?:Z|[+-]\d\d:\d\d)$")


def duration_ticks(value: Any) -> int | None:
    """Return the ticks of a string such as `1.02:30:00`, or None for any other value."""
    match = _DURATION.fullmatch(value) if type(value) is str else None
    if match is None:
        return None
    days, hours, minutes, seconds = (int(match[group] or 0) for group in (2, 3, 4, 5))
    ticks = days * _DAY + ((hours * 60 + minutes) * 60 + seconds) * _SECOND + int((match[6] or "")[:7].ljust(7, "0"))
    ticks = -ticks if match[1] else ticks
    return ticks if INTEGER_MIN <= ticks <= INTEGER_MAX and not (days and hours > 23) else None


def spelling_of(value: Any) -> str | None:
    """Return the string with which an index compares a bound, a prefix or a suffix, or None if a value has none."""
    if type(value) is bool:
        return to_json(value).decode()
    if type(value) in NUMBERS:
        is_integer = INTEGER_MIN <= value <= INTEGER_MAX and value == int(value)
        return repr(int(value) if is_integer else float(value))
    if type(value) is not str:
        return None
    if (ticks := duration_ticks(value)) is not None:
        return _duration_text(ticks)
    if len(value) > DATE_LENGTH and (ticks := ticks_of(value)) is not None and ticks in ALL_TICKS:
        return utc_text(ticks) + ("Z" if _ZONE.search(value) else "")
    return value.encode()[:QUERY_TEXT_PART_SIZE_BYTES_MAX].decode(errors="ignore")


def utc_text(ticks: int) -> str:
    """Return a point in time with seven decimals and without a zone."""
    seconds, fraction = divmod(ticks - _DAY, _SECOND)
    return f"{(datetime.min + timedelta(seconds=seconds)).isoformat()}.{fraction:07}"


def _duration_text(ticks: int) -> str:
    days, rest = divmod(abs(ticks), _DAY)
    clock = utc_text(_DAY + rest).partition("T")[2].removesuffix(".0000000")
    return ("-" if ticks < 0 else "") + (f"{days}." if days else "") + clock
