"""Reads one time series from a snapshot, a chunk of entries at a time.

Entries are stored in segments. Each instance of a database writes the segments of its own *lane*, and a read merges the
lanes. FORMAT.md has the details. Times are those of `times.py`.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import repeat
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from pynori_core.documents import (
    DocumentSnapshot,
    StreamItem,
    format_database_id,
    format_ticks,
    measure_series,
    read_series,
)
from pynori_core.series import map_tags, select_cells, select_tags, write_entries, write_range

from pynori.documents.kinds import Kind
from pynori.documents.series.commands import APPEND, NOTE_EXPIRY, ROLLUP_SEPARATOR, is_incremental
from pynori.documents.series.rows import Header, RowName
from pynori.documents.series.times import TICKS_PER_MS, TIME_MAX, Period
from pynori.limits import SERIES_CHUNK_ENTRIES, SERIES_NAME_SIZE_BYTES_MAX
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower

Result = TypeVar("Result")

ALL: Final = 2**63 - 1  # a count that means no limit


class Extent(NamedTuple):
    """How many entries a range has, and the times of the first and the last; zeros without any."""

    entries: int
    first: int
    last: int


_NO_ENTRIES: Final = Extent(0, 0, 0)


class ShownEntry(msgspec.Struct, rename="pascal", omit_defaults=True, gc=False):
    """An entry as clients read it. node_values: for an incremental series, what each instance has added."""

    timestamp: str
    tag: str | None
    values: Sequence[float | str]
    is_rollup: bool
    node_values: dict[str, Sequence[float | str]] | None = None


@dataclass(slots=True)
class Chunk:
    """Entries in the order of their times. A column has NaN where an entry has fewer values."""

    times: array[int]
    columns: list[array[float]]
    tags: list[str | None]
    is_rollup: bool
    period: Period | None = None  # the duration that each entry of a rollup covers, if a query knows it

    def select(self, mask: bytes) -> Chunk:
        """Return the entries whose byte in the mask is 1."""
        times = array("q", select_cells(self.times, mask))
        columns = [array("d", select_cells(column, mask)) for column in self.columns]
        return Chunk(times, columns, select_tags(self.tags, mask), self.is_rollup, self.period)

    def map_tags(self, function: Callable[[str | None], Result]) -> list[Result]:
        """Return what a function gives for the tag of each entry. It is called once for each distinct tag."""
        return map_tags(self.tags, function)

    def json(self, offset_ms: int | None = None) -> bytes:
        """Return the entries as the items of a JSON array, without its brackets. An offset gives local times."""
        return write_entries(self.times, self.columns, self.tags, self.is_rollup, offset_ms)

    def values(self) -> list[tuple[Any, ...]]:
        """The values of each entry, as JSON can hold them."""
        rows = zip(*self.columns, strict=True)
        if math.isfinite(sum(map(sum, self.columns))):
            return list(rows)
        return [tuple(shown_number(value) for value in row if not math.isnan(value)) for row in rows]

    def shown(self) -> list[ShownEntry]:
        """Return the entries of `json` as objects."""
        texts = [format_ticks(time * TICKS_PER_MS) for time in self.times]
        return list(map(ShownEntry, texts, self.tags, self.values(), repeat(self.is_rollup)))


def shown_number(value: float) -> float | str:
    """Return a number for JSON. NaN and the infinities, which JSON lacks, become the names that clients read."""
    if math.isfinite(value):
        return value
    return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"


class Series(msgspec.Struct, frozen=True):
    """A series that need not exist. Ranges include both ends. The methods raise the errors of the engine."""

    snapshot: DocumentSnapshot
    id: str
    name: str

    def chunks(
        self, low: int = 0, high: int = TIME_MAX, *, lane: bytes | None = None, share: bool = False
    ) -> Iterator[Chunk]:
        """Yield the entries from `low` to `high` in chunks.

        With `lane`, yield only the entries of that lane, or with `share` only what that lane adds to entries.
        """
        while low <= high:
            jobs.check()
            times, columns, tags = read_series(
                self.snapshot, self.id, self.name, low, high, SERIES_CHUNK_ENTRIES, lane, share
            )
            if not tags:
                return
            chunk_times = array("q", times)
            yield Chunk(chunk_times, [array("d", column) for column in columns], tags, ROLLUP_SEPARATOR in self.name)
            if len(tags) < SERIES_CHUNK_ENTRIES:
                return
            low = chunk_times[-1] + 1

    def tagged(self, low: int = 0, high: int = TIME_MAX) -> Iterator[Chunk]:
        """Yield chunks in which the entries of an incremental series have the tags that RavenDB's clients expect."""
        increment_tags = self._increment_tags()
        for chunk in self.chunks(low, high):
            if increment_tags is not None:
                added, taken = increment_tags
                chunk.tags = [taken if value < 0 else added for value in chunk.columns[0]]
            yield chunk

    def _increment_tags(self) -> tuple[str, str] | None:
        """Return the tags of an increment and of a decrement, or None if the series is not incremental or is empty."""
        if not is_incremental(self.name):
            return None
        lanes = [RowName.of(tail.name).lane for tail in self.tails()]
        if not lanes:
            return None
        database_id = format_database_id(min(lanes))
        return f"TC:INC-{database_id}", f"TC:DEC-{database_id}"

    def write(
        self, low: int, high: int, count_max: int = ALL, offset_ms: int | None = None
    ) -> tuple[bytes, int, int, int | None]:
        """Write the first entries of `tagged` as the items of a JSON array. The piece has a bounded size.

        Return the piece, its number of entries, the time of the last of them (0 without any), and the time of the next
        entry in the range, or None if there is none.
        """
        jobs.check()
        is_rollup = ROLLUP_SEPARATOR in self.name
        return write_range(
            self.snapshot, self.id, self.name, low, high, count_max, is_rollup, offset_ms, self._increment_tags()
        )

    def written(self, low: int = 0, high: int = TIME_MAX, offset_ms: int | None = None) -> Iterator[bytes]:
        """Yield all entries of a range in the pieces of `write`, none of which is empty."""
        next_time: int | None = low
        while next_time is not None:
            piece, _, _, next_time = self.write(next_time, high, ALL, offset_ms)
            if piece:
                yield piece

    def extent(self, low: int = 0, high: int = TIME_MAX, count: int = ALL) -> Extent:
        """Measure the first `count` entries of a range."""
        if low > high:
            return _NO_ENTRIES
        return Extent(*measure_series(self.snapshot, self.id, self.name, low, high, count))

    def first(self, low: int = 0, high: int = TIME_MAX) -> int | None:
        """The time of the first entry of a range."""
        if low > high:
            return None
        entry_count, first, _ = measure_series(self.snapshot, self.id, self.name, low, high, 1)
        return first if entry_count else None

    def last(self, count: int = 1) -> int | None:
        """Return the time at which the last `count` entries begin, or None if there are no entries."""
        tails = [Header.of(tail.body) for tail in self.tails()]
        if not tails:
            return None
        end = max(tail.last for tail in tails)
        low = max(tail.first for tail in tails)
        # Widen the range backwards until it has enough entries.
        while (extent := self.extent(low)).entries < count and low > 0:
            low = max(0, end - (end - low + 1) * 4)
        return self.extent(low, count=max(extent.entries - count, 0) + 1).last if extent.entries else None

    # ---- rows

    def appended_at(self) -> int:
        """The etag of the last append."""
        return max((change.etag for change in self._changes(APPEND)), default=0)

    def expired_until(self) -> int:
        """Return the time before which retention has deleted entries, under any policy that has ever applied."""
        return max((Header.of(change.body).last + 1 for change in self._changes(NOTE_EXPIRY)), default=0)

    def _changes(self, operation: int) -> list[StreamItem]:
        """The last change of this kind in each lane."""
        prefix = self._prefix()
        rows = [] if prefix is None else self.snapshot.extensions(Kind.SERIES, self.id, prefix)
        return [row for row in rows if RowName.of(row.name).start == operation]

    def _prefix(self) -> bytes | None:
        """Return the prefix of the names of the series' rows, or None if no series can have its name."""
        if len(self.name.encode()) > 2 * SERIES_NAME_SIZE_BYTES_MAX or "\0" in self.name:
            return None
        return lower(self.name).encode() + b"\0"

    def tails(self) -> Iterator[StreamItem]:
        """The last segment of each lane."""
        if (prefix := self._prefix()) is None:
            return
        before = None
        while rows := self.snapshot.extensions(Kind.SEGMENT, self.id, prefix, first=before, descending=True, count=1):
            yield rows[0]
            before = prefix + RowName.of(rows[0].name).lane

    def reach(self, row: RowName) -> int:
        """Return the last time that a segment can cover: the one just before the next segment of its lane begins."""
        following = row._replace(start=row.start + 1).encode()
        rows = self.snapshot.extensions(Kind.SEGMENT, self.id, following[:-8], first=following, count=1, bodies=False)
        return RowName.of(rows[0].name).start - 1 if rows else TIME_MAX


def series_of(snapshot: DocumentSnapshot, id: str) -> list[Series]:
    """The series of a document, as its metadata lists them."""
    return [Series(snapshot, id, name) for name in metadata_of(snapshot, id).get("@timeseries") or ()]


def stored_series(snapshot: DocumentSnapshot, id: str) -> list[Series]:
    """Return all series that a document has rows of, even those without entries or of a document in conflict."""
    names = [Header.of(row.body).series for row in snapshot.extensions(Kind.SERIES, id)]
    if snapshot.head(id) is not None:
        names += [listed.name for listed in series_of(snapshot, id)]
    return [Series(snapshot, id, name) for name in {lower(listed): listed for listed in names}.values()]


def metadata_of(snapshot: DocumentSnapshot, id: str) -> dict[str, Any]:
    json = snapshot.json(id, True)
    return dict(msgspec.json.decode(json)["@metadata"]) if isinstance(json, bytes) else {}
