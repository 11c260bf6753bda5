"""The plan of an import: what is to be done with each row. It is complete before anything is written.

The plan waits in an unnamed temporary file, so the input is read and converted only once, and what is stored is exactly
what was checked.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

import msgspec

from pynori import limits
from pynori.importer.rows import BrokenFile
from pynori.importer.tables.layout import Layout
from pynori.runtime.files.zstd import zstd
from pynori.security.sealed_temporary import temporary_file

Position = tuple[int, int | None]  # the bytes of the input that are read, and all that there are if that is known

_SEGMENT_SIZE = struct.Struct("<Q")  # precedes each segment in the file
_COMPRESSION_LEVEL = 1


class Step(msgspec.Struct, array_like=True, gc=False):
    """What is to be done with one row."""

    index: int  # of the row among all rows
    line: int
    source: bytes  # the row as the file has it
    member_name: str | None = None  # as in `Row`
    table: Layout | None = None  # of a row that brings its own layout
    reason: str = ""  # why the row is rejected
    extension: bytes = b""  # the kind of a row of an export that is not a document
    id: str = ""  # "": the document gets a new one
    body: bytes = b""
    mark: bytes = b""  # the fingerprint of a row without its own id
    expected: str | None = ""  # the change vector of the version to replace; "" for none, None for any in conflict
    is_done: bool = False  # the database has it already
    unmerged_digest: int | None = None  # of the row's own content, if `body` is merged with a stored document

    @property
    def is_write(self) -> bool:
        """Whether a document has to be stored."""
        return not (self.reason or self.extension or self.is_done)


class Segment(msgspec.Struct, array_like=True, gc=False):
    steps: list[Step]
    position: Position  # after its last row


_decode_segment = msgspec.msgpack.Decoder(Segment).decode


class Plan:
    """Segments are added, and then read back."""

    def __init__(self, is_encrypted: bool) -> None:
        self._file = temporary_file(limits.CHUNK_SIZE_BYTES, encrypted=is_encrypted)

    def close(self) -> None:
        self._file.close()

    def add(self, segment: Segment) -> None:
        packed = zstd.compress(msgspec.msgpack.encode(segment), _COMPRESSION_LEVEL)
        if self._file.tell() + len(packed) > limits.IMPORT_SPOOL_SIZE_BYTES_MAX:
            raise BrokenFile("the rows need more temporary space than IMPORT_SPOOL_SIZE_BYTES_MAX. Split the file.")
        self._file.write(_SEGMENT_SIZE.pack(len(packed)) + packed)

    def segments(self) -> Iterator[Segment]:
        self._file.seek(0)
        while header := self._file.read(_SEGMENT_SIZE.size):
            yield _decode_segment(zstd.decompress(self._file.read(*_SEGMENT_SIZE.unpack(header))))
