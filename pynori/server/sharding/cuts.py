"""A shard's side of a *cut*: a snapshot of each shard, taken so that no batch is applied in only some of them.

Exports and backups read a cut. The node that wants it (`pynori/sharding/cuts.py`) steers each shard through a stream of
three `orders`:

- After the first, the shard refuses new parts of multi-shard batches, and finishes those that it has.
- After the second, it stops applying cluster-wide transactions.
- The third is a raft index. The shard applies the transactions up to that index, and takes its snapshot.

A shard gives up the cut after HOLD_S_MAX. The node that wants the cut gets the raft index from `latest_index`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, ShardMoved, ShardUnavailable
from pynori.runtime.net.calls import Items
from pynori.runtime.scheduling.shielding import shield
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.cuts import HOLD_S_MAX
from pynori.sharding.instance import ShardInstance

Result = TypeVar("Result")


async def take_at_cut[Result](
    opened: OpenDatabase, state: ClusterState, orders: Items, take: Callable[[int], Result]
) -> Result:
    """Wait for the cut, and return the result of `take`, which gets its raft index and takes this shard's snapshot.

    Raises ShardMoved if the shard is being replaced, and OperationFailed if the shards do not come to rest.
    """
    instance = opened.shard.instance
    if instance is None:
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    await anext(orders)
    if problems := instance.problems():
        raise ShardUnavailable(f"{instance.shard.title} has an unfinished batch: {problems[0].text}")
    hold = _Hold(opened, instance, state, orders)
    holding = asyncio.ensure_future(hold.run(take))
    try:
        return await shield(holding)  # a transaction that is cancelled midway would be applied again
    except asyncio.CancelledError:
        hold.abandoned.set_result(None)
        await asyncio.gather(holding, return_exceptions=True)
        raise


class _Hold:
    """The time for which one shard holds batches and transactions back for a cut."""

    def __init__(self, opened: OpenDatabase, instance: ShardInstance, state: ClusterState, orders: Items) -> None:
        self._opened = opened
        self._instance = instance
        self._state = state
        self._orders = orders
        self._loop = asyncio.get_running_loop()
        self._deadline = self._loop.time() + HOLD_S_MAX
        self.abandoned: asyncio.Future[None] = self._loop.create_future()

    async def run(self, take: Callable[[int], Result]) -> Result:
        async with self._instance.pause_batches() as pause:
            await self._wait_for(pause.finish_parts())
            await self._wait_for(anext(self._orders))
            async with self._opened.transactions.standing_still() as apply_until:
                index = await self._wait_for(anext(self._orders))
                await self._wait_for(self._state.wait_for_index(index))
                await apply_until(index)
                if (read_barrier := self._opened.database.read_barrier) is not None:
                    await self._wait_for(read_barrier())
                pause.confirm()  # otherwise its successors may have written what this snapshot lacks
                snapshot = take(index)
                pause.confirm()  # Its writer may have followed other members meanwhile.
                return snapshot

    async def _wait_for(self, step: Awaitable[Result]) -> Result:
        """Return the result of a step, unless the time is up or nobody needs the cut any more."""
        running = asyncio.ensure_future(step)
        awaited: list[asyncio.Future[Any]] = [running, self.abandoned]
        await asyncio.wait(awaited, timeout=self._deadline - self._loop.time(), return_when=asyncio.FIRST_COMPLETED)
        if running.cancel():  # This succeeds only if the step has not finished.
            raise OperationFailed(
                f"{self._instance.shard.title} has waited in vain for the end of batches over several shards, so "
                "there is no consistent snapshot. Try again."
            )
        return running.result()


async def latest_index(databases: Databases, state: ClusterState) -> int:
    """Return a raft index that is at least as high as any node's was when this call began.

    Without a majority that cannot be ensured, and the result is merely this node's own index.
    """
    await databases.catch_up("")
    return state.raft_index
