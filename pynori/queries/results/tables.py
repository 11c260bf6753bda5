"""Results as CSV: a row for each result, and a column for each path to a value.

The layout is RavenDB's: `@id` first, the metadata last, arrays as JSON. A result with one time series gives a row for
each entry. `documents/export/csv_cells.py` defines the cells and the names, so that an import restores the results.

An import knows such a table by its column `@id`. The results of a report have no ids. They get that column, empty and
at the end, only if the table would not be read back correctly without it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

import msgspec

from pynori.documents.export import csv_cells
from pynori.documents.export.csv_cells import ID, column_of, write_cell, write_heading
from pynori.documents.export.versions import ARCHIVED_FLAG, is_archived
from pynori.errors import LimitExceeded
from pynori.limits import QUERY_CSV_COLUMNS_MAX, QUERY_PIECES_SIZE_BYTES, QUERY_ROWS_BATCH
from pynori.queries.json_text import METADATA, fields_of
from pynori.runtime.scheduling import jobs

Cells = dict[str, bytes]  # the JSON of each value by its column
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
LEFT_OUT: Final = frozenset((ID, "@change-vector", "@last-modified", "@flags", "@index-score"))  # of the metadata
_KINDS_BY_START: Final = {b'"': "string", b"t": "boolean", b"f": "boolean", b"[": "nested", b"{": "nested"}
# The JSON of values that an import changes in a plain table: words for booleans and for a row of totals, a number with
# a typographic minus or an exponent, and strings with escapes, whose lines may look like rows.
_MISREAD: Final = re.compile(
    r'"(?:[tf]|WAHR|FALSCH|VRAI|FAUX|VERDADE\w+|VERO|FALSO|(?:ON)?WAAR|\u2212.*|.*\\.*)\s*"|[-0-9.]+[eE].*'
    r'|"\W*(?i:grand total|totals?|sum|summe|gesamt)\W*"'
)
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


def rows_of(results: Iterable[bytes], series: Sequence[str]) -> Iterator[Cells]:
    """Flatten results into rows of cells. `series` has the names of the members that hold time series."""
    for result in jobs.checked(results):
        cells = _cells_of(result)
        if len(series) != 1:
            yield cells
            continue
        column = column_of(None, series[0])
        for entry in jobs.checked(_items(cells.pop(column, b"[]"))):
            entry_fields = fields_of(bytes(entry)).items()
            yield cells | {
                column_of(column if name in cells else None, name): bytes(value) for name, value in entry_fields
            }


def _cells_of(result: bytes) -> Cells:
    """Flatten one result: first its id, then its fields, and last the metadata of a whole document."""
    if not result.startswith(b"{"):
        return {"Value": result}
    fields = fields_of(result)
    metadata_json = bytes(fields.pop(METADATA, b""))
    metadata = fields_of(metadata_json) if metadata_json.startswith(b"{") else {}
    is_projection = "@projection" in metadata
    cells = {ID: bytes(metadata[ID])} if ID in metadata else {}
    if is_projection and ID in fields:  # The query has asked for this column.
        cells.pop(ID, None)
    for name, value in fields.items():
        _add_cells(cells, ID if is_projection and name == ID else column_of(None, name), bytes(value))
    if is_projection:
        return cells
    for name, value in metadata.items():
        if name not in LEFT_OUT:
            _add_cells(cells, column_of(METADATA, name), bytes(value))
    if is_archived(result):
        cells[column_of(METADATA, "@flags")] = ARCHIVED_FLAG
    return cells


def _add_cells(cells: Cells, column: str, value: bytes) -> None:
    """Add a value under a column's name. An object adds a column for each of its members, if it has any."""
    members = fields_of(value) if value.startswith(b"{") else None
    if not members:
        cells[column] = value
        return
    for name, inner in members.items():
        _add_cells(cells, column_of(column, name), bytes(inner))


def size_of(cells: Cells) -> int:
    """Return about how many bytes a row takes, which is never 0."""
    return sum(map(len, cells)) + sum(map(len, cells.values())) + 1


class Columns:
    """Collects the columns of rows."""

    def __init__(self) -> None:
        self._names: dict[str, None] = {}
        self._kinds: dict[str, str] = {}  # of each column's values, until it is known that the table gets `@id`
        self._needs_mark = False

    def add(self, cells: Cells) -> None:
        """Take a row into account. Raises LimitExceeded."""
        if not cells.keys() <= self._names.keys():
            self._names |= dict.fromkeys(cells)
            if len(self._names) > QUERY_CSV_COLUMNS_MAX:
                raise LimitExceeded(
                    f"a CSV stream can have at most {QUERY_CSV_COLUMNS_MAX} columns (QUERY_CSV_COLUMNS_MAX)"
                )
        if not self._needs_mark and ID not in self._names:
            is_blank = all(json == b"null" for json in cells.values())
            self._needs_mark = is_blank or not all(map(self._is_plain, cells, cells.values()))

    def names(self, metadata_last: bool) -> list[str]:
        names = sorted(self._names, key=lambda name: (name != ID, metadata_last and name.startswith(METADATA)))
        # Without a column of numbers or booleans, nothing tells the header from a row.
        needs_mark = self._needs_mark or set(self._kinds.values()) == {"string"}
        return [*names, ID] if needs_mark and not csv_cells.is_marked(names) else names

    def _is_plain(self, column: str, json: bytes) -> bool:
        """Return whether any reader of CSV understands a value and its column: no escape, path or second type."""
        if write_heading(column) != column or csv_cells.path_of(column) != [column]:
            return False
        if json == b"null":
            return True
        kind = _KINDS_BY_START.get(json[:1], "number")
        if kind == "nested" or self._kinds.setdefault(column, kind) != kind or _MISREAD.fullmatch(json.decode()):
            return False
        return kind != "string" or not write_cell(json).startswith("'")


def survey(rows: Iterator[Cells], metadata_last: bool) -> tuple[list[str], bytes | None]:
    """Return the columns of all rows, and the whole table if it is short."""
    first_rows: list[Cells] = []
    size_bytes = 0
    for cells in rows:
        first_rows.append(cells)
        size_bytes += size_of(cells)
        if size_bytes > QUERY_PIECES_SIZE_BYTES or len(first_rows) > QUERY_ROWS_BATCH:
            return columns_of(chain(first_rows, rows), metadata_last), None
    columns = columns_of(first_rows, metadata_last)
    return columns, b"".join(lines_of(first_rows, columns))


def columns_of(rows: Iterable[Cells], metadata_last: bool) -> list[str]:
    """Return the columns that any row has."""
    columns = Columns()
    for cells in rows:
        columns.add(cells)
    return columns.names(metadata_last)


def lines_of(rows: Iterable[Cells], columns: Sequence[str], *, is_download: bool = True) -> Iterator[bytes]:
    """Yield the heading, and a line for each row. A download has a byte order mark, and all its strings in quotes."""
    if is_download:
        yield BYTE_ORDER_MARK
    if not columns:
        return
    yield _line(_quoted(write_heading(name)) for name in columns)
    # Without the mark, a reader takes an empty cell for null.
    empty_values = (b"",) if csv_cells.is_marked(columns) else (b"", b"null")
    for cells in rows:
        values = (cells.get(name, b"") for name in columns)
        yield _line(
            "" if json in empty_values else _quoted(write_cell(json), is_download and json.startswith(b'"'))
            for json in values
        )


def chosen(cells: Cells, columns: Sequence[str]) -> Cells:
    """Return the cells together with one for each requested column that names an object, which has its JSON."""
    objects: Cells = {}
    for column in columns:
        if column not in cells:
            below = {name[len(column) :]: value for name, value in cells.items() if name.startswith(column + ".")}
            if below:
                paths = [csv_cells.path_of(name)[1:] for name in below]
                objects[column] = csv_cells.document_of(paths, map(bytes.decode, below.values()))
            elif (literal := cells.get(column_of(None, column))) is not None:  # The name of a property has dots.
                objects[column] = literal
    return cells | objects if objects else cells


def _line(cells: Iterable[str]) -> bytes:
    return (",".join(cells) or '""').encode() + b"\r\n"


def _quoted(text: str, always: bool = False) -> str:
    return '"' + text.replace('"', '""') + '"' if always or any(special in text for special in ',;"\t\r\n') else text
