"""Says which member of a database does which ongoing task. Every node finds the same answer in the same record."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.records import all_tasks, instances

__all__ = ["all_tasks", "responsible_node"]


def responsible_node(record: Mapping[str, Any], task_id: int) -> str:
    """The tag of the member that does a task; "" when nobody can.

    A task's mentor does it while it is a member. The members take the other tasks in turn, so each has as many as the
    others. When a member fails, those that are left take all of them in turn. A task that is pinned stays with its
    mentor for as long as that has an instance.
    """
    members: list[str] = sorted(record["Topology"]["Members"])
    mentors = {task["TaskId"]: task.get("MentorNode") or "" for task in all_tasks(record)}
    if not members or task_id not in mentors:
        return ""
    is_pinned = any(task["TaskId"] == task_id and task.get("PinToMentorNode") for task in all_tasks(record))
    if mentors[task_id] in (instances(record) if is_pinned else members):
        return mentors[task_id]
    free = sorted(id for id, mentor in mentors.items() if mentor not in members)
    return members[free.index(task_id) % len(members)]
