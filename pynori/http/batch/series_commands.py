"""The commands of batches and bulk inserts that change time series."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Literal

import msgspec

from pynori.documents.database import CommandResult
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.arrays import append_command
from pynori.documents.series.commands import Entry, SeriesChange, bounds_of
from pynori.documents.series.times import TICKS_PER_MS, UNIX_EPOCH
from pynori.http.batch.batch_command import Extending


class SentEntry(Entry, rename={"time": "Timestamp", "values": "Values", "tag": "Tag"}, gc=False):
    time: str
    values: tuple[float | str | None, ...]
    tag: str | None = None


class SentRange(msgspec.Struct, rename={"low": "From", "high": "To"}, forbid_unknown_fields=True):
    """A range of time to delete. Unknown fields are refused, because a misspelt bound would leave the range open."""

    low: str | None = None
    high: str | None = None


class SeriesOperation(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    """The changes to one time series. Deletions are applied before increments and appends."""

    name: str
    appends: msgspec.Raw = msgspec.Raw(b"null")
    deletes: list[SentRange] | None = None
    increments: list[SentEntry] | None = None

    def command(self, id: str) -> ExtensionCommand:
        change = SeriesChange(id, self.name)
        for deletion in self.deletes or ():
            change.delete(*bounds_of(deletion.low, deletion.high))
        change.increment(self.increments or ())
        if not change.append_sent(bytes(self.appends)):
            change.append(_appends_of(self.appends, _decode_entries, change))
        return change.command()


class SeriesCommand(Extending):
    """What these commands have in common."""

    tally: ClassVar[str] = "TimeSeriesProcessed"

    def answer(self, result: CommandResult) -> dict[str, Any]:
        return {"Id": result.id, "ChangeVector": result.change_vector or None, "Type": self.kind}


class Operating(SeriesCommand, kw_only=True):
    """The base class of the two commands that carry a `SeriesOperation`."""

    time_series: SeriesOperation

    def extension(self) -> ExtensionCommand:
        return self.time_series.command(self.needed_id())


class ChangeSeries(Operating, tag="TimeSeries"):
    """Delete and append entries."""


class IncrementSeries(Operating, tag="TimeSeriesWithIncrements"):
    """Add to the values of an incremental series."""


class CopySeries(SeriesCommand, tag="TimeSeriesCopy", kw_only=True):
    """Append the entries of one series to another."""

    name: str
    destination_id: str
    destination_name: str
    low: str | None = msgspec.field(default=None, name="From")
    high: str | None = msgspec.field(default=None, name="To")

    def extension(self) -> ExtensionCommand:
        change = SeriesChange(self.destination_id, self.destination_name)
        return change.copy(self.needed_id(), self.name, *bounds_of(self.low, self.high)).command()


class AppendArrays(SeriesCommand, tag="TimeSeriesArrays", kw_only=True):
    """Append entries that are given as arrays, in Base64."""

    name: str
    times: bytes
    values: bytes
    tag: str | None = None

    def extension(self) -> ExtensionCommand:
        return append_command(self.needed_id(), self.name, self.times, self.values, self.tag)


class BulkEntries(msgspec.Struct, rename="pascal"):
    """The entries of a bulk insert. Each is an array: its time, the number of values, the values, an optional tag."""

    name: str
    time_format: Literal["UnixTimeInMs"] | None = None  # None: ticks, as .NET counts them
    appends: msgspec.Raw = msgspec.Raw(b"null")


class InsertSeries(SeriesCommand, tag="TimeSeriesBulkInsert", kw_only=True):
    """Append entries in their short form."""

    time_series: BulkEntries

    def extension(self) -> ExtensionCommand:
        sent = self.time_series
        change = SeriesChange(self.needed_id(), sent.name)
        per_ms, origin = (TICKS_PER_MS, 0) if sent.time_format is None else (1, UNIX_EPOCH)
        if change.append_sent(bytes(sent.appends), per_ms, origin):
            return change.command()
        entries: list[Entry] = []
        for row in _appends_of(sent.appends, _decode_rows, change):
            # A row is [time, number of values, values..., tag], so its length shows whether it has the tag.
            has_tag = len(row) > 2 and row[1] == len(row) - 3 and (row[-1] is None or isinstance(row[-1], str))
            has_right_length = has_tag or (len(row) > 1 and row[1] == len(row) - 2)
            if not has_right_length or not isinstance(row[0], (int, float)):
                raise change.refused(f"entry {len(entries) + 1} must be [time, number of values, values..., tag]")
            time = int(row[0]) // per_ms + origin
            entries.append(Entry(time, row[2:-1], row[-1]) if has_tag else Entry(time, row[2:]))
        return change.append(entries).command()

    def tally_count(self) -> int:
        return len(_decode_items(self.time_series.appends) or ())


_decode_entries = msgspec.json.Decoder(list[SentEntry] | None).decode
_decode_rows = msgspec.json.Decoder(list[tuple[int | float | str | None, ...]] | None).decode
_decode_items = msgspec.json.Decoder(list[msgspec.Raw] | None).decode


def _appends_of(json: msgspec.Raw, decode: Callable[[msgspec.Raw], Any], change: SeriesChange) -> list[Any]:
    try:
        return decode(json) or []
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise change.refused(f"'Appends' is wrong: {error}") from None
