"""Detects the format of a file from its beginning, and provides a `Reader` for its rows.

`open_reader` chooses among JSON, CSV, Excel, Parquet and files of rejected rows. A reader can make several *passes*
over the file. A table needs a full pass, the *survey*, to find the types of its columns before its rows are read.
"""

from __future__ import annotations

import io
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from pynori import limits
from pynori.documents.export.csv_cells import is_marked
from pynori.importer.decoding import decoded
from pynori.importer.objects.envelopes import (
    COUCHDB,
    STREAM,
    check_response_member,
    couchdb_document,
    find_envelope,
    stream_items,
    whole_rows,
)
from pynori.importer.objects.scanner import Scanner
from pynori.importer.options import ImportOptions
from pynori.importer.other_kinds import refuse_binary, refuse_dump, refuse_text
from pynori.importer.rejected import mended_rows, origins_of
from pynori.importer.rows import BrokenFile, Row
from pynori.importer.source import Source
from pynori.importer.tables.dialects import guess_dialect
from pynori.importer.tables.heading import Heading, find_heading
from pynori.importer.tables.layout import Layout
from pynori.importer.tables.records import Dialect, Record, read_records
from pynori.importer.tables.table import Table
from pynori.runtime.files.encodings import BYTE_ORDER_MARK, evident_encoding
from pynori.runtime.time.builtin import import_unfrozen

_LINES_SUFFIXES = (".jsonl", ".ndjson", ".geojsonl")
_JSON_SUFFIXES = (".json", ".geojson", *_LINES_SUFFIXES)
_PARQUET_MAGIC = b"PAR1\x15"
_EXPORTED_CSV = re.compile(r'"?@id"?[,;\t\r\n]')
_SURELY_JSON = re.compile(r'[\s\x1e]*(\[\s*)?\{\s*"[^"\n]*"\s*:')


class Reader(ABC):
    """The rows of one file. Everything here raises BrokenFile."""

    kind: str  # in words, for people
    layout: Layout | None = None  # with which the rows of a table are read
    origins: tuple[str, ...] = ()  # the imports that have rejected these rows

    def __init__(self, source: Source, options: ImportOptions, encoding: str) -> None:
        self.source = source
        self.options = options
        self.encoding = encoding

    @abstractmethod
    def rows(self, *, last: bool = False) -> Iterator[Row]:
        """Yield the rows from the beginning. `last` promises that no further pass follows."""

    def survey(self, on_progress: Callable[[], None]) -> None:  # noqa: B027
        """Read the whole file, if the rows depend on more than its beginning."""

    def first_row(self) -> bytes:
        """The text of the first row, by which the next run recognizes input that has no name."""
        return next((row.source or row.text for row in self.rows()), b"")

    def position(self) -> tuple[int, int | None]:
        """The bytes that the current pass has read, and all that there are, if that is known."""
        return self.source.offset, self.source.size_bytes

    def doubt(self) -> str:
        """Return the question that the user has to answer before the surveyed rows are stored, or ""."""
        return ""

    def notes(self) -> list[str]:
        """Return what a preview says: the facts, and the options that would convert values that are kept as written."""
        return self.facts()

    def facts(self) -> list[str]:
        """Return what an import says about the way in which it has read the rows."""
        return []

    def _text(self, last: bool) -> Iterator[str]:
        return decoded(self.source.open(last=last), self.encoding)


def open_reader(source: Source, options: ImportOptions) -> Reader:
    """Return the reader for a file's format. Raises BrokenFile if the format is unsupported or ambiguous."""
    start = source.open().read(limits.IMPORT_SAMPLE_SIZE_BYTES)
    refuse_binary(start)
    if options.form == "xlsx" or start.startswith(b"PK\x03\x04") or (source.suffix == ".xlsx" and not start):
        return WorkbookReader(source, options)
    if options.form == "parquet" or start.startswith(_PARQUET_MAGIC):
        return ParquetReader(source, options)
    encoding = evident_encoding(start) or options.encoding or "utf-8"
    _refuse_other_kinds(start.decode(encoding, "replace").lstrip(BYTE_ORDER_MARK), options)
    sample = "".join(decoded(io.BytesIO(start), encoding, is_whole=len(start) < limits.IMPORT_SAMPLE_SIZE_BYTES))
    form = options.form or guess_form(sample, source.suffix)
    if form == "csv":
        return CsvReader(source, options, encoding, sample)
    if options.rows_at is None and (origins := origins_of(sample, source.name)):
        return RejectedReader(source, options, encoding, origins)
    return JsonReader(source, options, encoding, sample, form)


def _refuse_other_kinds(start: str, options: ImportOptions) -> None:
    if options.rows_at is None:
        refuse_dump(start)
    if options.form is None and not _SURELY_JSON.match(start) and not _EXPORTED_CSV.match(start):
        refuse_text(start)


def guess_form(sample: str, suffix: str) -> str:
    """Return "csv", "json" for text that begins with an array, or "jsonl".

    The content decides if it is unambiguous, and otherwise the file's suffix.
    """
    start = sample.lstrip()[:1]
    if not _SURELY_JSON.match(sample):
        has_objects = start in "[{" or re.search(r'^\{\s*"[^"\n]*"\s*:', sample, re.MULTILINE)
        if suffix in (".csv", ".tsv") or not (has_objects or suffix in _JSON_SUFFIXES):
            return "csv"
    return "json" if start == "[" else "jsonl"


class JsonReader(Reader):
    """Arrays, objects one after the other, or an array or object of rows within an object."""

    def __init__(self, source: Source, options: ImportOptions, encoding: str, sample: str, form: str) -> None:
        super().__init__(source, options, encoding)
        is_lines = options.form == "jsonl" or (options.form is None and source.suffix in _LINES_SUFFIXES)
        self.envelope = find_envelope(sample, options, is_lines=is_lines)
        self._open_arrays = form == "json"
        self.kind = self.envelope.kind or ("JSON" if form == "json" or self.envelope.path is not None else "JSON lines")

    def rows(self, *, last: bool = False) -> Iterator[Row]:
        scanner = Scanner(self._text(last))
        allow_partial = self.options.allow_partial
        if self.envelope.path is None:
            rows = scanner.rows(open_arrays=self._open_arrays)
            return stream_items(rows, allow_partial=allow_partial) if self.envelope.kind == STREAM else whole_rows(rows)
        check = partial(check_response_member, allow_partial=allow_partial) if self.envelope.is_response else None
        rows = scanner.rows_at(self.envelope.path, check)
        return map(couchdb_document, rows) if self.envelope.kind == COUCHDB else rows


class ParquetReader(Reader):
    """A Parquet file, whose columns have their own types."""

    kind = "Parquet"

    def __init__(self, source: Source, options: ImportOptions) -> None:
        super().__init__(source, options, "")
        if source.compression:
            raise BrokenFile(f"this is a Parquet file within {source.compression}; unpack it first")
        try:
            import_unfrozen("pyarrow")
            from pynori.importer.parquet import ParquetFile
        except ImportError:
            raise BrokenFile("Parquet files need pyarrow: pip install 'pynori[tables]'") from None
        self._file = ParquetFile(source.whole())
        self._line = 0

    def position(self) -> tuple[int, int | None]:
        size_bytes = self.source.size_bytes or 0
        return size_bytes * self._line // max(self._file.row_count, 1), size_bytes

    def rows(self, *, last: bool = False) -> Iterator[Row]:
        for row in self._file.rows():
            self._line = row.line
            yield row


class RejectedReader(Reader):
    """The rows that an earlier import has rejected."""

    kind = "rejected rows"

    def __init__(self, source: Source, options: ImportOptions, encoding: str, origins: tuple[str, ...]) -> None:
        super().__init__(source, options, encoding)
        self.origins = origins

    def rows(self, *, last: bool = False) -> Iterator[Row]:
        for entry in Scanner(self._text(last)).rows(open_arrays=False):
            yield from mended_rows(entry)


class TableReader(Reader):
    """A table. Its types are those of the first rows, until `survey` has seen all."""

    table: Table
    layout: Layout

    @abstractmethod
    def _records(self, last: bool) -> Iterator[Record]:
        """The records from the beginning."""

    def _begin(self, dialect: Dialect, heading: Heading) -> None:
        self.table = Table(dialect, heading, self.options, isinstance(self, WorkbookReader))
        self.options = replace(self.options, id_field=self.table.id_field)
        self.table.observe(next(self.table.batches(self._records(False)), []))
        self.layout = self.table.layout()

    def survey(self, on_progress: Callable[[], None]) -> None:
        for batch in self.table.batches(self._records(False)):
            self.table.observe(batch)
            on_progress()
        self.table.end_survey()
        self.layout = self.table.layout()

    def rows(self, *, last: bool = False) -> Iterator[Row]:
        return self.table.rows(self._records(last))

    def doubt(self) -> str:
        return self.table.doubt()

    def notes(self) -> list[str]:
        return [*self.table.facts(), *self.table.offers()]

    def facts(self) -> list[str]:
        return list(self.table.facts())


class CsvReader(TableReader):
    """Text with a separator between its values."""

    kind = "CSV"

    def __init__(self, source: Source, options: ImportOptions, encoding: str, sample: str) -> None:
        super().__init__(source, options, encoding)
        dialect, heading, self._first_line = guess_dialect(sample, options)
        # An export ends each line with CR LF, also the last one.
        self._is_export = is_marked(heading.cells) and sample.partition("\n")[0].endswith("\r")
        self._begin(dialect, heading)

    def _records(self, last: bool) -> Iterator[Record]:
        text = _with_whole_last_line(self._text(last)) if self._is_export else self._text(last)
        return read_records(text, self.table.dialect, self._first_line)


def _with_whole_last_line(pieces: Iterator[str]) -> Iterator[str]:
    """Pass on the text of an export, and raise BrokenFile if it ends within a line."""
    last_piece = ""
    for piece in pieces:
        last_piece = piece or last_piece
        yield piece
    if not last_piece.endswith("\n"):
        raise BrokenFile(
            "the export ends in the middle of a line, so it was cut short. Export it again. If the file is whole, add "
            "a line break at its end."
        )


class WorkbookReader(TableReader):
    """One sheet of an Excel workbook."""

    kind = "Excel workbook"

    def __init__(self, source: Source, options: ImportOptions) -> None:
        from pynori.importer.tables.workbook import Sheet  # its library takes long to import

        super().__init__(source, options, "")
        if source.compression:
            raise BrokenFile(f"this is a workbook or a zip archive within {source.compression}; unpack it first")
        self.sheet = Sheet(source.whole(), options.sheet, options.decimal)
        self._begin(Dialect(), find_heading(self.sheet.sample(), options.heading_line))

    def position(self) -> tuple[int, int | None]:
        size_bytes, line_count = self.source.size_bytes or 0, self.sheet.line_count
        return (size_bytes * self.sheet.line // line_count, size_bytes) if line_count else (0, None)

    def _records(self, last: bool) -> Iterator[Record]:
        return self.sheet.records()
