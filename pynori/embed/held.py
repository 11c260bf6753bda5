"""The backend of an embedded database in the process that has its files open, which is said to *hold* them.

`Held` implements `api/backend.py` by calling the engine directly, in the caller's thread. Its subclass in `holder.py`
also serves other processes on the same folder.

So that opening a database stays quick, everything else is imported and started at its first use:

- the *parts*, such as expiration and revisions, which run on an event loop in a thread (`parts.py`);
- the indexes and the query service (`queries.py`).

Code that waits for the next commit, such as a watch, registers a callback that is called a *sleeper*.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self
from weakref import WeakSet

import msgspec
from pynori_core.base import Busy, EngineError
from pynori_core.documents import (
    Batch,
    CommandResult,
    DocumentReader,
    DocumentSnapshot,
    DocumentStore,
    StoredDocument,
    forget_texts,
    format_database_id,
)
from pynori_core.writer import DocumentWriter

from pynori import limits
from pynori.api.backend import Backend, Command, Edited, Query, Question, Transaction
from pynori.api.document import Document
from pynori.api.inline import Budget, NeedsThread, inline_read, require_thread
from pynori.api.names import folded
from pynori.api.options import Options
from pynori.api.records import Response, Stored, Written
from pynori.api.snapshot import Scan, sizes
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog, CatalogChange
from pynori.documents.collection_counts import count_collection
from pynori.documents.edits import Edit, EditDeclined
from pynori.documents.horizons import LAST_PURGED
from pynori.documents.statistics import DatabaseStatistics, directory_size_bytes
from pynori.documents.unique_rules import Upserted, UpsertRequest, encode_rules
from pynori.documents.watching import changes_after, needed_after
from pynori.documents.wire import ChangePage
from pynori.embed.edits import EmbeddedEditor, Execute
from pynori.embed.expiry import EmbeddedExpiry
from pynori.embed.finds import find_briefly
from pynori.embed.folder_record import read_record
from pynori.embed.ids import NewIds
from pynori.embed.lost_folder import from_commit
from pynori.embed.operations import HeldOperations
from pynori.embed.ownership import return_to_owner
from pynori.embed.purging import Purger
from pynori.embed.startup import many_imports
from pynori.embed.steps import result_of
from pynori.embed.store import MEMORY, open_store
from pynori.errors import (
    DatabaseClosed,
    DocumentConflict,
    OperationFailed,
    PynoriError,
    ReadOnly,
    from_engine,
    with_our_errors,
)
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.scheduling import green, threads
from pynori.runtime.time.clock import SystemClock

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.documents.guards import Guards, PrecedenceRequest
    from pynori.documents.precedence import PrecedenceQueue
    from pynori.embed.commits import EmbeddedCommitter
    from pynori.embed.parts import EmbeddedParts
    from pynori.embed.queries import EmbeddedQueries

with contextlib.suppress(RuntimeError):
    # Queries need this module, and it cannot be imported any more once the main thread has ended.
    import concurrent.futures.thread  # noqa: F401

CLOSED = "the database is closed, or was opened before a fork"
CHECKPOINT_PAUSE_MS = 10
TRIM_BYTES_MIN = 16 << 20  # Fewer changed pages are not worth a checkpoint.


def _charge_and_decode(stored: Stored) -> Document:
    if (budget := inline_read.budget) is not None:
        budget.charge_documents(0, len(stored.json))
    return Document.of(stored)


class Held(Backend):
    """The backend over an open store. It closes that and its `folder`, which is None in memory."""

    is_local = True
    reads_inline = True
    operations: HeldOperations

    _loading: green.PatchableLock[threading.RLock] = green.PatchableLock()

    def __init__(self, store: DocumentStore, folder: BoundFolder | None, options: Options) -> None:
        super().__init__(options.timeout_ms)
        self.operations = HeldOperations(self, folder, options)
        self.id = format_database_id(store.database_id)
        self.store = store
        self.key = options.database_key
        self.folder = folder
        self.name = "memory" if folder is None else folder.location.name
        self.location = MEMORY if folder is None else str(folder.location)
        self.closed = threading.Event()
        self._options = options
        self.expiry = EmbeddedExpiry(store, self.name, self.execute, options.read_only)
        self._reader = DocumentReader(store)
        self._reader.settle_expiry = self.expiry.settle
        self._writer = DocumentWriter(store)
        self._ids = NewIds(store, self._commit)
        self._writer.end_ids_with(self._ids.id_tag.encode())
        self._process_id = os.getpid()
        # Guards _snapshots, _closing and _sleepers. It is reentrant because a signal handler may write.
        self._lock = threading.RLock()
        self._snapshots: WeakSet[DocumentSnapshot] = WeakSet()
        self._closing = False
        self._loading = threading.RLock()  # guards _parts and _queries
        self._parts: EmbeddedParts | None = None
        self._precedence: PrecedenceQueue | None = None  # that of the parts
        self._queries: EmbeddedQueries | None = None
        self._sleepers: set[Callable[[], object]] = set()  # callbacks, each called once after the next commit
        try:
            if folder is not None:
                folder.bind_files()
            self.purger = Purger(self)
            self._record_at_open = record = read_record(self._directory, self.id, self.key)
            if record.has_all_rules and not options.read_only:
                self._writer.enforce_unique(
                    encode_rules(record.catalog.rules, former_names=record.catalog.former_names)
                )
            if record.needs_parts:
                self.parts()
            self._start_sweeps()
            if not options.read_only:
                with contextlib.suppress(PynoriError):  # Queries report damaged indexes, and the next order the rest.
                    if record.unfinished_ids:
                        self.operations.start_collection_operations()
        except BaseException:
            if self._parts is not None:
                self._parts.close()
            self._writer.close()
            store.close()
            raise

    @classmethod
    def open(cls, folder: BoundFolder, options: Options, *arguments: Any, create: bool) -> Self:
        """Open the files of a folder, which stays the caller's. `arguments` are for the constructor of a subclass."""
        own_folder = folder.copy()
        try:
            store = open_store(own_folder.path, create, options.database_key, options.read_only)
            return cls(store, own_folder, options, *arguments)
        except BaseException:
            own_folder.close()
            raise

    def finish_interrupted(self) -> None:
        """Wait for the renames and drops that were unfinished when the files were opened, while they make progress."""
        with contextlib.suppress(PynoriError):
            for id in self._record_at_open.unfinished_ids:
                progress = self.operations.collection_progress(id)
                while not (progress.has_ended or progress.obstacle):
                    progress = self.operations.collection_progress(id)

    @property
    def _directory(self) -> Path | None:
        return None if self.folder is None else self.folder.path

    def current_location(self) -> str:
        return MEMORY if self.folder is None else str(self.folder.current_location())

    @property
    def has_snapshots(self) -> bool:
        with self._lock:
            return not all(snapshot.closed for snapshot in self._snapshots)

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._process_id

    def _check_open(self) -> None:
        if self._closing or self.is_forked:
            raise DatabaseClosed(CLOSED)

    @with_our_errors
    def close(self) -> None:
        if self.is_forked:
            return
        self.purger.stop()
        with self._lock:
            if self._closing:
                return
            self._closing = True
            snapshots = list(self._snapshots)
        self._stop_background()
        self._writer.close()
        for snapshot in snapshots:
            snapshot.close()
        try:
            self._close_store()
        finally:
            self._return_files()
            self.closed.set()
            if self.folder is not None:
                self.folder.close()

    def _close_store(self) -> None:
        while True:
            try:
                self.store.close()
                if self.key is not None:
                    forget_texts()
                return
            except Busy:
                # Another thread is still reading. New reads are refused by now, so the wait will end.
                threads.sleep(limits.CLOSE_POLL_MS)

    def release(self) -> None:
        if not self.is_forked:
            self.purger.stop()
            self._stop_background()
            self._return_files()

    def _return_files(self) -> None:
        if self.folder is not None and not self._options.read_only and not self.closed.is_set():
            return_to_owner(self.folder.path)

    def _stop_background(self) -> None:
        self._wake()
        with self._loading:
            if self._parts is not None:
                self._parts.close()
                self._parts = self._queries = None
        with contextlib.suppress(PynoriError):  # on failure, the reserved id numbers stay unused
            self._ids.give_back()

    def database_id(self) -> str:
        return self.id

    # ---- reads

    @with_our_errors
    def read(self, id: str) -> StoredDocument | None:
        return self._reader.get(id)

    def reads_at_once(self) -> bool:
        try:
            return not self.expiry.is_due()
        except EngineError:  # The read raises it.
            return True

    def reader(self, kept: object) -> Callable[[str], StoredDocument | None]:
        """Return the engine's own `get` method, which keeps `kept` alive for as long as it is referenced."""

        def translate(error: EngineError, _: object = kept) -> PynoriError:
            return from_engine(error)

        reader = DocumentReader(self.store, translate)
        reader.settle_expiry = self.expiry.settle
        return reader.get

    @with_our_errors
    def head(self, id: str) -> StoredDocument | None:
        self.expiry.settle()
        return self._reader.head(id)

    def load(self, ids: Sequence[str], is_latest: bool = True) -> dict[str, Stored]:
        try:
            self.expiry.settle()
            if (budget := inline_read.budget) is not None:
                self._charge_load(ids, budget)
            versions = self._reader.get_many(ids)
        except EngineError as error:
            raise from_engine(error) from error
        return {folded(stored.id): stored for stored in versions if stored is not None}

    def find_directly(self, collection: str, plan_json: bytes, skip: int) -> tuple[list[StoredDocument], int] | None:
        try:
            self.expiry.settle()
            return find_briefly(self.store, collection, plan_json, skip, inline_read.budget)
        except EngineError as error:
            raise from_engine(error) from error

    @with_our_errors
    def ask(self, questions: Sequence[Question]) -> list[Response]:
        self.expiry.settle()
        return list(map(self._answer, questions))

    def _answer(self, question: Question) -> Response:
        if isinstance(question, Query):
            return self._queries_for(question).answer(question)[0]
        if (budget := inline_read.budget) is not None:
            if question.includes:
                raise NeedsThread
            self._charge_load(question.ids, budget)
        return self._reader.load(list(question.ids), list(question.includes)).body

    def _charge_load(self, ids: Sequence[str], budget: Budget) -> None:
        """Charge some documents one by one, since each may be large."""
        budget.charge_documents(len(ids), 0)
        for id in ids:
            with contextlib.suppress(EngineError):  # The load decides what is an error.
                if (stored := self._reader.get(id)) is not None:
                    budget.charge_documents(0, len(stored.json))

    @with_our_errors
    def ask_stamped(self, query: Query, is_latest: bool = False) -> tuple[Response, str]:
        self.expiry.settle()
        return self._queries_for(query).answer_stamped(query)

    @with_our_errors
    def hold_moment(self, queries: Sequence[Query], is_latest: bool = False) -> str:
        self.expiry.settle()
        return self.loaded_queries().hold_moment([query.body for query in queries])

    @with_our_errors
    def ask_held(self, moment_id: str, query: Query) -> bytes:
        return self._queries_for(query).answer_held(moment_id, query.body)

    @with_our_errors
    def release_moment(self, moment_id: str) -> None:
        self.loaded_queries().held_moments.release(moment_id)

    def _queries_for(self, query: Query) -> EmbeddedQueries:
        """Return what runs queries, after checking the embedding model if this one may use it."""
        if self._options.embed is not None and b"vector.search" in query.body.lower():
            require_thread()
            self.operations.check_model()
        return self.loaded_queries()

    @with_our_errors
    def format_file(self, documents: Sequence[bytes], form: str) -> bytes:
        from pynori.queries.results.files import whole_file

        return whole_file(documents, form)

    @with_our_errors
    def collections(self) -> dict[str, int]:
        self.expiry.settle()
        return sizes(self.store.collections())

    @with_our_errors
    def whole_counts(self, collection: str | None) -> dict[str, int]:
        if collection is None:
            return self.collections()
        with contextlib.closing(self.snapshot()) as snapshot:
            return count_collection(snapshot, collection)

    @with_our_errors
    def require_no_conflicts(self, collection: str | None, prefix: str = "") -> None:
        if self.store.conflict_counts()[0]:
            super().require_no_conflicts(collection, prefix)

    @with_our_errors
    def count(self) -> int:
        self.expiry.settle()
        return self.store.counts()[0]

    @with_our_errors
    def snapshot(self) -> DocumentSnapshot:
        self.expiry.settle()
        snapshot = DocumentSnapshot(self.store)
        with self._lock:
            if not self._closing:
                self._snapshots.add(snapshot)
                return snapshot
        snapshot.close()  # The database is closing, and `close` has already taken its list of snapshots.
        return snapshot

    def scan(
        self,
        prefix: str | None,
        collection: str | None,
        start_after: str,
        skip: int,
        limit: int | None,
        newest_first: bool,
    ) -> Scan[Document]:
        if (budget := inline_read.budget) is None:
            return super().scan(prefix, collection, start_after, skip, limit, newest_first)
        if limit is None:
            raise NeedsThread
        budget.charge_documents(skip + limit, 0)
        return super().scan(prefix, collection, start_after, skip, limit, newest_first).of(_charge_and_decode)

    @property
    def change_vector(self) -> str:
        return self.store.change_vector

    @with_our_errors
    def last_etag(self) -> int:
        return self.expiry.etag_at_open if self._options.read_only else self.store.last_etag

    @with_our_errors
    def statistics(self) -> DatabaseStatistics:
        self.expiry.settle()
        documents, tombstones, last_etag, _ = self.store.counts()
        environment = self.store.environment()
        size_bytes = directory_size_bytes(self._directory) if self._directory else environment["file_bytes"]
        return DatabaseStatistics.of(
            documents, tombstones, self.store.conflict_counts(), last_etag, self.store.change_vector,
            len(self.collections()), size_bytes, environment, self._writer.counters(),
        )  # fmt: skip

    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> ChangePage:
        committed = threading.Event()
        self._after_commit(committed.set)
        try:
            page = self._read_changes(position, collection)
            if page.changes or page.has_more or not committed.wait(wait_ms / 1_000):
                return page
            return self._read_changes(page.position, collection)
        finally:
            with self._lock:
                self._sleepers.discard(committed.set)

    def _read_changes(self, position: str | None, collection: str | None) -> ChangePage:
        with self._as_stored() as held:
            return changes_after(held, position, collection, checks_history=True)

    @contextlib.contextmanager
    def _as_stored(self) -> Iterator[Held]:
        """Give a backend without private commits (`expiry.py`), for a result that names etags and may be kept."""
        is_unchanged = with_our_errors(
            lambda: not self.expiry.documents.is_possible() and self.store.last_etag == self.expiry.etag_at_open
        )
        if not self._options.read_only or self.folder is None or is_unchanged():
            yield self
            return
        with contextlib.closing(Held.open(self.folder, self._options, create=False)) as held:
            held.expiry.is_suspended = True
            yield held

    def hold_deletions(self, position: str, earlier: object = None) -> object:
        return self.purger.hold(needed_after(position, self.id))

    @with_our_errors
    def last_purged_etag(self) -> int:
        return self.store.position(LAST_PURGED)

    def worker_socket(self, turn: int) -> socket.socket:
        parts = self.parts()
        own, served = socket.socketpair()
        try:
            parts.serve_worker(served)
        except BaseException:
            own.close()
            raise
        return own

    # ---- writes

    def transaction(self, checks: dict[str, str] | None = None) -> Transaction:
        return Transaction(checks=checks, is_native=True)

    def put(self, command: Command, free_id: str = "") -> Written:
        """Write one document. This fast path builds no `Transaction`, unless a transaction may have precedence."""
        if self._precedence and self._precedence.entries:
            return super().put(command, free_id)
        batch = Batch()
        try:
            if self.expiry.is_due():
                self._settle_for(command.id, free_id)
            if free_id:
                batch.check(free_id, "")
            batch.put(command.id, command.body or b"", command.expected, same_spelling=True)
            result = self._writer.execute(batch)[-1]
        except EngineError as error:
            raise from_commit(error, self.folder) from error
        if self._sleepers:
            self._wake()
        if self._parts is None and (command.body or b"").rfind(b'"@ttl"') >= 0:
            self._start_sweeps()
        return result

    def _settle_for(self, *ids: str) -> None:
        """Delete expired documents only if they could matter to a put that concerns these ids."""
        for id in ids:
            with contextlib.suppress(DocumentConflict):  # The put resolves it.
                self.read(id)
        if self.unique_rules():
            self.expiry.settle()

    def _start_sweeps(self) -> None:
        """Start the parts if a document has a `ttl`, so that it is deleted also while no call comes."""
        try:  # Each write comes here, and `suppress` is slow.
            if self.expiry.documents.has_ttl() and not self._options.read_only:
                self.parts()
        except EngineError, PynoriError, RuntimeError:  # The calls delete it in any case.
            return

    @with_our_errors
    def write(self, transaction: Transaction) -> list[CommandResult]:
        # With precedence, its reads have settled. Otherwise steady expiries would outdate each of its attempts.
        if transaction.guards is None or not transaction.guards.precedence:
            self.expiry.settle()
        if transaction.guards is not None:
            return self._committer().commit_now(
                transaction.guards, transaction.native, lambda batch: self._write_now(transaction.with_native(batch))
            )
        return self.after_transactions(transaction.native, lambda: self._write_now(transaction))

    @with_our_errors
    def confirm_reads(self, checks: dict[str, str], guards: Guards) -> None:
        """Raise ConcurrencyError if the documents or query results that a transaction has read have changed."""
        transaction = Transaction([], checks, guards=guards)
        if self._options.read_only:
            self.expiry.settle()
            self._committer().commit_now(guards, transaction.native, lambda batch: self.require_versions(transaction))
        else:
            self.write(transaction)

    def after_transactions(self, batch: Batch, write: Callable[[], list[CommandResult]]) -> list[CommandResult]:
        """Call `write` for a batch as soon as no transaction has precedence over it."""
        queue = self._precedence
        if queue is None or not queue.entries:
            return write()
        self._check_open()
        if (entry := queue.enter_if_blocked(batch)) is None:
            return write()
        try:
            queue.block(entry)
            return write()
        finally:
            queue.leave(entry)

    @property
    def has_one_writer(self) -> bool:
        return True

    @with_our_errors
    def edit(self, edit: Edit, execute: Execute | None = None) -> Edited | None:
        """Implement `Backend.edit`. `execute` replaces `execute_in_turn` for each attempt."""
        self.expiry.settle()
        editor = EmbeddedEditor(execute or self.execute_in_turn, self._database_for_finds)
        return editor.run_now(edit)

    @with_our_errors
    def upsert(self, request: UpsertRequest, execute: Execute | None = None) -> Upserted | None:
        """Implement `Backend.upsert`. `execute` replaces `execute_in_turn` for each attempt."""
        from pynori.documents.upserting import run_upsert

        self.expiry.settle()

        async def write(batch: Batch) -> Sequence[CommandResult]:
            return (execute or self.execute_in_turn)(batch)

        try:
            return result_of(run_upsert(request, self.unique_rules(), self.read, write))
        except EditDeclined:
            return None

    @with_our_errors
    def _database_for_finds(self) -> Database:
        """Return the database once it has the counts of earlier scans, which are kept with the queries."""
        self.loaded_queries()
        return self.parts().database

    def execute_in_turn(self, batch: Batch) -> list[CommandResult]:
        """Write a batch as soon as no transaction has precedence over it."""
        return self.after_transactions(batch, lambda: self.execute(batch))

    @with_our_errors
    def take_precedence(self, request: PrecedenceRequest) -> str:
        self.expiry.settle()
        return self._committer().give_precedence_now(request)

    def end_precedence(self, id: str) -> None:
        self.parts().database.precedence.end(id)

    def _committer(self) -> EmbeddedCommitter:
        from pynori.embed.commits import EmbeddedCommitter

        return EmbeddedCommitter(self.parts().database, self.loaded_queries)

    def _write_now(self, transaction: Transaction) -> list[CommandResult]:
        results = self.execute(transaction.native)
        if self._parts is None:
            self._start_sweeps()
        return results[len(transaction.checks) :]

    def execute(self, batch: Batch) -> list[CommandResult]:
        results = self._commit(batch)
        self._note_commit()
        return results

    def _commit(self, batch: Batch) -> list[CommandResult]:
        try:
            return self._writer.execute(batch)
        except EngineError as error:
            raise from_commit(error, self.folder) from error

    def _note_commit(self) -> None:
        """React to a commit that may have deleted documents."""
        self._wake()
        if not self._options.read_only:
            self.purger.note_commit()

    def _after_commit(self, sleeper: Callable[[], object]) -> None:
        """Register a function to be called once, after the next commit."""
        if self.is_forked:  # Another thread may have held the lock at the time of the fork.
            raise DatabaseClosed(CLOSED)
        with self._lock:
            self._sleepers.add(sleeper)

    def _wake(self) -> None:
        """Call the functions that wait for a commit, and forget them."""
        if not self._sleepers:
            return
        with self._lock:
            sleepers, self._sleepers = self._sleepers, set()
        for sleeper in sleepers:
            sleeper()

    def new_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        self._check_open()
        return self._ids.take(prefix, count, is_tagged)

    def pass_numbers_on(self, old_prefix: str, new_prefix: str) -> None:
        self._check_open()
        self._ids.skip(new_prefix[:-1], self._ids.last_used(old_prefix[:-1]))

    @with_our_errors
    def checkpoint(self) -> None:
        """Make a checkpoint, retrying until the option `timeout` has passed while older reads prevent it."""
        clock = SystemClock()
        end_ms = clock.monotonic_ms() + self._options.timeout_ms
        while True:
            try:
                self.store.checkpoint()
                return
            except Busy:
                if clock.monotonic_ms() >= end_ms:
                    raise
                threads.sleep(CHECKPOINT_PAUSE_MS)

    @with_our_errors
    def trim_memory(self) -> None:
        if self.folder is None or self.has_snapshots:  # A checkpoint would wait for the snapshots.
            return
        if self.store.environment()["scratch_bytes"] >= TRIM_BYTES_MIN:
            with contextlib.suppress(Busy):
                self.store.checkpoint()

    # ---- indexes

    def indexes(self) -> list[dict[str, Any]]:
        return self.loaded_queries().definitions()

    def put_indexes(self, definitions: list[dict[str, Any]]) -> None:
        self.loaded_queries().put(definitions)

    def delete_index(self, name: str) -> None:
        self.loaded_queries().delete(name)

    def catalog(self, collection: str = "") -> Catalog:
        self._check_open()
        parts = self._parts
        return (self._record_at_open.catalog if parts is None else parts.catalog).only(collection)

    def change_catalog(self, change: CatalogChange) -> None:
        if change.is_only_of_classes:  # The first put of a class does not start the parts.
            with self._loading:
                self._check_open()
                if not self._record_at_open.has_all_rules:  # A stored catalog would hide the missing ones.
                    raise OperationFailed("the classes cannot be recorded while the index definitions are damaged")
                keeps_names = change.classes and change.classes.former_names == change.replaced_classes.former_names
                if self._parts is None and keeps_names:
                    self._record_at_open = self._record_at_open.save_change(change, self._directory, self.key)
                    return
        self.parts().configure(CATALOG, msgspec.to_builtins(change))

    @with_our_errors
    def suspected_duplicates(self, rule_name: str) -> list[str] | None:
        from pynori.documents.unique_reports import is_built, list_suspects, probe_of

        self.expiry.settle()
        rule = next((rule for rule in self.unique_rules() if rule.name == rule_name), None)
        if rule is None:
            return None
        try:
            self.execute(probe_of(rule))
        except PynoriError as error:
            if not is_built(error):
                return None
        with contextlib.closing(self.snapshot()) as snapshot:
            return list_suspects(snapshot, rule) if rule in self.unique_rules() else None

    def loaded_queries(self) -> EmbeddedQueries:
        """Return the query service with its indexes. The first call starts it."""
        self._check_open()  # the child of a fork must not wait for the lock
        if (queries := self._queries) is not None:
            return queries
        require_thread()
        with self._loading:
            self._check_open()
            if self._queries is None:
                with many_imports():
                    from pynori.embed.queries import EmbeddedQueries

                self._queries = EmbeddedQueries(self.parts())
            return self._queries

    @property
    def has_parts(self) -> bool:
        return self._parts is not None

    def parts(self) -> EmbeddedParts:
        """Return the background parts, such as expiration and revisions, which a server has too. The first call starts
        them.
        """
        self._check_open()
        if inline_read.budget is not None:  # An inline read must not wait for the lock.
            if (parts := self._parts) is None:
                raise NeedsThread
            return parts
        with self._loading:
            self._check_open()
            if self._parts is None:
                from pynori.embed.parts import EmbeddedParts

                self._parts = EmbeddedParts(
                    self.store,
                    self._writer,
                    self._directory,
                    self.name,
                    self._options,
                    self._record_at_open.fields,
                    self._after_commit,
                    self._note_commit,
                    self._ids.skip,
                )
                self._precedence = self._parts.database.precedence
                self.expiry.documents = self._parts.database.expiry
            return self._parts

    # ---- backups

    @with_our_errors
    def back_up(self, order: bytes) -> str:
        """Make the backup that the JSON of a BackupOrder asks for. Returns the path of the file in its destination."""
        from pynori.embed.backups import back_up, may_back_up_read_only

        assert self._directory is not None
        if self._options.read_only and not may_back_up_read_only(self._directory, self.key):
            raise ReadOnly(
                "this server's folder awaits an upgrade, or was opened read-only, and a backup or a copy of it writes "
                "to the server's state. Back it up with the release that made it, or run `pynori upgrade` first."
            )
        with self._as_stored() as held:
            return back_up(held, self._directory, self.key, order).path

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        """Make a call while the files of an index do not change. Return False if no healthy index has those files."""
        with self._loading:
            if (queries := self._queries) is None:
                call()
                return True
        return queries.while_still(index, call)
