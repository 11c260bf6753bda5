"""Reads the records of migrations, and compares their order with a program's list. FORMAT.md describes them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from pynori.api.backend import Backend, Command
from pynori.api.document import body_of
from pynori.api.migrations.definitions import Migration, MigrationState, identify
from pynori.api.migrations.exact_fingerprints import exact_fingerprint_of
from pynori.api.migrations.imported import refuse_imported
from pynori.api.migrations.rename import Rename
from pynori.api.names import folded
from pynori.api.records import Stored
from pynori.documents.collection_names import MIGRATIONS, record_id
from pynori.errors import InvalidArgument, OperationFailed

SEQUENCE_ID: Final = "@migration-sequence"
VERSION: Final = 2


class Record(msgspec.Struct, frozen=True, rename="pascal"):
    """The stored state of one migration."""

    last: str = ""
    changed: int = 0
    finished: str | None = None
    function: list[str] | None = None
    version: int = 1
    name: str = ""
    position: int = 0
    after: str = ""
    runner: str = ""
    lease_ms: int = 0
    marks: str = ""

    @classmethod
    def of(cls, stored: Stored | None) -> Record:
        record = cls() if stored is None else msgspec.json.decode(stored.json, type=cls)
        if record.version > VERSION and not record.finished:
            raise OperationFailed(f"the migration '{record.name}' was begun by a newer version of Pynori")
        return record

    @property
    def exact_fingerprint(self) -> str | None:
        return self.function[2] if self.function and len(self.function) > 2 else None

    def refuse_other_rename(self, migration: Migration) -> None:
        """Raise InvalidArgument if this is a half-done `Rename`, and the migration is one with other paths."""
        if self.finished or not self.function or not isinstance(migration.change, Rename):
            return
        begun = self.function[0]
        if begun.startswith("Rename(") and begun != identify(migration.change):
            raise InvalidArgument(
                f"the migration '{migration.name}' is half done as {begun}, got {migration.change}. "
                "Finish it with its first paths, and then add another Rename."
            )

    def to_command(self, id: str, expected: str) -> Command:
        return Command(id, body_of(msgspec.to_builtins(self), MIGRATIONS), expected)


def key_of(migration: Migration | MigrationState) -> str:
    return folded(record_id(migration.collection, migration.name))


def read_history(backend: Backend) -> list[tuple[MigrationState, Record]]:
    """Return all recorded migrations in their order, first those of `Collection.migrate`, which have none."""
    history = []
    for document in backend.scan(f"{MIGRATIONS}/", None, "", 0, None, False):
        if "Last" not in document:  # a mark or a forwarding, from a collection's rename or drop
            continue
        record = msgspec.convert(document, Record)
        path = document.id.partition("/")[2]
        name = record.name or path.partition("/")[2]
        history.append((MigrationState(name, path[: -len(name) - 1], record.changed, record.finished), record))
    return sorted(history, key=lambda entry: (entry[1].position, not entry[1].finished, entry[1].finished))


def validate_list(migrations: Sequence[Migration]) -> None:
    """Raise InvalidArgument unless the items are migrations with distinct names."""
    keys = set()
    for migration in migrations:
        if not isinstance(migration, Migration):
            raise InvalidArgument(f"migrate() expects a list of Migration objects, got the item {migration!r:.60}")
        if key_of(migration) in keys:
            raise InvalidArgument(f"the list has two migrations of '{migration.collection}' named '{migration.name}'")
        keys.add(key_of(migration))


def validate_order(backend: Backend, migrations: Sequence[Migration]) -> None:
    """Raise InvalidArgument if a list contradicts what is recorded, or what an import has noted."""
    history = read_history(backend)
    records = {key_of(state): record for state, record in history}
    # A scan of several shards may show a later record without an earlier one. Reads in this order cannot.
    for key in map(key_of, reversed(migrations)):
        if key not in records and (stored := backend.read_latest(key)) is not None:
            records[key] = Record.of(stored)
    listed_keys = set(map(key_of, migrations))
    # A renamed collection has a copy of each record, with the same position.
    listed_positions = {records[key].position for key in listed_keys & records.keys()} - {0}
    unlisted = [
        (state, record)
        for state, record in history
        if key_of(state) not in listed_keys and record.position not in listed_positions
    ]
    latest = Record()
    pending_name = ""
    previous_keys = {""}
    for migration in migrations:
        record = records.get(key_of(migration))
        if record is None:
            _refuse_skipping(migration, previous_keys, unlisted)
            _check_repetition(migration, latest, unlisted)
            pending_name = migration.name
        elif record.position:
            if pending_name or record.position < latest.position:
                raise InvalidArgument(
                    f"the list has '{pending_name or latest.name}' before '{migration.name}', but the database has "
                    f"run '{migration.name}' first. Keep the order of db.migrations(), and add new ones at the end."
                )
            latest = record
        previous_keys = {key_of(migration)}
        if record is not None and record.position:
            previous_keys.update(key for key, copy in records.items() if copy.position == record.position)
    refuse_imported(backend, [migration for migration in migrations if key_of(migration) not in records])


def _check_repetition(pending: Migration, latest: Record, unlisted: list[tuple[MigrationState, Record]]) -> None:
    """Refuse a new migration with the function of a recorded one that the list lacks, or one that may have it.

    Those before `latest`, the last recorded one that precedes it in the list, have been dropped for their age.
    """
    for state, record in reversed(unlisted):
        if 0 < record.position < latest.position or not is_renamed(pending, state, record):
            continue
        exact = exact_fingerprint_of(pending.change)
        if exact is None or record.exact_fingerprint in (None, exact):
            raise InvalidArgument(
                f"the database has run the migration '{state.name}', which the list lacks, and whose function seems "
                f"to be that of '{pending.name}'. If you have renamed it, restore the name '{state.name}'. To run "
                "the new one too, list both."
            )


def _refuse_skipping(
    pending: Migration, previous_keys: set[str], unlisted: list[tuple[MigrationState, Record]]
) -> None:
    """Refuse a new migration in the place of a recorded one, or on top of one that is half done."""
    for state, record in unlisted:
        is_in_the_way = not record.finished and folded(state.collection) == folded(pending.collection)
        has_same_place = bool(record.position) and record.after in previous_keys
        if has_same_place and not record.after:  # Any list may begin with a new migration.
            has_same_place = is_renamed(pending, state, record)
        if is_in_the_way or has_same_place:
            raise InvalidArgument(
                f"the database has {'run' if record.finished else 'begun'} the migration '{state.name}', which the "
                f"list lacks. Add it before '{pending.name}', or restore its name if you have renamed it."
            )


def is_renamed(pending: Migration, state: MigrationState, record: Record) -> bool:
    """Return whether a new migration may be a recorded one under another name."""
    is_same_collection = folded(state.collection) == folded(pending.collection)
    return is_same_collection and identify(pending.change) in (record.function or ())
