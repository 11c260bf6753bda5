"""Hands a connection to the subscription protocol if its first byte is `{`.

No HTTP request starts with that byte, but a subscription worker's first message does. The connection has passed TLS and
authentication like any other. It is also aborted like any other if its certificate loses access to the database.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from pynori.http.core.access import Permission
from pynori.http.core.binding import require_identity
from pynori.http.core.consumers import ConsumerCheck
from pynori.http.core.request import Request, Route, one_spelling
from pynori.http.core.response import Response
from pynori.http.handlers.workers import find_subscriptions
from pynori.subscriptions.connection import WorkerConnection

if TYPE_CHECKING:
    from pynori.http.connection.protocol import Connection

_ROUTE = Route("TCP", "subscription worker", lambda request: Response(204), Permission.READ)  # for the audit log


def worker_protocol(connection: Connection) -> WorkerConnection:
    listener = connection.listener

    def admit(database: str) -> ConsumerCheck:
        name = one_spelling(database)
        request = Request(listener, connection.caller, _ROUTE.method, _ROUTE.path, "", {}, _ROUTE, name, b"")
        request.require(Permission.READ, "a subscription worker")
        connection.upgraded = request
        return ConsumerCheck(request)

    server = listener.server
    return WorkerConnection(admit, partial(find_subscriptions, server), partial(require_identity, server.state))
