"""The fields that the definitions of all ongoing tasks have, read from the JSON in a database's record."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pynori.cluster.model.stored_json import as_integer, as_list

FIRST_ID: Final = "FirstTaskId"  # of an ETL task, which gets a new id with each update and keeps its status


class TaskDefinition:
    """What a task has whatever its type. Reading never raises.

    `stored` is the JSON itself, with all other fields. Each reading makes a new object, so compare `stored` to find
    out whether a definition has changed.
    """

    def __init__(self, stored: Mapping[str, Any]) -> None:
        self.stored: Final = stored
        self.id: Final = as_integer(stored.get("TaskId"))
        self.name: Final = str(stored.get("Name") or "")
        self.stored_name: Final[Any] = stored.get("Name")  # for responses; a stored one may be of any type
        self.is_disabled: Final = bool(stored.get("Disabled"))
        self.mentor: Final = str(stored.get("MentorNode") or "")  # the tag of the node that should run it
        self.is_pinned: Final = bool(stored.get("PinToMentorNode"))
        string_name = stored.get("ConnectionStringName")
        self.connection_string_name: Final = string_name if isinstance(string_name, str) else None
        # The id under which it has its status. It stays as it is stored, so that stored statuses keep their keys.
        self.status_id: Final[int] = stored.get(FIRST_ID) or stored.get("TaskId", 0)


def tasks_in_list(listed: object) -> list[TaskDefinition]:
    """Return the tasks in one field of a record: the objects that have a TaskId, if the field is a list."""
    objects = (item for item in as_list(listed) if isinstance(item, Mapping))
    return [TaskDefinition(stored) for stored in objects if isinstance(stored.get("TaskId"), int)]


def all_tasks(record: Mapping[str, Any]) -> list[TaskDefinition]:
    """Return the tasks in all lists of a record.

    No type is named here, so nodes of different versions assign the same tasks, whichever types they can run.
    """
    return [task for value in record.values() if value and isinstance(value, list) for task in tasks_in_list(value)]


def json_to_edit(task: TaskDefinition) -> dict[str, Any]:
    """Return the JSON of a task, which must belong to a copy of the record. An edit leaves `task` out of date."""
    assert isinstance(task.stored, dict)
    return task.stored


def disable(task: TaskDefinition) -> None:
    """Switch a task off in its JSON. The rules of `json_to_edit` apply."""
    json_to_edit(task)["Disabled"] = True
