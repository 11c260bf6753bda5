"""An in-memory view of what the cluster's state says about the key-value service, updated as this node applies it.

The state has these values:

- The *nodes* that have registered for the service.
- The *layout*: the number of shards and the replication factor, which the first use fixes.
- The *plan*: on which nodes each shard should be.
- An entry for each *started* shard, which is one that has been used. It has the shard's current `replicas`, and while
  the shard is moving also its `goal`, which is the set of voters after the current step.

A shard is *revived* when it is founded again after losing its majority. A shard that may have lost writes begins a new
*history*.
"""

from __future__ import annotations

from collections.abc import Collection

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.model.keyvalue import FAILED, LAYOUT, LEAST_TERM, LOST, NODES, PLAN, REFORMED_AT, SHARD, Value
from pynori.cluster.state import ClusterState
from pynori.cluster.state.cluster_state import Listeners
from pynori.keyvalue.reforming import Revival

_OF_ALL_SHARDS = (NODES, LAYOUT, PLAN, topology.KEY[1])


class ShardTable:
    """The nodes, plan and shards of the service. The values belong to the cluster's state, and must not be changed."""

    def __init__(self, state: ClusterState) -> None:
        self._table = state.tables["cluster"]
        self._naming = state.naming
        self.nodes: dict[int, Value] = {}  # that have registered, by raft id
        self.layout: Value | None = None  # This and `plan` are None until the first use.
        self.plan: Value | None = None
        self.started: dict[int, Value] = {}
        self.moving: set[int] = set()  # the shards that have a goal
        self.revival_count = 0  # grows when a shard is founded again
        self.histories: dict[int, int] = {}  # of the shards whose history is not 0; replaced at each change
        self._misplaced: set[int] = set()
        self._unchecked: set[int] = set()  # The shards for which `_misplaced` has to be updated.
        self.epoch = 0  # the raft index of the last change
        # They get the shards whose entries have changed, and whether the nodes or the plan have.
        self.listeners: Listeners[[Collection[int], bool]] = Listeners()
        state.listen(self._changed)
        self._changed({("cluster", key) for key in self._table})
        # The terms of the shards that were started before this process began.
        self.started_earlier = {shard: entry["term"] for shard, entry in self.started.items()}
        self.revived_earlier = self.revived()

    def _changed(self, changed: Changed) -> None:
        keys = [key for table, key in changed if table == "cluster"]
        shards = [int(key.removeprefix(SHARD)) for key in keys if key.startswith(SHARD)]
        is_general = any(key in _OF_ALL_SHARDS for key in keys)
        histories = self.histories
        for shard in shards:
            self._read(shard)
        is_general |= self.histories is not histories
        if is_general:
            self.nodes = keyvalue.members(self._table)
            self.layout = self._table.get(LAYOUT)
            self.plan = self._table.get(PLAN)
            values = (*(self._table.get(key, {}) for key in _OF_ALL_SHARDS), *self.started.values())
            self.epoch = max(value.get("etag", 0) for value in values)
        if shards or is_general:
            self._unchecked.update(shards, self.started if is_general else ())
            self.listeners.call(shards, is_general)

    def _read(self, shard: int) -> None:
        """Update what is known of one shard from its entry in the cluster's state."""
        entry = self._table.get(keyvalue.shard_key(shard))
        self.moving.discard(shard)
        if entry is None:
            self.started.pop(shard, None)
            return
        if entry.get("least_term") != self.started.get(shard, {}).get("least_term"):  # Only a revival sets it.
            self.revival_count += 1
        if (history := keyvalue.history_of(entry)) != self.histories.get(shard, 0):
            self.histories = self.histories | {shard: history}
        self.started[shard] = entry
        self.epoch = max(self.epoch, entry["etag"])
        if entry["goal"] is not None:
            self.moving.add(shard)

    @property
    def cluster_id(self) -> str:
        """The id of the cluster, or "" until the first use.

        Before that, a node may still join another cluster and take its clients along.
        """
        return "" if self.layout is None else topology.cluster_id_of(self._table)

    @property
    def least_term(self) -> int:
        return int(self._table.get(LEAST_TERM, 0))

    @property
    def reformed_at(self) -> int:
        return int(self._table.get(REFORMED_AT, 0))

    def revived(self) -> dict[int, Revival]:
        entries = self.started.items()
        return {shard: (entry["least_term"], entry["replicas"]) for shard, entry in entries if "least_term" in entry}

    def planned(self, shard: int) -> list[int]:
        assert self.plan is not None
        return keyvalue.planned(self.plan, shard)

    def wanted(self, shard: int) -> tuple[int, ...]:
        """The voters that a started shard should have now, in the order in which they should lead."""
        entry = self.started[shard]
        planned = self.planned(shard)
        voters = entry["goal"] or entry["replicas"]
        return (
            *(node_id for node_id in planned if node_id in voters),
            *(node_id for node_id in voters if node_id not in planned),
        )

    def is_down(self, node_id: int) -> bool:
        return node_id not in self.nodes or self.nodes[node_id]["state"] in (FAILED, LOST)

    def name(self, node_id: int) -> str:
        """What clients call a node: its NodeId, or else its tag."""
        node = self.nodes.get(node_id)
        return "" if node is None else str(node["name"] or node["tag"])

    def label(self, node_id: int) -> str:
        """Return what messages call a node. It differs from `name` if the NodeId looks like another node's tag."""
        node = self.nodes.get(node_id)
        return "" if node is None else self._naming.names.name_of(node["tag"])

    def find(self, word: str) -> int | None:
        """Return the raft id of the node that a NodeId or a tag stands for; None if there is none, or there are two.

        Clients send the names of the cluster view, so those come before tags.
        """
        named = [id for id in self.nodes if self.name(id) == word]
        if not named:
            tag = self._naming.names.tag_of(word)
            named = [id for id, node in self.nodes.items() if node["tag"] == tag]
        return named[0] if len(named) == 1 else None

    def misplaced(self) -> list[int]:
        """The started shards that are not where the plan has them, or have a step to finish."""
        for shard in self._unchecked:
            entry = self.started.get(shard)
            if entry is None or (entry["goal"] is None and set(entry["replicas"]) == set(self.planned(shard))):
                self._misplaced.discard(shard)
            else:
                self._misplaced.add(shard)
        self._unchecked.clear()
        return sorted(self._misplaced)
