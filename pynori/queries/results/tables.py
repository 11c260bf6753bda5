"""Results as CSV, for `format=csv` of a stream: a row for each result, and a column for each path to a value.

The form is RavenDB's: a byte order mark, `@id` first, the metadata last, arrays as JSON, strings in quotes. A result
with one time series gives a row for each entry. A string that a spreadsheet would run as a formula gets an apostrophe
before it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

import msgspec

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_CSV_COLUMNS_MAX, QUERY_PIECES_SIZE_BYTES, QUERY_ROWS_BATCH
from pynori.queries.json_text import METADATA, decode, encode, fields_of
from pynori.runtime.scheduling import jobs

Cells = dict[str, bytes]  # the JSON of each value by its column
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
ID: Final = "@id"
LEFT_OUT: Final = frozenset((ID, "@change-vector", "@last-modified", "@flags", "@index-score"))  # of the metadata
FORMULA_STARTS: Final = ("=", "+", "-", "@", "\t", "\r")
WORDS: Final = {b"true": "True", b"false": "False", b"null": ""}
# These names are not formulas, and importers need them unquoted.
_OWN_COLUMN: Final = re.compile(r"@id|@metadata\.@?[\w.-]+")
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


def rows_of(results: Iterable[bytes], series: Sequence[str]) -> Iterator[Cells]:
    """Flatten results into rows of cells. `series` has the names of the members that hold time series."""
    for result in jobs.checked(results):
        cells = _cells_of(result)
        if len(series) != 1:
            yield cells
            continue
        for entry in jobs.checked(_items(cells.pop(series[0], b"[]"))):
            entry_fields = fields_of(bytes(entry)).items()
            yield cells | {
                f"{series[0]}.{name}" if name in cells else name: bytes(value) for name, value in entry_fields
            }


def _cells_of(result: bytes) -> Cells:
    """Flatten one result: first its id, then its fields, and last its metadata."""
    if not result.startswith(b"{"):
        return {"Value": result}
    fields = fields_of(result)
    metadata_json = bytes(fields.pop(METADATA, b""))
    metadata = fields_of(metadata_json) if metadata_json.startswith(b"{") else {}
    cells = {ID: bytes(metadata[ID])} if ID in metadata else {}
    if ID in fields and ("@projection" in metadata or bytes(fields[ID]) == cells.get(ID)):
        cells.pop(ID, None)  # the query has asked for this column, or it says the same
    for name, value in fields.items():
        _add_cells(cells, name, bytes(value))
    for name in ("@projection",) if "@projection" in metadata else metadata:
        if name not in LEFT_OUT:
            _add_cells(cells, f"{METADATA}.{name}", bytes(metadata[name]))
    return cells


def _add_cells(cells: Cells, column: str, value: bytes) -> None:
    """Add a value under a column's name. An object adds a column `name.member` for each of its members."""
    if not value.startswith(b"{"):
        free_column, number = column, 1
        while free_column in cells:  # the member "a.b" beside the member "b" of "a"
            number += 1
            free_column = f"{column} ({number})"
        cells[free_column] = value
        return
    for name, inner in fields_of(value).items():
        _add_cells(cells, f"{column}.{name}", bytes(inner))


def size_of(cells: Cells) -> int:
    """Return about how many bytes a row takes, which is never 0."""
    return sum(map(len, cells)) + sum(map(len, cells.values())) + 1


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
    """The columns that any row has. One that is only null where other rows have an object is left out."""
    has_values: dict[str, bool] = {}
    for cells in rows:
        for name, value in cells.items():
            has_values[name] = has_values.get(name, False) or value != b"null"
        if len(has_values) > QUERY_CSV_COLUMNS_MAX:
            raise LimitExceeded(
                f"a CSV stream can have at most {QUERY_CSV_COLUMNS_MAX} columns (QUERY_CSV_COLUMNS_MAX)"
            )
    object_paths = {name[:position] for name in has_values for position, letter in enumerate(name) if letter == "."}
    names = [name for name, is_used in has_values.items() if is_used or name not in object_paths]
    return sorted(names, key=lambda name: (name != ID, metadata_last and name.startswith(METADATA)))


def lines_of(rows: Iterable[Cells], columns: Sequence[str]) -> Iterator[bytes]:
    """Yield the heading, and a line for each row."""
    yield BYTE_ORDER_MARK
    if not columns:
        return
    yield _line(name if _OWN_COLUMN.fullmatch(name) else _quoted(_escape_formula(name)) for name in columns)
    for cells in rows:
        yield _line(_cell(cells.get(name, b"null")) for name in columns)


def chosen(cells: Cells, columns: Sequence[str]) -> Cells:
    """Return the cells together with one for each requested column that names an object, which has its JSON."""
    objects: Cells = {}
    for column in columns:
        if column not in cells:
            below = {name[len(column) + 1 :]: value for name, value in cells.items() if name.startswith(column + ".")}
            if below:
                objects[column] = encode({name: msgspec.Raw(value) for name, value in below.items()})
    return cells | objects if objects else cells


def _line(cells: Iterable[str]) -> bytes:
    return (",".join(cells) or '""').encode() + b"\r\n"


def _cell(json: bytes) -> str:
    if json.startswith(b'"'):
        return _quoted(_escape_formula(decode(json)), always=True)
    return WORDS[json] if json in WORDS else _quoted(json.decode())


def _escape_formula(text: str) -> str:
    return f"'{text}" if text.lstrip(" \n").startswith(FORMULA_STARTS) else text


def _quoted(text: str, always: bool = False) -> str:
    return '"' + text.replace('"', '""') + '"' if always or any(special in text for special in ',;"\r\n') else text
