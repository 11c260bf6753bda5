"""The subscriptions of a database in the cluster's state, and which member serves each."""

from __future__ import annotations

from typing import Any

from pynori.cluster.commands.subscriptions import TABLE, key_of
from pynori.cluster.model.database_topology import is_retired, task_runner
from pynori.cluster.model.records import instances
from pynori.cluster.state import ClusterState
from pynori.errors import InvalidArgument, NodesNotReachable
from pynori.subscriptions.definitions import Entry, Store

LEVEL = 3


class ClusterSubscriptions(Store):
    """Those of one database, which need not be open."""

    def __init__(self, state: ClusterState, database: str) -> None:
        self._state = state
        self._database = database
        self._group = state.records.group_id(database)

    def all(self) -> list[Entry]:
        prefix = key_of(self._database, "")
        return [entry for key, entry in sorted(self._state.tables[TABLE].items()) if key.startswith(prefix)]

    def get(self, name: str) -> Entry | None:
        found: Entry | None = self._state.tables[TABLE].get(key_of(self._database, name))
        return found

    async def change(self, command: str, fields: dict[str, Any], request: str = "") -> Any:
        state = self._state
        state.require_upgraded("subscriptions", LEVEL)
        # The command would stop a node of version 0.1. So a cluster's first one also waits for nodes that are down.
        if not state.tables[TABLE] and not state.knows_all_levels():
            raise NodesNotReachable("the first subscription of a cluster needs every node, to check its version")
        named = {**fields, "database": self._database, "group": self._group}
        return (await state.propose_once(request, f"subscription.{command}", named))[1]

    def responsible(self, entry: Entry) -> str:
        """Its mentor, else the instance of its slot. Only the subscriptions of a member that fails move."""
        record = self._state.records.shared(self._database)
        members, everyone = sorted(record["Topology"]["Members"]), sorted(instances(record))
        topology, mentor = record["Topology"], str(entry["MentorNode"])
        if entry["PinToMentorNode"] and mentor in everyone and not is_retired(topology, mentor):
            return mentor
        if mentor in members:
            return task_runner(topology, mentor, entry["Slot"])
        if not members:
            return ""
        # From the last node backwards, because the tasks of the record begin with the first.
        turn, place = divmod(entry["Slot"], len(everyone))
        home = everyone[-1 - place]
        return task_runner(topology, home if home in members else members[turn % len(members)], turn)

    def check_mentor(self, tag: str) -> None:
        if tag not in instances(self._state.records.shared(self._database)):
            raise InvalidArgument(f"'MentorNode' must be a node of database '{self._database}', got '{tag[:40]}'")

    def is_gone(self) -> bool:
        records = self._state.records
        return not records.has(self._database) or records.group_id(self._database) != self._group
