"""Hands a shard's requests from one instance to the next without a moment in which both take writes.

When the first Member of a shard moves away, nodes learn of that at different times, and its last writes may still be on
their way. So the other instances hold requests back until they have those. If it does not respond, they serve at once,
as after any failure.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori.cluster.model import database_topology
from pynori.cluster.model.lineage import entries_of
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import Unavailable
from pynori.orchestrator.resharding import NotReady, report_of
from pynori.orchestrator.shards import Shards

WAIT_S_MAX: Final = 5.0
LOOK_S: Final = 0.005


class Succession:
    """Whether one instance has to leave requests to another. Belongs to its event loop."""

    def __init__(self, database: Database, shards: Shards) -> None:
        self._database = database
        self._shards = shards
        self._moving = ""  # the node of the first Member, while that is about to move away
        self._waiting: asyncio.Task[None] | None = None  # for its last writes

    @property
    def is_due(self) -> bool:
        """Whether this instance may serve."""
        return self._waiting is None and not (self._moving and self._shards.network.is_reachable(self._moving))

    def follow(self, shard: Shard) -> None:
        previous, first = self._moving, shard.members[0]
        is_moving = first in database_topology.moves(shard.topology) and first != self._shards.network.node_tag
        self._moving = first if is_moving else ""
        if previous and database_topology.is_retired(shard.topology, previous) and self._waiting is None:
            self._waiting = asyncio.create_task(self._wait_for(shard, previous))

    async def _wait_for(self, shard: Shard, node: str) -> None:
        try:
            with suppress(TimeoutError, Unavailable):
                async with asyncio.timeout(WAIT_S_MAX):
                    while not await self._has_last_writes(shard, node):
                        await asyncio.sleep(LOOK_S)
        finally:
            self._waiting = None

    async def _has_last_writes(self, shard: Shard, node: str) -> bool:
        try:
            report = await report_of(self._shards, shard, node)
        except NotReady:  # it opens its files again when it is retired
            present = self._shards.map.group(shard.name)
            is_there = present is not None and node in database_topology.instances(present.topology)
            return not (is_there and self._shards.network.is_reachable(node))
        _, received = entries_of(self._database.change_vector).get(report.instance_id, ("", 0))
        _, written = entries_of(report.vector).get(report.instance_id, ("", 0))
        return report.has_left and received >= written

    def close(self) -> None:
        if self._waiting is not None:
            self._waiting.cancel()
