"""Calls the shards of one database: chooses an instance, fails over to the next, and waits while a shard moves.

The *Members* of a shard are its up-to-date instances, in a fixed order. Every node prefers the first one that
responds, because members that write at the same time undo each other's work.

The *map* says which shard owns which buckets, and on which nodes it is. `ShardMoved` means that a call was not carried
out and may succeed with a newer map, and `Shards.retrying` repeats work that raises it. It is also the error of a read
whose snapshot in a shard is gone. Only the whole read can be repeated then, so nothing within it may use `retrying`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from pynori import limits
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.errors import (
    DatabaseClosed,
    DatabaseDisabled,
    DatabaseDoesNotExist,
    DatabaseNotRelevant,
    NoLeader,
    Overloaded,
    ShardMoved,
    ShardUnavailable,
    Unavailable,
    UnknownOutcome,
)
from pynori.runtime.net.calls import Items, NoResponse

Result = TypeVar("Result")

CANCEL_S_MAX: Final = 1.0  # for which a failure waits for the calls that it has cancelled

# Errors of an instance that the next one would raise too.
_NO_FAILOVER = (ShardMoved, Overloaded, NoLeader, DatabaseDisabled)
# Errors of an instance that is coming or going. One of the two nodes has yet to hear of a change of the cluster.
_IN_TRANSITION = (DatabaseDoesNotExist, DatabaseNotRelevant, DatabaseClosed)


class Instance(NamedTuple):
    """One node's copy of a shard."""

    node: str
    name: str
    group_id: str

    @classmethod
    def of(cls, shard: Shard, node: str) -> Instance:
        return cls(node, shard.name, shard.group_id)


class Network(Protocol):
    """What `Shards` needs of its node. A server uses `server/sharding/network.py`, and a simulation has its own."""

    @property
    def node_tag(self) -> str: ...

    def map_of(self, database: str) -> ShardMap:
        """Return the present map of a database. Raises ShardMoved if it is not sharded, or DatabaseDoesNotExist."""

    def is_reachable(self, node: str) -> bool: ...

    def is_responsive(self, node: str) -> bool:
        """Return whether a node is reachable, and does not seem to be frozen."""

    def send(
        self, instance: Instance, name: str, arguments: Sequence[Any], input: Items | None = None
    ) -> Awaitable[Any]:
        """Send a call. NoResponse means that it may have been carried out; any other Unavailable, that it was not."""

    async def next_change(self) -> None:
        """Return when the cluster's state has changed, or after a short time."""

    async def catch_up(self) -> None:
        """Return when this node has all that the cluster has decided before the call."""

    async def read_last_condition(self, home: Instance) -> int:
        """Return the raft index at which the cluster has last decided a batch of a shard, or 0. Needs its majority."""

    async def decide_condition(self, home: Instance, id: str, after: int, condition: bytes) -> dict[str, Any] | None:
        """Return the result of the command `sharding.decide`. After Unavailable, ask again."""


class Shards:
    """The shards of one database, as one node calls them. Belongs to one event loop."""

    __slots__ = ("database", "held_maps", "network")

    def __init__(self, network: Network, database: str) -> None:
        self.network = network
        self.database = database
        self.held_maps: dict[str, ShardMap] = {}  # for each moment that a read has leased here, the map at that time

    @property
    def map(self) -> ShardMap:
        """The present map. Work that needs several shards reads it once."""
        return self.network.map_of(self.database)

    def map_at(self, moment_id: str) -> ShardMap:
        """Return the map whose shards hold a moment. A resharding keeps those until their last reader has ended."""
        return self.held_maps.get(moment_id) or self.map

    def nodes_of(self, shard: Shard) -> list[str]:
        """Return the nodes of a shard's Members, in the order in which they are tried."""
        return sorted(shard.members, key=lambda node: not self.network.is_responsive(node))

    def preferred_node(self, shard: Shard) -> str:
        """Return the first of `nodes_of`."""
        members = shard.members
        return members[0] if len(members) == 1 else next(filter(self.network.is_responsive, members), members[0])

    async def call(self, shard: Shard, name: str, *arguments: Any, writes: bool = False) -> Any:
        """Call a shard, and return the result. See `reach`."""
        _, result = await self.reach(shard, lambda instance: self.network.send(instance, name, arguments), writes)
        return result

    async def call_each(self, shards: Iterable[Shard], name: str, *arguments: Any) -> list[Any]:
        """Make the same reading call to some shards at once, and return their results in order."""
        return await together(self.call(shard, name, *arguments) for shard in shards)

    async def call_holder(self, shard: Shard, holder: Instance, name: str, *arguments: Any) -> Any:
        """Continue a read on the instance that has its snapshot. Raises ShardMoved if that instance is gone."""
        try:
            return await self.network.send(holder, name, arguments)
        except Unavailable as error:
            if not may_fail_over(error, holder, writes=False):
                raise
            raise ShardMoved(
                f"{shard.title} has become unavailable during the read (node {holder.node}: {error.message})"
            ) from error

    async def call_owner(self, id: str, moment_id: str, name: str, *arguments: Any) -> Any:
        """Make a reading call to the shard of a document. It waits for a move, unless it reads a held moment."""

        def call() -> Awaitable[Any]:
            return self.call(self.map_at(moment_id).shard_of(id), name, *arguments)

        return await (call() if moment_id else self.retrying(call))

    async def reach(
        self, shard: Shard, send: Callable[[Instance], Awaitable[Result]], writes: bool
    ) -> tuple[Instance, Result]:
        """Send something to the first instance of a shard that takes it, and return that instance and its result.

        A call that `writes` is never sent again once it may have arrived, and raises UnknownOutcome then.
        Raises ShardMoved if a newer map may help, and ShardUnavailable if no instance serves the shard.
        """
        failures: dict[str, Unavailable] = {}
        for node in self.nodes_of(shard):
            instance = Instance.of(shard, node)
            try:
                return instance, await send(instance)
            except Unavailable as error:
                if not may_fail_over(error, instance, writes):
                    raise
                failures[node] = error
        reasons = "; ".join(f"node {node}: {error.message}" for node, error in failures.items())
        is_in_transition = any(isinstance(error, _IN_TRANSITION) for error in failures.values())
        is_in_transition |= self.map.group(shard.name) != shard
        raise (ShardMoved if is_in_transition else ShardUnavailable)(f"{shard.title} is unavailable ({reasons})")

    async def retrying(self, work: Callable[[], Awaitable[Result]]) -> Result:
        """Do some work, and again with the newer map for as long as it raises ShardMoved. Raises ShardUnavailable."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.SHARD_MOVE_WAIT_MS_MAX / 1_000
        while True:
            try:
                return await work()
            except ShardMoved as error:
                if loop.time() > deadline:
                    raise ShardUnavailable(error.message) from error
            await self.network.next_change()


def may_fail_over(error: BaseException, instance: Instance, writes: bool) -> bool:
    """Return whether a call may go to another instance after this error. Raises UnknownOutcome for a lost write."""
    if writes and isinstance(error, NoResponse):
        raise UnknownOutcome(
            f"node {instance.node} did not respond for '{instance.name}' ({error}). The write may or may not be stored."
        ) from error
    return isinstance(error, Unavailable) and not isinstance(error, _NO_FAILOVER)


async def together[Result](calls: Iterable[Awaitable[Result]]) -> list[Result]:
    """Wait for some calls at once. The first failure cancels the others, and is raised when they have ended."""
    pending = list(calls)
    if len(pending) <= 1:
        return [await call for call in pending]
    futures = [asyncio.ensure_future(call) for call in pending]
    results = asyncio.gather(*futures)
    # Retrieve the exception, or asyncio would log a failure that comes after a cancellation.
    results.add_done_callback(asyncio.Future.exception)
    try:
        # `await results` would raise a failure in the place of the caller's cancellation if both came at once.
        await asyncio.wait([results])
        return results.result()
    except BaseException:
        for future in futures:
            future.cancel()
        # Wait for the cancelled calls to end. The caller may close a stream that one of them is reading, and closing
        # fails while it is being read.
        await asyncio.wait(futures, timeout=CANCEL_S_MAX)
        raise
