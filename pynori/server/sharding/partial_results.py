"""A shard's side of a query for groups, facets or suggestions, whose results `merged_queries.py` combines.

For a map-reduce index, the shard sends the *parts* of its groups, which are rows that can be reduced again. For facets
and suggestions it sends *tallies*, which are terms with their counts.

The call first returns a `Source`, which identifies the shard's index and its version. The rows follow as a stream, and
are read only if the caller pulls them, because the caller may have them cached. A caller that has an earlier version of
the groups gets only those that have changed, if the index still knows them (`indexes/group_log.py`).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, closing
from datetime import datetime
from functools import partial
from typing import Any, Final, Protocol

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.errors import IndexDoesNotExist, LimitExceeded
from pynori.indexes.auto_reduce_feeder import GroupFeeder
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.indexes.extension_feeder import ExtensionFeeder
from pynori.indexes.feeders import content_digest
from pynori.indexes.group_log import position_of
from pynori.indexes.group_parts import auto_results, changed_parts, static_parts
from pynori.indexes.moment import Moment
from pynori.indexes.tables import Definition, definition_json
from pynori.limits import MIB
from pynori.queries.completeness import require_all
from pynori.queries.match.index_source import IndexSource
from pynori.queries.match.names import IndexNames
from pynori.queries.match.open_index import OpenIndex
from pynori.queries.match.view import IndexView
from pynori.queries.pipeline.held import stamp_of
from pynori.queries.plan.key_conditions import key_condition
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import Access, Plan, plan
from pynori.queries.request import QueryRequest
from pynori.queries.results import tallies
from pynori.queries.running import new_query_id
from pynori.queries.scripts import QueryScripts
from pynori.queries.sharding.facts import AskingQuery, has_strings, ranges_in, time_ranges
from pynori.queries.sharding.totals import Shares, Totals
from pynori.queries.threads import QueryThreads, WouldBlock
from pynori.queries.values import Values
from pynori.runtime.net.calls import Items, Streamed, close_items, encode
from pynori.runtime.scheduling import gil, jobs
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.queries.shard_context import queried_shards
from pynori.sharding.shards import Shards, together

CALL: Final = "partial result"
BATCH_SIZE_BYTES: Final = MIB // 2

Batch = tuple[int, bytes]  # the number of some rows, and an array of them


class Host(Protocol):
    """What these queries need of the server."""

    clock: Clock
    rand: Rand
    databases: Databases
    query_threads: QueryThreads


class Question(msgspec.Struct):
    """What each shard is asked. It travels as JSON, because a parameter may be any number."""

    request: QueryRequest
    now: datetime  # so that `now()` is the same in all shards
    setups: dict[str, Any] = {}  # the documents that facets name, by id
    wants_newest: bool = False  # read the replacement of the index, if one is being built
    wants_all_groups: bool = False  # apply no condition on the key
    known: Shares = {}  # the facts of `Totals`
    # The positions of the groups that the caller has, by `Source.opening`. None if it takes no changes.
    positions: dict[str, int] | None = None


class Source(msgspec.Struct, array_like=True):
    """The index that a shard reads."""

    name: str
    digest: int  # of its definition
    definition: bytes  # as `definition_json` writes it
    is_map_reduce: bool
    version: str  # changes with the entries
    last_etag: int  # of the documents
    is_stale: bool
    # The query has a range of times over a field with other strings. How those compare can be decided only from all
    # groups.
    needs_all_groups: bool
    maps: tuple[int, int]  # as `IndexSource.map_counts`
    stamp: str = ""  # as `stamp_of` gives it
    position: int | None = None  # as in `group_log.py`. If it is set, each row comes with the id of its group.
    since: int | None = None  # If it is set, the rows are the changes after this position, and None removes a part.

    @property
    def opening(self) -> str:
        """The open index, among whose versions positions can be compared."""
        return self.version.rpartition(" ")[0]


async def plan_of(request: QueryRequest, values: Values) -> Plan:
    return await gil.run(request.is_long, lambda: plan(parsed(request), request, values))


async def serve(server: Host, opened: OpenDatabase, query_plan: Plan, question: Question, values: Values) -> Streamed:
    """Wait for the index of a query. Return its `Source`, followed by batches of rows in MessagePack."""
    if question.request.moment_id:
        return await _serve_held(server, opened, query_plan, question, values)
    try:
        index_source = await _find(opened, query_plan, question, values)
    except IndexDoesNotExist:
        if not await server.databases.catch_up(opened.name):
            raise
        index_source = await _find(opened, query_plan, question, values)
    job = Job(opened.database.id)
    job.close = index_source.close
    try:
        moment = index_source.open()
    except WouldBlock:
        moment = await server.query_threads.run(index_source.open, job)
    with ExitStack() as on_error:
        on_error.callback(moment.close)
        if question.request.requires_all:
            require_all(query_plan, index_source.found, moment.documents, moment)
        source, batches = _partial_result(opened, query_plan, question, values, index_source, moment)
        on_error.pop_all()
    return Streamed(source, from_threads(server, job, _then_close(batches, moment)))


async def _serve_held(
    server: Host, opened: OpenDatabase, query_plan: Plan, question: Question, values: Values
) -> Streamed:
    """Serve from a held moment. All rows are read at once, so that a stream which nobody pulls does not occupy it."""
    planned = await opened.held_moments.plan(question.request.moment_id, question.request)

    def read() -> tuple[Source, list[Batch]]:
        with closing(planned.open()) as context:
            assert planned.source is not None and context.moment is not None, "only an index gives partial results"
            source, batches = _partial_result(opened, query_plan, question, values, planned.source, context.moment)
            return source, list(batches)

    source, batches = await server.query_threads.run(read, planned.job)
    return Streamed(source, from_threads(server, Job(opened.database.id), iter(batches)))


def _then_close(batches: Iterator[Batch], moment: Moment) -> Iterator[Batch]:
    with closing(moment):
        yield from batches


def _partial_result(
    opened: OpenDatabase,
    query_plan: Plan,
    question: Question,
    values: Values,
    index_source: IndexSource,
    moment: Moment,
) -> tuple[Source, Iterator[Batch]]:
    """Return the source of a moment, and its rows, which are read as they are taken."""
    index = OpenIndex(index_source.found)
    view = index.view(moment.entries, is_stale=moment.is_stale)
    definition = index.index.definition
    source = Source(
        definition.name,
        content_digest(definition),
        definition_json(definition),
        definition.is_map_reduce,
        f"{opened.database.id} {index.index.opening} {moment.entries.txn_id}",
        moment.last_etag,
        moment.is_stale,
        definition.is_map_reduce and _has_strings_for_times(view, query_plan, values),
        index_source.map_counts,
        stamp_of(opened.database, moment.last_etag),
    )
    feeder = index.index.feeder
    if isinstance(feeder, ExtensionFeeder):
        feeder = feeder.inner
    changed_ids = None
    if question.positions is not None and isinstance(feeder, GroupFeeder):
        since = question.positions.get(source.opening)
        source.position = position_of(moment.entries)
        changed_ids = feeder.log.follow(since, source.position)
        source.since = None if changed_ids is None else since
    rows = _rows(opened, query_plan, values, definition, view, moment, question, changed_ids)
    if definition.is_map_reduce and source.position is None:
        rows = (row for _, row in rows)
    return source, batches_of(rows)


async def _find(opened: OpenDatabase, query_plan: Plan, question: Question, values: Values) -> IndexSource:
    """Wait for the index of a query, or for its replacement if the question asks for the newest and there is one."""
    indexes = opened.indexes
    if question.wants_newest and query_plan.access is Access.INDEX:
        await indexes.reconcile()
        if indexes.get(replacement := REPLACEMENT_PREFIX + query_plan.index_name) is not None:
            query_plan = msgspec.structs.replace(query_plan, index_name=replacement)
    index_source = IndexSource(opened.pipelines.index_host, query_plan, question.request, values)
    clock = opened.pipelines.clock
    listing = partial(opened.running_queries.waiting, new_query_id(), question.request, clock, clock.monotonic_ms())
    await index_source.wait(listing)
    return index_source


def _has_strings_for_times(view: IndexView, query_plan: Plan, values: Values) -> bool:
    """Return whether the query has a range of timestamps or durations over a field with other strings."""
    if not (ranges := ranges_in(query_plan.query.where)):
        return False
    names = IndexNames(view.snapshot, query_plan.query, auto=view.auto, declared=None)
    return any(has_strings(view.snapshot, field) for field, _ in time_ranges(ranges, names, values))


def _rows(
    opened: OpenDatabase,
    query_plan: Plan,
    values: Values,
    definition: Definition,
    view: IndexView,
    moment: Moment,
    question: Question,
    changed_ids: set[str] | None,
) -> Iterator[Any]:
    """Yield the ids of groups with their results (automatic) or parts (static), or else tallies and shares. Blocks."""
    database = opened.database
    query = query_plan.query
    documents = moment.documents
    if (job := jobs.current()) is not None:
        job.brake_with(view.snapshot.stop_after)
    scripts = QueryScripts(query, values.parameters, documents, database.scripts, {}, database.value_of, database.id)
    totals = Totals(question.known, 0)
    reading = AskingQuery(totals, query_plan, view, documents, values, scripts.find, once=False)
    if definition.is_map_reduce:
        condition = None if question.wants_all_groups else key_condition(query, definition)
        if changed_ids is None:
            yield from (auto_results if view.auto else static_parts)(view.snapshot, reading.matcher.where(condition))
        else:
            entries = None if condition is None else reading.matcher.where(condition)
            yield from changed_parts(view.snapshot, entries, changed_ids, view.auto)
    else:
        yield from tallies.tally(reading, tallies.subjects_of(query, values, question.setups.get))
        yield totals.shares


def batches_of(rows: Iterator[Any]) -> Iterator[Batch]:
    """Yield the number of rows in each batch, and an array of them."""
    batch: list[msgspec.Raw] = []
    size_bytes = 0
    for row in rows:
        batch.append(msgspec.Raw(encode(row)))
        size_bytes += len(batch[-1])
        if size_bytes >= BATCH_SIZE_BYTES:
            yield len(batch), encode(batch)
            batch = []
            size_bytes = 0
    if batch:
        yield len(batch), encode(batch)


async def from_threads(server: Host, job: Job, batches: Iterator[Any]) -> AsyncIterator[Any]:
    """Yield the items of a blocking iterator, each computed in a query thread.

    If the caller stops early, the generator closes its snapshots when it is garbage-collected.
    """
    while (batch := await server.query_threads.run(partial(next, batches, None), job)) is not None:
        yield batch


# ---- for the shard that merges


@asynccontextmanager
async def ask_all[T](
    shards: Shards, question: Question, source_type: type[T]
) -> AsyncIterator[tuple[list[T], list[Items]]]:
    """Yield the source of each shard that the query reads, and the stream of its rows."""
    json = msgspec.json.encode(question)
    to_close: list[Items] = []

    async def ask(shard: Shard) -> tuple[T, Items]:
        source, items = await shards.call(shard, CALL, json)
        to_close.append(items)
        return msgspec.convert(source, source_type), items

    try:
        results = await together(map(ask, queried_shards(shards.map, question.request)))
        yield [source for source, _ in results], [items for _, items in results]
    finally:
        for items in to_close:
            await close_items(items)


async def fold(
    streams: Mapping[int, Items],
    take: Callable[[int, bytes], None],
    in_thread: Callable[[Callable[[], None]], Awaitable[None]],
) -> None:
    """Pass each batch to `take` in a thread, with the number of its stream.

    The streams take turns, so only one batch of each is held, and the order does not depend on their speed.
    """
    unfinished = {number: aiter(items) for number, items in streams.items()}
    while unfinished:
        batches = await together(map(_next_batch, unfinished.values()))
        for number, batch in zip(list(unfinished), batches, strict=True):
            if batch is None:
                del unfinished[number]
            else:
                await in_thread(partial(take, number, batch))


async def _next_batch(batches: AsyncIterator[Batch]) -> bytes | None:
    async for _, batch in batches:
        return batch
    return None


def check_size(count: int, size_bytes: int) -> None:
    """Raise LimitExceeded if a merge has too many distinct groups or terms, or too large ones."""
    if count > limits.SHARD_MERGE_ROWS_MAX or size_bytes > limits.SHARD_MERGE_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"a query can merge at most {limits.SHARD_MERGE_ROWS_MAX} distinct groups or terms "
            f"(SHARD_MERGE_ROWS_MAX), with {limits.SHARD_MERGE_SIZE_BYTES_MAX} bytes together "
            "(SHARD_MERGE_SIZE_BYTES_MAX), and this one needs more"
        )


def rows_in(batch: bytes, row_type: Any) -> Iterator[Any]:
    return jobs.checked(msgspec.msgpack.decode(batch, type=list[row_type]))
