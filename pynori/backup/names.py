"""Builds and parses the names of backup files and their folders.

Each *chain*, which is a full backup with its incremental backups, has a folder, and each backup a file in it. Names
begin with the time in UTC, so they sort by time. The names of RavenDB's backups are recognized too.

A chain's folder may also have *marks*, which are empty files that say who made the chain, and *parts*, which are the
files of single shards (`parts.py`). FORMAT.md lists all names.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, Literal

from pynori.letters import to_lower

Kind = Literal["full", "incremental", "snapshot"]

_ENDINGS: Final[dict[Kind, str]] = {"full": "full-backup", "incremental": "incremental-backup", "snapshot": "snapshot"}
_KINDS: Final = {ending: kind for kind, ending in _ENDINGS.items()}
_DATABASE_SIZE_BYTES_MAX: Final = 200  # leaves room for the rest of a folder's name
_TIME: Final = r"([0-9]{4}(?:-[0-9]{2}){4,5})(?:-([0-9]{1,7}))?"
_FILE: Final = re.compile(rf"(.*)\.(pynori|ravendb)-(encrypted-)?({'|'.join(_KINDS)})")
_PART: Final = re.compile(r"[-0-9]+\.part-of-shard-[0-9]+")  # it sorts before its manifest
_FOLDER: Final = re.compile(r"[-0-9]+\.(?:pynori|ravendb)-(.+)-([A-Z0-9?]{1,4})-(?:backup|snapshot)")
# Empty files in the folder of a chain. A task's mark is followed by the task's id and a hash of its database's group.
TASK_MARK: Final = ".task-"
BEHIND: Final = "-behind"  # ends the mark of a node that may lack changes
COPY_MARK: Final = ".restored-copy"  # a restored copy made the chain while its original was backing up there too
UNKNOWN_TIME: Final = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True, order=True)
class BackupFile:
    """What the name of a backup file says about it."""

    time: datetime  # when the backup began
    path: str
    kind: Kind
    is_encrypted: bool
    is_ravendb: bool

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]


@dataclass(slots=True)
class Chain:
    """The backups in one folder, oldest first. `database` and `node_tag` are empty if the folder's name lacks them."""

    folder: str
    database: str
    node_tag: str
    files: list[BackupFile] = field(default_factory=list)
    marks: list[str] = field(default_factory=list)
    parts: set[str] = field(default_factory=set)  # the names of the files of shards


def folder_name(time: datetime, database: str, node_tag: str, kind: Kind) -> str:
    return f"{_stamp(time)}.pynori-{_shown(database)}-{node_tag}-{'snapshot' if kind == 'snapshot' else 'backup'}"


def is_chain_of(folder: str, database: str) -> bool:
    return to_lower(owner_of(folder)[0]) == to_lower(_shown(database))


def file_name(time: datetime, kind: Kind, is_encrypted: bool) -> str:
    return f"{_stamp(time)}.pynori-{'encrypted-' if is_encrypted else ''}{_ENDINGS[kind]}"


def part_name(time: datetime, shard: int) -> str:
    return f"{_stamp(time)}.part-of-shard-{shard}"


def is_part(path: str) -> bool:
    """Return whether a file is that of one shard in the backup of a sharded database."""
    return _PART.fullmatch(path.rpartition("/")[2]) is not None


def backup_file(path: str) -> BackupFile | None:
    """Parse the name of a backup file, or return None if it is not one."""
    match = _FILE.fullmatch(path.rpartition("/")[2])
    if match is None or match[1].startswith("."):
        return None
    stem, product, encrypted, ending = match.groups()
    return BackupFile(time_of(stem), path, _KINDS[ending], bool(encrypted), product == "ravendb")


def chains(paths: Iterable[str], *, foreign: bool = False) -> list[Chain]:
    """Group the backups among some paths into one chain for each folder, oldest first.

    With `foreign`, RavenDB's files are included, and so are renamed files whose names have no time.
    """
    by_folder: dict[str, Chain] = {}
    paths = list(paths)
    for file in sorted(filter(None, map(backup_file, paths))):
        if foreign or not (file.is_ravendb or file.time == UNKNOWN_TIME):
            folder = file.path.rpartition("/")[0]
            by_folder.setdefault(folder, Chain(folder, *owner_of(folder))).files.append(file)
    for folder, _, name in (path.rpartition("/") for path in paths):
        if name.startswith((TASK_MARK, COPY_MARK)) and folder in by_folder:
            by_folder[folder].marks.append(name)
        elif folder in by_folder and is_part(name):
            by_folder[folder].parts.add(name)
    return list(by_folder.values())


def owner_of(folder: str) -> tuple[str, str]:
    """Return the database and the node tag in the name of a chain's folder, or two empty strings."""
    match = _FOLDER.fullmatch(folder.rstrip("/").rpartition("/")[2])
    return (match[1], match[2]) if match else ("", "")


def time_of(name: str) -> datetime:
    """Return the time with which a name begins, or UNKNOWN_TIME."""
    match = re.match(_TIME + "(?![0-9])", name)
    if match is None:
        return UNKNOWN_TIME
    year, month, day, hour, minute, second, *_ = *map(int, match[1].split("-")), 0  # The seconds are optional.
    microsecond = int((match[2] or "").ljust(6, "0")[:6])
    try:
        return datetime(year, month, day, hour, minute, second, microsecond, UTC)
    except ValueError:
        return UNKNOWN_TIME


def _shown(database: str) -> str:
    """Return the name of a database as it appears in a folder's name: with safe characters only, and shortened."""
    return re.sub(r"[^\w.-]", "_", database).encode()[:_DATABASE_SIZE_BYTES_MAX].decode(errors="ignore")


def _stamp(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d-%H-%M-%S-%f}"
