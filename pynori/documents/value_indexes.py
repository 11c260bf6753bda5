"""Decides which value indexes one instance of a database has for its finds (`ext/pynori_core/values/`).

A find that no index serves well *wishes* for one, and the third such wish is granted. The find that would otherwise
scan builds the index, in short batches between which other writes go on. Other finds scan meanwhile. No result depends
on any of this, so an index that cannot be written, as on a full disk, is simply done without.

An index that the catalog declares is built in the background, and is never dropped. Once the catalog no longer has it,
it is an automatic one.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from enum import IntEnum
from functools import lru_cache, partial
from typing import Final, NamedTuple, Protocol

import msgspec
from pynori_core.base import EngineError, xxh3_64_of
from pynori_core.documents import Batch, CommandResult, DocumentSnapshot, key_of
from pynori_core.encoding import Document
from pynori_core.values import Run, define_batch, drop_batch, encode_columns, hour_now, stored_indexes, touch_batch

from pynori import limits
from pynori.documents.catalog import DeclaredIndex
from pynori.documents.find_runs import begin_find
from pynori.documents.scan_counts import ScanCounts
from pynori.errors import DiskFull, InvalidArgument, Overloaded, PynoriError, Unavailable, with_our_errors
from pynori.runtime.scheduling import jobs

_HOUR_S: Final = 3_600
_BUILD_RETRY_S: Final = 1  # of a declared index, after a failure or while a find changes the indexes
_COLUMNS_CACHED: Final = 16_384
_REPLACEABLE_AFTER_HOURS: Final = 3  # A use is recorded at most every two hours.


class IndexState(IntEnum):
    BUILDING = 0
    BUILT = 1
    DROPPING = 2


class StoredIndex(NamedTuple):
    collection_key: bytes
    number: int
    columns: bytes
    state: int  # an IndexState
    rule_id: int  # of the unique rule that it enforces, or 0
    used_hour: int


class IndexedDatabase(Protocol):
    scan_counts: ScanCounts

    def snapshot(self) -> DocumentSnapshot: ...
    def execute(self, batch: Batch) -> list[CommandResult]: ...


@lru_cache(_COLUMNS_CACHED)
def columns_of(index: DeclaredIndex) -> bytes:
    """Return the columns of a declared index as the engine stores them. Raises InvalidArgument."""
    try:
        trees = [column.tree() for column in index.columns]
        return encode_columns(Document.from_json(msgspec.json.encode({"Columns": trees})))
    except (EngineError, ValueError) as error:
        raise InvalidArgument(f"the index '{index.name[:200]}' cannot be built: {error}") from None


class ValueIndexes:
    """The value indexes of a database that serve only finds. Any thread may use it, and one at a time changes them."""

    def __init__(self, database: IndexedDatabase, is_read_only: bool) -> None:
        self._database = database
        self._is_read_only = is_read_only
        self._changing = threading.Lock()
        self._declared: frozenset[tuple[bytes, bytes]] = frozenset()  # the collection's key and the columns of each
        self._is_stopping = False
        self._building: asyncio.Task[None] | None = None
        self._dropping: asyncio.Task[None] | None = None

    @with_our_errors
    def stored(self, collection_key: bytes = b"") -> list[StoredIndex]:
        """Return all indexes, or those of one collection, including those of unique rules."""
        with closing(self._database.snapshot()) as snapshot:
            return list(map(StoredIndex._make, stored_indexes(snapshot, collection_key)))

    def prepare(
        self, collection_key: bytes, plan: Document, scans_first: bool, before_blocking: Callable[[], None]
    ) -> None:
        """Do what a find asks of the indexes. `before_blocking` is called first if that is anything, and may raise.

        The caller must hold no snapshot, which could keep a checkpoint and thus the writer waiting.
        """
        with closing(self._database.snapshot()) as snapshot:
            find = begin_find(snapshot, collection_key, plan)
        if self._is_read_only or not (find.wanted_columns or find.idle_number):
            return
        before_blocking()
        if find.idle_number:
            self._try_change(lambda: self._note_use(collection_key, find.idle_number))
        if find.wanted_columns:
            self._try_change(lambda: self._wish(collection_key, find.wanted_columns, scans_first))

    def start(self) -> None:
        """Begin to drop the indexes that no find uses. Call this and `stop` on the database's event loop."""
        if not self._is_read_only:
            self._dropping = asyncio.get_running_loop().create_task(self._drop_periodically(), name="value indexes")

    async def stop(self) -> None:
        self._is_stopping = True
        if tasks := {task for task in (self._building, self._dropping) if task is not None}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        if self._building is not None and self._changing.locked():
            await asyncio.to_thread(self._wait_for_change)
        self._building = self._dropping = None

    def _wait_for_change(self) -> None:
        with self._changing:
            pass

    def declare(self, indexes: Iterable[DeclaredIndex]) -> None:
        """Build and keep these indexes from now on, in place of those of an earlier call. Call it on the event loop."""
        self._declared = frozenset((key_of(index.collection), columns_of(index)) for index in indexes)
        is_building = self._building is not None and not self._building.done()
        if self._declared and not (is_building or self._is_read_only or self._is_stopping):
            self._building = asyncio.get_running_loop().create_task(self._build_declared(), name="declared indexes")

    async def _build_declared(self) -> None:
        built: set[tuple[bytes, bytes]] = set()
        while unbuilt := self._declared - built:
            with suppress(PynoriError):  # A database reports its own failure.
                await asyncio.to_thread(self._try_change, partial(self._build_all, unbuilt, built))
            if unbuilt - built:
                await asyncio.sleep(_BUILD_RETRY_S)

    def _build_all(self, indexes: Iterable[tuple[bytes, bytes]], built: set[tuple[bytes, bytes]]) -> None:
        """Build some declared indexes, and add each to `built`."""
        for collection_key, columns in indexes:
            self._check_going_on()
            while (index := self._defined(collection_key, columns)) is not None and index.state != IndexState.BUILT:
                self._extend(index)
            built.add((collection_key, columns))

    def _check_going_on(self) -> None:
        jobs.check()
        if self._is_stopping:
            raise Unavailable("the database is being closed")

    def _is_automatic(self, index: StoredIndex) -> bool:
        return not index.rule_id and (index.collection_key, index.columns) not in self._declared

    async def _drop_periodically(self) -> None:
        await asyncio.sleep(limits.VALUE_INDEX_UNUSED_HOURS * _HOUR_S)  # Time in which it was closed does not count.
        while True:
            with suppress(PynoriError):  # A database reports its own failure.
                await asyncio.to_thread(self.drop_unused)
            await asyncio.sleep(_HOUR_S)

    def drop_unused(self) -> None:
        """Drop the automatic indexes that no find has used for long. This blocks."""
        self._try_change(lambda: self._drop_all(self._unused_at(hour_now())))

    async def drop_automatic(self, collection: str) -> None:
        """Drop the automatic indexes of a collection, after any change that another thread is making."""

        def automatic() -> list[StoredIndex]:
            return list(filter(self._is_automatic, self.stored(key_of(collection))))

        def drop() -> None:
            with self._changing:
                self._drop_all(automatic())

        if automatic():
            await asyncio.to_thread(drop)

    def _try_change(self, change: Callable[[], None]) -> None:
        """Make a change, unless another thread is making one or the database takes none at present."""
        if not self._changing.acquire(blocking=False):
            return
        try:
            with suppress(DiskFull, Overloaded, Unavailable):
                change()
        finally:
            self._changing.release()

    def _note_use(self, collection_key: bytes, number: int) -> None:
        """Record a use. A program that is seldom run drops an index only once it has used others without it."""
        last_hour = max((index.used_hour for index in self.stored() if not index.rule_id), default=0)
        self._database.execute(touch_batch(collection_key, number, hour_now()))
        self._drop_all(self._unused_at(min(last_hour, hour_now())))

    def _unused_at(self, hour: int) -> list[StoredIndex]:
        oldest_hour = hour - limits.VALUE_INDEX_UNUSED_HOURS
        indexes = self.stored()
        half_dropped = [index for index in indexes if index.state == IndexState.DROPPING and not index.rule_id]
        unused = (index for index in filter(self._is_automatic, indexes) if index.used_hour < oldest_hour)
        return list({*half_dropped, *unused})

    def _wish(self, collection_key: bytes, columns: bytes, scans_first: bool) -> None:
        if (collection_key, columns) not in self._declared and self._stored_with(collection_key, columns) is None:
            wish = f"{xxh3_64_of(collection_key + b' ' + columns):016x}"
            if scans_first and self._database.scan_counts.count(wish) < limits.QUERY_SHAPE_SCANS_MAX:
                self._database.scan_counts.add(wish, 1)
                return
            if not self._make_room(collection_key):
                return
        if (index := self._defined(collection_key, columns)) is not None and index.state == IndexState.BUILDING:
            self._extend(index)

    def _defined(self, collection_key: bytes, columns: bytes) -> StoredIndex | None:
        """Return the index with some columns, after defining it if there is none."""
        if (index := self._stored_with(collection_key, columns)) is not None:
            return index
        self._database.execute(define_batch(collection_key, columns))
        return self._stored_with(collection_key, columns)

    def _stored_with(self, collection_key: bytes, columns: bytes) -> StoredIndex | None:
        automatic = (index for index in self.stored(collection_key) if not index.rule_id)
        return next(
            (index for index in automatic if index.columns == columns and index.state != IndexState.DROPPING), None
        )

    def _make_room(self, collection_key: bytes) -> bool:
        """Return whether a collection may get another index. One that is in use is not replaced."""
        automatic = list(filter(self._is_automatic, self.stored(collection_key)))
        if len(automatic) < limits.VALUE_INDEXES_MAX:
            return True
        oldest = min(automatic, key=lambda index: (index.state != IndexState.DROPPING, index.used_hour))
        if oldest.state != IndexState.DROPPING and oldest.used_hour > hour_now() - _REPLACEABLE_AFTER_HOURS:
            return False
        self._drop_all([oldest])
        return True

    @with_our_errors
    def _extend(self, index: StoredIndex) -> None:
        """Give an index the entries of one run of documents, which for most collections is all of them."""
        run = Run(index.collection_key, index.number)
        with closing(self._database.snapshot()) as snapshot:
            while run.extend(snapshot):
                self._check_going_on()
        while (batch := run.next_batch()) is not None:
            self._database.execute(batch)
            self._check_going_on()

    def _drop_all(self, indexes: list[StoredIndex]) -> None:
        for index in indexes:
            while any(stored.number == index.number for stored in self.stored(index.collection_key)):
                self._database.execute(drop_batch(index.collection_key, index.number))
                self._check_going_on()
