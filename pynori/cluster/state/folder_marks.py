"""Tells whether a folder is the one that this machine used last, or may be an older copy of it.

A mark is two files. The seal is empty and never changes. `origin.json` has what a `chown` keeps and a copy does not:
the inodes and birth times of the seal and the data file. It also has the id of the machine's boot, since a snapshot of
the whole disk keeps the rest. `high_water.py` finds a rollback without a reboot. Nothing is synced: a mark that a power
cut has damaged says REBOOTED. All functions block.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

import msgspec

from pynori.runtime.files.folders import sync_directory

RECORD = "origin.json"
DETACHED = "detached"  # an empty file: the database is in a detached copy, and has the id of its original
_SEAL = "origin.seal."
_DATA = "data.pynori"
_AT_FDCWD, _STATX_BTIME, _STATX_SIZE_BYTES = -100, 0x800, 256
_STATX = struct.Struct("=I76xqI")  # of struct statx: stx_mask, stx_btime


class Origin(Enum):
    SAME = auto()  # also without a mark, as earlier versions leave a folder
    REBOOTED = auto()  # the same files, or a snapshot of the disk
    COPIED = auto()  # other files, or files that are known to be old


@dataclass(frozen=True, slots=True)
class FolderMark:
    origin: Origin
    group: str = ""  # of the database whose files these are; "": not known


class _Record(msgspec.Struct):
    boot: str
    seal: int  # the end of its name
    files: list[int]
    group: str = ""


def read_mark(folder: Path) -> FolderMark:
    try:
        record = msgspec.json.decode((folder / RECORD).read_bytes(), type=_Record)
    except FileNotFoundError:
        return FolderMark(Origin.SAME)
    except (OSError, ValueError):
        return FolderMark(Origin.REBOOTED)
    files, is_same_boot = _identity(folder, record.seal), record.boot == boot_id(folder)
    if files == record.files and files:
        return FolderMark(Origin.SAME if is_same_boot else Origin.REBOOTED, record.group)
    return FolderMark(Origin.COPIED if files or is_same_boot else Origin.REBOOTED, record.group)


def write_mark(folder: Path, group: str = "", *, is_old: bool = False) -> None:
    """Note that the folder is up to date, or that it is not. When the disk refuses, the earlier mark stays."""
    with contextlib.suppress(OSError):
        earlier = list(folder.glob(f"{_SEAL}*"))
        seal = 1 + max((int(each.suffix[1:]) for each in earlier if each.suffix[1:].isdecimal()), default=0)
        (folder / f"{_SEAL}{seal}").touch(0o600)
        record = _Record(boot_id(folder), seal, [] if is_old else _identity(folder, seal), group)
        written = folder / f"{RECORD}.new"
        written.write_bytes(msgspec.json.encode(record))
        written.rename(folder / RECORD)
        for each in earlier:
            each.unlink()


def mark_as_detached(folder: Path) -> None:
    """Have the database in a folder take a new id when it is next opened. Raises: OSError."""
    (folder / DETACHED).touch(0o600)
    sync_directory(folder)


def boot_id(folder: Path) -> str:
    """The id of the boot of the machine that has the folder; "": the system does not tell."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def _identity(folder: Path, seal: int) -> list[int]:
    """Empty without the seal."""
    found: list[int] = []
    with contextlib.suppress(OSError):
        status = (path := folder / f"{_SEAL}{seal}").stat()
        found += (status.st_ino, _birth_ns(path), status.st_mtime_ns)
        found += ((folder / _DATA).stat().st_ino, _birth_ns(folder / _DATA))
    return found


def _birth_ns(path: Path) -> int:
    """It tells a file from a deleted one whose inode it has got. 0: the system does not keep it."""
    libc, status = ctypes.CDLL(None), ctypes.create_string_buffer(_STATX_SIZE_BYTES)
    if not hasattr(libc, "statx") or libc.statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, status) != 0:
        return 0
    mask, seconds, nanoseconds = _STATX.unpack_from(status)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0
