"""Helpers for streamed responses: joining small pieces into chunks, reading ahead, and streaming documents.

The *producer* of a streamed response is a plain or an asynchronous iterator over pieces of bytes. It often holds a
snapshot. Whoever consumes it must therefore close it with `close_chunks`, even if the client has disconnected or the
producer has failed.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Generator, Iterator
from contextlib import closing

import msgspec
from pynori_core.base import TooLarge
from pynori_core.bulk import write_scan
from pynori_core.documents import DocumentSnapshot, SnapshotScan

from pynori.documents.database import Database
from pynori.errors import with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Response, StreamResponse
from pynori.http.core.response import as_async as as_async
from pynori.http.core.response import close_chunks as close_chunks
from pynori.limits import GIL_STEP_SIZE_BYTES, KIB, LOOP_ITEMS_MAX, STREAM_CHUNK_SIZE_BYTES
from pynori.queries import threads
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.shielding import shield

PAGE_SIZE_MAX = 2**31 - 1  # what clients send when they want everything
# Up to these bounds, reading documents on the event loop costs less than starting a thread for them.
FEW_DOCUMENTS_MAX = 512
FEW_DOCUMENTS_SIZE_BYTES = 512 * KIB


async def gather(chunks: Iterator[bytes] | AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Join small pieces into chunks of STREAM_CHUNK_SIZE_BYTES or a little more, and cut very large ones."""
    held: list[bytes] = []
    size = 0
    async for piece in as_async(chunks):
        held.append(piece)
        size += len(piece)
        if size >= STREAM_CHUNK_SIZE_BYTES:
            parts = held if size > GIL_STEP_SIZE_BYTES else (b"".join(held),)
            for part in parts:
                for chunk in gil.in_slices(part):
                    yield chunk
            held.clear()
            size = 0
    if size:
        yield b"".join(held)


async def made_in_thread(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Run a slow producer in a thread, one step ahead of the consumer.

    The producer is closed at the end, once no thread is running it.
    """
    loop = asyncio.get_running_loop()
    step = loop.run_in_executor(None, threads.gather, pieces)

    def close(last: asyncio.Future[tuple[bytes, bool]]) -> None:
        last.exception()  # it has been raised, or nobody is left to be told
        release(pieces)

    try:
        ended = False
        while not ended:
            joined, ended = await shield(step)
            if not ended:
                step = loop.run_in_executor(None, threads.gather, pieces)
            yield joined
    finally:
        step.add_done_callback(close)


async def read_whole(answer: Answer) -> Response:
    """Return a response with all of its body."""
    if isinstance(answer, Response):
        return answer
    assert isinstance(answer, StreamResponse), "a connection is not upgraded for a part of a request"
    try:
        body = b"".join([chunk async for chunk in as_async(answer.chunks)])
    finally:
        await close_chunks(answer.chunks)
    return Response(answer.status, body, answer.fields, answer.content_type)


async def read_ahead(stream: StreamResponse, size_bytes: int) -> Response | StreamResponse:
    """Produce the first `size_bytes` of a stream before anything is sent, so that an error can still set the status.

    A stream that ends within that size becomes an ordinary `Response`.
    """
    rest = as_async(stream.chunks)
    held: deque[bytes] = deque()
    size = 0
    try:
        async for piece in rest:
            held.append(piece)
            size += len(piece)
            if size > size_bytes:
                begun = _Begun(held, rest, stream.chunks)
                return StreamResponse(begun, stream.content_type, stream.fields, stream.status)
            if size % STREAM_CHUNK_SIZE_BYTES < len(piece):
                await asyncio.sleep(0)  # other connections have their turn after each chunk
    except BaseException:
        await close_chunks(stream.chunks)
        raise
    return Response(stream.status, b"".join(held), stream.fields, stream.content_type)


def at_once(pieces: Iterator[bytes]) -> Response | StreamResponse:
    """Read ahead by one chunk like `read_ahead`, but synchronously, so that no asyncio task is needed."""
    held, size = [], 0
    for piece in pieces:
        held.append(piece)
        size += len(piece)
        if size > STREAM_CHUNK_SIZE_BYTES:
            return StreamResponse(_Begun(deque(held), as_async(pieces), pieces))
    return Response(200, b"".join(held))


class _Begun(AsyncIterator[bytes]):
    """Pieces that were read ahead, then the rest. Unlike a generator, it closes its producer even if it never ran."""

    def __init__(
        self, held: deque[bytes], rest: AsyncIterator[bytes], producer: Iterator[bytes] | AsyncIterator[bytes]
    ) -> None:
        self._held = held
        self._rest = rest
        self._producer = producer

    async def __anext__(self) -> bytes:
        return self._held.popleft() if self._held else await anext(self._rest)

    async def aclose(self) -> None:
        await close_chunks(self._rest)
        await close_chunks(self._producer)


# ---------------------------------------------------------------- documents as pieces


def prefix_stream(request: Request, database: Database, between: bytes = b"") -> Iterator[bytes]:
    """Return the documents that the query string asks for, in the order of their ids.

    With `between`, a piece holds several documents with that separator. Without it, each document is a piece.
    """
    return _scanned(_scan_of(request, database.snapshot(), ends_snapshot=True), between)


@with_our_errors
def few_documents(request: Request, database: Database, behind: bytes) -> bytes | None:
    """Return all documents of `prefix_stream` if the event loop can read them at once, and otherwise None.

    `behind` is written after each document.
    """
    skips_many = request.number("start", 0) > LOOP_ITEMS_MAX or request.text("matches") or request.text("exclude")
    has_prefix = "startswith" in request.query  # otherwise the scan passes over any number of rows of other kinds
    if skips_many or not has_prefix or database.cold_reads.are_likely:
        return None
    size_bytes = 0
    with closing(database.snapshot()) as snapshot:
        with _scan_of(request, snapshot, ends_snapshot=False) as scan:
            scan.limit_misses(LOOP_ITEMS_MAX)
            try:
                for count, head in enumerate(iter(scan.next_head, None), 1):
                    size_bytes += head.size_bytes
                    if size_bytes > FEW_DOCUMENTS_SIZE_BYTES or count > FEW_DOCUMENTS_MAX:
                        return None
            except TooLarge:  # the prefix has many tombstones
                return None
        with _scan_of(request, snapshot, ends_snapshot=False) as scan:
            return write_scan(scan, sys.maxsize, b"", behind)


@with_our_errors
def _scan_of(request: Request, snapshot: DocumentSnapshot, ends_snapshot: bool) -> SnapshotScan:
    """Begin the scan that the query string asks for. With `ends_snapshot`, its end closes the snapshot."""
    start = request.number("start", 0)
    count = request.number("pagesize", PAGE_SIZE_MAX)
    if "startswith" not in request.query:
        return snapshot.recent(start=start, count=count, ends_snapshot=ends_snapshot)
    return snapshot.by_prefix(
        request.text("startswith"),
        matches=request.text("matches"),
        exclude=request.text("exclude"),
        start_after=request.text("startafter"),
        start=start,
        count=count,
        ends_snapshot=ends_snapshot,
    )


def _scanned(scan: SnapshotScan, between: bytes) -> Iterator[bytes]:
    with scan:
        while written := write_scan(scan, STREAM_CHUNK_SIZE_BYTES if between else 1, between, b""):
            yield b"".join(gil.in_slices(written, len(between)))  # unlike a slice, this lets other threads run


class _Metadata(msgspec.Struct):
    collection: object = msgspec.field(name="@collection", default=None)


class _WithMetadata(msgspec.Struct):
    metadata: _Metadata = msgspec.field(name="@metadata")


def counts_for_limit(document: bytes) -> bool:
    """Return whether a document counts towards LIMIT_KEY, which the counters for new ids do not."""
    if b'"@hilo"' not in document:
        return True
    return msgspec.json.decode(document, type=_WithMetadata).metadata.collection != "@hilo"


def up_to_limit(documents: Iterator[bytes], limit: int) -> Generator[bytes]:
    """Yield documents until `limit` of them have counted."""
    try:
        while limit and (document := next(documents, None)) is not None:
            yield document
            limit -= counts_for_limit(document)
    finally:
        release(documents)


def as_lines(documents: Iterator[bytes]) -> Generator[bytes]:
    """Yield the documents as JSON lines.

    Unlike the results of queries, they are not wrapped in an `Item`: the Node.js client reads only bare documents here.
    """
    try:
        for document in documents:
            yield b"".join((document, b"\n"))
    finally:
        release(documents)


def as_object(documents: Iterator[bytes]) -> Generator[bytes]:
    """Yield the documents as the JSON object `{"Results":[...]}`."""
    separator = b'{"Results":['
    try:
        for document in documents:
            yield b"".join((separator, document))
            separator = b","
        yield b'{"Results":[]}' if separator != b"," else b"]}"
    finally:
        release(documents)


def release(documents: Iterator[bytes]) -> None:
    """Release the snapshot at once, without waiting for the garbage collector."""
    close = getattr(documents, "close", None)
    if close is not None:
        close()
