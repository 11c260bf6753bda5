"""Keeps a copy of a data directory from writing among the backups of its original.

The copy's databases have the names and ids of the original's. An incremental backup of one would continue the
original's chain, and a full one would become the newest restore point. A restore would then return the copy's data.
"""

from __future__ import annotations

from pynori.backup.chains import restore_points
from pynori.backup.destinations import Destination
from pynori.errors import BackupDoesNotExist, Conflict
from pynori.letters import to_lower


def refuse_place_of_original(destination: Destination, database: str) -> None:
    """Raise Conflict if the destination of a copy's backup already has backups of this database. Blocks."""
    try:
        points = restore_points(destination)
    except BackupDoesNotExist:
        return
    if any(to_lower(point.database_name or "") == to_lower(database) for point in points):
        raise Conflict(
            f"{destination} has backups of '{database}', and this is a copy of a data directory, so a restore would "
            "take its backup for the original's. Choose another destination. If the original is gone for good, run on "
            "the copy's server: pynori cluster resume-tasks"
        )
