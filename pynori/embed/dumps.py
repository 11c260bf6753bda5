"""Imports a dump into the database in a folder, or exports one from it, while no other program has the folder open.

`pynori/dumps/` does the work, and needs a `Database` on an event loop, as in a server. `OpenFolder` provides both for
the duration of the import or export. `_FolderTarget` stores the imported configuration and subscriptions in the
folder's `configuration.json`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, Any, TypeVar

from pynori_core.base import EngineError

from pynori.cluster.commands.subscriptions import RECORD_FIELD
from pynori.documents import collection_operations
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import CatalogChange
from pynori.documents.collection_operations import operations_in
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.export.rules import RulesOrder
from pynori.documents.unique_rules import UniqueRule
from pynori.dumps.catalog import Catalog, CatalogTarget, option_of
from pynori.dumps.exporting import export_pieces
from pynori.dumps.import_rules import import_carried_rules
from pynori.dumps.importing import run_import
from pynori.dumps.merging import merge_configuration, replaced_rules
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.dumps.writes import Writes
from pynori.embed.configuration import read_configuration, save_configuration
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.expiry import EmbeddedExpiry, has_expiration
from pynori.embed.folder_files import data_directory_of
from pynori.embed.folder_record import read_record
from pynori.embed.store import bind_folder, open_store
from pynori.embed.subscriptions import FolderStore
from pynori.embed.under_gevent import refuse_partial_patch
from pynori.errors import Conflict, DatabaseInUse, InvalidArgument, OperationFailed, from_engine, with_our_errors
from pynori.indexes.indexes import Indexes
from pynori.indexes.tables import with_stated_rule
from pynori.indexes.worker import IndexThreads
from pynori.parts.assembly import CONFIGURATIONS
from pynori.parts.catalog import catalog_of
from pynori.parts.compression import DatabaseCompression
from pynori.parts.runner import Host, TaskRunner
from pynori.parts.schemas import DatabaseSchemas
from pynori.runtime.files.bound_folder import real_path
from pynori.runtime.scheduling.loop_thread import LoopThread
from pynori.runtime.time.clock import DeletionClock, SystemClock
from pynori.runtime.time.clock_watch import ClockWatch
from pynori.security.keys import Key
from pynori.subscriptions.part import Subscriptions

Result = TypeVar("Result")


class OpenFolder:
    """A database on an event loop of its own. Its methods block, and raise PynoriError.

    It serves one command, so it deletes the expired documents when it is opened, and later only those that an import
    replaces (`documents/EXPIRY.md`).
    """

    def __init__(
        self,
        thread: LoopThread,
        opened: AsyncExitStack,
        directory: Path,
        create: bool,
        key: Key | None,
        read_only: bool,
    ) -> None:
        self._thread = thread
        self._opened = opened
        self._directory = directory
        self._indexes: Indexes | None = None
        self.database = thread.run(self._open(directory, create, key, read_only))
        if not all(operation.has_ended for operation in operations_in(read_configuration(directory, key))):
            raise OperationFailed(
                f"a rename or a drop in {real_path(directory)} was interrupted. To finish it, open the folder once "
                "with pynori.open()."
            )
        self._definitions = FolderDefinitions(directory, self.database.id, key, read_only)
        if not read_only:
            self.on_loop(self._follow_configuration)
        expiry = EmbeddedExpiry(self.database.store, self.database.name, self.database.execute, read_only)
        expiry.documents = self.database.expiry
        expiry.documents.is_configured = has_expiration(directory, key)
        expiry.settle()
        self.database.settle_expiry = partial(asyncio.to_thread, with_our_errors(expiry.settle))

    async def _open(self, directory: Path, create: bool, key: Key | None, read_only: bool) -> Database:
        store = open_store(directory, create, key, read_only)
        options = DatabaseOptions(key=key, read_only=read_only)
        database = Database(store, directory, real_path(directory).name, options, DeletionClock())
        self._opened.push_async_callback(database.close)
        await database.tombstones.stop()  # Only `purging.py` knows who needs the tombstones of a folder.
        self._schemas = DatabaseSchemas(database)
        self._opened.push_async_callback(self._schemas.close)
        if read_only:
            await database.contents.stop()
        else:
            await self._opened.enter_async_context(database.contents.unswept())
        return database

    async def _open_indexes(self) -> Indexes:
        definitions, threads = self._definitions, IndexThreads(self._thread.pool)
        indexes = Indexes(self.database, definitions, definitions.index_directory, threads, SystemClock())
        self._opened.push_async_callback(indexes.close)
        await indexes.open(begins_run=True)
        return indexes

    def on_loop(self, work: Callable[[], Awaitable[Result]]) -> Result:
        """Run `work` on the database's event loop, and wait for its result."""

        async def call() -> Result:
            return await work()

        return self._thread.run(call())

    def import_dump(self, file: IO[bytes], options: DumpOptions, result: DumpResult) -> None:
        """Import a dump."""
        with self._importing(options.is_restore) as target:
            run_import(file, target, Writes(self.database, self.on_loop, options, result), lambda: None)

    def import_rules(self, order: RulesOrder) -> list[UniqueRule]:
        """Do what `import_carried_rules` does."""
        with self._importing(is_restore=False) as target:
            return self.on_loop(partial(import_carried_rules, target, order, is_admin=True))

    @contextmanager
    def _importing(self, is_restore: bool) -> Iterator[CatalogTarget]:
        """Yield the target of an import, and afterwards enforce the rules that it has stored."""
        if self._indexes is None:
            self._indexes = self.on_loop(self._open_indexes)
        try:
            yield _FolderTarget(self._indexes, self._directory, self.database, is_restore)
        except Conflict:  # The documents may have broken one rule, while the others were stored.
            self._enforce_rules()
            raise
        self._enforce_rules()

    def _enforce_rules(self) -> None:
        self.on_loop(self._follow_configuration)
        self.on_loop(self.database.finish_writes)  # The writer stores its new unique rules, for the C API.

    async def _follow_configuration(self) -> None:
        record, catalog, has_all_rules = read_record(self._directory, self.database.id, self.database.options.key)
        if has_all_rules:
            self.database.enforce_unique(catalog.rules, former_names=catalog.former_names)
        if record:
            self._schemas.follow(record)

    def read_rules(self) -> tuple[Mapping[str, Any], bool]:
        """Return the database's record, and whether it has static indexes."""
        record = read_record(self._directory, self.database.id, self.database.options.key)
        return record.fields, bool(self._definitions.index_tables(self.database.name)[0])

    def export_dump(self, options: DumpOptions, result: DumpResult) -> Iterator[bytes]:
        if data_directory_of(self._directory) is not None:
            what = "the record, identities and compare-exchange values"
            result.leave_out(
                "DatabaseRecord", what, "they are stored by this folder's server; export through the server"
            )
        configured = read_configuration(self._directory, self.database.options.key)
        subscriptions = configured.pop(RECORD_FIELD, ())
        configured.pop(collection_operations.FIELD, None)
        wanted = configured.items() if "DatabaseRecord" in options.types else ()
        record = {field: value for field, value in wanted if value and options.has_record_part(option_of(field))}
        static, automatic = self._definitions.index_tables(self.database.name)
        indexes = {name: with_stated_rule(stored, {}) for name, stored in static.items()}
        catalog = Catalog(indexes, automatic, {"DatabaseName": self.database.name, **record} if record else None)
        catalog = replace(catalog, subscriptions=subscriptions, entries=configured.get(CATALOG))
        with closing(self.database.snapshot()) as snapshot:
            yield from export_pieces(self.database, snapshot, catalog, options, result)


class _FolderTarget(CatalogTarget):
    """Stores the indexes, the configuration and the subscriptions of a dump in a folder.

    If the folder belongs to a server, the last two are refused, because that server stores them.
    """

    def __init__(self, indexes: Indexes, directory: Path, database: Database, is_restore: bool) -> None:
        super().__init__(indexes, database)
        self._is_restore = is_restore
        self._directory = directory
        self._key = database.options.key
        self._compression = DatabaseCompression(database)
        store = FolderStore(read_configuration(directory, self._key).get(RECORD_FIELD, ()), self._save_subscriptions)
        tasks = TaskRunner(Host(DeletionClock(), ClockWatch(DeletionClock())))
        self._subscriptions = Subscriptions(database, tasks, store)

    async def stored_record(self) -> Mapping[str, Any]:
        return read_configuration(self._directory, self._key)

    async def replaced_rules(self, name: str, value: Any) -> list[str]:
        if name not in CONFIGURATIONS or not isinstance(value, dict):
            return []
        return replaced_rules(name, (await self.stored_record()).get(name), CONFIGURATIONS[name](value))

    async def subscription_query(self, name: str) -> str | None:
        entry = self._subscriptions.store.get(name)
        return None if entry is None else str(entry["Query"])

    async def put_subscription(self, state: Mapping[str, Any]) -> None:
        if data_directory_of(self._directory) is not None:
            await super().put_subscription(state)
        await self._subscriptions.put_imported(state)

    def _save_subscriptions(self, entries: Any) -> None:
        record = read_configuration(self._directory, self._key) | {RECORD_FIELD: entries}
        save_configuration(self._directory, record, self._key)

    async def refuse_rules(self, new_rules: list[UniqueRule]) -> None:
        if data_directory_of(self._directory) is not None:
            raise InvalidArgument("this folder belongs to a server, which stores its rules. Import through the server.")

    async def change_catalog(self, change: CatalogChange) -> None:
        record = read_configuration(self._directory, self._key)
        save_configuration(self._directory, record | {CATALOG: catalog_of(record).after(change).to_json()}, self._key)

    async def put_record_part(self, name: str, value: Any) -> None:
        if name in CONFIGURATIONS and isinstance(value, dict) and data_directory_of(self._directory) is None:
            record = read_configuration(self._directory, self._key)
            replaced = None if self._is_restore else record.get(name)
            merged = merge_configuration(name, replaced, CONFIGURATIONS[name](value))
            save_configuration(self._directory, record | {name: merged}, self._key)
            self._compression.follow({name: merged})  # stores the rule, for a compaction
        else:
            await super().put_record_part(name, value)


@contextmanager
def opened_folder(
    directory: Path, create: bool, key: Key | None = None, *, read_only: bool = False
) -> Iterator[OpenFolder]:
    """Open the database in a folder, and close it when the block ends. `key` is its encryption key. Raises
    PynoriError.
    """
    opened = AsyncExitStack()
    refuse_partial_patch()
    with closing(LoopThread("dumps")) as thread:
        try:
            folder = opened.enter_context(closing(bind_folder(directory, create)))
            yield OpenFolder(thread, opened, folder.path, create, key, read_only)
        except DatabaseInUse as error:
            raise DatabaseInUse(f"another program has {directory} open. Stop it first.") from error
        except EngineError as error:
            raise from_engine(error) from error
        finally:
            thread.run(opened.aclose())


def import_into_folder(
    directory: Path, file: IO[bytes], options: DumpOptions, result: DumpResult, key: Key | None = None
) -> None:
    """Import a dump into a folder, and create the database if there is none. This blocks, and raises PynoriError."""
    with opened_folder(directory, True, key) as folder:
        folder.import_dump(file, options, result)
