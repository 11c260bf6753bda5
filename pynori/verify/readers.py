"""Reads the rows of a SQL target, and computes how the target would store the rows of a script.

Only the target database knows how it rounds, pads and converts values. So the expected rows are inserted into a
temporary table that has the column types of the real one, with the same statements that the task uses. Both tables are
then read in the same lossless form, and their rows can be compared exactly.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, ClassVar, Final, NamedTuple

from pynori.etl.targets.dialects import Column, Dialect, MySql, PostgreSql, Relation, Sqlite
from pynori.etl.targets.sql_catalogs import MySqlCatalog
from pynori.letters import to_lower
from pynori.sql.addresses import Kind, SqlAddress
from pynori.sql.connections import quote_name, sql_errors

Row = tuple[Any, ...]  # the id, and the values of some columns

_EXPECTED: Final = "pynori_expected"
_MYSQL_GEOMETRY: Final = ("geom", "point", "linestring", "polygon", "multi")  # these types have no cast


class Group(NamedTuple):
    """Rows whose fields have the same names."""

    ids: list[str]  # of their documents
    rows: list[dict[str, Any]]
    defaults: Mapping[Column, str]  # the other columns that are compared, each with the SQL for its value


class Reader(Dialect):
    """A connection to a SQL target for verification. Call its methods within a transaction that is rolled back."""

    temporary_schema: ClassVar[str] = ""
    drop: ClassVar[str] = "DROP TABLE IF EXISTS"
    has_copy: ClassVar[bool] = False
    locking = ""

    def count_rows(self, relation: Relation, ids: Sequence[str], only_updatable: bool = False) -> dict[str, int]:
        """Count the rows of each id. `only_updatable` is ignored, since finding that out would lock the rows."""
        return super().count_rows(relation, ids)

    def stored(self, relation: Relation, columns: Sequence[Column], ids: Sequence[str], count_max: int) -> list[Row]:
        """Return the rows that the task would replace for these ids. It stops once it has more than `count_max`."""
        rows: list[Row] = []
        select = self._select(relation, columns)
        for condition, parameters in self._matching(relation, ids):
            # The type of the column may refuse an id, which is then the document's fault.
            self._cursor.execute(f"{select} WHERE {condition} LIMIT {count_max + 1 - len(rows)}", parameters)
            rows += _with_string_ids(self._cursor.fetchall())
            if len(rows) > count_max:
                break
        return rows

    def has_exactly(self, relation: Relation, columns: Sequence[Column], ids: Sequence[str], group: Group) -> bool:
        """Return True if the ids are known to have exactly the rows of `group`. Raises: Refused.

        This is an optional fast path. After False, the caller has to read the rows and compare them.
        """
        return False

    def converted(self, relation: Relation, columns: Sequence[Column], groups: Sequence[Group]) -> list[list[Row]]:
        """Return the rows of each group as the table would hold them. Raises: Refused."""
        temporary = self._temporary_like(relation, columns)
        converted = []
        for group in groups:
            self._insert_group(temporary, group)
            converted.append(self._fetch(self._select(temporary, columns), []))
            if len(converted) < len(groups):
                self._execute(f"DELETE FROM {temporary.quoted}", [])
        return converted

    def spellings(self, relation: Relation, ids: Sequence[str]) -> list[str]:
        """Return the ids of the rows that the task would replace for these ids, as the table has them."""
        conditions = self._matching(relation, ids)
        return [id for condition, parameters in conditions for id in self._ids_where(relation, condition, parameters)]

    def id_pages(self, relation: Relation, count: int) -> Iterator[list[str]]:
        """Return all ids of a table. Each page has a transaction of its own."""
        name, select = self._name(relation.id_column), self._select(relation, ())
        condition = f"{name} IS NOT NULL"
        last: list[Any] = []
        while True:
            with self.transaction(keeps=False):
                rows = self._execute(f"{select} WHERE {condition} ORDER BY {name} LIMIT {count}", last)
                if not rows:
                    return
                condition, last = f"{name} > {self.mark}", list(rows[-1])
                # The collation may take other ids for equal to the last one, and the next page would leave them out.
                ids = [_id_of(id) for (id,) in rows] + self._ids_where(relation, f"{name} = {self.mark}", last)
            yield list(dict.fromkeys(ids))

    @abstractmethod
    def has_triggers(self, relation: Relation) -> bool:
        """Return whether a trigger may fill columns of a new row."""

    def _insert_group(self, temporary: Relation, group: Group) -> None:
        """Fill the empty temporary table, which has no defaults of its own."""
        self.insert(temporary, group.ids, group.rows)
        if group.defaults:
            values = (f"{self._name(column)} = {self._escaped(value)}" for column, value in group.defaults.items())
            self._execute(f"UPDATE {temporary.quoted} SET {', '.join(values)}", [])

    @abstractmethod
    def _distinct(self, column: Column) -> str:
        """Return an expression for the id that compares byte by byte."""

    def _exact(self, column: Column) -> str:
        """Return an expression that the driver reads without loss."""
        return self._name(column)

    def _temporary_like(self, relation: Relation, columns: Sequence[Column]) -> Relation:
        """Create an empty table with the types of some columns, and without their constraints."""
        temporary = relation._replace(quoted=self.temporary_schema + _EXPECTED, takes_copy=self.has_copy)
        names = ", ".join(f"target.{self._name(column)}" for column in (relation.id_column, *columns))
        # The outer join makes the columns nullable, for a group may lack some.
        source = f"(SELECT 1 AS one) one LEFT JOIN {self._escaped(relation.quoted)} target ON 1 = 0"
        self._execute(f"{self.drop} {temporary.quoted}", [])
        self._execute(f"CREATE TEMPORARY TABLE {_EXPECTED} AS SELECT {names} FROM {source} LIMIT 0", [])
        return temporary

    def _ids_where(self, relation: Relation, condition: str, parameters: Sequence[Any]) -> list[str]:
        select = f"SELECT DISTINCT {self._distinct(relation.id_column)} FROM {self._escaped(relation.quoted)}"
        return [id for (id,) in self._fetch(f"{select} WHERE {condition}", parameters)]

    def _select(self, relation: Relation, columns: Sequence[Column]) -> str:
        listed = ", ".join([f"{self._exact(relation.id_column)} AS pynori_id", *map(self._exact, columns)])
        return f"SELECT {listed} FROM {self._escaped(relation.quoted)}"

    def _fetch(self, statement: str, parameters: Sequence[Any]) -> list[Row]:
        return _with_string_ids(self._execute(statement, parameters))

    def _execute(self, statement: str, parameters: Sequence[Any]) -> Sequence[Row]:
        """Run a statement that has no values of documents, so that none is to blame for an error. Raises: SqlFailed."""
        with sql_errors(self.address, "cannot verify"):
            self._cursor.execute(statement, parameters)
            return self._cursor.fetchall() if self._cursor.description else []


class PostgreSqlReader(Reader, PostgreSql):
    temporary_schema = "pg_temp."
    has_copy = True

    def _begin(self) -> None:
        super()._begin()
        self._cursor.execute("SET LOCAL extra_float_digits = 3; SET LOCAL client_min_messages = warning")

    def has_triggers(self, relation: Relation) -> bool:
        """Return whether the table or a partition has a trigger on INSERT, which sets the value 4 in `tgtype`."""
        statement = """
            SELECT 1 FROM pg_trigger WHERE NOT tgisinternal AND tgtype & 4 = 4
            AND (tgrelid = to_regclass(%s) OR tgrelid IN (SELECT relid FROM pg_partition_tree(to_regclass(%s))))
        """
        return bool(self._execute(statement, [relation.quoted, relation.quoted]))

    def _distinct(self, column: Column) -> str:
        return f'{self._exact(column)} COLLATE "C"'

    def _exact(self, column: Column) -> str:
        return f"{self._name(column)}::text"


class MySqlReader(Reader, MySql):
    drop = "DROP TEMPORARY TABLE IF EXISTS"

    def has_exactly(self, relation: Relation, columns: Sequence[Column], ids: Sequence[str], group: Group) -> bool:
        """Compare the sums of the rows' hashes on the server, because the driver reads rows slowly."""
        hashed = (relation.id_column, *columns)
        if any(column.type.startswith(_MYSQL_GEOMETRY) for column in hashed):
            return False
        is_text = "char" in relation.id_column.type or "text" in relation.id_column.type
        if not is_text or any(id.endswith(" ") for id in ids):  # only the rows show whether the column changes an id
            return False
        values = ", ".join(f"QUOTE(CAST({self._exact(column)} AS BINARY))" for column in hashed)
        row_hash = f"SHA2(IFNULL(CONCAT({values}), RAND()), 224)"  # a row beyond max_allowed_packet equals none
        select = f"SELECT IFNULL(SUM(CAST(CONV(LEFT({row_hash}, 16), 16, 10) AS UNSIGNED)), 0) FROM"
        temporary = self._temporary_like(relation, columns)
        self._insert_group(temporary, group)
        expected = int(self._execute(f"{select} {temporary.quoted}", [])[0][0])
        stored = 0
        for condition, parameters in self._matching(relation, ids):
            statement = f"{select} {self._escaped(relation.quoted)} WHERE {condition}"
            stored += int(self._execute(statement, parameters)[0][0])
        return stored == expected != 0

    def has_triggers(self, relation: Relation) -> bool:
        assert isinstance(self.catalog, MySqlCatalog)
        statement = """
            SELECT 1 FROM information_schema.TRIGGERS
            WHERE EVENT_OBJECT_SCHEMA = %s AND EVENT_OBJECT_TABLE = %s AND EVENT_MANIPULATION = 'INSERT'
        """
        return bool(self._execute(statement, self.catalog.locate(relation.quoted)))

    def _distinct(self, column: Column) -> str:
        is_text = "char" in column.type or "text" in column.type
        name = self._name(column)
        return f"CAST(CONVERT({name} USING utf8mb4) AS BINARY)" if is_text else name

    def _exact(self, column: Column) -> str:
        """Read a FLOAT as a double, since the server would print only six of its digits."""
        return f"{self._name(column)} + 0e0" if column.type.startswith("float") else self._name(column)


class SqliteReader(Reader, Sqlite):
    temporary_schema = "temp."

    def _begin(self) -> None:
        """Begin a transaction without a write lock. Temporary tables stay in memory, to keep documents off the disk."""
        self._cursor.execute("PRAGMA temp_store = MEMORY")
        self._cursor.execute("BEGIN")

    def has_triggers(self, relation: Relation) -> bool:
        name = self.catalog.layout(relation.quoted).name
        triggers = self._execute("SELECT tbl_name FROM sqlite_master WHERE type = 'trigger'", [])
        return any(to_lower(quote_name("sqlite", table)) == to_lower(name) for (table,) in triggers)

    def _distinct(self, column: Column) -> str:
        return f"{self._name(column)} COLLATE BINARY"


READERS: dict[Kind, Callable[[SqlAddress, str], Reader]] = {
    "postgresql": PostgreSqlReader,
    "mysql": MySqlReader,
    "sqlite": SqliteReader,
}


def _with_string_ids(rows: Sequence[Row]) -> list[Row]:
    return [row if type(row[0]) is str else (_id_of(row[0]), *row[1:]) for row in rows]


def _id_of(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
