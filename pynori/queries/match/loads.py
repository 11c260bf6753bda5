"""Reads the documents that the `load` clauses of a query name, for a batch of rows.

Many rows name the same few documents, such as the customers of orders. Each is read once for the batch, and its rows
share it. Nobody may therefore change a loaded document.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from pynori.queries.json_text import RawObject, fields_of, texts_at
from pynori.rql.ast import Load, Parameter, Query
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.match.rows import Row
    from pynori.queries.values import Values


class _DocumentsById(dict[str, RawObject | None]):
    """The properties of documents, which are read at their first use. A missing document is None."""

    def __init__(self, snapshot: DocumentSnapshot) -> None:
        self._snapshot = snapshot

    def __missing__(self, id: str) -> RawObject | None:
        jobs.check()
        stored = self._snapshot.get(id)
        fields = None if stored is None else fields_of(stored.json)
        self[id] = fields
        return fields


def load_documents(rows: Sequence[Row], query: Query, values: Values) -> None:
    """Fill `loaded` of rows that share a snapshot. A later clause may start from the documents of an earlier one."""
    if not rows or not query.loads:
        return
    documents = _DocumentsById(rows[0].snapshot)
    earlier_aliases: set[str] = set()
    for load in query.loads:
        ids_of = _id_reader(load, query.source.alias, earlier_aliases, values)
        for row in rows:
            jobs.check()
            ids = ids_of(row)
            if load.array:
                row.loaded[load.alias] = [fields for id in ids if (fields := documents[id]) is not None]
            else:
                row.loaded[load.alias] = documents[ids[0]] if ids else None
        earlier_aliases.add(load.alias)


def plain_id_path(load: Load, query: Query) -> tuple[str | None, tuple[str, ...]] | None:
    """Return where a clause finds its one id: the alias of an earlier clause or None, and the properties below that.

    Return None for all other clauses: those with an array, a parameter or a quoted name.
    """
    path = load.path
    if load.array or isinstance(path, Parameter) or path.quoted or not all(map(str.isidentifier, path.parts)):
        return None
    first_name, *further_names = path.parts
    earlier_aliases = [earlier.alias for earlier in query.loads[: query.loads.index(load)]]
    if further_names and first_name in earlier_aliases:
        return first_name, tuple(further_names)
    return None, path.without(query.source.alias).parts


def _id_reader(
    load: Load, source_alias: str | None, earlier_aliases: set[str], values: Values
) -> Callable[[Row], list[str]]:
    """Return a function that gives the ids which a clause names for a row."""
    path = load.path
    if isinstance(path, Parameter):
        given_ids = [value for value in values.scalars([path]) if isinstance(value, str)]
        return lambda row: given_ids
    first_name, *further_names = path.parts
    document_path = path.without(source_alias).parts
    starts_at_loaded = bool(further_names) and first_name in earlier_aliases
    written_id = load.written_id

    def ids_of(row: Row) -> list[str]:
        if written_id is not None and first_name not in row.fields:
            return [written_id]
        if not starts_at_loaded:
            return texts_at(row.fields, document_path)
        loaded = row.loaded[first_name]
        if isinstance(loaded, list):
            return [id for fields in loaded for id in texts_at(fields, further_names)]
        return [] if loaded is None else texts_at(loaded, further_names)

    return ids_of
