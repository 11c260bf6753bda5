"""Folds entries into the frames of a period, for queries and rollups. Memory holds one frame and one chunk."""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field

from pynori_core.documents import fold_doubles

from pynori.documents.series.commands import ROLLUP_WIDTH
from pynori.documents.series.reads import Chunk
from pynori.documents.series.times import TIME_MAX, Period
from pynori.errors import LimitExceeded
from pynori.limits import SERIES_PERCENTILE_VALUES_MAX, SERIES_RESULTS_MAX


@dataclass(slots=True)
class Fold:
    """What is known of one value over some entries. squares: the sum of the squared deviations from the mean."""

    first: float
    last: float
    least: float
    greatest: float
    total: float
    count: int
    squares: float = math.nan
    kept: array[float] | None = None  # all values, for a percentile

    def add(self, later: Fold) -> None:
        count = self.count + later.count
        distance = later.total / later.count - self.total / self.count
        self.squares += later.squares + distance * distance * self.count * later.count / count
        self.last, self.total, self.count = later.last, self.total + later.total, count
        self.least, self.greatest = min(self.least, later.least), max(self.greatest, later.greatest)
        if self.kept is not None and later.kept is not None:
            self.kept += later.kept
            if count > SERIES_PERCENTILE_VALUES_MAX:
                limit = f"SERIES_PERCENTILE_VALUES_MAX ({SERIES_PERCENTILE_VALUES_MAX})"
                raise LimitExceeded(f"a group has more values than {limit}. Group by a shorter period.")


@dataclass(slots=True)
class Frame:
    """The entries from `start` to before `end`: a fold for each of their values, by key."""

    start: int
    end: int
    groups: dict[Hashable, list[Fold]] = field(default_factory=dict)

    def add(self, key: Hashable, later: list[Fold]) -> None:
        if not later:
            return
        known = self.groups.setdefault(key, [])
        for fold, more in zip(known, later, strict=False):
            fold.add(more)
        known += later[len(known) :]
        if len(self.groups) > SERIES_RESULTS_MAX:
            raise LimitExceeded(f"a period has more groups than SERIES_RESULTS_MAX ({SERIES_RESULTS_MAX})")


def frames_of(
    chunks: Iterable[Chunk], period: Period | None, offset_ms: int = 0,
    key_of: Callable[[str | None], Hashable] | None = None, keeps: bool = False,
) -> Iterator[Frame]:  # fmt: skip
    """The frames that have entries.

    period: None: all are in one frame. offset_ms: from UTC, of the clock by which frames begin. key_of: gives the key
    of a tag; without it all have the key None. keeps: the folds keep their values.

    An entry that covers a period of its own cannot be divided. The end of a frame within it moves to its end.
    """
    frame: Frame | None = None
    for chunk in chunks:
        begin = 0
        while begin < len(chunk.times):
            if frame is None or chunk.times[begin] >= frame.end:
                if frame is not None:
                    yield frame
                frame = _frame_after(frame, chunk, begin, period, offset_ms)
            end = bisect_left(chunk.times, frame.end, begin)
            if chunk.period is not None:
                frame.end = max(frame.end, chunk.period.frame(chunk.times[end - 1])[1])
            if key_of is None:
                frame.add(None, folds_of(chunk, begin, end, keeps))
            else:
                by_key: dict[Hashable, list[int]] = {}
                for position in range(begin, end):
                    by_key.setdefault(key_of(chunk.tags[position]), []).append(position)
                for key, positions in by_key.items():
                    frame.add(key, folds_of(chunk.select(positions), 0, len(positions), keeps))
            begin = end
    if frame is not None:
        yield frame


def _frame_after(before: Frame | None, chunk: Chunk, position: int, period: Period | None, offset_ms: int) -> Frame:
    """The frame that begins with the entry at a position."""
    time = chunk.times[position]
    frame = frame_at(time, period, offset_ms)
    if chunk.period is not None and period is not None:
        if chunk.period.frame(time)[1] > frame.end:
            frame.start = time
        elif (covered := chunk.period.frame(frame.start))[0] < frame.start:
            frame.start = min(time, covered[1])  # what is before that counts in an earlier frame, or not at all
    if before is not None:
        frame.start = max(frame.start, before.end)
    return frame


def frame_at(time: int, period: Period | None, offset_ms: int) -> Frame:
    if period is None:
        return Frame(0, TIME_MAX + 1)
    start, end = period.frame(time + offset_ms)
    return Frame(start - offset_ms, end - offset_ms)


def folds_of(chunk: Chunk, begin: int, end: int, keeps: bool = False) -> list[Fold]:
    """A fold for each value of the entries at these positions. Those of a rollup stand for the entries behind it."""
    folds = [Fold(*fold_doubles(column[begin:end].tobytes())) for column in chunk.columns]
    if chunk.is_rollup:
        sixes = zip(*(folds[at::ROLLUP_WIDTH] for at in range(ROLLUP_WIDTH)), strict=False)
        return [
            Fold(first.first, last.last, least.least, greatest.greatest, total.total, int(count.total))
            for first, last, least, greatest, total, count in sixes
            if 1 <= count.total < math.inf
        ]
    if keeps:
        for fold, column in zip(folds, chunk.columns, strict=True):
            fold.kept = column[begin:end]
    return [fold for fold in folds if fold.count]
