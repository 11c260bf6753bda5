"""Checks a compare-exchange value that a client or a dump gives."""

from __future__ import annotations

from datetime import UTC, datetime

import msgspec

from pynori.errors import InvalidArgument, InvalidJson, LimitExceeded
from pynori.limits import COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX, STATE_COMMAND_SIZE_BYTES_MAX
from pynori.runtime.clock import wire_ticks


class ValueBody(msgspec.Struct, omit_defaults=True):
    """A value as clients send it: what they stored is in `Object`."""

    Object: msgspec.Raw = msgspec.Raw(b"null")
    metadata: msgspec.Raw = msgspec.field(default=msgspec.Raw(), name="@metadata")


class ExpiringMetadata(msgspec.Struct):
    expires: str | None = msgspec.field(default=None, name="@expires")


def value_of(body: bytes) -> tuple[bytes, int]:
    """The JSON text to keep for a value that was sent, and when it expires, in ticks; 0: never.

    Raises: InvalidJson, InvalidArgument, LimitExceeded.
    """
    if len(body) > STATE_COMMAND_SIZE_BYTES_MAX:  # whatever it holds beside the value; reading it would take long
        limit = f"COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX ({COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX})"
        raise LimitExceeded(f"the value is longer than {limit}")
    try:
        value = msgspec.json.decode(body, type=ValueBody)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f'the value is not of the form {{"Object": ...}}: {error}') from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"the request body is not valid JSON: {error}") from None
    return msgspec.json.encode(value), expiry_of(value)


def expiry_of(value: ValueBody) -> int:
    """A moment without a zone is in UTC."""
    if b"@expires" not in bytes(value.metadata):
        return 0
    try:
        text = msgspec.json.decode(value.metadata, type=ExpiringMetadata).expires
        if text is None:
            return 0
        moment = datetime.fromisoformat(text)
        return wire_ticks(moment if moment.tzinfo is not None else moment.replace(tzinfo=UTC))
    except (msgspec.ValidationError, ValueError, OverflowError) as error:
        raise InvalidArgument(f"'@expires' of the value's metadata must be a moment in time: {error}") from None
