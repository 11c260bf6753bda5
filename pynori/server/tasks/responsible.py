"""Decides which member of a database runs which task.

The decision is computed from the database's record alone, so all nodes agree without communicating. `ClusterHost`
passes it on to the task runner of an instance.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.model.compare_exchange import GUARD_PREFIX, guard_index
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.sharding import Shard, State, is_shard, state_of
from pynori.cluster.model.task_definitions import all_tasks, tasks_in_list
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, StoredDocument
from pynori.parts.runner import Host, Task
from pynori.runtime.time.clock import Clock


def runs_tasks(record: Mapping[str, Any]) -> bool:
    """Return whether a group runs tasks. One that a resharding is filling, or has replaced, does not."""
    return state_of(record) in (State.SERVING, State.FENCED)


def cdc_sink_ids(record: Mapping[str, Any]) -> set[int]:
    """Return the ids of the tasks that only the first shard of a sharded database runs."""
    return {task.id for task in tasks_in_list(record.get("CdcSinks"))}


def responsible_node(record: Mapping[str, Any], task_id: int) -> str:
    """Return the tag of the member that runs a task, or "" if none can.

    A task may name a preferred node, its *mentor*, which runs it while that is a member. The other tasks are dealt out
    to the members round-robin. While a member is silent, only its own tasks move to others. Once it becomes a Rehab,
    all tasks are dealt out again among the remaining members. A *pinned* task stays with its mentor for as long as that
    has an instance which is not retired.
    """
    topology = Topology.of_record(record)
    members = sorted(topology.members)
    tasks = all_tasks(record)
    mentors = {task.id: task.mentor for task in tasks}
    if not members or task_id not in mentors or not runs_tasks(record):
        return ""
    if is_shard(record) and not Shard.of(record).is_first and task_id in cdc_sink_ids(record):
        return ""
    is_pinned = any(task.id == task_id and task.is_pinned for task in tasks)
    mentor = mentors[task_id]
    if is_pinned and mentor in topology.instances and not topology.is_retired(mentor):
        return mentor
    if mentor in members:
        return topology.task_runner(mentor, task_id)
    ids_without_mentor = sorted(id for id, tag in mentors.items() if tag not in members)
    round_number, member_index = divmod(ids_without_mentor.index(task_id), len(members))
    return topology.task_runner(members[member_index], round_number)


class ClusterHost(Host):
    """What the parts and tasks of one instance know of its cluster."""

    catch_up_ms = limits.TIME_RULE_INTERVAL_MS

    def __init__(self, database: Database, state: ClusterState, clock: Clock) -> None:
        super().__init__(clock, state.gossip.clock_watch)
        self._database = database
        self._state = state

    def is_responsible(self, task: Task) -> bool:
        """Return whether this node runs a task. One without an id runs on the first member that is fit for it."""
        record = self._state.records.shared(self._database.name)
        if task.id:
            return responsible_node(record, task.id) == self._state.node_tag
        if not runs_tasks(record):
            return False
        nodes_with_wrong_clock = self.clock_watch.outvoted_nodes() if task.needs_clock else ()
        topology = self._state.records.topology(self._database.name)
        members = topology.members
        if task.preferred_node and members:
            member = task.preferred_node if task.preferred_node in members else members[0]
            return topology.task_runner(member, 0) == self._state.node_tag
        return next((tag for tag in members if tag not in nodes_with_wrong_clock), "") == self._state.node_tag

    def has_majority(self) -> bool:
        """Return whether this node reaches a majority. A single node always does, even while its disk is full."""
        return self._state.driver.is_alone or not self._state.driver.is_cut_off

    def why_held(self) -> str:
        return self._state.recovery.copy_hold.reason

    async def confirm_majority(self) -> None:
        if not self._state.driver.is_alone:
            await self._state.driver.read_barrier()
        if self._database.read_barrier is not None:
            await self._database.read_barrier()

    async def expired(self, documents: list[StoredDocument]) -> None:
        """Delete the guards that cluster-wide transactions have left for documents that have expired.

        A guard is a compare-exchange value, which would otherwise keep the document's id taken. One that has changed
        since the expired version is kept.
        """
        name, compare_exchange = self._database.name, self._state.compare_exchange
        transactions_id = self._state.records.topology(name).transactions_id
        guards = {
            GUARD_PREFIX + document.id: guard_index(document.change_vector, transactions_id) for document in documents
        }
        # A change vector also counts transactions that other instances made for other documents.
        own_keys = [key for key, index in guards.items() if index and self._database.value_of(key) is not None]
        await asyncio.gather(*(compare_exchange.delete(name, key, guards[key]) for key in own_keys))
