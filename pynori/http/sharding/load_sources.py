"""Two ways to read documents from several shards so that they show all of each batch, or none of it."""

from __future__ import annotations

from collections.abc import Sequence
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

    async def fetch(self, shard: Shard, ids: list[str]) -> Any:
        documents, instance_id, etag = await self._shards.call(shard, isolation.FETCH_CALL, ids)
        self._reads.setdefault(instance_id, _ShardRead(shard, etag)).ids += ids[: len(documents)]
        self._fetch_count += 1
        return documents

    async def confirm(self) -> bool:
        """Return whether all that was fetched was still current when this call began, or is of one snapshot."""
        if self._fetch_count <= 1:
            return True
        confirmations = (
            self._shards.call(read.shard, isolation.CONFIRM_FETCH_CALL, read.ids, id, read.etag)
            for id, read in self._reads.items()
        )
        return all(await together(confirmations))


class HeldDocuments:
    """Reads one snapshot of each shard, so it can be confirmed before it is read. It must be closed."""

    def __init__(self, shards: Shards, shard_map: ShardMap) -> None:
        self.map = shard_map
        self._shards = shards
        self._leases: list[Streamed] = []
        self._snapshots: dict[int, tuple[Instance, bytes]] = {}  # by the number of the shard
        self._versions: dict[int, tuple[str, int]] = {}  # the instance's id and etag, for those outside the cut
        self._cut_numbers: set[int] = set()

    async def take_cut(self, server: Server, numbers: set[int]) -> None:
        """Take the snapshots of some shards together. Any other is taken when it is first needed."""
        members = [shard for shard in self.map.shards if shard.number in numbers]
        cut = Cut(self._shards, members, partial(latest_index, server.databases, server.state))
        self._leases = await cut.open_streams(isolation.HOLD_CUT_CALL, lambda shard: ())
        self._cut_numbers = set(numbers)
        for shard, lease in zip(members, self._leases, strict=True):
            self._snapshots[shard.number] = (cut.instances[shard.number], lease.value)

    async def _hold(self, shard: Shard) -> None:
        if shard.number in self._snapshots:
            return
        send = self._shards.network.send
        instance, lease = await self._shards.reach(shard, lambda to: send(to, isolation.HOLD_CALL, ()), writes=False)
        self._leases.append(lease)
        snapshot_id, instance_id, etag = lease.value
        self._snapshots[shard.number] = (instance, snapshot_id)
        self._versions[shard.number] = (instance_id, etag)

    async def fetch(self, shard: Shard, ids: list[str]) -> Any:
        await self._hold(shard)
        instance, snapshot_id = self._snapshots[shard.number]
        return await self._shards.call_holder(shard, instance, isolation.FETCH_HELD_CALL, snapshot_id, ids)

    async def confirm(self, wanted: Sequence[tuple[Shard, list[str]]]) -> bool:
        """Return whether the snapshots have all of each batch or none of it, as far as some ids are concerned."""
        if self._cut_numbers:
            return all(shard.number in self._cut_numbers for shard, _ in wanted)
        await together(self._hold(shard) for shard, _ in wanted)
        confirmations = (
            self._shards.call(shard, isolation.CONFIRM_FETCH_CALL, ids, *self._versions[shard.number])
            for shard, ids in wanted
        )
        return all(await together(confirmations))

    async def aclose(self) -> None:
        await close_streams(self._leases)
