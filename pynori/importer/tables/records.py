"""Splits CSV text into records, each with its cells.

A line without quotes is simply split. Python's `csv` module reads a line with regular quotes. That module cannot
recover from a quote that is never closed, and allows no spaces around quotes, so `_Splitter` reads all other lines.
After a wrong quote, only the first line of the record is rejected, and reading continues with the next line.
"""

from __future__ import annotations

import csv
import io
import re
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import msgspec

from pynori import limits
from pynori.importer.rows import BrokenFile, too_long

_NEVER_CLOSED = "a quote opens in this line and is not closed; close it, or use --quote none"


@dataclass(frozen=True, slots=True)
class Dialect:
    """How a text marks its values."""

    separator: str = ","
    quote: str = '"'  # "": none
    trim: bool = False  # spaces around a value without quotes are no part of it


class Record(msgspec.Struct, gc=False):
    """The cells of one row, or the reason why it has none."""

    line: int
    cells: list[str]
    text: str
    problem: str = ""


class TextCell(str):
    """A cell that a workbook marks as text, whatever it looks like."""

    __slots__ = ()


def read_records(pieces: Iterable[str], dialect: Dialect, first_line: int = 1) -> Iterator[Record]:
    """Yield the records of a text, starting at `first_line`. Empty lines are skipped. Raises: BrokenFile."""
    separator, quote, trim = dialect.separator, dialect.quote, dialect.trim
    lines = _lines(pieces)
    splitter = _Splitter(lines, dialect)
    returned = splitter.returned
    slot: list[str] = []  # the one line that the csv module gets
    regular = csv.reader(iter(slot.pop, None), delimiter=separator, quotechar=quote or '"', strict=True)
    spaced_quote = " " + quote
    number = 0
    while line := returned.popleft() if returned else next(lines, ""):
        number += 1
        text = line.rstrip("\r\n")
        if not text or number < first_line:
            continue
        if not quote or quote not in text:
            cells = text.split(separator, limits.OBJECT_PROPERTIES_MAX)
            yield Record(number, [cell.strip() for cell in cells] if trim else cells, text)
            continue
        if not trim and spaced_quote not in text:
            slot.append(text)
            try:
                cells = next(regular)
            except csv.Error, IndexError:  # IndexError: it wants another line
                pass
            else:
                yield Record(number, cells, text)
                continue
        record, line_count = splitter.split(number, line)
        number += line_count - 1
        yield record


def _lines(pieces: Iterable[str]) -> Iterator[str]:
    """The lines with their ends, which are LF, CR LF or CR."""
    partial_line: list[str] = []
    count = partial_size = 0
    for piece in pieces:
        lines = io.StringIO(piece, newline="").readlines()
        rest = "" if not lines or piece.endswith(("\n", "\r")) else lines.pop()
        if lines:
            lines[0] = "".join(partial_line) + lines[0]
            partial_line, partial_size = [], 0
            count += len(lines)
            yield from lines
        partial_line.append(rest)
        partial_size += len(rest)
        if partial_size > limits.IMPORT_ROW_SIZE_BYTES_MAX:
            raise BrokenFile(f"line {count + 1} is {too_long()}")
    if last := "".join(partial_line).removesuffix("\x1a"):  # the end mark of DOS
        yield last


class _WrongQuote(Exception):
    """Why the quotes of a record cannot be read."""


class _Splitter:
    """Splits the records whose quotes are irregular, or span lines."""

    def __init__(self, lines: Iterator[str], dialect: Dialect) -> None:
        self.returned: deque[str] = deque()  # lines that were read in search of a closing quote, in vain
        self._lines = lines
        self._dialect = dialect
        self._taken: list[str] = []  # the lines of the current record
        self._taken_size = 0
        separator, quote = re.escape(dialect.separator), dialect.quote or '"'
        spaces = "" if dialect.separator == " " else " *"
        self._opening = re.compile(spaces + quote).match
        self._content = re.compile(f"[^{quote}]*(?:{quote}{quote}[^{quote}]*)*").match
        self._bare = re.compile(f"[^{separator}\r\n]*").match

    def split(self, number: int, line: str) -> tuple[Record, int]:
        """The record that begins with a line, and the number of its lines."""
        self._taken, self._taken_size = [line], len(line)
        try:
            cells = self._cells()
        except _WrongQuote as error:
            self.returned.extendleft(reversed(self._taken[1:]))
            return Record(number, [], line.rstrip("\r\n"), str(error)), 1
        return Record(number, cells, "".join(self._taken).rstrip("\r\n")), len(self._taken)

    def _cells(self) -> list[str]:
        cells: list[str] = []
        position = 0
        while True:
            opening = self._opening(self._taken[-1], position)
            quoted = self._quoted(opening.end()) if opening else None
            cell, position = quoted or self._unquoted(position)
            cells.append(cell)
            if not self._taken[-1].startswith(self._dialect.separator, position):
                return cells
            position += 1

    def _unquoted(self, position: int) -> tuple[str, int]:
        bare = self._bare(self._taken[-1], position)
        assert bare is not None
        return bare[0].strip() if self._dialect.trim else bare[0], bare.end()

    def _quoted(self, position: int) -> tuple[str, int] | None:
        """Return the value after an opening quote, and the position at which its cell ends.

        Return None if the quotes are just part of the text, as in `"Big" Jim`.
        """
        quote = self._dialect.quote
        parts = []
        while True:
            content = self._content(self._taken[-1], position)
            assert content is not None
            parts.append(content[0])
            if content.end() < len(self._taken[-1]):
                break
            self._take_line()
            position = 0
        value = "".join(parts)
        after_quote, end = self._unquoted(content.end() + 1)
        if not after_quote.strip():
            return value.replace(quote * 2, quote), end
        if len(parts) > 1:
            raise _WrongQuote(_NEVER_CLOSED)
        if value.endswith("\\"):
            raise _WrongQuote(f"a quote within a value is written \\{quote}; CSV doubles it: {quote * 2}")
        if self._dialect.separator in value or quote in after_quote:
            raise _WrongQuote("text follows a closing quote; double the quotes within a value, or use --quote none")
        return None

    def _take_line(self) -> None:
        line = self.returned.popleft() if self.returned else next(self._lines, "")
        if not line:
            raise _WrongQuote(_NEVER_CLOSED)
        self._taken.append(line)
        self._taken_size += len(line)
        if self._taken_size > limits.IMPORT_ROW_SIZE_BYTES_MAX:
            raise _WrongQuote(f"a quote opens in this line, and its row is {too_long()}")
        if len(self._taken) > limits.IMPORT_ROW_LINES_MAX:
            raise _WrongQuote("a quote opens in this line, and is not closed within IMPORT_ROW_LINES_MAX lines")
