"""One database, as the server and embedding programs use it: reads return at once, writes return futures.

A read runs where it is called, on its own snapshot. It takes microseconds when its pages are in memory, so it belongs
on the event loop. Listings and streams may take long, and may run in a thread. A write goes to the engine's writer when
`admission.py` lets it. Its future is resolved when the commit is durable, with one wake-up for all futures of the
commit. A database belongs to the event loop on which it was opened; writes and `close` are called there.

Errors of the engine leave as those of `pynori.errors`. Only the methods of a Batch raise the engine's own.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from pynori_core.base import EngineError
from pynori_core.documents import (
    EMPTY_FRAME,
    Applied,
    Batch,
    CommandResult,
    DocumentReader,
    DocumentSnapshot,
    DocumentStore,
    DocumentStream,
    LoadedDocuments,
    Outgoing,
    StoredDocument,
    StreamItem,
    Version,
    add_frame,
    conflict_versions,
    conflicted_ids,
    forget_texts,
    format_database_id,
    key_of,
    outgoing,
)
from pynori_core.tools import Compaction, RowCounts, backup_records, count_rows, scrub
from pynori_core.writer import CollectionFilter, Dispatcher, DocumentWriter

from pynori import limits
from pynori.documents.admission import WriteAdmission
from pynori.documents.cold_reads import ColdReads
from pynori.documents.contents import Contents
from pynori.documents.expiry import Expiry, Spares
from pynori.documents.kinds import ExtensionCommand, Flag, Kind, note_command
from pynori.documents.locks import Locks
from pynori.documents.numbers import RESTORED_POSITION, unique_id_tag
from pynori.documents.other_shards import BlockingReads, ForeignDocument, Neighbours, as_read
from pynori.documents.output_routes import OutputRoutes
from pynori.documents.precedence import PrecedenceQueue
from pynori.documents.scan_counts import ScanCounts
from pynori.documents.series.configuration import Configuration
from pynori.documents.space import SpaceReport
from pynori.documents.statistics import DatabaseStatistics, directory_size_bytes
from pynori.documents.tombstones import TombstoneCleaner
from pynori.documents.unique_rules import FormerNames, Suspension, UniqueRule, encode_rules
from pynori.documents.value_indexes import ValueIndexes
from pynori.errors import Overloaded, PynoriError, from_engine, with_our_errors
from pynori.js.scripts import Scripts
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4, before anything is opened)
from pynori.runtime.files.folders import remove_folder
from pynori.runtime.files.replacement import finish_replacement
from pynori.runtime.scheduling.query_memory import QueryMemory
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.system.rand import Rand, SystemRand
from pynori.runtime.system.resources import processors
from pynori.runtime.threadsafe.locking import OwningThread
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.runtime.time.clock import Clock, SystemClock
from pynori.schemas.child import SchemaChild
from pynori.security.keys import Key
from pynori.security.sealed_temporary import temporary_file
from pynori.text.filters import lower
from pynori.upgrade.documents import open_upgraded
from pynori.vectors.embedder import Embedder

if TYPE_CHECKING:
    from pynori_core.tools import CollectionSpace

    from pynori.documents.flagged_revisions import FlaggedEtags
    from pynori.documents.hilo import HiloRange, HiloRanges, Reservation
    from pynori.documents.prepare import Preparer
    from pynori.documents.requests import Command, Results

__all__ = [
    "Applied", "Batch", "CommandResult", "Database", "DatabaseOptions", "DatabaseStatistics", "DocumentStream",
    "LoadedDocuments", "Outgoing", "StoredDocument", "StreamItem", "Version",
]  # fmt: skip

PAGE_SIZE_MAX = 2**31 - 1
REPLICATION_POSITION = "replication/"  # Prefix of the position that is stored for each sending instance.
_COMPRESSION_KEY = b"compression"  # in the tree `database`


@dataclass(frozen=True, slots=True)
class DatabaseOptions:
    """How a database is opened."""

    in_memory: bool = False
    allow_unsafe_filesystem: str | None = None
    node_tag: str = "A"
    identity_parts_separator: str = "/"
    scripts: Scripts | None = None  # A script runner shared between databases. With None it gets its own.
    # Gives the JSON under a key of a database's compare-exchange values; None: there is none.
    compare_exchange: Callable[[str, str], bytes | None] = lambda name, key: None
    embedder: Embedder | None = None  # turns texts into vectors
    key: Key | None = None  # encrypts its files
    buckets: bytes | None = None  # A bitmap of the buckets that a shard holds. Any other id is an error.
    read_only: bool = False  # The store was opened for reading only, and nothing is written beside it either.


class Database:
    """An open database; made by `create` or `open`, ended by `close`."""

    def __init__(
        self, store: DocumentStore, directory: Path | None, name: str, options: DatabaseOptions, clock: Clock,
        writer: DocumentWriter | None = None,
    ) -> None:  # fmt: skip
        """Wrap an open store. A caller that passes its own `writer` has to close both the writer and the store."""
        self._owns_store = writer is None
        self.name = name
        self.options = options
        self.node_tag = options.node_tag
        self.id_tag = options.node_tag  # the end of the ids that it generates or gives HiLo ranges for
        # The character before the number of a generated id. An id that ends in it may ask for a number, as with "/".
        self.id_separator = options.identity_parts_separator
        self.id = format_database_id(store.database_id)
        self._directory = directory
        self._store = store
        if options.buckets is not None:
            store.hold_only(options.buckets)
        self.neighbours: Neighbours | None = None  # The other shards, if this database is a shard.
        # Of a strong database: waits until this instance has every commit that was agreed before the call.
        self.read_barrier: Callable[[], Awaitable[None]] | None = None
        self.claim_turn: Callable[[int], Awaitable[None]] | None = None  # `Member.claim_turn`, likewise
        self.output_routes = OutputRoutes(self.execute)
        self.may_become_strong = False  # A conversion is under way.
        self.locks = Locks()
        self.precedence = PrecedenceQueue(clock, self.head)
        self._reader = DocumentReader(store)
        # A reader for responses that are sent in one piece. It raises the engine's errors, such as TooLarge for a
        # result that has to be streamed.
        self.bounded = DocumentReader(store, size_bytes_max=limits.WHOLE_ANSWER_SIZE_BYTES_MAX)
        self._writer = writer or DocumentWriter(store)
        self.is_restored = False
        if store.position(RESTORED_POSITION):
            self.mark_restored()
        self.report_child = SchemaChild()  # reports have their own, so that writes do not wait for them
        self.query_memory = QueryMemory()
        self.scan_counts = ScanCounts(clock)
        self.value_indexes = ValueIndexes(self, options.read_only)
        self.unique_rules: tuple[UniqueRule, ...] = ()  # that the writer enforces
        self._ruled_collections = CollectionFilter(())
        self._compression_rule: bytes | None = None  # that the writer follows; None until it is needed
        self._compression_commit: asyncio.Future[Any] | None = None  # stores that rule
        self.expiry = Expiry(store, name)
        self.settle_expiry: Callable[[Spares], Awaitable[None]] | None = None  # by the host's clock; for imports
        self._loop = asyncio.get_running_loop()
        self.owner = OwningThread(f"database {name}")  # other threads may only read, through snapshots
        self._dispatcher = Dispatcher.acquire(self._loop, from_engine)
        self.admission = WriteAdmission(self, self._writer, self._dispatcher)
        self.cold_reads = ColdReads(store)
        self._streams: SharedWeakSet[DocumentStream] = SharedWeakSet()
        self._snapshots: SharedWeakSet[DocumentSnapshot] = SharedWeakSet()
        # The cache of `collection_etags`: the last etag and the result, in one value so that no thread sees half.
        self._collection_etags: tuple[int, Mapping[str, int]] = -1, {}
        self._collection_etags_lock = threading.Lock()  # queries ask from their threads
        self._clock = clock
        self._scripts = options.scripts or Scripts()
        # An embedding program, which owns the store, creates this on its first patch to save the import.
        self._patches = self._new_patches() if self._owns_store else None
        # Limits the threads that parse large bodies for this database, so that processors are left for others.
        self.parsing = asyncio.Semaphore(max(1, processors() // 2))
        self.series_configuration = Configuration()  # set from outside; replaced, never changed in place
        self.value_changes = 0  # how many changes of compare-exchange values it has been told of since it was opened
        # What earlier reads have found, for later ones to build on. Any thread may replace these immutable values.
        self.flagged_etags: dict[Flag, FlaggedEtags] = {}
        self._row_counts: RowCounts | None = None
        self._counting = threading.Lock()  # is held while a thread brings `_row_counts` up to date
        self._closing: asyncio.Task[None] | None = None
        self.tombstones = TombstoneCleaner(name, self.submit, lambda: self.last_etag)
        self.tombstones.start()
        self.value_indexes.start()
        self.contents = Contents(self)

    # ---- opening and closing

    @classmethod
    async def create(
        cls, directory: Path | None, name: str, options: DatabaseOptions, *, clock: Clock | None = None,
        rand: Rand | None = None, fill: Callable[[DocumentStore], Awaitable[None]] | None = None,
    ) -> Database:  # fmt: skip
        """Create a database, which is durable on return. It is in memory if `directory` is None or the options say so.

        `fill` may write initial content into the store, before the store has a writer.
        """
        database_id = (rand or SystemRand()).random_bytes(16)
        in_memory = directory is None or options.in_memory
        make = functools.partial(
            DocumentStore.create, str(directory or ""), database_id, options.node_tag, in_memory=in_memory,
            key=None if in_memory else options.key,
            allow_unsafe_filesystem=options.allow_unsafe_filesystem,
        )  # fmt: skip
        store = await _in_thread(make)
        try:
            if fill is not None:
                await fill(store)
        except BaseException:
            await _in_thread(store.close)
            raise
        return cls(store, None if in_memory else directory, name, options, clock or SystemClock())

    @classmethod
    async def open(
        cls, directory: Path, name: str, options: DatabaseOptions, *, clock: Clock | None = None
    ) -> Database:
        """Open the database in a directory, recovering and upgrading it first."""
        make = functools.partial(
            open_upgraded, directory, options.node_tag, key=options.key,
            allow_unsafe_filesystem=options.allow_unsafe_filesystem,
        )  # fmt: skip
        await _in_thread(functools.partial(finish_replacement, directory))
        store = await _in_thread(make)
        return cls(store, directory, name, options, clock or SystemClock())

    async def close(self) -> None:
        """Finish the writes on their way, end the streams, close the files. A second call waits for the first."""
        if self._closing is None:
            self.admission.begin_closing()
            self._closing = self._loop.create_task(self._close(), name=f"close database {self.name}")
        await shield(self._closing)

    async def _close(self) -> None:
        if self._patches is not None:
            await self._patches.close()
        if self.options.scripts is None:
            self._scripts.close()
        await self.admission.close()
        self.report_child.close()
        await self.cold_reads.close()
        await self.contents.stop()
        await self.tombstones.stop()
        await self.value_indexes.stop()
        if self._owns_store:
            await _in_thread(self._writer.close)
        self._dispatcher.drain()
        self._dispatcher.release()
        for stream in self._streams.members():
            stream.close()
        for snapshot in self._snapshots.members():
            snapshot.close()
        while self._owns_store:
            try:
                await _in_thread(self._store.close)
                if self.options.key is not None:
                    forget_texts()
                return
            except Overloaded:
                # A listing in a thread holds a snapshot; new reads are refused by now, so this ends.
                await asyncio.sleep(limits.CLOSE_POLL_MS / 1_000)

    @property
    def store(self) -> DocumentStore:
        """The engine's store, for code that reads it directly."""
        return self._store

    @property
    def scripts(self) -> Scripts:
        """Runs the JavaScript of this database."""
        return self._scripts

    def value_of(self, key: str) -> bytes | None:
        """The JSON of the object under a key of its compare-exchange values; None: there is none. From any thread."""
        return self.options.compare_exchange(self.name, key)

    @property
    def directory(self) -> Path | None:
        """The folder of its files; None: it is in memory."""
        return self._directory

    def temporary_file(self, memory_bytes_max: int) -> IO[bytes]:
        """A file without a name beside the database, encrypted if the database is. It is in memory up to a size."""
        folder = None if self.options.read_only else self._directory
        return temporary_file(memory_bytes_max, folder, encrypted=self.options.key is not None)

    async def close_compacted(
        self,
        target: Path,
        before_switch: Callable[[], None],
        compacting: Callable[[Compaction], None],
        after_copy: Callable[[], Awaitable[None]] | None = None,
    ) -> int:
        """Copy the database into the new folder `target` without its dead space, and close it. Return the row count.

        Reads and writes continue during the copy, and are refused only while the last few rows are copied. An error up
        to and including `before_switch` leaves the database open, and a later one leaves it closed. Its own files stay
        intact in both cases.

        compacting: is called with the engine's Compaction, which has progress counters and `cancel`.
        after_copy: is awaited after the main copy, and may thus delay the switch.
        before_switch: is called just before reads and writes are refused. It may raise to stop the compaction.
        """
        start_compaction = functools.partial(
            Compaction, self._store, str(target), self.options.node_tag,
            allow_unsafe_filesystem=self.options.allow_unsafe_filesystem,
        )  # fmt: skip
        # The copy has some tombstones already, and has yet to read others: none of them may be dropped.
        self.tombstones.hold("compaction", 0)
        try:
            if self._compression_commit is not None:  # The copy follows the stored rule.
                await shield(self._compression_commit)
            await self.tombstones.wait_for_purge()
            compaction: Compaction = await _in_thread(start_compaction)
        except BaseException:
            self.tombstones.release("compaction")
            raise
        try:
            compacting(compaction)
            await _in_thread(compaction.copy)
            if after_copy is not None:
                await after_copy()
            for _ in range(limits.COMPACTION_ROUNDS_MAX):
                if await _in_thread(compaction.catch_up) < limits.COMPACTION_LAST_ROWS:
                    break
            before_switch()
        except BaseException:
            compaction.cancel()
            await _in_thread(compaction.close)
            self.tombstones.release("compaction")
            raise
        try:
            await self.contents.stop()
            await self.tombstones.stop()
            await _in_thread(self._writer.close)
            await _in_thread(compaction.catch_up)
            await _in_thread(compaction.finish)
        finally:
            await _in_thread(compaction.close)
            await self.close()
        return compaction.rows

    def delete_files(self) -> None:
        """Remove the files of a closed database. Blocks. The name is free as soon as it begins."""
        if self._directory is not None:
            remove_folder(self._directory)

    # ---- reads

    @property
    def last_etag(self) -> int:
        """Etag of the newest item; 0 when nothing was ever written."""
        try:
            return self._store.last_etag
        except EngineError as error:
            raise from_engine(error) from error

    @with_our_errors
    def position(self, name: str) -> int:
        """Return the number that `Batch.set_position` last stored under a name, such as a reader's etag, or 0."""
        return self._store.position(name)

    @property
    def change_vector(self) -> str:
        """The change vector of the database, which counts everything that is here; "" when nothing was ever written."""
        try:
            return self._store.change_vector
        except EngineError as error:
            raise from_engine(error) from error

    def get(self, id: str, *, metadata_only: bool = False) -> StoredDocument | None:
        """The document of that id with its JSON, or None."""
        try:
            return self._reader.get(id, metadata_only)
        except EngineError as error:
            raise from_engine(error) from error

    def head(self, id: str) -> StoredDocument | None:
        """Return a document like `get`, but with empty bytes in the place of its JSON."""
        try:
            return self._reader.head(id)
        except EngineError as error:
            raise from_engine(error) from error

    def load(self, ids: Sequence[str], *, includes: Sequence[str] = (), metadata_only: bool = False) -> LoadedDocuments:
        """Load several documents and those that they include, as a ready-made response body."""
        try:
            return self._reader.load(list(ids), list(includes), metadata_only)
        except EngineError as error:
            raise from_engine(error) from error

    @with_our_errors
    def list_by_prefix(
        self, prefix: str, *, matches: str = "", exclude: str = "", start_after: str = "", start: int = 0,
        page_size: int = PAGE_SIZE_MAX, metadata_only: bool = False,
    ) -> bytes:  # fmt: skip
        """Documents whose ids have a prefix, in order of the lower-cased ids: {"Results":[...]}.

        matches, exclude: patterns of `*` and `?` for what follows the prefix, with `|` between them.
        """
        return self._reader.list_by_prefix(
            prefix, matches=matches, exclude=exclude, start_after=start_after, start=start, page_size=page_size,
            metadata_only=metadata_only,
        )  # fmt: skip

    @with_our_errors
    def list_recent(self, *, start: int = 0, page_size: int = PAGE_SIZE_MAX, metadata_only: bool = False) -> bytes:
        """All documents, newest change first: {"Results":[...]}."""
        return self._reader.list_recent(start=start, page_size=page_size, metadata_only=metadata_only)

    @with_our_errors
    def list_collection(
        self, collection: str, *, start: int = 0, page_size: int = PAGE_SIZE_MAX, descending: bool = False
    ) -> bytes:
        """Documents of a collection in order of their last change: {"Results":[...]}."""
        return self._reader.list_collection(collection, start=start, page_size=page_size, descending=descending)

    @with_our_errors
    def stream(
        self, *, prefix: str | None = None, matches: str = "", exclude: str = "", start_after: str = "",
        start: int = 0, page_size: int = PAGE_SIZE_MAX, collection: str | None = None,
    ) -> DocumentStream:  # fmt: skip
        """JSON of each document, by prefix, of a collection, or all with the newest change first.

        Holds one snapshot until it is exhausted or closed.
        """
        if prefix is not None:
            stream = DocumentStream.by_prefix(self._store, prefix, matches, exclude, start_after, start, page_size)
        elif collection is not None:
            stream = DocumentStream.of_collection(self._store, collection, start, page_size)
        else:
            stream = DocumentStream.recent(self._store, start, page_size)
        self._streams.add(stream)
        return stream

    @with_our_errors
    def items_since(self, etag: int, *, count: int = PAGE_SIZE_MAX) -> Iterator[StreamItem]:
        """The item stream: documents and tombstones with a higher etag, in etag order, on one snapshot."""
        stream = DocumentStream.items_since(self._store, etag, count)
        self._streams.add(stream)
        return stream

    @with_our_errors
    def heads_since(self, etag: int, count: int) -> list[StreamItem]:
        """Up to `count` items of the item stream, with b"" for their JSON."""
        with closing(DocumentSnapshot(self._store)) as snapshot:
            return snapshot.heads_since(etag, count)

    def snapshot(self, origin: DocumentSnapshot | None = None) -> DocumentSnapshot:
        """Return a snapshot, for reads that belong together. Close it soon.

        With an `origin`, it has the same documents as that one. Each user needs its own, since it has settings.
        """
        try:
            snapshot = DocumentSnapshot(self._store, origin)
        except EngineError as error:
            raise from_engine(error) from error
        self._snapshots.add(snapshot)
        return snapshot

    def wide_snapshot(self) -> DocumentSnapshot:
        """Return a snapshot whose `get` and `head` also find the documents of other shards, as they are at that time.

        Such a read blocks, so on the event loop it raises WrongShard. Indexes must not use this, because nothing tells
        them when those documents change.
        """
        return self.widen(self.snapshot())

    def widen(self, snapshot: DocumentSnapshot, moment_id: str = "") -> DocumentSnapshot:
        """Let a snapshot of this database read other shards, now or at a moment that they hold, and return it."""
        if (reads := self.blocking_reads()) is not None:
            reads.moment_id = moment_id
            snapshot.elsewhere = reads.read
        return snapshot

    def blocking_reads(self) -> BlockingReads | None:
        """Return what a thread needs to read from other shards, or None if the database is not sharded."""
        neighbours = self.neighbours
        return None if neighbours is None else BlockingReads(neighbours, self._loop)

    def holds(self, id: str) -> bool:
        """Return whether an id belongs here, and not to another shard."""
        neighbours = self.neighbours
        return neighbours is None or neighbours.holds(id)

    async def fetch(self, id: str) -> StoredDocument | ForeignDocument | None:
        """Return a document like `get`, also one that another shard holds."""
        if self.neighbours is None or self.neighbours.holds(id):
            return self.get(id)
        (fetched,) = await self.neighbours.fetch([id])
        return with_our_errors(as_read)(fetched, True)

    @with_our_errors
    def extension_count(self, kind: Kind) -> int:
        """The number of live rows of a kind."""
        with closing(DocumentSnapshot(self._store)) as snapshot:
            return snapshot.extension_counts(kind)[0]

    @with_our_errors
    def collection_etags(self) -> Mapping[str, int]:
        """Etag of the last change of each collection, by its lower-case name."""
        # Every index asks after a commit. The etag is read first, so a result is never older than its etag says.
        last_etag = self._store.last_etag
        read_at, etags = self._collection_etags
        if read_at != last_etag:
            etags = {lower(name): etag for name, _, _, etag in self._store.collections()}
            with self._collection_etags_lock:
                if self._collection_etags[0] == read_at:  # otherwise another thread has stored a result since
                    self._collection_etags = last_etag, etags
        return etags

    def listen(self, listener: Callable[[], None]) -> None:
        """Call `listener()` on the loop soon after each commit.

        It gets no arguments: `last_etag` and `collection_etags` say what is new. It must be short, and may be called
        more often than there are commits.
        """
        self.owner.check()
        self._dispatcher.listen(listener)

    def note_commit(self) -> None:
        """Tell the listeners of a commit that the owner of the writer has made."""
        self._dispatcher.wake()

    def unlisten(self, listener: Callable[[], None]) -> None:
        self.owner.check()
        self._dispatcher.unlisten(listener)

    @with_our_errors
    def document_count(self) -> int:
        """Return the number of documents, which is much cheaper than all of `statistics`."""
        return self._store.counts()[0]

    @with_our_errors
    def collections(self) -> dict[str, int]:
        """The number of documents of each collection that has any, by the spelling that came first."""
        return {name: documents for name, documents, _, _ in self._store.collections() if documents}

    @property
    def failure(self) -> PynoriError | None:
        """The error of a failed sync, after which nothing can be written. None if there is none, or after closing."""
        try:
            error = self._store.failure
        except EngineError:
            return None
        return None if error is None else from_engine(error)

    @with_our_errors
    def write_counts(self) -> tuple[int, int]:
        """Return how many transactions the writer has got, and a number that grows while it makes progress."""
        counters = self._writer.counters()
        return counters["transactions"], counters["commits"]

    @with_our_errors
    def queue_count(self) -> int:
        """Return how many transactions wait for the writer."""
        return self._writer.counters()["queue_count"]

    @with_our_errors
    def statistics(self) -> DatabaseStatistics:
        """Counts, sizes and counters of this moment."""
        documents, tombstones, last_etag, _ = self._store.counts()
        return DatabaseStatistics.of(
            documents, tombstones, self._store.conflict_counts(), last_etag, self._store.change_vector,
            len(self.collections()), self.size_bytes(), self._store.environment(), self._writer.counters(),
        )  # fmt: skip

    @with_our_errors
    def space(self, *, collections: bool = False) -> SpaceReport:
        """Where the bytes are. With `collections` every row is read, so call it in a thread then."""
        return SpaceReport.of(self._store, self._directory, collections=collections)

    @with_our_errors
    def collection_spaces(self) -> list[CollectionSpace]:
        """Count the rows of each collection and their bytes. The first call reads all rows, so use a thread."""
        with self._counting, closing(self.snapshot()) as snapshot:
            self._row_counts = counts = count_rows(snapshot, self._row_counts)
        return counts.collections

    @with_our_errors
    def known_collection_spaces(self) -> list[CollectionSpace] | None:
        """Return the last result of `collection_spaces` if no row has come or gone since, and otherwise None."""
        counts = self._row_counts
        with closing(DocumentSnapshot(self._store)) as snapshot:
            return counts.collections if counts is not None and counts.describe(snapshot) else None

    @with_our_errors
    def scrub(self, page: int, pages_max: int) -> tuple[int, int, list[tuple[int, int, str]]]:
        """Verify up to `pages_max` pages from `page` on, reading them from the disk instead of the cache. Blocks.

        Return the page at which to continue (0 at the end), the number of pages read, and (first page, page count,
        reason) for each damaged range.
        """
        return scrub(self._store, page, pages_max)

    @with_our_errors
    def size_bytes(self) -> int:
        """Return what the files take on the disk, or the size of the data of a database in memory."""
        if self._directory is None:
            return self._store.environment()["file_bytes"]
        return directory_size_bytes(self._directory)

    # ---- writes

    @with_our_errors
    def exempt_versions_before(self, ticks: int) -> None:
        """Tell the writer when the copy that fills this instance began, in ticks, or 0 once the instance is complete.

        Versions that were written before that time neither create nor purge revisions (see EXTENSIONS.md).
        """
        self._writer.exempt_versions_before(ticks)

    @with_our_errors
    def enforce_unique(
        self,
        rules: Sequence[UniqueRule],
        suspension: Suspension | None = None,
        is_shard: bool = False,
        former_names: FormerNames | None = None,
    ) -> None:
        """Check all later batches against these rules. The next one waits until a new rule's documents are read.

        With a `suspension`, they refuse every new value, because another instance may be taking it. In a shard,
        they refuse one that the batch has not claimed in all shards. No batch may hide a value under `former_names`.
        """
        self._writer.enforce_unique(encode_rules(rules, suspension, is_shard, former_names))
        self.unique_rules = tuple(rules)
        ruled_names = {*(rule.collection for rule in rules), *(former_names or ())}
        self._ruled_collections = CollectionFilter(set(map(key_of, ruled_names)))

    def has_ruled_put(self, batch: Batch) -> bool:
        """Return whether a batch puts a document into a collection that has a unique rule or former names."""
        return self._ruled_collections.size_bytes(batch) > 0

    @with_our_errors
    def compress_by(self, rule: bytes) -> None:
        """Compress later writes by a rule (TABLES.md), or not at all if it is empty, and store it in the files."""
        if self._compression_rule is None:
            with self.snapshot() as snapshot:
                records = dict(backup_records(snapshot, False, _COMPRESSION_KEY, 1))
            self._compression_rule = records.get(_COMPRESSION_KEY, b"")
        if rule == self._compression_rule:
            return
        self._writer.compress_by(rule)
        self._compression_rule = rule
        with contextlib.suppress(PynoriError):  # If this commit fails, the next one stores the rule.
            self._compression_commit = asyncio.gather(self.finish_writes(), return_exceptions=True)

    @with_our_errors
    def limit_ages(self, ticks: int) -> None:
        """Set the latest time, in ticks, by which the age of revisions is judged. 0 means no limit."""
        self._writer.limit_ages(ticks)

    @with_our_errors
    def limit_time(self, margin_ms: int | None) -> None:
        """Date no write later than the clock's current time plus `margin_ms`, which may be negative. None: no limit."""
        self._writer.limit_time(margin_ms)

    def mark_restored(self) -> None:
        """End generated ids with a tag of this instance, so that they differ from those of lost documents."""
        self.is_restored = True
        self.end_ids_with(unique_id_tag(self.node_tag, self._store.database_id))

    @with_our_errors
    def end_ids_with(self, tag: str) -> None:
        """Set the tag with which generated ids end."""
        self._writer.end_ids_with(tag.encode())
        self.id_tag = tag

    @with_our_errors
    def checkpoint(self) -> None:
        """Write all commits to their place in the data file, so that journals can be used again. Blocks."""
        self._store.checkpoint()

    def batch(self) -> Batch:
        """A new, empty batch."""
        return Batch()

    def client_batch(self, separator: str) -> Batch:
        """Return a batch for the puts of a client, which also completes the ids that end in `separator`."""
        batch = Batch()
        batch.separator = separator
        return batch

    def submit(self, batch: Batch, skips_validation: bool = False) -> asyncio.Future[list[CommandResult]]:
        """Write a batch as one transaction: all of it or nothing. The batch cannot be used again.

        A batch that takes long to validate, meets a lock or concerns other shards may be overtaken by later ones.
        """
        return self.admission.submit(batch, False, skips_validation)

    def submit_here(
        self, batch: Batch, is_accepted: bool = False, timestamp: int = 0
    ) -> asyncio.Future[list[CommandResult]]:
        """Submit a validated batch directly to the writer, bypassing locks and the fence that stops a shard's writes.

        timestamp: the ticks that several shards have agreed on for their parts of a batch. 0 means the present.
        """
        return self.admission.submit_here(batch, is_accepted, timestamp)

    @with_our_errors
    def next_timestamp(self) -> int:
        """Return the ticks that a write would get now."""
        return self._writer.next_timestamp()

    def finish_writes(self) -> asyncio.Future[list[CommandResult]]:
        """Return a future that ends after all batches that the writer has now. A full disk does not refuse it."""
        return self.submit_here(barrier_batch())

    def submit_accepted(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """Submit a batch even if the database has reached its size limit."""
        return self.admission.submit_accepted(batch)

    def put(
        self, id: str, body: bytes, expected_change_vector: str | None = None, separator: str = "/"
    ) -> asyncio.Future[CommandResult]:
        """Store a document. An expected change vector of None checks nothing, and "" means that it must not exist."""
        batch = self.client_batch(separator)
        try:
            batch.put(id, body, expected_change_vector)
            return self.admission.submit_single(batch)
        except EngineError as error:
            raise from_engine(error) from error

    def delete(self, id: str, expected_change_vector: str | None = None) -> asyncio.Future[CommandResult]:
        """Delete a document; deleting a missing one succeeds unless a change vector is expected."""
        self.admission.check_writable()
        batch = Batch()
        try:
            batch.delete(id, expected_change_vector)
            return self.admission.submit_single(batch)
        except EngineError as error:
            raise from_engine(error) from error

    def extend(self, *commands: ExtensionCommand) -> asyncio.Future[list[CommandResult]]:
        """Change attachments, counters, time series or revisions in one transaction."""
        batch = Batch()
        try:
            for command in commands:
                command.add(batch)
        except EngineError as error:
            raise from_engine(error) from error
        return self.submit(batch)

    @property
    def patches(self) -> Preparer:
        if self._patches is None:
            self._patches = self._new_patches()
        return self._patches

    def _new_patches(self) -> Preparer:
        from pynori.documents.prepare import Preparer

        return Preparer(self, self._scripts, self._clock, self.value_of)

    def prepare(self, commands: Sequence[Command], separator: str = "/") -> asyncio.Future[Results]:
        """Submit commands that include patches. Each patch sees the changes of the commands before it."""
        return self.patches.submit(commands, separator=separator)

    def execute(self, batch: Batch) -> list[CommandResult]:
        """Write a batch and block until it is durable, without the GIL. Use it in threads, or without an event loop."""
        self.admission.check_writable()
        try:
            return self._writer.execute(batch)
        except EngineError as error:
            raise from_engine(error) from error
        finally:
            self._dispatcher.wake()  # also after a failure, which may have committed something

    # ---- other instances

    @with_our_errors
    def outgoing(
        self, since: int, skip: str, items_max: int, bytes_max: int, own: str = "", *,
        until: tuple[int, int] = (0, 0), buckets: bytes | None = None,
    ) -> Outgoing:  # fmt: skip
        """Read the items after the etag `since` from one snapshot, to replicate them to another instance. Blocks.

        The result has whole transactions, at least one, up to `items_max` and `bytes_max`.

        skip: the receiver's change vector. What it already has is left out.
        own: the receiver itself applies cluster-wide transactions from this one on, so they are left out too.
        until: a time in ticks and an etag. A transaction that is later than both is held back, with all after it.
        buckets: the buckets that the receiver holds, if it is a shard. The items of other buckets are left out.
        """
        return outgoing(self._store, since, skip, items_max, bytes_max, own, *until, buckets)

    def replicated_position(self, source: str) -> int:
        """The etag up to which the instance `source` has been replicated to here; 0: nothing yet."""
        return self.position(REPLICATION_POSITION + source)

    @with_our_errors
    def frame_batch(self, frame: bytes, source: str, position: int, vector: str) -> Batch:
        """Return the batch for `apply_batch`, which stores a frame of replicated items and the sender's position.

        It takes milliseconds per megabyte, and any thread may call it. It raises an error if the frame is malformed.

        frame: the encoded items, or b"" to store only the position.
        source: the database id of the sender.
        position: the etag up to which the sender's item stream has been read.
        vector: the sender's change vector if the frame completes one of its snapshots, and otherwise "".
        """
        batch = Batch()
        batch.set_position(REPLICATION_POSITION + source, position)
        add_frame(batch, frame or EMPTY_FRAME, vector)
        return batch

    def apply(self, frame: bytes, source: str, position: int, vector: str) -> asyncio.Future[Applied]:
        """Write the items of a frame as one transaction; see `frame_batch`."""
        return self.apply_batch(self.frame_batch(frame, source, position, vector))

    def apply_batch(self, batch: Batch) -> asyncio.Future[Applied]:
        """Write a batch from `frame_batch`. The two steps are separate so that a thread can build a large batch."""
        return self.admission.submit_frame(batch)

    @property
    def conflict_count(self) -> int:
        """How many ids are in conflict."""
        try:
            return self._store.conflict_counts()[0]
        except EngineError as error:
            raise from_engine(error) from error

    @with_our_errors
    def conflicted(self, after: str, count: int) -> list[str]:
        """Return up to `count` ids in conflict that follow `after`, in the order of the lower-cased ids."""
        return conflicted_ids(self._store, after, count)

    @with_our_errors
    def conflicts(self, id: str) -> list[Version]:
        """The versions of an id in conflict; empty when there is no conflict."""
        return conflict_versions(self._store, id)

    def resolve(self, id: str, body: bytes | None, versions: Sequence[str]) -> asyncio.Future[CommandResult]:
        """Resolve a conflict. The future gets a ConcurrencyError unless `versions` are exactly its change vectors.

        `body` is the JSON of the resulting document, or None to delete it. The new version's change vector covers these
        versions and nothing else, so instances that resolve a conflict to the same document create the same version.
        """
        batch = Batch()
        try:
            batch.resolve(id, body, versions)
            return self.admission.submit_resolution(batch)
        except EngineError as error:
            raise from_engine(error) from error

    # ---- id ranges

    @functools.cached_property
    def _hilo(self) -> HiloRanges:
        from pynori.documents.hilo import HiloRanges

        return HiloRanges(self, self._clock)

    async def next_hilo(
        self, tag: str, last_batch_size: int, last_range_at: str | None, separator: str, last_max: int
    ) -> HiloRange:
        """A range of numbers, from which a client makes ids on its own."""
        reservation = self.reserve_hilo(tag, last_batch_size, last_range_at, separator, last_max, self.id_tag)
        return reservation.range_up_to(await reservation.high)

    def reserve_hilo(
        self, tag: str, last_batch_size: int, last_range_at: str | None, separator: str, last_max: int, node_tag: str
    ) -> Reservation:
        """Begin `next_hilo`, for a caller that waits without a task or chooses the tag with which the ids end."""
        return self._hilo.reserve(tag, last_batch_size, last_range_at, separator, last_max, node_tag)

    def is_hilo_overtaken(self, tag: str, end: int) -> bool:
        """Return True if `return_hilo` would certainly change nothing, because a later range has been given out."""
        return self._hilo.is_overtaken(tag, end)

    def return_hilo(self, tag: str, end: int, last: int) -> asyncio.Future[int]:
        """Give back the numbers of a range that a client did not use, if no other range was given since."""
        return self._hilo.give_back(tag, end, last)

    def skip_hilo(self, tag: str, last: int) -> asyncio.Future[int]:
        """Store in the HiLo document of a tag that the numbers up to `last` are taken."""
        return self._hilo.skip(tag, last)


def barrier_batch() -> Batch:
    """Return a batch that changes nothing. Unlike an empty one, it goes to the writer."""
    barrier = Batch()
    note_command("barrier", b"", b"").add(barrier)  # erases a note that never exists
    return barrier


async def _in_thread(call: Callable[[], Any]) -> Any:
    try:
        return await asyncio.get_running_loop().run_in_executor(None, call)
    except EngineError as error:
        raise from_engine(error) from error
