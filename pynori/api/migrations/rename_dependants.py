"""Takes along, or stops at, what depends on the field that a `Rename` moves.

Unique rules and declared indexes follow. The database refuses the rename for anything else that uses the old name
(`pynori/parts/collections/fields.py`).
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pynori.api.catalog import declare_successor
from pynori.api.connected import Connected
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.rename_check import is_stored
from pynori.api.migrations.unique_fields import renamed_rules
from pynori.documents.catalog import CatalogChange, DeclaredIndex, change_adding
from pynori.documents.classes import distinct
from pynori.errors import Forbidden, MissedRename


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
    for index, _ in _list_renamed_indexes(database, collection, rename):
        try:  # This changes nothing, but needs the permission that `end_rename` does.
            database.backend.change_catalog(change_adding(index))
        except Forbidden as error:
            raise Forbidden(
                f"{rename} has to change the declared index '{index.name}', which needs a database admin. "
                "Run the migration as one, or have that index deleted first."
            ) from error
    for rule in renamed_rules(database.unique_rules(collection), rename):
        declare_successor(database, rule)


def end_rename(database: Connected, collection: str, rename: Rename) -> None:
    """Call it when all documents are renamed, and before the migration is recorded as finished."""
    database.classes.follow_rename(rename._in_collection(collection))
    for index, successor in _list_renamed_indexes(database, collection, rename):
        database.backend.change_catalog(CatalogChange(collection, indexes=(successor,), removed=(index.name,)))


def _list_renamed_indexes(
    database: Connected, collection: str, rename: Rename
) -> Iterator[tuple[DeclaredIndex, DeclaredIndex]]:
    """Yield each declared index that has the old name, with the one that replaces it."""
    moved = rename._in_collection(collection)
    for index in database.backend.catalog(collection).entry(collection).indexes:
        columns = distinct(replace(column, path=moved.path_after(column.path)) for column in index.columns)
        if columns != index.columns:
            yield index, replace(index, columns=columns)
