"""Counters are named numbers of a document, which change without rewriting it. This module reads and changes them.

A counter has one *share* for each instance that has incremented it, and its value is the sum of the shares. Increments
on different instances thus never conflict. This module only builds the commands. The engine's writer runs them, and
merges the shares (`writer/counters.pyx`). EXTENSIONS.md has the format.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Any

import msgspec
from pynori_core.bulk import write_counters
from pynori_core.documents import CommandResult, DocumentSnapshot, StreamItem, format_database_id

from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.names import checked_name, find_named
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import INCLUDED_COUNTERS_MAX

ALL_COUNTERS = "@all_counters"  # In a list of counters to include, this stands for all of them.
COUNTED_DOCUMENTS = "counters/documents"  # id of the writer's note with the number of documents that have counters
VALUE_MIN, VALUE_MAX = -(2**63), 2**63 - 1
_HEADER = struct.Struct("<H?")  # of a row: size of the name, whether this is the counter's first version
_SHARE = struct.Struct("<QI16sq")  # etag, tag, database id, value
_OPERATION = struct.Struct("<BHq")  # action, size of the name, number


class CounterAction(IntEnum):
    """What an operation does; the numbers are those of `writer/counters.pyx`."""

    INCREMENT = 1
    PUT = 2  # Set the value, by incrementing by the difference.
    DELETE = 3
    GET = 4
    GET_ALL = 5
    EXPECT = 6  # refuse the transaction unless the counter has this value
    EXPECT_NONE = 7


CounterOperation = tuple[CounterAction, str, int]  # with the counter's name and a number


class Counter:
    """One counter, as a row holds it."""

    __slots__ = ("_shares", "is_new", "name")

    def __init__(self, body: bytes) -> None:
        size, is_new = _HEADER.unpack_from(body)
        self.is_new: bool = is_new
        self.name = body[_HEADER.size : _HEADER.size + size].decode("utf-8", "replace")
        self._shares: list[tuple[int, int, bytes, int]] = list(_SHARE.iter_unpack(body[_HEADER.size + size :]))

    @classmethod
    def of(cls, item: StreamItem) -> Counter:
        return cls(item.body)

    @property
    def value(self) -> int:
        """The sum of the shares, clamped to 64 bits, which concurrent increments on several instances can exceed."""
        return max(VALUE_MIN, min(VALUE_MAX, sum([share[3] for share in self._shares])))

    @property
    def shares(self) -> dict[str, int]:
        """What each instance has added, by its node's tag and its id."""
        return {f"{_tag_text(tag)}-{format_database_id(id)}": value for _, tag, id, value in self._shares}

    @property
    def change_vector(self) -> str:
        return ", ".join(f"{_tag_text(tag)}:{etag}-{format_database_id(id)}" for etag, tag, id, _ in self._shares)

    def detail(self, id: str, name: str = "", with_shares: bool = False) -> dict[str, Any]:
        """Return the counter as clients read it. `name` is the client's spelling of its name."""
        return {
            "DocumentId": id,
            "CounterName": name or self.name,
            "TotalValue": self.value,
            "CounterValues": self.shares if with_shares else None,
        }


def _tag_text(tag: int) -> str:
    return tag.to_bytes(4, "big").rstrip(b"\0").decode("ascii", "replace")


def find_counter(snapshot: DocumentSnapshot, id: str, name: str) -> Counter | None:
    item = find_named(snapshot, Kind.COUNTER, id, name)
    return None if item is None else Counter.of(item)


def counter_value(snapshot: DocumentSnapshot, id: str, name: str) -> int | None:
    counter = find_counter(snapshot, id, name)
    return None if counter is None else counter.value


def counters_of(snapshot: DocumentSnapshot, id: str) -> list[Counter]:
    """All counters of a document, in the order of their lower-cased names."""
    return [Counter(item.body) for item in snapshot.extensions(Kind.COUNTER, id)]


def counter_shares(snapshot: DocumentSnapshot, id: str, names: Sequence[str]) -> list[dict[str, Any] | None]:
    """Return the named counters with their shares, with None for a missing one. Without names, return all."""
    if not names:
        return [counter.detail(id, "", True) for counter in counters_of(snapshot, id)]
    counters = ((find_counter(snapshot, id, name), name) for name in names)
    return [None if counter is None else counter.detail(id, name, True) for counter, name in counters]


def included_counters(
    snapshot: DocumentSnapshot, wanted: Mapping[str, Sequence[str]], count_max: int | None = None
) -> dict[str, msgspec.Raw]:
    """Return the `CounterIncludes` of a response. `wanted` has counter names by document id. Raises: LimitExceeded."""
    included, remaining_count = {}, count_max or INCLUDED_COUNTERS_MAX
    for id, names in wanted.items():
        array, count = write_counters(snapshot, id, () if ALL_COUNTERS in names else names, remaining_count)
        included[id] = msgspec.Raw(array)
        remaining_count -= count
        if remaining_count < 0:
            raise _too_many_error()
    return included


def check_included(count: int) -> None:
    """Raise LimitExceeded if a response would include too many counters."""
    if count > INCLUDED_COUNTERS_MAX:
        raise _too_many_error()


def _too_many_error() -> LimitExceeded:
    return LimitExceeded(f"the number of included counters exceeds INCLUDED_COUNTERS_MAX ({INCLUDED_COUNTERS_MAX})")


def counter_command(id: str, operations: Iterable[CounterOperation]) -> ExtensionCommand:
    """The command that runs operations on the counters of one document. Raises: InvalidArgument, LimitExceeded."""
    parts = []
    added_names = []
    grows = False
    deletes = False
    for action, name, number in operations:
        if action in (CounterAction.INCREMENT, CounterAction.PUT):
            grows = True
            added_names.append(name)
        deletes |= action is CounterAction.DELETE
        encoded_name = b"" if action is CounterAction.GET_ALL else checked_name(name, "a counter", id)
        if not VALUE_MIN <= number <= VALUE_MAX:
            raise InvalidArgument(f"the value for counter '{name}' of document '{id}' must fit 64 bits")
        parts.append(_OPERATION.pack(action, len(encoded_name), number) + encoded_name)
    adds_to = None if deletes else added_names
    payload = b"".join(parts)
    return ExtensionCommand(Kind.COUNTER, id, payload, refuses_first=len(parts) == 1, grows=grows, adds_to=adds_to)


def operations_of(command: ExtensionCommand) -> Iterator[CounterOperation]:
    """Decode a command into the operations that `counter_command` was given."""
    offset = 0
    while offset < len(command.payload):
        action, size, number = _OPERATION.unpack_from(command.payload, offset)
        offset += _OPERATION.size + size
        yield CounterAction(action), command.payload[offset - size : offset].decode(), number


def answered_counters(result: CommandResult) -> Iterator[Counter | None]:
    """Yield the counters in a command's result.

    Each INCREMENT and GET gives its counter or None. GET_ALL gives all counters, followed by None.
    """
    answer, offset = result.payload, 1
    while offset < len(answer):
        size = int.from_bytes(answer[offset : offset + 4], "little")
        offset += 4 + size
        yield Counter(answer[offset - size : offset]) if size else None


def changed_names(result: CommandResult) -> bool:
    """Whether the command has made or deleted a counter, which gives the document a new change vector."""
    return bool(result.payload[0])
