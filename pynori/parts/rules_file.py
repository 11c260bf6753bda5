"""Keeps a copy of the catalog and the schemas in the folder of a server's database.

The record is in the cluster's state, which a program that opens the folder does not read. With the copy, the rules hold
for that program too, also after the folder has been moved.

A copy that cannot be replaced is emptied, which needs no room on the disk, and no program opens a folder with an empty
one. If that fails too, so does the request that has changed the rules.
"""

from __future__ import annotations

import asyncio
import os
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
from pynori.runtime.files.bound_folder import real_path, require_own_files
from pynori.runtime.files.folders import RULES_FILE, sync_directory
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.system.host import sync_file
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
        if path.stat().st_size == 0:
            raise StorageFailed(
                f"the rules of the database are unknown, because its server could not write {real_path(path)}. Remove "
                "the cause that its /health has reported, and start it. Deleting the file gives up the rules here."
            )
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


def _save(directory: Path, fields: dict[str, Any], key: Key | None, *, may_be_current: bool) -> None:
    """Make the file have these fields. A database that has never had a rule gets none. This blocks."""
    if not fields and not filesystem.exists(directory / RULES_FILE):
        return
    with suppress(PynoriError):
        if may_be_current and read_rules_file(directory, key) == fields:
            return
    replace_file(directory / RULES_FILE, msgspec.json.encode(_Content(FORMAT, fields)), key)


def _empty(directory: Path) -> None:
    """Leave an empty file in place of an outdated or missing one. This blocks. Raises OSError."""
    path = directory / RULES_FILE
    require_own_files(path)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)
    sync_directory(directory)


class RulesFile(Part):
    """Writes the file of one instance, in a thread."""

    def __init__(self, database: Database, catalog: DatabaseCatalog) -> None:
        """`catalog` must follow each record before this part does."""
        self._database = database
        self._catalog = catalog
        self._wanted: dict[str, Any] = {}
        self._saved: dict[str, Any] | None = None  # None: the file has not been compared yet, or could not be saved
        self._failure = ""
        self._is_misleading = False  # The file is outdated, and yet a program would trust it.
        self._saving: asyncio.Task[None] | None = None

    def follow(self, record: Record) -> None:
        stored_catalog = self._catalog.stored if self._catalog.current.collections else None
        fields = {CATALOG: stored_catalog, schemas.FIELD: record.get(schemas.FIELD)}
        self._wanted = {field: value for field, value in fields.items() if isinstance(value, dict)}
        self._start()

    def _start(self) -> None:
        directory = self._database.directory
        if directory is not None and self._wanted != self._saved and (self._saving is None or self._saving.done()):
            self._saving = asyncio.create_task(self._save_latest(directory), name="rules file")

    async def _save_latest(self, directory: Path) -> None:
        key = self._database.options.key
        while (fields := self._wanted) != self._saved:
            try:
                await asyncio.to_thread(_save, directory, fields, key, may_be_current=self._saved is None)
            except (OSError, PynoriError) as error:
                self._saved = None
                await self._withdraw(directory)
                self._failure = str(error)
                return
            self._saved = fields
            self._failure = ""
            self._is_misleading = False

    async def _withdraw(self, directory: Path) -> None:
        try:
            await asyncio.to_thread(_empty, directory)
        except OSError:
            self._is_misleading = True
        else:
            self._is_misleading = False

    async def finish(self) -> None:
        """Wait until the file has the rules of the last record, or is empty. Raises StorageFailed if neither."""
        await self._attempt()
        if self._is_misleading:
            raise StorageFailed(
                f"the rules of database '{self._database.name}' cannot be written to its folder, where they would not "
                f"hold while the server is stopped: {self._failure}"
            )

    async def _attempt(self) -> None:
        self._start()
        if self._saving is not None:
            await asyncio.wait({self._saving})

    def problems(self) -> list[Problem]:
        if not self._failure:
            return []
        self._start()
        return [Problem("rules-file", f"the copy of its rules in its folder is outdated: {self._failure}")]

    async def close(self) -> None:
        await self._attempt()
