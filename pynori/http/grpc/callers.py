"""Gives each gRPC connection only the methods that its caller may use, and updates them when its rights change."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from pynori_core.rpc import Call

from pynori.errors import Forbidden, PynoriError
from pynori.http.core.access import ANYBODY, KEYS, Caller, Permission
from pynori.http.core.audit import AuditLine, address_of
from pynori.http.handlers.key_value import lacks
from pynori.rpc.connection import Connection, Shared, fail
from pynori.rpc.status import RpcError, Status
from pynori.rpc.stream import Stream
from pynori.server.security.audit import AuditLog


class CallerConnection(Connection):
    """The connection of a known caller, or of anybody on an unsecured address."""

    def __init__(self, shared: Shared, audit: AuditLog | None) -> None:
        super().__init__(shared)
        self.caller = ANYBODY  # authentication replaces it before the connection is made
        self.closing = False
        self._audit = audit

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.change_caller(replace(self.caller, address=address_of(transport)))
        super().connection_made(transport)

    def change_caller(self, caller: Caller) -> bool:
        """Update the caller's rights and end the calls that they forbid. Return True: the connection can stay open."""
        self.caller = caller
        held = caller.held(KEYS)
        self.routes = {path: route for path, route in self.shared.routes.items() if route.permission <= held}
        for call in self.calls.values():
            if call.path not in self.routes and not call.is_finished:
                if isinstance(call.state, Stream):
                    call.state.end(self.refusal(call))
                elif call in self.arriving:
                    fail(call, self.refusal(call))
        return True

    def refusal(self, call: Call) -> PynoriError | RpcError:
        route = self.shared.routes.get(call.path)
        if route is None:
            return super().refusal(call)
        refusal = Forbidden(lacks(self.caller, Permission(route.permission)))
        if self._audit is not None:
            AuditLine(self._audit, self.caller, f"gRPC {call.path.decode('ascii')}", "", {}).write(refusal)
        return refusal


class StrangerConnection(Connection):
    """A connection whose certificate was refused. It fails every call with the reason, and reads no messages."""

    def __init__(self, reason: str) -> None:
        super().__init__(Shared([], 0))
        self._reason = reason

    def refusal(self, call: Call) -> RpcError:
        return RpcError(Status.UNAUTHENTICATED, self._reason, Forbidden.code)
