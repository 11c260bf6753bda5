"""The HTTP listener, which accepts connections, limits their number and their time, and drains them at shutdown.

    listener = await listen(server, Address.parse("http://127.0.0.1:8080"))
    ...
    await listener.drain(grace_seconds=10)
    listener.close()

A connection has no timer of its own. One periodic tick checks the deadlines of all connections, and renews the Date
line in the cached response heads.

Each connection takes a *place* in the server's budget of open files. When none is free, idle connections are closed to
make room. The listener also holds what its connections share, such as the router and the memory budgets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from email.utils import format_datetime
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from prometheus_client.core import CounterMetricFamily, Metric
from pynori_core.http import Shared
from pynori_core.net import Network

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model.sharding import ShardMap
from pynori.config import Settings
from pynori.errors import BadRequest, Overloaded, PynoriError
from pynori.http.connection.deadlines import ListenerLimits, check_time
from pynori.http.connection.network import create_network, network_families
from pynori.http.connection.protocol import Connection
from pynori.http.connection.subscription_workers import worker_protocol
from pynori.http.connection.token_protocol import ProxyConnection, TokenConnection
from pynori.http.connection.token_watch import TokenWatch
from pynori.http.connection.unsecured import LocalUsers, OwnNames
from pynori.http.core import watched
from pynori.http.core.access import ANYBODY, NOBODY, Permission
from pynori.http.core.audit import address_of
from pynori.http.core.hello import HELLO_LINE
from pynori.http.core.idempotency import IdempotentRequests
from pynori.http.core.request import Body, Request
from pynori.http.core.response import JSON, SERVER_VERSION, Answer, Reply, settle, status_line
from pynori.http.core.router import Router
from pynori.http.core.shapes import error_response
from pynori.http.core.stopping import StoredWaits
from pynori.http.routes import ROUTES
from pynori.http.sharding.table import register_calls
from pynori.http.strong.forwarding import register_forwarding
from pynori.letters import to_lower
from pynori.limits import (
    BUDGET_PARTS,
    COLD_WAIT_MS_MAX,
    COMPRESSED_SIZE_BYTES_MIN,
    CONNECTION_IDLE_MS_MIN,
    DATABASES_MAX,
    SHUTDOWN_RESPONSE_MS,
)
from pynori.runtime.net import sockets
from pynori.runtime.net.address import Address
from pynori.runtime.net.connection_budget import Closable, ConnectionBudget, Entrance
from pynori.runtime.net.tls import Handshakes
from pynori.runtime.reporting.metrics import DURATION_BOUNDS_MS
from pynori.runtime.scheduling.gates import Gate
from pynori.runtime.scheduling.memory_budget import Budget
from pynori.runtime.threadsafe.locking import OwningThread
from pynori.runtime.time.clock import SystemClock
from pynori.server.process.memory import budget_bytes
from pynori.server.security.audit import AuditLog
from pynori.server.server import Server

if TYPE_CHECKING:
    from pynori.http.connection.authentication import Door

NOT_TLS = "this server requires TLS. Use an https address and a client certificate."
CHANNEL_PATH = "/cluster/channel"
PROBE_PATHS = ("/health/quick", "/healthz", "/livez", "/readyz")
# How the requests of other nodes and of probes begin. They are served when clients have taken all places.
URGENT_STARTS = (
    *(f"{method} {path}".encode() for method in ("GET", "HEAD") for path in (CHANNEL_PATH, *PROBE_PATHS)),
    b"OPTIONS / ",
)
OVERLOADED = status_line(
    503
) + b"Retry-After: 1\r\nConnection: close\r\nContent-Length: 0\r\nRaven-Server-Version: %b\r\n%b\r\n" % (
    SERVER_VERSION.encode("ascii"),
    HELLO_LINE,
)


class _Deaf(asyncio.Protocol):
    """Replaces the protocol of a connection after `freeze`, and ignores all that arrives."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def connection_lost(self, failure: Exception | None) -> None:
        self._connection.connection_lost(failure)


class Listener:
    """All connections of one listening socket, and what they share.

    A server's further listeners share the transport and the budget of connections of its `main` one. The last of them
    to be closed closes both.
    """

    address: Address  # with the port that was bound, after `start`
    is_reserved = False  # whether it is served from the spare files when the other addresses have taken all places

    def __init__(self, server: Server, router: Router, limits: ListenerLimits, main: Listener | None = None) -> None:
        self.server = server
        self.network: Network | None = None if main is None else main.network
        self.routes = router.routes
        self.find = router.find
        self.limits = limits
        self.unloaded: Collection[str] = ()
        self.is_held: Callable[[], bool] = lambda: False
        self.sharded: Mapping[str, ShardMap] = {}
        self.converted: Collection[str] = ()
        self.strong_groups: Collection[int] = ()
        self.gates: Mapping[str, Gate] = {}
        size_bytes = limits.budget_bytes or budget_bytes(Settings()) // BUDGET_PARTS
        self.bodies = Budget(size_bytes, "request bodies", limits.budget_wait_ms)
        self.answers = Budget(size_bytes, "answers", limits.budget_wait_ms)
        self.stored_waits = StoredWaits()
        self.idempotent_requests = IdempotentRequests()
        self.linger_s = limits.linger_ms / 1_000
        self.loop = asyncio.get_running_loop()
        self.shared = Shared(Request, Body.STREAM, DURATION_BOUNDS_MS, COMPRESSED_SIZE_BYTES_MIN)
        self.connections: dict[Connection, None] = {}  # in order of arrival
        self.workers: set[asyncio.Protocol] | None = None  # of subscriptions; None: this address serves none
        self.handshakes: Handshakes | None = None
        self.door: Door | None = None
        self.own_names: OwnNames | None = None  # None: it responds to any name
        self.local_users: LocalUsers | None = None  # None: every user of the machine may connect
        self.token_watch: TokenWatch | None = None if main is None else main.token_watch  # of a secured server
        self._is_main = main is None
        self.audit: AuditLog | None = None
        self.budget: ConnectionBudget = ConnectionBudget(self._count_sockets) if main is None else main.budget
        self.budget.idle_sources.append(self._list_idle)
        self._given_away = WeakKeyDictionary[asyncio.Transport, None]()  # to protocols that are not HTTP
        self._requests_ended = 0  # requests of connections that are gone
        self._clock = SystemClock()
        self._heads: dict[tuple[int, bytes], bytes] = {}
        self._owner = OwningThread("the etags that a listener remembers")
        # By database: the Raft index at which they were read, and the etags of its topology and client configuration.
        self._etags: dict[str, tuple[int, int, int]] = {}
        self._sockets: list[sockets.Listening] = []
        self._network_users: set[Listener] = set() if main is None else main._network_users
        self._empty: asyncio.Future[None] | None = None
        self._is_frozen = False
        self._tick()

    # ---------------------------------------------------------------- life

    async def start(self, address: Address) -> None:
        """Listen at an address. Raises: as `sockets.listen`."""
        accept: Callable[[], asyncio.Protocol] = partial(Connection, self)
        if address.is_secure and self.server.tls is not None:
            from pynori.http.connection.authentication import Door

            self.door = Door(self.server, self.budget, partial(Connection, self), self.last_answer)
            if self._is_main:
                self.token_watch = TokenWatch(self.server)
                self.door.connect_for_tokens = partial(TokenConnection, self, self.token_watch)
            accept = self.door.arrival
            self.handshakes = Handshakes(
                self.server.tls.choose_context, self.last_answer(BadRequest(NOT_TLS)), self.budget
            )
            self.server.metrics.add_source(self._handshake_families)
        else:
            self._restrict_callers()
        await self._listen(address, self._admitting(accept))

    def _admitting(self, accept: Callable[[], asyncio.Protocol]) -> Callable[[], asyncio.Protocol]:
        """Return what makes the protocol of an HTTP connection, which is that of `accept` once it has a place."""
        entrance = Entrance(accept, self._too_many, self._is_full, self._list_idle, URGENT_STARTS, self.is_reserved)
        return partial(self.budget.admit, entrance)

    async def _listen(self, address: Address, accept: Callable[[], asyncio.Protocol]) -> None:
        if self.network is None and (self.limits.has_rounds or self.secured):
            self.network = create_network(self.server.settings)
        if self.network is not None:
            self._network_users.add(self)
            self.shared.transport_codings = self.network.codings
        try:
            self.address, listening = await sockets.listen(
                address, accept, self.handshakes, self.network, self._may_accept
            )
        except BaseException:
            self.close()
            raise
        self._sockets.append(listening)

    def _restrict_callers(self) -> None:
        """Limit who gets in at an address without TLS."""
        self._restrict_names()
        self.local_users = LocalUsers(self.server.settings)

    def _restrict_names(self) -> None:
        self.own_names = OwnNames(self.server.settings)
        self.shared.restrict_hosts(self.own_names.has)

    async def listen_for_proxies(self, address: Address) -> Address:
        """Also serve the declared proxies at an address without TLS, and return it with the port that was bound."""
        assert self.token_watch is not None
        accept = self._admitting(partial(ProxyConnection, self, self.token_watch))
        bound_address, listening = await sockets.listen(address, accept, None, self.network, self._may_accept)
        self._sockets.append(listening)
        return bound_address

    @property
    def secured(self) -> bool:
        """Whether its connections have TLS."""
        return self.handshakes is not None

    async def drain(self, grace_seconds: float) -> None:
        """Accept nothing more, close what is idle, let what runs finish within the grace time. Then `close`.

        Every write that has begun gets a response, also with a grace time of 0: see `core/stopping.py`.
        """
        for listening in self._sockets:
            listening.close()
        self.shared.draining = True
        for connection in list(self.connections):
            connection.release_held()
            if connection.idle:
                connection.close(linger=False)
        deadline, last_s = self.loop.time() + grace_seconds, SHUTDOWN_RESPONSE_MS / 1_000
        await self._until_empty(grace_seconds - last_s)
        self.stored_waits.end()
        for connection in self.connections:
            connection.end_upload()
        step_s = last_s / 2 if any(connection.is_writing for connection in self.connections) else 0
        await self._until_empty(step_s)
        for connection in list(self.connections):
            connection.give_up()
        # A client that is cut before it has read its response may lose it.
        await self._until_empty(max(step_s, deadline - self.loop.time()))

    async def _until_empty(self, timeout_s: float) -> None:
        if self.connections and timeout_s > 0:
            self._empty = self.loop.create_future()
            await asyncio.wait([self._empty], timeout=timeout_s)

    def freeze(self) -> None:
        """Stop reading requests, so that they hang as with a server that is stuck. Running requests still complete."""
        self._is_frozen = True
        for connection in self.connections:
            if connection.transport is not None:
                connection.transport.set_protocol(_Deaf(connection))

    def close(self) -> None:
        """Stop at once: what is still connected is cut."""
        for listening in self._sockets:
            listening.close()
        for connection in list(self.connections):
            connection.abort()
        if self.handshakes is not None:
            self.handshakes.close()
        if self.door is not None:
            self.door.close()
        if self.local_users is not None:
            self.local_users.close()
        if self.token_watch is not None and self._is_main:
            self.token_watch.close()
        for transport in self._given_away:
            transport.abort()
        self._network_users.discard(self)
        if not self._network_users:
            self.budget.close()
        if self.network is not None and not self._network_users:
            self.network.close()
        self._ticker.cancel()

    def opened(self, connection: Connection) -> None:
        """Register a new connection, or turn it away if the listener is draining or its user is not allowed."""
        transport = connection.transport
        assert transport is not None
        if self.shared.draining:
            transport.write(OVERLOADED)
            connection.closing = True
            transport.close()
            return
        self.connections[connection] = None
        if self.audit is not None and connection.caller is ANYBODY:
            connection.caller = replace(ANYBODY, address=address_of(transport))
        if self._is_frozen:
            transport.set_protocol(_Deaf(connection))
        elif self.local_users is not None and (refusal := self.local_users.refusal(transport)):
            connection.reject(refusal)

    def _count_sockets(self) -> int:
        return len(self.connections) if self.network is None else self.network.socket_count

    def _may_accept(self) -> bool:
        return self.budget.may_accept(self.is_reserved)

    def _is_full(self) -> bool:
        return len(self.connections) >= self.limits.connections_max

    def _list_idle(self) -> Iterator[Closable]:
        """Yield the connections that can give up their places without a loss for a known client."""
        strangers = {} if self.token_watch is None else self.token_watch.strangers
        for connection in self.connections:
            transport = connection.transport
            if transport is None or connection.closing:
                continue
            since = strangers.get(transport)
            if since is None and connection.idle and not transport.get_write_buffer_size():
                since = connection.active_at
            if since is not None:
                yield Closable(since + CONNECTION_IDLE_MS_MIN / 1_000, partial(self._turn_away, connection))

    def _turn_away(self, connection: Connection) -> None:
        """Close a connection. A request that is just on its way gets 503, which says that it was not run."""
        assert connection.transport is not None
        connection.release_held()
        if connection.current is None:
            connection.transport.write(self._too_many())
        connection.closing = True
        connection.abort()
        self.lost(connection)

    def _too_many(self) -> bytes:
        return self.last_answer(Overloaded(self.describe_shortage(self._is_full())))

    def describe_shortage(self, is_full: bool) -> str:
        """Say why a connection is turned away. `is_full`: its protocol has CONNECTIONS_MAX connections."""
        if is_full:
            return f"the server has reached CONNECTIONS_MAX ({self.limits.connections_max}) open connections"
        return "the server has no room for another connection within its limits. Try again."

    def last_answer(self, error: PynoriError) -> bytes:
        """Return a complete error response for a connection that is about to be closed."""
        refusal = error_response(error, "")
        fields = b"%bConnection: close\r\nContent-Length: %d\r\n\r\n" % (refusal.fields, len(refusal.body))
        return self.head(refusal.status, JSON) + fields + refusal.body

    def gave_away(self, transport: asyncio.Transport) -> None:
        """Remember a transport that another protocol has taken over, so that it is closed with the listener."""
        self._given_away[transport] = None

    def worker_protocol(self, connection: Connection) -> asyncio.Protocol | None:
        if connection.caller is NOBODY:
            return None  # a worker with a token begins with a request
        if self.workers is None or len(self.workers) >= self.limits.connections_max:
            return None
        self.workers.add(protocol := worker_protocol(connection))
        protocol.on_lost = partial(self.workers.discard, protocol)
        return protocol

    def lost(self, connection: Connection) -> None:
        if connection in self.connections:
            del self.connections[connection]
            self._requests_ended += connection.requests
        if not self.connections and self._empty is not None and not self._empty.done():
            self._empty.set_result(None)

    def databases_in_use(self) -> Iterator[str]:
        """Return the names of the databases of all running requests."""
        return (connection.current.database_name for connection in self.connections if connection.current is not None)

    def note_disk_wait(self, request: Request, duration_ms: float) -> None:
        if opened := self.server.databases.look_up(to_lower(request.database_name))[0]:
            opened.database.cold_reads.note_wait(min(duration_ms, COLD_WAIT_MS_MAX))

    def _tick(self) -> None:
        """Do the periodic work: renew the cached heads, check deadlines, and note which databases are in use."""
        self.shared.now = now = self.loop.time()
        self._heads.clear()
        self.shared.heads.clear()
        for connection in list(self.connections):
            check_time(connection, self.limits, now)
        if self._is_main:
            self.budget.review()
        if self.gates:
            self.server.databases.tenants.gates.keep(
                lambda name: name in self.sharded or self.server.state.records.has(name)
            )
        for gate in self.gates.values():
            gate.tidy()
        for name in set(self.databases_in_use()) - {""}:
            if opened := self.server.databases.look_up(to_lower(name))[0]:
                self.server.turns.note(opened.database.id)
        self._ticker = self.loop.call_later(self.limits.tick_s, self._tick)

    @property
    def requests(self) -> int:
        """Requests taken in since the start."""
        return self._requests_ended + sum(connection.requests for connection in self.connections)

    # ---------------------------------------------------------------- metrics

    def _handshake_families(self) -> Iterator[Metric]:
        assert self.handshakes is not None
        yield CounterMetricFamily("pynori_tls_handshakes_failed", "TLS handshakes that failed.", self.handshakes.failed)

    # ---------------------------------------------------------------- what every answer carries

    def head(self, status: int, content_type: bytes) -> bytes:
        """Status line and the fields that do not depend on the answer, without Content-Length and the empty line."""
        head = self._heads.get((status, content_type))
        if head is None:
            head = self.bare_head(status) + b"Content-Type: %b\r\n" % content_type
            self._heads[status, content_type] = head
        return head

    def bare_head(self, status: int) -> bytes:
        """The same for an answer that has no body by its nature (204, 304)."""
        head = self._heads.get((status, b""))
        if head is None:
            date = format_datetime(self._clock.now(), usegmt=True)
            head = status_line(status) + f"Date: {date}\r\nRaven-Server-Version: {SERVER_VERSION}\r\n".encode("ascii")
            head += HELLO_LINE
            self._heads[status, b""] = head
        return head

    def freshness(self, request: Request) -> bytes:
        """Return the header lines that tell a client that its topology or its configuration is outdated."""
        topology_etag, configuration_etag = self._etags_of(request.database_name)
        lines = b""
        if older(request.etag(b"topology-etag"), topology_etag):
            lines += b"Refresh-Topology: true\r\n"
        if older(request.etag(b"client-configuration-etag"), configuration_etag):
            lines += b"Refresh-Client-Configuration: true\r\n"
        return lines if lines and request.may(Permission.READ) else b""  # they reveal that the database exists

    def note_state_change(self, changed: Changed) -> None:
        """Have the etags of each connection's next request compared again."""
        self.shared.state_changes += 1

    def topology_etag(self, database_name: str) -> int:
        return self._etags_of(database_name)[0]

    def _etags_of(self, database_name: str) -> tuple[int, int]:
        """Etags of the topology and of the client configuration, read again when the cluster's state has moved."""
        state = self.server.state
        cached = self._etags.get(database_name)
        if cached is None or cached[0] != state.raft_index:
            self._owner.check()
            if len(self._etags) >= DATABASES_MAX:
                self._etags.clear()
            if (shard_map := state.sharded.get(database_name)) is not None:
                configuration_etag, _ = state.client_configuration.get(shard_map.record_name)
                cached = (state.raft_index, state.shapes.sharded_topology_etag(shard_map), configuration_etag)
            elif not state.records.has(database_name):
                cached = (state.raft_index, -1, -1)
            else:
                configuration_etag, _ = state.client_configuration.get(database_name)
                cached = (state.raft_index, state.shapes.database_topology_etag(database_name), configuration_etag)
            self._etags[database_name] = cached
        return cached[1], cached[2]

    def wait_for_state(self, request: Request) -> Reply:
        """Run the request as soon as this node has applied the raft index that the client has seen elsewhere."""
        wanted = number(request.etag(b"known-raft-index"))
        if wanted is None or wanted <= self.server.state.raft_index:
            return request.route.call(request)
        return self._run_after(request, wanted)

    async def _run_after(self, request: Request, raft_index: int) -> Answer:
        await self.server.state.wait_for_index(raft_index)
        return await settle(request.route.call(request))


async def listen(server: Server, address: Address, limits: ListenerLimits | None = None) -> Listener:
    """Serve the API of `server` at an address. Raises: as `sockets.listen`."""
    if server.secured and not address.is_secure:
        raise ValueError(f"a server with a certificate must listen on https, got {address}")
    limits = limits or ListenerLimits()
    size_bytes = limits.budget_bytes or budget_bytes(server.settings) // BUDGET_PARTS
    listener = Listener(server, Router(ROUTES), replace(limits, budget_bytes=size_bytes))
    listener.unloaded = server.databases.unloaded
    listener.is_held = server.databases.is_held
    listener.sharded = server.state.sharded.maps
    listener.converted = server.strong.converted
    listener.strong_groups = server.strong.table.entries
    register_calls(listener)
    register_forwarding(listener)
    listener.gates = server.databases.tenants.gates.by_name
    listener.audit = server.audit
    listener.workers = set()
    server.state.listen(listener.note_state_change)
    watched.follow(server.monitor.traffic, listener.shared)
    await listener.start(address)
    if listener.network is not None:
        server.metrics.add_source(partial(network_families, listener.network))
    server.metrics.add_source(listener.budget.families)
    server.databases.loading.free_files = listener.budget.free_files
    server.databases.loading.users.append(listener.databases_in_use)
    return listener


def number(text: str | None) -> int | None:
    """Parse an etag as a number. Return None for other strings that clients send, such as "None" and "undefined"."""
    try:
        return int(text) if text is not None and len(text) <= 20 else None
    except ValueError:
        return None


def older(known: str | None, present: int) -> bool:
    """Return whether the etag that a client has sent is a number below the present one."""
    etag = number(known)
    return etag is not None and etag < present
