"""Describes backups, and chooses the one to restore. Clients use this too, so it does not need the engine."""

from __future__ import annotations

import warnings
from datetime import datetime

import msgspec

from pynori.errors import BackupDoesNotExist, InvalidArgument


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


def first_undoubted(points: list[RestorePoint]) -> RestorePoint:
    """Return the first backup that is not in doubt, of a list that has the newest first.

    Raises InvalidArgument if all are in doubt.
    """
    if found := next((each for each in points if not each.doubt), None):
        return found
    raise InvalidArgument(
        f"every backup is in doubt, the newest because {points[0].doubt}. "
        f"To restore it anyway, name its file: {points[0].file_name}"
    )


def choose_for_program(points: list[RestorePoint], backups: str) -> RestorePoint:
    """Return the backup for `pynori.restore`, with a warning if the newest is in doubt.

    That function cannot name a file. So where `first_undoubted` would ask for one, it gets the newest.
    """
    if len(names := sorted({point.database_name for point in points})) != 1:
        kind = InvalidArgument if names else BackupDoesNotExist
        raise kind(f"{backups} must hold backups of one database, got {', '.join(names) or 'none'}")
    newest = points[0]
    chosen = newest if all(point.doubt for point in points) else first_undoubted(points)
    if newest.doubt:
        message = f"{newest.file_name} is in doubt, because {newest.doubt}. Restoring {chosen.file_name}."
        warnings.warn(message, stacklevel=4)
    return chosen
