"""Reads rows from the source's tables with queries, as opposed to receiving their changes from the stream.

This serves the initial load, a *reload* of a collection whose documents have become stale, and a *refresh*, which reads
single documents again with all their rows. Rows are read in *pieces*: batches that are held as a list of columns.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import replace
from typing import NamedTuple

from pynori import limits
from pynori.cdc import plain
from pynori.cdc.assembly import orphans_prefix
from pynori.cdc.catalog import SourceChanged
from pynori.cdc.census import census_of, rewritten, select_with_census
from pynori.cdc.holdings import Mark
from pynori.cdc.mapping import Change, Key, Keys, MappedTable, RowFailed, Values, document_id, sql_names
from pynori.cdc.plain import Piece
from pynori.cdc.state import CollectionState, TableState
from pynori.cdc.stored import delete_all, documents, key_of_document, may_have_former_key
from pynori.cdc.validity import SHARED, Sparing, forget_former_columns
from pynori.cdc.writer import REFUSALS, TooManyFailures, Writer
from pynori.errors import BadRequest, Conflict, DocumentConflict, OperationFailed, StatementFailed
from pynori.letters import to_lower
from pynori.sql.postgresql import Session

# Row-level security would hide rows from a load that replication sends. Turned off, it makes such a read an error.
READ_SETTINGS = "SET row_security = off; SET statement_timeout = 0"
ROW_SECURITY_ADVICE = "Give the task's user BYPASSRLS, or connect as a user to whom no policy applies."
ROW_GONE = "it was deleted at the source while its document waited to be written, so its last values may be missing"
# Plain rows (see plain.py) are read this many batches at a time. They are so cheap to convert that handing a commit to
# the event loop would cost more than one batch of them.
_PLAIN_BATCH_COUNT = 3


class _RunningCommit(NamedTuple):
    """The commit of a plain piece that has begun and has not been waited for."""

    future: Future[int]
    piece: Piece
    key_before: list[str] | None  # The progress before this piece, to go back to if the commit is refused.


class Loader:
    """Reads rows from the source's tables and writes them through a Writer.

    A reload ends with a sweep, which deletes the leftovers: the documents that the load has not written. A collection
    is shared if another CDC sink fills it too, and is then never swept. `sparing` records the warning that a collection
    may be stale.
    """

    def __init__(self, session: Session, writer: Writer, roots: Sequence[MappedTable], sparing: Sparing) -> None:
        self._session = session
        self._writer = writer
        self._roots = roots
        self._sparing = sparing
        # The name under which the state records each table. As in RavenDB it is `schema.table`, but a table that is
        # mapped twice also gets its path.
        tables = [table for root in roots for table in root.walk()]
        titles = [table.source.title for table in tables]
        self.names = {
            table: title if titles.count(title) == 1 else f"{title} as {table.path}"
            for table, title in zip(tables, titles, strict=True)
        }

    def load(self, root: MappedTable) -> None:
        """Load what is missing of a root table and of those embedded in it."""
        writer = self._writer
        collection = writer.state.collections[root.collection]
        for table in root.walk():
            progress = writer.state.tables[self.names[table]]
            if progress.initial_load_completed:
                continue
            check_row_security(table)
            self._lock(table)
            earlier_mark = None
            if table is root:
                earlier_mark = self._mark_of_earlier_documents(root, progress)
                self._begin(root, collection, progress)
            self._load_table(table, progress)
            if table is root and collection.sweep is not None:
                self._sweep(root, collection.sweep)
                self._warn_of_former_keys(root, collection.sweep)
                collection.is_reload = False
                collection.sweep = None
            elif table is root and earlier_mark is not None:
                self._warn_of_leftovers(root, earlier_mark)
                self._warn_of_former_keys(root, earlier_mark)
            forget_former_columns(writer, table)
            progress.initial_load_completed = True
            writer.commit()

    def fetch(self, table: MappedTable, keys: Keys) -> Values | None:
        """Read the current values of one row from the source, or return None if it has no such row."""
        parts: dict[str, tuple[str, list[str]]] = {}  # by column: an expression of it, and its possible values
        for level, key in enumerate(keys):
            for column, expression, part in zip(table.places[level], table.compared(level), key, strict=True):
                parts[column] = expression, table.printed(column, part)
        literal = self._session.literal
        comparisons = (f"{expression} IN ({', '.join(map(literal, values))})" for expression, values in parts.values())
        statement = table.select(table.read_columns, " AND ".join(comparisons))
        rows = self._session.query(statement + " LIMIT 1", patient=True)
        return dict(zip(table.read_columns, rows[0], strict=True)) if rows else None

    def has_row(self, root: MappedTable, key: Key) -> bool:
        return bool(valid_keys(self._session, root, [key])) and self.fetch(root, (key,)) is not None

    def refresh(self, is_confirmed: bool = False) -> None:
        """Read some of the documents that are due for a refresh from the source again, with all their rows.

        is_confirmed: a user has asked for it, so that even a document without the task's mark goes if it has no row.
        """
        writer = self._writer
        due_documents = writer.state.refreshing[: limits.CDC_REFRESH_DOCUMENTS_MAX]
        for root in self._roots:
            if keys := [key for collection, key in due_documents if collection == root.collection]:
                may_lose_rows = root.definition.on_delete.ignore_deletes and writer.has_unique_rule(root.collection)
                unwritten = {key for key in keys if may_lose_rows and self._needs_row(root, key)}
                # The failures of others' documents stay meanwhile, so that an interrupted refresh still knows of them.
                foreign = {id: failure for id, failure in writer.failures.items() if failure.is_foreign}
                ids = {document_id(root.collection, key) for key in keys}
                for id in ids.difference(foreign):
                    writer.failures.pop(id, None)
                for key in keys:
                    writer.inherited.discard((root.collection, key))
                    writer.postponed.pop((root.collection, key), None)
                self._refresh(root, keys, unwritten, is_confirmed)
                for id in ids.intersection(foreign):
                    if writer.failures.get(id) is foreign[id]:  # It has not failed again.
                        del writer.failures[id]
        refreshed = set(due_documents)
        writer.state.refreshing = [document for document in writer.state.refreshing if document not in refreshed]
        writer.commit()

    def read_documents(self, root: MappedTable, keys: list[Key]) -> dict[Key, list[Change]]:
        """Return for each key the changes that a refresh would apply, or none if a look-up misses its row."""
        changes: dict[Key, list[Change]] = {key: [] for key in keys}
        keys = valid_keys(self._session, root, keys)
        if not keys:
            return changes
        # Rows may spell a key in several ways, as 1 and 1.0. Then only the source can match them, key by key.
        ids = {to_lower(document_id(root.collection, key)) for key in keys}
        is_ambiguous = root.has_free_scale or len(ids) < len(keys)
        for table in root.walk():
            pieces = self._read_among(table, keys)
            rows = [change for piece in pieces for change in _changes(table, piece)]
            for change in rows:
                key = keys[0] if len(keys) == 1 else table.root_key(change.values)
                if key not in changes or (len(keys) > 1 and is_ambiguous):
                    return changes | {key: self.read_documents(root, [key])[key] for key in keys}
                changes[key].append(change)
            if table is root:
                for key in self._without_rows(root, [key for key in keys if not changes[key]]):
                    changes[key].append(Change(root, {}, (key,), is_delete=True, dropped=frozenset(root.walk())))
        return {key: rows if rows and rows[0].table is root else [] for key, rows in changes.items()}

    def _needs_row(self, root: MappedTable, key: Key) -> bool:
        """Return whether a document may still lack the last values of its row."""
        writer = self._writer
        id = document_id(root.collection, key)
        if id in writer.failures or (root.collection, key) in writer.postponed:
            return True
        if (root.collection, key) not in writer.inherited:
            return False
        if all(table.is_unique for table in root.walk()):
            return True
        # Here the state also lists the documents of ordinary deletions, so only a missing document shows a loss.
        try:
            return writer.holdings.get(id) is None
        except BadRequest:  # No document can have this id.
            return True
        except DocumentConflict:
            return False

    def _fail_without_row(self, root: MappedTable, key: Key) -> None:
        """List a document as failed instead of due for a refresh, so that a user can discard it."""
        writer = self._writer
        writer.fail(Change(root, {}, (key,)), RowFailed(ROW_GONE))
        writer.state.refreshing.remove((root.collection, key))
        if writer.has_too_many_failures:
            writer.commit()
            raise TooManyFailures

    def _refresh(self, root: MappedTable, keys: list[Key], unwritten: set[Key], is_confirmed: bool) -> None:
        """Write the documents with these keys again from their rows, and delete those whose root row is gone.

        unwritten: the keys of the documents that fail if their root row is gone.
        """
        keys = valid_keys(self._session, root, keys)
        if not keys:
            return
        keys_with_rows: set[Key | None] = set()
        for table in root.walk():
            for piece in self._read_among(table, keys):
                changes = _changes(table, piece)
                keys_with_rows.update(root.key(change.values, root.places[0]) for change in changes if table is root)
                self._writer.write(changes)
            if table is root:
                dropped = frozenset(root.walk())
                keys_without_rows = self._without_rows(root, [key for key in keys if key not in keys_with_rows])
                for key in sorted(unwritten.intersection(keys_without_rows)):
                    self._fail_without_row(root, key)
                deleted_keys = [key for key in keys_without_rows if key not in unwritten]
                deletion = Change(root, {}, is_delete=True, is_confirmed=is_confirmed, dropped=dropped)
                self._writer.write([replace(deletion, keys=(key,)) for key in deleted_keys])
                delete_all(self._writer, [orphans_prefix(root, key) for key in keys if root.children])

    def _without_rows(self, root: MappedTable, keys: list[Key]) -> list[Key]:
        """Return those of the keys that were not found and have no row. A look-up can miss keys of some types.

        If the key has a column of such a type, the keys of the whole table are read to make sure.
        """
        columns = root.places[0]
        if not keys or not any(root.types[column].title in ("array", "money", "jsonb") for column in columns):
            return keys
        absent = set(keys)
        statement = root.select(columns, "true")
        for piece in self._session.copy(
            statement, len(columns), limits.CDC_BATCH_ROWS_MAX, limits.CDC_BATCH_SIZE_BYTES
        ):
            rows = (dict(zip(columns, row, strict=True)) for row in zip(*piece, strict=True))
            absent.difference_update(root.key(row, columns) for row in rows)
        return [key for key in keys if key in absent]

    def _lock(self, table: MappedTable) -> None:
        """Take a share lock on a table with an empty SELECT, and raise SourceChanged if it was rewritten meanwhile.

        A table that was rewritten after the snapshot looks empty in it. The next run goes on in a newer snapshot.
        """
        self._session.query(table.select(table.place_columns, "true") + " LIMIT 0", patient=True)
        if self._session.query(f"SELECT 1 WHERE {rewritten(table)}"):
            raise SourceChanged

    def _begin(self, root: MappedTable, collection: CollectionState, progress: TableState) -> None:
        """Prepare the load of a root table: note where a reload starts, and delete the stand-ins of earlier loads.

        `collection.sweep` is the database's id and its last etag at that start. Documents that are still no newer at
        the end are leftovers. Etags hold on one instance only, so on another one the reload starts again.
        """
        holdings = self._writer.holdings
        if collection.is_reload and (collection.sweep is None or not holdings.knows(collection.sweep)):
            collection.sweep = holdings.mark()
            progress.last_key_values = None
        if progress.last_key_values is None and not self._writer.is_shared(root):
            delete_all(self._writer, [orphans_prefix(root)])

    def _sweep(self, root: MappedTable, mark: Mark) -> None:
        """Delete the documents that a reload has not written since a mark. In a shared collection, only warn."""
        writer = self._writer
        dropped = frozenset(root.walk())
        if not writer.is_shared(root):
            for keys in self._leftovers(root, mark):
                writer.write([Change(root, {}, (key,), is_delete=True, dropped=dropped) for key in keys])
        elif any(self._leftovers(root, mark)):
            self._sparing.note(writer, root, f"a reload has kept the documents without a row, since {SHARED}")

    def _mark_of_earlier_documents(self, root: MappedTable, progress: TableState) -> Mark | None:
        """Return the mark up to which documents are older than this load.

        Return None if the collection is empty, or if the load has written some of its documents already.
        """
        holdings = self._writer.holdings
        if progress.last_key_values is None and holdings.count(f"{root.collection}/", 1):
            return holdings.mark()
        return None

    def _warn_of_leftovers(self, root: MappedTable, mark: Mark) -> None:
        """Warn of documents for which a first load has found no row. They are not the task's, so they stay."""
        if root.definition.on_delete.ignore_deletes or self._writer.is_shared(root):
            return
        if count := sum(map(len, self._leftovers(root, mark))):
            self._sparing.note(self._writer, root, f"the first load has found no row for {count} of its documents")

    def _warn_of_former_keys(self, root: MappedTable, mark: Mark) -> None:
        """Warn of documents whose ids seem to come from an earlier mapping of the key.

        They are never deleted, since they may also be the application's.
        """
        if self._writer.is_shared(root):
            return
        pages = documents(self._writer.holdings, f"{root.collection}/", mark)
        ids = (id for page in pages for id, body in page if may_have_former_key(root, id, body))
        if (example := next(ids, None)) is not None:
            reason = (
                f"documents such as '{example}' do not fit the mapping of the key. No reset removes them. If they "
                "were made from rows that are gone, delete them yourself"
            )
            self._sparing.note(self._writer, root, reason)

    def _leftovers(self, root: MappedTable, mark: Mark) -> Iterator[list[Key]]:
        """Yield pages of the keys of the task's documents that a load has not written since a mark."""
        failed = {to_lower(id) for id in self._writer.failures}
        failed.update(to_lower(document_id(*document)) for document in self._writer.postponed)
        for page in documents(self._writer.holdings, f"{root.collection}/", mark):
            own = ((id, body) for id, body in page if root.owns(id, body) and to_lower(id) not in failed)
            keys = (key_of_document(root, id, body) for id, body in own)
            yield [key for key in keys if key]

    def _read_among(self, table: MappedTable, keys: list[Key]) -> Iterator[Piece]:
        """Read a table's rows of the documents with these keys."""
        return self._read(table, lambda member: among(self._session, member, keys), _needs_census(table))

    def _read(
        self, table: MappedTable, condition_of: Callable[[MappedTable], str], has_census: bool, batch_count: int = 1
    ) -> Iterator[Piece]:
        """Read the rows that meet a condition in pieces, each of which is a list of columns. A census comes last.

        The rows are sorted by their keys, root first, so that a document is written once for each embedded table.
        """
        column_count = len(table.read_columns)
        if has_census:
            statement = select_with_census(table, condition_of)
            column_count += len(list(table.walk())) - 1
        else:
            parents = [f"{sql_names([column])} IS NOT NULL" for place in table.places[:-1] for column in place]
            statement = table.select(table.read_columns, " AND ".join([condition_of(table), *parents]))
            statement += f" ORDER BY {sql_names(table.place_columns)}"
        rows_max = batch_count * limits.CDC_BATCH_ROWS_MAX
        return self._session.copy(statement, column_count, rows_max, limits.CDC_BATCH_SIZE_BYTES)

    def _load_table(self, table: MappedTable, progress: TableState) -> None:
        """Load a table from where `progress` stands. The next piece is converted while the last one is committed."""
        writer = self._writer
        condition = "true"
        progress.key_columns = table.place_columns
        if progress.last_key_values is not None:
            last = ", ".join(map(self._session.literal, progress.last_key_values))
            condition = f"({sql_names(table.place_columns)}) {'>' if table.is_unique else '>='} ({last})"
        is_plain = plain.is_plain(table)
        has_census = _needs_census(table) and writer.holdings.count(f"{table.collection}/", 1) > 0
        if has_census:
            for member in table.walk():
                check_row_security(member)
        running: _RunningCommit | None = None
        batch_count = _PLAIN_BATCH_COUNT if is_plain else 1
        for piece in self._read(
            table, lambda member: condition if member is table else "true", has_census, batch_count
        ):
            row_columns = piece[: len(table.read_columns)]
            batch = plain.new_documents(table, row_columns) if is_plain and table.parent is None else None
            items = plain.new_items(table, piece) if is_plain and table.parent is not None else None
            self._settle(table, progress, running)
            running = None
            if items is not None:  # the last commit may have changed their first document
                batch = plain.with_items(writer.database, table, items)
            if batch is None:
                self._write(table, progress, piece)
            else:
                key_before = progress.last_key_values
                _advance(table, progress, piece, len(piece[0]))
                running = _RunningCommit(writer.begin(batch), piece, key_before)
        self._settle(table, progress, running)

    def _settle(self, table: MappedTable, progress: TableState, running: _RunningCommit | None) -> None:
        """Wait for the running commit, if any. If it is refused, write its piece again by the general path."""
        if running is not None:
            commit, piece, key_before = running
            try:
                self._writer.finish(commit)
                self._writer.row_count += len(piece[0])
            except (Conflict, *REFUSALS):
                progress.last_key_values = key_before
                self._write(table, progress, piece)

    def _write(self, table: MappedTable, progress: TableState, piece: Piece) -> None:
        """Write a piece by the general path, which applies each row as a change and advances `progress`."""
        changes = _changes(table, piece, is_table_load=True)
        self._writer.write(changes, lambda count: _advance(table, progress, piece, count))


def among(session: Session, table: MappedTable, keys: list[Key]) -> str:
    """Return the SQL condition that selects a table's rows of the documents with these keys."""
    columns = table.places[0]
    candidates = (row for key in keys for row in itertools.product(*map(table.printed, columns, key)))
    rows = (", ".join(map(session.literal, row)) for row in candidates)
    return f"({', '.join(table.compared(0))}) IN (({'), ('.join(rows)}))"


def valid_keys(session: Session, root: MappedTable, keys: list[Key]) -> list[Key]:
    """Return the keys that fit the types of the key columns. A document with another key is the application's."""
    if not keys or _are_valid(session, root, keys):
        return keys
    return [key for key in keys if _are_valid(session, root, [key])]


def _are_valid(session: Session, root: MappedTable, keys: list[Key]) -> bool:
    """Return whether PostgreSQL accepts all these keys as values of the key columns."""
    try:
        session.query(root.select(root.places[0], among(session, root, keys)) + " LIMIT 0", patient=True)
    except StatementFailed as error:
        if not error.sqlstate.startswith("22"):  # data exception
            raise
        return False
    except ValueError:
        return False
    return True


def check_row_security(table: MappedTable) -> None:
    """Raise OperationFailed if a read of the table would be subject to a policy."""
    if table.source.has_row_security:
        raise OperationFailed(f"row-level security may hide rows of '{table.source.title}'. {ROW_SECURITY_ADVICE}")


def _changes(table: MappedTable, piece: Piece, *, is_table_load: bool = False) -> list[Change]:
    width = len(table.read_columns)
    return [
        Change(
            table,
            dict(zip(table.read_columns, row, strict=False)),
            is_load=True,
            is_table_load=is_table_load,
            census=census_of(table, row[width:]) if len(row) > width else None,
        )
        for row in zip(*piece, strict=True)
    ]


def _needs_census(table: MappedTable) -> bool:
    """Return whether the load of a table's row keeps items of its document, if that exists."""
    return table.parent is None and bool(table.children) and not table.has_embedded_scripts


def _advance(table: MappedTable, progress: TableState, piece: Piece, count: int) -> None:
    """Record the key of the last of `count` rows of a piece as the point after which the load resumes."""
    last = [piece[table.read_columns.index(column)][count - 1] for column in table.place_columns]
    if None not in last:
        progress.last_key_values = [value or "" for value in last]
