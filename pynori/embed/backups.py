"""Backs up an embedded database. This runs in the *holder*, the process that has the database's files open.

`pynori/backup/` writes the backup, and this module supplies its `Source`. An ordinary folder keeps its index
definitions and its configuration in files of its own (`_FolderSource`). A folder in the data directory of a stopped
server has its record, identities and compare-exchange values in that server's cluster state (`_StoppedSource`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from pathlib import Path
from typing import Protocol

import msgspec
from pynori_core.base import Busy
from pynori_core.documents import DocumentSnapshot, DocumentStore

from pynori.backup.chains import newest_summary
from pynori.backup.copies import refuse_place_of_original
from pynori.backup.destinations import Bucket, Folder
from pynori.backup.files import Summary
from pynori.backup.order import BackupOrder
from pynori.backup.source import Moment, Origin, Source
from pynori.backup.writing import Backup
from pynori.cluster.commands.subscriptions import TABLE, key_of
from pynori.cluster.consensus.store import SMALL_TABLES, Store
from pynori.cluster.model.compare_exchange import POSITION, TRANSACTIONS, VALUES, read_transaction
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import RESTORING_ON, complete, group_id
from pynori.cluster.model.sharding import SEPARATOR, State, state_of
from pynori.cluster.recovery.copy_hold import is_unconfirmed_copy
from pynori.cluster.state.backed_up_records import backed_up, with_subscriptions, without_task_secrets
from pynori.documents import collection_operations
from pynori.embed.configuration import read_configuration
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.folder_files import INDEXES, NODE_TAG, data_directory_of, server_indexes_of
from pynori.embed.purging import Purger
from pynori.embed.store import is_member_folder
from pynori.errors import DatabaseInUse, InvalidArgument, OperationFailed
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import owner_of, resolve
from pynori.runtime.time.clock import SystemClock
from pynori.security.keys import Key
from pynori.upgrade.documents import is_old_but_readable


class Held(Protocol):
    """The backend that has the files open."""

    id: str
    name: str
    store: DocumentStore
    purger: Purger

    def snapshot(self) -> DocumentSnapshot: ...
    def while_still(self, index: Path, call: Callable[[], object]) -> bool: ...


def may_back_up_read_only(directory: Path, key: Key | None) -> bool:
    """Return whether a folder that is open for reading may be backed up, which writes to the state of its server.

    A member of a strong database is never open for writing, so it may, unless that would upgrade the state.
    """
    if data_directory_of(directory) is None:
        return True
    return is_member_folder(directory, key) and not is_old_but_readable(directory, key)


def back_up(held: Held, directory: Path, key: Key | None, asked: bytes) -> Summary:
    """Write one backup, and return its summary. This blocks.

    `asked` is the JSON of a BackupOrder. `key` is the key of the database, or None.
    """
    order = msgspec.json.decode(asked, type=BackupOrder)
    destination = Folder(order.place) if isinstance(order.place, str) else Bucket(order.place)
    with ExitStack() as stack:
        if (data := data_directory_of(directory)) is None or order.without_state:
            source = _FolderSource(held, directory, key)
        else:
            if isinstance(destination, Folder):
                _refuse_folder_of_database(destination.path, data)
            state = stack.enter_context(closing(_state_of(data, Key(order.state_key) if order.state_key else None)))
            is_encrypted = bool(order.key) or (key is not None and not order.in_the_clear)
            source = _StoppedSource(held, directory, key, state, not (is_encrypted or order.include_secrets))
        if data is not None and is_unconfirmed_copy(data / "System"):
            refuse_place_of_original(destination, owner_of(held.name))
        backup = Backup(
            source, SystemClock().now(), previous=newest_summary(destination, held.id) if order.incremental else None,
            snapshot=order.snapshot, key=Key(order.key) if order.key else None, in_the_clear=order.in_the_clear,
        )  # fmt: skip
        with destination.write(backup.path) as file:
            return backup.write_here(file.write)


def _refuse_folder_of_database(place: Path, data: Path) -> None:
    """Raise InvalidArgument for a place that the server removes when a database is deleted or repaired."""
    if any(resolve(place).is_relative_to(resolve(data / name)) for name in ("Databases", INDEXES)):
        raise InvalidArgument(f"the folder {place} is among the server's databases, and would be lost with them")


def _state_of(data: Path, key: Key | None) -> Store:
    """Open the cluster state in the data directory of a stopped server."""
    if not filesystem.is_dir(data / "System"):
        raise OperationFailed(f"{data} has no folder System, which contains the database record")
    try:
        return Store.open(data / "System", key)
    except Busy as error:
        raise DatabaseInUse(f"a server is running on {data}. Give the URL of the database instead.") from error


class _FolderSource(Source):
    """A database in a folder of its own. Its record is assembled from the folder's definitions and configuration."""

    def __init__(self, held: Held, directory: Path, key: Key | None) -> None:
        super().__init__(held.name, held.id, NODE_TAG, key, held.snapshot, directory / INDEXES)
        self._held = held
        self._directory = directory

    @contextmanager
    def moment(self) -> Iterator[Moment]:
        static, automatic = FolderDefinitions(self._directory, self.database_id, self.key).index_tables(self.name)
        record = {"Indexes": static, "AutoIndexes": automatic, **read_configuration(self._directory, self.key)}
        record.pop(collection_operations.FIELD, None)  # A restore must not go on with a drop.
        with closing(self.snapshot()) as snapshot:
            yield Moment(snapshot, SystemClock().now(), record)

    def keeping_deletions(self) -> AbstractContextManager[object]:
        return nullcontext(self._held.purger.hold(0))

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return self._held.while_still(index, call)


class _StoppedSource(_FolderSource):
    """A database in the data directory of a stopped server. Its record and values come from the cluster state there."""

    def __init__(self, held: Held, directory: Path, key: Key | None, state: Store, omits_secrets: bool) -> None:
        super().__init__(held, directory, key)
        self.name = owner_of(self.name)
        self.index_directory = server_indexes_of(directory)
        self._state = state
        self._omits_secrets = omits_secrets
        self._tables = state.load(SMALL_TABLES).tables
        self._record = self._tables["records"].get(to_lower(self.name))
        is_retired = self._record is not None and state_of(self._record) is State.RETIRED
        if SEPARATOR in self.name or is_retired:
            raise OperationFailed(f"{self.name} is only a part of a sharded database. Back that up through its server.")

    @contextmanager
    def moment(self) -> Iterator[Moment]:
        with closing(self._state.dump()) as state, closing(self.snapshot()) as snapshot:
            if self._record is None:  # The database was deleted from the server, but its files were kept.
                yield Moment(snapshot, SystemClock().now(), {})
                return
            group, applied_index = group_id(self._record), self._held.store.position(POSITION)
            transactions = (read_transaction(stored) for _, stored in state.scan(TRANSACTIONS, f"{group}/"))
            if RESTORING_ON in self._record or any(transaction.index > applied_index for transaction in transactions):
                raise OperationFailed(f"the server has unfinished work on {self.name}. Start it first.")
            identities = {
                name.decode(): int(last) for name, last in state.scan("identities", f"{to_lower(self.name)}/")
            }
            record = backed_up(complete(self._record))
            if self._omits_secrets:
                record = without_task_secrets(record)
            record = with_subscriptions(record, state.scan(TABLE, key_of(self.name, "")))
            yield Moment(
                snapshot, SystemClock().now(), record, identities,
                state.scan(VALUES, f"{group}/"), state.index, self._tables["cluster_transactions"].get(group, 0),
                Origin(group=group, copy_count=Topology.of_record(self._record).replication_factor),
            )  # fmt: skip
