"""The commands of batches and bulk inserts that change time series."""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

from pynori.documents.database import CommandResult
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.commands import Entry, SeriesChange, bounds_of
from pynori.documents.series.times import UNIX_EPOCH
from pynori.errors import InvalidArgument
from pynori.http.batch_command import Extending


class SentEntry(Entry, rename={"time": "Timestamp", "values": "Values", "tag": "Tag"}, gc=False):
    time: str
    values: tuple[float | str, ...]
    tag: str | None = None


class SentRange(msgspec.Struct, rename={"low": "From", "high": "To"}, forbid_unknown_fields=True):
    """A misspelt end is refused: as an open one it would delete too much."""

    low: str | None = None
    high: str | None = None


class SeriesOperation(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    """Deletions come first."""

    name: str
    appends: list[SentEntry] | None = None
    deletes: list[SentRange] | None = None
    increments: list[SentEntry] | None = None

    def command(self, id: str) -> ExtensionCommand:
        change = SeriesChange(id, self.name)
        for each in self.deletes or ():
            change.delete(*bounds_of(each.low, each.high))
        return change.increment(self.increments or ()).append(self.appends or ()).command()


class SeriesCommand(Extending):
    """What these commands have in common."""

    tally: ClassVar[str] = "TimeSeriesProcessed"

    def answer(self, result: CommandResult) -> dict[str, Any]:
        return {"Id": result.id, "ChangeVector": result.change_vector or None, "Type": self.kind}


class Operating(SeriesCommand, kw_only=True):
    """What the two commands have in common that carry an operation."""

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


class BulkEntries(msgspec.Struct, rename="pascal"):
    """An entry is an array: its time, the number of its values, the values, and perhaps a tag."""

    name: str
    time_format: str = "UnixTimeInMs"
    appends: list[tuple[int | float | str | None, ...]] = []


class InsertSeries(SeriesCommand, tag="TimeSeriesBulkInsert", kw_only=True):
    """Append entries in their short form."""

    time_series: BulkEntries

    def extension(self) -> ExtensionCommand:
        given = self.time_series
        change = SeriesChange(self.needed_id(), given.name)
        if given.time_format != "UnixTimeInMs":
            raise InvalidArgument(f"'TimeFormat' must be UnixTimeInMs, but was '{given.time_format[:40]}'")
        entries: list[Entry] = []
        rows: list[Any] = given.appends
        for row in rows:
            has_tag = len(row) > 2 and row[1] == len(row) - 3 and (row[-1] is None or isinstance(row[-1], str))
            if not (has_tag or (len(row) > 1 and row[1] == len(row) - 2)) or not isinstance(row[0], (int, float)):
                raise change.refused(f"entry {len(entries) + 1} is not [time, number of values, values..., tag]")
            time = int(row[0]) + UNIX_EPOCH
            entries.append(Entry(time, row[2:-1], row[-1]) if has_tag else Entry(time, row[2:]))
        return change.append(entries).command()

    def tally_count(self) -> int:
        return len(self.time_series.appends)
