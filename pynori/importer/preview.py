"""The dry run of an import: it reads the beginning of a file, and reports its format and the first documents."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from pynori import limits
from pynori.importer.documents import DocumentMaker, Rejected
from pynori.importer.options import SEPARATOR_NAMES
from pynori.importer.reader import CsvReader, JsonReader, Reader, TableReader, WorkbookReader
from pynori.importer.rejected import Rejection, rejection
from pynori.importer.rows import EMPTY, BrokenFile, Row
from pynori.importer.sql_rows import SqlReader
from pynori.importer.tables.layout import UNUSED
from pynori.text.filters import lower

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
    rows_without_id: int = 0  # of the rows read; each becomes a new document
    rows_replacing: int | msgspec.UnsetType = msgspec.UNSET  # those with the id of a stored document, if that is known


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
        description.rows_at = ".".join(reader.envelope.path)
    return description


def preview(reader: Reader, stored_collection: Callable[[str], str | None] | None = None) -> Preview:
    """Read the first rows, and store nothing.

    `stored_collection` returns the collection of the target's document with an id, or None if it has none.
    """
    result = Preview(describe(reader), reader.notes())
    maker = DocumentMaker(reader.options)
    documents = []
    replacing_count = 0
    for row in _first_rows(reader, result):
        try:
            id, body = maker.make(row)
            if id and stored_collection is not None and (collection := stored_collection(id)) is not None:
                _require_collection(id, body, collection)
                replacing_count += 1
            documents.append(PreviewRow(row.line, id or None, msgspec.Raw(msgspec.json.format(body, indent=-1))))
        except Rejected as error:
            if row.reason != EMPTY:
                result.rejected_rows.append(rejection(row, str(error), None))
    result.rows = documents[: limits.IMPORT_PREVIEW_ROWS]
    result.file.columns = result.file.columns or _field_types(documents)
    result.notes += maker.notes()
    result.rows_without_id = sum(not document.id for document in documents)
    if stored_collection is not None:
        result.rows_replacing = replacing_count
    ids = [lower(previewed.id) for previewed in documents if previewed.id]
    if repeated := len(ids) - len(set(ids)):
        outcome = "will be rejected" if isinstance(reader, SqlReader) and reader.is_keyed else "will replace it"
        result.notes.append(f"{repeated} rows have the id of an earlier row, and {outcome}.")
    return result


def _require_collection(id: str, body: bytes, stored: str) -> None:
    """Raise Rejected if a document would replace one of another collection, which the database refuses."""
    try:
        members = msgspec.json.decode(body, type=dict[str, msgspec.Raw])
        metadata = msgspec.json.decode(members.get("@metadata", b"{}"), type=dict[str, msgspec.Raw] | None) or {}
        collection = msgspec.json.decode(metadata.get("@collection", b"null"), type=str | None)
    except msgspec.DecodeError as error:
        raise Rejected(f"the metadata is invalid: {error}") from error
    if lower(collection or "@empty") != lower(stored or "@empty"):
        raise Rejected(f"the id '{id}' belongs to a document of the collection '{stored or '@empty'}'")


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
