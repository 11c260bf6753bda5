"""Includes of time series: the ranges of entries that a load or a query returns along with its documents."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.series.reads import ALL, Series, series_of
from pynori.documents.series.times import MILLISECONDS, MONTHS, Period, Range
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import SERIES_RESULTS_MAX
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
        if (unit_name := str(unit).lower()) not in MILLISECONDS | MONTHS:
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
    snapshot: DocumentSnapshot, wanted: Iterable[tuple[str, Include]], entries_max: int | None = None
) -> dict[str, Any]:
    """Return the `TimeSeriesIncludes` of a response for pairs of a document id and an include.

    Raise LimitExceeded if they have too many entries.
    """
    documents: dict[str, dict[str, list[msgspec.Raw]]] = {}
    spellings: dict[tuple[str, str], str] = {}
    entries_left = entries_max or SERIES_RESULTS_MAX
    for id, include in wanted:
        by_name = documents.setdefault(id, {})
        for series in series_of(snapshot, id) if include.name == ALL_SERIES else [Series(snapshot, id, include.name)]:
            part = include.range_in(series)
            if part is None:
                continue
            entries_left -= max(1, series.extent(part.low, part.high, entries_left + 1).entries)
            if entries_left < 0:
                limit = f"SERIES_RESULTS_MAX ({SERIES_RESULTS_MAX})"
                raise LimitExceeded(f"with time series '{series.name}' of '{id}', the includes exceed {limit}")
            entries = b",".join(series.written(part.low, part.high))
            range_json = msgspec.json.encode({**part.ends(), "Entries": msgspec.Raw(b"[%b]" % entries)})
            name = spellings.setdefault((id, lower(series.name)), series.name)
            by_name.setdefault(name, []).append(msgspec.Raw(range_json))
    return {"TimeSeriesIncludes": documents}
