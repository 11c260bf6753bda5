"""Applies a collection's time series policies to one series: which rollups to write, and which entries to delete.

A *frame* is the interval, such as one hour, that one entry of a rollup summarizes. A frame is rolled up when its time
is over, and again when its entries change. No entry expires before its frame is over. A rollup is computed from the
entries and never added to, so doing the work twice, or on two nodes, changes nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import islice

import msgspec
from pynori_core.series import Fold

from pynori.documents.series.aggregation import frames_of
from pynori.documents.series.commands import ROLLUP_WIDTH, Entry, SeriesChange
from pynori.documents.series.configuration import Policy
from pynori.documents.series.reads import Chunk, Series
from pynori.documents.series.times import TIME_MAX, Period
from pynori.limits import SERIES_CHUNK_ENTRIES, SERIES_VALUES_MAX
from pynori.text.filters import lower


class Levels(msgspec.Struct, frozen=True):
    """A raw series and its rollups.

    A level is a position in the chain of policies. The raw series has level 0, and each later level is rolled up from
    the one before, which is its source.
    """

    raw: Series
    chain: list[Policy]
    now: int

    def series(self, level: int) -> Series:
        return msgspec.structs.replace(self.raw, name=self.chain[level].series_name(self.raw.name))

    def frame(self, level: int, time: int) -> tuple[int, int]:
        """Return the start and the exclusive end of the frame of a level that contains a time."""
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
        """Return the time before which a level lacks entries.

        Either they have expired, or those of its source expired before they were rolled up.
        """
        of_source = self.lost_until(level - 1) if level else 0
        if of_source and self.written_until(level) < of_source:
            return of_source
        return self.series(level).expired_until()

    def written_until(self, level: int) -> int:
        """The end of the last frame that a rollup has, or has noted as expired."""
        series = self.series(level)
        last = series.last()
        return self.ceiling(level, max(series.expired_until(), 0 if last is None else last + 1))

    def rolled_until(self, level: int) -> int:
        """Return the time up to which a level has been rolled up.

        That is `written_until`, or later if a higher level has frames that this one does not keep.
        """
        later = min(self.whole_from(level), self.rolled_until(level + 1)) if level + 1 < len(self.chain) else 0
        return max(later, self.written_until(level))

    def roll(self, level: int, low: int, high: int = TIME_MAX) -> tuple[SeriesChange | None, int | None]:
        """Compute one step of bringing a level's frames in a range up to date with its source.

        Return the change, or None if nothing differs, and the time at which the next step begins, or None after the
        last.
        """
        # Widen the range to whole frames. Leave out those that neither this level nor a higher one keeps, and those
        # that are not over yet.
        first_frame_start, _ = self.frame(level, low)
        oldest_kept = min(map(self.kept_from, range(level, len(self.chain))))
        low = max(first_frame_start, oldest_kept)
        _, last_frame_end = self.frame(level, high)
        current_frame_start, _ = self.frame(level, self.now)
        high = min(last_frame_end, current_frame_start) - 1
        source = self.series(level - 1)
        target = self.series(level)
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
        wanted = {max(0, frame.start): _rollup_values(frame.groups[None]) for frame in frames if frame.groups}
        change = _difference(target, wanted, low, until, whole_from)
        if change is not None and (lost_until := self.lost_until(level)) > target.expired_until():
            change.note_expiry(lost_until - 1)  # the new frames would hide the gap before them
        return change, until + 1 if until < high else None

    def expired(self, level: int, is_written: bool) -> tuple[int, int] | None:
        """Return the range that retention deletes now, or None if it has no entries.

        `is_written` says that entries have arrived recently. The last entry's frame may then get more, and is kept.
        """
        series, until = self.series(level), self.kept_from(level)
        if is_written and level + 1 < len(self.chain) and (last := series.last()) is not None:
            until = min(until, self.frame(level + 1, last)[0])
        return None if series.first(0, until - 1) is None else (0, series.extent(0, until - 1).last)

    def parts(self, since: int = 0) -> list[tuple[Series, int, int]]:
        """Return the series that a query reads, each with its first and last time, oldest first.

        Rollups stand in for what has expired.

        since: where the query begins. A frame that has partly expired is read from its rollup, unless the query needs
        only the part that is left.
        """
        parts: list[tuple[Series, int, int]] = []
        level, high = 0, TIME_MAX
        for older in range(1, len(self.chain)):
            series, whole_from = self.series(level), self.whole_from(level)
            if self.whole_from(older) >= whole_from:
                continue  # This rollup reaches no further back.
            first = series.first(whole_from, high)
            earliest = self.ceiling(older, whole_from) if since < whole_from else 0
            low = max(self.frame(older, high + 1 if first is None else first)[0], earliest)
            low = min(low, self.rolled_until(older))
            # The rollup covers all before `low`, so no newer part may begin earlier.
            parts = [(newer, max(start, low), end) for newer, start, end in parts]
            parts.append((series, low, high))
            level, high = older, low - 1
        return [(self.series(level), 0, high), *reversed(parts)]

    def period_of(self, series: Series) -> Period | None:
        """What one entry of a level covers; None for the raw series."""
        if len(self.chain) == 1:
            return None
        periods = {
            lower(policy.series_name(self.raw.name)): policy.aggregation_time.period for policy in self.chain[1:]
        }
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
    """Yield the entries of a range from the `parts` of a query. With `levels`, rollup chunks get their period."""
    for series, first, last in parts:
        period = None if levels is None else levels.period_of(series)
        for chunk in series.tagged(max(low, first), min(high, last)):
            chunk.period = period
            yield chunk


def _rollup_values(folds: list[Fold]) -> tuple[float, ...]:
    """Return the values of a rollup entry: first, last, minimum, maximum, sum and count for each column.

    The sum of infinities of both signs is NaN, which an entry cannot hold, so it is stored as 0.
    """
    return tuple(
        0.0 if math.isnan(value) else value
        for fold in folds[:SERIES_VALUES_MAX]
        for value in (fold.first, fold.last, fold.least, fold.greatest, fold.total, fold.count)
    )


def _difference(
    target: Series, wanted: dict[int, tuple[float, ...]], low: int, high: int, whole_from: int
) -> SeriesChange | None:
    """Return the change that turns what a rollup has in a range into `wanted`, or None if they agree.

    Before `whole_from` the source may have lost entries. There a frame is never deleted, nor replaced by one that
    counts fewer entries.
    """
    gaps: list[list[int]] = []  # the first and last time of each run of stored frames that are to be deleted
    is_in_gap = False
    for chunk in target.chunks(low, high):
        for time, shown in zip(chunk.times, chunk.values(), strict=True):
            stored_values, wanted_values = tuple(map(float, shown)), wanted.get(time)
            is_gone = wanted_values is None and time >= whole_from
            if is_gone and is_in_gap:
                gaps[-1][1] = time
            elif is_gone:
                gaps.append([time, time])
            elif wanted_values is not None and (
                wanted_values == stored_values or (time < whole_from and _count(wanted_values) < _count(stored_values))
            ):
                del wanted[time]
            is_in_gap = is_gone
    if not gaps and not wanted:
        return None
    change = SeriesChange(target.id, target.name, by_policy=True)
    for gap in gaps:
        change.delete(*gap)
    return change.append([Entry(time, stored_values) for time, stored_values in wanted.items()])


def _count(values: tuple[float, ...]) -> float:
    """Return how many entries of the source a rollup entry summarizes, going by its first column."""
    return values[ROLLUP_WIDTH - 1] if len(values) >= ROLLUP_WIDTH else 0
