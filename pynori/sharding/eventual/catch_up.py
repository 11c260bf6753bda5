"""Keeps an instance that returns after a failure from serving its shard before it has the writes that it has missed.

The *Members* of a shard are its up-to-date instances, in a fixed order. They are each other's *siblings*. All nodes
send requests to the first Member that they can reach, so they go back to an instance as soon as they reach it again.
Until then, a later Member has served in its place (`stand_in.py`), and may have writes that it lacks.

The instance therefore *catches up*: it holds requests back until the later Members have sent what they have. It does so
when it opens, when a node connects to its own node, when it moves forward in the order, and when it begins to stand in
for another Member.

Catching up proceeds in *steps*. In each step, the instance makes one call to every later Member, which sends its writes
for up to STEP_S and then responds whether any are still missing. If one step is not enough, the instance *defers*: it
turns requests away, so that the later Members serve them until it has caught up. It defers only to a sibling that has
itself said that it has other versions, so a sibling that hangs cannot stop the shard.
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
from pynori.sharding.eventual.stand_in import StandIn
from pynori.sharding.shards import Instance, Network, together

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
    """Tracks whether one instance has the writes of the later Members, and fetches them if it may not.

    It belongs to the instance's event loop, and all of its times are those of that loop's clock.
    """

    def __init__(self, database: Database, shard: Shard, network: Network) -> None:
        self.stand_in = StandIn(NEXT_STEP_S_MAX)
        # The instance is the only Member, and no catch-up is left over, so `admit` passes until the next `follow`.
        self.is_sole = False
        self._database = database
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._shard = shard
        self._later_nodes = self._members_after_this(shard)
        self._is_first = shard.members[0] == network.node_tag
        # The node's connection count when the last catch-up began. A catch-up is due if the count differs, or this is
        # None.
        self._connection_count: int | None = None
        self._task: asyncio.Task[None] | None = None
        # True if the instance has been opened, or has overtaken another Member, since its last catch-up began.
        self._was_away = True
        self._defers_since: float | None = None
        self._ahead_at: dict[str, float] = {}  # by node: when a sibling last said that it has other versions

    def follow(self, shard: Shard) -> None:
        """Adopt the present order of the Members. If this instance has moved forward, a catch-up becomes due."""
        self.is_sole = False
        earlier_nodes = set(self._earlier_nodes)
        was_first = self._is_first
        self._shard = shard
        self._later_nodes = self._members_after_this(shard)
        self._is_first = shard.members[0] == self._network.node_tag
        has_overtaken = not earlier_nodes.isdisjoint(self._later_nodes)
        self._was_away |= has_overtaken
        if has_overtaken or (self._is_first and not was_first):
            self._connection_count = None

    @property
    def _earlier_nodes(self) -> list[str]:
        """The nodes of the Members that come before this instance."""
        return [node for node in self._shard.members if node not in (self._network.node_tag, *self._later_nodes)]

    @property
    def defers(self) -> bool:
        """Whether this instance leaves requests to its siblings during a catch-up, instead of holding them back."""
        return self._defers_since is not None

    def _members_after_this(self, shard: Shard) -> Sequence[str]:
        members = shard.members
        own_tag = self._network.node_tag
        return members[members.index(own_tag) + 1 :] if own_tag in members else ()

    def problems(self) -> list[Problem]:
        """Report a deferral that has lasted for LASTING_S."""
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
        """Check a request that has come to this instance although it is not the first Member.

        Each new failure of an earlier Member makes one catch-up due, since a later Member may have received more of the
        failed one's writes. Raises ShardMoved if an earlier Member has just returned.
        """
        if self.stand_in.note_request(list(filter(self._network.is_reachable, self._earlier_nodes))):
            self._connection_count = None
        if self.stand_in.gives_way:
            raise ShardMoved(f"{self._shard.title} goes back to an instance that has returned")

    def look(self) -> None:
        """Start a catch-up in the background, if one is due and none is running."""
        if not self._later_nodes:  # Nobody can have served in its place.
            self._was_away = False
            self.is_sole = self._is_first and self._task is None
        is_due = self._later_nodes and self._connection_count != self._network.connection_count
        if is_due and self._task is None and self._shard.is_current:
            self._task = asyncio.create_task(self._run(self._was_away), name=f"catching up of {self._shard.name}")
            self._was_away = False
            self._connection_count = self._network.connection_count

    def note_complete(self) -> None:
        """Record that the instance is known to have all writes of the others, so that no catch-up is due."""
        self._was_away = False
        self._connection_count = self._network.connection_count

    async def _run(self, was_away: bool) -> None:
        """Catch up, and defer to the siblings for as long as one step is not enough.

        The siblings take new writes while this instance defers. The last step is therefore always one in which it holds
        requests back.
        """
        try:
            while await self._is_behind(was_away):
                log.info("sharding", "another instance serves until this one has caught up", db=self._shard.name)
                self._defers_since = self._loop.time()
                while await self._is_behind(was_away=True):
                    pass  # This is not a busy loop, since each step waits for the siblings.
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
        """Run one step with one sibling, and return whether this instance still lacks writes of it.

        A sibling that does not respond counts as having no such writes, so this instance serves as after any failure.
        The exception is a sibling that has said within the last PATIENCE_S that it has some.
        """
        try:
            is_behind = await self._ask_directly_or_relayed(Instance.of(self._shard, node), was_away)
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

    async def _ask_directly_or_relayed(self, sibling: Instance, was_away: bool) -> bool:
        """Call a sibling directly. If that fails and this instance was away, call it through other nodes.

        An instance that has been serving does not try other nodes, because it has most of the writes even if its link
        to the sibling is cut.
        """
        try:
            return await self._ask(sibling, self._network.send)
        except (TimeoutError, NodesNotReachable, NoResponse):
            if not was_away:
                raise
        return await self._ask(sibling, self._network.send_through_others)

    async def _ask(self, sibling: Instance, send: Send) -> bool:
        """Ask a sibling to send the missed writes, and return whether some are still missing.

        The call is repeated for as long as the sibling is being opened or has an older topology.
        """
        database = self._database
        # Claim all writes of this instance, including those that are still on their way.
        all_own_writes = f"{database.node_tag}:{ETAG_MAX}-{database.id}"
        vector = merge_vectors(database.change_vector, all_own_writes)
        arguments = (self._network.node_tag, self._shard.stamp, vector, self.defers)
        async with asyncio.timeout(RESPONSE_S_MAX):
            while True:
                with suppress(DatabaseClosed):
                    return bool(await send(sibling, CALL, arguments))
                await self._network.next_change()
