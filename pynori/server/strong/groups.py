"""Reads from the cluster's state where the Raft group of each strong database belongs."""

from __future__ import annotations

from typing import Any

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong, topology
from pynori.cluster.state import ClusterState
from pynori.keyvalue.types import Placement


class GroupTable:
    """The groups as this node's copy of the state has them. The values belong to the state."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self.entries: dict[int, dict[str, Any]] = {}  # by number
        self.voters: dict[int, tuple[int, ...]] = {}  # that each should have, the preferred leader first
        self.survivors: dict[int, int] = {}  # of the frozen groups, the node from which each database continues
        self.unsettled: set[int] = set()  # the groups whose logs have other voters than they should
        self._ended: dict[int, int] = {}
        self.follow({("cluster", key) for key in state.tables["cluster"]})

    def follow(self, changed: Changed) -> bool:
        """Take in some changes of the state, and return whether they concern a group."""
        numbers = set(self.entries) if topology.KEY in changed else set()
        for table, key in changed:
            if table == "cluster" and key.startswith(strong.GROUP):
                numbers.add(int(key.removeprefix(strong.GROUP)))
            elif table == "records" and (sequence := strong.sequence_of(self._state.tables[table].get(key, {}))):
                numbers.add(sequence.group_number)
        changes = [self._read(number) for number in sorted(numbers)]
        return any(changes) or (bool(numbers) and topology.KEY in changed)

    def _read(self, number: int) -> bool:
        """Read the entry and the voters of one group again, and return whether they have changed."""
        state = self._state
        before = self.entries.pop(number, None), self.voters.pop(number, None)
        self.survivors.pop(number, None)
        self.unsettled.discard(number)
        self._ended.pop(number, None)
        if (entry := state.tables["cluster"].get(strong.group_key(number))) is None:
            return True
        if "survivor" in entry:
            self.survivors[number] = entry["survivor"]
            voters = []
        elif state.records.has(entry["database"]):
            group = state.records.topology(entry["database"])
            voters = strong.next_voter_ids(group, state.topology, strong.joined_ids(entry))
        else:
            voters = [node_id for node_id in entry["voters"] if topology.tag_of(state.topology, node_id)]
        self.entries[number] = entry
        if entry["epoch"] and not entry["database"]:
            self._ended[number] = entry["epoch"]
        self.voters[number] = tuple(voters)
        if set(voters) != set(strong.joined_ids(entry)):
            self.unsettled.add(number)
        return before != (entry, self.voters[number])

    def placement(self) -> Placement:
        founders: list[tuple[int, ...]] = [()] * strong.GROUPS_MAX
        replicas: list[tuple[int, ...]] = [()] * strong.GROUPS_MAX
        for number, entry in self.entries.items():
            founders[number] = () if number in self.survivors else tuple(entry["founders"])
            replicas[number] = self.voters[number]
        nodes = frozenset(node["id"] for node in topology.nodes(self._state.topology).values())
        moving = self.unsettled - self.survivors.keys()
        moving_from = {number: tuple(strong.joined_ids(self.entries[number])) for number in moving}
        return Placement(founders, replicas, nodes, moving_from=moving_from)

    def abandoned(self) -> set[int]:
        """Return the numbers of the groups that have existed, and whose replicas are to be deleted."""
        return set(range(self._state.tables["cluster"].get(strong.GROUP_COUNT, 0))) - self.entries.keys()

    def ended(self) -> dict[int, int]:
        """Return the epoch of each group that still has the commits of a sequence which no database uses."""
        return dict(self._ended)
