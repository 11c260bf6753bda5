"""Restores a backup as a new embedded database.

The database is built in a hidden folder beside the target and then renamed, so it appears complete or not at all.
Pynori's backups are restored by `pynori/backup/restoring.py`. RavenDB's are imported as dumps. What only a server can
store, such as identities and compare-exchange values, is left out only on request, and listed in the result.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.tools import restore_records

from pynori.backup.chains import files_to_restore
from pynori.backup.files import Piece
from pynori.backup.names import BackupFile
from pynori.backup.order import ONLY_ON_SERVERS, RestoreOrder
from pynori.backup.restoring import Restoration, mark_restored
from pynori.cluster.commands.subscriptions import RECORD_FIELD
from pynori.cluster.model import strong
from pynori.cluster.model.compare_exchange import GUARD_PREFIX
from pynori.cluster.model.records import DEFAULTS, OWN_ID_TAGS
from pynori.cluster.state.backed_up_records import MISSING_SECRETS
from pynori.documents.database import REPLICATION_POSITION
from pynori.documents.horizons import POSITIONS, positions_under
from pynori.dumps.catalog import is_set
from pynori.embed.configuration import save_configuration
from pynori.embed.definitions import save_definitions
from pynori.embed.folder_files import INDEXES, data_directory_of
from pynori.embed.merged_shards import merge_shards
from pynori.embed.store import make_store, open_store
from pynori.errors import AlreadyExists, InvalidArgument, with_our_errors
from pynori.parts.assembly import CONFIGURATIONS
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.net.local_sockets import FileLock
from pynori.upgrade.backup import without_malformed_schemas

# The fields of a record that are not reported as left out, because a folder stores them in its own files or does not
# need them.
_KEPT = (
    "DatabaseName", "Indexes", "AutoIndexes", "IndexesHistory", OWN_ID_TAGS, MISSING_SECRETS, RECORD_FIELD,
    *CONFIGURATIONS,
)  # fmt: skip


def check_target(order: RestoreOrder, directory: Path) -> None:
    """Raise an error unless a restore can make a database at `directory`, which must be missing or empty."""
    directory = resolve(directory)
    if filesystem.exists(directory) and (
        not filesystem.is_dir(directory) or set(os.listdir(directory)) - {_FINDER_FILE}
    ):
        raise AlreadyExists(f"{directory} already exists. Name a new folder.")
    if directory.is_mount():
        raise InvalidArgument(f"{directory} is a mount point. Name a folder inside it.")
    if data_directory_of(directory) is not None:
        raise InvalidArgument(f"{directory} is in a server's data directory. Start the server and name its URL.")
    if (order.replication_factor or 1) > 1:
        raise InvalidArgument("a folder is one copy, so it takes no replication factor")


@with_our_errors
def restore_folder(order: RestoreOrder, directory: Path) -> dict[str, Any]:
    """Restore a backup to `directory`. Raises PynoriError or OSError.

    The result has the form of a server's, and its `LeftOut` lists what a folder cannot store.
    """
    check_target(order, directory)
    directory = resolve(directory)
    files = files_to_restore(order.backups, order.last_file)
    if files[0].is_ravendb:
        return _import(order, files, directory)
    restoration = Restoration(order, files)
    lost_data = _lost_data(order, restoration.counts[Piece.IDENTITIES], _count_values(restoration))
    record = restoration.record
    with _building(directory) as hidden:
        with closing(make_store(hidden, restoration.key)) as store:
            if restoration.summary.parts:
                merge_shards(order, restoration.summary, store, hidden.with_name(f"{hidden.name}.shard"))
            else:
                restoration.fill(store, hidden / INDEXES)
                _forget_replicas(store)
            if restoration.needs_own_id_tag or record.get(OWN_ID_TAGS):
                mark_restored(store)
        save_definitions(hidden, record.get("Indexes", {}), record.get("AutoIndexes", {}), restoration.key)
        record = without_malformed_schemas(record)
        fields = (*CONFIGURATIONS, RECORD_FIELD)
        if configured := {field: record[field] for field in fields if is_set(field, record.get(field))}:
            save_configuration(hidden, configured, restoration.key)
    return {**restoration.result(), "LeftOut": [*lost_data, *_lost_definitions(restoration)]}


_FINDER_FILE = ".DS_Store"  # macOS puts it into a folder that a user takes for empty.


def _forget_replicas(store: DocumentStore) -> None:
    """Clear the positions of replication, by which the folder would count as a server's and keep its tombstones."""
    with DocumentSnapshot(store) as snapshot:
        names = [REPLICATION_POSITION + source for source, _ in positions_under(snapshot, REPLICATION_POSITION)]
    if names:
        restore_records(store, False, [(POSITIONS + name.encode(), bytes(8)) for name in names])


def _import(order: RestoreOrder, files: list[BackupFile], directory: Path) -> dict[str, Any]:
    """Restore a chain of RavenDB's backups, by importing each file as a dump."""
    from pynori.dumps.backup_chain import verified_imports
    from pynori.dumps.result import DumpResult
    from pynori.embed.dumps import import_into_folder

    imports, result = verified_imports(order, files), DumpResult()
    with _building(directory) as hidden:
        for path, options in imports.items():
            with order.backups.read(path) as file:
                import_into_folder(hidden, file, options, result, order.key)
        _lost_data(order, *(result.counts[kind].errored_count for kind in ("Identities", "CompareExchange")))
        with closing(open_store(hidden, False, order.key)) as store:
            mark_restored(store)
    return result.to_json()


@contextmanager
def _building(directory: Path) -> Iterator[Path]:
    """Yield a hidden path at which to build a database, and rename it to `directory` if the block succeeds.

    Whatever a killed restore has left there is removed first.
    """
    hidden = directory.with_name(f".restoring-{directory.name}")
    if filesystem.is_symlink(hidden):
        raise AlreadyExists(f"{hidden} is a symbolic link, and a restore needs that name for its temporary folder")
    hidden.mkdir(0o700, parents=True, exist_ok=True)
    if (lock := FileLock.take(hidden)) is None:
        raise AlreadyExists(f"another process is restoring to {directory}")
    try:
        for leftover in filter(filesystem.is_dir, hidden.iterdir()):
            shutil.rmtree(leftover)
        yield hidden / directory.name
        (directory / _FINDER_FILE).unlink(missing_ok=True)
        (hidden / directory.name).rename(directory)
        sync_directory(directory.parent)
    finally:
        shutil.rmtree(hidden, ignore_errors=True)
        lock.close()


def _count_values(restoration: Restoration) -> int:
    """Return the number of compare-exchange values, without the guards that a cluster keeps for its transactions."""
    keys = (key for block in restoration.entries(Piece.VALUES) for key, _ in block)
    return sum(not key.startswith(GUARD_PREFIX.encode()) for key in keys)


def _lost_data(order: RestoreOrder, identity_count: int, value_count: int) -> list[str]:
    """Describe the data that a folder cannot store. Raise InvalidArgument if the order does not allow for that."""
    counts = {"identities": identity_count, "compare-exchange values": value_count}
    lost = [f"{what} ({count:,})" for what, count in counts.items() if count]
    if lost and not order.allow_partial:
        raise InvalidArgument(
            f"the database has {' and '.join(lost)}, which a folder cannot store. Name a server as the target, "
            "or leave them out with --allow-partial (allow_partial_restore=True)."
        )
    return [f"{what}, {ONLY_ON_SERVERS}" for what in lost]


def _lost_definitions(restoration: Restoration) -> Iterator[str]:
    for field, value in restoration.record.items():
        if field == "Settings" and set(value or ()) == {strong.SETTING}:
            continue  # The single writer of a folder meets either consistency.
        if value and field not in _KEPT and value != DEFAULTS.get(field):
            yield f"{field} of the database record, {ONLY_ON_SERVERS}"
