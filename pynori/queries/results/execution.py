"""The Python forms of the stages after matching: filters the matches in batches, projects them, and writes the JSON.

Each match is a *row*. It may be dropped by the `filter` or by `distinct`, and the projection may turn it into no result
(a *gap*), one result or several. Includes and highlights are collected along the way, and follow the results. With a
`filter` or `distinct`, the page can be chosen only at this stage, so the query is *paged late*.

An `Execution` holds its snapshots until it is closed. It blocks, and belongs in a thread. It keeps only one batch of
rows and the ids to include in memory, however many results there are.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.documents.wire import IS_CUT
from pynori.errors import InvalidQuery, JavaScriptError, LimitExceeded
from pynori.limits import (
    QUERY_DISTINCT_MAX,
    QUERY_PIECES_SIZE_BYTES,
    QUERY_ROWS_BATCH,
    SCRIPT_WORKERS_MAX,
    STEP_SIZE_BYTES,
)
from pynori.queries import memory
from pynori.queries.json_text import encode
from pynori.queries.match.candidates import Candidates, Outcome, RowCandidates, passed_rows
from pynori.queries.match.found import Found
from pynori.queries.match.loads import load_documents
from pynori.queries.match.rows import Row
from pynori.queries.options import Options
from pynori.queries.plan.planner import Page
from pynori.queries.request import PAGE_SIZE_MAX, cut_size_in
from pynori.queries.results.by_terms import RawEntries
from pynori.queries.results.filtering import Filter
from pynori.queries.results.includes import IncludeClause, Includes
from pynori.queries.results.projection import MetadataOnly, Projector, ScriptResults, WholeDocuments
from pynori.queries.results.whole import ScannedResults, WholeResults
from pynori.queries.timings import span
from pynori.queries.values import Values
from pynori.rql.ast import Query, included
from pynori.runtime.scheduling import gil

if TYPE_CHECKING:
    from pynori.queries.context import QueryContext
    from pynori.queries.results.highlights import Highlightings


class Explanations:
    """Collects the explanation of each result's rank, as `{id or group key: [strings]}`."""

    __slots__ = ("_group_key", "found", "is_grouped")

    def __init__(self, group_key: str | None) -> None:
        self._group_key = group_key
        self.is_grouped = group_key is not None  # otherwise the key of each result is its id
        self.found: dict[str, list[str]] = {}

    def add(self, row: Row) -> None:
        self.add_under(self.key_of(row), row.score, row.distance)

    def key_of(self, row: Row) -> str:
        values = () if self._group_key is None else row.values_at(self._group_key)
        return str(values[0]) if values else row.id

    def add_under(self, key: str, score: float | None, distance: float | None) -> None:
        memory.hold(3 * memory.VALUE_SIZE_BYTES)  # key, list and reason
        self.found.setdefault(key, []).append(reason_for(score, distance))


def reason_for(score: float | None, distance: float | None) -> str:
    """Return the explanation of a result."""
    if score is not None:
        return f"{score:.6g} = score: the sum of the BM25 weights of the words found, and of vector similarity"
    if distance is not None:
        return f"{distance:.6g} = distance to the point that the query orders by"
    return "1 = matches every condition; nothing in the query ranks the results"


def explanations_of(query: Query, values: Values) -> Explanations | None:
    """Explanations, if the query includes them. Raises InvalidQuery."""
    calls = included(query, "explanations")
    if not calls:
        return None
    arguments = calls[0].arguments
    return Explanations(Options(values.of(arguments[0]), "explanations()").text("GroupKey") if arguments else None)


class Distinct:
    """The results that `select distinct` has seen so far, each as a 16-byte hash of its finished JSON."""

    __slots__ = ("_hashes",)

    def __init__(self) -> None:
        self._hashes: set[bytes] = set()

    def __len__(self) -> int:
        return len(self._hashes)

    def is_new(self, result: bytes) -> bool:
        """Record a result, and return whether it was not seen before. Raises LimitExceeded."""
        count_before = len(self._hashes)
        self._hashes.add(xxh3_64_of(result).to_bytes(8, "little") + xxh3_64_of(result, 1).to_bytes(8, "little"))
        if count_before == len(self._hashes):
            return False
        if count_before >= QUERY_DISTINCT_MAX:
            raise LimitExceeded(f"more distinct results than QUERY_DISTINCT_MAX ({QUERY_DISTINCT_MAX})")
        memory.hold(memory.VALUE_SIZE_BYTES)
        return True


Item = TypeVar("Item")
Rendered = bytes | list[bytes] | None  # what a projection makes of one row
SHORT_PAGE_ROWS_MAX: Final = 128
ROW_ERRORS = (InvalidQuery, JavaScriptError)  # The errors of a projection that are caused by a single row.
NOTHING_INCLUDED: Mapping[tuple[str, str], None] = MappingProxyType({})


class ResultStages(msgspec.Struct):
    """The stages that turn the matches of one request into its response."""

    projector: Projector
    includes: IncludeClause
    filter: Filter | None = None
    highlights: Highlightings | None = None
    unranked_score: float | None = None  # to report for rows that have none
    included: Mapping[tuple[str, str], None] = NOTHING_INCLUDED  # by the query's scripts; it grows while they run
    match: Callable[[Page], Found] | None = None  # finds the matches of another page, which fill gaps in this one


class Execution:
    """Produces the response to one query. The caller must close it, which closes its context."""

    def __init__(self, context: QueryContext, found: Found, stages: ResultStages) -> None:
        plan = context.plan
        values = context.values
        filter = stages.filter
        self.query = query = plan.query
        self.facts = facts = context.facts
        self.close = context.close
        self._context = context
        self._found = found
        self._streams = context.options.streams
        self._match = stages.match
        self._gap_count = 0  # existing documents that the projection has made nothing of
        self._is_replacing = False  # whether the rows come from after the page
        self._unranked_score = stages.unranked_score
        self._page = page = plan.page
        self._projector: Projector = MetadataOnly() if context.options.metadata_only else stages.projector
        self._snapshot = context.documents
        self._values = values
        self._cut_size_bytes = cut_size_in(values.parameters)
        self._highlights = stages.highlights
        self._explanations = explanations_of(query, values) if stages.includes.is_explained else None
        self._timings = context.timings
        are_whole = isinstance(self._projector, WholeDocuments)
        self._includes = Includes(stages.includes, values, stages.included, are_whole=are_whole)
        self._distinct = Distinct() if query.select is not None and query.select.distinct else None
        self._filter = filter
        self._result_count = 0  # places of the page that are taken
        self._paged_late = filter is not None or self._distinct is not None  # matching gives the rows of all pages
        self._filter_limit = None if query.filter_limit is None else values.count(query.filter_limit, "filter_limit")
        if filter is not None:
            facts.scanned = 0
        has_index = context.view is not None
        self._counts_passed = filter is not None and plan.counts_passed
        # As in RavenDB, an array of results then takes one place on the page, whatever its length.
        self._pages_by_match = has_index and 0 < page.take < PAGE_SIZE_MAX
        facts.total = 0 if self._counts_passed else found.total
        facts.cap_to(page, found.total)
        has_includes = self._includes.wanted
        is_annotated = self._highlights is not None or self._explanations is not None
        self._looks_at_results = self._paged_late or has_includes or is_annotated  # anything but the projection does
        # All rows of a short page are needed, and fit into one batch unless their documents are large.
        has_few_rows = min(page.take, found.total) <= SHORT_PAGE_ROWS_MAX
        self._is_page_short = has_few_rows and not (self._paged_late or memory.is_limited())
        self._whole = self._whole_results(found) if context.options.native_stages else None
        context.matched_ms = context.clock.monotonic_ms()
        context.python_stage_count += (filter is not None) + (self._whole is None) + has_includes

    @property
    def is_written_by_engine(self) -> bool:
        """Whether its results need no Python object each."""
        return self._whole is not None

    def _whole_results(self, found: Found) -> WholeResults | ScannedResults | None:
        """Return the engine's fast writer of whole documents, or None if each result has to pass through Python."""
        if self._looks_at_results or not isinstance(self._projector, WholeDocuments):
            return None
        if found.entries is None:
            return None if found.scan is None else ScannedResults(found.scan)
        return WholeResults(*found.entries, self._snapshot, self._context.job)

    # ---- results

    def _wrapped_results(self, before: bytes, behind: bytes) -> Iterator[bytes]:
        """Yield the JSON of the page's results, each between `before` and `behind`. This can be called only once.

        One piece may hold many results.
        """
        if self._whole is None:
            is_plain = self._page.take > 0 and not self._looks_at_results
            between = behind + before
            for result in self._plain_results(between) if is_plain else self.results():
                yield before + result + behind
            return
        with span(self._timings, "Retrieve"):
            yield from self._whole.pieces(before, behind, self._unranked_score)
        self.facts.skipped += self._whole.missing

    def _plain_results(self, between: bytes) -> Iterator[bytes]:
        """Yield results like `results`, where only the projection looks at them. Several may be joined by `between`."""
        if self._page.take >= PAGE_SIZE_MAX and not self._is_page_short:
            yield from self._all_results(between)
            return
        for outcomes in self._page_batches():
            rows = passed_rows(outcomes)
            results = self._project_for_page(rows)
            if isinstance(results, list) and set(map(type, results)) == {bytes}:  # the usual case: one for each row
                self._result_count += len(results)
                self._includes.add(rows[-1], b"")  # Check the limit on what scripts have included.
                yield from _joined(cast(list[bytes], results), between)
            else:
                for row, result in self._batch_results(outcomes, iter(results)):
                    self._note(row, result)
                    yield result
            if self._is_page_full:
                return

    def _all_results(self, between: bytes) -> Iterator[bytes]:
        """Yield results like `results`, for an unlimited page. Those of one batch are joined by `between`."""
        for rows in self._ahead(self._batches(self._found.rows), list):
            batch_results: list[bytes] = []
            try:
                for result in self._rendered(rows):
                    if not result:
                        self.facts.skipped += 1
                    elif isinstance(result, bytes):
                        batch_results.append(result)
                    else:
                        self.facts.total += len(result) - 1
                        batch_results += result
            except ROW_ERRORS:
                yield from batch_results
                raise
            self._includes.add(rows[-1], b"")  # Check the limit on what scripts have included.
            yield from _joined(batch_results, between)

    def _cut(self, pieces: Iterator[bytes], size_bytes_max: int) -> Iterator[bytes]:
        """Yield pieces of whole results up to the one that reaches a size, and note if there would be more."""
        size_bytes = 0
        for piece in pieces:
            if size_bytes and size_bytes >= size_bytes_max:
                self.facts.more[IS_CUT] = True
                return
            size_bytes += len(piece)
            yield piece

    def _comma_separated_results(self, cut_size_bytes: int | None = None) -> Iterator[bytes]:
        """The results with commas between them."""
        pieces = self._wrapped_results(b",", b"")
        if cut_size_bytes is not None:
            pieces = self._cut(pieces, cut_size_bytes)
        first = next(pieces, None)
        if first is not None:
            yield from gil.in_slices(first, 1)
            yield from pieces

    def results(self) -> Iterator[bytes]:
        """The JSON of each result of the page. Usable once."""
        page_results = self._page_results()
        if self._page.take == 0:
            if self._paged_late:  # Run through all results only to count them.
                deque(page_results, maxlen=0)
            if self._distinct is not None:
                self.facts.total = len(self._distinct)
            return
        for row, result in page_results:
            self._note(row, result)
            yield result

    def _note(self, row: Row, result: bytes) -> None:
        """Collect the includes, highlights and explanation of a result that is on the page."""
        self._includes.add(row, result)
        if self._highlights is not None:
            self._highlights.add(row.id, row.values_at)
        if self._explanations is not None:
            self._explanations.add(row)

    def ids(self) -> Iterator[str]:
        """The id of each document of the page. Usable once. Only a filter reads the documents."""
        if self._found.scan is not None and not self._paged_late:
            return (head.id for head in iter(self._found.scan.next_head, None))
        rows = self._count_and_yield_passed(chain.from_iterable(self._outcome_batches()))
        return islice((row.id for row in rows), self._page.take)

    def _page_results(self) -> Iterator[tuple[Row, bytes]]:
        """Yield each result of the page, with its row.

        A match that is left out is counted as skipped only when the next result is needed. So a client that advances by
        the page size plus the skipped count misses no match.
        """
        for outcomes in self._page_batches():
            yield from self._batch_results(outcomes, iter(self._project_for_page(passed_rows(outcomes))))
            if self._is_page_full:
                return

    def _page_batches(self) -> Iterator[Sequence[Outcome]]:
        """Yield the matches that may be on the page, in batches."""
        batches = self._outcome_batches()
        return chain(batches if self._is_page_short else self._ahead(batches, passed_rows), self._replacements())

    def _batch_results(self, outcomes: Sequence[Outcome], results: Iterator[Rendered]) -> Iterator[tuple[Row, bytes]]:
        """Yield the results of one batch until the page is full. `results` has those of the rows that have passed."""
        for row in self._count_and_yield_passed(outcomes):
            result = next(results)
            if isinstance(result, list) and self._pages_by_match:
                yield from self._results_in_one_place(row, result)
            else:
                yield from self._counted_results(row, result)
            if self._is_page_full:
                return

    def _results_in_one_place(self, row: Row, results: list[bytes]) -> Iterator[tuple[Row, bytes]]:
        """Yield the results of a row, which together take one place on the page unless all are duplicates."""
        new_results = [result for result in results if self._is_new(result)]
        if results and not new_results:
            self.facts.skipped += 1
            return
        self._result_count += 1
        for result in new_results:
            yield row, result

    def _counted_results(self, row: Row, result: Rendered) -> Iterator[tuple[Row, bytes]]:
        """Yield the results of a row until the page is full, and count those that are left out."""
        if not result and row.json:
            self._gap_count += 1
        row_results = result if isinstance(result, list) else [result]
        self.facts.total += max(0, len(row_results) - 1)  # a row that gives several counts as so many
        for single_result in row_results or [None]:
            if single_result is None or not self._is_new(single_result):
                self.facts.skipped += 1
                continue
            self._result_count += 1
            yield row, single_result
            if self._is_page_full:
                return

    def _is_new(self, result: bytes) -> bool:
        return self._distinct is None or self._distinct.is_new(result)

    @property
    def _is_page_full(self) -> bool:
        """A page of size 0 is never full, since it asks for the numbers of all results."""
        return 0 < self._page.take <= self._result_count

    def _replacements(self) -> Iterator[list[Row]]:
        """Yield the matches after the page while it has gaps, so that the next page starts where a client expects."""
        if self._match is None or self._paged_late or not self._gap_count:
            return
        self._is_replacing = True
        start = self._page.skip + self._page.take
        size = QUERY_ROWS_BATCH
        while start < self._found.total:
            yield from self._batches(self._match(Page(start, size)).rows)
            start += size
            size *= 2  # Each page matches again, so there must be few of them.

    def _project_for_page(self, rows: list[Row]) -> Iterable[Rendered]:
        """Project rows like `_rendered`, but only as many as the page needs.

        A filter or a gap may supply more rows than that, and a script's error in one of those must not fail the query.
        """
        may_exceed_page = self._filter is not None or self._is_replacing
        if not may_exceed_page or self._distinct is not None or self._page.take == 0:
            return self._rendered(rows)
        return self._project_as_needed(rows)

    def _project_as_needed(self, rows: list[Row]) -> Iterator[Rendered]:
        takes_spare_rows = True
        while rows:
            lacking_count = self._page.take - self._result_count
            # After many gaps more are likely, and a call of a script costs more than a row.
            spare_count = self._gap_count if takes_spare_rows else 0
            count = lacking_count + spare_count
            try:
                results = self._rendered(rows[:count])
                if spare_count:
                    results = list(results)
            except JavaScriptError:
                if not spare_count:
                    raise
                takes_spare_rows = False
                continue
            yield from results
            rows = rows[count:]

    def _outcome_batches(self) -> Iterator[Sequence[Outcome]]:
        """Yield the matches from the start of the page on, in batches. Those that fail the filter are only counted.

        The start is a position among the matches, whether or not they give results. With `distinct`, the matches before
        it are projected too, to learn which results earlier pages have had.
        """
        found = self._found
        if self._filter is None:
            if self._distinct is not None:
                self._record_earlier_results(self._batches(islice(found.rows, self._page.skip)), self._distinct)
            return self._short_batches(found.rows) if self._is_page_short else self._batches(found.rows)
        candidates = RowCandidates(found.rows) if found.candidates is None else found.candidates()
        if self._distinct is None:
            candidates.skip(self._page.skip)
        else:
            self._record_earlier_results(
                self._test_batches(self._filter, candidates, self._page.skip, QUERY_ROWS_BATCH), self._distinct
            )
        return self._test_batches(self._filter, candidates, self._filter_limit, self._filter.batch_size_max)

    def _test_batches(
        self, filter: Filter, candidates: Candidates, count_max: int | None, size_max: int
    ) -> Iterator[list[Outcome]]:
        """Test matches in batches. Raise the error of a script only when the matches before it were not enough."""
        for outcomes in self._read_batches(partial(filter.test, candidates), count_max, size_max):
            yield outcomes
            filter.raise_failure()

    def _record_earlier_results(self, batches: Iterator[Sequence[Outcome]], distinct: Distinct) -> None:
        """Record the results of earlier pages, so that `distinct` does not repeat them."""
        for outcomes in batches:
            for result in self._rendered(passed_rows(outcomes)):
                for single_result in result if isinstance(result, list) else [result]:
                    if single_result is not None:
                        distinct.is_new(single_result)

    def _count_and_yield_passed(self, outcomes: Iterable[Outcome]) -> Iterator[Row]:
        """Yield the rows that have passed, and count all matches up to each of them."""
        facts = self.facts
        for outcome in outcomes:
            if isinstance(outcome, Row):
                if facts.scanned is not None:
                    facts.scanned += 1
                    facts.total += self._counts_passed
                yield outcome
            elif facts.scanned is not None:
                facts.scanned += outcome
                facts.skipped += outcome

    def _short_batches(self, rows: Iterator[Row]) -> Iterator[list[Row]]:
        """Read the rows of a page that is short or may be cut, in as few batches as their size allows."""
        self._context.job.check()
        reads_documents = not isinstance(self._projector, MetadataOnly | RawEntries)
        batch: list[Row] = []
        size_bytes = 0
        if self._timings is not None:
            self._timings.add("Retrieve", 0)
        for row in rows:
            batch.append(row)
            if reads_documents:
                size_bytes += len(row.json or b"")
            if size_bytes >= QUERY_PIECES_SIZE_BYTES:
                yield batch
                self._context.job.check()
                batch = []
                size_bytes = 0
        if batch:
            yield batch

    def _batches(self, rows: Iterator[Row]) -> Iterator[list[Row]]:
        if self._cut_size_bytes is not None:
            return self._short_batches(rows)
        return self._read_batches(lambda count: list(islice(rows, count)), None)

    def _read_batches(
        self, read: Callable[[int], list[Item]], count_max: int | None, size_max: int = QUERY_ROWS_BATCH
    ) -> Iterator[list[Item]]:
        """Read matches in growing batches: the first results come quickly, and scripts later get many in a call."""
        size = 1
        count_left = sys.maxsize if count_max is None else count_max
        while count_left > 0:
            self._context.job.check()
            with span(self._timings, "Retrieve"):
                batch = read(min(size, count_left))
            if not batch:
                return
            yield batch
            count_left -= size
            if memory.lets_batches_grow():
                size = min(size_max, size * 8, rows_in_step(batch))

    def _ahead(self, batches: Iterator[Item], rows_of: Callable[[Item], list[Row]]) -> Iterator[Item]:
        """Yield the same batches, but read ahead so that child processes can project several of them in parallel."""
        projector = None if self._paged_late or memory.is_limited() else self._projector
        waiting: deque[Item] = deque()
        for batch in batches:
            waiting.append(batch)
            has_started = isinstance(projector, ScriptResults) and projector.begin(rows_of(batch))
            while len(waiting) > (SCRIPT_WORKERS_MAX if has_started else 0):
                yield waiting.popleft()
        yield from waiting

    def _rendered(self, rows: list[Row]) -> Iterable[Rendered]:
        """What the projection makes of each row."""
        if self.query.loads:
            load_documents([row for row in rows if row.json is not None and not row.loaded], self.query, self._values)
        if self._unranked_score is not None:
            for row in rows:
                if row.score is None:
                    row.score = self._unranked_score
        with span(self._timings, "Project"):
            try:
                return self._projector.render(rows)
            except ROW_ERRORS as error:
                if not self._streams:
                    raise
                return self._project_until_error(error, rows)

    def _project_until_error(self, error: Exception, rows: list[Row]) -> Iterator[Rendered]:
        """Yield the results of the rows before the one that has failed, which a stream still sends, then raise."""
        if isinstance(self._projector, ScriptResults):
            self._projector.forget_begun()
        for row in rows[:-1]:
            yield from self._projector.render([row])
        raise error

    # ---- answers

    def pieces(self) -> Iterator[bytes]:
        """Yield the complete response of /queries in pieces."""
        if not self._paged_late:
            self._context.result_count = max(0, min(self._page.take, self._found.total - self._page.skip))
        yield b'{"Results":['
        yield from self._comma_separated_results(self._cut_size_bytes)
        yield b'],"Includes":{'
        if self._includes.may_have_documents:
            yield from self._includes.write(self._snapshot)
        yield b"}," + encode(self._ending())[1:]

    def _ending(self) -> dict[str, Any]:
        ending = self.facts.ending(self._includes.paths, self._context.clock, self._context.began_ms)
        ending.update(self._annotations())
        ending.update(self._extension_members())
        ending.update(self.facts.more)
        return ending

    def _extension_members(self) -> dict[str, Any]:
        return self._includes.extension_members(self._snapshot)

    def _annotations(self) -> dict[str, Any]:
        """Return the members of the response that need no further document."""
        members: dict[str, Any] = {}
        if (values := self._includes.compare_exchange_values()) is not None:
            members["CompareExchangeValueIncludes"] = values
        if self._highlights is not None:
            members["Highlightings"] = self._highlights.found
        if self._explanations is not None:
            members["Explanations"] = self._explanations.found
        if self._timings is not None:
            members["Timings"] = self._timings.as_json()
        return members

    def stream_facts(self) -> dict[str, Any]:
        """Return the members with which a streamed response begins."""
        return self.facts.stream_start(self._context.clock)

    def lines(self) -> Iterator[bytes]:
        """Yield the response of /streams/queries as JSON lines."""
        yield b'{"Stats":' + encode(self.stream_facts()) + b"}\n"
        yield from self._wrapped_results(b'{"Item":', b"}\n")

    def object_pieces(self) -> Iterator[bytes]:
        """Yield the response of /streams/queries as one JSON object, in pieces."""
        yield encode(self.stream_facts())[:-1] + b',"Results":['
        yield from self._comma_separated_results()
        yield b"]}"

    @property
    def series_names(self) -> list[str]:
        """The members of a result that hold time series, when the request asks for their names."""
        return list(self.facts.more.get("TimeSeriesFields", ()))


def rows_in_step(batch: Sequence[object]) -> int:
    """Return how many rows like those of a finished batch have documents of one step's size."""
    size_bytes = sum([row.read_size_bytes for row in batch if isinstance(row, Row)])
    return max(1, len(batch) * STEP_SIZE_BYTES // size_bytes) if size_bytes else sys.maxsize


def _joined(results: list[bytes], between: bytes) -> list[bytes]:
    """Return some results as one piece, unless they are too large to copy."""
    return [between.join(results)] if results and sum(map(len, results)) <= QUERY_PIECES_SIZE_BYTES else results
