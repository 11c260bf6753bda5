"""Tables and figures as the subcommands for operators print them."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Sequence

from pynori.runtime.reporting.log import one_line
from pynori.runtime.time.timestamps import parse_timestamp

Cell = str | int | float | None


def table(headings: Sequence[str], rows: Iterable[Sequence[Cell]]) -> list[str]:
    """The lines of a table. Columns with numbers are aligned to the right, and None is a dash."""
    given = list(rows)
    texts = [list(headings), *([one_line(figure(cell)) for cell in row] for row in given)]
    return align(texts, [any(isinstance(row[at], int | float) for row in given) for at in range(len(headings))])


def align(rows: Sequence[Sequence[str]], right_aligned: Sequence[bool], *, has_rule: bool = False) -> list[str]:
    """Pad the cells so that they form columns on a terminal. With `has_rule`, dashes follow the first row."""
    widths = [max(map(_width, column)) for column in zip(*rows, strict=True)]
    if has_rule:
        rows = [*rows[:1], ["-" * width for width in widths], *rows[1:]]
    lines = []
    for row in rows:
        cells = []
        for text, width, is_right_aligned in zip(row, widths, right_aligned, strict=True):
            padding = " " * (width - _width(text))
            cells.append(padding + text if is_right_aligned else text + padding)
        lines.append("  ".join(cells).rstrip())
    return lines


def _width(text: str) -> int:
    """Return how many positions a text takes on a terminal."""
    if text.isascii():
        return len(text)
    spacing = (character for character in text if not unicodedata.combining(character))
    return sum(1 + (unicodedata.east_asian_width(character) in "WF") for character in spacing)


def figure(value: Cell) -> str:
    if isinstance(value, float):
        return f"{value:,.0f}" if value >= 100 or not value else f"{value:.1f}" if value >= 10 else f"{value:.2f}"
    return "-" if value is None else f"{value:,}" if isinstance(value, int) else value


def utc(timestamp: str) -> str:
    """A timestamp of the wire, to the second."""
    return f"{parse_timestamp(timestamp):%Y-%m-%d %H:%M:%S} UTC"
