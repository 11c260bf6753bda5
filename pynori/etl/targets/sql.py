"""ETL to SQL tables: the rows of a batch's documents are deleted and inserted again, in one transaction.

`dialects.py` speaks to the three kinds of database. A table is deleted from before those that precede it in the task,
and inserted into after them, so parents come first in `SqlTables`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import compress
from typing import Any, ClassVar, NamedTuple

from pynori import limits
from pynori.documents.attachments import find_attachment
from pynori.documents.contents import read_content
from pynori.errors import InvalidArgument, PynoriError, SqlFailed, with_our_errors
from pynori.etl.definitions import Definition
from pynori.etl.script import REFERENCE, TRANSFORMATION, Entry
from pynori.etl.targets.base import METADATA, HalvingTarget, Refused, Setting, own_metadata
from pynori.etl.targets.dialects import DIALECTS, Dialect, Duplicate, Relation
from pynori.parts.fields import NUMBER, OBJECTS, SWITCH, TEXT, typed
from pynori.runtime.scheduling import jobs
from pynori.sql.addresses import Kind, SqlAddress, parse_address
from pynori.sql.connections import quote_name, require_driver

Fields = dict[str, Any]
Rows = dict[tuple[str, ...], tuple[list[str], list[Fields]]]  # by the names of their fields: their ids, and themselves


class Table(NamedTuple):
    """One of `SqlTables`."""

    name: str
    id_column: str
    is_insert_only: bool


class SqlTarget(HalvingTarget):
    is_raw = False
    dialects: ClassVar[Mapping[Kind, Callable[[SqlAddress, str], Dialect]]] = DIALECTS

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        listed = (Table(e["TableName"], e["DocumentIdColumn"], e["InsertOnlyMode"]) for e in setting.task["SqlTables"])
        loaded = {name.lower() for name in setting.transform.loaded()}
        self._tables = [each for each in listed if each.name.lower() in loaded]
        self._has_attachments = setting.transform.mentions("loadAttachment")
        self._dialect: Dialect | None = None
        self._relations: dict[Table, Relation] = {}  # as they were found since the last failure

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        switches = {"QuoteTables": True, "ParameterizeDeletes": True, "ForceQueryRecompile": False}
        task = typed(
            task, SqlTables=OBJECTS, CommandTimeout=NUMBER, FactoryName=TEXT, **dict.fromkeys(switches, SWITCH)
        )
        tables: list[dict[str, Any]] = []
        for given in task.get("SqlTables") or ():
            table = typed(given, TableName=TEXT, DocumentIdColumn=TEXT, InsertOnlyMode=SWITCH)
            if not table.get("TableName") or not table.get("DocumentIdColumn"):
                raise InvalidArgument("each of 'SqlTables' must have a 'TableName' and a 'DocumentIdColumn'")
            quote_name("postgresql", *table["TableName"].split("."), table["DocumentIdColumn"])
            tables.append(table | {"InsertOnlyMode": bool(table.get("InsertOnlyMode"))})
        if not tables or len({each["TableName"].lower() for each in tables}) < len(tables):
            raise InvalidArgument("'SqlTables' must list each table that the scripts load to, once")
        given = {name: default if task.get(name) is None else task[name] for name, default in switches.items()}
        return task | given | {"SqlTables": tables}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        require_driver(_address_of(string, task).kind)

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
    def is_encrypted(cls, string: Definition) -> bool:
        with suppress(InvalidArgument):
            return _address_of(string).options.get("sslmode") in ("require", "verify-ca", "verify-full")
        return False

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return "sql"

    def open(self) -> None:
        if self._dialect is None:
            address = self._allowed(_address_of(self.setting.string, self.setting.task))
            self._dialect = self.dialects[address.kind](address, self.setting.identity.rpartition("/")[0])

    def close(self) -> None:
        dialect, self._dialect, self._relations = self._dialect, None, {}
        if dialect is not None:
            dialect.close()

    def parts(self, entries: Sequence[Entry]) -> Iterable[Sequence[Entry]]:
        self._relations = {}  # a table may have been altered
        return self._by_attachments(entries) if self._has_attachments else [entries]

    def write(self, entries: Sequence[Entry], keeps: bool = True) -> None:
        """keeps: False rolls the transaction back."""
        rows = self._rows(entries)
        try:
            self._replace(entries, rows, keeps, skips_repeats=False)
        except Duplicate:
            if not any(table.is_insert_only for table in self._tables):
                raise
            self._replace(entries, rows, keeps, skips_repeats=True)

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        rows, summary, error = self._rows([entry]), [], None
        kind = _address_of(self.setting.string, self.setting.task).kind
        for table in self._tables:
            listed = [
                {table.id_column: id} | row
                for ids, same in rows[table].values()
                for id, row in zip(ids, same, strict=True)
            ]
            commands = _statements(kind == "postgresql", self.setting.task, table, entry[0].id, listed)
            shown = {"Rows": [_shown(row) for row in listed]} if options.get("IncludeRows") else {}
            if commands:
                texts = [{"CommandText": each, "Params": None} for each in commands]
                summary.append({"TableName": table.name, "Commands": texts, **shown})
        if options.get("PerformRolledBackTransaction"):
            try:
                self.open()
                self.write([entry], keeps=False)
            except (Refused, PynoriError) as failure:
                error = {"Step": "Load", "Error": str(failure)}
            finally:
                self.close()
        return {"Summary": summary, "ProcessError": error, "ItemLoadErrors": [], "SlowSqlWarnings": []}

    def _allowed(self, address: SqlAddress) -> SqlAddress:
        """The address with the real paths of its files."""
        if seconds := self.setting.task.get("CommandTimeout"):
            address = replace(address, options=address.options | {"command_timeout": str(max(0, seconds))})
        return address.with_files(self.setting.folders.allowed)

    def _rows(self, entries: Sequence[Entry]) -> dict[Table, Rows]:
        """Raises: Refused."""
        rows: dict[Table, Rows] = {table: {} for table in self._tables}
        by_name = {table.name: found for table, found in rows.items()}
        for change, loads in entries:
            for load in loads:
                if (found := by_name.get(load.name)) is None:
                    found = by_name[load.name] = rows[self._table(load.name)]
                if (group := found.get(names := tuple(load.fields))) is None:
                    group = found[names] = [], []
                group[0].append(change.id)
                group[1].append(load.fields)
        return {table: _without_id(table, found) for table, found in rows.items()}

    def _table(self, name: str) -> Table:
        for table in self._tables:
            if table.name.lower() == name.lower():
                return table
        raise Refused(f"the table '{name[:60]}' is not in 'SqlTables', or is not named by a literal", TRANSFORMATION)

    def _replace(self, entries: Sequence[Entry], rows: dict[Table, Rows], keeps: bool, skips_repeats: bool) -> None:
        """skips_repeats: in an insert-only table, a document that has rows gets only those that fit its unique keys."""
        dialect = self._dialect
        assert dialect is not None
        ids = [change.id for change, _ in entries]
        with dialect.transaction(keeps):
            for table in reversed(self._tables):
                if not table.is_insert_only:
                    dialect.delete(self._relation(table), ids)
            for table in self._tables:
                relation = self._relation(table)
                known = dialect.present(relation, ids) if skips_repeats and table.is_insert_only else set()
                for owners, same in rows[table].values():
                    same = self._with_attachments(owners, same) if self._has_attachments else same
                    for skips in (False, True) if known else ():
                        chosen = [(id in known) == skips for id in owners]
                        dialect.insert(relation, [*compress(owners, chosen)], [*compress(same, chosen)], skips)
                    if not known:
                        dialect.insert(relation, owners, same)
            jobs.check()  # another run may have begun

    def _relation(self, table: Table) -> Relation:
        assert self._dialect is not None
        if table not in self._relations:
            found = self._dialect.relation(table.name, table.id_column, self.setting.task["QuoteTables"])
            if found is None:
                raise SqlFailed(f"there is no table '{table.name}' in {self._dialect.address}. Create it.")
            self._relations[table] = found
        return self._relations[table]

    @with_our_errors
    def _with_attachments(self, ids: list[str], rows: list[Fields]) -> list[Fields]:
        def value_of(id: str, value: Any) -> Any:
            if (name := _attachment_name(value)) is None or (found := find_attachment(snapshot, id, name)) is None:
                return value if name is None else None
            if found.content.size_bytes > limits.ETL_VALUE_SIZE_BYTES_MAX:
                raise Refused(
                    f"the attachment '{name}' exceeds ETL_VALUE_SIZE_BYTES_MAX ({limits.ETL_VALUE_SIZE_BYTES_MAX})"
                )
            return read_content(snapshot, found.content)

        with closing(self.setting.database.snapshot()) as snapshot:
            return [{name: value_of(id, each) for name, each in row.items()} for id, row in zip(ids, rows, strict=True)]

    def _by_attachments(self, entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
        """Runs of entries whose attachments fit into memory together."""
        start = size_bytes = 0
        with closing(self.setting.database.snapshot()) as snapshot:
            for end, (change, loads) in enumerate(entries, 1):
                for name in filter(None, (_attachment_name(each) for load in loads for each in load.fields.values())):
                    found = find_attachment(snapshot, change.id, name)
                    size_bytes += found.content.size_bytes if found else 0
                if size_bytes > limits.ETL_BATCH_SIZE_BYTES or end == len(entries):
                    yield entries[start:end]
                    start, size_bytes = end, 0


def _address_of(string: Definition, task: Definition | None = None) -> SqlAddress:
    """Raises: InvalidArgument. Older clients give the provider in the task."""
    string = typed(string, FactoryName=TEXT)
    if not isinstance(string.get("ConnectionString"), str):
        raise InvalidArgument("a SQL connection string must have a 'ConnectionString'")
    return parse_address(string["ConnectionString"], string.get("FactoryName") or (task or {}).get("FactoryName"))


def _without_id(table: Table, rows: Rows) -> Rows:
    """The id of the document takes the place of a field with the name of its column."""
    kept: Rows = {}
    for names, (ids, same) in rows.items():
        own = [name for name in names if name.lower() != table.id_column.lower()]
        if len(own) < len(names) or METADATA in names:
            same = [{name: own_metadata(row[name]) if name == METADATA else row[name] for name in own} for row in same]
        kept[names] = ids, same
    return kept


def _attachment_name(value: Any) -> str | None:
    match value.get(REFERENCE) if isinstance(value, dict) else None:
        case ["attachment", str(name)]:
            return name
    return None


def _shown(row: dict[str, Any]) -> dict[str, Any]:
    return {name: f"(attachment {found})" if (found := _attachment_name(each)) else each for name, each in row.items()}


def _statements(is_postgresql: bool, task: Definition, table: Table, id: str, rows: list[dict[str, Any]]) -> list[str]:
    """In RavenDB's wording, for people. They are never executed."""

    def quoted(*parts: str) -> str:
        return quote_name("postgresql", *parts) if is_postgresql else ".".join(parts)

    mark, name = ":" if is_postgresql else "@", quoted(*table.name.split(".")) if task["QuoteTables"] else table.name
    ids = f"{mark}p0" if task["ParameterizeDeletes"] else "'" + id.replace("'", "''") + "'"
    texts = [] if table.is_insert_only else [f"DELETE FROM {name} WHERE {quoted(table.id_column)} IN ({ids})"]
    for row in rows:
        columns = [table.id_column, *sorted(filter(None, row.keys() - {table.id_column}))]
        values = ", ".join(mark + re.sub(r"\W", "_", each) for each in columns)
        texts.append(f"INSERT INTO {name} ({', '.join(map(quoted, columns))}) \r\nVALUES({values})")
    return texts
