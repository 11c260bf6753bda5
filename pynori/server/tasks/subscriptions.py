"""Stores the subscriptions of a database in the cluster's state, and decides which member serves each."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.commands.subscriptions import STARTS, TABLE, key_of
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import InvalidArgument, NotSupportedInSharding
from pynori.letters import to_lower
from pynori.server.tasks.responsible import runs_tasks
from pynori.sharding.shards import Network, Shards
from pynori.subscriptions.definitions import BEGINNING, NOW, Entry, Store, settings_in

START = "subscription start"  # a call to a shard, which `start_in` serves


def start_in(database: Database, start: str) -> Mapping[str, Any]:
    """Return the position of a subscription that begins as a `ChangeVector` says, in the fields of an entry."""
    return settings_in({"ChangeVector": start}, database)


class ClusterSubscriptions(Store):
    """The subscriptions of one database, which need not be open."""

    def __init__(self, state: ClusterState, database: str, network: Network | None = None) -> None:
        """`database` is the name of a group. `network` is needed only to set a position in a sharded database."""
        self._state = state
        self._database = database
        self._network = network
        self._group = state.records.group_id(database)

    def all(self) -> list[Entry]:
        prefix = key_of(self._database, "")
        return [entry for key, entry in sorted(self._state.tables[TABLE].items()) if key.startswith(prefix)]

    def get(self, name: str) -> Entry | None:
        entry: Entry | None = self._state.tables[TABLE].get(key_of(self._database, name))
        return entry

    async def change(self, command: str, fields: dict[str, Any], request: str = "") -> Any:
        command_fields = {**fields, "database": self._database, "group": self._group}
        _, result = await self._state.propose_once(request, f"subscription.{command}", command_fields)
        return result

    def responsible(self, entry: Entry) -> str:
        """Return the tag of the member that serves a subscription, or "" if none can.

        That is its mentor node if it has one that is a member. Otherwise the subscription's `Slot`, a number, selects
        one of the instances round-robin. When a member fails, only its own subscriptions move.
        """
        record = self._state.records.shared(self._database)
        if not runs_tasks(record):
            return ""
        topology = self._state.records.topology(self._database)
        members, instances = sorted(topology.members), sorted(topology.instances)
        mentor = str(entry["MentorNode"])
        if entry["PinToMentorNode"] and mentor in instances and not topology.is_retired(mentor):
            return mentor
        if mentor in members:
            return topology.task_runner(mentor, entry["Slot"])
        if not members:
            return ""
        # From the last node backwards, because the tasks of the record begin with the first.
        round_number, index_from_end = divmod(entry["Slot"], len(instances))
        preferred = instances[-1 - index_from_end]
        return topology.task_runner(
            preferred if preferred in members else members[round_number % len(members)], round_number
        )

    def check_mentor(self, tag: str) -> None:
        shard_map = self._state.sharded.maps.get(to_lower(self._database))
        nodes = shard_map.nodes() if shard_map else self._state.records.instances(self._database)
        if tag not in nodes:
            name = plain_name(self._database)
            raise InvalidArgument(f"'MentorNode' must be a node of database '{name}', got '{tag[:40]}'")

    async def starts_of_shards(self, start: str) -> dict[str, Any]:
        if self._network is None or to_lower(self._database) not in self._state.sharded.maps:
            return {}
        if start not in (BEGINNING, NOW):
            raise NotSupportedInSharding(
                f"a subscription of a sharded database starts at {BEGINNING} or {NOW}, because a change vector is a "
                "position in only one shard"
            )
        shards = Shards(self._network, plain_name(self._database))
        groups = shards.map.all_shards()
        positions = await shards.call_each(groups, START, start)
        return {STARTS: {group.group_id: position for group, position in zip(groups, positions, strict=True)}}

    def is_gone(self) -> bool:
        records = self._state.records
        return not records.has(self._database) or records.group_id(self._database) != self._group
