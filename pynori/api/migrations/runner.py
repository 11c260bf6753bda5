"""Runs one migration in *steps*, in the order of its documents' ids.

A step visits some documents in a `Workspace`. One transaction then stores its changes and the last id that is done, if
neither the migration's record (`lease.py`) nor anything that the step has read has changed. Otherwise the step is
repeated with fewer documents, and in the end with precedence over other writers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import cached_property, partial
from typing import Any, Final

from msgspec.structs import replace

from pynori import limits
from pynori.api import edits
from pynori.api.backend import Command, Transaction, pause_ms
from pynori.api.connected import Connected
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.long_writes import next_transaction
from pynori.api.migrations.class_check import check_results
from pynori.api.migrations.definitions import Migration, MigrationReport, takes_step
from pynori.api.migrations.exclusion import acquire_alone
from pynori.api.migrations.freezing import Freezer
from pynori.api.migrations.imported import refuse_imported
from pynori.api.migrations.lease import Lease, Overtaken
from pynori.api.migrations.moves import pass_numbers_on
from pynori.api.migrations.progress import Progress
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.rename_dependants import begin_rename, end_rename
from pynori.api.migrations.sources import Backlog, Source
from pynori.api.migrations.state import Entries
from pynori.api.migrations.step import MigrationStep
from pynori.api.migrations.supervision import Supervision
from pynori.api.migrations.unique_fields import LapseCheck, known_rules
from pynori.api.migrations.variables import forbid_memory
from pynori.api.migrations.workspace import MARKS_PREFIX, Workspace
from pynori.api.names import folded
from pynori.api.precedence import Precedence
from pynori.api.records import ReceivedDocument
from pynori.documents.edits import CANDIDATES_MAX, RenamePlan
from pynori.documents.guards import Guards
from pynori.errors import ConcurrencyError, DuplicateValue, LimitExceeded, SchemaViolation
from pynori.runtime.scheduling.threads import sleep
from pynori.runtime.time.clock import SystemClock, wire_time

_STEPS_PER_TRIM: Final = 128  # Small documents change about 40 MB of pages in so many steps.
_now_ms = SystemClock().monotonic_ms


def bind(
    change: Callable[..., object], workspace: Workspace, has_step: bool, entries: Entries
) -> Callable[[Document], object]:
    """Return a change as a function of the document alone."""
    if not has_step:
        return change
    workspace.freezer = entries.freezer
    return lambda document: change(document, MigrationStep(workspace, entries))


class _Attempt:
    """One try at a step."""

    def __init__(self, database: Connected, workspace: Workspace) -> None:
        self.workspace = workspace
        self.supervision = Supervision(database)
        self.keys: list[str] = []  # whose visits have begun
        self.has_failed = False  # The function has raised an error, although its reads were current.

    def visit(
        self, keys: list[str], function: Callable[[Document], object], until_ms: float, has_plain_floats: bool
    ) -> None:
        """Visit the first document, and further ones while there is time and room."""
        workspace = self.workspace
        size_bytes_max = workspace.source.database.backend.batch_size_bytes
        for key in keys:
            self.keys.append(key)
            try:
                workspace.visit(key, function, has_plain_floats)
            except Exception as error:
                id = key if (stored := workspace.stored.get(key)) is None else stored.id
                error.add_note(f"The migration of document '{id}' failed. Call migrate() again to resume.")
                raise
            if workspace.size_bytes >= size_bytes_max or _now_ms() >= until_ms:
                return

    @property
    def has_read_past_changes(self) -> bool:
        """Whether a visit has read from the database what an earlier one may have changed in the workspace."""
        changes = self.workspace.changes
        return len(self.keys) > 1 and bool(changes) and self.supervision.may_have_missed(changes)

    def guard(self, transaction: Transaction, precedence_id: str) -> Transaction:
        """Add the conditions for the reads that have bypassed the workspace."""
        for key, change_vector in self.supervision.reads.items():
            if transaction.checks.setdefault(key, change_vector) != change_vector:
                raise ConcurrencyError(f"document '{key}' has changed during a step", document_id=key)
        guards = replace(self.supervision.queries.for_commit(), precedence=precedence_id)
        transaction.guards = None if guards == Guards() else guards
        return transaction


class Runner:
    """One call's work on one migration. It has either the `order` of a list, or the `documents` of a collection."""

    def __init__(
        self,
        database: Connected,
        migration: Migration,
        progress: Progress,
        order: Sequence[Migration] = (),
        documents: Documents[Any] | None = None,
    ) -> None:
        self.report = MigrationReport(migration.name, migration.collection)
        self.has_run = False
        self._database = database
        self._migration = migration
        self._progress = progress
        self._documents = documents
        self._has_step = takes_step(migration.change)
        # A function of `Collection.migrate` without a step may write to the database, even to its own document.
        self._is_supervised = documents is None or self._has_step
        self._freezer = Freezer()
        self._lease = Lease(self._database, migration, order)
        self._source = Source(self._database, skips_conflicts=documents is not None)
        self._step_count_max = limits.MIGRATION_STEP_DOCUMENTS
        self._step_count = self._step_count_max

    def run(self) -> None:
        """Return when the migration has finished, whoever has done the work."""
        backend = self._database.backend
        backend.require_one_order("a migration")
        if self._documents is not None:  # `validate_order` does this for a whole list.
            refuse_imported(backend, [self._migration])
        try:
            while not self._lease.record.finished and acquire_alone(backend, self._lease, self._migration):
                self.has_run = True
                with suppress(Overtaken), closing(Backlog(self._source)) as backlog:
                    self._work_through(backlog)
        except BaseException:
            self._lease.release()
            raise
        if self._lease.record.marks:
            self._delete_marks()

    def _work_through(self, backlog: Backlog) -> None:
        if isinstance(self._migration.change, Rename):
            begin_rename(self._database, self._migration.collection, self._migration.change)
        backlog.fill(self._migration.collection, self._lease.record.last, self._lease.renew_if_due)
        self.report.total_count = self.report.done_count + backlog.count
        done_steps = 0
        while not self._lease.record.finished:
            self._database.backend.require_one_order("a migration")
            self._run_step(backlog)
            done_steps += 1
            if done_steps % _STEPS_PER_TRIM == 0:
                self._database.backend.trim_memory()
            self._progress.show(self.report)

    @cached_property
    def _lapse_check(self) -> LapseCheck:
        return LapseCheck(self._migration, known_rules(self._database))

    def _run_step(self, backlog: Backlog) -> None:
        backend = self._database.backend
        precedence = Precedence(backend, is_nested=False)
        for number in range(1, limits.UPDATE_TRIES_MAX + 1):
            keys = backlog.peek(self._step_count, backend.batch_size_bytes)
            marks = self._lease.record.marks
            workspace = Workspace(self._source, self._migration.collection, marks or self._lease.token, bool(marks))
            attempt = _Attempt(self._database, workspace)
            began_ms = _now_ms()
            try:
                if precedence.is_due and len(keys) == 1:
                    precedence.take()
                is_done = number == 1 and self._rename_in_engine(backlog, keys)
                if is_done or self._try_step(backlog, keys, attempt, precedence):
                    self._step_count = min(2 * self._step_count, self._step_count_max)
                    return
            except ConcurrencyError:
                self._lease.confirm()
                if attempt.has_failed or number == limits.UPDATE_TRIES_MAX:
                    raise
            finally:
                precedence.end()
            self._step_count = max(1, len(attempt.keys) // 4)
            if len(attempt.keys) == 1:
                writes = {change.id: change.collection for change in workspace.changes.values()}
                reads = [*workspace.stored, *attempt.supervision.reads]
                precedence.note_loss(attempt.supervision.queries.bodies, reads, writes)
                precedence.note_duration(_now_ms() - began_ms)
                sleep(0 if precedence.is_due else pause_ms(number))
            self._lease.renew_if_due()

    def _rename_in_engine(self, backlog: Backlog, keys: list[str]) -> bool:
        """Have the writer do a step, and return whether it has. The record follows, since a rename can be repeated."""
        rename = self._migration.change
        if type(rename) is not Rename or not edits.are_possible(self._database) or self._checks_class:
            return False
        collection = self._migration.collection
        fence = (self._lease.id, self._lease.change_vector)
        plan = RenamePlan(limit=CANDIDATES_MAX, rename=(rename.old, rename.new), fence=fence)
        with next_transaction():
            edited = edits.send(self._database, collection, plan, ids=keys)
        if edited is not None:
            self._commit(Transaction(), backlog, keys, edited.match_count)
        return edited is not None

    @property
    def _checks_class(self) -> bool:
        return self._documents is not None and bool(self._documents.model.shapes)

    def _try_step(self, backlog: Backlog, keys: list[str], attempt: _Attempt, precedence: Precedence) -> bool:
        """Run the function and commit. Return False if that needs a smaller step. Raises ConcurrencyError."""
        try:
            self._visit(keys, attempt)
        except Exception:
            if not attempt.has_read_past_changes:
                precedence.end()
                self._confirm_reads(attempt)
                attempt.has_failed = True
                raise
        if attempt.has_read_past_changes:
            self._step_count_max = 1
            return False
        try:
            self._commit_attempt(backlog, attempt, precedence.id)
        except ConcurrencyError:
            # The function may have given its own document a counter, which a second call would increment again.
            if self._is_supervised or not attempt.workspace.accept_new_extensions():
                raise
            self._commit_attempt(backlog, attempt, precedence.id)
        except DuplicateValue, SchemaViolation:
            precedence.end()
            self._confirm_reads(attempt)
            raise
        except LimitExceeded:
            if len(attempt.keys) > 1:
                return False
            raise
        return True

    def _visit(self, keys: list[str], attempt: _Attempt) -> None:
        workspace = attempt.workspace
        workspace.is_lenient = self._documents is not None
        workspace.prefetch(keys)
        entries = Entries(workspace, self._freezer)
        function = bind(self._migration.change, workspace, self._has_step, entries)
        visit = partial(attempt.visit, keys, function, self._lease.renewal_due_ms, not self._is_supervised)
        if self._is_supervised:
            with forbid_memory(self._migration.change):
                attempt.supervision.run(visit)
                entries.save()
        else:
            visit()
        if self._documents is not None and self._checks_class:
            _check_class(self._documents, attempt)

    def _confirm_reads(self, attempt: _Attempt) -> None:
        """Raise ConcurrencyError if an attempt has read something outdated, which may be why it has failed."""
        checks = attempt.workspace.read_versions() if self._is_supervised else {}
        checks[self._lease.id] = self._lease.change_vector
        self._database.backend.write(attempt.guard(Transaction((), checks), ""))

    def _commit_attempt(self, backlog: Backlog, attempt: _Attempt, precedence_id: str) -> None:
        workspace = attempt.workspace
        self._lapse_check.check(workspace)
        pass_numbers_on(self._database.backend, workspace.moves)
        transaction = workspace.to_transaction()
        if not self._is_supervised:
            transaction.checks = {}
        attempt.guard(transaction, precedence_id)
        marks = (self._lease.record.marks or self._lease.token) if workspace.has_marks else ""
        self._commit(transaction, backlog, attempt.keys, workspace.changed_count, marks=marks)
        self.report.created_count += workspace.created_count
        self.report.deleted_count += workspace.deleted_count

    def _commit(
        self,
        transaction: Transaction,
        backlog: Backlog,
        keys: list[str],
        changed_count: int,
        **fields: Any,
    ) -> None:
        """Write a transaction, and record with it that the first keys of the backlog are done."""
        record = self._lease.record
        is_last = len(keys) == backlog.count
        if is_last and isinstance(self._migration.change, Rename):
            is_last = not transaction.commands  # Otherwise a further step, without documents, ends it.
            if is_last:
                end_rename(self._database, self._migration.collection, self._migration.change)
        if is_last:
            fields["finished"] = wire_time(SystemClock().now())
            fields["runner"] = ""
            fields["function"] = self._lease.fingerprints()
        last = keys[-1] if keys else record.last
        self._lease.commit(transaction, last=last, changed=record.changed + changed_count, **fields)
        backlog.advance(len(keys))
        self.report.done_count += len(keys)
        self.report.changed_count += changed_count

    def _delete_marks(self) -> None:
        """Remove the marks and the state of a finished migration. Any number of callers may do that at once."""
        prefix = f"{MARKS_PREFIX}{self._lease.record.marks}/"
        last_id = ""
        while marks := list(self._database.backend.scan(prefix, None, last_id, 0, CANDIDATES_MAX, False)):
            with next_transaction():
                self._database.write(Transaction(Command(mark.id, None) for mark in marks))
            last_id = marks[-1].id
        with suppress(ConcurrencyError):
            self._lease.commit(Transaction(), marks="")


def _check_class(documents: Documents[Any], attempt: _Attempt) -> None:
    """Check the visited documents that are still in the collection."""
    versions = []
    for key in attempt.keys:
        stored = attempt.workspace.stored[key]
        change = attempt.workspace.changes.get(key)
        if stored is None or folded((change or stored).collection) != folded(documents.name):
            continue
        if (body := stored.json if change is None else change.body) is not None:
            versions.append((stored, ReceivedDocument.written(stored, body)))
    check_results(documents, versions)
