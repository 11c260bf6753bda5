"""Implements `Database.migrate` and `Collection.migrate`. If all migrations have finished, they only read."""

from __future__ import annotations

import difflib
import warnings
from collections.abc import Iterable
from contextlib import closing, suppress
from typing import Any, Final

from pynori.api.collection_model import CollectionModel
from pynori.api.connected import Connected
from pynori.api.documents import Documents
from pynori.api.migrations.definitions import Migration, MigrationReport, identify
from pynori.api.migrations.exclusion import wait_for_operations
from pynori.api.migrations.former_names import admit_single, check_collection, warn_of_unrelated_list
from pynori.api.migrations.history import Record, validate_list, validate_order
from pynori.api.migrations.progress import Progress, ProgressOption
from pynori.api.migrations.rename import Rename, has_path
from pynori.api.migrations.rename_check import check_rename
from pynori.api.migrations.rename_dependants import refuse_dependants
from pynori.api.migrations.runner import Runner
from pynori.api.names import folded
from pynori.api.unmarked_model import UnmarkedModel
from pynori.documents.collection_names import plural, record_id
from pynori.errors import Forbidden, InvalidArgument, PynoriError

_CALLER_LEVEL: Final = 5  # of the program's frame, for a warning
_SIMILARITY_MIN: Final = 0.8  # Two swapped letters among five reach it.


def migrate_all(
    database: Connected, migrations: Iterable[Migration], dry_run: bool, option: ProgressOption
) -> list[MigrationReport]:
    """Run or rehearse the unfinished migrations of a list, and report on those that this call has worked on."""
    if not isinstance(migrations, Iterable):
        raise InvalidArgument(f"migrate() expects a list of Migration objects, got {migrations!r:.60}")
    order = list(migrations)
    validate_list(order)
    database.refuse_in_transaction()
    records = {}
    for migration in order:
        records[migration] = _read_record(database, migration)
    for migration, record in records.items():
        if not record.finished:
            check_collection(database.backend, migration)
    validate_order(database.backend, order)
    if all(record == Record() for record in records.values()):
        warn_of_unrelated_list(database.backend, order)
    if dry_run:
        _check_first_renames(database, [migration for migration in order if not records[migration].finished])
    reports = (_rehearse if dry_run else _run)(database, records, option)
    changes = {(migration.collection, migration.name): migration.change for migration in order}
    for report in reports:
        if not report.total_count:
            _warn_of_misspelling(database, report)
        _warn_of_missing_fields(database, changes[report.collection, report.name], report)
    return reports


def _check_first_renames(database: Connected, pending: list[Migration]) -> None:
    """Check the first migration of each collection, since only that one would find the documents as they are stored."""
    collections = [folded(migration.collection) for migration in pending]
    for position in map(collections.index, dict.fromkeys(collections)):
        first = pending[position]
        _check_unfinished_rename(database, first, pending[position + 1 :])
        if isinstance(first.change, Rename):
            with suppress(Forbidden):  # A dry run needs no permission to write.
                refuse_dependants(database, first.collection, first.change)


def _check_unfinished_rename(database: Connected, migration: Migration, later: list[Migration]) -> None:
    """Call `check_rename`. Its refusal is void if another worker has finished the migration and gone on meanwhile."""
    try:
        check_rename(database.backend, migration, later)
    except InvalidArgument:
        stored = database.backend.read_latest(record_id(migration.collection, migration.name))
        if not Record.of(stored).finished:
            raise


def _run(database: Connected, records: dict[Migration, Record], option: ProgressOption) -> list[MigrationReport]:
    order = list(records)
    reports = []
    for migration, record in records.items():
        if record.finished and not record.marks:
            continue
        if not record.finished:
            _check_unfinished_rename(database, migration, order[order.index(migration) + 1 :])
        with Progress(option) as progress:
            runner = Runner(database, migration, progress, order)
            runner.run()
        if runner.has_run:
            reports.append(runner.report)
    return reports


def migrate_collection(documents: Documents[Any], migration: Migration, is_named: bool) -> int:
    """Run a migration that has no place in an order, and return how many documents this call has changed."""
    record = _read_record(documents.database, migration)
    if record.finished and not record.marks:
        return 0
    backend = documents.database.backend
    if record == Record():
        wait_for_operations(backend, migration)  # A rename may bring the record of this function under another name.
        if not admit_single(backend, migration, is_named):
            return 0
    if not record.finished:
        check_collection(backend, migration)
        _check_unfinished_rename(documents.database, migration, [])
    if isinstance(documents.model, CollectionModel | UnmarkedModel):
        documents = Documents(documents.database, documents.name, documents.model.for_migration())
    runner = Runner(documents.database, migration, Progress(False), documents=documents)
    runner.run()
    if runner.has_run and not runner.report.total_count:
        _warn_of_misspelling(documents.database, runner.report)
    _warn_of_missing_fields(documents.database, migration.change, runner.report)
    return runner.report.changed_count


def _warn_of_missing_fields(database: Connected, change: object, report: MigrationReport) -> None:
    """Warn if a `Rename` has changed nothing, although some document lacks the new field too."""
    if not isinstance(change, Rename) or not report.total_count or report.changed_count or report.error_count:
        return
    with database.backend.scan(None, report.collection, "", 0, None, False) as documents:
        if all(has_path(document, change.new) for document in documents):
            return
    message = (
        f"{change} of the migration '{report.name}' has changed nothing in '{report.collection}', where some "
        "documents have neither field. Check the spelling and the order. Once it has finished, a corrected one "
        "needs a new name."
    )
    warnings.warn(message, stacklevel=_CALLER_LEVEL)


def _warn_of_misspelling(database: Connected, report: MigrationReport) -> None:
    """Warn if the collection of a migration does not exist, but one with a similar name does."""
    names = {}
    with suppress(PynoriError):  # A restricted token may not list the collections.
        names = {folded(name): name for name in database.backend.collections() if not name.startswith("@")}
    wanted = folded(report.collection)
    plurals = (folded(plural(noun)) for noun in (report.collection, report.collection.removesuffix("s")))
    near = [name for name in plurals if name in names] or difflib.get_close_matches(wanted, names, 1, _SIMILARITY_MIN)
    if wanted not in names and near:
        message = (
            f"the migration '{report.name}' has found no collection '{report.collection}'. "
            f"Did you mean '{names[near[0]]}'?"
        )
        warnings.warn(message, stacklevel=_CALLER_LEVEL)


def _rehearse(database: Connected, records: dict[Migration, Record], option: ProgressOption) -> list[MigrationReport]:
    from pynori.api.migrations.dry_run import DryRun

    reports = []
    with closing(DryRun(database)) as dry_run:
        for migration, record in records.items():
            if not record.finished:
                with Progress(option) as progress:
                    reports.append(dry_run.rehearse(migration, record, progress))
    return reports


def _read_record(database: Connected, migration: Migration) -> Record:
    """Return the record of a migration, and warn if it has finished with another function.

    An unfinished one goes on with the new function, which may be a corrected version.
    """
    record = Record.of(database.backend.read_latest(record_id(migration.collection, migration.name)))
    record.refuse_other_rename(migration)
    if record.finished and record.function and identify(migration.change) not in record.function:
        message = (
            f"the migration '{migration.name}' has finished with other code or other captured values, and is skipped. "
            "To run it, pass a new name=."
        )
        warnings.warn(message, stacklevel=_CALLER_LEVEL)
    return record
