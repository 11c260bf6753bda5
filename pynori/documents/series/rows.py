"""Parses the names and headers of the rows in which time series are stored. FORMAT.md has the bytes.

There are two kinds of rows. A *segment* holds entries. A *change* records the last append, deletion or expiry. Each
instance of a database writes its own rows, called its *lane*, which is identified by its database id.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

LAST_DELETION: Final = 1  # the `start` in the name of the row that has a lane's last deleted range

_SUFFIX: Final = struct.Struct(">x16sQ")
_HEADER: Final = struct.Struct("<2xH4x4sqq")


class RowName(NamedTuple):
    """The name of a row.

    series: the name of the series, in lower case.
    start: for a segment, a time that none of its entries precedes. For a change, the number of its operation.
    """

    series: str
    lane: bytes
    start: int

    @classmethod
    def of(cls, name: bytes) -> RowName:
        return cls(name[: -_SUFFIX.size].decode(errors="replace"), *_SUFFIX.unpack(name[-_SUFFIX.size :]))

    def encode(self) -> bytes:
        return self.series.encode() + _SUFFIX.pack(self.lane, self.start)


class Header(NamedTuple):
    """The beginning of a row's body.

    series: the name of the series, in its original case.
    first, last: the times of a segment's first and last entry, or the range of a change.
    """

    series: str
    node_tag: str
    first: int
    last: int

    @classmethod
    def of(cls, body: bytes) -> Header:
        size, tag, first, last = _HEADER.unpack_from(body)
        spelling = body[_HEADER.size : _HEADER.size + size].decode(errors="replace")
        return cls(spelling, tag[::-1].strip(b"\0").decode(errors="replace"), first, last)
