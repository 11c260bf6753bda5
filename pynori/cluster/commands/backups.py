"""Commands about server-wide backup tasks, which back up every database that they do not exclude.

The originals are a list in the table `cluster`. Each database's record has a *copy* of each task that applies to it,
and every change of the list updates all these copies.
"""

from __future__ import annotations

import itertools
import posixpath
from collections.abc import Mapping
from typing import Any, Final

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.model.stored_json import as_list
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower

SERVER_WIDE = "backups"  # a key of the table `cluster`
LIST_NAME = "PeriodicBackups"  # the field of a record that holds the tasks
ORIGIN = "ServerWideTaskId"  # the field of a copy that names its original
KEYS_FOLDER = "@key-value"  # stands for the key-value service where a task names a database


class BackupTask(TaskDefinition):
    """The definition of a backup task. `plan_of` validates and reads its schedule and its destinations."""

    def __init__(self, stored: Mapping[str, Any]) -> None:
        super().__init__(stored)
        self.is_server_wide: Final = bool(stored.get(ORIGIN))  # it is this database's copy of a server-wide task


def backup_tasks(record: Mapping[str, Any]) -> list[BackupTask]:
    """Return the tasks that have an id and a name. A stored record may hold anything in this field."""
    tasks = (BackupTask(stored) for stored in as_list(record.get(LIST_NAME)) if isinstance(stored, dict))
    return [task for task in tasks if task.id and task.name]


def put_server_wide(view: View, fields: Fields, index: int) -> str:
    """Add a server-wide task, or replace the one with the same id or name. Return its name.

    fields: task; title, from which a unique name is made if the task has none.
    """
    task = fields["task"]
    tasks = view.get("cluster", SERVER_WIDE) or []
    by_name = {to_lower(other["Name"]): other for other in tasks}
    titles = itertools.chain([fields["title"]], (f"{fields['title']} #{number}" for number in itertools.count(2)))
    name = str(task["Name"] or next(title for title in titles if to_lower(title) not in by_name))
    earlier = next((other for other in tasks if other["TaskId"] == task["TaskId"]), by_name.get(to_lower(name)))
    if by_name.get(to_lower(name), earlier) is not earlier:
        raise InvalidArgument(f"a server-wide backup named '{name[:60]}' already exists")
    if earlier is None and len(tasks) >= limits.BACKUP_TASKS_MAX:
        raise LimitExceeded(
            f"a cluster can have at most {limits.BACKUP_TASKS_MAX} server-wide backups (BACKUP_TASKS_MAX)"
        )
    original = earlier or {**task, "TaskId": index}
    stored = {**task, "Name": name, "TaskId": original["TaskId"], "CreatedAt": original["CreatedAt"]}
    if earlier:
        _store(view, [stored if other is earlier else other for other in tasks], index)
    else:
        _store(view, [*tasks, stored], index)
    return name


def delete_server_wide(view: View, fields: Fields, index: int) -> None:
    """Delete a server-wide task and its copies, if it exists. fields: name."""
    tasks = view.get("cluster", SERVER_WIDE) or []
    _store(view, [task for task in tasks if to_lower(task["Name"]) != to_lower(fields["name"])], index)


def with_server_wide(view: View, record: Record) -> Record:
    """Return the record with a current copy of each server-wide task that applies to it, and no other copies.

    If nothing changes, the result is the given object itself.
    """
    name = plain_name(record["DatabaseName"])
    listed = backup_tasks(record)
    copy_ids = {task.stored[ORIGIN]: task.id for task in listed if task.is_server_wide}
    tasks = [task.stored for task in listed if not task.is_server_wide]
    used_ids = {task.id for task in all_tasks(record)}
    for original in view.get("cluster", SERVER_WIDE) or ():
        if to_lower(name) not in map(to_lower, original["ExcludedDatabases"] or ()):
            id = copy_ids.get(original["TaskId"]) or next(
                number for number in itertools.count(original["TaskId"]) if number not in used_ids
            )
            used_ids.add(id)
            tasks.append(_copy_for(name, original, id))
    is_unchanged = tasks == [task.stored for task in listed]
    return record if is_unchanged else {**record, LIST_NAME: tasks}


def _store(view: View, tasks: list[Any], index: int) -> None:
    """Store the list of server-wide tasks, and update their copies in all records."""
    view.put("cluster", SERVER_WIDE, tasks or None)
    for key in view.keys("records"):
        record = view.get("records", key)
        if (changed := with_server_wide(view, record)) is not record:
            view.put_record(changed, index)


def copy_for_keys(shared: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return a server-wide task as a schedule of key-value snapshots, or None if it excludes the service."""
    if KEYS_FOLDER in (shared["ExcludedDatabases"] or ()):
        return None
    frequency = shared["FullBackupFrequency"] or shared["IncrementalBackupFrequency"]
    copy = _copy_for(KEYS_FOLDER, shared, shared["TaskId"])
    return copy | {"FullBackupFrequency": frequency, "IncrementalBackupFrequency": None}


def _copy_for(database: str, shared: Mapping[str, Any], task_id: int) -> dict[str, Any]:
    """Return a database's copy of a server-wide task, which writes to a subfolder with the database's name."""
    task = {**shared, "Name": f"Server Wide Backup, {shared['Name']}", "TaskId": task_id, ORIGIN: shared["TaskId"]}
    del task["ExcludedDatabases"]
    for settings, field in (("LocalSettings", "FolderPath"), ("S3Settings", "RemoteFolderName")):
        if task[settings]:
            task[settings] = {**task[settings], field: posixpath.join(task[settings].get(field) or "", database)}
    return task
