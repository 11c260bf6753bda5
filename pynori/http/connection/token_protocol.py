"""An HTTP connection without a client certificate, on which each request is authenticated by its own token.

A proxy sends the requests of many clients over one connection, so the connection itself has no permission. A request is
authenticated as soon as its head is complete. Without a valid token, its body is dropped and the connection closes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import cast

from pynori.errors import Forbidden, Unauthenticated
from pynori.http.authentication.proxies import FORWARDED_FOR
from pynori.http.authentication.session_cookie import SESSION_PATH, cookie_token
from pynori.http.authentication.token_callers import bearer_token
from pynori.http.connection.protocol import Connection, ConnectionListener
from pynori.http.connection.token_watch import TokenWatch
from pynori.http.core.access import NOBODY
from pynori.http.core.request import PAGES, Request
from pynori.letters import to_lower

NOT_A_PROXY = "this address serves only the proxies in Security.Proxy.Addresses. Use the server's https address."
NOT_ENCRYPTED = "the proxy has received this request without TLS. Use https, and revoke a token that was sent this way."
_ENCRYPTED_SCHEMES = (b"https", b"wss")


class TokenConnection(Connection):
    """The protocol of a TLS connection whose client has shown no certificate."""

    _socket: asyncio.Transport  # unlike `transport`, it stays after an upgrade

    def __init__(self, listener: ConnectionListener, watch: TokenWatch) -> None:
        super().__init__(listener)
        self.caller = NOBODY
        self._watch = watch

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        self._peer = self._watch.proxies.peer_of(transport)
        self._watch.follow(self, self._socket, self._peer.is_proxy)
        super().connection_made(transport)

    def connection_lost(self, failure: Exception | None) -> None:
        self._watch.forget(self)
        super().connection_lost(failure)

    def data_received(self, data: bytes) -> None:
        """Give all bytes to the parser, because the fast path would start a request without authenticating it."""
        self.active_at = self.shared.now
        self.parse(data)

    def make_request(self, version: str) -> Request:
        request = super().make_request(version)
        try:
            self._authenticate(request)
        except Forbidden as refusal:
            self.stop(refusal)
        return request

    def _is_proxied(self, request: Request) -> bool:
        # A client may run on the proxy's machine, and connect by itself.
        return self._peer.is_proxy and FORWARDED_FOR in request.fields

    def _authenticate(self, request: Request) -> None:
        """Give a request the caller of its token, or raise Forbidden."""
        fields = request.fields
        scheme = to_lower(fields.get(b"x-forwarded-proto", b"https").partition(b",")[0].strip())
        if self._peer.is_proxy and scheme not in _ENCRYPTED_SCHEMES:
            raise Forbidden(NOT_ENCRYPTED)
        token = bearer_token(fields)
        if token is None:
            token = cookie_token(self.listener.server, fields)
        callers = self._watch.callers
        source = self._watch.proxies.source_of(self._peer, fields)
        if _is_public(request):
            # It needs no token, but a valid one keeps a browser's connection from being cut as that of a stranger.
            with suppress(Unauthenticated):
                self._watch.accept(self, callers.identify(token, source.address, self._is_proxied(request)))
            return
        request.caller = callers.authenticate(token, source, self._is_proxied(request))
        self._watch.accept(self, request.caller)

    def review(self) -> bool:
        """Cut the connection if one of its requests has lost a permission. Return whether a request continues."""
        has_valid_request = False
        for request in (self.current, self.upgraded, self.request, *self.queue):
            if not isinstance(request, Request) or request.caller is NOBODY:
                continue
            try:
                caller = self._watch.callers.refresh(request.caller)
            except Unauthenticated as refusal:
                self._cut(request, refusal.message)
                return False
            if caller.held(request.database_name) < request.caller.held(request.database_name):
                self._cut(request, "it was using a permission that it has lost")
                return False
            request.caller = caller
            has_valid_request = True
        return has_valid_request

    def _cut(self, request: Request, reason: str) -> None:
        self._watch.record(request.caller, outcome="cut", reason=reason)
        self.closing = True  # it starts no request that waits
        self._socket.abort()


class ProxyConnection(TokenConnection):
    """The protocol of a connection without TLS, at `Security.Proxy.Url`. Only a declared proxy's bytes are parsed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if not self._peer.is_proxy and not self.closing:
            if (audit := self.listener.server.audit) is not None:
                audit.write_frequent(
                    "connection", "", address=self._peer.address, outcome="refused", reason=NOT_A_PROXY
                )
            self._socket.write(self.listener.last_answer(Forbidden(NOT_A_PROXY)))
            self.close(linger=True)

    def _is_proxied(self, request: Request) -> bool:
        return True


def _is_public(request: Request) -> bool:
    """Return whether a request needs no token: a plain one for a file of the Studio, or to sign out."""
    route, fields = request.route, request.fields
    has_body = b"transfer-encoding" in fields or fields.get(b"content-length", b"0") != b"0"
    if has_body or b"known-raft-index" in fields:
        return False
    return route.path in PAGES if route.method == "GET" else (route.method, route.path) == ("DELETE", SESSION_PATH)
