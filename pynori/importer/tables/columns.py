"""Infers the type of a table's column from its values.

A column starts with a list of candidate types. Each value that does not parse as a type rules that type out, and is
remembered as its *misfit*. The first remaining candidate wins, and if none remains the column is text. A column that is
text only because of a stray word is in `doubt`, and the import asks. `offer` names the option that would convert a
column.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from pynori import limits
from pynori.importer.rows import excerpt
from pynori.importer.tables.records import Record, TextCell
from pynori.importer.tables.values import EXPORTED, MISSING, Spelling, are_plain_numbers, parser_of

_THOUSANDS = re.compile(r"-?[1-9][0-9]{0,2}\.[0-9]{3}")
_DAYS = (
    "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y", "%Y/%m/%d", "%d.%m.%y", "%d/%m/%y", "%m/%d/%y",
    "%d-%b-%Y", "%d-%b-%y", "%d %b %Y", "%d %B %Y", "%b %d, %Y", "%B %d, %Y",
)  # fmt: skip
_TIMES = (" %H:%M", " %H:%M:%S", " %I:%M %p", " %I:%M:%S %p")
_DATE_LIKE = re.compile(r"\w{1,9}[-./ ]\w{1,9},?[-./ ][0-9]{1,4}( [0-9]+:.*)?")
_WITH_UNIT = re.compile(r"-?[$€£¥]\s?-?[0-9][0-9.,]*|-?[0-9][0-9.,]*\s?[$€£¥%]|\([0-9][0-9.,]*\)")
# Among numbers, such a value makes the column one of codes, or of numbers in another notation: 01067, 12a, 1,50.
_CODE = re.compile(r"[-+]?(?=.*[0-9])\w[-\w\s./,:'\u2019]*")
_EXAMPLE_LENGTH_MAX = 64


class ColumnSurvey:
    """What the values of one column have shown so far."""

    def __init__(self, name: str, kinds: Sequence[str], spelling: Spelling) -> None:
        """`kinds` lists the candidate types in the order of preference."""
        self.name = name
        self.has_values = False
        self.has_decimal_point = False  # a value such as 1.5, in which the point cannot separate thousands
        self.doubtful: tuple[int, str] | None = None  # line and text of the first value such as 1.234
        self._spelling = spelling
        self._parsers = {kind: parser_of(kind, spelling) for kind in kinds}
        self._is_guessed = bool(kinds)
        self._misfits: dict[str, tuple[int, str]] = {}  # by type, line and text of the value that has ruled it out
        self._has_number_cells = False  # beside cells that a workbook marks as text
        self._missing: set[str] = set()
        self._examples: set[str] = set()

    @property
    def kind(self) -> str:
        if self._examples <= {"f"} or self._examples == {"t"}:  # one letter alone may mean anything
            return "text"
        return next(iter(self._parsers), "text")

    def observe(self, cells: Sequence[str], records: Sequence[Record]) -> None:
        """Take the column's cells of some records into account."""
        if not self._parsers and self.has_values:
            return
        values = dict.fromkeys(map(str.strip, cells))
        self.has_values |= any(values)
        self._missing |= MISSING.intersection(values) - {"", *self._spelling.nulls}
        for word in (*MISSING, *self._spelling.nulls):
            values.pop(word, None)
        distinct = list(values)
        wanted = max(limits.IMPORT_EXAMPLES_MAX - len(self._examples), 0)
        self._examples.update(value[:_EXAMPLE_LENGTH_MAX] for value in distinct[:wanted])

        def with_first_line(value: str) -> tuple[int, str]:
            line = next(record.line for record, cell in zip(records, cells, strict=True) if cell.strip() == value)
            return line, value

        # A cell that a workbook marks as text rules out numbers, unless the user has given --decimal.
        marked = (cell.strip() for cell in cells if type(cell) is TextCell) if TextCell in map(type, cells) else ()
        first_marked = next((value for value in marked if value in values), None)
        if "number" in self._parsers and not self._has_number_cells:
            self._has_number_cells = any(type(cell) is not TextCell and cell.strip() in values for cell in cells)
        for kind, parse in list(self._parsers.items()):
            misfit = first_marked if kind == "number" and not self._spelling.decimal else None
            if kind == EXPORTED:
                misfit = next((cell for cell in cells if type(cell) is TextCell and cell.isdecimal()), None)
            if misfit is None and not (kind == "number" and are_plain_numbers(distinct, self._spelling)):
                misfit = next((value for value in distinct if parse(value) is None), None)
            if misfit is not None:
                self._misfits[kind] = with_first_line(misfit)
                del self._parsers[kind]
        if "number" in self._parsers and not self.has_decimal_point and "." in "".join(distinct):
            dotted = [value for value in distinct if "." in value]
            self.has_decimal_point = not all(map(_THOUSANDS.fullmatch, dotted))
            self.doubtful = self.doubtful or with_first_line(dotted[0])

    def fitting_decimals(self) -> list[str]:
        """The values of --decimal that would make numbers of this column of text."""
        if self.kind != "text" or self._spelling.decimal or "number" not in self._misfits:
            return []
        values = {*self._examples, self._misfits["number"][1]}
        if all(map(parser_of("number", self._spelling), values)):
            return []
        marks = {"comma": ",", "point": "."}
        return [name for name in marks if all(map(parser_of("number", Spelling(marks[name])), values))]

    def doubt(self) -> str:
        """Return a question if a stray value would turn a column of numbers, booleans or dates into text, or ""."""
        if self._parsers:
            return ""
        for kind in ("date", "number", "boolean"):
            if kind not in self._misfits:
                continue
            line, value = self._misfits[kind]
            parse = parser_of(kind, self._spelling)
            is_text_cell = parse(value) is not None  # Only the workbook speaks against it.
            if kind == "number" and (not self._has_number_cells if is_text_cell else _CODE.fullmatch(value)):
                continue
            fitting = [example for example in self._examples if parse(example) is not None]
            if 2 * len(fitting) < len(self._examples) or (kind == "boolean" and {*fitting} <= {"t", "f"}):
                continue
            as_text, as_kind = (excerpt(f"{self.name}={choice}") for choice in ("text", kind))
            return (
                f"line {line} has {excerpt(value)}{' in a text cell' * is_text_cell} among the {kind}s of column "
                f"{excerpt(self.name)}. Use --type {as_text} to store the column as strings, --type {as_kind} to "
                "reject the rows that do not fit, or --null for a word that means no value. "
                "A second table needs a file of its own."
            )
        return ""

    def fact(self) -> str:
        """Return which words of the column become null, or "" for none."""
        if not self._missing or self.kind in ("text", EXPORTED):
            return ""
        return f"Column {excerpt(self.name)} gets null for {', '.join(sorted(self._missing))}."

    def offer(self) -> str:
        """Return the option that would convert a column whose values are kept as they are written, or ""."""
        column = f"Column {excerpt(self.name)}"
        if not self._is_guessed or not self._examples or self.kind != "text":
            return ""
        missing = ", ".join(sorted(self._missing))
        if decimals := self.fitting_decimals():
            line, value = self._misfits["number"]
            choices = " or ".join(f"--decimal {name}" for name in decimals)
            return f"{column} stays text: line {line} has {excerpt(value)}. For numbers, use {choices}."
        for kind, (line, value) in self._misfits.items():
            if kind == EXPORTED:
                continue
            parse = parser_of(kind, self._spelling, is_declared=kind == "number")
            # Suggest a type that at least half of the examples fit. Only a number is suggested for a single example.
            fitting_count = sum(parse(sample) is not None for sample in self._examples)
            examples_min = 1 if kind == "number" else 2
            if 2 * fitting_count >= len(self._examples) >= examples_min:
                is_marked = parser_of(kind, self._spelling)(value) is not None  # only the workbook speaks against it
                what = excerpt(value) + (" in a text cell" if is_marked else "")
                option = f"--type {excerpt(f'{self.name}={kind}')}"
                return f"{column} stays text: line {line} has {what}. To change that, use {option}."
        example = excerpt(min(self._examples))
        if formats := self._fitting_date_formats():
            choices = " or ".join(f"--date-format '{form}'" for form in formats)
            return f"{column} stays text, such as {example}. For dates that queries can compare, use {choices}."
        if all(map(_WITH_UNIT.fullmatch, self._examples)):
            return f"{column} stays text: {example} is not a plain number."
        return f"{column} keeps {missing} as text. For null, use --null." if missing else ""

    def _fitting_date_formats(self) -> list[str]:
        if not all(map(_DATE_LIKE.fullmatch, self._examples)):
            return []
        has_time = any(":" in example for example in self._examples)
        formats = ["iso", *(day + time for day in _DAYS for time in _TIMES)] if has_time else _DAYS
        spellings = {form: replace(self._spelling, date_formats=(form,)) for form in formats}
        return [form for form in formats if all(map(parser_of("date", spellings[form]), self._examples))]
