"""Implements the operator's commands that move databases between nodes.

- `spread` gives each database its replication factor and balances the instances, optionally emptying one node.
- `replace_node` removes a lost node, adds a new one, and gives that the missing copies.
- `drain` has a node give up its clients and tasks for maintenance, while it keeps its data.

Each function only records goals in the cluster's state, and replication and the supervisor then do the work. An
interrupted call is therefore finished by calling it again.

The *shards* that have numbers and replicas in this module are those of the key-value service.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from pynori import limits
from pynori.cluster.model import database_topology as groups
from pynori.cluster.model import keyvalue, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import SHARDED_DATABASE, ShardMap, State
from pynori.cluster.state import ClusterState
from pynori.cluster.state.nodes import SEED_OPERATION, Nodes, ask_node
from pynori.cluster.state.sharding import EMPTIED
from pynori.errors import InvalidArgument, NodesNotReachable, OperationFailed, PynoriError, RaftConcurrency
from pynori.server.databases.databases import Databases
from pynori.server.databases.removal import for_databases
from pynori.sharding.leads import plan_leads


class Move(NamedTuple):
    """A new instance of a database on the node `target`, which replaces the one on the node `source`."""

    database: str
    source: str  # "" if the move adds a missing copy and replaces none.
    target: str


class Plan(NamedTuple):
    """What a command does or, in a dry run, would do."""

    moves: list[Move]
    blocked: dict[str, str]  # by database, why its copies make no progress
    empty_shards: Sequence[int] = ()  # The key-value shards of which no replica is left.
    losses: Sequence[str] = ()  # Descriptions of the data that databases and shards lose.
    # Those empty shards that were being moved, so another node may have a complete copy.
    moving_shards: Sequence[int] = ()
    leads: Sequence[Move] = ()  # The shards of databases that get another first Member, which copies nothing.


def plan_spread(
    topologies: Mapping[str, Topology], targets: Sequence[str], emptied: str = "",
    zones: Mapping[str, str] | None = None,
) -> list[Move]:  # fmt: skip
    """Return moves that give each database its replication factor, and then balance the load of the `targets`.

    `emptied` is a node, not among the targets, that gives up every instance which another node can take. `zones` maps
    tags to zones. A new instance preferably goes to a zone that has none, and a move that only serves the balance never
    reduces the number of a database's zones.
    """
    holders = {
        name: {*group.instances, *group.awaited} - {*group.moves, *group.awaited.values()}
        for name, group in topologies.items()
    }
    load = Counter(tag for tags in holders.values() for tag in tags)
    moves: list[Move] = []

    def zone_count(tags: set[str]) -> int:
        """Count the zones of some nodes. A node without a zone is a zone of its own."""
        return len({(zones or {}).get(tag) or (tag,) for tag in tags})

    def move(name: str, source: str, is_needed: bool) -> bool:
        """Plan one move if a node can take it. One that is not needed must improve the balance."""
        taken = {*topologies[name].instances, *holders[name]}
        staying = holders[name] - {source}
        candidates = [tag for tag in targets if tag not in taken]
        if not is_needed:
            lighter = (tag for tag in candidates if load[source] - load[tag] >= 2)
            candidates = [tag for tag in lighter if zone_count(staying | {tag}) >= zone_count(holders[name])]
        if not candidates:
            return False
        target = min(candidates, key=lambda tag: (-zone_count(staying | {tag}), load[tag]))
        moves.append(Move(name, source, target))
        holders[name] = staying | {target}
        load.update({source: -1, target: 1})
        return True

    for name, group in topologies.items():
        while len(holders[name]) < group.replication_factor and move(name, source="", is_needed=True):
            pass
        if emptied in holders[name]:
            move(name, emptied, is_needed=True)

    def move_one_for_balance() -> bool:
        """Plan one move away from the fullest node that can give up an instance, if there is one."""
        for source in sorted(targets, key=load.__getitem__, reverse=True):
            for name, group in topologies.items():
                if source in holders[name] and source in group.members and move(name, source, is_needed=False):
                    return True
        return False

    while move_one_for_balance():
        pass
    return moves


def zones_of(state: ClusterState) -> dict[str, str]:
    return {node["tag"]: node["zone"] for node in keyvalue.members(state.tables["cluster"]).values()}


async def spread(state: ClusterState, databases: Databases, emptied: str, is_dry_run: bool) -> Plan:
    """Begin the moves of `plan_spread` to the nodes that respond and are not drained."""
    _require_cluster(state)
    await state.driver.read_barrier()
    if emptied:
        _node(state, emptied)
    if not is_dry_run:
        await _note_emptied(state, emptied)
    excluded = {*state.away(), emptied, *topology.drained(state.topology)}
    targets = [tag for tag in topology.nodes(state.topology) if tag not in excluded]
    planned = plan_spread(_topologies(state), targets, emptied, zones_of(state))
    blocked = _blocked_copies(state, planned)
    moves = [planned_move for planned_move in planned if planned_move.database not in blocked]
    if not is_dry_run:
        await _begin_moves(state, databases, moves)
    leads = []
    for shard_map in state.sharded.all():
        leads += await spread_leads(state, shard_map, targets, is_dry_run)
    return Plan(moves, blocked, leads=leads)


async def _begin_moves(state: ClusterState, databases: Databases, moves: list[Move]) -> None:
    """Begin some moves. If one is refused, begin the others, and then raise the first OperationFailed."""
    refusals = []
    for move in moves:
        try:
            await databases.add_instance(move.database, move.target, _mentor(state, move.database), move.source)
        except OperationFailed as refusal:
            refusals.append(refusal)
    if refusals:
        refusals[0].is_partly_done |= len(refusals) < len(moves)
        raise refusals[0]


async def spread_leads(
    state: ClusterState, shard_map: ShardMap, targets: Sequence[str], is_dry_run: bool = False
) -> list[Move]:
    """Even out the first Members of a database's shards over the `targets`, and return the changes.

    A shard that is being moved or has a fixed order keeps its first Member, and all do during a resharding.
    """
    is_resharding = any(group.state is State.FILLING for group in shard_map.groups)
    if shard_map.is_disabled or is_resharding:
        return []
    topologies = {shard.name: shard.topology for shard in shard_map.shards}
    candidates = {}
    for name, group in topologies.items():
        others = [] if group.priority_order or group.moves or group.paused else group.members[1:]
        candidates[name] = [group.members[0], *(tag for tag in others if tag in targets and tag not in group.silent)]
    leads = []
    for name, first in plan_leads(candidates).items():
        group = topologies[name]
        order = [first, *(tag for tag in group.members if tag != first)]
        with contextlib.suppress(RaftConcurrency):  # The plan does not hold for a group that has changed since.
            if not is_dry_run:
                await state.records.replace_topology(name, group, groups.reorder(group, order))
            leads.append(Move(name, group.members[0], first))
    return leads


async def _note_emptied(state: ClusterState, tag: str) -> None:
    """Keep the balancing of shards away from a node. Without a tag, it may use all nodes again."""
    for shard_map in state.sharded.all():
        before = shard_map.settings.get(EMPTIED, [])
        ids = sorted({*before, _node(state, tag)["id"]}) if tag else []
        if ids != before:
            await state.records.update(shard_map.record_name, partial(_set_emptied, ids))


def _set_emptied(ids: list[int], record: Record) -> None:
    record[SHARDED_DATABASE][EMPTIED] = ids


async def replace_node(
    state: ClusterState, nodes: Nodes, databases: Databases, tag: str, url: str, force: bool, is_dry_run: bool = False
) -> tuple[str, Plan]:
    """Remove a lost node, add the one at `url`, and give that the copies which databases lack.

    Returns the tag of the new node: that of the old one, unless it has joined by itself through its seed nodes.
    """
    await state.driver.read_barrier()
    url = url.rstrip("/")
    old_node = topology.nodes(state.topology).get(tag)
    if old_node is None and not any(removed["tag"] == tag for removed in topology.removed(state.topology)):
        _node(state, tag)  # This raises the error for an unknown node.
    is_up = old_node is not None and tag not in state.away()
    if old_node is not None and is_up and old_node["url"] != url:
        raise OperationFailed(f"node {tag} responds, so it is not lost. Stop it, or move its databases and remove it.")
    empty_shards: list[int] = []
    moving_shards: list[int] = []
    losses: list[str] = []
    shard_losses: list[str] = []
    if not is_up:
        tag_at_url = _tag_at(state, url)
        is_other_node = old_node is not None and tag_at_url != tag
        if is_other_node and any(tag_at_url in group.instances for group in _topologies(state).values()):
            raise InvalidArgument(f"the node at {url} is node {tag_at_url} of the cluster, and has databases")
        # Nothing changes unless the new node responds, and has a master key if it needs one.
        response = await ask_node(url, SEED_OPERATION, {"topology": state.topology_id}, state.tls)
        is_seeking = response.get("is_seeking")
        if (obstacle := response.get("obstacle")) and tag_at_url in ("", tag):
            raise OperationFailed(f"the node at {url} cannot join: {obstacle}")
        await databases.keys.admit(url)
        if old_node is not None:
            empty_shards, shard_losses = _check_losses(state, tag, force, await shards_in_doubt(state, tag))
            moving_shards = keyvalue.moving(state.tables["cluster"], empty_shards)
            losses = list((await nodes.preview_removal(tag, force=force, is_lost=True)).values())
        if is_dry_run:
            held = [name for name, group_topology in _topologies(state).items() if tag in group_topology.instances]
            return tag, Plan(
                [Move(name, "", tag) for name in held], {}, empty_shards, losses + shard_losses, moving_shards
            )
        if old_node is not None:
            losses.clear()  # the removal may give up more than its preview
            await nodes.remove(tag, drain=False, force=force, is_lost=True, on_loss=losses.append)
        if is_seeking:  # The new node may join by itself, through its seed nodes.
            for _ in range(limits.SEED_PATIENCE_MS // limits.MEMBERSHIP_POLL_MS):
                if not _tag_at(state, url):
                    await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)
        state.refuse_after_removal()
        if not _tag_at(state, url):
            await nodes.add(url, tag, is_watcher=old_node is not None and old_node["role"] == topology.WATCHER)
    new_tag = _tag_at(state, url)
    moves = [
        Move(name, "", new_tag)
        for name, group in _topologies(state).items()
        if new_tag not in group.instances and len(group.instances) < group.replication_factor
    ]
    if not is_dry_run:
        await _begin_moves(state, databases, moves)
    return new_tag, Plan(moves, _blocked_copies(state, moves), empty_shards, losses + shard_losses, moving_shards)


async def shards_in_doubt(state: ClusterState, lost_tag: str = "") -> dict[str, set[int]]:
    """Return, for each node that responds, the shards whose replicas there may be old or lost."""

    async def ask(tag: str, url: str) -> tuple[str, set[int]]:
        with contextlib.suppress(PynoriError):
            return tag, set((await ask_node(url, SEED_OPERATION, {}, state.tls)).get("shards_in_doubt", ()))
        return tag, set()

    silent = {lost_tag, *state.away()}
    urls = {tag: url for tag, url in topology.urls(state.topology).items() if tag not in silent}
    return dict(await asyncio.gather(*map(ask, urls.keys(), urls.values())))


async def check_shards_can_move(state: ClusterState, tag: str) -> None:
    """Raise OperationFailed if shards of a node cannot move, because half of their replicas are old or lost."""
    node = topology.nodes(state.topology).get(tag)
    if node is None or not (shards := _shards_on(state, node["id"])):
        return
    in_doubt = await shards_in_doubt(state)
    for shard, entry in sorted(shards.items()):
        tags = [topology.tag_of(state.topology, node_id) for node_id in entry["replicas"]]
        behind = sorted(other for other in tags if shard in in_doubt.get(other, ()))
        if 2 * len(behind) >= len(tags):
            raise OperationFailed(
                f"the shards of node {tag} cannot move, because node {', '.join(behind)} has lost or old files of "
                f"shard {shard}. If that node has just started, try again. Otherwise run: pynori alerts"
            )


def _shards_on(state: ClusterState, node_id: int) -> dict[int, Any]:
    """Return the table's entries of the shards of which a node has a replica."""
    return {
        int(key.removeprefix(keyvalue.SHARD)): entry
        for key, entry in state.tables["cluster"].items()
        if key.startswith(keyvalue.SHARD) and node_id in entry["replicas"]
    }


def _check_losses(
    state: ClusterState, tag: str, force: bool, in_doubt: Mapping[str, set[int]]
) -> tuple[list[int], list[str]]:
    """Return the shards that only this node has, and in words what its other shards may lose.

    Without `force`, raise OperationFailed if its removal loses data.
    """
    sole_copies = [name for name, group in _topologies(state).items() if group.complete_copies == [tag]]
    node_id = _node(state, tag)["id"]
    away = state.away()
    staying = {node["id"] for other, node in topology.nodes(state.topology).items() if other != tag}
    shards = _shards_on(state, node_id)
    doubted_by_node_id = {_node(state, other)["id"]: doubted for other, doubted in in_doubt.items()}

    def lacks_majority(shard: int) -> bool:
        replicas = shards[shard]["replicas"]
        sound = [id for id in replicas if id in staying and shard not in doubted_by_node_id.get(id, ())]
        return len(sound) <= len(replicas) // 2

    without_majority = sorted(filter(lacks_majority, shards))
    losses = [f"has the only complete copy of {', '.join(sole_copies)}"] if sole_copies else []
    losses += [f"is needed for the majority of {len(without_majority)} shards"] if without_majority else []
    if losses and not force:
        others = ", ".join(other for other in away if other != tag)
        advice = f"Start node {others} if you can. " if others else ""
        if behind := ", ".join(other for other, doubted in in_doubt.items() if not doubted.isdisjoint(shards)):
            advice += f"Node {behind} has lost or old files of them, and needs node {tag} to catch up. "
            advice += "If it has just restarted, wait until it votes again. "
        raise OperationFailed(f"node {tag} {', and '.join(losses)}. {advice}To accept the loss, add --force.")
    empty = sorted(shard for shard, entry in shards.items() if staying.isdisjoint(entry["replicas"]))
    weakened = " ".join(str(shard) for shard in without_majority if shard not in empty)
    return empty, [f"the writes to shards {weakened} that no remaining replica has"] if weakened else []


def _tag_at(state: ClusterState, url: str) -> str:
    return next((tag for tag, node_url in topology.urls(state.topology).items() if node_url == url), "")


def _mentor(state: ClusterState, name: str) -> str | None:
    """Return a reachable member to fill a new instance, or None to use the default if all members are reachable."""
    members = state.records.topology(name).members
    away = set(state.away())
    return next((tag for tag in members if tag not in away), None) if away.intersection(members) else None


def _blocked_copies(state: ClusterState, moves: list[Move]) -> dict[str, str]:
    """Return why copies cannot progress, by database, for those with one of these moves or an unfinished one."""
    moved = {move.database for move in moves}
    away = set(state.away())
    reasons = {}
    for name, group in _topologies(state).items():
        if name not in moved and not group.promotables and not group.awaited:
            continue
        if state.records.is_disabled(name):
            reasons[name] = "it is disabled"
        elif group.paused:
            reasons[name] = "its replication is paused"
        elif away.issuperset((*group.members, *group.rehabs)):
            reasons[name] = "no node that has it responds"
        elif group.awaited and (obstacle := strong.conversion_of(state.records.shared(name)).waits_for):
            reasons[name] = f"it must become strong first: {obstacle}"
    return reasons


async def drain(state: ClusterState, databases: Databases, tag: str, is_drained: bool) -> list[str]:
    """Have a node give up its clients, tasks and leads, or take them again. Returns the databases that it must keep.

    Raises: OperationFailed, before any change, if clients would move to members that cannot get the node's writes.
    """
    _require_cluster(state)
    await state.driver.read_barrier()
    if is_drained and tag not in state.away():
        served = [
            name
            for name, group_topology in _topologies(state).items()
            if tag in group_topology.members and group_topology.members[1:]
        ]
        await for_databases(served, partial(databases.removal.wait_until_sent, tag=tag))
    state.refuse_after_removal()
    node = {name: value for name, value in _node(state, tag).items() if name != topology.DRAINED}
    await state.driver.propose(
        "cluster.node", {"tag": tag, "node": node | ({topology.DRAINED: True} if is_drained else {})}
    )
    kept_names = []
    away = set(state.away())
    for name, group in _topologies(state).items():
        if not is_drained:
            if group.is_drained(tag):
                await state.records.change_topology(name, partial(groups.undrain, tag=tag))
        elif tag in group.members and not set(group.members) - away - {tag}:
            kept_names.append(name)
        elif tag in (*group.members, *group.rehabs) and not group.is_retired(tag):
            await state.records.change_topology(name, partial(groups.drain, tag=tag))
    return kept_names


def _topologies(state: ClusterState) -> dict[str, Topology]:
    """Return the topology of each database by name, except those being restored, which have nothing to copy yet."""
    records = state.records
    return {name: records.topology(name) for name in records.names() if not records.restoring_on(name)}


def _node(state: ClusterState, tag: str) -> topology.Node:
    if (node := topology.nodes(state.topology).get(tag)) is None:
        tags = ", ".join(topology.nodes(state.topology))
        raise InvalidArgument(f"there is no node '{tag[:40]}' in the cluster of the asked node, which has {tags}")
    return node


def _require_cluster(state: ClusterState) -> None:
    """Raise NodesNotReachable unless this node is in a cluster."""
    if not state.topology_id:
        raise NodesNotReachable("this node is not a member of a cluster yet")
