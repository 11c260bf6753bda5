"""Decides which destinations a caller may choose for a database's backups.

The server writes a backup with its own rights, and can reach hosts that the caller cannot. Only an operator may
therefore choose a destination. The exception is the database's own folder under Backup.LocalRootPath.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from pynori.cluster.commands.backups import ORIGIN
from pynori.cluster.model import records
from pynori.cluster.model.sharding import plain_name
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.runtime.reporting import log
from pynori.runtime.system.extras import require_extra
from pynori.server.services.backups.delivery import check_key
from pynori.server.tasks.backups.definition import Configuration


async def admit_backup(request: Request, configuration: Configuration, record: Mapping[str, Any] | None) -> None:
    """Check that the caller may use this backup configuration, and that it is valid. Raises: Forbidden, BadRequest.

    `record` is the database's record, or None for a server-wide backup of all databases.
    """
    places, is_encrypted = request.server.backups.places, bool(record and records.is_encrypted(record))
    if record is None or not await asyncio.to_thread(places.is_own, configuration, plain_name(record["DatabaseName"])):
        request.require(Permission.OPERATOR, "a backup outside the database's folder in Backup.LocalRootPath")
    if is_encrypted and configuration.encryption == "None":
        request.require(Permission.OPERATOR, "an unencrypted backup of an encrypted database")
    if configuration.key is not None:
        require_extra("security", "An encrypted backup")
    check_key(configuration, is_encrypted)
    found = [await asyncio.to_thread(places.destination, configuration, kind) for kind in configuration.destinations]
    request.note(destination=", ".join(map(str, found)))
    for note in configuration.notes:
        log.warn("backup", note, db=request.database_name)


def admit_steering(request: Request, task: Mapping[str, Any]) -> None:
    """Raise Forbidden if a caller who is not an operator starts or delays a server-wide backup.

    Many manual backups would push the operator's older ones out, and a delay would stop the backups.
    """
    if task.get(ORIGIN):
        request.require(Permission.OPERATOR, "starting or delaying a server-wide backup")
