"""Builds the *cluster view* by which key-value clients route: the nodes, and the replicas and leader of each shard.

It is made from the cluster's state alone, so all nodes give the same view for the same *epoch*, which is the raft index
of its last change.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from pynori.cluster.model import keyvalue
from pynori.cluster.model.keyvalue import ALIVE, FAILED, LOST, SUSPECT, Value
from pynori.config import Settings
from pynori.rpc.messages import ClusterNode, ClusterView, ShardInfo, ShardReplica
from pynori.server.keyvalue.placement import place
from pynori.server.keyvalue.table import ShardTable

_ROLES = {ALIVE: "follower", SUSPECT: "suspect", FAILED: "failed", LOST: "failed"}  # NoriKV's words


class Views:
    """Makes a view when one is asked for, and only the parts of it that have changed."""

    def __init__(self, table: ShardTable, settings: Settings) -> None:
        self._table = table
        self._settings = settings
        self._first_plan: Value | None = None
        self._shards: dict[int, ShardInfo] = {}
        self._last = ClusterView(shard_count=settings.total_shards)
        self._is_current = False
        table.listeners.add(self._changed)

    def _changed(self, shards: Collection[int], is_general: bool) -> None:
        self._is_current = False
        if is_general:
            self._shards.clear()
        for shard in shards:
            self._shards.pop(shard, None)

    def plan(self) -> Value:
        """The cluster's plan, or the one that the first use would store now."""
        if self._table.plan is not None:
            return self._table.plan
        factor = self._settings.replication_factor
        zones = keyvalue.eligible(self._table.nodes, factor)
        if self._first_plan is None or keyvalue.zones_of(self._first_plan) != zones:
            self._first_plan = keyvalue.plan_value(zones, place([()] * self._settings.total_shards, zones, factor))
        return self._first_plan

    def view(self) -> ClusterView:
        """Return the current view. A node that has left its cluster keeps its last one, since epochs must not fall."""
        table = self._table
        if not self._is_current and table.nodes:
            plan = self.plan()
            count = len(plan["shards"])
            for shard in range(count):
                if shard not in self._shards:
                    self._shards[shard] = self._shard(shard, keyvalue.planned(plan, shard))
            nodes = [
                ClusterNode(table.name(id), node["address"], _role(node), node["zone"])
                for id, node in table.nodes.items()
            ]
            shards = [self._shards[shard] for shard in range(count)]
            self._last = ClusterView(table.epoch, nodes, shards, count, table.cluster_id)
            self._is_current = True
        return self._last

    def _shard(self, shard: int, planned: Sequence[int]) -> ShardInfo:
        """Describe one shard. If it has no live leader, the replica that should lead next is marked as the leader."""
        table = self._table
        entry = table.started.get(shard)
        replicas = [node_id for node_id in (planned if entry is None else entry["holders"]) if node_id in table.nodes]
        candidates = replicas if entry is None else (entry["leader"], *table.wanted(shard))
        leader = next((node_id for node_id in candidates if node_id in replicas and not table.is_down(node_id)), 0)
        return ShardInfo(shard, [ShardReplica(table.name(node_id), node_id == leader) for node_id in replicas])


def _role(node: Value) -> str:
    return "leaving" if node["leaving"] and node["state"] == ALIVE else _ROLES[node["state"]]
