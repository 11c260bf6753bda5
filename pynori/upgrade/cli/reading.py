"""Reads the files of the engine without changing or locking them, also while another process has them open.

A running process appends to its journals, which a reader takes for a crash at that point. It also rewrites its data
file in checkpoints, so a reader may meet pages of different commits. Each page has a checksum, so a single record is
either read as some commit has left it, or the read fails and is repeated. A scan could miss records, and counts only if
the data file has stayed the same throughout.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from pynori_core.base import EngineError, VersionError, WrongKey
from pynori_core.storage import UnlockedHandle

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.runtime.files.folders import DATA_FILE

_ATTEMPTS_MAX: Final = 10


class KeptChanging(Exception):
    """The process that has the files open has changed them during every attempt to read them."""


def is_in_use(folder: Path) -> bool:
    """Return whether a process has a data directory or an environment open for writing."""
    try:
        descriptor = os.open(folder / "lock", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False


def read_unlocked[Result](folder: Path, read: Callable[[UnlockedHandle], Result], *, scans: bool = False) -> Result:
    """Return what `read` makes of an environment, which it opens read-only from the handle, and closes.

    Raises KeptChanging, OSError, and the errors of the engine.
    """
    for _ in range(_ATTEMPTS_MAX):
        was_in_use = is_in_use(folder)
        before = _stamp(folder)
        try:
            result = read(UnlockedHandle(folder))
        except VersionError, WrongKey:
            raise
        except EngineError:
            # A journal that grows or is recycled while it is read looks damaged.
            if not was_in_use and not is_in_use(folder) and _stamp(folder) == before:
                raise
            continue
        if not scans or _stamp(folder) == before:
            return result
    raise KeptChanging


def _stamp(folder: Path) -> tuple[int, int, int]:
    status = (folder / DATA_FILE).stat()
    return status.st_ino, status.st_size, status.st_mtime_ns
