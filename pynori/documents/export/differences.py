"""Finds the lines of an export (`lines.py`) whose import would overwrite an attachment, a counter or a time series."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

import msgspec
from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.attachments import find_attachment
from pynori.documents.contents import Content
from pynori.documents.counters import counter_value
from pynori.documents.export.lines import AttachmentLine, CounterLine, SeriesLine
from pynori.documents.series.reads import Series
from pynori.documents.series.times import time_of
from pynori.errors import InvalidArgument

ValueLine = AttachmentLine | CounterLine | SeriesLine

_decode = msgspec.json.Decoder(ValueLine).decode


def value_line(text: bytes) -> ValueLine | None:
    """Parse a line that sets a value. Return None for any other, or for a broken one, which its import rejects."""
    try:
        line: ValueLine = _decode(text)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return line


def overwritten_owner(snapshot: DocumentSnapshot, text: bytes) -> StreamItem | None:
    """Return the row of the line's document if that has another value than the line, and otherwise None."""
    line = value_line(text)
    try:
        owner = line and snapshot.newest(line.id)
        return owner if line and owner and _differs(snapshot, line) else None
    except InvalidArgument, ValueError:  # No document can have such an id, name or time.
        return None


def owner_of_other_entries(
    snapshot: DocumentSnapshot,
    id: str,
    name: str,
    low: int,
    high: int,
    wanted: Iterable[tuple[int, Sequence[float]]] | None,
) -> StreamItem | None:
    """Return the row of a document if an entry of its time series in a range differs from `wanted`, or else None.

    `wanted` has times with their values, and no values for a deletion. None deletes the whole range.
    """
    values_by_time = dict(wanted or ())
    for chunk in Series(snapshot, id, name).chunks(low, high):
        for time, *stored in zip(chunk.times, *chunk.columns, strict=True):
            if wanted is None or _numbers(values_by_time.get(time, stored)) != _numbers(stored):
                return snapshot.newest(id)
    return None


def _numbers(values: Iterable[float]) -> list[float]:
    """Return the values of an entry without the NaN that fill its columns."""
    return [value for value in values if not math.isnan(value)]


def _differs(snapshot: DocumentSnapshot, line: ValueLine) -> bool:
    if isinstance(line, CounterLine):
        return counter_value(snapshot, line.id, line.name) not in (None, line.value)
    if isinstance(line, AttachmentLine):
        stored = find_attachment(snapshot, line.id, line.name)
        new = (Content(line.hash, line.size), line.content_type)
        return stored is not None and (stored.content, stored.content_type) != new
    entries = {time_of(timestamp): (values, tag) for timestamp, values, tag in line.entries}
    for chunk in Series(snapshot, line.id, line.name).chunks(min(entries, default=1), max(entries, default=0)):
        for time, values, tag in zip(chunk.times, chunk.values(), chunk.tags, strict=True):
            if entries.get(time, (values, tag)) != (values, tag):
                return True
    return False
