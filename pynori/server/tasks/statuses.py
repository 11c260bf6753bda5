"""Reads and writes the statuses of ongoing tasks in the cluster's state.

A status records how far a task has come. It is a JSON object whose fields depend on the type of the task.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from pynori.cluster.commands.task_statuses import STATUSES
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.letters import to_lower


class TaskKey(NamedTuple):
    database: str
    group_id: str
    task_id: int


def read_status(state: ClusterState, database: str, task_id: int) -> Mapping[str, Any]:
    """Return the status of a task. It is empty if no node has published one."""
    status: Mapping[str, Any] = state.tables[STATUSES].get(to_lower(database), {}).get(str(task_id), {})
    return status


async def publish_status(state: ClusterState, key: TaskKey, status: Mapping[str, Any]) -> bool:
    """Propose a task's new status to the cluster, and return whether it was committed."""
    try:
        fields = {"name": key.database, "group": key.group_id, "task": key.task_id, "status": status}
        await state.driver.propose("task.status", fields)
    except PynoriError:
        return False
    return True
