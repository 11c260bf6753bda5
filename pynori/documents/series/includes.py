"""Includes of time series: the ranges of entries that a load or a query returns along with its documents."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.series.reads import ALL, Series, series_of
from pynori.documents.series.times import MILLISECONDS, MONTHS, Period, Range
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, LOOP_EXTENSIONS_MAX, SERIES_RESULTS_MAX
from pynori.text.filters import lower

ALL_SERIES: Final = "@all_timeseries"


class Include(msgspec.Struct, frozen=True):
    """One series to include. `part` is a range, a period that ends at the last entry, or a number of last entries."""

    name: str
    part: Range | Period | int

    @classmethod
    def last(cls, name: str, amount: object, unit: object = None) -> Include:
        """Include the end of a series: `amount` of a unit such as `day`, or `amount` entries if `unit` is None.

        Raise InvalidArgument for a wrong amount or unit.
        """
        text = str(amount)
        if not (text.isascii() and text.isdigit() and len(text) < len(str(ALL)) and int(text) > 0):
            raise InvalidArgument(f"the include of time series '{name}' needs a number above 0, got {text[:40]!r}")
        count = int(text)
        if unit is None:
            return cls(name, count)
        if (unit_name := to_lower(str(unit))) not in MILLISECONDS | MONTHS:
            raise InvalidArgument(
                f"the include of time series '{name}' needs a unit like seconds, days or months, got {str(unit)[:40]!r}"
            )
        return cls(name, Period.of(count, unit_name))

    def range_in(self, series: Series) -> Range | None:
        """Return the range to read, or None if it counts from the end of a series that has no entries."""
        if isinstance(self.part, Range):
            return self.part
        time = series.last(self.part if isinstance(self.part, int) else 1)
        if time is None:
            return None
        return Range.between(time if isinstance(self.part, int) else self.part.shift(time, -1))


def included_series(
    snapshot: DocumentSnapshot, wanted: Iterable[tuple[str, Include]], on_loop: bool = False
) -> dict[str, Any]:
    """Return the `TimeSeriesIncludes` of a response for pairs of a document id and an include.

    Raise LimitExceeded if they have too many entries, or with `on_loop` if they are too much for the event loop.
    """
    documents: dict[str, dict[str, list[dict[str, Any]]]] = {}
    spellings: dict[tuple[str, str], str] = {}
    budget = _Budget(on_loop)
    for id, include in wanted:
        by_name = documents.setdefault(id, {})
        named = series_of(snapshot, id) if include.name == ALL_SERIES else [Series(snapshot, id, include.name)]
        for series in named:
            part = include.range_in(series)
            if part is None:
                continue
            entries = _write_entries(series, part, budget)
            name = spellings.setdefault((id, lower(series.name)), series.name)
            by_name.setdefault(name, []).append({**part.ends(), "Entries": entries})
    return {"TimeSeriesIncludes": documents}


class _Budget:
    """What the includes of one response may still take."""

    __slots__ = ("entries", "pieces", "size_bytes")

    def __init__(self, on_loop: bool) -> None:
        self.entries = SERIES_RESULTS_MAX  # an empty range counts as one
        self.pieces = LOOP_EXTENSIONS_MAX if on_loop else ALL
        self.size_bytes = LOOP_BODY_SIZE_BYTES_MAX if on_loop else ALL


def _write_entries(series: Series, part: Range, budget: _Budget) -> msgspec.Raw:
    """Return the entries of a range as a JSON array, and take them from the budget. Raises LimitExceeded."""
    pieces = []
    next_time: int | None = part.low
    while next_time is not None:
        piece, entry_count, _, next_time = series.write(next_time, part.high, budget.entries + 1)
        budget.entries -= max(1, entry_count)
        budget.pieces -= 1
        budget.size_bytes -= len(piece)
        if budget.entries < 0:
            limit = f"SERIES_RESULTS_MAX ({SERIES_RESULTS_MAX})"
            raise LimitExceeded(f"with time series '{series.name}' of '{series.id}', the includes exceed {limit}")
        if budget.pieces < 0 or budget.size_bytes < 0:
            raise LimitExceeded("the included time series are too large for the event loop")
        pieces.append(piece)
    return msgspec.Raw(b"[%b]" % b",".join(pieces))
