"""Tells a client which shard holds a document of a sharded database, and which node serves that shard.

A document's id hashes to a *bucket*, and the topology lists the ranges of buckets of each shard. Every node can serve
every request, so going straight to the shard's node only saves work. If the table is outdated, the shard refuses the
request, and the router then sends it to the whole database.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec

from pynori.client.node import Node
from pynori.documents.wire import SHARD_CONTEXT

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

    def shard_of(self, id: str) -> Shard | None:
        position = bisect_right(self._starts, self._bucket_of(str(id)))
        return self._owners[position - 1] if position else None
