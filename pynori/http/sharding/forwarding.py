"""Runs a client's request on one instance of a shard.

The *outer* request is the client's. The *inner* one is a copy of it for the shard. If the instance is on this node, the
inner request goes straight to its route. Otherwise it is sent as a call, and `FORWARDER` runs it on the other
node. A request that continues as a coroutine or a stream is counted in the shard's `request_count`, so that a
resharding waits for it.

The node that the client has reached checks the permission and writes the audit log. The caller is still sent along with
the request, because a handler may require a higher permission, and because operations have owners.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from functools import partial
from types import CoroutineType
from typing import Any, Final, NoReturn

from pynori_core.documents import id_bucket
from pynori_core.http import ForwarderBase, whole_result

from pynori.cluster.model.sharding import Shard, ShardMap, plain_name
from pynori.errors import InvalidArgument, OperationFailed, Unavailable
from pynori.http.core.access import ANYBODY, Caller, Permission
from pynori.http.core.body import BodyStream
from pynori.http.core.intake import claim_of, read_values
from pynori.http.core.request import Body, Request, RequestListener
from pynori.http.core.response import (
    Answer,
    Deferred,
    Reply,
    Response,
    StreamResponse,
    as_async,
    close_chunks,
    settle,
)
from pynori.http.core.stream import gather
from pynori.letters import to_lower
from pynori.limits import MIB
from pynori.runtime.net.calls import Items, Pending, Streamed
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import Needs
from pynori.sharding.shards import Instance, Network, Shards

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
    return reply if type(reply) is Response else _count_until_end(opened, inner, reply)


def _count_until_end(opened: OpenDatabase, inner: ShardRequest, reply: Reply) -> Reply:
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
        input = pieces_of(inner.stream)
    elif len(body) > INLINE_BODY_SIZE_BYTES_MAX:
        input = as_async(gil.in_slices(body))
        body = b""
    caller = None if inner.caller is ANYBODY else describe_caller(inner.caller, instance.name)
    arguments = (inner.method, inner.path, inner.query_text, inner.fields, caller, body)
    call = inner.server.sharding.network.send(instance, CALL, arguments, input)
    return call if isinstance(call, asyncio.Future) else asyncio.ensure_future(call)


async def pieces_of(stream: BodyStream) -> AsyncIterator[bytes]:
    while piece := await stream.read():
        yield piece


def describe_caller(caller: Caller, database_name: str) -> tuple[Any, ...]:
    """Return the fields from which `caller_of` rebuilds a caller on another node, for one database."""
    permission = caller.held(database_name)
    return caller.server, permission, caller.id, caller.name, caller.token_id, caller.is_proxied


def caller_of(group: str, server: int, held: int, id: str, name: str, token_id: str, is_proxied: bool) -> Caller:
    databases = {to_lower(plain_name(group)): Permission(held)}
    return Caller(Permission(server), databases, id, name, token_id=token_id, is_proxied=is_proxied)


async def _serve_large(opened: OpenDatabase, inner: ShardRequest, input: Items | None) -> Any:
    if input is not None and inner.route.body is Body.STREAM:
        inner.stream = SentBody(input)
    elif input is not None:
        inner.body = await asyncio.to_thread(b"".join, [piece async for piece in input])
    await read_values(inner)
    return await _serve_later(inner, run_here(opened, inner))


async def _serve_later(inner: Request, reply: Reply) -> Any:
    try:
        return result_of(await settle(reply))
    finally:
        inner.release()


def _render(inner: Request, deferred: Deferred, result: object) -> Any:
    reply = deferred.render(result)
    return whole_result(reply) if type(reply) is Response else _serve_later(inner, reply)


def result_of(answer: Answer) -> Any:
    if isinstance(answer, Response):
        return whole_result(answer)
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


class SentBody(BodyStream):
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


class _Forwarder(ForwarderBase):
    """Does what the native base class leaves to Python, on the node that sends a request and on that of its shard."""

    describe_caller = staticmethod(describe_caller)
    caller_of = staticmethod(caller_of)

    def choose_node(self, network: Network, shard_map: ShardMap, shard: Shard) -> str:
        return Shards(network, shard_map.name).preferred_node(shard)

    def send_watched(self, network: Network, shard: Shard, node: str, arguments: Sequence[Any]) -> asyncio.Future[Any]:
        """Send the call to a strong shard through the network, which gives it up if the node is frozen."""
        return asyncio.ensure_future(network.send(Instance.of(shard, node), CALL, arguments))

    def stream_of(self, result: Streamed) -> StreamResponse:
        status, fields, content_type, size_bytes = result.value
        return StreamResponse(result.items, content_type, fields, status, size_bytes)

    def refuse_path(self, method: str, path: str) -> NoReturn:
        raise InvalidArgument(f"{method} {path[:200]} is not a request for a database")

    def serve_large(self, opened: OpenDatabase, inner: ShardRequest, input: Items | None) -> Any:
        if input is not None or (inner.route.reads_values and len(inner.body) > MIB):
            return _serve_large(opened, inner, input)
        return _serve_later(inner, run_here(opened, inner))

    def follow(self, opened: OpenDatabase, inner: ShardRequest, reply: Reply) -> Any:
        """Return an awaitable for the result of a request whose handler has not responded at once."""
        if type(reply) is Deferred and inner.claim is None:
            return Pending(reply.future, partial(_render, inner, reply), partial(_serve_later, inner, reply))
        return _serve_later(inner, _count_until_end(opened, inner, reply))


FORWARDER: Final = _Forwarder(CALL, ShardRequest, ANYBODY, id_bucket)
# Rebuilds a response from what `result_of` has made on the other node.
response_of: Callable[[Any], Response | StreamResponse] = FORWARDER.response_of


def register(listener: RequestListener) -> None:
    """Let other nodes send requests to the shards of this listener's server."""
    listener.server.sharding.calls.register(CALL, partial(FORWARDER.serve, listener), Needs.ADMITTED, takes_input=True)
