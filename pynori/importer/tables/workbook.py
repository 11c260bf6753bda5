"""The records of one sheet of an Excel workbook (.xlsx). Cells become the text that a CSV file would have for them.

openpyxl streams the sheet, and holds the workbook's other parts in memory, its shared strings among them.
"""

from __future__ import annotations

import csv
import functools
import io
import re
import warnings
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, time, timedelta
from itertools import islice
from typing import IO, Any

import openpyxl

from pynori import limits
from pynori.importer.rows import BrokenFile, excerpt
from pynori.importer.tables.records import Record, TextCell
from pynori.importer.tables.values import iso_moment

# It warns of styles and extensions that it would lose in saving, which an import never does.
warnings.filterwarnings("ignore", category=UserWarning, module=r"openpyxl\.")
_ESCAPED_CONTROL = re.compile(r"_x(00[01][0-9A-F])_")
_SHEET_ROWS_MAX = 1_048_576  # Excel's own limit


class Sheet:
    """The sheet of a name, or the only visible one with values. Everything here raises BrokenFile."""

    def __init__(self, file: IO[bytes], name: str | None, decimal: str | None) -> None:
        """decimal: the mark with which numbers are written, so that they agree with numbers in cells of text."""
        self._file = file
        self._decimal = decimal or "."
        self._width = 0
        with _reading():
            _check_archive(file)
            self._sheet = _choose(openpyxl.load_workbook(file, read_only=True, keep_links=False).worksheets, name)
        self.name: str = self._sheet.title
        self.line = 0  # that was read last
        self.line_count: int | None = None  # known after a whole pass
        self._width = max((len(each.cells) for each in islice(self.records(), limits.IMPORT_SAMPLE_ROWS)), default=0)

    def records(self) -> Iterator[Record]:
        """The rows that have a value, filled up to the width of the first ones."""
        results = None  # the same rows with the results of formulas, opened when one has a formula
        with _reading():
            for line, row in _numbered_rows(self._sheet):
                problem = ""
                if formulas := [index for index, cell in enumerate(row) if cell.data_type == "f"]:
                    results = results or _numbered_rows(self._sheet_of_results)
                    row = next(cells for number, cells in results if number == line)
                    if any(row[index].value is None and row[index].data_type == "n" for index in formulas):
                        problem = "a formula has no saved result; open the workbook in a spreadsheet and save it"
                cells = [_text_of(cell, self._decimal) for cell in row]
                while cells and not cells[-1]:
                    cells.pop()
                self.line = line
                if cells or problem:
                    cells += [""] * (self._width - len(cells))
                    text = io.StringIO()
                    csv.writer(text).writerow(cells)
                    yield Record(line, cells, text.getvalue().removesuffix("\r\n"), problem)
        self.line_count = self.line

    @functools.cached_property
    def _sheet_of_results(self) -> Any:
        return openpyxl.load_workbook(self._file, read_only=True, keep_links=False, data_only=True)[self.name]


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except BrokenFile:
        raise
    except Exception as error:  # openpyxl passes on whatever its parsers raise
        raise BrokenFile(f"the file is damaged, or is not an Excel workbook: {error}") from error


def _check_archive(file: IO[bytes]) -> None:
    with zipfile.ZipFile(file) as archive:
        parts = archive.infolist()
    if not any(re.fullmatch(r"xl/workbook\w*\.xml", part.filename) for part in parts):
        raise BrokenFile("this is a zip archive, not an .xlsx workbook; unpack it first, or pipe it from unzip -p")
    held = (part for part in parts if not part.filename.startswith(("xl/worksheets/", "xl/media/")))
    if sum(part.file_size for part in held) > limits.IMPORT_WORKBOOK_SIZE_BYTES_MAX:
        raise BrokenFile("the workbook's strings are larger than IMPORT_WORKBOOK_SIZE_BYTES_MAX; save it as CSV")


def _choose(sheets: list[Any], name: str | None) -> Any:
    if name is not None:
        found = [sheet for sheet in sheets if sheet.title.casefold() == name.casefold()]
    else:
        found = [sheet for sheet in sheets if sheet.sheet_state == "visible" and _has_values(sheet)] or sheets[:1]
    if len(found) != 1:
        titles = ", ".join(excerpt(sheet.title) for sheet in found or sheets)
        raise BrokenFile(f"the workbook has the sheets {titles}. Choose one with --sheet.")
    return found[0]


def _has_values(sheet: Any) -> bool:
    return any(cell.value is not None for _, row in _numbered_rows(sheet) for cell in row)


def _numbered_rows(sheet: Any) -> Iterator[tuple[int, Any]]:
    sheet.reset_dimensions()  # some programs state a wrong size, which would cut rows off
    for line, row in enumerate(sheet.iter_rows(), 1):
        if line > _SHEET_ROWS_MAX:
            raise BrokenFile(f"the sheet has more than the {_SHEET_ROWS_MAX} rows that Excel allows; save it as CSV")
        yield line, row


def _text_of(cell: Any, decimal: str) -> str:
    value = cell.value
    if value is None:
        return ""
    if isinstance(value, str):
        return TextCell(_ESCAPED_CONTROL.sub(lambda match: chr(int(match[1], 16)), value))
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int) and re.fullmatch("00+", cell.number_format):  # such as a postcode
        return TextCell(str(value).zfill(len(cell.number_format)))
    if isinstance(value, int | float):
        return repr(value).replace(".", decimal)
    if isinstance(value, datetime):
        is_day = value.time() == time() and "h" not in cell.number_format.lower()
        return value.date().isoformat() if is_day else iso_moment(value)
    if isinstance(value, timedelta):  # as .NET writes a time span
        days, rest = divmod(abs(value), timedelta(days=1))
        return ("-" if value.days < 0 else "") + (f"{days}." if days else "") + (datetime.min + rest).time().isoformat()
    return str(value.isoformat())
