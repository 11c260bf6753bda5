"""Checks that each row of a table stands for one document, and remembers what was written from an original."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from pynori.api.backend import Backend
from pynori.api.bulk import key_in
from pynori.api.cells import Row
from pynori.api.documents import Documents
from pynori.api.keys import Key, id_of, is_foreign_id
from pynori.api.names import folded
from pynori.errors import InvalidArgument
from pynori.rql import parse
from pynori.rql.format import format_expression

# By the folded id of a document and then by column: the JSON of the version with which that cell was written.
WrittenCells = dict[str, dict[str, bytes]]
_WAITING_ROWS_MAX: Final = 1_000  # whose foreign ids are read with one request


@dataclass(slots=True)
class WriteRecord:
    """The cells that were written with one original into one database."""

    confirmed: WrittenCells = field(default_factory=dict)
    unconfirmed: WrittenCells = field(default_factory=dict)  # of the transactions whose outcome is unknown

    def add(self, cells: WrittenCells, *, is_confirmed: bool) -> None:
        record = self.confirmed if is_confirmed else self.unconfirmed
        for name, versions in cells.items():
            record.setdefault(name, {}).update(versions)


# By the identity of an original, since tables are not hashable, and then by the location and id of a database.
_records: dict[int, dict[tuple[str, str], WriteRecord]] = {}


def record_of(original: Any, backend: Backend) -> WriteRecord:
    """Return the record of what was written with an original into a database. It lives as long as the original.

    A server's database is known by its address, since each node has another id. Through a second address, the earlier
    writes are thus conflicts.
    """
    if id(original) not in _records:
        weakref.finalize(original, _records.pop, id(original), None)
    database = (backend.location, "" if backend.is_remote else backend.database_id())
    return _records.setdefault(id(original), {}).setdefault(database, WriteRecord())


def check_own_id(documents: Documents[Any], column: str, key: Key, row: Row) -> None:
    """Raise InvalidArgument if the key of an original's row does not name the document that the row was read from."""
    own_column = "@id" if "@id" in row else "id"
    own_id = row.get(own_column)
    if column == own_column or not isinstance(own_id, str):
        return
    is_document_id = own_column == "@id" or "/" in own_id  # Otherwise it is a field of a table from elsewhere.
    if is_document_id and folded(own_id) not in map(folded, documents.ids_for(key)):
        raise InvalidArgument(
            f"the column '{column}' does not have the ids of the original: it has {key!r:.60} for the document "
            f"'{own_id}'. Pass id='{own_column}'."
        )


def check_own_ids(documents: Documents[Any], rows: Iterable[Row]) -> Iterator[Row]:
    """Yield the rows. Raise InvalidArgument if the column `id` is only a field, and `@id` names another document."""
    for row in rows:
        if row.get("id") is not None:
            check_own_id(documents, "id", key_in("id", row, None), row)
        yield row


def refuse_former_keys(documents: Documents[Any], rows: Iterable[Row], column: str) -> Iterator[Row]:
    """Yield the rows. Raise InvalidArgument if one is of a moved document, and `column` has the key that it has lost.

    The same row may also be a copy from another collection, which only a read can tell.
    """
    waiting_rows: list[Row] = []
    own_columns: dict[str, str] = {}  # by the foreign ids of the waiting rows
    for row in rows:
        own_column = "@id" if "@id" in row else "id"
        own_id = row.get(own_column)
        if isinstance(own_id, str) and _is_former_key(documents.prefix, row.get(column), own_id):
            own_columns[own_id] = own_column
        if not own_columns:
            yield row
            continue
        waiting_rows.append(row)
        if len(waiting_rows) == _WAITING_ROWS_MAX:
            _refuse_moved(documents, own_columns, column)
            yield from waiting_rows
            waiting_rows.clear()
            own_columns.clear()
    _refuse_moved(documents, own_columns, column)
    yield from waiting_rows


def _is_former_key(prefix: str, cell: object, id: str) -> bool:
    """Return whether an id is foreign, and has a cell's key after its prefix."""
    if not is_foreign_id(prefix, id) or cell is None or cell == id:
        return False
    key = int(cell) if isinstance(cell, float) and cell.is_integer() else cell
    return folded(id) == folded(id_of(id.partition("/")[0] + "/", str(key)))


def _refuse_moved(documents: Documents[Any], own_columns: dict[str, str], column: str) -> None:
    for (id, own_column), stored in zip(own_columns.items(), documents.find_many(own_columns), strict=True):
        if stored is not None and stored.id == id:
            raise InvalidArgument(
                f"the key in the column '{column}' does not find document '{id}' in '{documents.name}', so its row "
                f"would create a second one. Pass id='{own_column}'."
            )


def aliased_columns(rql: str) -> set[str]:
    """Return the columns that a query's `select` fills from something other than the field of their name."""
    query = parse(rql)
    fields = query.select.fields if query.select else ()
    sources = {field.alias: format_expression(field.expression).replace("'", "") for field in fields if field.alias}
    return {name for name, source in sources.items() if source not in (name, f"{query.source.alias}.{name}")}


def refuse_duplicates(rows: Iterable[Row], column: str) -> Iterator[Row]:
    """Yield the rows. Raise InvalidArgument if two different ones have the same key."""
    digests: dict[str, int] = {}
    for row in rows:
        key = row.get(column)
        digest = hash(repr(row))
        if key not in (None, "") and digests.setdefault(str(key), digest) != digest:
            raise InvalidArgument(
                f"the column '{column}' has the id {key!r:.60} in rows that differ. Keep one, or pass overwrite=True."
            )
        yield row
