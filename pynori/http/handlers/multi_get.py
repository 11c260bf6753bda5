"""Multi-get: several inner requests in one. They run in order, and each has its own status in the response.

As long as the inner handlers respond at once and the response is small, `post` builds it without an asyncio task.
Otherwise `rest_of` takes over. It streams a large response, and runs the next inner request only when the client has
read the earlier results.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from typing import Any

import msgspec
from pynori_core.http import result_member

from pynori.errors import IndexDoesNotExist, InvalidArgument, LimitExceeded
from pynori.http.core import official_clients
from pynori.http.core.body_values import check_values
from pynori.http.core.intake import read_values
from pynori.http.core.read_fields import READ_CONSISTENCY
from pynori.http.core.request import Body, Request
from pynori.http.core.response import JSON, Answer, Reply, Response, StreamResponse, Upgrade, encode_json, settle
from pynori.http.core.shapes import error_response
from pynori.http.core.stream import as_async, close_chunks, read_ahead
from pynori.http.handlers import documents
from pynori.letters import to_lower
from pynori.limits import (
    LOOP_BODY_SIZE_BYTES_MAX,
    MULTI_GET_REQUESTS_MAX,
    MULTI_GET_STREAM_SIZE_BYTES_MAX,
    STREAM_CHUNK_SIZE_BYTES,
    WHOLE_ANSWER_SIZE_BYTES_MAX,
)

# The body for a missing document. The Node.js client parses the result of a lazy load whatever its status is.
MISSING = b'{"Results":[null],"Includes":{}}'
OPENING = b'{"Results":['
NO_REQUESTS = "the body must have 'Requests', a list of objects"
NULL = msgspec.Raw(b"null")
QUOTE = ord('"')
STREAM = Body.STREAM  # a member of an enum is slow to look up


class Entry(msgspec.Struct, rename="pascal", gc=False):
    """An inner request. Its fields are validated later, so that an invalid one fails only this request."""

    url: Any = None
    query: Any = None
    method: Any = None
    headers: Any = None
    content: msgspec.Raw = NULL  # as the client has written it, with all digits of its numbers


class Entries(msgspec.Struct, rename="pascal", gc=False):
    """The body of a multi-get."""

    requests: list[Entry]


class InnerRequest(Request):
    """A request within a multi-get."""

    __slots__ = ()
    is_inner = True


decode_entries = msgspec.json.Decoder(Entries).decode


def post(request: Request) -> Reply:
    """Run several requests to the database in one."""
    entries = entries_of(request)
    body_parts, size = [OPENING], 0
    for position, entry in enumerate(entries):
        if size > STREAM_CHUNK_SIZE_BYTES:
            return rest_of(request, body_parts, entries[position:], finish(request, entry, None))
        inner, reply = begin(request, entry)
        if type(reply) is not Response:
            return rest_of(request, body_parts, entries[position:], finish(request, entry, (inner, reply)))
        result = result_member(reply, not position) or whole_result(reply, position)
        body_parts.append(result)
        size += len(result)
    body_parts.append(b"]}")
    return Response(200, b"".join(body_parts))


def entries_of(request: Request) -> list[Entry]:
    """Parse the inner requests of the body. Raises: InvalidArgument, LimitExceeded."""
    if request.values is not None:  # a long body is refused by the values that a thread has made, if it can be
        check_entries(request.json_object().get("Requests"))
    check_values(request.body)
    try:
        entries = decode_entries(request.body).requests
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        request.json_object()  # says so if it is not JSON
        raise InvalidArgument(NO_REQUESTS) from None
    check_entries(entries)
    return entries


def check_entries(entries: object) -> None:
    if not isinstance(entries, list):
        raise InvalidArgument(NO_REQUESTS)
    if len(entries) > MULTI_GET_REQUESTS_MAX:
        raise LimitExceeded(f"the multi-get has more requests than MULTI_GET_REQUESTS_MAX ({MULTI_GET_REQUESTS_MAX})")


def whole_result(answer: Response, place: int) -> bytes:
    """Return an inner response as an element of `Results`, after a comma unless its position `place` is 0."""
    body = answer.body if answer.content_type == JSON and answer.status != 304 else b""
    return b'%b{"Result":%b%b' % (b"," if place else b"", body or b"null", result_end(answer))


def result_end(answer: Response | StreamResponse) -> bytes:
    return b',"StatusCode":%d,"Headers":%b}' % (answer.status, fields_json(answer.fields))


async def rest_of(
    outer: Request, made: list[bytes], entries: list[Entry], first: Awaitable[Response | StreamResponse]
) -> Response | StreamResponse:
    """Finish a multi-get asynchronously, with the inner requests that are left in `entries`.

    `made` has the opening of the body and the results so far. `first` gives the response to `entries[0]`.
    """
    return await read_ahead(StreamResponse(pieces(outer, made, entries, await first)), WHOLE_ANSWER_SIZE_BYTES_MAX)


async def pieces(
    outer: Request, made: list[bytes], entries: list[Entry], answer: Response | StreamResponse
) -> AsyncIterator[bytes]:
    """Yield the body of a multi-get: first `made`, then a result for each entry. `answer` is that of `entries[0]`."""
    unsent = b"".join(made)  # sent together with the first result, and empty from then on
    size = 0
    for position, entry in enumerate(entries, len(made) - 1):
        try:
            if not unsent:
                answer = await finish(outer, entry, None)
        except IndexDoesNotExist as error:
            if size <= WHOLE_ANSWER_SIZE_BYTES_MAX:
                raise
            answer = error_response(error, str(entry.url))  # too late to change the outer status
        if isinstance(answer, Response):
            whole = unsent + whole_result(answer, position)
            unsent = b""
            size += len(whole)
            yield whole
            continue
        start = unsent + (b',{"Result":' if position else b'{"Result":')
        end = result_end(answer)
        unsent = b""
        size += len(start) + len(end)
        try:
            yield start
            async for piece in as_async(answer.chunks if answer.content_type == JSON else iter([b"null"])):
                size += len(piece)
                yield piece
            yield end
        finally:
            await close_chunks(answer.chunks)
    yield b"]}"


def begin(outer: Request, entry: Entry) -> tuple[Request, Reply]:
    """Call the handler of one inner request. An error becomes the response of that request alone."""
    inner = outer
    try:
        inner = inner_request(outer, entry)
        reply = call_long(inner) if len(inner.body) > LOOP_BODY_SIZE_BYTES_MAX else inner.route.call(inner)
    except IndexDoesNotExist:
        raise  # clients expect this error to fail the whole multi-get
    except Exception as error:
        return inner, error_response(error, str(entry.url))
    return inner, as_load(inner, reply) if type(reply) is Response and reply.status == 404 else reply


async def call_long(inner: Request) -> Answer:
    await read_values(inner)
    return await settle(inner.route.call(inner))


def as_load(inner: Request, missing: Response) -> Response:
    """Give a 404 of a document load the body `MISSING`. Return any other 404 unchanged."""
    return Response(404, MISSING) if inner.route.handler in (documents.get, documents.post) else missing


async def finish(outer: Request, entry: Entry, begun: tuple[Request, Reply] | None) -> Response | StreamResponse:
    """Wait for the answer to one inner request."""
    inner, reply = begun or begin(outer, entry)
    if isinstance(reply, Response):
        return reply
    try:
        answer = await settle(reply)
        if isinstance(answer, StreamResponse):
            return await collect(answer)
        if isinstance(answer, Upgrade):
            raise InvalidArgument(f"a multi-get cannot contain {entry.url}")
    except IndexDoesNotExist:
        raise
    except Exception as error:
        return error_response(error, str(entry.url))
    return as_load(inner, answer) if answer.status == 404 else answer


async def collect(stream: StreamResponse) -> Response | StreamResponse:
    """Read a streamed inner response into memory. A large one stays a stream."""
    return await read_ahead(stream, MULTI_GET_STREAM_SIZE_BYTES_MAX)


def inner_request(outer: Request, entry: Entry) -> Request:
    """Validate an entry, and build the request that it describes, with the caller of the outer request."""
    path, method, fields = entry.url, entry.method or "GET", entry.headers or {}
    if not isinstance(path, str) or not isinstance(method, str) or not isinstance(fields, dict):
        raise InvalidArgument("a request in a multi-get must have a 'Url', and may have a 'Method' and 'Headers'")
    listener, method = outer.listener, method.upper()
    route, database_name = listener.find(method, path)
    if route.handler is post or route.body is STREAM or route.operation == "attachment":
        raise InvalidArgument(f"a multi-get cannot contain {method} {path}")
    if database_name != outer.database_name and to_lower(database_name) != to_lower(outer.database_name):
        raise InvalidArgument("all requests of a multi-get must be for the database of its URL")
    body = b"" if entry.content == NULL else bytes(entry.content)
    if body and body[0] == QUOTE:
        body = msgspec.json.decode(body).encode()
    query = str(entry.query or "").removeprefix("?")
    lowered = lowered_fields(outer, fields) if fields else {}
    if READ_CONSISTENCY in outer.fields:
        lowered[READ_CONSISTENCY] = outer.fields[READ_CONSISTENCY]
    return InnerRequest(listener, outer.caller, method, path, query, lowered, route, database_name, body)


def lowered_fields(outer: Request, fields: dict[str, Any]) -> dict[bytes, bytes]:
    """Return the headers of an inner request with lower-case names, without a cached 404 that the client cannot use."""
    lowered = {to_lower(name).encode(): str(value).encode() for name, value in fields.items() if value is not None}
    is_known_as_missing = documents.NOT_FOUND_ETAG.encode() in lowered.get(b"if-none-match", b"")
    # Other clients parse the cached body for a 304, and would have none.
    if is_known_as_missing and not official_clients.is_dotnet_or_java(outer.fields):
        del lowered[b"if-none-match"]
    return lowered


def fields_json(fields: bytes) -> bytes:
    """The header lines of a response as an object."""
    return encode_json(dict(line.split(": ", 1) for line in fields.decode("latin-1").split("\r\n") if line))
