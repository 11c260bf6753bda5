"""Stops a migration that imported documents have been through in their source, until the user has chosen.

An import leaves the names of such migrations in the collection's catalog entry (`documents/export/migrations.py`). The
user chooses by storing a record, so a name has no effect while its migration has one.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.api.backend import Backend
from pynori.api.migrations.definitions import Migration
from pynori.api.names import folded
from pynori.documents.collection_names import MIGRATIONS, record_id
from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.runtime.time.clock import SystemClock, wire_time


def refuse_imported(backend: Backend, migrations: Sequence[Migration]) -> None:
    """Raise InvalidArgument if imported documents have been through one of some migrations, which has no record."""
    collections = {to_lower(migration.collection) for migration in migrations}
    past = {key: backend.catalog(key).entry(key).migrations for key in collections}
    undecided = [
        migration
        for migration in migrations
        if folded(migration.name) in past[to_lower(migration.collection)].names
        and backend.read_latest(record_id(migration.collection, migration.name)) is None
    ]
    if not undecided:
        return
    first, *others = undecided
    message = _describe_choices(first, folded(first.name) in past[to_lower(first.collection)].half_done)
    if others:
        listed = ", ".join(f"'{migration.name}' of '{migration.collection}'" for migration in others)
        message += f" These need such a choice too: {listed}."
    raise InvalidArgument(message)


def _describe_choices(migration: Migration, was_half_done: bool) -> str:
    def put_record(finished: str | None) -> str:
        record = {"Name": migration.name, "Last": "", "Finished": finished}
        return f"db.put({record_id(migration.collection, migration.name)!r}, {record!r}, collection={MIGRATIONS!r})"

    state = "was half done" if was_half_done else "has run"
    advice = "Finish it there, and import them again with --replace. " if was_half_done else ""
    return (
        f"the migration '{migration.name}' {state} in the source of documents that were imported into "
        f"'{migration.collection}', and would change them twice. {advice}If no document needs it, record it as done "
        f"with {put_record(wire_time(SystemClock().now()))}. To run it on all documents anyway, first call "
        f"{put_record(None)}."
    )
