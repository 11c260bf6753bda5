"""Checks that each row of a table stands for one document, and remembers what was written from an original."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from typing import Any

from pynori.api.bulk import key_in
from pynori.api.cells import Row
from pynori.api.documents import Documents
from pynori.api.models import Key
from pynori.api.names import folded
from pynori.errors import InvalidArgument
from pynori.rql import parse
from pynori.rql.format import format_expression

WrittenColumns = dict[str, set[str]]  # by the folded id of a document
_written: dict[int, WrittenColumns] = {}  # by the identity of an original, since tables are not hashable


def written_from(original: Any) -> WrittenColumns:
    """Return the record of the cells that may have been written with an original. It lives as long as that does."""
    if id(original) not in _written:
        weakref.finalize(original, _written.pop, id(original), None)
    return _written.setdefault(id(original), {})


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
