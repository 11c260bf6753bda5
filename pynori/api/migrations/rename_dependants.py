"""Takes along, or stops at, what depends on the field that a `Rename` moves.

Unique rules and declared indexes follow. The database refuses the rename for anything else that uses the old name
(`pynori/parts/collections/fields.py`).
"""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from pynori.api.catalog import declare_successor
from pynori.api.connected import Connected
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.rename_check import is_stored
from pynori.api.migrations.unique_fields import renamed_rules
from pynori.documents.catalog import CatalogChange
from pynori.documents.classes import distinct
from pynori.errors import Forbidden, MissedRename, OperationFailed


def refuse_dependants(database: Connected, collection: str, rename: Rename) -> None:
    """Raise MissedRename, unless no document has the old name, as when a new database replays its migrations."""
    try:
        database.backend.operations.check_field_rename(rename._in_collection(collection))
    except MissedRename:
        if is_stored(database.backend, collection, rename.old):
            raise


def begin_rename(database: Connected, collection: str, rename: Rename) -> None:
    """Keep a unique field unique under its new name. The old rule stays, for programs that use the old name."""
    refuse_dependants(database, collection, rename)
    for rule in renamed_rules(database.unique_rules(collection), rename):
        declare_successor(database, rule)


def end_rename(database: Connected, collection: str, rename: Rename) -> None:
    """Call it when all documents are renamed, and before the migration is recorded as finished."""
    moved = rename._in_collection(collection)
    database.classes.follow_rename(moved)
    for index in database.backend.catalog(collection).entry(collection).indexes:
        columns = distinct(replace(column, path=moved.path_after(column.path)) for column in index.columns)
        if columns != index.columns:
            change = CatalogChange(collection, indexes=(replace(index, columns=columns),), removed=(index.name,))
            with suppress(Forbidden, OperationFailed):  # The index is then built when a query recurs.
                database.backend.change_catalog(change)
