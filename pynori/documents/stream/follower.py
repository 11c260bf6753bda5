"""Follows the item stream of a database from a position, batch by batch.

A follower owns what each reader of the stream needs: the position, the wake-up after a commit, and the hold on the
tombstones that it has not acknowledged. What a batch contains is up to the `Reader` of each call. Until a batch is
acknowledged, the next call reads the same items again, so work that fails is repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from typing import TypeVar

from pynori.documents.database import Batch, Database
from pynori.documents.stream.readers import Reader
from pynori.errors import with_our_errors

T = TypeVar("T")


class Follower:
    """Keeps its position in memory. Belongs to the database's event loop; `close` it at the end."""

    def __init__(
        self, database: Database, name: str, etag: int, *, sees_deletions: bool = True, in_thread: bool = False
    ) -> None:
        """Start after `etag`.

        name: identifies the follower, and must be unique in the database.
        sees_deletions: keep tombstones until the follower has acknowledged them.
        in_thread: read batches in a thread, because they take long.
        """
        self.name = name
        self._database = database
        self._sees_deletions = sees_deletions
        self._in_thread = in_thread
        self._committed: asyncio.Event | None = None  # Created by the first `wait`.
        self._advance(etag)
        self._read_etag = etag  # the end of the last batch

    def close(self) -> None:
        self._sees_deletions = False  # A pending acknowledgement must not hold tombstones again.
        self._database.tombstones.release(self.name)
        if self._committed is not None:
            self._database.unlisten(self._committed.set)
            self._committed = None

    async def wait(self) -> None:
        """Return when the stream has items after the position. Raises: DatabaseClosed."""
        if self._committed is None:
            self._committed = asyncio.Event()
            self._database.listen(self._committed.set)
        committed = self._committed
        await asyncio.sleep(0)  # a backlog must not hold up the event loop
        while self._database.last_etag <= self.etag:
            committed.clear()
            await committed.wait()

    async def next_batch(self, reader: Reader[T]) -> T:
        """Wait for items after the position, and read them. Raises: PynoriError."""
        await self.wait()
        return await self._read(reader)

    async def backlog(self, reader: Reader[T]) -> AsyncIterator[T]:
        """The batches up to the present end of the stream. Acknowledge each. Raises: PynoriError."""
        last_etag = self._database.last_etag
        while self.etag < last_etag:
            yield await self._read(reader)
            await asyncio.sleep(0)

    async def acknowledge(self) -> None:
        """Move the position to the end of the last batch."""
        self._advance(self._read_etag)

    async def _read(self, reader: Reader[T]) -> T:
        read = with_our_errors(reader)
        with closing(self._database.snapshot()) as snapshot:
            if self._in_thread:
                batch, self._read_etag = await asyncio.to_thread(read, snapshot, self.etag)
            else:
                batch, self._read_etag = read(snapshot, self.etag)
        return batch

    def _advance(self, etag: int) -> None:
        self.etag = etag
        if self._sees_deletions:
            self._database.tombstones.hold(self.name, etag)


class StoredFollower(Follower):
    """Keeps its position in the database, under its name, and continues there after a restart."""

    def __init__(
        self, database: Database, name: str, *, lag_max: int = 0, sees_deletions: bool = True, in_thread: bool = False
    ) -> None:
        """The stored position may trail by `lag_max` etags, which saves commits while batches write nothing."""
        self._stored_etag = database.position(name)
        self._lag_max = lag_max
        super().__init__(database, name, self._stored_etag, sees_deletions=sees_deletions, in_thread=in_thread)

    async def acknowledge(self, writes: Batch | None = None) -> None:
        """Move the position past the last batch, and commit it together with `writes`. Raises: PynoriError."""
        database, etag, writes = self._database, self._read_etag, writes or Batch()
        # A full disk would refuse to store the position. Continue without it, because this work may be what frees
        # space.
        if (len(writes) or etag - self._stored_etag > self._lag_max) and not database.admission.growth_refused:
            writes.set_position(self.name, etag)
            await database.submit_accepted(writes)
            self._stored_etag = etag
        elif len(writes):
            await database.submit_accepted(writes)
        self._advance(etag)
