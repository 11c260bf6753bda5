"""Aggregates the entries of a time series by period, for queries and rollups.

A *frame* is one interval of the period, such as one hour. For each group of tags, a frame has one *fold* for each value
column: its first, last, minimum, maximum, sum and count. Entries are processed a chunk at a time, so only the frames of
one chunk are in memory.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from pynori_core.series import Fold, Folder, Frame

from pynori.documents.series.reads import Chunk
from pynori.documents.series.times import Period
from pynori.errors import LimitExceeded
from pynori.limits import SERIES_PERCENTILE_VALUES_MAX, SERIES_RESULTS_MAX


def frames_of(
    chunks: Iterable[Chunk],
    period: Period | None,
    offset_ms: int = 0,
    key_of: Callable[[str | None], bytes] | None = None,
    keeps: bool = False,
) -> Iterator[Frame]:
    """Yield the frames that have entries. Without a period, all entries are in one frame.

    offset_ms: frames are aligned to a local time that is this far ahead of UTC.
    key_of: returns the key of the group for a tag. Without it, all entries have the key None.
    keeps: the folds keep all their values, which a percentile needs.

    A rollup's entry covers a period of its own, and cannot be divided. A frame that would end within it is extended to
    its end.
    """
    folder = Folder(period, offset_ms, keeps)
    for chunk in chunks:
        keys = None if key_of is None else chunk.map_tags(key_of)
        completed = folder.add(chunk.times, chunk.columns, keys, chunk.is_rollup, chunk.period)
        if folder.most_kept > SERIES_PERCENTILE_VALUES_MAX:
            limit = f"SERIES_PERCENTILE_VALUES_MAX ({SERIES_PERCENTILE_VALUES_MAX})"
            raise LimitExceeded(f"a group has more values than {limit}. Group by a shorter period.")
        if folder.most_groups > SERIES_RESULTS_MAX:
            raise LimitExceeded(f"a period has more groups than SERIES_RESULTS_MAX ({SERIES_RESULTS_MAX})")
        yield from completed
    yield from folder.finish()


def folds_of(chunk: Chunk) -> list[Fold]:
    """Return a fold for each value of a chunk that has entries."""
    (frame,) = frames_of([chunk], None)
    return frame.groups.get(None, [])
