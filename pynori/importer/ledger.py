"""The ledger of an import: a file that records which generated id each row was given.

A row is identified by a *fingerprint* of its text. Its entry is on disk before the row is sent. A later run *claims*
the entry, and so stores the row under the same id instead of duplicating it. That also works if rows were corrected,
added or moved in between. Equal rows have one entry each.

As long as the rows come in the order of the entries, the file is simply read along. At the first row that does not, the
remaining entries are loaded into a temporary SQLite table. FORMAT.md describes the file.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Iterator
from hashlib import blake2b
from itertools import chain
from typing import IO

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.importer.blocks import BlockFile
from pynori.importer.cover import NO_COVER, Cover
from pynori.importer.rows import Row
from pynori.importer.scratch import scratch_database

_KEY_SIZE_BYTES = 12
_HASHES = struct.Struct("<QQ")
_TEXT, _VALUES = slice(12, 20), slice(20, 28)
_encode = msgspec.json.Encoder(enc_hook=str).encode  # a cell of a workbook may be of a subclass of str
_TO_COMMAS = bytes.maketrans(b";\t|", b",,,")
_DECODER = msgspec.json.Decoder(tuple[list[bytes], list[str]])


def fingerprint(row: Row) -> bytes:
    """Return a row's fingerprint: a key that similar rows share, a hash of its text, and a hash of its values.

    Two rows are the same if the key and at least one hash agree. The hash of the values survives when an editor
    reindents JSON, or a spreadsheet saves with other quotes and separators. The hash of the text survives when other
    options split the row into other values.
    """
    if row.source:
        similar, values = row.source.translate(_TO_COMMAS, b'"\r'), _encode(row.cells).replace(b"\\r\\n", b"\\n")
    else:
        similar = row.text.translate(None, b" \t\r\n")
        try:
            values = similar if len(similar) == len(row.text) else msgspec.json.format(row.text, indent=-1)
        except msgspec.DecodeError:  # it has a word that --null replaces
            values = row.text
    hashes = _HASHES.pack(xxh3_64_of(row.source or row.text), xxh3_64_of(values))
    return blake2b(similar, digest_size=_KEY_SIZE_BYTES).digest() + hashes


def _is_same_row(entry: bytes, mark: bytes) -> bool:
    """Return whether a ledger entry matches a row's fingerprint. One without hashes matches by its key."""
    key, text, values = _parts(entry)
    return mark.startswith(key) and (not text or text == mark[_TEXT] or values == mark[_VALUES])


def _parts(mark: bytes) -> tuple[bytes, bytes, bytes]:
    return mark[:_KEY_SIZE_BYTES], mark[_TEXT], mark[_VALUES]


class Ledger:
    """The entries in a file. Only `append` writes to it."""

    def __init__(self, file: IO[bytes], cover: Cover = NO_COVER) -> None:
        self._cover = cover
        self._file = BlockFile(file, cover, _DECODER)
        self.unclaimed_count = self._file.id_count  # entries of earlier runs that no row has asked for
        self._in_order = chain.from_iterable(zip(marks, ids, strict=False) for marks, ids in self._file.blocks())
        self._index: sqlite3.Connection | None = None  # of the other entries, once a row has come out of order

    @property
    def is_empty(self) -> bool:
        return self._file.is_empty

    def close(self) -> None:
        if self._index is not None:
            self._index.close()

    def claim(self, mark: bytes) -> str:
        """The id that an earlier run gave to a row of this fingerprint, or "". Each id is returned once."""
        if not self.unclaimed_count:
            return ""
        hide = self._cover.hide
        if self._index is None:
            entry = next(self._in_order)
            entry_mark, entry_id = entry
            if _is_same_row(entry_mark, mark):
                self.unclaimed_count -= 1
                return entry_id
            self._index = scratch_database()
            self._index.execute("create table entries (key, text, hashed_values, id)")
            rest = ([*map(hide, (*_parts(other), id.encode()))] for other, id in chain([entry], self._in_order))
            self._index.executemany("insert into entries values (?, ?, ?, ?)", rest)
            self._index.execute("create index by_key on entries (key)")
        match = self._index.execute(
            "select rowid, id from entries where key = ? and (text = ? or hashed_values = ? or text = ?)"
            " order by 1 limit 1",
            [*map(hide, (*_parts(mark), b""))],
        ).fetchone()
        if match is None:
            return ""
        rowid, hidden_id = match
        self._index.execute("delete from entries where rowid = ?", [rowid])
        self.unclaimed_count -= 1
        return self._cover.show(hidden_id).decode()

    def unclaimed_ids(self) -> Iterator[str]:
        """Yield the ids that no row has asked for. Call it once, after the last claim."""
        if self._index is None:
            return (id for _, id in self._in_order)
        return (self._cover.show(id).decode() for (id,) in self._index.execute("select id from entries"))

    def append(self, marks: list[bytes], ids: list[str]) -> None:
        """Add entries. They are on disk when this returns."""
        self._file.append(marks, ids)
        self._file.sync()
