"""Gives the renames and drops of a server's database (`pynori/parts/collections/`) what they need of the cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from pynori.cluster.model.sharding import Shard, is_shard
from pynori.cluster.state import ClusterState
from pynori.documents.catalog import FIELD as CATALOG
from pynori.indexes.indexes import Indexes
from pynori.parts.collections.dependants import Dependant
from pynori.parts.collections.site import Change, ShardCall, Site
from pynori.parts.part import Record
from pynori.server.parts.catalog import change_catalog
from pynori.server.parts.sharding.instance import DatabaseShard
from pynori.server.parts.strong.mode import Mode
from pynori.server.parts.unique_rules import require_one_order

CALL: Final = "collection contents"


class ClusterSite(Site):
    """One instance of a database, or of one of its shards."""

    def __init__(
        self,
        name: str,
        state: ClusterState,
        mode: Mode,
        shard: DatabaseShard,
        indexes: Indexes,
        dependants: Callable[[], Iterator[Dependant]],
    ) -> None:
        self.indexes = indexes
        self._name = name
        self._state = state
        self._mode = mode
        self._shard = shard
        self._dependants = dependants

    def record(self) -> Mapping[str, Any]:
        return self._state.records.shared(self._name)

    async def change_record(self, change: Change) -> None:
        def apply(record: Record) -> None:
            fields = dict(change(record))
            if (catalog := fields.pop(CATALOG, None)) is not None:
                change_catalog(lambda _: catalog, record)
            record.update(fields)

        await self._state.records.update(self._name, apply)

    async def publish_record(self) -> None:
        if (instance := self._mode.instance) is not None:
            etag = self.record()["Etag"]
            await instance.wait_for_record(etag)
            await instance.member.publish_record(etag)

    def runs_operations(self) -> bool:
        record = self.record()
        return not is_shard(record) or Shard.of(record).is_first

    def shard_calls(self) -> list[ShardCall]:
        if self._shard.instance is None:
            return []
        shards = self._shard.instance.shards
        return [partial(shards.call, shard, CALL) for shard in shards.map.shards]

    def dependants(self) -> Iterator[Dependant]:
        return self._dependants()

    def check_renames(self) -> None:
        """A move would conflict with a write on another node, and deleted extensions could return."""
        require_one_order(self.record(), "a rename")
