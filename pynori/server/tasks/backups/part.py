"""The part of an open database that supports its backups.

An incremental backup has to record deletions, so this part keeps each tombstone until every enabled task has backed it
up to all of its destinations. It also owns the running backups, and ends them before the database's files close.
"""

from __future__ import annotations

import asyncio

from pynori.cluster.commands.backups import backup_tasks
from pynori.cluster.model.records import Record
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.shared_entry import etag_covered_by
from pynori.parts.part import Part
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.tasks.backups.definition import destination_kinds
from pynori.server.tasks.backups.status import Made, agreed_status, leading_group

OWNER = "backups"  # The name under which tombstones are held.


class DatabaseBackups(Part):
    """The backups of one open database. `follow` is also called when the status of a task has changed."""

    def __init__(self, database: Database, state: ClusterState) -> None:
        self.runs = Tasks()
        self.turn = asyncio.Lock()  # two backups at once could continue the same file
        self._database = database
        self._state = state

    def follow(self, record: Record) -> None:
        """Hold the tombstones after the oldest etag that any destination of an enabled task has backed up."""
        group = leading_group(self._state, record["DatabaseName"])
        etags = []
        for task in backup_tasks(record):
            if not task.is_disabled:
                statuses = agreed_status(self._state, group, task.id).destinations
                kinds = destination_kinds(task.stored)
                etags += [self._etag_in(statuses[kind].last) if kind in statuses else 0 for kind in kinds]
        if etags:
            self._database.tombstones.hold(OWNER, min(etags))
        else:
            self._database.tombstones.release(OWNER)

    def _etag_in(self, backup: Made | None) -> int:
        """Return the etag of this instance up to which a backup is complete, even if another instance made it."""
        if backup is None:
            return 0
        is_own = backup.instance == self._database.id
        return backup.last_etag if is_own else etag_covered_by(self._database, backup.change_vector)

    async def close(self) -> None:
        await self.runs.cancel()
