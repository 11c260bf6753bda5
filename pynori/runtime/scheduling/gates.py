"""Limits the open connections and the running requests of each database. A *gate* counts those of one database.

Connections and requests do not report their end, so a missed report cannot leak a slot. Instead, a gate that seems full
checks which of its connections have closed or become idle. A connection runs one request at a time, so the number of
busy connections is the number of running requests.

Everything here belongs to the event loop.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from pynori.errors import Overloaded
from pynori.letters import to_lower

CONNECTIONS, REQUESTS = "Limits.MaxConnections", "Limits.MaxConcurrentRequests"  # the settings


class Client(Protocol):
    """A connection, as a gate knows it."""

    @property
    def is_at_work(self) -> bool:
        """Whether a request is being received, run or responded to."""


class Gate:
    """The limits and the counts of one database."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.connections_max = self.requests_max = 0  # 0: no limit
        self.connections: set[asyncio.BaseTransport] = set()  # also those that have left HTTP for a WebSocket
        self.busy: set[Client] = set()
        self.refusals = Counter[str]()  # by setting

    def connect(self, transport: asyncio.BaseTransport) -> None:
        """Count a connection, or raise Overloaded if the database has too many."""
        if not self.connections_max or transport in self.connections:
            return
        if len(self.connections) >= self.connections_max:
            self._drop_closed()
        if len(self.connections) >= self.connections_max:
            raise self._refusal(CONNECTIONS, f"({self.connections_max}) open connections. Close some")
        self.connections.add(transport)

    def begin(self, client: Client) -> None:
        """Count a request, or raise Overloaded if too many are running."""
        if not self.requests_max:
            return
        if client not in self.busy and not self._has_free_slot():
            raise self._refusal(REQUESTS, f"({self.requests_max}) requests in progress. Retry the request later")
        self.busy.add(client)

    def leave(self, client: Client, transport: asyncio.BaseTransport) -> None:
        """Stop counting a connection, because it now uses another database."""
        self.connections.discard(transport)
        self.busy.discard(client)

    def tidy(self) -> None:
        """Bring the counts up to date by dropping closed connections and finished requests."""
        self._drop_closed()
        self._drop_idle()

    def _has_free_slot(self) -> bool:
        if len(self.busy) >= self.requests_max:
            self._drop_idle()
        return len(self.busy) < self.requests_max

    def _drop_closed(self) -> None:
        self.connections = {transport for transport in self.connections if not transport.is_closing()}

    def _drop_idle(self) -> None:
        self.busy = {client for client in self.busy if client.is_at_work}

    def _refusal(self, limit: str, text: str) -> Overloaded:
        self.refusals[limit] += 1
        return Overloaded(f"the database '{self.name}' has {limit} {text}, or ask an operator to raise the limit.")


class Gates:
    """The gates of one node. A gate outlives the unloading of its database, as connections do."""

    def __init__(self) -> None:
        self.by_name: dict[str, Gate] = {}  # by lower-case name; only of databases with one of the two limits

    def keep(self, exists: Callable[[str], bool]) -> None:
        """Drop the gates of deleted databases."""
        for name in [name for name in self.by_name if not exists(name)]:
            del self.by_name[name]

    def follow(self, name: str, connections_max: int, requests_max: int) -> None:
        """Apply a database's current limits. If both are 0, which means no limit, the database needs no gate."""
        gate = self.by_name.pop(to_lower(name), None) or Gate(name)
        gate.connections_max, gate.requests_max = connections_max, requests_max
        if connections_max or requests_max:
            self.by_name[to_lower(name)] = gate
