"""Decides which ongoing tasks of a restored database start, and which stay paused.

A backup contains the tasks of its database, the original. If a trial copy ran them, it would write into the original's
replicas, backup folders and ETL targets. So a task starts only on evidence that nobody else feeds its destination: the
original was deleted, this server has taken its place, or the folder has none of its backups. An original that is down
may come back.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from pynori.backup import names
from pynori.backup.source import Origin
from pynori.cluster.commands.backups import backup_tasks
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks
from pynori.errors import DatabaseDoesNotExist, PynoriError
from pynori.letters import to_lower
from pynori.replication.inquiry import inquire
from pynori.runtime.net.address import Address, without_users
from pynori.server.server import Server
from pynori.server.tasks import external_replication
from pynori.server.tasks.backups.definition import LOCAL, configuration_of, destination_kinds
from pynori.server.tasks.etl.kinds import CDC_SINK, etl_tasks

BACKUP, REPLICATION = "Backup", "Replication"
_LOCAL_HOSTS: Final = ("localhost", "127.", "::", "0.0.0.0")
_NO_RESPONSE: Final = (PynoriError, OSError, ValueError, TypeError, KeyError)  # or none that makes sense


class RestoredTask(msgspec.Struct, rename="pascal"):
    """A task of the restored database, as the result of a restore lists it."""

    task_id: int
    name: str
    type: str
    destination: str
    paused: str | None  # why it does not start

    def __str__(self) -> str:
        outcome = f"stays paused: {self.paused}" if self.paused else "starts"
        return f"{self.type} task '{self.name}' to {self.destination} {outcome}"


def tasks_in(record: Record) -> list[tuple[RestoredTask, TaskDefinition]]:
    """The database's own tasks, each with its definition."""
    rows: list[tuple[str, str, TaskDefinition]] = [
        (BACKUP, _backup_addresses(task.stored), task) for task in backup_tasks(record) if not task.is_server_wide
    ]
    for replication in external_replication.replication_tasks(record):
        target = external_replication.destination_of(record, replication)
        rows.append((REPLICATION, f"{without_users(next(iter(target.urls), ''))}/{target.database}", replication))
    for kind, task in etl_tasks(record):
        rows.append((kind.name, kind.address(kind.connection_string(record, task.stored)), task))
    return [
        (
            RestoredTask(task.id, task.stored_name, kind, destination, "it is disabled" if task.is_disabled else None),
            task,
        )
        for kind, destination, task in rows
    ]


def _backup_addresses(task: Mapping[str, Any]) -> str:
    addresses = []
    for kind in destination_kinds(task):
        settings = task[f"{kind}Settings"]
        bucket = f"s3://{settings.get('BucketName')}/{settings.get('RemoteFolderName') or ''}"
        addresses.append({LOCAL: str(settings.get("FolderPath")), "S3": bucket}.get(kind, kind))
    return " and ".join(addresses) or "no destination"


class Original:
    """The database from which a backup was made. `copy` is the name of the database that is being restored."""

    def __init__(self, server: Server, name: str, origin: Origin, copy: str) -> None:
        self._server = server
        self._name = name
        self._origin = origin
        self._copy = copy
        self._tls = server.state.tls

    async def decide(self, record: Record) -> list[RestoredTask]:
        """The tasks of the restored record, with a reason for each one that must not start."""
        tasks = tasks_in(record)
        enabled = [(task, definition) for task, definition in tasks if not task.paused]
        own_urls = list(self._server.state.node_urls(self._server.url).values())
        urls_by_task_type = await asyncio.to_thread(self._task_types, own_urls) if enabled else None
        for task, definition in enabled:
            if task.type == CDC_SINK.name:
                task.paused = "it would load all tables again, over the restored documents"
            elif twin := self._database_here_with(definition):
                task.paused = f"database '{twin}' of this cluster has the same task"
            elif urls_by_task_type is not None and task.type in urls_by_task_type:
                task.paused = f"the original database '{self._name}' is still running at {urls_by_task_type[task.type]}"
            elif urls_by_task_type is None and task.type != BACKUP:
                task.paused = "the original database cannot be reached, and may still run this task"
            elif urls_by_task_type is None:
                task.paused = await asyncio.to_thread(self._why_not_back_up, definition.stored)
        return [task for task, _ in tasks]

    def _database_here_with(self, restored: TaskDefinition) -> str | None:
        """Return the name of a database of this cluster that has this task: the original, or a copy that runs it."""
        state = self._server.state
        for key in state.tables["records"]:
            if plain_name(key) == to_lower(self._copy):
                continue
            record = state.records.shared(key)
            is_original = plain_name(key) == to_lower(self._name)
            for other in all_tasks(record):
                is_twin = (other.id, other.name) == (restored.id, restored.name)
                if is_original:
                    has_task = is_twin or _same_destination(other.stored, restored.stored)
                else:
                    has_task = is_twin and not other.is_disabled
                if has_task:
                    return plain_name(record["DatabaseName"])
        return None

    def _task_types(self, own_urls: Sequence[str]) -> dict[str, str] | None:
        """Ask the original's nodes which types of task it has, and return them with the URL that responded. Blocks.

        The result is empty if the original was deleted or this cluster has taken its address, and None if that cannot
        be found out.
        """
        for url in sorted(self._origin.urls, key=own_urls.__contains__):
            try:
                if Address.parse(url).host.startswith(_LOCAL_HOSTS) and self._origin.host != socket.gethostname():
                    return None  # this URL means something else on this machine
                if url in own_urls:
                    return {}
                tasks = inquire(url, self._name, "/tasks", self._tls)["OngoingTasks"]
                return {str(task["TaskType"]): url for task in tasks}
            except DatabaseDoesNotExist:
                return {}
            except _NO_RESPONSE:
                continue
        return None

    def _why_not_back_up(self, task: Mapping[str, Any]) -> str | None:
        """Return why a backup task must stay paused while the original may be running, or None if it may start.

        Any bucket may be shared with the original. A folder counts as shared only if it holds the original's backups.
        """
        try:
            configuration = configuration_of(task)
            if list(configuration.destinations) == [LOCAL]:
                folder = self._server.backups.places.destination(configuration, LOCAL)
                if not any(names.is_chain_of(entry.name, self._name) for entry in folder.list()):
                    return None
        except PynoriError:
            return None  # the task cannot write there either, and /health says why
        return "the original database cannot be reached, and may still back up to this destination"


def _same_destination(one: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    if connection_string_name := other.get("ConnectionStringName"):
        return bool(one.get("ConnectionStringName") == connection_string_name)
    return _backup_addresses(one) == _backup_addresses(other)
