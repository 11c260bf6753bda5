"""Takes a consistent snapshot of a sharded database, for exports, backups and large loads.

A *cut* is one snapshot of each shard. Together, the snapshots have either all of a batch over several shards, or none
of it. It is taken in three steps:

1. The shards stop taking parts of such batches, and finish those that they have. Once all have done so at the same
   time, no batch is half applied.
2. The shards stop applying cluster-wide transactions. They do so one after the other, so that two cuts cannot wait for
   each other.
3. All shards apply those transactions up to the same raft index. Each then takes its snapshot, and resumes its work.

Writes to a single shard never wait.

The coordinator drives the steps through the input stream of its call to each shard (`Cut._orders`). A shard reports
that it is ready for a step by pulling the next item, and the coordinator yields that item when the shard may go on.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardMoved
from pynori.runtime.net.calls import Streamed, close_items
from pynori.sharding.shards import Instance, Shards

HOLD_S_MAX: Final = 10.0  # A shard gives the cut up after it has held batches back for this long.


class Pause(NamedTuple):
    """The time for which one shard takes no new parts of batches."""

    finish_parts: Callable[[], Awaitable[None]]  # returns when it has none left
    confirm: Callable[[], None]  # raises ShardMoved unless the pause has lasted until now, and the shard still serves


class Cut:
    """The coordinator's side of one cut. Belongs to one event loop."""

    def __init__(self, shards: Shards, members: Sequence[Shard], choose_index: Callable[[], Awaitable[int]]) -> None:
        """Prepare a cut of the shards in `members`.

        `choose_index` is called when all of them have stopped applying cluster-wide transactions. It returns a raft
        index that none of them has passed.
        """
        self.instances: dict[int, Instance] = {}  # that have taken the snapshots, by the numbers of their shards
        self._shards = shards
        self._members = members
        self._choose_index = choose_index
        self._ready: set[int] = set()  # the positions of the members that wait for the cut
        self._all_ready = asyncio.Event()
        # For each member: set once it has stopped applying cluster-wide transactions.
        self._has_stopped = [asyncio.Event() for _ in members]
        self._index_chosen = asyncio.Event()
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
        """Make the call on the member at `position`. It may fail over only until that member has joined the cut."""
        shard = self._members[position]

        def send(instance: Instance) -> Awaitable[Streamed]:
            if position in self._ready:  # the others count on the instance that has failed
                raise ShardMoved(f"{shard.title} has failed while the shards agreed on their snapshots")
            return self._shards.network.send(instance, name, arguments, self._orders(position))

        instance, streamed = await self._shards.reach(shard, send, writes=False)
        self.instances[shard.number] = instance
        return streamed

    async def _orders(self, position: int) -> AsyncIterator[int]:
        """Yield the three items of one shard's input stream, each when the shard may take the next step.

        The first tells it to finish its batches, and the second to stop applying cluster-wide transactions. Their
        value, 0, means nothing. The third is the raft index up to which it has to apply those transactions.
        """
        self._ready.add(position)
        if len(self._ready) == len(self._members):
            self._all_ready.set()
        await self._all_ready.wait()
        yield 0  # Step 1: the shard finishes its batches.
        if position:
            await self._has_stopped[position - 1].wait()
        yield 0  # Step 2: it stops applying cluster-wide transactions.
        self._has_stopped[position].set()
        if position == len(self._members) - 1:
            self._index = await self._choose_index()
            self._index_chosen.set()
        await self._index_chosen.wait()
        yield self._index  # Step 3: it applies them up to this index, and takes its snapshot.


async def close_streams(streams: Sequence[Streamed]) -> None:
    await asyncio.gather(*(close_items(stream.items) for stream in streams), return_exceptions=True)
