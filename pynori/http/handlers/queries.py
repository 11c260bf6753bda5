"""Queries in the body or in the URL: short answers come at once, long ones as a stream, unchanged ones as a 304."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final

from pynori_core.plans import Call, is_metadata_only

from pynori.errors import (
    IndexDoesNotExist,
    InvalidArgument,
    InvalidQuery,
    JavaScriptError,
    LimitExceeded,
    OperationCanceled,
)
from pynori.http.core.request import Request
from pynori.http.core.response import (
    JSON,
    JSON_LINES,
    Answer,
    Deferred,
    Reply,
    Response,
    StreamResponse,
    encode_json,
    etag_field,
    json_response,
    tagged_response,
)
from pynori.http.core.shapes import as_pynori_error
from pynori.http.handlers import compare_exchange
from pynori.http.handlers.batches import Waits
from pynori.queries import by_query
from pynori.queries.json_text import fields_of
from pynori.queries.plan.planner import explanation
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest, from_body, parameters_from_text
from pynori.queries.results import tables
from pynori.queries.results.execution import Execution
from pynori.queries.running import as_json
from pynori.queries.service import Prepared, parsed, prepare
from pynori.queries.threads import gather, threaded
from pynori.runtime.clock import wire_time
from pynori.runtime.durations import timespan_ms

NO_CACHE: Final = b"Cache-Control: no-cache\r\n"  # a client has to ask again each time, though it sees no change
CSV: Final = b"text/csv; charset=utf-8"

log = logging.getLogger("pynori.http")

TRACEPARENT = re.compile(rb"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-")


def post(request: Request) -> Reply:
    """Run the query in the request body."""
    metadata_only = is_metadata_only(request.query_text)
    if metadata_only is not None:
        opened, threads = request.open_database(), request.listener.server.query_threads
        queries, is_cold = opened.ready_queries, opened.database.cold_reads.are_likely
        if queries.turns is None:
            queries.turns = threads.shares.turns
        cached = request.fields.get(b"if-none-match")
        ready = None if is_cold else queries.answer(request.body, metadata_only, threads.workers, cached)
        if type(ready) is tuple:
            return tagged_response(request, ready[0], str(ready[1]))
        if isinstance(ready, asyncio.Future):
            return Deferred(ready, partial(ready_response, request), partial(answer_again, request))
        if (call := queries.defer(request.body, metadata_only, is_cold)) is not None:
            return answer_deferred(request, call, metadata_only)
    return answer(request, of_body(request))


def of_body(request: Request) -> QueryRequest:
    return with_flags(request, from_body(request.json_object(), request.body))


async def answer_deferred(request: Request, call: Call, metadata_only: bool) -> Answer:
    """The answer of a prepared query that is too slow for the event loop."""
    opened = request.open_database()
    ready = await opened.ready_queries.answer_in(
        request.server.query_threads, opened.running_queries, call, request.body, metadata_only, trace_id_of(request)
    )
    return await answer(request, of_body(request)) if ready is None else ready_response(request, ready)


async def answer_again(request: Request, error: BaseException) -> Answer:
    """The answer of a prepared query that a worker has declined."""
    if not isinstance(error, OperationCanceled):
        raise error
    return await answer(request, of_body(request))


def ready_response(request: Request, ready: tuple[bytes, int]) -> Response:
    return tagged_response(request, ready[0], str(ready[1]))


async def get(request: Request) -> Answer:
    """Run the query in the URL."""
    return await answer(request, from_url(request))


async def post_stream(request: Request) -> Answer:
    """Run the query in the request body, and stream its results as JSON, JSON Lines or CSV."""
    return await stream(request, of_body(request))


async def get_stream(request: Request) -> Answer:
    """Run the query in the URL, and stream its results as JSON, JSON Lines or CSV."""
    return await stream(request, from_url(request))


def from_url(request: Request) -> QueryRequest:
    wait = request.text("waitfornonstaleresultstimeout") or None
    parameters, json = parameters_from_text(request.text("parameters") or request.text("queryparameters"))
    asked = from_body(
        {
            "Query": request.text("query"),
            "QueryParameters": parameters,
            "Start": request.number("start", 0),
            "PageSize": request.number("pagesize", PAGE_SIZE_MAX),
            "WaitForNonStaleResults": request.flag("waitfornonstaleresults") or wait is not None,
            "WaitForNonStaleResultsTimeout": wait,
        },
        json,
    )
    return with_flags(request, asked)


def trace_id_of(request: Request) -> str:
    """The trace id in the field `traceparent` of W3C Trace Context; "" without a valid one."""
    match = TRACEPARENT.match(request.fields.get(b"traceparent", b""))
    return "" if match is None else match[1].decode()


def with_flags(request: Request, asked: QueryRequest) -> QueryRequest:
    """The query with the options that stand in the URL, and with the id of its trace."""
    if trace_id := trace_id_of(request):
        asked = replace(asked, trace_id=trace_id)
    if not request.query:
        return asked
    debug = request.text("debug").lower()
    if debug not in ("", "entries", "explain"):
        raise InvalidArgument(f"the query parameter 'debug' must be entries or explain, got '{debug[:40]}'")
    return replace(
        asked,
        metadata_only=request.flag("metadataonly"),
        debug=debug,
        time_series_names=request.flag("addtimeseriesnames"),
    )


async def answer(request: Request, asked: QueryRequest) -> Answer:
    """The answer of /queries."""
    threads = request.server.query_threads
    prepared = await prepared_for(request, asked)
    if asked.debug == "explain":
        return json_response({"Results": explanation(prepared.plan)})
    fields = etag_field(str(prepared.result_etag)) + (NO_CACHE if prepared.is_volatile else b"")
    if request.has_cached(str(prepared.result_etag)):
        return Response(304, fields=fields)

    def begin() -> tuple[Execution, Iterator[bytes], bytes, bool]:
        execution = prepared.begin()
        pieces = execution.pieces()
        return execution, pieces, *gathered(execution, pieces)

    if asked.is_long or request.open_database().database.cold_reads.are_likely:  # however short it was before
        execution, pieces, first, ended = await threads.run(begin, prepared.job)
    else:
        execution, pieces, first, ended = await threads.answer(asked.text, request.server.clock, begin, prepared.job)
    if ended:
        execution.close()
        return Response(200, first, fields)
    return StreamResponse(threaded(threads, chain(first, pieces), execution.close, prepared.job), JSON, fields)


async def prepared_for(request: Request, asked: QueryRequest) -> Prepared:
    """The query in the making. It waits for an index that the cluster knows and this node does not know yet."""
    try:
        return await prepared_now(request, asked)
    except IndexDoesNotExist:
        if not await request.server.databases.catch_up(request.database_name):
            raise
    return await prepared_now(request, asked)


async def prepared_now(request: Request, asked: QueryRequest) -> Prepared:
    opened, server = request.open_database(), request.server
    state = server.state
    find = compare_exchange.finder(state, request.database_name)
    return await prepare(
        opened.database,
        opened.indexes,
        asked,
        server.scripts,
        server.clock,
        find,
        state.raft_index,
        opened.running_queries,
    )


def gathered(execution: Execution, pieces: Iterator[bytes]) -> tuple[bytes, bool]:
    try:
        return gather(pieces)
    except BaseException:
        execution.close()
        raise


def chain(first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    yield first
    yield from rest


def delete_by_query(request: Request) -> Answer:
    """Start an operation that deletes the documents that a query finds."""
    asked = from_body(request.json_object(), request.body)
    parsed(asked)
    work = by_query.deletion(request.open_database().database)
    return start_by_query(request, asked, work, "DeleteByQuery")


def patch_by_query(request: Request) -> Answer:
    """Start an operation that runs a script on the documents that a query finds."""
    body = request.json_object().get("Query")
    if isinstance(body, str):
        body = {"Query": body}
    if not isinstance(body, dict):
        raise InvalidArgument("the request body must have 'Query', a query object or a string")
    asked = replace(from_body(body, bytes(fields_of(request.body)["Query"])), patches=True)
    database, threads = request.open_database().database, request.server.query_threads
    work = by_query.patching(database, parsed(asked), asked.exact_parameters, threads, request.flag("details"))
    return start_by_query(request, asked, work, "UpdateByQuery")


def start_by_query(request: Request, asked: QueryRequest, work: by_query.Work, kind: str) -> Response:
    """Start the operation. An error in the query's text is answered at once; the operation reports every other one."""
    opened = request.open_database()
    server = request.server
    options = by_query.ByQueryOptions(
        allow_stale=request.flag("allowstale"),
        details=request.flag("details"),
        operations_max=request.number("maxopspersec", 0),
    )
    if "staletimeout" in request.query and request.text("staletimeout"):
        asked = replace(asked, wait_ms=timespan_ms(request.text("staletimeout")))
    waits = replace(
        Waits.of(request),
        index_names=request.texts("waitforspecificindexes"),
        needs_indexes=request.flag("throwontimeoutinwaitforindexes", True),
    )
    operation = request.start_operation(opened.operations, kind, asked.text[:200], request.number("operationid", 0))

    async def run() -> None:
        killed = asyncio.ensure_future(operation.killed.wait())
        try:
            prepared = await prepared_for(request, asked)
            reason = OperationCanceled(f"operation {operation.id} was cancelled on request")
            killed.add_done_callback(lambda _: prepared.job.cancel(reason))
            result = await by_query.run(prepared, server.query_threads, work, options, operation, server.clock)
            await waits.for_indexes(opened.database.last_etag, None)
            operation.complete(result)
        except asyncio.CancelledError as error:
            operation.fail(error)
            raise
        except Exception as error:
            operation.fail(as_pynori_error(error, request.url))
        finally:
            killed.cancel()

    server.tasks.start(f"{kind} of {opened.name}", run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})


async def stream(request: Request, asked: QueryRequest) -> Answer:
    """The answer of /streams/queries."""
    form = request.text("format", "json").lower()
    if form not in ("json", "jsonl", "csv"):
        raise InvalidArgument(f"the query parameter 'format' must be json, jsonl or csv, got '{form[:40]}'")
    if form == "csv":
        return await stream_table(request, replace(asked, streams=True, time_series_names=True))
    threads = request.server.query_threads
    prepared = await prepared_for(request, replace(asked, streams=True))
    execution = await threads.run(prepared.begin, prepared.job)
    pieces = execution.lines() if form == "jsonl" else execution.object_pieces()
    if form == "jsonl" and request.fields.get(b"user-agent", b"").lower().startswith((b"node", b"undici")):
        pieces = with_failure_for_node(pieces, request.url)
    elif execution.query.select or execution.query.filter:  # the scans of Pynori 0.1.0 overlook an error at the end
        pieces = with_error_at_end(pieces, b'{"Error":%b}\n' if form == "jsonl" else b'],"Error":%b}', request.url)
    chunks = threaded(threads, pieces, execution.close, prepared.job)
    return StreamResponse(chunks, JSON_LINES if form == "jsonl" else JSON)


def with_error_at_end(pieces: Iterator[bytes], ending: bytes, url: str) -> Iterator[bytes]:
    """The pieces of a stream, and after them the error of a result that could not be made."""
    try:
        yield from pieces
    except (InvalidQuery, JavaScriptError, LimitExceeded) as error:
        known = as_pynori_error(error, url)
        yield ending % encode_json(f"{known.wire_name}: {known.message}")


def with_failure_for_node(pieces: Iterator[bytes], url: str) -> Iterator[bytes]:
    """The same for Node's client, which overlooks both `Error` and a cut connection.

    A last line that is not JSON makes it raise an error, which quotes up to 20 characters. After a line break, the
    program could not catch that error.
    """
    try:
        yield from pieces
    except Exception as error:
        log.error("a streamed query failed: %s", as_pynori_error(error, url).message)
        yield b"Failed, see the log"


async def stream_table(request: Request, asked: QueryRequest) -> Answer:
    """The results as CSV. Unless the URL names the columns, the query runs once before, to find them all."""
    threads, named = request.server.query_threads, request.texts("field")
    prepared = await prepared_for(request, asked)

    def all_columns() -> list[str]:
        with closing(prepared.begin()) as first:
            return tables.columns_of(tables.rows_of(first.results(), first.series_names), not first.series_names)

    columns = named or await threads.run(all_columns, prepared.job)
    execution = await threads.run(prepared.begin, prepared.job)
    rows = tables.rows_of(execution.results(), execution.series_names)
    lines = tables.lines_of((tables.chosen(each, named) for each in rows), columns)
    fields = b'Content-Disposition: attachment; filename="results.csv"\r\n'
    return StreamResponse(threaded(threads, lines, execution.close, prepared.job), CSV, fields)


def running(request: Request) -> Response:
    """Return the running queries of the database, by index."""
    now_ms = request.server.clock.monotonic_ms()
    found: dict[str, list[dict[str, Any]]] = {}
    for each in request.open_database().running_queries.all():
        found.setdefault(each.index_name, []).append(as_json(each, now_ms, wire_time(each.started)))
    return json_response(found)


def kill(request: Request) -> Response:
    """Cancel a running query."""
    found = request.open_database().running_queries.kill(request.required("indexname"), request.number("id", 0))
    return Response(204 if found else 404)
