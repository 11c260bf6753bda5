"""`Spool`, a temporary file for what a loop has read ahead of its program.

Reading ahead lets a loop keep its snapshot for any length of time, without the database having to hold one.

The file has no name, so it ends with the process. It is encrypted whenever PyNaCl is installed, as it is for every
encrypted folder, and its key exists only in memory. Without PyNaCl, what has come over TLS stays in memory, since its
server may encrypt it. So does what the disk cannot take.
"""

from __future__ import annotations

import errno
import os
import weakref
from collections.abc import Buffer, Iterable
from contextlib import suppress
from typing import Final

from pynori import limits
from pynori.errors import BadRequest, StorageFailed

Place = tuple[int, int] | bytes  # the offset and the size of a record in the file, or else the record itself
Part = tuple[Place, int, int]  # a record, and the offset and the size of a text within it
# Short texts share a record, since encrypting one costs as much as about 16 KB more do.
_SHARED_SIZE_BYTES: Final = 16 * limits.KIB
_FREE_SIZE_BYTES_MIN: Final = 256 * limits.MIB  # is left to others, since a database may be on the same disk


class Spool:
    """Keeps records of bytes. One thread may add them while another reads."""

    def __init__(self, needs_cipher: bool = False) -> None:
        self._needs_cipher = needs_cipher
        self._descriptor: int | None = None  # until the first record
        self._key = b""  # is empty if the file is not encrypted
        self._size_bytes = 0
        self._checked_size_bytes = 0  # up to which the file may grow without another look at the free space
        self._last_read: tuple[Place, bytes] = (b"", b"")  # by `read_part`

    def add(self, record: bytes) -> Place:
        """Keep a record, and return what `read` needs to find it."""
        try:
            return self._append(record)
        except OSError:
            return record

    def add_parts(self, texts: Iterable[Buffer]) -> list[Part]:
        """Keep some texts, and return what `read_part` needs to find each."""
        parts: list[Part] = []
        record = bytearray()
        spans: list[tuple[int, int]] = []

        def add_record() -> None:
            place = self.add(bytes(record))
            parts.extend([(place, offset, size_bytes) for offset, size_bytes in spans])
            record.clear()
            spans.clear()

        for text in texts:
            offset = len(record)
            record += text
            spans.append((offset, len(record) - offset))
            if len(record) >= _SHARED_SIZE_BYTES:
                add_record()
        if spans:
            add_record()
        return parts

    def read_part(self, part: Part) -> bytes:
        """Return one of the texts of `add_parts`. Raises StorageFailed."""
        place, offset, size_bytes = part
        last_place, record = self._last_read
        if place is not last_place:
            record = self.read(place)
            self._last_read = place, record
        return record[offset : offset + size_bytes]

    def _append(self, record: bytes) -> Place:
        descriptor = self._open() if self._descriptor is None else self._descriptor
        if self._needs_cipher and not self._key:
            raise OSError(errno.ENOTSUP, "the file cannot be encrypted")
        offset = self._size_bytes
        if offset >= self._checked_size_bytes:
            disk = os.fstatvfs(descriptor)
            if disk.f_bavail * disk.f_frsize < _FREE_SIZE_BYTES_MIN:
                raise OSError(errno.ENOSPC, "the disk is nearly full")
            self._checked_size_bytes = offset + limits.STEP_SIZE_BYTES
        if self._key:
            record = self._sodium.seal(self._key, record, b"%d" % offset)
        if os.pwrite(descriptor, record, offset) != len(record):
            raise OSError(errno.ENOSPC, "the disk is full")
        self._size_bytes += len(record)
        return offset, len(record)

    def _open(self) -> int:
        import tempfile  # Most programs never need these modules.

        from pynori.security import keys, sodium

        with tempfile.TemporaryFile(buffering=0) as file:
            self._descriptor = descriptor = os.dup(file.fileno())
        weakref.finalize(self, os.close, descriptor).atexit = False
        self._sodium = sodium
        with suppress(BadRequest):  # PyNaCl is not installed.
            sodium.sodium()
            self._key = keys.Key.generate().secret
        return descriptor

    def read(self, place: Place) -> bytes:
        """Return a record. Raises StorageFailed."""
        if isinstance(place, bytes):
            return place
        assert self._descriptor is not None
        offset, size_bytes = place
        try:
            stored = os.pread(self._descriptor, size_bytes, offset)
        except OSError as error:
            raise StorageFailed(f"the temporary file of an iteration cannot be read: {error}") from error
        record = self._sodium.unseal(self._key, stored, b"%d" % offset) if self._key else stored
        if record is None or len(stored) != size_bytes:
            raise StorageFailed("the temporary file of an iteration is damaged")
        return record
