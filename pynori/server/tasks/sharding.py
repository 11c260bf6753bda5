"""Refuses the ongoing tasks that cannot work in a sharded database."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.task_definitions import tasks_in_list
from pynori.errors import NotSupportedInSharding
from pynori.etl.definitions import Definition, Transform
from pynori.letters import to_lower


def task_refusals(record: Mapping[str, Any]) -> list[str]:
    """Return why a sharded database cannot have the tasks of a record."""
    tasks = [(name, task.stored) for name in _REFUSALS for task in tasks_in_list(record.get(name))]
    return [reason for list_name, task in tasks for reason in _refusals(list_name, task)]


def check_sharded_task(list_name: str, task: Definition) -> None:
    """Raise NotSupportedInSharding if a shard cannot run a task of one of a record's lists."""
    if reasons := _refusals(list_name, task):
        raise NotSupportedInSharding(f"a sharded database cannot run this task: {reasons[0]}")


def _refusals(list_name: str, task: Definition) -> list[str]:
    return _REFUSALS[list_name](task) if list_name in _REFUSALS else []


def _parquet_refusals(task: Definition) -> list[str]:
    """Return why shards cannot run an ETL task that writes Parquet files.

    In format 2, all files of a table have the same columns. Independent shards cannot agree on those, so they must be
    declared.
    """
    if (task.get("FormatVersion") or 1) == 1:
        return []
    declared = {to_lower(table["TableName"]) for table in task.get("OlapTables") or () if table.get("Columns")}
    transforms = [Transform.of(script) for script in task.get("Transforms") or ()]
    return [
        f"the ETL task '{task['Name']}' must declare the 'Columns' of the table '{name}', so that all shards write "
        "the same ones, or have 'FormatVersion' 1"
        for transform in transforms
        for name in transform.loaded()
        if to_lower(name) not in declared
    ]


_REFUSALS = {"OlapEtls": _parquet_refusals}
