"""Writes and reads the entries of the file of rejected rows.

Each JSON line has the row's line number, the reason and the row itself. The user can correct the rows in that file and
then import it. The reserved key `@rejected` tells such a file from data, and names the imports that it comes from.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from pynori.importer.rows import UNDECODABLE, Row
from pynori.importer.tables.layout import Layout, check_records
from pynori.importer.tables.records import read_records
from pynori.upgrade.importer import begins_with_unmarked_rejection

SUFFIX = ".rejected.jsonl"
_STRING = r'"(?:[^"\\]|\\.)*"'
_ENTRY_START = re.compile(rf'\s*\{{\s*"@rejected":\s*(\[(?:\s*{_STRING},?)*\s*\]),\s*"line":')


class Rejection(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True, kw_only=True):
    """One entry."""

    origins: tuple[str, ...] = msgspec.field(name="@rejected", default=())  # the imports that have rejected the row
    line: int
    reason: str
    row: msgspec.Raw  # a string with the row as its file has it; whoever mends it may write an object instead
    table: Layout | None = None  # how to read a row of a table
    name: str | None = None  # of the row in an object of rows by id


@dataclass(slots=True)
class TableRow(Row):
    """A row that brings the layout of its table, so that it can be rejected with it again."""

    table: Layout | None = None


def rejection(row: Row, reason: str, table: Layout | None, origins: tuple[str, ...] = ()) -> Rejection:
    text = msgspec.Raw(msgspec.json.encode((row.source or row.text).decode(errors="replace")))
    return Rejection(origins=origins, line=row.line, reason=reason, row=text, table=table, name=row.member_name)


def origins_of(sample: str, file_name: str) -> tuple[str, ...]:
    """Return the imports whose rejected rows a file holds, or nothing for any other file."""
    if match := _ENTRY_START.match(sample):
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(match[1], type=tuple[str, ...])
    if file_name.endswith(SUFFIX) and begins_with_unmarked_rejection(sample):
        return (file_name.removesuffix(SUFFIX),)
    return ()


def mended_rows(entry: Row) -> Iterator[Row]:
    """Yield the rows in an entry, which the user may have corrected. Each gets the line number of the entry."""
    try:
        found = msgspec.json.decode(entry.text, type=Rejection)
        if not bytes(found.row).startswith(b'"'):
            yield Row(entry.line, bytes(found.row), entry.reason, member_name=found.name)
            return
        text = msgspec.json.decode(found.row, type=str)
        if found.table and not _is_usable(found.table):
            raise msgspec.ValidationError("its table has no columns, or an invalid separator or quote")
    except (msgspec.DecodeError, RecursionError) as error:
        yield Row(entry.line, entry.text, f"not an entry of a file of rejected rows: {error}")
        return
    if UNDECODABLE in (found.reason, entry.reason) and "\ufffd" in text:
        yield TableRow(entry.line, text.encode(), UNDECODABLE, table=found.table)
    elif found.table is None:
        yield Row(entry.line, text.encode(), member_name=found.name)
    else:
        records = list(read_records([text], found.table.dialect))
        check_records(records, list(found.table.columns))
        for row in found.table.rows(records):
            yield TableRow(entry.line, row.text, row.reason, row.source, found.table, cells=row.cells, names=row.names)


def _is_usable(table: Layout) -> bool:
    dialect = table.dialect
    return bool(table.columns and re.fullmatch("[^\"'\r\n]", dialect.separator)) and dialect.quote in ("", '"', "'")
