"""Reads a table in two passes. The first surveys its records to infer the column types, and the second converts them.

`Table` also collects the notes that tell the user what was guessed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import dropwhile

from pynori import limits
from pynori.importer.options import ImportOptions
from pynori.importer.rows import BrokenFile, Row, batches, excerpt, readable
from pynori.importer.tables.columns import ColumnSurvey
from pynori.importer.tables.heading import Heading, field_names
from pynori.importer.tables.layout import UNUSED, Layout, check_records, columns_of
from pynori.importer.tables.records import Dialect, Record
from pynori.importer.tables.values import Spelling

_TOTAL = re.compile(r"\W*(grand total|totals?|sum|summe|gesamt)\b", re.IGNORECASE)
# By separator, the trace of a format that is nearly CSV, and what to say about it.
_NEARLY_CSV = {
    "\t": (
        re.compile(r"\\[ntr\\]"),
        "has a backslash, which is kept. If it is a psql or MySQL escape, export as CSV instead.",
    ),
    "|": (re.compile(r"\+\| |  \+$"), "looks wrapped by psql, and each line becomes a row. Export with psql --csv."),
}
_NAMES_SHOWN_MAX = 30


class Table:
    """Give the `batches` of records to `observe`, then ask for `layout`, `notes` and `rows`."""

    def __init__(self, dialect: Dialect, heading: Heading, options: ImportOptions) -> None:
        """Raises: BrokenFile when the heading is in doubt, or the options do not fit it."""
        width = len(heading.cells)
        if heading.question:
            raise BrokenFile(heading.question)
        if any(readable(cell) != cell for cell in heading.cells):
            raise BrokenFile(f"line {heading.line}: the header is in another encoding. Set --encoding.")
        if width > limits.OBJECT_PROPERTIES_MAX:
            raise BrokenFile(f"line {heading.line}: the table has more columns than OBJECT_PROPERTIES_MAX")
        if options.names and len(options.names) != width:
            raise BrokenFile(f"--columns has {len(options.names)} names, but the table has {width} columns")
        self.dialect = dialect
        self.heading = heading
        self._options = options
        self._written = [cell.strip() for cell in options.names or heading.cells]
        self._names = field_names(self._written)
        self.id_field = None if options.id_field is None else self._column(options.id_field, "--id-field")
        self._declared = {self._column(name, "--type"): kind for name, kind in options.types}
        self._spelling = Spelling(options.decimal, options.date_formats, options.nulls, options.keep_text)
        self._is_from_ravendb = "@id" in self._names
        self._surveys = [ColumnSurvey(name, self._kinds_of(name), self._spelling) for name in self._names]
        self._last: Record | None = None
        self._warning = ""  # about the first record that may not mean what it says

    def batches(self, records: Iterable[Record]) -> Iterator[list[Record]]:
        """The records below the heading, checked against it."""
        below = dropwhile(lambda record: record.line <= self.heading.line, records)
        for batch in batches(
            below, lambda record: len(record.text), limits.IMPORT_SAMPLE_ROWS, limits.CHUNK_SIZE_BYTES
        ):
            check_records(batch, self.heading.cells)
            yield batch

    def observe(self, batch: Sequence[Record]) -> None:
        whole = [record for record in batch if not record.problem]
        if whole:
            self._last = whole[-1]
            self._warning = self._warning or self._warning_about(whole)
            for survey, cells in zip(self._surveys, columns_of(whole), strict=True):
                survey.observe(cells, whole)

    def layout(self) -> Layout:
        """The layout by the records observed. Raises: BrokenFile for numbers that can be read in two ways."""
        self._check_decimal()
        columns = {}
        for written, survey in zip(self._written, self._surveys, strict=True):
            kind = survey.kind if written or survey.has_values else UNUSED
            if survey.name == self.id_field and survey.doubtful:
                kind = "text"  # 1.1 and 1.10 are two ids
            columns[survey.name] = self._declared.get(survey.name, kind)
        return Layout(self.dialect, self._spelling, columns)

    def rows(self, records: Iterable[Record]) -> Iterator[Row]:
        layout = self.layout()
        for batch in self.batches(records):
            yield from layout.rows(batch)

    def notes(self) -> Iterator[str]:
        """The guesses that the user should know of."""
        if self.heading.line > 1 and self._options.heading_line is None:
            yield f"The header is in line {self.heading.line}; the lines above it are skipped."
        if self.heading.is_uncertain:
            yield (
                f"Line {self.heading.line}, {excerpt(', '.join(self.heading.cells))}, is used as the header and is not "
                "stored. If it is data, use --heading-line 0 and --columns."
            )
        if len(self._names) == 1 and self._options.separator is None and re.search(r"\W", self._names[0]):
            yield f"The table has only the column {excerpt(self._names[0])}. If it has more, set --separator."
        for number, (written, survey) in enumerate(zip(self._written, self._surveys, strict=True), 1):
            if self.heading.line and survey.has_values and len(survey.name) > len(written):
                why = "repeats a name" if written else "has no name"
                yield f"Column {number} {why}, and becomes {excerpt(survey.name)}. For other names, use --columns."
            if note := survey.note():
                yield note
        if self._warning:
            yield self._warning
        if self._last is not None and _TOTAL.match(self._last.text):
            yield f"Line {self._last.line} looks like a row of totals, and becomes a document like the others."

    def _column(self, name: str, option: str) -> str:
        """Return the column that an option names. Case is ignored unless it distinguishes two columns."""
        alike = [column for column in self._names if column.casefold() == name.strip().casefold()]
        if name in alike or len(alike) == 1:
            return name if name in alike else alike[0]
        column_names = ", ".join(map(excerpt, self._names[:_NAMES_SHOWN_MAX]))
        raise BrokenFile(f"{option}: the table has no column {excerpt(name)}. It has {column_names}")

    def _kinds_of(self, name: str) -> list[str]:
        """Return the types to try for a column, in the order of preference. Without any, none is guessed."""
        if self._options.keep_text or name in self._declared or name in ("@id", "@collection", "@metadata.@collection"):
            return []
        kinds = ["date"] if self._options.date_formats else []
        kinds += ["number", "boolean"]
        if name == "_id":
            kinds.append("objectid")
        if self._is_from_ravendb or name == "@metadata":
            kinds.append("json")
        return kinds

    def _warning_about(self, records: Sequence[Record]) -> str:
        """Return a warning about the first record that suggests that the file is not plain CSV, or ""."""
        separator = self.dialect.separator
        trace, words = _NEARLY_CSV.get(separator, (None, ""))
        for record in records:
            text = record.text
            if "\n" in text and all(line.count(separator) == len(self._names) - 1 for line in text.split("\n")):
                return f"Line {record.line} has a value in quotes whose lines look like rows. See --quote."
            if trace and trace.search(text):
                return f"Line {record.line} {words}"
        return ""

    def _check_decimal(self) -> None:
        """Raise BrokenFile for a number such as 1.234 if the table may use decimal commas, where that means 1234."""
        numbers = [column for column in self._surveys if column.kind == "number" and column.name != self.id_field]
        if self._options.decimal or any(column.has_decimal_point for column in numbers):
            return
        if self.dialect.separator == ";" or any(column.fitting_decimals() == ["comma"] for column in self._surveys):
            for survey in numbers:
                if survey.doubtful:
                    line, value = survey.doubtful
                    raise BrokenFile(
                        f"line {line}: is {value} in column {excerpt(survey.name)} a fraction, or is it "
                        f"{value.replace('.', '')}? Use --decimal point for the first, --decimal comma for the second"
                    )
