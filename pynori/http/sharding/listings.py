"""Lists a sharded database's documents, revisions or conflicts by merging sorted streams from the shards.

Each shard reads one snapshot, and sends rows that consist of a sort key and JSON. The orchestrator merges the rows by
key, and cuts out the requested page. Etags are not comparable across shards, so "newest first" uses the time of the
last change.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from contextlib import aclosing, closing
from itertools import islice
from typing import Any, Final

from pynori_core.base import xxh3_64_of
from pynori_core.documents import DocumentSnapshot, SnapshotScan, key_of

from pynori import limits
from pynori.documents.conflict_check import require_whole_scan
from pynori.documents.database import Database
from pynori.documents.flagged_revisions import FlaggedSearch
from pynori.documents.kinds import Flag
from pynori.documents.revisions import json_of, moment_ticks
from pynori.documents.shortening import shortened
from pynori.documents.wire import LIMIT_KEY, REQUIRE_ALL_KEY, SCAN_KEY, SCAN_PAGE_KEYS
from pynori.errors import InvalidArgument, with_our_errors
from pynori.http.core.response import JSON_LINES, Answer, Response, StreamResponse, encode_json, etag_field
from pynori.http.core.stream import PAGE_SIZE_MAX, counts_for_limit, read_ahead
from pynori.http.handlers import collections, replication
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items, Streamed, close_items
from pynori.server.databases.open_database import OpenDatabase

CALL: Final = "listing"
CONFLICTS_CALL: Final = "check conflicts"
STEP_ROWS: Final = 1_024

Row = tuple[Any, bytes]  # a key, by which a shard's rows ascend, and JSON


# ---------------------------------------------------------------- on a shard


def _newest_first(last_modified: str) -> int:
    """Return a sort key that ascends as the time of the last change gets older."""
    return -moment_ticks(last_modified, "the time of a change")


def _documents(snapshot: DocumentSnapshot, scan: SnapshotScan, form: str, by_id: bool) -> Iterator[Row]:
    """Yield a row for each document of a scan. `form` is "whole", "metadata" or "preview"."""
    with scan:
        for head in iter(scan.next_head, None):
            json = snapshot.json(head.id, form == "metadata")
            assert isinstance(json, bytes), "the scan has found it in this snapshot"
            key = key_of(head.id) if by_id else _newest_first(head.last_modified)
            yield key, encode_json(shortened(json)) if form == "preview" else json


def _by_prefix(database: Database, count: int, form: str, prefix: str, options: list[str]) -> Iterator[Row]:
    matches, exclude, start_after = options
    with closing(database.snapshot()) as snapshot:
        scan = snapshot.by_prefix(prefix, matches=matches, exclude=exclude, start_after=start_after, count=count)
        yield from _documents(snapshot, scan, form, by_id=True)


def _recent(database: Database, count: int, form: str, name: str) -> Iterator[Row]:
    with closing(database.snapshot()) as snapshot:
        scan = snapshot.of_collection(name, count=count, descending=True) if name else snapshot.recent(count=count)
        yield from _documents(snapshot, scan, form, by_id=False)


def _oldest(database: Database, count: int, name: str) -> Iterator[Row]:
    """Yield a collection from its oldest change on. Equal times are merged in the order of generated ids."""
    with closing(database.snapshot()) as snapshot, snapshot.of_collection(name, count=count) as scan:
        for head in iter(scan.next_head, None):
            json = snapshot.json(head.id, False)
            assert isinstance(json, bytes), "the scan has found it in this snapshot"
            ticks = moment_ticks(head.last_modified, "the time of a change")
            yield ticks.to_bytes(8) + len(head.id).to_bytes(4) + key_of(head.id), json


def _revisions(database: Database, count: int, metadata_only: bool, flag: int, since_ticks: int) -> Iterator[Row]:
    search = FlaggedSearch(database.flagged_etags, Flag(flag), since_ticks, 0, count)
    with closing(database.snapshot()) as snapshot:
        for head in search.page(snapshot):
            yield _newest_first(head.last_modified), json_of(snapshot, head, metadata_only)


def _conflicts(database: Database, count: int) -> Iterator[Row]:
    after = ""
    while ids := database.conflicted(after, limits.CONFLICTS_STEP):
        for id in ids:
            yield key_of(id), encode_json(replication.summary(id, database.conflicts(id)))
        after = ids[-1]


_SOURCES: Final[dict[str, Callable[..., Iterator[Row]]]] = {
    "prefix": _by_prefix,
    "recent": _recent,
    "oldest": _oldest,
    "revisions": _revisions,
    "conflicts": _conflicts,
}


@with_our_errors
def _step(rows: Iterator[Row]) -> tuple[list[Row], bool]:
    """Return the next rows, and whether they are the last."""
    step_rows, size_bytes = [], 0
    for row in rows:
        step_rows.append(row)
        size_bytes += len(row[1])
        if len(step_rows) == STEP_ROWS or size_bytes > limits.MIB:
            return step_rows, False
    return step_rows, True


async def serve(opened: OpenDatabase, source: str, count: int, *arguments: Any) -> Any:
    """Return a shard's change vector, its number of conflicts and its first rows. Further rows follow as a stream."""
    database = opened.database
    state = (database.change_vector, database.conflict_count)
    rows = islice(_SOURCES[source](database, count, *arguments), count)
    first_rows, is_last = await asyncio.to_thread(_step, rows)

    async def rest() -> AsyncIterator[list[Row]]:
        is_last = False
        while not is_last:
            step_rows, is_last = await asyncio.to_thread(_step, rows)
            yield step_rows

    return (*state, first_rows) if is_last else Streamed((*state, first_rows), rest())


def check_conflicts(opened: OpenDatabase, collection: str, prefix: str) -> None:
    require_whole_scan(opened.database, collection, prefix)


# ---------------------------------------------------------------- on the orchestrator


class _ShardRows:
    """What one shard has sent, and has yet to send."""

    def __init__(self, result: Any) -> None:
        is_streamed = type(result) is Streamed
        self.vector, self.conflict_count, first = result.value if is_streamed else result
        self._rest: Items | None = result.items if is_streamed else None
        self._rows: deque[Row] = deque(first)

    async def next(self) -> Row | None:
        while not self._rows and self._rest is not None:
            if (taken := await anext(self._rest, None)) is None:
                await self.close()
            self._rows.extend(taken or ())
        return self._rows.popleft() if self._rows else None

    async def close(self) -> None:
        rest, self._rest = self._rest, None
        if rest is not None:
            await close_items(rest)


async def _merge_rows(parts: Sequence[_ShardRows], start: int, end: int) -> AsyncGenerator[bytes]:
    """Merge the rows of the shards by key, and yield the JSON of those from position `start` to before `end`."""
    try:
        firsts = [(await part.next(), position) for position, part in enumerate(parts)]
        heap = sorted((row[0], position, row[1]) for row, position in firsts if row is not None)
        for number in range(end):
            if not heap:
                return
            _, position, json = heapq.heappop(heap)
            if number >= start:
                yield json
            if (row := await parts[position].next()) is not None:
                heapq.heappush(heap, (row[0], position, row[1]))
    finally:
        await _close_lists(parts)


async def _open_lists(orchestrator: Orchestrator, *arguments: Any) -> list[_ShardRows]:
    """Have all shards begin a list at one cut. The caller closes the lists."""

    async def open_all() -> list[_ShardRows]:
        results = await orchestrator.shards.call_each(orchestrator.map.all_shards(), CALL, *arguments)
        return [_ShardRows(result) for result in results]

    return await orchestrator.at_cut(open_all, _close_lists)


async def _close_lists(parts: Sequence[_ShardRows]) -> None:
    for part in parts:
        await part.close()


async def newest(orchestrator: Orchestrator, name: str, count: int) -> AsyncGenerator[bytes]:
    """Return the JSON of the newest documents of a collection, or for an empty name of all collections."""
    return _merge_rows(await _open_lists(orchestrator, "recent", count, "whole", name), 0, count)


async def _listing(
    orchestrator: Orchestrator,
    source: str,
    *arguments: Any,
    size_max: int = PAGE_SIZE_MAX,
    as_lines: bool = False,
    limit: int | None = None,
    page_keys: tuple[str, str] = ("start", "pagesize"),
) -> Answer:
    """Respond with the page of a merged list that the request asks for. `limit` is the value of LIMIT_KEY."""
    request = orchestrator.request
    start_key, size_key = page_keys
    start = request.number(start_key, 0)
    end = min(start + request.number(size_key, size_max, 0, size_max), PAGE_SIZE_MAX)
    shards = orchestrator.map.all_shards()
    if collection := request.text(REQUIRE_ALL_KEY):
        await orchestrator.shards.call_each(shards, CONFLICTS_CALL, collection, request.text("startswith"))
    parts = await _open_lists(orchestrator, source, end, *arguments)
    etag = f"{xxh3_64_of(encode_json([part.vector for part in parts])):016x}"
    is_cached = source in ("prefix", "recent")
    if is_cached and request.has_cached(etag):
        await _close_lists(parts)
        return Response(304, fields=etag_field(etag))
    total = b'"TotalResults":%d,' % sum(part.conflict_count for part in parts) if source == "conflicts" else b""

    async def pieces() -> AsyncIterator[bytes]:
        separator = b""
        counted = 0
        yield b"" if as_lines else b'{%b"Results":[' % total
        async with aclosing(_merge_rows(parts, start, end)) as rows:
            async for json in rows:
                if limit is not None:
                    if counted == limit:
                        break
                    counted += counts_for_limit(json)
                yield json + b"\n" if as_lines else separator + json
                separator = b","
        yield b"" if as_lines else b"]}"

    response = StreamResponse(pieces(), fields=etag_field(etag) if is_cached else b"")
    if as_lines:
        response.content_type = JSON_LINES
    return await read_ahead(response, limits.STREAM_CHUNK_SIZE_BYTES)


async def documents(
    orchestrator: Orchestrator, form: str = "", as_lines: bool = False, limit: int | None = None
) -> Answer:
    """List documents by prefix, or the newest ones."""
    request = orchestrator.request
    form = form or ("metadata" if request.flag("metadataonly") else "whole")
    if "startswith" not in request.query:
        return await _listing(orchestrator, "recent", form, "", as_lines=as_lines, limit=limit)
    options = [request.text(name) for name in ("matches", "exclude", "startafter")]
    return await _listing(
        orchestrator, "prefix", form, request.text("startswith"), options, as_lines=as_lines, limit=limit
    )


async def stream(orchestrator: Orchestrator) -> Answer:
    format = to_lower(orchestrator.request.text("format", "json"))
    if format not in ("json", "jsonl"):
        raise InvalidArgument(f"query string value 'format' must be json or jsonl, got '{format[:40]}'")
    limit = orchestrator.request.number(LIMIT_KEY, 0) if LIMIT_KEY in orchestrator.request.query else None
    return await documents(orchestrator, "whole", as_lines=format == "jsonl", limit=limit)


async def collection(orchestrator: Orchestrator) -> Answer:
    return await _listing(orchestrator, "recent", "whole", orchestrator.request.required("name"))


def is_scan(orchestrator: Orchestrator) -> bool:
    """Return whether a streamed query is marked as the scan of a collection."""
    return SCAN_KEY in orchestrator.request.query


async def scan(orchestrator: Orchestrator) -> Answer:
    """List a collection, least recently changed first. A query would return it shard by shard."""
    return await _listing(orchestrator, "oldest", orchestrator.request.required(SCAN_KEY), page_keys=SCAN_PAGE_KEYS)


async def preview(orchestrator: Orchestrator) -> Answer:
    name = orchestrator.request.text("name")
    return await _listing(orchestrator, "recent", "preview", name, size_max=collections.PREVIEW_ROWS_MAX)


async def revisions_bin(orchestrator: Orchestrator) -> Answer:
    metadata_only = orchestrator.request.flag("metadataonly")
    return await _listing(orchestrator, "revisions", metadata_only, int(Flag.DELETE_REVISION), 0)


async def resolved_revisions(orchestrator: Orchestrator) -> Answer:
    request = orchestrator.request
    since = moment_ticks(request.text("since"), "'since'") if request.text("since") else 0
    return await _listing(orchestrator, "revisions", request.flag("metadataonly"), int(Flag.RESOLVED), since)


async def conflicts(orchestrator: Orchestrator) -> Answer:
    return await _listing(orchestrator, "conflicts")
