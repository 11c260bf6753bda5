"""ETL to SQL tables: one transaction brings the rows of a batch's documents up to date.

`sql_tables.py` decides which rows are updated, inserted and deleted, and `dialects.py` speaks to the three kinds of
database. Parents are written before their children: by their foreign keys, and otherwise in the order of `SqlTables`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import compress
from typing import Any, ClassVar, Final, NamedTuple

from pynori import limits
from pynori.documents.attachments import find_attachment
from pynori.documents.contents import read_content
from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidArgument, PynoriError, SqlFailed, with_our_errors
from pynori.etl.binding import Sighting
from pynori.etl.definitions import Definition, Transform
from pynori.etl.ownership import ANY_COLUMN, Owned, other_data, unclaimed
from pynori.etl.script import REFERENCE, TRANSFORMATION, Entry, Failed
from pynori.etl.targets.base import (
    HELD_DELETION,
    METADATA,
    Blocked,
    Doubtful,
    HalvingTarget,
    Refused,
    Setting,
    failure_of,
    own_metadata,
)
from pynori.etl.targets.dialects import DIALECTS, Dialect, Relation
from pynori.etl.targets.sql_cascades import Cascades, UnsentChanges
from pynori.etl.targets.sql_catalogs import PostgreSqlCatalog
from pynori.etl.targets.sql_faults import Duplicate
from pynori.etl.targets.sql_ids import respelt_ids
from pynori.etl.targets.sql_tables import HELD_ROW, Fields, Group, TableChange, TargetTable
from pynori.letters import to_lower
from pynori.parts.fields import NUMBER, OBJECTS, SWITCH, TEXT, typed
from pynori.runtime.scheduling import jobs
from pynori.sql.addresses import TARGET_DIGEST, Kind, SqlAddress, parse_address
from pynori.sql.connections import quote_name, require_driver, sql_errors

# The rows for one table, grouped by the names of their fields. A group is two lists: document ids, and their rows.
Rows = dict[tuple[str, ...], Group]
EXCHANGE_ROUNDS_MAX: Final = 8  # each round leaves out the documents that the one before has refused


class Contested(Duplicate):
    """A document that has rows needs a unique value that another document has, and may be about to give up."""


class Table(NamedTuple):
    """One of `SqlTables`."""

    name: str
    id_column: str
    is_insert_only: bool


class SqlTarget(HalvingTarget):
    """Writes the objects that a script loads as rows of SQL tables.

    `load` halves a refused batch until the faulty documents stand alone. Each attempt is a call of `write`, whose
    transaction runs `_apply`. Three remedies apply to a document that is refused alone. `_rebuild` deletes its rows and
    inserts them again. `_write_without_dropping` writes its new rows while old ones cannot be deleted yet. `_exchange`
    writes it together with other documents, with which it may be swapping unique values.
    """

    is_raw = False
    replaces_data = True
    has_cascades = True
    dialects: ClassVar[Mapping[Kind, Callable[[SqlAddress, str], Dialect]]] = DIALECTS

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        listed = [
            Table(declared["TableName"], declared["DocumentIdColumn"], declared["InsertOnlyMode"])
            for declared in setting.task["SqlTables"]
        ]
        loaded = {to_lower(name) for name in setting.transform.loaded()}
        self._tables = [table for table in listed if to_lower(table.name) in loaded]
        self._task_tables = listed
        inspected = {to_lower(table.name) for table in self._tables if not table.is_insert_only}
        self._parts_by_load = {
            name: to_lower(name) for name in setting.transform.loaded() if to_lower(name) in inspected
        }
        self._unsent = UnsentChanges(self.read_unsent, [])  # of the present batch
        self._taken_over: dict[str, set[str]] = {}  # by lower-case table, deleted ids whose rows are another script's
        self._has_attachments = setting.transform.mentions("loadAttachment")
        self._dialect: Dialect | None = None
        self._relations: dict[Table, TargetTable] = {}  # as they were found during this batch
        self._changes: dict[Table, TableChange] = {}  # of the last transaction
        self._has_met_rows = False  # the documents of the last transaction had stored rows

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        switches = {"QuoteTables": True, "ParameterizeDeletes": True, "ForceQueryRecompile": False}
        task = typed(
            task, SqlTables=OBJECTS, CommandTimeout=NUMBER, FactoryName=TEXT, **dict.fromkeys(switches, SWITCH)
        )
        tables: list[dict[str, Any]] = []
        for supplied in task.get("SqlTables") or ():
            table = typed(supplied, TableName=TEXT, DocumentIdColumn=TEXT, InsertOnlyMode=SWITCH)
            if not table.get("TableName") or not table.get("DocumentIdColumn"):
                raise InvalidArgument("each of 'SqlTables' must have a 'TableName' and a 'DocumentIdColumn'")
            quote_name("postgresql", *table["TableName"].split("."), table["DocumentIdColumn"])
            tables.append(table | {"InsertOnlyMode": bool(table.get("InsertOnlyMode"))})
        if not tables or len({to_lower(checked_table["TableName"]) for checked_table in tables}) < len(tables):
            raise InvalidArgument("'SqlTables' must list each table that the scripts load to, once")
        supplied = {name: default if task.get(name) is None else task[name] for name, default in switches.items()}
        return task | supplied | {"SqlTables": tables}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        require_driver(_address_of(string, task).kind)
        deleting_tables = {to_lower(table["TableName"]) for table in task["SqlTables"] if not table["InsertOnlyMode"]}
        for transform in (Transform.of(script) for script in task["Transforms"] if not script["Disabled"]):
            behaviors = transform.delete_behaviors()
            if behaviors and not deleting_tables.isdisjoint(map(to_lower, transform.loaded())):
                raise InvalidArgument(f"SQL ETL does not call {behaviors[0]}. To keep rows, use insert-only tables.")

    @classmethod
    def parse_address(cls, string: Definition, task: Definition) -> SqlAddress:
        """Return the address in a connection string. Raises: InvalidArgument."""
        return _address_of(string, task)

    @classmethod
    def paths(cls, task: Definition, string: Definition) -> list[str]:
        address = _address_of(string, task)
        return [address.database] if address.kind == "sqlite" else []

    @classmethod
    def address(cls, string: Definition) -> str:
        with suppress(InvalidArgument):
            return str(_address_of(string))
        return f"the connection string '{string.get('Name')}'"

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        with suppress(InvalidArgument):
            address = _address_of(string)
            return {"DestinationServer": address.host, "DestinationDatabase": address.database}
        return {"DestinationServer": None, "DestinationDatabase": None}

    @classmethod
    def is_same_target(cls, first: Definition, second: Definition) -> bool:
        is_emptied = first.get("ConnectionString", "") is None  # by a backup
        if is_emptied and TARGET_DIGEST not in first:  # Only its task names the provider, so it could not be parsed.
            return first.get("Name") == second.get("Name")
        with suppress(InvalidArgument):
            first_digest = first[TARGET_DIGEST] if is_emptied else _address_of(first).target_digest
            return first_digest == _address_of(second).target_digest
        return first.get("ConnectionString") == second.get("ConnectionString")

    @classmethod
    def port(cls, string: Definition) -> str:
        """Return the port of the server, or "" for the usual one."""
        with suppress(InvalidArgument):
            address = _address_of(string)
            return "" if (address.kind, address.port) in (("postgresql", "5432"), ("mysql", "3306")) else address.port
        return ""

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        with suppress(InvalidArgument):
            return _address_of(string).verifies_server
        return False

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return "sql"

    def open(self) -> None:
        if self._dialect is None:
            address = self._allowed(_address_of(self.setting.string, self.setting.task))
            self._dialect = self.dialects[address.kind](address, self.setting.identity.rpartition("/")[0])

    def close(self) -> None:
        dialect, self._dialect = self._dialect, None
        self._relations = {}
        if dialect is not None:
            dialect.close()

    def claims(self, entries: Sequence[Entry]) -> Owned:
        owned = self.setting.read_owned()
        if owned is None:
            return {}
        fields: dict[str, set[str]] = {}
        for name, names in {(load.name, tuple(load.fields)) for _, loads in entries for load in loads}:
            fields.setdefault(to_lower(name), set()).update(map(to_lower, names))
        claims = {}
        for table in (table for table in self._tables if not table.is_insert_only):
            name = to_lower(table.name)
            recorded = owned.get(name, ())
            new_fields = set() if recorded is None else fields.get(name, set()).difference(recorded, [METADATA])
            is_new = bool(unclaimed(owned, [name]))
            if new_fields or is_new:
                columns = self._columns_to_claim(table, new_fields, is_new)
                if not is_new and ANY_COLUMN not in (recorded or ()):
                    self._refuse_filled_columns(table, columns)
                if columns or is_new:
                    claims[name] = columns
        return claims

    def _columns_to_claim(self, table: Table, fields: set[str], must_be_empty: bool) -> list[str]:
        """Return those fields for which a table has columns. Raises: Conflict, SqlFailed."""
        self.open()
        assert self._dialect is not None
        self._relations = {}  # a table may have been altered
        with sql_errors(self._dialect.address, "cannot read from"):
            relation = self._relation(table)
            example_ids = self._dialect.first_ids(relation) if must_be_empty else ()
        if example_ids:
            raise other_data(str(self._dialect.address), f"rows in the table '{table.name}'", example_ids[0])
        return sorted(fields & relation.columns.keys())

    def _refuse_filled_columns(self, table: Table, names: Sequence[str]) -> None:
        """Raise Conflict if another program has given one of these columns another value than its constant default."""
        assert self._dialect is not None
        with sql_errors(self._dialect.address, "cannot read from"):
            described = self._target_table(table)
            for column in described.foreign_columns:
                default = described.constant_defaults.get(column.name) if to_lower(column.name) in names else None
                if default is None:
                    continue
                for id in self._dialect.first_ids_with_value(described.relation, described.layout, column, default):
                    description = f"values in the column '{column.name}' of '{table.name}', in rows"
                    raise other_data(str(self._dialect.address), description, id)

    def inspect(self) -> dict[str, Sighting]:
        """Look at each table except the insert-only ones, whose rows another program may consume."""
        self.open()
        assert self._dialect is not None
        self._relations = {}  # a table may have been altered
        with sql_errors(self._dialect.address, "cannot read from"):
            return {to_lower(table.name): self._sighting(table) for table in self._tables if not table.is_insert_only}

    def filled_parts(self, entry: Entry) -> Iterable[str]:
        _, loads = entry
        return {self._parts_by_load[load.name] for load in loads if load.name in self._parts_by_load}

    def _sighting(self, table: Table) -> Sighting:
        dialect = self._dialect
        assert dialect is not None
        relation = self._find_relation(table)
        is_empty = None
        if self.setting.read_owned() is not None:
            is_empty = not dialect.first_ids(relation) and not self._follows_deletions(table)
        title = f"the table '{table.name}' in {dialect.address}"
        return Sighting(title, dialect.catalog.identity(relation.quoted), is_empty)

    def _follows_deletions(self, table: Table) -> bool:
        """Return whether the task's own deletions can cascade to a table, and so may have emptied it."""
        name = self._target_table(table).layout.name
        keys = (key for parent in self._tables_of_task().values() for key in parent.references)
        return any(key.table == name and key.follows_deletion for key in keys)

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        """Write the entries, and return those that failed.

        Documents that fail on their own for a unique value get a second attempt together.
        """
        self.open()
        if self.source_tables:
            self._refuse_circle()
        self._unsent = UnsentChanges(self.read_unsent, entries)
        self._taken_over = self._find_taken_over(entries)
        failed: list[Failed] = []
        contested: list[tuple[Entry, Refused]] = []
        has_duplicates = False
        for entry, refusal in self.refusals(entries):
            has_duplicates |= isinstance(refusal, Duplicate)
            if isinstance(refusal, Contested):
                contested.append((entry, refusal))
                continue
            if isinstance(refusal, Blocked) and any(change.drops_rows for change in self._changes.values()):
                self._write_without_dropping(entry, is_held=str(refusal) == HELD_ROW)
            failed.append(failure_of(entry, refusal))
            if len(failed) == failures_max:
                break
        if has_duplicates:
            held_ids = {failure.change.id for failure in failed if failure.reason == HELD_DELETION}
            self._release_unique_values([change.id for change, loads in entries if change.id in held_ids and not loads])
        # Try to free the contested values with placeholders first, and only then by deleting rows.
        for may_delete in (False, True):
            written = self._exchange([entry for entry, _ in contested], may_delete)
            contested = [(entry, refusal) for entry, refusal in contested if entry[0].id not in written]
        return failed + [failure_of(entry, refusal) for entry, refusal in contested]

    def parts(self, entries: Sequence[Entry]) -> Iterable[Sequence[Entry]]:
        self._relations = {}  # a table may have been altered
        runs = _without_moves(entries)
        return [part for run in runs for part in self._by_attachments(run)] if self._has_attachments else runs

    def write(self, entries: Sequence[Entry], keeps: bool = True) -> None:
        """Write the entries in one transaction, which is rolled back unless `keeps` is true."""
        ids = [change.id for change, _ in entries]
        try:
            self._commit(ids, self._rows(entries), keeps)
        except Duplicate as refusal:
            raise Contested(str(refusal)) if self._has_met_rows else refusal from None
        except Doubtful as refusal:
            if len(entries) == 1:
                self._blame_tables(refusal)
            raise
        self._unsent.note_commit(ids)

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        rows = self._rows([entry])
        summary = []
        error = None
        kind = _address_of(self.setting.string, self.setting.task).kind
        for table in self._tables:
            table_rows = [
                {table.id_column: id} | row
                for ids, group_rows in rows[table].values()
                for id, row in zip(ids, group_rows, strict=True)
            ]
            commands = _statements(kind == "postgresql", self.setting.task, table, entry[0].id, table_rows)
            shown = {"Rows": [_shown(row) for row in table_rows]} if options.get("IncludeRows") else {}
            if commands:
                texts = [{"CommandText": command, "Params": None} for command in commands]
                summary.append({"TableName": table.name, "Commands": texts, **shown})
        if options.get("PerformRolledBackTransaction"):
            try:
                self.open()
                self._require_rollback()
                self.write([entry], keeps=False)
            except (Refused, PynoriError) as failure:
                error = {"Step": "Load", "Error": str(failure)}
            finally:
                self.close()
        return {"Summary": summary, "ProcessError": error, "ItemLoadErrors": [], "SlowSqlWarnings": []}

    @with_our_errors
    def _find_taken_over(self, entries: Sequence[Entry]) -> dict[str, set[str]]:
        """Return, by lower-case table name, the deleted ids whose rows now belong to another script."""
        taken_over: dict[str, set[str]] = {}
        if self.neighbours:
            with closing(self.setting.database.snapshot()) as snapshot:
                for change, _ in entries:
                    if not isinstance(change, Departure):
                        continue
                    for name in self.names_taken_over(snapshot, change):
                        taken_over.setdefault(name, set()).add(change.id)
        if taken_over:
            own_ids = {change.id for change, _ in entries if not isinstance(change, Departure)}
            return {name: ids - own_ids for name, ids in taken_over.items()}
        return taken_over

    def _own_ids(self, table: Table, ids: list[str]) -> list[str]:
        """Return those ids whose rows in a table this script has to bring up to date."""
        respelt = respelt_ids(self._relation(table).id_column, ids)  # They would match the rows of other ids.
        foreign = self._taken_over.get(to_lower(table.name), set()).union(respelt)
        return [id for id in ids if id not in foreign] if foreign else ids

    def _refuse_respelt_ids(self, table: Table, rows: Rows) -> None:
        """Raise Refused if a table would store the id of a row as that of another document."""
        column = self._relation(table).id_column
        for ids, _ in rows.values():
            for id in respelt_ids(column, ids):
                raise Refused(
                    f"the column '{column.name}' of '{table.name}' has the type {column.type}, which cannot tell the "
                    f"id '{id[:60]}' from its other spellings. Use a string column."
                )

    def _refuse_circle(self) -> None:
        """Raise InvalidArgument if the script writes to a table from which a CDC sink makes its documents."""
        dialect = self._dialect
        assert dialect is not None and isinstance(dialect.catalog, PostgreSqlCatalog)
        with dialect.transaction(keeps=False):
            written = {dialect.catalog.schema_and_name(self._relation(table).quoted) for table in self._tables}
        circular = written.intersection(self.source_tables)
        if circular:
            schema, name = min(circular)
            raise InvalidArgument(
                f"a CDC sink fills the script's collection from the table '{schema}.{name}', so each would overwrite "
                "the other's changes. Write to another table."
            )

    def _require_rollback(self) -> None:
        """Raise Refused if a test would change a table for good."""
        assert self._dialect is not None
        with self._dialect.transaction(keeps=False):
            for table in self._tables:
                layout = self._target_table(table).layout
                if not layout.can_roll_back and not layout.is_view:
                    raise Refused(f"the table {layout.name} has no transactions, so a test cannot be rolled back")

    def _allowed(self, address: SqlAddress) -> SqlAddress:
        """Return the address with the task's timeout and the real paths of its files, if those are allowed."""
        if seconds := self.setting.task.get("CommandTimeout"):
            address = replace(address, options=address.options | {"command_timeout": str(max(0, seconds))})
        return address.with_files(self.setting.folders.allowed)

    def _rows(self, entries: Sequence[Entry]) -> dict[Table, Rows]:
        """Group the loaded objects by table, and within it by the names of their fields. Raises: Refused."""
        rows: dict[Table, Rows] = {table: {} for table in self._tables}
        by_name = {table.name: table_rows for table, table_rows in rows.items()}
        for change, loads in entries:
            for load in loads:
                if (table_rows := by_name.get(load.name)) is None:
                    table_rows = by_name[load.name] = rows[self._table(load.name)]
                names = tuple(load.fields)
                if (group := table_rows.get(names)) is None:
                    group = table_rows[names] = [], []
                group_ids, group_rows = group
                group_ids.append(change.id)
                group_rows.append(load.fields)
        return {table: _without_id(table, table_rows) for table, table_rows in rows.items()}

    def _table(self, name: str) -> Table:
        for table in self._tables:
            if to_lower(table.name) == to_lower(name):
                return table
        raise Refused(f"the table '{name[:60]}' is not in 'SqlTables', or is not named by a literal", TRANSFORMATION)

    def _commit(self, ids: list[str], rows: dict[Table, Rows], keeps: bool) -> None:
        """Write the rows in place. If that is refused for a single document that has rows, rebuild its rows instead."""
        assert self._dialect is not None
        try:
            self._commit_in_place(ids, rows, keeps)
        except Refused as refusal:
            if len(ids) > 1 or not self._has_met_rows:
                raise
            with self._dialect.transaction(keeps):
                tables = [self._target_table(table) for table in self._tables]
                if not any(table.is_parent_of(tables) for table in tables):
                    raise refusal
                self._rebuild(ids, rows)

    def _rebuild(self, ids: list[str], rows: dict[Table, Rows]) -> None:
        """Write a document whose rows may be in each other's way, after deleting those that can be inserted again."""
        for table in reversed(self._parents_first()):
            if not table.is_insert_only:
                TableChange(self._target_table(table), self._own_ids(table, ids), [*rows[table].values()]).clear()
        try:
            self._apply(ids, rows, skips_repeats=True, deletes_first=True)
        finally:
            self._has_met_rows = True

    def _commit_in_place(self, ids: list[str], rows: dict[Table, Rows], keeps: bool) -> None:
        """Write the rows in one transaction. After a duplicate, try again without repeats in insert-only tables."""
        assert self._dialect is not None
        try:
            with self._dialect.transaction(keeps):
                self._apply(ids, rows, skips_repeats=False)
        except Duplicate:
            if not any(table.is_insert_only for table in self._tables):
                raise
            with self._dialect.transaction(keeps):
                self._apply(ids, rows, skips_repeats=True)

    def _apply(
        self,
        ids: list[str],
        rows: dict[Table, Rows],
        skips_repeats: bool,
        deletes_first: bool = False,
        keeps_dropped_rows: bool = False,
    ) -> None:
        """Bring the rows of the documents up to date, within a transaction.

        skips_repeats: in an insert-only table, a document that has rows gets only those that fit its unique keys.
        deletes_first: rows with a key that has gone make room at once, even if the document's other rows refer to them.
        keeps_dropped_rows: such rows stay. The documents will be written again, so insert-only tables get nothing.
        """
        self._has_met_rows = False
        tables = self._parents_first()
        for table in tables:
            self._refuse_respelt_ids(table, rows[table])
        must_wait = Cascades(partial(self._unsent.after, ids), self._tables_of_task).must_wait
        self._changes = changes = {
            table: TableChange(
                self._target_table(table),
                self._own_ids(table, ids),
                self._groups(rows[table]),
                must_wait,
                keeps_dropped_rows,
            )
            for table in tables
            if not table.is_insert_only
        }
        written_later = [] if deletes_first else [self._target_table(table) for table in changes]
        try:
            for change in reversed(changes.values()):
                change.prepare(written_later)
        finally:
            self._has_met_rows = any(change.has_stored_rows for change in changes.values())
        for table in tables:
            if table in changes:
                changes[table].write()
            elif not keeps_dropped_rows:
                self._append(table, ids, rows[table], skips_repeats)
        for change in reversed(changes.values()):
            change.finish()
        jobs.check()  # another run may have begun

    def _groups(self, rows: Rows) -> list[Group]:
        """Return the groups of a table's rows, with the contents of their attachments filled in."""
        if self._has_attachments:
            return [(ids, self._with_attachments(ids, group_rows)) for ids, group_rows in rows.values()]
        return list(rows.values())

    def _append(self, table: Table, ids: list[str], rows: Rows, skips_repeats: bool) -> None:
        """Insert rows into an insert-only table. skips_repeats: as in `_apply`."""
        dialect, relation = self._dialect, self._relation(table)
        assert dialect is not None
        ids_with_rows = dialect.present(relation, ids) if skips_repeats else set()
        for group_ids, group_rows in self._groups(rows):
            if not ids_with_rows:
                dialect.insert(relation, group_ids, group_rows)
                continue
            # First the documents without stored rows, and then the others, whose duplicates are skipped.
            for skips_duplicates in (False, True):
                chosen = [(id in ids_with_rows) == skips_duplicates for id in group_ids]
                dialect.insert(
                    relation, [*compress(group_ids, chosen)], [*compress(group_rows, chosen)], skips_duplicates
                )

    def _write_without_dropping(self, entry: Entry, is_held: bool) -> None:
        """Write a blocked document's new rows and keep the rows that it drops.

        The children of a row that cannot go yet may be waiting for a new row of the same document.

        is_held: the dropped row waits only for the task, so it may give up unique values that the new rows need.
        """
        assert self._dialect is not None
        ids = [entry[0].id]
        rows = self._rows([entry])
        with suppress(Refused):
            try:
                with self._dialect.transaction(keeps=True):
                    self._apply(ids, rows, skips_repeats=True, keeps_dropped_rows=True)
            except Duplicate:
                if not is_held:
                    return
                with self._dialect.transaction(keeps=True):
                    for table in (table for table in self._tables if not table.is_insert_only):
                        TableChange(self._target_table(table), ids, [*rows[table].values()]).release_dropped_rows()
                    self._apply(ids, rows, skips_repeats=True, keeps_dropped_rows=True)

    def _release_unique_values(self, held_ids: list[str]) -> None:
        """Make the rows of documents whose deletions are held give up their unique values.

        A held deletion may wait for children, whose new parent waits for a unique value of the deleted one.
        """
        assert self._dialect is not None
        for table in self._tables:
            if held_ids and not table.is_insert_only:
                with suppress(Refused), self._dialect.transaction(keeps=True):
                    TableChange(self._target_table(table), self._own_ids(table, held_ids), []).release_unique_values()

    def _exchange(self, entries: list[Entry], may_delete: bool) -> set[str]:
        """Write documents after all of them have given up their unique values, and return the ids that were written.

        If some are refused, the transaction is rolled back and repeated without them. `may_delete` is passed to
        `TableChange.vacate`, which frees the values.
        """
        assert self._dialect is not None
        for _ in range(EXCHANGE_ROUNDS_MAX):
            if not entries:
                break
            accepted = entries
            try:
                with self._dialect.transaction(keeps=True):
                    ids = [change.id for change, _ in entries]
                    rows = self._rows(entries)
                    for table in reversed(self._parents_first()):
                        if not table.is_insert_only:
                            TableChange(self._target_table(table), ids, [*rows[table].values()]).vacate(may_delete)
                    accepted = [entry for entry in entries if self._try_within_transaction(entry)]
                    if len(accepted) < len(entries):
                        raise Refused("the refused documents have to get their values back")
                return set(ids)
            except Refused:
                if len(accepted) == len(entries):
                    break
                entries = accepted
        return set()

    def _try_within_transaction(self, entry: Entry) -> bool:
        """Write one entry under a savepoint, and return whether the database has accepted it."""
        assert self._dialect is not None
        try:
            with self._dialect.savepoint():
                self._apply([entry[0].id], self._rows([entry]), skips_repeats=True, deletes_first=True)
        except Refused:
            return False
        return True

    def _blame_tables(self, refusal: Refused) -> None:
        """Raise SqlFailed, which is an outage, if the statements fail in a doubtful way even without any rows."""
        assert self._dialect is not None
        try:
            with self._dialect.transaction(keeps=False):
                for table in self._tables:
                    deletes = not table.is_insert_only
                    updates = deletes and self._target_table(table).layout.can_update
                    self._dialect.probe(self._relation(table), deletes, updates)
        except Refused as error:
            if isinstance(error, Doubtful):
                raise SqlFailed(f"cannot write to {self._dialect.address}: {refusal}") from None

    def _parents_first(self) -> list[Table]:
        """Return the tables in the order of the task, except that one follows those to which it refers."""
        if len(self._tables) == 1:
            return self._tables
        names = {table: self._target_table(table).layout.name for table in self._tables}
        children = {table: {key.table for key in self._target_table(table).references} for table in self._tables}
        ordered: list[Table] = []
        while remaining := [table for table in self._tables if table not in ordered]:
            without_parent = (
                table
                for table in remaining
                if all(names[table] not in children[other] for other in {*remaining} - {table})
            )
            # If the tables refer to each other in a circle, none is free.
            ordered.append(next(without_parent, remaining[0]))
        return ordered

    def _tables_of_task(self) -> dict[str, TargetTable]:
        """Return the tables of all scripts of the task that exist in the database, by lower-case name."""
        tables = {}
        for table in self._task_tables:
            with suppress(SqlFailed):  # a missing table is the outage of its own script
                tables[to_lower(table.name)] = self._target_table(table)
        return tables

    def _relation(self, table: Table) -> Relation:
        return self._target_table(table).relation

    def _find_relation(self, table: Table) -> Relation:
        """Look a table up in the catalog. Raises: SqlFailed."""
        assert self._dialect is not None
        relation = self._dialect.relation(table.name, table.id_column, self.setting.task["QuoteTables"])
        if relation is None:
            raise SqlFailed(f"there is no table '{table.name}' in {self._dialect.address}. Create it.")
        return relation

    def _target_table(self, table: Table) -> TargetTable:
        """Return the description of a table, which is read from the catalog once for each batch. Raises: SqlFailed."""
        assert self._dialect is not None
        if table not in self._relations:
            relation = self._find_relation(table)
            may_load = partial(self.setting.transform.may_load, table.name)
            owned = self.setting.read_owned()
            filled = None if owned is None else owned.get(to_lower(table.name), ())
            self._relations[table] = TargetTable(self._dialect, relation, may_load, filled)
        return self._relations[table]

    @with_our_errors
    def _with_attachments(self, ids: list[str], rows: list[Fields]) -> list[Fields]:
        """Return the rows with each reference to an attachment replaced by its content, or None if it is missing."""

        def value_of(id: str, value: Any) -> Any:
            name = _attachment_name(value)
            if name is None:
                return value
            attachment = find_attachment(snapshot, id, name)
            if attachment is None:
                return None
            if attachment.content.size_bytes > limits.ETL_VALUE_SIZE_BYTES_MAX:
                raise Refused(
                    f"the attachment '{name}' exceeds ETL_VALUE_SIZE_BYTES_MAX ({limits.ETL_VALUE_SIZE_BYTES_MAX})"
                )
            return read_content(snapshot, attachment.content)

        with closing(self.setting.database.snapshot()) as snapshot:
            return [
                {name: value_of(id, field) for name, field in row.items()} for id, row in zip(ids, rows, strict=True)
            ]

    def _by_attachments(self, entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
        """Split the entries into runs whose attachments fit into memory together."""
        start = size_bytes = 0
        with closing(self.setting.database.snapshot()) as snapshot:
            for end, (change, loads) in enumerate(entries, 1):
                for name in filter(None, (_attachment_name(value) for load in loads for value in load.fields.values())):
                    attachment = find_attachment(snapshot, change.id, name)
                    size_bytes += attachment.content.size_bytes if attachment else 0
                if size_bytes > limits.ETL_BATCH_SIZE_BYTES or end == len(entries):
                    yield entries[start:end]
                    start, size_bytes = end, 0


def _address_of(string: Definition, task: Definition | None = None) -> SqlAddress:
    """Parse a connection string. Older clients give its provider in the task. Raises: InvalidArgument."""
    string = typed(string, FactoryName=TEXT)
    if not isinstance(string.get("ConnectionString"), str):
        raise InvalidArgument("a SQL connection string must have a 'ConnectionString'")
    return parse_address(string["ConnectionString"], string.get("FactoryName") or (task or {}).get("FactoryName"))


def _without_moves(entries: Sequence[Entry]) -> list[Sequence[Entry]]:
    """Return runs of the entries in which each id appears once.

    An id that has moved between two collections of the script comes as a deletion and a document. Its rows stay, unless
    it has changed its case too: then the deletion is written first.
    """
    if Departure not in {type(change) for change, _ in entries}:
        return [entries]
    spellings = {to_lower(change.id): change.id for change, _ in entries if not isinstance(change, Departure)}
    respelled: list[Entry] = []
    others: list[Entry] = []
    for entry in entries:
        id = entry[0].id
        if not isinstance(entry[0], Departure) or to_lower(id) not in spellings:
            others.append(entry)
        elif spellings[to_lower(id)] != id:
            respelled.append(entry)
    return [run for run in (respelled, others) if run]


def _without_id(table: Table, rows: Rows) -> Rows:
    """Remove from the rows any field that is named like the id column, which gets the document's id instead."""
    result: Rows = {}
    for names, (ids, group_rows) in rows.items():
        kept_names = [name for name in names if to_lower(name) != to_lower(table.id_column)]
        if len(kept_names) < len(names) or METADATA in names:
            group_rows = [
                {name: own_metadata(row[name]) if name == METADATA else row[name] for name in kept_names}
                for row in group_rows
            ]
        result[names] = ids, group_rows
    return result


def _attachment_name(value: Any) -> str | None:
    """Return the name of the attachment to which a loaded value refers, or None if it is an ordinary value."""
    match value.get(REFERENCE) if isinstance(value, dict) else None:
        case ["attachment", str(name)]:
            return name
    return None


def _shown(row: dict[str, Any]) -> dict[str, Any]:
    return {
        name: f"(attachment {attachment})" if (attachment := _attachment_name(value)) else value
        for name, value in row.items()
    }


def _statements(is_postgresql: bool, task: Definition, table: Table, id: str, rows: list[dict[str, Any]]) -> list[str]:
    """Return the statements that a preview shows, in RavenDB's wording. They are never executed."""

    def quoted(*parts: str) -> str:
        return quote_name("postgresql", *parts) if is_postgresql else ".".join(parts)

    parameter_prefix = ":" if is_postgresql else "@"
    name = quoted(*table.name.split(".")) if task["QuoteTables"] else table.name
    ids = f"{parameter_prefix}p0" if task["ParameterizeDeletes"] else "'" + id.replace("'", "''") + "'"
    statements = [] if table.is_insert_only else [f"DELETE FROM {name} WHERE {quoted(table.id_column)} IN ({ids})"]
    for row in rows:
        columns = [table.id_column, *sorted(filter(None, row.keys() - {table.id_column}))]
        values = ", ".join(parameter_prefix + re.sub(r"\W", "_", column) for column in columns)
        statements.append(f"INSERT INTO {name} ({', '.join(map(quoted, columns))}) \r\nVALUES({values})")
    return statements
