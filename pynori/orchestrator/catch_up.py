"""Keeps an instance that returns from serving its shard before it has the writes that it has missed.

All nodes prefer the first Member that they can reach, so they go back to it in the moment in which they reach it again.
A later Member has served until then. The instance therefore holds requests back until the later Members have sent what
they have: when it opens, when a node connects to its own, when it moves forward in the order, and when it begins to
stand in for another. If that takes longer than one step, it defers to them, and they serve until it has caught up.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import DatabaseClosed, NodesNotReachable, PynoriError, ShardMoved
from pynori.orchestrator.shards import Instance, Network, together
from pynori.runtime import log
from pynori.runtime.net.calls import NoResponse

CALL: Final = "send missed writes"
STEP_S: Final = 3.0  # for which a sibling sends before it responds
RESPONSE_S_MAX: Final = 5.0  # after which a sibling counts as failed
CUT_PAUSE_S: Final = 0.25  # between two calls to a sibling that only other nodes reach
IDLE_S: Final = 60.0  # after so long without a request, a later Member takes the next one as the sign of a new failure
STAND_IN_S: Final = 10.0  # for which a later Member counts as serving after a request
RETURN_S: Final = limits.PEER_RETRY_MS_MAX / 1_000 + 0.5  # within which all nodes notice that one is back
ETAG_MAX: Final = 2**62  # beyond all that an instance will ever write


class CatchUp:
    """One instance's side of catching up, as the one that returns and as its sibling. Belongs to its event loop."""

    def __init__(self, database: Database, shard: Shard, network: Network) -> None:
        self._database = database
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._shard = shard
        self._later_nodes = self._nodes_behind(shard)
        self._connection_count: int | None = None  # of its node, as of the last catch-up
        self._task: asyncio.Task[None] | None = None
        self._was_away = True  # it has been opened or has overtaken another Member since its last catch-up
        self._defers = False  # it has its siblings serve, instead of holding requests back
        self._deferring_until: dict[str, float] = {}  # by the node of an earlier Member; times of the event loop
        self._asked_at = -math.inf  # when it last got a request as a later Member
        self._stands_in_beside: list[str] | None = None  # the earlier Members that it could reach then
        self._refuses_until = -math.inf  # because an earlier Member has returned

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
        """Whether its siblings serve in its place."""
        return self._defers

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
        if not self._is_first:
            self._admit_as_stand_in()
        self.look()
        if self._task is not None:
            error = DatabaseClosed if self._defers else ShardMoved
            raise error(f"{self._shard.title} is catching up on node {self._network.node_tag}")

    def look(self) -> None:
        """Begin to catch up if that is due."""
        self._was_away &= bool(self._later_nodes)
        is_due = self._later_nodes and self._connection_count != self._network.connection_count
        if is_due and self._task is None and self._shard.is_current:
            self._connection_count = self._network.connection_count
            self._task = asyncio.create_task(self._run(), name=f"catching up of {self._shard.name}")

    def note_complete(self) -> None:
        """The instance is known to have all writes of the others."""
        self._was_away = False
        self._connection_count = self._network.connection_count

    async def _run(self) -> None:
        """Catch up. The last step holds requests back, since the siblings take writes while this instance defers."""
        try:
            while await self._is_behind():
                log.info("sharding", "another instance serves until this one has caught up", db=self._shard.name)
                self._defers = True
                while await self._is_behind():
                    pass  # each step takes its time
                self._defers = False
        finally:
            self._was_away = False
            self._defers = False
            self._task = None

    async def _is_behind(self) -> bool:
        """Have the later Members send for one step, and return whether some of their writes are still missing."""
        return any(await together(map(self._is_behind_node, self._later_nodes)))

    async def _is_behind_node(self, node: str) -> bool:
        """A sibling that has failed counts as having nothing, so this instance serves as after any failure."""
        try:
            async with asyncio.timeout(RESPONSE_S_MAX):
                return await self._ask(Instance.of(self._shard, node))
        except (TimeoutError, PynoriError) as error:
            is_silent = isinstance(error, TimeoutError | NodesNotReachable | NoResponse)
            if is_silent and self._was_away and await self._network.is_reached_by_others(node):
                await asyncio.sleep(CUT_PAUSE_S)
                return True  # only the link between the two is cut, and the sibling has been serving
            if self._network.is_reachable(node):
                text = f"node {node} has not said whether it has later writes ({str(error) or 'timeout'})"
                log.warn("sharding", text, db=self._shard.name)
            return False

    async def _ask(self, sibling: Instance) -> bool:
        """Make the call, and again for as long as the sibling is being opened or has an older topology."""
        database = self._database
        all_own_writes = f"{database.node_tag}:{ETAG_MAX}-{database.id}"  # also those that are still on their way
        vector = merge_vectors(database.change_vector, all_own_writes)
        arguments = (self._network.node_tag, self._shard.stamp, vector, self._defers)
        while True:
            with suppress(DatabaseClosed):
                return bool(await self._network.send(sibling, CALL, arguments))
            await self._network.next_change()

    # ---- its sibling

    def _admit_as_stand_in(self) -> None:
        """Catch up once for each failure of an earlier Member, since a later one may have more of its writes."""
        now = self._loop.time()
        reachable_nodes = list(filter(self._network.is_reachable, self._earlier_nodes))
        if reachable_nodes != self._stands_in_beside or now - self._asked_at > IDLE_S:
            self._connection_count = None
        self._stands_in_beside = reachable_nodes
        self._asked_at = now
        if now < self._refuses_until:
            raise ShardMoved(f"{self._shard.title} goes back to an instance that has returned")

    @property
    def deferring_nodes(self) -> list[str]:
        """The nodes of the earlier Members that defer to this instance."""
        return [node for node, until in self._deferring_until.items() if until > self._loop.time()]

    @contextmanager
    def step_of(self, node: str, defers: bool) -> Iterator[None]:
        """Cover a step of an earlier Member. Unless that defers, the nodes that still come here have to wait for it."""
        now = self._loop.time()
        gives_way = not defers and now - self._asked_at < STAND_IN_S
        self._deferring_until[node] = now + RESPONSE_S_MAX if defers else -math.inf
        self._refuses_until = now + RESPONSE_S_MAX if gives_way else -math.inf
        try:
            yield
        finally:
            if gives_way:
                self._refuses_until = self._loop.time() + RETURN_S
            if not defers:
                self._stands_in_beside = None
