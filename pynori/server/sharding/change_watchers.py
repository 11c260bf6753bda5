"""Serves a client of the changes API from all shards of a database, on the node to which it has connected.

The node keeps a session with each shard (`change_sessions.py`), passes the client's watch commands to all of them, and
forwards their messages. Each session reports a *position*, which says how far the client has heard of the documents in
its buckets. When a shard fails over or is replaced, the next session resumes from that position. If that is impossible,
the client's connection is closed with the reason.

Operations are followed by node and not by shard. Changes of the topology are noticed by this node itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

import msgspec

from pynori import limits
from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import DatabaseClosed, DatabaseDisabled, LimitExceeded, PynoriError, Unavailable
from pynori.runtime.net.calls import Items, close_items
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.parts.changes.feed import CACHE_CHANGE, FIRST_WATCH_SECONDS_MAX, Topic, topology_message
from pynori.server.sharding.change_sessions import WATCH, WATCH_OPERATIONS, Position, Report
from pynori.server.sharding.commands import Commands
from pynori.sharding.shards import Instance, Shards

LOOK_S: Final = 0.5  # between two looks at the map, while the client watches operations or the topology
_OPERATIONS: Final = ("operation", "operations")
_TOPOLOGY: Final = ("topology-change", "")
# Each shard reports these changes of an index's definition, and the client hears of them from the first.
_DEFINITION_MESSAGE_ENDINGS: Final = tuple(
    b'"Type":"%b"}}' % kind
    for kind in (b"IndexAdded", b"IndexRemoved", b"PriorityChanged", b"LockModeChanged", b"SideBySideReplace")
)


class Client(Protocol):
    """The connection of one client."""

    url: str

    def send(self, message: bytes) -> None: ...
    def end(self, reason: str) -> None: ...
    def may_follow_owner(self, owner: str) -> bool: ...


class _Link:
    """The session with one shard."""

    def __init__(self, shard: Shard) -> None:
        self.shard = shard
        self.commands = Commands()
        self.sent_count = 0  # The number of commands sent. `done_count` is how many the session has carried out.
        self.done_count = 0
        self.is_open = True
        self.reports: Items | None = None


class JoinedChanges:
    """The topics of one client, and its sessions. Belongs to one event loop."""

    def __init__(self, shards: Shards, state: ClusterState, client: Client, positions: Sequence[Position]) -> None:
        """`positions` are those of all shards at the time when the client connected."""
        self._shards = shards
        self._state = state
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._connected_at = self._loop.time()
        self._positions = list(positions)  # no two have the same bucket
        self._topics: set[Topic] = set()
        # By the id of the group. It is empty until the client watches something that the shards report.
        self._links: dict[str, _Link] = {}
        self._operations: dict[str, Items] = {}  # the stream of each node's operations
        self._topology_etag = state.shapes.sharded_topology_etag(shards.map)
        self._database_id = shards.map.id
        self._changed = asyncio.Event()
        self._command_lock = asyncio.Lock()  # Held while a command is carried out, or sessions are opened.
        self._tasks = Tasks()
        self._tasks.start(f"watcher of {shards.database}", self._poll())

    async def close(self) -> None:
        await self._tasks.cancel()
        # A task that was cancelled before its first step has not closed its stream.
        streams = [*(link.reports for link in self._links.values()), *self._operations.values()]
        for stream in filter(None, streams):
            await close_items(stream)

    async def change(self, topic: Topic, is_watched: bool) -> None:
        """Watch a topic or stop that, and return when all shards do. Raises LimitExceeded."""
        if (topic in self._topics) == is_watched:
            return
        if is_watched and len(self._topics) >= limits.CHANGES_TOPICS_MAX:
            raise LimitExceeded(f"the connection watches more than CHANGES_TOPICS_MAX ({limits.CHANGES_TOPICS_MAX})")
        async with self._command_lock:
            if not self._links and self._loop.time() - self._connected_at > FIRST_WATCH_SECONDS_MAX:
                self._positions = []
            self._topics ^= {topic}  # adds or removes it
            subject, _ = topic
            if subject in _OPERATIONS:
                await self._follow_operations()
            elif topic != _TOPOLOGY:
                await self._tell_shards((is_watched, *topic))

    async def _tell_shards(self, command: tuple[bool, str, str]) -> None:
        """Send a command to all open sessions, wait until they have carried it out, and open any missing ones."""
        links = list(self._links.values())
        for link in links:
            link.sent_count += 1
            link.commands.add(command)
        while any(link.is_open and link.done_count < link.sent_count for link in links):
            self._changed.clear()
            await self._changed.wait()
        await self._follow_shards()

    # ---- documents and indexes

    def _map(self) -> ShardMap:
        """Return the present shard map. Raises if the database that the client has connected to is gone or disabled."""
        shard_map = self._state.sharded.get(self._shards.database)
        if shard_map is None or shard_map.id != self._database_id:
            raise DatabaseClosed("the database is deleted, or is not sharded any more")
        if shard_map.is_disabled:
            raise DatabaseDisabled(f"The database '{shard_map.name}' is disabled")
        return shard_map

    async def _follow_shards(self) -> None:
        """Open the sessions that are missing, or end the client's connection."""
        try:
            await self._shards.retrying(self._open_missing)
        except PynoriError as error:
            self._client.end(error.message)

    async def _open_missing(self) -> None:
        """Open a session with each shard whose buckets have none.

        A new shard thus gets its session only after the sessions of the shards that it replaces have ended.
        """
        for shard in self._map().all_shards():
            open_links = (link for link in self._links.values() if link.is_open)
            if shard.buckets and not any(
                sharding.intersection(link.shard.buckets, shard.buckets) for link in open_links
            ):
                await self._open(shard)
        # Drop the closed sessions, unless none is open: no links at all would mean that nothing was ever watched.
        self._links = {id: link for id, link in self._links.items() if link.is_open} or self._links

    async def _open(self, shard: Shard) -> None:
        """Open a session with a shard, starting from the positions that overlap its buckets."""
        link = _Link(shard)
        topics = [topic for topic in self._topics if topic[0] not in _OPERATIONS and topic != _TOPOLOGY]
        positions = [earlier for earlier in self._positions if sharding.intersection(earlier.buckets, shard.buckets)]
        send = self._shards.network.send
        _, (position, reports) = await self._shards.reach(
            shard, lambda instance: send(instance, WATCH, (topics, positions), link.commands), writes=False
        )
        self._record_position(msgspec.convert(position, Position | None))
        link.reports = reports
        self._links[shard.group_id] = link
        self._tasks.start(f"changes of {shard.name}", self._listen(link, reports))

    def _record_position(self, position: Position | None) -> None:
        """Record a session's position, in place of the earlier positions for its buckets."""
        if position is None:
            return
        remainders = [(sharding.difference(earlier.buckets, position.buckets), earlier) for earlier in self._positions]
        self._positions = [
            Position(buckets, earlier.seen, earlier.is_final) for buckets, earlier in remainders if buckets
        ]
        self._positions.append(position)

    async def _listen(self, link: _Link, reports: Items) -> None:
        """Forward the reports of a session. When it ends, open a session with whatever serves its buckets next."""
        try:
            async for item in reports:
                report = msgspec.convert(item, Report)
                self._pass_on(link, report)
                if report.position is not None and report.position.is_final:
                    break
        except Unavailable:
            pass
        except PynoriError as error:
            self._client.end(error.message)
            return
        finally:
            link.is_open = False
            self._changed.set()
            await close_items(reports)
        await self._shards.network.next_change()
        async with self._command_lock:
            await self._follow_shards()
        if ("aggressive-caching", "") in self._topics:
            self._client.send(CACHE_CHANGE)

    def _pass_on(self, link: _Link, report: Report) -> None:
        for message in report.messages:
            if link.shard.is_first or not message.endswith(_DEFINITION_MESSAGE_ENDINGS):
                self._client.send(message)
        self._record_position(report.position)
        link.done_count = report.command_count
        self._changed.set()

    # ---- operations and the topology

    async def _poll(self) -> None:
        """Periodically tell the client of a changed topology, and follow the operations of nodes that have come up."""
        try:
            while True:
                await asyncio.sleep(LOOK_S)
                etag = self._state.shapes.sharded_topology_etag(self._map())
                if etag != self._topology_etag and _TOPOLOGY in self._topics:
                    self._client.send(topology_message(self._client.url, self._shards.database))
                self._topology_etag = etag
                await self._follow_operations()
        except PynoriError as error:
            self._client.end(error.message)

    async def _follow_operations(self) -> None:
        """Follow each node that has an instance and is up. The operations of one that is down have ended with it."""
        names = [name for subject, name in self._topics if subject in _OPERATIONS]
        if not names:
            return
        ids = [int(name) for name in names if name.isascii() and name.isdigit() and len(name) < 19]
        network = self._shards.network
        for group in self._map().groups:
            for node in group.topology.instances:
                if node not in self._operations and network.is_reachable(node):
                    with suppress(Unavailable):  # the next look tries again
                        _, items = await network.send(Instance.of(group, node), WATCH_OPERATIONS, (ids,))
                        await self._adopt_operations(node, items)

    async def _adopt_operations(self, node: str, items: Items) -> None:
        if node in self._operations:  # A command and the periodic check have both opened a stream.
            await close_items(items)
            return
        self._operations[node] = items
        self._tasks.start(f"operations of {self._shards.database}", self._listen_to_operations(node, items))

    async def _listen_to_operations(self, node: str, items: Items) -> None:
        try:
            with suppress(PynoriError):
                async for changes in items:
                    self._pass_on_operations(changes)
        finally:
            del self._operations[node]
            await close_items(items)

    def _pass_on_operations(self, changes: Sequence[Any]) -> None:
        for id, owner, message in changes:
            is_watched = not self._topics.isdisjoint((("operations", ""), ("operation", str(id))))
            if is_watched and self._client.may_follow_owner(owner):
                self._client.send(message)
