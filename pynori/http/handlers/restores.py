"""Restore points and restores, from a folder of the server, from a bucket or from a stream."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, Any

import msgspec

from pynori import limits
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.backup.order import RestoreOrder
from pynori.backup.streams import Received
from pynori.errors import InvalidArgument, OperationCanceled, PynoriError
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.importer.source import PulledStream
from pynori.runtime.time.clock import wire_time
from pynori.security.keys import Key
from pynori.server.base.bodies import NUMBER, OBJECT, SWITCH, TEXT, not_supported, typed
from pynori.server.base.operations import Operation
from pynori.server.services.imports import LoopCalls
from pynori.server.transfer.restores import Restore, check_new_name, find_files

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


async def start(request: Request) -> Response:
    """Start an operation that restores a backup as a new database. A taken name or a wrong key is refused at once."""
    body = _checked_body(request.json_object())
    backups = _backups(request, body.get("Type"), body, "BackupLocation", body.get("Settings") or {})
    order = _order_of(body, backups)
    name = body.get("DatabaseName") or ""
    request.note(database=name, source=str(order.backups), last_file=order.last_file)
    check_new_name(request.server, name)
    files = await asyncio.to_thread(find_files, order)
    operation = _start_operation(request, name)
    request.server.tasks.start(f"restore of {name}", Restore(request.server, name, order, operation).run(files))
    return _operation_response(request, operation)


async def start_from_stream(request: Request) -> Response:
    """Start a restore like `/admin/restore/database`, of the backup in the body, for `pynori copy`.

    The body is a line of JSON with the options, and then the response of `/admin/backup/stream`.
    """
    server, stream, received = request.server, request.stream, Received()
    assert stream is not None
    operation = _start_operation(request, "a copy")
    on_loop = LoopCalls(operation)
    upload = io.BufferedReader(PulledStream(lambda _: on_loop(stream.read)))
    try:
        body = _checked_body(await server.imports.run(operation, lambda _: _read_options(upload)))
        name = body.get("DatabaseName") or ""
        order = replace(_order_of(body, received), is_copy=True)
        request.note(database=name, source=str(received))
        check_new_name(server, name)
        order = replace(order, last_file=await server.imports.run(operation, partial(received.receive, upload)))
        files = await asyncio.to_thread(find_files, order)
    except BaseException as error:
        received.close()
        operation.fail(error if isinstance(error, Exception) else OperationCanceled("the client disconnected"))
        if isinstance(error, PynoriError):
            with suppress(PynoriError):  # The client reads no response before it has sent all.
                while await stream.read():
                    pass
        raise
    running = server.tasks.start(f"restore of {name}", Restore(server, name, order, operation).run(files))
    running.add_done_callback(lambda _: received.close())
    return _operation_response(request, operation)


def _read_options(upload: IO[bytes]) -> dict[str, Any]:
    try:
        return msgspec.json.decode(upload.readline(limits.DUMP_OPTIONS_SIZE_BYTES_MAX), type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidArgument(f"the body must begin with a line of options in JSON: {error}") from None


def _checked_body(given: dict[str, Any]) -> dict[str, Any]:
    body = typed(
        given,
        **dict.fromkeys(("DatabaseName", "Type", "BackupLocation", "LastFileNameToRestore"), TEXT),
        **dict.fromkeys(("EncryptionKey", "Consistency"), TEXT),
        **dict.fromkeys(("Settings", "BackupEncryptionSettings"), OBJECT),
        **dict.fromkeys(("DisableOngoingTasks", "StartOngoingTasks", "SkipIndexes", "InTheClear"), SWITCH),
        ReplicationFactor=NUMBER,
    )
    for field, what in MISSING.items():
        if body.get(field):
            raise not_supported(field, what)
    return body


def _order_of(body: Mapping[str, Any], backups: Destination) -> RestoreOrder:
    return RestoreOrder(
        backups,
        last_file=body.get("LastFileNameToRestore") or "",
        key=_key(body, "EncryptionKey"),
        backup_key=_key(body.get("BackupEncryptionSettings") or {}, "Key"),
        in_the_clear=bool(body.get("InTheClear")),
        disable_tasks=bool(body.get("DisableOngoingTasks")),
        skip_indexes=bool(body.get("SkipIndexes")),
        start_tasks=bool(body.get("StartOngoingTasks")),
        replication_factor=body.get("ReplicationFactor"),
        consistency=body.get("Consistency"),
    )


def _start_operation(request: Request, name: str) -> Operation:
    id = request.number("operationid", 0)
    return request.start_operation(request.server.operations, "DatabaseRestore", f"Database restore: {name}", id)


def _operation_response(request: Request, operation: Operation) -> Response:
    return json_response({"OperationId": operation.id, "OperationNodeTag": request.server.node_tag})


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
