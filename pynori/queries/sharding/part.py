"""Runs one shard's *part* of a query, and hands out its matches in order as the orchestrator asks for them.

The *orchestrator* is the node that has received the query. It first gets the sort keys of each shard's matches, and
merges them. It then asks for the *outcomes* of those that are on the page, and only these are read, filtered and
projected.

A plain query for an early page is *eager*: the shard sends keys and outcomes at once, and is then done. Any other query
holds its snapshots until it is closed.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from pynori_core.index import Ordered

from pynori.documents.other_shards import DeferredReads, Neighbours
from pynori.documents.script_extensions import ANSWERS, Answers
from pynori.limits import MIB, QUERY_ROWS_BATCH
from pynori.queries.json_text import decode, encode
from pynori.queries.match.candidates import RowCandidates, passed_rows
from pynori.queries.match.loads import load_documents
from pynori.queries.match.rows import Row
from pynori.queries.pipeline.held import stamp_of
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.pipeline.stages import Overrides
from pynori.queries.plan.planner import Access, Page
from pynori.queries.request import PAGE_SIZE_MAX, ProjectionBehavior, QueryRequest
from pynori.queries.results.execution import ROW_ERRORS, Execution, ResultStages, rows_in_step
from pynori.queries.results.extensions import WantedExtensions
from pynori.queries.sharding.matching import ShardQuery
from pynori.queries.sharding.totals import Shares, Totals
from pynori.queries.timings import span
from pynori.rql.ast import Query, has_series_queries, is_call, walk
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.context import QueryContext
    from pynori.queries.match.found import Found
    from pynori.queries.results.series import SeriesKey
    from pynori.queries.results.series_query import SeriesResult

    # Runs a time-series query on the shard of a document. It takes what `RunElsewhere` does, with JSON for the last.
    CallForSeries = Callable[[str, SeriesKey, str, bytes], Coroutine[Any, Any, SeriesResult]]

KEYS_BATCH: Final = 1_024  # sort keys in one call
FIRST_KEYS_BATCH: Final = 128  # where a filter or `distinct` leaves open how many are needed
OUTCOMES_SIZE_BYTES: Final = MIB  # One call stops collecting outcomes at this size.
EAGER_SKIP_MAX: Final = 100  # for a later page, a second call costs less than the results before the page

# The outcome of a match is its result, a list if a script gives an array, or one of these.
REJECTED: Final = 0  # by the filter
GONE: Final = 1  # its document was deleted after it was indexed
GAP: Final = 2  # the projection has made nothing of it
Outcome = bytes | list[bytes] | int
# The results that are on the page, each as the position of its match and its position within that match's outcome.
Shown = Sequence[Sequence[int]]


class Batch(NamedTuple):
    """The next sort keys, whether more follow them, and the outcomes that were asked for."""

    keys: list[bytes]
    has_more: bool
    outcomes: list[Outcome]


class Opening(NamedTuple):
    """A shard's first reply to a query. `shares` are its contributions to the totals (`totals.py`)."""

    total: int
    is_stale: bool
    index_name: str
    result_etag: int
    finds_groups: bool
    series_names: list[str] | None
    shares: Shares
    batch: Batch
    maps: Sequence[int]  # as `IndexSource.map_counts`
    stamp: str = ""  # as `stamp_of` gives it


class Members(NamedTuple):
    """What a shard's results on the page add to the response. `annotations` is the JSON of finished members."""

    included_ids: list[str]
    result_ids: list[str]
    extensions: WantedExtensions
    annotations: bytes


def has_scripts(query: Query) -> bool:
    return bool(query.declarations) or (query.select is not None and query.select.script is not None)


def has_members(query: Query, request: QueryRequest) -> bool:
    """Return whether the results may add something to the response, such as included documents."""
    return not request.streams and (bool(query.includes) or has_scripts(query))


def reads_other_shards(query: Query) -> bool:
    """Return whether the part of a query may have to wait for other shards, which only a thread can."""
    if query.loads or has_scripts(query) or has_series_queries(query):
        return True
    roots = [field.expression for field in query.select.fields] if query.select is not None else []
    roots += [] if query.where is None else [query.where]
    names = ("moreLikeThis", "counter", "counterRaw")
    return any(is_call(node, name) for root in roots for node in walk(root) for name in names)


def is_paged_late(query: Query) -> bool:
    """Return whether only the results show how many matches a page needs."""
    return query.filter is not None or (query.select is not None and query.select.distinct)


def is_eager(query: Query, page: Page, request: QueryRequest) -> bool:
    """Return whether the shards send results unasked. Each match must give at most one, and none may fail."""
    if page.skip > EAGER_SKIP_MAX or request.projection is not ProjectionBehavior.DEFAULT:
        return False
    return not (is_paged_late(query) or query.includes or query.loads or has_scripts(query) or request.reads_series)


def depth_of(page: Page) -> int:
    """Return how many of its first matches a shard may have on a page or before it."""
    return min(page.skip + page.take, PAGE_SIZE_MAX) if page.take else 0


class Part:
    """One shard's part of a query. Create it on the event loop. Its methods block, and one runs at a time."""

    def __init__(
        self,
        planned: PlannedQuery,
        neighbours: Neighbours,
        totals: Totals,
        wants_ids: bool,
        call_for_series: CallForSeries,
        moment_id: str,
    ) -> None:
        """With `wants_ids`, the outcome of a match that passes the filter is its id, and nothing is projected.

        With a `moment_id`, the other shards are read at the moments that they hold under it.
        """
        self._call_for_series = call_for_series
        self._moment_id = moment_id
        plan = planned.plan
        self._is_eager = is_eager(plan.query, plan.page, planned.request) and not wants_ids
        self._depth = depth_of(plan.page)
        own_ids = tuple(filter(neighbours.holds, plan.ids))
        planned.plan = msgspec.structs.replace(plan, page=Page(0, self._depth, plan.page.limited), ids=own_ids)
        self.planned = planned
        self.may_block = reads_other_shards(plan.query)
        self._neighbours = neighbours
        self._totals = totals
        self._wants_ids = wants_ids
        self._loop = asyncio.get_running_loop()
        self._indexed: ShardQuery | None = None
        self._find_keys: dict[str, bytes] | None = None  # by id

    def open(self) -> tuple[Opening, PartExecution | None]:
        """Find the matches. Returns no execution if the opening has all that the page can need."""
        answers: Answers = {topic: partial(self._answer, topic) for topic in ANSWERS if self.may_block}
        execution = self.planned.begin(
            Overrides(
                self.may_block, answers or ANSWERS, self._run_series, self._new_indexed, None, self._new_execution
            )
        )
        assert isinstance(execution, PartExecution)
        try:
            count = FIRST_KEYS_BATCH if is_paged_late(execution.query) else min(self._depth, KEYS_BATCH)
            keys = execution.next_keys(count)
            outcomes = execution.outcomes(len(keys)) if self._is_eager else []
        except BaseException:
            execution.close()
            raise
        facts = execution.facts
        opening = Opening(
            execution.match_count,
            facts.is_stale,
            facts.index_name,
            facts.result_etag,
            self.planned.finds_groups,
            facts.more.get("TimeSeriesFields"),
            self._totals.shares,
            Batch(keys, execution.has_more, outcomes),
            self.planned.map_counts,
            execution.stamp,
        )
        if self._is_eager and len(outcomes) == len(keys) and (len(keys) == self._depth or not execution.has_more):
            execution.close()
            return opening, None
        return opening, execution

    def _new_indexed(self, *arguments: Any, **options: Any) -> ShardQuery:
        self._indexed = ShardQuery(self._totals, *arguments, **options)
        return self._indexed

    def _new_execution(self, context: QueryContext, found: Found, stages: ResultStages) -> PartExecution:
        self._find_keys = None if found.sort_keys is None else found.sort_keys()
        keeps_results = has_members(context.plan.query, context.options) and not self._wants_ids
        return PartExecution(context, found, stages, self._keys_of, self._load, self._wants_ids, keeps_results)

    def _keys_of(self, rows: list[Row]) -> list[bytes]:
        """Return the sort keys of rows: those of the index or the find, or else keys made of their ids."""
        if self._indexed is not None:
            return self._indexed.sort_keys(Ordered.of([row.entry for row in rows]))
        if self._find_keys is not None:
            return [self._find_keys[row.id] for row in rows]
        if self.planned.plan.access is Access.COLLECTION:
            return [b"%04x%b" % (len(row.id), row.id.encode()) for row in rows]  # users/9 before users/10
        return [lower(row.id).encode() for row in rows]

    # ---- reading from other shards

    def _load(self, rows: list[Row]) -> None:
        """Read the documents of the `load` clauses, with one call for those of each other shard."""
        if not rows:
            return
        snapshot = rows[0].snapshot
        blocking_read = snapshot.elsewhere
        reads = DeferredReads(self._neighbours, self._moment_id)
        snapshot.elsewhere = reads.read
        try:
            load_documents(rows, self.planned.plan.query, self.planned.values)
            while reads.is_lacking:
                self._wait_for(reads.fetch_lacking())
                load_documents(rows, self.planned.plan.query, self.planned.values)
        finally:
            snapshot.elsewhere = blocking_read

    def _answer(self, topic: str, snapshot: DocumentSnapshot, id: str, *values: Any) -> Any:
        """Answer a question about the extensions of a document, which may be in another shard."""
        if self._neighbours.holds(id):
            return ANSWERS[topic](snapshot, id, *values)
        question = encode((topic, id, *values)).decode()
        return decode(self._wait_for(self._neighbours.ask(id, question, self._moment_id)))

    def _run_series(self, owner_id: str, key: SeriesKey, id: str, bound: Mapping[str, Any]) -> SeriesResult | None:
        if not owner_id or self._neighbours.holds(owner_id):
            return None
        result: SeriesResult = self._wait_for(self._call_for_series(owner_id, key, id, encode(bound)))
        return result

    def _wait_for(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self.planned.job.wait_for(asyncio.run_coroutine_threadsafe(work, self._loop))


class PartExecution(Execution):
    """The matches of one shard, numbered from 0. Calls can only move forward through them."""

    def __init__(
        self,
        context: QueryContext,
        found: Found,
        stages: ResultStages,
        keys_of: Callable[[list[Row]], list[bytes]],
        load: Callable[[list[Row]], None],
        wants_ids: bool,
        keeps_results: bool,
    ) -> None:
        super().__init__(context, found, stages)
        self._streams = True  # so that the results before one that fails are kept
        self.stamp = stamp_of(context.database, context.facts.last_etag)
        self.match_count = self._found.total
        self.has_more = self.match_count > 0
        self._keys_of = keys_of
        self._load = load
        self._wants_ids = wants_ids
        self._keeps_results = keeps_results
        self._rows = self._all_rows()
        self._last_key = b""
        self._waiting: deque[Row] = deque()  # the matches whose keys were sent, and whose outcomes were not
        self._position = 0  # of the first of them
        self._sent: dict[int, tuple[Row, Outcome]] = {}  # by position, until it is known whether they are shown
        self._failure: Exception | None = None  # of the first waiting match

    def _all_rows(self) -> Iterator[Row]:
        """Yield the matches. Those after the expected depth take the place of matches that give no result."""
        yield from self._rows_of(self._found)
        start = self._page.take
        size = QUERY_ROWS_BATCH
        while self._match is not None and not self._paged_late and start < self.match_count:
            yield from self._rows_of(self._match(Page(start, size)))
            start += size
            size *= 2

    def _rows_of(self, found: Found) -> Iterator[Row]:
        """Return rows that do not hold their documents yet."""
        if found.scan is not None:
            return (Row(self._snapshot, head.id) for head in iter(found.scan.next_head, None))
        return (row if row.entry else Row(self._snapshot, row.id) for row in found.rows)

    def next_keys(self, count: int = KEYS_BATCH) -> list[bytes]:
        """Return the sort keys of the next matches.

        Matches that tie keep the order of this shard, which need not be that of their ids. A key is therefore raised
        to the one before it. That makes the merged order the same for every page.
        """
        with span(self._timings, "Retrieve"):
            rows = list(islice(self._rows, count))
        self._waiting += rows
        self.has_more = len(rows) == count and self._position + len(self._waiting) < self.match_count
        if not rows:
            return []
        keys = list(accumulate(self._keys_of(rows), max, initial=self._last_key))[1:]
        self._last_key = keys[-1]
        return keys

    def pass_over(self, position: int, shown: Shown) -> None:
        """Drop the matches before a position, and collect the includes and the like of the results in `shown`."""
        for match_position, result_position in shown:
            row, outcome = self._sent[match_position]
            assert not isinstance(outcome, int), "only a result can be shown"
            self._note(row, outcome if isinstance(outcome, bytes) else outcome[result_position])
        self._sent = {later: sent for later, sent in self._sent.items() if later >= position}
        while self._position < position:
            self._waiting.popleft()
            self._position += 1
            self._failure = None

    def outcomes(self, count: int) -> list[Outcome]:
        """Return the outcomes of the first waiting matches. The error of a match is raised once it is the first."""
        outcomes: list[Outcome] = []
        size_bytes = 0
        batch_size = 32 if self._cut_size_bytes is None else 2  # The first rows show how large the others may be.
        while self._failure is None and len(outcomes) < count and size_bytes < OUTCOMES_SIZE_BYTES:
            rows = list(islice(self._waiting, min(batch_size, count - len(outcomes))))
            try:
                for row, outcome in zip(rows, self._outcomes_of(rows), strict=True):
                    outcomes.append(outcome)
                    size_bytes += _size_of(outcome)
                    if self._keeps_results:
                        self._sent[self._position] = (row, outcome)
                        size_bytes += len(row.json or b"")
                    self._waiting.popleft()
                    self._position += 1
            except ROW_ERRORS as error:
                self._failure = error
            batch_size = max(1, min(QUERY_ROWS_BATCH, OUTCOMES_SIZE_BYTES * len(outcomes) // (size_bytes + 1)))
            batch_size = min(batch_size, rows_in_step(rows))
        if self._failure is not None and count and not outcomes:
            raise self._failure
        return outcomes

    def _outcomes_of(self, rows: list[Row]) -> Iterator[Outcome]:
        """Load, filter and project some rows, and yield the outcome of each."""
        self._context.job.check()
        if self.query.loads and (self._filter is not None or not self._wants_ids):
            self._load([row for row in rows if row.json is not None])
        tested = rows if self._filter is None else self._filter.test(RowCandidates(iter(rows)), len(rows))
        passed = passed_rows(tested)
        results = iter([row.id.encode() for row in passed] if self._wants_ids else self._rendered(passed))
        for row in tested:
            if not isinstance(row, Row):
                yield REJECTED
            elif (result := next(results)) is not None:
                yield result
            else:
                yield GAP if row.json else GONE
        if self._filter is not None:
            self._filter.raise_failure()

    def members(self) -> Members:
        """Return what the results that were shown add to the response."""
        included_ids, result_ids = self._includes.wanted_ids()
        return Members(included_ids, result_ids, self._includes.wanted_extensions(), encode(self._annotations()))


def _size_of(outcome: Outcome) -> int:
    if isinstance(outcome, bytes):
        return len(outcome)
    return 0 if isinstance(outcome, int) else sum(map(len, outcome))
