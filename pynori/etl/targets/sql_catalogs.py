"""Reads the description of a table from the catalog of PostgreSQL, MySQL or SQLite.

`sql_tables.py` needs a table's unique keys, its defaults and the foreign keys that point to it, in order to decide how
its rows can be changed.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections import defaultdict
from typing import Any, Final, NamedTuple

from pynori.letters import to_lower
from pynori.sql.connections import quote_name

_SQLITE_WORD: Final = re.compile(r"(?i)(?!(?:null|true|false|current_(?:date|time|timestamp))$)[^\W\d][\w$]*")
_SQLITE_QUOTED_WORD: Final = re.compile(r'"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^]]*]')
# A default that is a literal, as the catalogs print it: perhaps in parentheses, and in PostgreSQL with a cast.
_LITERAL: Final = re.compile(
    r"""\(*(?:[-+]?[\d.]+(?:e[-+]?\d+)?|[bx]?'(?:[^']|'')*'|null|true|false|array\[])\)*(?:::[\w .,"()[\]]+)?""",
    re.IGNORECASE,
)


class Attribute(NamedTuple):
    """How a column can be written."""

    is_nullable: bool
    has_default: bool
    is_automatic: bool  # the database numbers or computes it, or the user may not update it
    default: str = "DEFAULT"  # the SQL that gives it the value of a new row
    is_identity: bool = False  # COPY can give it a value, but UPDATE cannot
    cast: str = ""  # in PostgreSQL, a type to which a string can be cast without being cut


class Layout(NamedTuple):
    """A table or a view, with the names of columns as the catalog spells them."""

    name: str  # quoted, in the spelling of `Reference.table`
    attributes: dict[str, Attribute]
    keys: list[tuple[str, ...]]  # the unique ones that cover all rows and whole columns
    can_update: bool
    is_view: bool
    can_roll_back: bool = True
    has_policies: bool = False  # row-level security can make UPDATE and DELETE skip rows without an error
    intercepts_deletions: bool = False  # a trigger or a rule may keep a deleted row on purpose


class Reference(NamedTuple):
    """A foreign key that points to a table."""

    table: str  # which has the foreign key; quoted
    columns: tuple[str, ...]
    referenced: tuple[str, ...]
    follows_deletion: bool  # ON DELETE is CASCADE, SET NULL or SET DEFAULT
    hidden_oid: int | None = None  # of the table, if the user cannot read the foreign key in all its rows


class Catalog(ABC):
    """Reads the catalog through a cursor.

    Its methods take the quoted name of a table that exists, and raise the errors of the driver.
    """

    def __init__(self, cursor: Any) -> None:
        self._cursor = cursor

    @abstractmethod
    def layout(self, table: str) -> Layout: ...

    @abstractmethod
    def references(self, table: str) -> list[Reference]: ...

    def identity(self, table: str) -> str:
        """Return what tells a table from others of its name and outlasts ALTER TABLE, or "" if there is nothing."""
        return ""

    def constant_defaults(self, table: str) -> dict[str, str]:
        """Return the SQL for each column's default, by name. Expressions are left out, since their values may vary."""
        defaults = {name: "NULL" if default is None else default for name, default in self._defaults(table)}
        return {name: default for name, default in defaults.items() if _LITERAL.fullmatch(default)}

    @abstractmethod
    def _defaults(self, table: str) -> list[Any]:
        """Return each readable column that is not generated: its name, and the SQL for its default or None."""

    def count_changes(self, reference: Reference) -> int | None:
        """Return a number that grows when this transaction changes rows of a hidden table, or None if there is none."""
        return None

    def _rows(self, statement: str, *parameters: str) -> list[Any]:
        self._cursor.execute(statement, parameters)
        return list(self._cursor.fetchall())


class PostgreSqlCatalog(Catalog):
    # The bits 11 of a trigger's type are BEFORE, DELETE and FOR EACH ROW.
    _TABLE: Final = """
        SELECT c.oid::regclass::text, c.relkind = 'v',
               has_any_column_privilege(c.oid, 'UPDATE') AND pg_relation_is_updatable(c.oid, true) & 4 = 4,
               row_security_active(c.oid),
               c.relhasrules OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgtype & 11 = 11)
        FROM pg_class c WHERE c.oid = to_regclass(%s)
    """
    # A cast to a domain would cut a long string, and the errors of the types reg* look like missing objects.
    _COLUMNS: Final = """
        SELECT a.attname, NOT (a.attnotnull OR t.typnotnull), a.atthasdef,
               a.attidentity <> '' OR a.attgenerated <> '' OR NOT has_column_privilege(a.attrelid, a.attnum, 'UPDATE'),
               'DEFAULT', a.attidentity = 'a',
               CASE WHEN 'd' IN (base.typtype, item.typtype) OR base.typname ~ '^_?reg' THEN ''
                    ELSE format_type(base.oid, -1) END
        FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
        JOIN pg_type base ON base.oid = coalesce(nullif(t.typbasetype, 0), t.oid)
        LEFT JOIN pg_type item ON item.oid = base.typelem
        WHERE a.attrelid = to_regclass(%s) AND a.attnum > 0 AND NOT a.attisdropped
    """
    _KEYS: Final = """
        SELECT ARRAY(SELECT attname::text FROM pg_attribute
                     WHERE attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) ORDER BY attnum)
        FROM pg_index
        WHERE indrelid = to_regclass(%s) AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
        ORDER BY indisprimary DESC, indexrelid
    """
    # The partitions of a referring table have copies of its foreign key, which are left out.
    _REFERENCES: Final = """
        SELECT DISTINCT c.conrelid::regclass::text,
               ARRAY(SELECT attname::text FROM unnest(c.conkey) WITH ORDINALITY k (number, position)
                     JOIN pg_attribute ON attrelid = c.conrelid AND attnum = number ORDER BY position),
               ARRAY(SELECT attname::text FROM unnest(c.confkey) WITH ORDINALITY k (number, position)
                     JOIN pg_attribute ON attrelid = c.confrelid AND attnum = number ORDER BY position),
               c.confdeltype IN ('c', 'n', 'd'),
               CASE WHEN row_security_active(c.conrelid) OR NOT has_schema_privilege(c.connamespace, 'USAGE')
                         OR false IN (SELECT has_column_privilege(c.conrelid, number, 'SELECT')
                                      FROM unnest(c.conkey) number)
                    THEN c.conrelid END
        FROM pg_constraint c, to_regclass(%s) target
        WHERE c.contype = 'f' AND (c.confrelid = target OR c.confrelid IN (SELECT relid FROM pg_partition_tree(target)))
          AND NOT EXISTS (SELECT FROM pg_constraint p WHERE p.oid = c.conparentid AND p.conrelid <> c.conrelid)
    """
    _CHANGES: Final = """
        SELECT sum(pg_stat_get_xact_tuples_deleted(relid) + pg_stat_get_xact_tuples_updated(relid))::bigint
        FROM (SELECT %s::oid UNION SELECT relid::oid FROM pg_partition_tree(%s::oid)) tables (relid)
        WHERE current_setting('track_counts')::boolean
    """

    def identity(self, table: str) -> str:
        """Return the table's oid, which a standby and pg_upgrade keep. A view has no rows to lose."""
        rows = self._rows("SELECT oid::text FROM pg_class WHERE oid = to_regclass(%s) AND relkind IN ('r', 'p')", table)
        return rows[0][0] if rows else ""

    def schema_and_name(self, table: str) -> tuple[str, str]:
        """Return which existing table a quoted name stands for under this connection's search path."""
        statement = """
            SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = to_regclass(%s)
        """
        schema, name = self._rows(statement, table)[0]
        return schema, name

    def layout(self, table: str) -> Layout:
        ((name, is_view, can_update, has_policies, intercepts),) = self._rows(self._TABLE, table)
        attributes = {row[0]: Attribute(*row[1:]) for row in self._rows(self._COLUMNS, table)}
        keys = [tuple(columns) for (columns,) in self._rows(self._KEYS, table)]
        return Layout(
            name, attributes, keys, can_update, is_view, has_policies=has_policies, intercepts_deletions=intercepts
        )

    def _defaults(self, table: str) -> list[Any]:
        statement = """
            SELECT attname, coalesce(pg_get_expr(adbin, adrelid), pg_get_expr(typdefaultbin, 0))
            FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
            LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
            WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped
              AND attidentity = '' AND attgenerated = '' AND has_column_privilege(attrelid, attnum, 'SELECT')
        """
        return self._rows(statement, table)

    def references(self, table: str) -> list[Reference]:
        rows = self._rows(self._REFERENCES, table)
        return [Reference(name, tuple(own), tuple(referenced), *rest) for name, own, referenced, *rest in rows]

    def count_changes(self, reference: Reference) -> int | None:
        count: int | None = self._rows(self._CHANGES, str(reference.hidden_oid), str(reference.hidden_oid))[0][0]
        return count


class MySqlCatalog(Catalog):
    """MySQL's catalog. It sees foreign keys only in the same database, in tables where the user has a privilege."""

    _TABLE: Final = """
        SELECT t.TABLE_NAME, t.TABLE_TYPE = 'VIEW', e.TRANSACTIONS = 'YES'
        FROM information_schema.TABLES t LEFT JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE
        WHERE t.TABLE_SCHEMA = %s AND t.TABLE_NAME = %s
    """
    _REFERENCES: Final = """
        SELECT TABLE_NAME, CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE
        WHERE TABLE_SCHEMA = %s AND REFERENCED_TABLE_SCHEMA = %s AND REFERENCED_TABLE_NAME = %s
        ORDER BY ORDINAL_POSITION
    """
    _RESTRICTING: Final = """
        SELECT TABLE_NAME, CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
        WHERE CONSTRAINT_SCHEMA = %s AND DELETE_RULE IN ('RESTRICT', 'NO ACTION')
    """

    def layout(self, table: str) -> Layout:
        schema, name = self.locate(table)
        name, is_view, can_roll_back = self._rows(self._TABLE, schema, name)[0]
        escaped = table.replace("%", "%%")
        attributes = {}
        can_update = False
        for column, _, _, nullable, _, default, extra, privileges, _ in self._rows(f"SHOW FULL COLUMNS FROM {escaped}"):
            is_computed = any(word in to_lower(extra) for word in ("auto_increment", "virtual", "stored", "on update"))
            is_automatic = is_computed or "update" not in privileges
            attributes[column] = Attribute(nullable == "YES", default is not None, is_automatic)
            can_update = can_update or "update" in privileges
        indexes: dict[str, list[str | None]] = defaultdict(list)
        for _, allows_repeats, index, _, column, *_ in self._rows(f"SHOW INDEX FROM {escaped}"):
            if not allows_repeats:
                indexes[index].append(column)
        keys = [tuple(map(str, columns)) for columns in indexes.values() if None not in columns]
        qualified = quote_name("mysql", schema, name)
        return Layout(qualified, attributes, keys, can_update, bool(is_view), bool(can_roll_back))

    def _defaults(self, table: str) -> list[Any]:
        """Return the defaults as SQL. MariaDB lists them in that form, but MySQL omits the quotes of a literal."""
        statement = """
            SELECT COLUMN_NAME,
                   IF(VERSION() LIKE '%%MariaDB%%' OR EXTRA LIKE '%%GENERATED%%' OR DATA_TYPE REGEXP 'bit|binary',
                      COLUMN_DEFAULT, QUOTE(COLUMN_DEFAULT))
            FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s
            AND LOWER(EXTRA) NOT REGEXP 'auto_increment|virtual|stored' AND PRIVILEGES LIKE '%%select%%'
        """
        return self._rows(statement, *self.locate(table))

    def references(self, table: str) -> list[Reference]:
        schema, name = self.locate(table)
        pairs: dict[tuple[str, str], list[tuple[str, str]]] = defaultdict(list)
        for child, constraint, column, referenced in self._rows(self._REFERENCES, schema, schema, name):
            pairs[child, constraint].append((column, referenced))
        restricting = set(self._rows(self._RESTRICTING, schema)) if pairs else set()
        references = []
        for (child, constraint), columns in pairs.items():
            own, referenced = zip(*columns, strict=True)
            follows = (child, constraint) not in restricting
            references.append(Reference(quote_name("mysql", schema, child), own, referenced, follows))
        return references

    def locate(self, table: str) -> tuple[str, str]:
        """Return the database and the name of a table."""
        *schema, name = map(_unquoted, table.split("."))
        return schema[0] if schema else self._rows("SELECT DATABASE()")[0][0], name


class SqliteCatalog(Catalog):
    _REFERENCES: Final = """
        SELECT child.name, k.id, k."from", k."to", k.on_delete NOT IN ('NO ACTION', 'RESTRICT')
        FROM sqlite_master child JOIN pragma_foreign_key_list(child.name) k
        WHERE child.type = 'table' AND k."table" = ? COLLATE NOCASE ORDER BY k.seq
    """

    def layout(self, table: str) -> Layout:
        name = _unquoted(table)
        views = self._rows("SELECT 1 FROM sqlite_master WHERE type = 'view' AND name = ? COLLATE NOCASE", name)
        primary = self._primary_key(name)
        attributes = {}
        for _, column, type, is_required, default, _ in self._rows("SELECT * FROM pragma_table_info(?)", name):
            is_row_id = primary == (column,) and type.lower() == "integer"
            expression = "NULL" if default is None else _sqlite_default(default)
            attributes[column] = Attribute(
                not is_required and not is_row_id, default is not None, is_row_id, expression
            )
        keys = [primary] if primary else []
        for (index,) in self._rows('SELECT name FROM pragma_index_list(?) WHERE "unique" AND NOT partial', name):
            columns = tuple(column for (column,) in self._rows("SELECT name FROM pragma_index_info(?)", index))
            if all(column in attributes for column in columns) and columns not in keys:
                keys.append(columns)
        return Layout(quote_name("sqlite", _lower(name)), attributes, keys, can_update=not views, is_view=bool(views))

    def _defaults(self, table: str) -> list[Any]:
        attributes = self.layout(table).attributes
        return [(name, attribute.default) for name, attribute in attributes.items() if not attribute.is_automatic]

    def references(self, table: str) -> list[Reference]:
        name = _unquoted(table)
        ((is_enforced,),) = self._rows("PRAGMA foreign_keys")
        pairs: dict[tuple[str, int, bool], list[tuple[str, str]]] = defaultdict(list)
        for child, number, column, referenced, follows in self._rows(self._REFERENCES, name):
            pairs[child, number, bool(follows and is_enforced)].append((column, referenced))
        references = []
        for (child, _, follows), columns in pairs.items():
            own, referenced = zip(*columns, strict=True)
            referenced = self._primary_key(name) if None in referenced else referenced
            references.append(Reference(quote_name("sqlite", _lower(child)), own, referenced, follows))
        return references

    def _primary_key(self, name: str) -> tuple[str, ...]:
        rows = self._rows("SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", name)
        return tuple(column for (column,) in rows)


def _sqlite_default(declared: str) -> str:
    """Convert the default of a column definition to an expression that UPDATE can use.

    A name is turned into a string literal: it stands for a string in a definition, but for a column elsewhere.
    """
    if _SQLITE_QUOTED_WORD.fullmatch(declared):
        quote = declared[-1]
        declared = declared[1:-1].replace(2 * quote, quote)
    elif not _SQLITE_WORD.fullmatch(declared):
        return f"({declared})"
    return "'" + declared.replace("'", "''") + "'"


def _unquoted(name: str) -> str:
    return name[1:-1].replace("``", "`")


def _lower(name: str) -> str:
    """Put only the ASCII letters in lower case, since SQLite ignores the case of no others."""
    return to_lower(name.encode()).decode()
