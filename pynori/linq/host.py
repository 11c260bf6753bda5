"""Implements in Python the parts of .NET that the engine lacks: time zones, normalization, URIs, versions, encodings.

A method of `library.py` calls one of these functions as `Native.host("name", ...)`. They are never passed null. A
ValueError makes the document fail with its message.

Timestamps and offsets are in ticks of 100 ns. In the names of functions, *clock* means the local time of a zone, as
opposed to UTC.
"""

from __future__ import annotations

import base64
import hashlib
import re
import unicodedata
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from typing import Final, Literal
from zoneinfo import ZoneInfo

from pynori_core.expressions import HOST_FUNCTIONS

from pynori.expr import regex
from pynori.linq import uris
from pynori.linq.windows_zones import WINDOWS_ZONES

_MINUTE_TICKS: Final = 600_000_000
_DAY_TICKS: Final = 1_440 * _MINUTE_TICKS
_LAST_TICK: Final = 3_652_059 * _DAY_TICKS - 1  # of the year 9999
_ZONES_CACHED: Final = 1_024  # more than there are
_PATTERNS_CACHED: Final = 256
_MARKS_IN_A_ROW_MAX: Final = 1_000  # normalization sorts them in quadratic time
_MARKS: Final = re.compile(r"[^\0-\u02ff\w]+")
_VERSION: Final = re.compile(r"\s*\+?\d{1,10}\s*(?:\.\s*\+?\d{1,10}\s*){1,3}", re.ASCII)
_CODECS: Final = {
    "UTF8": "utf-8", "Default": "utf-8", "ASCII": "ascii", "Latin1": "latin-1", "Unicode": "utf-16-le",
    "BigEndianUnicode": "utf-16-be", "UTF32": "utf-32-le",
}  # fmt: skip

# The members of the classes whose instances are strings here. The lowering asks `string_member` for them.
STRING_MEMBERS: Final = {
    "Uri": (*uris.MEMBERS, "OriginalString", "UserEscaped", "HostNameType", "IsLoopback"),
    "TimeZoneInfo": ("Id", "BaseUtcOffset", "DisplayName", "StandardName", "DaylightName"),
}


def hosted[Function: Callable[..., object]](function: Function) -> Function:
    """Let the engine call a function by its name."""
    HOST_FUNCTIONS[function.__name__] = function
    return function


@hosted
def string_member(value: str, name: str) -> object:
    if name == "Id":
        return value
    if name not in uris.MEMBERS:
        raise ValueError(f"the member '{name}' is not supported")
    return uris.MEMBERS[name](uris.parse(value))


# ---- time zones


@lru_cache(_ZONES_CACHED)
def _zone(id: str) -> tzinfo:
    if id.upper() == "UTC":
        return UTC
    try:
        return ZoneInfo(WINDOWS_ZONES.get(id.lower(), id))
    except KeyError, ValueError, OSError:
        raise ValueError(f"there is no time zone '{id[:60]}'") from None


def _datetime(ticks: int) -> datetime:
    """Return the time of some ticks, moved away from the ends of the calendar so that any offset can be added."""
    inner_ticks = min(max(ticks, 2 * _DAY_TICKS), _LAST_TICK - 2 * _DAY_TICKS)
    return datetime.min + timedelta(microseconds=inner_ticks // 10)


def _offset_ticks(local: datetime) -> int:
    """Return the UTC offset of a time, cut to whole minutes, since .NET has no others."""
    return int((local.utcoffset() or timedelta()) / timedelta(minutes=1)) * _MINUTE_TICKS


def _offsets_at_clock(id: str, ticks: int) -> tuple[int, int]:
    """Return the offsets before and after a change of the clocks. They are equal unless the time is affected by one."""
    local = _datetime(ticks).replace(tzinfo=_zone(id))
    return _offset_ticks(local), _offset_ticks(local.replace(fold=1))


@hosted
def zone_id(id: str) -> str:
    return "UTC" if _zone(id) is UTC else id


@hosted
def offset_at_utc(id: str, ticks: int) -> int:
    return _offset_ticks(_datetime(ticks).replace(tzinfo=UTC).astimezone(_zone(id)))


@hosted
def offset_at_clock(id: str, ticks: int) -> int:
    """Return the offset at a local time. A skipped or repeated time counts as standard time, with the lower offset."""
    return min(_offsets_at_clock(id, ticks))


@hosted
def is_skipped_clock(id: str, ticks: int) -> bool:
    before, after = _offsets_at_clock(id, ticks)
    return before < after


@hosted
def is_repeated_clock(id: str, ticks: int) -> bool:
    before, after = _offsets_at_clock(id, ticks)
    return before > after


@hosted
def is_daylight_at_utc(id: str, ticks: int) -> bool:
    return bool(_datetime(ticks).replace(tzinfo=UTC).astimezone(_zone(id)).dst())


@hosted
def is_daylight_at_clock(id: str, ticks: int) -> bool:
    local = _datetime(ticks).replace(tzinfo=_zone(id))
    return bool(local.dst() and local.replace(fold=1).dst())


@hosted
def utc_to_clock(id: str, ticks: int) -> int:
    return min(max(ticks + offset_at_utc(id, ticks), 0), _LAST_TICK)


@hosted
def clock_to_utc(id: str, ticks: int) -> int:
    if is_skipped_clock(id, ticks):
        raise ValueError(f"the time does not exist in the time zone '{id}', whose clocks skip it")
    return min(max(ticks - offset_at_clock(id, ticks), 0), _LAST_TICK)


# ---- strings


@hosted
def normalize(text: str, form: Literal["NFC", "NFD", "NFKC", "NFKD"]) -> str:
    if len(text) > _MARKS_IN_A_ROW_MAX and max(map(len, _MARKS.findall(text)), default=0) > _MARKS_IN_A_ROW_MAX:
        raise ValueError(f"Normalize takes at most {_MARKS_IN_A_ROW_MAX} accents and symbols in a row")
    return unicodedata.normalize(form, text)


hosted(lru_cache(_PATTERNS_CACHED)(regex.regex_code))
hosted(regex.escaped)
hosted(uris.absolute_uri)
hosted(uris.absolute_uri_or_null)
hosted(uris.combined_uri)
hosted(uris.escape_data)
hosted(uris.unescape_data)


@hosted
def version_parts(text: str) -> list[int] | None:
    """Return the four numbers of a version, with -1 for those that it lacks, or None if it is not a version."""
    if not _VERSION.fullmatch(text):
        return None
    parts = [int(part) for part in text.split(".")]
    return [*parts, -1, -1][:4] if max(parts) < 2**31 else None


# ---- bytes


def _codec(encoding: str) -> str:
    if encoding not in _CODECS:
        raise ValueError(f"expected an Encoding, such as Encoding.UTF8, got '{encoding[:40]}'")
    return _CODECS[encoding]


@hosted
def encode(encoding: str, text: str) -> bytes:
    return text.encode(_codec(encoding), "replace")


@hosted
def decode(encoding: str, data: bytes) -> str:
    text = data.decode(_codec(encoding), "replace")
    return text.replace("\ufffd", "?") if encoding == "ASCII" else text


@hosted
def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


@hosted
def from_base64(text: str) -> bytes:
    return base64.b64decode("".join(text.split()), validate=True)


@hosted
def to_hex(data: bytes, separator: str) -> str:
    return (data.hex(separator) if separator else data.hex()).upper()


@hosted
def from_hex(text: str) -> bytes:
    return base64.b16decode(text, casefold=True)


@hosted
def digest(algorithm: str, data: bytes) -> bytes:
    return hashlib.new(algorithm, data, usedforsecurity=False).digest()
