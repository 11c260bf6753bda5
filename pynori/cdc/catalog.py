"""What PostgreSQL's catalog says about tables, and the response of `/admin/cdc-sink/schema`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session
from pynori.sql.postgresql_types import ColumnType, column_types

VERSION_MIN = 13  # publishes partitioned tables as a whole


def _names(table: str, numbers: str) -> str:
    return (
        f"ARRAY(SELECT attname FROM unnest({numbers}) WITH ORDINALITY k(number, place) "
        f"JOIN pg_attribute ON attrelid = {table} AND attnum = number ORDER BY place)"
    )


_INDEX_COLUMNS = _names("i.indrelid", "(i.indkey::int2[])[:i.indnkeyatts - 1]")
_TABLES = f"""
SELECT json_build_array(
  c.oid::int8, n.nspname, c.relname, c.relkind = 'p', c.relpersistence = 'p',
  ARRAY(SELECT json_build_array(attname, attnum, atttypid::int8, attgenerated <> '') FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
  COALESCE((SELECT {_INDEX_COLUMNS} FROM pg_index i WHERE indrelid = c.oid AND indisprimary), '{{}}'),
  ARRAY(SELECT to_json({_INDEX_COLUMNS}) FROM pg_index i WHERE indrelid = c.oid AND indisunique AND indimmediate
        AND indisvalid AND indpred IS NULL AND indexprs IS NULL ORDER BY indexrelid),
  ARRAY(SELECT json_build_array(p.oid::regclass::text, p.relreplident = 'f', COALESCE((
          SELECT {_INDEX_COLUMNS} FROM pg_index i WHERE indrelid = p.oid AND indimmediate
          AND (p.relreplident = 'd' AND indisprimary OR p.relreplident = 'i' AND indisreplident)), '{{}}'))
        FROM pg_class p WHERE p.oid = ANY(ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)) || c.oid)
        ORDER BY p.oid))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p') AND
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


class SourceColumn(msgspec.Struct, array_like=True, frozen=True):
    name: str
    number: int
    type_oid: int
    is_generated: bool  # replication does not send it


class Identity(msgspec.Struct, array_like=True, frozen=True):
    """What replication sends of the old row, for a table or one of its partitions."""

    sql_name: str
    is_full: bool
    columns: tuple[str, ...]


class SourceTable(msgspec.Struct, array_like=True, frozen=True):
    oid: int
    schema: str
    name: str
    is_partitioned: bool
    is_logged: bool
    columns: tuple[SourceColumn, ...]
    primary_key: tuple[str, ...]
    unique_keys: tuple[tuple[str, ...], ...]
    identities: tuple[Identity, ...]

    @property
    def title(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def sql_name(self) -> str:
        """Without the tables that inherit from it, which are published by themselves."""
        return ("" if self.is_partitioned else "ONLY ") + quote_name("postgresql", self.schema, self.name)


def read_tables(session: Session, names: Iterable[tuple[str, str]]) -> dict[tuple[str, str], SourceTable]:
    """Those of the tables that exist, by schema and name."""
    condition = "(n.nspname, c.relname) IN (SELECT (t->>0)::name, (t->>1)::name FROM json_array_elements($1) t)"
    return {(table.schema, table.name): table for table in _tables(session, condition, list(names))}


def why_unusable(session: Session) -> str:
    """Why changes cannot be captured from this server; "": they can."""
    if session.version < VERSION_MIN:
        return f"a CDC sink needs PostgreSQL {VERSION_MIN} or later, got {session.version}"
    if (level := session.value("SHOW wal_level")) != "logical":
        return f"PostgreSQL's wal_level must be logical, got {level}. Change it, and restart PostgreSQL."
    return ""


def describe_schemas(session: Session, schemas: list[str]) -> dict[str, Any]:
    errors = list(filter(None, [why_unusable(session)]))
    condition = "n.nspname IN (SELECT json_array_elements_text($1))"
    tables = _tables(session, condition, schemas) if session.version >= VERSION_MIN else []
    types = column_types(session, (column.type_oid for table in tables for column in table.columns))
    foreign_keys: dict[int, list[Any]] = {}
    for key, oid in session.query(_FOREIGN_KEYS) if tables else ():
        foreign_keys.setdefault(int(oid or 0), []).append(msgspec.json.decode(key or ""))
    return {
        "CatalogName": session.value("SELECT current_database()"),
        "Tables": [_described(table, types) | {"ForeignKeys": foreign_keys.get(table.oid, [])} for table in tables],
        "Errors": errors,
        "HasPermissionToSetup": session.value(_MAY_SET_UP) == "t",
        "Warnings": [],
        "Success": not errors,
    }


def _tables(session: Session, condition: str, parameter: object) -> list[SourceTable]:
    rows = session.query(
        f"{_TABLES} {condition} ORDER BY n.nspname, c.relname", msgspec.json.encode(parameter).decode()
    )
    return [msgspec.json.decode(row[0] or "", type=SourceTable) for row in rows]


def _described(table: SourceTable, types: dict[int, ColumnType]) -> dict[str, Any]:
    generated = "The column is generated. PostgreSQL does not send it, so each change of its row costs a query."
    columns = [
        {
            "Name": column.name,
            "NativeType": (kind := types[column.type_oid]).title,
            "SuggestedType": "Json" if kind.is_json else "Attachment" if kind.name == "bytea" else "Default",
            "IsPrimaryKey": column.name in table.primary_key,
            "IsCdcCapturable": not column.is_generated,
            "UnsupportedReason": generated if column.is_generated else None,
        }
        for column in table.columns
    ]
    warning = f"Table '{table.title}' has no replica identity. A task that reads it sets REPLICA IDENTITY FULL."
    return {
        "SourceTableSchema": table.schema,
        "SourceTableName": table.name,
        "Columns": columns,
        "PrimaryKeyColumns": table.primary_key,
        "IsCdcEnabled": True,
        "UnsupportedReason": None if table.is_logged else "The table is unlogged, so its changes are not in the WAL.",
        "Warnings": [] if all(each.is_full or each.columns for each in table.identities) else [warning],
    }
