"""Streams a database's documents, or the lines of `pynori export`, and imports the lines that are not documents.

Those other lines hold attachments, counters, time series and revisions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing, closing
from typing import Any

from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot

from pynori.documents.export.numbers import numbers_in
from pynori.documents.export.rules import CarriedRules, History, with_member
from pynori.documents.export.storing import differing_lines, store_lines
from pynori.documents.export.writing import exported_text
from pynori.documents.wire import LIMIT_KEY
from pynori.errors import InvalidArgument, from_engine, with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import JSON_LINES, Response, StreamResponse, json_response
from pynori.http.core.stream import (
    as_lines,
    as_object,
    few_documents,
    made_in_thread,
    prefix_stream,
    read_ahead,
    up_to_limit,
)
from pynori.letters import to_lower
from pynori.limits import ID_SIZE_BYTES_MAX
from pynori.queries.threads import threaded
from pynori.server.databases.open_database import OpenDatabase
from pynori.text.filters import lower


async def get(request: Request) -> Response | StreamResponse:
    """Return a snapshot as JSON lines: the documents, with their rules unless `no-rules` is set, then extensions."""
    opened = request.open_database()
    collection = collection_of(request)
    if collection:
        with closing(opened.database.snapshot()) as present:
            require_collection(request, [name for name, *_ in present.collections()])
    is_configured = keeps_revisions(opened)
    rules: CarriedRules | None = None  # They are known once the snapshot is taken.

    def lines(snapshot: DocumentSnapshot) -> Iterator[bytes]:
        try:
            for line in exported_text(snapshot, collection, is_configured):
                yield line + b"\n"
        except EngineError as error:
            raise from_engine(error) from error

    async def pieces() -> AsyncGenerator[bytes]:
        nonlocal rules
        with closing(opened.database.snapshot()) as snapshot:
            rules = rules_for(request, opened.record, with_our_errors(History.of_snapshot)(snapshot, collection))
            async for piece in threaded(request.server.query_threads, lines(snapshot), snapshot.close):
                yield piece

    carrying = with_carried_rules(lambda: rules, pieces())
    return await read_ahead(StreamResponse(carrying, JSON_LINES), 0)  # so that a refusal sets the status


def numbers(request: Request) -> Response:
    """Return by tag the numbers that the database has generated as a folder, and that no HiLo document has yet."""
    with closing(request.open_database().database.snapshot()) as snapshot:
        return json_response(with_our_errors(numbers_in)(snapshot, ""))


def rules_for(request: Request, record: Mapping[str, Any], history: History) -> CarriedRules | None:
    """Return the rules of an export, or at most the names of its migrations if `no-rules` is set."""
    rules = CarriedRules.of_record(record, collection_of(request), history)
    return rules.only_migrations() if request.flag("no-rules") else rules


async def with_carried_rules(
    read_rules: Callable[[], CarriedRules | None], pieces: AsyncGenerator[bytes]
) -> AsyncGenerator[bytes]:
    """Yield the pieces of an export, which consist of whole lines, with the rules that are read after the first."""
    async with aclosing(pieces):
        first = await anext(pieces, b"")  # Only pieces that have begun clean up when they are closed.
        if (rules := read_rules()) is not None:
            line, newline, rest = first.partition(b"\n")
            first = await asyncio.to_thread(with_member, line, rules) + newline + rest
        if first:
            yield first
        async for piece in pieces:
            yield piece


def collection_of(request: Request) -> str:
    """Return the collection that an export asks for in lower case, or an empty string for all."""
    if (count := len(request.texts("collection"))) > 1:
        raise InvalidArgument(f"'collection' takes one value, but was given {count} times")
    collection = lower(request.text("collection"))
    if len(collection.encode()) > ID_SIZE_BYTES_MAX:
        raise InvalidArgument(f"a collection name must have at most {ID_SIZE_BYTES_MAX} bytes")
    return collection


def require_collection(request: Request, names: Iterable[str]) -> None:
    """Raise InvalidArgument unless an export's collection is among `names`, which include the emptied ones."""
    if collection_of(request) not in map(lower, names):
        raise InvalidArgument(f"there is no collection '{request.text('collection')}', so nothing was exported")


def keeps_revisions(opened: OpenDatabase) -> bool:
    """Return whether revisions are configured, so that an export also has those that only conflicts have made."""
    return any(map(opened.record.get, ("Revisions", "RevisionsForConflicts")))


async def post_extensions(request: Request) -> Response:
    """Store the lines of an export that contain attachments, counters, time series and revisions.

    With `dry-run`, store nothing, and return the positions of the lines that would overwrite another value.
    """

    async def pieces() -> AsyncIterator[bytes]:
        assert request.stream is not None
        while piece := await request.stream.read():
            yield piece

    database = request.open_database().database
    if request.flag("dry-run"):
        return json_response({"Differing": await differing_lines(database, pieces())})
    return json_response({"Refused": await store_lines(database, pieces())})


def documents(request: Request) -> Response | StreamResponse:
    """Return documents as a stream, in the order of their ids."""
    form = to_lower(request.text("format", "json"))
    if form not in ("json", "jsonl"):
        raise InvalidArgument(f"query string value 'format' must be json or jsonl, got '{form[:40]}'")
    database = request.open_database().database
    separator = b"\n" if form == "jsonl" else b","
    if LIMIT_KEY in request.query:
        limit = request.number(LIMIT_KEY, 0)
        chunks: Iterator[bytes] = up_to_limit(prefix_stream(request, database), limit)
    elif (few := few_documents(request, database, separator)) is not None:
        if form == "jsonl":
            return Response(200, few, content_type=JSON_LINES)
        return Response(200, b'{"Results":[%b]}' % few[:-1])
    else:
        chunks = prefix_stream(request, database, separator)
    if form == "jsonl":
        return StreamResponse(made_in_thread(as_lines(chunks)), JSON_LINES)
    return StreamResponse(made_in_thread(as_object(chunks)))
