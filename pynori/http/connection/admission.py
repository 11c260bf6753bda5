"""Applies a database's limits on connections and concurrent requests.

A database with such limits has a `Gate`, which does the counting. A connection counts for the database of its latest
request. A caller who has no permission for a database is not counted, and so cannot use up its limits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from pynori.cluster.model.sharding import plain_name
from pynori.errors import Overloaded
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.letters import to_lower
from pynori.runtime.scheduling.gates import Client, Gate

SETTINGS_PATH = "/admin/configuration/settings"
KILL_PATH = "/kill"


class Admission:
    """Remembers which database's gate counts one connection."""

    __slots__ = ("_gate",)

    def __init__(self) -> None:
        self._gate: Gate | None = None  # that counts the connection

    def enter(
        self, gates: Mapping[str, Gate], client: Client, transport: asyncio.BaseTransport, request: Request
    ) -> None:
        """Count a request and its connection at the gate of its database, or raise Overloaded.

        Calling this twice for the same request does no harm.
        """
        route = request.route
        if not request.database_name or not request.may(max(route.permission, Permission.READ)):
            return
        if route.path.endswith(SETTINGS_PATH) and request.may(Permission.OPERATOR):
            return  # the way to raise a limit stays open
        gate = gates.get(to_lower(plain_name(request.database_name)))
        if self._gate is not None and self._gate is not gate:
            self._gate.leave(client, transport)
        self._gate = gate
        if gate is None:
            return
        try:
            gate.connect(transport)
        except Overloaded:
            request.keep_alive = False
            raise
        if not route.path.endswith(KILL_PATH):  # a request that kills another one must pass even at the limit
            gate.begin(client)
