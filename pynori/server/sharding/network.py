"""Carries calls to the instances of shards, on this node or on others.

A call to this node is passed directly to `calls.py`. For each other node, one channel is dialled on first use and
shared by all calls. A call to a node that cannot be reached directly can be relayed through other nodes. The `Network`
protocol in `pynori/sharding/` documents the public methods.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import topology
from pynori.cluster.model.sharding import LAST_CONDITION, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import (
    DatabaseDoesNotExist,
    InvalidArgument,
    NodesNotReachable,
    PynoriError,
    ShardMoved,
    Unavailable,
)
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items, Peer, decode
from pynori.runtime.net.channel import Channel, ChannelClosed, connect
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.scheduling.shielding import shield
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.sharding.silences import Silences
from pynori.sharding.shards import Instance

OPERATION: Final = "sharding"  # "shards" is the channel of the key-value service
VERSION: Final = 1
RETRY_S: Final = 0.02  # the longest pause of a request that waits for a shard to move
AWAY_DIAL_S: Final = 1.0  # How long to dial a node that the cluster's own channel cannot reach either.
DISMISS_S_MAX: Final = 0.5  # for which a node that stops waits for the others to close their channels
PING_CALL: Final = "ping"

# Runs a call on this node, from the name and id of a group, the call's name, its arguments and its input stream.
Serve = Callable[[str, str, str, Sequence[Any], Items | None], Awaitable[Any]]


class ShardNetwork:
    """The `Network` of a server. Belongs to one event loop."""

    def __init__(
        self,
        state: ClusterState,
        serve: Serve,
        serve_peer: Callable[[str, list[Any], Items | None], Any],
        find_member: Callable[[str], StrongInstance | None],
    ) -> None:
        """`find_member` returns this node's member of a strong group."""
        self.silences = Silences(lambda node: self.send(Instance(node, "", ""), PING_CALL, ()))
        self._find_member = find_member
        self._state = state
        self._serve = serve
        self._serve_peer = serve_peer
        self._peers: dict[str, Peer] = {}  # that this node has dialled, by tag
        self.peers: Mapping[str, Peer] = self._peers  # the same, for native forwarding
        self._dialling: dict[str, asyncio.Task[Peer]] = {}
        self._tests: dict[str, asyncio.Task[None]] = {}  # by tag, the latest of `test_channel_soon`
        self._worked_at: dict[str, int] = {}  # by tag, the `connection_count` at which its channel last worked
        self._accepted: dict[Peer, None] = {}  # ordered, so that a simulation can be repeated
        self._changed = asyncio.Event()
        self._is_closed = False
        state.listen(self._state_changed)

    @property
    def node_tag(self) -> str:
        return self._state.node_tag

    @property
    def connection_count(self) -> int:
        return self._state.driver.transport.accepted_count

    def map_of(self, database: str) -> ShardMap:
        if (shard_map := self._state.sharded.maps.get(to_lower(database))) is None:
            if not self._state.records.has(database):
                raise DatabaseDoesNotExist(database)
            raise ShardMoved(f"database '{database}' is not sharded any more")
        return shard_map

    def is_reachable(self, node: str) -> bool:
        if node == self._state.node_tag:
            return True
        node_entry = topology.nodes(self._state.topology).get(node)
        return node_entry is not None and self._state.is_connected(node_entry["id"])

    def is_responsive(self, node: str) -> bool:
        return node not in self.silences.nodes and self.is_reachable(node)

    def send(
        self, instance: Instance, name: str, arguments: Sequence[Any], input: Items | None = None
    ) -> Awaitable[Any]:
        call = self.send_unwatched(instance, name, arguments, input)
        if instance.node == self._state.node_tag or not self._can_fail_over(instance.name):
            return call
        return self.silences.watch(asyncio.ensure_future(call), instance.node, self._find_member(instance.name))

    def _can_fail_over(self, name: str) -> bool:
        """Return whether a name is that of a shard whose calls need not wait for a frozen node."""
        records = self._state.records
        key = to_lower(name)
        return key in self._state.sharded.maps and records.has(key) and len(records.instances(key)) > 1

    def send_unwatched(
        self, instance: Instance, name: str, arguments: Sequence[Any], input: Items | None = None
    ) -> Awaitable[Any]:
        if instance.node == self._state.node_tag:
            return self._serve(instance.name, instance.group_id, name, arguments, input)
        records = self._state.records
        stamp = records.topology(instance.name).stamp if records.has(instance.name) else None
        addressed = (instance.name, instance.group_id, stamp, arguments)
        if (peer := self._peers.get(instance.node)) is not None:
            return peer.call(name, addressed, input)
        return self._dial_and_call(instance.node, name, addressed, input)

    async def next_change(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(RETRY_S):
                await self._changed.wait()

    async def catch_up(self) -> None:
        await self._state.driver.read_barrier()

    async def read_last_condition(self, home: Instance) -> int:
        await self._state.driver.read_barrier()
        last = self._state.tables["cluster"].get(LAST_CONDITION + home.group_id)
        return 0 if last is None else int(last["index"])

    async def decide_condition(self, home: Instance, id: str, after: int, condition: bytes) -> dict[str, Any] | None:
        fields = {"name": home.name, "group": home.group_id, "id": id, "after": after}
        try:
            _, decision = await self._state.sharded.propose("decide", **fields, **decode(condition))
        except PynoriError as error:
            raise Unavailable(f"the cluster has not decided a batch with compare-exchange values: {error}") from error
        return cast("dict[str, Any] | None", decision)

    def _state_changed(self, changed: Changed) -> None:
        """Wake the callers of `next_change` if a record has changed."""
        if self._state.sharded.maps and any(table == "records" for table, _ in changed):
            self._changed.set()
            self._changed = asyncio.Event()

    # ---- connections

    def has_channel(self, node: str) -> bool:
        """Return whether a channel has worked since a node last connected. One from before a power cut looks open."""
        return node in self._peers and self._worked_at.get(node) == self.connection_count

    async def test_channel(self, node: str) -> None:
        """Open a channel, or make a call on the open one. Raises PynoriError, after which a broken one is gone."""
        connection_count = self.connection_count
        await self.send(Instance(node, "", ""), PING_CALL, ())
        self._worked_at[node] = connection_count

    def test_channel_soon(self, node: str) -> None:
        async def test() -> None:
            with suppress(PynoriError):
                await self.test_channel(node)

        if self.is_reachable(node) and (node not in self._tests or self._tests[node].done()):
            self._tests[node] = asyncio.create_task(test())

    def connect_to(self, nodes: Iterable[str]) -> None:
        """Open channels in advance. A node that is stopping accepts no new ones, and would be taken to be down."""
        for node in nodes:
            if node not in self._peers and node != self.node_tag and self.is_reachable(node):
                self._begin_dial(node)

    def _begin_dial(self, node: str) -> None:
        """Start to dial a node, unless that is already under way."""
        if node not in self._dialling:
            self._dialling[node] = dialling = asyncio.create_task(self._dial(node))
            dialling.add_done_callback(partial(self._end_dial, node))

    async def _dial_and_call(self, node: str, name: str, arguments: Sequence[Any], input: Items | None) -> Any:
        self._begin_dial(node)
        try:
            async with asyncio.timeout(None if self.is_reachable(node) else AWAY_DIAL_S):
                peer = await shield(self._dialling[node])
        except TimeoutError:
            raise NodesNotReachable("it does not respond") from None
        return await peer.call(name, arguments, input)

    async def _dial(self, node: str) -> Peer:
        url = self._state.node_urls("").get(node)
        if not url or self._is_closed:
            raise NodesNotReachable("the server is stopping" if self._is_closed else "its address is not known")
        peer = Peer(self._serve_peer, partial(self._forget_peer, node))
        hello = {"version": VERSION, "cluster": self._state.topology_id, "node": node}
        try:
            peer.channel = await connect(url, OPERATION, hello, peer.receive, peer.lose, only_nodes(self._state.tls))
        except ChannelClosed as error:
            raise NodesNotReachable(error.message) from None
        if not peer.channel.is_open:
            raise NodesNotReachable("it has closed the connection")
        self._peers[node] = peer
        self._worked_at[node] = self.connection_count
        return peer

    def _end_dial(self, node: str, dialling: asyncio.Task[Peer]) -> None:
        del self._dialling[node]
        if not dialling.cancelled():
            dialling.exception()  # Mark the error as retrieved. Callers that are still waiting get it too.

    def _forget_peer(self, node: str, peer: Peer) -> None:
        if self._peers.get(node) is peer:
            del self._peers[node]

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Return the channel on which another node calls this one. Raises InvalidArgument."""
        if hello.get("version") != VERSION:
            raise InvalidArgument(f"calls to shards must have version {VERSION}, got {hello.get('version')}")
        if (hello.get("cluster"), hello.get("node")) != (self._state.topology_id, self._state.node_tag):
            raise InvalidArgument("the caller means another node")
        if self._is_closed:
            raise NodesNotReachable("the server is stopping")
        peer = Peer(self._serve_peer, lambda lost: self._accepted.pop(lost, None))
        peer.channel = Channel(peer.receive, peer.lose, partial(self._accepted.setdefault, peer))
        return peer.channel

    async def dismiss_callers(self) -> None:
        """End the channels of other nodes so that these know which of their calls were not carried out."""
        for peer in self._accepted:
            peer.dismiss()
        with suppress(TimeoutError):
            async with asyncio.timeout(DISMISS_S_MAX):
                while self._accepted:
                    await asyncio.sleep(RETRY_S)

    async def close(self) -> None:
        self._is_closed = True
        self.silences.close()
        for test in self._tests.values():
            test.cancel()
        if self._dialling:
            await asyncio.wait(self._dialling.values())
        await asyncio.gather(*(peer.close() for peer in [*self._peers.values(), *self._accepted]))
