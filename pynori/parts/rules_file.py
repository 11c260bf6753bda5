"""Keeps a copy of the catalog and the schemas in the folder of a server's database.

The record is in the cluster's state, which a program that opens the folder does not read. With the copy, the rules hold
for that program too, also after the folder has been moved.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.database import Database
from pynori.errors import Corrupt, PynoriError, StorageFailed
from pynori.parts import schemas
from pynori.parts.catalog import DatabaseCatalog
from pynori.parts.part import Part, Record
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import real_path
from pynori.runtime.files.folders import RULES_FILE
from pynori.runtime.reporting.problems import Problem
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

FORMAT: Final = 1


class _Content(msgspec.Struct, rename="pascal"):
    format: int
    record: dict[str, dict[str, Any]]


def read_rules_file(directory: Path, key: Key | None) -> dict[str, Any]:
    """Return the fields of the record that a server has left in a folder. Raises Corrupt or StorageFailed."""
    path = directory / RULES_FILE
    try:
        content = msgspec.json.decode(read_file(path, key), type=_Content)
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise StorageFailed(f"{real_path(path)} cannot be read: {error.strerror}") from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"{real_path(path)} is damaged: {error}. Start its server, or delete it.") from error
    if content.format != FORMAT:
        raise StorageFailed(f"{real_path(path)} has format {content.format}, but this release reads format {FORMAT}")
    return content.record


def _save(directory: Path, fields: dict[str, Any], key: Key | None) -> None:
    """Make the file have these fields. A database that has never had a rule gets none. This blocks."""
    if not fields and not filesystem.exists(directory / RULES_FILE):
        return
    with suppress(PynoriError):
        if read_rules_file(directory, key) == fields:
            return
    replace_file(directory / RULES_FILE, msgspec.json.encode(_Content(FORMAT, fields)), key)


class RulesFile(Part):
    """Writes the file of one instance, in a thread."""

    def __init__(self, database: Database, catalog: DatabaseCatalog) -> None:
        """`catalog` must follow each record before this part does."""
        self._database = database
        self._catalog = catalog
        self._sources: tuple[object, object] | None = None  # from which `_wanted` was made
        self._wanted: dict[str, Any] = {}
        self._saved: dict[str, Any] | None = None  # None: the file has not been compared yet
        self._failure = ""
        self._saving: asyncio.Task[None] | None = None

    def follow(self, record: Record) -> None:
        current, stored_schemas = self._catalog.current, record.get(schemas.FIELD)
        if (current, stored_schemas) != self._sources:
            self._sources = current, stored_schemas
            fields = {CATALOG: current.to_json() if current.collections else None, schemas.FIELD: stored_schemas}
            self._wanted = {field: value for field, value in fields.items() if isinstance(value, dict)}
        self._start()

    def _start(self) -> None:
        directory = self._database.directory
        if directory is not None and self._wanted != self._saved and (self._saving is None or self._saving.done()):
            self._saving = asyncio.create_task(self._save_latest(directory), name="rules file")

    async def _save_latest(self, directory: Path) -> None:
        while (fields := self._wanted) != self._saved:
            try:
                await asyncio.to_thread(_save, directory, fields, self._database.options.key)
            except (OSError, PynoriError) as error:
                self._failure = str(error)
                return
            self._saved = fields
            self._failure = ""

    async def finish(self) -> None:
        """Wait until the file has the rules of the last record, or has failed to get them."""
        self._start()
        if self._saving is not None:
            await asyncio.wait({self._saving})

    def problems(self) -> list[Problem]:
        if not self._failure:
            return []
        self._start()
        return [Problem("rules-file", f"the copy of its rules in its folder is outdated: {self._failure}")]

    async def close(self) -> None:
        await self.finish()
