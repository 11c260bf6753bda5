"""A server's part in a cut (`orchestrator/cuts.py`): as one of the shards, and as the node that asks for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, ShardMoved, ShardUnavailable
from pynori.orchestrator.cuts import HOLD_S_MAX
from pynori.orchestrator.instance import ShardInstance
from pynori.runtime.net.calls import Items
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

POLL_S: Final = 0.002  # between two looks at the batches that have yet to end


@asynccontextmanager
async def at_cut(opened: OpenDatabase, state: ClusterState, orders: Items) -> AsyncIterator[int]:
    """Wait for the cut, and yield its raft index. The block takes this shard's snapshot, and does not wait.

    Raises ShardMoved if the shard is being replaced, and OperationFailed if the shards do not come to rest.
    """
    instance = opened.shard.instance
    if instance is None:
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    await anext(orders)
    for problem in instance.intents.problems():
        raise ShardUnavailable(f"{instance.shard.title} has an unfinished batch: {problem.text}")
    instance.cut_count += 1
    try:
        async with asyncio.timeout(HOLD_S_MAX):
            await _until_without_parts(instance)
            async with opened.transactions.standing_still() as apply_until:
                index = await anext(orders)
                await state.wait_for_index(index)
                await apply_until(index)
                instance.admit()  # otherwise its successors may have written what this snapshot lacks
                yield index
    except TimeoutError:
        raise OperationFailed(
            f"{instance.shard.title} has waited {HOLD_S_MAX:.0f} seconds for the end of batches over several shards, "
            "so there is no consistent snapshot. Try again."
        ) from None
    finally:
        instance.cut_count -= 1


async def _until_without_parts(instance: ShardInstance) -> None:
    while instance.intents or instance.coordinator.own_part_count:
        await asyncio.sleep(POLL_S)


async def latest_index(databases: Databases, state: ClusterState) -> int:
    """Return a raft index that no node was beyond when the call began, unless this one lacks a majority."""
    await databases.catch_up("")
    return state.raft_index
