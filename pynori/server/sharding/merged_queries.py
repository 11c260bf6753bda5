"""Runs a query for groups, facets or suggestions over all shards. An instance of any shard can do so.

Such results combine documents of several shards, so the shards' results cannot simply be concatenated. `Merge` asks
every shard for its partial results (`partial_results.py`), and combines them:

- For a map-reduce index, each shard sends the *parts* of its groups, which are rows that the reduce accepts. They are
  reduced again into an index in memory, on which the unchanged query then runs. That index is kept, and later
  queries merge only the groups that have changed (`kept_groups.py`).
- For facets and suggestions, each shard sends *tallies*, which are its terms with their counts, to be added up.

A `Source` describes the index that one shard has read.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable, Hashable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot
from pynori_core.index import IndexSnapshot, IndexStore

from pynori import limits
from pynori.documents.other_shards import BlockingReads
from pynori.documents.script_extensions import ANSWERS
from pynori.errors import IncompleteResult, IndexDiscarded, PreconditionFailed, PynoriError, ShardMoved
from pynori.indexes.auto import AutoIndexDefinition, to_build
from pynori.indexes.feeders import content_digest
from pynori.indexes.index import Index
from pynori.indexes.moment import Moment
from pynori.indexes.progress import check_shards
from pynori.indexes.tables import Definition, definition_from_json
from pynori.queries.context import QueryContext
from pynori.queries.json_text import encode
from pynori.queries.match.found import Found
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.open_index import OpenIndex
from pynori.queries.pipeline.held import joint_stamp
from pynori.queries.pipeline.planned import PlannedQuery, find_shape
from pynori.queries.pipeline.stages import NO_OVERRIDES, Overrides, Pipeline
from pynori.queries.plan.key_conditions import key_condition
from pynori.queries.plan.planner import Plan, selects_by_terms
from pynori.queries.request import QueryRequest
from pynori.queries.results import tallies
from pynori.queries.results.by_terms import Answers, Finished, finished_rows
from pynori.queries.results.execution import Execution, ResultStages
from pynori.queries.results.extensions import WantedExtensions
from pynori.queries.sharding.group_order import KeyOrderedQuery, can_place_late_groups
from pynori.queries.sharding.totals import ROUNDS_MAX, Shares, add_up, needed_names
from pynori.queries.timings import span
from pynori.queries.values import Values
from pynori.rql.ast import Expression, Parameter, walk
from pynori.runtime.net.calls import Items
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.threadsafe.cache import LruCache
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.isolation import instance_of
from pynori.server.sharding.kept_groups import GroupsSnapshot, KeptGroups, Responses
from pynori.server.sharding.partial_results import Host, Question, Source, ask_all, check_size, fold, plan_of, rows_in
from pynori.server.sharding.read_cuts import HeldCut, open_at_cut, scan_at_cut
from pynori.sharding.fetches import MomentSource
from pynori.sharding.queries.members import call_for_series, included_extensions
from pynori.sharding.queries.shard_context import context_ids, follows_references, queried_shards
from pynori.sharding.shards import Instance, Shards

if TYPE_CHECKING:
    from pynori.indexes.group_merge import MergedGroups
    from pynori.queries.results.series_query import SeriesResult

ERRORS_CALL: Final = "merge errors"
KEPT_INDEX_SIZE_BYTES_MIN: Final = limits.MIB  # The least size that a merged index is charged in the cache.
CATCH_UP_ROUNDS_MAX: Final = 3  # How often a query asks for changes again, before it asks for all groups.
DEFINITIONS_CACHED: Final = 1_024

_kept = LruCache[Hashable, KeptGroups](limits.SHARD_MERGE_CACHE_SIZE_BYTES)
# The definition that has last served a query, by database and hash of the text. A wrong one only costs a round.
_last_definitions = LruCache[tuple[str, int], Definition](DEFINITIONS_CACHED)


class _PinnedIndex(Index):
    """An index for one reader, which gets a snapshot that was taken before other queries could change the store."""

    entries: IndexSnapshot

    def read(self) -> IndexSnapshot:
        return self.entries


class MergedIndex(OpenIndex):
    """Represents the indexes of all shards to a query. It holds their merged groups, or is empty for tallies."""

    def __init__(self, index: Index, sources: list[Source], groups: MergedGroups | None) -> None:
        super().__init__(index)
        self.groups = groups
        self.sources = sources

    @property
    def is_stale(self) -> bool:
        return any(source.is_stale for source in self.sources)

    @property
    def etag(self) -> tuple[object, ...]:
        return tuple((source.version, source.last_etag, source.is_stale) for source in self.sources)

    @property
    def stamp(self) -> str:
        return joint_stamp([source.stamp for source in self.sources])


class _MergedExecution(Execution):
    """Reads included counters, time series and revisions from the shards that hold them."""

    def __init__(
        self, query: MergedQuery, reads: BlockingReads, context: QueryContext, found: Found, stages: ResultStages
    ) -> None:
        super().__init__(context, found, stages)
        self._shards = query.shards
        self._source = query.held_source
        self._reads = reads

    def _extension_members(self) -> dict[str, Any]:
        wanted = self._includes.wanted_extensions()
        if wanted == WantedExtensions():
            return {}
        return self._reads.wait_for(included_extensions(self._shards, [wanted], self._source))


class MergedQuery(PlannedQuery):
    """A query on a `MergedIndex`. It runs in a thread, which waits for what it loads from other shards."""

    index: MergedIndex
    answers: Answers | None  # the facets or suggestions, unless they are made of the merged groups
    shards: Shards
    held_source: MomentSource | None = None  # where it loads and includes, if not in the present
    _release_cut: Callable[[], object] | None = None

    def keep(self, held: HeldCut) -> None:
        """Close a cut when the query has run, or when it is dropped without a run."""
        loop = asyncio.get_running_loop()
        release = weakref.finalize(self, _close_from_any_thread, held, loop)
        release.atexit = False
        self._release_cut = release

    def close(self) -> None:
        super().close()
        if self._release_cut is not None:
            self._release_cut()

    def _end(self, context: QueryContext) -> None:
        super()._end(context)
        if context.owns_snapshots and self._release_cut is not None:
            self._release_cut()

    def _context(self, documents: DocumentSnapshot, moment: Moment | None, overrides: Overrides) -> QueryContext:
        if (reads := self._blocking_reads()) is not None:
            documents.elsewhere = reads.read
        return super()._context(documents, moment, overrides)

    def _blocking_reads(self) -> BlockingReads | None:
        """Return how it reads documents. At a held moment, it fetches those of its own shard too."""
        reads = self._pipelines.database.blocking_reads()
        if reads is not None and self.held_source is not None:
            reads.moment_id = self.held_source.moment_id
            reads.holds = lambda id: False
        return reads

    @property
    def stamp_of_shards(self) -> str:
        return self.index.stamp

    @property
    def needs_thread(self) -> bool:
        return True

    @property
    def finds_groups(self) -> bool:
        return self.index.is_reduced

    def open(self, overrides: Overrides = NO_OVERRIDES) -> QueryContext:
        return super().open(self._overrides())

    def respond(self, context: QueryContext) -> Execution:
        return self.execute(context, NO_OVERRIDES)

    def execute(self, context: QueryContext, overrides: Overrides) -> Execution:
        return super().execute(context, self._overrides())

    def _open_moment(self) -> Moment:
        kept = None if self.source is None else self.source.pop_awaited()  # by `rehearse`
        moment = kept or self.index.index.moment()
        moment.is_stale = self.index.is_stale
        return moment

    def _result_etag(self, pipeline: Pipeline, last_etag: int, moment: Moment | None) -> int:
        return super()._result_etag(pipeline, last_etag, None)  # The sources count, not the commits of the merge.

    def _find_pipeline(self) -> Pipeline:
        return Pipeline(self.shape, self.index, self._pipelines.database)

    def _overrides(self) -> Overrides:
        overrides = Overrides(through_terms=None if self.answers is None else partial(_finished_rows, self.answers))
        groups = self.index.groups
        if groups is not None and groups.late_count and can_place_late_groups(self.plan.query):
            overrides = overrides._replace(indexed=partial(KeyOrderedQuery, groups))
        reads = self._blocking_reads()
        if reads is None:  # its conversion was cancelled
            return overrides
        return overrides._replace(
            reads_other_shards=True,
            execution=partial(_MergedExecution, self, reads),
            answers={topic: partial(_ask, reads, topic) for topic in ANSWERS},
            series_elsewhere=partial(self._run_series, reads),
        )

    def _run_series(
        self, reads: BlockingReads, owner_id: str, key: str | int, id: str, bound: Mapping[str, Any]
    ) -> SeriesResult | None:
        if not owner_id or reads.holds(owner_id):
            return None
        request = replace(self.request, moment_id=reads.moment_id)
        return reads.wait_for(call_for_series(self.shards, request, owner_id, key, id, encode(bound)))


def _close_from_any_thread(held: HeldCut, loop: asyncio.AbstractEventLoop) -> None:
    if not loop.is_closed():
        asyncio.run_coroutine_threadsafe(held.aclose(), loop)


def _finished_rows(answers: Answers, indexed: IndexedQuery) -> tuple[Found, Finished]:
    return finished_rows(indexed, answers)


def _ask(reads: BlockingReads, topic: str, snapshot: DocumentSnapshot, id: str, *values: Any) -> Any:
    """Return the result of a script's question about the extensions of a document of any shard."""
    return ANSWERS[topic](snapshot, id, *values) if reads.holds(id) else reads.ask(topic, id, *values)


@dataclass(slots=True)
class _MergedParts:
    """What the shards have sent for one query, as `read_cuts.py` sees it."""

    merged: MergedIndex
    answers: Answers | None
    held: HeldCut | None = None

    @property
    def stamps(self) -> list[str]:
        return [source.stamp for source in self.merged.sources]

    @property
    def is_stale(self) -> bool:
        return self.merged.is_stale

    @property
    def index_name(self) -> str:
        return self.merged.sources[0].name

    async def keep(self, held: HeldCut) -> None:
        self.held = held

    async def aclose(self) -> None:
        self.merged.index.read().close()


async def plan_merged_query(server: Host, opened: OpenDatabase, request: QueryRequest, needs_cut: bool) -> PlannedQuery:
    """Plan a query as `plan_query` does, but over all shards of the database to which `opened` belongs."""
    pipelines = opened.pipelines
    began_ms = server.clock.monotonic_ms()
    shape = await find_shape(pipelines, request)
    shards = instance_of(opened).shards
    if shape.plan.report is not None:
        from pynori.server.sharding.merged_reports import MergedReport  # slow to import

        report = MergedReport(pipelines, shape, request, began_ms)
        scan = partial(report.ask_shards, server, opened)
        with span(report.timings, "Wait"):
            await (scan_at_cut(shards, server.rand, request, scan) if needs_cut else scan(request))
        return report
    planned = await gil.run(request.is_long, lambda: MergedQuery(pipelines, shape, request, began_ms))

    async def merge_parts(sent: QueryRequest) -> _MergedParts:
        merge = Merge(server, opened, sent, planned.plan, planned.values)
        try:
            return _MergedParts(*await merge.run())
        except IndexDiscarded:  # That shard scans now.
            return _MergedParts(*await merge.run())

    with span(planned.timings, "Wait"):
        if needs_cut:
            parts = await open_at_cut(shards, server.rand, request, queried_shards(shards.map, request), merge_parts)
        else:
            parts = await merge_parts(request)
    planned.index = parts.merged
    planned.answers = parts.answers
    planned.shards = shards
    moment_id = request.moment_id if parts.held is None else parts.held.id
    if moment_id and follows_references(request):
        planned.held_source = MomentSource(shards, shards.map_at(moment_id), moment_id)
    if parts.held is not None and planned.held_source is not None:
        planned.keep(parts.held)
    elif parts.held is not None:
        await parts.held.aclose()
    return planned


async def merged_groups(server: Host, opened: OpenDatabase, index_name: str) -> Index:
    """Return an index in memory with all groups of a map-reduce index. It can be read once."""
    request = QueryRequest(f"from index {msgspec.json.encode(index_name).decode()}")
    values = Values({}, server.clock.now())
    index, _ = await Merge(server, opened, request, await plan_of(request, values), values).run()
    return index.index


class Merge:
    """Asks all shards for their partial results of one query, and merges them."""

    def __init__(self, server: Host, opened: OpenDatabase, request: QueryRequest, plan: Plan, values: Values) -> None:
        self._server = server
        self._opened = opened
        self._plan = plan
        self._values = values
        self._question = Question(request, values.now)
        self.shards = instance_of(opened).shards
        self._text_key = (opened.database.id, hash(request.text))
        self._takes_changes = not request.moment_id and can_place_late_groups(plan.query)
        self._catch_up_rounds = 0
        self._in_thread = partial(server.query_threads.run, job=Job(opened.database.id))

    async def run(self) -> tuple[MergedIndex, Answers | None]:
        """Return the merged index, and for an index that is not map-reduce also the facets or suggestions.

        The shards are asked again, with a refined question, if they have different definitions of the index, if one
        needs all groups, if their changes do not fit the kept groups, or if the tallies depend on facts that were not
        known yet.
        """
        subjects = await self._in_thread(self._read_subjects) if selects_by_terms(self._plan.query) else None
        question = self._question
        if self._takes_changes:
            question.positions = self._guess_positions()
        for _ in range(ROUNDS_MAX + CATCH_UP_ROUNDS_MAX + 1):
            async with ask_all(self.shards, question, Source) as (sources, streams):
                if (definition := self._common_definition(sources)) is None:
                    if question.wants_newest:
                        break
                    question.wants_newest = True
                    continue
                if not question.wants_all_groups and any(source.needs_all_groups for source in sources):
                    question.wants_all_groups = True
                    continue
                _check_errors(sources)
                if definition.is_map_reduce:
                    merged = await self._merge_groups(definition, sources, streams)
                    if merged is None:
                        continue
                    return self._build_index(definition, merged.sources, merged), None
                if subjects is None:
                    break
                tallies.check_condition(self._plan.query)
                answers = await self._merge_tallies(subjects, streams)
                if answers is None:
                    continue
                return self._build_index(definition, sources, None), answers
        refusal = PreconditionFailed if question.request.moment_id else ShardMoved  # Held indexes never come to agree.
        raise refusal(f"the shards have different definitions of the index '{self._plan.index_name}'")

    async def _merge_tallies(self, subjects: tallies.Subjects, streams: list[Items]) -> Answers | None:
        """Return the facets or suggestions, or None if the shards must count again with further facts."""
        shares: list[Shares] = [{} for _ in streams]
        sums = tallies.TallySums()

        def add_batch(shard: int, batch: bytes) -> None:
            for row in rows_in(batch, tallies.Tally | Shares):
                if isinstance(row, tallies.Tally):
                    sums.add(row)
                else:
                    shares[shard] = row
            check_size(len(sums), sums.size_bytes)

        await fold(dict(enumerate(streams)), add_batch, self._in_thread)
        answers = await self._in_thread(partial(tallies.merge, subjects, sums))
        earlier_totals = self._question.known
        totals = add_up(shares)
        self._question.known = earlier_totals | totals
        return answers if all(map(earlier_totals.get, needed_names(totals))) else None

    def _read_subjects(self) -> tallies.Subjects:
        """Return the facets or suggestions of the query. Their set-up documents go into the question. Blocks."""
        setups = self._question.setups
        with closing(self._opened.database.wide_snapshot()) as documents:

            def load(id: str) -> Any:
                if id not in setups and (document := documents.get(id)) is not None:
                    setups[id] = msgspec.json.decode(document.json)
                return setups.get(id)

            return tallies.subjects_of(self._plan.query, self._values, load)

    def _common_definition(self, sources: list[Source]) -> Definition | None:
        """Return a definition that the indexes of all shards serve, or None if only some have replaced theirs."""
        if all(source.digest == sources[0].digest for source in sources):
            return definition_from_json(sources[0].definition)
        return None if self._plan.requirements is None else to_build(self._plan.requirements, ())

    def _key_condition(self, definition: Definition) -> Expression | None:
        return None if self._question.wants_all_groups else key_condition(self._plan.query, definition)

    def _cache_key(self, definition: Definition) -> Hashable:
        """Return the key of the groups that the query reads. Those that take no changes are kept apart."""
        request = self._question.request
        condition = self._key_condition(definition)
        nodes = () if condition is None else walk(condition)
        parameters = [self._values.of(node) for node in nodes if isinstance(node, Parameter)]
        selection = (condition, msgspec.json.encode(parameters), context_ids(request))
        return self._opened.database.id, content_digest(definition), selection, self._takes_changes

    def _guess_positions(self) -> dict[str, int]:
        """Return the positions of the kept groups that the query will probably read."""
        definition = _last_definitions.get(self._text_key)
        kept = None if definition is None else _kept.get(self._cache_key(definition))
        return {} if kept is None else kept.positions

    async def _merge_groups(
        self, definition: Definition, sources: list[Source], streams: list[Items]
    ) -> GroupsSnapshot | None:
        """Return the merged groups, or None if the shards must be asked with other positions."""
        _last_definitions.put(self._text_key, definition)
        key = self._cache_key(definition)
        if (kept := _kept.get(key)) is None:
            kept = KeptGroups()
            _kept.put(key, kept, KEPT_INDEX_SIZE_BYTES_MIN)
        responses = Responses(definition, self._opened.database, self._in_thread, sources, streams)
        may_ask_again = self._catch_up_rounds < CATCH_UP_ROUNDS_MAX
        merged = await kept.read(responses, self._question.positions or {}, may_ask_again)
        if isinstance(merged, dict):
            self._question.positions = merged
            self._catch_up_rounds = self._catch_up_rounds + 1 if merged else CATCH_UP_ROUNDS_MAX
            return None
        groups = merged.groups
        try:
            if merged.has_merged:
                _kept.put(key, kept, max(groups.size_bytes, KEPT_INDEX_SIZE_BYTES_MIN))
                await self._report_errors(sources[0].name, groups.errors)
            if groups.failed_count and (
                isinstance(definition, AutoIndexDefinition) or self._question.request.requires_all
            ):
                raise IncompleteResult(f"the query cannot take a group into account: {''.join(groups.errors[-1:])}")
            if self._key_condition(definition) is None:  # only then is it known how large a share of all groups fails
                _check_errors(merged.sources, (groups.group_count, groups.failed_count))
        except BaseException:
            merged.entries.close()
            raise
        return merged

    async def _report_errors(self, index_name: str, messages: list[str]) -> None:
        """Send the errors of a merge to the Members of the first shard.

        They are listed there, so that they can be found regardless of which node has merged.
        """
        if not messages:
            return
        shard = self.shards.map.all_shards()[0]
        for node in filter(self.shards.network.is_reachable, shard.members):
            with suppress(PynoriError):  # a Member that is down must not fail the query
                await self.shards.network.send(Instance.of(shard, node), ERRORS_CALL, (index_name, messages))

    def _build_index(self, definition: Definition, sources: list[Source], merged: GroupsSnapshot | None) -> MergedIndex:
        """Return the index on which the query runs, with the settings of this shard's index of that name."""
        store = merged.groups.store if merged else IndexStore.create(None)
        index = _PinnedIndex(definition, self._opened.database, self._server.clock, "", store=store)
        index.entries = merged.entries if merged else store.read()
        index.declared_fields = merged.groups.declared_fields if merged else None
        if (local_index := self._opened.indexes.get(definition.name)) is not None:
            index.settings = local_index.settings
        return MergedIndex(index, sources, merged.groups if merged else None)


def _check_errors(sources: list[Source], groups: tuple[int, int] = (0, 0)) -> None:
    """Raise an error if too many documents or groups of all shards together have failed to be indexed.

    `groups` is the number of attempts and failures of the reduce. Nothing is checked while a shard is stale.
    """
    if not any(source.is_stale for source in sources):
        check_shards(sources[0].name, [source.maps for source in sources], groups)
