"""Reads a table or a query of PostgreSQL, MySQL or SQLite as JSON values, in bounded memory and without writing.

A caller gets a `SqlSource` from `open_source`. It calls `columns` once with its statement, and then reads the rows from
`pieces`.
"""

from __future__ import annotations

import base64
import math
import os
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from json.encoder import encode_basestring
from typing import Any

import msgspec

from pynori.errors import SqlFailed, StatementFailed
from pynori.letters import to_lower
from pynori.sql.addresses import SqlAddress
from pynori.sql.connections import connect, driver_error, quote_name, sql_errors
from pynori.sql.postgresql import Session
from pynori.sql.postgresql_types import column_types, duration_json, json_column

Table = tuple[str, ...]  # its name, after its schema if it has one
Converter = Callable[[Any], str]
PIECE_ROWS_MAX = 2_048
PIECE_SIZE_BYTES = 4 * 1024 * 1024
_NO_LIMIT = 2**64 - 1  # of MySQL's rows
_FLOAT = struct.Struct("f")


class SqlSource(ABC):
    """A read-only connection to a SQL database. Its methods block, and raise SqlFailed."""

    def __init__(self, address: SqlAddress) -> None:
        self.address = address
        self.rounded_columns: list[str] = []  # those of `columns` whose values may lack digits

    @abstractmethod
    def tables(self) -> list[Table]:
        """List the tables and views. A name includes its schema only if it cannot be found without."""

    @abstractmethod
    def primary_key(self, table: Table) -> list[str]: ...

    @abstractmethod
    def columns(self, statement: str) -> list[tuple[str, str]]:
        """Return the name and the type of each column of a statement's result. Call it once, before `pieces`."""

    @abstractmethod
    def pieces(self, statement: str) -> Iterator[list[list[str]]]:
        """The result in pieces, each as a list of columns of JSON."""

    @abstractmethod
    def close(self) -> None: ...

    def find(self, name: str) -> Table | None:
        """The table of this name; failing that, the only one whose name differs in case or quotes."""
        spellings = [(spelling, table) for table in self.tables() for spelling in self._spellings(table)]
        plain = to_lower(name).replace('"', "").replace("`", "")
        exact = {table for spelling, table in spellings if spelling == name}
        matches = exact or {table for spelling, table in spellings if to_lower(spelling) == plain}
        return matches.pop() if len(matches) == 1 else None

    def select_all(self, table: Table) -> tuple[str, Sequence[str]]:
        """Return the statement that selects a whole table, and the columns of its primary key."""
        return f"SELECT * FROM {quote_name(self.address.kind, *table)}", self.primary_key(table)

    def _spellings(self, table: Table) -> list[str]:
        """Return the names by which a user may refer to a table."""
        return [".".join(table)]


def open_source(address: SqlAddress) -> SqlSource:
    """Connect to a database. If the address has no credentials, those of the user's environment are used."""
    if address.kind == "postgresql":
        return _PostgreSql(address)
    return _MySql(address) if address.kind == "mysql" else _Sqlite(address)


class _PostgreSql(SqlSource):
    def __init__(self, address: SqlAddress) -> None:
        super().__init__(address)
        self._session = Session(address, own_credentials=True)
        self._session.query("BEGIN READ ONLY")
        # A policy then makes a read fail instead of hiding rows, unless the URL's `options` ask for the policies.
        self._session.query(
            "SELECT set_config(name, 'off', true) FROM pg_settings WHERE name = 'row_security' AND source <> 'client'"
        )
        self._schemas: dict[Table, str] = {}
        self._converters: list[Callable[[str], str]] = []

    def tables(self) -> list[Table]:
        rows = self._session.query(
            "SELECT nspname, relname, pg_table_is_visible(c.oid) FROM pg_class c JOIN pg_namespace n ON n.oid = "
            "relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND nspname !~ '^(pg_|information_schema$)' "
            "ORDER BY 3 DESC, 1, 2"
        )
        self._schemas = {}
        for schema, name, is_in_search_path in rows:
            table = (name or "",) if is_in_search_path == "t" else (schema or "", name or "")
            self._schemas[table] = schema or ""
        return list(self._schemas)

    def primary_key(self, table: Table) -> list[str]:
        rows = self._session.query(
            "SELECT attname FROM pg_index, unnest(indkey::int2[]) WITH ORDINALITY k(number, place), pg_attribute "
            "WHERE indrelid = $1::regclass AND indisprimary AND place <= indnkeyatts AND attrelid = indrelid "
            "AND attnum = number ORDER BY place",
            quote_name("postgresql", *table),
        )
        return [name or "" for (name,) in rows]

    def columns(self, statement: str) -> list[tuple[str, str]]:
        try:
            described = self._session.describe(statement)
        except StatementFailed as error:
            if error.sqlstate != "42501" or "row-level security" not in str(error):
                raise
            raise SqlFailed(
                f"{str(error).rstrip('.')}. Use a role with BYPASSRLS, or import only the visible rows by adding "
                "options=-crow_security%3Don to the URL."
            ) from None
        types = column_types(self._session, (oid for _, oid in described))
        self._converters = [str.strip if types[oid].is_json else types[oid].to_json for _, oid in described]
        return [(name, types[oid].name) for name, oid in described]

    def pieces(self, statement: str) -> Iterator[list[list[str]]]:
        for piece in self._session.copy(statement, len(self._converters), PIECE_ROWS_MAX, PIECE_SIZE_BYTES):
            yield list(map(json_column, self._converters, piece))

    def close(self) -> None:
        self._session.close()

    def _spellings(self, table: Table) -> list[str]:
        return [".".join(table), f"{self._schemas[table]}.{table[-1]}"]


class _CursorSource(SqlSource):
    """The base class for MySQL and SQLite, which are read through a DB-API cursor that fetches rows on demand."""

    def __init__(self, address: SqlAddress) -> None:
        super().__init__(address)
        self._connection = connect(address, read_only=True)
        self._cursor: Any = None
        self._converters: list[Converter] = []

    def pieces(self, statement: str) -> Iterator[list[list[str]]]:
        rows, size = [], 0
        with sql_errors(self.address):
            for row in self._cursor:
                pairs = zip(self._converters, row, strict=True)
                rows.append(["null" if value is None else to_json(value) for to_json, value in pairs])
                size += sum(map(len, rows[-1]))
                if len(rows) >= PIECE_ROWS_MAX or size >= PIECE_SIZE_BYTES:
                    yield list(map(list, zip(*rows, strict=True)))
                    rows, size = [], 0
        if rows:
            yield list(map(list, zip(*rows, strict=True)))

    def close(self) -> None:
        with suppress(driver_error(self.address.kind)):
            self._connection.close()

    def _execute(self, statement: str, *parameters: str) -> Any:
        with sql_errors(self.address):
            cursor = self._connection.cursor()
            cursor.execute(statement, *([parameters] if parameters else []))
        return cursor


class _Sqlite(_CursorSource):
    def __init__(self, address: SqlAddress) -> None:
        super().__init__(address)
        self._connection.text_factory = lambda data: data.decode(errors="surrogateescape")
        self._execute("PRAGMA query_only = ON")

    def tables(self) -> list[Table]:
        listing = "SELECT name FROM sqlite_master WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*'"
        return sorted(self._execute(listing))

    def primary_key(self, table: Table) -> list[str]:
        return [name for (name,) in self._execute("SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", *table)]

    def columns(self, statement: str) -> list[tuple[str, str]]:
        self._cursor = self._execute(statement)
        self._converters = [_json_by_python_type for _ in self._cursor.description or ()]
        return [(column[0], "any") for column in self._cursor.description or ()]


class _MySql(_CursorSource):
    """MySQL. The driver's conversions are turned off, so a value is a string, or bytes if its column is binary."""

    def __init__(self, address: SqlAddress) -> None:
        password = address.password or os.environ.get("MYSQL_PWD", "")
        super().__init__(replace(address, password=password))
        self._connection.decoders = {}
        self._execute("SET time_zone = '+00:00', net_write_timeout = 3600")
        self._execute(f"SET sql_select_limit = {_NO_LIMIT}")
        self._execute("START TRANSACTION READ ONLY")

    def tables(self) -> list[Table]:
        if not self.address.database:
            raise SqlFailed(f"the URL {self.address} must end with the name of a database")
        return sorted((name,) for name, *_ in self._execute("SHOW TABLES"))

    def primary_key(self, table: Table) -> list[str]:
        keys = self._execute(f"SHOW KEYS FROM {quote_name('mysql', *table)} WHERE Key_name = 'PRIMARY'")
        # The columns 3 and 4 of SHOW KEYS are Seq_in_index and Column_name.
        return [row[4] for row in sorted(keys, key=lambda row: int(row[3]))]

    def select_all(self, table: Table) -> tuple[str, Sequence[str]]:
        """Select the invisible columns too, which `*` leaves out.

        `*` is still used for the others, because it fails if the user may not read every column.
        """
        name = quote_name("mysql", *table)
        # The columns 0 and 5 of SHOW COLUMNS are Field and Extra.
        extras = {row[0]: str(row[5]).upper() for row in self._execute(f"SHOW COLUMNS FROM {name}")}
        invisible = [quote_name("mysql", column) for column, extra in extras.items() if "INVISIBLE" in extra]
        key = [column for column in self.primary_key(table) if column in extras]  # not that of system versioning
        return f"SELECT {', '.join(['*', *invisible])} FROM {name}", key

    def columns(self, statement: str) -> list[tuple[str, str]]:
        from pymysql.cursors import SSCursor

        statement, floats = self._with_exact_floats(statement)
        self._cursor = self._connection.cursor(SSCursor)
        with sql_errors(self.address):
            self._cursor.execute(statement)
        described = _mysql_columns(self._cursor)
        self.rounded_columns = [name for name, kind in described if kind == "float"]
        described = [(name, "float" if name in floats else kind) for name, kind in described]
        self._converters = [_MYSQL.get(kind, _json_by_python_type) for _, kind in described]
        return [(name, _MYSQL_TITLES.get(kind, kind if kind in _MYSQL else "string")) for name, kind in described]

    def close(self) -> None:
        """Close the connection, and keep the driver from trying to read the rest of an unfinished result."""
        if (result := self._connection._result) is not None:
            result.unbuffered_active = False
        super().close()

    def _with_exact_floats(self, statement: str) -> tuple[str, set[str]]:
        """Return a statement that selects the FLOAT columns as doubles, and their names.

        The server prints only six digits of a FLOAT. A subquery keeps its order only if it has a limit.
        """
        limited = [f"{statement}\nLIMIT {_NO_LIMIT}"] if "order" in statement.lower() else []
        for subquery in (*limited, statement):
            try:
                columns = _mysql_columns(self._execute(f"SELECT * FROM ({subquery}\n) source LIMIT 0"))
            except SqlFailed:  # it has a limit already, or cannot be a subquery
                continue
            if floats := {name for name, kind in columns if kind == "float"}:
                quoted = [(quote_name("mysql", name), kind) for name, kind in columns]
                listed = (f"{name} + 0e0 AS {name}" if kind == "float" else name for name, kind in quoted)
                return f"SELECT {', '.join(listed)} FROM ({subquery}\n) source", floats
            break
        return statement, set()


def _mysql_columns(cursor: Any) -> list[tuple[str, str]]:
    """Return the name and the type of each column of a result."""
    from pymysql.constants import FIELD_TYPE

    names = {code: to_lower(name) for name, code in reversed(vars(FIELD_TYPE).items()) if name.isupper()}
    return [(column[0], names[column[1]]) for column in cursor.description or ()]


def _json_by_python_type(value: str | bytes | int | float) -> str:
    """Convert a value to JSON by its Python type."""
    if isinstance(value, str):
        return encode_basestring(value)
    if isinstance(value, bytes):
        return f'"{base64.b64encode(value).decode()}"'
    if math.isfinite(value):
        return repr(value)
    return '"Infinity"' if value > 0 else '"-Infinity"'


def _mysql_number(text: str) -> str:
    """Return a number as JSON, which does not allow the leading zeros of a ZEROFILL column."""
    if text[0] != "0" or len(text) == 1 or not text[1].isdigit():
        return text
    digits = text.lstrip("0")  # ZEROFILL
    return digits if digits[:1].isdigit() else "0" + digits


def _mysql_float(text: str) -> str:
    """Return the fewest digits that tell a FLOAT from its neighbours, as PostgreSQL prints a `real`."""
    value = float(text)
    for digits in (6, 7, 8):
        short = float(f"{value:.{digits}g}")
        with suppress(OverflowError):
            if _FLOAT.unpack(_FLOAT.pack(short))[0] == value:
                return repr(short).removesuffix(".0")
    return f"{value:.9g}"


def _mysql_timestamp(text: str, zone: str = "") -> str:
    """Return a timestamp as JSON in RavenDB's format. One with a zero month or day stays as it is spelt."""
    return f'"{text}"' if "-00" in text else f'"{text[:10]}T{text[11:19]}.{text[20:]:0<7}{zone}"'


def _mysql_time(text: str) -> str:
    hours, minutes, seconds = text.lstrip("-").split(":")
    microseconds = (int(hours) * 60 + int(minutes)) * 60_000_000 + int(seconds.replace(".", "").ljust(8, "0"))
    return duration_json(-microseconds if text[0] == "-" else microseconds)


def _mysql_json(text: str | bytes) -> str:
    return msgspec.json.format(text if isinstance(text, str) else text.decode(), indent=-1)


_MYSQL_TITLES = dict.fromkeys(("tiny", "short", "long", "longlong", "int24"), "integer") | {"newdecimal": "decimal"}
_MYSQL: dict[str, Converter] = {
    **dict.fromkeys((*_MYSQL_TITLES, "decimal", "double", "year"), _mysql_number),
    "float": _mysql_float,
    "date": encode_basestring,
    "datetime": _mysql_timestamp,
    "timestamp": lambda text: _mysql_timestamp(text, "Z"),
    "time": _mysql_time,
    "json": _mysql_json,
    "bit": lambda value: str(int.from_bytes(value)) if isinstance(value, bytes) else _json_by_python_type(value),
}
