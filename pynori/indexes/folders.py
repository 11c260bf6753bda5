"""Creates, opens and removes the folders in which a database's indexes are stored.

Each index has its own *environment*, a set of the storage engine's files, in a folder of its own. The folder's name
consists of the index's name, a hash of its definition and a number, so a rebuilt index gets a new folder beside the old
one. The environment's metadata records its *owner*: the database's id, and the index's name and definition.

While a folder is being created or removed, its name begins with a dot. A damaged folder is renamed and kept for
inspection.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgspec
from pynori_core.base import CorruptError
from pynori_core.index import IndexSnapshot, IndexStore

from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import real_path, require_own_files
from pynori.runtime.files.folders import finish_removal, leftovers, remove_folder
from pynori.runtime.reporting import log
from pynori.runtime.system.host import sync_file
from pynori.security.keys import Key

FORMAT = 5  # The version of the index format. FORMAT.md lists what each version changed.
OWNER_KEY = "owner"
HIDDEN = "."
DAMAGED = ".damaged-"
NAME_SHOWN_MAX = 60
PROBE = ".probe"
PROBE_BYTES = 1_048_576
REFERENCES = ".references"
BESIDE = (REFERENCES,)  # The suffixes of auxiliary environments, which belong to the index of the same name.
_INDEX_FOLDER = re.compile(r"[A-Za-z0-9_-]+-[0-9a-f]{16}\.\d+")


class Owner(msgspec.Struct):
    """The database and the index to which an environment belongs."""

    database_id: str
    name: str
    definition: dict[str, Any]
    created: str
    format: int = FORMAT
    run: int = 0  # the last one in which the index was open; see `runs.py`


class IndexFolders:
    """The folder with all indexes of a database. If `directory` is None, they are in memory. All methods block."""

    is_read_only = False

    def __init__(self, directory: Path | None, database_id: str, key: Key | None = None) -> None:
        self._key = key
        self._directory = directory
        self._database_id = database_id

    def make(self, name: str, content: dict[str, Any], created: str, run: int = 0) -> tuple[IndexStore, Path | None]:
        """A new, empty environment for an index, and its path."""
        owner = Owner(self._database_id, name, content, created, run=run)
        if self._directory is None:
            store = IndexStore.create(None)
            _write_owner(store, owner)
            return store, None
        require_own_files(self._directory)
        self._directory.mkdir(parents=True, exist_ok=True)
        final = self._unused(folder_name(name, content))
        temporary = final.with_name(f"{HIDDEN}making-{final.name}")
        shutil.rmtree(temporary, ignore_errors=True)
        # Use a temporary name until the owner is written, so that a crash leaves no index without one.
        new_store = IndexStore.create(str(temporary), key=self._key)
        try:
            _write_owner(new_store, owner)
        finally:
            new_store.close()
        temporary.rename(final)
        return IndexStore.open(str(final), key=self._key), final

    def make_beside(self, path: Path | None, suffix: str) -> IndexStore:
        """Open the auxiliary environment of the index at `path`, creating it if necessary."""
        if path is None:
            return IndexStore.create(None)
        require_own_files(path)
        beside = path.with_name(path.name + suffix)
        return (IndexStore.open if filesystem.exists(beside) else IndexStore.create)(str(beside), key=self._key)

    def _unused(self, name: str) -> Path:
        """Return an unused path. An index that is being removed may still occupy an earlier number."""
        assert self._directory is not None
        number = 0
        while filesystem.exists(path := self._directory / f"{name}.{number}"):
            number += 1
        return path

    def open(self, path: Path) -> tuple[IndexStore, Owner]:
        """The environment in a folder, and its owner. Raises CorruptError and other errors of the engine."""
        require_own_files(path)
        store = IndexStore.open(str(path), key=self._key, read_only=self.is_read_only)
        try:
            with store.read() as snapshot:
                return store, read_owner(snapshot, path)
        except BaseException:
            store.close()
            raise

    def adopt(self, store: IndexStore, owner: Owner) -> None:
        """Make this database the owner of an index that belonged to the database from which it was restored."""
        _write_owner(store, msgspec.structs.replace(owner, database_id=self._database_id))

    def join_run(self, store: IndexStore, owner: Owner, run: int) -> None:
        """Record that an index is open in a run. Raises: EngineError."""
        _write_owner(store, msgspec.structs.replace(owner, run=run))

    def entries(self) -> Iterator[Path]:
        """Yield the folders that are named as those of indexes. Any other is a user's, and is left alone."""
        if self._directory is None or not filesystem.exists(self._directory):
            return
        for entry in sorted(self._directory.iterdir()):
            if _INDEX_FOLDER.fullmatch(entry.name) and filesystem.is_dir(entry):
                yield entry

    def sweep(self) -> None:
        """Remove the folders that were being created or removed when the process last ended."""
        for entry in leftovers(self._directory) if self._directory else ():
            with suppress(OSError):
                require_own_files(entry)
                finish_removal(entry)

    def takes_writes(self, path: Path) -> bool:
        """Return whether a test file of PROBE_BYTES can be written and synced in a folder."""
        probe = path / PROBE
        with suppress(OSError):
            require_own_files(path)
            try:
                with probe.open("wb") as file:
                    file.write(bytes(PROBE_BYTES))
                    file.flush()
                    sync_file(file.fileno())
                return True
            finally:
                probe.unlink(missing_ok=True)
        return False

    def remove(self, path: Path | None) -> None:
        """Remove an environment that nobody has open, with those that go with it."""
        if path is None:
            return
        require_own_files(path)
        for folder in (path, *(path.with_name(path.name + suffix) for suffix in BESIDE)):
            remove_folder(folder)

    def put_aside(self, path: Path, why: object) -> None:
        """Keep a damaged environment under a name that nobody opens. An earlier one of the same index is removed."""
        require_own_files(path)
        aside = path.with_name(f"{DAMAGED}{path.name}")
        shutil.rmtree(aside, ignore_errors=True)
        shutil.move(path, aside)  # copies where a folder cannot be renamed
        log.error("indexes", f"the index in {real_path(path)} is damaged and was renamed to {aside.name}: {why}")


def remove_indexes(directory: Path | None) -> None:
    """Remove the folder with all indexes of a database."""
    if directory is not None:
        remove_folder(directory)


def folder_name(name: str, content: dict[str, Any]) -> str:
    """Return a folder name for an index and its content that is valid on any file system."""
    # Index names are case-insensitive. Hash the full name, since two may differ only in characters replaced below.
    data = to_lower(name).encode() + b"\0" + msgspec.json.encode(content, order="sorted")
    shown = re.sub(r"[^A-Za-z0-9_-]+", "_", name)[:NAME_SHOWN_MAX].strip("_")
    return f"{shown or 'index'}-{blake2b(data, digest_size=8).hexdigest()}"


def read_owner(snapshot: IndexSnapshot, path: Path) -> Owner:
    """Return the owner of the index in the folder `path`. Raises CorruptError."""
    stored = snapshot.meta(OWNER_KEY)
    if stored is None:
        raise CorruptError(f"the index in {real_path(path)} has no owner record")
    try:
        return msgspec.json.decode(stored, type=Owner)
    except msgspec.DecodeError as error:
        raise CorruptError(f"the owner record of the index in {real_path(path)} cannot be read: {error}") from None


def _write_owner(store: IndexStore, owner: Owner) -> None:
    with store.write() as writer:
        writer.set_meta(OWNER_KEY, msgspec.json.encode(owner))
