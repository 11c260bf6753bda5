"""Restore points and restores, from a folder of the server or from a bucket."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from pynori.backup.chains import restore_points
from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.backup.order import RestoreOrder
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.runtime.time.clock import wire_time
from pynori.security.keys import Key
from pynori.server.base.bodies import OBJECT, SWITCH, TEXT, not_supported, typed
from pynori.server.transfer.restores import Restore

MISSING = {
    "DataDirectory": "a separate data directory for a database",
    "ShardRestoreSettings": "choosing the shards of a restored database, which gets those of its backup",
}


async def points(request: Request) -> Response:
    """List the backups in a folder or a bucket, newest first."""
    body = typed(request.json_object(), FolderPath=TEXT)
    backups = await asyncio.to_thread(restore_points, _backups(request, request.text("type"), body, "FolderPath", body))
    listed = [{**msgspec.to_builtins(point), "DateTime": wire_time(point.date_time)} for point in backups]
    return json_response({"List": listed})


def start(request: Request) -> Response:
    """Start an operation that restores a backup as a new database."""
    body = typed(
        request.json_object(), DatabaseName=TEXT, Type=TEXT, BackupLocation=TEXT, Settings=OBJECT, EncryptionKey=TEXT,
        LastFileNameToRestore=TEXT, BackupEncryptionSettings=OBJECT, DisableOngoingTasks=SWITCH, SkipIndexes=SWITCH,
        InTheClear=SWITCH, StartOngoingTasks=SWITCH,
    )  # fmt: skip
    for field, what in MISSING.items():
        if body.get(field):
            raise not_supported(field, what)
    order = RestoreOrder(
        _backups(request, body.get("Type"), body, "BackupLocation", body.get("Settings") or {}),
        body.get("LastFileNameToRestore") or "", _key(body, "EncryptionKey"),
        _key(body.get("BackupEncryptionSettings") or {}, "Key"), bool(body.get("InTheClear")),
        bool(body.get("DisableOngoingTasks")), bool(body.get("SkipIndexes")), bool(body.get("StartOngoingTasks")),
    )  # fmt: skip
    server, name = request.server, body.get("DatabaseName") or ""
    request.note(database=name, source=str(order.backups), last_file=order.last_file)
    id = request.number("operationid", 0)
    operation = request.start_operation(server.operations, "DatabaseRestore", f"Database restore: {name}", id)
    server.tasks.start(f"restore of {name}", Restore(server, name, order, operation).run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})


def _backups(
    request: Request, kind: str | None, body: Mapping[str, Any], path_field: str, bucket: Mapping[str, Any]
) -> Destination:
    """Return where the backups are: for the kind S3 in `bucket`, and otherwise in the folder `body[path_field]`."""
    kind = kind or "Local"
    if kind.lower() == "s3":
        return Bucket(bucket)
    if kind.lower() != "local":
        raise InvalidArgument(f"the type of a restore must be Local or S3, got '{kind[:40]}'")
    if not (path := (body.get(path_field) or "").strip()) or "\0" in path or "://" in path:
        raise InvalidArgument(f"'{path_field}' must be the path of the backup folder")
    return Folder(Path(request.server.settings.backup_root or "", path))


def _key(given: Mapping[str, Any], field: str) -> Key | None:
    return Key(given[field], f"'{field}'") if given.get(field) else None
