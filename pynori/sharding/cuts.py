"""A *cut* is one snapshot of each shard, which together have all of a batch over several shards or none of it.

The shards stop taking parts of such batches, and finish those that they have. Once all have done so at the same time,
no batch is half applied. They also stop applying cluster-wide transactions, and then all go up to the same raft index.
Each shard takes its snapshot and goes on. Writes to a single shard never wait.

A shard reports each step by pulling the next item of its call's input stream, which comes when it may go on.
The shards stop their transactions one after the other, so that two cuts cannot wait for each other.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardMoved
from pynori.runtime.net.calls import Streamed, close_items
from pynori.sharding.shards import Instance, Shards

HOLD_S_MAX: Final = 10.0  # for which a shard holds batches back, before it gives the cut up


class Cut:
    """The coordinator's side of one cut. Belongs to one event loop."""

    def __init__(self, shards: Shards, members: Sequence[Shard], choose_index: Callable[[], Awaitable[int]]) -> None:
        """choose_index: is called while all shards stand still, and returns a raft index that none is beyond."""
        self._shards = shards
        self._members = members
        self._choose_index = choose_index
        self._ready: set[int] = set()  # the positions of the members that wait for the cut
        self._are_ready = asyncio.Event()
        self._is_still = [asyncio.Event() for _ in members]
        self._is_chosen = asyncio.Event()
        self._index = 0

    async def open_streams(self, name: str, arguments_of: Callable[[Shard], Sequence[Any]]) -> list[Streamed]:
        """Make a call that takes part in the cut on each shard. The caller ends the streams with `close_streams`."""
        calls = [
            asyncio.ensure_future(self._call(position, name, arguments_of(shard)))
            for position, shard in enumerate(self._members)
        ]
        try:
            return await asyncio.gather(*calls)
        except BaseException:
            for call in calls:
                call.cancel()
            outcomes = await asyncio.gather(*calls, return_exceptions=True)
            await close_streams([outcome for outcome in outcomes if isinstance(outcome, Streamed)])
            raise

    async def _call(self, position: int, name: str, arguments: Sequence[Any]) -> Streamed:
        shard = self._members[position]

        def send(instance: Instance) -> Awaitable[Streamed]:
            if position in self._ready:  # the others count on the instance that has failed
                raise ShardMoved(f"{shard.title} has failed while the shards agreed on their snapshots")
            return self._shards.network.send(instance, name, arguments, self._orders(position))

        _, streamed = await self._shards.reach(shard, send, writes=False)
        return streamed

    async def _orders(self, position: int) -> AsyncIterator[int]:
        """Yield 0 when a shard is to end its batches, 0 when it is to stop its transactions, and the raft index."""
        self._ready.add(position)
        if len(self._ready) == len(self._members):
            self._are_ready.set()
        await self._are_ready.wait()
        yield 0
        if position:
            await self._is_still[position - 1].wait()
        yield 0
        self._is_still[position].set()
        if position == len(self._members) - 1:
            self._index = await self._choose_index()
            self._is_chosen.set()
        await self._is_chosen.wait()
        yield self._index


async def close_streams(streams: Sequence[Streamed]) -> None:
    await asyncio.gather(*(close_items(stream.items) for stream in streams), return_exceptions=True)
