"""Brings shards to rest before their database is deleted and its files are kept.

**Invariant:** the folders that the cluster offers to a later database have all of a batch or none. The logs go with the
deletion, so nobody could end a batch afterwards. All shards are therefore fenced first, the deletion is conditional on
that fence, and it names only the instances that have stored all commits.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from pynori.cluster.commands.sharding import refuse_retired
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, PynoriError
from pynori.sharding.resharding import NotReady, report_of
from pynori.sharding.shards import Instance, Network, Shards, together

CALL: Final = "store commits"
HOLD_S_MAX: Final = 30.0  # after which the cluster's leader lifts the fence of a node that has failed
_REST_S_MAX: Final = 20.0
_MEMBER_S_MAX: Final = 5.0
_LOOK_S: Final = 0.05


async def raise_last_fence(state: ClusterState, network: Network, shard_map: ShardMap, now: str) -> dict[str, Any]:
    """Return the fields `fence` and `complete` of the deletion. Raises OperationFailed, after lifting the fence."""
    name = shard_map.name
    refusal = f"the files of database '{name}' cannot be kept, because they might hold only a part of a batch"
    refuse_retired(shard_map)
    if shard_map.is_disabled:
        raise OperationFailed(f"{refusal}. Enable it first, so that its shards can finish their batches.")
    if shard_map.resharding is not None:
        await state.sharded.propose("cancel", database=name, id=shard_map.resharding_id, at=now, why="Cancelled")
    fence, _ = await state.sharded.propose("fence", database=name, id=None, is_fenced=True)
    shards = Shards(network, name)
    try:
        complete = await together(_wait_for_rest(shards, shard, fence) for shard in shards.map.shards)
    except NotReady as error:
        await lift_last_fence(state, name)
        raise OperationFailed(f"{refusal}: {error}. Start its nodes, or recover it.") from None
    return {"fence": fence, "complete": dict(complete)}


async def lift_last_fence(state: ClusterState, name: str) -> None:
    with suppress(PynoriError):  # The cluster's leader does it later.
        await state.sharded.propose("fence", database=name, id=None, is_fenced=False)


async def _wait_for_rest(shards: Shards, shard: Shard, fence: int) -> tuple[str, list[str]]:
    """Return the name of a shard that has ended all batches, and the nodes that have stored that. Raises NotReady."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_REST_S_MAX):
            while not await _is_at_rest(shards, shards.map.numbered(shard.number), fence):
                await asyncio.sleep(_LOOK_S)
        nodes = shard.topology.complete_copies
        outcomes = await together(_store_commits(shards.network, Instance.of(shard, node)) for node in nodes)
        if complete := [node for node, has_stored in zip(nodes, outcomes, strict=True) if has_stored]:
            return shard.name, complete
    raise NotReady(f"shard {shard.number} has not finished its batches")


async def _is_at_rest(shards: Shards, shard: Shard, fence: int) -> bool:
    with suppress(NotReady, TimeoutError):
        async with asyncio.timeout(_MEMBER_S_MAX):
            return (await report_of(shards, shard, shard.members[0])).fence == fence
    return False


async def _store_commits(network: Network, instance: Instance) -> bool:
    with suppress(PynoriError, TimeoutError):
        async with asyncio.timeout(_MEMBER_S_MAX):
            await network.send(instance, CALL, ())
            return True
    return False
