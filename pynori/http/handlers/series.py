"""The routes of one document's time series: changes, ranges, streams and statistics. Long responses are streamed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing

import msgspec
from pynori_core.base import EngineError, xxh3_64_of
from pynori_core.bulk import write_series_statistics
from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.series.arrays import read_arrays
from pynori.documents.series.reads import Series
from pynori.documents.series.times import Range, offset_of
from pynori.documents.wire import MSGPACK
from pynori.errors import from_engine, with_our_errors
from pynori.http.batch.series_commands import SeriesOperation
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Reply, Response, StreamResponse, encode_json, tagged_response
from pynori.http.core.stream import at_once, made_in_thread, read_ahead
from pynori.http.handlers.series_ranges import Pager, entry_pieces, parallel
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, WHOLE_ANSWER_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.text.filters import lower


async def post(request: Request) -> Response:
    """Delete, increment and append entries of a time series, as one transaction."""
    database = request.open_database().database
    id = request.required("docid")
    is_long = len(request.body) > LOOP_BODY_SIZE_BYTES_MAX
    await database.extend(await gil.run(is_long, lambda: request.decoded(SeriesOperation).command(id)))
    return Response(204)


def get(request: Request) -> Reply:
    """Return a range of a time series, as JSON or, with `format=arrays`, as arrays in MessagePack."""
    id, name = request.required("docid"), request.required("name")
    part, pager = Range.parse(request.text("from"), request.text("to")), Pager(request)
    if request.text("format") == "arrays":
        return asyncio.to_thread(arrays, request.open_database().database, id, name, part)

    def pieces(snapshot: DocumentSnapshot) -> Iterator[bytes]:
        series = Series(snapshot, id, name)
        if exists(series):
            yield from pager.take(series, part)

    return answer(request, pieces)


@with_our_errors
def arrays(database: Database, id: str, name: str, part: Range) -> Response:
    """Respond with a range of a time series as arrays in MessagePack, or with 404."""
    with closing(database.snapshot()) as snapshot:
        if not exists(Series(snapshot, id, name)):
            return Response(404)
        found = read_arrays(snapshot, id, name, part.low, part.high)
    return Response(200, msgspec.msgpack.encode(found), content_type=MSGPACK.encode())


def ranges(request: Request) -> Reply:
    """Return several ranges of the time series of a document."""
    id, pager = request.required("docid"), Pager(request)
    request.required("name")
    wanted = [(name, Range.parse(low, high)) for name, low, high in parallel(request, "name", "from", "to")]

    def pieces(snapshot: DocumentSnapshot) -> Iterator[bytes]:
        if not any(exists(Series(snapshot, id, name)) for name, _ in wanted):
            return
        # By the lower-case name of a series: its first spelling in the request, and the JSON of each of its ranges.
        by_name: dict[str, tuple[str, list[Iterator[bytes]]]] = {}
        for name, part in wanted:
            if pager.left:
                by_name.setdefault(lower(name), (name, []))[1].append(pager.take(Series(snapshot, id, name), part))
        yield b'{"Id":%b,"Values":{' % encode_json(id)
        for series_number, (name, series_ranges) in enumerate(by_name.values()):
            yield b"%b%b:" % (b"," if series_number else b"", encode_json(name))
            for range_number, range_pieces in enumerate(series_ranges):
                yield b"," if range_number else b"["
                yield from range_pieces
            yield b"]"
        yield b"}}"

    return answer(request, pieces)


def stream(request: Request) -> Reply:
    """Return a range of a time series as a stream."""
    id, name = request.required("docid"), request.required("name")
    part = Range.parse(request.text("from"), request.text("to"))
    offset_ms = offset_of(request.text("offset")) if request.text("offset") else None

    def pieces(snapshot: DocumentSnapshot) -> Iterator[bytes]:
        series = Series(snapshot, id, name)
        yield b'{"Results":['
        if exists(series):
            yield from entry_pieces(series.written(part.low, part.high, offset_ms))
        yield b"]}"

    return answer(request, pieces)


def statistics(request: Request) -> Reply:
    """Return the number of entries, and the first and last timestamp, of each time series of a document."""
    id = request.required("docid")
    database = request.open_database().database
    if database.cold_reads.are_likely:
        return asyncio.to_thread(statistics_response, request, database, id)
    return statistics_response(request, database, id)


@with_our_errors
def statistics_response(request: Request, database: Database, id: str) -> Response:
    """Return the response with a document's time series statistics. Any thread may call it."""
    with DocumentSnapshot(database.store) as snapshot:
        body = write_series_statistics(snapshot, id)
    return Response(404) if body is None else tagged(request, body)


def exists(series: Series) -> bool:
    """Return whether a series has entries and its document exists. Replication may deliver the entries first."""
    return series.snapshot.head(series.id, conflict_raises=True) is not None and series.first() is not None


def answer(request: Request, pieces: Callable[[DocumentSnapshot], Iterator[bytes]]) -> Reply:
    """Respond with what `pieces` yields from one snapshot, or with 404 if it yields nothing."""
    database = request.open_database().database

    def read() -> Iterator[bytes]:
        try:
            with closing(database.wide_snapshot()) as snapshot:
                yield from pieces(snapshot)
        except EngineError as error:
            raise from_engine(error) from error

    may_wait = database.cold_reads.are_likely or (database.neighbours is not None and request.flag("includetags"))
    response = StreamResponse(made_in_thread(read())) if may_wait else at_once(read())
    return tagged(request, response.body) if isinstance(response, Response) else long_answer(request, response)


async def long_answer(request: Request, begun: StreamResponse) -> Answer:
    """Read ahead in a stream. If it ends soon, respond with it in one piece, which can have an ETag."""
    response = await read_ahead(begun, WHOLE_ANSWER_SIZE_BYTES_MAX)
    return tagged(request, response.body) if isinstance(response, Response) else response


def tagged(request: Request, body: bytes) -> Response:
    """Respond with a body and its hash as the ETag, or with 404 if the body is empty."""
    return tagged_response(request, body, f"{xxh3_64_of(body):016x}") if body else Response(404)
