"""Moves one shard, or its lead, on an operator's request. The request changes the plan, and rebalancing does the rest.

The shard stays there until nodes or zones change. The next plan starts from this one, and may move it again.
"""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.errors import InvalidArgument, OperationFailed, RequestTimeout, ShardDoesNotExist
from pynori.rpc.messages import ShardInfo
from pynori.runtime.reporting.node_names import BY_ID, BY_TAG
from pynori.server.keyvalue.hosting import Hosting, Surroundings
from pynori.server.keyvalue.reports import members_of
from pynori.server.keyvalue.table import ShardTable
from pynori.server.keyvalue.waiting import Outcome


def check_shard(around: Surroundings, shard: int) -> None:
    if not 0 <= shard < around.shard_count:
        raise ShardDoesNotExist(f"a shard must be a number from 0 to {around.shard_count - 1}, got {shard}")


async def transfer(around: Surroundings, hosting: Hosting, wanted: ShardInfo) -> None:
    """Move a shard to the replicas in `wanted`, and return when it is there.

    `wanted` names either all replicas, or only the one that is to lead.
    """
    table = around.table
    shard = wanted.id
    check_shard(around, shard)
    await around.state.driver.read_barrier()
    named = [_node(table, replica.node_id) for replica in wanted.replicas]
    leaders = [node for node, replica in zip(named, wanted.replicas, strict=True) if replica.leader]
    if not named or len(set(named)) < len(named) or len(leaders) > 1:
        raise InvalidArgument("a transfer must name different nodes, at least one, and one leader at most")
    await members_of(hosting.host, shard)  # starts it
    planned = table.planned(shard)
    if named == leaders and leaders[0] in planned:  # Only the lead is to move.
        named = planned
    if len(named) != len(planned):
        names = ", ".join(map(table.label, planned))
        raise InvalidArgument(f"a transfer must name {len(planned)} replicas, or one of {names} as the leader")
    leader = leaders[0] if leaders else planned[0]
    replicas = sorted(named, key=lambda node: node != leader)
    must_be_up = {*leaders, *(set(named) - set(planned))}  # the new leader and the new replicas
    if down := [table.label(node) for node in replicas if table.is_down(node) and node in must_be_up]:
        raise OperationFailed(f"node {', '.join(down)} is down")
    if set(replicas) != set(planned) and around.state.decisions.are_suspended:
        raise OperationFailed("no shard moves while the supervisor is suspended. Run: pynori cluster resume")
    await around.state.driver.propose("shards.place", {"shard": shard, "replicas": replicas})
    await _wait_for_arrival(table, hosting, shard, replicas, moves_lead=bool(leaders))


def _node(table: ShardTable, name: str) -> int:
    node_id = table.find(name)
    if node_id is None:
        labels = ", ".join(map(table.label, table.nodes))
        advice = f". Two nodes have that name, so write {BY_TAG} or {BY_ID} before it."
        is_ambiguous = name in map(table.name, table.nodes)
        raise InvalidArgument(f"a node must be one of {labels}, got {name[:60]!r}{advice if is_ambiguous else ''}")
    return node_id


async def _wait_for_arrival(
    table: ShardTable, hosting: Hosting, shard: int, replicas: list[int], moves_lead: bool
) -> None:
    """Wait until a shard has these replicas and, with `moves_lead`, the first of them leads."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + limits.SHARD_TRANSFER_WAIT_MS / 1_000
    while loop.time() < deadline:
        if hosting.is_outdated or table.planned(shard) != replicas:
            raise OperationFailed(f"the placement of shard {shard} was changed again before it had moved")
        entry = table.started[shard]
        if entry["goal"] is None and set(entry["replicas"]) == set(replicas):
            if not moves_lead or entry["leader"] == replicas[0]:
                return
            done: Outcome[None] = Outcome()
            hosting.host.transfer(shard, replicas[0], done)
            await done.next()
        await asyncio.sleep(limits.SHARD_REPORT_MS / 1_000)
    raise RequestTimeout(f"shard {shard} is still moving")
