"""Validates the JSON schemas in a database's record, and has the database enforce them.

`DatabaseSchemas` passes the compiled schemas to the admission of writes. It also stores *marks* in the database's
files, which say which collections have a schema. The C API needs them, because it opens the files without the record.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Collection, Mapping
from typing import Any

from pynori_core.documents import Batch, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import InvalidArgument, PynoriError, with_our_errors
from pynori.letters import is_printable
from pynori.parts.fields import NAMED_OBJECTS, OBJECT, SWITCH, TEXT, typed
from pynori.parts.part import Part, Record
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.schemas.child import check_schema
from pynori.schemas.schema import Schema, compile_schema

FIELD = "SchemaValidation"
VALIDATORS = "ValidatorsPerCollection"
POSITION = "schemas"  # see "Marks of schemas" in pynori/documents/TABLES.md
_NAME_SIZE_BYTES_MAX = limits.ID_SIZE_BYTES_MAX - len(f"{POSITION}/")
_MARKS_RETRY_SECONDS = 5


def checked_schemas(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration with all its fields, after compiling each schema. Raises InvalidArgument.

    It may block for long, so an event loop makes the first call for a configuration in a thread.
    """
    is_disabled, definitions = _read(given)
    if len(set(map(key_of, definitions))) < len(definitions):
        raise InvalidArgument("a collection must have one schema; the names of collections are case-insensitive")
    _check_size(definitions)
    checked = {name: _checked_definition(name, definition, check_schema) for name, definition in definitions.items()}
    return {"Disabled": is_disabled, VALIDATORS: checked}


def changed_schemas(current: Any, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration after a request, which replaces all of it, or only the schema of `OnlyCollection`."""
    new = checked_schemas(given)
    only_collection = typed(given, OnlyCollection=TEXT).get("OnlyCollection")
    if only_collection is None:
        return new
    try:
        is_disabled, definitions = _read(current)
    except InvalidArgument:  # The stored one is malformed.
        is_disabled, definitions = False, {}
    merged = {name: definition for name, definition in definitions.items() if key_of(name) != key_of(only_collection)}
    merged |= {
        name: definition for name, definition in new[VALIDATORS].items() if key_of(name) == key_of(only_collection)
    }
    _check_size(merged)
    return {"Disabled": is_disabled, VALIDATORS: merged}


def enabled_schemas(stored: Any) -> tuple[dict[str, Schema], list[str]]:
    """Return the schemas that a stored configuration enforces, by collection, and why any others are not enforced.

    This field of a stored record may hold anything.
    """
    try:
        is_disabled, definitions = _read(stored)
    except InvalidArgument as error:
        return {}, [error.message]
    schemas: dict[str, Schema] = {}
    failures: list[str] = []
    if is_disabled:
        return schemas, failures
    for name, definition in definitions.items():
        try:
            checked = _checked_definition(name, definition, compile_schema)
            if not checked["Disabled"]:
                schemas[name] = compile_schema(checked["Schema"])
        except InvalidArgument as error:
            failures.append(error.message)
    return schemas, failures


def _read(configuration: Any) -> tuple[bool, dict[str, dict[str, Any]]]:
    """Return whether a configuration is disabled, and its definitions by collection."""
    members = typed({FIELD: configuration}, **{FIELD: OBJECT})[FIELD] or {}
    members = typed(members, Disabled=SWITCH, **{VALIDATORS: NAMED_OBJECTS})
    return bool(members.get("Disabled")), members.get(VALIDATORS) or {}


def _check_size(definitions: Mapping[str, Mapping[str, Any]]) -> None:
    size = sum(len(name) + len(str(definition.get("Schema"))) for name, definition in definitions.items())
    if size > limits.SCHEMAS_SIZE_MAX:
        raise InvalidArgument(
            f"the schemas of a database must have at most {limits.SCHEMAS_SIZE_MAX} characters together "
            f"(SCHEMAS_SIZE_MAX), got {size}"
        )


def _checked_definition(name: str, given: Mapping[str, Any], check: Callable[[str], object]) -> dict[str, Any]:
    try:
        if not (name.strip() and is_printable(name) and len(name.encode()) <= _NAME_SIZE_BYTES_MAX):
            raise InvalidArgument(f"the name must be printable and have 1 to {_NAME_SIZE_BYTES_MAX} bytes")
        if name.startswith("@") and name.lower() != "@empty":
            raise InvalidArgument("the database's own collections cannot have a schema")
        definition = typed(given, Schema=TEXT, Disabled=SWITCH, LastModifiedTime=TEXT)
        if not definition.get("Schema"):
            raise InvalidArgument("'Schema' must be a string with a JSON Schema")
        check(definition["Schema"])
        checked = {"Schema": definition["Schema"], "Disabled": bool(definition.get("Disabled"))}
        if modified := definition.get("LastModifiedTime"):
            _check_timestamp(modified)
            checked["LastModifiedTime"] = modified
    except InvalidArgument as error:
        raise InvalidArgument(f"collection '{name[:100]}': {error}") from None
    return checked


def _check_timestamp(text: str) -> None:
    """Refuse a timestamp with which clients could not read the configuration."""
    try:
        parse_timestamp(text)
    except ValueError:
        raise InvalidArgument(f"'LastModifiedTime' must be a timestamp, got '{text[:60]}'") from None


class DatabaseSchemas(Part):
    """Keeps the writer's schemas equal to the record's, and marks their collections in the files for the C API."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._stored: Any = None
        self._failures: list[str] = []
        self._collections: Collection[str] = ()
        self._mark: int | None = database.position(POSITION)  # None: the last write of the marks has failed
        self._tasks = Tasks()

    def follow(self, record: Record) -> None:
        if record.get(FIELD) != self._stored:
            schemas, self._failures = enabled_schemas(record.get(FIELD))
            self._database.admission.enforce_schemas(schemas)
            self._stored = record.get(FIELD)
            self._collections = list(schemas)
        self._write_marks()

    def problems(self) -> list[Problem]:
        return [Problem("schemas", f"a schema is not enforced: {'; '.join(self._failures)}")] if self._failures else []

    async def close(self) -> None:
        await self._tasks.cancel()

    def _write_marks(self) -> None:
        """Queue the marks at once if they have changed, so that closing the database does not lose them."""
        mark = _mark_of(self._collections)
        if mark == self._mark:
            return
        self._mark = mark
        written: asyncio.Future[Any]
        try:
            written = self._database.submit(_marks_batch(self._collections, mark))
        except PynoriError as error:
            written = asyncio.get_running_loop().create_future()
            written.set_exception(error)
        self._tasks.start(f"marks of the schemas of {self._database.name}", self._confirm(written))

    async def _confirm(self, written: asyncio.Future[Any]) -> None:
        """Wait for the write of the marks. If it fails, write them again after a pause."""
        try:
            await written
        except PynoriError:
            self._mark = None
            await asyncio.sleep(_MARKS_RETRY_SECONDS)
            self._write_marks()


def _mark_of(collections: Collection[str]) -> int:
    """Return a hash of a set of collections, or 0 for the empty set."""
    keys = b"\0".join(sorted(map(key_of, collections)))
    if not keys:
        return 0
    return int.from_bytes(hashlib.blake2b(keys, digest_size=8).digest(), "little") | 1  # never 0


@with_our_errors
def _marks_batch(collections: Collection[str], mark: int) -> Batch:
    batch = Batch()
    batch.set_position(POSITION, mark)
    for name in collections:
        batch.set_position(f"{POSITION}/{name}", mark)
    return batch
