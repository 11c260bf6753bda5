"""The client's side of gRPC: calls to one address, over a connection that is made when it is needed.

    channel = Channel(Address("http", "127.0.0.1", 6000))
    response = await channel.call(methods.GET, GetRequest(b"key"), timeout_s=5)

A channel neither routes nor retries, and belongs to one event loop. While calls are open it pings a silent server, so
that they fail within seconds when the server is frozen or cut off.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import ceil
from types import TracebackType
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from pynori_core.rpc import Call, Compressed, Memory, Session

from pynori import limits
from pynori.errors import ProtocolMismatch
from pynori.protocol.hello import require_same_protocol
from pynori.rpc import health
from pynori.rpc.library import require_library
from pynori.rpc.schema import Message, Method
from pynori.rpc.status import (
    ERROR_FIELD,
    HELLO_NAME,
    OTHER_CLUSTER,
    OWN_HELLO,
    TLS_REQUIRED,
    Fields,
    ResetCode,
    RpcError,
    Status,
    as_rpc_error,
    refusal_reason,
)
from pynori.runtime.net import sockets
from pynori.runtime.net.address import Address

NOT_SENT = "not_sent"  # the code of an error when the server has certainly not seen the request
LOST = "connection_lost"  # and when it may have
WRONG_PEER = "wrong_peer"  # it is not trusted, or speaks another protocol; a retry will not help
_LONGEST_TIMEOUT = 99_999_999

if TYPE_CHECKING:

    class _Base(Session, asyncio.Protocol): ...
else:
    _Base = Session


class Channel:
    """Makes calls to one address. Creating it raises CannotStart if libnghttp2 is missing."""

    def __init__(self, address: Address, tls: sockets.ClientTls | None = None) -> None:
        require_library()
        self.address = address
        self.metadata: Fields = ()  # sent with each call
        self._tls = tls
        self._connection: _Connection | None = None
        self._connections: set[_Connection] = set()  # also those that only finish their calls
        self._dialing: asyncio.Task[_Connection] | None = None
        self._head: Fields = (
            (b":method", b"POST"),
            (b":scheme", address.scheme.encode("ascii")),
            (b":authority", address.host_and_port.encode("idna")),
        )
        self._authorization: Fields = ()
        if tls is not None and tls.token and address.is_secure:
            self._authorization = ((b"authorization", f"Bearer {tls.token}".encode("ascii")),)

    async def call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, timeout_s: float | None
    ) -> Response:
        """One request and its response. Raises: RpcError."""
        with await self.open(method, timeout_s) as stream:
            stream.send(request, is_last=True)
            return await stream.result()

    async def open[Request: Message, Response: Message](
        self, method: Method[Request, Response], timeout_s: float | None = None
    ) -> ClientStream[Request, Response]:
        """Begin a call, for a `with` block. Raises: RpcError."""
        connection = self._connection
        if connection is None or connection.is_leaving:
            loop = asyncio.get_running_loop()
            began = loop.time()
            connection = await self._connected(timeout_s)
            timeout_s = None if timeout_s is None else timeout_s - (loop.time() - began)
        fields: Fields = (
            *self._head,
            (b":path", method.path),
            (b"content-type", b"application/grpc"),
            (b"te", b"trailers"),
            (HELLO_NAME, OWN_HELLO),
            *self._authorization,
            *self.metadata,
        )
        if timeout_s is not None:
            fields += ((b"grpc-timeout", _timeout_field(timeout_s)),)
        try:
            return ClientStream(connection.request(fields), method, timeout_s)
        except ConnectionError as error:
            raise RpcError(Status.UNAVAILABLE, f"{self.address}: {error}", NOT_SENT) from None

    def close(self) -> None:
        if self._dialing is not None:
            self._dialing.cancel()
        for connection in list(self._connections):
            connection.failed("the client is closed")

    @property
    def is_connected(self) -> bool:
        """Whether the server has responded on a connection that takes calls."""
        return self._connection is not None and not self._connection.is_leaving

    def prepare(self) -> asyncio.Task[_Connection]:
        """Begin to connect, unless that has begun."""
        if self._dialing is None or (self._dialing.done() and not self.is_connected):
            self._dialing = asyncio.create_task(self._dial())
            self._dialing.add_done_callback(lambda task: task.cancelled() or task.exception())  # marks an error as seen
        return self._dialing

    async def _connected(self, timeout_s: float | None) -> _Connection:
        """Connect, or join the attempt that is under way. Raise RpcError if it fails or takes too long."""
        dialing = self.prepare()
        await asyncio.wait([dialing], timeout=timeout_s)
        if not dialing.done() or dialing.cancelled():
            raise RpcError(Status.UNAVAILABLE, f"{self.address} has not accepted the connection in time", NOT_SENT)
        if (error := dialing.exception()) is not None:
            code = WRONG_PEER if isinstance(error, sockets.HandshakeFailed) else NOT_SENT
            raise RpcError(Status.UNAVAILABLE, str(error), code)
        return dialing.result()

    async def _dial(self) -> _Connection:
        """Connect, and wait for the server's first bytes. The kernel accepts connections even for a frozen server."""
        timeout_ms = limits.RPC_CLIENT_CONNECT_TIMEOUT_MS
        _, connection = await sockets.dial(
            self.address, lambda: _Connection(self.address, self._connections), timeout_ms, self._tls
        )
        await asyncio.wait([connection.greeting], timeout=timeout_ms / 1_000)
        if not connection.greeting.done():
            connection.failed("it does not respond")
        elif connection.greeting.result().startswith(b"HTTP/1"):
            raise sockets.HandshakeFailed(f"{self.address} is an HTTP address. Use that of the server's --rpc-addr.")
        elif refusal_reason(connection.greeting.result()) == TLS_REQUIRED:
            raise sockets.HandshakeFailed(
                f"{self.address} requires TLS. Use an https address and a client certificate."
            )
        if connection.is_leaving or connection.cause:
            raise ConnectionError(f"{self.address}: {connection.cause or 'it takes no more calls'}")
        self._connection = connection
        if self._authorization:
            # The server cuts a connection that has shown no token, and this one may not be needed for a while.
            with suppress(RpcError):
                await self.call(health.CHECK, health.HealthCheckRequest(), timeout_ms / 1_000)
        return connection


class ClientStream[Request: Message, Response: Message]:
    """One call. Leaving its `with` block cancels it, unless it has ended."""

    __slots__ = ("_call", "_is_late", "_method", "_timer", "_waiters")

    def __init__(self, call: Call, method: Method[Request, Response], timeout_s: float | None) -> None:
        self._call = call
        self._method = method
        self._waiters: list[asyncio.Future[None]] = []
        self._is_late = False
        self._timer = None
        if timeout_s is not None:  # the server's own error comes first, and says more
            self._timer = call.session.loop.call_later(timeout_s + limits.RPC_CLIENT_LATE_MS / 1_000, self._expire)
        call.state = self

    @property
    def address(self) -> Address:
        connection: _Connection = self._call.session
        return connection.address

    def __enter__(self) -> ClientStream[Request, Response]:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._call.reset(ResetCode.CANCEL)
        self._call.state = None
        self._expire()

    def send(self, request: Request, is_last: bool = False) -> None:
        self._call.send(self._method.frame_request(request))
        if is_last:
            self._call.finish(())

    def finish(self) -> None:
        """Tell the server that no request follows."""
        self._call.finish(())

    async def drain(self) -> None:
        """Wait until the server's window has taken what was sent."""
        while self._call.unsent and not self._is_late:
            await self._next_event()

    async def receive(self) -> Response | None:
        """The next response; None after the last one. Raises: RpcError."""
        call = self._call
        while not call.messages:
            if call.has_ended or call.is_closed or self._is_late or self._is_unreadable():
                self._check_end()
                return None
            call.grant()
            await self._next_event()
        data = call.pop()
        try:
            if type(data) is Compressed:
                raise ValueError("it is compressed")
            return self._method.decode_response(data)
        except ValueError as error:
            raise RpcError(
                Status.INTERNAL, f"the response is not a {self._method.response.__name__}: {error}"
            ) from None

    async def result(self) -> Response:
        """The only response. Raises: RpcError."""
        response = await self.receive()
        if response is None or await self.receive() is not None:
            raise RpcError(Status.INTERNAL, f"{self._method.name} must have exactly one response")
        return response

    def wake(self) -> None:
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
        self._waiters.clear()

    def _next_event(self) -> asyncio.Future[None]:
        self._waiters.append(self._call.session.loop.create_future())
        return self._waiters[-1]

    def _expire(self) -> None:
        self._is_late = True
        self.wake()

    def _is_unreadable(self) -> bool:
        return self._call.is_malformed or self._call.expected > limits.RPC_CLIENT_MESSAGE_SIZE_BYTES_MAX

    def _check_end(self) -> None:
        """Raise the RpcError that explains how the call has ended, unless it has ended well."""
        call = self._call
        fields = call.fields or {}
        connection: _Connection = call.session
        if call.status == Status.OK and call.expected < 0:
            return
        if call.status > 0:
            status = Status.UNKNOWN
            with suppress(ValueError):
                status = Status(call.status)
            message = unquote_to_bytes(fields.get(b"grpc-message", status.name.encode())).decode(errors="replace")
            code = fields.get(ERROR_FIELD, b"").decode("ascii", "replace")
            if code == OTHER_CLUSTER and HELLO_NAME not in fields:  # It has taken our number for a part of the id.
                try:
                    require_same_protocol(None, None, peer=f"the server at {connection.address}", this="this client")
                except ProtocolMismatch as mismatch:
                    raise as_rpc_error(mismatch) from None
            raise RpcError(status, message, code)
        if call.has_ended or self._is_unreadable():
            raise RpcError(Status.INTERNAL, f"the response of {connection.address} is not valid gRPC")
        if not call.is_closed:
            raise RpcError(Status.DEADLINE_EXCEEDED, f"{connection.address} has not responded in time", LOST)
        if call.error_code == ResetCode.REFUSED_STREAM:
            raise RpcError(Status.UNAVAILABLE, f"{connection.address} takes no more calls", NOT_SENT)
        cause = connection.cause or f"it has reset the call with the code {call.error_code}"
        raise RpcError(Status.UNAVAILABLE, f"{connection.address}: {cause}", LOST)


class _Connection(_Base):
    def __init__(self, address: Address, all_open: set[_Connection]) -> None:
        self.address = address
        self.loop = asyncio.get_running_loop()
        self.cause = ""  # of its end
        self.greeting: asyncio.Future[bytes] = self.loop.create_future()  # what the server has sent first
        self._all_open = all_open
        self._silent_ticks = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.open(transport, self.loop.call_soon, Memory(), limits.RPC_CLIENT_MESSAGE_SIZE_BYTES_MAX, 0)
        self._all_open.add(self)
        self._ticker = self.loop.call_later(limits.RPC_CLIENT_TICK_MS / 1_000, self._tick)

    def connection_lost(self, failure: Exception | None) -> None:
        self._ticker.cancel()
        self.cause = self.cause or "the connection was closed" + (f" ({failure})" if failure else "")
        self.close()
        self._all_open.discard(self)
        if not self.greeting.done():
            self.greeting.set_result(b"")

    def data_received(self, data: bytes) -> None:
        if not self.greeting.done():
            self.greeting.set_result(data)
            self.cause = refusal_reason(data).decode("ascii", "replace")
        super().data_received(data)

    def eof_received(self) -> bool:
        return False

    def pause_writing(self) -> None:
        self.is_paused = True

    def resume_writing(self) -> None:
        self.is_paused = False
        self.has_heard = True
        self.loop.call_soon(self.flush)

    def failed(self, cause: str) -> None:
        self.cause = self.cause or cause
        self.transport.abort()
        self.close()

    def advance(self, call: Call) -> None:
        if call.state is not None:
            call.state.wake()

    def _tick(self) -> None:
        """Ping a server that is silent while calls are open, and close the connection if it stays silent.

        Ticks are counted instead of seconds, so that a client that was itself suspended does not blame the server.
        """
        self._silent_ticks = 0 if self.has_heard or not self.calls else self._silent_ticks + 1
        self.has_heard = False
        self._ticker = self.loop.call_later(limits.RPC_CLIENT_TICK_MS / 1_000, self._tick)
        if self._silent_ticks == limits.RPC_CLIENT_PING_TICKS:
            self.ping()
        elif self._silent_ticks >= limits.RPC_CLIENT_SILENT_TICKS_MAX:
            self.failed("it does not respond")


def _timeout_field(timeout_s: float) -> bytes:
    """Format the header `grpc-timeout`, which has at most 8 digits: in milliseconds, or else in seconds."""
    timeout_ms = max(ceil(timeout_s * 1_000), 1)
    return b"%dm" % timeout_ms if timeout_ms <= _LONGEST_TIMEOUT else b"%dS" % min(timeout_s, _LONGEST_TIMEOUT)
