"""The receipts of an import: a file that records which content it has sent under each id, and which was stored.

They let a later run skip the rows that are stored already, even if their documents were edited since. They never admit
a write to an id that comes from the file. A receipt that is lost only makes that run refuse more.
FORMAT.md describes the file.
"""

from __future__ import annotations

import sqlite3
from typing import IO

import msgspec

from pynori.importer.blocks import BlockFile
from pynori.importer.cover import Cover
from pynori.importer.scratch import scratch_database

_DECODER = msgspec.json.Decoder(tuple[list[int], list[str]])


class Receipts:
    """Answers from the receipts of earlier runs, and appends those of this one."""

    def __init__(self, file: IO[bytes], cover: Cover) -> None:
        self._cover = cover
        self._file = BlockFile(file, cover, _DECODER)
        self._index: sqlite3.Connection | None = None  # made for the first question

    @property
    def is_empty(self) -> bool:
        return self._file.is_empty

    def close(self) -> None:
        if self._index is not None:
            self._index.close()

    def announce(self, digests: list[int], ids: list[str]) -> None:
        """Record the contents that are about to be sent."""
        self._file.append(digests, ids)
        self._file.sync()

    def confirm(self, refused_ids: list[str]) -> None:
        """Record that the contents of the last `announce` are stored, except those of some ids."""
        self._file.append([], refused_ids)

    def has_sent(self, id: str, digest: int) -> bool:
        """Return whether an earlier run may have stored this content under the id."""
        return any(sent == self._hide(digest) for sent, _ in self._receipts_of(id))

    def has_stored(self, id: str, digest: int) -> bool:
        """Return whether this content is the last that was sent under the id, and was surely stored."""
        return self._receipts_of(id)[-1:] == [(self._hide(digest), True)]

    def _receipts_of(self, id: str) -> list[tuple[bytes, bool]]:
        if not self._file.id_count:
            return []
        if self._index is None:
            self._index = self._load()
        query = "select digest, is_stored from receipts where id = ? order by rowid"
        return self._index.execute(query, [self._hide(id)]).fetchall()

    def _load(self) -> sqlite3.Connection:
        index = scratch_database()
        index.execute("create table receipts (id, digest, is_stored)")
        announced: list[tuple[str, int]] = []

        def add_announced(stored_ids: set[str]) -> None:
            rows = ((self._hide(id), self._hide(digest), id in stored_ids) for id, digest in announced)
            index.executemany("insert into receipts values (?, ?, ?)", rows)

        for digests, ids in self._file.blocks():
            is_confirmation = not digests
            add_announced({id for id, _ in announced}.difference(ids) if is_confirmation else set())
            announced = list(zip(ids, digests, strict=False))
        add_announced(set())
        index.execute("create index by_id on receipts (id)")
        return index

    def _hide(self, value: str | int) -> bytes:
        return self._cover.hide(str(value).encode())
