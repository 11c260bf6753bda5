"""Reads the rows of a SQL table or query for an import. The columns' SQL types decide their JSON types."""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from json.encoder import encode_basestring
from pathlib import Path

import msgspec

from pynori import limits
from pynori.errors import InvalidArgument, SqlFailed
from pynori.importer.options import ImportOptions
from pynori.importer.reader import Reader
from pynori.importer.rows import BrokenFile, Row, excerpt, text_row, too_long
from pynori.importer.source import Source
from pynori.importer.tables.values import Spelling, parser_of

SQLITE_MAGIC = b"SQLite format 3\x00"
# Those of the importer's options that apply.
SQL_OPTIONS = (
    "collection", "id-field", "new-ids", "replace", "merge", "columns", "text", "type", "decimal", "date-format",
    "null", "start-over",
)  # fmt: skip
_TABLES_SHOWN_MAX = 30


@dataclass(frozen=True, slots=True)
class Selection:
    table: str | None
    query: str | None


class SqlReader(Reader):
    """Reads the source once, from one snapshot. Raises InvalidArgument, SqlFailed, and BrokenFile while reading."""

    def __init__(self, source: Path | str, selection: Selection, options: ImportOptions) -> None:
        from pynori.sql.addresses import SqlAddress, parse_address
        from pynori.sql.reading import open_source

        address = parse_address(source) if isinstance(source, str) else SqlAddress("sqlite", str(source))
        self._sql = open_source(address)
        try:
            key: Sequence[str] = ()
            if selection.query:
                self.kind, self.statement = f"a query on {address}", selection.query.strip().rstrip("; \t\r\n")
            else:
                table = self._table(selection.table)
                self.kind = f"table {'.'.join(table)} of {address}"
                self.statement, key = self._sql.select_all(table)
                options = replace(options, collection=options.collection or table[-1])
            source_columns = self._sql.columns(self.statement)
            self.columns = _named(source_columns, options)
        except BaseException:
            self.close()
            raise
        super().__init__(Source(io.BytesIO()), options, "")
        is_keyed = options.id_field is None and not options.new_ids
        self._key = [[name for name, _ in source_columns].index(column) for column in key if is_keyed]

    @property
    def is_keyed(self) -> bool:
        """Whether the ids come from the primary key."""
        return bool(self._key)

    @property
    def may_lack_digits(self) -> bool:
        return bool(self._sql.rounded_columns)

    def close(self) -> None:
        self._sql.close()

    def position(self) -> tuple[int, int | None]:
        return 0, None

    def facts(self) -> list[str]:
        names = ", ".join(list(self.columns)[index] for index in self._key)
        notes = [f"The ids come from the primary key ({names}). For others, use --id-field or --new-ids."] * bool(names)
        return notes + [
            f"Digits may be missing: for this query, the server sends only six of the FLOAT column {excerpt(name)}. "
            "Cast it to DOUBLE."
            for name in self._sql.rounded_columns
        ]

    def rows(self, *, last: bool = False) -> Iterator[Row]:
        template = "{" + ",".join(encode_basestring(name).replace("%", "%%") + ":%s" for name in self.columns) + "}"
        line = 1
        try:
            for piece in self._sql.pieces(self.statement):
                reasons: dict[int, str] = {}
                keys = [_key(parts) for parts in zip(*(piece[index] for index in self._key), strict=True)]
                columns = [self._values(name, cells, reasons) for name, cells in zip(self.columns, piece, strict=True)]
                for index, values in enumerate(zip(*columns, strict=True)):
                    row = text_row(line + index, template % values, reasons.get(index, ""))
                    row.key = keys[index] if keys else ""
                    if keys and not row.key:
                        row.reason = "its primary key is empty or NULL"
                    elif len(row.text) > limits.IMPORT_ROW_SIZE_BYTES_MAX:
                        row.text, row.reason = row.text[:200], f"the row is {too_long()}"
                    yield row
                line += len(piece[0])
        except SqlFailed as error:
            raise BrokenFile(str(error)) from None

    def _table(self, name: str | None) -> tuple[str, ...]:
        tables = self._sql.tables()
        if name is None and len(tables) == 1:
            return tables[0]
        table = None if name is None else self._sql.find(name)
        if table is None:
            shown = [".".join(parts) for parts in tables[:_TABLES_SHOWN_MAX]]
            if len(tables) > _TABLES_SHOWN_MAX:
                shown.append("...")
            problem = "--table or --query is required" if name is None else f"there is no table {excerpt(name)}"
            raise InvalidArgument(f"{problem}. The tables are: {', '.join(shown) or 'none'}.")
        return table

    def _values(self, name: str, cells: list[str], reasons: dict[int, str]) -> list[str]:
        """The JSON of a column, as the options want it."""
        options = self.options
        kind = dict(options.types).get(name) or ("text" if options.keep_text else "")
        if not kind and not options.nulls:
            return cells
        spelling = Spelling(options.decimal, options.date_formats)
        parse = encode_basestring if kind in ("", "text") else parser_of(kind, spelling, is_declared=True)
        values = []
        for index, cell in enumerate(cells):
            text = _text(cell)
            if cell == "null" or text in options.nulls or (kind not in ("", "text") and not text.strip()):
                value: str | None = "null"
            else:
                value = parse(text if kind == "text" else text.strip()) if kind else cell
            if value is None:
                reasons[index] = f"{excerpt(text)} does not fit the type {kind} of column {excerpt(name)}"
            values.append(value or cell)
        return values


def _named(source_columns: list[tuple[str, str]], options: ImportOptions) -> dict[str, str]:
    """The type of each column, by the name of its property."""
    names = list(options.names or (name for name, _ in source_columns))
    if not source_columns or len(names) != len(source_columns):
        raise InvalidArgument(
            f"the source has {len(source_columns)} columns, but {len(names) or 'at least 1'} are expected"
        )
    for index, name in enumerate(names):
        if name in (*names[:index], "@metadata"):
            raise InvalidArgument(f"the column name {excerpt(name)} is taken. Rename it with AS or --columns.")
    for name in [*dict(options.types), *filter(None, [options.id_field])]:
        if name not in names:
            raise InvalidArgument(f"there is no column {excerpt(name)}. The columns are: {', '.join(names)}.")
    if (options.decimal or options.date_formats) and not options.types:
        raise InvalidArgument("on a SQL database, --decimal and --date-format apply only to the columns of --type")
    kinds = {name: "text" if options.keep_text else kind for name, (_, kind) in zip(names, source_columns, strict=True)}
    return kinds | dict(options.types)


def _text(json: str) -> str:
    """Return the content of a JSON string, and any other JSON value as it is."""
    if json[0] != '"':
        return json
    try:
        return json[1:-1] if "\\" not in json else msgspec.json.decode(json, type=str)
    except ValueError:  # the row is rejected for its invalid bytes
        return json


def _key(parts: tuple[str, ...]) -> str:
    """Join the values of a primary key for an id, or return "" if one is NULL or empty.

    A CDC sink makes its ids in the same way, so that it can take over after the import.
    """
    if "null" in parts or '""' in parts:
        return ""
    return "/".join(
        [part if part[0] != '"' else _text(part).replace("\\", "\\\\").replace("/", "\\/") for part in parts]
    )
