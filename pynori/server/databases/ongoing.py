"""Lists the types of ongoing tasks, and validates, finds and stores their definitions in a database's record.

An *ongoing task* is work that a database does for as long as its record defines it: external replication, backups or
ETL. Each type has a row in `TASK_TYPES` and a list of definitions in the record. A definition has TaskId, Name and
Disabled, and may name a MentorNode and a connection string. One member of the database runs the task
(`responsible.py`).

To add a type, add a row here, and a part of `OpenDatabase` that gives the runner (`parts/runner.py`) a `Task` for each
definition.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pynori import limits
from pynori.cluster.commands import backups
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower
from pynori.server.base.bodies import NUMBER, OBJECTS, SWITCH, TEXT, typed
from pynori.server.tasks import external_replication
from pynori.server.tasks.backups import definition
from pynori.server.tasks.etl import kinds as etl
from pynori.server.tasks.sharding import check_sharded_task

# By the type that a connection string states, the field of the record that holds those of the type.
CONNECTION_STRINGS = {
    "Raven": "RavenConnectionStrings",
    "Sql": "SqlConnectionStrings",
    "Olap": "OlapConnectionStrings",
    "ElasticSearch": "ElasticSearchConnectionStrings",
    "Queue": "QueueConnectionStrings",
    "Snowflake": "SnowflakeConnectionStrings",
    "Ai": "AiConnectionStrings",
}


@dataclass(frozen=True, slots=True)
class TaskType:
    """One type of ongoing tasks."""

    name: str  # as clients name it
    list_name: str  # the field of the record that holds the definitions
    path: str  # The route under `/admin/tasks/` that defines a task, or "" if the type has its own route.
    body_field: str  # the field of that route's body that holds the definition
    string_types: tuple[str, ...]  # The types of connection string that a definition may name; empty if it names none.
    title: str  # The default name of a task. If it names a connection string, " to " and that name are appended.
    stays_loaded: bool  # True: the database's task runner runs it. False: a service loads the database for each run.
    # Given the record and a definition, returns the JSON fields that are specific to this type.
    shape: Callable[[Record, Mapping[str, Any]], dict[str, Any]]
    definitions: Callable[[Record], Sequence[TaskDefinition]]  # reads the tasks of this type from a record
    # Validates a definition, and returns it as it is to be stored.
    checked: Callable[[dict[str, Any]], dict[str, Any]] = dict
    count_limit: str = ""  # the name in `limits` of how many a database may have
    checked_when_disabled: bool = True  # If False, a disabled task in a client's record may be invalid.


BACKUP = TaskType(
    name="Backup",
    list_name=backups.LIST_NAME,
    path="",
    body_field="",
    string_types=(),
    title="Backup",
    stays_loaded=False,
    shape=definition.shape,
    checked=definition.checked,
    definitions=backups.backup_tasks,
    count_limit="BACKUP_TASKS_MAX",
    checked_when_disabled=False,
)
TASK_TYPES = (
    TaskType(
        name="Replication",
        list_name=external_replication.LIST_NAME,
        path="external-replication",
        body_field="Watcher",
        string_types=("Raven",),
        title="External Replication",
        stays_loaded=True,
        shape=external_replication.shape,
        checked=external_replication.checked,
        definitions=external_replication.replication_tasks,
    ),
    BACKUP,
    *(
        TaskType(
            name=etl_kind.name,
            list_name=etl_kind.list_name,
            path="",
            body_field="",
            string_types=(etl_kind.string_type,),
            title=etl_kind.title,
            stays_loaded=True,
            shape=etl_kind.describe,
            definitions=etl_kind.tasks,
            checked=etl_kind.validate,
            count_limit="ETL_TASKS_MAX",
            checked_when_disabled=False,
        )
        for etl_kind in etl.KINDS
    ),
)


def task_type(name: str) -> TaskType:
    """Return the type of task that clients call by this name. Raises InvalidArgument for an unknown name."""
    for kind in TASK_TYPES:
        if kind.name == name:
            return kind
    type_names = ", ".join(kind.name for kind in TASK_TYPES)
    raise InvalidArgument(f"the type of an ongoing task must be one of {type_names}, got '{name[:40]}'")


def tasks_of(record: Record, kind: TaskType) -> Sequence[TaskDefinition]:
    """Return the definitions of a type."""
    return kind.definitions(record)


def find_task(record: Record, kind: TaskType, task_id: int, name: str = "") -> TaskDefinition | None:
    """Return a task's definition, found by `name` if one is given and otherwise by its id, or None."""
    tasks = tasks_of(record, kind)
    if name:
        return next((task for task in tasks if task.stored_name == name), None)
    return next((task for task in tasks if task.id == task_id), None)


def known_task(record: Record, kind: TaskType, task_id: int, name: str = "") -> TaskDefinition:
    """As `find_task`. Raises: InvalidArgument when there is none."""
    task = find_task(record, kind, task_id, name)
    if task is None:
        which = f"the name '{name[:40]}'" if name else f"the id {task_id}"
        raise InvalidArgument(f"database '{record['DatabaseName']}' has no task of type '{kind.name}' with {which}")
    return task


def own_task(record: Record, kind: TaskType, task_id: int, name: str = "") -> TaskDefinition:
    """Return the definition of a task that is about to be changed.

    Raises InvalidArgument if there is none, or if it is the database's copy of a server-wide task.
    """
    task = known_task(record, kind, task_id, name)
    if task.stored.get(backups.ORIGIN):
        raise InvalidArgument(f"'{task.name}' is a server-wide task. Change it there, or exclude this database.")
    return task


def named(kind: TaskType, given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate a client's definition, and fill in TaskId (0 for a new task), Name and Disabled.

    Raises InvalidArgument.
    """
    given = typed(
        given, TaskId=NUMBER, Name=TEXT, Disabled=SWITCH, ConnectionStringName=TEXT, Database=TEXT, MentorNode=TEXT,
        PinToMentorNode=SWITCH,
    )  # fmt: skip
    if given.get("PinToMentorNode") and not given.get("MentorNode"):
        raise InvalidArgument("'PinToMentorNode' needs a 'MentorNode'")
    given = kind.checked(given)
    connection_string_name = given.get("ConnectionStringName")
    name = given.get("Name") or (f"{kind.title} to {connection_string_name}" if connection_string_name else kind.title)
    return {**given, "TaskId": given.get("TaskId") or 0, "Name": name, "Disabled": bool(given.get("Disabled"))}


def check_tasks_on_shards(record: Record) -> None:
    """Raise an error if a shard would run a task of this record wrongly or not at all."""
    for kind, task in etl.etl_tasks(record):
        if is_shard(record) and not task.is_disabled:
            check_sharded_task(kind.list_name, task.stored)


def put_task(record: Record, kind: TaskType, task: Mapping[str, Any], first_id: int) -> int:
    """Put a definition into the record, in the place of the one with its id; returns the id.

    A new task gets an id that no other task of the record has: `first_id`, or the next one that is free.
    """
    id = task["TaskId"]
    if kind is BACKUP:
        earlier = find_task(record, kind, id)
        task = definition.with_day_matching(task, earlier.stored if earlier else None)
    if id:
        # A program that defines its task anew at each start must not put off the first run each time.
        if created_at := own_task(record, kind, id).stored.get("CreatedAt"):
            task = {**task, "CreatedAt": created_at}
    elif kind.count_limit and len(tasks_of(record, kind)) >= (count_max := getattr(limits, kind.count_limit)):
        raise LimitExceeded(f"{kind.count_limit}: the database has {count_max} {to_lower(kind.title)} tasks")
    else:
        taken_ids = {id for other in all_tasks(record) for id in (other.id, other.status_id)}
        id = next(number for number in itertools.count(first_id) if number not in taken_ids)
    others = [other.stored for other in tasks_of(record, kind) if other.id != id]
    record[kind.list_name] = [*others, {**task, "TaskId": id}]
    return int(id)


def checked_tasks(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the lists of tasks in a client's record, and return them with missing ids and names filled in.

    Copies of server-wide tasks are dropped. Raises InvalidArgument.
    """
    lists: dict[str, Any] = {}
    for kind in TASK_TYPES:
        tasks = typed(given, **{kind.list_name: OBJECTS}).get(kind.list_name) or []
        lists[kind.list_name] = [
            _validate_task_of_record(kind, definition_json)
            for definition_json in tasks
            if not definition_json.get(backups.ORIGIN)
        ]
    taken_ids = {task.id for task in all_tasks({**given, **lists})}
    free_ids = (number for number in itertools.count(1) if number not in taken_ids)
    for task in itertools.chain.from_iterable(lists.values()):
        task["TaskId"] = task["TaskId"] or next(free_ids)
    return lists


def _validate_task_of_record(kind: TaskType, given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate a task that arrives inside a whole record. A disabled one may be invalid, if its type allows that."""
    try:
        return named(kind, definition.with_day_matching(given, None) if kind is BACKUP else given)
    except InvalidArgument:
        if kind.checked_when_disabled or not typed(given, Disabled=SWITCH).get("Disabled"):
            raise
        return named(replace(kind, checked=dict), given)
