"""Two ways to read documents from several shards so that they show all of each batch, or none of it."""

from __future__ import annotations

from collections.abc import Awaitable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.runtime.net.calls import Streamed
from pynori.server.server import Server
from pynori.server.sharding import isolation
from pynori.server.sharding.cuts import latest_index
from pynori.sharding.cuts import Cut, close_streams
from pynori.sharding.shards import Instance, Shards, together


@dataclass(slots=True)
class _ShardRead:
    shard: Shard
    etag: int  # at the first fetch
    ids: list[str] = field(default_factory=list)


class LatestDocuments:
    """Reads the present documents, and finds out afterwards whether they were all current at one time."""

    def __init__(self, shards: Shards, shard_map: ShardMap) -> None:
        self.map = shard_map
        self._shards = shards
        self._reads: dict[str, _ShardRead] = {}  # by the id of the instance
        self._fetch_count = 0
        self._raft_index = 0

    async def fetch(self, shard: Shard, ids: list[str]) -> Any:
        documents, instance_id, etag, raft_index = await self._shards.call(shard, isolation.FETCH_CALL, ids)
        self._reads.setdefault(instance_id, _ShardRead(shard, etag)).ids += ids[: len(documents)]
        self._fetch_count += 1
        self._raft_index = max(self._raft_index, raft_index)
        return documents

    async def confirm(self) -> bool:
        """Return whether all that was fetched was still current when this call began, or is of one snapshot."""
        if self._fetch_count <= 1:
            return True
        confirmations = (
            self._shards.call(read.shard, isolation.CONFIRM_FETCH_CALL, read.ids, id, read.etag, self._raft_index)
            for id, read in self._reads.items()
        )
        return all(await together(confirmations))


class DocumentsAtCut:
    """Reads the snapshots of a cut, which no write can outdate. It must be closed."""

    def __init__(self, shards: Shards, shard_map: ShardMap) -> None:
        self.map = shard_map
        self._shards = shards
        self._held: dict[int, tuple[Instance, Streamed]] = {}  # by the number of the shard

    async def open(self, server: Server, members: list[Shard]) -> None:
        """Take the snapshots of some shards, which are given in the order of the map."""
        cut = Cut(self._shards, members, partial(latest_index, server.databases, server.state))
        streams = await cut.open_streams(isolation.HOLD_CUT_CALL, lambda shard: ())
        for shard, stream in zip(members, streams, strict=True):
            self._held[shard.number] = (cut.instances[shard.number], stream)

    def fetch(self, shard: Shard, ids: list[str]) -> Awaitable[Any]:
        instance, stream = self._held[shard.number]
        return self._shards.network.send(instance, isolation.FETCH_AT_CUT_CALL, (stream.value, ids))

    async def aclose(self) -> None:
        await close_streams([stream for _, stream in self._held.values()])
