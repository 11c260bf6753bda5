"""Creates and opens the engine's store for an embedded database, and names the other files in its folder.

A folder that contains something other than a database is refused.
"""

from __future__ import annotations

import warnings
from contextlib import ExitStack
from pathlib import Path

import msgspec
from pynori_core import base
from pynori_core.base import Busy, EngineError
from pynori_core.documents import DocumentSnapshot, DocumentStore
from pynori_core.storage import is_vacant
from pynori_core.writer import STRONG_COMMIT_ID, STRONG_EPOCH, UNGATED_COMMIT_ID

from pynori.documents.kinds import BUCKETS_NOTE, Kind
from pynori.errors import DatabaseDoesNotExist, DatabaseInUse, InvalidArgument, WrongKey, from_engine
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4, before anything is opened)
from pynori.runtime.files.replacement import finish_replacement
from pynori.runtime.system.rand import SystemRand
from pynori.security.keys import Key

NODE_TAG = "A"  # The node tag in change vectors. A server that runs alone uses the same.
MEMORY = "mem://"
DEFINITIONS = "indexes.json"
CONFIGURATION = "configuration.json"
INDEXES = "Indexes"
PROBE = "embedding.json"


def make_store(directory: Path | None, key: Key | None = None) -> DocumentStore:
    """Create a database in a folder, or in memory if `directory` is None."""
    database_id = SystemRand().random_bytes(16)
    return DocumentStore.create(str(directory or ""), database_id, NODE_TAG, in_memory=directory is None, key=key)


def open_store(directory: Path, create: bool, key: Key | None = None) -> DocumentStore:
    """Open the database in a folder. If the folder is missing or empty and `create` is set, create one.

    Raises DatabaseInUse, DatabaseDoesNotExist, InvalidArgument, WrongKey or StorageFailed.
    """
    finish_replacement(directory)
    try:
        if (directory / "data.pynori").exists():
            store = DocumentStore.open(str(directory), NODE_TAG, key=key)
            with ExitStack() as opened:
                opened.callback(store.close)
                _keep_to_shard(store, directory)
                _warn_of_strong_member(store, directory)
                opened.pop_all()
            return store
        if (directory / "PYNORI").exists():
            raise InvalidArgument(
                f"'{directory}' is a server's data directory. Open a folder in {directory}/Databases."
            )
        if directory.exists() and not is_vacant(str(directory)):
            raise InvalidArgument(f"'{directory}' is not empty and contains no database")
        if not create:
            raise DatabaseDoesNotExist(str(directory))
        return make_store(directory, key)
    except Busy as error:
        raise DatabaseInUse(str(error)) from error
    except base.WrongKey as error:
        raise WrongKey(f"{directory}: {error}") from error
    except EngineError as error:
        raise from_engine(error) from error


def _warn_of_strong_member(store: DocumentStore, directory: Path) -> None:
    if not store.position(STRONG_EPOCH) or store.position(STRONG_COMMIT_ID) == UNGATED_COMMIT_ID:
        return
    if directory.suffix != ".old" and (directory.resolve().parent.parent / "PYNORI").exists():
        warnings.warn(
            f"'{directory}' is a member of a strong database, and may lack its latest commits. A write here never "
            "reaches the other members: the node will put these files aside, and take a copy.",
            stacklevel=1,
        )


def _keep_to_shard(store: DocumentStore, directory: Path) -> None:
    """If the folder is one shard of a database, warn, and make the ids of other shards errors, as its server does."""
    with DocumentSnapshot(store) as snapshot:
        note = snapshot.extension(Kind.NOTE, *BUCKETS_NOTE)
    if note is None:
        return
    from pynori.cluster.model import sharding

    store.hold_only(sharding.bitmap(sharding.union([msgspec.json.decode(note.body)])))
    message = f"'{directory}' is one shard of a sharded database, and has only a part of its documents"
    warnings.warn(message, stacklevel=1)
