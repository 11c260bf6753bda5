"""Implements `Collection.migrate`, which applies a function to each document of a collection exactly once.

The documents are processed in steps, in the order of their ids. A *record*, which is a document in the collection
`@migrations`, holds the last id that is done. Each step updates the record in the same transaction as its documents,
and expects the record's change vector. So an interrupted migration resumes where it stopped, and processes that run it
concurrently never repeat a step.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable
from typing import Any

from pynori import limits
from pynori.api.backend import Command, Transaction
from pynori.api.document import Document, body_of, decode, members_of
from pynori.api.documents import Documents
from pynori.api.fingerprints import fingerprint_of
from pynori.api.long_writes import next_transaction
from pynori.api.models import DICTS
from pynori.api.names import folded
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.matching import Matching
from pynori.api.querying.rql import ALWAYS
from pynori.api.records import ReceivedDocument, Stored
from pynori.errors import ConcurrencyError, DocumentDoesNotFit, LimitExceeded
from pynori.runtime.time.clock import SystemClock, wire_time

MIGRATIONS = "@migrations"
Function = Callable[[Document], object]


def migrate(documents: Documents[Any], function: Function, name: str) -> int:
    """Run a migration unless it has finished, and return how many documents this call has changed.

    If it has finished with a function that has another fingerprint, warn. An unfinished one goes on with the new
    function, which may be a corrected version.
    """
    record_id = f"{MIGRATIONS}/{documents.name}/{name}"
    fingerprint = fingerprint_of(function)
    database = documents.database
    ids: list[str] | None = None  # Those still to do, in descending order, so that the next ones are at the end.
    everything = Matching(Documents(database, documents.name, DICTS), AllOf([]), database.options, is_for_write=True)
    changed_count = 0
    conflicts = 0
    documents_per_step = limits.MIGRATION_STEP_DOCUMENTS
    while True:
        record = database.backend.read_latest(record_id)
        state: dict[str, Any] = {"Last": "", "Changed": 0} if record is None else decode(record.json)
        if state.get("Finished"):
            if fingerprint not in (state.get("Function") or [fingerprint]):
                message = (
                    f"the migration '{name}' has finished with other code or other captured values, and is skipped. "
                    "To run it, pass a new name=."
                )
                warnings.warn(message, stacklevel=4)
            return changed_count
        if ids is None:
            ids = sorted(map(folded, everything.ids_in(ALWAYS)), reverse=True)
        while ids and ids[-1] <= state["Last"]:
            ids.pop()
        step_ids = ids[-documents_per_step:]
        commands = _migrated(documents, function, (row.stored for row in everything.loaded(reversed(step_ids))))
        new_state = {
            "Last": step_ids[0] if step_ids else "",
            "Changed": state["Changed"] + len(commands),
            "Finished": wire_time(SystemClock().now()) if len(step_ids) == len(ids) else None,
            # Running the function may change its captured values, so record its fingerprint both before and now.
            "Function": [fingerprint, fingerprint_of(function)],
        }
        progress = Command(record_id, body_of(new_state, MIGRATIONS), "" if record is None else record.change_vector)
        try:
            with next_transaction():
                database.write(Transaction([*commands, progress]))
            changed_count += len(commands)
            conflicts = 0
        except LimitExceeded:
            if len(commands) <= 1:
                raise
            documents_per_step = len(step_ids) // 2
        except ConcurrencyError:
            conflicts += 1
            if conflicts == limits.UPDATE_TRIES_MAX:
                raise


def _migrated(documents: Documents[Any], function: Function, stored_versions: Iterable[Stored]) -> list[Command]:
    """Apply the function to some documents, and return the puts for those that it has changed."""
    versions = []
    for stored in stored_versions:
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
    """Raise DocumentDoesNotFit for a result of the migration that is evidently a mistake.

    In general a result need not fit the class, since a later migration may complete it. There are two exceptions. One
    is a document that did fit before. The other lacks a required field that the function has added to another document,
    which became valid by that.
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
        if after.id not in misfits:
            continue
        forgotten_fields = (added & required) - members_of(after.json).keys()
        if forgotten_fields or _misfit(documents, before) is None:
            misfits[after.id].add_note(
                f"The migration of document '{after.id}' is not valid afterwards. Call migrate() again to resume. To "
                f"allow any result, call it on db.collection({documents.name!r})."
            )
            raise misfits[after.id]


def _misfit(documents: Documents[Any], stored: Stored) -> DocumentDoesNotFit | None:
    """Return the error with which the class refuses a document, or None if it fits."""
    try:
        documents.model.read(stored)
    except DocumentDoesNotFit as error:
        return error
    return None
