"""Listens for gRPC at `RpcAddress`, with the same TLS settings and certificates as the HTTP address.

A new node may know the others only by this address. So a connection that does not begin as HTTP/2 goes to an HTTP
listener whose only route opens a channel between nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, cast

from prometheus_client.core import GaugeMetricFamily, Metric

from pynori import limits
from pynori.http.connection.listener import CHANNEL_PATH, Listener
from pynori.http.connection.protocol import Connection
from pynori.http.core.router import Router
from pynori.http.keyvalue.admin import admin_routes
from pynori.http.keyvalue.callers import CallerConnection, UnsecuredConnection
from pynori.http.keyvalue.keys import KeyMethods
from pynori.http.keyvalue.namespaces import NamespaceMethods
from pynori.http.keyvalue.token_calls import TokenCallConnection
from pynori.http.keyvalue.watches import Watches
from pynori.rpc import methods
from pynori.rpc.connection import Connection as RpcConnection
from pynori.rpc.health import health_routes
from pynori.rpc.library import require_library
from pynori.rpc.reflection import with_reflection
from pynori.rpc.server import RpcServer
from pynori.rpc.status import TLS_REQUIRED, refusal_frame
from pynori.runtime.net.address import Address
from pynori.runtime.net.connection_budget import Closable, ConnectionBudget, Entrance
from pynori.runtime.net.tls import Handshakes

if TYPE_CHECKING:
    from pynori.http.connection.authentication import Door

__all__ = ["RpcListener", "listen_for_rpc", "require_library"]

PREFACE = b"PRI"  # how HTTP/2 begins
SERVICES = (methods.KV, methods.NAMESPACES, methods.LOCKS, methods.META, methods.ADMIN)
Accept = Callable[[], asyncio.Protocol]


class RpcListener(Listener):
    """The listener of the gRPC address.

    Its base class serves the channels between nodes, and `rpc` the gRPC connections.
    """

    def __init__(self, main: Listener) -> None:
        server, service = main.server, main.server.kv
        assert service is not None
        router = Router([route for route in main.routes if route.path == CHANNEL_PATH], is_whole_api=False)
        super().__init__(server, router, main.limits, main)
        self.audit = main.audit
        routes = [
            *KeyMethods(service, server.metrics).routes(),
            *NamespaceMethods(service, server.metrics).routes(),
            *Watches(service).routes(),
            *admin_routes(service, main.audit),
            *health_routes(SERVICES, self._is_ready),
        ]
        self.rpc = RpcServer(with_reflection(routes), main.bodies.size_bytes)
        self.newcomers: set[_Newcomer] = set()
        self.budget.idle_sources.append(self._list_idle_rpc)
        self._rpc_door: Door | None = None
        server.state.listen(lambda changed: self._identify())
        self._identify()

    def _identify(self) -> None:
        self.rpc.cluster_id = self.server.state.cluster_id.encode()

    async def start(self, address: Address) -> None:
        accept_rpc: Accept
        accept_http: Accept
        if self.server.tls is None:
            self._restrict_callers()
            assert self.local_users is not None
            accept_rpc = partial(UnsecuredConnection, self.rpc, self.audit, self.local_users)
            accept_http = partial(Connection, self)
        else:
            from pynori.http.connection.authentication import Door
            from pynori.http.keyvalue.secured import Contexts, RpcArrival

            self.door = Door(self.server, self.budget, partial(Connection, self), self.last_answer)
            connect = partial(CallerConnection, self.rpc, self.audit)
            self._rpc_door = Door(self.server, self.budget, connect, lambda _: b"")
            assert self.token_watch is not None
            self._rpc_door.connect_for_tokens = partial(TokenCallConnection, self.rpc, self.audit, self.token_watch)
            accept_rpc, accept_http = partial(RpcArrival, self._rpc_door), self.door.arrival
            self.handshakes = Handshakes(Contexts(self.server.tls).choose, refusal_frame(TLS_REQUIRED), self.budget)
        entrance = Entrance(accept_rpc, self._rpc_refusal, self._is_rpc_full, self._list_idle_rpc)
        admit_rpc = partial(self.budget.admit, entrance)
        accept = partial(_Newcomer, self.newcomers, self.budget, admit_rpc, self._admitting(accept_http))
        await self._listen(address, accept)
        self.server.metrics.add_source(self._families)

    async def drain(self, grace_seconds: float) -> None:
        await asyncio.gather(super().drain(grace_seconds), self.rpc.drain(grace_seconds))

    def close(self) -> None:
        super().close()
        self.rpc.close()
        for newcomer in list(self.newcomers):
            newcomer.cut()
        if self._rpc_door is not None:
            self._rpc_door.close()

    def _is_rpc_full(self) -> bool:
        return len(self.rpc.connections) >= self.limits.connections_max

    def _rpc_refusal(self) -> bytes:
        return refusal_frame(self.describe_shortage(self._is_rpc_full()).encode())

    def _list_idle_rpc(self) -> Iterator[Closable]:
        strangers = {} if self.token_watch is None else self.token_watch.strangers
        now = self.loop.time()
        for connection in self.rpc.connections:
            if connection.transport.is_closing():
                continue
            since = strangers.get(connection.transport)
            if since is None and not (connection.calls or connection.has_heard):
                since = now - connection.silent_ticks * limits.RPC_TICK_MS / 1_000
            if since is not None:
                yield Closable(since + limits.CONNECTION_IDLE_MS_MIN / 1_000, partial(self._turn_away_rpc, connection))

    def _turn_away_rpc(self, connection: RpcConnection) -> None:
        """Close a connection. Its client repeats a call that is just on its way, on a new one."""
        cause = self.describe_shortage(self._is_rpc_full())
        connection.go_away(0, cause.encode())
        self.rpc.lost(connection)
        self.loop.call_soon(connection.failed, cause)  # after the frame has been written

    def _is_ready(self) -> bool:
        return not self.rpc.is_stopping and self.server.kv is not None and self.server.kv.is_ready()

    def _families(self) -> Iterator[Metric]:
        connections = self.rpc.connections
        yield GaugeMetricFamily("pynori_rpc_connections", "Open gRPC connections.", len(connections))
        calls = sum(len(connection.calls) for connection in connections)
        yield GaugeMetricFamily("pynori_rpc_calls", "Open gRPC calls, including watches.", calls)
        yield GaugeMetricFamily(
            "pynori_rpc_buffered_bytes", "Memory of gRPC messages that are being received or sent.",
            self.rpc.memory.size_bytes,
        )  # fmt: skip


class _Newcomer(asyncio.Protocol):
    """Holds a new connection until its first bytes show whether it is gRPC or HTTP, and then hands it over."""

    _transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(
        self, all_of_them: set[_Newcomer], budget: ConnectionBudget, accept_rpc: Accept, accept_http: Accept
    ) -> None:
        self._all = all_of_them
        self._budget = budget
        self._accept_rpc = accept_rpc
        self._accept_http = accept_http
        self._first = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._all.add(self)
        self._budget.hold(transport, limits.CONNECTION_IDLE_MS_MIN / 1_000, self.cut)
        self._timer = asyncio.get_running_loop().call_later(limits.HEADER_TIMEOUT_MS / 1_000, self.cut)

    def data_received(self, data: bytes) -> None:
        self._first += data
        if len(self._first) >= len(PREFACE):
            self.connection_lost(None)
            protocol = self._accept_rpc() if self._first.startswith(PREFACE) else self._accept_http()
            self._transport.set_protocol(protocol)
            protocol.connection_made(self._transport)  # authentication may replace the protocol again
            if not self._transport.is_closing():
                cast(asyncio.Protocol, self._transport.get_protocol()).data_received(self._first)

    def cut(self) -> None:
        self.connection_lost(None)
        self._transport.abort()

    def connection_lost(self, failure: Exception | None) -> None:
        self._all.discard(self)
        self._budget.release(self._transport)
        self._timer.cancel()


async def listen_for_rpc(main: Listener, address: Address) -> RpcListener:
    """Serve the key-value service of the server behind `main`. Raises: CannotStart; as `sockets.listen`."""
    require_library()
    listener = RpcListener(main)
    await listener.start(Address(main.address.scheme, address.host, address.port))
    return listener
