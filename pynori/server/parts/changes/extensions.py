"""The things that documents carry and clients can watch: for each kind its four subjects, and its message."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pynori.documents.counters import Counter
from pynori.documents.database import StreamItem
from pynori.documents.series.commands import APPEND, DELETE
from pynori.documents.series.rows import Header, RowName
from pynori.documents.series.times import Range


@dataclass(frozen=True, slots=True)
class WatchedKind:
    """One kind of rows."""

    message: str  # the `Type` of its messages
    describe: Callable[[StreamItem], dict[str, Any] | None]  # the fields of this kind, with `Name`; None: no message
    everything: str
    by_name: str
    by_document: str
    by_document_and_name: str


def counter_change(item: StreamItem) -> dict[str, Any]:
    """A deletion keeps only the lower-cased name."""
    if item.deleted:
        return {"Type": "Delete", "Name": item.name.decode("utf-8", "replace"), "Value": 0}
    counter = Counter.of(item)
    return {"Type": "Put" if counter.is_new else "Increment", "Name": counter.name, "Value": counter.value}


def series_change(item: StreamItem) -> dict[str, Any] | None:
    """Such a row is deleted only with its document."""
    kind = {APPEND: "Put", DELETE: "Delete"}.get(RowName.of(item.name).start)
    if item.deleted or kind is None:
        return None
    header = Header.of(item.body)
    return {"Type": kind, "Name": header.series, **Range.between(header.first, header.last).ends()}


# By the kind of a StreamItem.
WATCHED_KINDS = {
    "COUNTER": WatchedKind(
        "CounterChange", counter_change, "counters", "counter", "document-counters", "document-counter"
    ),
    "SERIES": WatchedKind(
        "TimeSeriesChange",
        series_change,
        "all-timeseries",
        "timeseries",
        "all-document-timeseries",
        "document-timeseries",
    ),
}
