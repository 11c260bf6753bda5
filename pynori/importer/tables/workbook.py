"""The records of one sheet of an Excel workbook (.xlsx). Cells become the text that a CSV file would have for them."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, time, timedelta
from typing import IO, NamedTuple

from openpyxl.styles.numbers import BUILTIN_FORMATS, is_date_format, is_timedelta_format
from openpyxl.utils.datetime import MAC_EPOCH, WINDOWS_EPOCH, from_excel, from_ISO8601, to_excel

from pynori import limits
from pynori.importer.rows import BrokenFile, batches, excerpt, too_long
from pynori.importer.tables.records import Record, TextCell
from pynori.importer.tables.values import iso_moment
from pynori.importer.tables.xlsx import Cell, SheetPart, Workbook
from pynori.letters import to_lower
from pynori.runtime.time.timestamps import parse_timestamp

_ESCAPED = re.compile(r"_x(00[01][0-9A-F]|005F)_")  # a control character, or the underscore of such a text
_LITERALS = re.compile(r'"[^"]*"|\[[^\]]*\]|\\.')  # of a format: text, colours and locales
# The built-in dates and times of Chinese, Japanese, Korean and Thai Excel (ECMA-376, 18.8.30), which openpyxl lacks.
_FORMATS = {
    **BUILTIN_FORMATS,
    **dict.fromkeys((*range(27, 37), *range(50, 59), *range(71, 82)), "yyyy-mm-dd"),
    **dict.fromkeys((32, 33, 75, 76, 77), "yyyy-mm-dd h:mm"),
    79: "[h]:mm:ss",
}


class _Format(NamedTuple):
    """What the format of a cell says about its number."""

    is_date: bool = False
    shows_hours: bool = False
    is_duration: bool = False
    digits: int = 0  # to which zeros fill it, as in a postcode

    @classmethod
    def of(cls, code: str) -> _Format:
        bare = to_lower(_LITERALS.sub("", code[:255]))  # Excel allows no longer ones
        is_date = is_date_format(code[:255]) or bool(re.match("g+e+(?![a-z])", bare))  # the year of a Japanese era
        digits = len(bare) if re.fullmatch("00+", code) else 0
        return cls(is_date, "h" in bare, is_date and is_timedelta_format(code[:255]), digits)


class Sheet:
    """The sheet of a name, or the only visible one with values. Everything here raises BrokenFile."""

    def __init__(self, file: IO[bytes], name: str | None, decimal: str | None) -> None:
        """`decimal` is the decimal mark to write numbers with, so that they match the numbers in text cells."""
        self._decimal = decimal or "."
        self._width = 0
        with _reading():
            self._book = book = Workbook(file)
            self._sheet = _choose(book, name)
        formats = {id: _Format.of(code) for id, code in (_FORMATS | book.custom_formats).items()}
        self._formats = {style: formats[id] for style, id in enumerate(book.format_ids) if id in formats}
        self._epoch = MAC_EPOCH if book.is_1904 else WINDOWS_EPOCH
        self.name = self._sheet.name
        self.line = 0  # that was read last
        self.line_count: int | None = None  # known after a whole pass
        self._width = max((len(record.cells) for record in self.sample()), default=0)

    def sample(self) -> list[Record]:
        """The first records."""
        size_max = limits.IMPORT_SEGMENT_SIZE_BYTES
        record_batches = batches(self.records(), lambda each: len(each.text), limits.IMPORT_SAMPLE_ROWS, size_max)
        if len(first := next(record_batches, [])) < limits.IMPORT_SAMPLE_ROWS:
            next(record_batches, None)  # raises the damage that has ended it
        return first

    def records(self) -> Iterator[Record]:
        """The rows that have a value, filled up to the width of the first ones."""
        with _reading():
            for line, row in self._book.rows(self._sheet):
                self.line = line
                cells, problem, size = [""] * self._width, "", 0
                for cell in row:
                    if not cell.value and cell.type == "n":
                        problem = "a formula has no saved result; open the workbook in a spreadsheet and save it"
                    elif value := self._text_of(cell):
                        cells += [""] * (cell.column + 1 - len(cells))
                        cells[cell.column], size = value, size + len(value)
                        if size > limits.IMPORT_ROW_SIZE_BYTES_MAX:
                            raise BrokenFile(f"line {self.line} is {too_long()}")
                if size or problem:
                    text = io.StringIO()
                    csv.writer(text).writerow(cells)
                    yield Record(self.line, cells, text.getvalue().removesuffix("\r\n"), problem)
        self.line_count = self.line

    def _text_of(self, cell: Cell) -> str:
        """Return a cell's value as text. `Cell.type` lists the types; a number's format may make it a date."""
        value, form = cell.value, self._formats.get(cell.style) or _Format()
        if not value:
            return ""
        if cell.type == "b":
            return "false" if value.strip() in ("0", "false") else "true"
        if cell.type == "d":
            return self._iso_text(value.strip(), form)
        if cell.type != "n":
            value = self._book.shared_string(int(value)) if cell.type == "s" else value
            return TextCell(_ESCAPED.sub(lambda match: chr(int(match[1], 16)), value))
        number = float(value) if re.search("[.eE]", value) else int(value)
        if form.is_date:
            with suppress(OverflowError, ValueError):  # a number such as 20250414 is beyond all dates, and stays
                return _time_text(from_excel(number, self._epoch, timedelta=form.is_duration), form)
        if form.digits and isinstance(number, int):
            return TextCell(str(number).zfill(form.digits))
        return repr(number).replace(".", self._decimal)

    def _iso_text(self, text: str, form: _Format) -> str:
        """Convert a date cell of Strict Open XML, which has ISO 8601 text instead of a day number.

        Like a day number, its value is exact only to the millisecond.
        """
        try:
            value = time.fromisoformat(text) if text[2:3] == ":" else parse_timestamp(text).replace(tzinfo=None)
        except ValueError:
            value = from_ISO8601(text)
        if isinstance(value, datetime) and not form.is_duration:
            rounded = value.replace(microsecond=0) + timedelta(milliseconds=round(value.microsecond / 1_000))
            return _time_text(rounded, form._replace(shows_hours=form.shows_hours if form.is_date else "T" in text))
        is_duration = form.is_duration or isinstance(value, timedelta)
        return _time_text(from_excel(to_excel(value, self._epoch), self._epoch, timedelta=is_duration), form)


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except BrokenFile:
        raise
    except Exception as error:  # zipfile, zlib and expat each have errors of their own
        raise BrokenFile(f"the file is damaged, or is not an Excel workbook: {error}") from error


def list_sheets(file: IO[bytes]) -> list[dict[str, object]]:
    """Describe the sheets of a workbook in their order. Raises: BrokenFile."""
    with _reading():
        book = Workbook(file)
        return [
            {"Name": sheet.name, "IsVisible": sheet.is_visible, "HasValues": any(book.rows(sheet))}
            for sheet in book.sheets
        ]


def _choose(book: Workbook, name: str | None) -> SheetPart:
    if not (sheets := book.sheets):
        raise BrokenFile("the workbook has no worksheet")
    if name is not None:
        candidates = [sheet for sheet in sheets if sheet.name.casefold() == name.casefold()]
    else:
        candidates = [sheet for sheet in sheets if sheet.is_visible and any(book.rows(sheet))] or sheets[:1]
    if len(candidates) != 1:
        titles = ", ".join(excerpt(sheet.name) for sheet in candidates or sheets)
        raise BrokenFile(f"the workbook has the sheets {titles}. Choose one with --sheet.")
    return candidates[0]


def _time_text(value: datetime | time | timedelta, form: _Format) -> str:
    if isinstance(value, datetime):
        return value.date().isoformat() if value.time() == time() and not form.shows_hours else iso_moment(value)
    if isinstance(value, timedelta):  # as .NET writes a time span
        days, rest = divmod(abs(value), timedelta(days=1))
        return ("-" if value.days < 0 else "") + (f"{days}." if days else "") + (datetime.min + rest).time().isoformat()
    return value.isoformat()
