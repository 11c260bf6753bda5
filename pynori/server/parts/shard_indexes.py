"""What one shard asks the others before it gives up an index that queries of the whole database may still need."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.indexes.feeders import content_digest
from pynori.indexes.index import Index
from pynori.orchestrator.instance import ShardInstance
from pynori.orchestrator.shards import Instance, together
from pynori.runtime.scheduling.tasks import Tasks

HAS_BUILT: Final = "has built index"
UNUSED_MS: Final = "index unused"
ASK_S_MIN: Final = 0.02  # between two questions whether another shard has built an index; it doubles
ASK_S_MAX: Final = 0.25


class ShardIndexes:
    """The indexes of the other shards, as one instance sees them. In an unsharded database it agrees to everything."""

    def __init__(self, database: Database, on_built: Callable[[Index], None]) -> None:
        """on_built: is called when all shards have built an index for which `is_built_everywhere` was False."""
        self._database = database
        self._on_built = on_built
        self._tasks = Tasks()
        self.built_here: WeakSet[Index] = WeakSet()  # they have caught up at least once
        self._built_everywhere: WeakSet[Index] = WeakSet()

    @property
    def _instance(self) -> ShardInstance | None:
        neighbours = self._database.neighbours
        return neighbours if isinstance(neighbours, ShardInstance) else None

    def is_built_everywhere(self, index: Index) -> bool:
        """Return whether all shards are known to have built an index that has caught up here."""
        if self._instance is None or index in self._built_everywhere:
            return True
        if index not in self.built_here:
            self.built_here.add(index)
            self._tasks.start(f"waiting for the shards to build {index.name}", self._wait_for_others(index))
        return False

    async def _wait_for_others(self, index: Index) -> None:
        ready: set[int] = set()
        pause_s = ASK_S_MIN
        while not await self._have_others_built(index, ready):
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, ASK_S_MAX)
            if index.is_deleted or index.successor is not None:
                return
        self._built_everywhere.add(index)
        self._on_built(index)

    async def _have_others_built(self, index: Index, ready: set[int]) -> bool:
        """Ask the shards in turn, up to the first that is not ready. `ready` collects the numbers of the others."""
        if (instance := self._instance) is None:
            return True
        if not instance.shard.is_current:
            return False
        digest = content_digest(index.definition)
        try:
            for shard in instance.shards.map.shards:
                if shard.number not in ready:
                    if not await instance.shards.call(shard, HAS_BUILT, index.definition.name, digest):
                        return False
                    ready.add(shard.number)
        except PynoriError:
            return False
        return True

    async def is_unused_everywhere(self, index: Index, duration_ms: float) -> bool:
        """Return whether no Member of any shard has had a query for an index for so long. All of them must respond."""
        if (instance := self._instance) is None:
            return True
        if not instance.shard.is_current:
            return False
        send = instance.shards.network.send
        try:
            members = [Instance.of(shard, node) for shard in instance.shards.map.shards for node in shard.members]
            unused_ms = await together(send(member, UNUSED_MS, (index.name,)) for member in members)
        except PynoriError:
            return False
        return min(unused_ms, default=0) > duration_ms

    async def close(self) -> None:
        await self._tasks.cancel()
