"""Builds the command that changes one time series. `ext/pynori_core/writer/series.pyx` carries it out.

A *rollup* is a series named `<series>@<policy>`, in which a policy aggregates another series. An *incremental* series
has a name that begins with `INC:`. Its values are incremented instead of replaced, and those of all instances add up.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Sequence
from typing import Final, Self

import msgspec
from pynori_core.documents import pack_entries, pack_sent_entries, series_time

from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.series.times import TIME_MAX, time_of
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import ID_SIZE_BYTES_MAX, SERIES_NAME_SIZE_BYTES_MAX, SERIES_VALUES_MAX
from pynori.runtime.time.timestamps import parse_timestamp

APPEND, DELETE, INCREMENT, COPY, NOTE_EXPIRY = range(5)
ROLLUP_SEPARATOR: Final = "@"  # between the name of a series and that of a policy
SENT_SIZE_BYTES_MIN: Final = 4_096  # less JSON is not worth giving up the GIL
ROLLUP_WIDTH: Final = 6  # a rollup has first, last, least, greatest, sum and count of each value


class Entry(msgspec.Struct, gc=False):
    """One entry of a series. `time` is in ISO 8601 or a number. A value may be "Infinity", and None counts as 0."""

    time: str | int
    values: tuple[float | str | None, ...]
    tag: str | None = None


def is_incremental(name: str) -> bool:
    return name[:4].lower() == "inc:" and ROLLUP_SEPARATOR not in name


class SeriesChange:
    """Operations on one series, which happen in their order. All methods raise InvalidArgument or LimitExceeded."""

    __slots__ = ("_deletes", "_grows", "_id", "_name", "_parts")

    def __init__(self, id: str, name: str, *, by_policy: bool = False) -> None:
        """Set `by_policy` to allow the creation of a rollup, which ordinary clients may not do."""
        self._id = id
        self._name = name
        self._grows = False
        self._deletes = False
        # The payload begins with a byte that says whether the series may be created, and with its name.
        self._parts = [bytes([by_policy or ROLLUP_SEPARATOR not in name]), _packed_name(id, name)]

    def append(self, entries: Sequence[Entry]) -> Self:
        """Add entries, in any order. Each replaces the one of its time."""
        if entries and is_incremental(self._name):
            raise self.refused("Cannot perform append operations on Incremental Time Series")
        return self._add(APPEND, entries)

    def append_sent(self, json: bytes, per_ms: int = 0, origin: int = 0) -> bool:
        """The fast path of `append`, for many entries in a client's JSON. Return False if it does not apply.

        `pack_sent_entries` describes the arguments.
        """
        if len(json) < SENT_SIZE_BYTES_MIN or is_incremental(self._name):
            return False
        packed = pack_sent_entries(json, SERIES_VALUES_MAX, per_ms, origin)
        if packed is not None:
            self._add_packed(APPEND, packed)
        return packed is not None

    def append_packed(self, packed: bytes) -> Self:
        """Append entries that are already in the engine's packed form, in the order of their times."""
        return self._add_packed(APPEND, packed)

    def increment(self, entries: Sequence[Entry]) -> Self:
        """Add values to those of their time."""
        if entries and not is_incremental(self._name):
            raise self.refused("Cannot perform increment operations on Non Incremental Time Series, named without INC:")
        if any(isinstance(value, str) or math.isinf(value or 0) for entry in entries for value in entry.values):
            raise self.refused("an increment must be a finite number")
        return self._add(INCREMENT, entries)

    def put(self, entries: Sequence[Entry]) -> Self:
        """Replace entries like `append`, but also in an incremental series, where it deletes and then increments."""
        if not is_incremental(self._name):
            return self.append(entries)
        for entry in entries:
            time = entry.time if isinstance(entry.time, int) else time_of(entry.time)
            self.delete(time, time)
        return self.increment(entries)

    def delete(self, low: int = 0, high: int = TIME_MAX) -> Self:
        """Delete the entries of a range, both ends included."""
        self._parts.append(struct.pack("<Bqq", DELETE, low, high))
        self._deletes = True
        return self

    def note_expiry(self, last: int) -> Self:
        """Note the latest time whose entry is lost to retention."""
        self._parts.append(struct.pack("<Bqq", NOTE_EXPIRY, 0, last))
        return self

    def copy(self, id: str, name: str, low: int = 0, high: int = TIME_MAX) -> Self:
        """Append the entries that another series has in a range."""
        source = id.encode()
        if len(source) > ID_SIZE_BYTES_MAX:
            raise self.refused("the id of the source is longer than ID_SIZE_BYTES_MAX")
        self._parts += [struct.pack("<BqqH", COPY, low, high, len(source)), source, _packed_name(id, name)]
        self._grows = True
        return self

    def command(self) -> ExtensionCommand:
        adds_to = None if self._deletes else (self._name,)
        return ExtensionCommand(Kind.SERIES, self._id, b"".join(self._parts), grows=self._grows, adds_to=adds_to)

    def refused(self, reason: str) -> InvalidArgument:
        return InvalidArgument(f"time series '{self._name}' of document '{self._id[:512]}': {reason}")

    def _add(self, operation: int, entries: Sequence[Entry]) -> Self:
        if not entries:
            return self
        width_max = SERIES_VALUES_MAX * (ROLLUP_WIDTH if ROLLUP_SEPARATOR in self._name else 1)
        try:
            packed, is_in_order = pack_entries(entries, width_max, parse_timestamp)
        except ValueError as error:
            raise self.refused(str(error)[:200]) from None
        if not is_in_order:
            in_order = sorted(entries, key=lambda each: series_time(each.time, parse_timestamp))
            packed, _ = pack_entries(in_order, width_max, parse_timestamp)
        return self._add_packed(operation, packed)

    def _add_packed(self, operation: int, packed: bytes) -> Self:
        self._parts += [struct.pack("<BI", operation, len(packed)), packed]
        self._grows = True
        return self


def bounds_of(low: object, high: object) -> tuple[int, int]:
    """Parse the ends of a range to delete or copy, truncated to milliseconds. None is an open end."""
    return 0 if low is None else time_of(low), TIME_MAX if high is None else time_of(high)


def _packed_name(id: str, name: str) -> bytes:
    if not name.strip() or min(name) < " ":
        raise InvalidArgument(f"the name of a time series of document '{id[:512]}' is empty or has a control character")
    spelling = name.encode()
    # The name of a rollup has room for that of a policy.
    if len(spelling) > SERIES_NAME_SIZE_BYTES_MAX * (2 if ROLLUP_SEPARATOR in name else 1):
        raise LimitExceeded(
            f"the name of the time series '{name[:40]}...' is longer than SERIES_NAME_SIZE_BYTES_MAX "
            f"({SERIES_NAME_SIZE_BYTES_MAX})"
        )
    return struct.pack("<H", len(spelling)) + spelling


def source_ids(payload: bytes) -> list[str]:
    """Return the ids of the documents from which the command with this payload copies entries."""
    ids = []
    _, offset = _text_at(payload, 1)
    while offset < len(payload):
        operation = payload[offset]
        if operation in (APPEND, INCREMENT):
            offset += struct.calcsize("<BI") + struct.unpack_from("<BI", payload, offset)[1]
            continue
        offset += struct.calcsize("<Bqq")
        if operation == COPY:
            id, offset = _text_at(payload, offset)
            _, offset = _text_at(payload, offset)
            ids.append(id)
    return ids


def _text_at(payload: bytes, offset: int) -> tuple[str, int]:
    """Return a string that follows its size, and the offset after it."""
    end = offset + 2 + struct.unpack_from("<H", payload, offset)[0]
    return payload[offset + 2 : end].decode(), end
