"""Converts time series between packed arrays and JSON entries, for older servers that support only the entries."""

from __future__ import annotations

import msgspec
import numpy

from pynori.api.extensions import TIME_MIN_MS
from pynori.documents.wire import SeriesArrays


class Entry(msgspec.Struct, rename="pascal", gc=False):
    timestamp: str
    values: list[float | str]
    tag: str | None = None


class _Range(msgspec.Struct, rename="pascal"):
    entries: list[Entry]


def entries_of(times: bytes, values: bytes, tag: str | None) -> list[Entry]:
    """Return the JSON entries for packed arrays of times and values."""
    timestamps = (numpy.frombuffer(times, "<i8") + TIME_MIN_MS).view("M8[ms]")
    rows = numpy.frombuffer(values, "<f8").reshape(len(timestamps), -1)
    if not numpy.isfinite(rows).all():
        rows = numpy.where(numpy.isinf(rows), numpy.where(rows > 0, "Infinity", "-Infinity"), rows.astype(object))
    texts = numpy.datetime_as_string(timestamps, timezone="UTC").tolist()
    return [Entry(text, row, tag) for text, row in zip(texts, rows.tolist(), strict=True)]


def arrays_of(body: bytes) -> SeriesArrays:
    """Return the packed arrays for the body of a JSON response to `GET /timeseries`."""
    entries = msgspec.json.decode(body, type=_Range).entries
    width = max((len(entry.values) for entry in entries), default=0)
    rows = numpy.array([entry.values + [numpy.nan] * (width - len(entry.values)) for entry in entries], "<f8")
    times = numpy.array([entry.timestamp[:23] for entry in entries], "M8[ms]").view("<i8") - TIME_MIN_MS
    return SeriesArrays(times.tobytes(), [column.tobytes() for column in rows.T], [(entry.tag, 1) for entry in entries])
