"""Takes along, or stops at, what depends on the field that a `Rename` moves.

Unique rules and declared indexes follow. The database refuses the rename for anything else that uses only the old name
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
from pynori.documents.classes import FieldRename
from pynori.errors import Forbidden, MissedRename, OperationFailed


def refuse_dependants(database: Connected, collection: str, rename: Rename) -> None:
    """Raise MissedRename, unless no document has the old name, as when a new database replays its migrations."""
    try:
        database.backend.change_catalog(CatalogChange(collection, renames=(FieldRename(rename.old, rename.new),)))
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
    database.classes.end_former_names(collection, FieldRename(rename.old, rename.new))
    for index in database.backend.catalog(collection).entry(collection).indexes:
        columns = tuple(replace(column, path=rename.path_after(column.path)) for column in index.columns)
        if columns != index.columns:
            change = CatalogChange(collection, indexes=(replace(index, columns=columns),), removed=(index.name,))
            with suppress(Forbidden, OperationFailed):  # The index is then built when a query recurs.
                database.backend.change_catalog(change)
