"""Remembers outside the data directory how far a folder has come, so that a rollback of its file system shows.

Such a rollback leaves the very same files and needs no reboot, so nothing in the folder can tell of it. The numbers are
kept in shared memory, which outlives the process and ends with the boot. All servers of a user share one file of fixed
size, in which a number may displace another. So each is kept in two slots, of which another number hardly takes both.
A number that is missing proves nothing, and neither does any failure.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import struct
from pathlib import Path

_SLOT = struct.Struct("<QQ")  # hash of folder and owner, number
_SLOTS = 65_536


class HighWater:
    """The number of one folder. owner: whose numbers these are; the folder may have another one later."""

    __slots__ = ("_key", "_noted", "_offsets")

    def __init__(self, folder: Path, owner: str) -> None:
        name = os.fsencode(folder.absolute()) + b"\0" + owner.encode()
        self._key = int.from_bytes(hashlib.blake2b(name, digest_size=8).digest())
        self._noted = -1
        # Version 0.2.0 uses only the first.
        self._offsets = (self._key % _SLOTS * _SLOT.size, self._key // _SLOTS % _SLOTS * _SLOT.size)

    def read(self) -> int | None:
        """None: nothing was noted since the machine or the container started. 0 also without shared memory."""
        for offset in self._offsets:
            try:
                slot = os.pread(_descriptor(), _SLOT.size, offset)
            except OSError:
                return 0
            key, number = _SLOT.unpack(slot.ljust(_SLOT.size, b"\0"))
            if key == self._key:
                return int(number)
        return None

    def note(self, number: int) -> None:
        """Call when the folder has the number on disk, and before another node hears of it."""
        if number != self._noted:
            self._noted = number
            slot = _SLOT.pack(self._key, number)
            for offset in self._offsets:
                with contextlib.suppress(OSError):
                    os.pwrite(_descriptor(), slot, offset)


@functools.cache
def _descriptor() -> int:
    """Raises: OSError."""
    path = f"/dev/shm/pynori-high-water-1-{os.geteuid()}"
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    status = os.fstat(descriptor)
    if status.st_uid != os.geteuid() or status.st_nlink != 1:
        os.close(descriptor)
        raise PermissionError(f"{path} was made by another user")
    return descriptor
