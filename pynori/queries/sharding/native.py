"""The native stages of a shard's part: an early page of whole documents or plain fields, ordered by fields.

They give the same `Opening` as the Python forms in `part.py`, without rows or an `Execution`. The last stage writes
sort keys beside the results. They give up, by raising one of `DECLINED`, at whatever is unusual or large.

The shards of one database that are on the orchestrator's node run together. Their keys are merged first, so that only
the documents that can be on the page are read.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from itertools import accumulate, chain
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori_core.base import EngineError
from pynori_core.index import write_documents
from pynori_core.plans import NotNative, Selection

from pynori.indexes.entries import BOOST
from pynori.limits import QUERY_LOOP_MS_MAX, QUERY_ROWS_BATCH
from pynori.queries.match.native import DECLINED, Compiler, require
from pynori.queries.match.order import is_sorted_by_index
from pynori.queries.pipeline.held import stamp_of
from pynori.queries.pipeline.planned import MATCHING_TIME_DIVISOR, PlannedQuery
from pynori.queries.results.selection import selected_fields
from pynori.queries.results.whole import END_MARK
from pynori.queries.sharding.facts import Range, ShardNames, may_compare_as_text, ranges_in
from pynori.queries.sharding.matching import FieldKeys, joined_keys
from pynori.queries.sharding.part import OUTCOMES_SIZE_BYTES, Batch, Opening, Outcome, depth_of, is_eager
from pynori.queries.sharding.scoring import Statistics
from pynori.queries.sharding.totals import Shares, Totals
from pynori.queries.threads import TooLongForTheLoop, WouldBlock
from pynori.rql.ast import Call, walk

if TYPE_CHECKING:
    from pynori_core.index import Ordered
    from pynori_core.plans import Plan

    from pynori.queries.context import QueryContext
    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.match.view import IndexView
    from pynori.queries.pipeline.cache import Pipelines
    from pynori.queries.pipeline.shape import Shape
    from pynori.queries.pipeline.stages import Pipeline
    from pynori.queries.request import QueryRequest
    from pynori.rql.ast import Query

PLAIN_CALLS: Final = frozenset(("exact", "exists", "id", "startsWith", "endsWith"))  # conditions that give no scores


class _Compiled(NamedTuple):
    """The stages for one commit of an index."""

    txn_id: int
    plan: Plan
    keys: FieldKeys
    selection: Selection | None
    shares: Shares
    may_score: bool  # the index has fields in which even an equality gives a score
    names: ShardNames
    ranges: list[Range]


class _NativePart:
    """The native stages of one pipeline's parts. Belongs to the event loop."""

    def __init__(self, shape: Shape, index: OpenIndex | None) -> None:
        self._query = shape.plan.query
        self._index = index
        self.is_possible = index is not None and not (index.is_reduced or index.always_scores) and _is_plain(shape)
        self._compiled: _Compiled | None = None

    def compiled_for(self, view: IndexView) -> _Compiled:
        assert self._index is not None
        if self._compiled is None or self._compiled.txn_id != view.snapshot.txn_id:
            self._compiled = _compile(self._query, self._index, view)
        return self._compiled


class _Matched(NamedTuple):
    context: QueryContext
    entries: Ordered
    selection: Selection | None
    opening: Opening  # whose outcomes are still to be added


def open_natively(shards: Sequence[Pipelines], request: QueryRequest) -> list[Opening] | None:
    """Return each shard's Opening with all that the page needs, or None if the Python forms or a thread are needed."""
    if not request.native_stages or request.metadata_only or request.debug or request.written or request.exact_numbers:
        return None
    if request.is_long or request.moment_id:
        return None
    try:
        queries = [_planned(pipelines, request) for pipelines in shards]
    except DECLINED:
        return None
    shapes = [query.shape for query in queries]
    timing_starts = [shape.start_timing() for shape in shapes]
    try:
        openings = _open_all(queries)
    except (*DECLINED, EngineError, WouldBlock):
        return None
    except TooLongForTheLoop:
        for shape in shapes:
            shape.note_timeout(QUERY_LOOP_MS_MAX)
        return None
    for shape, began_ms in zip(shapes, timing_starts, strict=True):
        shape.end_timing(began_ms, MATCHING_TIME_DIVISOR * len(shapes))
    for query in queries:
        query.report_if_notable()
    return openings


def _planned(pipelines: Pipelines, request: QueryRequest) -> PlannedQuery:
    """Return the query of one shard, if the event loop may run it now with native stages."""
    require(not pipelines.database.query_memory.size_bytes_max)
    shape = pipelines.shape_of(request, pipelines.values_of(request.parameters))
    binding = pipelines.binding_of(shape, request.parameters)
    if binding is None or not _native_part_of(binding.pipeline).is_possible:
        raise NotNative
    query = PlannedQuery(pipelines, shape, request)
    assert query.source is not None
    query.source.index = binding.index
    query.is_listed = False
    require(query.may_begin_at_once and is_eager(query.plan.query, query.plan.page, request))
    return query


def _native_part_of(pipeline: Pipeline) -> _NativePart:
    if pipeline.native_part is None:
        pipeline.native_part = _NativePart(pipeline.shape, pipeline.index)
    part: _NativePart = pipeline.native_part
    return part


def _is_plain(shape: Shape) -> bool:
    query = shape.plan.query
    if shape.is_volatile or shape.selects_by_terms or query.group_by or not is_sorted_by_index(query.order_by):
        return False
    conditions = () if query.where is None else walk(query.where)
    return all(node.name in PLAIN_CALLS for node in conditions if isinstance(node, Call))


def _open_all(queries: list[PlannedQuery]) -> list[Opening]:
    """Return the openings with their results. Matches beyond the page in the merged order are dropped unread."""
    depth = depth_of(queries[0].plan.page)
    with ExitStack() as contexts:
        matched = [
            query.job.step(partial(_match, query, depth, contexts), QUERY_LOOP_MS_MAX, TooLongForTheLoop)
            for query in queries
        ]
        first_keys = sorted(chain.from_iterable([part.opening.batch.keys for part in matched]))[:depth]
        for context, entries, selection, opening in matched:
            keys, _, outcomes = opening.batch
            if keys:
                del keys[bisect_right(keys, first_keys[-1]) :]
            if keys:
                outcomes += _results(context, entries[: len(keys)], selection)
        return [part.opening for part in matched]


def _match(query: PlannedQuery, depth: int, contexts: ExitStack) -> _Matched:
    """Open the query of one shard, and find its first matches and their keys."""
    context = query.open()
    contexts.callback(context.close)
    part = _native_part_of(query.pipeline)
    require(part.is_possible)  # the index may have been replaced
    assert context.view is not None
    snapshot = context.view.snapshot
    compiled = part.compiled_for(context.view)
    require(not (compiled.ranges and may_compare_as_text(compiled.ranges, snapshot, compiled.names, context.values)))
    entries = compiled.plan.page(snapshot, dict(context.values.parameters), 0, min(depth, QUERY_ROWS_BATCH + 1))
    total = entries.total or 0
    require(len(entries) <= QUERY_ROWS_BATCH and entries.scores is None and (total or not compiled.may_score))
    parts = [compiled.keys.part(number, snapshot, entries) for number in range(len(context.plan.query.order_by))]
    keys = joined_keys(parts, snapshot, entries)
    if keys != sorted(keys):
        keys = list(accumulate(keys, max))  # as in `PartExecution.next_keys`
    # Each match gives a result, so the page can never need more of them.
    batch = Batch(keys, has_more=False, outcomes=[])
    facts = context.facts
    opening = Opening(
        total,
        facts.is_stale,
        facts.index_name,
        facts.result_etag,
        False,
        None,
        compiled.shares,
        batch,
        query.map_counts,
        stamp_of(context.database, facts.last_etag),
    )
    return _Matched(context, entries, compiled.selection, opening)


def _compile(query: Query, index: OpenIndex, view: IndexView) -> _Compiled:
    snapshot = view.snapshot
    require(snapshot.entry_count == snapshot.document_count)
    totals = Totals({}, 0)
    names = ShardNames(totals, query, view)
    fields = Statistics(snapshot, totals).fields.values()
    keys = FieldKeys(query.order_by, names, snapshot, totals)
    selection = None if query.select is None else Selection(selected_fields(query, index, not view.auto))
    may_score = not view.auto and any(field.text or field.name.endswith(BOOST) for field in fields)
    plan = Compiler(query, names, view).plan(snapshot)
    return _Compiled(snapshot.txn_id, plan, keys, selection, totals.shares, may_score, names, ranges_in(query.where))


def _results(context: QueryContext, entries: Ordered, selection: Selection | None) -> list[Outcome]:
    """Return the JSON of the entries' documents, or of their selected fields. Give up if one is missing."""
    assert context.view is not None
    index = context.view.snapshot
    index.stop_after(QUERY_LOOP_MS_MAX)
    written, end, missing_count = write_documents(
        index, context.documents, entries, 0, OUTCOMES_SIZE_BYTES, b"", END_MARK
    )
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
