"""Unnamed temporary files, which are encrypted if they hold the data of an encrypted database.

Such a file has its own random key, which exists only in memory. It consists of blocks of equal size that are encrypted
separately, so it supports seeking.
"""

from __future__ import annotations

import errno
import io
import os
import tempfile
from pathlib import Path
from typing import IO, Any

from pynori.security.keys import Key
from pynori.security.sodium import SEAL_SIZE_BYTES, seal, unseal

BLOCK_SIZE_BYTES = 65_536


def temporary_file(memory_bytes_max: int, folder: Path | None = None, *, encrypted: bool) -> IO[bytes]:
    """A file to write, seek and read, which stays in memory up to a size. folder: None is the system's."""
    where = None if folder is None else str(folder)
    file = tempfile.SpooledTemporaryFile(max(1, memory_bytes_max), dir=where)  # noqa: SIM115
    return io.BufferedRandom(_SealedBlocks(file)) if encrypted else file


class _SealedBlocks(io.RawIOBase):
    """Keeps one decrypted block in memory, and encrypts it into the file when another block is needed."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._key = Key.generate().secret
        self._size_bytes = self._offset = 0
        self._block = bytearray(BLOCK_SIZE_BYTES)
        self._number = 0  # of the block in memory
        self._changed = False  # that block has to be written to the file
        self._stored_count = 0  # of blocks

    def readable(self) -> bool:
        return True

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        offset += (0, self._offset, self._size_bytes)[whence]  # for SEEK_SET, SEEK_CUR and SEEK_END
        if offset < 0:
            raise OSError(errno.EINVAL, "the position is before the start of the file")
        self._offset = offset
        return offset

    def truncate(self, size: int | None = None) -> int:
        self._size_bytes = min(self._size_bytes, self._offset if size is None else size)
        return self._size_bytes

    def readinto(self, buffer: Any) -> int:
        if self._offset >= self._size_bytes:
            return 0
        view = memoryview(buffer)
        start = self._load_block()
        count = min(len(view), BLOCK_SIZE_BYTES - start, self._size_bytes - self._offset)
        view[:count] = self._block[start : start + count]
        self._offset += count
        return count

    def write(self, data: Any) -> int:
        if self._offset > self._size_bytes:
            raise io.UnsupportedOperation("an encrypted temporary file cannot have holes")
        start = self._load_block()
        piece = memoryview(data)[: BLOCK_SIZE_BYTES - start]
        self._block[start : start + len(piece)] = piece
        self._changed = True
        self._offset += len(piece)
        self._size_bytes = max(self._size_bytes, self._offset)
        return len(piece)

    def close(self) -> None:
        super().close()
        self._file.close()

    def _load_block(self) -> int:
        """Make the block at the current offset the one in memory, and return the offset within that block."""
        number, start = divmod(self._offset, BLOCK_SIZE_BYTES)
        if number == self._number:
            return start
        stored_bytes = BLOCK_SIZE_BYTES + SEAL_SIZE_BYTES
        if self._changed:
            self._file.seek(self._number * stored_bytes)
            self._file.write(seal(self._key, bytes(self._block), b"%d" % self._number))
            self._stored_count = max(self._stored_count, self._number + 1)
            self._changed = False
        if number < self._stored_count:
            self._file.seek(number * stored_bytes)
            plain = unseal(self._key, self._file.read(stored_bytes), b"%d" % number)
            if plain is None:
                raise OSError(errno.EIO, "an encrypted temporary file is damaged")
            self._block[:] = plain
        self._number = number
        return start
