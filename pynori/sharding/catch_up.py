"""Keeps an instance that returns from serving its shard before it has the writes that it has missed.

All nodes prefer the first Member that they can reach, so they go back to it in the moment in which they reach it again.
A later Member has served until then. The instance therefore holds requests back until the later Members have sent what
they have: when it opens, when a node connects to its own, when it moves forward in the order, and when it begins to
stand in for another. If that takes longer than one step, it defers to them, and they serve until it has caught up.
It defers only to a sibling that has itself said that it has other versions.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from pynori_core.documents import merge_vectors

from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import DatabaseClosed, NodesNotReachable, PynoriError, ShardMoved
from pynori.runtime.net.calls import NoResponse
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.sharding.shards import Instance, Network, together
from pynori.sharding.stand_in import StandIn

CALL: Final = "send missed writes"
STEP_S: Final = 3.0  # a sibling sends for this long before it responds
RESPONSE_S_MAX: Final = 5.0  # a call to a sibling that takes longer has failed
PATIENCE_S: Final = 10.0  # an instance goes on deferring for this long to a sibling that no longer responds
PAUSE_S: Final = 0.25  # it pauses for this long between two calls to such a sibling
NEXT_STEP_S_MAX: Final = 2 * RESPONSE_S_MAX + 1  # a step may ask directly, and then through other nodes
LASTING_S: Final = 30.0  # a deferral that lasts longer is reported as a problem
ETAG_MAX: Final = 2**62  # beyond all that an instance will ever write

Send = Callable[[Instance, str, Sequence[Any]], Awaitable[Any]]


class CatchUp:
    """Whether one instance has the writes of the Members after it. Belongs to its event loop, whose times it keeps."""

    def __init__(self, database: Database, shard: Shard, network: Network) -> None:
        self.stand_in = StandIn(NEXT_STEP_S_MAX)
        self._database = database
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        self._connection_count: int | None = None  # of its node, as of the last catch-up
        self._task: asyncio.Task[None] | None = None
        self._was_away = True  # it has been opened or has overtaken another Member since its last catch-up began
        self._defers_since: float | None = None
        self._ahead_at: dict[str, float] = {}  # by node: when a sibling last said that it has other versions

    def follow(self, shard: Shard) -> None:
        """Take the present order of the Members."""
        earlier_nodes = set(self._earlier_nodes)
        was_first = self._is_first
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        has_overtaken = not earlier_nodes.isdisjoint(self._later_nodes)
        self._was_away |= has_overtaken
        if has_overtaken or (self._is_first and not was_first):
            self._connection_count = None

    @property
    def _is_first(self) -> bool:
        return self._shard.members[0] == self._network.node_tag

    @property
    def _earlier_nodes(self) -> list[str]:
        return [node for node in self._shard.members if node not in (self._network.node_tag, *self._later_nodes)]

    @property
    def defers(self) -> bool:
        """Whether its siblings serve in its place. Otherwise it holds requests back while it catches up."""
        return self._defers_since is not None

    def _nodes_behind(self, shard: Shard) -> Sequence[str]:
        members, own_tag = shard.members, self._network.node_tag
        return members[members.index(own_tag) + 1 :] if own_tag in members else ()

    def problems(self) -> list[Problem]:
        if self._defers_since is None or self._loop.time() - self._defers_since < LASTING_S or not self._ahead_at:
            return []
        text = f"this instance serves no requests, because it lacks writes of node {', '.join(sorted(self._ahead_at))}"
        return [Problem("shard-behind", text, "Check that replication from that node works and is not paused.")]

    def close(self) -> None:
        self._later_nodes = ()
        if self._task is not None:
            self._task.cancel()

    def admit(self) -> None:
        """Raise ShardMoved if a new request has to wait, or DatabaseClosed if it has to go to the next instance."""
        if not self._is_first:
            self._admit_as_stand_in()
        self.look()
        if self._task is not None:
            error = DatabaseClosed if self.defers else ShardMoved
            raise error(f"{self._shard.title} is catching up on node {self._network.node_tag}")

    def _admit_as_stand_in(self) -> None:
        """Catch up once for each failure of an earlier Member, since a later one may have more of its writes."""
        if self.stand_in.note_request(list(filter(self._network.is_reachable, self._earlier_nodes))):
            self._connection_count = None
        if self.stand_in.gives_way:
            raise ShardMoved(f"{self._shard.title} goes back to an instance that has returned")

    def look(self) -> None:
        """Begin to catch up if that is due."""
        self._was_away &= bool(self._later_nodes)
        is_due = self._later_nodes and self._connection_count != self._network.connection_count
        if is_due and self._task is None and self._shard.is_current:
            self._task = asyncio.create_task(self._run(self._was_away), name=f"catching up of {self._shard.name}")
            self._was_away = False
            self._connection_count = self._network.connection_count

    def note_complete(self) -> None:
        """The instance is known to have all writes of the others."""
        self._was_away = False
        self._connection_count = self._network.connection_count

    async def _run(self, was_away: bool) -> None:
        """Catch up. The last step holds requests back, since the siblings take writes while this instance defers."""
        try:
            while await self._is_behind(was_away):
                log.info("sharding", "another instance serves until this one has caught up", db=self._shard.name)
                self._defers_since = self._loop.time()
                while await self._is_behind(was_away=True):
                    pass  # each step takes its time
                self._defers_since = None
                was_away = True
        finally:
            self._ahead_at.clear()
            self._defers_since = None
            self._task = None

    async def _is_behind(self, was_away: bool) -> bool:
        """Have the later Members send for one step, and return whether some of their writes are still missing."""
        return any(await together(self._is_behind_node(node, was_away) for node in self._later_nodes))

    async def _is_behind_node(self, node: str, was_away: bool) -> bool:
        """A sibling that has failed counts as having nothing, so this instance serves as after any failure."""
        try:
            is_behind = await self._ask_by_any_way(Instance.of(self._shard, node), was_away)
        except (TimeoutError, PynoriError) as error:
            if self._loop.time() - self._ahead_at.get(node, -math.inf) < PATIENCE_S:
                await asyncio.sleep(PAUSE_S)
                return True
            if node in self._ahead_at or self._network.is_reachable(node):
                text = f"node {node} has not said whether it has later writes ({str(error) or 'timeout'})"
                log.warn("sharding", text, db=self._shard.name)
            is_behind = False
        if is_behind:
            self._ahead_at[node] = self._loop.time()
        else:
            self._ahead_at.pop(node, None)
        return is_behind

    async def _ask_by_any_way(self, sibling: Instance, was_away: bool) -> bool:
        """An instance that has been serving asks only directly: behind a cut link, it has most of the writes."""
        try:
            return await self._ask(sibling, self._network.send)
        except (TimeoutError, NodesNotReachable, NoResponse):
            if not was_away:
                raise
        return await self._ask(sibling, self._network.send_through_others)

    async def _ask(self, sibling: Instance, send: Send) -> bool:
        """Make the call, and again for as long as the sibling is being opened or has an older topology."""
        database = self._database
        all_own_writes = f"{database.node_tag}:{ETAG_MAX}-{database.id}"  # also those that are still on their way
        vector = merge_vectors(database.change_vector, all_own_writes)
        arguments = (self._network.node_tag, self._shard.stamp, vector, self.defers)
        async with asyncio.timeout(RESPONSE_S_MAX):
            while True:
                with suppress(DatabaseClosed):
                    return bool(await send(sibling, CALL, arguments))
                await self._network.next_change()
