"""Serves a subscription worker from all shards of a database, on the node to which it has connected.

The node opens a session with each shard (`subscription_sessions.py`), in which it acts as a worker of that shard's
subscription. It passes the shards' batches on to the real worker, one at a time, in the order of their arrival.

It joins the shards in the order of their numbers, so the first shard decides between competing workers. Between two
batches, it adapts its sessions to any resharding. When a shard's node fails, the client is told to reconnect, as in an
unsharded database.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import datetime
from functools import partial
from typing import Any

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import (
    DatabaseClosed,
    DatabaseDisabled,
    DatabaseDoesNotExist,
    DatabaseNotRelevant,
    PynoriError,
    ShardMoved,
    ShardUnavailable,
    Unavailable,
)
from pynori.runtime.net.calls import close_items
from pynori.runtime.time.clock import Clock
from pynori.server.sharding import subscription_sessions as sessions
from pynori.server.sharding.commands import Commands
from pynori.server.sharding.subscription_deliveries import Deliveries
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.sharding.shards import Instance, Shards
from pynori.subscriptions.batches import Batch
from pynori.subscriptions.definitions import Entry, missing_subscription
from pynori.subscriptions.feed import Worker
from pynori.subscriptions.part import Restarted

# After these errors, the shard map is read again to find out what has happened.
_MOVED = (ShardMoved, DatabaseDoesNotExist, DatabaseNotRelevant, DatabaseClosed)


class ShardedSubscriptions:
    """The subscriptions of a sharded database, as the connection of a worker uses them."""

    def __init__(self, shards: Shards, state: ClusterState, deliveries: Deliveries, clock: Clock) -> None:
        self.node_tag = state.node_tag
        self.database_name = shards.database
        self._shards = shards
        self._state = state
        self._deliveries = deliveries
        self._clock = clock

    def now(self) -> datetime:
        return self._clock.now()

    async def catch_up(self) -> None:
        driver = self._state.driver
        if not driver.is_alone and not driver.is_cut_off:
            await driver.read_barrier()

    def entry_of(self, name: str) -> Entry | None:
        """Return the entry of any shard, since all have the same definition."""
        shard_map = self._state.sharded.get(self.database_name)
        if shard_map is None:
            raise Unavailable(f"database '{self.database_name}' is not sharded any more")
        return ClusterSubscriptions(self._state, shard_map.record_name).get(name)

    def join(self, name: str) -> JoinedFeed:
        return JoinedFeed(self._shards, self._state, self._deliveries, name)

    def leave(self, feed: JoinedFeed, worker: Worker) -> None:
        feed.close()


class _Link:
    """The session with one shard."""

    def __init__(self, shard: Shard, node: str) -> None:
        self.shard = shard
        self.instance = Instance.of(shard, node)
        self.commands = Commands()
        self.task: asyncio.Task[None] | None = None
        self.is_accepted = False
        self.batch: Batch | None = None  # until its acknowledgement is confirmed
        # If the shard has no documents left: the value of `looked_at` when it said so. That is the number of batches
        # that the worker had acknowledged when the shard was last asked.
        self.empty_at: int | None = None
        self.looked_at = 0
        self.failure: PynoriError | None = None

    def close(self) -> None:
        if self.task is not None:
            self.task.cancel()


class JoinedFeed:
    """Gives one worker the batches of all shards. Its coroutines raise PynoriError."""

    _worker: Worker

    def __init__(self, shards: Shards, state: ClusterState, deliveries: Deliveries, name: str) -> None:
        self._shards = shards
        self._state = state
        self._deliveries = deliveries
        self._name = name
        self._links: dict[str, _Link] = {}  # by the id of the group
        self._ready: deque[_Link] = deque()  # those whose batch waits, the oldest first
        self._delivered: _Link | None = None  # the one whose batch the worker has
        self._delivery = ExitStack()  # notes that batch in `_deliveries`
        self._has_new_links = False  # other workers may still have batches of their predecessors
        self._is_newcomer = False  # The worker has just connected, and has not yet waited for those.
        self._batch_count = 0  # that the worker has acknowledged
        self._changed = asyncio.Event()

    def close(self) -> None:
        self._delivery.close()
        for link in self._links.values():
            link.close()

    async def admit(self, worker: Worker) -> None:
        self._worker = worker
        await self._follow_map(is_first=True)
        self._is_newcomer = True

    async def next_batch(self, worker: Worker) -> Batch | None:
        """Wait for the next batch of any shard. Return None if none has one, and the worker does not wait."""
        while True:
            await self._follow_map(is_first=False)
            if self._has_new_links:
                await self._wait_for_outdated()
                continue
            self._changed.clear()
            if self._ready and self._deliveries.is_outdated(self._name, self._ready[0].instance):
                self._drop(self._ready[0])
                continue
            if self._ready:
                return self._deliver(self._ready.popleft())
            if all(link.empty_at == self._batch_count for link in self._links.values()):
                return None
            self._ask_empty_shards()
            if not any(link.failure for link in self._links.values()):
                await self._changed.wait()

    async def _wait_for_outdated(self) -> None:
        newcomer = self._worker if self._is_newcomer else None
        self._has_new_links = False
        self._is_newcomer = False
        await self._deliveries.wait_for_outdated(self._shards.database, self._name, newcomer)

    def _deliver(self, link: _Link) -> Batch | None:
        """Return the batch of a shard, and record that the worker has it until it is acknowledged."""
        self._delivered = link
        running = self._deliveries.running(self._shards.database, self._name, self._worker, link.instance)
        self._delivery.enter_context(running)
        return link.batch

    def _ask_empty_shards(self) -> None:
        """Have the shards that were empty before the last batch look again. The worker may have written to them."""
        for link in self._links.values():
            if link.empty_at not in (None, self._batch_count):
                link.empty_at = None
                self._command(link, sessions.LOOK_AGAIN)

    async def acknowledge(self, worker: Worker) -> None:
        """Return when the shard of the last batch has stored its position."""
        link = self._delivered
        assert link is not None
        self._delivery.close()
        self._batch_count += 1
        self._command(link, sessions.ACKNOWLEDGE)
        batch = link.batch
        try:
            await self._wait_until(link, lambda: link.batch is not batch)
        except _MOVED as error:
            raise _unavailable(link.shard, error) from error

    def _command(self, link: _Link, command: int) -> None:
        link.looked_at = self._batch_count
        link.commands.add(command)

    async def _wait_until(self, link: _Link, is_done: Callable[[], bool]) -> None:
        """Wait until `is_done` returns true. Raise the session's failure if that comes first."""
        while not is_done():
            if link.failure is not None:
                raise link.failure
            self._changed.clear()
            await self._changed.wait()

    # ---- following the map

    async def _follow_map(self, is_first: bool) -> None:
        """Leave the shards that have moved, and join those that are missing."""
        try:
            await self._shards.retrying(partial(self._join_shards, is_first))
        except ShardUnavailable as error:
            raise Unavailable(error.message) from error  # after which the client connects again

    async def _join_shards(self, is_first: bool) -> None:
        shards = self._map().all_shards()
        group_ids = {shard.group_id for shard in shards}
        for id, link in list(self._links.items()):
            if id not in group_ids or link.failure is not None:
                self._drop(link)
        for shard in shards:
            if shard.group_id not in self._links:
                await self._join(shard, is_first)

    def _map(self) -> ShardMap:
        database = self._shards.database
        shard_map = self._state.sharded.get(database)
        if shard_map is None and self._state.records.has(database):
            raise Unavailable(f"database '{database}' is not sharded any more")
        if shard_map is None:
            raise DatabaseDoesNotExist(database)
        if shard_map.is_disabled:
            raise DatabaseDisabled(f"The database '{database}' is disabled")
        return shard_map

    def _drop(self, link: _Link) -> None:
        """Leave a shard. Its waiting batch is discarded, since a successor may have newer versions of the documents."""
        link.close()
        del self._links[link.shard.group_id]
        with suppress(ValueError):
            self._ready.remove(link)

    async def _join(self, shard: Shard, is_first: bool) -> None:
        """Open a session on the node that serves the subscription in a shard, and wait until it is accepted."""
        store = ClusterSubscriptions(self._state, shard.name)
        entry = store.get(self._name)
        if entry is None:
            raise missing_subscription("name", self._name)
        node = store.responsible(entry)
        if not node:
            raise Unavailable(f"no node can serve {shard.title} now")
        link = self._links[shard.group_id] = _Link(shard, node)
        self._has_new_links = True
        link.looked_at = self._batch_count
        link.task = asyncio.create_task(self._listen(link, is_first), name=f"subscription of {shard.name}")
        try:
            await self._wait_until(link, lambda: link.is_accepted)
        except _MOVED as error:
            raise ShardMoved(_unavailable(shard, error).message) from error

    # ---- the events of a session

    async def _listen(self, link: _Link, is_first: bool) -> None:
        """Run the session with a shard, and handle its events. An error is kept in `link.failure`."""
        worker = self._worker
        options = sessions.WorkerOptions(
            worker.id,
            worker.strategy,
            worker.batch_count_max,
            worker.ends_when_empty,
            worker.address,
            worker.connected_at,
        )
        arguments = (self._name, options, is_first)
        try:
            _, events = await self._shards.network.send(link.instance, sessions.SUBSCRIBE, arguments, link.commands)
            try:
                pieces: list[bytes] = []
                async for kind, value in events:
                    self._handle_event(link, kind, value, pieces)
            finally:
                await close_items(events)
        except _MOVED as error:
            link.failure = error
        except PynoriError as error:
            is_outage = isinstance(error, Unavailable | ShardUnavailable)
            link.failure = _unavailable(link.shard, error) if is_outage else error
            worker.end(link.failure)
        except Exception as error:
            link.failure = PynoriError(f"serving the worker failed in {link.shard.title}: {error}")
            worker.end(link.failure)
        self._changed.set()

    def _handle_event(self, link: _Link, kind: int, value: Any, pieces: list[bytes]) -> None:
        """Handle one event of a session. `pieces` collects the text of the next batch."""
        if kind == sessions.RESTARTED:
            raise Restarted(value)
        if kind == sessions.PROBE:
            self._worker.probe()
        elif kind == sessions.ACCEPTED:
            link.is_accepted = True
        elif kind == sessions.TEXT:
            pieces.append(value)
        elif kind == sessions.BATCH:
            link.batch = Batch(b"".join(pieces), value)
            pieces.clear()
            self._ready.append(link)
        elif kind == sessions.CONFIRMED:
            link.batch = None
        else:
            link.empty_at = link.looked_at
        self._changed.set()


def _unavailable(shard: Shard, error: PynoriError) -> Unavailable:
    return Unavailable(f"{shard.title} is unavailable ({error.message})")
