"""Writes the results of a sharded query as a response: whole, or as a stream of JSON, JSON Lines or CSV."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from functools import partial
from itertools import islice
from typing import Any

from pynori.documents.wire import IS_CUT
from pynori.errors import InvalidQuery, JavaScriptError, LimitExceeded, ShardMoved
from pynori.http.core.barriers import needs_cut
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Response, StreamResponse, encode_json
from pynori.http.core.shapes import as_pynori_error
from pynori.http.handlers.queries import NODE_FAILURE, log
from pynori.http.handlers.spooled_tables import SpooledTable
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.query_parts import open_on_loop, plan_without_index
from pynori.limits import QUERY_PIECES_SIZE_BYTES
from pynori.queries.request import QueryRequest, cut_size_in
from pynori.queries.results import tables
from pynori.queries.results.includes import IncludeClause
from pynori.runtime.time.clock import Clock
from pynori.server.sharding.read_cuts import open_at_cut
from pynori.sharding.queries.members import further_members, included_documents
from pynori.sharding.queries.page import ShardedQuery, needed_shards
from pynori.sharding.shards import together

Pieces = AsyncGenerator[bytes]
Results = AsyncIterator[list[bytes]]  # in batches, of which none is empty


async def open_query(orchestrator: Orchestrator, request: QueryRequest) -> ShardedQuery:
    """Open a query of documents on the shards. The caller must close it."""
    server = orchestrator.request.server
    plan, values = await plan_without_index(server, orchestrator.map.record_name, request)

    async def open_parts(sent: QueryRequest) -> ShardedQuery:
        query = ShardedQuery(orchestrator.shards, orchestrator.map, sent, plan, values, wants_ids=False)
        await query.open(None if sent.moment_id else partial(open_on_loop, server, sent))
        return query

    if not needs_cut(orchestrator.request):
        return await open_parts(request)
    members = needed_shards(orchestrator.map, request, plan)
    return await open_at_cut(orchestrator.shards, server.rand, request, members, open_parts)


async def respond(pieces: Pieces, content_type: bytes, fields: bytes = b"") -> Answer:
    """Return a response with these pieces. It is streamed unless it is short, so an early error is the response."""
    first, has_ended = await _gather(pieces)
    if has_ended:
        return Response(200, first, fields, content_type)
    return StreamResponse(_Rest(first, pieces), content_type, fields)


async def _gather(pieces: Pieces) -> tuple[bytes, bool]:
    """Return the next pieces, and whether they were the last."""
    held = []
    size_bytes = 0
    async for piece in pieces:
        held.append(piece)
        size_bytes += len(piece)
        if size_bytes >= QUERY_PIECES_SIZE_BYTES:
            return b"".join(held), False
    return b"".join(held), True


class _Rest(AsyncIterator[bytes]):
    """The chunks of a response that has begun. Unlike a generator, it closes them even if it has never been read."""

    def __init__(self, first: bytes, pieces: Pieces) -> None:
        self._first = first
        self._pieces = pieces

    async def __anext__(self) -> bytes:
        chunk, self._first = self._first, b""
        if not chunk:
            chunk, _ = await _gather(self._pieces)
        if not chunk:
            raise StopAsyncIteration
        return chunk

    async def aclose(self) -> None:
        await self._pieces.aclose()


async def closing_query(query: ShardedQuery, pieces: Pieces) -> Pieces:
    """Yield the pieces, and close the query after them."""
    try:
        async with aclosing(pieces):
            async for piece in pieces:
                yield piece
    finally:
        await query.aclose()


# ---------------------------------------------------------------- JSON


async def joined(results: Results) -> Pieces:
    """Yield the results with commas between them."""
    separator = b""
    async for batch in results:
        yield separator + b",".join(batch)
        separator = b","


async def _results_up_to(query: ShardedQuery, size_bytes_max: int) -> Results:
    """Yield the results up to the one that reaches a size, and note if there would be more."""
    size_bytes = 0
    async for batch in query.results():
        for position, result in enumerate(batch):
            if size_bytes and size_bytes >= size_bytes_max:
                query.facts.more[IS_CUT] = True
                if position:
                    yield batch[:position]
                return
            size_bytes += len(result)
        yield batch


async def whole(query: ShardedQuery, request: QueryRequest, clock: Clock, began_ms: float) -> Pieces:
    """Yield the response of /queries."""
    cut_size_bytes = cut_size_in(request.parameters)
    yield b'{"Results":['
    async for piece in joined(query.results() if cut_size_bytes is None else _results_up_to(query, cut_size_bytes)):
        yield piece
    yield b'],"Includes":{'
    members = {}
    if query.has_members:
        parts = await together(cursor.members() for cursor in query.cursors)
        await query.close_parts()
        async for piece in included_documents(query.shards, parts, query.included_source):
            yield piece
        members = await further_members(query.shards, parts, query.included_source)
    yield _ending(query, members, clock, began_ms)


def whole_at_once(query: ShardedQuery, clock: Clock, began_ms: float) -> bytes | None:
    """Return the pieces of `whole` together, if they need no further call and are short."""
    results = query.ready_results()
    if results is None or sum(map(len, results)) >= QUERY_PIECES_SIZE_BYTES:
        return None
    return b'{"Results":[%b],"Includes":{%b' % (b",".join(results), _ending(query, {}, clock, began_ms))


def _ending(query: ShardedQuery, members: dict[str, Any], clock: Clock, began_ms: float) -> bytes:
    """Return what follows the last included document."""
    paths = IncludeClause(query.plan.query).paths if query.plan.query.includes else ()
    return b"}," + encode_json(query.facts.ending(paths, clock, began_ms) | members | query.facts.more)[1:]


async def stream_object(query: ShardedQuery, clock: Clock) -> Pieces:
    """Yield the response of /streams/queries as one JSON object."""
    yield encode_json(query.facts.stream_start(clock))[:-1] + b',"Results":['
    async for piece in joined(query.results()):
        yield piece
    yield b"]}"


async def stream_lines(query: ShardedQuery, clock: Clock) -> Pieces:
    """Yield the response of /streams/queries as JSON Lines."""
    yield b'{"Stats":%b}\n' % encode_json(query.facts.stream_start(clock))
    async for batch in query.results():
        yield as_lines(batch)


def as_lines(results: Sequence[bytes]) -> bytes:
    return b'{"Item":%b}\n' % b'}\n{"Item":'.join(results)


async def with_error_at_end(pieces: Pieces, ending: bytes, request: Request) -> Pieces:
    """End a failing stream with its error. It is the asynchronous form of the function in `handlers/queries.py`."""
    try:
        async for piece in pieces:
            yield piece
    except (InvalidQuery, JavaScriptError, LimitExceeded) as error:
        known = as_pynori_error(error, request.url)
        yield ending % encode_json(f"{known.wire_name}: {known.message}")


async def with_failure_for_node(pieces: Pieces, request: Request) -> Pieces:
    """End a failing stream so that the Node.js client notices. See the same function in `handlers/queries.py`."""
    size_bytes = 0
    try:
        async for piece in pieces:
            size_bytes += len(piece)
            yield piece
    except Exception as error:
        if isinstance(error, ShardMoved) and size_bytes < QUERY_PIECES_SIZE_BYTES:
            raise  # `respond` has sent nothing yet, so the request starts again.
        log.error("a streamed query failed: %s", as_pynori_error(error, request.url).message)
        yield NODE_FAILURE


# ---------------------------------------------------------------- CSV


async def spool(table: SpooledTable, results: Results, series_names: Sequence[str]) -> None:
    """Add all results to a table."""
    async for batch in results:
        await asyncio.to_thread(table.add, batch, series_names)


async def table(results: Results, series_names: Sequence[str], columns: Sequence[str]) -> Pieces:
    """Yield the results as CSV with the given columns."""
    heading = list(tables.lines_of((), columns))

    def write(batch: list[bytes]) -> bytes:
        rows = (tables.chosen(cells, columns) for cells in tables.rows_of(batch, series_names))
        return b"".join(islice(tables.lines_of(rows, columns), len(heading), None))

    yield b"".join(heading)
    async for batch in results:
        yield await asyncio.to_thread(write, batch)
