"""External replication: a task that sends all of a database to another database, in this cluster or in another.

This module reads and validates the definitions of such tasks. The links themselves are run by `Replication`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pynori.cluster.model.stored_json import as_list
from pynori.cluster.model.task_definitions import TaskDefinition
from pynori.errors import InvalidArgument
from pynori.etl.definitions import UNENCRYPTED
from pynori.parts.runner import Task
from pynori.replication.outgoing import Destination
from pynori.replication.replication import Replication
from pynori.runtime.time.durations import timespan_text
from pynori.server.base.bodies import duration_ms

LIST_NAME = "ExternalReplications"  # the field of a record that holds the tasks
DELAY = "DelayReplicationFor"


class ReplicationTask(TaskDefinition):
    """The definition of an external replication."""

    def __init__(self, stored: Mapping[str, Any]) -> None:
        super().__init__(stored)
        self.database: Final = str(stored.get("Database") or "")  # the target, if the connection string names none
        self.delay_ms: Final = _read_delay_ms(stored)  # How old a change must be before it is sent.


def replication_tasks(record: Mapping[str, Any]) -> list[ReplicationTask]:
    """Return the external replications of a record, enabled or not."""
    return [ReplicationTask(stored) for stored in as_list(record.get(LIST_NAME)) if isinstance(stored, dict)]


def _read_delay_ms(stored: Mapping[str, Any]) -> int:
    """Return the delay of a task. A stored task may hold any value, and one that is not a duration delays nothing."""
    try:
        return duration_ms(DELAY, stored.get(DELAY))
    except InvalidArgument:
        return 0


def checked(task: dict[str, Any]) -> dict[str, Any]:
    """Validate a task's delay, and return the definition as it is to be stored. Raises InvalidArgument."""
    return {**task, DELAY: timespan_text(duration_ms(DELAY, task.get(DELAY)))}


def destination_of(record: Mapping[str, Any], task: ReplicationTask) -> Destination:
    """Where a task sends, as its connection string says; without one there are no addresses."""
    connection_string = record["RavenConnectionStrings"].get(task.connection_string_name) or {}
    return Destination(
        name=task.name,
        database=connection_string.get("Database") or task.database,
        urls=tuple(connection_string.get("TopologyDiscoveryUrls") or ()),
        is_internal=False,
        task_id=task.id,
        delay_ms=task.delay_ms,
        allows_unencrypted=bool(task.stored.get(UNENCRYPTED)),
    )


class Feed(Task):
    """Represents an external replication to the task runner.

    It does no work itself. `Replication` keeps a link for each feed that runs here, and the link reconnects by itself.
    """

    def __init__(self, replication: Replication, destination: Destination) -> None:
        self.id = destination.task_id
        self.key = f"replication/{destination.task_id}"
        self.title = f"the external replication '{destination.name}'"
        self.definition = self.destination = destination
        self._replication = replication

    def pause(self, reason: str) -> None:
        self._replication.pause_tasks(reason)

    def status(self) -> tuple[str, str | None]:
        for link in self._replication.outgoing:
            if link.destination == self.destination:
                return ("Active" if link.is_connected else "Reconnect"), link.failure or None
        return "Reconnect", None


def feeds(replication: Replication, record: Mapping[str, Any]) -> list[Feed]:
    """Return a `Feed` for each task of a record that is enabled and has an address."""
    destinations = (destination_of(record, task) for task in replication_tasks(record) if not task.is_disabled)
    return [Feed(replication, destination) for destination in destinations if destination.urls]


def shape(record: Mapping[str, Any], task: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON fields that clients read of a replication task, in addition to those that all tasks have."""
    destination = destination_of(record, ReplicationTask(task))
    return {
        "ConnectionStringName": task.get("ConnectionStringName") or "",
        "DestinationDatabase": destination.database,
        DELAY: timespan_text(destination.delay_ms),
        "DestinationUrl": next(iter(destination.urls), None),
        "TopologyDiscoveryUrls": list(destination.urls),
    }
