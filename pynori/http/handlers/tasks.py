"""Ongoing tasks of a database and the connection strings that they name, defined through the cluster.

Every type of tasks is handled by the same code, which asks the table in `server/databases/ongoing.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from pynori.cluster.commands.backups import ORIGIN
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.task_definitions import TaskDefinition, json_to_edit
from pynori.errors import InvalidArgument
from pynori.etl.definitions import UNENCRYPTED
from pynori.http.authentication.backup_rights import admit_backup
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.core.task_choices import check_target, choices_of
from pynori.http.handlers import subscriptions
from pynori.http.handlers.databases import record_of
from pynori.letters import to_lower
from pynori.runtime.time.clock import wire_time
from pynori.server.databases.ongoing import (
    BACKUP,
    CONNECTION_STRINGS,
    TASK_TYPES,
    TaskType,
    check_tasks_on_shards,
    find_task,
    named,
    own_task,
    put_task,
    task_type,
    tasks_of,
)
from pynori.server.databases.record_checks import checked_connection_string
from pynori.server.tasks.backups.definition import configuration_of
from pynori.server.tasks.etl.kinds import EtlKind, etl_tasks
from pynori.server.tasks.etl.redefinition import steering_of_changed
from pynori.server.tasks.responsible import responsible_node

# ---- connection strings


async def put_connection_string(request: Request) -> Response:
    """Create or replace a connection string. To redirect ETL tasks, give `onChange=keep` or `restart`."""
    connection_string = request.json_object()
    list_name = string_list(connection_string.get("Type"))
    name = connection_string.get("Name")
    if not isinstance(name, str) or not name:
        raise InvalidArgument("a connection string must have a 'Name'")
    request.note(connection_string=name)
    if list_name == "RavenConnectionStrings":
        urls = checked_connection_string(connection_string).get("TopologyDiscoveryUrls")
        if not connection_string.get("Database") or not urls:
            raise InvalidArgument(f"connection string '{name}' must have 'Database' and 'TopologyDiscoveryUrls'")
        connection_string["TopologyDiscoveryUrls"] = [url.rstrip("/") for url in urls]

    choices = choices_of(request)

    def moved_tasks(record: Record) -> Iterator[tuple[EtlKind, TaskDefinition, dict[str, Any]]]:
        """Yield the ETL tasks and CDC sinks that get another target or source, each with its new steering fields."""
        for kind, task in etl_tasks(record):
            is_user = kind.string_type == connection_string["Type"] and task.connection_string_name == name
            if is_user and not kind.is_same_system(kind.connection_string(record, task.stored), connection_string):
                yield kind, task, steering_of_changed(record, kind, task.stored, task.stored, True, choices)

    def change(record: Record) -> None:
        for _, task, steering in list(moved_tasks(record)):
            json_to_edit(task).update(steering)
        record[list_name][name] = connection_string

    for kind, task, steering in list(moved_tasks(record_of(request))):
        if not task.is_disabled:
            await check_target(request, kind, {**task.stored, **steering}, connection_string)
    return json_response({"RaftCommandIndex": await request.server.state.records.update(request.database_name, change)})


async def get_connection_strings(request: Request) -> Response:
    """Return all connection strings by type, or the one with a given name."""
    record = record_of(request)
    name = request.text("connectionstringname")
    if not name:
        return json_response(shown_to(request, {field: record[field] for field in CONNECTION_STRINGS.values()}))
    wanted = string_list(request.text("type"))
    connection_string = record[wanted].get(name)
    if connection_string is None and await request.server.databases.catch_up(request.database_name):
        connection_string = record_of(request)[wanted].get(name)
    by_type: dict[str, Any] = {list_name: {} for list_name in CONNECTION_STRINGS.values()}
    by_type[wanted] = {} if connection_string is None else {name: connection_string}
    return json_response(shown_to(request, by_type))


async def delete_connection_string(request: Request) -> Response:
    """Remove a connection string that no task uses."""
    name, string_type = request.required("connectionstring"), request.required("type")
    list_name = string_list(string_type)
    request.note(connection_string=name)

    def change(record: Record) -> None:
        for kind in TASK_TYPES:
            if string_type not in kind.string_types:
                continue
            for task in tasks_of(record, kind):
                if task.connection_string_name == name:
                    raise InvalidArgument(f"connection string '{name}' is used by the task '{task.name}'")
        record[list_name].pop(name, None)

    return json_response({"RaftCommandIndex": await request.server.state.records.update(request.database_name, change)})


def string_list(string_type: object) -> str:
    """The field of a record that holds the connection strings of a type. Raises: InvalidArgument."""
    field = CONNECTION_STRINGS.get(str(string_type))
    if field is None:
        types = ", ".join(CONNECTION_STRINGS)
        raise InvalidArgument(f"the type of a connection string must be one of {types}, got '{str(string_type)[:40]}'")
    return field


# ---- tasks


async def put(request: Request) -> Response:
    """Create an ongoing task, or replace the one whose TaskId is given."""
    kind = next(candidate for candidate in TASK_TYPES if request.route.path.endswith(f"/admin/tasks/{candidate.path}"))
    definition = request.json_object().get(kind.body_field)
    if not isinstance(definition, dict):
        raise InvalidArgument(f"the body must contain '{kind.body_field}', the definition of a task")
    if request.server.state.records.is_encrypted(request.database_name):
        if request.is_from_ravendb_client and UNENCRYPTED not in definition:
            # RavenDB lets an encrypted database feed any other one. An update keeps what the task had.
            tasks = kind.definitions(record_of(request))
            earlier = next((task for task in tasks if task.id == definition.get("TaskId")), None)
            definition[UNENCRYPTED] = earlier is None or bool(earlier.stored.get(UNENCRYPTED))
        elif definition.get(UNENCRYPTED):
            request.require(Permission.OPERATOR, "replication from an encrypted database to an unencrypted one")
    return await define(request, kind, named(kind, definition))


async def put_backup(request: Request) -> Response:
    """Create a backup task, or replace the one whose TaskId is given."""
    task = named(BACKUP, {**request.json_object(), "CreatedAt": wire_time(request.server.clock.now())})
    # A database admin can start or switch on any task of the record, so even one that is off has to be allowed.
    if not task["Disabled"] or not request.may(Permission.OPERATOR):
        await admit_backup(request, configuration_of(task), record_of(request))
    return await define(request, BACKUP, task)


async def define(
    request: Request, kind: TaskType, task: dict[str, Any], prepare: Callable[[Record], None] = lambda record: None
) -> Response:
    """Store a task in the database's record, and return the response.

    `prepare` is called with the record before the task is added, and may check or complete the task.
    """
    state, task_id = request.server.state, 0
    task.pop(ORIGIN, None)  # with the mark of a server-wide task, not even an operator could end it
    task.update(request.with_tags(task, "MentorNode"))

    def change(record: Record) -> None:
        nonlocal task_id
        check_names(record, kind, task, mentors_of(request, record))
        prepare(record)
        connection_string = record["RavenConnectionStrings"].get(task.get("ConnectionStringName"))
        if "Raven" in kind.string_types and not connection_string.get("Database"):
            request.require(Permission.OPERATOR, "a task that names the database at the other end")
        task_id = put_task(record, kind, task, state.raft_index + 1)
        check_tasks_on_shards(record)

    index = await state.records.update(request.database_name, change)
    return changed(request, index, task_id)


def mentors_of(request: Request, record: Record) -> list[str]:
    """Return the nodes that can be the mentor of a task. In a sharded database, shards elsewhere ignore it."""
    shard_map = request.server.state.sharded.maps.get(to_lower(record["DatabaseName"]))
    return list(Topology.of_record(record).members) if shard_map is None else shard_map.nodes()


def check_names(record: Record, kind: TaskType, task: dict[str, Any], mentors: list[str]) -> None:
    """Raise InvalidArgument if a task names a connection string or a mentor node that the database does not have."""
    string_name = task.get("ConnectionStringName")
    existing_names = [name for string_type in kind.string_types for name in record[CONNECTION_STRINGS[string_type]]]
    if kind.string_types and string_name not in existing_names:
        raise InvalidArgument(f"there is no connection string '{string_name}' for a task of type '{kind.name}'")
    mentor = task.get("MentorNode")
    if mentor and mentor not in mentors:
        raise InvalidArgument(f"'MentorNode' must be a member of database '{record['DatabaseName']}', got '{mentor}'")


def list_all(request: Request) -> Response:
    """Return all tasks of the database, each with its responsible node."""
    record = record_of(request)
    tasks = [shape(request, record, kind, task) for kind in TASK_TYPES for task in tasks_of(record, kind)]
    subscribed = subscriptions.tasks(request)
    return json_response({"OngoingTasks": tasks + subscribed, "SubscriptionsCount": len(subscribed)})


def get(request: Request) -> Response:
    """Return one task, by its id or its name."""
    if subscriptions.is_meant(request):
        return subscriptions.get_task(request)
    kind, record = task_type(request.required("type")), record_of(request)
    task = find_task(record, kind, request.number("key", 0), request.text("taskname"))
    return Response(404) if task is None else json_response(shape(request, record, kind, task))


async def delete(request: Request) -> Response:
    """Delete a task."""
    if subscriptions.is_meant(request):
        return await subscriptions.delete_task(request)
    kind, task_id = task_type(request.required("type")), request.number("id", 0)

    def change(record: Record) -> None:
        record[kind.list_name].remove(own_task(record, kind, task_id).stored)

    index = await request.server.state.records.update(request.database_name, change)
    return changed(request, index, task_id)


async def set_state(request: Request) -> Response:
    """Enable or disable a task."""
    if subscriptions.is_meant(request):
        return await subscriptions.set_task_state(request)
    kind, disabled = task_type(request.required("type")), request.flag("disable", True)
    task_id = 0

    def change(record: Record) -> None:
        nonlocal task_id
        task = own_task(record, kind, request.number("key", 0), request.text("taskname"))
        stored = json_to_edit(task)
        stored["Disabled"] = disabled
        if not disabled:
            stored.update(named(kind, stored))
            check_tasks_on_shards(record)
        task_id = task.id

    index = await request.server.state.records.update(request.database_name, change)
    return changed(request, index, task_id)


async def resume_on_copy(request: Request) -> Response:
    """Let this node run its tasks, although it was started on a copy of a data directory."""
    hold = request.server.state.recovery.copy_hold
    were_paused = hold.is_active
    await hold.release()
    return json_response({"WerePaused": were_paused})


def changed(request: Request, index: int, task_id: int) -> Response:
    """The answer to a change of a task; `ResponsibleNode` is null when the task is gone.

    `PausedBecause` is added while this node runs no tasks.
    """
    request.note(task=task_id)
    node = responsible_node(record_of(request), task_id)
    outcome = {"RaftCommandIndex": index, "TaskId": task_id, "ResponsibleNode": node or None}
    if reason := request.server.state.recovery.copy_hold.reason:
        outcome["PausedBecause"] = reason
    return json_response(outcome)


def shape(request: Request, record: Record, kind: TaskType, task: TaskDefinition) -> dict[str, Any]:
    """A task as clients read it."""
    node, disabled = responsible_node(record, task.id), task.is_disabled
    status = None
    if node == request.server.node_tag and not disabled and kind.stays_loaded:
        status = request.server.databases.find(record["DatabaseName"]).tasks.status(task.id)
    connection, error = status or ("None" if disabled else "NotOnThisNode", None)
    details = request.server.backups.shape(record["DatabaseName"], task.id) if kind is BACKUP else {}
    if kind.name == "CdcSink" and (opened := request.server.databases.look_up(record["DatabaseName"])[0]):
        details = next((pipeline.details() for pipeline in opened.etl.pipelines() if pipeline.id == task.id), {})
    url = request.node_urls().get(node)
    return {
        "TaskId": task.id,
        "TaskName": task.stored_name,
        "TaskType": kind.name,
        "TaskState": "Disabled" if disabled else "Enabled",
        "TaskConnectionStatus": connection,
        "ResponsibleNode": {"NodeTag": node or None, "NodeUrl": url, "ResponsibleNode": node or None},
        "MentorNode": task.stored.get("MentorNode") or None,
        "PinToMentorNode": task.is_pinned,
        **shown_to(request, {"Error": error, **kind.shape(record, task.stored), **details}),
    }
