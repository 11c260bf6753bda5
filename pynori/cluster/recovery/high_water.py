"""Remembers outside the data directory how far a store has come, so that a rollback of its file system shows.

Such a rollback leaves the very same files and needs no reboot, so nothing in the folder can reveal it. Each store
therefore notes its *position*, a number that grows with its writes, in shared memory. The noted position is its
*high-water mark*. Files whose position is below the high-water mark have been rolled back.

Shared memory outlives the process, and ends with the boot or the container. All servers of a user share one file,
which is a hash table of fixed size. One store may overwrite the slot of another, so each store writes two slots, and
is unlikely to lose both. A high-water mark that is missing or cannot be read proves nothing.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import struct
from pathlib import Path

from pynori.runtime.system.host import VOLATILE_FOLDER

_SLOT = struct.Struct("<QQ")  # the key of a store, and its position
_SLOTS = 65_536


class HighWater:
    """The high-water mark of one store."""

    __slots__ = ("_key", "_noted_position", "_offsets")

    def __init__(self, folder: Path, owner: str, is_for_all_copies: bool = False) -> None:
        """`owner` tells apart stores that use one folder in turn, such as a database and a later one of its name.

        With `is_for_all_copies`, the owner alone names the mark, so the copies of a folder on this machine share it.
        """
        name = (b"" if is_for_all_copies else os.fsencode(folder.absolute())) + b"\0" + owner.encode()
        self._key = int.from_bytes(hashlib.blake2b(name, digest_size=8).digest())
        first_slot = self._key % _SLOTS
        second_slot = self._key // _SLOTS % _SLOTS
        self._offsets = (first_slot * _SLOT.size, second_slot * _SLOT.size)
        self._noted_position = -1  # the last one that this object has written

    def read(self) -> int | None:
        """Return the noted position, or None if none was noted since the machine or the container started.

        A system without shared memory gives 0, which no files are behind. With None, its databases would ask for a
        witness at every start.
        """
        for offset in self._offsets:
            try:
                slot = os.pread(_descriptor(), _SLOT.size, offset)
            except OSError:
                return 0
            key, position = _SLOT.unpack(slot.ljust(_SLOT.size, b"\0"))  # the file may end before the slot
            if key == self._key:
                return int(position)
        return None

    def note(self, position: int) -> None:
        """Note a position. Call this after the position is durable, and before another node hears of it."""
        if position == self._noted_position:
            return
        self._noted_position = position
        slot = _SLOT.pack(self._key, position)
        for offset in self._offsets:
            with contextlib.suppress(OSError):
                os.pwrite(_descriptor(), slot, offset)


@functools.cache
def _descriptor() -> int:
    """Open the shared file once for this process, or raise OSError.

    All users can write to its folder, so a link or a file of another user is refused.
    """
    path = f"{VOLATILE_FOLDER}/pynori-high-water-1-{os.geteuid()}"
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    status = os.fstat(descriptor)
    if status.st_uid != os.geteuid() or status.st_nlink != 1:
        os.close(descriptor)
        raise PermissionError(f"{path} was made by another user")
    return descriptor
