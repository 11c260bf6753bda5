"""Creates and opens the engine's store for an embedded database, and names the other files in its folder.

A folder that contains something other than a database is refused.
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from pynori_core import base
from pynori_core.base import Busy, EngineError
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.storage import OVERWRITTEN_MARKER, is_vacant
from pynori_core.writer import STRONG_COMMIT_ID, STRONG_EPOCH, UNGATED_COMMIT_ID

from pynori.documents.kinds import BUCKETS_NOTE, Kind
from pynori.embed.folder_files import NODE_TAG
from pynori.errors import (
    DatabaseDoesNotExist,
    DatabaseInUse,
    DiskFull,
    IncompleteResult,
    InvalidArgument,
    PynoriError,
    ReadOnly,
    StorageFailed,
    WrongKey,
    from_engine,
)
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4, before anything is opened)
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import BoundFolder, real_path, with_real_paths
from pynori.runtime.files.folders import OneMemberWarning, sync_directory
from pynori.runtime.files.replacement import finish_replacement, is_being_replaced
from pynori.runtime.system.rand import SystemRand
from pynori.security.keys import Key
from pynori.upgrade.documents import open_upgraded
from pynori.upgrade.embed import EMBEDDED_STEPS, EmbeddedFolder
from pynori.upgrade.steps import run_steps

MEMORY = "mem://"
MEMBER_REFUSAL = (
    "this folder is a member of a strong database, and only its server may change it. Write through the server's URL, "
    "or make an independent database with `pynori copy`."
)


@contextmanager
def disk_errors(directory: Path) -> Iterator[None]:
    """Turn an OSError into StorageFailed."""
    try:
        yield
    except PynoriError:
        raise
    except OSError as error:
        raise StorageFailed(f"{directory} cannot be used: {error.strerror or error}") from error


def bind_folder(directory: Path, create: bool) -> BoundFolder:
    """Open the directory of a database. If it is missing and `create` is set, create it durably with its parents."""
    with disk_errors(directory):
        if not filesystem.exists(directory):
            if not create:
                raise DatabaseDoesNotExist(str(directory))
            resolved = directory.resolve()
            missing = [path for path in (resolved, *resolved.parents) if not filesystem.exists(path)]
            directory.mkdir(0o700, parents=True, exist_ok=True)  # A lock decides which process creates the database.
            for path in missing:
                sync_directory(path.parent)
        elif not filesystem.is_dir(directory):
            raise InvalidArgument(f"'{directory}' is not empty and contains no database")
        return BoundFolder(directory)


def make_store(directory: Path | None, key: Key | None = None) -> DocumentStore:
    """Create a database in a folder, or in memory if `directory` is None."""
    database_id = SystemRand().random_bytes(16)
    return DocumentStore.create(str(directory or ""), database_id, NODE_TAG, in_memory=directory is None, key=key)


def open_store(directory: Path, create: bool, key: Key | None = None, read_only: bool = False) -> DocumentStore:
    """Open the database in a folder. If the folder is missing or empty and `create` is set, create one.

    Raises DatabaseInUse, DatabaseDoesNotExist, IncompleteResult, InvalidArgument, ReadOnly, WrongKey or StorageFailed.
    """
    location = real_path(directory)
    if not read_only:
        finish_replacement(directory)
    elif is_being_replaced(directory) or filesystem.exists(directory / OVERWRITTEN_MARKER):
        raise StorageFailed(f"the files in {location} were being replaced. Open it once without read_only.")
    try:
        if filesystem.exists(directory / "data.pynori"):
            if read_only:
                store = DocumentStore.open(str(directory), NODE_TAG, key=key, read_only=True)
            else:
                store = open_upgraded(directory, NODE_TAG, key=key)
            with ExitStack() as opened:
                opened.callback(store.close)
                _refuse_shard(store, location)
                _require_reading_of_member(store, location, read_only)
                if not read_only:
                    run_steps(EMBEDDED_STEPS, EmbeddedFolder(directory, key), directory)
                opened.pop_all()
            return store
        if filesystem.exists(directory / "PYNORI"):
            raise InvalidArgument(f"'{location}' is a server's data directory. Open a folder in {location}/Databases.")
        if filesystem.exists(directory) and not is_vacant(str(directory)):
            raise InvalidArgument(f"'{location}' is not empty and contains no database")
        if not create:
            raise DatabaseDoesNotExist(str(location))
        return make_store(directory, key)
    except Busy as error:
        raise DatabaseInUse(with_real_paths(error)) from error
    except base.WrongKey as error:
        raise WrongKey(f"{location}: {error}") from error
    except EngineError as error:
        failure = from_engine(error)
        advice = ""
        if isinstance(failure, DiskFull):
            advice = ". Free some space on its disk, or pass read_only=True to read the database."
        elif not read_only and not os.access(directory, os.W_OK):
            advice = ". To read a folder that cannot be written, pass read_only=True."
        failure.args = (with_real_paths(failure.message) + advice,)
        raise failure from error


def is_member_folder(directory: Path, key: Key | None) -> bool:
    """Return whether a folder has the files of a member of a strong database, without changing it.

    Only the files say so. The path cannot, since a symbolic link may lead to any folder, and a copy may be put back.
    The result is False if the files cannot be read now. Opening them then reports why.
    """
    try:
        with closing(DocumentStore.open(str(directory), NODE_TAG, key=key, read_only=True)) as store:
            return _follows_log(store)
    except EngineError:
        return False


def _follows_log(store: DocumentStore) -> bool:
    return bool(store.position(STRONG_EPOCH)) and store.position(STRONG_COMMIT_ID) != UNGATED_COMMIT_ID


def _require_reading_of_member(store: DocumentStore, directory: Path, read_only: bool) -> None:
    """Raise ReadOnly if a member of a strong database is opened for writing, since its node would drop the writes."""
    if not _follows_log(store):
        return
    if not read_only:
        raise ReadOnly(f"{directory}: {MEMBER_REFUSAL} Nothing was changed. To read it, pass read_only=True.")
    warnings.warn(
        f"'{directory}' is a member of a strong database. It is read-only, and may lack the latest commits.",
        OneMemberWarning,
        stacklevel=1,
    )


def _refuse_shard(store: DocumentStore, directory: Path) -> None:
    """Raise IncompleteResult for the folder of one shard, whose documents would pass for the whole database."""
    with DocumentSnapshot(store) as snapshot:
        is_shard = snapshot.extension(Kind.NOTE, *BUCKETS_NOTE) is not None
    if is_shard:
        raise IncompleteResult(
            f"'{directory}' is one shard of a sharded database, and has only a part of its documents. Use the database "
            "through its server, or rescue this part with `pynori salvage`."
        )
