"""Takes databases off nodes and onto others: replacing a lost node, draining one, and spreading the instances.

Each function only records goals in the cluster's state; replication and the supervisor then do the work. So a call that
was interrupted is finished by calling it again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from pynori.cluster.model import database_topology as groups
from pynori.cluster.model import shard_table, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.state import ClusterState
from pynori.cluster.state.cluster_state import LEVEL
from pynori.cluster.state.nodes import SEED_OPERATION, Nodes, ask_node
from pynori.errors import InvalidArgument, NodesNotReachable, OperationFailed
from pynori.server.databases.databases import Databases


class Move(NamedTuple):
    database: str
    source: str  # "": a missing copy is made
    target: str


def plan_spread(topologies: Mapping[str, Topology], targets: Sequence[str], emptied: str = "") -> list[Move]:
    """Moves that give each database its replication factor, and then each of the `targets` as many as the others.

    emptied: a node, not among the targets, that gives up every instance which another one can take.
    """
    held = {name: set(groups.instances(each)) - set(groups.moves(each)) for name, each in topologies.items()}
    load = Counter(tag for tags in held.values() for tag in tags)
    moves: list[Move] = []

    def move(name: str, source: str, gain_min: float) -> bool:
        taken = {*groups.instances(topologies[name]), *held[name]}
        target = min((tag for tag in targets if tag not in taken), key=load.__getitem__, default="")
        if not target or load[source] - load[target] < gain_min:
            return False
        moves.append(Move(name, source, target))
        held[name] = held[name] - {source} | {target}
        load.update({source: -1, target: 1})
        return True

    for name, each in topologies.items():
        while len(held[name]) < each["ReplicationFactor"] and move(name, "", -float("inf")):
            pass
        if emptied in held[name]:
            move(name, emptied, -float("inf"))
    while any(
        move(name, source, 2)
        for source in sorted(targets, key=load.__getitem__, reverse=True)
        for name, each in topologies.items()
        if source in held[name] and source in each["Members"]
    ):
        pass
    return moves


async def spread(state: ClusterState, databases: Databases, emptied: str, is_dry_run: bool) -> list[Move]:
    """Begin the moves of `plan_spread` to the nodes that respond and are not drained."""
    _require_level(state, "moving databases")
    if emptied:
        _node(state, emptied)
    unfit = {*state.away(), emptied, *topology.drained(state.topology)}
    moves = plan_spread(
        _topologies(state), [tag for tag in topology.nodes(state.topology) if tag not in unfit], emptied
    )
    for move in () if is_dry_run else moves:
        await databases.add_instance(move.database, move.target, None, move.source)
    return moves


async def replace_node(
    state: ClusterState, nodes: Nodes, databases: Databases, tag: str, url: str, force: bool
) -> list[Move]:
    """Remove a lost node, add the one at `url` under its tag, and give that the copies which databases lack."""
    await state.driver.read_barrier()
    url, old = url.rstrip("/"), topology.nodes(state.topology).get(tag)
    if old is None and not any(each["tag"] == tag for each in topology.removed(state.topology)):
        _node(state, tag)
    is_up = old is not None and tag not in state.away()
    if old is not None and is_up and old["url"] != url:
        raise OperationFailed(f"node {tag} responds, so it is not lost. Stop it, or move its databases and remove it.")
    if not is_up:
        if url in {each for other, each in topology.urls(state.topology).items() if other != tag}:
            raise InvalidArgument(f"a node with the address {url} is already in the cluster")
        await ask_node(url, SEED_OPERATION, {}, state.tls)  # nothing changes unless the new node responds
        if old is not None:
            await _remove_lost(state, nodes, tag, force)
        await nodes.add(url, tag, is_watcher=old is not None and old["role"] == topology.WATCHER)
    moves = [
        Move(name, "", tag)
        for name, each in _topologies(state).items()
        if tag not in groups.instances(each) and len(groups.instances(each)) < each["ReplicationFactor"]
    ]
    for move in moves:
        await databases.add_instance(move.database, tag, None)
    return moves


async def _remove_lost(state: ClusterState, nodes: Nodes, tag: str, force: bool) -> None:
    held = {name: each for name in state.records.names() if tag in (each := state.records.instances(name))}
    alone = [name for name, each in held.items() if len(each) == 1]
    node_id = _node(state, tag)["id"]
    stuck = sum(
        key.startswith(shard_table.SHARD) and node_id in value["replicas"] and len(value["replicas"]) < 3
        for key, value in state.tables["cluster"].items()
    )
    if (alone or stuck) and not force:
        losses = [f"the only copy of {', '.join(alone)}"] * bool(alone) + [f"the majority of {stuck} shards"] * bool(
            stuck
        )
        raise OperationFailed(f"node {tag} holds {' and '.join(losses)}. To give them up, add --force.")
    for name in sorted(held.keys() - set(alone)):
        await state.records.change_topology(name, partial(groups.remove, tag=tag, shrinks=False))
    await nodes.remove(tag, drain=False)


async def drain(state: ClusterState, tag: str, is_drained: bool) -> list[str]:
    """Have a node give up its clients, tasks and leads, or take them again. Returns the databases that it must keep."""
    _require_level(state, "draining")
    await state.driver.read_barrier()
    node = {name: value for name, value in _node(state, tag).items() if name != topology.DRAINED}
    await state.driver.propose(
        "cluster.node", {"tag": tag, "node": node | ({topology.DRAINED: True} if is_drained else {})}
    )
    kept, away = [], set(state.away())
    for name, each in _topologies(state).items():
        if not is_drained:
            if groups.is_drained(each, tag):
                await state.records.change_topology(name, partial(groups.undrain, tag=tag))
        elif tag in each["Members"] and not set(each["Members"]) - away - {tag}:
            kept.append(name)
        elif tag in (*each["Members"], *each["Rehabs"]) and not groups.is_retired(each, tag):
            await state.records.change_topology(name, partial(groups.drain, tag=tag))
    return kept


def _topologies(state: ClusterState) -> dict[str, Topology]:
    """By name as it is spelt. An instance that is being restored has nothing to hand on yet."""
    records = state.records
    return {name: records.shared(name)["Topology"] for name in records.names() if not records.restoring_on(name)}


def _node(state: ClusterState, tag: str) -> topology.Node:
    if (node := topology.nodes(state.topology).get(tag)) is None:
        raise InvalidArgument(f"there is no node '{tag[:40]}' in the cluster")
    return node


def _require_level(state: ClusterState, feature: str) -> None:
    state.require_upgraded(feature, LEVEL)
    if not state.topology_id:
        raise NodesNotReachable("this node is not a member of a cluster yet")
