"""Imports a CSV file by the rules of RavenDB's route for CSV imports.

Each line becomes a document. The type of each value is guessed from that value alone: a number, `true`, `false`, `null`
or an array is taken as JSON, an empty value is null, and anything else is a string. (`pynori.importer` instead chooses
one type for each column.) The escapes and paths of Pynori's own CSV are read as `csv_cells.py` defines them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import pairwise
from json.encoder import encode_basestring
from typing import IO, Any

import msgspec

from pynori import limits
from pynori.documents.database import Batch
from pynori.documents.export import csv_cells
from pynori.documents.revisions import members_of
from pynori.dumps.elements import Element, Malformed, decoded
from pynori.dumps.result import Progress
from pynori.dumps.writes import Write, Writes
from pynori.errors import InvalidArgument
from pynori.importer import decoding
from pynori.importer.other_kinds import refuse_binary, refuse_dump
from pynori.importer.rows import BrokenFile
from pynori.importer.source import peeked, unpacked
from pynori.importer.tables.records import Dialect, Record, read_records
from pynori.letters import to_upper
from pynori.runtime.files.encodings import evident_encoding

_LITERAL = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?|true|false|null")


class _Options(Element):
    delimiter: str = ","
    quote: str = '"'
    trim_options: str = "None"
    allow_comments: bool = False
    comment: str = "#"


def run_csv_import(
    file: IO[bytes], options: bytes, collection: str, separator: str, writes: Writes, report: Callable[[], None]
) -> None:
    """Import a CSV file. Like `run_import`, this blocks, closes `writes`, and calls `report` now and then.

    `options` is the JSON of the CSV options. `collection` is used for the rows that name none. `separator` is the
    database's separator for the parts of generated ids, as in `Batch.separator`.
    """
    progress, result = Progress(writes.result, 0, report), writes.result
    try:
        with closing(writes):
            records = _records(file, decoded(options or b"{}", _Options))
            paths, is_marked = _paths(next(records, None))
            result.begin("Documents")
            for record in records:
                progress()
                result.count("Documents", 1, len(record.text))
                what = f"line {record.line}"
                with writes.item("Documents", what):
                    put = partial(_put, *_document(paths, is_marked, record, collection), separator)
                    writes.add(Write("Documents", what, put))
            writes.settle()
    except BrokenFile as error:
        raise InvalidArgument(str(error)) from None
    except Malformed as error:
        raise InvalidArgument(f"the options cannot be read: {error}") from None
    result.end()


def _records(file: IO[bytes], options: _Options) -> Iterator[Record]:
    marks = options.delimiter + options.quote
    if len(options.delimiter) != 1 or len(options.quote) != 1 or len(set(marks) - set("\r\n")) != 2:
        raise InvalidArgument("'Delimiter' and 'Quote' must be two different characters")
    start, stream = peeked(unpacked(file), limits.IMPORT_PIECE_SIZE_BYTES)
    refuse_binary(start)
    refuse_dump(start.decode(errors="replace"))
    text = decoding.decoded(stream, evident_encoding(start) or "utf-8")
    for record in read_records(text, Dialect(options.delimiter, options.quote, options.trim_options != "None")):
        if not (options.allow_comments and record.text[:1] == options.comment):
            yield record


def _paths(heading: Record | None) -> tuple[list[list[str]], bool]:
    """Return the path of each column in a document, and whether the table has the mark of an export."""
    if heading is None or heading.problem:
        raise BrokenFile("the file is empty" if heading is None else f"line {heading.line}: {heading.problem}")
    if csv_cells.is_marked(heading.cells):  # A column may have the nulls of the object whose members others have.
        return [csv_cells.path_of(csv_cells.read_heading(cell)) for cell in heading.cells], True
    paths = [name.split(".") for name in heading.cells]
    # After sorting, a path comes right before one that repeats or extends it. `@metadata` must always be an object.
    for path, following in pairwise(sorted([*paths, ["@metadata", ""]])):
        if following[: len(path)] == path:
            raise BrokenFile(f"the header has '{'.'.join(path)[:100]}' twice, or as a value and as an object")
    return paths, False


def _document(paths: list[list[str]], is_marked: bool, record: Record, collection: str) -> tuple[str, bytes]:
    """Return the id, which may be empty, and the JSON of a record's document. Raises InvalidArgument."""
    if record.problem or len(record.cells) != len(paths):
        raise InvalidArgument(record.problem or f"it has {len(record.cells)} values, but the header has {len(paths)}")
    values = [_value(path, cell, is_marked) for path, cell in zip(paths, record.cells, strict=True)]
    if is_marked:  # An empty cell is null, unless the row has the members of that column, or its parent's value.
        filled = [path for path, json in zip(paths, values, strict=True) if json]
        for position, path in enumerate(paths):
            if not values[position] and path[0] != "@metadata" and not _is_related(path, filled):
                values[position] = "null"
                filled.append(path)
    try:
        document = members_of(csv_cells.document_of(paths, values))
        metadata = msgspec.json.decode(document.get("@metadata", b"{}"), type=dict[str, Any])
        metadata["@collection"] = metadata.get("@collection") or to_upper(collection[:1]) + collection[1:]
        return str(metadata.get("@id", "")), msgspec.json.encode({**document, "@metadata": metadata})
    except (ValueError, msgspec.DecodeError) as error:
        raise InvalidArgument(str(error)) from None
    except RecursionError:
        raise InvalidArgument("it is nested too deeply") from None


def _is_related(path: list[str], others: list[list[str]]) -> bool:
    return any(other[: len(path)] == path[: len(other)] for other in others)


def _value(path: list[str], cell: str, is_marked: bool) -> str:
    """Return the JSON of a cell, or "" if the document lacks the value."""
    if path[-1] in ("@id", "@collection") and len(path) > 1:
        return encode_basestring(csv_cells.read_text(cell)) if cell else ""
    if not cell:
        return "" if is_marked else "null"
    if cell.startswith("[") or (is_marked and cell == "{}") or _LITERAL.fullmatch(cell):
        with suppress(msgspec.DecodeError):
            return str(msgspec.json.decode(cell, type=msgspec.Raw), "utf-8")
    return encode_basestring(csv_cells.read_text(cell) if is_marked else cell)


def _put(id: str, json: bytes, separator: str, batch: Batch) -> None:
    batch.flags = 0
    batch.separator = separator
    batch.put(id, json)
