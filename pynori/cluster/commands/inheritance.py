"""Passes the positions of subscriptions and ETL tasks from the shards that a resharding replaces to their successors.

The replaced shards are the *sources*, and the new ones the *targets*. Without this, a target would deliver all its
documents again.

A position has a change vector, `Seen`, which covers the versions that have been processed. A copied document keeps its
change vector, so `Seen` is as valid in a target as it is on another instance of the source. The vectors of several
sources are combined by `lineage.common_vector`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from pynori_core.documents import id_bucket

from pynori.cluster.commands import subscriptions
from pynori.cluster.commands.backups import backup_tasks
from pynori.cluster.commands.view import View
from pynori.cluster.model import sharding
from pynori.cluster.model.lineage import common_vector
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.cluster.model.task_definitions import TaskDefinition, tasks_in_list
from pynori.letters import to_lower

STATUSES = "task_statuses"  # a table
Progress = Mapping[str, Any]  # of one script of an ETL task: `Progress` of `server/tasks/etl/pipeline.py`
_ETL_LISTS = ("RavenEtls", "SqlEtls", "OlapEtls", "QueueEtls")


def inherit_positions(
    view: View, sources: Sequence[Shard], target: Shard, task_ids: Sequence[str], sink_ids: Sequence[str]
) -> None:
    """Give a target the subscriptions of its sources, and the statuses with these ids of ETL tasks and CDC sinks."""
    _inherit_subscriptions(view, sources, target)
    statuses = dict(view.get(STATUSES, to_lower(target.name)) or {})
    for source in sources:
        if source.is_first and target.is_first:
            stored = view.get(STATUSES, to_lower(source.name)) or {}
            statuses |= {id: stored[id] for id in sink_ids if id in stored}
    for id in task_ids:
        by_source = [(view.get(STATUSES, to_lower(source.name)) or {}).get(id, {}) for source in sources]
        for script in sorted({script for status in by_source for script in status}):
            progress = _combined([status.get(script, {}) for status in by_source], sources, target)
            statuses[id] = {**statuses.get(id, {}), script: progress}
    if statuses:
        view.put(STATUSES, to_lower(target.name), statuses)


def pass_backup_statuses(view: View, old_name: str, new_name: str) -> None:
    """Give the statuses of a database's backups to the group that is its first shard from now on."""
    ids = {"0", *(str(task.id) for task in backup_tasks(view.record(new_name)))}  # 0 is for one-time backups
    passed = {id: status for id, status in (view.get(STATUSES, to_lower(old_name)) or {}).items() if id in ids}
    if passed and new_name != old_name:
        view.put(STATUSES, to_lower(new_name), {**(view.get(STATUSES, to_lower(new_name)) or {}), **passed})


def etl_tasks_of(record: Record, list_names: Sequence[str] = _ETL_LISTS) -> list[TaskDefinition]:
    """Return the outgoing ETL tasks of a record, or the tasks in some other lists."""
    return [task for name in list_names for task in tasks_in_list(record.get(name))]


def copy_subscriptions(view: View, source_name: str, target_name: str) -> None:
    """Give a new, empty shard the subscriptions of another one."""
    for entry in subscriptions.entries_of(view, source_name):
        key = subscriptions.key_of(target_name, entry["SubscriptionName"])
        view.put(subscriptions.TABLE, key, {**entry, "Seen": "", "Etags": {}})


def _inherit_subscriptions(view: View, sources: Sequence[Shard], target: Shard) -> None:
    """Give a target each subscription of its sources, with the `Seen` that holds for all of them."""
    for entry in subscriptions.entries_of(view, sources[0].name):
        name = entry["SubscriptionName"]
        entries = [view.get(subscriptions.TABLE, subscriptions.key_of(source.name, name)) for source in sources]
        vectors = [stored["Seen"] if stored else "" for stored in entries]
        seen = common_vector(vectors, [source.lineage for source in sources])
        view.put(subscriptions.TABLE, subscriptions.key_of(target.name, name), {**entry, "Seen": seen, "Etags": {}})


def _combined(stored: Sequence[Progress], sources: Sequence[Shard], target: Shard) -> Progress:
    """Combine the progress of one ETL script in the sources into its progress in a target.

    Each reset of a script begins a new `Generation`. A source that is still in an earlier one counts as having sent
    nothing.
    """
    generation = max(progress.get("Generation", 0) for progress in stored)
    current = [progress if progress.get("Generation") == generation else {} for progress in stored]
    present = [progress for progress in current if progress]
    vectors = [progress.get("Position", {}).get("Seen", "") for progress in current]
    position: dict[str, Any] = {"Seen": common_vector(vectors, [source.lineage for source in sources])}
    if "Target" in present[0]["Position"]:
        position["Target"] = present[0]["Position"]["Target"]
    # A source's count of loaded items goes to only one of its successors, so that the sum over all shards stays the
    # same.
    counted = [progress for progress, source in zip(current, sources, strict=True) if _has_first_bucket(target, source)]
    return {
        "Generation": generation,
        "Retries": min(progress["Retries"] for progress in present),
        "Discards": min(progress["Discards"] for progress in present),
        "Position": position,
        "Failures": [failure for progress in present for failure in _failures_in(progress, target)],
        "Loaded": sum(progress.get("Loaded", 0) for progress in counted),
        "SucceededAt": max(progress["SucceededAt"] or "" for progress in present) or None,
    }


def _has_first_bucket(target: Shard, source: Shard) -> bool:
    return sharding.contains(target.buckets, source.buckets[0][0])


def _failures_in(progress: Progress, shard: Shard) -> list[Mapping[str, Any]]:
    failures = progress["Failures"]
    return [failure for failure in failures if sharding.contains(shard.buckets, id_bucket(failure["DocumentId"]))]


def follow_late_batch(view: View, record: Record, task_id: str, status: Mapping[str, Progress]) -> None:
    """Set the successors of a retired group back to the position of an ETL batch that ended after the switch.

    That batch may have overwritten newer versions that a successor had sent already, so they are sent again.
    """
    retired = Shard.of(record)
    before = (view.get(STATUSES, to_lower(retired.name)) or {}).get(task_id, {})
    late = {script: progress for script, progress in status.items() if progress != before.get(script)}
    for successor in ShardMap(view.groups(retired.name)).shards:
        if not sharding.intersection(successor.buckets, retired.buckets):
            continue
        statuses = view.get(STATUSES, to_lower(successor.name)) or {}
        scripts = dict(statuses.get(task_id, {}))
        for script, progress in late.items():
            scripts[script] = _set_back(scripts.get(script), successor, progress, retired)
        view.put(STATUSES, to_lower(successor.name), {**statuses, task_id: scripts})


def _set_back(own: Progress | None, successor: Shard, late: Progress, retired: Shard) -> Progress:
    """Return a successor's progress `own`, moved back so that it is not ahead of the retired group's `late`."""
    if own is None:  # the late batch was the script's first
        return {**late, "Position": {}, "Failures": [], "Loaded": 0}
    if own["Generation"] < late["Generation"]:
        return own
    late_seen = late["Position"].get("Seen", "") if own["Generation"] == late["Generation"] else ""
    seen = common_vector([own["Position"].get("Seen", ""), late_seen], [successor.lineage, retired.lineage])
    target_field = {field: value for field, value in own["Position"].items() if field == "Target"}
    return {**own, "Position": {**target_field, "Seen": seen}}
