"""External replication into a sharded database: one link to each shard, which carries only that shard's buckets.

These are ordinary links, and reconnect by themselves. While one of them is not connected, the target may have been
resharded, so `OutgoingLink` asks it for its shards again, and passes them to `FanOut.follow`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.sharding.buckets import BUCKET_COUNT, Buckets


class TargetShard(msgspec.Struct, rename="pascal", frozen=True):
    """An entry of `Shards` in the topology of a sharded database."""

    name: str
    id: str  # of its group
    buckets: Buckets
    url: str


def covers_all_buckets(shards: Sequence[TargetShard]) -> bool:
    """Return whether some shards have each bucket exactly once."""
    reached = 0
    for start, end in sorted(range for shard in shards for range in shard.buckets):
        if start != reached or end <= start:
            return False
        reached = end
    return reached == BUCKET_COUNT


class FanOut[Link]:
    """The links of one task to the shards of its target. Belongs to one event loop."""

    def __init__(self, open_link: Callable[[TargetShard], Link], close_link: Callable[[Link], Awaitable[None]]) -> None:
        self._open_link = open_link
        self._close_link = close_link
        self._links: dict[TargetShard, Link] = {}

    @property
    def links(self) -> list[Link]:
        return list(self._links.values())

    async def follow(self, shards: Sequence[TargetShard]) -> None:
        """Open and close links, so that there is exactly one to each of these shards."""
        ended = [self._links.pop(shard) for shard in list(self._links) if shard not in shards]
        await shield(asyncio.gather(*map(self._close_link, ended)))
        for shard in shards:
            if shard not in self._links:
                self._links[shard] = self._open_link(shard)
