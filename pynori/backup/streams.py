"""Carries the files of one backup in a stream, so that `pynori copy` needs no folder that both sides can reach.

    stream := frame* end
    frame  := kind(u8) name size(u16) data size(u32) name data

The frames of several files may alternate. A file counts only once its frame COMPLETE has come, and the stream only with
its frame END. The files have checksums of their own. All functions block.
"""

from __future__ import annotations

import builtins
import contextlib
import io
import os
import struct
import tempfile
from collections.abc import Callable, Iterator
from enum import IntEnum
from pathlib import Path
from typing import IO, Any, BinaryIO, Final, cast

from pynori import limits
from pynori.backup.destinations_base import Destination, Entry, Sink, checked_name
from pynori.backup.names import backup_file
from pynori.errors import Corrupt, DiskFull, StorageFailed

_HEAD: Final = struct.Struct("<BHI")
_DATA_SIZE_BYTES_MAX: Final = limits.MIB


class _Kind(IntEnum):
    DATA = 1
    COMPLETE = 2
    END = 3


def _frame(kind: _Kind, name: str = "", data: bytes | memoryview = b"") -> bytes:
    encoded_name = name.encode()
    return b"".join((_HEAD.pack(kind, len(encoded_name), len(data)), encoded_name, data))


END: Final = _frame(_Kind.END)


def frames_of(backups: Destination) -> Iterator[bytes]:
    """Yield the stream of all files in a destination."""
    for name in backups.files():
        with backups.read(name) as file:
            while data := file.read(_DATA_SIZE_BYTES_MAX):
                yield _frame(_Kind.DATA, name, data)
        yield _frame(_Kind.COMPLETE, name)
    yield END


class Sender(Destination):
    """A destination that passes what is written to `send`, as frames. The caller sends END."""

    def __init__(self, send: Callable[[bytes], object]) -> None:
        self._send = send

    def __str__(self) -> str:
        return "the stream"

    def list(self, folder: str = "") -> list[Entry]:
        return []

    def read(self, name: str) -> BinaryIO:
        raise StorageFailed(f"{name} has been sent, and cannot be read")

    @contextlib.contextmanager
    def write(self, name: str) -> Iterator[BinaryIO]:
        def take(data: memoryview) -> None:
            for start in range(0, len(data), _DATA_SIZE_BYTES_MAX):
                self._send(_frame(_Kind.DATA, name, data[start : start + _DATA_SIZE_BYTES_MAX]))

        yield cast(BinaryIO, Sink(take))
        self._send(_frame(_Kind.COMPLETE, name))

    def delete(self, name: str) -> None:
        raise StorageFailed(f"{name} has been sent, and cannot be deleted")


class Received(Destination):
    """The files of a stream. They have no names on the disk, so a killed process leaves nothing. Call `close`."""

    def __init__(self) -> None:
        self._open_files = contextlib.ExitStack()
        self._files: dict[str, IO[bytes]] = {}  # only the complete ones

    def __str__(self) -> str:
        return "the copy"

    def close(self) -> None:
        self._open_files.close()

    def receive(self, stream: IO[bytes], folder: Path) -> str:
        """Keep a stream's files on the disk of `folder`, and return the name of the one to restore. Raises Corrupt."""
        begun: dict[str, IO[bytes]] = {}
        while True:
            kind, name_size, data_size = _HEAD.unpack(_take(stream, _HEAD.size))
            if kind == _Kind.END:
                break
            if data_size > _DATA_SIZE_BYTES_MAX or len(begun) > 2 * limits.DATABASE_SHARDS_MAX:
                raise Corrupt("the stream is not that of a backup")
            name = checked_name(_take(stream, name_size).decode(errors="replace"))
            data = _take(stream, data_size)
            try:
                if name not in begun:
                    begun[name] = self._open_files.enter_context(tempfile.TemporaryFile(dir=folder))  # noqa: SIM115
                begun[name].write(data)
                begun[name].flush()
            except OSError as error:
                raise DiskFull(f"the copy cannot be kept in {folder}: {error.strerror}") from error
            if kind == _Kind.COMPLETE:
                self._files[name] = begun[name]
        backups = [name for name in self._files if backup_file(name)]
        if len(backups) != 1:
            raise Corrupt(f"the stream must have one backup, got {len(backups)}")
        return backups[0]

    def list(self, folder: str = "") -> builtins.list[Entry]:
        prefix = f"{folder}/" if folder else ""
        entries = set()
        for name, file in self._files.items():
            if name.startswith(prefix):
                first, slash, _ = name.removeprefix(prefix).partition("/")
                entries.add(Entry(first, True) if slash else Entry(first, False, os.fstat(file.fileno()).st_size))
        return sorted(entries)

    def read(self, name: str) -> BinaryIO:
        if name not in self._files:
            raise StorageFailed(f"the stream lacks {name}")
        return io.BufferedReader(_SharedFile(self._files[name].fileno()))

    def write(self, name: str) -> contextlib.AbstractContextManager[BinaryIO]:
        raise StorageFailed("a received backup cannot be changed")

    def delete(self, name: str) -> None:
        raise StorageFailed("a received backup cannot be changed")


def _take(stream: IO[bytes], size_bytes: int) -> bytes:
    data = stream.read(size_bytes)
    if len(data) < size_bytes:
        raise Corrupt("the stream of the copy has broken off")
    return data


class _SharedFile(io.RawIOBase):
    """Reads an open file at a position of its own, and leaves it open."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._offset = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._offset = offset + (0, self._offset, os.fstat(self._descriptor).st_size)[whence]
        return self._offset

    def readinto(self, buffer: Any) -> int:
        data = os.pread(self._descriptor, len(buffer), self._offset)
        buffer[: len(data)] = data
        self._offset += len(data)
        return len(data)
