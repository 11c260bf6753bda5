"""Runs a time-series query for one document: finds the range, filters and scales the entries, and groups them."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import msgspec
from pynori_core.documents import DocumentSnapshot
from pynori_core.series import GroupWriter, scale_cells

from pynori.documents.series.aggregation import frames_of
from pynori.documents.series.commands import ROLLUP_SEPARATOR, ROLLUP_WIDTH
from pynori.documents.series.configuration import CollectionPolicies, Configuration
from pynori.documents.series.reads import Chunk, Series
from pynori.documents.series.rollups import Levels, chunks_of
from pynori.documents.series.times import TICKS_PER_MS, TIME_MAX, Period, Range, offset_of, time_at
from pynori.errors import InvalidQuery, LimitExceeded
from pynori.limits import SERIES_RESULTS_MAX
from pynori.queries.json_text import METADATA, encode
from pynori.queries.results.series_filter import EntryScope, value_at
from pynori.queries.results.series_groups import NEED_ENTRIES, Aggregations, aggregations_of
from pynori.queries.values import Values
from pynori.rql.ast import Duration, Expression, Parameter, Path, TimeSeriesQuery
from pynori.rql.series import duration
from pynori.runtime.scheduling import jobs


class SeriesResult(msgspec.Struct, frozen=True):
    """The result for one document: the number of entries, a JSON array of entries or groups, and the names of the
    values.
    """

    count: int
    results: bytes
    value_names: list[str] | None

    def members(self) -> bytes:
        return b'"Count":%d,"Results":%b' % (self.count, self.results)


class SeriesQuery:
    """One time-series query with its parameters. All of it raises InvalidQuery, InvalidArgument or LimitExceeded."""

    def __init__(self, query: TimeSeriesQuery, values: Values, configuration: Configuration) -> None:
        self._query = query
        self._values = values
        self._configuration = configuration
        self._now = time_at(values.now)
        self._aggregations = aggregations_of(query.select, values) if query.select or query.group_by else Aggregations()
        self._members = self._aggregations.members
        self._scale = None if query.scale is None else values.number(query.scale, "scale")
        self._offset_ms = None if query.offset is None else offset_of(values.of(query.offset))
        keys = list(query.group_by)
        self._period = self._period_of(keys.pop(0)) if keys and not isinstance(keys[0], Path) else None
        self._key = keys[0] if keys else None
        if len(keys) > 1:
            raise InvalidQuery("a time series can be grouped by at most a period and one other key")
        if self._period is None and (query.interpolation or "Slope" in self._members):
            raise InvalidQuery("slope() and interpolation need a period in the group by of the time series")
        if query.edge and query.low is not None:
            raise InvalidQuery(f"a time series cannot have both '{query.edge}' and 'between'")
        loaded = None if query.load is None else query.load.path
        if loaded is not None and not (isinstance(loaded, Path) and loaded.without(query.alias).text.lower() == "tag"):
            raise InvalidQuery("a time series can load only its Tag")

    def _period_of(self, node: Expression) -> Period:
        length = (
            node if isinstance(node, Duration) else duration(self._values.text(node, "the period of a time series"))
        )
        if length is None:
            raise InvalidQuery(f"expected a period like 1h, 7 days or 1 month, got {str(self._values.of(node))[:40]!r}")
        return Period.of(length.count, length.unit)

    def run(self, snapshot: DocumentSnapshot, id: str, bound: Mapping[str, Any]) -> SeriesResult:
        """Run the query.

        It reads the series of document `id` unless it names another one. EntryScope describes `bound`.
        """
        series = self._source(snapshot, id, bound)
        head = snapshot.head(series.id)
        if head is None:
            return SeriesResult(0, b"[]", None)
        names = self._configuration.value_names(head.collection, series.name)
        scope = EntryScope(self._query, series, self._values, bound, names or ())
        is_raw = ROLLUP_SEPARATOR not in series.name
        policies = self._configuration.policies_of(head.collection) if is_raw else CollectionPolicies()
        levels = Levels(series, policies.chain, 0 if policies.disabled else self._now)  # at 0 nothing is due to expire
        time_range = self._find_range(levels, scope)
        parts = levels.parts(time_range.low)
        low, high = time_range.low, time_range.high
        if self._members:
            time_range, low, high = _with_whole_rollups(time_range, levels, parts)
        periods = levels if is_raw else self._levels_above(series, head.collection)
        chunks = self._filter_and_scale(chunks_of(parts, low, high, periods), scope)
        entry_count, items = (
            self._write_groups(chunks, scope, time_range) if self._members else self._write_entries(chunks)
        )
        if items is None:
            raise LimitExceeded(
                f"time series '{series.name}' of '{series.id}' has more results than SERIES_RESULTS_MAX "
                f"({SERIES_RESULTS_MAX}). Use a shorter range or longer periods, or stream the series."
            )
        return SeriesResult(entry_count, b"[%b]" % items, names)

    def owner_id(self, snapshot: DocumentSnapshot, id: str, bound: Mapping[str, Any]) -> str:
        """Return the id of the document whose series `run` reads."""
        return self._source(snapshot, id, bound).id

    def _levels_above(self, rollup: Series, collection: str) -> Levels:
        """Return the levels of the raw series to which a rollup belongs, for a query that names the rollup."""
        raw = msgspec.structs.replace(rollup, name=rollup.name.partition(ROLLUP_SEPARATOR)[0])
        return Levels(raw, self._configuration.policies_of(collection).chain, self._now)

    def _source(self, snapshot: DocumentSnapshot, id: str, bound: Mapping[str, Any]) -> Series:
        """Return the series that `from` names. It is of document `id`, unless `from` begins with a name in `bound`."""
        source = self._query.source
        names_owner = isinstance(source, Path) and len(source.parts) > 1 and source.parts[0] in bound
        if not id and not names_owner:
            raise InvalidQuery("only documents have time series. Load one, and write `from document.name`.")
        if isinstance(source, Parameter):
            return Series(snapshot, id, self._values.text(source, "the name of a time series"))
        parts = source.parts
        if names_owner:
            owner, parts = bound[parts[0]], parts[1:]
            id = owner if isinstance(owner, str) else str(value_at(owner, (METADATA, "@id")) or "")
        name = ".".join(parts)
        bound_name = None if source.quoted else bound.get(name)
        return Series(snapshot, id, bound_name if isinstance(bound_name, str) else name)

    def _find_range(self, levels: Levels, scope: EntryScope) -> Range:
        """Return the times to read: those of `between`, the first or last period of the series, or else all."""
        query = self._query
        if query.low is not None and query.high is not None:
            return Range.parse(scope.constant(query.low), scope.constant(query.high))
        if query.span is None:
            return Range()
        period = self._period_of(query.span)
        for series, low, high in levels.parts() if query.edge == "first" else reversed(levels.parts(TIME_MAX)):
            if (first := series.first(low, high)) is None:
                continue
            if query.edge == "first":
                return Range.between(first, period.shift(first, 1))
            last = min(series.last() or first, high)
            if self._members and (covered := levels.period_of(series)) is not None:
                last = covered.frame(last)[1]
            return Range.between(period.shift(last, -1), last)
        return Range()

    def _filter_and_scale(self, chunks: Iterator[Chunk], scope: EntryScope) -> Iterator[Chunk]:
        """The entries that pass the condition, scaled."""
        condition = None if self._query.where is None else scope.condition(self._query.where)
        for chunk in chunks:
            if chunk.is_rollup and not NEED_ENTRIES.isdisjoint(self._members):
                raise InvalidQuery("percentile() and stddev() need single entries, but the range reaches into a rollup")
            if condition is not None:
                chunk = chunk.select(condition(chunk))
            if chunk.tags:
                yield chunk if self._scale is None else _scaled(chunk, self._scale)

    def _write_entries(self, chunks: Iterator[Chunk]) -> tuple[int, bytes | None]:
        """Return the number of entries, and their JSON without the array's brackets, or None if there are too many."""
        entry_count = 0
        pieces = []
        for chunk in chunks:
            entry_count += len(chunk.tags)
            if entry_count > SERIES_RESULTS_MAX:
                return entry_count, None
            pieces.append(chunk.json(self._offset_ms))
        return entry_count, b",".join(pieces)

    def _write_groups(self, chunks: Iterator[Chunk], scope: EntryScope, time_range: Range) -> tuple[int, bytes | None]:
        """Return the number of entries, and the JSON of their groups as `_write_entries` does."""
        keeps_values = "Percentile" in self._members
        frames = frames_of(chunks, self._period, self._offset_ms or 0, self._key_of(scope), keeps_values)
        writer = GroupWriter(
            members=self._members,
            percent=self._aggregations.percent,
            period=self._period,
            offset_ms=self._offset_ms,
            range_members=encode(time_range.ends())[1:-1],
            interpolation=self._query.interpolation,
            groups_max=SERIES_RESULTS_MAX,
            check=jobs.check,
        )
        items = writer.write(frames)
        return writer.entry_count, items

    def _key_of(self, scope: EntryScope) -> Callable[[str | None], bytes] | None:
        """Return a function from an entry's tag to the JSON of its group key, or None if the query has no such key."""
        if self._key is None:
            return None
        of_tag = scope.of_tag(self._key)
        if of_tag is None:
            raise InvalidQuery(
                "a time series can be grouped only by a period, by Tag, or by a field of `load Tag as name`"
            )
        return lambda tag: encode(of_tag(tag))


def _with_whole_rollups(
    time_range: Range, levels: Levels, parts: list[tuple[Series, int, int]]
) -> tuple[Range, int, int]:
    """The range that an aggregation covers, and the first and last time to read for it.

    It grows to hold each rollup entry that it reaches into. One that begins only at its last instant stays out.
    """
    low, high = time_range.low, time_range.high
    if low > high:
        return time_range, low, high
    if (frame := levels.rollup_at(parts, low)) is not None and frame[0] < low:
        time_range, low = msgspec.structs.replace(time_range, low_ticks=frame[0] * TICKS_PER_MS), frame[0]
    if (frame := levels.rollup_at(parts, high)) is not None:
        if low < frame[0] == high:
            high -= 1
        elif high < frame[1] - 1:
            time_range = msgspec.structs.replace(time_range, high_ticks=frame[1] * TICKS_PER_MS)
    return time_range, low, high


def _scaled(chunk: Chunk, factor: float) -> Chunk:
    """Multiply a chunk's values by a factor. In a rollup the count stays, and a negative factor swaps min and max."""
    columns = [array("d", scale_cells(column, factor)) for column in chunk.columns]
    if chunk.is_rollup:
        for first in range(0, len(columns) - ROLLUP_WIDTH + 1, ROLLUP_WIDTH):
            min_column, max_column, count_column = first + 2, first + 3, first + 5
            columns[count_column] = chunk.columns[count_column]
            if factor < 0:
                columns[min_column], columns[max_column] = columns[max_column], columns[min_column]
    return replace(chunk, columns=columns)
