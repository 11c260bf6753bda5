"""A shard's side of the changes API, for a client that watches a whole sharded database.

The node to which the client has connected opens a *session* with each shard (`change_watchers.py`). A session is an
ordinary watcher of the shard's `ChangeFeed`. Along with its messages it reports a *position*: a change vector that
covers the versions it has passed. When the shard fails over or is replaced, the next session starts from that position,
and first sends the changes that the position does not cover.

Operations belong to no shard. Each node therefore reports the operations of all its instances of the database in a
separate stream.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.documents import id_bucket

from pynori import limits
from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Buckets
from pynori.documents.database import StreamItem
from pynori.documents.shared_entry import shared_id
from pynori.documents.stream.readers import Departure
from pynori.documents.wire import Counts, counts_of, covers
from pynori.errors import DatabaseClosed, LimitExceeded, PynoriError
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items, Streamed
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.changes.feed import Topic, operation_message
from pynori.server.sharding.isolation import instance_of

if TYPE_CHECKING:
    from pynori.server.sharding.service import ShardingService

POSITION: Final = "changes position"
WATCH: Final = "watch"
WATCH_OPERATIONS: Final = "watch operations"
REPORT_S: Final = 5.0  # between two reports of a session without messages, so that its position stays recent
DRAIN_LOOK_S: Final = 0.005


class Position(msgspec.Struct, array_like=True, frozen=True):
    """How far a client has heard of the documents in some buckets."""

    buckets: Buckets
    seen: Counts
    is_final: bool = False  # its shard was replaced, and has reported all of its changes


class Report(msgspec.Struct, array_like=True, frozen=True):
    """One item of a session's stream."""

    messages: list[bytes]
    command_count: int  # The number of commands that the session has carried out.
    position: Position | None  # None while it catches up


def present_position(opened: OpenDatabase) -> Position:
    """Return the position of a client that connects now. Raises Overloaded."""
    opened.changes.check_room()
    database = opened.database
    return Position(_buckets_of(opened), counts_of(database.change_vector) | {database.id: database.last_etag})


def watch(opened: OpenDatabase, commands: Items, topics: list[Topic], positions: list[Any]) -> Streamed:
    """Begin a session that watches `topics`, starting from `positions`, or from now if there are none.

    `commands` is a stream of (is_watched, subject, name), with which the caller adds and removes topics later.
    """
    opened.changes.check_room()
    session = _Session(opened, commands, topics, msgspec.convert(positions, list[Position]))
    return Streamed(session.position, session)


def _buckets_of(opened: OpenDatabase) -> Buckets:
    return instance_of(opened).shard.buckets


class _Backlog:
    """Messages that wait to be pulled. A reader that falls too far behind loses all of them, and gets an error."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()
        self.messages: list[Any] = []
        self._size_bytes = 0

    def add(self, message: Any, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        if self._size_bytes <= limits.CHANGES_UNREAD_SIZE_BYTES_MAX:
            self.messages.append(message)
        self.changed.set()

    def take(self) -> list[Any]:
        if self._size_bytes > limits.CHANGES_UNREAD_SIZE_BYTES_MAX:
            raise LimitExceeded("the backlog of changes exceeds CHANGES_UNREAD_SIZE_BYTES_MAX")
        messages = self.messages
        self.messages = []
        self._size_bytes = 0
        self.changed.clear()
        return messages


class _Session(AsyncIterator[Report]):
    """A watcher of one shard's feed, whose messages the caller pulls as a stream of `Report`."""

    url = ""  # Not needed: the client's own node reports changes of the topology.

    def __init__(
        self, opened: OpenDatabase, commands: Items, topics: Sequence[Topic], positions: Sequence[Position]
    ) -> None:
        self._database = database = opened.database
        self._feed = feed = opened.changes
        self._backlog = _Backlog()
        self._command_count = 0
        self._end_reason = ""  # why the feed has ended this watcher
        self._buckets = _buckets_of(opened)
        self._note_milestone()
        # The vector of the last milestone that the session has passed.
        self._passed_vector = None if positions else self._milestone_vector
        feed.join(self, is_client=False)
        for subject, name in topics:
            feed.watch(self, subject, name)
        self._positions = positions
        self._missed_until = feed.reported_etag  # later changes come from the feed
        ids = (database.id, shared_id(database))
        passed_etags = (max(position.seen.get(id, 0) for id in ids) for position in positions)
        self._caught_up_etag = min(passed_etags, default=self._missed_until)
        if all(position.is_final for position in positions):
            self._caught_up_etag = max(self._caught_up_etag, opened.shard.filled_etag)
        self._commands_task = asyncio.create_task(self._follow_commands(commands), name=f"watcher of {opened.name}")

    def send(self, message: bytes) -> None:
        self._backlog.add(message, len(message))

    def end(self, reason: str) -> None:
        self._end_reason = reason
        self._backlog.changed.set()

    def may_follow(self, operation: Operation) -> bool:
        return False

    async def _follow_commands(self, commands: Items) -> None:
        """Add and remove topics as the caller's commands arrive."""
        try:
            async for is_watched, subject, name in commands:
                (self._feed.watch if is_watched else self._feed.unwatch)(self, subject, name)
                self._command_count += 1
                self._backlog.changed.set()
        except PynoriError as error:
            self.end(error.message)

    @property
    def position(self) -> Position | None:
        """The position that has been reported up to, or None while the session is still catching up.

        The database's current vector may cover changes that the feed has not reported yet. The session therefore notes
        a *milestone*, which is the vector and the last etag at some time, and uses that vector only once the feed has
        passed that etag.
        """
        if self._caught_up_etag < self._missed_until:
            return None
        database = self._database
        reported_etag = self._feed.reported_etag
        if reported_etag >= self._milestone_etag:
            self._passed_vector = self._milestone_vector
            self._note_milestone()
        if reported_etag >= self._milestone_etag:  # The feed is current, so it has passed the new milestone too.
            self._passed_vector = self._milestone_vector
        if self._passed_vector is None:
            return None
        is_final = self._feed.is_replaced and reported_etag >= database.last_etag
        return Position(self._buckets, self._passed_vector | {database.id: reported_etag}, is_final)

    def _note_milestone(self) -> None:
        """Note the database's vector and last etag. The vector is read first, so that it counts nothing later."""
        self._milestone_vector = counts_of(self._database.change_vector)
        self._milestone_etag = self._database.last_etag

    async def __anext__(self) -> Report:
        backlog = self._backlog
        if self._caught_up_etag < self._missed_until:
            await self._catch_up()
        elif self._feed.is_replaced:
            await asyncio.sleep(DRAIN_LOOK_S)
        else:
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_S):
                    await backlog.changed.wait()
        if self._end_reason and not self._feed.is_replaced:
            raise DatabaseClosed(self._end_reason)
        return Report(backlog.take(), self._command_count, self.position)

    async def _catch_up(self) -> None:
        """Reread the changes that the starting positions do not cover, until there is something to report."""
        while self._caught_up_etag < self._missed_until and not self._backlog.changed.is_set():
            self._caught_up_etag = self._feed.report_again(
                self, self._caught_up_etag, self._missed_until, self._is_missed
            )
            await asyncio.sleep(0)

    def _is_missed(self, change: StreamItem | Departure) -> bool:
        """Return whether the client has not heard of a change, according to the position for its bucket."""
        bucket = id_bucket(change.id)
        seen = next((position.seen for position in self._positions if sharding.contains(position.buckets, bucket)), {})
        return change.etag > seen.get(self._database.id, 0) and not covers(seen, counts_of(change.change_vector))

    async def aclose(self) -> None:
        self._commands_task.cancel()
        self._feed.leave(self)


class OperationWatches:
    """Serves the call that follows the operations of a sharded database on one node."""

    def __init__(self, service: ShardingService) -> None:
        self._service = service

    def begin(self, opened: OpenDatabase, ids: list[int]) -> Streamed:
        """Begin a stream of lists of (id, owner, message). It starts with the present state of some operations."""
        database = sharding.plain_name(opened.name)
        stream = _OperationStream(self._service.host.operation_watchers, database)
        for id in ids:
            operations = self._service.operations_with(database, id)
            if operations is not None and (state := operations.state(id)) is not None:
                stream.add(id, operations.owner(id) or "", state)
        return Streamed(None, stream)


class _OperationStream(AsyncIterator[list[Any]]):
    def __init__(self, watchers: set[Any], database: str) -> None:
        self._watchers = watchers
        self._database = to_lower(database)
        self._backlog = _Backlog()
        watchers.add(self._changed)

    def add(self, id: int, owner: str, state: dict[str, Any]) -> None:
        message = operation_message(id, state)
        self._backlog.add((id, owner, message), len(message))

    def _changed(self, group_name: str, operation: Operation) -> None:
        if to_lower(sharding.plain_name(group_name)) == self._database:
            self.add(operation.id, operation.owner, operation.state())

    async def __anext__(self) -> list[Any]:
        await self._backlog.changed.wait()
        return self._backlog.take()

    async def aclose(self) -> None:
        self._watchers.discard(self._changed)
