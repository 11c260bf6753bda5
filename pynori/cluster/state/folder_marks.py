"""Tells whether a folder is the one that this machine used last, or may be an older copy of it.

A mark is two files. The seal is empty and never changes. `origin.json` has what no copy keeps: the seal's inode and
change time, the data file's inode, and the id of the machine's boot. A snapshot of the whole disk keeps the first
three, but the machine has to boot from it. Nothing is synced: a mark that a power cut has damaged says REBOOTED.
All functions block.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

import msgspec

RECORD = "origin.json"
_SEAL = "origin.seal."
_DATA = "data.pynori"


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
        status = (folder / f"{_SEAL}{seal}").stat()
        found += (status.st_ino, status.st_ctime_ns)
        found.append((folder / _DATA).stat().st_ino)
    return found
