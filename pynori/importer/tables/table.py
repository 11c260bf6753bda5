"""Reads a table in two passes. The first surveys its records to infer the column types, and the second converts them.

`Table` also collects the notes that tell the user how the columns are read, and asks where a table is in doubt.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import dropwhile

from pynori import limits
from pynori.documents.export.csv_cells import is_marked, read_heading
from pynori.importer.options import ImportOptions
from pynori.importer.rows import BrokenFile, Row, batches, excerpt, readable
from pynori.importer.tables.columns import ColumnSurvey
from pynori.importer.tables.heading import Heading, field_names
from pynori.importer.tables.layout import UNUSED, Layout, check_records, columns_of
from pynori.importer.tables.records import Dialect, Record
from pynori.importer.tables.values import EXPORTED, Spelling

_TOTAL = re.compile(r"\W*(grand total|totals?|sum|summe|gesamt)\W*", re.IGNORECASE)
# By separator, the trace of a format that is nearly CSV, and what to say about it.
_NEARLY_CSV = {
    "\t": (
        re.compile(r"\\[ntr\\]"),
        "has a backslash. If it is a psql or MySQL escape, export as CSV instead; to keep it, use --format 'csv'.",
    ),
    "|": (
        re.compile(r"\+\| |  \+$"),
        "looks wrapped by psql. Export with psql --csv; to read each line as a row, use --format 'csv'.",
    ),
}
_NAMES_SHOWN_MAX = 30
_COLLECTION_COLUMNS = frozenset(("@collection", "@metadata.@collection", "@metadata"))


class Table:
    """Give the `batches` of records to `observe`, then ask for `layout`, `facts` and `rows`."""

    def __init__(self, dialect: Dialect, heading: Heading, options: ImportOptions, is_workbook: bool = False) -> None:
        """Raises: BrokenFile when the heading is in doubt, or the options do not fit it."""
        width = len(heading.cells)
        if heading.question:
            raise BrokenFile(heading.question)
        if any(readable(cell) != cell or "\0" in cell for cell in heading.cells):
            raise BrokenFile(f"line {heading.line}: the header is in another encoding. Set --encoding.")
        if width > limits.OBJECT_PROPERTIES_MAX:
            raise BrokenFile(f"line {heading.line}: the table has more columns than OBJECT_PROPERTIES_MAX")
        if options.names and len(options.names) != width:
            raise BrokenFile(f"--columns has {len(options.names)} names, but the table has {width} columns")
        self.dialect = dialect
        self.heading = heading
        self._options = options
        self._is_workbook = is_workbook
        self._written = [cell.strip() for cell in options.names or heading.cells]
        self._is_marked = is_marked(self._written)
        self._names = self._column_names(options.names or heading.cells)
        self.id_field = None if options.id_field is None else self._column(options.id_field, "--id-field")
        self._declared = {self._column(name, "--type"): kind for name, kind in options.types}
        nulls = (*options.nulls, "null") if self._is_marked else options.nulls
        self._spelling = Spelling(options.decimal, options.date_formats, nulls, options.keep_text)
        self._surveys = [ColumnSurvey(name, self._kinds_of(name), self._spelling) for name in self._names]
        self._last: Record | None = None
        self._totals_line = 0  # of a last row that is rejected, because it sums the others up

    def batches(self, records: Iterable[Record]) -> Iterator[list[Record]]:
        """The records below the heading, checked against it."""
        below = dropwhile(lambda record: record.line <= self.heading.line, records)
        for batch in batches(
            below, lambda record: len(record.text), limits.IMPORT_SAMPLE_ROWS, limits.CHUNK_SIZE_BYTES
        ):
            check_records(batch, self.heading.cells)
            if batch[-1].line >= self._totals_line > 0:
                for record in batch:
                    if record.line == self._totals_line:
                        record.problem = "it looks like a row of totals. To store it, import the rejected rows."
            yield batch

    def observe(self, batch: Sequence[Record]) -> None:
        whole = [record for record in batch if not record.problem]
        if whole:
            if not self._is_marked and not self._is_workbook:
                self._ask_about(whole)
            self._last = whole[-1]
            for survey, cells in zip(self._surveys, columns_of(whole), strict=True):
                survey.observe(cells, whole)

    def end_survey(self) -> None:
        """Note that all records are observed."""
        if self._last is None or len(self._names) < 2:
            return
        cells = self._last.cells
        label = next(cell for cell in cells if cell.strip())
        if self._is_marked:  # An exported row may have any values, but has a proper id or its collection.
            label = cells[0] if self._names[0] == "@id" and not cells[-1] else ""
        self._totals_line = self._last.line if _TOTAL.fullmatch(label) else 0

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

    def doubt(self) -> str:
        """Return the question about the collection, or about the first column whose values differ in type, or ""."""
        if "@id" in self._names and self._options.collection is None and _COLLECTION_COLUMNS.isdisjoint(self._names):
            return "the table has ids, but no column names their collection. Use --collection."
        return next(filter(None, (survey.doubt() for survey in self._surveys if survey.name != self.id_field)), "")

    def offers(self) -> Iterator[str]:
        """Yield the options that would convert columns of strings."""
        return filter(None, (survey.offer() for survey in self._surveys))

    def facts(self) -> Iterator[str]:
        """Yield how the header and the columns are read."""
        if self.heading.line > 1 and self._options.heading_line is None:
            yield f"The header is in line {self.heading.line}; the lines above it are skipped."
        for number, (written, survey) in enumerate(zip(self._written, self._surveys, strict=True), 1):
            if self.heading.line and survey.has_values and len(survey.name) > len(written):
                why = "repeats a name" if written else "has no name"
                yield f"Column {number} {why}, and becomes {excerpt(survey.name)}."
            if fact := survey.fact():
                yield fact

    def _column_names(self, cells: Sequence[str]) -> list[str]:
        if not self._is_marked:
            return field_names(cells)
        names = list(map(read_heading, cells))
        return names if all(self._written) and len(set(names)) == len(names) else field_names(names)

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
        if self._is_marked and not self._options.decimal:
            kinds.append(EXPORTED)
        kinds += ["number", "boolean"]
        if name == "_id":
            kinds.append("objectid")
        if self._is_marked or name == "@metadata":
            kinds.append("json")
        return kinds

    def _ask_about(self, records: Sequence[Record]) -> None:
        """Raise BrokenFile if records suggest that the file is not the CSV that it was taken for."""
        options, separator = self._options, self.dialect.separator
        if self._last is None and len(self._names) == 1 and options.separator is None:
            for character in re.findall(r"[^\w.-]", self._written[0]):
                if all(character in record.text for record in records):
                    raise BrokenFile(
                        f"the header and the rows all contain {excerpt(character)}. If it separates the values, name "
                        "it with --separator; if the table has one column, use --separator none."
                    )
        trace, words = _NEARLY_CSV.get(separator, (None, ""))
        for record in records:
            text = record.text
            has_rows = "\n" in text and all(
                line.count(separator) == len(self._names) - 1 > 0 for line in text.split("\n")
            )
            if has_rows and options.quote is None:
                raise BrokenFile(
                    f"line {record.line} has a value in quotes whose lines look like rows. "
                    "If it is one value, use --quote 'double'; if they are rows, use --quote none."
                )
            if trace and options.form is None and options.separator is None and trace.search(text):
                raise BrokenFile(f"line {record.line} {words}")

    def _check_decimal(self) -> None:
        """Raise BrokenFile for a number such as 1.234 if the table may use decimal commas, where that means 1234."""
        numbers = [column for column in self._surveys if column.kind == "number" and column.name != self.id_field]
        if self._options.decimal or any(column.has_decimal_point for column in numbers):
            return
        frees_comma = self.dialect.separator in ";\t|" and not self._is_marked
        if frees_comma or any(column.fitting_decimals() == ["comma"] for column in self._surveys):
            for survey in numbers:
                if survey.doubtful:
                    line, value = survey.doubtful
                    raise BrokenFile(
                        f"line {line}: is {value} in column {excerpt(survey.name)} a fraction, or is it "
                        f"{value.replace('.', '')}? Use --decimal point for the first, --decimal comma for the second"
                    )
