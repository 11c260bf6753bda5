"""Authenticates the connections of a TLS address by their client certificates, and keeps their permissions current.

Each secured listener has one `Door`. After the TLS handshake, a connection is an `Arrival`. If its certificate is
known, the door hands its transport to a real `Connection`. Otherwise it is a *stranger*: it gets one fixed error
response, and nothing that it sends is parsed.

The door reviews all open connections when the certificates change, and checks every second for certificates that have
expired. It aborts ("cuts") a connection that has lost its rights. That includes connections that have left HTTP, which
are WebSockets and the channels between nodes.

Once a token has been created, a connection without any certificate is not refused but passed on to `token_protocol.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Protocol, cast

from pynori import limits
from pynori.cluster.commands.certificates import PREFIX
from pynori.cluster.consensus.store import Changed
from pynori.errors import Forbidden, PynoriError
from pynori.http.authentication.callers import identify
from pynori.http.core.access import Caller
from pynori.http.core.audit import about_caller, address_of
from pynori.runtime.net.connection_budget import ConnectionBudget
from pynori.security.clients import client_certificate
from pynori.server.server import Server


class Connection(Protocol):
    """The protocol of a known caller, of HTTP or of gRPC."""

    caller: Caller
    closing: bool

    def connection_made(self, transport: asyncio.BaseTransport) -> None: ...

    def change_caller(self, caller: Caller) -> bool:
        """Apply new permissions. Return False if the connection cannot continue with them."""


@dataclass(slots=True)
class Holder:
    """The open connections of one certificate."""

    caller: Caller
    expires_at: datetime
    connections: dict[Connection, asyncio.Transport] = field(default_factory=dict)

    def forget_closed(self) -> None:
        self.connections = {
            connection: transport for connection, transport in self.connections.items() if not transport.is_closing()
        }


class Door:
    """Admits the connections that have a known certificate, and tracks them by certificate.

    `connect` creates the protocol for a known caller. `answer` returns the bytes that a refused connection gets.
    """

    def __init__(
        self,
        server: Server,
        budget: ConnectionBudget,
        connect: Callable[[], Connection],
        answer: Callable[[Forbidden], bytes],
    ) -> None:
        assert server.tls is not None
        self.server = server
        self.budget = budget
        self.answer = answer
        self.strangers: set[Arrival] = set()
        self.connect_for_tokens: Callable[[], asyncio.Protocol] | None = None  # None: this address takes no tokens
        self._connect = connect
        self._holders: dict[bytes, Holder] = {}
        server.state.listen(self._state_changed)
        server.tls.listen(self.review)
        self._tick()

    def arrival(self) -> Arrival:
        return Arrival(self)

    def let_in(self, transport: asyncio.Transport) -> None:
        """Give the transport to a new connection. Raises: Forbidden."""
        certificate = transport.get_extra_info("peer_certificate")
        if certificate is None and self.connect_for_tokens is not None and self.server.state.tokens.were_used:
            protocol = self.connect_for_tokens()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            return
        caller = identify(self.server, certificate)
        connection = self._connect()
        connection.caller = replace(caller, address=address_of(transport))
        if caller.certificate not in self._holders:
            self._holders[caller.certificate] = Holder(caller, client_certificate(caller.certificate).not_after)
            registration = self.server.state.certificates.get(caller.id)
            if registration is not None and not registration.is_named_by(caller.thumbprint):
                self.server.tasks.start("note of a renewal", self._note_renewal(caller))
        self._holders[caller.certificate].connections[connection] = transport
        self.record(caller.name, **about_caller(connection.caller), outcome="accepted")
        transport.set_protocol(cast(asyncio.Protocol, connection))
        connection.connection_made(transport)

    def review(self) -> None:
        """Give each open connection the present rights of its certificate, or cut it."""
        for holder in self._holders.values():
            self._review(holder)

    def record(self, budget: str, /, **fields: str) -> None:
        """Write a connection's event to the audit log. `budget` is the name under which such lines are rate-limited."""
        if self.server.audit is not None:
            self.server.audit.write_frequent("connection", budget, **fields)

    def close(self) -> None:
        self._ticker.cancel()
        self._holders.clear()
        for stranger in list(self.strangers):
            stranger.cut()

    async def _note_renewal(self, caller: Caller) -> None:
        """Add a renewed certificate's thumbprint to its registration, so that an operator can refer to it by that.

        If this fails, a later connection tries again.
        """
        with suppress(PynoriError):
            await self.server.state.certificates.note_renewal(caller.id, caller.thumbprint)

    def _review(self, holder: Holder) -> None:
        holder.forget_closed()
        try:
            caller = identify(self.server, holder.caller.certificate)
        except Forbidden as refusal:
            for connection, transport in holder.connections.items():
                self._cut(connection, transport, refusal.message)
            return
        if caller != holder.caller:
            holder.caller = caller
            for connection, transport in holder.connections.items():
                if not connection.change_caller(replace(caller, address=connection.caller.address)):
                    self._cut(connection, transport, "it was using a permission that it has lost")

    def _cut(self, connection: Connection, transport: asyncio.Transport, reason: str) -> None:
        self.record(connection.caller.name, **about_caller(connection.caller), outcome="cut", reason=reason)
        connection.closing = True  # it starts no request that waits
        transport.abort()

    def _tick(self) -> None:
        self._ticker = asyncio.get_running_loop().call_later(limits.CALLERS_REVIEW_MS / 1_000, self._tick)
        now = self.server.clock.now()
        for der, holder in list(self._holders.items()):
            holder.forget_closed()
            if not holder.connections:
                del self._holders[der]
            elif now > holder.expires_at:
                self._review(holder)

    def _state_changed(self, changed: Changed) -> None:
        if any(table == "cluster" and key.startswith(PREFIX) for table, key in changed):
            self.review()


class Arrival(asyncio.Protocol):
    """A connection from the end of its handshake until the door lets it in, or until its end."""

    _transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(self, door: Door) -> None:
        self._door = door
        self._catching_up: asyncio.Task[None] | None = None
        self._early = b""  # what came with the end of the handshake; reading is paused behind it
        self._has_ended = False  # the peer sends no more
        self._answer = b""  # once it is refused

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        door, loop = self._door, asyncio.get_running_loop()
        try:
            door.let_in(self._transport)
        except Forbidden as refusal:
            door.strangers.add(self)
            door.budget.hold(transport, limits.CONNECTION_IDLE_MS_MIN / 1_000, self.cut)
            self._timer = loop.call_later(limits.STRANGER_TIME_MS / 1_000, self.cut)
            driver = door.server.state.driver
            if driver.is_alone or driver.is_cut_off or transport.get_extra_info("peer_certificate") is None:
                self._refuse(refusal)
            else:
                self._transport.pause_reading()
                self._catching_up = loop.create_task(self._try_again())

    async def _try_again(self) -> None:
        """Catch up with the cluster and check the certificate again, since another node may just have registered it."""
        with suppress(PynoriError, TimeoutError):
            async with asyncio.timeout(limits.STRANGER_CATCH_UP_MS / 1_000):
                await self._door.server.state.driver.read_barrier()
        self._catching_up = None
        transport = self._transport
        if transport.is_closing():
            return
        transport.resume_reading()
        try:
            self._door.let_in(transport)
        except Forbidden as refusal:
            self._refuse(refusal)
        else:
            self._forget()
        if self._early:
            cast(asyncio.Protocol, transport.get_protocol()).data_received(self._early)
        if self._has_ended and not cast(asyncio.Protocol, transport.get_protocol()).eof_received():
            transport.close()

    def _refuse(self, refusal: Forbidden) -> None:
        self._door.record("", address=address_of(self._transport), outcome="refused", reason=refusal.message)
        self._answer = self._door.answer(refusal)

    def data_received(self, data: bytes) -> None:
        """Send the refusal in reply to the first bytes, or keep the bytes while the decision is pending.

        The refusal is not sent earlier, because clients drop a response that comes before their request. After it, the
        transport discards whatever arrives.
        """
        if self._answer:
            self._transport.write(self._answer)
            self._transport.write_eof()
        else:
            self._early += data

    def eof_received(self) -> bool:
        self._has_ended = True
        return not self._answer

    def cut(self) -> None:
        self._forget()
        self._transport.abort()

    def connection_lost(self, failure: Exception | None) -> None:
        self._forget()

    def _forget(self) -> None:
        self._door.strangers.discard(self)
        self._door.budget.release(self._transport)
        self._timer.cancel()
        if self._catching_up is not None:
            self._catching_up.cancel()
