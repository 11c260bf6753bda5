"""The shard's side of a sharded query: the calls by which an orchestrator runs a query on a shard of this node.

A *part* is the execution of the query on one shard. `open` starts it. If it has more to deliver than its first result,
the *opening*, it stays open with its snapshot, and the orchestrator continues with `read` and `members`.

An open part is held by a *lease*: a stream without items, which the orchestrator closes when it is done. The stream
also ends when the connection does, so an orchestrator that dies leaves no snapshot open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.cluster.model.sharding import Shard
from pynori.errors import DatabaseClosed, IndexDoesNotExist, OperationCanceled, Unavailable, with_our_errors
from pynori.http.handlers import compare_exchange
from pynori.http.handlers.queries import pipelines_of
from pynori.indexes.indexes import NO_ROOM
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.json_text import decode, encode
from pynori.queries.pipeline.planned import PlannedQuery, plan_query
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import Plan, plan
from pynori.queries.request import QueryRequest
from pynori.queries.results.extensions import WantedExtensions
from pynori.queries.sharding.native import open_natively
from pynori.queries.sharding.part import Batch, Members, Opening, Part, PartExecution, Shown
from pynori.queries.sharding.totals import Shares, Totals
from pynori.queries.values import Values
from pynori.runtime.net.calls import Streamed
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.jobs import Job
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.isolation import instance_of
from pynori.server.sharding.leases import Lease
from pynori.sharding.queries.cursors import MEMBERS_CALL, OPEN_CALL, READ_CALL
from pynori.sharding.queries.members import (
    EXTENSIONS_CALL,
    HELD_EXTENSIONS_CALL,
    HELD_SERIES_CALL,
    SERIES_CALL,
    call_for_series,
)
from pynori.sharding.queries.page import INDEX_CALL, NewIndex

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.results.series_query import SeriesResult

decode_request = msgspec.json.Decoder(QueryRequest).decode


async def catch_up_for(server: Server, request: QueryRequest) -> None:
    """Catch up with the cluster if a query reads compare-exchange values.

    The client may have written them through another node.
    """
    if reads_cluster_state(request.text):
        await server.databases.catch_up("")


async def plan_without_index(server: Server, group_name: str, request: QueryRequest) -> tuple[Plan, Values]:
    """Plan a query as far as that needs no open database. Any group of the database will do."""
    find = compare_exchange.finder(server.state, group_name)
    values = Values(request.parameters, server.clock.now(), find, request.written, request.exact_numbers)
    return await gil.run(request.is_long, lambda: plan(parsed(request), request, values)), values


def open_on_loop(server: Server, request: QueryRequest, shards: Sequence[Shard]) -> list[Opening] | None:
    """Try the native stages on this node's instances of some shards, without a call."""
    if any(shard.has_log for shard in shards):  # They have to pass a barrier first.
        return None
    try:
        instances = [server.sharding.calls.find(shard.name, shard.group_id) for shard in shards]
    except Unavailable:
        return None
    if any(opened.time_rules.is_due() for opened in instances):
        return None
    return open_natively([pipelines_of(server, opened) for opened in instances], request)


def _snapshot_at(opened: OpenDatabase, moment_id: str) -> DocumentSnapshot:
    """Return the documents of a held moment, or for an empty id the present ones."""
    return opened.held_moments.copy_documents(moment_id) if moment_id else opened.database.snapshot()


class QueryParts:
    """The open parts of queries on one node. Belongs to its event loop."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._open: dict[int, tuple[Job, PartExecution]] = {}

    def register(self) -> None:
        calls = self._server.sharding.calls
        calls.register(OPEN_CALL, self.open, settles=True)
        calls.register(READ_CALL, self.read, Needs.OPEN)
        calls.register(MEMBERS_CALL, self.members, Needs.OPEN)
        calls.register(INDEX_CALL, self.create_index)
        calls.register(EXTENSIONS_CALL, self.read_extensions)
        calls.register(HELD_EXTENSIONS_CALL, self.read_extensions, Needs.OPEN)
        calls.register(SERIES_CALL, self.read_series)
        calls.register(HELD_SERIES_CALL, self.read_series, Needs.OPEN)

    async def create_index(self, opened: OpenDatabase, request_json: bytes) -> None:
        """Define the automatic index of a query for all shards, so that they do not each choose their own."""
        request = decode_request(request_json)
        query_plan, _ = await plan_without_index(self._server, opened.name, request)
        if query_plan.requirements is not None:
            with suppress(*NO_ROOM):  # Each shard then scans.
                await opened.pipelines.index_host.index_for(query_plan.requirements, request)

    def open(
        self,
        opened: OpenDatabase,
        request_json: bytes,
        known: Shares,
        wants_ids: bool,
        new_index: int,
        may_run_natively: bool,
    ) -> Sequence[Any] | Awaitable[Sequence[Any] | Streamed]:
        """Open a part. If it stays open, its opening comes with its id and its lease."""
        request = decode_request(request_json)
        if may_run_natively and (openings := open_natively([pipelines_of(self._server, opened)], request)):
            return openings[0]
        return self._open_part(opened, request, known, wants_ids, NewIndex(new_index))

    async def _open_part(
        self, opened: OpenDatabase, request: QueryRequest, known: Shares, wants_ids: bool, new_index: NewIndex
    ) -> Sequence[Any] | Streamed:
        planned = await self._plan(opened, request, new_index)
        instance = instance_of(opened)
        instance.admit()  # it may have waited for its index
        run_series = partial(call_for_series, instance.shards, request)
        part = Part(planned, instance, Totals(known, instance.shard.number), wants_ids, run_series, request.moment_id)
        opening, execution = await self._server.query_threads.answer(planned, part.open, part.may_block)
        if execution is None:
            return opening
        id = int.from_bytes(self._server.rand.random_bytes(7))  # unlike those of an earlier process
        self._open[id] = (planned.job, execution)
        return Streamed((id, opening), Lease(partial(self._close, id)))

    async def _plan(self, opened: OpenDatabase, request: QueryRequest, new_index: NewIndex) -> PlannedQuery:
        """Plan a query. This node may have yet to hear of an index that another one has just created."""
        await catch_up_for(self._server, request)
        if request.moment_id:
            return await opened.held_moments.plan(request.moment_id, request)
        if new_index is NewIndex.REFUSE:
            with suppress(IndexDoesNotExist):
                return await self._plan_now(opened, request, creates_index=False)
        await self._server.databases.catch_up(opened.name)
        await opened.indexes.reconcile()
        return await self._plan_now(opened, request, creates_index=new_index is NewIndex.FOLLOW)

    async def _plan_now(self, opened: OpenDatabase, request: QueryRequest, creates_index: bool) -> PlannedQuery:
        pipelines = pipelines_of(self._server, opened)
        return await plan_query(pipelines, request if creates_index else replace(request, creates_index=False))

    async def read(self, opened: OpenDatabase, id: int, position: int, shown: Shown, count: int) -> Batch:
        """Return up to `count` outcomes from a position on, or for 0 the next sort keys."""
        job, execution = self._find(id)

        def read() -> Batch:
            execution.pass_over(position, shown)
            outcomes = execution.outcomes(count)
            keys = [] if count else execution.next_keys()
            return Batch(keys, execution.has_more, outcomes)

        return await self._server.query_threads.run(read, job)

    async def members(self, opened: OpenDatabase, id: int, position: int, shown: Shown) -> Members:
        job, execution = self._find(id)

        def read() -> Members:
            execution.pass_over(position, shown)
            return execution.members()

        return await self._server.query_threads.run(read, job)

    async def read_extensions(self, opened: OpenDatabase, sent: Any, moment_id: str = "") -> bytes:
        """Return the JSON of the members that have some included extensions, now or at a held moment."""
        wanted = msgspec.convert(sent, WantedExtensions)

        @with_our_errors
        def read() -> bytes:
            with closing(_snapshot_at(opened, moment_id)) as snapshot:
                return encode(wanted.members(snapshot))

        return await self._server.query_threads.run(read, Job(opened.database.id))

    async def read_series(
        self, opened: OpenDatabase, request_json: bytes, key: str | int, id: str, bound_json: bytes
    ) -> SeriesResult:
        """Run one time-series query of a query whose match is in another shard."""
        from pynori.queries.results.series import SeriesFunctions  # slow to import

        request = decode_request(request_json)
        query_plan, values = await plan_without_index(self._server, opened.name, request)
        database = opened.database
        functions = SeriesFunctions(query_plan.query, values, database.series_configuration)

        @with_our_errors
        def read() -> SeriesResult:
            with closing(database.widen(_snapshot_at(opened, request.moment_id), request.moment_id)) as snapshot:
                return functions.run_by_key(snapshot, key, id, decode(bound_json))

        # The query threads may all be waiting for calls like this one.
        return await asyncio.to_thread(read)

    def _find(self, id: int) -> tuple[Job, PartExecution]:
        if id not in self._open:
            raise DatabaseClosed("the connection on which the query began has ended")
        return self._open[id]

    def _close(self, id: int) -> None:
        if id in self._open:
            job, execution = self._open.pop(id)
            job.cancel(OperationCanceled("the query was cancelled because its client disconnected"))
            execution.close()
