"""One connection of a gRPC server. It takes each call from its headers to its handler, within limits on memory.

The native base class `Session` speaks HTTP/2, and calls `advance` when something has happened to a call. A route's
handler gets the call and its request. It ends the call once, at any later time, with `Call.reply` or `fail`. It needs
no asyncio task and no timer, and enforces the deadline itself. `stream.py` has handlers that are coroutines.

The memory for small messages is bounded by the number of calls. A large message has to reserve *room*, which is a part
of the connection's RPC_CONNECTION_ROOM_BYTES. A call that finds no room waits, while flow control holds back the rest
of its request.

A *turn* is one iteration of the event loop. At most RPC_CALLS_PER_TURN calls begin in it, and the others are queued.
"""

from __future__ import annotations

import asyncio
import zlib
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from pynori_core.rpc import METADATA_SIZE_BYTES_MAX, Call, Compressed, Memory, Session

from pynori import limits
from pynori.errors import InternalError, Overloaded, PynoriError
from pynori.protocol.fields import cluster_id_in, explain_reformation, require_same_hello
from pynori.protocol.hello import require_same_protocol
from pynori.rpc import methods
from pynori.rpc.schema import Message, Method
from pynori.rpc.status import (
    CLUSTER_FIELD,
    HELLO_NAME,
    OTHER_CLUSTER,
    OWN_HELLO,
    ResetCode,
    RpcError,
    Status,
    as_rpc_error,
    trailers_of,
)
from pynori.runtime.reporting import log

ENCODINGS = (b"identity", b"gzip", b"deflate")
NOT_GRPC = ((b":status", b"415"), (b"grpc-status", b"13"), (b"grpc-message", b"this address serves only gRPC"))
_OF_OTHER_CLUSTER = (
    "a node does not belong to the cluster that this client has used, and may have lost its data directory. If the "
    "cluster was replaced on purpose, connect again."
)
_GZIP_OR_ZLIB = 32 + zlib.MAX_WBITS
_QUEUED = object()  # the state of a call that waits for a later turn of the loop
_RUNNING = object()  # the state of a call whose handler needs no further events


class Route:
    """A method with its handler. The handler of a method with a stream of requests gets None for the request."""

    __slots__ = ("handler", "method", "permission")

    def __init__(self, method: Method[Any, Any], handler: Callable[[Call, Any], object], permission: int = 0) -> None:
        self.method = method
        self.handler = handler
        self.permission = permission


class Follower(Protocol):
    """The state of a call whose handler wants its further events."""

    def advance(self) -> None:
        """A message has arrived, all has been sent, or the call has closed."""


class Shared:
    """What the connections of one listener share."""

    def __init__(self, routes: list[Route], budget_bytes: int) -> None:
        self.routes = {route.method.path: route for route in routes}
        self.budget_bytes = budget_bytes
        self.cluster_id = b""  # of this node; empty while it has none
        self.memory = Memory()
        self.loop = asyncio.get_running_loop()
        self.begun = 0  # calls in this turn of the loop
        self.queue = deque[Call]()

    def next_turn(self) -> None:
        """Start a new turn, and begin the calls that the last one has queued."""
        self.begun = 0
        while self.queue and self.begun < limits.RPC_CALLS_PER_TURN:
            call = self.queue.popleft()
            if not call.is_closed:
                call.state = None
                call.session.advance(call)

    def require_memory(self) -> None:
        if self.memory.size_bytes > self.budget_bytes:
            raise Overloaded("the server has no memory left for large gRPC messages. Retry later.")

    def opened(self, connection: Connection) -> None:
        """A connection has begun."""

    def lost(self, connection: Connection) -> None:
        """It has ended."""


def fail(call: Call, error: PynoriError | RpcError) -> None:
    """End a call with an error, unless it has ended."""
    call.finish(trailers_of(as_rpc_error(error)))


def defect(call: Call, error: Exception) -> None:
    """Log an unexpected exception of a handler, and end its call with an internal error."""
    log.error("rpc", f"{call.path.decode('ascii')} failed: {error!r}", error=error)
    fail(call, InternalError("the call has met a defect of the server. Its log has the details."))


if TYPE_CHECKING:

    class _Base(Session, asyncio.Protocol): ...
else:
    _Base = Session


class Connection(_Base):
    """The server's side of one connection.

    `Call.state` starts as None or `_QUEUED`. It is the route while the request arrives, and then `_RUNNING` or a
    `Follower`.
    """

    def __init__(self, shared: Shared) -> None:
        self.shared = shared
        self.routes = shared.routes  # those that the caller may use
        self.arriving: set[Call] = set()  # whose request is incomplete
        self.silent_ticks = 0
        self._reserved_bytes = 0
        self._waiting: dict[Call, tuple[int, Callable[[], object]]] = {}  # for room, the oldest first

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        shared = self.shared
        self.open(
            transport, shared.loop.call_soon, shared.memory, limits.RPC_MESSAGE_SIZE_BYTES_MAX, limits.RPC_CALLS_MAX
        )
        shared.opened(self)

    def connection_lost(self, failure: Exception | None) -> None:
        self.close()
        self.shared.lost(self)

    def eof_received(self) -> bool:
        return False

    def pause_writing(self) -> None:
        self.is_paused = True
        self.transport.pause_reading()  # or responses to what it sends would pile up

    def resume_writing(self) -> None:
        self.is_paused = False
        self.has_heard = True
        self.transport.resume_reading()
        self.shared.loop.call_soon(self.flush)

    def failed(self, cause: str) -> None:
        log.debug("rpc", f"closing the connection of {self.transport.get_extra_info('peername')}: {cause}")
        self.transport.abort()
        self.close()

    def refusal(self, call: Call) -> PynoriError | RpcError:
        """Why a call has no route."""
        return RpcError(Status.UNIMPLEMENTED, f"there is no method {call.path[:200].decode('ascii', 'replace')}")

    # ---------------------------------------------------------------- requests

    def advance(self, call: Call) -> None:
        state = call.state
        try:
            if call.is_closed:
                self._closed(call)
            elif call.is_finished or state is _RUNNING or state is _QUEUED:
                pass
            elif state is None:
                self._begin(call)
            elif type(state) is Route:
                self._receive(call, state)
            else:
                state.advance()
        except (PynoriError, RpcError) as error:
            fail(call, error)
        except Exception as error:
            defect(call, error)

    def _begin(self, call: Call) -> None:
        """Check the headers of a new call and route it, or queue it if too many have begun in this turn."""
        shared = self.shared
        if not shared.begun:
            shared.loop.call_soon(shared.next_turn)
        elif shared.begun >= limits.RPC_CALLS_PER_TURN:
            call.state = _QUEUED
            shared.queue.append(call)
            return
        shared.begun += 1
        if not (call.is_grpc and call.is_post):
            if call.header_bytes > METADATA_SIZE_BYTES_MAX:
                raise _too_much_metadata(call.header_bytes)
            call.finish(NOT_GRPC)
            return
        route = self.routes.get(call.path)
        if route is None:
            raise self.refusal(call)
        if call.timeout == -2:  # the header is malformed
            raise RpcError(Status.INTERNAL, "grpc-timeout must be up to 8 digits and a unit, such as 500m")
        if (fields := call.fields) is not None:
            if fields.get(b"grpc-encoding", b"identity") not in ENCODINGS:
                raise RpcError(Status.UNIMPLEMENTED, "grpc-encoding must be identity, gzip or deflate")
            if (wanted_id := cluster_id_in(fields.get(CLUSTER_FIELD, b""))) not in (shared.cluster_id, b""):
                reason = explain_reformation(wanted_id.decode("latin-1"), shared.cluster_id.decode(), "connect again")
                raise RpcError(Status.UNAVAILABLE, reason or _OF_OTHER_CLUSTER, OTHER_CLUSTER)
        if fields is None or fields.get(HELLO_NAME) != OWN_HELLO:
            _check_client(call)
        if self.abandoned > limits.RPC_CALLS_MAX:
            raise Overloaded("too many cancelled calls of this connection are still running. Retry later.")
        if route.method.streams_requests:
            call.state = _RUNNING
            route.handler(call, None)
        else:
            self._receive(call, route)

    def _receive(self, call: Call, route: Route) -> None:
        """Wait for the one message of a request, and for its end."""
        # `call.expected` is the size of a message that has begun to arrive, and is negative while there is none.
        count = len(call.messages)
        if call.has_ended and count == 1 and call.expected < 0:
            if (request := self.next_request(call, route.method)) is not None:
                if call.state is not None:
                    self.arriving.discard(call)
                call.state = _RUNNING
                route.handler(call, request)
                return
        elif count + (call.expected >= 0) > 1 or (call.has_ended and call.expected < 0):
            raise RpcError(Status.INTERNAL, f"{route.method.name} takes exactly one request message")
        elif not count:
            self.await_request(call)
        call.state = route
        call.is_followed = True
        self.arriving.add(call)

    def await_request(self, call: Call) -> None:
        """Check the announced size of the next message, and let the client send it once there is room.

        Raises: RpcError, Overloaded.
        """
        if call.is_malformed:
            raise RpcError(Status.INTERNAL, "the prefix of a message is invalid")
        if call.expected > limits.RPC_MESSAGE_SIZE_BYTES_MAX:
            raise _too_large(str(call.expected))
        if call.has_ended:
            raise RpcError(Status.INTERNAL, "the request ends within a message")
        if call.expected >= 0:
            self.shared.require_memory()
        if call.expected <= limits.RPC_SMALL_SIZE_BYTES or self.reserve(call, call.expected):
            call.grant()

    def next_request(self, call: Call, method: Method[Any, Any]) -> Message | None:
        """Decode the first message, or return None if it has to wait for room. Raises: RpcError, Overloaded."""
        data = call.messages[0]
        if type(data) is Compressed:
            compressed = data
            data = _inflated(call, data, limits.RPC_SMALL_SIZE_BYTES)
            if len(data) > limits.RPC_SMALL_SIZE_BYTES:
                if not self.reserve(call, limits.RPC_MESSAGE_SIZE_BYTES_MAX):
                    return None
                data = _inflated(call, compressed, limits.RPC_MESSAGE_SIZE_BYTES_MAX)
                if len(data) > limits.RPC_MESSAGE_SIZE_BYTES_MAX:
                    raise _too_large("more after decompression")
                self.keep(call, len(data))
        call.pop()
        try:
            request: Message = method.decode_request(data)
        except ValueError as error:
            raise RpcError(Status.INTERNAL, f"the request is not a {method.request.__name__}: {error}") from None
        return request

    def _closed(self, call: Call) -> None:
        """Clean up after a closed call: finish it or tell its handler, and give back its room."""
        self.arriving.discard(call)
        call.messages.clear()
        state, call.state = call.state, _RUNNING
        was_waiting = self._waiting.pop(call, None) is not None
        if state is None or state is _QUEUED or type(state) is Route:
            call.finish(())
        elif state is not _RUNNING:
            state.advance()
        elif was_waiting:
            call.finish(())
        self.keep(call, 0)

    def end_slow_calls(self) -> None:
        """End the calls whose request does not come, or whose response is not read."""
        for call in self.calls.values():
            if call.is_finished and _is_unread_for_too_long(call):
                call.reset(ResetCode.CANCEL)
        for call in list(self.arriving):
            elapsed_ms = call.elapsed_ms()
            if 0 <= call.timeout * 1_000 < elapsed_ms or elapsed_ms > limits.RPC_REQUEST_TIMEOUT_MS:
                fail(call, RpcError(Status.DEADLINE_EXCEEDED, "the request has not arrived in time"))

    # ---------------------------------------------------------------- room for large messages

    def reserve(self, call: Call, size_bytes: int, then: Callable[[], object] | None = None) -> bool:
        """Reserve room for a call until it closes, and return whether it has the room now. Raises: Overloaded.

        If not, the call waits, and `then` (by default `advance`) is called once it has room. If the call closes before
        that, it is finished.
        """
        if call.reserved or call.is_closed:
            return True
        if call in self._waiting:
            return False
        self.shared.require_memory()
        call.is_followed = True
        if self._waiting or self._reserved_bytes >= limits.RPC_CONNECTION_ROOM_BYTES:
            self._waiting[call] = (size_bytes, then or partial(self.advance, call))
            return False
        call.reserved = size_bytes
        self._reserved_bytes += size_bytes
        return True

    def keep(self, call: Call, size_bytes: int) -> None:
        """Change a call's reservation to `size_bytes`, and give any freed room to the calls that wait."""
        self._reserved_bytes += size_bytes - call.reserved
        call.reserved = size_bytes
        while self._waiting and self._reserved_bytes < limits.RPC_CONNECTION_ROOM_BYTES:
            oldest = next(iter(self._waiting))
            size_bytes, then = self._waiting.pop(oldest)
            oldest.reserved = size_bytes
            self._reserved_bytes += size_bytes
            self.shared.loop.call_soon(then)


def _is_unread_for_too_long(call: Call) -> bool:
    """Return whether a complete response still waits after the call's deadline or, if it is large, after the limit."""
    elapsed_ms = call.elapsed_ms()
    if call.reserved and elapsed_ms > limits.RPC_REQUEST_TIMEOUT_MS:
        return True
    return call.unsent > 0 and 0 <= call.timeout * 1_000 < elapsed_ms - limits.RPC_CLIENT_LATE_MS


def _inflated(call: Call, data: bytes, size_bytes_max: int) -> bytes:
    """The message, or its first `size_bytes_max` + 1 bytes."""
    if (call.fields or {}).get(b"grpc-encoding", b"identity") == b"identity":
        raise RpcError(Status.INTERNAL, "a message is compressed, but the call has no grpc-encoding")
    inflater = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        message = inflater.decompress(data, size_bytes_max + 1)
    except zlib.error as error:
        raise RpcError(Status.INTERNAL, f"a compressed message is damaged: {error}") from None
    if len(message) <= size_bytes_max and (not inflater.eof or inflater.unused_data):
        raise RpcError(Status.INTERNAL, "a compressed message must be exactly one complete stream")
    return message


def _too_much_metadata(size_bytes: int) -> RpcError:
    message = f"the metadata of a call must have at most {METADATA_SIZE_BYTES_MAX} bytes, got {size_bytes}"
    return RpcError(Status.RESOURCE_EXHAUSTED, message, "limit_exceeded")


def _too_large(size: str) -> RpcError:
    most = limits.RPC_MESSAGE_SIZE_BYTES_MAX
    message = f"a message must have at most RPC_MESSAGE_SIZE_BYTES_MAX ({most}) bytes, got {size}"
    return RpcError(Status.RESOURCE_EXHAUSTED, message, "limit_exceeded")


def _check_client(call: Call) -> None:
    """Raise ProtocolMismatch if a call is from a client of Pynori with another protocol number, or with none.

    Other clients send no number either, but gRPC's libraries always name themselves in `user-agent`. Pynori's client
    does not. It first watches the cluster, and then names it in each call.
    """
    fields = call.fields
    if fields is not None and HELLO_NAME in fields:
        require_same_hello(fields[HELLO_NAME].decode("latin-1"), peer="the client", this="the server")
    elif not call.has_user_agent and (call.path == methods.WATCH_CLUSTER.path or CLUSTER_FIELD in (fields or ())):
        require_same_protocol(None, None, peer="the client", this="the server")
