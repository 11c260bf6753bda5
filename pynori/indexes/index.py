"""One index of a database as the rest of the server sees it: its state, its progress, and how to read or wait for it.

An Index belongs to the event loop, but its progress, its errors and its batches are set by its `Indexer`. Any thread
may call `read` and `moment`. An index can be replaced while somebody holds it. Then reading and waiting go on with its
successor, so that nobody fails because a definition has changed.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import msgspec
from pynori_core.base import Closed, CorruptError
from pynori_core.index import IndexSnapshot, IndexStore

from pynori import limits
from pynori.documents.statistics import directory_size_bytes
from pynori.errors import DatabaseClosed, IndexDiscarded, IndexDoesNotExist, OperationFailed
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import REPLACEMENT_PREFIX, IndexDefinition
from pynori.indexes.extension_feeder import ExtensionFeeder
from pynori.indexes.feeders import has_output
from pynori.indexes.feeding import HILO, Feeder, last_changes
from pynori.indexes.fields import FieldOptions
from pynori.indexes.moment import CatchesUp, Moment
from pynori.indexes.output import OutputPermit
from pynori.indexes.progress import IndexingError, IndexProgress, read_errors, with_errors, write_errors
from pynori.indexes.references import References
from pynori.indexes.settings import WorkSettings
from pynori.indexes.tables import Definition
from pynori.runtime.reporting import log
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.runtime.time.clock import wire_time
from pynori.text.filters import lower

if TYPE_CHECKING:
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.runtime.time.clock import Clock
    from pynori.vectors.embedder import Embedder

DISK_SIZE_VALID_MS = 1_000  # a checkpoint changes the size of the files without a batch


class BatchReport(msgspec.Struct, frozen=True):
    """One batch that was committed."""

    number: int
    started: str
    documents: int  # documents and tombstones that were looked at
    duration_ms: float
    more: bool

    def to_json(self) -> dict[str, Any]:
        return {
            "Id": self.number,
            "Started": self.started,
            "InputCount": self.documents,
            "DurationInMs": round(self.duration_ms, 2),
            "BatchIsFull": self.more,
        }


@dataclass(frozen=True, slots=True)
class WrittenSummary:
    """The JSON of an index's line in the statistics, with all that it depends on."""

    definition: Definition
    status: tuple[object, ...]
    json: msgspec.Raw


class Index:
    """One index. `name` begins with `ReplacementOf/` while it is built beside the one that it will replace."""

    # True while a new copy of a shard builds the index, which then runs even if it is disabled.
    is_being_filled = False

    def __init__(
        self,
        definition: Definition,
        database: Database,
        clock: Clock,
        created: str,
        *,
        store: IndexStore | None = None,
        path: Path | None = None,
        feeder: Feeder | None = None,
        references: References | None = None,
        broken: str | None = None,
        replaces: bool = False,
        output_permit: OutputPermit | None = None,
    ) -> None:
        self.definition = definition
        # A definition and its cached name, in one value so that no thread sees half of a change.
        self._named = definition, definition.name
        self.is_replacement = replaces
        self.created = created
        # A crash can lose published commits, whose numbers are then used again. So a number needs this beside it.
        self.opening = f"{created} {clock.now().timestamp()} {clock.monotonic_ms()}"
        self.path = path  # the folder of its storage; None if it is in memory or has none
        # None if the index is faulty.
        self.store = store
        self.feeder = feeder
        # The fields that its entries can have; None: any.
        self.declared_fields = None if feeder is None else feeder.declared_fields
        self.references = references
        self.output_permit = output_permit or OutputPermit()
        self.settings = WorkSettings()
        self.broken = broken  # why it is Faulty: it does not compile, or its files cannot be opened
        self.is_reopening = False  # it is `broken` only until a successor has opened its files again
        self.is_damaged = False  # the reason for `broken` is damage in its files
        self.is_outdated = False  # its terms have an earlier format, so a replacement is built beside it
        self.on_move: Callable[[], None] = lambda: None  # is called after each `move`
        self.is_paused = False
        self.batch_failure: str | None = None  # why the last batch failed; it is tried again
        self.was_current = False  # queries have seen it up to date since it was opened
        self.is_idle = False  # An automatic index that has not been queried for a while.
        self.is_superseded = False  # An automatic index that a wider, up-to-date one covers. It is deleted soon.
        self.has_replaced = False  # it took the place of an earlier definition without being built beside it
        self.successor: Index | None = None
        self.replacement: Index | None = None  # the index that is being built beside it, or has failed there
        self.is_deleted = False  # It was deleted, and no other index took its place.
        self.is_closed = False  # It was closed together with its database.
        self.last_query: datetime | None = None
        self.queried_ms = clock.monotonic_ms()  # When it was last queried, or else created.
        self._query_lock = threading.Lock()  # guards those two and `_covered`, which queries set in any thread
        self.mapped_per_second = 0.0
        self.batches: tuple[BatchReport, ...] = ()  # the latest ones
        self.is_rolled = False  # the cluster has been told that this node has finished its rolling deployment
        self.hurry = 0  # how many callers wait for the index, which makes its worker skip pauses
        self.admission = asyncio.Lock()  # keeps queries in order while their database has too many awaited snapshots
        self.rebuild_at_ms = 0.0  # If this automatic index is discarded, queries scan at least until then.
        self.wake: Callable[[], None] = _nobody
        self.announce: Callable[[], None] = _nobody  # Acts on the batches that other threads have run.
        self.tell_broken: Callable[[], object] = _nobody  # Reports damage to the worker. Any thread may call it.
        self._database = database
        self._clock = clock
        self._moved = asyncio.Event()
        # The cache of `is_stale`: the database's last etag, the progress, and the etag reached given these two.
        self._covered: tuple[int, IndexProgress, float] | None = None
        # The cache of `disk_size_bytes`: the progress and the time of the measurement, and its result.
        self._measured: tuple[IndexProgress, float, int] | None = None
        self.written_summary: WrittenSummary | None = None  # the cache of `statistics.summary_json`
        self._snapshots: SharedWeakSet[IndexSnapshot] = SharedWeakSet()  # the snapshots that `read` has handed out
        self._read_progress()

    def _read_progress(self) -> None:
        """Set what its batches change, from its last commit."""
        self.indexer: CatchesUp | None = None  # None until it has a worker
        self.progress = IndexProgress()  # of the last commit that readers see
        self.durable_progress: IndexProgress | None = None  # what a crash would leave, if that may be less
        # Documents with this last etag are known to need nothing more than readers see. The engine reads it, too.
        self.current_etag: int | None = None
        self._current_etag_lock = threading.Lock()
        # How many changes of compare-exchange values it has seen. -1 means that those made while it was closed are
        # still to be found.
        self.values_seen = -1
        self.errors: list[IndexingError] = []
        self.merge_errors: list[IndexingError] = []  # Errors from merging the groups of all shards. Not stored.
        if self.store is not None:
            with self.store.read() as snapshot:
                self.progress = IndexProgress.read(snapshot)
                self.errors = read_errors(snapshot)

    # ------------------------------------------------------------ what it is

    @property
    def name(self) -> str:
        # The name is cached, because every query reads it and an automatic index derives it from its fields.
        definition = self.definition
        cached_definition, name = self._named
        if cached_definition is not definition:
            name = definition.name
            self._named = definition, name
        return REPLACEMENT_PREFIX + name if self.is_replacement else name

    @property
    def is_auto(self) -> bool:
        return isinstance(self.definition, AutoIndexDefinition)

    @property
    def is_map_reduce(self) -> bool:
        return self.definition.is_map_reduce

    @property
    def stores_results(self) -> bool:
        """Whether its entries are results in themselves, not documents: groups, counters or time series segments."""
        return self.is_map_reduce or isinstance(self.feeder, ExtensionFeeder)

    @property
    def has_lost_output(self) -> bool:
        """Whether a newer index has taken over its output collection. It must then be rebuilt to write again."""
        return self.output_permit.is_revoked and has_output(self.definition)

    @property
    def collections(self) -> tuple[str, ...] | None:
        """Collections that it reads; None: all."""
        return None if self.feeder is None else self.feeder.collections

    @property
    def type(self) -> str:
        return "Faulty" if self.store is None else self.definition.type

    @property
    def failure(self) -> str | None:
        """The reason why the index cannot be queried, or None if it can."""
        return self.progress.failure if self.broken is None else self.broken

    @property
    def is_unfit(self) -> bool:
        """Whether it has failed, or cannot catch up because its batches fail. Any thread may read this.

        An index that embeds text may fail for its model, which would fail a scan too.
        """
        if self.failure is not None:
            return True
        return self.batch_failure is not None and not self.definition.may_embed and self.is_stale()

    @property
    def is_discarded(self) -> bool:
        """Whether it is an automatic index of which only the definition is left."""
        return self.is_auto and self.store is None and self.path is None and self.broken is not None

    @property
    def state(self) -> str:
        """Normal, Disabled, Idle or Error."""
        if self.broken is not None or self.progress.failure is not None:
            return "Error"
        return "Idle" if self.is_idle and self.definition.state == "Normal" else self.definition.state

    @property
    def status(self) -> str:
        """Running, Paused, Disabled or Pending: what the worker does."""
        if self.state in ("Disabled", "Error"):
            return "Disabled"
        return "Paused" if self.is_paused else "Running"

    @property
    def is_enabled(self) -> bool:
        """Whether the index processes changes, or would if it were not paused."""
        if self.store is None:
            return False
        return self.state in ("Normal", "Idle") or (self.is_being_filled and self.failure is None)

    @property
    def may_run(self) -> bool:
        return self.is_enabled and not self.is_paused

    def disk_size_bytes(self) -> int:
        """Return the size of its files. They are measured again after each batch, and after DISK_SIZE_VALID_MS."""
        if self.path is None:
            return 0
        progress = self.progress
        now_ms = self._clock.monotonic_ms()
        if self._measured is not None:
            measured_progress, measured_ms, size_bytes = self._measured
            if measured_progress is progress and now_ms < measured_ms + DISK_SIZE_VALID_MS:
                return size_bytes
        try:
            size_bytes = directory_size_bytes(self.path)
        except FileNotFoundError:
            return 0
        self._measured = progress, now_ms, size_bytes
        return size_bytes

    def options_of(self, field: str) -> FieldOptions:
        """Return the options of a field. In an automatic index, they follow from the field's name."""
        if isinstance(self.definition, IndexDefinition):
            return self.definition.options_of(field)
        if field.startswith("search("):
            return FieldOptions(indexing="Search")
        return FieldOptions(indexing="Exact") if field.startswith("exact(") else FieldOptions()

    @property
    def embedder(self) -> Embedder | None:
        return self._database.options.embedder

    # ------------------------------------------------------------ reading

    @property
    def latest(self) -> Index:
        """The index that currently stands in for this one: the end of its chain of successors, or itself."""
        index: Index = self
        while index.successor is not None:
            index = index.successor
        return index

    def read(self) -> IndexSnapshot:
        """Return a snapshot of the index's last commit, which the caller must close soon. Any thread may call this.

        Raises: OperationFailed for an index that has failed; IndexDoesNotExist when it was deleted meanwhile;
        DatabaseClosed.
        """
        index = self.latest
        index.check_usable()
        assert index.store is not None
        try:
            snapshot = index.store.read()
            snapshot.on_damage = index.isolate
            index._snapshots.add(snapshot)
            return snapshot
        except CorruptError as error:
            index.isolate(error)
        except Closed:
            if index.successor is not None:
                return index.successor.read()
            if index.is_closed:
                raise DatabaseClosed(f"the database '{self._database.name}' is closed") from None
            raise IndexDoesNotExist(f"There is no index with '{index.name}' name.") from None

    def moment(self) -> Moment:
        """Return the index as it is, with the present documents. Any thread may call this. Raises as `read` does.

        This is the index itself, not its successor: the caller starts again if `successor` is set afterwards.
        """
        # In this order: the entries have at least this progress, and the documents have all that the entries show.
        current_etag = self.current_etag
        progress = self.progress
        misses_values = self._misses_values(None)
        entries = self.read()
        try:
            documents = self._database.snapshot()
        except BaseException:
            entries.close()
            raise
        moment = Moment(entries, documents, 0, is_stale=True)
        try:
            moment.last_etag = documents.counts()[2]
            is_known = moment.last_etag == current_etag
            moment.is_stale = not is_known and (misses_values or self._lags_behind(progress, documents))
        except BaseException:
            moment.close()
            raise
        if not (is_known or moment.is_stale):
            self._note_current(moment.last_etag)
        return moment

    @property
    def is_known_current(self) -> bool:
        """Whether nothing has been written since the index last had all documents."""
        return self.current_etag == self._database.last_etag

    def exact_moment(self, documents: DocumentSnapshot, last_etag: int) -> Moment:
        """Return the moment of documents that the index has caught up with. The caller keeps it from going further."""
        moment = Moment(self.read(), documents, last_etag, is_stale=False)
        self._note_current(last_etag)
        return moment

    def _note_current(self, last_etag: int) -> None:
        """Set `current_etag`, unless the index can become stale without a new etag.

        The engine reads an index with that etag without asking Python, so an incomplete one does not get it.
        """
        if self.progress.is_incomplete:
            return
        if self.feeder is not None and not self.feeder.reads_values and self.successor is None:
            with self._current_etag_lock:
                self.current_etag = last_etag

    def isolate(self, error: CorruptError) -> NoReturn:
        """Called when a reader meets damage in the files: from now on nobody reads or writes them. From any thread.

        Raises OperationFailed, as every later query does, or IndexDiscarded for an automatic index.
        """
        if self.broken is None:
            self.broken = str(error)
            self.is_damaged = True
            log.error("indexes", f"index {self.name} is damaged: {error}", db=self._database.name)
            self.tell_broken()
        raise (IndexDiscarded if self.is_auto else OperationFailed)(self._why_faulty()) from error

    def _why_faulty(self) -> str:
        return f"Index '{self.name}' is faulty and cannot be queried: {self.broken}"

    def end_reading(self) -> None:
        """Close every snapshot that was handed out, since the database closes."""
        for snapshot in self._snapshots.members():
            snapshot.close()

    def check_usable(self) -> None:
        """Raises OperationFailed, with the reason, when the index cannot answer queries."""
        if self.broken is not None:
            raise OperationFailed(self._why_faulty())
        if self.progress.failure is not None:
            why = self.progress.failure
            raise OperationFailed(f"Index '{self.name}' is in error state and cannot be queried: {why}")

    def note_query(self) -> None:
        """Remember that a query has asked the index. Any thread may call this."""
        with self._query_lock:
            self.last_query = self._clock.now()
            self.queried_ms = self._clock.monotonic_ms()

    def take_last_query_of(self, predecessor: Index) -> None:
        """Count the last query of the index whose place this one takes as its own."""
        with self._query_lock:
            self.last_query = predecessor.last_query
            self.queried_ms = predecessor.queried_ms

    # ------------------------------------------------------------ how far it has come

    def cutoffs(self) -> tuple[int, int]:
        """Return the arguments for `is_stale` that stand for everything written up to now."""
        return self._database.last_etag, self._database.value_changes

    def is_stale(self, cutoff_etag: int | None = None, value_changes: int | None = None) -> bool:
        """Whether documents up to an etag (None: all) may be missing.

        value_changes: how many changes of compare-exchange values it must have seen; None: all.
        """
        if self.feeder is None or self._misses_values(value_changes):
            return True
        return self._covered_etag(self._database.last_etag) < (math.inf if cutoff_etag is None else cutoff_etag)

    def is_stale_at(self, last_etag: int) -> bool:
        """Return what `is_stale()` does, for a caller that has just read the database's last etag."""
        if self.feeder is None or (self.feeder.reads_values and self._misses_values(None)):
            return True
        return self._covered_etag(last_etag) < math.inf

    def is_behind(self, documents: DocumentSnapshot) -> bool:
        """Return whether a batch over these documents would find something to do."""
        return self._misses_values(None) or self._lags_behind(self.progress, documents)

    def _lags_behind(self, progress: IndexProgress, documents: DocumentSnapshot) -> bool:
        feeder = self.feeder
        if feeder is None:
            return True
        changed = last_changes(feeder, documents)
        if isinstance(feeder, ExtensionFeeder):
            return bool(self._lags_in(progress, changed, dict.fromkeys(changed, feeder.last_etag(documents))))
        if feeder.collections is None or feeder.loaded_collections:
            return bool(self._lags_in(progress, changed, changed))
        return any(etag > progress.etag_of(name) for name, etag in changed.items())

    def _covered_etag(self, last_etag: int) -> float:
        """Return the etag up to which no document is missing, or infinity if none is."""
        # Every query and every waiting save needs this, so it is cached until something is written or indexed.
        progress = self.progress
        covered = self._covered
        if covered is None or covered[0] != last_etag or covered[1] is not progress:
            etag = min((reached for *_, reached in self._lags(progress)), default=math.inf)
            with self._query_lock:
                self._covered = covered = last_etag, progress, etag
        return covered[2]

    def staleness_reasons(self, cutoff_etag: int | None = None) -> list[str]:
        """The reasons why the index is stale, for people; none when it is not."""
        values = ["There are still some compare-exchange values to process."] if self._misses_values(None) else []
        if self.feeder is None:
            return ["the index is faulty"]
        return values + [
            f"There are still some {what} to process from collection '{name}'. "
            f"The last document etag in that collection is '{last}', the index has reached '{reached}'."
            for what, name, last, reached in self._lags(self.progress)
            if cutoff_etag is None or cutoff_etag > reached
        ]

    def _misses_values(self, value_changes: int | None) -> bool:
        """Return whether a compare-exchange value that the maps have read may have changed since."""
        if self.feeder is None or not self.feeder.reads_values:
            return False
        return self.values_seen < (self._database.value_changes if value_changes is None else value_changes)

    def _lags(self, progress: IndexProgress) -> list[tuple[str, str, int, int]]:
        """Return where the index is behind.

        Each tuple has the kind of pending work, the collection, its last etag, and the etag that the index has reached.
        """
        changed = self._database.collection_etags()
        return self._lags_in(progress, changed, self.source_etags(changed))

    def _lags_in(
        self, progress: IndexProgress, changed: Mapping[str, int], source_etags: Mapping[str, int]
    ) -> list[tuple[str, str, int, int]]:
        loaded = frozenset() if self.feeder is None else self.feeder.loaded_collections
        names: Collection[str] = changed if None in loaded else [name for name in loaded if name is not None]
        positions = [
            ("documents", name, source_etags.get(name, 0), progress.etag_of(name))
            for name in self._read_collection_names(changed)
        ]
        positions += [
            ("document references", name, changed.get(name, 0), progress.references.get(name, 0)) for name in names
        ]
        return [(what, name, last, reached) for what, name, last, reached in positions if last > reached]

    def source_etags(self, changed: Mapping[str, int]) -> Mapping[str, int]:
        """Return the etag up to which it has to read each collection. changed: the last document etag of each."""
        if not isinstance(self.feeder, ExtensionFeeder):
            return changed
        with closing(self._database.snapshot()) as documents:
            return dict.fromkeys(changed, self.feeder.last_etag(documents))

    def _read_collection_names(self, changed: Mapping[str, int]) -> list[str]:
        if self.collections is None:
            return [name for name in changed if name != HILO]
        return [lower(name) for name in self.collections]

    def has_work(self) -> bool:
        return self.may_run and self.is_stale()

    def concerns(self, collections: Collection[str] | None) -> bool:
        """Whether the index reads or loads from one of these collections (lower case; None: from any)."""
        loaded = frozenset() if self.feeder is None else self.feeder.loaded_collections
        if self.collections is None or collections is None or None in loaded:
            return True
        reads = {lower(name) for name in self.collections} | loaded
        return any(name in collections for name in reads)

    @property
    def tombstones_needed_from(self) -> int:
        """The etag up to which the index has read tombstones for good. It may still need the later ones."""
        last_etag = self._database.last_etag
        progress = self.progress
        is_stale = self.is_stale()
        durable_progress = self.durable_progress  # read last, since a batch sets it first
        if not is_stale and durable_progress is None:
            return last_etag
        progress = durable_progress or progress
        names = self._read_collection_names(self._database.collection_etags())
        etags = [progress.etag_of(name) for name in names]
        if self.feeder is not None:
            etags += [progress.references.get(name, 0) for name in self.feeder.loaded_collections if name]
        return min(etags, default=0)

    # ------------------------------------------------------------ waiting

    async def wait_non_stale(self, cutoff_etag: int | None = None, timeout_s: float = 15.0) -> bool:
        """Wait until documents up to an etag (None: all there are now) are in the index.

        False when the time has run out, or when the index has failed, was deleted or is closed.
        """
        cutoff = self._database.last_etag if cutoff_etag is None else cutoff_etag
        value_changes = self._database.value_changes
        try:
            async with asyncio.timeout(min(timeout_s, limits.INDEX_WAIT_MS_MAX / 1_000)):
                while True:
                    index = self.latest
                    if index.is_closed:
                        return False
                    if not index.is_stale(cutoff, value_changes):
                        index.announce()  # a replacement takes over then
                        return True
                    has_failed = index.state == "Error" and not (index.is_enabled or index.is_reopening)
                    if has_failed or index.is_deleted:
                        return False
                    await index.wait_moved()
        except TimeoutError:
            return False

    def catch_up_with(self, documents: DocumentSnapshot, is_exact: bool = False) -> Future[Moment | None]:
        """Have the worker bring the index up to a snapshot, as `Indexer.aim_at` describes.

        A caller that does not take the moment must pass the future to `targets.give_up`.
        """
        assert self.indexer is not None
        reached = self.indexer.aim_at(documents, is_exact)
        asyncio.wrap_future(reached).add_done_callback(self._end_hurry)
        self.hurry += 1
        self.wake()
        return reached

    def _end_hurry(self, reached: asyncio.Future[Moment | None]) -> None:
        self.hurry -= 1

    async def wait_moved(self) -> None:
        """Return after the next commit of the index, or when something else about it changes."""
        self.hurry += 1
        try:
            self.wake()
            await self._moved.wait()
        finally:
            self.hurry -= 1

    def move(self) -> None:
        """Wake everyone who waits for the index, because its progress or its state has changed."""
        self._database.owner.check()
        moved, self._moved = self._moved, asyncio.Event()
        moved.set()
        self.on_move()

    # ------------------------------------------------------------ for the worker

    async def clear_errors(self) -> None:
        """Forget the errors of documents."""
        store = self.store
        self.errors = []
        self.merge_errors = []
        if store is not None:
            await asyncio.get_running_loop().run_in_executor(None, _clear_errors, store)

    def note_merge_errors(self, messages: list[str]) -> None:
        """Record why groups of a sharded database have no result. Every merge reports them, so skip known ones."""
        recorded_messages = {error.error for error in (*self.errors, *self.merge_errors)}
        now = wire_time(self._clock.now())
        new = [IndexingError(now, "", "Reduce", message) for message in messages if message not in recorded_messages]
        self.merge_errors = with_errors(self.merge_errors, new)

    def report_batch(self, began: str, document_count: int, duration_ms: float, was_full: bool) -> None:
        """Add a batch to the statistics. Only the indexer calls this, in the thread of the batch."""
        number = self.batches[-1].number + 1 if self.batches else 1
        report = BatchReport(number, began, document_count, duration_ms, was_full)
        self.batches = (*self.batches[1 - limits.INDEX_BATCHES_SHOWN :], report)
        self.mapped_per_second = document_count * 1_000.0 / max(duration_ms, 0.001)
        fields = {"db": self._database.name, "documents": document_count, "ms": round(duration_ms, 1)}
        log.debug("indexes", f"a batch of {self.name}", **fields)

    def retire(self, successor: Index | None) -> None:
        """Redirect everyone who holds this index to its successor. None means that the index was deleted."""
        self.successor = successor
        self.is_deleted = successor is None
        self.move()

    def to_json(self) -> dict[str, Any]:
        """Return the index's definition as clients read it."""
        if isinstance(self.definition, AutoIndexDefinition):
            return {**self.definition.shown(), "State": self.state}
        return {**self.definition.to_json(), "Name": self.name, "State": self.state}


def _clear_errors(store: IndexStore) -> None:
    with store.write() as writer:
        write_errors(writer, [])


def _nobody() -> None:
    """Do nothing. This is the callback of an index that has no worker."""
