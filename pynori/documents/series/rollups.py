"""Applies a collection's time series policies to one series: which rollups to write, and which entries to delete.

A frame is rolled up when its time is over, and again when its entries change. No entry expires before its frame is
over. A rollup is computed from the entries and never added to: to do the work twice, or on two nodes, changes nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

import msgspec

from pynori.documents.series.aggregation import Fold, frames_of
from pynori.documents.series.commands import ROLLUP_WIDTH, Entry, SeriesChange
from pynori.documents.series.configuration import Policy
from pynori.documents.series.reads import Chunk, Series
from pynori.documents.series.times import TIME_MAX, Period
from pynori.limits import SERIES_CHUNK_ENTRIES, SERIES_VALUES_MAX
from pynori.text.filters import lower


@dataclass(frozen=True, slots=True)
class Levels:
    """A raw series and its rollups. A level is a position in the chain of policies; the raw series has 0."""

    raw: Series
    chain: list[Policy]
    now: int

    def series(self, level: int) -> Series:
        return msgspec.structs.replace(self.raw, name=self.chain[level].series_name(self.raw.name))

    def frame(self, level: int, time: int) -> tuple[int, int]:
        return self.chain[level].aggregation_time.period.frame(time)

    def ceiling(self, level: int, time: int) -> int:
        """The start of the first frame that does not begin before a time."""
        return self.frame(level, time - 1)[1] if time > 0 else 0

    def kept_from(self, level: int) -> int:
        """The time before which the entries of a level have expired."""
        retention = self.chain[level].retention_time
        if retention.is_endless:
            return 0
        time = retention.period.shift(self.now, -1)
        return max(0, self.frame(level, time)[0]) if level else time

    def whole_from(self, level: int) -> int:
        """The time from which a level has all its entries. Earlier policies may have kept less than these."""
        return max(self.kept_from(level), self.lost_until(level))

    def lost_until(self, level: int) -> int:
        """The time before which a level lacks entries: they have expired, or their source has before it was read."""
        of_source = self.lost_until(level - 1) if level else 0
        return of_source if of_source and self.written_until(level) < of_source else self.series(level).expired_until()

    def written_until(self, level: int) -> int:
        """The end of the last frame that a rollup has, or has noted as expired."""
        series = self.series(level)
        last = series.last()
        return self.ceiling(level, max(series.expired_until(), 0 if last is None else last + 1))

    def rolled_until(self, level: int) -> int:
        """The same, or further when later levels have frames that this one does not keep."""
        later = min(self.whole_from(level), self.rolled_until(level + 1)) if level + 1 < len(self.chain) else 0
        return max(later, self.written_until(level))

    def roll(self, level: int, low: int, high: int = TIME_MAX) -> tuple[SeriesChange | None, int | None]:
        """The change that makes the frames around a range agree with the level before, and where to go on, if any."""
        low = max(self.frame(level, low)[0], min(map(self.kept_from, range(level, len(self.chain)))))
        high = min(self.frame(level, high)[1], self.frame(level, self.now)[0]) - 1
        source, target = self.series(level - 1), self.series(level)
        whole_from = self.whole_from(level - 1)
        if low < whole_from:
            first = source.first(low, whole_from - 1)
            low = max(low, self.frame(level, whole_from if first is None else first)[0])
        # A step compares a bounded number of frames of either side.
        stored = target.extent(low, high, SERIES_CHUNK_ENTRIES)
        until = self.frame(level, stored.last)[1] - 1 if stored.entries == SERIES_CHUNK_ENTRIES else high
        period = self.chain[level].aggregation_time.period
        frames = list(islice(frames_of(source.chunks(low, until), period), SERIES_CHUNK_ENTRIES))
        if len(frames) == SERIES_CHUNK_ENTRIES:
            until = frames[-1].end - 1
        wanted = {max(0, each.start): _rolled(each.groups[None]) for each in frames if each.groups}
        change = _difference(target, wanted, low, until, whole_from)
        if change is not None and (lost_until := self.lost_until(level)) > target.expired_until():
            change.note_expiry(lost_until - 1)  # the new frames would hide the gap before them
        return change, until + 1 if until < high else None

    def expired(self, level: int, is_written: bool) -> tuple[int, int] | None:
        """The range that retention deletes now; None when it has no entries.

        is_written: entries have arrived lately, so the frame of the last one may get more of them.
        """
        series, until = self.series(level), self.kept_from(level)
        if is_written and level + 1 < len(self.chain) and (last := series.last()) is not None:
            until = min(until, self.frame(level + 1, last)[0])
        return None if series.first(0, until - 1) is None else (0, series.extent(0, until - 1).last)

    def parts(self, since: int = 0) -> list[tuple[Series, int, int]]:
        """Which level a query reads from which time to which: rollups stand in for what has expired. Oldest first.

        since: where the query begins. A frame that has partly expired is read from its rollup, unless the query needs
        only the part that is left.
        """
        parts: list[tuple[Series, int, int]] = []
        level, high = 0, TIME_MAX
        for older in range(1, len(self.chain)):
            series, whole_from = self.series(level), self.whole_from(level)
            if self.whole_from(older) >= whole_from:
                continue
            first = series.first(whole_from, high)
            earliest = self.ceiling(older, whole_from) if since < whole_from else 0
            low = max(self.frame(older, high + 1 if first is None else first)[0], earliest)
            low = min(low, self.rolled_until(older))
            parts = [*((each, max(start, low), end) for each, start, end in parts), (series, low, high)]
            level, high = older, low - 1
        return [(self.series(level), 0, high), *reversed(parts)]

    def period_of(self, series: Series) -> Period | None:
        """What one entry of a level covers; None for the raw series."""
        periods = {lower(each.series_name(self.raw.name)): each.aggregation_time.period for each in self.chain[1:]}
        return periods.get(lower(series.name))

    def rollup_at(self, parts: list[tuple[Series, int, int]], time: int) -> tuple[int, int] | None:
        """The frame of the rollup entry that stands in for a time; None where none does."""
        for series, low, high in parts:
            if low <= time <= high and (period := self.period_of(series)) is not None:
                start, end = period.frame(time)
                return None if series.first(start, start) is None else (start, end)
        return None


def chunks_of(
    parts: list[tuple[Series, int, int]], low: int, high: int, levels: Levels | None = None
) -> Iterator[Chunk]:
    """The entries of a range, as a query sees them. levels: tell the periods of rollups."""
    for series, first, last in parts:
        period = None if levels is None else levels.period_of(series)
        for chunk in series.tagged(max(low, first), min(high, last)):
            chunk.period = period
            yield chunk


def _rolled(folds: list[Fold]) -> tuple[float, ...]:
    """The values of a rollup. Infinities of both signs have no sum, and an entry cannot hold NaN: that sum is 0."""
    return tuple(
        0.0 if math.isnan(value) else value
        for each in folds[:SERIES_VALUES_MAX]
        for value in (each.first, each.last, each.least, each.greatest, each.total, each.count)
    )


def _difference(
    target: Series, wanted: dict[int, tuple[float, ...]], low: int, high: int, whole_from: int
) -> SeriesChange | None:
    """The change from what a rollup has in a range to what it should have.

    Before `whole_from` the source may have lost its entries. There a frame never gives way to one of fewer entries.
    """
    gaps: list[list[int]] = []
    is_in_gap = False
    for chunk in target.chunks(low, high):
        for time, shown in zip(chunk.times, chunk.values(), strict=True):
            values, new = tuple(map(float, shown)), wanted.get(time)
            is_gone = new is None and time >= whole_from
            if is_gone and is_in_gap:
                gaps[-1][1] = time
            elif is_gone:
                gaps.append([time, time])
            elif new is not None and (new == values or (time < whole_from and _count(new) < _count(values))):
                del wanted[time]
            is_in_gap = is_gone
    if not gaps and not wanted:
        return None
    change = SeriesChange(target.id, target.name, by_policy=True)
    for gap in gaps:
        change.delete(*gap)
    return change.append([Entry(time, values) for time, values in wanted.items()])


def _count(values: tuple[float, ...]) -> float:
    return values[ROLLUP_WIDTH - 1] if len(values) >= ROLLUP_WIDTH else 0
