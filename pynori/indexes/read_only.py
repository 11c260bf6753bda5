"""Gives a database that is open for reading only its indexes, without changing their folders.

An index that is up to date is read in place. One that has to catch up, or to follow the expiry of documents, is copied
into memory, and a new one is built there.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from pynori_core.index import IndexStore
from pynori_core.storage import DiskHandle

from pynori import limits
from pynori.indexes.folders import IndexFolders
from pynori.runtime.files import filesystem


class ReadOnlyFolders(IndexFolders):
    is_read_only = True

    def make(self, name: str, content: dict[str, Any], created: str, run: int = 0) -> tuple[IndexStore, Path | None]:
        return IndexFolders(None, self._database_id).make(name, content, created, run)

    def make_beside(self, path: Path | None, suffix: str) -> IndexStore:
        if path is None or not filesystem.exists(beside := path.with_name(path.name + suffix)):
            return IndexStore.create(None)
        return self.open_copy(beside)

    def open_copy(self, path: Path) -> IndexStore:
        """Return a writable copy of an environment, in memory."""
        disk = DiskHandle()
        for source in (*filesystem.glob(path, "*.pynori"), *filesystem.glob(path, "journal.*")):
            with source.open("rb") as file:
                disk.add_file(source.name, iter(partial(file.read, limits.CHUNK_SIZE_BYTES), b""))
        return IndexStore.open(disk, key=self._key)

    def takes_writes(self, path: Path) -> bool:
        return False

    def sweep(self) -> None:
        """Leave the remains of a crash to the next writer."""

    def remove(self, path: Path | None) -> None:
        """Leave an unused environment to the next writer."""

    def put_aside(self, path: Path, why: object) -> None:
        """Leave a damaged environment to the next writer."""
