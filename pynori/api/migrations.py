"""Migrations: a function that is applied to each document once, with a record of how far it has come."""

from __future__ import annotations

import ast
import hashlib
import inspect
import textwrap
import warnings
from collections.abc import Callable, Iterable
from typing import Any

from pynori import limits
from pynori.api.backend import Command, Transaction
from pynori.api.document import Document, body_of, decode, members_of
from pynori.api.documents import Documents
from pynori.api.models import DICTS
from pynori.api.names import folded, quoted
from pynori.api.records import ReceivedDocument, Stored
from pynori.errors import ConcurrencyError, DocumentDoesNotFit
from pynori.runtime.clock import SystemClock, wire_time

MIGRATIONS = "@migrations"
Function = Callable[[Document], object]


def migrate(documents: Documents[Any], function: Function, name: str) -> int:
    """In the order of the ids. Each step notes its last id in its own transaction, so it happens once."""
    database, record_id = documents.database, f"{MIGRATIONS}/{documents.name}/{name}"
    fingerprint = _fingerprint(function)
    ids: list[str] | None = None
    changed = conflicts = 0
    while True:
        record = database.backend.read_latest(record_id)
        state: dict[str, Any] = {"Last": "", "Changed": 0} if record is None else decode(record.json)
        if state.get("Finished"):
            if fingerprint is not None and state.get("Function") not in (None, fingerprint):
                message = f"the migration '{name}' has finished with other code, and is skipped. Rename it to run it."
                warnings.warn(message, stacklevel=3)
            return changed
        if ids is None:
            text = f"from {quoted(documents.name)} select id()"
            ids = sorted(map(folded, documents.query(text, {}).ids), reverse=True)
        while ids and ids[-1] <= state["Last"]:
            ids.pop()
        step = ids[-limits.MIGRATION_STEP_DOCUMENTS :]
        commands = _migrated(documents, function, reversed(step))
        note = {
            "Last": step[0] if step else "",
            "Changed": state["Changed"] + len(commands),
            "Finished": wire_time(SystemClock().now()) if len(step) == len(ids) else None,
            "Function": fingerprint,
        }
        progress = Command(record_id, body_of(note, MIGRATIONS), "" if record is None else record.change_vector)
        try:
            database.write(Transaction([*commands, progress]))
            changed, conflicts = changed + len(commands), 0
        except ConcurrencyError:
            if (conflicts := conflicts + 1) == limits.UPDATE_TRIES_MAX:
                raise


def _fingerprint(function: Function) -> str | None:
    """A hash of the statements of a function, without their layout and comments. None: its source is not there."""
    try:
        definition = ast.parse(textwrap.dedent(inspect.getsource(function))).body[0]
    except (OSError, TypeError, SyntaxError):
        return None
    if not isinstance(definition, ast.FunctionDef):
        return None
    statements = definition.body[0 if ast.get_docstring(definition) is None else 1 :]
    code = "".join(filter(str.isalnum, "".join(map(ast.unparse, statements))))  # Python versions differ in brackets
    operators = [type(node).__name__ for statement in statements for node in ast.walk(statement) if not node._fields]
    return hashlib.sha256(f"{code} {operators}".encode()).hexdigest()[:16]


def _migrated(documents: Documents[Any], function: Function, ids: Iterable[str]) -> list[Command]:
    versions = []
    for stored in filter(None, documents.find_many(ids)):
        try:
            versions.append((stored, ReceivedDocument.written(stored, documents.changed(stored, function, {}, DICTS))))
        except Exception as error:
            error.add_note(f"The migration of document '{stored.id}' failed. Call migrate() again to resume.")
            raise
    _check(documents, versions)
    return [
        Command(before.id, after.json, before.change_vector)
        for before, after in versions
        if after.json != documents.changed(before, None, {})
    ]


def _check(documents: Documents[Any], versions: list[tuple[Stored, ReceivedDocument]]) -> None:
    """A result need not fit the class, since a later migration may complete it. Two misfits are mistakes, though.

    One did fit before. The other lacks a field that the function has added to a document which it has thus completed.
    """
    misfits = {after.id: error for _, after in versions if (error := _misfit(documents, after)) is not None}
    if not misfits:
        return
    added = {
        name
        for before, after in versions
        if after.id not in misfits and _misfit(documents, before) is not None
        for name in members_of(after.json).keys() - members_of(before.json).keys()
    }
    required = {field.name for shape in documents.model.shapes for field in shape.fields if field.default is None}
    for before, after in versions:
        if after.id in misfits and (
            (added & required) - members_of(after.json).keys() or _misfit(documents, before) is None
        ):
            misfits[after.id].add_note(
                f"The migration of document '{after.id}' is not valid afterwards. Call migrate() again to resume. To "
                f"allow any result, call it on db.collection({documents.name!r})."
            )
            raise misfits[after.id]


def _misfit(documents: Documents[Any], stored: Stored) -> DocumentDoesNotFit | None:
    try:
        documents.model.read(stored)
    except DocumentDoesNotFit as error:
        return error
    return None
