"""Tables and figures as the subcommands for operators print them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pynori.runtime.reporting.log import one_line
from pynori.runtime.time.timestamps import parse_timestamp

Cell = str | int | float | None


def table(headings: Sequence[str], rows: Iterable[Sequence[Cell]]) -> list[str]:
    """The lines of a table. Columns with numbers are aligned to the right, and None is a dash."""
    given = list(rows)
    texts = [list(headings), *([one_line(figure(cell)) for cell in row] for row in given)]
    widths = [max(map(len, column)) for column in zip(*texts, strict=True)]
    pads = [
        str.rjust if any(isinstance(row[at], int | float) for row in given) else str.ljust for at in range(len(widths))
    ]
    return ["  ".join(pad(text, n) for pad, text, n in zip(pads, row, widths, strict=True)).rstrip() for row in texts]


def figure(value: Cell) -> str:
    if isinstance(value, float):
        return f"{value:,.0f}" if value >= 100 or not value else f"{value:.1f}" if value >= 10 else f"{value:.2f}"
    return "-" if value is None else f"{value:,}" if isinstance(value, int) else value


def size(size_bytes: float) -> str:
    for unit, factor in (("TB", 2**40), ("GB", 2**30), ("MB", 2**20)):
        if size_bytes >= factor:
            return f"{size_bytes / factor:.1f} {unit}"
    return f"{size_bytes / 1_024:.0f} KB"


def utc(timestamp: str) -> str:
    """A timestamp of the wire, to the second."""
    return f"{parse_timestamp(timestamp):%Y-%m-%d %H:%M:%S} UTC"
