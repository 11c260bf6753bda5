"""Several requests in one: they run in order, and each has its own status in the answer.

A large answer is streamed: the next request runs when the client has read the answers before it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import msgspec

from pynori.errors import IndexDoesNotExist, InvalidArgument, LimitExceeded
from pynori.http.core.intake import read_values
from pynori.http.core.request import Body, Request
from pynori.http.core.response import JSON, Response, StreamResponse, Upgrade, encode_json, settle
from pynori.http.core.shapes import error_response
from pynori.http.core.stream import as_async, close_chunks, read_ahead
from pynori.http.handlers import documents
from pynori.limits import MULTI_GET_REQUESTS_MAX, MULTI_GET_STREAM_SIZE_BYTES_MAX, WHOLE_ANSWER_SIZE_BYTES_MAX

# What is not there is told in the form of a load: the Node client parses the result of a lazy load whatever its status.
MISSING = b'{"Results":[null],"Includes":{}}'


class WrittenRequest(msgspec.Struct, rename="pascal"):
    content: msgspec.Raw = msgspec.Raw(b"null")


class Written(msgspec.Struct, rename="pascal"):
    """The bodies of the inner requests as the client has written them, with all digits of their numbers."""

    requests: list[WrittenRequest]


async def post(request: Request) -> Response | StreamResponse:
    """Run several requests to the database in one."""
    inner = request.json_object().get("Requests")
    if not isinstance(inner, list) or not all(isinstance(entry, dict) for entry in inner):
        raise InvalidArgument("the body must have 'Requests', a list of objects")
    if len(inner) > MULTI_GET_REQUESTS_MAX:
        raise LimitExceeded(f"the multi-get has more requests than MULTI_GET_REQUESTS_MAX ({MULTI_GET_REQUESTS_MAX})")
    if any(isinstance(entry.get("Content"), dict) for entry in inner):
        for entry, written in zip(inner, request.decoded(Written).requests, strict=True):
            if isinstance(entry.get("Content"), dict):
                entry["Content"] = written.content
    return await read_ahead(StreamResponse(pieces(request, inner)), WHOLE_ANSWER_SIZE_BYTES_MAX)


async def pieces(outer: Request, entries: list[dict[str, Any]]) -> AsyncIterator[bytes]:
    yield (head := b'{"Results":[')
    size = len(head)
    for place, entry in enumerate(entries):
        try:
            answer = await run(outer, entry)
        except IndexDoesNotExist as error:
            if size <= WHOLE_ANSWER_SIZE_BYTES_MAX:
                raise
            answer = error_response(error, str(entry.get("Url")))  # the status of the whole is out
        start = b',{"Result":' if place else b'{"Result":'
        end = b',"StatusCode":%d,"Headers":%b}' % (answer.status, encode_json(fields_of(answer)))
        is_json = answer.content_type == JSON and answer.status != 304
        if isinstance(answer, Response):
            whole = b"".join((start, answer.body if is_json and answer.body else b"null", end))
            size += len(whole)
            yield whole
            continue
        size += len(start) + len(end)
        try:
            yield start
            async for piece in as_async(answer.chunks if is_json else iter([b"null"])):
                size += len(piece)
                yield piece
            yield end
        finally:
            await close_chunks(answer.chunks)
    yield b"]}"


async def run(outer: Request, entry: dict[str, Any]) -> Response | StreamResponse:
    """Run one inner request. Its failure is its own answer."""
    url = entry.get("Url")
    try:
        inner = inner_request(outer, entry)
        await read_values(inner)
        answer = await settle(inner.route.call(inner))
        if isinstance(answer, StreamResponse):
            return await collect(answer)
        if isinstance(answer, Upgrade):
            raise InvalidArgument(f"a multi-get cannot contain {url}")
    except IndexDoesNotExist:
        raise  # clients expect it of the whole
    except Exception as error:
        return error_response(error, str(url))
    if answer.status == 404 and inner.route.handler in (documents.get, documents.post):
        return Response(404, MISSING)
    return answer


async def collect(stream: StreamResponse) -> Response | StreamResponse:
    """A streamed answer as a whole, or begun when it is large."""
    return await read_ahead(stream, MULTI_GET_STREAM_SIZE_BYTES_MAX)


def inner_request(outer: Request, entry: dict[str, Any]) -> Request:
    path = entry.get("Url")
    method = entry.get("Method") or "GET"
    fields = entry.get("Headers") or {}
    if not isinstance(path, str) or not isinstance(method, str) or not isinstance(fields, dict):
        raise InvalidArgument("a request in a multi-get must have a 'Url', and may have a 'Method' and 'Headers'")
    route, database_name = outer.listener.find(method.upper(), path)
    if route.handler is post or route.body is Body.STREAM or route.operation == "attachment":
        raise InvalidArgument(f"a multi-get cannot contain {method} {path}")
    if database_name.lower() != outer.database_name.lower():
        raise InvalidArgument("all requests of a multi-get must be for the database of its URL")
    content = entry.get("Content")
    body = content.encode("utf-8") if isinstance(content, str) else b"" if content is None else encode_json(content)
    query = str(entry.get("Query") or "").removeprefix("?")
    given = {str(name).lower(): str(value) for name, value in fields.items() if value is not None}
    if documents.NOT_FOUND_ETAG in given.get("if-none-match", ""):
        # A client that knows a document as missing has no body in its cache that a 304 could stand for.
        del given["if-none-match"]
    lowered = {name.encode("utf-8"): value.encode("utf-8") for name, value in given.items()}
    return Request(outer.listener, outer.caller, method.upper(), path, query, lowered, route, database_name, body)


def fields_of(response: Response | StreamResponse) -> dict[str, str]:
    """The header lines of a response as an object."""
    lines = response.fields.decode("latin-1").split("\r\n")
    return dict(line.split(": ", 1) for line in lines if line)
