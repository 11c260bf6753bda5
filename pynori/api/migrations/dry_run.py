"""Rehearses migrations. Their changes go to a temporary overlay, where later visits and migrations find them."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing
from functools import partial
from itertools import count
from typing import Any, Final

from pynori import limits
from pynori.api import schemas
from pynori.api.connected import Connected
from pynori.api.document import METADATA, stored_members
from pynori.api.long_writes import next_transaction
from pynori.api.migrations.definitions import Migration, MigrationExample, MigrationReport, takes_step
from pynori.api.migrations.freezing import Freezer
from pynori.api.migrations.history import Record
from pynori.api.migrations.progress import Progress
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.runner import bind
from pynori.api.migrations.sources import Backlog, Entry, Source, open_scratch
from pynori.api.migrations.state import RehearsedEntries
from pynori.api.migrations.supervision import Supervision
from pynori.api.migrations.unique_fields import LapseCheck, known_rules, renamed_rules
from pynori.api.migrations.variables import forbid_memory
from pynori.api.migrations.workspace import Change, Workspace, version_of
from pynori.api.names import folded
from pynori.api.records import Stored
from pynori.api.values import decode_with_texts, to_json
from pynori.documents.collection_names import MIGRATIONS
from pynori.errors import SchemaViolation
from pynori.runtime.system.rand import SystemRand
from pynori.schemas.schema import Schema, describe

_EXAMPLES_MAX: Final = 5
_ERRORS_MAX: Final = 100


class _Overlay(Source):
    """The documents as they would be. It writes nothing to the database, not even to generate an id."""

    def __init__(self, database: Connected) -> None:
        super().__init__(database)
        self._scratch = open_scratch(database)
        self._scratch.execute("create table changes (key text primary key, id text, collection text, body blob)")
        self._numbers = count(1)
        self._prefetched: dict[str, Stored | None] = {}

    def list_entries(self, collection: str) -> Generator[Entry]:
        yield from (entry for entry in super().list_entries(collection) if self._find(entry[0]) is None)
        rows = self._scratch.execute("select key, collection, length(body) from changes where body is not null")
        yield from ((key, size_bytes) for key, name, size_bytes in rows if folded(name) == folded(collection))

    def _find(self, key: str) -> Any:
        return self._scratch.execute("select id, collection, body from changes where key = ?", [key]).fetchone()

    def prefetch(self, keys: Sequence[str]) -> None:
        self._prefetched = super().load(keys)

    def load(self, keys: Sequence[str]) -> dict[str, Stored | None]:
        return {key: self._load_one(key) for key in keys}

    def _load_one(self, key: str) -> Stored | None:
        if (row := self._find(key)) is not None:
            return version_of(*row)
        return self._prefetched[key] if key in self._prefetched else super().load([key])[key]

    def generate_id(self, prefix: str) -> str:
        return f"{prefix}new-{next(self._numbers)}"

    def store(self, key: str, change: Change) -> None:
        self._scratch.execute("replace into changes values (?,?,?,?)", [key, change.id, change.collection, change.body])

    def close(self) -> None:
        self._scratch.close()


class DryRun:
    """The rehearsal of one list. Each visit has its own workspace, so one that fails changes no document."""

    def __init__(self, database: Connected) -> None:
        definitions = schemas.stored_definitions(database.backend.operations)
        self._schemas = {
            folded(name): Schema(definition["Schema"])
            for name, definition in definitions.items()
            if not definition.get("Disabled")
        }
        self._database = database
        self._rules = known_rules(database)  # with those that the rehearsed renames would add
        self._overlay = _Overlay(database)

    def rehearse(self, migration: Migration, record: Record, progress: Progress) -> MigrationReport:
        """Report on the part of a migration that its record does not show as done."""
        has_step = takes_step(migration.change)
        marks = record.marks or SystemRand().random_bytes(8).hex()
        has_marks = bool(record.marks)
        freezer = Freezer()
        if isinstance(migration.change, Rename):
            own_rules = [rule for rule in self._rules if folded(rule.collection) == folded(migration.collection)]
            self._rules.extend(renamed_rules(own_rules, migration.change))
        lapse_check = LapseCheck(migration, self._rules)
        with closing(Backlog(self._overlay)) as backlog:
            backlog.fill(migration.collection, record.last, lambda: None)
            report = MigrationReport(migration.name, migration.collection, backlog.count)
            while keys := backlog.peek(limits.MIGRATION_STEP_DOCUMENTS, self._database.backend.batch_size_bytes):
                with next_transaction():  # This ends a cancelled call.
                    self._overlay.prefetch(keys)
                state_workspace = Workspace(self._overlay, migration.collection, marks, has_marks)
                entries = RehearsedEntries(state_workspace, freezer)
                with forbid_memory(migration.change):
                    for key in keys:
                        workspace = Workspace(self._overlay, migration.collection, marks, has_marks)
                        function = bind(migration.change, workspace, has_step, entries)
                        try:
                            with entries.visit():
                                Supervision(self._database).run(partial(workspace.visit, key, function))
                                self._validate(workspace)
                        except Exception as error:
                            stored = workspace.stored.get(key)
                            _note_error(report, key if stored is None else stored.id, error)
                        else:
                            lapse_check.check(workspace)
                            self._keep(workspace, report)
                            has_marks = workspace.has_marks
                    entries.save()
                self._keep(state_workspace, report)
                backlog.advance(len(keys))
                report.done_count += len(keys)
                progress.show(report)
        return report

    def _validate(self, workspace: Workspace) -> None:
        for change in workspace.changes.values():
            schema = self._schemas.get(folded(change.collection))
            if schema is None or change.body is None:
                continue
            if lines := describe(schema.violations(to_json(stored_members(change.body)[0]))):
                raise SchemaViolation(f"document '{change.id}' does not fit its schema: {'; '.join(lines)}")

    def _keep(self, workspace: Workspace, report: MigrationReport) -> None:
        report.changed_count += workspace.changed_count
        report.created_count += workspace.created_count
        report.deleted_count += workspace.deleted_count
        for key, change in workspace.changes.items():
            self._overlay.store(key, change)
            if len(report.examples) < _EXAMPLES_MAX and change.collection != MIGRATIONS:
                before = None if (stored := workspace.stored[key]) is None else _fields_of(stored.json)
                after = None if change.body is None else _fields_of(change.body)
                report.examples.append(MigrationExample(change.id, before, after))

    def close(self) -> None:
        self._overlay.close()


def _note_error(report: MigrationReport, id: str, error: Exception) -> None:
    report.error_count += 1
    if len(report.errors) < _ERRORS_MAX:
        report.errors[id] = f"{type(error).__name__}: {error}"


def _fields_of(text: bytes) -> dict[str, Any]:
    return {name: value for name, value in decode_with_texts(text).items() if name != METADATA}
