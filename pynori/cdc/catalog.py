"""Reads the descriptions of tables from PostgreSQL's catalog, and builds the response of `/admin/cdc-sink/schema`.

A `SourceTable` is a table as a query sees it. Its *members* are the physical tables that hold its rows: the table
itself, its partitions, and the tables that inherit from it. The queries return JSON arrays, which are decoded directly
into the structs below, so the order of their fields matters.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal

import msgspec

from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session
from pynori.sql.postgresql_types import ColumnType, column_types

VERSION_MIN = 13  # The first version that can publish a partitioned table as a whole.


def _names(table: str, numbers: str) -> str:
    """Return SQL that converts an array of column numbers of a table to an array of their names."""
    return (
        f"ARRAY(SELECT attname FROM unnest({numbers}) WITH ORDINALITY k(number, place) "
        f"JOIN pg_attribute ON attrelid = {table} AND attnum = number ORDER BY place)"
    )


_INDEX_COLUMNS = _names("i.indrelid", "(i.indkey::int2[])[:i.indnkeyatts - 1]")
_UNIQUE_INDEX = "indisunique AND indimmediate AND indisvalid AND indpred IS NULL AND indexprs IS NULL"
_COLUMNS = "FROM pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped"
_TABLES = f"""
SELECT json_build_array(
  c.oid::int8, n.nspname, c.relname, c.relkind = 'p', row_security_active(c.oid),
  ARRAY(SELECT json_build_array(attname, attnum, atttypid::int8, attgenerated <> '',
          GREATEST(atttypmod, (SELECT typtypmod FROM pg_type t WHERE t.oid = atttypid))) {_COLUMNS} ORDER BY attnum),
  COALESCE((SELECT {_INDEX_COLUMNS} FROM pg_index i WHERE indrelid = c.oid AND indisprimary), '{{}}'),
  ARRAY(SELECT to_json({_INDEX_COLUMNS}) FROM pg_index i WHERE indrelid = c.oid AND {_UNIQUE_INDEX}
        ORDER BY indexrelid))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p') AND
"""
# Tables with all their partitions or inheriting tables. Queries do not see the temporary tables of other sessions.
_MEMBERS = f"""
WITH RECURSIVE tree(top, member) AS (
  SELECT id::oid, id::oid FROM json_array_elements_text($1) id
  UNION SELECT top, inhrelid FROM tree JOIN pg_inherits ON inhparent = member)
SELECT top, (
  SELECT json_build_array(
    c.oid::int8, n.nspname, c.relname, c.relkind = 'p', c.relkind = 'p' OR c.relkind = 'r' AND c.relpersistence = 'p',
    c.relreplident,
    COALESCE((SELECT {_INDEX_COLUMNS} FROM pg_index i
              WHERE indrelid = c.oid AND indisprimary AND indimmediate), '{{}}'),
    ARRAY(SELECT json_build_array(
            'USING INDEX ' || quote_ident((SELECT relname FROM pg_class WHERE oid = indexrelid)), {_INDEX_COLUMNS})
          FROM pg_index i WHERE indrelid = c.oid AND {_UNIQUE_INDEX} AND NOT EXISTS (
            SELECT {_COLUMNS} AND attnum = ANY((i.indkey::int2[])[:i.indnkeyatts - 1]) AND NOT attnotnull)
          ORDER BY indisreplident DESC, indnkeyatts, indexrelid),
    EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisreplident AND {_UNIQUE_INDEX}),
    ARRAY(SELECT attname {_COLUMNS} AND attgenerated = 's' ORDER BY attnum),
    ARRAY(SELECT attname {_COLUMNS} AND attgenerated = 'v' ORDER BY attnum))
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = member AND c.relpersistence <> 't')
FROM tree ORDER BY top, member <> top, member
"""
_UNIQUE_INDEXES = f"""
SELECT indrelid, json_build_array({_INDEX_COLUMNS}, ARRAY(
  SELECT indexrelid::int8
  UNION SELECT relfilenode::int8 FROM pg_class WHERE oid = indexrelid AND relfilenode <> 0
  UNION SELECT oid::int8 FROM pg_constraint WHERE conrelid = indrelid AND conindid = indexrelid AND contype <> 'f'))
FROM pg_index i WHERE indrelid = ANY(ARRAY(SELECT json_array_elements_text($1)::oid)) AND {_UNIQUE_INDEX}
"""
_FOREIGN_KEYS = f"""
SELECT json_build_object(
  'Columns', {_names("f.conrelid", "f.conkey")}, 'ReferencedSchema', n.nspname, 'ReferencedTable', c.relname,
  'ReferencedColumns', {_names("f.confrelid", "f.confkey")}), f.conrelid
FROM pg_constraint f JOIN pg_class c ON c.oid = f.confrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE f.contype = 'f' AND NOT c.relispartition ORDER BY f.conname
"""
_MAY_SET_UP = """
SELECT rolsuper OR rolreplication AND has_database_privilege(current_database(), 'CREATE')
FROM pg_roles WHERE rolname = current_user
"""


class SourceChanged(Exception):
    """The source's tables have changed since the run began. `Capture` catches this and starts over."""


class SourceColumn(msgspec.Struct, array_like=True, frozen=True):
    name: str
    number: int
    type_oid: int
    is_generated: bool  # replication does not send it
    modifier: int  # of its type, such as a length; -1: none


class Identity(msgspec.Struct, array_like=True, frozen=True):
    """A replica identity: the columns of the old row that PostgreSQL sends with an update or a delete."""

    clause: str  # as in ALTER TABLE ... REPLICA IDENTITY
    columns: tuple[str, ...] = ()  # none for FULL

    @property
    def is_full(self) -> bool:
        return self.clause == "FULL"

    @property
    def has_lost_index(self) -> bool:
        """Whether the identity was an index that no longer serves as one, so that the clause names none."""
        return self.clause == "USING INDEX"

    def covers(self, columns: Iterable[str]) -> bool:
        return self.is_full or set(columns) <= set(self.columns)


FULL = Identity("FULL")


class UniqueIndex(msgspec.Struct, array_like=True, frozen=True):
    """An index that enforces unique values after each row. While it keeps one of its `oids`, it has never been gone.

    REINDEX CONCURRENTLY keeps only the oid of the constraint, and widening a column only that of the file.
    """

    columns: tuple[str, ...]
    oids: tuple[int, ...]  # of the index, its file and its constraint


class Member(msgspec.Struct, array_like=True, frozen=True):
    """A table itself, one of its partitions, or a table that inherits from it. Each has its own replica identity."""

    oid: int
    schema: str
    name: str
    is_partitioned: bool
    is_logged: bool  # neither unlogged nor foreign
    identity_kind: str  # as in pg_class
    primary_key: tuple[str, ...]  # none if it is deferrable, and so cannot be an identity
    indexes: tuple[Identity, ...]  # those that can be its identity; first the one that is
    has_identity_index: bool
    stored_columns: tuple[str, ...]  # its generated columns of either kind
    virtual_columns: tuple[str, ...]

    @property
    def title(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def sql_name(self) -> str:
        return quote_name("postgresql", self.schema, self.name)

    @property
    def default_identity(self) -> Identity:
        return Identity("DEFAULT", self.primary_key)

    @property
    def identity(self) -> Identity:
        if self.identity_kind == "i":
            return self.indexes[0] if self.has_identity_index else Identity("USING INDEX")
        return {"d": self.default_identity, "f": FULL, "n": Identity("NOTHING")}[self.identity_kind]


class SourceTable(msgspec.Struct, array_like=True, frozen=True):
    """A table as a query sees it: with the rows of its partitions, and of the tables that inherit from it."""

    oid: int
    schema: str
    name: str
    is_partitioned: bool
    has_row_security: bool  # for this user
    columns: tuple[SourceColumn, ...]
    primary_key: tuple[str, ...]
    unique_keys: tuple[tuple[str, ...], ...]  # they do not hold across inheriting tables
    members: tuple[Member, ...] = ()  # first the table itself

    @property
    def title(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def sql_name(self) -> str:
        return quote_name("postgresql", self.schema, self.name)

    @property
    def published_members(self) -> tuple[Member, ...]:
        """The members under whose names replication sends changes. Partitions use the name of their table."""
        return self.members[:1] if self.is_partitioned else self.members


def json_text(value: object) -> str:
    """Return a list as the parameter of a query."""
    return msgspec.json.encode(value).decode()


def read_members(session: Session, oids: Iterable[int]) -> dict[int, Member]:
    """Return, by oid, those of the tables that exist, with their partitions and the tables that inherit from them."""
    return {member.oid: member for members in _members(session, oids).values() for member in members}


def read_tables(session: Session, names: Iterable[tuple[str, str]]) -> dict[tuple[str, str], SourceTable]:
    """Look up tables by schema and name, and return those that exist."""
    condition = "(n.nspname, c.relname) IN (SELECT (t->>0)::name, (t->>1)::name FROM json_array_elements($1) t)"
    return {(table.schema, table.name): table for table in _tables(session, condition, list(names))}


def read_unique_indexes(session: Session, oids: Iterable[int]) -> dict[int, list[UniqueIndex]]:
    """Return the unique indexes of tables, by the oid of each table that has any."""
    indexes: dict[int, list[UniqueIndex]] = {}
    for oid, text in session.query(_UNIQUE_INDEXES, json_text(list(oids))):
        indexes.setdefault(int(oid or 0), []).append(msgspec.json.decode(text or "", type=UniqueIndex))
    return indexes


def why_unusable(session: Session) -> str:
    """Return why changes cannot be captured from this server, or "" if they can."""
    if session.version < VERSION_MIN:
        return f"a CDC sink needs PostgreSQL {VERSION_MIN} or later, got {session.version}"
    if (level := session.value("SHOW wal_level")) != "logical":
        return f"PostgreSQL's wal_level must be logical, got {level}. Change it, and restart PostgreSQL."
    return ""


def suggested_type(column_type: ColumnType) -> Literal["Default", "Json", "Attachment"]:
    """Return the `Type` with which a column is mapped unless a user chooses one."""
    if column_type.is_json:
        return "Json"
    return "Attachment" if column_type.name == "bytea" else "Default"


def describe_schemas(session: Session, schemas: list[str]) -> dict[str, Any]:
    """Return the response of `/admin/cdc-sink/schema`, which describes all tables of these schemas."""
    errors = list(filter(None, [why_unusable(session)]))
    condition = "n.nspname IN (SELECT json_array_elements_text($1))"
    tables = _tables(session, condition, schemas) if session.version >= VERSION_MIN else []
    types = column_types(session, (column.type_oid for table in tables for column in table.columns))
    foreign_keys: dict[int, list[Any]] = {}
    for key, oid in session.query(_FOREIGN_KEYS) if tables else ():
        foreign_keys.setdefault(int(oid or 0), []).append(msgspec.json.decode(key or ""))
    return {
        "CatalogName": session.value("SELECT current_database()"),
        "Tables": [_described(table, types) | {"ForeignKeys": _foreign_keys(table, foreign_keys)} for table in tables],
        "Errors": errors,
        "HasPermissionToSetup": session.value(_MAY_SET_UP) == "t",
        "Warnings": [],
        "Success": not errors,
    }


def _tables(session: Session, condition: str, parameter: object) -> list[SourceTable]:
    rows = session.query(f"{_TABLES} {condition} ORDER BY n.nspname, c.relname", json_text(parameter))
    tables = [msgspec.json.decode(row[0] or "", type=SourceTable) for row in rows]
    members = _members(session, (table.oid for table in tables))
    existing = (table for table in tables if table.oid in members)
    return [msgspec.structs.replace(table, members=tuple(members[table.oid])) for table in existing]


def _members(session: Session, oids: Iterable[int]) -> dict[int, list[Member]]:
    members: dict[int, list[Member]] = {}
    for top, text in session.query(_MEMBERS, json_text(list(oids))):
        if text is not None:
            members.setdefault(int(top or 0), []).append(msgspec.json.decode(text, type=Member))
    return members


def _foreign_keys(table: SourceTable, by_oid: dict[int, list[Any]]) -> list[Any]:
    """Return a table's foreign keys, followed by those that only its partitions or inheriting tables declare."""
    names = {column.name for column in table.columns}
    keys = list(by_oid.get(table.oid, ()))
    for member in table.members[1:]:
        keys += [key for key in by_oid.get(member.oid, ()) if key not in keys and names.issuperset(key["Columns"])]
    return keys


def _described(table: SourceTable, types: dict[int, ColumnType]) -> dict[str, Any]:
    generated = "The column is generated. PostgreSQL does not send it, so each change of its row costs a query."
    columns = [
        {
            "Name": column.name,
            "NativeType": (kind := types[column.type_oid]).title,
            "SuggestedType": suggested_type(kind),
            "IsPrimaryKey": column.name in table.primary_key,
            "IsCdcCapturable": not column.is_generated,
            "UnsupportedReason": generated if column.is_generated else None,
        }
        for column in table.columns
    ]
    warning = f"Table '{table.title}' has no replica identity. A task that reads it sets REPLICA IDENTITY FULL."
    is_logged = all(member.is_logged for member in table.members)
    has_identity = all(member.identity.is_full or member.identity.columns for member in table.members)
    return {
        "SourceTableSchema": table.schema,
        "SourceTableName": table.name,
        "Columns": columns,
        "PrimaryKeyColumns": table.primary_key,
        "IsCdcEnabled": True,
        "UnsupportedReason": None if is_logged else "The table is unlogged, so its changes are not in the WAL.",
        "Warnings": [] if has_identity else [warning],
    }
