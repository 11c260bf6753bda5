"""The statements of SQL ETL in PostgreSQL, MySQL and SQLite, and which of their errors a document is to blame for.

Values travel as parameters or as the data of COPY. Names come from the database's own catalog, and are quoted.
"""

from __future__ import annotations

import hashlib
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from decimal import Decimal
from operator import itemgetter
from types import NoneType
from typing import Any, ClassVar, Final, NamedTuple

from pynori import limits
from pynori.errors import SqlFailed
from pynori.etl.targets.base import METADATA, Refused, encode
from pynori.sql.addresses import Kind, SqlAddress
from pynori.sql.connections import connect, describe, driver_error, quote_name, sql_errors

Row = Sequence[Any]  # or a column
IDS_PER_STATEMENT: Final = 500  # where each is a parameter
_COPY_ESCAPES: Final = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n", "\r": "\\r"})
_WITH_ZONE: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[-+]\d\d:?\d\d)")


class Duplicate(Refused):
    """A row violates a unique key."""


class Column(NamedTuple):
    name: str
    type: str  # in lower case, as the catalog has it


class Relation(NamedTuple):
    """A table or a view of the target."""

    quoted: str
    id_column: Column
    columns: dict[str, Column]  # by name, and by the name in lower case
    takes_copy: bool = False


class Dialect(ABC):
    """One connection. owner: names the script; no two of its transactions run at once. Raises: SqlFailed."""

    mark: ClassVar[str] = "%s"  # of a parameter
    skipping: ClassVar[str] = " ON CONFLICT DO NOTHING"

    def __init__(self, address: SqlAddress, owner: str) -> None:
        self.address = address
        self._owner = owner
        self._error = driver_error(address.kind)
        self._connection = connect(address)
        self._cursor = self._connection.cursor()

    def close(self) -> None:
        with suppress(self._error, OSError):
            self._connection.close()

    @contextmanager
    def transaction(self, keeps: bool) -> Iterator[None]:
        """Raises: Refused, SqlFailed."""
        with sql_errors(self.address, "cannot write to"):
            self._begin()
            try:
                yield
                self._cursor.execute("COMMIT" if keeps else "ROLLBACK")
            except (self._error, Refused) as error:
                refusal = error if isinstance(error, Refused) else self._refusal(error)
                if refusal is None:
                    raise
                self._connection.rollback()
                raise refusal from None

    @abstractmethod
    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        """None: there is no such table. is_quoted: the name is case-sensitive where the database allows that."""

    def delete(self, relation: Relation, ids: Sequence[str]) -> None:
        for condition, parameters in self._matching(relation, ids):
            self._cursor.execute(f"DELETE FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)

    def present(self, relation: Relation, ids: Sequence[str]) -> set[str]:
        """The ids that have rows."""
        found, column = set[str](), self._name(relation.id_column)
        for condition, parameters in self._matching(relation, ids):
            self._cursor.execute(f"SELECT {column} FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)
            found.update(str(id) for (id,) in self._cursor.fetchall())
        return found

    def insert(self, relation: Relation, ids: Row, rows: Sequence[dict[str, Any]], skips: bool = False) -> None:
        """rows: with the same fields. skips: a row that violates a unique key is left out."""
        if not rows:
            return
        columns, values = [relation.id_column], [ids]
        for name in rows[0]:
            column = relation.columns.get(name) or relation.columns.get(name.lower())
            if column is None and name != METADATA:
                raise Refused(f"the table {relation.quoted} has no column '{name[:60]}'")
            if column in columns:
                raise Refused(f"two fields are loaded to the column '{name[:60]}' of {relation.quoted}")
            if column is not None:
                columns.append(column)
                values.append(list(map(itemgetter(name), rows)))
        self._insert(relation, columns, values, skips)

    def _insert(self, relation: Relation, columns: list[Column], values: list[Row], skips: bool) -> None:
        head = f"INSERT INTO {self._escaped(relation.quoted)} ({', '.join(map(self._name, columns))})"
        ending = self.skipping.format(id=self._name(relation.id_column)) if skips else ""
        converted = (
            [self._value(_unwrapped(each), column) for each in found]
            for column, found in zip(columns, values, strict=True)
        )
        statement = f"{head} VALUES ({', '.join([self.mark] * len(columns))}){ending}"
        self._cursor.executemany(statement, self._checked(list(zip(*converted, strict=True))))

    @abstractmethod
    def _begin(self) -> None: ...

    @abstractmethod
    def _refusal(self, error: Any) -> Refused | None:
        """None: no document is to blame."""

    def _value(self, value: Any, column: Column) -> Any:
        """A value of JSON, or bytes, as a parameter."""
        return encode(value).decode() if isinstance(value, dict | list) else value

    def _checked(self, rows: list[Row]) -> list[Row]:
        return rows

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        """Conditions that together select the rows of the ids, with their parameters."""
        for start in range(0, len(ids), IDS_PER_STATEMENT):
            part = ids[start : start + IDS_PER_STATEMENT]
            yield f"{self._name(relation.id_column)} IN ({', '.join([self.mark] * len(part))})", part

    def _name(self, column: Column) -> str:
        return self._escaped(quote_name(self.address.kind, column.name))

    def _escaped(self, text: str) -> str:
        return text.replace("%", "%%") if self.mark == "%s" else text

    def _described(
        self, quoted: str, id_column: str, found: Sequence[Row], takes_copy: bool = False
    ) -> Relation | None:
        """found: the name and the type of each column."""
        listed = [Column(name, type.lower()) for name, type, *_ in found]
        columns = {each.name.lower(): each for each in listed} | {each.name: each for each in listed}
        column = columns.get(id_column) or columns.get(id_column.lower())
        if listed and column is None:
            raise SqlFailed(f"the table {quoted} in {self.address} has no column '{id_column}' for the document's id")
        return column and Relation(quoted, column, columns, takes_copy)


class PostgreSql(Dialect):
    # The classes of SQLSTATE for wrong data, violated constraints and limits, and for errors that triggers raise.
    _FAULTS: Final = ("22", "23", "27", "44", "54", "P0", "42804", "428C9", "42P10")
    _CATALOG: Final = """
        SELECT a.attname, format_type(coalesce(nullif(t.typbasetype, 0), t.oid), NULL),
               c.relkind IN ('r', 'p') AND NOT c.relrowsecurity AND NOT c.relhasrules
        FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid JOIN pg_type t ON t.oid = a.atttypid
        WHERE c.oid = to_regclass(%s) AND a.attnum > 0 AND NOT a.attisdropped
    """

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        """`Orders` also finds the table that `CREATE TABLE Orders` has made."""
        for spelling in (name, name.lower()) if is_quoted else (name.lower(),):
            quoted = quote_name("postgresql", *spelling.split("."))
            if found := self._cursor.execute(self._CATALOG, [quoted]).fetchall():
                return self._described(quoted, id_column, found, found[0][2])
        return None

    def _begin(self) -> None:
        """Without the lock, a transaction could miss the rows of an earlier one that is still committing."""
        self._connection.prepare_threshold = None  # a plan for an empty table would stay, and PgBouncer has none
        key = int.from_bytes(hashlib.sha256(self._owner.encode()).digest()[:7])
        self._cursor.execute(
            f"BEGIN; SET LOCAL TIME ZONE 'UTC';"
            f" SET LOCAL idle_in_transaction_session_timeout = {limits.ETL_TIMEOUT_MS};"
            f" SET CONSTRAINTS ALL DEFERRED; SELECT pg_advisory_xact_lock({key})"
        )

    def _refusal(self, error: Any) -> Refused | None:
        if not (error.sqlstate or "").startswith(self._FAULTS):
            return None
        reason = self.address.hide(" ".join(filter(None, (error.diag.message_primary, error.diag.message_detail))))
        column = re.search(r"^COPY .*?, line \d+, (column [^:]*):", error.diag.context or "")
        return (Duplicate if error.sqlstate == "23505" else Refused)(f"{reason} ({column[1]})" if column else reason)

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        if "\0" in (joined := "".join(ids)):
            raise Refused("PostgreSQL cannot store a NUL character")
        text = '{"' + '","'.join(ids) + '"}' if '"' not in joined and "\\" not in joined else _array(ids)
        yield f"{self._name(relation.id_column)} = ANY(%s)", [text]

    def _insert(self, relation: Relation, columns: list[Column], values: list[Row], skips: bool) -> None:
        if skips or not relation.takes_copy:
            super()._insert(relation, columns, values, skips)
            return
        texts = [self._copy_texts(column, found) for column, found in zip(columns, values, strict=True)]
        data = "\n".join(map("\t".join, zip(*texts, strict=True))) + "\n"
        if "\0" in data:
            raise Refused("PostgreSQL cannot store a NUL character")
        names = ", ".join(quote_name("postgresql", each.name) for each in columns)
        with self._cursor.copy(f"COPY {relation.quoted} ({names}) FROM STDIN") as copy:
            copy.write(data.encode())

    def _copy_texts(self, column: Column, values: Row) -> Sequence[str]:
        types = set(map(type, values))
        if types == {str}:
            joined = "".join(values)
            if not any(each in joined for each in "\\\t\n\r"):
                return values
        elif types <= {int, NoneType} or (
            types <= {int, Decimal, NoneType} and not column.type.endswith(("int", "integer"))
        ):
            return (
                ["\\N" if each is None else str(each) for each in values] if NoneType in types else [*map(str, values)]
            )
        texts = (self._value(_unwrapped(each), column) for each in values)
        return ["\\N" if each is None else each.translate(_COPY_ESCAPES) for each in texts]

    def _value(self, value: Any, column: Column) -> str | None:
        """As a literal of the column's type."""
        if isinstance(value, str) and "\0" in value:
            raise Refused("PostgreSQL cannot store a NUL character")
        if value is None or isinstance(value, str):
            return value
        if isinstance(value, bytes):
            return "\\x" + value.hex() if column.type == "bytea" else self._value(_text_of(value), column)
        if isinstance(value, list) and column.type.endswith("[]"):
            return _array(value)
        if isinstance(value, bool | Decimal) and column.type in ("smallint", "integer", "bigint"):
            return str(int(value)) if -(2**63) <= value < 2**63 and value == int(value) else str(value)
        return encode(value).decode()


class MySql(Dialect):
    skipping = " ON DUPLICATE KEY UPDATE {id} = {id}"
    # Truncated or wrong values, missing defaults, violated checks and foreign keys, and errors that triggers signal.
    _FAULTS: Final = frozenset((
        1048, 1062, 1216, 1217, 1264, 1265, 1267, 1292, 1364, 1366, 1367, 1369, 1406, 1451, 1452, 1526, 1644, 1690,
        3105, 3140, 3819, 3988, 4025,
    ))  # fmt: skip
    _packet_size_bytes = 0

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        quoted = quote_name("mysql", *name.split("."))
        try:
            self._cursor.execute(f"SHOW COLUMNS FROM {quoted}")
        except self._error as error:
            if error.args[0] == 1146:
                return None
            raise
        return self._described(quoted, id_column, self._cursor.fetchall())

    def _begin(self) -> None:
        """Without the strict mode, a value that is too long would be cut."""
        if not self._packet_size_bytes:
            self._cursor.execute("SET time_zone = '+00:00', sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES')")
            self._cursor.execute("SELECT @@max_allowed_packet")
            (self._packet_size_bytes,) = self._cursor.fetchone()
            self._cursor.max_stmt_length = min(self._cursor.max_stmt_length, self._packet_size_bytes // 2)
        self._cursor.execute("BEGIN")

    def _refusal(self, error: Any) -> Refused | None:
        number = error.args[0] if error.args else 0
        return (
            (Duplicate if number == 1062 else Refused)(describe(error, self.address))
            if number in self._FAULTS
            else None
        )

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        """The usual collations also ignore accents and trailing spaces, and would select other documents' rows."""
        column = relation.id_column
        exact = f"CAST(LOWER(CONVERT({self._name(column)} USING utf8mb4)) AS BINARY)"
        for condition, part in super()._matching(relation, ids):
            if "char" in column.type or "text" in column.type:
                stored = [id.rstrip(" ") for id in part] if column.type.startswith("char") else part
                yield f"{condition} AND {exact} IN ({', '.join(['LOWER(%s)'] * len(part))})", [*part, *stored]
            else:
                yield condition, part

    def _value(self, value: Any, column: Column) -> Any:
        """A timestamp is stored in UTC, since these types take no offset."""
        if isinstance(value, str) and column.type.startswith(("date", "timestamp")) and _WITH_ZONE.fullmatch(value):
            with suppress(ValueError, OverflowError):
                return datetime.fromisoformat(value).astimezone(UTC).replace(tzinfo=None)
        if isinstance(value, Decimal) and abs(value.adjusted()) > 30:
            return str(value)  # the driver would write all its zeros
        return super()._value(value, column)

    def _checked(self, rows: list[Row]) -> list[Row]:
        """The server would end the connection, which looks like an outage."""
        for row in rows:
            is_large = 8 * sum(len(each) for each in row if isinstance(each, str | bytes)) > self._packet_size_bytes
            if (
                is_large
                and len(self._cursor.mogrify("%s", [row]).encode(errors="replace")) + 4_096 > self._packet_size_bytes
            ):
                raise Refused(f"a row is larger than max_allowed_packet ({self._packet_size_bytes})")
        return rows


class Sqlite(Dialect):
    mark = "?"

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        found = self._cursor.execute("SELECT name, type FROM pragma_table_info(?)", [name]).fetchall()
        return self._described(quote_name("sqlite", name), id_column, found)

    def _begin(self) -> None:
        self._cursor.execute("BEGIN IMMEDIATE")
        self._cursor.execute("PRAGMA defer_foreign_keys = ON")

    def _refusal(self, error: Any) -> Refused | None:
        name = getattr(error, "sqlite_errorname", "")
        if not name.startswith(("SQLITE_CONSTRAINT", "SQLITE_MISMATCH", "SQLITE_TOOBIG")):
            return None
        return (Duplicate if name.endswith(("UNIQUE", "PRIMARYKEY")) else Refused)(describe(error, self.address))

    def _value(self, value: Any, column: Column) -> Any:
        """A column of text keeps all digits of a number."""
        if isinstance(value, Decimal) or (isinstance(value, int) and not -(2**63) <= value < 2**63):
            is_text = any(word in column.type for word in ("char", "clob", "text"))
            return str(value) if is_text else float(Decimal(value))
        return super()._value(value, column)


DIALECTS: dict[Kind, Callable[[SqlAddress, str], Dialect]] = {
    "postgresql": PostgreSql,
    "mysql": MySql,
    "sqlite": Sqlite,
}


def _unwrapped(value: Any) -> Any:
    """RavenDB's scripts state a type as `{Type, Value, Size}`. Here the column decides."""
    is_typed = (
        isinstance(value, dict) and value.keys() - {"Size"} == {"Type", "Value"} and isinstance(value["Type"], str)
    )
    return value["Value"] if is_typed and _TYPES.fullmatch(value["Type"]) else value


_TYPES: Final = re.compile(
    r"(?i)(?:array\s*\|\s*)?(?:(?:ansi)?string(?:fixedlength)?|n?(?:var)?char|text|u?int(?:16|32|64|eger)?|(?:small|big)int"
    r"|s?byte|bytea|binary|boolean|currency|money|decimal|numeric|double|single|real|date(?:time(?:2|offset)?)?"
    r"|time(?:stamp)?(?:tz)?|guid|uuid|xml|jsonb?)(?:\s*\|\s*array)?"
)


def _array(values: Sequence[Any]) -> str:
    """The literal of an array in PostgreSQL."""

    def element(value: Any) -> str:
        if value is None or isinstance(value, list):
            return "NULL" if value is None else _array(value)
        text = value if isinstance(value, str) else encode(value).decode()
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'

    return "{" + ",".join(map(element, values)) + "}"


def _text_of(content: bytes) -> str:
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise Refused("an attachment that is not UTF-8 needs a column of the type bytea") from None
