"""The fast path for a shard's part of a query: an early page of whole documents or plain fields, ordered by fields.

It returns the same `Opening` as `part.py`, but without rows or an `Execution`, from a native plan that is cached until
the index next commits. It runs on the event loop, and declines whatever is unusual, large or slow. A query text that
was declined or slow is not tried again for a growing number of requests.

The shards of one database that are on the orchestrator's node run together. Their keys are merged first, so that only
the documents that can be on the page are read.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from contextlib import closing
from itertools import accumulate, chain
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from pynori_core.base import EngineError
from pynori_core.index import write_documents
from pynori_core.plans import Selection, result_etag

from pynori.indexes.entries import BOOST
from pynori.limits import QUERY_LOOP_MS_MAX, QUERY_ROWS_BATCH, QUERY_SHORT_MS, QUERY_SHORT_TEXTS
from pynori.queries.dependencies import is_volatile
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex
from pynori.queries.match.native import DECLINED, Compiler, require
from pynori.queries.match.order import is_sorted_by_index
from pynori.queries.plan.planner import Access, Plan, page_of, plan, selects_by_terms
from pynori.queries.prepared.cache import BACKOFF_MAX, ENTRY_VALID_MS
from pynori.queries.results.selection import selected_fields
from pynori.queries.results.whole import END_MARK
from pynori.queries.service import etag_seed, parsed
from pynori.queries.sharding.facts import Range, ShardNames, may_compare_as_text, ranges_in
from pynori.queries.sharding.matching import FieldKeys, joined_keys
from pynori.queries.sharding.part import OUTCOMES_SIZE_BYTES, Batch, Opening, Outcome, depth_of, is_eager
from pynori.queries.sharding.scoring import Statistics
from pynori.queries.sharding.totals import Shares, Totals
from pynori.queries.values import Values
from pynori.rql.ast import Call, walk
from pynori.runtime.scheduling.query_threads import cpu_ms
from pynori.runtime.threadsafe.cache import LruCache

if TYPE_CHECKING:
    import pynori_core.plans
    from pynori_core.index import IndexSnapshot, Ordered

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.request import QueryRequest
    from pynori.runtime.time.clock import Clock

PLAIN_CALLS: Final = frozenset(("exact", "exists", "id", "startsWith", "endsWith"))  # conditions that give no scores


class OpenShard(Protocol):
    """An instance of a shard on this node."""

    @property
    def database(self) -> Database: ...

    @property
    def indexes(self) -> Indexes: ...


class _Compiled(NamedTuple):
    """A query for one commit of an index. It refers to no open database, which it would keep in memory."""

    commit: tuple[object, ...]
    plan: pynori_core.plans.Plan
    keys: FieldKeys
    selection: Selection | None
    shares: Shares
    may_score: bool  # the index has fields in which even an equality gives a score
    names: ShardNames
    ranges: list[Range]


class _Part:
    """The cached index and plan for one query text on one shard."""

    __slots__ = ("chosen_until_ms", "compiled", "index_changes", "index_name")

    def __init__(self) -> None:
        self.compiled: _Compiled | None = None
        self.index_name = ""
        self.index_changes = 0
        self.chosen_until_ms = -math.inf

    def find_index(self, query_plan: Plan, indexes: Indexes, now_ms: float) -> Index | None:
        """Return the index of a query. It is chosen again after a short time, or when the indexes have changed."""
        if now_ms < self.chosen_until_ms and self.index_changes == indexes.changes:
            return indexes.get(self.index_name)
        needed = query_plan.requirements
        index = indexes.find(query_plan.index_name) if needed is None else indexes.covering(needed)
        if index is not None:
            index.note_query()
            self.index_name = index.name
            self.index_changes = indexes.changes
            self.chosen_until_ms = now_ms + ENTRY_VALID_MS
        return index


class _Text:
    """The cached plans for one query text on some shards of this node, and its backoff."""

    __slots__ = ("backoff", "parts", "plan", "skips_left")

    def __init__(self, shard_count: int) -> None:
        self.plan: Plan | None = None
        self.parts = [_Part() for _ in range(shard_count)]
        self.backoff = 0
        self.skips_left = 0

    def back_off(self) -> None:
        self.backoff = min(2 * self.backoff + 1, BACKOFF_MAX)
        self.skips_left = self.backoff


class QuickParts:
    """The fast path of all shards on one node. Belongs to its event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._texts = LruCache[tuple[str, ...], _Text](QUERY_SHORT_TEXTS)

    def open(self, shards: Sequence[OpenShard], request: QueryRequest) -> list[Opening] | None:
        """Return each shard's Opening with all that the page needs, or None to decline.

        A new text is always declined.
        """
        if request.metadata_only or request.debug or request.written or request.exact_numbers or request.is_long:
            return None
        for shard in shards:
            if shard.database.cold_reads.are_likely or shard.database.query_memory.size_bytes_max:
                return None
        key = (request.text, *[shard.database.id for shard in shards])
        cached_text = self._texts.get(key)
        if cached_text is None:
            self._texts.put(key, _Text(len(shards)))
            return None
        if cached_text.skips_left:
            cached_text.skips_left -= 1
            return None
        began_ms = cpu_ms()  # on a busy machine, the clock would send short queries to the more costly general path
        try:
            openings = self._open(cached_text, shards, request)
        except (*DECLINED, EngineError):
            cached_text.back_off()
            return None
        if cpu_ms() - began_ms > QUERY_SHORT_MS * len(shards):
            cached_text.back_off()
        else:
            cached_text.backoff = 0
        return openings

    def _open(self, cached_text: _Text, shards: Sequence[OpenShard], request: QueryRequest) -> list[Opening] | None:
        values = Values(request.parameters, self._clock.now())
        if cached_text.plan is None:
            cached_text.plan = _plain_plan(request, values)
        page = page_of(cached_text.plan.query, request, values)
        if not is_eager(cached_text.plan.query, page, request):
            return None
        now_ms = self._clock.monotonic_ms()
        with closing(_Run(cached_text.plan, request, values, depth_of(page), shards[0].indexes.sorters())) as run:
            for part, shard in zip(cached_text.parts, shards, strict=True):
                index = part.find_index(cached_text.plan, shard.indexes, now_ms)
                if index is None or not run.match(part, shard.database, index):
                    return None
            return run.openings()


class _Run:
    """One request on some shards. It holds a snapshot of each one's index until it is closed."""

    __slots__ = ("_depth", "_matched", "_parameters", "_plan", "_request", "_snapshots", "_sorters", "_values")

    def __init__(self, query_plan: Plan, request: QueryRequest, values: Values, depth: int, sorters: Mapping[str, str]):
        self._plan = query_plan
        self._request = request
        self._values = values
        self._depth = depth
        self._sorters = sorters
        self._parameters = encode(request.parameters)
        self._snapshots: list[IndexSnapshot] = []
        self._matched: list[tuple[Database, Ordered, Selection | None, Opening]] = []

    def close(self) -> None:
        for snapshot in self._snapshots:
            snapshot.close()

    def match(self, part: _Part, database: Database, index: Index) -> bool:
        """Find the first matches of one shard and their keys. Return False if its index is not ready."""
        request = self._request
        if index.successor is not None:
            return False
        is_stale = index.is_stale()
        if (is_stale and request.wait_ms is not None) or (index.is_auto and not index.was_current):
            return False
        open_index = OpenIndex(index, is_stale)
        seed = etag_seed(database, open_index, request, self._sorters)
        snapshot = index.read()
        self._snapshots.append(snapshot)
        snapshot.stop_after(QUERY_LOOP_MS_MAX)
        compiled = part.compiled
        if compiled is None or compiled.commit != _commit_of(index, snapshot):
            compiled = part.compiled = _compile(self._plan, index, open_index, snapshot)
        require(not (compiled.ranges and may_compare_as_text(compiled.ranges, snapshot, compiled.names, self._values)))
        entries = compiled.plan.page(snapshot, dict(request.parameters), 0, min(self._depth, QUERY_ROWS_BATCH + 1))
        total = entries.total or 0
        require(len(entries) <= QUERY_ROWS_BATCH and entries.scores is None and (total or not compiled.may_score))
        parts = [compiled.keys.part(number, snapshot, entries) for number in range(len(self._plan.query.order_by))]
        keys = joined_keys(parts, snapshot, entries)
        if keys != sorted(keys):
            keys = list(accumulate(keys, max))  # as in `PartExecution.next_keys`
        etag = result_etag(seed, snapshot.txn_id, request.text, request.start, request.page_size, self._parameters)
        # Each match gives a result, so the page can never need more of them.
        batch = Batch(keys, has_more=False, outcomes=[])
        opening = Opening(total, is_stale, index.name, etag, False, None, compiled.shares, batch, open_index.map_counts)
        self._matched.append((database, entries, compiled.selection, opening))
        return True

    def openings(self) -> list[Opening]:
        """Return the openings with their results. Matches beyond the page in the merged order are dropped unread."""
        openings = [opening for *_, opening in self._matched]
        first_keys = sorted(chain.from_iterable([opening.batch.keys for opening in openings]))[: self._depth]
        for snapshot, (database, entries, selection, opening) in zip(self._snapshots, self._matched, strict=True):
            keys, _, outcomes = opening.batch
            if keys:
                del keys[bisect_right(keys, first_keys[-1]) :]
            if keys:
                snapshot.stop_after(QUERY_LOOP_MS_MAX)
                outcomes += _results(database, snapshot, entries[: len(keys)], selection)
        return openings


def _plain_plan(request: QueryRequest, values: Values) -> Plan:
    """Plan a query that the fast path can take. Only the page of the plan depends on the request."""
    require(not (parsed(request).when_tests or is_volatile(parsed(request))))
    query_plan = plan(parsed(request), request, values)
    query = query_plan.query
    require(query_plan.access in (Access.INDEX, Access.AUTO_INDEX) and is_sorted_by_index(query.order_by))
    require(not (query.group_by or selects_by_terms(query)))
    conditions = () if query.where is None else walk(query.where)
    require(all(node.name in PLAIN_CALLS for node in conditions if isinstance(node, Call)))
    return query_plan


def _commit_of(index: Index, snapshot: IndexSnapshot) -> tuple[object, ...]:
    return index.store and index.store.id, snapshot.txn_id, index.settings.always_scores


def _compile(query_plan: Plan, index: Index, open_index: OpenIndex, snapshot: IndexSnapshot) -> _Compiled:
    """Compile a query for the present commit of a shard's index. Raise NotNative if the fast path cannot take it."""
    require(not (open_index.is_reduced or open_index.always_scores) and snapshot.entry_count == snapshot.document_count)
    query = query_plan.query
    view = open_index.view(snapshot)
    totals = Totals({}, 0)
    names = ShardNames(totals, query, view)
    fields = Statistics(snapshot, totals).fields.values()
    keys = FieldKeys(query.order_by, names, snapshot, totals)
    selection = None if query.select is None else Selection(selected_fields(query, open_index, not view.auto))
    may_score = not view.auto and any(field.text or field.name.endswith(BOOST) for field in fields)
    native_plan = Compiler(query, names, view).plan(snapshot)
    return _Compiled(
        _commit_of(index, snapshot),
        native_plan,
        keys,
        selection,
        totals.shares,
        may_score,
        names,
        ranges_in(query.where),
    )


def _results(database: Database, index: IndexSnapshot, entries: Ordered, selection: Selection | None) -> list[Outcome]:
    """Return the JSON of the entries' documents, or of their selected fields. Decline if one is missing."""
    with closing(database.snapshot()) as documents:
        written, end, missing_count = write_documents(index, documents, entries, 0, OUTCOMES_SIZE_BYTES, b"", END_MARK)
    require(end == len(entries) and not missing_count)
    documents_json = written.split(END_MARK)[:-1]
    if selection is None:
        return [*documents_json]
    projected = [
        selection.project(json, stored_json or b"")
        for json, stored_json in zip(documents_json, index.stored(entries), strict=True)
    ]
    require(None not in projected)
    return [*filter(None, projected)]
