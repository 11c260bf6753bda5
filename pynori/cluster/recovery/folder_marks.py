"""Tells whether a folder is the very one that this machine used last, or may be an older copy of it.

A store leaves a *mark* in its folder. The mark records what a copy changes and a `chown` does not: the inodes and
birth times of files. It consists of two files:

- The *seal* is an empty file that is never changed. Each mark has a new one, with a higher number in its name. Copying
  an old folder over the present one keeps the data file's inode, but changes the seal or names one that is gone.
- `origin.json` has the fingerprint of the seal and of the data file, and the id of the machine's boot. A snapshot of
  the whole disk keeps the fingerprint, so a new boot id is the only sign that one may have been restored.

A mark cannot show the rollback of a file system without a reboot; `high_water.py` does that.

A mark of current files is not synced. A power cut may damage it, and it then reads as REBOOTED, which is true. A mark
of old files is synced, because it says more than that. All functions block. TABLES.md of the cluster has the format.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

import msgspec

from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.system import host

RECORD = "origin.json"
DETACHED = "detached"  # the name of the empty file that `mark_as_detached` creates
_SEAL_PREFIX = "origin.seal."
_DATA_FILE = "data.pynori"


class Origin(Enum):
    """Where the files of a folder come from, according to its mark."""

    SAME = auto()  # They are the files that were marked during this boot, or the folder has no mark.
    REBOOTED = auto()  # They were marked during an earlier boot. They are the same files, or a snapshot of the disk.
    COPIED = auto()  # They are not the files that were marked, or they were marked as old.


@dataclass(frozen=True, slots=True)
class FolderMark:
    """What the mark of a folder says."""

    origin: Origin
    group: str = ""  # the id of the database group that owns the folder; empty for other stores and without a mark
    earlier_boot: str = ""  # the id of the boot that has left REBOOTED files; empty if the mark is damaged


class _Record(msgspec.Struct):
    """The content of `origin.json`."""

    boot: str  # the id of the boot during which it was written
    seal: int  # the number at the end of the seal's name
    files: list[int]  # the fingerprint; empty if the files are known to be old, so that it matches no files
    group: str = ""


def read_mark(folder: Path) -> FolderMark:
    """Compare a folder with its mark. A folder without one is trusted, because early versions wrote none."""
    try:
        record = msgspec.json.decode((folder / RECORD).read_bytes(), type=_Record)
    except FileNotFoundError:
        return FolderMark(Origin.SAME)
    except OSError, ValueError:
        return FolderMark(Origin.REBOOTED)
    origin = _find_origin(folder, record)
    return FolderMark(origin, record.group, record.boot if origin is Origin.REBOOTED else "")


def _find_origin(folder: Path, record: _Record) -> Origin:
    if not record.files:
        return Origin.COPIED  # They were marked as old.
    fingerprint = _fingerprint(folder, record.seal)
    has_rebooted = record.boot != boot_id(folder)
    if not fingerprint:
        # The seal is missing. A power cut can lose it, but without a reboot only a copy explains that.
        return Origin.REBOOTED if has_rebooted else Origin.COPIED
    if fingerprint != record.files:
        return Origin.COPIED
    return Origin.REBOOTED if has_rebooted else Origin.SAME


def write_mark(folder: Path, group: str = "", *, is_old: bool = False) -> None:
    """Mark the files of a folder as current, or as old. If the disk refuses, the earlier mark stays."""
    with contextlib.suppress(OSError):
        earlier_seals = filesystem.glob(folder, f"{_SEAL_PREFIX}*")
        seal = 1 + max(map(_number_of_seal, earlier_seals), default=0)
        _seal_path(folder, seal).touch(0o600)

        fingerprint = [] if is_old else _fingerprint(folder, seal)
        new_record = folder / f"{RECORD}.new"
        new_record.write_bytes(msgspec.json.encode(_Record(boot_id(folder), seal, fingerprint, group)))
        if is_old:
            _sync_file(new_record)
        new_record.rename(folder / RECORD)
        if is_old:
            sync_directory(folder)

        for earlier_seal in earlier_seals:
            earlier_seal.unlink()


def mark_as_rebooted(folder: Path, earlier_boot: str) -> None:
    """Mark new files as left by an earlier boot, whose id is empty if it is not known. Raises OSError."""
    record = msgspec.json.encode(_Record(earlier_boot, 0, [0])) if earlier_boot else b""  # It names no seal.
    (folder / RECORD).write_bytes(record)
    _sync_file(folder / RECORD)
    sync_directory(folder)


def carry_mark(folder: Path, replacement: Path) -> None:
    """Make the files that will replace a folder's as doubtful as those are, or raise OSError."""
    mark = read_mark(folder)
    if mark.origin is Origin.SAME:
        return
    if mark.origin is Origin.COPIED:
        record = msgspec.json.encode(_Record(boot_id(folder), 0, [], mark.group))
    else:
        record = (folder / RECORD).read_bytes()  # Without its seal, a record of another boot still says REBOOTED.
    (replacement / RECORD).write_bytes(record)
    _sync_file(replacement / RECORD)
    sync_directory(replacement)


def mark_as_detached(folder: Path) -> None:
    """Make the database in a folder take a new id when it is next opened, or raise OSError.

    `cluster detach` turns a copy of a node into a server of its own, whose databases still have the original's ids.
    """
    (folder / DETACHED).touch(0o600)
    sync_directory(folder)


def boot_id(folder: Path) -> str:
    """Return the id of the present boot, or "" if the system has none. Simulations find the machine by `folder`."""
    return host.boot_id()


def _sync_file(path: Path) -> None:
    with path.open("rb") as file:
        host.sync_file(file.fileno())


def _seal_path(folder: Path, seal: int) -> Path:
    return folder / f"{_SEAL_PREFIX}{seal}"


def _number_of_seal(path: Path) -> int:
    """Return the number at the end of a seal's name, or 0 for a file that has none."""
    digits = path.suffix.removeprefix(".")
    return int(digits) if digits.isdecimal() else 0


def _fingerprint(folder: Path, seal: int) -> list[int]:
    """Return the numbers that identify the seal and, if there is one, the data file. Without the seal it is empty."""
    seal_path = _seal_path(folder, seal)
    data_path = folder / _DATA_FILE
    fingerprint: list[int] = []
    with contextlib.suppress(OSError):
        # The inode alone does not identify a file, because a new file may get the inode of a deleted one.
        seal_status = seal_path.stat()
        fingerprint += (seal_status.st_ino, host.birth_ns(seal_path), seal_status.st_mtime_ns)
        fingerprint += (data_path.stat().st_ino, host.birth_ns(data_path))
    return fingerprint
