"""The HTTP routes of queries: run one, stream its results, delete or patch what it finds, list and cancel running ones.

The engine finishes a short query whose results are native (`queries/pipeline/`). Python runs the pipeline of any
other: on the event loop while that is quick, and otherwise in a thread. A short response is sent at once, a long one as
a stream, and an unchanged one as status 304. The routes that stream do the same, except that they never respond with
304.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import product
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.plans import Call, Finished, LeftToPython, is_metadata_only

from pynori.documents.wire import STAMP_FIELD
from pynori.errors import (
    IndexDoesNotExist,
    InvalidArgument,
    InvalidQuery,
    JavaScriptError,
    LimitExceeded,
    OperationCanceled,
    RequestTimeout,
)
from pynori.http.core import official_clients
from pynori.http.core.barriers import needs_cut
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
    settle,
    tagged_response,
)
from pynori.http.core.shapes import as_pynori_error
from pynori.http.handlers import compare_exchange
from pynori.http.handlers.save_waits import Waits
from pynori.http.handlers.spooled_tables import SpooledTable
from pynori.letters import to_lower
from pynori.limits import QUERY_WAIT_MS_DEFAULT
from pynori.queries import by_query
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.json_text import fields_of
from pynori.queries.pipeline.cache import ClusterValues, Flags, Pipelines
from pynori.queries.pipeline.held import stamp_of
from pynori.queries.pipeline.planned import PlannedQuery, plan_query
from pynori.queries.pipeline.stages import QueryResponse
from pynori.queries.pipeline.streams import as_lines, as_object
from pynori.queries.plan.planner import explanation
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest, from_body, parameters_from_text
from pynori.queries.results import tables
from pynori.queries.results.execution import Execution
from pynori.queries.running import as_json
from pynori.queries.sources import describe_source
from pynori.queries.threads import TooLongForTheLoop, WouldBlock, gather, leave_the_loop, threaded
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.durations import timespan_ms

if TYPE_CHECKING:
    from pynori.queries.context import QueryContext
    from pynori.queries.facts import Facts
    from pynori.server.databases.open_database import OpenDatabase
    from pynori.server.server import Server


NO_CACHE: Final = b"Cache-Control: no-cache\r\n"  # a client has to ask again each time, though it sees no change
STAMP_KEY: Final = STAMP_FIELD.lower().encode()
MERGED: Final = "merged"  # a query key with which a shard merges the groups, facets or suggestions of all shards
CSV: Final = b"text/csv; charset=utf-8"
CSV_FIELDS: Final = b'Content-Disposition: attachment; filename="results.csv"\r\n'
ERROR_ENDINGS: Final = {"json": b'],"Error":%b}', "jsonl": b'{"Error":%b}\n'}  # of a stream whose result has failed
NODE_FAILURE: Final = b"Failed, see the log"

log = logging.getLogger("pynori.http")

FORMAT_OPTION = re.compile(r"(?:^|&)format=[^&]*")
TRACEPARENT = re.compile(rb"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-")

RESULTS: Final = "results"  # the form of a response that is not a stream; those of streams are "json" and "jsonl"
USUAL_FLAGS: Final = {
    (metadata_only, wants_names, is_stream): Flags(metadata_only, wants_names, is_stream)
    for metadata_only, wants_names, is_stream in product((False, True), repeat=3)
}


class Begun(msgspec.Struct):
    """The beginning of a response. Unless `rest` is None, the query is still open, and has to be closed."""

    first: bytes
    fields: bytes = b""
    status: int = 200
    rest: Iterator[bytes] | None = None
    close: Callable[[], None] = lambda: None


def post(request: Request) -> Reply:
    """Run the query in the request body."""
    metadata_only = is_metadata_only(request.query_text)
    if metadata_only is None:
        return run_with_any_options(request, request.body, RESULTS)
    wants_names = "addtimeseriesnames=true" in to_lower(request.query_text).split("&")
    return run_query(request, request.body, USUAL_FLAGS[metadata_only, wants_names, False], RESULTS)


def get(request: Request) -> Reply:
    """Run the query in the URL."""
    return run_with_any_options(request, body_for_url(request), RESULTS)


def post_stream(request: Request) -> Reply:
    """Run the query in the request body, and stream its results as JSON, JSON Lines or CSV."""
    metadata_only = is_metadata_only(FORMAT_OPTION.sub("", request.query_text))
    form = stream_format(request)
    if metadata_only is None or form == "csv":
        return run_with_any_options(request, request.body, form)
    return run_query(request, request.body, USUAL_FLAGS[metadata_only, request.flag("addtimeseriesnames"), True], form)


def get_stream(request: Request) -> Reply:
    """Run the query in the URL, and stream its results as JSON, JSON Lines or CSV."""
    return run_with_any_options(request, body_for_url(request), stream_format(request))


def run_with_any_options(request: Request, body: bytes, form: str) -> Reply:
    flags = flags_of(request)._replace(streams=form != RESULTS)
    if form == "csv" or flags.debug in ("explain", "source") or request.flag(MERGED) or request.flag("checkfirst"):
        return run_as_sent(request, form)
    return run_query(request, body, flags, form)


def run_query(request: Request, body: bytes, flags: Flags, form: str) -> Reply:
    """Run the query in `body`, with its literals as parameters."""
    server = request.listener.server
    pipelines = pipelines_of(server, request.open_database())
    if request.is_routed and b"cmpxchg" in body.lower():
        return run_as_sent(request, form)
    if pipelines.database.cold_reads.are_likely:  # a read may wait for the disk, which the event loop must not
        outcome: Finished | Call | asyncio.Future[Finished] | None = pipelines.read_call(body, flags)
    else:
        cached_etag = request.fields.get(b"if-none-match") if form == RESULTS else None
        workers = server.query_threads.workers
        # The earlier queries of a multi-get make the loop seem busy. Suspending it pays only for a slow query.
        outcome = pipelines.try_run(body, flags, None if request.is_inner else workers, cached_etag)
        if request.is_inner and isinstance(outcome, Call) and outcome.entry.is_slow and not outcome.needs_thread:
            outcome = pipelines.try_run(body, flags, workers, cached_etag)
    if isinstance(outcome, Finished):
        return finished_response(request, pipelines, form, outcome)
    if outcome is None:
        return run_as_sent(request, form)
    if isinstance(outcome, Call):
        return run_call(request, pipelines, outcome, form)
    go_on = partial(go_on_after_worker, request, pipelines, form)
    return Deferred(outcome, partial(finished_response, request, pipelines, form), go_on)


def pipelines_of(server: Server, opened: OpenDatabase) -> Pipelines:
    """Return the pipelines of a database. At their first use, they get the server's scheduler and its values."""
    pipelines = opened.pipelines
    if pipelines.turns is None:
        pipelines.turns = server.query_threads.shares.turns
        find = compare_exchange.finder(server.state, opened.name)
        pipelines.cluster_values = ClusterValues(find, compare_exchange.versioner(server.state, opened.record))
    return pipelines


def finished_response(request: Request, pipelines: Pipelines, form: str, finished: Finished) -> Response:
    if pipelines.running.is_notable(finished.taken_ms, finished.result_count):
        pipelines.report_finished(finished, trace_id_of(request))
    if form == "jsonl":
        return Response(200, as_lines(finished.body), b"", JSON_LINES)
    if form == "json":
        return Response(200, as_object(finished.body), b"", JSON)
    response = tagged_response(request, finished.body, str(finished.etag))
    if finished.is_volatile:
        response.fields += NO_CACHE
    if STAMP_KEY in request.fields:
        response.fields += stamp_field(stamp_of(pipelines.database, finished.last_etag))
    return response


def stamp_of_query(planned: PlannedQuery, context: QueryContext) -> str:
    """Return the stamp of the documents that an open query reads. Any thread may call this."""
    stamp = planned.stamp_of_shards
    return stamp_of(context.database, context.facts.last_etag) if stamp is None else stamp


def stamp_field(stamp: str) -> bytes:
    """Return the header field that says which documents a query has read."""
    return f"{STAMP_FIELD}: {stamp}\r\n".encode() if stamp else b""


async def go_on_after_worker(request: Request, pipelines: Pipelines, form: str, error: BaseException) -> Answer:
    """Run the pipeline of a call at which a worker's native stage has given up. Raise any other error."""
    if not isinstance(error, LeftToPython):
        raise error
    return await settle(run_call(request, pipelines, error.args[0], form))


def run_call(request: Request, pipelines: Pipelines, call: Call, form: str) -> Reply:
    """Run the pipeline of a call, at once if that neither waits nor takes long."""
    try:
        planned = PlannedQuery.of_call(pipelines, call)
    except InvalidQuery:
        return run_as_sent(request, form)
    planned.trace_id = trace_id_of(request)
    if not planned.may_begin_at_once:
        return wait_and_run(request, planned, form, needs_thread=False)
    planned.is_listed = False
    try:
        begun = request.server.query_threads.run_on_loop(planned, partial(begin_response, request, planned, form))
    except TooLongForTheLoop as error:
        return wait_and_run(request, planned, form, needs_thread=not isinstance(error, WouldBlock))
    except Exception as error:
        if isinstance(error, InvalidQuery) and planned.has_lifted_literals:
            return run_as_sent(request, form)
        planned.report_if_notable()
        raise
    if begun.rest is None:
        planned.report_if_notable()
    else:
        planned.list_as_running()
    return answer_of(request, planned, begun, JSON_LINES if form == "jsonl" else JSON)


async def wait_and_run(request: Request, planned: PlannedQuery, form: str, needs_thread: bool) -> Answer:
    planned.is_listed = True
    try:
        await with_known_indexes(request, planned.wait)
        return await run_planned(request, planned, form, needs_thread)
    except InvalidQuery:
        if not planned.has_lifted_literals:
            raise
    return await run_as_sent(request, form)


async def run_as_sent(request: Request, form: str) -> Answer:
    """Run a query that is long or unusual, or whose error has to be worded for the text that was sent."""
    query = query_in_url(request) if request.method == "GET" else query_in_body(request)
    if form != RESULTS:
        return await stream(request, query)
    if query.debug == "source":
        pipelines = pipelines_of(request.server, request.open_database())
        source = await with_known_indexes(request, partial(describe_source, pipelines, query))
        return json_response({"Results": [msgspec.to_builtins(source)]})
    planned = await plan_request(request, query)
    if query.debug == "explain":
        return json_response({"Results": explanation(planned.plan, planned.scans)})
    return await run_planned(request, planned, form)


async def run_planned(
    request: Request, planned: PlannedQuery, form: str, needs_thread: bool = False, is_checked: bool = False
) -> Answer:
    begin = partial(begin_response, request, planned, form, is_checked)
    begun = await request.server.query_threads.answer(planned, begin, needs_thread)
    return answer_of(request, planned, begun, JSON_LINES if form == "jsonl" else JSON)


def begin_response(request: Request, planned: PlannedQuery, form: str, is_checked: bool = False) -> Begun:
    """Open a query, and write the beginning of its response. `is_checked`: a stream has run once without an error."""
    context = planned.open()
    if form != RESULTS:
        response = planned.respond(context)
        return begin_writing(response, stream_pieces(request, planned, response, form, is_checked))
    etag = str(context.facts.result_etag)
    fields = etag_field(etag) + (NO_CACHE if planned.shape.is_volatile else b"")
    if STAMP_KEY in request.fields:
        fields += stamp_field(stamp_of_query(planned, context))
    if request.has_cached(etag):
        context.close()
        return Begun(b"", fields, 304)
    response = planned.respond(context)
    return begin_writing(response, response.pieces(), fields)


def begin_writing(response: QueryResponse, pieces: Iterator[bytes], fields: bytes = b"") -> Begun:
    """Gather the first pieces of a response. Close the query if that fails, or if they are all."""
    try:
        first, has_ended = gather(pieces) if isinstance(response, Execution) else (b"".join(pieces), True)
    except BaseException:
        response.close()
        raise
    if not has_ended:
        return Begun(first, fields, 200, pieces, response.close)
    response.close()
    return Begun(first, fields)


def answer_of(request: Request, planned: PlannedQuery, begun: Begun, content_type: bytes) -> Answer:
    if begun.rest is None:
        return Response(begun.status, begun.first, begun.fields, content_type)
    pieces = threaded(request.server.query_threads, chain(begun.first, begun.rest), begun.close, planned.job)
    return StreamResponse(pieces, content_type, begun.fields)


def query_in_body(request: Request) -> QueryRequest:
    return with_flags(request, from_body(request.json_object(), request.body))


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
    field = request.fields.get(b"traceparent")
    match = None if field is None else TRACEPARENT.match(field)
    return "" if match is None else match[1].decode()


def with_flags(request: Request, query: QueryRequest) -> QueryRequest:
    """Return the query with the options of the URL, and with the id of its trace."""
    if trace_id := trace_id_of(request):
        query = replace(query, trace_id=trace_id)
    return replace(query, **flags_of(request)._asdict()) if request.query else query


def flags_of(request: Request) -> Flags:
    debug = to_lower(request.text("debug"))
    if debug not in ("", "entries", "explain", "source"):
        raise InvalidArgument(f"the query parameter 'debug' must be entries, explain or source, got '{debug[:40]}'")
    metadata_only = request.flag("metadataonly")
    return Flags(metadata_only, request.flag("addtimeseriesnames"), False, debug, request.flag("nativestages", True))


async def execute(
    request: Request,
    planned: PlannedQuery,
    write: Callable[[Execution], Iterator[bytes]],
    content_type: bytes,
    fields: bytes = b"",
) -> Answer:
    """Execute a query, whose response `write` yields in pieces. It is streamed unless it is short."""

    def begin() -> Begun:
        execution = planned.begin()
        try:
            pieces = write(execution)
        except BaseException:
            execution.close()
            raise
        return begin_writing(execution, pieces, fields)

    return answer_of(request, planned, await request.server.query_threads.answer(planned, begin), content_type)


async def with_known_indexes[T](request: Request, plan: Callable[[], Awaitable[T]]) -> T:
    """Plan a query. If its index is unknown, catch up with the cluster, which may have it, and try again."""
    try:
        return await plan()
    except IndexDoesNotExist:
        if not await request.server.databases.catch_up(request.database_name):
            raise
    return await plan()


async def plan_request(request: Request, query: QueryRequest) -> PlannedQuery:
    return await with_known_indexes(request, partial(plan_request_now, request, query))


async def plan_request_now(request: Request, query: QueryRequest) -> PlannedQuery:
    server = request.server
    if request.is_routed and reads_cluster_state(query.text):
        await server.databases.catch_up("")  # the client may have written a value through another node
    opened = request.open_database()
    pipelines = pipelines_of(server, opened)
    if is_merged(request):
        from pynori.server.sharding.merged_queries import plan_merged_query  # slow to import

        return await plan_merged_query(server, opened, query, needs_cut(request))
    return await plan_query(pipelines, query)


def is_merged(request: Request) -> bool:
    """Return whether an orchestrator has asked this shard to run a query over all shards."""
    return request.flag(MERGED) and request.open_database().database.neighbours is not None


def chain(first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    """Yield `first`, and then the pieces of `rest`."""
    yield first
    yield from rest


def delete_by_query(request: Request) -> Answer:
    """Start an operation that deletes the documents that a query finds."""
    query = from_body(request.json_object(), request.body)
    work = by_query.work_for(request.open_database().database, query, None, request.flag("details"))
    return start_by_query(request, query, work, "DeleteByQuery")


def patch_by_query(request: Request) -> Answer:
    """Start an operation that runs a script on the documents that a query finds."""
    query = patch_in_body(request)
    database = request.open_database().database
    threads = request.server.query_threads
    work = by_query.work_for(database, query, threads, request.flag("details"))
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
        return await stream_table(request, as_table_query(query))
    planned = await plan_request(request, replace(query, streams=True))

    def first_run() -> None:
        with closing(planned.rehearse()) as first:
            deque(first.lines(), maxlen=0)

    is_checked = may_fail_late(planned) and request.flag("checkfirst")
    if is_checked:
        await rehearsal(request, planned, first_run)
    return await run_planned(request, planned, form, is_checked=is_checked)


async def rehearsal[T](request: Request, planned: PlannedQuery, first_run: Callable[[], T]) -> T:
    """Do the first of two runs of a query in a thread. After an error there is no second."""
    try:
        return await request.server.query_threads.run(first_run, planned.job)
    except Exception:
        planned.close()
        raise


def may_fail_late(planned: PlannedQuery) -> bool:
    return planned.plan.query.select is not None or planned.plan.query.filter is not None


def stream_pieces(
    request: Request, planned: PlannedQuery, response: QueryResponse, form: str, is_checked: bool
) -> Iterator[bytes]:
    """Return the pieces of a stream. If one that was checked fails after all, the connection is cut."""
    pieces = response.lines() if form == "jsonl" else response.object_pieces()
    if form == "jsonl" and official_clients.is_node(request.fields):
        return with_failure_for_node(pieces, request.url)
    if may_fail_late(planned) and not is_checked:  # A download would take the error for its last line.
        return with_error_at_end(pieces, ERROR_ENDINGS[form], request.url)
    return pieces


def stream_format(request: Request) -> str:
    """Return json, jsonl or csv."""
    form = to_lower(request.text("format", "json"))
    if form not in ("json", "jsonl", "csv"):
        raise InvalidArgument(f"the query parameter 'format' must be json, jsonl or csv, got '{form[:40]}'")
    return form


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


def as_table_query(query: QueryRequest) -> QueryRequest:
    """Return the query of a CSV stream. It always waits for its index, because CSV has no place for `IsStale`."""
    wait_ms = QUERY_WAIT_MS_DEFAULT if query.wait_ms is None else query.wait_ms
    return replace(query, streams=True, time_series_names=True, wait_ms=wait_ms)


def check_table_is_current(facts: Facts) -> None:
    """Raise RequestTimeout if the query of a CSV stream has waited in vain."""
    if facts.is_stale:
        raise RequestTimeout(f"the index '{facts.index_name}' is still stale after the timeout. Retry, or wait longer.")


async def stream_table(request: Request, query: QueryRequest) -> Answer:
    """Stream the results as CSV. Unless the URL names the columns, the query runs once before, to find them all.

    If that run has few results, it keeps them, and no second one is needed. Neither is one if it might differ.
    """
    named = request.texts("field")
    planned = await plan_request(request, query)
    if not named and (planned.shape.is_volatile or is_merged(request)):
        return await stream_spooled_table(request, planned)

    def first_run() -> tuple[list[str], bytes | None]:
        with closing(planned.rehearse()) as first:
            check_table_is_current(first.facts)
            return tables.survey(tables.rows_of(first.results(), first.series_names), not first.series_names)

    columns = named
    if not named:
        columns, whole_table = await rehearsal(request, planned, first_run)
        if whole_table is not None:
            planned.close()
            return Response(200, whole_table, CSV_FIELDS, CSV)

    def write(execution: Execution) -> Iterator[bytes]:
        check_table_is_current(execution.facts)
        rows = tables.rows_of(execution.results(), execution.series_names)
        return tables.lines_of((tables.chosen(row, named) for row in rows), columns)

    return await execute(request, planned, write, CSV, CSV_FIELDS)


async def stream_spooled_table(request: Request, planned: PlannedQuery) -> Answer:
    """Stream the results of a single run as CSV, for a query that reads more than its moment."""
    table = SpooledTable(request.server, request.database_name)

    def spool() -> None:
        with closing(planned.begin()) as execution:
            check_table_is_current(execution.facts)
            table.add(execution.results(), execution.series_names)

    return await table.respond_after(request.server.query_threads.run(spool, planned.job), CSV, CSV_FIELDS)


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
