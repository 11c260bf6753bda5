"""The routes that read revisions: those of a document, by change vector, in the bin, and included in a load.

Each route first tries to build a small response on the event loop. If the revisions are many or large, or reads may
wait for the disk, `streamed` reads them in a thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any

from pynori_core.bulk import write_history, write_revisions
from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.database import Database
from pynori.documents.flagged_revisions import FlaggedSearch
from pynori.documents.kinds import Flag, Kind
from pynori.documents.other_shards import Neighbours
from pynori.documents.revisions import NO_LIMIT, history, included_revisions, json_of, moment_ticks
from pynori.errors import with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Reply, Response, StreamResponse, json_response, settle
from pynori.http.core.stream import PAGE_SIZE_MAX, read_ahead
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, LOOP_EXTENSIONS_MAX, LOOP_ITEMS_MAX, STREAM_CHUNK_SIZE_BYTES
from pynori.queries.json_text import fields_of
from pynori.queries.results.includes import ids_at
from pynori.queries.threads import gather
from pynori.rql.ast import split_path
from pynori.runtime.scheduling import gil

# Finds heads of revisions, None for a missing one, and their total if the answer has one.
Finder = Callable[[DocumentSnapshot], tuple[Iterable[StreamItem | None], int | None]]


def get(request: Request) -> Reply:
    """Return the revisions of a document, newest first, or the one at a point in time, or some by change vector."""
    vectors = request.texts("changevector")
    if vectors:
        return by_change_vectors(request, vectors)
    id = request.required("id")
    start, page_size = page_of(request)
    # RavenDB's Python client appends the timestamp to the key `before`, without an equals sign.
    glued = (key.removeprefix("before").upper() for key in request.query if key.startswith("before"))
    before = request.text("before") or next(glued, "")
    database = request.open_database().database
    if not before:
        return page_of_history(request, database, id, start, page_size)
    ticks = moment_ticks(before, "'before'")
    if database.neighbours is None:
        return at_time(request, database, id, ticks)
    return at_time_in_shard(request, database.neighbours, id, ticks)


async def at_time_in_shard(request: Request, neighbours: Neighbours, id: str, ticks: int) -> Answer:
    """Respond as `at_time`, once this shard has its part of a batch that other shards may show for that time."""
    await neighbours.wait_for_parts(ticks, id)
    return await settle(at_time(request, request.open_database().database, id, ticks))


@with_our_errors
def page_of_history(request: Request, database: Database, id: str, start: int, page_size: int) -> Reply:
    def find(snapshot: DocumentSnapshot) -> tuple[Iterable[StreamItem], int]:
        return islice(history(snapshot, id, start), page_size), snapshot.extension_count(Kind.REVISION, id)

    if start <= LOOP_ITEMS_MAX and not database.cold_reads.are_likely:
        with closing(DocumentSnapshot(database.store)) as snapshot:
            written = small_history(request, snapshot, id, NO_LIMIT, start, page_size)
            if written is not None:
                return history_response(written, snapshot.extension_count(Kind.REVISION, id))
    return streamed(request, find)


@with_our_errors
def at_time(request: Request, database: Database, id: str, ticks: int) -> Reply:
    """Respond with the revision that a document had at a point in time, given in ticks."""

    def find(snapshot: DocumentSnapshot) -> tuple[Iterable[StreamItem], int]:
        heads = list(islice(history(snapshot, id, before=ticks), 1))
        return heads, len(heads)

    if not database.cold_reads.are_likely:
        with closing(DocumentSnapshot(database.store)) as snapshot:
            written = small_history(request, snapshot, id, ticks, 0, 1)
            if written is not None:
                return history_response(written, 1 if written else 0)
    return streamed(request, find)


def small_history(
    request: Request, snapshot: DocumentSnapshot, id: str, before_ticks: int, start: int, count: int
) -> bytes | None:
    """Return the JSON of some revisions, or None if they are too many or too large for the event loop."""
    metadata_only = request.flag("metadataonly")
    return write_history(
        snapshot, id, before_ticks, start, count, metadata_only, LOOP_EXTENSIONS_MAX, LOOP_BODY_SIZE_BYTES_MAX
    )


def history_response(written: bytes, total: int) -> Response:
    return Response(200, b'{"Results":[%b],"TotalResults":%d}' % (written, total))


@with_our_errors
def by_change_vectors(request: Request, vectors: list[str]) -> Reply:
    database = request.open_database().database
    with closing(database.snapshot()) as snapshot:
        heads: Iterable[StreamItem | None] = (snapshot.revision(vector, True) for vector in vectors)
        if len(vectors) == 1:
            heads = list(heads)
            if heads == [None]:
                return Response(404)
        if not database.cold_reads.are_likely and (response := small_response(request, snapshot, heads)):
            return response
    return streamed(request, lambda snapshot: ((snapshot.revision(vector, True) for vector in vectors), None))


@with_our_errors
def count(request: Request) -> Response:
    """Return how many revisions a document has."""
    with closing(request.open_database().database.snapshot()) as snapshot:
        return json_response({"RevisionsCount": snapshot.extension_count(Kind.REVISION, request.required("id"))})


def deleted(request: Request) -> Reply:
    """Return the revisions bin: the last revision of each deleted document, newest first."""
    return flagged(request, Flag.DELETE_REVISION, 0)


def resolved(request: Request) -> Reply:
    """Return the revisions that conflict resolution has created, newest first."""
    since = moment_ticks(request.text("since"), "'since'") if request.text("since") else 0
    return flagged(request, Flag.RESOLVED, since)


@with_our_errors
def flagged(request: Request, flag: Flag, since_ticks: int) -> Reply:
    start, page_size = page_of(request)
    database = request.open_database().database
    search = FlaggedSearch(database.flagged_etags, flag, since_ticks, start, page_size)
    if not database.cold_reads.are_likely:
        with closing(DocumentSnapshot(database.store)) as snapshot:
            heads = search.quick_page(snapshot)
            if heads is not None and (response := small_response(request, snapshot, heads)):
                return response
    return streamed(request, lambda snapshot: (search.page(snapshot), None))


def page_of(request: Request) -> tuple[int, int]:
    return request.number("start", 0), request.number("pagesize", PAGE_SIZE_MAX)


def small_response(request: Request, snapshot: DocumentSnapshot, heads: Iterable[StreamItem | None]) -> Response | None:
    """Return the response with these revisions, or None if they are too many or too large for the event loop."""
    first = list(islice(heads, LOOP_EXTENSIONS_MAX))
    size_bytes = sum([head.body_size for head in first if head is not None])
    if len(first) == LOOP_EXTENSIONS_MAX or size_bytes > LOOP_BODY_SIZE_BYTES_MAX:
        return None
    return Response(200, b'{"Results":[%b]}' % write_revisions(snapshot, first, request.flag("metadataonly")))


def texts(request: Request, snapshot: DocumentSnapshot, find: Finder) -> Iterator[bytes]:
    """Yield the body of a response with the revisions that `find` returns, piece by piece."""
    metadata_only = request.flag("metadataonly")
    heads, total = find(snapshot)
    yield b'{"Results":['
    for position, head in enumerate(heads):
        yield b"," if position else b""
        yield b"null" if head is None else json_of(snapshot, head, metadata_only)
    yield b"]}" if total is None else b'],"TotalResults":%d}' % total


async def streamed(request: Request, find: Finder) -> Answer:
    """A thread reads the revisions from one snapshot while they are sent."""
    database = request.open_database().database

    async def pieces() -> AsyncIterator[bytes]:
        with closing(database.snapshot()) as snapshot:
            rest, has_ended = texts(request, snapshot, find), False
            while not has_ended:
                joined, has_ended = await asyncio.to_thread(with_our_errors(gather), rest)
                for piece in gil.in_slices(joined):
                    yield piece

    return await read_ahead(StreamResponse(pieces()), STREAM_CHUNK_SIZE_BYTES)


def load_includes(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str], on_loop: bool) -> dict[str, Any]:
    """The revisions whose change vectors stand at the paths `revisions`, and those of the moment `revisionsBefore`."""
    paths = [split_path(path) for path in request.texts("revisions") if path]
    documents = (fields_of(stored.json) for stored in map(snapshot.get, ids if paths else ()) if stored is not None)
    vectors = (vector for fields in documents for path in paths for vector in ids_at(fields, path))
    before = request.text("revisionsbefore")
    ticks = moment_ticks(before, "'revisionsBefore'") if before else None
    return included_revisions(snapshot, vectors, ids, ticks, STREAM_CHUNK_SIZE_BYTES if on_loop else None)
