"""The routes of the Studio's data explorer on a sharded database. `handlers/exploring.py` describes them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from typing import Any, Final

import msgspec

from pynori.documents.shortening import shortened
from pynori.errors import IndexDoesNotExist
from pynori.http.core.response import JSON, Answer, Response, json_response
from pynori.http.core.stream import read_whole
from pynori.http.handlers import studio
from pynori.http.handlers.collections import PREVIEW_ROWS_MAX
from pynori.http.handlers.exploring import NEEDS_INDEX
from pynori.http.handlers.queries import CSV, query_in_body
from pynori.http.handlers.spooled_tables import SpooledTable
from pynori.http.sharding import aggregates, by_query, listings
from pynori.http.sharding import query_responses as responses
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.query_responses import Pieces, open_query, respond
from pynori.letters import to_lower
from pynori.limits import BY_QUERY_BATCH, FREQUENT_VALUES_DOCUMENTS_MAX, QUERY_PIECES_SIZE_BYTES
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest
from pynori.rql.ast import SourceKind
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.sharding.queries.page import ShardedQuery

PROGRESS_CALL: Final = "query progress"


async def page(orchestrator: Orchestrator) -> Answer:
    query_request = query_in_body(orchestrator.request)
    if aggregates.handles(orchestrator, query_request):
        return await _page_of_aggregates(orchestrator, query_request)
    query = await _open(orchestrator, query_request, PREVIEW_ROWS_MAX)
    if query is None:
        return json_response(NEEDS_INDEX)
    results = []
    async with aclosing(query):
        async for batch in query.results():
            results += await asyncio.to_thread(list, map(shortened, batch))
    facts = query.facts
    progress = {} if query.plan.requirements is None else await _progress_of(orchestrator, facts.index_name)
    return json_response({"Results": results, "TotalResults": facts.total, "IsStale": facts.is_stale, **progress})


async def _page_of_aggregates(orchestrator: Orchestrator, asked: QueryRequest) -> Response:
    """Return a page of groups, with the index's progress over all shards instead of only the merging shard's."""
    response = await read_whole(await aggregates.respond(orchestrator, asked))
    members = msgspec.json.decode(response.body, type=dict[str, msgspec.Raw])
    if "IndexedDocuments" not in members:
        return response
    progress = await _progress_of(orchestrator, msgspec.json.decode(members["IndexName"]))
    return Response(200, msgspec.json.encode(members | progress))


async def values(orchestrator: Orchestrator) -> Answer:
    from pynori.documents.frequencies import Frequencies

    query_request = query_in_body(orchestrator.request)
    if aggregates.handles(orchestrator, query_request):
        return await aggregates.respond(orchestrator, query_request)
    query = await _open(orchestrator, query_request, FREQUENT_VALUES_DOCUMENTS_MAX)
    if query is None:
        return json_response(NEEDS_INDEX)
    frequencies = Frequencies()
    frequencies.is_stale = query.facts.is_stale
    async with aclosing(query):
        async for batch in query.results():
            await asyncio.to_thread(frequencies.add_lines, [responses.as_lines(batch)])
    return Response(200, await asyncio.to_thread(frequencies.to_json))


async def _open(orchestrator: Orchestrator, asked: QueryRequest, results_max: int) -> ShardedQuery | None:
    """Open a query, or return None if it needs an automatic index that does not exist."""
    asked = replace(asked, page_size=min(asked.page_size, results_max), creates_index=False, allows_stale=True)
    try:
        return await open_query(orchestrator, asked)
    except IndexDoesNotExist:
        if parsed(asked).source.kind is SourceKind.INDEX:
            raise
        return None


async def _progress_of(orchestrator: Orchestrator, index_name: str) -> dict[str, Any]:
    """Return the name and the status of an automatic index, and how many documents it has read."""
    parts = list(filter(None, await orchestrator.shards.call_each(orchestrator.map.shards, PROGRESS_CALL, index_name)))
    if not parts:
        return {}
    status = next((status for status, _ in parts if status != "Running"), "Running")
    return {"IndexName": index_name, "IndexStatus": status, "IndexedDocuments": sum(count for _, count in parts)}


async def preview(orchestrator: Orchestrator) -> Response:
    request = orchestrator.request
    query_request = studio.query_or_patch_in_body(request)
    async with aclosing(await by_query.open_for_ids(request.server, orchestrator.shards, query_request)) as query:
        studio.check_previewed(query.plan.query, query.finds_groups)
        return await studio.preview_of(by_query.id_batches(query, BY_QUERY_BATCH), query.facts.is_stale)


async def export(orchestrator: Orchestrator) -> Answer:
    from pynori.queries.results.files import validate_format

    request = orchestrator.request
    count = request.number("pagesize", PAGE_SIZE_MAX, 0, PAGE_SIZE_MAX)
    form = validate_format(to_lower(request.text("format", "json")))

    async def read() -> AsyncGenerator[list[bytes]]:
        batch: list[bytes] = []
        size_bytes = 0
        async with aclosing(await listings.newest(orchestrator, request.text("name"), count)) as documents:
            async for json in documents:
                batch.append(json)
                size_bytes += len(json)
                if size_bytes >= QUERY_PIECES_SIZE_BYTES:
                    yield batch
                    batch = []
                    size_bytes = 0
        if batch:
            yield batch

    async def write_json() -> Pieces:
        yield b'{"Results":['
        async for piece in responses.joined(read()):
            yield piece
        yield b"]}"

    if form == "csv":
        table = SpooledTable(request.server, orchestrator.map.record_name)
        async with aclosing(read()) as results:
            return await table.respond_after(responses.spool(table, results, ()), CSV)
    return await respond(write_json(), JSON)


def register(server: Server) -> None:
    def progress(opened: OpenDatabase, index_name: str) -> tuple[str, int] | None:
        index = opened.indexes.get(index_name)
        return None if index is None else (index.status, index.progress.map_attempts)

    server.sharding.calls.register(PROGRESS_CALL, progress)
