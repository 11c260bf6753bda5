"""Finds the steps that a data directory or an embedded folder needs, without changing a byte of it.

It opens each part read-only, and asks the same lists of steps that run when the part is opened for writing.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

from pynori_core import base
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.index import IndexStore
from pynori_core.lsm import Stores
from pynori_core.storage import OVERWRITTEN_MARKER, Env, UnlockedHandle

from pynori.cli.keys import given_key, key_of
from pynori.cluster.consensus.store import Tables, read_tables
from pynori.cluster.model import records
from pynori.cluster.model.sharding import SEPARATOR, Shard, is_shard
from pynori.embed.configuration import read_configuration
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.folder_files import INDEXES, NODE_TAG, data_directory_of
from pynori.errors import Corrupt, InvalidArgument, StorageFailed, WrongKey
from pynori.indexes.folders import IndexFolders, Owner, read_owner
from pynori.indexes.progress import IndexProgress
from pynori.keyvalue.disk import LsmDisk
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import DATA_FILE, PUT_ASIDE
from pynori.runtime.files.replacement import is_being_replaced
from pynori.runtime.reporting.sizes import format_size
from pynori.security.key_ring import KEYS, KeyRing, has_ring, is_encrypted
from pynori.security.keys import Key
from pynori.server.process.data_directory import SHARDS, SYSTEM
from pynori.upgrade import indexes, keyvalue, sharding
from pynori.upgrade.cli.plan import Plan, PlannedStep
from pynori.upgrade.cli.reading import KeptChanging, is_in_use, read_unlocked
from pynori.upgrade.documents import DATABASE_STEPS
from pynori.upgrade.embed import EMBEDDED_STEPS, EmbeddedFolder
from pynori.upgrade.server.advice import advice_for_earlier_release, tasks_that_would_stop
from pynori.upgrade.server.directory_format import FORMAT, FORMAT_FILE, read_format
from pynori.upgrade.server.folder_names import DatabaseFolders
from pynori.upgrade.server.steps import DIRECTORY_STEPS, FOLDER_STEPS
from pynori.upgrade.steps import Step, Work, pending_steps


def survey(path: Path) -> Plan:
    """Return the plan for a path. The keys are those that the command was given.

    Raises PynoriError for a path that is neither kind, for files of a newer release, and for a wrong key. Raises
    OSError if the path cannot be read.
    """
    is_data_directory = filesystem.is_dir(path) and filesystem.exists(path / FORMAT_FILE)
    if not is_data_directory:
        _require_embedded_folder(path)
    plan = Plan(path, is_data_directory, is_in_use(path))
    if is_data_directory:
        _survey_data_directory(plan)
    else:
        _survey_embedded_folder(plan)
    if plan.steps and not os.access(path, os.W_OK):
        plan.advice.append(f"The steps must write to {path}, which this user cannot.")
    for room in plan.rooms():
        if room.needed_bytes > room.free_bytes:
            lack = format_size(room.needed_bytes - room.free_bytes)
            plan.problems.append(f"The disk of {room.folder} has too little room. Free at least {lack} more.")
    return plan


def database_folders(data_directory: Path) -> list[Path]:
    """Return the folders of a server's databases and shards, without those that are half made or put aside."""
    return [folder for folder in _environments_in(data_directory / "Databases") if not PUT_ASIDE.fullmatch(folder.name)]


def _environments_in(directory: Path) -> list[Path]:
    folders = (file.parent for file in filesystem.glob(directory, f"*/{DATA_FILE}"))
    return sorted(folder for folder in folders if not folder.name.startswith("."))


def _require_embedded_folder(path: Path) -> None:
    if not filesystem.is_dir(path) or not filesystem.exists(path / DATA_FILE):
        raise InvalidArgument(f"{path} is neither a server's data directory nor the folder of an embedded database")
    parents = (data_directory_of(path), path.resolve().parent)
    for parent in filter(None, parents):
        if filesystem.exists(parent / FORMAT_FILE):
            raise InvalidArgument(f"{path} is part of a server's data directory. Give all of that: {parent}")


def _advice_before_first_step(plan: Plan) -> list[str]:
    advice = ["Make a backup with the release that you have now. It cannot open the files once the steps have begun."]
    if plan.is_in_use:
        advice.append("Stop the server." if plan.is_data_directory else "Stop all programs that have the folder open.")
    return advice


def _survey_data_directory(plan: Plan) -> None:
    path = plan.path
    is_of_earlier_release = read_format(path) < FORMAT
    if (master_key := given_key("--master-key-file")) is not None and has_ring(path):
        KeyRing.read(path / KEYS, master_key)  # A wrong key is an error, and not a reason to leave files unread.
    plan.steps += _planned(DIRECTORY_STEPS, path, path)
    if is_of_earlier_release:
        plan.advice += _advice_before_first_step(plan)
    if filesystem.exists(path / SYSTEM / DATA_FILE):
        _survey_cluster_state(plan, is_of_earlier_release)
    for folder in database_folders(path):
        _survey_database(plan, folder, path / INDEXES / folder.name)
    for folder in _environments_in(path / SHARDS):
        _survey_shards(plan, folder)
    if is_of_earlier_release:
        plan.advice.append(
            "Read the upgrade steps in the changelog. Without TLS, the server will need --allowed-hosts for the names "
            "of proxies, and --allowed-users for other users of this machine."
        )


def _survey_cluster_state(plan: Plan, is_of_earlier_release: bool) -> None:
    def read(handle: UnlockedHandle, key: Key | None) -> tuple[str, Tables]:
        with Env.open(handle, read_only=True, key=key) as env:
            return read_tables(env)

    if (state := _read(plan, plan.path / SYSTEM, read, scans=True)) is None:
        return
    node_tag, tables = state
    here = [record for record in tables["records"].values() if node_tag in records.instances(record)]
    folders = DatabaseFolders(plan.path / "Databases", [record["DatabaseName"] for record in here])
    plan.steps += _planned(FOLDER_STEPS, folders, plan.path)
    plan.steps += [
        PlannedStep(sharding.STEP, plan.path, Work(f"make the copies of {shard.title} agree, and give them a log"))
        for shard in map(Shard.of, filter(is_shard, here))
        if shard.is_current and shard.awaits_log
    ]
    plan.problems += tasks_that_would_stop(tables)
    if is_of_earlier_release:
        plan.advice += advice_for_earlier_release(tables)


def _survey_embedded_folder(plan: Plan) -> None:
    _survey_database(plan, plan.path, plan.path / INDEXES)
    if plan.path in plan.unread:
        return
    if any(step.name != indexes.REBUILD_STEP for step in plan.steps):
        plan.advice[:0] = _advice_before_first_step(plan)
    key = key_if_encrypted(plan.path)
    try:  # Each raises StorageFailed for a file of a newer release.
        FolderDefinitions(plan.path, "", key, read_only=True)
        read_configuration(plan.path, key)
        plan.steps += _planned(EMBEDDED_STEPS, EmbeddedFolder(plan.path, key), plan.path)
    except Corrupt as error:
        plan.problems.append(error.message)


def _survey_database(plan: Plan, folder: Path, index_directory: Path) -> None:
    def read(handle: UnlockedHandle, key: Key | None) -> tuple[list[PlannedStep], int]:
        with closing(DocumentStore.open(handle, NODE_TAG, read_only=True, key=key, upgrade=False)) as store:
            return _planned(DATABASE_STEPS, store, folder) + _old_batches(plan, store, folder), store.conflict_counts()[
                0
            ]

    if (found := _read(plan, folder, read)) is None:
        return
    steps, conflict_count = found
    plan.steps += steps
    if steps and conflict_count:
        plan.advice.append(
            f"Resolve the {conflict_count:,} conflicts in {folder}. Queries of pynori.open will raise IncompleteResult "
            "while there are any."
        )
    for index_folder in IndexFolders(index_directory, "").entries():
        _survey_index(plan, index_folder)


def _old_batches(plan: Plan, store: DocumentStore, folder: Path) -> list[PlannedStep]:
    """Return the step for the unfinished batches of a shard, which its server ends together with the other nodes."""
    if not plan.is_data_directory or SEPARATOR not in folder.name:
        return []
    with DocumentSnapshot(store) as snapshot:
        count = sharding.count_notes(snapshot)
    work = Work(f"end the unfinished batches over several shards ({count:,})")
    return [PlannedStep(sharding.STEP, folder, work)] if count else []


def _survey_index(plan: Plan, folder: Path) -> None:
    def read(handle: UnlockedHandle, key: Key | None) -> tuple[Owner, IndexProgress]:
        with closing(IndexStore.open(handle, read_only=True, key=key)) as store, store.read() as snapshot:
            return read_owner(snapshot, folder), IndexProgress.read(snapshot)

    if (found := _read(plan, folder, read)) is None:
        return
    owner, progress = found
    if (work := indexes.find_rebuild(owner, folder)) is not None:
        plan.steps.append(PlannedStep(indexes.REBUILD_STEP, folder, work))
    if indexes.needs_reset(owner, progress):
        plan.advice.append(
            f"Reset the index '{owner.name}' in {folder.parent} after the upgrade. It has had errors, so queries of "
            "pynori.open will raise IncompleteResult until then."
        )


def _survey_shards(plan: Plan, folder: Path) -> None:
    def read(handle: UnlockedHandle, key: Key | None) -> list[PlannedStep]:
        with Env.open(handle, read_only=True, key=key) as env, Stores(env) as stores:
            disk = LsmDisk(env, stores)
            try:
                if (format := keyvalue.read_format(disk)) > keyvalue.FORMAT:
                    raise base.VersionError(f"the shards have format {format}, and the latest is {keyvalue.FORMAT}")
                return _planned(keyvalue.SHARD_STEPS, disk, folder)
            finally:
                asyncio.run(disk.close())

    plan.steps += _read(plan, folder, read) or ()


def _planned[Subject](steps: Iterable[Step[Subject]], subject: Subject, folder: Path) -> list[PlannedStep]:
    return [PlannedStep(step.name, folder, work) for step, work in pending_steps(steps, subject)]


def is_being_repaired(folder: Path) -> bool:
    """Return whether an environment cannot be read until it has been opened for writing."""
    return is_being_replaced(folder) or filesystem.exists(folder / OVERWRITTEN_MARKER)


def key_if_encrypted(folder: Path) -> Key | None:
    """Return the key of an environment that needs one. Raises WrongKey if it was not given."""
    return key_of(folder) if is_encrypted(folder) else None


def _read[Result](
    plan: Plan, folder: Path, read: Callable[[UnlockedHandle, Key | None], Result], *, scans: bool = False
) -> Result | None:
    """Return what `read` makes of an environment. If that cannot be read, note why in the plan and return None."""
    try:
        if is_being_repaired(folder):
            plan.unread[folder] = "its files were being replaced. Opening them finishes that."
            return None
        key = key_if_encrypted(folder)
        return read_unlocked(folder, lambda handle: read(handle, key), scans=scans)
    except base.VersionError as error:
        raise StorageFailed(f"{folder} was written by a newer release: {error}") from error
    except (WrongKey, base.WrongKey) as error:
        if folder == plan.path and isinstance(error, base.WrongKey):
            raise WrongKey(f"{folder}: {error}") from error
        plan.unread[folder] = str(error)
        plan.without_key.append(folder)
    except KeptChanging:
        plan.unread[folder] = "its files keep changing. Check again when there are fewer writes."
    except (base.CorruptError, base.NotFound, ValueError) as error:
        plan.unread[folder] = "it is damaged"
        plan.problems.append(f"{folder} is damaged: {error}. Look at it with `pynori check`.")
    except (base.EngineError, OSError) as error:
        plan.unread[folder] = str(error)
    return None
