"""Stores the index definitions of an embedded database.

A server keeps both in the database record, which is part of the cluster's state. A folder has two files instead:
`indexes.json` for the definitions, and `configuration.json` for the rest (`configuration.py`). The files of the
indexes themselves are below `Indexes`.

Definitions are changed by the cluster's own commands, which `_Change` runs against a minimal imitation of a record. The
rules are thus the same as on a server.

A folder in the data directory of a stopped server has no `indexes.json`. It uses that server's indexes, and reads each
definition from the files of its index.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec
from pynori_core.base import EngineError

from pynori.cluster.commands import indexes as commands
from pynori.embed.configuration import Versioned, read_versioned, write_versioned
from pynori.embed.folder_files import INDEXES, NODE_TAG, data_directory_of, server_indexes_of
from pynori.errors import OperationFailed
from pynori.indexes.folders import IndexFolders
from pynori.indexes.read_only import ReadOnlyFolders
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import DEFINITIONS
from pynori.security.keys import Key

DEFINITIONS_FORMAT = 2
COMMANDS: dict[str, Callable[[Any, Mapping[str, Any], int], bool]] = {
    "index.put": commands.put_together,
    "index.put_auto": commands.put_auto,
    "index.set": commands.set_property,
    "index.delete": commands.delete,
    "index.rolled": commands.finish_rolling,
}
Table = dict[str, dict[str, Any]]


class Saved(Versioned):
    """The content of `indexes.json`."""

    indexes: Table = msgspec.field(default_factory=dict)
    auto_indexes: Table = msgspec.field(default_factory=dict)


class _Change:
    """Presents the saved definitions to one of the cluster's commands as a database record, and takes its changes."""

    def __init__(self, saved: Saved) -> None:
        self.tables: Mapping[str, Any] = {
            "Indexes": saved.indexes, "AutoIndexes": saved.auto_indexes, "IndexesHistory": {}, "RollingIndexes": {},
            "Topology": {"Members": [NODE_TAG]},
        }  # fmt: skip

    def record(self, database: str) -> Mapping[str, Any]:
        return self.tables

    def put_record(self, record: Mapping[str, Any], index: int) -> None:
        self.tables = record


class FolderDefinitions:
    """The index definitions of the database in `directory`, or of one in memory if that is None.

    Raises Corrupt or StorageFailed if their file cannot be read or written.
    """

    def __init__(
        self, directory: Path | None, database_id: str, key: Key | None = None, read_only: bool = False
    ) -> None:
        self._key = key
        self._is_read_only = read_only  # Automatic indexes are then defined only in memory.
        self.index_directory = None if directory is None else directory / INDEXES
        self._path = None if directory is None else directory / DEFINITIONS
        self._saved = Saved(DEFINITIONS_FORMAT)
        self._analyzers: dict[str, str] = {}
        self._is_of_server = False
        if self._path is not None and filesystem.exists(self._path):
            self._saved = read_versioned(self._path, key, Saved, DEFINITIONS_FORMAT, "define your indexes")
        elif directory is not None:
            self._is_of_server = data_directory_of(directory) is not None
            if self._is_of_server:
                self._path, self.index_directory = None, server_indexes_of(directory)
                self._learn_from(
                    (ReadOnlyFolders if read_only else IndexFolders)(self.index_directory, database_id, key)
                )

    def _learn_from(self, folders: IndexFolders) -> None:
        """Read the definitions from the files of a stopped server's indexes. Of two with one name, the newer counts."""
        owners = []
        for path in folders.entries():
            with contextlib.suppress(EngineError):  # Skip a damaged index, which the server will rebuild.
                store, owner = folders.open(path)
                store.close()
                owners.append(owner)
        for owner in sorted(owners, key=lambda each: each.created):
            is_auto = owner.definition["Type"].startswith("Auto")
            table = self._saved.auto_indexes if is_auto else self._saved.indexes
            table[owner.name] = {"LockMode": "Unlock", "Priority": "Normal", "State": "Normal", **owner.definition}
            self._analyzers |= owner.definition.get("Analyzers", {})

    def index_tables(self, name: str) -> tuple[Table, Table]:
        return self._saved.indexes, self._saved.auto_indexes

    def registered(self, kind: str, db: str | None) -> Mapping[str, str]:
        return self._analyzers if kind == "Analyzers" else {}

    def settings(self, db: str) -> Mapping[str, str | None]:
        return {}

    async def change_indexes(self, command: str, fields: Mapping[str, Any], version: int = 1) -> tuple[int, Any]:
        """Run one of COMMANDS and save the definitions. Return 0 in place of a raft index, and the command's result."""
        change = _Change(self._saved)
        result = COMMANDS[command](change, fields, 0)
        saved = Saved(DEFINITIONS_FORMAT, change.tables["Indexes"], change.tables["AutoIndexes"])
        if self._is_of_server and saved.indexes != self._saved.indexes:
            raise OperationFailed(
                "this folder belongs to a server, which stores its index definitions. Change them there."
            )
        if self._path is not None and saved != self._saved and not self._is_read_only:
            write_versioned(self._path, saved, self._key)
        self._saved = saved
        return 0, result


def save_definitions(directory: Path, static: Table, automatic: Table, key: Key | None) -> None:
    """Write the index definitions of a folder that no process has open."""
    write_versioned(directory / DEFINITIONS, Saved(DEFINITIONS_FORMAT, static, automatic), key)
