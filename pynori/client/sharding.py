"""Which node prefers each document of a sharded database.

Every node serves every request, so this only saves work. If the table is outdated, the shard refuses the request, which
then goes to the whole database.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec

from pynori.client.node import Node


class ListedShard(msgspec.Struct, rename="pascal"):
    """A shard as `/topology` lists it."""

    number: int
    name: str
    buckets: list[tuple[int, int]]
    url: str


@dataclass(slots=True)
class Shard:
    number: int
    name: str  # of its group, under which its node serves it with the least work
    node: Node | None
    ticket: str | None = None  # as `Node.ticket`, of the instance that serves the shard


class ShardTable:
    """The shards of one topology. Any thread may use it."""

    def __init__(self, listed: Sequence[ListedShard], nodes: Mapping[str, Node]) -> None:
        """nodes: by their URLs in the topology."""
        from pynori_core.documents import id_bucket  # a client of an unsharded database starts without the engine

        self._bucket_of = id_bucket
        shards = [Shard(shard.number, shard.name, nodes.get(shard.url)) for shard in listed]
        ranges = sorted((start, position) for position, shard in enumerate(listed) for start, _ in shard.buckets)
        self._starts = [start for start, _ in ranges]
        self._owners = [shards[position] for _, position in ranges]

    def shard_of(self, id: str) -> Shard | None:
        position = bisect_right(self._starts, self._bucket_of(str(id)))
        return self._owners[position - 1] if position else None
