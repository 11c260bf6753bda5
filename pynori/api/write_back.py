"""Writes some cells of a table into their documents: those of named columns, or those that were edited.

With the table as it was read, the *original*, this is a compare-and-set of each cell. The original *knows* a value for
each cell: the one that it read, or the last one that was written with it into this database. A cell is *edited* if it
differs from that value, or if the document has gone back to the value that was read, so that the write may be lost.

**Invariant:** an edited cell replaces only the known value. Each write expects the version of the document with which
that was checked, and is computed again if there is a newer one.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextlib import closing
from datetime import date
from functools import cache, cached_property
from typing import Any

import msgspec

from pynori import limits
from pynori.api.arrow import rows_of
from pynori.api.backend import Command, Transaction
from pynori.api.bulk import BulkPut, Chunk, key_in
from pynori.api.cells import ColumnTypes, Path, Row, is_json, is_same_cell, merge_cell, values_at
from pynori.api.column_paths import Names, cell_in, current_names, nest_cells, path_in, split_column
from pynori.api.columns import json_text
from pynori.api.copied_cells import CopiedCells
from pynori.api.document import ID_COLUMNS, decode
from pynori.api.documents import Documents
from pynori.api.keys import Key
from pynori.api.mapping import shapes
from pynori.api.names import folded
from pynori.api.new_rows import NewRows
from pynori.api.records import ReceivedDocument, metadata_of
from pynori.api.results import Results
from pynori.api.round_trip import CollectionTypes, RoundTrip, RowTarget, forms_for
from pynori.api.row_identity import (
    WriteRecord,
    WrittenCells,
    aliased_columns,
    check_own_id,
    check_own_ids,
    record_of,
    refuse_duplicates,
    refuse_former_keys,
)
from pynori.documents.precise_times import PreciseTime
from pynori.errors import ConcurrencyError, InvalidArgument
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.system.imports import loaded


def put_table(
    documents: Documents[Any], table: Any, id: str | None, columns: Sequence[str] | None, original: Any, overwrite: bool
) -> list[str]:
    """Implement `Collection.put_many` for a table."""
    if isinstance(columns, str):
        raise InvalidArgument(f"columns must be a list of names, got {columns!r:.60}")
    if original is not None and id is None:
        raise InvalidArgument("original= needs id=, the column that has the ids")
    if original is table:
        raise InvalidArgument(
            "original must be the table as it was read, got the edited one. Pass the query's results."
        )
    fields = (field for shape in documents.model.shapes for field in shape.fields)
    vectors = {field.name for field in fields if id is None and shapes.is_vector(field.kind)}
    with closing(rows_of(table, vectors, columns)) as stream:  # An open stream blocks DuckDB's connection.
        rows: Iterator[Row] = stream
        if key_column := id or documents.model.id_fields()[1]:
            rows = refuse_former_keys(documents, rows, key_column)
        if columns is not None:
            rows = check_own_ids(documents, rows) if id == "id" else rows
            other_names = {} if id is None else _other_names(documents)
            rows = _select(rows, list(columns) if id is None else [id, *columns], other_names)
        if id is not None and documents.model.shapes:
            rows = _refuse_two_values(rows, documents.model.shapes, id)
        if id is None:
            values = NewRows(documents.model.kind, table).restore_all(rows)
            return BulkPut(documents, None, None, values, hasattr(table, "__len__")).run()
        if columns is None and original is None:
            return BulkPut(documents, id, RoundTrip(documents, id, table, overwrite), rows, False).run()
        if not overwrite:
            rows = refuse_duplicates(rows, id)
        types = CollectionTypes(documents, table) if original is None else Original(documents, id, original, table)
        return WriteBack(documents, id, rows, types, overwrite).run()


def _is_materialized(table: Any) -> bool:
    """Return whether a table holds its rows. Any other source may read the documents anew."""
    names = (("pandas", "DataFrame"), ("polars", "DataFrame"), ("pyarrow", "Table"), ("pyarrow", "RecordBatch"))
    return isinstance(table, Results) or any(isinstance(table, loaded(*name) or ()) for name in names)


def _other_names(documents: Documents[Any]) -> dict[str, tuple[str, ...]]:
    """Return the names of each renamed field that no other field reads, by any of them."""
    family = (shape for base in documents.model.shapes for shape in base.family())
    groups = (shape.own_names(field) for shape in family for field in shape.with_several_names if field.has_history)
    return {name: names for names in groups for name in names}


def _refuse_two_values(rows: Iterator[Row], classes: Sequence[shapes.Shape], id_column: str | None) -> Iterator[Row]:
    """Yield the rows, and raise InvalidArgument at one that has different values in two columns of one field."""

    @cache
    def synonyms_among(*columns: str) -> list[list[str]]:
        by_place: dict[Names, list[str]] = {}
        for column in columns:
            if column != id_column:
                by_place.setdefault(current_names(classes, column.split(".")), []).append(column)
        return [names for names in by_place.values() if len(names) > 1]

    for row in rows:
        for names in synonyms_among(*row):
            filled = [name for name in names if row[name] is not None]
            if different := [name for name in filled[1:] if not is_same_cell(row[name], row[filled[0]])]:
                raise InvalidArgument(
                    f"a row has different values in '{filled[0]}' and '{different[0]}', which are names of one field. "
                    "Merge the two columns, or read the table through the class."
                )
        yield row


def _select(rows: Iterable[Row], columns: list[str], other_names: dict[str, tuple[str, ...]]) -> Iterator[Row]:
    """Yield some cells of each row. A null is padding, and left out, if another name of its field has a value."""

    def is_padding(row: Row, name: str) -> bool:
        filled = [other for other in other_names.get(name, ()) if row.get(other) is not None]
        if filled:
            warn_caller(
                f"a null in '{name}' is not written where '{filled[0]}', another name of that field, has a value. "
                f"To write it, drop the column '{filled[0]}'."
            )
        return bool(filled)

    for row in rows:
        try:
            yield {name: row[name] for name in columns if row[name] is not None or not is_padding(row, name)}
        except KeyError as error:
            raise InvalidArgument(f"the table has no column {error}. It has: {', '.join(row):.200}.") from None


def _name_of(key: Key) -> str:
    return str(key)


class Original:
    """The table as it was read, and its `ColumnTypes`."""

    has_original = True

    def __init__(self, documents: Documents[Any], column: str, table: Any, edited_table: Any) -> None:
        if not _is_materialized(table):
            raise InvalidArgument(
                f"original must be the results or a table in memory, got a {type(table).__name__}. "
                "Read it into a pandas, Polars or Arrow table before you edit it."
            )
        self._documents = documents
        self._table = table
        rows = list(rows_of(table, written=()))
        self._keys = [key_in(column, row, None) for row in rows]
        for key, row in zip(self._keys, rows, strict=True):
            check_own_id(documents, column, key, row)
        self.aliases = aliased_columns(table._rql) if isinstance(table, Results) and table._rql else set()
        self.record = record_of(table, documents.database.backend)
        names = list(map(_name_of, self._keys))
        self._rows = dict(zip(names, rows, strict=True))
        self._texts = dict(zip(names, table.texts(), strict=True)) if isinstance(table, Results) else {}
        self.shared_columns = _shared_columns(table, edited_table)
        self._columns = list(rows[0]) if rows else []
        self._copied: dict[str | None, str] = {}  # for a new column, the one that it is a copy of
        self._copied_cells = CopiedCells(self._read_texts, self)
        self._is_mixed = cache(self._find_is_mixed)
        self._types_at = cache(lambda path: set(map(type, values_at(rows, path_in(rows, path)))))

    def row_of(self, key: Key) -> Row | None:
        return self._rows.get(_name_of(key))

    def has_cell(self, key: Key, column: str, cell: Any) -> bool:
        """Return whether a cell is the one that was read, or the stored string or JSON value that that one shows."""
        read = cell_in(self.row_of(key) or {}, column)
        if is_same_cell(cell, read):
            return True
        if type(cell) is str and isinstance(read, date | PreciseTime) and _name_of(key) in self._texts:
            return bool(cell == cell_in(decode(self._texts[_name_of(key)]), column))
        is_decoded = is_json(read) and not is_json(cell) and self.has_json_text((column,))
        return is_decoded and is_same_cell(cell, decode(read.encode()))

    def is_projection(self, column: str) -> bool | None:
        """Return whether a query has selected a column, or None if that is not known."""
        if not self._texts or column not in self._columns:
            return None
        return bool(metadata_of(next(iter(self._texts.values()))).is_projection)

    def note_copies(self, keys: list[Key], rows: list[Row]) -> None:
        """Find the new columns that equal an original one in all these rows, and so have JSON text where it has."""
        pairs = [(row, read) for key, row in zip(keys, rows, strict=True) if (read := self.row_of(key))]
        self._copied = {
            name: source
            for name in rows[0].keys() - self._columns
            for source in self._columns
            if pairs and all(is_same_cell(row.get(name), read.get(source)) for row, read in pairs)
        }

    def is_as_read(self, key: Key, name: str, target: RowTarget) -> bool:
        """Return whether a document still has the value that was read in a column."""
        text = self._texts.get(_name_of(key))
        if text is not None and not (metadata := metadata_of(text)).is_projection:
            return metadata.change_vector == target.stored.change_vector or target.agrees_with(text, name)
        return not target.changes_for({name: cell_in(self.row_of(key) or {}, name)})

    def find_copied(self, id: str, column: str, cell: Any) -> msgspec.Raw | None:
        return self._copied_cells.find(folded(id), column, cell)

    def _read_texts(self) -> Iterator[tuple[str, Row, bytes]]:
        """Yield each row with its folded id and its JSON. A data frame has no JSON, so that is read as it is now."""
        if self._texts:
            for name, text in self._texts.items():
                yield folded(metadata_of(text).id or name), self._rows[name], text
            return
        for start in range(0, len(self._keys), limits.PUT_MANY_DOCUMENTS):
            keys = self._keys[start : start + limits.PUT_MANY_DOCUMENTS]
            for key, stored in zip(keys, self._documents.find_many(keys), strict=True):
                if stored is not None:
                    yield folded(stored.id), self._rows[_name_of(key)], stored.json

    def has_integers(self, path: Path) -> bool:
        return self._types_at(path) == {int}

    def has_json_text(self, path: Path) -> bool:
        return self._is_mixed((self._copied.get(path[0], path[0]), *path[1:]))

    def may_have_json_text(self, path: Path) -> bool:
        return self.has_json_text(path)

    def _find_is_mixed(self, path: Path) -> bool:
        """Return whether all cells at a path are JSON, and stand for other values than those very strings."""
        cells = values_at(self._rows.values(), path_in(self._rows.values(), path))
        if not cells or not all(map(is_json, cells)):
            return False
        texts = set(cells)
        values = values_at(self._decoded_documents, path_in(self._decoded_documents, path))
        return any(not isinstance(value, str) or (value not in texts and json_text(value) in texts) for value in values)

    @cached_property
    def _decoded_documents(self) -> list[Row]:
        """The documents behind the rows. A data frame does not have them, so they are read as they are now."""
        if self._texts:
            columns = self._table.columns()
            return [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
        return [decode(text) for _, _, text in self._read_texts()]


def _shared_columns(first: Any, second: Any) -> set[str]:
    """Return the columns in which two pandas frames have the very same dicts or lists, as `copy()` leaves them."""
    frame_class = loaded("pandas", "DataFrame") or ()
    if not (isinstance(first, frame_class) and isinstance(second, frame_class)):
        return set()

    def containers_in(column: Any) -> set[int]:
        return {id(cell) for cell in column if not isinstance(cell, Hashable)}

    names = (name for name, dtype in first.dtypes.items() if str(dtype) == "object" and name in second)
    return {name for name in names if containers_in(first[name]) & containers_in(second[name])}


class WriteBack(BulkPut):
    """One call of `put_many` with ids, and with `columns` or `original`."""

    def __init__(
        self, documents: Documents[Any], column: str, rows: Iterable[Row], types: ColumnTypes, overwrite: bool
    ) -> None:
        super().__init__(documents, column, None, rows, reads_ahead=False)
        self._id_column = column
        self._original = types if isinstance(types, Original) else None
        self._record = WriteRecord() if self._original is None else self._original.record
        self._planned: WrittenCells = {}  # of the next transaction
        self._overwrite = overwrite
        self._types = types
        self._forms = forms_for(documents.model)
        self._new_rows = NewRows(documents.model.kind, id_column=column)
        self._rows_max = limits.PUT_MANY_DOCUMENTS  # of the next transaction
        self._resolve = cache(self._find_path)
        self._stored_values = cache(CollectionTypes(documents).query_values)

    def _find_path(self, column: str) -> Names:
        """Return the place that a column stands for in all rows."""
        model = self._documents.model
        if "." not in column or not self._is_path(column):
            return current_names(model.shapes, [column])
        if "[]" in column or (self._original is not None and self._original.is_projection(column)):
            return current_names(model.shapes, column.split("."))
        return current_names(model.shapes, split_column(column, model.kind, self._stored_values))

    def _is_path(self, column: str) -> bool:
        """Return whether the dots in a column's name lead into a field, rather than being part of a name."""
        classes = self._documents.model.shapes
        [root] = current_names(classes, [column.partition(".")[0].removesuffix("[]")])
        fields = {name for base in classes for shape in base.family() for name in shape.by_name}
        if column in fields:
            return False
        if self._original is not None and (is_selected := self._original.is_projection(column)) is not None:
            return is_selected
        if root in fields:
            return True
        return any(isinstance(value, dict | list) for value in self._stored_values(root))

    def _store(self, chunk: Chunk) -> None:
        start = len(self.ids)
        tries_left = limits.UPDATE_TRIES_MAX
        while rows := chunk.values[len(self.ids) - start :][: self._rows_max]:
            transaction, ids = self._plan_rows(rows)
            stored_count = len(self.ids)
            try:
                self._commit_planned(transaction)
            except ConcurrencyError:
                # Among many documents, a busy writer would always have changed one.
                self._rows_max = max(1, len(ids) // 2)
                tries_left -= 1
                if not tries_left:
                    raise
            else:
                self.ids[stored_count:] = ids
                self._rows_max = 2 * len(ids)
                tries_left = limits.UPDATE_TRIES_MAX

    def _commit_planned(self, transaction: Transaction) -> None:
        """Write a transaction, and record its cells in the original unless it is known to have stored nothing."""
        stored_count = len(self.ids)
        try:
            if transaction.commands:
                self._commit(transaction, ())
        finally:
            is_confirmed = not transaction.commands or len(self.ids) > stored_count
            if self._original is not None and (is_confirmed or self._sent_count):
                self._record.add(self._planned, is_confirmed=is_confirmed)

    def _plan_rows(self, rows: list[Row]) -> tuple[Transaction, list[str]]:
        """Return the transaction for as many of the first rows as fit into one, and the ids of those rows."""
        documents = self._documents
        backend = documents.database.backend
        self._is_about_all = False
        self._planned.clear()
        first_row = len(self.ids) + 1
        keys = []
        for number, row in enumerate(rows, first_row):
            self._row = number
            keys.append(key_in(self._id_column, row, None))
            documents.require_whole(keys[-1])
        if self._original is not None:
            self._original.note_copies(keys, rows)
        with self._about_next(len(rows)):
            versions = documents.find_many(keys, is_for_write=True)
            new_keys = [key for key, stored in zip(keys, versions, strict=True) if stored is None]
            new_ids, checks = documents.places_of(new_keys, reads_all=False)
        transaction = backend.transaction(checks)
        unused_ids = iter(new_ids)
        commands: dict[str, Command] = {}
        ids: list[str] = []
        size_bytes = 0
        for number, (key, row, stored) in enumerate(zip(keys, rows, versions, strict=True), first_row):
            self._row = number
            id = next(unused_ids) if stored is None else stored.id
            expected = "" if stored is None else stored.change_vector
            if earlier := commands.get(id):  # A second row for a document is merged with the result of the first.
                stored = ReceivedDocument(id, "", documents.name, "", "", earlier.body or b"")
            if stored is None:
                cells = row
                version = self._new_body(key, row, id)
                body: bytes | None = version
            else:
                target = RowTarget(documents.model, stored, self._types, self._resolve, self._forms)
                cells = self._cells_to_write(key, row, target)
                body = self._merged_body(key, cells, target)
                version = body or stored.json
            if body is not None:
                size_bytes += len(id) + len(body)
                if commands and size_bytes > backend.batch_size_bytes:
                    break
                commands[id] = Command(id, body, expected)
            if cells and self._original is not None:
                self._planned.setdefault(folded(id), {}).update(dict.fromkeys(cells, version))
            ids.append(id)
        for command in commands.values():
            transaction.add(command)
        return transaction, ids

    def _new_body(self, key: Key, row: Row, id: str) -> bytes:
        """Return the JSON for a row that has no document."""
        if not self._overwrite:
            if self._original is None:
                raise self._documents.missing(key)
            if self._original.row_of(key) is not None or folded(id) in self._record.confirmed:
                raise ConcurrencyError(f"document '{id}' was deleted after it was read", document_id=id)
        cells = {
            name: self._types.find_copied(id, name, cell) or merge_cell(None, cell, (name,), self._types)
            for name, cell in row.items()
        }
        values = nest_cells(cells, self._resolve)
        members = dict(self._documents.model.members(self._new_rows.restore(values)))
        if self._id_column in ID_COLUMNS and key == id:
            members.pop(self._id_column, None)
        body = self._documents.command_for(None, members, id).body
        assert body is not None
        return body

    def _cells_to_write(self, key: Key, row: Row, target: RowTarget) -> Row:
        """Return the cells of a row that are to be written. Raises ConcurrencyError and InvalidArgument."""
        original = self._original
        row = target.without_flattened_nulls(row)
        cells = {name: cell for name, cell in row.items() if name != self._id_column}
        if original is None:
            return cells
        read = original.row_of(key) or {}
        written = self._written_versions(target)

        def is_edited(name: str, cell: Any) -> bool:
            if name not in written:
                return not original.has_cell(key, name, cell)
            if self._overwrite or target.for_version(written[name]).changes_for({name: cell}):
                return True
            is_replaced = not target.agrees_with(written[name], name)
            return is_replaced and bool(read) and original.is_as_read(key, name, target)

        edited = {name: cell for name, cell in cells.items() if is_edited(name, cell)}
        if not self._overwrite:
            _refuse_moved_json(original, read, edited)
            _check_edits(original, key, edited, written, target)
        _warn_of_hidden_edits(original, target, row, edited.keys() | written.keys())
        return edited

    def _written_versions(self, target: RowTarget) -> dict[str, bytes]:
        """Return the version of a document with which each column was last written from the original.

        A write whose outcome was unknown counts as successful if the document has its value.
        """
        name = folded(target.stored.id)
        for column, version in self._record.unconfirmed.pop(name, {}).items():
            if target.agrees_with(version, column):
                self._record.add({name: {column: version}}, is_confirmed=True)
        return self._record.confirmed.get(name, {}) | self._planned.get(name, {})

    def _merged_body(self, key: Key, cells: Row, target: RowTarget) -> bytes | None:
        """Return the new JSON of a document, or None if the cells do not change it."""
        original = self._original
        changes = target.changes_for(cells)
        read = {} if original is None else original.row_of(key) or {}
        self._new_rows.unknown_columns.note_added(target.added_columns(changes.keys() - read.keys()))
        for name in changes:
            target.warn_of_omissions(name, cells[name])
        body = target.body_with(target.members, changes) if changes else None
        if original is not None or not self._documents.model.shapes:
            return body
        if body is not None:
            target = target.for_version(body)
        return target.body_with_defaults(cells) or body


def _check_edits(original: Original, key: Key, edited: Row, written: dict[str, bytes], target: RowTarget) -> None:
    """Raise ConcurrencyError unless a document has the known value of each edited cell, and refuse edited aliases."""
    id = target.stored.id
    read = original.row_of(key)
    if edited and read is None and not written:
        raise ConcurrencyError(
            f"document '{id}' exists, but the original has no row for it. Read it first, or pass overwrite=True to "
            "write the row's cells into it.",
            document_id=id,
        )
    for name in edited:
        is_known = (
            target.agrees_with(written[name], name) if name in written else original.is_as_read(key, name, target)
        )
        if not is_known:
            raise ConcurrencyError(
                f"'{name}' of the document '{id}' is edited, and the stored value is not the last one that was read "
                "or written with this original. Read that field again, or leave it out with columns=. With "
                "overwrite=True, the table's value replaces the stored one.",
                document_id=id,
            )
        if name in original.aliases:
            raise InvalidArgument(
                f"the edited column '{name}' is an alias in the query. Select the field under its own name, "
                f"or pass overwrite=True to write the field '{name}'."
            )
    for name, cell in edited.items():
        if name in written and read is not None and original.has_cell(key, name, cell):
            raise ConcurrencyError(
                f"'{name}' of the document '{id}' was already written with this original, and has its old value in "
                "the table. Leave it out with columns=, or pass overwrite=True to undo that write.",
                document_id=id,
            )


def _refuse_moved_json(original: Original, read: Row, edited: Row) -> None:
    """Raise InvalidArgument if JSON text of the original was moved to a column whose strings are not JSON."""
    for name, cell in edited.items():
        if not is_json(cell) or original.has_json_text((name,)):
            continue
        for path in _paths_to(cell, read, ()):
            if original.has_json_text(path):
                raise InvalidArgument(
                    f"'{name}' has the value {cell!r:.60}, which is JSON text in the column '{path[0]}' of mixed "
                    "types. Move such values with update() or a migration, or decode them with json.loads()."
                )


def _paths_to(text: str, value: Any, path: Path) -> Iterator[Path]:
    """Yield the places of a string within a value."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _paths_to(text, member, (*path, name))
    elif isinstance(value, list):
        for item in value:
            yield from _paths_to(text, item, (*path, None))
    elif isinstance(value, str) and value == text:
        yield path


def _warn_of_hidden_edits(original: Original, target: RowTarget, row: Row, edited: set[str]) -> None:
    """Warn of a cell that may have been edited in place, and thus in the original too."""
    shared = {name: row[name] for name in original.shared_columns if name in row and name not in edited}
    for name in target.changes_for(shared):
        original.shared_columns.remove(name)
        warn_caller(
            f"'{name}' differs from the document '{target.stored.id}', but is not written, because the table shares "
            "its objects with the original. If you have edited them in place, pass the query's results as original=."
        )
