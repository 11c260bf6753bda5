"""ETL tasks of all kinds: their definition, resets and retries, and their statistics.

The handlers only edit a task's definition in the database's record, and the node that runs the task reacts to that.
Each script of a task runs as a *pipeline*. Raising a pipeline's *generation* makes it start again from the beginning.
Raising the task's counter of retries or discards makes it retry or forget its failed documents.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import reduce
from typing import Any

from pynori_core.documents import merge_vectors

from pynori.cluster.commands.subscriptions import STARTS
from pynori.cluster.commands.task_statuses import FIRST_ID, status_id
from pynori.cluster.model.records import Record
from pynori.cluster.model.task_definitions import json_to_edit
from pynori.errors import InvalidArgument
from pynori.etl.binding import ACCEPTANCES
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.core.task_choices import check_target, choices_of
from pynori.http.handlers import tasks
from pynori.http.handlers.databases import record_of
from pynori.letters import to_lower
from pynori.parts.fields import OBJECT, SWITCH, TEXT, typed
from pynori.server.databases.ongoing import known_task, named, task_type
from pynori.server.tasks.etl.kinds import OUTGOING_KINDS, EtlKind, OutgoingKind, etl_task_named, etl_tasks
from pynori.server.tasks.etl.pipeline import (
    DISCARDS,
    GENERATIONS,
    RETRIED_IDS,
    RETRIES,
    SINCE,
    STEERING,
    Site,
    failures_to_retry,
    stored_progress,
)
from pynori.server.tasks.etl.redefinition import generations_of, new_generation, steering_of_changed, steering_of_new
from pynori.server.tasks.responsible import responsible_node
from pynori.subscriptions.definitions import NOW

_RETRIED_IDS_KEPT = 16  # if more single retries than this wait for a task, it retries all its failed documents


async def put(request: Request) -> Response:
    """Create an ETL task, or replace the one that `id` names. A change needs `onChange=keep` or `restart`."""
    from pynori.server.tasks.etl.script_pipeline import check_channel

    body = request.json_object()
    kind, site = _outgoing_kind(body.get("EtlType")), _site_of(request)
    task = definition_of(request, kind, body)
    if kind.string_type == "Olap":
        _set_parquet_format(request, kind, task)
    target = kind.target_class
    connection_string = kind.connection_string(record_of(request), task)
    if connection_string:  # otherwise `define` refuses it
        target.admit(task, connection_string)
        check_channel(site, target, task, connection_string)
        admit_channel(request, task)
        for path in target.paths(task, connection_string):
            await asyncio.to_thread(site.folders.allowed, path)
    await asyncio.to_thread(kind.compile_scripts, site, task)
    return await define(request, kind, task)


async def test(request: Request) -> Response:
    """Return what an ETL script makes of one document, without writing it."""
    from pynori.etl.targets.base import encode
    from pynori.server.tasks.etl.script_pipeline import check_channel

    kind, site = _outgoing_kind(request.route.path.split("/")[-2]), _site_of(request)
    switches = dict.fromkeys(("IsDelete", "PerformRolledBackTransaction", "IncludeRows"), SWITCH)
    options = typed(request.json_object(), DocumentId=TEXT, Configuration=OBJECT, Connection=OBJECT, **switches)
    if not options.get("DocumentId") or not options.get("Configuration"):
        raise InvalidArgument("the body must have a 'DocumentId' and a 'Configuration'")
    task = named(task_type(kind.name), options["Configuration"])
    if len(task["Transforms"]) != 1:
        raise InvalidArgument(f"a test must have one script in 'Transforms', got {len(task['Transforms'])}")
    connection_string = options.get("Connection") or kind.connection_string(record_of(request), task)
    if kind.string_type == "Sql" and not connection_string:
        raise InvalidArgument(f"there is no connection string '{task.get('ConnectionStringName')}' of type Sql")
    if options.get("PerformRolledBackTransaction") and kind.string_type == "Sql":
        if options.get("Connection"):
            request.require(Permission.OPERATOR, "a test with a connection string of its own")
        check_channel(site, kind.target_class, task, connection_string)
        admit_channel(request, task)
    return Response(200, encode(await asyncio.to_thread(kind.test_script, site, task, connection_string, options)))


def _outgoing_kind(etl_type: object) -> OutgoingKind:
    for kind in OUTGOING_KINDS:
        if to_lower(kind.string_type) == to_lower(str(etl_type)):
            return kind
    type_names = ", ".join(kind.string_type for kind in OUTGOING_KINDS)
    raise InvalidArgument(
        f"ETL of the type '{str(etl_type)[:40]}' is not supported. 'EtlType' must be one of {type_names}."
    )


def _site_of(request: Request) -> Site:
    return request.server.databases.find(request.database_name).etl.site


def _set_parquet_format(request: Request, kind: EtlKind, task: dict[str, Any]) -> None:
    """Record in a task the version of the Parquet format that it writes.

    A new task gets the newest format. A replaced one keeps the format of its files.
    """
    from pynori.etl.targets.parquet import FORMAT, NEWEST_FORMAT, choose_format

    earlier = known_task(record_of(request), task_type(kind.name), task["TaskId"]).stored if task["TaskId"] else None
    task[FORMAT] = choose_format(task, earlier, default=NEWEST_FORMAT)


def admit_channel(request: Request, task: dict[str, Any]) -> None:
    """Require an operator for a task that may send an encrypted database's data without TLS."""
    if task.get("AllowEtlOnNonEncryptedChannel") and request.server.state.records.is_encrypted(request.database_name):
        request.require(Permission.OPERATOR, "ETL from an encrypted database without TLS")


def definition_of(request: Request, kind: EtlKind, given: dict[str, Any]) -> dict[str, Any]:
    """The task that a request defines; `id` names the one that it replaces. Raises: InvalidArgument."""
    client_fields = {name: value for name, value in given.items() if name not in (*STEERING, FIRST_ID)}
    return named(task_type(kind.name), client_fields | {"TaskId": request.number("id", 0)})


async def define(request: Request, kind: EtlKind, task: dict[str, Any]) -> Response:
    """Store what `definition_of` gave, with the position and the ownership that the request has chosen."""
    replaced_id = task["TaskId"]
    choices = choices_of(request)

    def steering_in(record: Record) -> dict[str, Any]:
        if not replaced_id:
            return steering_of_new(record, kind, task, choices)
        earlier = known_task(record, task_type(kind.name), replaced_id).stored
        is_moved = not kind.is_same_system(
            kind.connection_string(record, earlier), kind.connection_string(record, task)
        )
        return steering_of_changed(record, kind, earlier, task, is_moved, choices)

    def prepare(record: Record) -> None:
        _refuse_taken_name(record, task["Name"], replaced_id)
        task.update(steering_in(record))
        if replaced_id:  # RavenDB's clients expect a higher id after an update
            earlier = known_task(record, task_type(kind.name), replaced_id).stored
            record[kind.list_name].remove(earlier)
            task.update({"TaskId": 0, FIRST_ID: status_id(earlier)})

    record = record_of(request)
    _refuse_taken_name(record, task["Name"], replaced_id)
    if connection_string := kind.connection_string(record, task):
        await check_target(request, kind, task | steering_in(record), connection_string)
    if not replaced_id and isinstance(kind, OutgoingKind) and choices.records_ownership and not choices.replaces:
        task[SINCE] = await _present_vector(request)
    return await tasks.define(request, task_type(kind.name), task, prepare)


def _refuse_taken_name(record: Record, name: str, own_id: int) -> None:
    for _, other in etl_tasks(record):
        if to_lower(other.name) == to_lower(name) and other.id != own_id:
            raise InvalidArgument(f"an ETL task named '{other.name}' already exists")


async def _present_vector(request: Request) -> str:
    """Return a change vector that covers all that the database has now, in all its shards."""
    opened = request.server.databases.find(request.database_name)
    positions = (await opened.subscriptions.store.starts_of_shards(NOW)).get(STARTS, {})
    return reduce(merge_vectors, (position["Seen"] for position in positions.values()), opened.database.change_vector)


async def reset(request: Request) -> Response:
    """Have an ETL task, or one of its scripts, start again; with `keepPosition`, only accept its present target."""
    script = request.text("transformationname")
    keeps_position = request.flag("keepposition", False)

    def accept_target(record: Record, kind: EtlKind, task: dict[str, Any]) -> None:
        if script or not isinstance(kind, OutgoingKind):
            raise InvalidArgument("the position can be kept only for a whole ETL task, not for a script or a CDC sink")
        task[ACCEPTANCES] = (task.get(ACCEPTANCES) or 0) + 1

    def change(record: Record, kind: EtlKind, task: dict[str, Any]) -> None:
        task[GENERATIONS] = generations = generations_of(kind, task)
        if script and script not in generations:
            raise InvalidArgument(f"the ETL task '{task['Name']}' has no script '{script[:60]}'")
        for name in [script] if script else generations:
            generations[name] = new_generation(record, generations[name])

    return await _change_task(request, accept_target if keeps_position else change)


async def retry(request: Request) -> Response:
    """Have an ETL task try its failed documents again, or only `documentId`, or forget all if `discard` is true."""
    field = DISCARDS if request.flag("discard", False) else RETRIES
    document_id = request.text("documentid")
    if document_id and field == DISCARDS:
        raise InvalidArgument("'discard' forgets all failed documents, so it cannot be given with 'documentId'")

    def change(record: Record, kind: EtlKind, task: dict[str, Any]) -> None:
        task[field] = (task.get(field) or 0) + 1
        if not document_id:
            return
        failed_ids = (
            failure.document_id
            for name in kind.pipeline_names(task)
            for failure in stored_progress(request.server.state, record["DatabaseName"], task, name).failures
        )
        if document_id not in failed_ids:
            raise InvalidArgument(f"'{document_id[:60]}' is not among the failed documents of '{task['Name']}'")
        earlier = list((task.get(RETRIED_IDS) or {}).items())[-(_RETRIED_IDS_KEPT - 1) :]
        task[RETRIED_IDS] = dict([*earlier, (str(task[RETRIES]), document_id)])

    return await _change_task(request, change)


def failures(request: Request) -> Response:
    """Return the failed documents of an ETL task or a CDC sink, as the cluster has stored them. Any node responds."""
    record = record_of(request)
    kind, task = etl_task_named(record, request.required("configurationname"))
    results = []
    for name in kind.pipeline_names(task.stored):
        progress = stored_progress(request.server.state, record["DatabaseName"], task.stored, name)
        due_ids = {failure.document_id for failure in failures_to_retry(task.stored, progress)}
        for failure in progress.failures:
            results.append(failure.describe() | {"TransformationName": name, "IsDue": failure.document_id in due_ids})
    return json_response(shown_to(request, {"Results": results}))


async def _change_task(request: Request, change: Callable[[Record, EtlKind, dict[str, Any]], None]) -> Response:
    """Apply a change to the definition of the task that the request names, and return the response."""
    name, task_id = request.required("configurationname"), 0

    def change_record(record: Record) -> None:
        nonlocal task_id
        kind, task = etl_task_named(record, name)
        task_id = task.id
        change(record, kind, json_to_edit(task))

    index = await request.server.state.records.update(request.database_name, change_record)
    return tasks.changed(request, index, task_id)


async def statistics(request: Request) -> Response:
    """Return the state, lag and failed documents of each ETL task, or of those that `name` gives.

    With `lag=false` the lag is not measured again, which takes some milliseconds for a large backlog.
    """
    record, etl = record_of(request), request.server.databases.find(request.database_name).etl
    wanted = {to_lower(name) for name in request.texts("name")}
    results = []
    urls = request.node_urls()
    for kind, task in etl_tasks(record):
        if wanted and to_lower(task.name) not in wanted:
            continue
        pipelines = [pipeline for pipeline in etl.pipelines() if pipeline.id == task.id]
        if request.flag("lag", True):
            for pipeline in pipelines:
                await pipeline.measure_backlog()
        node = responsible_node(record, task.id)
        results.append({
            "TaskId": task.id,
            "TaskName": task.stored_name,
            "TaskType": kind.name,
            "Address": kind.address(kind.connection_string(record, task.stored)),
            "ResponsibleNode": {"NodeTag": node or None, "NodeUrl": urls.get(node)},
            "Stats": [{"TransformationName": run.name, "Statistics": etl.statistics(run)} for run in pipelines],
        })  # fmt: skip
    return json_response(shown_to(request, {"Results": results}))
