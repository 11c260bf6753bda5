"""Gives each gRPC connection only the methods that its caller may use, and updates them when its rights change."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from pynori_core.rpc import Call

from pynori.errors import Forbidden, PynoriError
from pynori.http.connection.unsecured import LocalUsers
from pynori.http.core.access import ANYBODY, KEYS, NAMESPACE_PREFIX, OPERATOR, Caller, Permission
from pynori.http.core.audit import AuditLine, address_of
from pynori.http.handlers.keyvalue import lacks, scope_of
from pynori.rpc import methods
from pynori.rpc.connection import Connection, Route, Shared, fail
from pynori.rpc.status import RpcError, Status
from pynori.rpc.stream import Stream
from pynori.server.security.audit import AuditLog


class CallerConnection(Connection):
    """The connection of a caller, whose permissions decide which methods it has."""

    def __init__(self, shared: Shared, audit: AuditLog | None) -> None:
        super().__init__(shared)
        self.caller = ANYBODY  # authentication replaces it before the connection is made
        self.closing = False
        self._audit = audit
        self._permitted: dict[Call, tuple[Permission, str]] = {}  # what each open stream of a namespace needs

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.change_caller(replace(self.caller, address=address_of(transport)))
        super().connection_made(transport)

    def caller_of(self, call: Call) -> Caller:
        """Return who has made a call, with the present permissions. Raise Forbidden if that caller has none left."""
        return self.caller

    def change_caller(self, caller: Caller) -> bool:
        """Update the caller's rights and end the calls that they forbid. Return True: the connection can stay open."""
        self.caller = caller
        self.routes = {path: route for path, route in self.shared.routes.items() if may_call(caller, route)}
        for call in self.calls.values():
            if call.path not in self.routes and not call.is_finished:
                if isinstance(call.state, Stream):
                    call.state.end(self.refusal(call))
                elif call in self.arriving:
                    fail(call, self.refusal(call))
        for call, (permission, scope) in self._permitted.items():
            if not (call.is_finished or call.is_closed or caller.holds(permission, scope)):
                call.state.end(self._refuse(call, permission, scope))
        return True

    def require(self, call: Call, permission: Permission, namespace: bytes) -> None:
        """Raise Forbidden unless the caller has a permission for a namespace; for the empty one, the hashed keys."""
        caller = self.caller_of(call)
        if caller.server < OPERATOR and not caller.holds(permission, scope_of(namespace)):
            raise self._refuse(call, permission, scope_of(namespace))

    @contextmanager
    def permitted(self, call: Call, permission: Permission, namespace: bytes) -> Iterator[None]:
        """Require a permission for a stream during the block. The stream ends if the caller loses it."""
        self.require(call, permission, namespace)
        self._permitted[call] = (permission, scope_of(namespace))
        try:
            yield
        finally:
            del self._permitted[call]

    def refusal(self, call: Call) -> PynoriError | RpcError:
        route = self.shared.routes.get(call.path)
        if route is None:
            return super().refusal(call)
        scope = f"{NAMESPACE_PREFIX}NAME" if route.method.service == methods.NAMESPACES else KEYS
        return self._refuse(call, Permission(route.permission), scope)

    def _refuse(self, call: Call, permission: Permission, scope: str) -> Forbidden:
        caller = self.caller_of(call)
        refusal = Forbidden(lacks(caller, permission, scope))
        if self._audit is not None:
            AuditLine(self._audit, caller, f"gRPC {call.path.decode('ascii')}", "", {}).write(refusal)
        return refusal


def may_call(caller: Caller, route: Route) -> bool:
    """Return whether a caller may use a method. Those that also serve namespaces check the one of each call."""
    scopes = [KEYS]
    if route.method.service in (methods.NAMESPACES, methods.LOCKS, methods.META):
        scopes += [name for name in caller.databases if name.startswith(NAMESPACE_PREFIX)]
    return any(route.permission <= caller.held(scope) for scope in scopes)


class UnsecuredConnection(CallerConnection):
    """A connection without TLS. If a user who is not allowed has made it, each call fails with that reason."""

    def __init__(self, shared: Shared, audit: AuditLog | None, users: LocalUsers) -> None:
        super().__init__(shared, audit)
        self._users = users
        self._user_refusal: Forbidden | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._user_refusal = self._users.refusal(transport)
        if self._user_refusal is not None:
            self.routes = {}

    def refusal(self, call: Call) -> PynoriError | RpcError:
        return self._user_refusal or super().refusal(call)


class StrangerConnection(Connection):
    """A connection whose certificate was refused. It fails every call with the reason, and reads no messages."""

    def __init__(self, reason: str) -> None:
        super().__init__(Shared([], 0))
        self._reason = reason

    def refusal(self, call: Call) -> RpcError:
        return RpcError(Status.UNAUTHENTICATED, self._reason, Forbidden.code)
