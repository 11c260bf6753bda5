"""Keeps an instance that returns from serving its shard before it has the writes that it has missed.

All nodes prefer the first Member that they can reach, so they go back to it in the moment in which they reach it again.
A later Member has served until then. The instance therefore holds requests back until the later Members have sent what
they have: when it opens, when a node connects to its own, and when it moves forward in the order. If that takes long,
they go on serving meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import DatabaseClosed, PynoriError, ShardMoved
from pynori.orchestrator.shards import Instance, Network
from pynori.runtime import log

CALL: Final = "send missed writes"
STEP_S: Final = 3.0  # for which a sibling sends before it responds; requests are held back for one such step
RESPONSE_S_MAX: Final = 5.0


class Sent(IntEnum):
    """How much of its writes a sibling has sent in one step."""

    NOTHING = 0
    SOME = 1
    ALL = 2


class CatchUp:
    """Whether one instance may lack writes that others have acknowledged in its place. Belongs to its event loop."""

    def __init__(self, shard: Shard, network: Network) -> None:
        self._network = network
        self._connection_count: int | None = None  # of its node, when it last began to catch up
        self._task: asyncio.Task[None] | None = None
        self._leaves_requests = False  # to the next instance, instead of holding them back
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)

    def follow(self, shard: Shard) -> None:
        earlier_nodes = set(self._shard.members).difference(self._nodes_behind(self._shard))
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        if not earlier_nodes.isdisjoint(self._later_nodes):  # the order has changed
            self._connection_count = None

    def _nodes_behind(self, shard: Shard) -> Sequence[str]:
        members, own_tag = shard.members, self._network.node_tag
        return members[members.index(own_tag) + 1 :] if own_tag in members else ()

    def note_complete(self) -> None:
        """The instance is known to have all writes of its shard now."""
        self._connection_count = self._network.connection_count

    def look(self) -> None:
        """Begin to catch up if that is due."""
        is_due = self._later_nodes and self._connection_count != self._network.connection_count
        if is_due and self._task is None and self._shard.is_current:
            self._task = asyncio.create_task(self._run(), name=f"catching up of {self._shard.name}")

    def admit(self) -> None:
        """Raise an Unavailable unless the instance may serve."""
        self.look()
        if self._task is not None:
            error = DatabaseClosed if self._leaves_requests else ShardMoved
            raise error(f"{self._shard.title} is catching up on node {self._network.node_tag}")

    async def _run(self) -> None:
        self.note_complete()
        try:
            for node in self._later_nodes:
                await self._catch_up_with(node)
        finally:
            self._task = None

    async def _catch_up_with(self, node: str) -> None:
        while (sent := await self._ask(node)) is Sent.SOME:
            self._leaves_requests = True
            while await self._ask(node) is Sent.SOME:
                pass
            self._leaves_requests = False  # what the sibling has taken meanwhile is still missing
        if sent is Sent.NOTHING:
            text = f"this instance serves although it does not get the last writes of node {node}"
            log.warn("sharding", text, db=self._shard.name)

    async def _ask(self, node: str) -> Sent | None:
        """Return None if the sibling is unavailable. This instance then serves as after any failure."""
        sibling = Instance.of(self._shard, node)
        try:
            async with asyncio.timeout(RESPONSE_S_MAX):
                return Sent(await self._network.send(sibling, CALL, (self._network.node_tag, STEP_S)))
        except (TimeoutError, PynoriError):
            return None

    def close(self) -> None:
        self._later_nodes = ()
        if self._task is not None:
            self._task.cancel()
