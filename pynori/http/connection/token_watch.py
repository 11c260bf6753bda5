"""Tracks the HTTP and gRPC connections whose requests are authenticated by tokens.

When a token is revoked or expires, the watch ends the requests that use it.

It also tracks the *strangers*: connections that have not shown a valid token yet, or whose last token is no longer
valid. However active a stranger is, it may be closed to make room for another connection. A stranger whose token has
become invalid is also closed after STRANGER_TIME_MS.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from pynori import limits
from pynori.cluster.commands.tokens import PREFIX
from pynori.cluster.consensus.store import Changed
from pynori.errors import Unauthenticated
from pynori.http.authentication.proxies import Proxies
from pynori.http.authentication.token_callers import TokenCallers
from pynori.http.core.access import Caller
from pynori.http.core.audit import about_caller
from pynori.server.server import Server


class Followed(Protocol):
    """A connection without a certificate."""

    def review(self) -> bool:
        """End the requests in progress that their tokens no longer allow. Return whether a valid one continues."""


class TokenWatch:
    """Reviews the connections periodically, and whenever a token changes. All listeners of a server share one."""

    def __init__(self, server: Server) -> None:
        self.callers = TokenCallers(server)
        self.proxies = Proxies(server.settings.proxy_addresses or ())
        self.strangers: dict[asyncio.BaseTransport, float] = {}  # since when, by the loop's clock
        self._timers: dict[asyncio.Transport, asyncio.TimerHandle] = {}  # of those that have lost their token
        self._server = server
        self._connections: dict[Followed, asyncio.Transport] = {}  # also those that have left HTTP
        self._last_callers: dict[Followed, Caller] = {}
        self._of_proxies: set[Followed] = set()
        server.state.listen(self._state_changed)
        self._tick()

    def follow(self, connection: Followed, transport: asyncio.Transport, is_proxy: bool) -> None:
        """Follow a new connection. Unless it is that of a proxy, it is a stranger until it shows a valid token."""
        self._connections[connection] = transport
        if is_proxy:
            self._of_proxies.add(connection)
        else:
            self.strangers[transport] = asyncio.get_running_loop().time()

    def forget(self, connection: Followed) -> None:
        """Forget a connection that was lost."""
        self._last_callers.pop(connection, None)
        self._of_proxies.discard(connection)
        if (transport := self._connections.pop(connection, None)) is not None:
            self._forget_stranger(transport)

    def accept(self, connection: Followed, caller: Caller) -> None:
        """Note that a connection has shown a valid token."""
        if self._last_callers.get(connection) == caller:
            return
        if (transport := self._connections.get(connection)) is not None:
            self._last_callers[connection] = caller
            self._forget_stranger(transport)
        self.record(caller, outcome="accepted")

    def record(self, caller: Caller, **fields: str) -> None:
        if (audit := self._server.audit) is not None:
            audit.write_frequent("connection", caller.name, **about_caller(caller), **fields)

    def close(self) -> None:
        self._ticker.cancel()
        self._connections.clear()
        for transport in list(self._timers):
            self._cut_stranger(transport)

    def _cut_later(self, transport: asyncio.Transport) -> None:
        loop = asyncio.get_running_loop()
        self.strangers[transport] = loop.time()
        self._timers[transport] = loop.call_later(limits.STRANGER_TIME_MS / 1_000, self._cut_stranger, transport)

    def _forget_stranger(self, transport: asyncio.Transport) -> None:
        self.strangers.pop(transport, None)
        if (timer := self._timers.pop(transport, None)) is not None:
            timer.cancel()

    def _cut_stranger(self, transport: asyncio.Transport) -> None:
        self._forget_stranger(transport)
        transport.abort()

    def _review(self) -> None:
        for connection, transport in list(self._connections.items()):
            if transport.is_closing():
                self.forget(connection)
                continue
            is_in_use = connection.review()
            if not is_in_use and self._has_lost_its_token(connection):
                del self._last_callers[connection]
                self._cut_later(transport)

    def _has_lost_its_token(self, connection: Followed) -> bool:
        caller = self._last_callers.get(connection)
        if caller is None or connection in self._of_proxies:
            return False
        try:
            self.callers.refresh(caller)
        except Unauthenticated:
            return True
        return False

    def _tick(self) -> None:
        self._ticker = asyncio.get_running_loop().call_later(limits.CALLERS_REVIEW_MS / 1_000, self._tick)
        self._review()

    def _state_changed(self, changed: Changed) -> None:
        if any(table == "cluster" and key.startswith(PREFIX) for table, key in changed):
            self._review()
