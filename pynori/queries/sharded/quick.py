"""The fast path for the part of a query: an early page of whole documents or plain fields, in the order of fields.

It gives the same `Opening` as `part.py`, from a native plan that is kept until the index commits, and without a row or
an `Execution`. It runs on the event loop, and declines whatever is unusual, large or slow.
"""

from __future__ import annotations

import math
from contextlib import closing
from itertools import accumulate
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori_core.base import EngineError
from pynori_core.index import write_documents
from pynori_core.plans import Selection, result_etag

from pynori.indexes.entries import BOOST
from pynori.limits import QUERY_LOOP_MS_MAX, QUERY_ROWS_BATCH, QUERY_SHORT_MS, QUERY_SHORT_TEXTS
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex
from pynori.queries.match.native import DECLINED, Compiler, require
from pynori.queries.match.order import is_sorted_by_index
from pynori.queries.plan.planner import Access, Plan, page_of, plan, selects_by_terms
from pynori.queries.prepared.cache import BACKOFF_MAX, ENTRY_VALID_MS
from pynori.queries.results.selection import selected_fields
from pynori.queries.results.whole import END_MARK
from pynori.queries.service import etag_seed, is_volatile, parsed
from pynori.queries.sharded.facts import Range, ShardNames, may_compare_as_text, ranges_in
from pynori.queries.sharded.matching import FieldKeys, joined_keys
from pynori.queries.sharded.part import OUTCOMES_SIZE_BYTES, Batch, Opening, Outcome, depth_of, is_eager
from pynori.queries.sharded.scoring import Statistics
from pynori.queries.sharded.totals import Shares, Totals
from pynori.queries.values import Values
from pynori.rql.ast import Call, walk
from pynori.runtime.cache import LruCache

if TYPE_CHECKING:
    import pynori_core.plans
    from pynori_core.index import IndexSnapshot, Ordered

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.queries.request import QueryRequest
    from pynori.runtime.clock import Clock

PLAIN_CALLS: Final = frozenset(("exact", "exists", "id", "startsWith", "endsWith"))  # conditions that give no scores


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


class _Text:
    """What is known of one text of a query on one shard."""

    __slots__ = ("backoff", "chosen_until_ms", "compiled", "index_changes", "index_name", "plan", "skips_left")

    def __init__(self) -> None:
        self.plan: Plan | None = None
        self.compiled: _Compiled | None = None
        self.index_name = ""
        self.index_changes = 0
        self.chosen_until_ms = -math.inf
        self.backoff = 0
        self.skips_left = 0

    def back_off(self) -> None:
        self.backoff = min(2 * self.backoff + 1, BACKOFF_MAX)
        self.skips_left = self.backoff


class QuickParts:
    """The fast path of all shards on one node. Belongs to its event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._texts = LruCache[tuple[str, str], _Text](QUERY_SHORT_TEXTS)

    def open(self, database: Database, indexes: Indexes, request: QueryRequest) -> Opening | None:
        """Return all that a page needs of a shard, or None to decline. A text is declined when it first comes."""
        if request.metadata_only or request.debug or request.written or request.exact_numbers or request.is_long:
            return None
        if database.cold_reads.are_likely or database.query_memory.size_bytes_max:
            return None
        text = self._texts.get((database.id, request.text))
        if text is None:
            self._texts.put((database.id, request.text), _Text())
            return None
        if text.skips_left:
            text.skips_left -= 1
            return None
        began_ms = self._clock.monotonic_ms()
        try:
            opening = self._open(text, database, indexes, request)
        except (*DECLINED, EngineError):
            text.back_off()
            return None
        if self._clock.monotonic_ms() - began_ms > QUERY_SHORT_MS:
            text.back_off()
        else:
            text.backoff = 0
        return opening

    def _open(self, text: _Text, database: Database, indexes: Indexes, request: QueryRequest) -> Opening | None:
        values = Values(request.parameters, self._clock.now())
        if text.plan is None:
            text.plan = _plain_plan(request, values)
        query_plan = text.plan
        page = page_of(query_plan.query, request, values)
        if not is_eager(query_plan.query, page, request):
            return None
        index = self._find_index(text, query_plan, indexes)
        if index is None or index.successor is not None:
            return None
        index.check_usable()
        is_stale = index.is_stale()
        if (is_stale and request.wait_ms is not None) or (index.is_auto and not index.was_current):
            return None
        open_index = OpenIndex(index, is_stale)
        seed = etag_seed(database, open_index, request, indexes.sorters())
        with index.read() as snapshot:
            snapshot.stop_after(QUERY_LOOP_MS_MAX)
            compiled = text.compiled
            if compiled is None or compiled.commit != _commit_of(index, snapshot):
                compiled = text.compiled = _compile(query_plan, index, open_index, snapshot)
            require(not (compiled.ranges and may_compare_as_text(compiled.ranges, snapshot, compiled.names, values)))
            count = min(depth_of(page), QUERY_ROWS_BATCH + 1)
            entries = compiled.plan.page(snapshot, dict(request.parameters), 0, count)
            total = entries.total or 0
            require(len(entries) <= QUERY_ROWS_BATCH and entries.scores is None and (total or not compiled.may_score))
            parts = [compiled.keys.part(number, snapshot, entries) for number in range(len(query_plan.query.order_by))]
            keys = list(accumulate(joined_keys(parts, snapshot, entries), max))  # as in `PartExecution.next_keys`
            batch = Batch(keys, len(keys) < total, _results(database, snapshot, entries, compiled.selection))
            parameters = encode(request.parameters)
            etag = result_etag(seed, snapshot.txn_id, request.text, request.start, request.page_size, parameters)
        return Opening(total, is_stale, index.name, etag, False, None, compiled.shares, batch)

    def _find_index(self, text: _Text, query_plan: Plan, indexes: Indexes) -> Index | None:
        """Return the index of a query. It is chosen again after a short time, or when the indexes have changed."""
        now_ms = self._clock.monotonic_ms()
        if now_ms < text.chosen_until_ms and text.index_changes == indexes.changes:
            return indexes.get(text.index_name)
        needed = query_plan.requirements
        index = indexes.find(query_plan.index_name) if needed is None else indexes.covering(needed)
        if index is not None:
            index.note_query()
            text.index_name = index.name
            text.index_changes = indexes.changes
            text.chosen_until_ms = now_ms + ENTRY_VALID_MS
        return index


def _plain_plan(request: QueryRequest, values: Values) -> Plan:
    """Plan a query that the fast path can take. Only the page of the plan depends on the request."""
    require(not (parsed(request).when_tests or is_volatile(request.text)))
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
    with closing(database.snapshot()) as documents:
        written, end, missing_count = write_documents(index, documents, entries, 0, OUTCOMES_SIZE_BYTES, b"", END_MARK)
    require(end == len(entries) and not missing_count)
    whole = written.split(END_MARK)[:-1]
    if selection is None:
        return [*whole]
    projected = [selection.project(json, kept or b"") for json, kept in zip(whole, index.stored(entries), strict=True)]
    require(None not in projected)
    return [*filter(None, projected)]
