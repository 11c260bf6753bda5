"""Restores a backup as a new database of this node, either completely or not at all.

The chain of backup files is verified first. Then a record is created that *reserves* the name and says which node is
restoring it. No node serves such a database. The restore writes the data that belongs in the cluster's state, builds
the files, and ends with one last change of the record, which removes the reservation. After a failure or a crash, the
restoring node deletes the database.

Pynori's own backups are rebuilt row by row, and RavenDB's are imported as dumps.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import DocumentStore

from pynori import limits
from pynori.backup.cancellable_work import in_own_thread
from pynori.backup.chains import files_to_restore, read_summary
from pynori.backup.files import Piece
from pynori.backup.names import BackupFile, owner_of
from pynori.backup.order import RestoreOrder
from pynori.backup.restoring import Restoration, backup_key_of
from pynori.backup.source import Origin
from pynori.cluster.commands.subscriptions import RECORD_FIELD
from pynori.cluster.model import strong
from pynori.cluster.model.compare_exchange import read_stored
from pynori.cluster.model.records import OWN_ID_TAGS, Record, check_name, group_id
from pynori.cluster.state.backed_up_records import MISSING_SECRETS, fill_reservation, reservation
from pynori.errors import AlreadyExists, DiskFull, OperationCanceled, PynoriError, from_engine
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import wire_time
from pynori.security.keys import Key
from pynori.server.base.operations import Operation
from pynori.server.databases.ongoing import check_tasks_on_shards
from pynori.server.server import Server
from pynori.server.tasks.backups.definition import RESTORED_AT, RESTORED_FROM
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.server.transfer.restored_copies import add_copies, describe_copies, wanted_copy_count
from pynori.server.transfer.restored_tasks import Original, RestoredTask, tasks_in
from pynori.server.transfer.sharding.restores import ShardRestore, verify_parts
from pynori.upgrade.cluster.shards import drop_eventual_setting


def check_new_name(server: Server, name: str) -> None:
    """Raise an error unless a restore can make a database of this name."""
    name = check_name(name)
    if server.state.records.has(name) or server.state.sharded.get(name):
        raise AlreadyExists(f"Cannot restore data to an existing database named {name}")
    server.databases.refuse_kept_files(name)


def find_files(order: RestoreOrder) -> list[BackupFile]:
    """Return the files of a restore, or raise an error if some are missing or the key is wrong. This blocks."""
    files = files_to_restore(order.backups, order.last_file)
    if not files[0].is_ravendb:
        backup_key_of(order, read_summary(order.backups, files[-1].path))
    return files


class Restore:
    """One restore."""

    def __init__(self, server: Server, name: str, order: RestoreOrder, operation: Operation) -> None:
        self._server = server
        self._state = server.state
        self._databases = server.databases
        self._name = name
        self._order = order
        self._operation = operation
        self._record_name = name  # of the record that reserves the name; for a sharded database, of its first shard
        self._group = ""  # of that record
        self._loop = asyncio.get_running_loop()
        self._progress_reported_ms = 0.0
        self._tasks: list[RestoredTask] = []
        self._left_out: list[str] = []  # what the order asks for, and the backup does not allow
        self._origin = Origin()

    async def run(self, files: list[BackupFile]) -> None:
        """Restore the result of `find_files`, and report the outcome through the operation."""
        try:
            self._check_name()
            self._operation.progress = {"Message": "Verifying the files"}
            result = await (self._import(files) if files[0].is_ravendb else self._rebuild(files))
        except Exception as error:
            is_known = isinstance(error, PynoriError | EngineError | OSError)
            log.error("restore", f"{self._name} was not restored: {error}", error=None if is_known else error)
            await self._databases.abandon_restores()
            self._operation.fail(from_engine(error) if isinstance(error, EngineError) else error)
        else:
            log.info("restore", f"restored {self._name} from {self._order.backups}", db=self._name)
            for task in self._tasks:
                (log.warn if task.paused else log.info)("restore", str(task), db=self._name)
            if self._left_out:
                result |= {"LeftOut": [*result.get("LeftOut", ()), *self._left_out]}
            result = await self._add_copies(result)
            messages = [*result.get("Messages", ()), *map(str, self._tasks)]
            self._operation.complete(result | {"Messages": messages, "Tasks": msgspec.to_builtins(self._tasks)})

    def _check_name(self) -> None:
        check_new_name(self._server, self._name)

    def _asked_settings(self, record: Record) -> Record:
        """Return the change of a record that gives it the consistency of the order."""
        mode = self._order.consistency
        return {"Settings": strong.with_setting(record.get("Settings"), mode)} if mode else {}

    async def _add_copies(self, result: dict[str, Any]) -> dict[str, Any]:
        """Add the other copies, and return the result with their number. The database stays if that fails."""
        count = wanted_copy_count(self._server, self._order.replication_factor, self._origin)
        self._operation.progress = {"Message": f"Making {count} copies"}
        try:
            await add_copies(self._server, self._name, count, self._operation.check_killed)
        except PynoriError as error:
            log.error("restore", f"{self._name} does not have its copies yet: {error}", db=self._name)
            return result | {"LeftOut": [*result.get("LeftOut", ()), f"the replication factor {count}: {error}"]}
        return result | {"ReplicationFactor": count} | describe_copies(self._server, self._name)

    def _check(self) -> None:
        """Raise an error if the restore has to stop. Any thread may call this."""
        self._operation.check_killed()
        records = self._state.records
        watch = self._server.disk_watch
        if self._group and not (records.has(self._record_name) and records.group_id(self._record_name) == self._group):
            raise OperationCanceled(f"database '{self._name}' was deleted during its restore")
        if watch is not None and watch.last is not None and watch.last.refuses:
            raise DiskFull("the disk is too full for a restore")

    async def _rebuild(self, files: list[BackupFile]) -> dict[str, Any]:
        """Restore from Pynori's own backup files."""
        restoration = await in_own_thread(partial(Restoration, self._order, files), self._check)
        self._origin = restoration.origin
        if restoration.needs_own_id_tag:
            restoration.record[OWN_ID_TAGS] = True
        restoration.record |= self._asked_settings(restoration.record)
        if restoration.summary.parts:
            return await self._rebuild_shards(restoration)
        restoration.record |= strong.with_default_setting(restoration.record, self._databases.default_consistency)
        async with self._databases.restoring(self._name, self._operation):
            await self._reserve(restoration.key)
            await self._restore_cluster_data(restoration)
            database = await self._databases.files.make(self._name, self._group, partial(self._fill, restoration))
            try:
                await self._finish(restoration.record, restoration.summary.database, restoration.origin)
            except BaseException:
                await database.close()
                raise
            await self._databases.serve(self._name, self._group, database)
        return restoration.result()

    async def _rebuild_shards(self, manifest: Restoration) -> dict[str, Any]:
        """Restore a sharded database with the shards that it had."""
        strong.refuse_eventual_shards({"DatabaseName": self._name, **self._asked_settings({})})
        parts = await in_own_thread(partial(verify_parts, self._order, manifest.summary), self._check)
        shards = ShardRestore(self._server, self._name, parts)
        async with self._databases.restoring(self._name, self._operation):
            self._check_name()
            first = await shards.reserve(manifest.key)
            self._record_name = first.name
            self._group = first.group_id
            manifest.record.pop(RECORD_FIELD, None)  # each shard has subscriptions of its own
            await self._restore_cluster_data(manifest)
            await shards.put_agreed(self._order.disable_tasks)
            self._operation.progress = {"Message": f"Restoring {len(parts)} shards"}
            await shards.fill(self._check)
            drop_eventual_setting(manifest.record)
            await self._finish(manifest.record, manifest.summary.database, manifest.origin)
        await shards.until_served()
        return manifest.result() | {"Message": f"Restored {len(parts)} shards"}

    async def _import(self, files: list[BackupFile]) -> dict[str, Any]:
        """Restore from RavenDB's backup files, by importing each as a dump."""
        from pynori.dumps.backup_chain import verified_imports
        from pynori.dumps.result import DumpResult
        from pynori.server.transfer.dumps import import_dump

        databases = self._databases
        result = DumpResult(self._server.clock)
        imports = await in_own_thread(partial(verified_imports, self._order, files), self._check)
        async with databases.restoring(self._name, self._operation):
            await self._reserve(self._order.key)
            opened = await databases.assemble(
                self._name, self._group, await databases.files.make(self._name, self._group)
            )
            try:
                for path, options in imports.items():
                    self._check()
                    with await asyncio.to_thread(self._order.backups.read, path) as file:
                        await import_dump(self._server, opened, self._operation, file, options, result)
                folder, _, _ = self._order.backups.address_of(files[0].path).rpartition("/")
                original_name = owner_of(folder)[0]
                imported = {"Settings": self._state.records.shared(self._name)["Settings"]}
                asked = strong.with_default_setting(
                    imported | self._asked_settings(imported), databases.default_consistency
                )
                await self._finish({OWN_ID_TAGS: True, **asked}, original_name, Origin())
            except BaseException:
                await opened.close()
                raise
            await databases.admit(opened)
        return result.to_json()

    async def _reserve(self, key: Key | None) -> None:
        """Create the record that reserves the name, and store the key if the database is encrypted."""
        self._check_name()
        await self._state.found()  # a new server gets its tag
        if key is not None:
            await self._databases.keys.survey(self._name)  # refuses unless every node has a master key
        record = reservation(self._name, self._state.node_tag, key is not None)
        _, stored_record = await self._state.records.create(record, 1)
        self._group = group_id(stored_record)
        await self._databases.files.remove_indexes(self._name)
        if key is not None:
            await self._databases.keys.keep(self._name, key)

    async def _restore_cluster_data(self, restoration: Restoration) -> None:
        """Restore what the cluster's state holds: subscriptions, identities and compare-exchange values."""
        state = self._state
        name = self._record_name
        for entry in restoration.record.pop(RECORD_FIELD, ()):
            self._check()
            entry["Disabled"] |= self._order.disable_tasks
            await ClusterSubscriptions(state, name).change("create", {"entry": entry})
        if count := restoration.cluster_commands:
            await state.transactions.count_from(name, count)
        for block in restoration.entries(Piece.IDENTITIES):
            for start in range(0, len(block), limits.RESTORE_IDENTITIES_STEP):
                self._check()
                step = block[start : start + limits.RESTORE_IDENTITIES_STEP]
                await asyncio.gather(*(state.identities.seed(name, key.decode(), int(last)) for key, last in step))
        for block in restoration.entries(Piece.VALUES):
            self._check()
            changes = [
                {"key": value.key, "index": 0, "value": value.value.decode(), "expires": value.expires}
                for value in (read_stored(stored) for _, stored in block)
            ]
            # The last value of a block may fill a command by itself.
            for transaction_changes in filter(None, (changes[:-1], changes[-1:])):
                await state.transactions.propose(name, transaction_changes, [], guarded=False)

    async def _fill(self, restoration: Restoration, store: DocumentStore) -> None:
        def check() -> None:
            self._check()
            if (now_ms := self._server.clock.monotonic_ms()) > self._progress_reported_ms + limits.RESTORE_PROGRESS_MS:
                self._progress_reported_ms = now_ms
                self._loop.call_soon_threadsafe(setattr, self._operation, "progress", restoration.progress())

        await in_own_thread(partial(restoration.fill, store, self._databases.files.index_path(self._name)), check)

    async def _finish(self, restored: Record, original: str, origin: Origin) -> None:
        """Complete the database's record, which ends the reservation, and decide which of its tasks start.

        `restored` is the record from the backup. For RavenDB's backups, it lacks what their import has already put in
        the record. `original` and `origin` identify the database that was backed up.
        """
        order = self._order
        missing_secrets = restored.pop(MISSING_SECRETS, {})
        with_tasks = self._state.records.shared(self._record_name) | restored
        if order.disable_tasks or order.start_tasks:
            self._tasks = [restored_task for restored_task, _ in tasks_in(with_tasks)]
        else:
            self._tasks = await Original(self._server, original, origin, self._name).decide(with_tasks)
        paused: set[int] | None = None  # the ids of the tasks to pause, or None for all
        if order.disable_tasks:
            for task in self._tasks:
                task.paused = "the restore was asked to disable tasks"
        else:
            paused = {task.task_id for task in self._tasks if task.paused}
        for task in self._tasks:
            if needed := missing_secrets.get(str(task.task_id)):
                task.paused = f"the backup has no passwords or keys. Store {needed} again, and then enable the task"
                if order.start_tasks:
                    self._left_out.append(f"the start of the task '{task.name}', which needs {needed}")

        stamp = {RESTORED_AT: wire_time(self._server.clock.now()), RESTORED_FROM: origin.group}

        def change(record: Record) -> None:
            self._check()
            fill_reservation(record, restored, self._state.raft_index, stamp, paused)
            check_tasks_on_shards(record)

        await self._state.records.update(self._record_name, change)
