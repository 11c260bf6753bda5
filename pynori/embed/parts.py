"""Runs the background work of an embedded database on an event loop, in a thread of its own.

A *part* is one piece of that work, such as expiration or the cleaning of revisions (`pynori/parts/`). Each part follows
some fields of the database record. A folder keeps those fields in `configuration.json`.

`EmbeddedParts` is started by the first call that needs it, or when a folder with a configuration is opened. Other
threads run work on its loop with `on_loop`.

The program writes straight to the engine, and not through the loop, so neither side would notice the other's commits.
`_tell_parts` wakes the parts after the program's writes, and `_tell_program` wakes the program's watches after those of
the parts.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import socket
import threading
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from pynori_core.documents import DocumentStore
from pynori_core.writer import DocumentWriter

from pynori import limits
from pynori.api.cancellation import on_cancel
from pynori.api.inline import require_thread
from pynori.api.options import Options
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.time_rules import deleter_of
from pynori.documents.unique_rules import FormerNames, UniqueRule
from pynori.embed.configuration import require_own_configuration, save_configuration
from pynori.embed.folder_files import data_directory_of
from pynori.embed.loop_call import LoopCall
from pynori.embed.under_gevent import refuse_partial_patch
from pynori.errors import DatabaseClosed, InvalidArgument, OperationFailed
from pynori.parts.assembly import CONFIGURATIONS, Parts
from pynori.parts.catalog import DatabaseCatalog, changed_catalog
from pynori.parts.expiration import TimeRules
from pynori.parts.revisions import changed_revisions
from pynori.parts.runner import Host
from pynori.parts.schemas import changed_schemas
from pynori.parts.series_policies import SeriesPolicies
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import green
from pynori.runtime.scheduling.loop_thread import LoopThread
from pynori.runtime.time.clock import DeletionClock, SystemClock
from pynori.runtime.time.clock_watch import ClockWatch
from pynori.vectors.embedder import Embedder

if TYPE_CHECKING:
    from pynori.embed.subscriptions import FolderWorkers

T = TypeVar("T")
CLOSED = "the database is closed"
# The configurations of which a request may replace the part of one collection.
PARTIAL_CHANGES = {"Revisions": changed_revisions, "SchemaValidation": changed_schemas}
Wake = Callable[[], object]


class EmbeddedParts:
    """The event loop of an embedded database, with its `Database` and its parts. Any thread may call the methods.

    The attributes `database` and `parts` belong to the loop, so use them only within `on_loop`.
    """

    database: Database
    parts: Parts

    def __init__(
        self,
        store: DocumentStore,
        writer: DocumentWriter,
        directory: Path | None,
        name: str,
        options: Options,
        record: dict[str, Any],
        after_commit: Callable[[Wake], None],
        committed: Wake,
        skip_numbers: Callable[[str, int], None],
    ) -> None:
        """`after_commit` registers a function to be called once, after the program's next write.

        `committed` informs the program of the writes that the parts have made. `skip_numbers` is `NewIds.skip`.
        """
        self.clock = SystemClock()
        self.is_closed = False
        self.renew_index_holds: Wake = lambda: None
        self.skip_numbers = skip_numbers
        self._after_commit = after_commit
        self._committed = committed
        self._announced_etag = store.last_etag
        self._record = record
        self._enforced: tuple[list[UniqueRule], FormerNames] | None = None  # what the writer was given last
        # This lock ensures that no call reaches the loop after `close` has begun. It is reentrant because a signal
        # handler or a finalizer may make a call while it is held.
        self._entering = threading.RLock()
        self._workers: FolderWorkers | None = None
        self._calls: set[asyncio.Task[Any]] = set()
        refuse_partial_patch()
        self.thread = LoopThread("parts")
        try:
            self.open_on_loop(lambda: self._open(store, writer, directory, name, options), self._close)
        except BaseException:
            self.thread.close()
            raise

    async def _open(
        self, store: DocumentStore, writer: DocumentWriter, directory: Path | None, name: str, options: Options
    ) -> None:
        embedder = None if options.embed is None else Embedder(options.embed)
        database_options = DatabaseOptions(embedder=embedder, key=options.database_key, read_only=options.read_only)
        async with contextlib.AsyncExitStack() as opened:
            self.database = database = Database(store, directory, name, database_options, self.clock, writer)
            opened.push_async_callback(database.close)
            await database.tombstones.stop()  # `purging.py` decides when, since not all readers may be loaded.
            self.parts = Parts(database, Host(DeletionClock(), ClockWatch(DeletionClock())))
            opened.push_async_callback(self.cancel_calls)
            opened.push_async_callback(self.parts.close)
            if options.read_only:
                await database.contents.stop()
                await self.parts.tasks.close()
            self._follow(self._record)
            database.listen(self._tell_program)
            opened.callback(database.unlisten, self._tell_program)
            self._opened = opened.pop_all()
        self._tell_parts()

    def close(self) -> None:
        with self._entering:
            self.is_closed = True
        try:
            self.thread.run(self._close())
        finally:
            self.thread.close()

    async def _close(self) -> None:
        await self._opened.aclose()

    # ---- calls from other threads

    def on_loop(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work` on the loop and wait for its result. Raises DatabaseClosed, or whatever the work raises."""
        call = self._submit(work)
        # A cancellation ends only the wait. The work goes on, since it may be creating an index.
        with on_cancel(call.wake):
            call.wait()
        try:
            return call.result()
        except asyncio.CancelledError:
            raise DatabaseClosed(CLOSED) from None

    def open_on_loop(self, open: Callable[[], Awaitable[None]], close: Callable[[], Awaitable[None]]) -> None:
        """Run `open` on the loop and wait for it. If the wait is interrupted, `close` undoes what it has opened."""
        opening = self._submit(open)
        try:
            opening.wait()
            opening.result()
        except asyncio.CancelledError:
            raise DatabaseClosed(CLOSED) from None
        except BaseException:
            opening.wait()
            if opening.has_succeeded:
                self.on_loop(close)
            raise

    def _submit(self, work: Callable[[], Awaitable[T]]) -> LoopCall[T]:
        require_thread()
        if self.thread.is_current():
            raise OperationFailed(
                "the database cannot be used from its own thread, where a finalizer (__del__) may run"
            )
        if self.thread.is_green != green.is_patched():
            raise OperationFailed(
                "gevent has patched the process after the database started its threads. Call monkey.patch_all() "
                "before pynori.open()."
            )
        call: LoopCall[T] = LoopCall()

        async def run() -> T:
            return await work()

        def start() -> None:
            task = asyncio.create_task(run())
            self._calls.add(task)
            task.add_done_callback(self._calls.discard)
            task.add_done_callback(call.end)

        with self._entering:
            if self.is_closed:
                raise DatabaseClosed(CLOSED)
            self.thread.loop.call_soon_threadsafe(start)
        return call

    def cancel_calls(self) -> Awaitable[object]:
        """Cancel the calls that are running on the loop, and return an awaitable for their end."""
        calls = self._calls - {asyncio.current_task()}
        for call in calls:
            call.cancel()
        return asyncio.gather(*calls, return_exceptions=True)

    # ---- the configuration

    def configuration(self, field: str) -> dict[str, Any] | None:
        """Return a copy of one of the CONFIGURATIONS, in the form of a server's record, or None if it is not set."""
        return copy.deepcopy(self._record.get(field))

    def configure(self, field: str, value: Mapping[str, Any]) -> None:
        """Durably set one of the CONFIGURATIONS, for all later writes. Raises: InvalidArgument, OperationFailed."""
        if field not in CONFIGURATIONS:
            raise InvalidArgument(f"the field must be one of {', '.join(CONFIGURATIONS)}, got {field!r:.60}")
        checked = CONFIGURATIONS[field](value) if field != CATALOG else None  # That takes only changes.
        require_own_configuration(self.database.directory)

        async def change() -> None:
            stored = self._record.get(field)
            if field == CATALOG:
                new: dict[str, Any] | None = changed_catalog(stored, value, self.parts.catalog.reader)
            else:
                new = PARTIAL_CHANGES[field](stored, value) if field in PARTIAL_CHANGES else checked
            await self.replace_fields({field: new})

        self.on_loop(change)

    @property
    def belongs_to_server(self) -> bool:
        directory = self.database.directory
        return directory is not None and data_directory_of(directory) is not None

    @property
    def record(self) -> dict[str, Any]:
        """The fields that are set, which the caller must not change."""
        return self._record

    async def replace_fields(self, fields: Mapping[str, Any]) -> None:
        """Change the record, on the event loop. A server's folder has no file for it, and forgets the change."""
        if (record := {**self._record, **fields}) == self._record:
            return
        if self.database.directory is not None and not self.belongs_to_server:
            save_configuration(self.database.directory, record, self.database.options.key)
        self._follow(record)
        if CATALOG in fields:
            await self.database.finish_writes()  # The writer stores its rules, for the C API.

    @property
    def catalog(self) -> Catalog:
        return self.parts.catalog.current

    def problems(self) -> list[Problem]:
        async def collect() -> list[Problem]:
            return [problem for part in self.parts for problem in part.problems()]

        return self.on_loop(collect)

    def _follow(self, record: dict[str, Any]) -> None:
        self._record = record
        if CATALOG in record and not self.database.options.read_only:
            catalog = self.parts.catalog.reader.read(record[CATALOG])
            rules = catalog.rules
            former_names = catalog.former_names
            if (rules, former_names) != self._enforced:
                self.database.enforce_unique(rules, former_names=former_names)  # before another thread can read them
                self._enforced = (rules, former_names)
        for part in self.parts:
            # The other parts only tell the writer what to do.
            if not self.database.options.read_only or isinstance(part, DatabaseCatalog | TimeRules | SeriesPolicies):
                part.follow(record)

    # ---- before a purge

    async def delete_expired(self) -> None:
        """Delete all documents that have expired."""
        expiry = self.database.expiry
        deleter = deleter_of(self.database, self.database.submit, None)
        await expiry.sweep(DeletionClock().now(), deleter, expiry.is_configured)

    async def renew_holds(self) -> None:
        """Make the subscriptions, and the indexes if they are loaded, hold just the tombstones that they need."""
        from pynori.cluster.commands.subscriptions import RECORD_FIELD

        if self._record.get(RECORD_FIELD):
            await self.workers().subscriptions.advance_holds()
        self.renew_index_holds()

    # ---- subscriptions

    def workers(self) -> FolderWorkers:
        """Return the subscription workers, starting the subscriptions at the first call. Call it on the event loop."""
        if self._workers is None:
            from pynori.cluster.commands.subscriptions import RECORD_FIELD
            from pynori.embed.subscriptions import FolderStore, FolderWorkers
            from pynori.subscriptions.part import Subscriptions

            directory = self.database.directory
            if self.belongs_to_server:
                raise OperationFailed("this folder belongs to a server, which stores its subscriptions. Use its URL.")

            def save(entries: object) -> None:
                record = {**self._record, RECORD_FIELD: entries}
                if directory is not None:
                    save_configuration(directory, record, self.database.options.key)
                self._record = record

            store = FolderStore(self._record.get(RECORD_FIELD, ()), save)
            subscriptions = Subscriptions(self.database, self.parts.tasks, store, self.parts.time_rules)
            store.on_change = subscriptions.changed
            self._workers = self.parts.add(FolderWorkers(subscriptions))
            self.parts.add(subscriptions).follow(self._record)
        return self._workers

    def serve_worker(self, connected: socket.socket) -> None:
        """Take over the server's end of a worker's connection."""
        try:
            self.on_loop(lambda: self.workers().serve(connected))
        except BaseException:
            connected.close()
            raise

    # ---- commits, in both directions

    def _tell_parts(self) -> None:
        """Wake the background parts to read new writes, and arrange to do so again shortly after the next write.

        A query does not wait for this: it wakes its index itself.
        """
        if not self.is_closed:
            self._after_commit(self._tell_parts_soon)
            self.database.note_commit()

    def _tell_parts_soon(self) -> None:
        loop = self.thread.loop
        has_workers = self._workers is not None and self._workers.subscriptions.is_busy()
        delay_ms = limits.SUBSCRIPTION_PAUSE_MS if has_workers else limits.EMBEDDED_INDEX_WAKE_MS
        with contextlib.suppress(RuntimeError):  # it has been closed
            loop.call_soon_threadsafe(loop.call_later, delay_ms / 1_000, self._tell_parts)

    def _tell_program(self) -> None:
        """Wake the program's watches if the last etag has changed, since a background part may have written."""
        if (etag := self.database.last_etag) != self._announced_etag:
            self._announced_etag = etag
            self._committed()
