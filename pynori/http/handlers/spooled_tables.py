"""Writes a CSV table from a single run of its query, for results that a second run might not repeat.

The heading must have the columns of all rows. So the rows are collected in an unnamed temporary file, and are sent when
the query has ended. The file stays in memory while it is small, and is encrypted if the database is, or if the
server has no data directory.
"""

from __future__ import annotations

import asyncio
import errno
import struct
from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from pynori.errors import DiskFull, StorageFailed
from pynori.http.core.response import Answer, Response, StreamResponse
from pynori.limits import MIB, QUERY_PIECES_SIZE_BYTES
from pynori.queries.results import tables
from pynori.queries.results.tables import Cells
from pynori.queries.threads import gather
from pynori.security.sealed_temporary import temporary_file

if TYPE_CHECKING:
    from pynori.server.server import Server

MEMORY_SIZE_BYTES_MAX: Final = MIB  # of the rows that do not go to the disk
WRITERS_ROOM_BYTES: Final = 64 * MIB  # A table is refused this much before writes would be.
_BATCH_SIZE: Final = struct.Struct("<Q")  # precedes each batch of rows in the file
_ADVICE: Final = "Export JSON, or stream a query whose columns are named with 'field'."
_decode_batch = msgspec.msgpack.Decoder(list[Cells]).decode


class SpooledTable(AsyncIterator[bytes]):
    """A table that is filled with `add`, and then gives the chunks of a response, which closes it."""

    def __init__(self, server: Server, record_name: str) -> None:
        folder = None if server.data_directory is None else server.data_directory.path
        is_encrypted = server.state.records.is_encrypted(record_name)
        self._file = temporary_file(MEMORY_SIZE_BYTES_MAX, folder, encrypted=is_encrypted or folder is None)
        self._disk_watch = server.disk_watch
        self._size_bytes = 0
        self._columns = tables.Columns()
        self._is_metadata_last = True
        self._lines = self._read_lines()
        self._first_chunk = b""  # until it is sent

    async def respond_after(self, filling: Awaitable[None], content_type: bytes, fields: bytes = b"") -> Answer:
        """Wait for the work that adds all results, and return the response, which is streamed unless it is short."""
        try:
            await filling
            self._first_chunk, has_ended = await asyncio.to_thread(gather, self._lines)
        except BaseException:
            await self.aclose()
            raise
        if not has_ended:
            return StreamResponse(self, content_type, fields)
        await self.aclose()
        return Response(200, self._first_chunk, fields, content_type)

    def add(self, results: Iterable[bytes], series_names: Sequence[str]) -> None:
        """Append the rows of some results. It blocks, and raises LimitExceeded, DiskFull or StorageFailed."""
        self._is_metadata_last = not series_names
        for rows in _in_batches(tables.rows_of(results, series_names)):
            for cells in rows:
                self._columns.add(cells)
            self._write(msgspec.msgpack.encode(rows))

    def _write(self, batch: bytes) -> None:
        self._size_bytes += _BATCH_SIZE.size + len(batch)
        with _disk_errors():
            if self._size_bytes > MEMORY_SIZE_BYTES_MAX and self._is_disk_low():
                raise DiskFull(f"the disk has too little free space for the rows of a CSV table. {_ADVICE}")
            self._file.write(_BATCH_SIZE.pack(len(batch)) + batch)
            self._file.flush()

    def _is_disk_low(self) -> bool:
        if self._disk_watch is None:
            return False
        space = self._disk_watch.measure()
        return space.free_bytes < space.refuse_bytes + WRITERS_ROOM_BYTES

    def _read_lines(self) -> Iterator[bytes]:
        with _disk_errors():
            self._file.seek(0)
            yield from tables.lines_of(self._read_rows(), self._columns.names(self._is_metadata_last))

    def _read_rows(self) -> Iterator[Cells]:
        while header := self._file.read(_BATCH_SIZE.size):
            yield from _decode_batch(self._file.read(*_BATCH_SIZE.unpack(header)))

    async def __anext__(self) -> bytes:
        chunk = self._first_chunk
        self._first_chunk = b""
        if not chunk:
            chunk, _ = await asyncio.to_thread(gather, self._lines)
        if not chunk:
            raise StopAsyncIteration
        return chunk

    async def aclose(self) -> None:
        with suppress(OSError):  # a full disk refuses the last bytes, which nobody needs any more
            self._file.close()


def _in_batches(rows: Iterable[Cells]) -> Iterator[list[Cells]]:
    batch = []
    size_bytes = 0
    for cells in rows:
        batch.append(cells)
        size_bytes += tables.size_of(cells)
        if size_bytes >= QUERY_PIECES_SIZE_BYTES:
            yield batch
            batch = []
            size_bytes = 0
    if batch:
        yield batch


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        failure = DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else StorageFailed
        raise failure(f"cannot use the temporary file of a CSV table: {error.strerror}. {_ADVICE}") from error
