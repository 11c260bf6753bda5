"""The HTTP routes of queries: run one, stream its results, delete or patch what it finds, list and cancel running ones.

A query first tries the prepared query of its shape (`queries/prepared/`), and otherwise takes the general path
(`queries/service.py`). A short response is sent at once, a long one as a stream, and an unchanged one as status 304.
The routes that stream do the same, except that they never respond with 304.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final

from pynori_core.plans import Call, Fallback, PreparedResult, is_metadata_only

from pynori.documents.database import Database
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
from pynori.http.handlers.save_waits import Waits
from pynori.queries import by_query
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.json_text import fields_of
from pynori.queries.plan.planner import explanation
from pynori.queries.prepared import streams
from pynori.queries.prepared.cache import ClusterValues, PreparedQueries
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest, from_body, parameters_from_text
from pynori.queries.results import tables
from pynori.queries.results.execution import Execution
from pynori.queries.running import as_json
from pynori.queries.service import PlannedQuery, parsed, plan_query
from pynori.queries.threads import gather, leave_the_loop, threaded
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.durations import timespan_ms

NO_CACHE: Final = b"Cache-Control: no-cache\r\n"  # a client has to ask again each time, though it sees no change
MERGED: Final = "merged"  # a query key with which a shard merges the groups, facets or suggestions of all shards
CSV: Final = b"text/csv; charset=utf-8"
CSV_FIELDS: Final = b'Content-Disposition: attachment; filename="results.csv"\r\n'
ERROR_ENDINGS: Final = {"json": b'],"Error":%b}', "jsonl": b'{"Error":%b}\n'}  # of a stream whose result has failed
NODE_FAILURE: Final = b"Failed, see the log"

log = logging.getLogger("pynori.http")

FORMAT_OPTION = re.compile(r"(?:^|&)format=[^&]*")
ENTRIES_OPTION = re.compile(r"(?:^|&)debug=entries(?=&|$)")
TRACEPARENT = re.compile(rb"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-")

Respond = Callable[[Request, PreparedResult], Response]  # makes a route's response of a prepared query's result


def post(request: Request) -> Reply:
    """Run the query in the request body."""
    metadata_only = is_metadata_only(request.query_text)
    if metadata_only is None:
        return post_with_other_options(request)
    wants_names = "addtimeseriesnames=true" in request.query_text.lower().split("&")
    return run_query(request, request.body, metadata_only, wants_names)


def post_with_other_options(request: Request) -> Reply:
    """Run the query in the body of a request whose URL has unusual options. Prepared queries know `debug=entries`."""
    if is_metadata_only(ENTRIES_OPTION.sub("", request.query_text)) is not False:
        return run_on_general_path(request, query_in_body(request))
    opened = request.open_database()
    cached_etag = request.fields.get(b"if-none-match")
    return try_prepared(
        request, request.body, opened.database, opened.prepared_entries, prepared_response, False, cached_etag
    )


def get(request: Request) -> Reply:
    """Run the query in the URL."""
    if request.text("debug"):
        return run_on_general_path(request, query_in_url(request))
    return run_query(request, body_for_url(request), request.flag("metadataonly"), request.flag("addtimeseriesnames"))


def run_query(request: Request, body: bytes, metadata_only: bool, wants_names: bool) -> Reply:
    """Run the query in `body`. With `wants_names`, the response names the fields that hold time series."""
    opened = request.open_database()
    queries = opened.prepared_queries_with_names if wants_names else opened.prepared_queries
    cached_etag = request.fields.get(b"if-none-match")
    return try_prepared(request, body, opened.database, queries, prepared_response, metadata_only, cached_etag)


def try_prepared(
    request: Request,
    body: bytes,
    database: Database,
    queries: PreparedQueries,
    respond: Respond,
    metadata_only: bool,
    cached_etag: bytes | None = None,
) -> Reply:
    """Run the query in `body` as a prepared query if there is one, and otherwise on the general path."""
    threads = request.listener.server.query_threads
    if queries.turns is None:
        connect_to_server(request, queries)
    is_cold = database.cold_reads.are_likely  # a read may wait for the disk, which the event loop must not
    if not is_cold:
        outcome = queries.try_run(body, metadata_only, threads.workers, cached_etag)
        if type(outcome) is PreparedResult:
            return respond(request, outcome)
        if isinstance(outcome, asyncio.Future):
            retry = partial(retry_declined_query, request, queries)
            return Deferred(outcome, partial(respond, request), retry)
        if outcome is Fallback.GENERAL_PATH:
            return fall_back(request, queries)
    call = queries.call_for_thread(body, metadata_only, is_cold)
    if call is None:
        return fall_back(request, queries)
    return run_prepared_in_thread(request, body, queries, respond, call, metadata_only)


def connect_to_server(request: Request, queries: PreparedQueries) -> None:
    """Give the prepared queries of a database the server's scheduler and its compare-exchange values."""
    state = request.server.state
    queries.turns = request.server.query_threads.shares.turns
    find = compare_exchange.finder(state, request.database_name)
    queries.cluster_values = ClusterValues(find, compare_exchange.versioner(state, request.open_database().record))


def fall_back(request: Request, queries: PreparedQueries) -> Coroutine[Any, Any, Answer]:
    """Use the general path for a request that these prepared queries do not serve."""
    query = query_in_url(request) if request.method == "GET" else query_in_body(request)
    return stream(request, query) if queries.streams else run_on_general_path(request, query)


def query_in_body(request: Request) -> QueryRequest:
    return with_flags(request, from_body(request.json_object(), request.body))


async def run_prepared_in_thread(
    request: Request, body: bytes, queries: PreparedQueries, respond: Respond, call: Call, metadata_only: bool
) -> Answer:
    """Run a prepared query that is too slow for the event loop. If it is declined, use the general path."""
    running_queries = request.open_database().running_queries
    result = await queries.run_in_pool(
        request.server.query_threads, running_queries, call, body, metadata_only, trace_id_of(request)
    )
    if result is None:
        return await fall_back(request, queries)
    return respond(request, result)


async def retry_declined_query(request: Request, queries: PreparedQueries, error: BaseException) -> Answer:
    """Use the general path for a prepared query that a worker has declined. Raise any other error."""
    if not isinstance(error, OperationCanceled):
        raise error
    return await fall_back(request, queries)


def prepared_response(request: Request, result: PreparedResult) -> Response:
    response = tagged_response(request, result.body, str(result.etag))
    if result.is_volatile:
        response.fields += NO_CACHE
    return response


def post_stream(request: Request) -> Reply:
    """Run the query in the request body, and stream its results as JSON, JSON Lines or CSV."""
    metadata_only = is_metadata_only(FORMAT_OPTION.sub("", request.query_text))
    form = request.text("format", "json").lower()
    if metadata_only is None or form not in ("json", "jsonl"):
        return stream(request, query_in_body(request))
    return run_stream(request, request.body, form, metadata_only)


def get_stream(request: Request) -> Reply:
    """Run the query in the URL, and stream its results as JSON, JSON Lines or CSV."""
    form = request.text("format", "json").lower()
    if request.text("debug") or request.flag("addtimeseriesnames") or form not in ("json", "jsonl"):
        return stream(request, query_in_url(request))
    return run_stream(request, body_for_url(request), form, request.flag("metadataonly"))


def run_stream(request: Request, body: bytes, form: str, metadata_only: bool) -> Reply:
    """Run the query in `body`, and stream its results as JSON or JSON Lines."""
    opened = request.open_database()
    respond = prepared_stream_lines if form == "jsonl" else prepared_stream_object
    return try_prepared(request, body, opened.database, opened.prepared_streams, respond, metadata_only)


def prepared_stream_object(request: Request, result: PreparedResult) -> Response:
    return Response(200, streams.as_object(result.body))


def prepared_stream_lines(request: Request, result: PreparedResult) -> Response:
    return Response(200, streams.as_lines(result.body), content_type=JSON_LINES)


def query_in_url(request: Request) -> QueryRequest:
    return with_flags(request, from_body(*members_in_url(request)))


def body_for_url(request: Request) -> bytes:
    """Return the body of a `POST` that has the same query as the URL."""
    members, parameters_json = members_in_url(request)
    return encode_json(members | fields_of(parameters_json))  # the parameters keep their digits


def members_in_url(request: Request) -> tuple[dict[str, Any], bytes]:
    """Return the query in the URL as the members of a body, and the JSON that has all digits of its parameters."""
    wait = request.text("waitfornonstaleresultstimeout") or None
    parameters, json = parameters_from_text(request.text("parameters") or request.text("queryparameters"))
    members = {
        "Query": request.text("query"),
        "QueryParameters": parameters,
        "Start": request.number("start", 0),
        "PageSize": request.number("pagesize", PAGE_SIZE_MAX),
        "WaitForNonStaleResults": request.flag("waitfornonstaleresults") or wait is not None,
        "WaitForNonStaleResultsTimeout": wait,
    }
    return members, json


def trace_id_of(request: Request) -> str:
    """The trace id in the field `traceparent` of W3C Trace Context; "" without a valid one."""
    match = TRACEPARENT.match(request.fields.get(b"traceparent", b""))
    return "" if match is None else match[1].decode()


def with_flags(request: Request, query: QueryRequest) -> QueryRequest:
    """Return the query with the options of the URL, and with the id of its trace."""
    if trace_id := trace_id_of(request):
        query = replace(query, trace_id=trace_id)
    if not request.query:
        return query
    debug = request.text("debug").lower()
    if debug not in ("", "entries", "explain"):
        raise InvalidArgument(f"the query parameter 'debug' must be entries or explain, got '{debug[:40]}'")
    return replace(
        query,
        metadata_only=request.flag("metadataonly"),
        debug=debug,
        time_series_names=request.flag("addtimeseriesnames"),
    )


async def run_on_general_path(request: Request, query: QueryRequest) -> Answer:
    """Plan and execute a query. Its response is streamed unless it is short."""
    planned = await plan_request(request, query)
    if query.debug == "explain":
        return json_response({"Results": explanation(planned.plan)})
    fields = etag_field(str(planned.result_etag)) + (NO_CACHE if planned.is_volatile else b"")
    if request.has_cached(str(planned.result_etag)):
        return Response(304, fields=fields)
    return await execute(request, planned, Execution.pieces, JSON, fields)


async def execute(
    request: Request,
    planned: PlannedQuery,
    write: Callable[[Execution], Iterator[bytes]],
    content_type: bytes,
    fields: bytes = b"",
) -> Answer:
    """Execute a query, whose response `write` yields in pieces. It is streamed unless it is short."""
    threads = request.server.query_threads
    query = planned.request

    def begin() -> tuple[Execution, Iterator[bytes], bytes, bool]:
        execution = planned.begin()
        pieces = write(execution)
        return execution, pieces, *gather_or_close(execution, pieces)

    if query.is_long or request.open_database().database.cold_reads.are_likely:  # however short it was before
        execution, pieces, first, ended = await threads.run(begin, planned.job)
    else:
        timed_as = f"stream of {query.text}" if query.streams else query.text
        execution, pieces, first, ended = await threads.answer(timed_as, request.server.clock, begin, planned.job)
    if ended:
        execution.close()
        return Response(200, first, fields, content_type)
    return StreamResponse(threaded(threads, chain(first, pieces), execution.close, planned.job), content_type, fields)


async def plan_request(request: Request, query: QueryRequest) -> PlannedQuery:
    """Plan a query. If its index is unknown, catch up with the cluster, which may have it, and try again."""
    try:
        return await plan_request_now(request, query)
    except IndexDoesNotExist:
        if not await request.server.databases.catch_up(request.database_name):
            raise
    return await plan_request_now(request, query)


async def plan_request_now(request: Request, query: QueryRequest) -> PlannedQuery:
    opened, server = request.open_database(), request.server
    state = server.state
    find = compare_exchange.finder(state, request.database_name)
    raft_index = 0
    if reads_cluster_state(query.text):  # only then, because reading the record copies it
        if request.is_routed:  # the client may have written a value through another node
            await server.databases.catch_up("")
        raft_index = compare_exchange.versioner(state, opened.record)()
    if opened.database.neighbours is not None and request.flag(MERGED):
        from pynori.server.sharding.merged_queries import plan_merged_query  # slow to import

        return await plan_merged_query(server, opened, query, find, raft_index)
    return await plan_query(
        opened.database,
        opened.indexes,
        query,
        server.scripts,
        server.clock,
        find,
        raft_index,
        opened.running_queries,
    )


def gather_or_close(execution: Execution, pieces: Iterator[bytes]) -> tuple[bytes, bool]:
    """Return the beginning of a response, and whether that is all of it. Close the execution if it fails."""
    try:
        return gather(pieces)
    except BaseException:
        execution.close()
        raise


def chain(first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    """Yield `first`, and then the pieces of `rest`."""
    yield first
    yield from rest


def delete_by_query(request: Request) -> Answer:
    """Start an operation that deletes the documents that a query finds."""
    query = from_body(request.json_object(), request.body)
    parsed(query)
    work = by_query.deletion(request.open_database().database)
    return start_by_query(request, query, work, "DeleteByQuery")


def patch_by_query(request: Request) -> Answer:
    """Start an operation that runs a script on the documents that a query finds."""
    query = patch_in_body(request)
    database = request.open_database().database
    threads = request.server.query_threads
    work = by_query.patching(database, parsed(query), query.exact_parameters, threads, request.flag("details"))
    return start_by_query(request, query, work, "UpdateByQuery")


def patch_in_body(request: Request) -> QueryRequest:
    body = request.json_object().get("Query")
    if isinstance(body, str):
        body = {"Query": body}
    if not isinstance(body, dict):
        raise InvalidArgument("the request body must have 'Query', a query object or a string")
    return replace(from_body(body, bytes(fields_of(request.body)["Query"])), patches=True)


def by_query_options(request: Request, query: QueryRequest) -> tuple[QueryRequest, by_query.ByQueryOptions]:
    """Return the query with the wait that the URL asks for, and the options of the operation."""
    options = by_query.ByQueryOptions(
        allow_stale=request.flag("allowstale"),
        details=request.flag("details"),
        operations_max=request.number("maxopspersec", 0),
    )
    if "staletimeout" in request.query and request.text("staletimeout"):
        query = replace(query, wait_ms=timespan_ms(request.text("staletimeout")))
    return query, options


def start_by_query(request: Request, query: QueryRequest, work: by_query.Work, kind: str) -> Response:
    """Start the operation. An error in the query's text is answered at once; the operation reports every other one."""
    opened = request.open_database()
    server = request.server
    query, options = by_query_options(request, query)
    waits = replace(
        Waits.of(request),
        index_names=request.texts("waitforspecificindexes"),
        needs_indexes=request.flag("throwontimeoutinwaitforindexes", True),
    )
    operation = request.start_operation(opened.operations, kind, query.text[:200], request.number("operationid", 0))

    async def run() -> None:
        killed = asyncio.ensure_future(operation.killed.wait())
        try:
            planned = await plan_request(request, query)
            reason = OperationCanceled(f"operation {operation.id} was cancelled on request")
            killed.add_done_callback(lambda _: planned.job.cancel(reason))
            result = await by_query.run(planned, server.query_threads, work, options, operation, server.clock)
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


async def stream(request: Request, query: QueryRequest) -> Answer:
    """Run a query, and stream its results in the format that the URL asks for.

    With `checkFirst`, a query that may fail at any result runs once before. Its error is then the response, instead of
    the end of a response with status 200.
    """
    form = stream_format(request)
    if form == "csv":
        return await stream_table(request, replace(query, streams=True, time_series_names=True))
    planned = await plan_request(request, replace(query, streams=True))
    may_fail_late = planned.plan.query.select is not None or planned.plan.query.filter is not None

    def first_run() -> None:
        with closing(planned.begin()) as first:
            deque(first.lines(), maxlen=0)

    if may_fail_late and request.flag("checkfirst"):
        await request.server.query_threads.run(first_run, planned.job)
        may_fail_late = False  # if it fails after all, the connection is cut

    def write(execution: Execution) -> Iterator[bytes]:
        pieces = execution.lines() if form == "jsonl" else execution.object_pieces()
        if form == "jsonl" and is_from_node(request):
            return with_failure_for_node(pieces, request.url)
        if may_fail_late:  # the scans of Pynori 0.1.0 overlook an error at the end
            return with_error_at_end(pieces, ERROR_ENDINGS[form], request.url)
        return pieces

    return await execute(request, planned, write, JSON_LINES if form == "jsonl" else JSON)


def stream_format(request: Request) -> str:
    """Return json, jsonl or csv."""
    form = request.text("format", "json").lower()
    if form not in ("json", "jsonl", "csv"):
        raise InvalidArgument(f"the query parameter 'format' must be json, jsonl or csv, got '{form[:40]}'")
    return form


def is_from_node(request: Request) -> bool:
    """Return whether the client is that for Node.js."""
    return request.fields.get(b"user-agent", b"").lower().startswith((b"node", b"undici"))


def with_error_at_end(pieces: Iterator[bytes], ending: bytes, url: str) -> Iterator[bytes]:
    """Yield the pieces of a stream. If a result fails, end the stream with its error, formatted by `ending`."""
    try:
        yield from pieces
    except (InvalidQuery, JavaScriptError, LimitExceeded) as error:
        leave_the_loop()  # on the event loop, the error may only mean that the query's time there is up
        known = as_pynori_error(error, url)
        yield ending % encode_json(f"{known.wire_name}: {known.message}")


def with_failure_for_node(pieces: Iterator[bytes], url: str) -> Iterator[bytes]:
    """Yield the pieces of a stream for Node's client, which overlooks both `Error` and a cut connection.

    A last line that is not JSON makes it raise an error, which quotes up to 20 characters. After a line break, the
    program could not catch that error.
    """
    try:
        yield from pieces
    except Exception as error:
        leave_the_loop()  # on the event loop, the error may only mean that the query's time there is up
        log.error("a streamed query failed: %s", as_pynori_error(error, url).message)
        yield NODE_FAILURE


async def stream_table(request: Request, query: QueryRequest) -> Answer:
    """Stream the results as CSV. Unless the URL names the columns, the query runs once before, to find them all.

    If that run has few results, it keeps them, and no second one is needed.
    """
    threads = request.server.query_threads
    named = request.texts("field")
    planned = await plan_request(request, query)

    def first_run() -> tuple[list[str], bytes | None]:
        with closing(planned.begin()) as first:
            return tables.survey(tables.rows_of(first.results(), first.series_names), not first.series_names)

    columns = named
    if not named:
        columns, whole_table = await threads.run(first_run, planned.job)
        if whole_table is not None:
            return Response(200, whole_table, CSV_FIELDS, CSV)

    def write(execution: Execution) -> Iterator[bytes]:
        rows = tables.rows_of(execution.results(), execution.series_names)
        return tables.lines_of((tables.chosen(row, named) for row in rows), columns)

    return await execute(request, planned, write, CSV, CSV_FIELDS)


def running(request: Request) -> Response:
    """Return the running queries of the database, by index."""
    now_ms = request.server.clock.monotonic_ms()
    by_index: dict[str, list[dict[str, Any]]] = {}
    for query in request.open_database().running_queries.all():
        by_index.setdefault(query.index_name, []).append(as_json(query, now_ms, wire_time(query.started)))
    return json_response(by_index)


def kill(request: Request) -> Response:
    """Cancel a running query."""
    queries = request.open_database().running_queries
    was_running = queries.kill(request.required("indexname"), request.number("id", 0))
    return Response(204 if was_running else 404)
