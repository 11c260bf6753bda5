"""Describes backups, and chooses the one to restore. Clients use this too, so it does not need the engine."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import datetime

import msgspec

from pynori.errors import BackupDoesNotExist, InvalidArgument

BY_RESTORED_COPY = "a restored copy made it while the original database was still making backups"
_BACKUP_NAME = re.compile(r"[^.].*\.(pynori|ravendb)-(encrypted-)?(full-backup|incremental-backup|snapshot)")


class RestorePoint(msgspec.Struct, frozen=True, rename="pascal"):
    """One backup, in the form in which `/admin/restore/points` lists it."""

    # The time of the state that it holds. For RavenDB's files and damaged ones, this is the time in the file's name.
    date_time: datetime
    location: str  # its folder
    file_name: str  # with the folder
    is_snapshot_restore: bool
    is_encrypted: bool
    is_incremental: bool
    files_to_restore: int
    database_name: str
    node_tag: str
    documents: int | None = None
    error: str | None = None  # why it cannot be restored, as far as the summaries tell
    doubt: str | None = None  # Why it is in doubt, if it is.
    lineage: str = ""  # Tells apart databases of one name. It is "" for RavenDB's files and for unreadable ones.


def choose_point(points: list[RestorePoint], backups: str) -> RestorePoint:
    """Return the backup to restore if the user names no file, of a list that has the newest first.

    Raises InvalidArgument if that takes a choice, because they are of several databases or the newest is in doubt.
    """
    if not points:
        raise BackupDoesNotExist(f"there are no backup files in {backups}")
    if len(names := sorted({point.database_name for point in points})) > 1:
        raise InvalidArgument(
            f"{backups} contains backups of {', '.join(names)}. Choose one with --database, or name a file."
        )
    points = [point for point in points if point.doubt != BY_RESTORED_COPY] or points
    newest_of_each = {point.lineage: point for point in reversed(points) if point.lineage}
    if len(newest_of_each) > 1:
        choices = "".join(f"\n  {lineage}: {point.file_name}" for lineage, point in newest_of_each.items())
        raise InvalidArgument(
            f"{backups} contains backups of {len(newest_of_each)} different databases that are all called "
            f"{names[0]}. Choose one with --lineage, or name a file. The newest of each:{choices}"
        )
    newest = points[0]
    if newest.doubt:
        sound = next((point.file_name for point in points if not point.doubt), None)
        raise InvalidArgument(
            f"the newest backup is in doubt, because {newest.doubt}. To restore it anyway, name its file: "
            + newest.file_name
            + (f"\nOr name the newest that is not in doubt: {sound}" if sound else "")
        )
    return newest


def choose_named(list_points: Callable[[str], list[RestorePoint]], backups: str) -> RestorePoint:
    """Return the backup that a folder or the path of a file stands for. `list_points` lists those in a folder."""
    folder, _, name = backups.rpartition("/")
    if not _BACKUP_NAME.fullmatch(name):
        return choose_point(list_points(backups), backups)
    named = [point for point in list_points(folder or "/") if point.file_name.endswith(f"/{name}")]
    if not named:
        raise BackupDoesNotExist(f"there is no file {backups}")
    return min(named, key=lambda point: len(point.location))
