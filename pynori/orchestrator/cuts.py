"""A *cut* is one snapshot of each shard, which together have all of a batch over several shards or none of it.

The shards stop taking parts of such batches, and finish those that they have. Once all have done so at the same time,
no batch is half applied. They also stop applying cluster-wide transactions, and then all go up to the same raft index.
Each shard takes its snapshot and goes on. Writes to a single shard never wait.

A shard reports each step by pulling the next item of its call's input stream, which comes when all have got that far.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardMoved
from pynori.orchestrator.shards import Instance, Shards
from pynori.runtime.net.calls import Streamed, close_items

HOLD_S_MAX: Final = 10.0  # for which a shard holds batches back, before it gives the cut up


class Cut:
    """The coordinator's side of one cut. Belongs to one event loop."""

    def __init__(self, shards: Shards, members: Sequence[Shard], choose_index: Callable[[], Awaitable[int]]) -> None:
        """choose_index: is called while all shards stand still, and returns a raft index that none is beyond."""
        self._shards = shards
        self._members = members
        self._choose_index = choose_index
        self._ready = _Gate(len(members))
        self._still = _Gate(len(members))
        self._index = 0

    async def open_streams(self, name: str, arguments_of: Callable[[Shard], Sequence[Any]]) -> list[Streamed]:
        """Make a call that takes part in the cut on each shard. The caller ends the streams with `close_streams`."""
        calls = [asyncio.ensure_future(self._call(shard, name, arguments_of(shard))) for shard in self._members]
        try:
            return await asyncio.gather(*calls)
        except BaseException:
            for call in calls:
                call.cancel()
            outcomes = await asyncio.gather(*calls, return_exceptions=True)
            await close_streams([outcome for outcome in outcomes if isinstance(outcome, Streamed)])
            raise

    async def _call(self, shard: Shard, name: str, arguments: Sequence[Any]) -> Streamed:
        def send(instance: Instance) -> Awaitable[Streamed]:
            if shard.number in self._ready.arrived:  # the others count on the instance that has failed
                raise ShardMoved(f"{shard.title} has failed while the shards agreed on their snapshots")
            return self._shards.network.send(instance, name, arguments, self._orders(shard.number))

        _, streamed = await self._shards.reach(shard, send, writes=False)
        return streamed

    async def _orders(self, number: int) -> AsyncIterator[int]:
        """Yield 0 when a shard is to stand still, and then the raft index of the cut."""
        if self._ready.arrive(number):
            self._ready.opened.set()
        await self._ready.opened.wait()
        yield 0
        if self._still.arrive(number):
            self._index = await self._choose_index()
            self._still.opened.set()
        await self._still.opened.wait()
        yield self._index


class _Gate:
    def __init__(self, count: int) -> None:
        self.arrived: set[int] = set()
        self.opened = asyncio.Event()
        self._count = count

    def arrive(self, number: int) -> bool:
        """Note that a shard waits, and return whether it is the last one."""
        self.arrived.add(number)
        return len(self.arrived) == self._count


async def close_streams(streams: Sequence[Streamed]) -> None:
    await asyncio.gather(*(close_items(stream.items) for stream in streams), return_exceptions=True)
