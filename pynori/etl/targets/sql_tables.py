"""Brings the rows that some documents have in one SQL table up to date, without harming rows that refer to them.

Deleting a row and inserting it again could cascade into other tables, so a row that stays is updated in place. That
requires matching a stored row with a loaded one. They are matched by the document's id if that column is unique.
Otherwise, in a table that others refer to or fill, they are matched if each is the only row of its document, or by a
*key*: the columns of a unique key that the script loads. Rows that cannot be matched are *replaced*, which means
deleted and inserted again. That is refused if a foreign key would pass the deletion on, or if it would empty a column
that another program has filled.

For example, let `order_lines` have the unique key (order_id, line_no), and let `shipments` refer to it. If an order had
the lines 1 and 2 and now loads 2 and 3, the key is `line_no`: line 1 is deleted, 2 is updated and 3 is inserted.

A transaction calls `prepare` for its tables from children to parents, `write` from parents to children, and `finish`
from children to parents. Rows that the script does not load any more are deleted in `finish`, when the rows that stay
have ceased to refer to them. Rows with a key are the exception, and are deleted in `prepare`, because new rows may need
their unique values. They too wait for `finish` if a table of the script refers to them.

A *placeholder* is a null or a made-up value that is put into a unique column, so that another row can take the real
value.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property, partial
from itertools import compress
from typing import Any
from zlib import crc32

from pynori.etl.targets.base import HELD_DELETION, Blocked, Refused, encode
from pynori.etl.targets.dialects import Column, Dialect, Relation
from pynori.etl.targets.sql_catalogs import Layout, Reference
from pynori.etl.targets.sql_faults import Duplicate
from pynori.letters import to_lower

Fields = dict[str, Any]
# Rows that have the same field names, as two parallel lists: the ids of their documents, and the rows.
Group = tuple[list[str], list[Fields]]
Key = tuple[Column, ...]  # what tells the rows of one document apart
KeptRows = tuple[Key, list[list[Any]]]  # a key, and its values in the rows that a document keeps
HELD_ROW = "a row that the script has stopped loading stays, until the task has brought its children up to date"


class TargetTable:
    """A table as it is during one batch. Its catalog is read when it is first needed, within a transaction.

    may_load: whether the script can give a column of that name a value.
    filled: the columns that the task has ever filled, in lower case, or None if it owns all.
    """

    def __init__(
        self, dialect: Dialect, relation: Relation, may_load: Callable[[str], bool], filled: Collection[str] | None
    ) -> None:
        self.dialect = dialect
        self.relation = relation
        self._may_load = may_load
        self._filled = filled

    @cached_property
    def layout(self) -> Layout:
        return self.dialect.catalog.layout(self.relation.quoted)

    @cached_property
    def references(self) -> list[Reference]:
        """The foreign keys that refer to this table."""
        return self.dialect.catalog.references(self.relation.quoted)

    @cached_property
    def constant_defaults(self) -> dict[str, str]:
        """The SQL for the default of each column whose default is a literal or null."""
        return self.dialect.catalog.constant_defaults(self.relation.quoted)

    def is_parent_of(self, tables: Sequence[TargetTable]) -> bool:
        """Return whether one of these tables has a foreign key to this one."""
        return any(reference.table == table.layout.name for reference in self.references for table in tables)

    @cached_property
    def has_unique_id(self) -> bool:
        """Whether the column with the document's id is unique, so that a document has at most one row."""
        return (self.relation.id_column.name,) in self.layout.keys

    @cached_property
    def script_columns(self) -> list[Column]:
        """The columns that get their default when a row does not have them. The others belong to the target."""
        in_keys = {name for key in self.layout.keys for name in key}
        return [
            self.relation.columns[name]
            for name, attribute in self.layout.attributes.items()
            if name != self.relation.id_column.name
            and not attribute.is_automatic
            and not (attribute.has_default and name in in_keys)
            and self._may_load(name)
            and (self._filled is None or to_lower(name) in self._filled)
        ]

    @cached_property
    def foreign_columns(self) -> list[Column]:
        """The columns that the task has never filled, and that another program may."""
        if self._filled is None:
            return []
        return [
            self.relation.columns[name]
            for name, attribute in self.layout.attributes.items()
            if name != self.relation.id_column.name
            and not attribute.is_automatic
            and to_lower(name) not in self._filled
        ]

    def reset_columns(self, row: Fields) -> list[Column]:
        """Return the columns that an update with this row sets to their defaults. Raises: Refused."""
        loaded = self.dialect.columns_of(self.relation, row)
        return [column for column in self.script_columns if column not in loaded]

    def omitted_columns(self, row: Fields) -> list[Column]:
        """Return the columns that an insertion of this row leaves to the database. Raises: Refused."""
        inserted = {self.relation.id_column, *self.dialect.columns_of(self.relation, row)}
        return [column for column in dict.fromkeys(self.relation.columns.values()) if column not in inserted]


class TableChange:
    """The change of one table for the documents with these ids. Its methods raise Refused and the driver's errors.

    must_wait: returns whether rows of a table have to stay for the time being; see `Cascades`.
    keeps_dropped_rows: rows with a key stay although their document does not have them any more.
    """

    def __init__(
        self,
        table: TargetTable,
        ids: Sequence[str],
        groups: Sequence[Group],
        must_wait: Callable[[TargetTable, Sequence[str], KeptRows | None], bool] = lambda table, ids, kept: False,
        keeps_dropped_rows: bool = False,
    ) -> None:
        self._must_wait = must_wait
        self._keeps_dropped_rows = keeps_dropped_rows
        self.drops_rows = False  # it has tried to delete rows with a key
        self.has_stored_rows = False
        self._table = table
        self._dialect = table.dialect
        self._relation = table.relation
        self._ids = ids
        self._groups = groups
        # `_plan` sorts the documents that have stored rows into the next four, by their ids.
        self._ids_to_delete: list[str] = []  # They lose all their rows.
        self._ids_to_update: set[str] = set()  # They have one row, which is updated in place.
        self._keyed_rows: dict[str, list[Fields]] = {}  # Their loaded rows are matched with stored ones by `_key`.
        self._ids_not_updatable: set[str] = set()  # Row-level security keeps one of their rows from being updated.
        self._cascaded: set[str] = set()  # These documents have dropped a row to which another may have referred.
        self._key: Key = ()  # Empty if the rows have no key.
        self._deletes_dropped_last = False  # Dropped rows with a key are deleted in `finish` instead of `prepare`.
        self._placeholder_count = 0

    def prepare(self, written_later: Sequence[TargetTable]) -> None:
        """Delete the rows that are replaced, and those that a document with a key does not have any more.

        The latter are left to `finish` if one of the tables `written_later` can still refer to them.
        """
        if self._relation.is_view and not self._table.layout.can_update:  # its triggers may write what it does not show
            self._dialect.delete(self._relation, self._ids)
            return
        self._delete_replaced(self._plan())
        for rows in self._keyed_rows.values():
            if len({encode(self._key_values(row)) for row in rows}) < len(rows):
                raise Refused(f"two rows for {self._relation.quoted} have the same unique key")
        self._deletes_dropped_last = bool(self._keyed_rows) and self._table.is_parent_of(written_later)
        if not self._deletes_dropped_last:
            self._delete_dropped_rows()

    def write(self) -> None:
        """Insert the new rows, and update those that stay."""
        dialect, relation = self._dialect, self._relation
        staying = self._ids_to_update | self._keyed_rows.keys()
        for ids, rows in self._groups:
            dialect.insert(relation, *_without(staying, ids, rows))
        for ids, rows in self._groups_of(self._ids_to_update):
            updated_count = dialect.update(relation, self._table.layout, ids, rows, self._table.reset_columns(rows[0]))
            if updated_count < len(ids):
                # A deletion, also of another transaction, may have cascaded into the table since the rows were counted.
                dialect.insert(relation, *_without(dialect.count_rows(relation, ids), ids, rows))
        for id, rows in self._keyed_rows.items():
            for row in rows:
                count = dialect.update(
                    relation, self._table.layout, [id], [row], self._table.reset_columns(row), self._key
                )
                if not count and not dialect.has_row(relation, id, self._key, self._key_values(row)):
                    dialect.insert(relation, [id], [row])
                    self._check_stored_key(id, row)

    def _check_stored_key(self, id: str, row: Fields) -> None:
        """Raise Refused if the table has altered a row's key, for example by rounding, and that may have lost data.

        The stored row then did not match the loaded one and was deleted, and the deletion may have cascaded.
        """
        if id in self._cascaded and not self._dialect.has_row(self._relation, id, self._key, self._key_values(row)):
            raise Refused(
                f"{self._relation.quoted} does not store a key as it was loaded, so its row cannot be updated in "
                "place. Round the value in the script."
            )

    def finish(self) -> None:
        """Delete the rows that have gone, now that the other tables are written, and check the result."""
        if self._deletes_dropped_last:
            self._delete_dropped_rows()
            stored = self._dialect.count_rows(self._relation, list(self._keyed_rows))
            if any(stored.get(id, 0) < len(rows) for id, rows in self._keyed_rows.items()):
                raise Blocked(f"{self._relation.quoted} does not store a key as it was loaded")  # it may round it
        if self._ids_to_delete:
            if self._must_wait(self._table, self._ids_to_delete, None):
                raise Blocked(HELD_DELETION)
            self._dialect.delete(self._relation, self._ids_to_delete)
        if self.has_stored_rows and self._table.layout.has_policies and not self._table.layout.intercepts_deletions:
            self._check_deletions()

    def clear(self) -> None:
        """Delete all stored rows if nothing is lost by that, so that they do not hold on to the rows of a parent."""
        if self._table.layout.is_view or not self._table.layout.can_roll_back:
            return
        if self._script_sets_all_columns() and not self._referrer(self._ids, self._table.references):
            self._dialect.delete(self._relation, self._ids)

    def vacate(self, may_delete: bool) -> None:
        """Make the stored rows give up their unique values, so that a later change can hand them to each other.

        They get placeholders. With `may_delete` they are deleted instead, if nothing is lost by that.
        """
        self._delete_replaced(self._plan())
        staying = [*self._ids_to_update, *self._keyed_rows]
        if not staying:
            return
        if not self._table.layout.can_roll_back and not self._table.layout.is_view:
            raise Duplicate("the table has no transactions")
        if may_delete and self._script_sets_all_columns() and not self._referrer(staying, self._table.references):
            self._dialect.delete(self._relation, staying)
            return
        self._write_placeholders(self._ids_to_update, ())
        self._write_placeholders(self._keyed_rows, self._key)

    def release_unique_values(self) -> None:
        """Put placeholders into the unique columns of documents whose deletion has to wait.

        The deletion may be waiting for a new document that needs those values.
        """
        if not self._table.has_unique_id or not self._table.layout.can_update:
            return
        for column in self._columns_to_release():
            rows = [{column.name: self._lasting_placeholder(column, id)} for id in self._ids]
            self._dialect.update(self._relation, self._table.layout, list(self._ids), rows, ())

    def release_dropped_rows(self) -> None:
        """Put placeholders into the unique columns of the rows with a key that their documents have dropped."""
        self._plan()
        for id, rows in self._keyed_rows.items():
            kept_keys = [self._key_values(row) for row in rows]
            for column in self._columns_to_release():
                placeholder = self._lasting_placeholder(column, id)
                self._dialect.update_others(self._relation, id, self._key, kept_keys, column, placeholder)

    def _columns_to_release(self) -> set[Column]:
        """Return the unique columns that can take a placeholder which is committed.

        These are nullable columns and strings. A made-up number is not used, because any number may have a meaning.
        """
        attributes = self._table.layout.attributes
        columns = (column for column in self._table.script_columns if column not in self._key)
        usable = [column for column in columns if attributes[column.name].is_nullable or _is_string(column)]
        return self._columns_to_vacate(usable)

    def _lasting_placeholder(self, column: Column, id: str) -> str | None:
        """Return a placeholder that can be committed: null if allowed, or else a string made from the id."""
        return None if self._table.layout.attributes[column.name].is_nullable else f"~{crc32(id.encode()):08x}"

    def _delete_dropped_rows(self) -> None:
        """Delete the rows whose keys their documents do not have any more."""
        if self._keeps_dropped_rows:
            return
        for id, rows in self._keyed_rows.items():
            kept_keys = [self._key_values(row) for row in rows]
            if not self._dialect.has_others(self._relation, id, self._key, kept_keys):
                continue
            self.drops_rows = True
            if self._must_wait(self._table, [id], (self._key, kept_keys)):
                raise Blocked(HELD_ROW)
            is_referred_to = partial(self._dialect.is_referred_to, self._relation, [id], kept=(self._key, kept_keys))
            cascading = (reference for reference in self._table.references if reference.follows_deletion)
            if any(reference.hidden_oid or is_referred_to(reference) for reference in cascading):
                self._cascaded.add(id)
            self._dialect.delete_others(self._relation, id, self._key, kept_keys)

    def _check_deletions(self) -> None:
        """Raise Refused if a document has more rows than were loaded, because row-level security kept some."""
        loaded = Counter(id for ids, _ in self._groups for id in ids)
        if any(count > loaded[id] for id, count in self._dialect.count_rows(self._relation, self._ids).items()):
            raise Refused(
                f"row-level security keeps rows of {self._relation.quoted} from being deleted. "
                "Create a policy for DELETE that covers them."
            )

    def _write_placeholders(self, document_ids: Collection[str], key: Key) -> None:
        """Put placeholders into the unique columns of these documents' rows, which are found by id and `key`."""
        for ids, rows in self._groups_of(document_ids):
            fields = self._dialect.columns_of(self._relation, rows[0])
            for column in self._columns_to_vacate([column for column in fields if column not in key]):
                placeholder_rows = [
                    {fields[part]: row[fields[part]] for part in key} | {column.name: placeholder}
                    for row, placeholder in zip(rows, self._placeholders(column, len(rows)), strict=True)
                ]
                self._dialect.update(self._relation, self._table.layout, ids, placeholder_rows, (), key)

    # ---- which rows stay

    def replaced_ids(self) -> Sequence[str]:
        """Return the documents whose stored rows would be deleted and inserted again. It changes nothing."""
        return self._plan() if self._updates_in_place() else self._ids

    def _plan(self) -> list[str]:
        """Decide for each document with stored rows whether those are deleted, updated or replaced.

        Fill in `_ids_to_delete`, `_ids_to_update` and `_keyed_rows`, and return the ids of the documents whose rows are
        replaced.
        """
        stored_counts = self._dialect.count_rows(self._relation, self._ids)
        self.has_stored_rows = bool(stored_counts)
        if not stored_counts:
            return []
        loaded_counts = Counter(id for ids, _ in self._groups for id in ids)
        self._ids_to_delete = [id for id in stored_counts if id not in loaded_counts]
        staying = [id for id in stored_counts if id in loaded_counts]
        if not staying or not self._updates_in_place():
            return staying
        if self._table.layout.has_policies:
            updatable_counts = self._dialect.count_rows(self._relation, staying, only_updatable=True)
            self._ids_not_updatable = {id for id in staying if updatable_counts.get(id, 0) < stored_counts[id]}
        self._key = self._find_key()
        if not self._key_decides():
            self._ids_to_update = {
                id for id in staying if stored_counts[id] == loaded_counts[id] == 1
            } - self._ids_not_updatable
        unmatched = [id for id in staying if id not in self._ids_to_update]
        if not self._key:
            return unmatched
        keyed = defaultdict(list)
        for ids, rows in self._groups_of(set(unmatched) - self._ids_not_updatable):
            for id, row in zip(ids, rows, strict=True):
                keyed[id].append(row)
        # A null equals nothing in SQL, so a key that has one matches no stored row.
        self._keyed_rows = {
            id: rows for id, rows in keyed.items() if all(None not in self._key_values(row) for row in rows)
        }
        return [id for id in unmatched if id not in self._keyed_rows]

    def _key_decides(self) -> bool:
        """Return whether rows must be matched by the key even if a document has only one row.

        If so, a changed key means a different row. Otherwise the only row is updated, including its key.
        """
        layout = self._table.layout
        with_id = {column.name for column in (self._relation.id_column, *self._key)}
        is_key_within_document = bool(self._key) and with_id in map(set, layout.keys)
        return is_key_within_document or any(layout.attributes[column.name].is_identity for column in self._key)

    def _updates_in_place(self) -> bool:
        """Return whether to update stored rows rather than replace them.

        In a table, that is done if the id identifies a row, a foreign key refers to the table, or it has columns that
        are not the task's.
        """
        table = self._table
        if not table.layout.can_update:
            return False
        if table.layout.is_view:  # it does not know the defaults of its table
            return not any(self._table.reset_columns(rows[0]) for _, rows in self._groups)
        return table.has_unique_id or bool(table.references) or bool(table.foreign_columns)

    def _find_key(self) -> Key:
        """Return the columns that, beside the id, tell which stored row a loaded one is. All rows must have them."""
        table, columns = self._table, self._relation.columns
        loaded = [set(self._dialect.columns_of(self._relation, rows[0])) for _, rows in self._groups]
        always_loaded = set.intersection(*loaded)
        identities = tuple(column for column in always_loaded if table.layout.attributes[column.name].is_identity)
        if table.has_unique_id:
            return identities
        # Prefer a unique key that other tables refer to, since those references have to survive.
        for names in [*(reference.referenced for reference in table.references), *table.layout.keys]:
            is_unique = any({to_lower(name) for name in key} == set(map(to_lower, names)) for key in table.layout.keys)
            key = {columns.get(name) or columns[to_lower(name)] for name in names if is_unique}
            key.discard(self._relation.id_column)
            if key and key <= always_loaded:
                return tuple(key.union(identities))
        return identities

    def _delete_replaced(self, ids: Sequence[str]) -> None:
        """Delete the rows that will be inserted again. Raise Refused if a foreign key would pass the deletion on."""
        if not ids:
            return
        cascading = [reference for reference in self._table.references if reference.follows_deletion]
        hidden = [reference for reference in cascading if reference.hidden_oid]
        if referrer := self._referrer(ids, [reference for reference in cascading if reference not in hidden]):
            raise self._replacement_refusal(f"delete or change rows of {referrer}")
        for column in self._table.foreign_columns:
            default = self._table.constant_defaults.get(column.name)
            if default and self._dialect.has_values(self._relation, self._table.layout, ids, column, default):
                raise self._replacement_refusal(f"reset the column '{column.name}', which the task does not fill")
        # For a referring table that the user cannot read, compare its count of changed rows before and after the
        # deletion. A refusal rolls the deletion back.
        counts = {reference: self._dialect.catalog.count_changes(reference) for reference in hidden}
        self._dialect.delete(self._relation, ids)
        for reference, count in counts.items():
            if count is None or count != self._dialect.catalog.count_changes(reference):
                raise self._replacement_refusal(f"delete or change rows of {reference.table}")

    def _replacement_refusal(self, harm: str) -> Refused:
        """Return the error for a replacement that would do harm, with advice on avoiding it."""
        if not self._table.layout.can_update:
            advice = "Grant the privilege UPDATE"
        elif self._ids_not_updatable:
            advice = "Create a policy for UPDATE that covers them"
        else:
            advice = "Load a unique key of the table"
        return Refused(
            f"replacing the rows in {self._relation.quoted} would {harm}. "
            f"{advice}, so that they can be updated in place."
        )

    def _referrer(self, ids: Sequence[str], references: Sequence[Reference]) -> str | None:
        """Return a table that refers to the rows of these documents, or that may do so unseen."""
        for reference in references:
            if reference.hidden_oid or self._dialect.is_referred_to(self._relation, ids, reference):
                return reference.table
        return None

    def _groups_of(self, ids: Collection[str]) -> Iterator[Group]:
        """Yield the groups of loaded rows, reduced to the rows of these documents."""
        wanted = set(ids)
        if not wanted:
            return
        for group_ids, rows in self._groups:
            is_wanted = [id in wanted for id in group_ids]
            if any(is_wanted):
                yield list(compress(group_ids, is_wanted)), list(compress(rows, is_wanted))

    def _key_values(self, row: Fields) -> list[Any]:
        fields = self._dialect.columns_of(self._relation, row)
        return [row[fields[column]] for column in self._key]

    # ---- exchanges of unique values

    def _script_sets_all_columns(self) -> bool:
        """Return whether the script alone decides what is in a row."""
        others = set(self._relation.columns.values()) - {self._relation.id_column, *self._table.script_columns}
        return all(others.issubset(self._dialect.columns_of(self._relation, rows[0])) for _, rows in self._groups)

    def _columns_to_vacate(self, loaded: Sequence[Column]) -> set[Column]:
        """Return one column of each unique key: the last one that takes a placeholder, and that nothing refers to."""
        layout = self._table.layout
        referenced = {to_lower(name) for reference in self._table.references for name in reference.referenced}
        usable = {
            column.name: column
            for column in loaded
            if to_lower(column.name) not in referenced
            and (layout.attributes[column.name].is_nullable or _is_string(column) or _is_number(column))
        }
        candidates = ([usable[name] for name in key if name in usable] for key in layout.keys)
        return {columns[-1] for columns in candidates if columns}

    def _placeholders(self, column: Column, count: int) -> Sequence[Any]:
        """Return placeholders for `count` rows: nulls, numbers above the greatest stored one, or "~0", "~1", ..."""
        if self._table.layout.attributes[column.name].is_nullable:
            return [None] * count
        if _is_number(column):
            first = int(self._dialect.greatest(self._relation, column)) + 1
            return range(first, first + count)
        first = self._placeholder_count
        self._placeholder_count += count
        return [f"~{number}" for number in range(first, first + count)]


def _without(excluded: Collection[str], ids: list[str], rows: list[Fields]) -> Group:
    """Return a group without the rows of the `excluded` documents."""
    if not excluded:
        return ids, rows
    is_kept = [id not in excluded for id in ids]
    return list(compress(ids, is_kept)), list(compress(rows, is_kept))


def _is_string(column: Column) -> bool:
    return ("char" in column.type or "text" in column.type) and not column.type.endswith("[]")


def _is_number(column: Column) -> bool:
    name = column.type.partition("(")[0].partition(" ")[0]
    return name in ("tinyint", "smallint", "mediumint", "int", "integer", "bigint", "numeric", "decimal")
