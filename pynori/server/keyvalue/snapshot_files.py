"""Writes, reads and names the files of key-value snapshots. Everything here blocks.

A snapshot file uses the container format of backups, with its pieces, checksums and encryption. It holds the data of
each shard as a sequence of *parts*. `pynori/backup/FORMAT.md` has the bytes.

A file is written once, from front to back. If a change of leader interrupts the export of a shard, the parts of that
*try* therefore stay in the file, and another try follows. The summary says which try of each shard is complete.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Collection, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from typing import Final

import msgspec

from pynori.backup import names
from pynori.backup.destinations import Destination
from pynori.backup.files import FileWriter, Piece, PieceReader, mark_of, unpack
from pynori.errors import Corrupt, StorageFailed, WrongKey
from pynori.security.keys import Key

SUFFIX: Final = ".pynori-kv-snapshot"
FORMAT: Final = 2
ALL: Final = "all"
_NAME: Final = re.compile(rf"[-0-9]+\.(all|shard-[0-9]+)(?:\.(task-[-0-9a-f]+))?{re.escape(SUFFIX)}")
_PART: Final = struct.Struct("<II")  # shard, try
_FILE_VERSION: Final = 1  # of the layout that it shares with backups. The summary has the version of the content.


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The description of a snapshot file, which can be read without its key."""

    shards_format: int = 1
    made_at: datetime  # when it began
    cluster: str  # the id of the cluster
    shard_count: int
    is_whole: bool  # It is a snapshot of all shards. Those that it does not list were empty.
    tries: dict[int, int]  # by shard, the try that is whole
    key_mark: str
    highest_term: int = 0  # of its shards; 0 if the file does not say
    positions: dict[int, int] = {}  # by shard, an index that it had reached; empty if the file does not say

    def has(self, shard: int) -> bool:
        return self.is_whole or shard in self.tries


def file_name(time: datetime, shard: int | None, task_mark: str = "") -> str:
    parts = (f"{time.astimezone(UTC):%Y-%m-%d-%H-%M-%S-%f}", scope_of(shard), task_mark)
    return ".".join(filter(None, parts)) + SUFFIX


def scope_of(shard: int | None) -> str:
    return ALL if shard is None else f"shard-{shard}"


def listed(destination: Destination, scopes: Collection[str], task_mark: str | None = None) -> list[str]:
    """Return the names of the snapshots at a destination, oldest first.

    `scopes` are values of `scope_of`. `task_mark` selects those of one schedule, "" those of none, and None all.
    """
    file_names = []
    for entry in destination.list():
        match = None if entry.is_folder else _NAME.fullmatch(entry.name)
        if match is None:
            continue
        scope, mark = match.groups(default="")
        if scope in scopes and task_mark in (None, mark):
            file_names.append(entry.name)
    return sorted(file_names)


def as_chain(name: str) -> names.Chain:
    """A snapshot as the rules of retention see it."""
    return names.Chain(name, "", "", [names.BackupFile(names.time_of(name), name, "full", False, False)])


class Writer:
    """Writes one file, which appears with `finish`."""

    def __init__(self, destination: Destination, name: str, key: Key | None) -> None:
        self._destination = destination
        self._name = name
        self._key = key
        self._open = ExitStack()
        self._file: FileWriter | None = None
        self.size_bytes = 0

    def begin(self) -> None:
        file = self._open.enter_context(self._destination.write(self._name))

        def write(data: bytes) -> None:
            self.size_bytes += len(data)
            file.write(data)

        self._file = FileWriter(write, self._key, _FILE_VERSION)

    def add(self, shard: int, attempt: int, part: bytes) -> None:
        assert self._file is not None
        self._file.add(Piece.ROWS, _PART.pack(shard, attempt) + part)

    def finish(self, summary: Summary) -> None:
        assert self._file is not None
        self._file.finish(summary)
        self._open.close()

    def abandon(self, error: BaseException) -> None:
        self._open.__exit__(type(error), error, None)


class Reader:
    """Reads one file. Raises: Corrupt, StorageFailed, WrongKey."""

    summary: Summary

    def __init__(self, destination: Destination, name: str) -> None:
        self.address = destination.address_of(name)
        self._destination = destination
        self._name = name
        self._open = ExitStack()

    def begin(self, keys: Collection[Key]) -> None:
        """Open the file and read its summary. The file's key is chosen from `keys`."""
        self._file = PieceReader(self._open.enter_context(self._destination.read(self._name)), self.address)
        try:
            self.summary = msgspec.json.decode(self._file.summary_text, type=Summary)
        except msgspec.DecodeError, UnicodeDecodeError:
            raise Corrupt(f"{self.address} is not a snapshot of the key-value service") from None
        if self.summary.shards_format not in range(1, FORMAT + 1):
            raise StorageFailed(
                f"{self.address} has format {self.summary.shards_format}; this version of Pynori reads up to {FORMAT}"
            )
        self._key = next((key for key in keys if mark_of(key) == self.summary.key_mark), None)
        if self.summary.key_mark and self._key is None:
            raise WrongKey(f"{self.address} is encrypted with {'another key' if keys else 'a key that was not given'}")

    def pieces(self) -> Iterator[bytes]:
        """All pieces, still packed. The file is known to be whole when they have ended."""
        return (packed for _, packed in self._file.verified(self._key))

    def parts(self) -> Iterator[tuple[int, bytes]]:
        """The shard and the bytes of each part of the whole tries."""
        for packed in self.pieces():
            plain = unpack(packed, self.address)
            shard, attempt = _PART.unpack_from(plain)
            if self.summary.tries.get(shard) == attempt:
                yield shard, plain[_PART.size :]

    def close(self) -> None:
        self._open.close()
