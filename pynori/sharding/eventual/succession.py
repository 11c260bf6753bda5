"""Hands a shard's requests from one instance to the next in such a way that the two never take writes at once.

All nodes send a shard's requests to its first *Member*, the first of its up-to-date instances. When that Member moves
to another node, the old instance is *retired*. Nodes learn of this at different times, and the last writes of the old
instance may still be on their way. So the other instances hold requests back until they have those writes. They then
also copy its departures (`departures.py`).

If the old instance does not respond, the others serve at once, as after any failure. Only a shard with one copy goes on
waiting, because it must never have conflicts.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori.cluster.model.lineage import entries_of
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import PynoriError, Unavailable
from pynori.runtime.reporting import log
from pynori.runtime.time.backoff import Backoff
from pynori.sharding.departures import Departures
from pynori.sharding.resharding import NotReady, report_of
from pynori.sharding.shards import Instance, Shards

WAIT_S_MAX: Final = 5.0
LOOK_MS_MIN: Final = 5
LOOK_MS_MAX: Final = 250  # between two looks at a node that has not responded for long


class Succession:
    """Whether one instance has to leave requests to another. Belongs to its event loop."""

    def __init__(self, database: Database, shards: Shards, departures: Departures) -> None:
        self.awaited = ""  # the node that has moved away, until its last writes are here
        self._database = database
        self._shards = shards
        self._departures = departures
        self.moving_node = ""  # the node of the first Member, while that is about to move away
        self._moved_node = ""  # the node that was last waited for, while it is still in the group
        self._has_one_copy = False
        self._waiting: asyncio.Task[None] | None = None

    @property
    def is_due(self) -> bool:
        """Whether this instance may serve: no first Member is about to move away, and none has writes outstanding."""
        return not self.awaited and not (self.moving_node and self._is_waited_for(self.moving_node))

    def _is_waited_for(self, node: str) -> bool:
        """Return whether it is worth waiting for a node: it can be reached, or the shard has one copy."""
        return self._has_one_copy or self._shards.network.is_reachable(node)

    def follow(self, shard: Shard) -> None:
        """Adopt the shard's present topology, and start to wait for the former first Member if it has been retired."""
        previous = self.moving_node
        first = shard.members[0]
        own_tag = self._shards.network.node_tag
        self._has_one_copy = shard.has_one_copy
        self.moving_node = first if first in shard.topology.moves and first != own_tag else ""
        retired = [tag for tag in shard.topology.rehabs if shard.topology.is_retired(tag)]
        if self._moved_node not in retired:
            self._moved_node = ""
        if shard.has_one_copy and not self._moved_node:  # this instance may have been opened after the move
            ignored = {own_tag, *shard.topology.leaving}
            previous = next((tag for tag in retired if tag not in ignored), "")
        if previous in retired and not self.awaited:
            self.awaited = self._moved_node = previous
            self._waiting = asyncio.create_task(self._wait_for(shard, previous))

    async def _wait_for(self, shard: Shard, node: str) -> None:
        """Wait for the last writes of the retired instance on `node`, copy its departures, and end the wait."""
        backoff = Backoff(LOOK_MS_MIN, LOOK_MS_MAX, factor=1.2)
        try:
            with suppress(TimeoutError, Unavailable):
                async with asyncio.timeout(None if shard.has_one_copy else WAIT_S_MAX):
                    while not await self._has_last_writes(shard, node):
                        await asyncio.sleep(backoff.next_ms() / 1_000)
            if self._shards.network.is_reachable(node):
                await self._adopt_departures(shard, node)
        finally:
            self.awaited = ""

    async def _adopt_departures(self, shard: Shard, node: str) -> None:
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                await self._departures.adopt(Instance.of(shard, node), shard.buckets)
        except (TimeoutError, PynoriError) as error:
            text = (
                f"node {node} has not said which ids were used again in other collections ({str(error) or 'timeout'})"
            )
            log.warn("sharding", f"{text}. A task that is behind may miss their deletions.", db=shard.name)

    async def _has_last_writes(self, shard: Shard, node: str) -> bool:
        """Return whether the wait for the retired instance on `node` is over."""
        present = self._shards.map.group(shard.name)
        if present is None or not present.topology.is_retired(node):
            return True  # The retired instance was deleted, or has been put back into service.
        try:
            report = await report_of(self._shards, shard, node)
        except NotReady:  # An instance that is retired opens its files again, and cannot report meanwhile.
            return not self._is_waited_for(node)
        _, received_etag = entries_of(self._database.change_vector).get(report.instance_id, ("", 0))
        _, written_etag = entries_of(report.vector).get(report.instance_id, ("", 0))
        return report.has_left and received_etag >= written_etag

    def close(self) -> None:
        if self._waiting is not None:
            self._waiting.cancel()
