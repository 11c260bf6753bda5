"""Who may send a database's backups where.

The server writes with its own rights, and reaches hosts that the caller may not. So a destination is an operator's
choice, except the folder that Backup.LocalRootPath gives each database.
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
    """record: None for all databases. Raises: Forbidden, BadRequest."""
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
    """Raises: Forbidden. Many backups by hand would push the operator's older ones out, and a delay stops them."""
    if task.get(ORIGIN):
        request.require(Permission.OPERATOR, "starting or delaying a server-wide backup")
