"""The command with which a node tells the others how far an ongoing task has come."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.commands import inheritance
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import group_id
from pynori.cluster.model.sharding import State, state_of
from pynori.cluster.model.task_definitions import FIRST_ID as FIRST_ID
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks
from pynori.letters import to_lower

STATUSES = inheritance.STATUSES  # a table
ONE_TIME = 0  # in the place of a task's id: the last backup by hand


def status_id(task: Mapping[str, Any]) -> int:
    """The id under which a task has its status."""
    return TaskDefinition(task).status_id


def put(view: View, fields: Fields, index: int) -> None:
    """Store the status of a task, and drop the statuses of tasks that no longer exist.

    fields: name and group of the database; task, the id of the status; status.
    """
    key = to_lower(fields["name"])
    record = view.get("records", key)
    if record is not None and group_id(record) == fields["group"]:
        etl_ids = (task.status_id for task in inheritance.etl_tasks_of(record))
        # A shard that resharding has replaced may still report an ETL batch. Its successors then go back to that batch.
        if state_of(record) is State.RETIRED and fields["task"] in etl_ids:
            inheritance.follow_late_batch(view, record, str(fields["task"]), fields["status"])
        ids = {str(ONE_TIME), *(str(task.status_id) for task in all_tasks(record))}
        statuses = {**(view.get(STATUSES, key) or {}), str(fields["task"]): fields["status"]}
        view.put(STATUSES, key, {id: status for id, status in statuses.items() if id in ids})
