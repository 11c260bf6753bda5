"""Connections of subscription workers that begin as an HTTP request, and so can carry a token and pass a proxy."""

from __future__ import annotations

import asyncio
from functools import partial

from pynori import limits
from pynori.errors import Forbidden, Overloaded
from pynori.http.core.binding import require_identity
from pynori.http.core.consumers import ConsumerCheck
from pynori.http.core.request import Request, one_spelling
from pynori.http.core.response import Response, Upgrade, field
from pynori.letters import to_lower
from pynori.runtime.net.address import UPGRADE
from pynori.server.server import Server
from pynori.server.sharding.subscription_workers import ShardedSubscriptions
from pynori.subscriptions.connection import Served, WorkerConnection


def connect(request: Request) -> Upgrade | Response:
    """Upgrade the connection to the protocol of subscription workers."""
    if to_lower(request.fields.get(b"upgrade", b"")) != UPGRADE.encode("ascii"):
        return Response(426, b"", field("Upgrade", UPGRADE), close=True)
    workers = request.listener.workers
    if workers is None or len(workers) >= limits.CONNECTIONS_MAX:
        raise Overloaded(f"the server has reached CONNECTIONS_MAX ({limits.CONNECTIONS_MAX}) subscription workers")
    return Upgrade(UPGRADE, _UpgradedWorker(request, workers))


async def find_subscriptions(server: Server, database: str) -> Served:
    """Return the subscriptions of the database that a worker names, which is loaded if necessary."""
    name = one_spelling(database)
    databases = server.databases
    if databases.look_up(to_lower(name))[0] is None:
        await databases.catch_up(name)
    if (shard_map := server.state.sharded.get(name)) is not None:
        shards = server.sharding.shards(shard_map.name)
        return ShardedSubscriptions(shards, server.state, server.sharding.deliveries, server.clock)
    if databases.look_up(to_lower(name))[0] is None:
        await databases.loading.load(name)
    return databases.find(name).subscriptions


class _UpgradedWorker(WorkerConnection):
    """A worker that may use only the database for which its request was admitted."""

    def __init__(self, request: Request, workers: set[asyncio.Protocol]) -> None:
        server = request.server
        super().__init__(
            self._require_own_database, partial(find_subscriptions, server), partial(require_identity, server.state)
        )
        self._database_name = request.database_name
        self._request = request
        self._workers = workers
        self.on_lost = partial(workers.discard, self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._workers.add(self)
        super().connection_made(transport)

    def _require_own_database(self, database: str) -> ConsumerCheck:
        if to_lower(one_spelling(database)) != to_lower(self._database_name):
            raise Forbidden(f"this connection was opened for the database '{self._database_name}'")
        return ConsumerCheck(self._request)
