"""The statements of SQL ETL in PostgreSQL, MySQL and SQLite.

Values travel as parameters or as the data of COPY. Names come from the database's own catalog, and are quoted.
"""

from __future__ import annotations

import hashlib
import re
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC
from decimal import Decimal
from operator import itemgetter
from types import NoneType
from typing import Any, ClassVar, Final, NamedTuple

from pynori import limits
from pynori.errors import SqlFailed
from pynori.etl.targets.base import METADATA, Refused, encode
from pynori.etl.targets.sql_catalogs import Catalog, Layout, MySqlCatalog, PostgreSqlCatalog, Reference, SqliteCatalog
from pynori.etl.targets.sql_faults import refusal_of
from pynori.etl.targets.sql_numbers import exactness_test
from pynori.letters import to_lower
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.sql.addresses import Kind, SqlAddress
from pynori.sql.connections import connect, driver_error, quote_name, sql_errors

Row = Sequence[Any]  # or a column
IDS_PER_STATEMENT: Final = 500  # where each is a parameter
_COPY_ESCAPES: Final = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n", "\r": "\\r"})
_WITH_ZONE: Final = re.compile(r"(?i)(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d)?)(\.\d+)? ?(Z|[-+]\d\d(?::?\d\d)?)")
_MYSQL_INTEGER_TYPE: Final = re.compile(r"(?:tiny|small|medium|big)?int|bit|year")
_MYSQL_NUMBER_TYPE: Final = re.compile(r"(?:tiny|small|medium|big)?int|decimal|float|double|bit|year")
# Strings that MySQL reads to their end.
_NUMBER: Final = re.compile(r"[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,3})?")
_DATE_OR_TIME: Final = re.compile(
    r"[0-9]+(?:[-/.][0-9]+){0,2}(?:[T ][0-9]+(?::[0-9]+){0,2}(?:\.[0-9]+)?(?:Z|[-+][0-9:]+)?)?"
    r"|-?[0-9]+(?::[0-9]+){1,2}(?:\.[0-9]+)?"
)
_WITHOUT_ZONE: Final = ("timestamp without time zone", "date")  # PostgreSQL drops the offset of their values


class Column(NamedTuple):
    name: str
    type: str  # in lower case, as the catalog has it
    rounding_type: str = ""  # with its precision, if a value has to be cast to that to equal what is stored


class Relation(NamedTuple):
    """A table or a view of the target."""

    quoted: str
    id_column: Column
    columns: dict[str, Column]  # by name, and by the name in lower case
    takes_copy: bool = False
    is_view: bool = False


class Dialect(ABC):
    """One connection to a SQL database, with the statements that ETL runs on it. Its methods raise SqlFailed.

    owner: names the script. No two transactions of one owner run at once.

    The methods that take `ids` work on the rows whose id column has one of these document ids. A `key` is a list of
    columns that tells the rows of one document apart. Subclasses override what differs in their database.
    """

    mark: ClassVar[str] = "%s"  # the placeholder of a parameter
    # The ending of an INSERT that leaves out a row which violates a unique key.
    skipping: ClassVar[str] = " ON CONFLICT DO NOTHING"
    locking: ClassVar[str] = ""  # makes a SELECT wait for the transactions that are writing its rows
    as_string: ClassVar[str] = "{}"  # the form in which a column is read to be compared with ids
    catalog_class: ClassVar[type[Catalog]]

    def __init__(self, address: SqlAddress, owner: str) -> None:
        self.address = address
        self._owner = owner
        self._error = driver_error(address.kind)
        self._connection = connect(address)
        self._cursor = self._connection.cursor()
        self.catalog = self.catalog_class(self._cursor)

    def close(self) -> None:
        with suppress(self._error, OSError):
            self._connection.close()

    @contextmanager
    def transaction(self, keeps: bool) -> Iterator[None]:
        """Run the block in a transaction, which is committed if `keeps` is true. Raises: Refused, SqlFailed."""
        with sql_errors(self.address, "cannot write to"):
            self._begin()
            try:
                yield
                self._cursor.execute("COMMIT" if keeps else "ROLLBACK")
            except (self._error, Refused) as error:
                refusal = self._refusal(error)
                self._connection.rollback()
                raise refusal from None

    @contextmanager
    def savepoint(self) -> Iterator[None]:
        """Undo the statements of the block if they are refused, and keep the transaction. Raises: Refused."""
        self._cursor.execute("SAVEPOINT document")
        try:
            yield
        except (self._error, Refused) as error:
            refusal = self._refusal(error)
            self._cursor.execute("ROLLBACK TO SAVEPOINT document")
            raise refusal from None
        self._cursor.execute("RELEASE SAVEPOINT document")

    @abstractmethod
    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        """Look up a table, or return None. is_quoted: the name is case-sensitive where the database allows that."""

    def delete(self, relation: Relation, ids: Sequence[str]) -> None:
        for condition, parameters in self._matching(relation, ids):
            self._cursor.execute(f"DELETE FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)

    def present(self, relation: Relation, ids: Sequence[str]) -> set[str]:
        """Return those of the ids that have rows, as the table spells them."""
        present_ids, column = set[str](), self._name(relation.id_column)
        for condition, parameters in self._matching(relation, ids):
            self._cursor.execute(f"SELECT {column} FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)
            present_ids.update(str(id) for (id,) in self._cursor.fetchall())
        return present_ids

    def count_rows(self, relation: Relation, ids: Sequence[str], only_updatable: bool = False) -> dict[str, int]:
        """Return how many rows each id has, for those that have some.

        only_updatable: count the rows that the policies of PostgreSQL let the user update, and lock them.
        """
        locking = " FOR NO KEY UPDATE" if only_updatable else self.locking
        stored = self._stored_ids(relation, ids, locking)
        if not stored or stored.keys() <= set(ids):
            return stored
        ids_by_lower_case = {to_lower(id): id for id in ids}
        if len(ids_by_lower_case) == len(ids) and all(to_lower(id) in ids_by_lower_case for id in stored):
            return Counter(ids_by_lower_case[to_lower(id)] for id in stored.elements())
        return {id: count for id in ids if (count := self._stored_ids(relation, [id], locking).total())}

    def has_row(self, relation: Relation, id: str, key: Sequence[Column], values: Row) -> bool:
        """Return whether a document has a row with these values in the columns of a key."""
        condition, parameters = self._row_matching(relation, id, key, values)
        self._cursor.execute(f"SELECT 1 FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)
        return bool(self._cursor.fetchall())

    def delete_others(self, relation: Relation, id: str, key: Sequence[Column], kept: Sequence[Row]) -> None:
        """Delete the rows of a document whose values in the columns of a key are not among `kept`."""
        condition, parameters = self._others_matching(relation, id, key, kept)
        self._cursor.execute(f"DELETE FROM {self._escaped(relation.quoted)} WHERE {condition}", parameters)

    def has_others(self, relation: Relation, id: str, key: Sequence[Column], kept: Sequence[Row]) -> bool:
        """Return whether `delete_others` would delete a row."""
        condition, parameters = self._others_matching(relation, id, key, kept)
        self._cursor.execute(f"SELECT 1 FROM {self._escaped(relation.quoted)} WHERE {condition} LIMIT 1", parameters)
        return bool(self._cursor.fetchall())

    def update_others(
        self, relation: Relation, id: str, key: Sequence[Column], kept: Sequence[Row], column: Column, value: Any
    ) -> None:
        """Set a column in the rows that `delete_others` would delete."""
        condition, parameters = self._others_matching(relation, id, key, kept)
        statement = f"UPDATE {self._escaped(relation.quoted)} SET {self._equation(column)} WHERE {condition}"
        self._cursor.execute(statement, [*self._values([column], [value]), *parameters])

    def is_referred_to(
        self,
        relation: Relation,
        ids: Sequence[str],
        reference: Reference,
        among: tuple[Relation, Sequence[str]] | None = None,
        kept: tuple[Sequence[Column], Sequence[Row]] | None = None,
    ) -> bool:
        """Return whether a foreign key points to some row of these documents.

        among: the table that has the foreign key, and the only documents whose rows count there.
        kept: for a single document, a key and the values of those of its rows that do not count.
        """
        targets = [self._others_matching(relation, ids[0], *kept)] if kept else self._matching(relation, ids)
        filters = list(self._matching(*among)) if among else [("1 = 1", [])]
        own = ", ".join(self._escaped(quote_name(self.address.kind, name)) for name in reference.columns)
        referenced = ", ".join(self._escaped(quote_name(self.address.kind, name)) for name in reference.referenced)
        for condition, parameters in targets:
            rows = f"SELECT {referenced} FROM {self._escaped(relation.quoted)} WHERE {condition}"
            select = f"SELECT 1 FROM {self._escaped(reference.table)} WHERE ({own}) IN ({rows})"
            for owners, owner_parameters in filters:
                self._cursor.execute(f"{select} AND {owners} LIMIT 1", [*parameters, *owner_parameters])
                if self._cursor.fetchall():
                    return True
        return False

    def first_ids(self, relation: Relation) -> list[Any]:
        """Return the id of one row of a table, or nothing if no row has one."""
        id = self._name(relation.id_column)
        self._cursor.execute(f"SELECT {id} FROM {self._escaped(relation.quoted)} WHERE {id} IS NOT NULL LIMIT 1", [])
        return [value for (value,) in self._cursor.fetchall()]

    def first_ids_with_value(self, relation: Relation, layout: Layout, column: Column, default: str) -> list[Any]:
        """Return the id of one row that has another value in a column than its default, given as SQL, or nothing."""
        id = self._name(relation.id_column)
        condition = f"{id} IS NOT NULL AND {self._differs(column, layout, self._escaped(default))}"
        self._cursor.execute(f"SELECT {id} FROM {self._escaped(relation.quoted)} WHERE {condition} LIMIT 1", [])
        return [value for (value,) in self._cursor.fetchall()]

    def has_values(self, relation: Relation, layout: Layout, ids: Sequence[str], column: Column, default: str) -> bool:
        """Return whether some row of these documents has another value in a column than its default, given as SQL."""
        differs = self._differs(column, layout, self._escaped(default))
        for condition, parameters in self._matching(relation, ids):
            statement = f"SELECT 1 FROM {self._escaped(relation.quoted)} WHERE {differs} AND {condition} LIMIT 1"
            self._cursor.execute(statement, parameters)
            if self._cursor.fetchall():
                return True
        return False

    def greatest(self, relation: Relation, column: Column) -> Any:
        self._cursor.execute(f"SELECT max({self._name(column)}) FROM {self._escaped(relation.quoted)}", [])
        return self._cursor.fetchall()[0][0]

    def probe(self, relation: Relation, deletes: bool, updates: bool) -> None:
        """Run INSERT, and DELETE and UPDATE if asked, on no rows. A failure shows that the table is to blame."""
        table, id = self._escaped(relation.quoted), self._name(relation.id_column)
        self._cursor.execute(f"INSERT INTO {table} ({id}) SELECT NULL FROM (SELECT 1) one WHERE 1 = 0", [])
        if deletes:
            self._cursor.execute(f"DELETE FROM {table} WHERE 1 = 0", [])
        if updates:
            self._cursor.execute(f"UPDATE {table} SET {id} = {id} WHERE 1 = 0", [])

    def columns_of(self, relation: Relation, names: Iterable[str]) -> dict[Column, str]:
        """Return the columns to which fields are loaded, each with the name of its field. Raises: Refused."""
        fields: dict[Column, str] = {}
        for name in names:
            column = relation.columns.get(name) or relation.columns.get(to_lower(name))
            if column is None and name != METADATA:
                raise Refused(f"the table {relation.quoted} has no column '{name[:60]}'")
            if column in fields or column == relation.id_column:
                raise Refused(f"two fields are loaded to the column '{name[:60]}' of {relation.quoted}")
            if column is not None:
                fields[column] = name
        return fields

    def insert(self, relation: Relation, ids: Row, rows: Sequence[dict[str, Any]], skips: bool = False) -> None:
        """Insert rows that all have the same fields. skips: leave out a row that violates a unique key."""
        if not rows:
            return
        fields = self.columns_of(relation, rows[0])
        self._refuse_changed_numbers(fields, rows)
        values = [list(map(itemgetter(name), rows)) for name in fields.values()]
        self._insert(relation, [relation.id_column, *fields], [ids, *values], skips)

    def update(
        self,
        relation: Relation,
        layout: Layout,
        ids: Sequence[str],
        rows: Sequence[dict[str, Any]],
        absent: Sequence[Column],
        key: Sequence[Column] = (),
    ) -> int:
        """Give the stored rows with these ids and keys the values of `rows`, and `absent` columns their defaults.

        Returns how many rows were updated. Those that had the values already may not count.
        """
        fields = self.columns_of(relation, rows[0])
        self._refuse_changed_numbers(fields, rows)
        # Text columns of the key are updated too, since a collation can take two spellings of a key for equal.
        spelled = {column for column in key if _is_text(column)}
        spelled = {column for column in spelled if not layout.attributes[column.name].is_automatic}
        columns = [column for column in fields if column not in key or column in spelled]
        assignments = [*map(self._equation, columns), *self._resets(layout, absent)]
        if not assignments:
            return 0
        parameters: list[Row] = []
        for id, row in zip(ids, rows, strict=True):
            condition, identifying = self._row_matching(relation, id, key, [row[fields[column]] for column in key])
            parameters.append([*self._values(columns, [row[fields[column]] for column in columns]), *identifying])
        statement = f"UPDATE {self._escaped(relation.quoted)} SET {', '.join(assignments)} WHERE {condition}"
        self._cursor.executemany(statement, self._checked(parameters))
        return int(self._cursor.rowcount)

    def _insert(self, relation: Relation, columns: list[Column], values: list[Row], skips: bool) -> None:
        """Insert rows that are given by column: `values` has one list for each of `columns`."""
        head = f"INSERT INTO {self._escaped(relation.quoted)} ({', '.join(map(self._name, columns))})"
        ending = self.skipping.format(id=self._name(relation.id_column)) if skips else ""
        converted = (
            [self._value(_unwrapped(value), column) for value in column_values]
            for column, column_values in zip(columns, values, strict=True)
        )
        statement = f"{head} VALUES ({', '.join([self.mark] * len(columns))}){ending}"
        self._cursor.executemany(statement, self._checked(list(zip(*converted, strict=True))))

    @abstractmethod
    def _begin(self) -> None: ...

    @abstractmethod
    def _differs(self, column: Column, layout: Layout, default: str) -> str:
        """Return the condition that a column does not have the value of its constant default."""

    def _refuse_changed_numbers(self, fields: dict[Column, str], rows: Sequence[dict[str, Any]]) -> None:
        """Raise Refused if a column would store another number than a row has (see `sql_numbers.py`)."""
        for column, name in fields.items():
            column_type = column.rounding_type or column.type
            is_exact = exactness_test(self.address.kind, column_type)
            if is_exact is None:
                continue
            for row in rows:
                value = _unwrapped(row[name])
                if isinstance(value, int | Decimal) and not is_exact(value):
                    raise Refused(
                        f"the column '{column.name}' ({column_type}) would round {value!s:.40}. Change its type, or "
                        "round the number in the script."
                    )

    def _refusal(self, error: Exception) -> Refused:
        """Return what an error means for the documents. Raises the error again if it is an outage."""
        refusal = error if isinstance(error, Refused) else refusal_of(error, self.address)
        if refusal is None:
            raise error
        return refusal

    def _stored_ids(self, relation: Relation, ids: Sequence[str], locking: str) -> Counter[str]:
        """Count the rows of the ids, by the spelling that the table has."""
        stored = Counter[str]()
        select = f"SELECT {self.as_string.format(self._name(relation.id_column))} FROM {self._escaped(relation.quoted)}"
        for condition, parameters in self._matching(relation, ids):
            self._cursor.execute(f"{select} WHERE {condition}{locking}", parameters)
            stored.update(str(id) for (id,) in self._cursor.fetchall())
        return stored

    def _row_matching(self, relation: Relation, id: str, key: Sequence[Column], values: Row) -> tuple[str, Row]:
        """Return the condition, with its parameters, for a document's rows that have these values in a key."""
        ((condition, parameters),) = self._matching(relation, [id])
        return " AND ".join([condition, *map(self._comparison, key)]), [*parameters, *self._values(key, values)]

    def _others_matching(
        self, relation: Relation, id: str, key: Sequence[Column], kept: Sequence[Row]
    ) -> tuple[str, Row]:
        """Return the condition, with its parameters, for a document's rows whose keys are not among `kept`."""
        ((condition, parameters),) = self._matching(relation, [id])
        cases = f"WHEN {' AND '.join(map(self._comparison, key))} THEN 0 " * len(kept)
        values = [value for row in kept for value in self._values(key, row)]
        return f"{condition} AND CASE {cases}ELSE 1 END = 1", [*parameters, *values]

    def _equation(self, column: Column) -> str:
        return f"{self._name(column)} = {self.mark}"

    def _comparison(self, column: Column) -> str:
        if column.rounding_type:
            return f"{self._name(column)} = CAST({self.mark} AS {column.rounding_type})"
        return self._equation(column)

    def _resets(self, layout: Layout, columns: Sequence[Column]) -> list[str]:
        """Return the assignments that set columns to their defaults."""
        return [f"{self._name(column)} = {layout.attributes[column.name].default}" for column in columns]

    def _values(self, columns: Sequence[Column], values: Row) -> list[Any]:
        return [self._value(_unwrapped(value), column) for column, value in zip(columns, values, strict=True)]

    def _value(self, value: Any, column: Column) -> Any:
        """Convert a JSON value, or the bytes of an attachment, to a parameter for a column."""
        return encode(value).decode() if isinstance(value, dict | list) else value

    def _checked(self, rows: list[Row]) -> list[Row]:
        """Return the rows, or raise Refused if one is too large for the server."""
        return rows

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        """Yield conditions that together select the rows of the ids, each with its parameters."""
        for start in range(0, len(ids), IDS_PER_STATEMENT):
            part = ids[start : start + IDS_PER_STATEMENT]
            yield f"{self._name(relation.id_column)} IN ({', '.join([self.mark] * len(part))})", part

    def _name(self, column: Column) -> str:
        return self._escaped(quote_name(self.address.kind, column.name))

    def _escaped(self, text: str) -> str:
        """Double the percent signs in a name, if the driver would take them for placeholders."""
        return text.replace("%", "%%") if self.mark == "%s" else text

    def _rounding_type(self, type: str, *description: Any) -> str:
        """Return a column's `Column.rounding_type`. description: the rest of the column's row in the catalog."""
        return ""

    def _described(
        self, quoted: str, id_column: str, found: Sequence[Row], takes_copy: bool = False, is_view: bool = False
    ) -> Relation | None:
        """Build a Relation from the catalog's rows, which begin with a column's name and type. None: there are none."""
        table_columns = [Column(name, to_lower(type), self._rounding_type(type, *rest)) for name, type, *rest in found]
        columns = {to_lower(described.name): described for described in table_columns} | {
            described.name: described for described in table_columns
        }
        column = columns.get(id_column) or columns.get(to_lower(id_column))
        if table_columns and column is None:
            raise SqlFailed(f"the table {quoted} in {self.address} has no column '{id_column}' for the document's id")
        return column and Relation(quoted, column, columns, takes_copy, is_view)


class PostgreSql(Dialect):
    as_string = "{}::text"
    catalog_class = PostgreSqlCatalog
    _CATALOG: Final = """
        SELECT a.attname, format_type(coalesce(nullif(t.typbasetype, 0), t.oid), NULL),
               c.relkind IN ('r', 'p') AND NOT c.relrowsecurity AND NOT c.relhasrules, c.relkind = 'v',
               format_type(coalesce(nullif(t.typbasetype, 0), t.oid), greatest(a.atttypmod, t.typtypmod))
        FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid JOIN pg_type t ON t.oid = a.atttypid
        WHERE c.oid = to_regclass(%s) AND a.attnum > 0 AND NOT a.attisdropped
    """

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        """Look up a table. `Orders` also finds `orders`, which an unquoted `CREATE TABLE Orders` makes."""
        for spelling in (name, to_lower(name)) if is_quoted else (to_lower(name),):
            quoted = quote_name("postgresql", *spelling.split("."))
            if catalog_rows := self._cursor.execute(self._CATALOG, [quoted]).fetchall():
                return self._described(quoted, id_column, catalog_rows, *catalog_rows[0][2:4])
        return None

    def _rounding_type(self, type: str, *description: Any) -> str:
        sized_type: str = description[-1]
        return sized_type if sized_type != type and type.startswith(("numeric", "time", "interval")) else ""

    def update(
        self,
        relation: Relation,
        layout: Layout,
        ids: Sequence[str],
        rows: Sequence[dict[str, Any]],
        absent: Sequence[Column],
        key: Sequence[Column] = (),
    ) -> int:
        """Update all rows with one statement, which gets an array for each column."""
        fields = self.columns_of(relation, rows[0])
        casts = [self._escaped(layout.attributes[column.name].cast) for column in (relation.id_column, *fields)]
        if key or not fields or not all(casts):
            return super().update(relation, layout, ids, rows, absent, key)
        self._refuse_changed_numbers(fields, rows)
        arrays = [_strings(ids)]
        for column, name in fields.items():
            arrays.append(_strings(self._literals(column, list(map(itemgetter(name), rows)))))
        names = [f"c{index}" for index in range(len(arrays))]
        id, *values = (f"loaded.{name}::{cast}" for name, cast in zip(names, casts, strict=True))
        assignments = [f"{self._name(column)} = {value}" for column, value in zip(fields, values, strict=True)]
        assignments += self._resets(layout, absent)
        self._cursor.execute(
            f"UPDATE {self._escaped(relation.quoted)} stored SET {', '.join(assignments)}"
            f" FROM unnest({', '.join(['%s::text[]'] * len(arrays))}) loaded ({', '.join(names)})"
            f" WHERE stored.{self._name(relation.id_column)} = {id}",
            arrays,
        )
        return int(self._cursor.rowcount)

    def _begin(self) -> None:
        """Begin a transaction, take the owner's advisory lock, and turn synchronous_commit on if it is off.

        Without the lock, a transaction could miss the rows of an earlier one that is still committing.

        Without synchronous_commit, a crash of the server could undo a batch whose position is stored.
        """
        # Prepare no statements: a plan made for an empty table would stay in use, and PgBouncer does not keep them.
        self._connection.prepare_threshold = None
        key = int.from_bytes(hashlib.sha256(self._owner.encode()).digest()[:7])
        self._cursor.execute(
            f"BEGIN; SET LOCAL TIME ZONE 'UTC';"
            f" SET LOCAL idle_in_transaction_session_timeout = {limits.ETL_TIMEOUT_MS};"
            f" SET LOCAL lock_timeout = {limits.ETL_TIMEOUT_MS};"
            " SELECT set_config('synchronous_commit', 'local', true)"
            " WHERE current_setting('synchronous_commit') = 'off';"
            f" SET CONSTRAINTS ALL DEFERRED; SELECT pg_advisory_xact_lock({key})"
        )

    def _differs(self, column: Column, layout: Layout, default: str) -> str:
        """Compare the strings, since some types have no equality."""
        type = self._escaped(column.rounding_type or layout.attributes[column.name].cast or column.type)
        return f"{self._name(column)}::text IS DISTINCT FROM CAST(({default}) AS {type})::text"

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        yield f"{self._name(relation.id_column)} = ANY(%s)", [_strings(ids)]

    def _insert(self, relation: Relation, columns: list[Column], values: list[Row], skips: bool) -> None:
        if skips or not relation.takes_copy:
            super()._insert(relation, columns, values, skips)
            return
        texts = [self._copy_texts(column, column_values) for column, column_values in zip(columns, values, strict=True)]
        data = "\n".join(map("\t".join, zip(*texts, strict=True))) + "\n"
        if "\0" in data:
            raise Refused("PostgreSQL cannot store a NUL character")
        names = ", ".join(quote_name("postgresql", column_to_copy.name) for column_to_copy in columns)
        with self._cursor.copy(f"COPY {relation.quoted} ({names}) FROM STDIN") as copy:
            copy.write(data.encode())

    def _literals(self, column: Column, values: Row) -> Sequence[str | None]:
        """Return the values of a column as literals, with fast paths for plain strings and integers."""
        types = set(map(type, values))
        if types == {str} and not column.type.startswith(_WITHOUT_ZONE):
            return values
        if types == {int}:
            return list(map(str, values))
        return [self._value(_unwrapped(value), column) for value in values]

    def _copy_texts(self, column: Column, values: Row) -> Sequence[str]:
        """Return the values of a column in the text format of COPY, with fast paths for plain strings and numbers."""
        types = set(map(type, values))
        if types == {str} and not column.type.startswith(_WITHOUT_ZONE):
            joined = "".join(values)
            if not any(special in joined for special in "\\\t\n\r"):
                return values
        elif types <= {int, NoneType} or (
            types <= {int, Decimal, NoneType} and not column.type.endswith(("int", "integer"))
        ):
            return (
                ["\\N" if value is None else str(value) for value in values]
                if NoneType in types
                else [*map(str, values)]
            )
        texts = (self._value(_unwrapped(value), column) for value in values)
        return ["\\N" if text is None else text.translate(_COPY_ESCAPES) for text in texts]

    def _value(self, value: Any, column: Column) -> str | None:
        """Return a value as a literal of the column's type."""
        if isinstance(value, str) and "\0" in value:
            raise Refused("PostgreSQL cannot store a NUL character")
        if column.type.startswith(_WITHOUT_ZONE):
            value = _in_utc(value)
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
    locking = " FOR UPDATE"
    as_string = "CONVERT({} USING utf8mb4)"
    catalog_class = MySqlCatalog
    _packet_size_bytes = 0

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        quoted = quote_name("mysql", *name.split("."))
        try:
            self._cursor.execute(f"SHOW COLUMNS FROM {quoted}")
        except self._error as error:
            # ER_NO_SUCH_TABLE.
            if error.args[0] == 1146:
                return None
            raise
        return self._described(quoted, id_column, self._cursor.fetchall())

    def _begin(self) -> None:
        """Begin a transaction. The first also sets UTC and the strict mode, without which a long value would be cut."""
        if not self._packet_size_bytes:
            self._cursor.execute("SET time_zone = '+00:00', sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES')")
            self._cursor.execute("SELECT @@max_allowed_packet")
            (self._packet_size_bytes,) = self._cursor.fetchone()
            self._cursor.max_stmt_length = min(self._cursor.max_stmt_length, self._packet_size_bytes // 2)
        self._cursor.execute("BEGIN")

    def _matching(self, relation: Relation, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[Any]]]:
        """Yield conditions for the rows of the ids that keep MySQL's loose comparisons from selecting other rows.

        The usual collations ignore accents and trailing spaces. Compared with a number or a date, a string counts only
        as far as it can be read as one, so '7-draft' equals 7.
        """
        column = relation.id_column
        exact = f"CAST(LOWER(CONVERT({self._name(column)} USING utf8mb4)) AS BINARY)"
        for condition, part in super()._matching(relation, ids):
            if _is_text(column):
                stored = [id.rstrip(" ") for id in part] if column.type.startswith("char") else part
                yield f"{condition} AND {exact} IN ({', '.join(['LOWER(%s)'] * len(part))})", [*part, *stored]
            else:
                yield condition, [self._comparable_id(column, id) for id in part]

    def _differs(self, column: Column, layout: Layout, default: str) -> str:
        name = self._name(column)
        return f"{name} IS NOT NULL" if default == "NULL" else f"NOT {name} <=> DEFAULT({name})"

    def _comparable_id(self, column: Column, id: str) -> str | Decimal | None:
        """Return an id as a parameter, or None, which equals nothing, if the column's type cannot read all of it."""
        if _MYSQL_NUMBER_TYPE.match(column.type):
            return Decimal(id) if _NUMBER.fullmatch(id) else None
        if column.type.startswith(("date", "time")):
            return id if _DATE_OR_TIME.fullmatch(id) else None
        return id

    def _insert(self, relation: Relation, columns: list[Column], values: list[Row], skips: bool) -> None:
        """Insert rows, but refuse an id that the column's type cannot hold, since the row could not be found again."""
        column = relation.id_column
        if not _is_text(column) and any(self._comparable_id(column, id) is None for id in values[0]):
            raise Refused(f"the id does not fit the column '{column.name}' of {relation.quoted}, a {column.type}")
        super()._insert(relation, columns, values, skips)

    def _value(self, value: Any, column: Column) -> Any:
        """Return a value as a parameter. A timestamp is converted to UTC, since MySQL's types take no offset.

        Raises Refused for a fraction in an integer column, which MySQL would round even in its strict mode.
        """
        if isinstance(value, Decimal | str) and _MYSQL_INTEGER_TYPE.match(column.type) and _has_fraction(value):
            raise Refused(f"the column '{column.name}' ({column.type}) takes only whole numbers, got {value!s:.40}")
        if isinstance(value, str) and column.type.startswith(("date", "timestamp")) and _WITH_ZONE.fullmatch(value):
            with suppress(ValueError):
                return parse_timestamp(_in_utc(value))
        if isinstance(value, Decimal) and abs(value.adjusted()) > 30:
            return str(value)  # the driver would write all its zeros
        return super()._value(value, column)

    def _checked(self, rows: list[Row]) -> list[Row]:
        """Refuse a row larger than max_allowed_packet. The server would disconnect, which looks like an outage."""
        for row in rows:
            is_large = 8 * sum(len(value) for value in row if isinstance(value, str | bytes)) > self._packet_size_bytes
            if (
                is_large
                and len(self._cursor.mogrify("%s", [row]).encode(errors="replace")) + 4_096 > self._packet_size_bytes
            ):
                raise Refused(f"a row is larger than max_allowed_packet ({self._packet_size_bytes})")
        return rows


class Sqlite(Dialect):
    mark = "?"
    catalog_class = SqliteCatalog

    def relation(self, name: str, id_column: str, is_quoted: bool) -> Relation | None:
        columns = self._cursor.execute("SELECT name, type FROM pragma_table_info(?)", [name]).fetchall()
        kinds = self._cursor.execute("SELECT type FROM sqlite_master WHERE name = ? COLLATE NOCASE", [name]).fetchall()
        return self._described(quote_name("sqlite", name), id_column, columns, is_view=("view",) in kinds)

    def _begin(self) -> None:
        self._cursor.execute("BEGIN IMMEDIATE")
        self._cursor.execute("PRAGMA defer_foreign_keys = ON")

    def _differs(self, column: Column, layout: Layout, default: str) -> str:
        return f"{self._name(column)} IS NOT ({default})"

    def _value(self, value: Any, column: Column) -> Any:
        """Return a value as a parameter.

        A decimal or huge number becomes a float, but keeps its digits in a text column.
        """
        if isinstance(value, Decimal) or (isinstance(value, int) and not -(2**63) <= value < 2**63):
            is_text = any(word in column.type for word in ("char", "clob", "text"))
            return str(value) if is_text else float(Decimal(value))
        return super()._value(value, column)


DIALECTS: dict[Kind, Callable[[SqlAddress, str], Dialect]] = {
    "postgresql": PostgreSql,
    "mysql": MySql,
    "sqlite": Sqlite,
}


def _is_text(column: Column) -> bool:
    return "char" in column.type or "text" in column.type


def _has_fraction(value: Any) -> bool:
    """Return whether a value is a number that is not whole, or a string with one."""
    if isinstance(value, str) and _NUMBER.fullmatch(value.strip()):
        value = Decimal(value)
    return isinstance(value, Decimal) and value != value.to_integral_value()


def _unwrapped(value: Any) -> Any:
    """Return the value inside `{Type, Value, Size}`, a typed value of RavenDB's scripts, or else the value itself.

    The given type is ignored, because the type of the column decides on the conversion.
    """
    is_typed = (
        isinstance(value, dict) and value.keys() - {"Size"} == {"Type", "Value"} and isinstance(value["Type"], str)
    )
    return value["Value"] if is_typed and _TYPES.fullmatch(value["Type"]) else value


_TYPES: Final = re.compile(
    r"(?i)(?:array\s*\|\s*)?(?:(?:ansi)?string(?:fixedlength)?|n?(?:var)?char|text|u?int(?:16|32|64|eger)?|(?:small|big)int"
    r"|s?byte|bytea|binary|boolean|currency|money|decimal|numeric|double|single|real|date(?:time(?:2|offset)?)?"
    r"|time(?:stamp)?(?:tz)?|guid|uuid|xml|jsonb?)(?:\s*\|\s*array)?"
)


def _in_utc(value: Any) -> Any:
    """Return a timestamp with an offset, or a list of them, in UTC and without an offset. Leave other values alone."""
    if isinstance(value, list):
        return list(map(_in_utc, value))
    if isinstance(value, str) and (parts := _WITH_ZONE.fullmatch(value)):
        seconds, fraction, zone = parts.groups("")
        with suppress(ValueError, OverflowError):
            time = parse_timestamp(seconds + zone.upper()).astimezone(UTC)
            return time.replace(tzinfo=None).isoformat() + fraction
    return value


def _strings(values: Sequence[Any]) -> str:
    """Return the literal of an array of strings and nulls in PostgreSQL. Raises: Refused."""
    joined = "".join(filter(None, values))
    if "\0" in joined:
        raise Refused("PostgreSQL cannot store a NUL character")
    if not values or None in values or '"' in joined or "\\" in joined:
        return _array(values)
    return '{"' + '","'.join(values) + '"}'


def _array(values: Sequence[Any]) -> str:
    """Return the literal of a PostgreSQL array, which may be nested."""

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
