"""A gRPC connection without a client certificate, on which each call is authenticated by its own token."""

from __future__ import annotations

import asyncio
from typing import cast

from pynori_core.rpc import Call

from pynori.errors import Forbidden
from pynori.http.authentication.token_callers import bearer_token
from pynori.http.connection.token_watch import TokenWatch
from pynori.http.core.access import NOBODY, Caller
from pynori.http.keyvalue.callers import CallerConnection, may_call
from pynori.rpc.connection import Shared, fail
from pynori.rpc.stream import Stream
from pynori.server.security.audit import AuditLog


class TokenCallConnection(CallerConnection):
    """Authenticates each call when it starts. The token's current permissions are looked up again at each use."""

    def __init__(self, shared: Shared, audit: AuditLog | None, watch: TokenWatch) -> None:
        super().__init__(shared, audit)
        self.caller = NOBODY
        self._watch = watch

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._peer = self._watch.proxies.peer_of(transport)
        self._watch.follow(self, cast(asyncio.Transport, transport), self._peer.is_proxy)
        super().connection_made(transport)
        self.routes = self.shared.routes  # `_begin` checks each call

    def connection_lost(self, failure: Exception | None) -> None:
        self._watch.forget(self)
        super().connection_lost(failure)

    def caller_of(self, call: Call) -> Caller:
        return self._watch.callers.refresh(call.caller)

    def _begin(self, call: Call) -> None:
        fields = call.fields or {}
        source = self._watch.proxies.source_of(self._peer, fields)
        caller = self._watch.callers.authenticate(bearer_token(fields), source)
        call.caller = caller
        self._watch.accept(self, caller)
        route = self.shared.routes.get(call.path)
        if route is not None and not may_call(caller, route):
            raise self.refusal(call)
        super()._begin(call)

    def review(self) -> bool:
        """End the streams and the incomplete calls whose tokens are no longer valid. Return whether a call is valid.

        The permissions of a token for keys never change, because they name no database that could be deleted.
        """
        has_valid_call = False
        for call in list(self.calls.values()):
            if call.is_finished or call.caller is None:
                continue
            try:
                self.caller_of(call)
            except Forbidden as refusal:
                if isinstance(call.state, Stream):
                    call.state.end(refusal)
                elif call in self.arriving:
                    fail(call, refusal)
            else:
                has_valid_call = True
        return has_valid_call
