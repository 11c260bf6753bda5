"""What `pynori/js/series.js` asks and orders. Its times are milliseconds since 1970."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from pynori_core.documents import DocumentSnapshot

from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.reads import Series
from pynori.documents.series.times import TIME_MAX, UNIX_EPOCH
from pynori.errors import LimitExceeded
from pynori.limits import SERIES_SCRIPT_ENTRIES_MAX


def _time(unix_ms: int) -> int:
    return min(max(int(unix_ms) + UNIX_EPOCH, 0), TIME_MAX)


def _entries(snapshot: DocumentSnapshot, id: str, name: str, low: int, high: int) -> list[Any]:
    found: list[Any] = []
    for chunk in Series(snapshot, id, name).chunks(_time(low), _time(high)):
        found += zip([time - UNIX_EPOCH for time in chunk.times], chunk.values(), chunk.tags, strict=True)
        if len(found) > SERIES_SCRIPT_ENTRIES_MAX:
            limit = f"SERIES_SCRIPT_ENTRIES_MAX ({SERIES_SCRIPT_ENTRIES_MAX})"
            raise LimitExceeded(f"a script reads more entries of time series '{name}' of '{id}' than {limit}")
    return found


def _extent(snapshot: DocumentSnapshot, id: str, name: str) -> tuple[int, int, int]:
    count, first, last = Series(snapshot, id, name).extent()
    return count, first - UNIX_EPOCH, last - UNIX_EPOCH


def _append(id: str, name: str, time: int, values: list[float], tag: str | None) -> ExtensionCommand:
    return SeriesChange(id, name).append([Entry(_time(time), tuple(values), tag)]).command()


def _increment(id: str, name: str, time: int, values: list[float]) -> ExtensionCommand:
    return SeriesChange(id, name).increment([Entry(_time(time), tuple(values))]).command()


def _delete(id: str, name: str, low: int, high: int) -> ExtensionCommand:
    return SeriesChange(id, name).delete(_time(low), _time(high)).command()


SERIES_ANSWERS: Final[dict[str, Callable[..., Any]]] = {"seriesEntries": _entries, "seriesExtent": _extent}
SERIES_ORDERS: Final[dict[str, Callable[..., ExtensionCommand]]] = {
    "appendSeries": _append,
    "incrementSeries": _increment,
    "deleteSeries": _delete,
}
