"""Turns a copy of a node into a separate cluster, which contacts neither the original's peers nor its tasks' targets.

This is a re-formation (`reforming.py`) that also gives the cluster and the server new ids, and disables all tasks.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.commands import backups, cdc_slots
from pynori.cluster.commands.view import View
from pynori.cluster.consensus.store import SMALL_TABLES, Store
from pynori.cluster.model import keyvalue, records, topology
from pynori.cluster.model.task_definitions import all_tasks, disable
from pynori.cluster.state.reforming import Reformation
from pynori.runtime.system.rand import Rand, guid


def plan_detachment(store: Store, plan: Reformation, rand: Rand) -> list[str]:
    """Add the changes of a detachment to `plan`, and return the names of the tasks that it disables. Blocks."""
    loaded = store.load(SMALL_TABLES)
    assert loaded.node is not None
    view = View(loaded.tables, {}, store, plan.round.applied_term)
    view.changes = dict(plan.round.changes)
    topology_id = guid(rand)
    view.put("cluster", "identity", {"topology_id": topology_id})
    view.put(*topology.KEY, {**view.get(*topology.KEY), "removed": []})
    # The replication slots belong to the original. With an entry, this node would drop a slot when its task is deleted.
    view.delete("cluster", cdc_slots.KEY)
    disabled = _disable_server_wide_tasks(view)
    for key in sorted(view.keys("records")):
        record = records.complete(view.record(key))
        for task in all_tasks(record):
            if not task.is_disabled:
                disable(task)
                disabled.append(f"{record['DatabaseName']}/{task.name or task.id}")
        view.put_record(record, plan.round.applied)
    plan.round.changes = view.changes
    plan.round.node = {**loaded.node, "topology_id": topology_id, "server_id": guid(rand)}
    return disabled


def _disable_server_wide_tasks(view: View) -> list[str]:
    """Disable the server-wide backups and the snapshot schedules, and return the names of the schedules.

    The caller lists the backups, when it disables their copies in the records.
    """
    if server_wide := view.get("cluster", backups.SERVER_WIDE):
        view.put("cluster", backups.SERVER_WIDE, list(map(_disabled, server_wide)))
    schedules = view.get("cluster", keyvalue.SCHEDULES) or {}
    if schedules:
        stopped = {name: {**schedule, "task": _disabled(schedule["task"])} for name, schedule in schedules.items()}
        view.put("cluster", keyvalue.SCHEDULES, stopped)
    return sorted(schedules)


def _disabled(task: Mapping[str, Any]) -> dict[str, Any]:
    return {**task, "Disabled": True}
