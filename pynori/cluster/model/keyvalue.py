"""The key-value service in the cluster's state: its nodes, its layout, the plan, and the shards that were started.

The *layout* is the number of shards and their replication factor. The *plan* says on which nodes each shard should be.
A shard is *started* at its first use, and then has an entry that says where it is: its `replicas`, and its `holders`,
which during a move also include the new nodes. A shard that was never used has no entry, so a new plan moves it at no
cost.

All values are in the table `cluster`, which is the `table` of the functions here. TABLES.md has their fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pynori.cluster.model import topology

PREFIX: Final = "kv/"
NODES: Final = "kv/nodes"
LAYOUT: Final = "kv/layout"  # from the first use on
LEAST_TERM: Final = "kv/least_term"  # of all shards, in a cluster that was re-formed, or restored from another
REFORMED_AT: Final = "kv/reformed_at"
PLAN: Final = "kv/plan"
SHARD: Final = "kv/shard/"
SCHEDULES: Final = "kv/schedules"
SERVER_WIDE_STATUSES = "server-wide snapshots"  # the status of the snapshots of each server-wide backup task, by its id

# A node is lost when it has failed for so long that its shards get other replicas.
ALIVE, SUSPECT, FAILED, LOST = "alive", "suspect", "failed", "lost"

Value = dict[str, Any]


def shard_key(shard: int) -> str:
    return f"{SHARD}{shard}"


def members(table: Mapping[str, Any]) -> dict[int, Value]:
    """The nodes of the cluster that have registered for the service, by raft id, in the order in which they joined."""
    registered = table.get(NODES, {}).get("nodes")
    if not registered:
        return {}
    nodes = topology.nodes(table[topology.KEY[1]])
    return {
        node["id"]: {**registered[key], "tag": tag}
        for tag, node in nodes.items()
        if (key := str(node["id"])) in registered
    }


def planned(plan: Value, shard: int) -> list[int]:
    """The raft ids of the nodes that should hold a shard, the preferred leader first."""
    return [plan["nodes"][position][0] for position in plan["shards"][shard]]


def plan_value(zones: Mapping[int, str], shards: list[list[int]]) -> Value:
    """Build a plan in its stored form. `zones` has the zone of each of its nodes, by raft id."""
    positions = {node_id: position for position, node_id in enumerate(zones)}
    return {
        "nodes": [[node_id, zone] for node_id, zone in zones.items()],
        "shards": [[positions[node_id] for node_id in replicas] for replicas in shards],
    }


def zones_of(plan: Value) -> dict[int, str]:
    return dict(plan["nodes"])


def eligible(nodes: Mapping[int, Value], factor: int) -> dict[int, str]:
    """Return the zone of each node that should hold shards, by raft id.

    Leaving nodes are left out. Lost nodes are too, but only as far as `factor` nodes remain.
    """
    staying = [node_id for node_id, node in nodes.items() if not node["leaving"]]
    lost = [node_id for node_id in staying if nodes[node_id]["state"] == LOST]
    replaced = lost[: max(0, len(staying) - factor)]
    return {node_id: nodes[node_id]["zone"] for node_id in staying if node_id not in replaced}


def is_stranded(entry: Value, nodes: Mapping[int, Value]) -> bool:
    """Whether replicas or holders of a shard were removed from the cluster by force, and at most one is left.

    A move that began before the loss was noticed adds a holder, which cannot vote yet.
    """
    groups = entry["replicas"], entry["holders"]
    return any(sum(each in nodes for each in group) < min(2, len(group)) for group in groups)


def history_of(entry: Value) -> int:
    """Return a number that changes each time that a shard goes on without its majority; at first it is 0."""
    return int(entry.get("least_term", 0) + entry.get("lost_at", 0))


def moving(table: Mapping[str, Any], shards: list[int]) -> list[int]:
    """Those of some started shards that are being copied to a further node."""
    entries = {shard: table[shard_key(shard)] for shard in shards}
    return [shard for shard, entry in entries.items() if not set(entry["holders"]) <= set(entry["replicas"])]


def held_by(table: Mapping[str, Any], node_id: int) -> int:
    """The number of started shards of which a node has or gets a replica."""
    return sum(key.startswith(SHARD) and node_id in value["holders"] for key, value in table.items())
