"""Keeps an instance that returns from serving its shard before it has the writes that it has missed.

All nodes prefer the first Member that they can reach, so they go back to it in the moment in which they reach it again.
A later Member has served until then. The instance therefore holds requests back until the later Members have sent what
they have: when it opens, when a node connects to its own, and when it moves forward in the order. If that takes longer
than one step, it defers to them, and they go on serving until it has caught up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import DatabaseClosed, PynoriError, ShardMoved
from pynori.orchestrator.shards import Instance, Network, together
from pynori.runtime import log

CALL: Final = "send missed writes"
STEP_S: Final = 3.0  # for which a sibling sends before it responds
RESPONSE_S_MAX: Final = 5.0  # after which a sibling counts as failed; requests are held back for at most so long


class CatchUp:
    """One instance's side of catching up, as the one that returns and as its sibling. Belongs to its event loop."""

    def __init__(self, shard: Shard, network: Network) -> None:
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        self._connection_count: int | None = None  # of its node, as of the last catch-up
        self._task: asyncio.Task[None] | None = None
        self._defers = False  # it has its siblings serve, instead of holding requests back
        self._has_served = False  # since it last sent all of its writes to an earlier Member
        self._stands_in_until = 0.0  # by the time of the event loop

    def follow(self, shard: Shard) -> None:
        """Take the present order of the Members."""
        earlier_nodes = set(self._shard.members).difference(self._later_nodes)
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        if not earlier_nodes.isdisjoint(self._later_nodes):
            self._connection_count = None

    def _nodes_behind(self, shard: Shard) -> Sequence[str]:
        members, own_tag = shard.members, self._network.node_tag
        return members[members.index(own_tag) + 1 :] if own_tag in members else ()

    def close(self) -> None:
        self._later_nodes = ()
        if self._task is not None:
            self._task.cancel()

    # ---- the instance that returns

    def admit(self) -> None:
        """Raise ShardMoved if a new request has to wait, or DatabaseClosed if it has to go to the next instance."""
        self.look()
        if self._task is not None:
            error = DatabaseClosed if self._defers else ShardMoved
            raise error(f"{self._shard.title} is catching up on node {self._network.node_tag}")
        self._has_served = True

    def look(self) -> None:
        """Begin to catch up if that is due."""
        is_due = self._later_nodes and self._connection_count != self._network.connection_count
        if is_due and self._task is None and self._shard.is_current:
            self.dismiss()
            self._task = asyncio.create_task(self._run(), name=f"catching up of {self._shard.name}")

    def dismiss(self) -> None:
        """Take what has happened so far as no reason for a further catch-up."""
        self._connection_count = self._network.connection_count

    async def _run(self) -> None:
        """End after a step in which requests were held back, since the siblings take writes during the others."""
        try:
            while (is_behind := await self._step()) or self._defers:
                if is_behind and not self._defers:
                    log.info("sharding", "another instance serves until this one has caught up", db=self._shard.name)
                self._defers = is_behind
        finally:
            self._defers = False
            self._task = None

    async def _step(self) -> bool:
        """Return whether this instance still lacks writes that a sibling has taken."""
        return any(await together(map(self._ask, self._later_nodes)))

    async def _ask(self, node: str) -> bool:
        """If the sibling is unavailable, this instance serves as after any failure. One that opens is waited for."""
        arguments = (self._network.node_tag, self._defers)
        with suppress(TimeoutError, PynoriError):
            async with asyncio.timeout(RESPONSE_S_MAX):
                while True:
                    with suppress(DatabaseClosed):
                        return bool(await self._network.send(Instance.of(self._shard, node), CALL, arguments))
                    await self._network.next_change()
        return False

    # ---- its sibling

    @property
    def stands_in(self) -> bool:
        """Whether an earlier Member defers to this instance."""
        return self._loop.time() < self._stands_in_until

    async def serve(self, is_deferred_to: bool, send: Callable[[float], Awaitable[bool]]) -> bool:
        """Send for one step, and return whether the caller still lacks writes that this instance has taken.

        send: gets the seconds to wait, and returns whether the caller has everything.
        """
        self._stands_in_until = self._loop.time() + RESPONSE_S_MAX if is_deferred_to else 0.0
        is_sent = await send(STEP_S)
        if is_sent and not is_deferred_to:
            self._has_served = False
        return self._has_served and not is_sent
