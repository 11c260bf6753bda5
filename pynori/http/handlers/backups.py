"""The routes for one-time backups, for running and inspecting backup tasks, and for server-wide backup tasks.

The backup tasks of a single database are defined in `tasks.py`.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Any
from urllib.parse import quote

import msgspec

from pynori import limits
from pynori.cluster.commands.backups import LIST_NAME as BACKUPS
from pynori.cluster.commands.backups import SERVER_WIDE
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.model.task_definitions import TaskDefinition
from pynori.cluster.state.backed_up_records import backed_up
from pynori.errors import Conflict, InvalidArgument, StorageFailed
from pynori.http.authentication.backup_rights import admit_backup, admit_steering
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import PACKED, Response, StreamResponse, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.core.stream import read_ahead
from pynori.http.handlers.databases import record_of
from pynori.letters import to_lower
from pynori.replication.relay import relay
from pynori.runtime.time.clock import wire_time
from pynori.security.keys import Key
from pynori.server.base.bodies import SWITCH, TEXT, TEXTS, duration_ms, typed
from pynori.server.base.operations import Operation
from pynori.server.databases.ongoing import BACKUP, known_task, named
from pynori.server.tasks.backups import shapes
from pynori.server.tasks.backups.definition import configuration_of, plan_of, with_day_matching
from pynori.server.tasks.backups.status import leading_group
from pynori.server.tasks.responsible import responsible_node

# ---- one database


async def back_up(request: Request) -> Response:
    """Start a one-time backup on this node. With `Incremental`, continue the newest chain at the destination."""
    body = typed(request.json_object(), Incremental=SWITCH)
    configuration, server = configuration_of(body), request.server
    await server.databases.until_made(request.database_name)
    await admit_backup(request, configuration, request.open_database().record)
    is_full, operation_id = not body.get("Incremental"), request.number("operationid", 0)
    run = server.backups.start_once(request.open_database(), configuration, is_full, operation_id, request.caller.id)
    return _operation_response(request, run.operation)


async def stream(request: Request) -> Response | StreamResponse:
    """Return a full backup as a stream, for `pynori copy`. It is encrypted with `Key`, or else like the database."""
    from pynori.server.services.backups.streaming import stream_backup
    from pynori.server.transfer.dump_record import WITH_SECRETS

    body = typed(request.json_object(), Key=TEXT, AllowPartial=SWITCH)
    key = Key(body["Key"], "'Key'") if body.get("Key") else None
    await request.server.databases.until_made(request.database_name)
    opened = request.open_database()
    secret_fields = () if request.may(Permission.OPERATOR) else (*WITH_SECRETS, BACKUPS)
    if any(map(backed_up(opened.record).get, secret_fields)) and not body.get("AllowPartial"):
        request.require(Permission.OPERATOR, "a copy with tasks and their passwords, which --allow-partial leaves out")
    frames = stream_backup(request.server.backups.node, opened, key, secret_fields)
    return await read_ahead(StreamResponse(frames, PACKED), limits.STREAM_CHUNK_SIZE_BYTES)


async def start(request: Request) -> Response:
    """Run a backup task now, on its responsible node or, if that is unreachable, on this node."""
    server, is_full = request.server, request.flag("isfullbackup", True)
    await server.databases.until_made(request.database_name)
    task = _authorize_task(request, request.database_name)
    if reason := server.state.recovery.copy_hold.reason:  # First, since the responsible node may be an original.
        raise Conflict(f"the backup task '{task.name}' is {reason}")
    if forwarded := await _forward_to_responsible_node(
        request, request.database_name, task, isFullBackup=to_lower(str(is_full))
    ):
        if request.audit_line is not None:  # the log of that node has the outcome
            started = msgspec.json.decode(forwarded.body)
            request.audit_line.begin(operation=started["OperationId"], node=started["OperationNodeTag"])
        return forwarded
    plan = plan_of(task.stored)
    wanted = dict.fromkeys(plan.configuration.destinations, is_full)
    # The operation gets no owner, so that it belongs to the database's admins like a scheduled run. The caller may be
    # only the node that has forwarded the request.
    run = server.backups.start_task(request.open_database(), plan, wanted)
    return _operation_response(request, run.operation)


async def delay(request: Request) -> Response:
    """Stop the running backup of a task and postpone the task by `duration`."""
    database = request.named_database("database")
    request.require(Permission.DATABASE_ADMIN, "delaying a backup", database)
    task, duration = _authorize_task(request, database), request.required("duration")
    delay_ms = duration_ms("duration", duration)
    if not await _forward_to_responsible_node(request, database, task, database=database, duration=duration):
        request.server.backups.delay(database, task.id, timedelta(milliseconds=delay_ms))
    return Response(204)


def status(request: Request) -> Response:
    """Return the status of a backup task, or of the last one-time backup if `taskId` is 0."""
    database, task_id = request.named_database(), request.number("taskid", 0)
    request.require(Permission.READ, "the status of a backup", database)
    backup_status = shapes.status(task_id, request.server.backups.status(database, task_id))
    return json_response({"IsSharded": False, "Status": shown_to(request, backup_status)})


async def test_destinations(request: Request) -> Response:
    """Write and delete a small file at each destination of a backup configuration, from this node."""
    from pynori.backup.probe import probe

    configuration, server = configuration_of(request.json_object()), request.server
    await admit_backup(request, configuration, record_of(request) if request.database_name else None)

    def try_all() -> list[str]:
        destinations = [server.backups.places.destination(configuration, kind) for kind in configuration.destinations]
        return [probe(destination, server.rand) for destination in destinations]

    try:
        return json_response({"Success": True, "Messages": await asyncio.to_thread(try_all)})
    except StorageFailed as error:
        return json_response({"Success": False, "Error": error.message})


def _authorize_task(request: Request, database: str) -> TaskDefinition:
    """Return the backup task that the request names, after checking that the caller may start or delay it."""
    state = request.server.state
    task = known_task(state.records.shared(leading_group(state, database)), BACKUP, request.number("taskid", 0))
    request.note(database=plain_name(database), task=task.id)
    admit_steering(request, task.stored)
    return task


async def _forward_to_responsible_node(
    request: Request, name: str, task: TaskDefinition, **query: str
) -> Response | None:
    """Forward the request to the node that is responsible for a task, and return its response.

    Return None if this node has to act itself. The query key `here` keeps a request from being forwarded twice.
    """
    state = request.server.state
    node = responsible_node(state.records.shared(leading_group(state, name)), task.id)
    if request.flag("here") or node in ("", state.node_tag, *state.away()):
        return None
    path = request.route.path.replace("{db}", quote(plain_name(name)))
    query |= {"taskId": str(task.id), "here": "true"}
    answer = await relay(state.node_urls("")[node], state.tls, path, query)
    return None if answer is None else Response(200, answer)


def _operation_response(request: Request, operation: Operation) -> Response:
    request.note_operation(operation)
    node = request.server.node_tag
    return json_response({"OperationId": operation.id, "OperationNodeTag": node, "ResponsibleNode": node})


# ---- all databases


async def put_server_wide(request: Request) -> Response:
    """Create a server-wide backup task, or replace the one with the given name or `TaskId`."""
    definition = typed(request.json_object(), ExcludedDatabases=TEXTS)
    tasks, name = _server_wide_tasks(request, ""), to_lower(str(definition.get("Name")))
    earlier = next(
        (task for task in tasks if task["TaskId"] == definition.get("TaskId") or to_lower(task["Name"]) == name), None
    )
    definition = with_day_matching(definition, earlier)
    return await _put(
        request, {"ExcludedDatabases": None, **definition, "CreatedAt": wire_time(request.server.clock.now())}
    )


def list_server_wide(request: Request) -> Response:
    """Return the server-wide backup tasks, or the one called `name`."""
    return json_response({"Results": _server_wide_tasks(request, request.text("name"))})


async def set_server_wide_state(request: Request) -> Response:
    """Enable or disable a server-wide backup task."""
    name = request.required("name")
    for task in _server_wide_tasks(request, name):
        return await _put(request, {**task, "Disabled": request.flag("disable", True)})
    raise InvalidArgument(f"there is no server-wide backup task named '{name[:60]}'")


async def delete_server_wide(request: Request) -> Response:
    """Delete a server-wide backup task. Its files are kept."""
    name, state = request.required("name"), request.server.state
    await request.server.databases.catch_up("")
    if _server_wide_tasks(request, name):
        await state.driver.propose("backup.delete_server_wide", {"name": name})
    return json_response({"Name": name, "RaftCommandIndex": state.raft_index})


async def _put(request: Request, given: dict[str, Any]) -> Response:
    task, state = named(BACKUP, given), request.server.state
    request.note(task=task["Name"])
    if (task["BackupEncryptionSettings"] or {}).get("EncryptionMode") == "None":
        task["BackupEncryptionSettings"] = None  # encrypted databases must not get unencrypted backups from it
    if not task["Disabled"]:
        await admit_backup(request, configuration_of(task), None)
    await state.found()
    fields = {"task": {**task, "Name": given.get("Name")}, "title": task["Name"]}
    index, name = await state.driver.propose("backup.put_server_wide", fields)
    return json_response({"Name": name, "RaftCommandIndex": index})


def _server_wide_tasks(request: Request, name: str) -> list[dict[str, Any]]:
    """Return the server-wide backup task called `name` in a list, or all of them if `name` is empty."""
    if request.text("type", BACKUP.name) != BACKUP.name:
        raise InvalidArgument(
            f"the type of a server-wide task must be {BACKUP.name}, got {request.text('type')[:40]!r}"
        )
    tasks = request.server.state.tables["cluster"].get(SERVER_WIDE) or ()
    return [task for task in tasks if not name or to_lower(task["Name"]) == to_lower(name)]
