"""Finds rows that have the same key, in tables where no unique index enforces the key that the mapping uses.

Such rows map to the same document or item, so only one of them shows. This causes a warning and not a failure, so that
the other rows keep arriving.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori import limits
from pynori.cdc.loading import among
from pynori.cdc.mapping import Key, MappedTable, document_id, sql_names
from pynori.cdc.writer import Writer
from pynori.errors import StatementFailed
from pynori.runtime.reporting import log
from pynori.sql.postgresql import Session

_SEARCH_MS_MAX = 5_000  # the stream waits meanwhile


class Duplicates:
    """Keeps at most one example of a duplicate key for each table. Only the task's thread may use it."""

    def __init__(self, session: Session, writer: Writer, roots: Sequence[MappedTable]) -> None:
        self._session = session
        self._writer = writer
        tables = (table for root in roots for table in root.walk())
        self._tables = [table for table in tables if not table.is_unique and not table.source.has_row_security]
        self._examples: dict[MappedTable, Key] = {}  # the key of a document

    def search_all(self) -> None:
        for table in self._tables:
            self._search(table, None)

    def search_changed(self) -> None:
        """Search only where recent changes may have made a difference.

        That is where an inserted row has met an existing one, and where a deletion may have removed the known example.
        """
        writer = self._writer
        for table in self._tables:
            if table in self._examples and table in writer.reduced_tables:
                self._search(table, [self._examples.pop(table)])
                if table not in self._examples:
                    self._search(table, None)
            elif table not in self._examples and (keys := writer.contested_keys.get(table)):
                self._search(table, list(keys) if len(keys) < limits.CDC_REFRESH_DOCUMENTS_MAX else None)
        writer.contested_keys.clear()
        writer.reduced_tables.clear()

    def warnings(self) -> tuple[str, ...]:
        return tuple(
            f"several rows of '{table.source.title}' have the same key, for example in the document "
            f"'{document_id(table.collection, key)[: limits.ID_SIZE_BYTES_MAX]}'"
            for table, key in self._examples.items()
        )

    def _search(self, table: MappedTable, keys: list[Key] | None) -> None:
        """Search the rows of the documents with these keys, or all rows if `keys` is None, and record an example."""
        session, columns = self._session, table.place_columns
        names = sql_names(columns)
        conditions = [f"{sql_names([column])} IS NOT NULL" for column in columns]
        session.query(f"SET statement_timeout = {_SEARCH_MS_MAX}")
        try:
            if keys is not None:
                conditions.append(among(session, table, keys))
            statement = f"{table.select(columns, ' AND '.join(conditions))} GROUP BY {names} HAVING count(*) > 1"
            rows = session.query(f"{statement} LIMIT 1", patient=True)
        except (StatementFailed, ValueError) as error:
            text = f"cannot tell whether rows of '{table.source.title}' have the same key: {error}"
            log.warn("cdc", text, db=self._writer.database.name)
            rows = []
        session.query("SET statement_timeout = 0")
        for row in rows:
            self._examples[table] = table.root_key(dict(zip(columns, row, strict=True))) or ()
