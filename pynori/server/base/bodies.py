"""Validates the bodies of administrative requests and of compare-exchange values, before anything is changed.

The general check of field types, `typed`, is defined in `pynori.parts.fields` and re-exported here.
"""

from __future__ import annotations

import contextlib
from datetime import UTC
from typing import Any

import msgspec

from pynori.errors import InvalidArgument, InvalidJson, LimitExceeded
from pynori.limits import COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX, STATE_COMMAND_SIZE_BYTES_MAX
from pynori.parts.fields import (
    NAMED_OBJECTS,
    NAMED_TEXTS,
    NUMBER,
    OBJECT,
    OBJECTS,
    SHOWN_SIZE_MAX,
    SWITCH,
    TEXT,
    TEXTS,
    FieldType,
    typed,
)
from pynori.runtime.time.clock import wire_ticks
from pynori.runtime.time.durations import timespan_ms
from pynori.runtime.time.timestamps import parse_timestamp

__all__ = [
    "NAMED_OBJECTS", "NAMED_TEXTS", "NUMBER", "OBJECT", "OBJECTS", "SWITCH", "TEXT", "TEXTS", "FieldType",
    "ValueBody", "duration_ms", "expiry_of", "not_supported", "typed", "value_of",
]  # fmt: skip

DURATION_DAYS_MAX = 36_500  # so that it can be added to any date of our time


def duration_ms(field: str, value: Any) -> int:
    """Return the duration in a field of a task in milliseconds, or 0 for null.

    Raises InvalidArgument for a malformed duration. That includes a bare number other than 0, since it has no unit.
    """
    if not str(value or "").strip("0:."):  # null, 0, or a duration such as 00:00:00
        return 0
    with contextlib.suppress(InvalidArgument):
        if isinstance(value, str) and 0 < timespan_ms(value) <= DURATION_DAYS_MAX * 86_400_000:
            return timespan_ms(value)
    raise InvalidArgument(
        f"'{field}' must be a duration of the form hh:mm:ss or days.hh:mm:ss, of at most {DURATION_DAYS_MAX:,} days, "
        f"got {str(value)[:SHOWN_SIZE_MAX]}"
    )


def not_supported(field: str, feature: str) -> InvalidArgument:
    """Return the error for a field that asks for a feature which this server does not have."""
    return InvalidArgument(f"'{field}' asks for {feature}, which this version does not support. Omit the field.")


class ValueBody(msgspec.Struct, omit_defaults=True):
    """A compare-exchange value as clients send it. The value itself is in `Object`."""

    Object: msgspec.Raw = msgspec.Raw(b"null")
    metadata: msgspec.Raw = msgspec.field(default=msgspec.Raw(), name="@metadata")


class ExpiringMetadata(msgspec.Struct):
    expires: str | None = msgspec.field(default=None, name="@expires")


def value_of(body: bytes) -> tuple[bytes, int]:
    """Return the JSON to store for a compare-exchange value, and its expiration time in ticks, or 0 for none.

    Raises InvalidJson, InvalidArgument or LimitExceeded.
    """
    # Refuse such a body unparsed, whatever it holds, since parsing would take long.
    if len(body) > STATE_COMMAND_SIZE_BYTES_MAX:
        limit = f"COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX ({COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX})"
        raise LimitExceeded(f"the value is longer than {limit}")
    try:
        value = msgspec.json.decode(body, type=ValueBody)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f'the value must have the form {{"Object": ...}}: {error}') from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"the request body is not valid JSON: {error}") from None
    return msgspec.json.encode(value), expiry_of(value)


def expiry_of(value: ValueBody) -> int:
    """Return the `@expires` time of a value in ticks, or 0 if it has none. A timestamp without a zone is in UTC."""
    if b"@expires" not in bytes(value.metadata):
        return 0
    try:
        text = msgspec.json.decode(value.metadata, type=ExpiringMetadata).expires
        if text is None:
            return 0
        expires_at = parse_timestamp(text)
        return wire_ticks(expires_at if expires_at.tzinfo is not None else expires_at.replace(tzinfo=UTC))
    except (msgspec.ValidationError, ValueError, OverflowError) as error:
        raise InvalidArgument(f"'@expires' of the value's metadata must be a timestamp: {error}") from None
