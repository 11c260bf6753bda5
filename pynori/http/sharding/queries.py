"""The routes of a sharded database that run queries. `aggregates.py` serves groups, facets and suggestions."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.errors import IndexIsStale, RequestTimeout
from pynori.http.core import official_clients
from pynori.http.core.request import Request
from pynori.http.core.response import JSON, JSON_LINES, Answer, Response, etag_field, json_response, settle
from pynori.http.handlers import queries
from pynori.http.handlers.columnar import offers_columns
from pynori.http.handlers.queries import CSV, CSV_FIELDS, NO_CACHE
from pynori.http.handlers.spooled_tables import SpooledTable
from pynori.http.sharding import aggregates, by_query, columnar, exploring, held_moments, listings
from pynori.http.sharding import query_responses as responses
from pynori.http.sharding.orchestrator import Orchestrator, Rule
from pynori.http.sharding.query_parts import QueryParts
from pynori.http.sharding.query_responses import closing_query, open_query, respond
from pynori.http.sharding.rules import HERE, Rules, by_id, own
from pynori.queries.dependencies import is_volatile
from pynori.queries.facts import Facts
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import QueryRequest
from pynori.runtime.scheduling import gil
from pynori.server.server import Server
from pynori.sharding.queries.shard_context import queried_shards, sole_shard
from pynori.sharding.shards import together

QUERY_IDS_PER_SHARD: Final = 10**12  # a running query's id is (shard number + 1) times this, plus its id on the shard


async def _query_of(request: Request, **changes: Any) -> QueryRequest:
    query = queries.query_in_url(request) if request.method == "GET" else queries.query_in_body(request)
    query = replace(query, **changes) if changes else query
    if query.is_long:
        await gil.run(True, partial(parsed, query))  # parse in a thread; later calls find the tree in the cache
    return query


def _sole_shard_of(request: Request, shard_map: ShardMap) -> Shard | None:
    """Return the shard that can run all of a posted query, if there is one."""
    return None if offers_columns(request) else sole_shard(shard_map, request.body)


async def run_held_query(orchestrator: Orchestrator) -> Answer:
    return await run_query(orchestrator, moment_id=orchestrator.request.required("id"))


async def run_posted_query(orchestrator: Orchestrator) -> Answer:
    return await columnar.respond_in_columns(orchestrator) or await run_query(orchestrator)


async def run_query(orchestrator: Orchestrator, **changes: Any) -> Answer:
    request = orchestrator.request
    clock = request.server.clock
    began_ms = clock.monotonic_ms()
    if queries.STAMP_KEY in request.fields:
        changes["wants_stamp"] = True
    query_request = await _query_of(request, **changes)
    if query_request.debug == "explain":
        return await settle(orchestrator.forward(orchestrator.any_shard()))
    if query_request.debug == "source":
        parts = await together(map(orchestrator.json, queried_shards(orchestrator.map, query_request)))
        return json_response({"Results": [source for part in parts for source in part["Results"]]})
    try:
        if aggregates.handles(orchestrator, query_request):
            return await aggregates.respond(orchestrator, query_request)
        query = await open_query(orchestrator, query_request)
    except IndexIsStale:
        if query_request.wait_ms is None or b"raven-client-version" not in request.fields:
            raise
        if official_clients.is_python(request.fields):  # It would return empty facets and suggestions.
            raise
        # The other clients raise their own timeout for this. An error would reach the program as another class.
        facts = Facts(parsed(query_request).source.name, request.server.node_tag, 0, is_stale=True)
        return json_response({"Results": [], "Includes": {}} | facts.ending((), clock, began_ms))
    etag = str(query.facts.result_etag)
    fields = etag_field(etag) + (NO_CACHE if is_volatile(query.plan.query) else b"")
    if query_request.wants_stamp:
        fields += queries.stamp_field(query.stamp)
    if request.has_cached(etag):
        await query.aclose()
        return Response(304, fields=fields)
    if (body := responses.whole_at_once(query, clock, began_ms)) is not None:
        await query.aclose()
        return Response(200, body, fields, JSON)
    return await respond(closing_query(query, responses.whole(query, query_request, clock, began_ms)), JSON, fields)


async def stream(orchestrator: Orchestrator) -> Answer:
    """Stream the results of a query, as `handlers.queries.stream` does."""
    if listings.is_scan(orchestrator):
        return await listings.scan(orchestrator)
    request = orchestrator.request
    query_request = await _query_of(request, streams=True)
    form = queries.stream_format(request)
    if aggregates.handles(orchestrator, query_request):
        return await aggregates.respond(orchestrator, query_request)
    if form == "csv":
        return await _stream_table(orchestrator, queries.as_table_query(query_request))
    tree = parsed(query_request)
    may_fail_late = tree.select is not None or tree.filter is not None
    if may_fail_late and request.flag("checkfirst"):
        async with aclosing(await open_query(orchestrator, query_request)) as trial:
            async for _ in trial.results():
                pass
        may_fail_late = False  # if it fails after all, the connection is cut
    query = await open_query(orchestrator, query_request)
    pieces = (responses.stream_lines if form == "jsonl" else responses.stream_object)(query, request.server.clock)
    if form == "jsonl" and official_clients.is_node(request.fields):
        pieces = responses.with_failure_for_node(pieces, request)
    elif may_fail_late:
        pieces = responses.with_error_at_end(pieces, queries.ERROR_ENDINGS[form], request)
    return await respond(closing_query(query, pieces), JSON_LINES if form == "jsonl" else JSON)


async def _stream_table(orchestrator: Orchestrator, asked: QueryRequest) -> Answer:
    """Stream the results as CSV. Unless the URL names the columns, all results are read before the first is sent."""
    columns = orchestrator.request.texts("field")
    if not columns:
        table = SpooledTable(orchestrator.request.server, orchestrator.map.record_name)
        return await table.respond_after(_spool(orchestrator, asked, table), CSV, CSV_FIELDS)
    query = await open_query(orchestrator, asked)
    try:
        queries.check_table_is_current(query.facts)
    except RequestTimeout:
        await query.aclose()
        raise
    pieces = responses.table(query.results(), query.series_names, columns)
    return await respond(closing_query(query, pieces), CSV, CSV_FIELDS)


async def _spool(orchestrator: Orchestrator, asked: QueryRequest, table: SpooledTable) -> None:
    async with aclosing(await open_query(orchestrator, asked)) as query:
        queries.check_table_is_current(query.facts)
        await responses.spool(table, query.results(), query.series_names)


# ---------------------------------------------------------------- running queries


async def running(orchestrator: Orchestrator) -> Response:
    """List the parts of the running queries. Cancelling one of them ends its query."""
    by_index: dict[str, list[dict[str, Any]]] = {}
    responses_of_shards: Sequence[Response] = await orchestrator.from_each()
    for shard, response in zip(orchestrator.map.shards, responses_of_shards, strict=True):
        for index_name, parts in msgspec.json.decode(response.body).items():
            for part in parts:
                part["QueryId"] += (shard.number + 1) * QUERY_IDS_PER_SHARD
                part["ShardNumber"] = shard.number
            by_index.setdefault(index_name, []).extend(parts)
    return json_response(by_index)


async def kill(orchestrator: Orchestrator) -> Answer:
    request = orchestrator.request
    index_name = request.required("indexname")
    position, id = divmod(request.number("id", 0), QUERY_IDS_PER_SHARD)
    for shard in orchestrator.map.shards:
        if shard.number + 1 == position:
            return await orchestrator.send(shard, query=urlencode({"indexName": index_name, "id": id}))
    return Response(404)


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""
    QueryParts(server).register()
    by_query.register(server)
    exploring.register(server)
    held_moments.register(server)


RULES: Rules = {
    "GET /collections/export": own(exploring.export, "each shard"),
    "POST /debug/queries/kill": own(kill, "the shard that runs it"),
    "GET /debug/queries/running": own(running, "each shard"),
    "DELETE /queries": own(by_query.delete, "each shard"),
    "GET /queries": own(run_query, "each shard"),
    "PATCH /queries": own(by_query.patch, "each shard"),
    "POST /queries": Rule(run_posted_query, "each shard", sole_shard=_sole_shard_of),
    "POST /queries/check": HERE,
    "POST /queries/page": own(exploring.page, "each shard"),
    "POST /queries/preview": own(exploring.preview, "each shard"),
    "POST /queries/snapshots": own(held_moments.hold, "each shard"),
    "POST /queries/snapshots/query": own(run_held_query, "each shard"),
    "POST /queries/snapshots/release": own(held_moments.release, "each shard"),
    "POST /queries/try": by_id("id"),
    "POST /queries/values": own(exploring.values, "each shard"),
    "GET /streams/queries": own(stream, "each shard"),
    "POST /streams/queries": Rule(stream, "each shard", sole_shard=_sole_shard_of),
}
