"""Runs one query of documents over all shards, and assembles one page from their matches.

Each shard runs its *part* of the query, in which it finds, filters and projects its own documents. `ShardedQuery` opens
the parts, and reads their matches in merged order (`cursors.py`). The *outcome* of a match is one result, a list of
results, or a number that says why there is none.

Whatever depends on earlier matches is decided here, by the rules that `Execution` applies in an unsharded database: the
start and the end of the page, `distinct`, `filter_limit`, and the counts in the response (`Facts`).

Some queries need *totals* over all shards, such as the document frequencies for scoring. Each shard then reports its
*share* of those, and the parts are opened again with the sums (`queries/sharding/totals.py`).
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Callable, Sequence
from enum import IntEnum
from typing import Any, Final, Protocol

import msgspec

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.errors import IndexDoesNotExist
from pynori.indexes.progress import check_shards
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.facts import Facts, etag_number
from pynori.queries.pipeline.held import joint_stamp
from pynori.queries.plan.planner import Access, Plan
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest
from pynori.queries.results.execution import Distinct
from pynori.queries.sharding.part import (
    GAP,
    KEYS_BATCH,
    REJECTED,
    Opening,
    has_members,
    is_paged_late,
    reads_other_shards,
)
from pynori.queries.sharding.totals import ROUNDS_MAX, Shares, add_up, needed_names
from pynori.queries.values import Values
from pynori.sharding.fetches import MomentSource
from pynori.sharding.queries.cursors import Cursor, Match, Merge
from pynori.sharding.queries.shard_context import context_ids, queried_shards
from pynori.sharding.shards import Shards, together

INDEX_CALL: Final = "query index"

OpenOnLoop = Callable[[Sequence[Shard]], list[Opening] | None]  # tries the native stages on this node's shards

encode_request = msgspec.json.Encoder().encode


class NewIndex(IntEnum):
    """What a shard does if it has no automatic index for a query."""

    REFUSE = 0
    FOLLOW = 1  # Use the index that another shard has just created. Create one only if that index is gone again.


class Closable(Protocol):
    async def aclose(self) -> None: ...


class ShardedQuery:
    """One query of documents. Call `open`, then `results` once, and always `aclose`."""

    facts: Facts

    def __init__(
        self, shards: Shards, shard_map: ShardMap, request: QueryRequest, plan: Plan, values: Values, wants_ids: bool
    ) -> None:
        """If `wants_ids` is set, each result is the id of a document, and nothing is projected."""
        self.shards = shards
        self.request = request
        self.plan = plan
        self.cursors: list[Cursor] = []
        self.has_members = has_members(plan.query, request) and not wants_ids
        self._map = shard_map
        self._held: Closable | None = None
        self._wants_ids = wants_ids
        query = plan.query
        has_index = plan.access in (Access.INDEX, Access.AUTO_INDEX)
        is_distinct = query.select is not None and query.select.distinct and not wants_ids
        self._distinct = Distinct() if is_distinct else None
        self._is_paged_late = is_paged_late(query)
        self._filter_limit = None if query.filter_limit is None else values.count(query.filter_limit, "filter_limit")
        self._counts_passed = plan.counts_passed
        # Whether a match with several results counts only once towards the size of the page.
        self._pages_by_match = has_index and 0 < plan.page.take < PAGE_SIZE_MAX
        self._result_count = 0  # How much of the page is filled.
        self._has_gaps = False  # Whether the projection has made no result of some match.

    # ---- opening

    async def open(self, open_on_loop: OpenOnLoop | None = None) -> None:
        """Find the matches on all shards. Raises ShardMoved, ShardUnavailable, and the errors of the query."""
        try:
            try:
                await self._open_parts(NewIndex.REFUSE, open_on_loop)
            except IndexDoesNotExist:
                if self.plan.requirements is None or not self.request.creates_index:
                    raise
                await self.aclose()
                first_shard = queried_shards(self._map, self.request)[0]
                await self.shards.call(first_shard, INDEX_CALL, encode_request(self.request))
                await self._open_parts(NewIndex.FOLLOW, None)
            self.facts = self._first_facts()
            if not self.facts.is_stale:
                check_shards(self.facts.index_name, [cursor.opening.maps for cursor in self.cursors])
        except BaseException:
            await self.aclose()
            raise

    async def _open_parts(self, new_index: NewIndex, open_on_loop: OpenOnLoop | None) -> None:
        """Open the part of each shard, and open them all again for as long as one needs a total that it lacks."""
        totals: Shares = {}
        added_shares: set[tuple[int, str]] = (
            set()
        )  # the shares in `totals`, by the number of their shard and their name
        for _ in range(ROUNDS_MAX):
            await self.aclose()
            self.cursors = [Cursor(self.shards, shard) for shard in needed_shards(self._map, self.request, self.plan)]
            if unopened := self._open_here(open_on_loop):
                arguments = (encode_request(self.request), totals, self._wants_ids, new_index)
                await together(cursor.open((*arguments, may_run_natively)) for cursor, may_run_natively in unopened)
            needed_shares = {
                (cursor.shard.number, name) for cursor in self.cursors for name in needed_names(cursor.opening.shares)
            }
            if needed_shares <= added_shares:
                return
            added_shares |= needed_shares
            totals = totals | add_up(cursor.opening.shares for cursor in self.cursors)
            open_on_loop = None  # the native stages know no totals

    def _open_here(self, open_on_loop: OpenOnLoop | None) -> list[tuple[Cursor, bool]]:
        """Try to open the parts of this node's shards with native stages.

        Return the cursors that still have to be opened by a call, each with whether that call may try them.
        """
        if open_on_loop is None:
            return [(cursor, False) for cursor in self.cursors]
        node_tag = self.shards.network.node_tag
        local_cursors = []
        unopened = []
        for cursor in self.cursors:
            if self.shards.preferred_node(cursor.shard) == node_tag:
                local_cursors.append(cursor)
            else:
                unopened.append((cursor, True))
        openings = open_on_loop([cursor.shard for cursor in local_cursors]) if local_cursors else None
        if openings is None:
            return unopened + [(cursor, False) for cursor in local_cursors]
        for cursor, opening in zip(local_cursors, openings, strict=True):
            cursor.begin(opening)
        return unopened

    def _first_facts(self) -> Facts:
        """Return the etag, staleness and counts of the response, as far as they are known before any match is read."""
        openings = [cursor.opening for cursor in self.cursors]
        etag = etag_number(*(opening.result_etag for opening in openings))
        facts = Facts(openings[0].index_name, self.shards.network.node_tag, etag)
        facts.is_stale = any(opening.is_stale for opening in openings)
        match_count = sum(opening.total for opening in openings)
        facts.total = 0 if self._counts_passed else match_count
        facts.cap_to(self.plan.page, match_count)
        if self.plan.query.filter is not None:
            facts.scanned = 0
        if openings[0].series_names is not None:
            facts.more["TimeSeriesFields"] = openings[0].series_names
        return facts

    @property
    def stamp(self) -> str:
        """Says which documents the query reads, in the shards that it needs."""
        return joint_stamp(self.stamps)

    @property
    def stamps(self) -> list[str]:
        return [cursor.opening.stamp for cursor in self.cursors]

    @property
    def is_stale(self) -> bool:
        return self.facts.is_stale

    @property
    def index_name(self) -> str:
        return self.facts.index_name

    @property
    def included_source(self) -> MomentSource | None:
        """Where its included documents and extensions are read, if not in the present."""
        moment_id = self.request.moment_id
        return MomentSource(self.shards, self._map, moment_id) if moment_id else None

    @property
    def finds_groups(self) -> bool:
        """Whether the results come from a reduce, and therefore are not documents."""
        return any(cursor.opening.finds_groups for cursor in self.cursors)

    @property
    def series_names(self) -> list[str]:
        """The members of a result that hold time series, when the request asks for their names."""
        return list(self.facts.more.get("TimeSeriesFields", ()))

    async def keep(self, held: Closable) -> None:
        """Close the held moments that the query reads together with it."""
        self._held = held

    async def close_parts(self) -> None:
        for cursor in self.cursors:
            await cursor.close()

    async def aclose(self) -> None:
        await self.close_parts()
        held, self._held = self._held, None
        if held is not None:
            await held.aclose()

    # ---- the page

    def ready_results(self) -> list[bytes] | None:
        """Return the whole page if the shards have already sent a plain result for every match, or else None."""
        if self._is_paged_late or self.has_members:
            return None
        keys: list[bytes] = []
        outcomes: list[Any] = []
        for cursor in self.cursors:
            if cursor.has_more or len(cursor.keys) != len(cursor.outcomes):
                return None
            keys += cursor.keys
            outcomes += cursor.outcomes
        if not set(map(type, outcomes)) <= {bytes}:
            return None
        page = self.plan.page
        order = sorted(range(len(keys)), key=keys.__getitem__)  # of equal keys, that of the earlier cursor comes first
        return [outcomes[position] for position in order[page.skip : page.skip + page.take]]

    async def results(self) -> AsyncIterator[list[bytes]]:
        """Yield the results of the page in batches, of which none is empty."""
        page = self.plan.page
        if not page.take and (self._wants_ids or not self._is_paged_late):
            return
        if (ready := self.ready_results()) is not None:
            if ready:
                yield ready
            return
        merge = Merge(self.cursors)
        await self._pass_earlier_pages(merge)
        read_count = 0
        while (count := self._wanted_count(read_count)) and (matches := await merge.read(count)):
            read_count += len(matches)
            if (results := self._results_of(matches)) and page.take:
                yield results
        if not page.take and self._distinct is not None:
            self.facts.total = len(self._distinct)

    async def _pass_earlier_pages(self, merge: Merge) -> None:
        """Skip the matches before the page. With `distinct`, remember their results, so that the page repeats none."""
        count = self.plan.page.skip
        if self._distinct is None:
            await merge.skip(count)
            return
        while count and (matches := await merge.read(min(count, KEYS_BATCH))):
            count -= len(matches)
            for _, _, outcome in matches:
                for result in _results_in(outcome):
                    self._distinct.is_new(result)

    def _wanted_count(self, read_count: int) -> int:
        """Return how many matches to read next, or 0 to stop.

        If many matches so far gave no result, the next ones probably will not either, so more are read at a time.
        """
        take = self.plan.page.take
        if self._is_page_full:
            return 0
        if not (self._is_paged_late or self._has_gaps):
            return min(take - read_count, KEYS_BATCH)
        count = max(take - self._result_count, read_count - self._result_count) if take else KEYS_BATCH
        is_limited = self._filter_limit is not None and self.plan.query.filter is not None
        filter_count_left = (self._filter_limit or 0) - read_count if is_limited else sys.maxsize
        return min(count, filter_count_left, KEYS_BATCH)

    @property
    def _is_page_full(self) -> bool:
        """Whether the page has all its results. One of size 0 is never full, since it asks to count all results."""
        return 0 < self.plan.page.take <= self._result_count

    def _results_of(self, matches: list[Match]) -> list[bytes]:
        """Return the results of some matches until the page is full, and count the matches."""
        outcomes: list[Any] = [outcome for _, _, outcome in matches]
        is_plain = not (self._is_paged_late or self._has_gaps or self.has_members)
        if (
            is_plain
            and set(map(type, outcomes)) == {bytes}
            and self._result_count + len(outcomes) <= self.plan.page.take
        ):
            self._result_count += len(outcomes)
            return outcomes
        page_results = []
        for cursor, position, outcome in matches:
            if self._is_page_full:
                break
            results = _results_in(outcome)
            for number in self._count(outcome, results):
                page_results.append(results[number])
                if self.has_members and self.plan.page.take:
                    cursor.shown.append((position, number))
        return page_results

    def _count(self, outcome: bytes | list[bytes] | int, results: list[bytes]) -> list[int]:
        """Count one match, and return the positions of those of its results that are on the page."""
        facts = self.facts
        if facts.scanned is not None:
            facts.scanned += 1
            facts.total += self._counts_passed and outcome != REJECTED
        if isinstance(outcome, list) and self._pages_by_match:  # its results together take one place
            shown = [number for number, result in enumerate(results) if self._is_new(result)]
            if results and not shown:
                facts.skipped += 1
            else:
                self._result_count += 1
            return shown
        if not results:
            self._has_gaps |= outcome in (GAP, [])
            facts.skipped += 1
            return []
        facts.total += len(results) - 1
        shown = []
        for number, result in enumerate(results):
            if self._is_page_full:
                break
            if self._is_new(result):
                self._result_count += 1
                shown.append(number)
            else:
                facts.skipped += 1
        return shown

    def _is_new(self, result: bytes) -> bool:
        return self._distinct is None or self._distinct.is_new(result)


def needed_shards(shard_map: ShardMap, request: QueryRequest, plan: Plan) -> Sequence[Shard]:
    """Return the shards whose documents the response to a query depends on, and hence its etag."""
    if context_ids(request):
        return queried_shards(shard_map, request)
    if plan.access is not Access.IDS or not plan.ids or plan.query.includes or reads_other_shards(plan.query):
        return shard_map.all_shards()
    if reads_cluster_state(request.text):  # the shards may know later values, which name other ids
        return shard_map.all_shards()
    return list({shard.number: shard for shard in map(shard_map.shard_of, plan.ids)}.values())


def _results_in(outcome: bytes | list[bytes] | int) -> list[bytes]:
    if isinstance(outcome, bytes):
        return [outcome]
    return [] if isinstance(outcome, int) else outcome
