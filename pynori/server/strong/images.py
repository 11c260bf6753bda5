"""Reads an *image* of an instance while it is written to, and fills a new store from one. Everything here blocks.

A snapshot that stays open keeps all later changes in memory. So most rows are read from brief snapshots, as in a
backup. One last snapshot supplies the remaining rows, the bitmaps of those that are live, and the records, among which
are the receipts and the positions. The image is exactly that snapshot.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import IO, Final

import msgspec
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.tools import (
    ETAGS_PER_BITMAP,
    backup_bitmap,
    backup_records,
    backup_rows,
    backup_standing,
    restore_records,
    restore_rows,
    restore_state,
)
from pynori_core.writer import STRONG_ENTRY, STRONG_OWN_ETAG

from pynori.backup.cancellable_work import Check
from pynori.documents.database import Database
from pynori.errors import Corrupt, with_our_errors
from pynori.limits import MIB

_PIECE_SIZE_BYTES: Final = 2 * MIB  # unless one row is larger
_RECORDS_PER_PIECE: Final = 2_048
_ROUNDS: Final = 3  # of brief snapshots. Each reads what was written during the one before.
_NUMBER: Final = struct.Struct("<Q")  # the size of a spooled piece, or the etag with which rows begin
_OF_THE_SOURCE: Final = b"position/former id/"
_OWN_ETAG: Final = b"position/" + STRONG_OWN_ETAG.encode()


class Rows(msgspec.Struct, array_like=True, tag=1):
    data: bytes


class Bitmap(msgspec.Struct, array_like=True, tag=2):
    number: int
    bits: bytes


class Records(msgspec.Struct, array_like=True, tag=3):
    of_collections: bool
    entries: list[tuple[bytes, bytes]]


class Ending(msgspec.Struct, array_like=True, tag=4):
    source_id: bytes
    change_vector: str


Piece = Rows | Bitmap | Records | Ending
_decode_piece = msgspec.msgpack.Decoder(Piece).decode
_decode_spooled = msgspec.msgpack.Decoder(Rows | Records).decode


def read_image(database: Database) -> Generator[Piece]:
    """Yield the pieces of an image. Raises EngineError or PynoriError, also when the database is closed meanwhile."""
    after = 0
    for _ in range(_ROUNDS):
        last_etag = database.last_etag
        while after < last_etag:
            with closing(database.snapshot()) as snapshot:
                rows, after = _rows_after(snapshot, after)
            if not rows:
                break
            yield Rows(rows)
    with closing(database.snapshot()) as snapshot:
        yield from _read_rest(snapshot, after)
        change_vector, _ = backup_standing(snapshot, 0)
    # The records have the vector that the members share. The source's own id matters only if versions name it.
    names_source = database.position(STRONG_OWN_ETAG) or not database.position(STRONG_ENTRY)
    yield Ending(database.store.database_id, change_vector if names_source else "")


def _read_rest(snapshot: DocumentSnapshot, after: int) -> Iterator[Piece]:
    rows, after = _rows_after(snapshot, after)
    while rows:
        yield Rows(rows)
        rows, after = _rows_after(snapshot, after)
    number = -1
    while bitmap := backup_bitmap(snapshot, number + 1):
        number, bits = bitmap
        yield Bitmap(number, bits)
    for of_collections in (True, False):
        start = b""
        while entries := backup_records(snapshot, of_collections, start, _RECORDS_PER_PIECE):
            yield Records(of_collections, entries)
            start = entries[-1][0] + b"\0"


def _rows_after(snapshot: DocumentSnapshot, after: int) -> tuple[bytes, int]:
    """Return the next rows, which are empty at the end, and the etag of the last one."""
    size_bytes = _PIECE_SIZE_BYTES
    while True:
        buffer = bytearray(size_bytes)
        size_bytes, count, last_etag, _ = backup_rows(snapshot, after, buffer)
        if count or not size_bytes:
            return bytes(memoryview(buffer)[:size_bytes]), last_etag


class SpooledImage:
    """Keeps the pieces of an image in a temporary file, because only its end says which rows are live."""

    def __init__(self, file: IO[bytes]) -> None:
        self.size_bytes = 0
        self._file = file
        self._bitmaps: dict[int, bytes] = {}
        self._ending: Ending | None = None

    def add(self, encoded: bytes) -> None:
        match piece := _decode_piece(encoded):
            case Bitmap():
                self._bitmaps[piece.number] = piece.bits
            case Ending():
                self._ending = piece
            case _:
                self._file.write(_NUMBER.pack(len(encoded)) + encoded)
                self.size_bytes += len(encoded)

    @with_our_errors
    def fill(self, store: DocumentStore, check: Check) -> None:
        """Fill a new store, which has no writer yet and keeps its own id."""
        if (ending := self._ending) is None:
            raise Corrupt("the copy of the database has no end")
        # The records come first, because they say which rows to compress.
        for piece in self._read_pieces(check):
            if isinstance(piece, Records):
                entries = [(key, value) for key, value in piece.entries if not key.startswith(_OF_THE_SOURCE)]
                restore_records(store, piece.of_collections, piece.entries if piece.of_collections else entries)
        restore_records(store, False, [(_OWN_ETAG, _NUMBER.pack(0))])
        row_count = 0
        for piece in self._read_pieces(check):
            if isinstance(piece, Records):
                continue
            if bitmap := self._bitmaps.get(_NUMBER.unpack_from(piece.data)[0] // ETAGS_PER_BITMAP):
                row_count += restore_rows(store, ending.source_id, [(piece.data, bitmap)])
        restore_state(store, ending.change_vector.encode(), row_count)

    def _read_pieces(self, check: Check) -> Iterator[Rows | Records]:
        self._file.seek(0)
        while size := self._file.read(_NUMBER.size):
            check()
            yield _decode_spooled(self._file.read(*_NUMBER.unpack(size)))
