"""Tells a client which shard holds a document of a sharded database, and which node serves that shard.

A document's id hashes to a *bucket*, and the topology lists the ranges of buckets of each shard. Every node can serve
every request, so going straight to the shard's node only saves work. If the table is outdated, the shard refuses the
request, and the router then sends it to the whole database.
"""

from __future__ import annotations

import itertools
import re
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from pynori.client.node import Node
from pynori.documents.wire import SHARD_CONTEXT
from pynori.runtime.sharding.buckets import BUCKET_COUNT
from pynori.runtime.system.rand import SystemRand

_BUCKET_STEP = 648_055  # BUCKET_COUNT over the golden ratio, so that any few steps spread evenly
_CANDIDATES_PER_ID_MAX = 16  # To generate more costs the client more than the servers save.
_SPARE_CANDIDATES = 128  # of a round, so that two rounds mostly suffice
_ROUNDS_MAX = 8  # Ids that are too long all have one bucket.
_FIRST_CONTEXT_ID = re.compile(rb'"%b":\{"DocumentIds":\[("(?:[^"\\]|\\.)*")' % SHARD_CONTEXT.encode())


def first_context_id(query_body: bytes) -> str:
    """Return the first id of the shard context in a query that this client has encoded, or "" if it has none."""
    match = _FIRST_CONTEXT_ID.search(query_body)
    return "" if match is None else msgspec.json.decode(match[1], type=str)


class ListedShard(msgspec.Struct, rename="pascal"):
    """A shard as `/topology` lists it."""

    number: int
    name: str
    buckets: list[tuple[int, int]]
    url: str


@dataclass(slots=True)
class Shard:
    number: int
    name: str  # The shard's own database name, such as `shop$0`. A request to it is the least work for its node.
    node: Node | None
    ticket: str | None = None  # as `Node.ticket`, of the instance that serves the shard


class ShardTable:
    """The shards of one topology. Any thread may use it."""

    def __init__(self, listed: Sequence[ListedShard], nodes: Mapping[str, Node]) -> None:
        """`nodes` maps the URLs in the topology to their nodes."""
        from pynori_core.documents import id_bucket  # a client of an unsharded database starts without the engine

        self._bucket_of = id_bucket
        shards = [Shard(shard.number, shard.name, nodes.get(shard.url)) for shard in listed]
        ranges = sorted((start, position) for position, shard in enumerate(listed) for start, _ in shard.buckets)
        self._starts = [start for start, _ in ranges]
        self._owners = [shards[position] for _, position in ranges]
        self._ranges = [range(start, end) for shard in listed for start, end in shard.buckets]
        self._bulk_buckets = itertools.count(int.from_bytes(SystemRand().random_bytes(4)), _BUCKET_STEP)

    def take_ids_of_one(self, generate: Callable[[int], list[str]], count: int) -> list[str]:
        """Generate ids, and return the first `count` in one shard, whose transaction needs no two-phase commit.

        The ranges of buckets take turns in proportion to their sizes. In the turn of a small one, no id is skipped.
        """
        bucket = next(self._bulk_buckets) % BUCKET_COUNT
        buckets = next((buckets for buckets in self._ranges if bucket in buckets), range(0))
        if len(buckets) * _CANDIDATES_PER_ID_MAX < BUCKET_COUNT:
            return generate(count)
        ids: list[str] = []
        for _ in range(_ROUNDS_MAX):
            candidates = generate((count - len(ids)) * BUCKET_COUNT // len(buckets) + _SPARE_CANDIDATES)
            ids += [id for id in candidates if self._bucket_of(id) in buckets]
            if len(ids) >= count:
                return ids[:count]
        return generate(count)

    def shard_of(self, id: str) -> Shard | None:
        position = bisect_right(self._starts, self._bucket_of(str(id)))
        return self._owners[position - 1] if position else None
