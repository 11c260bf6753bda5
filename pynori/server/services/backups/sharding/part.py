"""A shard's side of the backup of a sharded database.

The node that writes the backup (`whole.py`) makes two calls to each shard, both with a `PartOrder`. IS_NEEDED asks
whether the shard has changed since the previous backup. WRITE has the shard produce its *part*, which is a backup file
of its own rows, and stream the bytes back.

All parts must end at the same *cut*, a set of snapshots in which no batch is half applied. The writing node coordinates
the cut through a stream of messages to each shard, called `orders` here.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing
from datetime import datetime
from functools import partial
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.backup import names
from pynori.backup.cancellable_work import Check, go_on, in_own_thread, wait_on_loop
from pynori.backup.files import Summary
from pynori.backup.source import Moment
from pynori.backup.writing import Backup, CutOvertaken
from pynori.cluster.commands.subscriptions import TABLE, key_of
from pynori.cluster.state import ClusterState
from pynori.cluster.state.backed_up_records import with_subscriptions
from pynori.errors import DatabaseClosed, ShardMoved
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.scheduling import gil
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.backups.source import ServedSource, doubt_about
from pynori.server.sharding.cuts import take_at_cut

WRITE: Final = "backup"
IS_NEEDED: Final = "is backup needed"


class PartOrder(msgspec.Struct, frozen=True):
    """The parameters with which a shard is asked to write its part."""

    began_at: datetime
    folder: str
    previous: Summary | None  # the shard's last part in that folder
    has_indexes: bool
    key: str  # The encryption key in base64, or "" to use the database's key, if it has one.
    in_the_clear: bool


class _ShardSource(ServedSource):
    """A shard as the source of a backup. It leaves out the cluster-wide data, which goes into the manifest.

    With `orders`, the snapshot is taken at the cut. Without them, it is taken at once, independently of other shards.
    """

    def __init__(self, opened: OpenDatabase, state: ClusterState, clock: Clock, orders: Items | None) -> None:
        super().__init__(opened, state, clock)
        self._orders = orders

    async def _moment(self, stack: ExitStack) -> Moment:
        if self._orders is None:
            return self._present_moment(stack, self._state.raft_index)
        return await take_at_cut(self._opened, self._state, self._orders, partial(self._present_moment, stack))

    def _present_moment(self, stack: ExitStack, raft_index: int) -> Moment:
        with closing(self._state.store.dump()) as cluster_dump:
            record = with_subscriptions({}, cluster_dump.scan(TABLE, key_of(self.name, "")))
        return Moment(
            stack.enter_context(closing(self.snapshot())),
            self._clock.now(),
            record,
            raft_index=raft_index,
            cluster_commands=self._state.transactions.command_count(self.name),
            doubt=doubt_about(self._opened, self._state),
        )


def _number_of(opened: OpenDatabase) -> int:
    if opened.shard.instance is None:
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    return opened.shard.instance.shard.number


def _begin_part(source: _ShardSource, shard: int, order: PartOrder) -> Backup:
    """Return the backup of a shard, which continues the previous part if this instance has made that. Blocks."""
    backup = Backup(
        source,
        order.began_at,
        previous=order.previous,
        snapshot=order.has_indexes,
        key=Key(order.key) if order.key else None,
        in_the_clear=order.in_the_clear,
    )
    backup.shard = shard
    backup.folder = order.folder
    backup.name = names.part_name(order.began_at, shard)
    return backup


async def serve_is_needed(state: ClusterState, clock: Clock, opened: OpenDatabase, sent_order: Any) -> bool:
    """Handle the call IS_NEEDED: return whether this shard has anything new to back up."""
    source = _ShardSource(opened, state, clock, None)
    shard = _number_of(opened)
    order = msgspec.convert(sent_order, PartOrder)
    return await in_own_thread(lambda _: _begin_part(source, shard, order).is_needed())


def serve_part(state: ClusterState, clock: Clock, opened: OpenDatabase, orders: Items, sent_order: Any) -> Streamed:
    """Handle the call WRITE: start writing this shard's part, and return the stream of its bytes."""
    source = _ShardSource(opened, state, clock, orders)
    return Streamed(None, _PartStream(opened, source, msgspec.convert(sent_order, PartOrder)))


class _PartStream(AsyncIterator[Any]):
    """Yields a part as pairs of some bytes and the number of rows so far, and finally its `Summary`.

    If the cut is of no use, the last item is the message of `CutOvertaken` instead.

    A thread writes the part into a queue of one item, so it advances only as fast as the receiver reads.
    """

    def __init__(self, opened: OpenDatabase, source: _ShardSource, order: PartOrder) -> None:
        self._source = source
        self._order = order
        self._shard = _number_of(opened)
        self._loop = asyncio.get_running_loop()
        self._items: asyncio.Queue[Any] = asyncio.Queue(1)
        self._failure: Exception = DatabaseClosed(f"the database '{opened.name}' was closed during its backup")
        self._is_complete = False
        self._running = opened.backups.runs.start(f"backup of {opened.name}", self._run())

    async def _run(self) -> None:
        try:
            summary = await in_own_thread(self._write, go_on, limits.BACKUP_THREAD_NICE)
        except CutOvertaken as error:
            await self._items.put(str(error))
            self._is_complete = True
        except Exception as error:
            self._failure = error
        else:
            await self._items.put(summary)
            self._is_complete = True

    def _write(self, check: Check) -> Summary:
        self._source.check = check
        backup = _begin_part(self._source, self._shard, self._order)

        def send(data: bytes) -> None:
            for piece in gil.in_slices(data):
                wait_on_loop(self._items.put((piece, backup.items)), self._loop, check)

        return backup.write_here(send, check)

    async def __anext__(self) -> Any:
        if self._items.empty() and not self._running.done():
            item = asyncio.ensure_future(self._items.get())
            try:
                await asyncio.wait((item, self._running), return_when=asyncio.FIRST_COMPLETED)
            finally:
                is_taken = not item.cancel()  # Cancelling fails if the item has arrived.
            if is_taken:
                return item.result()
        if not self._items.empty():
            return self._items.get_nowait()
        raise StopAsyncIteration if self._is_complete else self._failure

    async def aclose(self) -> None:
        self._running.cancel()
