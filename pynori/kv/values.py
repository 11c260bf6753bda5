"""The value types that the key-value client returns, and the validation and conversion of its arguments."""

from __future__ import annotations

import os
from datetime import timedelta
from math import ceil
from typing import TypeVar

from msgspec import Struct
from pynori_core import rpc

from pynori.errors import InvalidArgument
from pynori.rpc import messages

Data = bytes | bytearray | memoryview | str
Duration = float | timedelta
Key = TypeVar("Key", bound=Data)
_UINT64_END = 2**64


class Version(Struct, frozen=True, order=True, gc=False):
    """The position of a write in the log of its shard. `index` rises with each write of a key."""

    term: int
    index: int

    def __str__(self) -> str:
        return f"{self.term}-{self.index}"


class Entry(Struct, frozen=True, gc=False):
    """A key with its value. `ttl` is the number of seconds until it expires, or None."""

    key: bytes
    value: bytes
    version: Version
    ttl: float | None = None


class Event(Struct, frozen=True, gc=False):
    """A change of a key. `value` is None if it was deleted, and `expired` tells whether its TTL was the cause."""

    key: bytes
    value: bytes | None
    version: Version
    expired: bool = False


def shard_of(key: Data, shard_count: int = 1024) -> int:
    """The shard of a key, from 0 to `shard_count` - 1."""
    return rpc.shard_of(as_bytes(key, "key"), shard_count)


def as_bytes(data: Data, name: str) -> bytes:
    """Strings are stored as UTF-8. Raises: InvalidArgument."""
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    if not isinstance(data, str):
        raise InvalidArgument(f"{name} must be bytes or a string, got {type(data).__name__}")
    try:
        return data.encode("utf-8")
    except UnicodeEncodeError as error:
        raise InvalidArgument(f"{name} cannot be encoded as UTF-8: {error.reason}") from None


def as_seconds(duration: Duration, name: str) -> float:
    """Convert a positive duration to seconds. `name` is the argument's name for the error. Raises: InvalidArgument."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 < seconds * 1_000 < _UINT64_END:
        raise InvalidArgument(f"{name} must be a positive number of seconds or a timedelta, got {duration!r:.60}")
    return seconds


def as_id(number: object, name: str) -> int:
    """Return the id of a lease or the token of a lock. Raises: InvalidArgument."""
    if isinstance(number, bool) or not isinstance(number, int) or not 0 < number < _UINT64_END:
        raise InvalidArgument(f"{name} must be a positive integer, got {number!r:.60}. It is 0 until it is granted.")
    return number


def lock_value(value: Data | None) -> bytes:
    """Return the value of a lock's key: the given one, or else the name of this host and the id of this process."""
    if value is None:
        return f"{os.uname().nodename}:{os.getpid()}".encode(errors="replace")
    return as_bytes(value, "value")


def ttl_ms(ttl: Duration | None) -> int:
    return 0 if ttl is None else ceil(as_seconds(ttl, "ttl") * 1_000)


def version_message(version: Version | None, name: str) -> messages.Version | None:
    """Convert a caller's Version to its gRPC message. Raises: InvalidArgument."""
    if version is None:
        return None
    if not isinstance(version, Version) or not all(
        0 <= number < _UINT64_END for number in (version.term, version.index)
    ):
        raise InvalidArgument(f"{name} must be a Version, such as that of an entry, got {version!r:.60}")
    return messages.Version(version.term, version.index)


def version_of(message: messages.Version | None) -> Version:
    return Version(0, 0) if message is None else Version(message.term, message.index)


def entry_of(key: bytes, found: messages.KeyValue | messages.GetResponse) -> Entry:
    return Entry(key, found.value, version_of(found.version), found.ttl_ms / 1_000 or None)


def consistency(stale: bool) -> str:
    return "stale_ok" if stale else ""
