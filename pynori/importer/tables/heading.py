"""Finds the header row (the *heading*) of a table among its first records, and makes field names from it.

The heading is the first line. No rule tells every header from a row, so a first line that is visibly data, or that
nothing marks as names, only leads to a question for the user. Lines above the heading are skipped only if they are
evidently titles. Any other line that may be a title leads to a question too.

A *figure* is a number, a date or a boolean. Text above a column of figures is the strongest sign of a header.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from pynori.documents.export.csv_cells import is_marked
from pynori.importer.rows import excerpt, readable
from pynori.importer.tables.records import Record
from pynori.importer.tables.values import MISSING

_FIGURE = re.compile(r"[-+]?[0-9][-+0-9.,:/ TZ]*|(?i:true|false)")
_COMMENT = re.compile(r"#+( |$)")
_PLACEHOLDERS = MISSING | {"-", "--", "?", "n.a."}  # in place of a figure; no name of a column
_YEAR = re.compile(r"(19|20)[0-9]{2}")
_DATE = re.compile(r"[0-9]+([-./])[0-9]+\1[0-9]+|[0-9]{4}-[0-9]{2}")
# Values that nobody uses as the name of a column.
_SHAPES = tuple(map(re.compile, (
    r"[^@\s]+@[^@\s]+\.\w+", r"\w+://\S+|www\.\S+", r"(?i:[0-9a-f]{8}(-?[0-9a-f]{4}){3,}[0-9a-f]*)",
    r"(/|[A-Z]:\\)\S.*[/\\].*", r"[A-Za-z]{1,12}[-_/]?(?!(19|20)[0-9]{2}$)[0-9]{3,}(-[A-Z]+)?",
    r"[a-z]+/[0-9]+(-[A-Z]+)?", r"[$€£¥] ?[0-9][0-9.,]*|[0-9][0-9.,]* ?[$€£¥]", r"\+?\(?[0-9]{2,}\)?[-0-9 ]{6,}",
)))  # fmt: skip
_USUAL_NAME = re.compile(
    r"(?i:(?!suriname).*name|(.*[\W_])?(id|code|type|e-?mail|url|status|category|description)"
    r"|(.*_)?(key|title|city|country|text|value))"
)
# Likelier names than values of the first column. Some standards have the shape of a code.
_LIKELY_NAME = re.compile(
    r"(?i:gender|sex|role|label|message|source|target|item|unit|group|customer|employee|product|question|answer"
    r"|comment|word|tags?|notes?|address|street|phone|zip|date|price|amount|total|count|age|company"
    r"|iso[-_]?(639|3166|4217|8601)|sha[-_]?(224|256|384|512))"
)
_CELL_LENGTH_MAX = 300  # only this much of a cell is matched against the patterns above
_ROWS_BELOW_COMMENT = 10  # enough to tell that the line under a comment is a heading
# Lines that psql, mysql and Markdown draw around the rows.
DECORATION = re.compile(r"(?=.*---)(?=.*[+|])[-+|: ]+|\([0-9]+ rows?\)")


@dataclass(frozen=True, slots=True)
class Heading:
    """Where a table begins."""

    line: int  # 0: the table has no heading
    cells: list[str]  # one for each column
    support: int  # records of the sample that have this width
    question: str = ""  # why the user has to confirm it


def find_heading(sample: Sequence[Record], line: int | None) -> Heading:
    """Return the heading of a table. `line` is the user's choice: its line, 0 for no header, or None to guess."""
    records = [
        record
        for record in sample
        if record.problem or (_filled_count(record) and not DECORATION.fullmatch(record.text))
    ]
    records = [record for record in records if record.line >= (line or 0)]
    if not records or (line and records[0].line != line):
        return Heading(0, [], 0, f"line {line or 1} has no header: it is empty")
    widths = Counter(len(record.cells) for record in records if len(record.cells) > 1)
    width = widths.most_common(1)[0][0] if widths else 1
    if line == 0:
        return Heading(0, [""] * width, widths[width])
    if is_marked(records[0].cells):  # It is an export, whose rows may be anything.
        return Heading(records[0].line, records[0].cells, 1 + widths[len(records[0].cells)])
    index = _index_after_titles(records, width) if line is None else 0
    if records[0].problem and not index:
        return Heading(0, [], 0, f"line {records[0].line}: {records[0].problem}")
    if line is not None:
        return _heading_at(records, width)
    first, candidate = records[0], records[index]
    question, evidence = "", _evidence_in_text(records[index:])
    if index and not _is_title_evident(records, index):
        question = (
            f"is the header in line {first.line}, {excerpt(first.text)}, or in line {candidate.line}, "
            f"{excerpt(candidate.text)}? Set --heading-line or --separator."
        )
    elif (is_like_data := _looks_like_data(records[index:]) or "row" in evidence) or not evidence:
        doubt = "looks like data" if is_like_data else "could be data"
        question = (
            f"line {candidate.line}, {excerpt(candidate.text)}, {doubt}. Is it the header? "
            f"If so, use --heading-line {candidate.line}; if there is none, use --heading-line 0 and --columns."
        )
    return _heading_at(records[index:], width, question)


def field_names(cells: Sequence[str]) -> list[str]:
    """A different name for each column: `column3` for an empty cell, `name_2` for a second `name`."""
    wanted = [readable(cell).replace("\r\n", "\n").strip().strip("\ufeff\u200b") for cell in cells]
    reserved = set(wanted)
    repeats: Counter[str] = Counter()
    names: dict[str, None] = {}
    for number, wanted_name in enumerate(wanted, 1):
        name = stem = wanted_name or f"column{number}"
        while name in names or (name != wanted_name and name in reserved):
            repeats[stem] += 1
            name = f"{stem}_{repeats[stem] + 1}"
        names[name] = None
    return list(names)


def _filled_count(record: Record) -> int:
    return sum(bool(cell.strip()) for cell in record.cells)


def _heading_at(records: Sequence[Record], width: int, question: str = "") -> Heading:
    """Return the first of the records as the heading of a table with `width` columns."""
    cells = records[0].cells
    if len(records) == 2 and len(records[1].cells) > 1:  # the heading must not outvote its only row
        width = len(records[1].cells)
    if _differs_by_empty_end(records, width):
        cells = (cells + [""] * width)[:width]
    return Heading(records[0].line, cells, 1 + sum(len(row.cells) == len(cells) for row in records[1:]), question)


def _differs_by_empty_end(records: Sequence[Record], width: int) -> bool:
    """Whether only the heading, or else every row, ends with a separator."""
    cells = records[0].cells
    if len(cells) >= width:
        return not "".join(cells[width:]).strip()
    return all(len(row.cells) > len(cells) and not "".join(row.cells[len(cells) :]).strip() for row in records[1:])


def _index_after_titles(records: Sequence[Record], width: int) -> int:
    """Return the index of the record that is most likely the heading, skipping the title lines above it."""
    filled_max = max((_filled_count(other) for other in records if len(other.cells) == width), default=0)
    if (
        len(records[0].cells) != width
        and _differs_by_empty_end(records, width)
        and _filled_count(records[0]) >= filled_max
    ):
        return 0
    for index, record in enumerate(records):
        if len(record.cells) != width:
            continue
        is_last = index + 1 == len(records)
        filled = _filled_count(record) + (not record.cells[0].strip())  # pandas leaves the first name empty
        stands_apart = not is_last and _has_gap(record, records[index + 1])
        if 2 * filled <= filled_max or (stands_apart and filled < filled_max):
            continue
        if record.text.startswith("# ") and _has_names_over_figures(records[index + 1 :][:_ROWS_BELOW_COMMENT]):
            continue
        rest = records[index:]
        is_table = not is_last and 2 * sum(len(other.cells) == width for other in rest) > len(rest)
        return index if is_table and not _looks_like_data(rest) else 0
    return 0


def _has_gap(above: Record, below: Record) -> bool:
    """Return whether lines were skipped between two records, such as empty ones."""
    return below.line > above.line + above.text.count("\n") + 1


def _is_title_evident(records: Sequence[Record], index: int) -> bool:
    """Return whether the records before `index` can be neither the header nor rows."""
    header = records[index]
    titles = [title for title in records[:index] if not _COMMENT.match(title.text)]
    if not titles:
        return True
    if any(_name_count(title) for title in titles):
        return False
    if all(_filled_count(title) <= 1 for title in titles) and _has_gap(records[index - 1], header):
        return True
    if not _has_names_over_figures(records[index:]):
        return False
    if all(len(title.cells) <= 1 for title in titles):
        return True
    width = _filled_count(header)
    return 2 * _name_count(header) > width and all(2 * _filled_count(title) <= width for title in titles)


def _name_count(record: Record) -> int:
    """Return how many cells of a line with separators are common names of columns."""
    cells = [cell.strip() for cell in record.cells] if len(record.cells) > 1 else []
    return sum(bool(_USUAL_NAME.fullmatch(cell) or _LIKELY_NAME.fullmatch(cell)) for cell in cells)


def _figure_columns(records: Sequence[Record]) -> list[tuple[str, list[str]]]:
    """The first cell and the other values of each column that holds mostly numbers, dates or booleans."""
    rows = [record.cells for record in records if len(record.cells) == len(records[0].cells)]
    columns = []
    for top, *cells in zip(*rows, strict=True):
        values = [cell.strip() for cell in cells if cell.strip()]
        if 2 * sum(bool(_FIGURE.fullmatch(value)) for value in values) > len(values):
            columns.append(("" if top.strip() in _PLACEHOLDERS else top.strip(), values))
    return columns


def _has_names_over_figures(records: Sequence[Record]) -> bool:
    tops = [top for top, _ in _figure_columns(records)]
    return any(top and not _FIGURE.fullmatch(top) for top in tops)


def _looks_like_data(records: Sequence[Record]) -> bool:
    """Whether the first record has figures where the others have them. Years, dates and 0, 1, 2 can be names."""
    columns = [(top, values) for top, values in _figure_columns(records) if top]
    if not columns or _has_names_over_figures(records):
        return False
    names = [cell for cell in records[0].cells if cell]
    if len(names) > 1 and names == [str(number) for number in range(len(names))]:
        return False
    return not all(
        any(kind.fullmatch(top) and not all(map(kind.fullmatch, values)) for kind in (_YEAR, _DATE))
        for top, values in columns
    )


def _matches_nearly_all(shape: re.Pattern[str], values: Sequence[str]) -> bool:
    """Return whether at least nine in ten values have a shape."""
    return 10 * sum(bool(shape.fullmatch(value)) for value in values) >= 9 * len(values)


def _evidence_in_text(records: Sequence[Record]) -> set[str]:
    """Return the evidence on whether the first record is a "header" or a "row". The set may have both or neither."""
    tops = [cell.strip() for cell in records[0].cells]
    rows = [[cell.strip() for cell in record.cells] for record in records[1:] if len(record.cells) == len(tops)]
    rows = [row for row in rows if [cell.strip('\ufeff "') for cell in row] != tops]  # joined files repeat a header
    if any(top for top, _ in _figure_columns(records)):
        return {"header"}
    if not rows:
        has_names = any(top.islower() or _USUAL_NAME.fullmatch(top) or _LIKELY_NAME.fullmatch(top) for top in tops)
        return {"header"} if has_names and not any(map(_FIGURE.fullmatch, tops)) else set()
    evidence = set()
    for top, *cells in zip(tops, *rows, strict=True):
        top, values = top[:_CELL_LENGTH_MAX], [cell[:_CELL_LENGTH_MAX] for cell in cells if cell]
        if not top or not values:
            continue
        shapes = [shape for shape in _SHAPES if _matches_nearly_all(shape, values)]
        if shapes:
            evidence.add("row" if any(shape.fullmatch(top) for shape in shapes) else "header")
        elif _USUAL_NAME.fullmatch(top) or (top.islower() and not any(value[0].islower() for value in values)):
            evidence.add("header")
        elif top in values and len(set(values)) > 1 and (len(top) > 1 or top.isupper()):
            evidence.add("row")  # a survey may repeat the name of a column in it, but as its only value
    has_likely_name = _LIKELY_NAME.fullmatch(tops[0]) and all(row[0] != tops[0] for row in rows)
    are_letters = all(re.fullmatch(r"[a-z]?(_[0-9])?", top) for top in tops)
    if has_likely_name or are_letters:
        return {"header"}
    stands_out = _has_only_identifiers(tops) and not any(map(_has_only_identifiers, rows))
    return evidence or ({"header"} if stands_out else set())


def _has_only_identifiers(cells: Sequence[str]) -> bool:
    return all(cell.isidentifier() and cell[0].islower() for cell in cells if cell)
