"""Runs a client's request on one instance of a shard.

The *outer* request is the client's. The *inner* one is a copy of it for the shard. If the instance is on this node, the
inner request goes straight to its route. Otherwise it is sent as a call, and `serve` rebuilds and runs it on the other
node. A request that continues as a coroutine or a stream is counted in the shard's `request_count`, so that a
resharding waits for it.

The node that the client has reached checks the permission and writes the audit log. The caller is still sent along with
the request, because a handler may require a higher permission, and because operations have owners.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine, Iterator
from functools import partial
from types import CoroutineType
from typing import Any, Final

from pynori.cluster.model.sharding import plain_name
from pynori.errors import InvalidArgument, OperationFailed, Unavailable
from pynori.http.core.access import ANYBODY, Caller, Permission
from pynori.http.core.body import BodyStream
from pynori.http.core.intake import claim_of, read_values
from pynori.http.core.request import Body, Request, RequestListener
from pynori.http.core.response import (
    JSON,
    Answer,
    Reply,
    Response,
    StreamResponse,
    as_async,
    close_chunks,
    settle,
)
from pynori.http.core.stream import gather
from pynori.limits import MIB
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import Needs
from pynori.sharding.shards import Instance

CALL: Final = "request"
INLINE_BODY_SIZE_BYTES_MAX: Final = 8 * MIB  # a larger whole body follows its call as a stream


class ShardRequest(Request):
    """A request that an orchestrator has given to one shard. `database_name` is the name of the group."""

    __slots__ = ()
    is_routed = True


def shard_request(
    outer: Request,
    *,
    method: str | None = None,
    path: str | None = None,
    query: str | None = None,
    body: bytes | None = None,
    fields: dict[bytes, bytes] | None = None,
) -> ShardRequest:
    """Return a copy of a request for a shard, with some parts replaced. `path` is what follows the database's name."""
    route, full_path = outer.route, outer.path
    if method is not None or path is not None:
        full_path = outer.path if path is None else "/".join((*outer.path.split("/", 3)[:3], path.lstrip("/")))
        route, _ = outer.listener.find(method or outer.method, full_path)
    inner = ShardRequest(
        outer.listener,
        outer.caller,
        method or outer.method,
        full_path,
        outer.query_text if query is None else query,
        outer.fields if fields is None else fields,
        route,
        outer.database_name,
        outer.body if body is None else body,
    )
    inner.audit_line = outer.audit_line
    if body is None:
        inner.values = outer.values
        inner.stream = outer.stream
        if outer.stream is not None:
            inner.claim = claim_of(outer)
    return inner


# ---------------------------------------------------------------- on this node


def run_here(opened: OpenDatabase, inner: ShardRequest) -> Reply:
    """Run a request on an instance that has been admitted. The instance stays until the request has ended."""
    inner.database_name = opened.name
    reply = inner.route.call(inner, True)
    if isinstance(reply, CoroutineType):
        return _counted(opened, inner, reply)
    return _counted_stream(opened, reply) if type(reply) is StreamResponse else reply


async def _counted(opened: OpenDatabase, inner: Request, reply: Coroutine[Any, Any, Answer]) -> Answer:
    opened.shard.request_count += 1
    try:
        answer = await reply
    except Unavailable as error:
        if inner.stream is None:
            raise
        raise OperationFailed(error.message) from error  # its body cannot be sent to another instance
    finally:
        opened.shard.request_count -= 1
    return _counted_stream(opened, answer) if type(answer) is StreamResponse else answer


def _counted_stream(opened: OpenDatabase, response: StreamResponse) -> StreamResponse:
    response.chunks = _CountedChunks(opened, response.chunks)
    return response


class _CountedChunks(AsyncIterator[bytes]):
    """The chunks of a streamed response, which counts as a running request of its shard until it is closed."""

    def __init__(self, opened: OpenDatabase, chunks: Iterator[bytes] | AsyncIterator[bytes]) -> None:
        self._shard: Any = opened.shard
        self._chunks = chunks
        self._rest = as_async(chunks)
        opened.shard.request_count += 1

    async def __anext__(self) -> bytes:
        return await anext(self._rest)

    async def aclose(self) -> None:
        self._end()
        await close_chunks(self._rest)
        await close_chunks(self._chunks)

    def _end(self) -> None:
        if self._shard is not None:
            self._shard.request_count -= 1
            self._shard = None

    __del__ = _end


# ---------------------------------------------------------------- on another node


def send(inner: ShardRequest, instance: Instance) -> asyncio.Future[Any]:
    """Send a request to an instance on another node. `response_of` takes the result."""
    body: bytes = inner.body
    input: Items | None = None
    if inner.stream is not None:
        input = _pieces_of(inner.stream)
    elif len(body) > INLINE_BODY_SIZE_BYTES_MAX:
        input = as_async(gil.in_slices(body))
        body = b""
    caller = None if inner.caller is ANYBODY else describe_caller(inner.caller, instance.name)
    arguments = (inner.method, inner.path, inner.query_text, inner.fields, caller, body)
    call = inner.server.sharding.network.send(instance, CALL, arguments, input)
    return call if isinstance(call, asyncio.Future) else asyncio.ensure_future(call)


async def _pieces_of(stream: BodyStream) -> AsyncIterator[bytes]:
    while piece := await stream.read():
        yield piece


def describe_caller(caller: Caller, database_name: str) -> tuple[Any, ...]:
    """Return the fields from which `caller_of` rebuilds a caller on another node, for one database."""
    permission = caller.held(database_name)
    return caller.server, permission, caller.id, caller.name, caller.token_id, caller.is_proxied


def response_of(result: Any) -> Response | StreamResponse:
    """Rebuild a response from the result of the call, which `result_of` has made on the other node."""
    if type(result) is Streamed:
        status, fields, content_type, size_bytes = result.value
        return StreamResponse(result.items, content_type, fields, status, size_bytes)
    status, fields, content_type, body, is_encodable = result
    response = Response(status, body, fields, JSON if content_type == JSON else content_type)  # its head is cached
    response.is_encodable = is_encodable
    return response


def serve(
    listener: RequestListener,
    opened: OpenDatabase,
    input: Items | None,
    method: str,
    path: str,
    query: str,
    fields: dict[bytes, bytes],
    described_caller: list[Any] | None,
    body: bytes,
) -> Any:
    """Run a request that another node has sent."""
    route, database_name = listener.find(method, path)
    if not database_name:
        raise InvalidArgument(f"{method} {path[:200]} is not a request for a database")
    caller = ANYBODY if described_caller is None else caller_of(opened.name, *described_caller)
    inner = ShardRequest(listener, caller, method, path, query, fields, route.for_fields(fields), opened.name, body)
    if input is not None or (route.reads_values and len(body) > MIB):
        return _serve_large(opened, inner, input)
    reply = run_here(opened, inner)
    return result_of(reply) if type(reply) is Response else _serve_later(inner, reply)


def caller_of(group: str, server: int, held: int, id: str, name: str, token_id: str, is_proxied: bool) -> Caller:
    databases = {plain_name(group).lower(): Permission(held)}
    return Caller(Permission(server), databases, id, name, token_id=token_id, is_proxied=is_proxied)


async def _serve_large(opened: OpenDatabase, inner: ShardRequest, input: Items | None) -> Any:
    if input is not None and inner.route.body is Body.STREAM:
        inner.stream = _SentBody(input)
    elif input is not None:
        inner.body = await asyncio.to_thread(b"".join, [piece async for piece in input])
    await read_values(inner)
    return await _serve_later(inner, run_here(opened, inner))


async def _serve_later(inner: Request, reply: Reply) -> Any:
    try:
        return result_of(await settle(reply))
    finally:
        inner.release()


def result_of(answer: Answer) -> Any:
    if isinstance(answer, Response):
        return answer.status, answer.fields, answer.content_type, answer.body, answer.is_encodable
    if not isinstance(answer, StreamResponse):
        raise InvalidArgument("a connection cannot be upgraded through another node")
    head = (answer.status, answer.fields, answer.content_type, answer.size_bytes)
    return Streamed(head, _SentChunks(answer))


class _SentChunks(AsyncIterator[bytes]):
    """The chunks of a response, joined so that few calls pull them."""

    def __init__(self, response: StreamResponse) -> None:
        self._chunks = response.chunks
        self._gathered = gather(response.chunks)

    async def __anext__(self) -> bytes:
        return bytes(await anext(self._gathered))

    async def aclose(self) -> None:
        await close_chunks(self._gathered)
        await close_chunks(self._chunks)


class _SentBody(BodyStream):
    """A streamed body that is pulled from the node that the client has reached."""

    __slots__ = ("_items",)

    def __init__(self, items: Items) -> None:
        super().__init__(False, lambda: None)
        self._items = items

    async def read(self) -> bytes:
        """Return the next piece. `fail`, with which a killed operation ends its request, interrupts the wait."""
        pull = asyncio.ensure_future(anext(self._items, b""))
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            if self._failure is None:
                await asyncio.wait((pull, self._waiter), return_when=asyncio.FIRST_COMPLETED)
        finally:
            pull.cancel()
        if self._failure is not None:
            raise self._failure
        piece: bytes = pull.result()
        if not piece:
            self.end()
        return piece


def register(listener: RequestListener) -> None:
    """Let other nodes send requests to the shards of this listener's server."""
    listener.server.sharding.calls.register(CALL, partial(serve, listener), Needs.ADMITTED, takes_input=True)
