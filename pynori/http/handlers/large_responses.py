"""Streams loads and listings that are too large for one piece, from one snapshot.

A large document is read only when the memory budget for responses has room for it. All slow clients together therefore
hold a bounded amount of memory, and small documents never wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import aclosing, closing
from functools import partial

from pynori_core.base import EngineError, TooLarge
from pynori_core.documents import DocumentReader, DocumentSnapshot, SnapshotScan

from pynori.documents.database import Database
from pynori.errors import from_engine
from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, StreamResponse
from pynori.limits import BUDGET_FREE_SIZE_BYTES, CHUNK_SIZE_BYTES, LISTED_DOCUMENTS_MAX, LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.memory_budget import Claim


async def document_pieces(
    request: Request, snapshot: DocumentSnapshot, entries: Iterable[tuple[bytes, str]], metadata_only: bool = False,
    seen: Callable[[bytes], None] | None = None,
) -> AsyncGenerator[bytes]:  # fmt: skip
    """For each (text, id) in `entries`, yield the text and then the document's JSON, or null. Raises: Overloaded.

    `seen` is called with the JSON of each document.
    """
    claim = Claim(request.listener.answers, request.database_name)
    buffer = bytearray()
    try:
        for count, (text, id) in enumerate(entries, 1):
            buffer += text
            document = snapshot.json(id, metadata_only, BUDGET_FREE_SIZE_BYTES)
            is_large = isinstance(document, int)  # for a document above that limit, `json` returns only its size
            if isinstance(document, int):
                await claim.hold(document, is_held=False)
                if document > LOOP_BODY_SIZE_BYTES_MAX:
                    document = await asyncio.to_thread(snapshot.json, id, metadata_only)
                else:
                    document = snapshot.json(id, metadata_only)
            assert not isinstance(document, int)
            document = document or b"null"
            if seen is not None:
                await gil.run(len(document) > LOOP_BODY_SIZE_BYTES_MAX, partial(seen, document))
            for offset in range(0, len(document), CHUNK_SIZE_BYTES):
                buffer += document[offset : offset + CHUNK_SIZE_BYTES]
                if len(buffer) >= CHUNK_SIZE_BYTES or count % LISTED_DOCUMENTS_MAX == 0:
                    yield bytes(buffer)
                    buffer.clear()
            if is_large:
                claim.release()
        yield bytes(buffer)
    finally:
        claim.release()


def with_commas(ids: Iterable[str]) -> Iterator[tuple[bytes, str]]:
    """Return the entries of a JSON array for `document_pieces`: each id with the comma that precedes it."""
    return ((b"," if position else b"", id) for position, id in enumerate(ids))


def listing(
    request: Request, database: Database, fields: bytes, whole: Callable[[DocumentReader], bytes],
    scan: Callable[[DocumentSnapshot], SnapshotScan], metadata_only: bool = False, skips_many: bool = False,
) -> Reply:  # fmt: skip
    """Respond with the list that `whole` builds or, if that is too large, stream the same documents from `scan`.

    `skips_many` says that even a short response may take long. It is then built in a thread, as it is when reads are
    likely to wait for the disk.
    """
    if skips_many or database.cold_reads.are_likely:
        return asyncio.to_thread(_listing, request, database, fields, whole, scan, metadata_only)
    return _listing(request, database, fields, whole, scan, metadata_only)


def _listing(
    request: Request, database: Database, fields: bytes, whole: Callable[[DocumentReader], bytes],
    scan: Callable[[DocumentSnapshot], SnapshotScan], metadata_only: bool,
) -> Response | StreamResponse:  # fmt: skip
    try:
        try:
            return Response(200, whole(database.bounded), fields)
        except TooLarge:
            with closing(database.snapshot()) as snapshot:
                scan(snapshot)  # refuses what is wrong with the request, before the status is out
    except EngineError as error:
        raise from_engine(error) from error

    async def pieces() -> AsyncGenerator[bytes]:
        with closing(database.snapshot()) as snapshot:
            steps = gil.in_steps(with_commas(head.id for head in iter(scan(snapshot).next_head, None)))
            yield b'{"Results":['
            while entries := await asyncio.to_thread(next, steps, None):
                async with aclosing(document_pieces(request, snapshot, entries, metadata_only)) as documents:
                    async for piece in documents:
                        yield piece
            yield b"]}"

    return StreamResponse(pieces(), fields=fields)
