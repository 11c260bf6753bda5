"""A shard's side of a subscription worker that is connected to a whole sharded database.

The node to which the worker has connected (`subscription_workers.py`) opens a *session* with each shard, through the
call `subscribe`. To the shard's subscription, the session is an ordinary worker. It streams events to the caller, and
takes commands from the call's input.

After ACCEPTED, each batch is sent as TEXT pieces followed by BATCH. The caller responds with ACKNOWLEDGE, and gets
CONFIRMED once that is stored. EMPTY says that no documents are left, and the session then waits for LOOK_AGAIN. PROBE
asks the caller to check that its client is still there, and RESTARTED ends the session.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final, NamedTuple

from pynori import limits
from pynori.errors import PynoriError, ShardMoved, SubscriptionInUse
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.scheduling.fair_pool import work_for
from pynori.server.databases.open_database import OpenDatabase
from pynori.subscriptions.feed import Feed, Strategy, Worker
from pynori.subscriptions.part import Moved, Restarted, Subscriptions

SUBSCRIBE: Final = "subscribe"
# Events, each with one value. TEXT is a piece of the next BATCH, which has the number of its documents.
ACCEPTED, TEXT, BATCH, CONFIRMED, EMPTY, PROBE, RESTARTED = range(7)
ACKNOWLEDGE, LOOK_AGAIN = range(2)  # the commands that follow BATCH and EMPTY
PIECE_SIZE_BYTES: Final = 8 * limits.MIB  # with its includes, a batch may be larger than a frame


class WorkerOptions(NamedTuple):
    """The first fields of a `Worker`, as they travel."""

    id: str
    strategy: str
    batch_count_max: int
    ends_when_empty: bool
    address: str
    connected_at: str


async def subscribe(opened: OpenDatabase, commands: Items, name: str, options: list[Any], is_first: bool) -> Streamed:
    """Begin a session. Without `is_first`, the worker has other shards already, and neither waits nor takes over."""
    subscriptions = opened.subscriptions
    await subscriptions.catch_up()
    return Streamed(None, _Session(subscriptions, commands, name, WorkerOptions(*options), is_first))


class _Session(AsyncIterator[tuple[int, Any]]):
    def __init__(
        self, subscriptions: Subscriptions, commands: Items, name: str, options: WorkerOptions, is_first: bool
    ) -> None:
        self._subscriptions = subscriptions
        self._commands = commands
        self._worker = Worker(options.id, Strategy(options.strategy), *options[2:], self._end, self._probe)
        self._events: asyncio.Queue[tuple[int, Any] | Exception] = asyncio.Queue()
        self._has_batch = False  # from sending it until its acknowledgement is stored
        self._moved: Moved | None = None  # why the session ends after that
        self._task = asyncio.create_task(self._run(name, is_first), name="subscription worker of a shard")

    async def __anext__(self) -> tuple[int, Any]:
        event = await self._events.get()
        # The classes of these two errors do not survive a call.
        if isinstance(event, Restarted):
            return RESTARTED, event.message
        if isinstance(event, Moved):
            raise ShardMoved(event.message)
        if isinstance(event, Exception):
            raise event
        return event

    async def aclose(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])

    def _end(self, reason: PynoriError) -> None:
        """End the session with an error.

        If the subscription has only moved, a batch in progress may still be acknowledged first, so that it is not
        repeated.
        """
        if isinstance(reason, Moved) and self._has_batch:
            self._moved = reason
            return
        self._events.put_nowait(reason)
        self._task.cancel()

    def _probe(self) -> None:
        self._events.put_nowait((PROBE, None))

    async def _run(self, name: str, is_first: bool) -> None:
        """Join the subscription and deliver its batches. The error that ends the session goes to the event queue."""
        subscriptions = self._subscriptions
        work_for(subscriptions.database.name)
        try:
            feed = subscriptions.join(name)
            try:
                await (feed.admit(self._worker) if is_first else self._admit_again(feed))
                self._events.put_nowait((ACCEPTED, None))
                while self._moved is None:
                    await self._deliver(feed)
                raise self._moved
            finally:
                subscriptions.leave(feed, self._worker)
        except Exception as error:
            self._events.put_nowait(error)

    async def _admit_again(self, feed: Feed) -> None:
        """Join the feed without waiting or taking over. Raises Restarted if another worker has it.

        The worker already has other shards. If it waited, two workers could each wait for the other's shards.
        """
        worker = self._worker
        strategy = worker.strategy
        if strategy is not Strategy.CONCURRENT:
            worker.strategy = Strategy.OPEN_IF_FREE
        try:
            await feed.admit(worker)
        except SubscriptionInUse as error:
            raise Restarted(error.message) from None
        worker.strategy = strategy

    async def _deliver(self, feed: Feed) -> None:
        """Send the next batch and wait for its acknowledgement, or send EMPTY and wait for LOOK_AGAIN."""
        batch = await feed.next_batch(self._worker)
        if batch is None:
            self._events.put_nowait((EMPTY, None))
            await anext(self._commands)
            return
        self._has_batch = True
        for start in range(0, len(batch.text), PIECE_SIZE_BYTES):
            self._events.put_nowait((TEXT, batch.text[start : start + PIECE_SIZE_BYTES]))
        batch.text = b""
        self._events.put_nowait((BATCH, batch.count))
        await anext(self._commands)
        await feed.acknowledge(self._worker)
        self._has_batch = False
        self._events.put_nowait((CONFIRMED, None))
