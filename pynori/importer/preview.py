"""The dry run of an import: it reads the beginning of a file, and reports its format and the first documents."""

from __future__ import annotations

from contextlib import closing

import msgspec

from pynori import limits
from pynori.importer.admission import Admission
from pynori.importer.cover import NO_COVER
from pynori.importer.options import SEPARATOR_NAMES
from pynori.importer.reader import CsvReader, JsonReader, Reader, TableReader, WorkbookReader
from pynori.importer.rejected import Rejection, rejection
from pynori.importer.resume import Place, earlier_runs_at
from pynori.importer.rows import EMPTY, BrokenFile, Row
from pynori.importer.scratch import IdSet
from pynori.importer.sql_rows import SqlReader
from pynori.importer.tables.layout import UNUSED
from pynori.importer.target import Target

_TYPES_BY_START = {b'"': "text", b"t": "boolean", b"f": "boolean", b"n": "null", b"[": "array", b"{": "object"}


class Description(msgspec.Struct, rename="pascal", omit_defaults=True):
    """How a file is read."""

    kind: str
    compression: str = ""
    encoding: str = ""
    separator: str = ""
    sheet: str = ""
    heading_line: int | None = None
    rows_at: str = ""
    columns: dict[str, str] = {}  # the type of each


class PreviewRow(msgspec.Struct, rename="pascal"):
    line: int
    id: str | None  # None: it gets a new one
    document: msgspec.Raw


class Preview(msgspec.Struct, rename="pascal"):
    """The description of a file, and what becomes of its first rows."""

    file: Description
    notes: list[str]
    rows_read: int = 0
    is_whole_file: bool = False
    rows: list[PreviewRow] = []
    rejected_rows: list[Rejection] = []
    error: str | None = None  # the damage at which the import will end
    refusal: str | None = None  # why the import will not begin, by the rows read
    has_own_collections: bool = False  # whether a row names its collection
    rows_without_id: int = 0  # of the rows read; each becomes a new document
    rows_replacing: int | msgspec.UnsetType = msgspec.UNSET  # those whose stored document differs, if that is known
    rows_unchanged: int = 0  # those that the database has already


def describe(reader: Reader) -> Description:
    if isinstance(reader, SqlReader):
        return Description(reader.kind, columns=reader.columns)
    description = Description(reader.kind, reader.source.compression, reader.encoding)
    if isinstance(reader, TableReader):
        description.heading_line = reader.table.heading.line
        description.columns = {name: kind for name, kind in reader.layout.columns.items() if kind != UNUSED}
    if isinstance(reader, CsvReader):
        separator = reader.layout.dialect.separator
        description.separator = next(
            (name for name, character in SEPARATOR_NAMES.items() if character == separator), separator
        )
    elif isinstance(reader, WorkbookReader):
        description.sheet = reader.sheet.name
    elif isinstance(reader, JsonReader):
        description.rows_at = "*" if reader.envelope.path == () else ".".join(reader.envelope.path or ())
    return description


def preview(reader: Reader, target: Target | None = None, place: Place | None = None) -> Preview:
    """Plan the first rows as an import into `target` would, which keeps its files at `place`. Nothing is written."""
    result = Preview(describe(reader), reader.notes())
    rows = _first_rows(reader, result)
    with (
        earlier_runs_at(place, reader.options, [] if target is None else target.facts().ids) as earlier,
        closing(IdSet(NO_COVER if place is None else place.cover)) as ids,
    ):
        admission = Admission(reader.options, target, earlier, ids)
        steps = admission.plan(rows)
    documents = []
    for row, step in zip(rows, steps, strict=True):
        if step.reason and step.reason != EMPTY:
            result.rejected_rows.append(rejection(row, step.reason, None))
        elif not step.reason and not step.extension:
            body = msgspec.Raw(msgspec.json.format(step.body, indent=-1))
            documents.append(PreviewRow(row.line, step.id or None, body))
    result.rows = documents[: limits.IMPORT_PREVIEW_ROWS]
    result.file.columns = result.file.columns or _field_types(documents)
    result.notes += admission.maker.notes()
    result.refusal = reader.doubt() or admission.refusal() or None
    result.has_own_collections = admission.maker.has_own_collections
    result.rows_without_id = sum(not document.id for document in documents)
    result.rows_unchanged = sum(step.is_done for step in steps)
    if target is not None:
        result.rows_replacing = admission.replacing_count
    return result


def _first_rows(reader: Reader, result: Preview) -> list[Row]:
    rows: list[Row] = []
    size_bytes = 0
    try:
        for row in reader.rows():
            # A table's types are those of its first batch of records, which has the same bounds.
            if len(rows) >= limits.IMPORT_SAMPLE_ROWS or size_bytes >= limits.CHUNK_SIZE_BYTES:
                break
            rows.append(row)
            size_bytes += len(row.source or row.text)
        else:
            result.is_whole_file = True
    except BrokenFile as error:
        result.error = str(error)
    result.rows_read = len(rows)
    return rows


def _field_types(documents: list[PreviewRow]) -> dict[str, str]:
    types: dict[str, set[str]] = {}
    for row in documents:
        for name, value in msgspec.json.decode(row.document, type=dict[str, msgspec.Raw]).items():
            types.setdefault(name, set()).add(_TYPES_BY_START.get(bytes(value)[:1], "number"))
    types.pop("@metadata", None)
    return {name: " or ".join(sorted(kinds - {"null"})) or "null" for name, kinds in types.items()}
