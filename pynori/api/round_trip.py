"""Writes a row of a table over the document that it came from, and keeps the JSON of the cells that show no change.

`RowTarget` is such a document. `RoundTrip` replaces documents with rows. It does not know what was read, so it cannot
tell an edit from another writer's change, and warns. `write_back.py` has the merge that can.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache, cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api.cells import (
    ColumnTypes,
    Path,
    Row,
    StoredLeaves,
    exact_value,
    is_same_cell,
    json_of,
    merge_cell,
    omitted_names,
    values_at,
)
from pynori.api.column_kinds import current_mark
from pynori.api.column_notes import labelled_paths
from pynori.api.column_paths import Names, current_names, find_names, refuse_overlaps, text_at, with_value_at
from pynori.api.copied_cells import has_kept_parts
from pynori.api.document import ID_COLUMNS, METADATA, Members, body_of, decode, members_of, stored_members
from pynori.api.documents import Documents
from pynori.api.keys import Key
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.merging import merged_text
from pynori.api.mapping.microseconds import without_nanoseconds
from pynori.api.mapping.origins import Origin, is_object
from pynori.api.mapping.reading_back import shown_text
from pynori.api.mapping.vector import as_vector
from pynori.api.models import DICTS, Model, field_loader
from pynori.api.names import folded, quoted
from pynori.api.new_rows import NewRows, without_padding
from pynori.api.records import ReceivedDocument
from pynori.api.written_form import WrittenForms
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

if TYPE_CHECKING:
    from pynori.api.records import Stored


class RowTarget:
    """A stored document, seen as the row of a table.

    `resolve` gives the place that a column stands for, and `forms` is the result of `forms_for`.
    """

    def __init__(
        self,
        model: Model[Any],
        stored: Stored,
        types: ColumnTypes,
        resolve: Callable[[str], Names],
        forms: WrittenForms | None,
    ) -> None:
        self._forms = forms
        self._resolve = resolve
        self._leaves = StoredLeaves(stored.json, crosses_columns=types.has_original)
        self.stored = stored
        self.members, self._metadata = stored_members(stored.json)
        self._model = model
        self._types = types
        self._fields = {field.name: field for base in model.shapes for shape in base.family() for field in shape.fields}

    @cached_property
    def _shown(self) -> Members:
        """The properties as a table shows them: with defaults, and with the values that are under former names."""
        is_complete = self._fields.keys() <= self.members.keys()
        return (
            self.members if is_complete and self._model.shows_as_stored(self.stored.json) else self._show(self.stored)
        )

    def _show(self, stored: Stored) -> Members:
        """Return the properties as the class reads them. One that differs at each read counts as it is stored."""
        model = self._model
        if self._forms is not None and (written := self._forms.of(bytes(stored.json))) is not None:
            return members_of(written)
        current = model.current(members_of(stored.json))
        try:
            first, second = (members_of(model.shown(stored, model.read(stored))) for _ in range(2))
        except DocumentDoesNotFit:
            return current
        return current | {name: text for name, text in first.items() if second.get(name) == text}

    def _show_members(self, members: Members) -> Members:
        return self._show(ReceivedDocument.written(self.stored, body_of(members, self.stored.collection)))

    def text_of(self, name: str) -> msgspec.Raw | None:
        """Return the JSON behind a column, or None if there is none."""
        root, *inner = self._path_of(name)
        return text_at(self._shown.get(root), inner)

    def _path_of(self, column: str) -> Names:
        """Resolve a column. The keys that this document has come first."""
        path = self._resolve(column)
        if path == (column,) or column in self._shown:
            return (column,)
        if column.count(".") < 2:
            return path
        inner = find_names(self._shown.get(path[0]), ".".join(path[1:]))
        if inner is not None:
            return path[0], *inner
        head = path[1].partition(".")[0]
        own_value = None if head == path[1] else text_at(self._shown.get(path[0]), [head])
        return (path[0], *".".join(path[1:]).split(".")) if own_value is not None and is_object(own_value) else path

    def for_version(self, text: bytes) -> RowTarget:
        """Return another version of the document, given as JSON, as a row of the same table."""
        return RowTarget(
            self._model, ReceivedDocument.written(self.stored, text), self._types, self._resolve, self._forms
        )

    def agrees_with(self, text: bytes, column: str) -> bool:
        """Return whether another version of the document, given as JSON, has the same value in a column."""
        return exact_value(self.for_version(text).text_of(column)) == exact_value(self.text_of(column))

    def without_flattened_nulls(self, row: Row) -> Row:
        """Drop the nulls that flattening leaves in an object's own column, beside the columns of its properties."""
        paths = (self._path_of(column) for column in row if "." in column)
        parents = {path[:length] for path in paths for length in range(1, len(path))}
        return (
            {name: cell for name, cell in row.items() if cell is not None or self._path_of(name) not in parents}
            if parents
            else row
        )

    def added_columns(self, columns: Iterable[str]) -> list[str]:
        """Return those of some columns for which the document has no top-level property."""
        return [name for name in columns if name not in self.members and name.partition(".")[0] not in self.members]

    def changes_for(self, row: Row) -> Row:
        """Return the values to store for those cells that do not show this document. Raises InvalidArgument."""
        changes = {}
        # A table that was read without the class has a column for each name of a field, and nulls in all but one.
        filled = {self._path_of(name) for name, cell in row.items() if not is_same_cell(cell, None)}
        for name, cell in row.items():
            if is_same_cell(cell, None) and self._path_of(name) in filled:
                continue
            is_id = name in ID_COLUMNS and name not in self.members and folded(str(cell)) == folded(self.stored.id)
            if name == METADATA or is_id:
                continue
            stored_text = self.members.get(name)
            if name == CLASS:
                cell = current_mark(self._model.kind, cell)
                if stored_text is not None and cell == current_mark(self._model.kind, decode(stored_text)):
                    continue
            if stored_text is not None and (value := self._merge(name, stored_text, cell)) is stored_text:
                continue
            text = self.text_of(name)
            if text is None or text is not stored_text:
                value = self._merge(name, text, cell)
            if value is not text:
                changes[name] = value if self._is_vector(name) else self._restore(name, cell, value)
        return changes

    def warn_of_omissions(self, column: str, cell: Any) -> None:
        """Warn if a changed cell lacks unknown properties, as one does that was built from the fields of the class."""
        if not self._fields or not isinstance(cell, dict | list) or self._is_vector(column):
            return
        text = self.text_of(column)
        if text is None or b"{" not in bytes(text) or not (omitted := omitted_names([decode(text)], [cell])):
            return
        model = self._model
        try:
            value = model.read(self.stored)
            before = model.dump(value)
        except DocumentDoesNotFit, InvalidArgument:  # The row may repair the document.
            return
        current = model.current(self.members)
        baseline = Baseline(current, before, model.layout(value, current, before))
        if names := omitted & baseline.unknown_names_in(self._path_of(column)[0]):
            warn_caller(
                f"an edited cell of '{column}' lacks the unknown properties {sorted(names)}, so they are dropped. "
                "Keep them in the cell, or remove them through a collection of dicts.",
                UserWarning,
            )

    def _restore(self, column: str, cell: Any, merged: Any) -> Any:
        """Return the result of merging a changed cell, with the stored JSON of whatever was copied into it."""
        value = self._leaves.restore(merged, self._path_of(column))
        if isinstance(value, msgspec.Raw):
            return value
        copied = self._types.find_copied(self.stored.id, column, cell)
        return copied if copied is not None and has_kept_parts(copied, merged) else value

    def _is_vector(self, column: str) -> bool:
        field = self._fields.get(self._path_of(column)[0])
        return field is not None and shapes.is_vector(shapes.sole(field.kind))

    def _merge(self, name: str, text: msgspec.Raw | None, cell: Any) -> Any:
        if self._is_vector(name) and cell is not None:
            with suppress(ValueError):
                if text is not None and as_vector(decode(text), None).tolist() == as_vector(cell, None).tolist():
                    return text
            return cell
        try:
            return merge_cell(text, cell, (name,), self._types)
        except InvalidArgument as error:
            raise InvalidArgument(f"{error.message} - in `{name}`") from error

    def members_for(self, row: Row) -> Members:
        """Return the properties without those that have no column. A value under a former name gets its field's."""
        columns = {*row, *(self._path_of(column)[0] for column in row)}
        kept = {name: text for name, text in self.members.items() if name in columns or name.endswith(CLASS)}
        if not self._fields or len(kept) == len(self.members):
            return kept
        remaining = self._show_members(kept)
        lost = {name: text for name, text in self._shown.items() if name in columns and text != remaining.get(name)}
        return kept | {name: text for name, text in lost.items() if name not in kept}

    def body_with(self, members: Members, changes: Row) -> bytes:
        """Return the document's JSON for some properties and a result of `changes_for`. Raises InvalidArgument."""
        model = self._model
        changes = self._by_property(changes)
        members = members | DICTS.dump({name: value for name, value in changes.items() if name not in self._fields})
        if model.shapes:
            changes = without_nanoseconds(model.kind, changes)
            members = self._with_fields(members, {name: changes[name] for name in changes if name in self._fields})
        return body_of(members | {METADATA: self._metadata}, self.stored.collection)

    def body_with_defaults(self, row: Row) -> bytes | None:
        """Return the JSON that stores the defaults which a row's filled cells show, or None if there are none."""
        current = self._model.current(self.members)
        added: Members = {}
        for column, cell in row.items():
            root, *inner = self._path_of(column)
            holder = added.get(root, current.get(root))
            if root not in self._fields or is_same_cell(cell, None) or text_at(holder, inner) is not None:
                continue
            if (text := self.text_of(column)) is not None:
                added[root] = json_of(with_value_at(holder or self._shown[root], inner, text, column))
        if not added:
            return None
        members = self._model.rewrite(self.members, lambda members: members | added)
        return body_of(members | {METADATA: self._metadata}, self.stored.collection)

    def _by_property(self, changes: Row) -> Row:
        """Turn the new values of columns into those of top-level properties. Raises InvalidArgument."""
        paths = {column: self._path_of(column) for column in changes}
        refuse_overlaps(paths)
        values: Row = {}
        for column, (root, *inner) in paths.items():
            values[root] = with_value_at(values.get(root, self._shown.get(root)), inner, changes[column], column)
        return values

    def _with_fields(self, members: Members, changes: Row) -> Members:
        """Set fields through the class. A merged cell keeps its JSON if the class reads that as it reads its own."""
        model, id = self._model, self.stored.id
        changes = {name: without_padding(value, self._fields[name].kind, name) for name, value in changes.items()}
        merged = {name: json_of(value) for name, value in changes.items() if _has_stored_parts(value)}
        values = {self._fields[name].attribute: value for name, value in changes.items()}
        for name, text in merged.items():
            field = self._fields[name]
            try:
                values[field.attribute] = field_loader(field)(bytes(text))
            except codec.MISFITS:  # The class decides whether it fits.
                values[field.attribute] = decode(text)
        members = model.with_fields(members, values, id)
        if not merged:
            return members
        read = model.reread(members | merged, id)
        merged = {name: text for name, text in merged.items() if read.get(name) == members.get(name)}
        return self._without_shown_defaults(members | merged, merged)

    def _without_shown_defaults(self, members: Members, names: Iterable[str]) -> Members:
        """Leave the nested defaults out of some properties, where they were shown but not stored or edited."""
        for name in names:
            stored, shown = self.members.get(name), self.text_of(name)
            if stored is None or shown is None or stored == shown:
                continue
            if shown_text(stored, shown, has_sets=False) != shown:  # It has former names, which must not stay.
                continue
            lean = members | {name: merged_text(Origin(stored, shown), members[name])}
            if decode(self._show_members(lean)[name]) == decode(self._show_members(members)[name]):
                members = lean
        return members


def forms_for(model: Model[Any]) -> WrittenForms | None:
    """Return the fast path by which a table shows the documents of a class, or None for a collection of dicts."""
    return WrittenForms(model) if model.shapes else None


def _has_stored_parts(value: Any) -> bool:
    if isinstance(value, dict | list):
        return any(map(_has_stored_parts, value.values() if isinstance(value, dict) else value))
    return isinstance(value, msgspec.Raw)


class CollectionTypes:
    """The `ColumnTypes` of a table without an original. Each column is queried at its first use."""

    has_original = False

    def __init__(self, documents: Documents[Any], table: Any = None) -> None:
        self._json_paths = labelled_paths(table, allows_edits=True)
        self._documents = documents
        self._is_mixed = cache(self._query_is_mixed)

    def has_json_text(self, path: Path) -> bool:
        return path in self._json_paths

    def may_have_json_text(self, path: Path) -> bool:
        return path in self._json_paths or self._is_mixed(path)

    def has_integers(self, path: Path) -> bool:
        return False

    def find_copied(self, id: str, column: str, cell: Any) -> msgspec.Raw | None:
        return None

    def _query_is_mixed(self, path: Path) -> bool:
        from pynori.api.arrow import shows_as_json

        return shows_as_json(values_at(self.query_values(str(path[0])), path[1:]))

    def query_values(self, name: str) -> list[Any]:
        """Return the values that the documents have in a property."""
        query = f"from {quoted(self._documents.name)} as d select d.{quoted(name)} as v"
        rows = Documents(self._documents.database, "", DICTS).query(query, {}).texts()
        return values_at(map(decode, rows), ("v",))


class RoundTrip:
    """Replaces documents with the rows of one table. `column` is the column that has the ids."""

    def __init__(self, documents: Documents[Any], column: str, table: Any, overwrite: bool) -> None:
        self.new_rows = NewRows(documents.model.kind, table, column)
        self._documents = documents
        self._column = column
        self._types = CollectionTypes(documents, table)
        self._resolve = cache(self._find_path)
        self._forms = forms_for(documents.model)
        self._nested_columns: set[str] = set()  # those that lead into an object of a replaced document
        self._warns = not overwrite
        self._has_existing = False  # whether any row so far has had a document
        self._missing_id = ""  # the id of a row that looks as if it was read, and has no document

    def _find_path(self, column: str) -> Names:
        return current_names(self._documents.model.shapes, self.new_rows.path_of(column))

    def note_objects(self, row: Row, documents: Iterable[Stored | None]) -> None:
        """Take a column such as `address.city` for a nested field if a document to replace has an object `address`."""
        columns = [column for column in row if "." in column and column not in self._nested_columns]
        if not columns:
            return
        all_members = [members_of(stored.json) for stored in documents if stored is not None]

        @cache
        def objects_in(root: str) -> list[Row]:
            return [decode(members[root]) for members in all_members if root in members and is_object(members[root])]

        for column in columns:
            if objects := objects_in(column.partition(".")[0]):
                self.new_rows.note_objects(column, objects)
                self._nested_columns.add(column)
        self._resolve.cache_clear()

    def body_over(self, stored: Stored, row: Row) -> bytes:
        """Return the JSON to store for a row that replaces a document. Raises InvalidArgument.

        A property that has no column is dropped, as by any put.
        """
        target = RowTarget(self._documents.model, stored, self._types, self._resolve, self._forms)
        changes = target.changes_for(target.without_flattened_nulls(row))
        self.new_rows.unknown_columns.note_added(target.added_columns(changes))
        members = target.members_for(row)
        if names := changes.keys() or target.members.keys() - members.keys():
            self._warn(f"overwrites '{min(names)}' of the document '{stored.id}'")
        return target.body_with(members, changes)

    def note_documents(self, stored_by_key: dict[Key, Stored | None]) -> None:
        """Warn if the table has the ids of a query, and only some of them have documents."""
        if not self._warns or self._column not in ID_COLUMNS:
            return
        self._has_existing = self._has_existing or any(stored_by_key.values())
        missing_ids = (str(key) for key, stored in stored_by_key.items() if stored is None and "/" in str(key))
        self._missing_id = self._missing_id or next(missing_ids, "")
        if self._has_existing and self._missing_id:
            self._warn(f"creates the document '{self._missing_id}' beside those that it replaces")

    def _warn(self, effect: str) -> None:
        if self._warns:
            self._warns = False
            warn_caller(
                f"put_many() {effect}, which may undo another write. Pass original= with the results that the table "
                "was made from, to write only your edits, or overwrite=True to replace the documents."
            )
