"""The values of a report in Python: JSON data whose numbers are integers and Decimals."""

from __future__ import annotations

import json
import re
from datetime import datetime
from decimal import Context, Decimal
from typing import Any, Final, NamedTuple

import msgspec

from pynori.limits import DECIMAL_SUM_DIGITS

MISSING: Final[Any] = object()
EXACT: Final = Context(prec=DECIMAL_SUM_DIGITS, traps=[])
NUMBERS: Final = (int, Decimal)
_PLAIN_DIGITS_MAX: Final = 100  # A longer whole number is a Decimal, and may be written with an exponent.
_OFFSET_MINUTES_MAX: Final = 14 * 60
_TIMESTAMP: Final = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)(?:([T ])(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:Z|([+-])(\d\d):([0-5]\d))?)?", re.ASCII
)

to_json = msgspec.json.Encoder(decimal_format="number").encode
_to_sorted_json = msgspec.json.Encoder(decimal_format="number", order="sorted").encode


class Timestamp(NamedTuple):
    parts: tuple[int, ...]  # from the year to the second, as they are written
    ticks: int
    is_strict: bool  # It is a date, or has a "T" and seconds. Only those compare as points in time.


def timestamp_of(value: Any) -> Timestamp | None:
    match = _TIMESTAMP.fullmatch(value) if type(value) is str else None
    if match is None:
        return None
    year, month, day, hour, minute, second = parts = tuple(int(match[group] or 0) for group in (1, 2, 3, 5, 6, 7))
    offset_minutes = int(match[10] or 0) * 60 + int(match[11] or 0)
    try:
        days = datetime(year, month, day, hour, minute, second).toordinal()
    except ValueError:
        return None
    if offset_minutes > _OFFSET_MINUTES_MAX:
        return None
    minutes = (days * 24 + hour) * 60 + minute + (offset_minutes if match[9] == "-" else -offset_minutes)
    ticks = (minutes * 60 + second) * 10**7 + int((match[8] or "")[:7].ljust(7, "0"))
    return Timestamp(parts, ticks, match[4] is None or (match[4] == "T" and match[7] is not None))


def ticks_of(value: Any) -> int | None:
    """Return the point in time that a value stands for, if any."""
    timestamp = timestamp_of(value)
    return timestamp.ticks if timestamp is not None and timestamp.is_strict else None


def bounded(number: Decimal) -> Decimal | None:
    """Return a number, or None if it is so great that a sum could not keep its digits."""
    return number if number.is_finite() and (not number or number.adjusted() < DECIMAL_SUM_DIGITS) else None


def decimal_of(digits: str) -> Decimal | None:
    return bounded(EXACT.create_decimal(digits))


def _integer_of(digits: str) -> int | Decimal | None:
    return int(digits) if len(digits) <= _PLAIN_DIGITS_MAX else decimal_of(digits)


from_json = json.JSONDecoder(parse_float=decimal_of, parse_int=_integer_of).decode


def normalized(value: Any) -> Any:
    """Return the one form in which equal values are shown, such as 1 for 1.0."""
    kind = type(value)
    if kind is Decimal:
        value = EXACT.normalize(value)
        return int(value) if value.adjusted() < _PLAIN_DIGITS_MAX and value == int(value) else value
    if kind is list:
        return list(map(normalized, value))
    if kind is dict:
        return {name: normalized(member) for name, member in value.items()}
    return None if value is MISSING else value


def identity_of(value: Any) -> Any:
    """Return something hashable that is equal only for the values of one group."""
    return _to_sorted_json(normalized(value)) if type(value) in (bool, list, dict) else value


def rank_of(value: Any) -> tuple[Any, ...]:
    """Return a key that orders all values: null, booleans, numbers, timestamps, other strings, arrays and objects."""
    kind = type(value)
    if kind in NUMBERS or kind is float:
        return 2, value
    if kind is str:
        ticks = ticks_of(value)
        return (4, value) if ticks is None else (3, ticks, value)
    if value is None or value is MISSING:
        return (0,)
    return (1, value) if kind is bool else (5, identity_of(value))
