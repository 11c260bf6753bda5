"""Deletes or patches the documents that a query finds in a sharded database, as one operation.

One instance runs the operation (`_Run`), and need not hold any of the documents. It reads the matching ids from the
snapshots of one query. It sends each batch of ids to the shards that hold them at that time, which do the writes
(`_Batches`). A shard that has moved says how many of its ids it has written. The others go to its successors, so no
document is patched twice or missed.

A patch with `order by` sends each whole batch to one shard, which runs the script on the documents in that order.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Any, Final

import msgspec

from pynori.cluster.model.sharding import Shard
from pynori.errors import OperationCanceled, OperationFailed, PynoriError, ShardMoved, ShardUnavailable, Unavailable
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import as_pynori_error
from pynori.http.handlers import queries
from pynori.http.handlers.save_waits import WAIT_CALL, WAIT_FOR_INDEXES
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.query_parts import decode_request, plan_without_index
from pynori.limits import BY_QUERY_AHEAD_SIZE_BYTES, BY_QUERY_BATCH, BY_QUERY_DETAILS_MAX
from pynori.queries import by_query
from pynori.queries.by_query import ByQueryOptions
from pynori.queries.json_text import decode, encode
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import selects_by_terms
from pynori.queries.request import QueryRequest, from_body
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.durations import timespan_ms
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.read_cuts import open_at_cut
from pynori.sharding.queries.page import ShardedQuery, encode_request, needed_shards
from pynori.sharding.shards import Shards

START_CALL: Final = "by query"
WORK_CALL: Final = "by query batch"
KILL_CALL: Final = "by query kill"

Details = list[dict[str, Any]]


class Order(msgspec.Struct, array_like=True):
    """What a client has asked for. `index_wait` has the options of the wait for indexes at the end, if there is one."""

    request_json: bytes
    options: ByQueryOptions
    index_wait: list[Any] | None
    operation_id: int
    owner: str
    url: str


async def delete(orchestrator: Orchestrator) -> Response:
    request = orchestrator.request
    query = from_body(request.json_object(), request.body)
    parsed(query)
    return await _start_somewhere(orchestrator, query)


async def patch(orchestrator: Orchestrator) -> Response:
    query = queries.patch_in_body(orchestrator.request)
    by_query.patch_script(parsed(query), query.exact_parameters)
    return await _start_somewhere(orchestrator, query)


async def _start_somewhere(orchestrator: Orchestrator, query: QueryRequest) -> Response:
    """Start the operation on this node if it serves a shard, so that its audit log gets the outcome."""
    request = orchestrator.request
    server = request.server
    query, options = queries.by_query_options(request, query)
    index_wait = None
    if WAIT_FOR_INDEXES in request.query:
        timeout_ms = timespan_ms(request.text(WAIT_FOR_INDEXES))
        is_needed = request.flag("throwontimeoutinwaitforindexes", True)
        # The fields of `save_waits.Waits` from `replicas_ms` on. The first three say not to wait for replicas.
        index_wait = [None, None, False, timeout_ms, request.texts("waitforspecificindexes"), is_needed]
    id = request.number("operationid", 0)
    order = Order(encode_request(query), options, index_wait, id, request.caller.id, request.url)
    for shard in orchestrator.map.all_shards():
        if server.node_tag not in shard.members:
            continue
        try:
            opened = server.sharding.calls.find(shard.name, shard.group_id)
        except Unavailable:
            continue
        operation = _start(server, opened, order)
        request.note_operation(operation)
        return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})
    id, node = await orchestrator.shards.call(orchestrator.any_shard(), START_CALL, order, writes=True)
    return json_response({"OperationId": id, "OperationNodeTag": node})


def _start(server: Server, opened: OpenDatabase, order: Order) -> Operation:
    request = decode_request(order.request_json)
    kind = "UpdateByQuery" if request.patches else "DeleteByQuery"
    id = order.operation_id or opened.operations.next_id()
    operation = opened.operations.start(id, kind, request.text[:200], order.owner)
    run = _Run(server, server.sharding.shards(opened.name), request, order, operation)
    server.tasks.start(f"{kind} of {opened.name}", run.run())
    return operation


async def open_for_ids(server: Server, shards: Shards, request: QueryRequest) -> ShardedQuery:
    """Open a query whose results are the ids of documents, at a cut of the present map. The caller must close it.

    It may be stale, which the caller refuses unless its client has allowed that.
    """
    plan, values = await plan_without_index(server, shards.map.record_name, request)
    by_query.refuse_groups(selects_by_terms(plan.query))
    shard_map = shards.map

    async def open_parts(sent: QueryRequest) -> ShardedQuery:
        query = ShardedQuery(shards, shard_map, sent, plan, values, wants_ids=True)
        await query.open()
        return query

    members = needed_shards(shard_map, request, plan)
    return await open_at_cut(shards, server.rand, replace(request, allows_stale=True), members, open_parts)


async def id_batches(query: ShardedQuery, size: int) -> AsyncIterator[list[str]]:
    """Yield the ids in batches. They are read ahead, so that the shards can close their snapshots early."""
    results = query.results()
    has_more = True
    while has_more:
        ahead: list[bytes] = []
        size_bytes = 0
        while has_more and size_bytes < BY_QUERY_AHEAD_SIZE_BYTES:
            ids: list[bytes] = await anext(results, [])
            has_more = bool(ids)
            ahead.append(encode([id.decode() for id in ids]))
            size_bytes += len(ahead[-1])
        if not has_more:
            await query.aclose()
        waiting = chain.from_iterable(map(decode, ahead))
        while batch := by_query.take(waiting, size):
            yield batch


def _keeps_order(request: QueryRequest) -> bool:
    """Return whether a script must run in the order of the results, since it may read what it has written before."""
    return request.patches and bool(parsed(request).order_by)


class _Run:
    """One operation, on the node that has it."""

    def __init__(self, server: Server, shards: Shards, request: QueryRequest, order: Order, operation: Operation):
        self._server = server
        self._shards = shards
        self._request = request
        self._order = order
        self._operation = operation
        self._token = server.rand.random_bytes(16)  # by which the shards know its batches
        self._processed = 0
        self._skipped_count = 0
        self._changed_count = 0
        self._total = 0
        self._is_writing = False

    async def run(self) -> None:
        work = asyncio.ensure_future(self._process_all())
        killed = asyncio.ensure_future(self._operation.killed.wait())
        try:
            await asyncio.wait([work, killed], return_when=asyncio.FIRST_COMPLETED)
            if not work.done() and not self._is_writing:
                work.cancel()
                self._operation.check_killed()
            if not work.done():  # an operation that has ended writes nothing more, so its batch must end first
                with suppress(PynoriError):
                    await self._shards.call_each(self._shards.map.shards, KILL_CALL, self._token)
            self._operation.complete(await work)
        except asyncio.CancelledError as error:
            self._operation.fail(error)
            raise
        except Exception as error:
            self._operation.fail(as_pynori_error(error, self._order.url))
        finally:
            killed.cancel()
            work.cancel()

    async def _process_all(self) -> dict[str, Any]:
        shards = self._shards
        details = await shards.retrying(self._process_matches)
        if (index_wait := self._order.index_wait) is not None:
            await shards.retrying(lambda: shards.call_each(shards.map.all_shards(), WAIT_CALL, *index_wait))
        return by_query.result_of(self._request, self._processed, self._skipped_count, self._changed_count, details)

    async def _process_matches(self) -> Details:
        """Run the query and write its batches. Raises ShardMoved only before the first batch."""
        options = self._order.options
        clock = self._server.clock
        details: Details = []
        async with aclosing(await open_for_ids(self._server, self._shards, self._request)) as query:
            by_query.refuse_groups(query.finds_groups)
            by_query.refuse_stale(query.facts, options)
            self._operation.progress = {"Processed": 0, "Total": query.facts.total}
            try:
                async for ids in id_batches(query, min(BY_QUERY_BATCH, options.operations_max or BY_QUERY_BATCH)):
                    began_ms = clock.monotonic_ms()
                    self._total = query.facts.total
                    details += (await self._process(ids))[: BY_QUERY_DETAILS_MAX - len(details)]
                    await by_query.keep_pace(len(ids), options.operations_max, clock.monotonic_ms() - began_ms)
            except ShardMoved as error:
                if not self._processed:
                    raise
                raise ShardUnavailable(error.message) from error
        return details

    async def _process(self, ids: list[str]) -> Details:
        """Have the shards write one batch, and return its details if the client wants them."""
        done: dict[str, dict[str, Any] | None] = {}
        self._is_writing = True
        try:
            await self._shards.retrying(partial(self._process_rest, ids, done))
        finally:
            self._is_writing = False
            self._processed += sum(id in done for id in ids)
            self._operation.progress = {"Processed": self._processed, "Total": self._total}
        self._operation.check_killed()
        return [entry for id in ids if (entry := done[id]) is not None]

    async def _process_rest(self, ids: list[str], done: dict[str, dict[str, Any] | None]) -> None:
        """Send the ids that are not in `done` yet to their shards, and add them to `done`.

        ShardMoved, after which the caller retries, is raised only if no shard has failed with another error.
        """
        self._operation.check_killed()
        shard_map = self._shards.map
        by_shard: dict[int, list[str]] = {}
        rest = [id for id in ids if id not in done]
        if _keeps_order(self._request):
            by_shard[shard_map.shard_of(ids[0]).number] = rest
        else:
            for id in rest:
                by_shard.setdefault(shard_map.shard_of(id).number, []).append(id)
        wants_details = self._order.options.details

        async def process(shard: Shard, own_ids: list[str]) -> None:
            arguments = (self._token, self._order.request_json, own_ids, wants_details)
            result = await self._shards.call(shard, WORK_CALL, *arguments, writes=True)
            entries = result["entries"]
            done_ids = own_ids[: result["count"]]
            self._changed_count += result["changed"]
            self._skipped_count += len(by_query.skipped_deletes(entries))
            done.update(zip(done_ids, entries, strict=True) if wants_details else dict.fromkeys(done_ids))
            if len(done_ids) < len(own_ids):
                raise ShardMoved(f"{shard.title} has been replaced during a batch")

        calls = (process(shard_map.numbered(number), own_ids) for number, own_ids in by_shard.items())
        errors = [error for error in await asyncio.gather(*calls, return_exceptions=True) if error is not None]
        if errors:
            raise min(errors, key=lambda error: isinstance(error, ShardMoved))


class _Batches:
    """Writes the batches of operations on the shards of one node."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._jobs: dict[tuple[bytes, str], Job] = {}  # by the token of the operation and the name of the shard

    async def write(
        self, opened: OpenDatabase, token: bytes, request_json: bytes, ids: list[str], wants_details: bool
    ) -> dict[str, Any]:
        """Write a batch, and return the `count` of its ids that are done, how many `changed`, and their `entries`."""
        request = decode_request(request_json)
        database = opened.database
        # An ordered batch may have documents of other shards, and the threads can prepare only this shard's.
        threads = None if _keeps_order(request) else self._server.query_threads
        work = by_query.work_for(database, request, threads, wants_details)
        self._jobs[token, opened.name] = job = Job(database.id)
        opened.shard.request_count += 1
        try:
            entries = await job.step(partial(work, ids))
            count = len(ids)
        except Unavailable as error:
            patched = by_query.patched_so_far(work) if isinstance(error, ShardMoved) else None
            if patched is None:  # Any may be written, so the ids must not go to another instance.
                raise OperationFailed(error.message) from error
            count, entries = patched
            if not count:
                raise
        finally:
            opened.shard.request_count -= 1
            del self._jobs[token, opened.name]
        entries = entries if wants_details else by_query.skipped_deletes(entries)
        return {"count": count, "changed": by_query.changed_count(work), "entries": entries}

    def kill(self, opened: OpenDatabase, token: bytes) -> None:
        if (job := self._jobs.get((token, opened.name))) is not None:
            job.cancel(OperationCanceled("the operation was cancelled on request"))


def register(server: Server) -> None:
    def start(opened: OpenDatabase, order: Any) -> tuple[int, str]:
        return _start(server, opened, msgspec.convert(order, Order)).id, server.node_tag

    batches = _Batches(server)
    server.sharding.calls.register(START_CALL, start)
    server.sharding.calls.register(WORK_CALL, batches.write)
    server.sharding.calls.register(KILL_CALL, batches.kill, Needs.OPEN)
