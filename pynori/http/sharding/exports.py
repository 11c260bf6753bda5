"""Streams the lines of `pynori export` from a sharded database.

Each shard sends pages of its documents in the order of their ids, then an empty page, and then the lines of its
attachments, counters, time series and revisions. The orchestrator merges the documents of all shards by id, and appends
the other lines shard by shard.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from functools import partial
from operator import itemgetter
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot, key_of

from pynori import limits
from pynori.documents.export.writing import exported_documents, exported_lines
from pynori.http.core.response import JSON_LINES, Response, StreamResponse
from pynori.http.core.stream import read_ahead
from pynori.http.handlers.exports import (
    collection_of,
    keeps_revisions,
    require_collection,
    rules_for,
    with_carried_rules,
)
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.runtime.net.calls import Items, Streamed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.transfer.sharding.exports import export_at_cut, facts_of, open_exports
from pynori.sharding.cuts import close_streams
from pynori.sharding.shards import together

CALL: Final = "export"
PAGE_SIZE_BYTES: Final = 256 * limits.KIB  # a shard ends a page when it has reached this size

Page = list[tuple[bytes, bytes]]  # the key and the JSON of some documents


async def export(orchestrator: Orchestrator) -> Response | StreamResponse:
    request = orchestrator.request
    if collection_of(request):
        asked = {"path": "/collections/stats", "query": "includeEmpty=true"}
        parts = await together(orchestrator.json(shard, **asked) for shard in orchestrator.map.all_shards())
        require_collection(request, [name for part in parts for name in part["Collections"]])
    record = request.server.state.records.shared(orchestrator.map.record_name)
    streams = await open_exports(request.server, orchestrator.map.name, CALL, collection_of(request))
    pieces = with_carried_rules(lambda: rules_for(request, record, facts_of(streams).history), _joined(streams))
    return await read_ahead(StreamResponse(pieces, JSON_LINES), 0)  # so that it closes the streams


async def _joined(streams: Sequence[Streamed]) -> AsyncGenerator[bytes]:
    try:
        async for lines in _merged_documents([stream.items for stream in streams]):
            yield lines
        for stream in streams:
            async for lines in stream.items:
                yield lines
    finally:
        await close_streams(streams)


async def _merged_documents(sources: list[Items]) -> AsyncIterator[bytes]:
    """Merge the shards' pages by key, and yield the documents as JSON lines. An empty page ends a shard's documents."""
    first_pages = await together(anext(source) for source in sources)
    pages: dict[Items, Page] = {source: page for source, page in zip(sources, first_pages, strict=True) if page}
    while pages:
        # No later page can have a key below the smallest of the last keys, so all rows up to it can be sent.
        last_key = min(page[-1][0] for page in pages.values())
        taken: Page = []
        for source, page in list(pages.items()):
            count = bisect_right(page, last_key, key=itemgetter(0))
            taken += page[:count]
            pages[source] = page[count:] or await anext(source)
            if not pages[source]:
                del pages[source]
        taken.sort(key=itemgetter(0))
        yield b"".join([json + b"\n" for _, json in taken])


async def serve_export(server: Server, opened: OpenDatabase, orders: Items, collection: str) -> Streamed:
    """Stream the pages of this shard's documents, an empty page, and then the other lines."""
    items_of = partial(_exported_items, collection=collection, all_revisions=keeps_revisions(opened))
    return await export_at_cut(server, opened, orders, items_of, collection)


def _exported_items(snapshot: DocumentSnapshot, collection: str, all_revisions: bool) -> Iterator[Any]:
    yield from _pages(snapshot, collection)
    yield []
    lines = bytearray()
    for line in exported_lines(snapshot, collection, all_revisions):
        lines += msgspec.json.encode(line) + b"\n"
        if len(lines) >= PAGE_SIZE_BYTES:
            yield bytes(lines)
            lines.clear()
    if lines:
        yield bytes(lines)


def _pages(snapshot: DocumentSnapshot, collection: str) -> Iterator[Page]:
    page: Page = []
    size_bytes = 0
    for document in exported_documents(snapshot, collection):
        json = document.json
        page.append((key_of(document.id), json))
        size_bytes += len(json)
        if size_bytes >= PAGE_SIZE_BYTES:
            yield page
            page = []
            size_bytes = 0
    if page:
        yield page
