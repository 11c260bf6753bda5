"""Converts the records of a table to JSON objects, according to the table's `Layout`.

A layout has the dialect, the spelling of values and the type of each column. Many records are converted at once, column
by column.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from json.encoder import encode_basestring

from pynori.documents.export import csv_cells
from pynori.importer.rows import EMPTY, UNDECODABLE, Row, excerpt, text_row
from pynori.importer.tables.heading import DECORATION
from pynori.importer.tables.records import Dialect, Record
from pynori.importer.tables.values import EXPORTED, MISSING, Spelling, are_plain_numbers, parser_of

UNUSED = "unused"  # the type of a column without name and values, which makes no field


@dataclass(frozen=True, slots=True)
class Layout:
    """All that is needed to read a row of a table. A file of rejected rows carries it."""

    dialect: Dialect
    spelling: Spelling
    columns: dict[str, str]  # the type of each name, in the order of the table

    def rows(self, records: Sequence[Record]) -> list[Row]:
        """Return a row for each record. The records must have passed through `check_records`."""
        whole = [record for record in records if not record.problem]
        is_marked = csv_cells.is_marked(self.columns)
        values_of = self._marked_values if is_marked else self._values
        fields: dict[str, list[str]] = {}
        for (name, kind), cells in zip(self.columns.items(), columns_of(whole), strict=False):
            if kind != UNUSED or "".join(cells).strip():
                fields[name] = values_of(name, "text" if kind == UNUSED else kind, cells, whole)
        texts = dict(zip(map(id, whole), _nested(fields, whole) if is_marked else _objects(fields), strict=True))
        names = () if is_marked else tuple(self.columns)  # An empty cell of an export makes no field.
        return [_row(record, texts.get(id(record), ""), names) for record in records]

    def _marked_values(self, name: str, kind: str, cells: Sequence[str], records: Sequence[Record]) -> list[str]:
        """Return the JSON of each cell of a table that `csv_cells` describes, or "" where the value is absent."""
        nulls = self.spelling.nulls
        if kind == EXPORTED:
            values = [
                "null" if cell in nulls else csv_cells.read_cell(cell) or encode_basestring(cell) for cell in cells
            ]
        elif kind == "text":
            values = ["null" if cell in nulls else encode_basestring(csv_cells.read_text(cell)) for cell in cells]
        else:
            values = self._values(name, kind, list(map(csv_cells.read_text, cells)), records)
        return [value if cell else "" for value, cell in zip(values, cells, strict=True)]

    def _values(self, name: str, kind: str, cells: Sequence[str], records: Sequence[Record]) -> list[str]:
        """The JSON of each cell. A record whose cell does not fit the type gets a problem."""
        nulls = self.spelling.nulls
        if kind == "text":
            missing = {*nulls} if self.spelling.keep_text else {"", *nulls}
            return ["null" if cell in missing else encode_basestring(cell) for cell in cells]
        if kind == "number" and not nulls and are_plain_numbers(cells, self.spelling):
            return [cell or "null" for cell in cells]
        parse, absent = parser_of(kind, self.spelling, is_declared=True), MISSING.union(nulls)
        parsed = {cell: "null" if cell.strip() in absent else parse(cell.strip()) or "" for cell in set(cells)}
        if not all(parsed.values()):
            for record, cell in zip(records, cells, strict=True):
                if not parsed[cell]:
                    record.problem = f"{excerpt(cell)} does not fit the type {kind} of column {excerpt(name)}"
        return [parsed[cell] for cell in cells]


def check_records(records: Sequence[Record], heading: Sequence[str]) -> None:
    """Set `problem` on each record that is empty, has the wrong number of cells, or repeats the header."""
    width = len(heading)
    names = [cell.strip() for cell in heading]
    can_repeat = width > 1 and not names[-1].isdigit()
    for record in records:
        cells = record.cells
        if record.problem:
            continue
        if not cells[0].strip() and not "".join(cells).strip():
            record.problem = EMPTY
        elif len(cells) != width or "---" in cells[width // 2]:
            if DECORATION.fullmatch(record.text):
                record.problem = EMPTY
            elif len(cells) != width:
                record.problem = f"{len(cells)} values for {width} columns"
        elif can_repeat and cells[-1].strip() == names[-1] and [cell.strip('\ufeff "') for cell in cells] == names:
            record.problem = "the row repeats the header"


def columns_of(records: Sequence[Record]) -> list[tuple[str, ...]]:
    """The cells of records of one width, by column."""
    return list(zip(*[record.cells for record in records], strict=True))


def _objects(fields: dict[str, list[str]]) -> list[str]:
    template = "{" + ",".join(encode_basestring(name).replace("%", "%%") + ":%s" for name in fields) + "}"
    return [template % values for values in zip(*fields.values(), strict=True)]


def _nested(fields: dict[str, list[str]], records: Sequence[Record]) -> list[str]:
    """Return the objects of a table whose columns are paths. A record whose values collide gets a problem."""
    paths = list(map(csv_cells.path_of, fields))
    objects = []
    for record, values in zip(records, zip(*fields.values(), strict=True), strict=True):
        try:
            objects.append(csv_cells.document_of(paths, values).decode())
        except (ValueError, RecursionError) as error:
            record.problem = record.problem or str(error)
            objects.append("")
    return objects


def _row(record: Record, text: str, names: Sequence[str]) -> Row:
    if record.problem:
        return text_row(record.line, record.text, record.problem)
    try:
        return Row(record.line, text.encode(), "", record.text.encode(), cells=record.cells, names=names)
    except UnicodeEncodeError:
        return text_row(record.line, record.text, UNDECODABLE)
