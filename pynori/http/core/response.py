"""The kinds of values that a handler may return, and helpers that build responses.

An `Answer` is a final result: a `Response` with its whole body, a `StreamResponse`, or an `Upgrade`, which hands the
connection to another protocol. A handler returns a `Reply`, which is one of these:

- An answer. A `Response` needs no asyncio task: the connection writes its head and body with one call.
- A `Deferred`, which holds a future and the function that turns its result into a response. The connection adds a
  callback to the future, so this needs no task either.
- A coroutine, which becomes a task. It is for handlers that wait more than once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from http import HTTPStatus
from typing import Any

import msgspec
from pynori_core.http import JSON as JSON
from pynori_core.http import Deferred as Deferred
from pynori_core.http import Response as Response
from pynori_core.http import etag_field as etag_field
from pynori_core.http import tagged_response as tagged_response

from pynori.errors import PynoriError

SERVER_VERSION = "7.2.0"
TEXT = b"text/plain; charset=utf-8"
PACKED = b"application/octet-stream"  # a stream of this type is not compressed again
JSON_LINES = b"application/x-ndjson; charset=utf-8"

encode_json: Callable[[Any], bytes] = msgspec.json.Encoder().encode


class StreamResponse:
    """A body that is made while it is sent; the iterator is closed when the client goes away."""

    __slots__ = ("chunks", "content_type", "fields", "size_bytes", "status")

    def __init__(
        self,
        chunks: Iterator[bytes] | AsyncIterator[bytes],
        content_type: bytes = JSON,
        fields: bytes = b"",
        status: int = 200,
        size_bytes: int | None = None,
    ) -> None:
        self.size_bytes = size_bytes  # of all chunks, which then go out as they are; None: not known
        self.chunks = chunks
        self.content_type = content_type
        self.fields = fields
        self.status = status


class Upgrade:
    """The connection leaves HTTP: after the answer 101, `protocol` has it."""

    __slots__ = ("fields", "name", "protocol")

    def __init__(self, name: str, protocol: asyncio.Protocol, fields: bytes = b"") -> None:
        self.name = name  # of the protocol, for the Upgrade field
        self.protocol = protocol
        self.fields = fields


Answer = Response | StreamResponse | Upgrade
Reply = Answer | Deferred | Coroutine[Any, Any, Answer]
Recover = Callable[[BaseException], Coroutine[Any, Any, Answer]]


async def settle(reply: Reply) -> Answer:
    """Wait for whatever a handler returned."""
    if isinstance(reply, Response | StreamResponse | Upgrade):
        return reply
    if isinstance(reply, Deferred):
        return await rendered(reply)
    return await reply


async def rendered(deferred: Deferred) -> Answer:
    """Await a deferred response. If its future fails, its `recover` function, if any, supplies the response."""
    try:
        result = await deferred.future
    except Exception as error:
        if deferred.recover is None:
            raise
        recovered: Answer = await deferred.recover(error)
        return recovered
    return await settle(deferred.render(result))


def with_recovery(run: Callable[[], Reply], recover: Recover) -> Reply:
    """Return the reply of `run`. If it fails, now or later, `recover` gives the response or raises the error again."""
    try:
        reply = run()
    except PynoriError as error:
        return recover(error)
    if type(reply) is not Deferred:
        return _settle_or_recover(reply, recover)
    reply.recover = recover if reply.recover is None else partial(_recover_in_turn, reply.recover, recover)
    return reply


async def _recover_in_turn(first: Recover, second: Recover, error: BaseException) -> Answer:
    return await _settle_or_recover(first(error), second)


async def _settle_or_recover(reply: Reply, recover: Recover) -> Answer:
    try:
        return await settle(reply)
    except PynoriError as error:
        return await recover(error)


async def as_async(chunks: Iterator[bytes] | AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    if isinstance(chunks, AsyncIterator):
        async for piece in chunks:
            yield piece
    else:
        for piece in chunks:
            yield piece


async def close_chunks(chunks: Iterator[bytes] | AsyncIterator[bytes]) -> None:
    """Close the producer, which releases the snapshot that it holds."""
    if isinstance(chunks, AsyncIterator):
        end = getattr(chunks, "aclose", None)
        if end is not None:
            await end()
    else:
        end = getattr(chunks, "close", None)
        if end is not None:
            end()


def json_response(value: Any, status: int = 200, fields: bytes = b"") -> Response:
    return Response(status, encode_json(value), fields)


def field(name: str, value: str) -> bytes:
    """One header line."""
    return f"{name}: {field_value(value)}\r\n".encode("ascii")


def field_value(text: str) -> str:
    """Percent-encode the characters that could end a header line, or that no header may contain."""
    if text.isascii() and text.isprintable():
        return text
    return "".join(c if " " <= c <= "~" else "".join(f"%{b:02X}" for b in c.encode("utf-8")) for c in text)


def status_line(status: int) -> bytes:
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n".encode("ascii")
