"""The *columnar* response to a query: batches of columns in Arrow's layout. This module does not import the engine.

A client offers to read it, and the database chooses it for a large `select` (`queries/exports.py`). It holds
all that the JSON would, so that the client can still make objects. All numbers have 64 bits and are little-endian.

A response is one *part*, or SHARDS_MARK, the number of shards and a part of each. A part is PART_MARK and *frames*:
one with the JSON of its `Head`, one for each `Batch`, and an empty one. A frame is the number of its buffers, their
sizes, and the buffers, each padded to a multiple of 8 bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple

import msgspec

from pynori.documents.wire import COLUMNAR_MARKS
from pynori.errors import OperationFailed

PART_MARK, SHARDS_MARK = COLUMNAR_MARKS
MEDIA_TYPE: Final = b"application/x-pynori-columns"
_WORD_SIZE_BYTES: Final = 8


class Tag(IntEnum):
    """What a cell holds. `SHORTEST + n` is a float that is written with n decimal places."""

    OMITTED = 0  # The result lacks the field.
    NULL = 1
    FALSE = 2
    TRUE = 3
    INTEGER = 4
    STRING = 5
    JSON = 6  # any value, as text
    SPELLED = 7  # a float, with its text
    SHORTEST = 8  # a float that is written as `repr` does


class Head(msgspec.Struct):
    names: list[str]
    index_name: str


class Column(NamedTuple):
    """The cells of one field in a batch. A buffer is empty if no cell needs it."""

    tags: memoryview  # a byte for each row
    numbers: memoryview  # an integer or a double for each row
    offsets: memoryview  # into `texts`, for each row and for the end
    texts: memoryview


class Batch(NamedTuple):
    """Some rows. Tables do not need the first two buffers, which are compressed by zstd."""

    # A line for each row: `{"@metadata":...}`, or nothing if only its id, etag and time differ from the row before it.
    metadata: memoryview
    version_steps: memoryview  # for each row, its etag and the ticks of its last change, less those of the row before
    ids: Column
    fields: list[Column]


class Part(NamedTuple):
    head: Head
    batches: list[Batch]


def frame_of(buffers: Sequence[bytes]) -> bytes:
    pieces = [struct.pack(f"<{len(buffers) + 1}Q", len(buffers), *map(len, buffers))]
    for buffer in buffers:
        pieces += buffer, bytes(-len(buffer) % _WORD_SIZE_BYTES)
    return b"".join(pieces)


def start_of_shards(shard_count: int) -> bytes:
    return SHARDS_MARK + struct.pack("<Q", shard_count)


def read_parts(body: bytes) -> list[Part]:
    """Return the parts of a response, which point into it. Raises OperationFailed unless it is complete."""
    reader = _Reader(body)
    part_count = 1
    if body.startswith(SHARDS_MARK):
        _, part_count = reader.read_numbers(2)
    return [reader.read_part() for _ in range(part_count)]


class _Reader:
    def __init__(self, body: bytes) -> None:
        self._rest = memoryview(body)

    def read_part(self) -> Part:
        if self._read_buffer(len(PART_MARK)) != PART_MARK:
            raise OperationFailed("the response to the query has an unknown format")
        (head,) = self._read_frame()
        part = Part(msgspec.json.decode(head, type=Head), [])
        width = len(Column._fields)
        while buffers := self._read_frame():
            metadata, version_steps, *rest = buffers
            ids, *fields = (Column(*rest[start : start + width]) for start in range(0, len(rest), width))
            part.batches.append(Batch(metadata, version_steps, ids, fields))
        return part

    def read_numbers(self, count: int) -> tuple[int, ...]:
        return struct.unpack(f"<{count}Q", self._read_buffer(count * _WORD_SIZE_BYTES))

    def _read_frame(self) -> list[memoryview]:
        (count,) = self.read_numbers(1)
        return list(map(self._read_buffer, self.read_numbers(count)))

    def _read_buffer(self, size_bytes: int) -> memoryview:
        if size_bytes > len(self._rest):
            raise OperationFailed("the response to the query is incomplete. Run it again.")
        buffer = self._rest[:size_bytes]
        self._rest = self._rest[size_bytes + -size_bytes % _WORD_SIZE_BYTES :]
        return buffer
