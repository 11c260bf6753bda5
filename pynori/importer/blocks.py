"""A file of JSON lines that an import appends to, and a later run reads: the form of the ledger and the receipts."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import IO

import msgspec

from pynori.importer.cover import Cover
from pynori.importer.rows import BrokenFile
from pynori.runtime.system.host import sync_file


class BlockFile[Value]:
    """Each line is a *block*: a list of values and a list of ids. A torn last line is ignored, and then replaced."""

    def __init__(self, file: IO[bytes], cover: Cover, decoder: msgspec.json.Decoder[tuple[list[Value], list[str]]]):
        self._file = file
        self._cover = cover
        self._decode = decoder.decode
        self._size_bytes = 0  # of the whole lines
        self.id_count = 0  # in the lines of earlier runs
        for end, _, ids in self._read(file.seek(0, os.SEEK_END)):
            self.id_count += len(ids)
            self._size_bytes = end

    @property
    def is_empty(self) -> bool:
        return not self._size_bytes

    def blocks(self) -> Iterator[tuple[list[Value], list[str]]]:
        """Yield the blocks that the file has now."""
        return ((values, ids) for _, values, ids in self._read(self._size_bytes))

    def append(self, values: list[Value], ids: list[str]) -> None:
        self._file.truncate(self._size_bytes)
        self._file.seek(self._size_bytes)
        self._size_bytes += self._file.write(self._cover.hide(msgspec.json.encode((values, ids))) + b"\n")
        self._file.flush()

    def sync(self) -> None:
        sync_file(self._file.fileno())

    def _read(self, size_bytes: int) -> Iterator[tuple[int, list[Value], list[str]]]:
        """Yield the end offset, the values and the ids of each line."""
        offset = 0
        while offset < size_bytes:
            self._file.seek(offset)
            line = self._file.readline()
            offset += len(line)
            if not line.endswith(b"\n"):
                return
            try:
                values, ids = self._decode(self._cover.show(line))
            except msgspec.DecodeError, UnicodeDecodeError:
                if offset < size_bytes:
                    raise BrokenFile("the record of ids from an earlier run is damaged. Use --start-over.") from None
                return
            yield offset, values, ids
