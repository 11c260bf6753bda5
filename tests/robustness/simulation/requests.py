"""A simulated cluster to which a test sends the requests of tests/sharding, one at a time and in virtual time."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock
from urllib.parse import urlencode

from tests.robustness.simulation import storage
from tests.robustness.simulation.gated_writer import GatedWriter
from tests.robustness.simulation.shard_scale import IDLE_S, WAIT_S, Cluster
from tests.robustness.simulation.storage import simulated_engine
from tests.robustness.simulation.stories import Exchange
from tests.sharding.databases import Db, Reply
from tests.system.keyvalue import simulated_node

NAME = "shop"
SERVER_PATHS = ("/admin/resharding", "/admin/databases", "/admin/cluster", "/sharding", "/debug/sharding")


class SimulatedDb(Db):
    """The database, as one simulated node serves it."""

    def __init__(self, cluster: Cluster, position: int) -> None:
        self._cluster = cluster
        self._node = cluster.nodes[position]
        super().__init__(self._node.url, NAME)
        self.server = self  # so that no request leaves the simulation

    def send(self, method, path, body=None, headers=None, **query) -> Reply:
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        target = f"{'' if path.startswith(SERVER_PATHS) else self._prefix}{path}?{urlencode(query)}"
        head = f"{method} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(data)}\r\n\r\n"
        return self._cluster.run(self._exchange(head.encode() + data))

    async def _exchange(self, request: bytes) -> Reply:
        transport, exchange = await self._cluster.nodes[0].loop.create_connection(Exchange, self._node.name, 8080)
        transport.write(request)
        response = await exchange.ended
        transport.abort()
        return Reply(response.status, response.fields, response.body)


@contextmanager
def simulated_logs() -> Iterator[None]:
    """Let the simulated clusters that start in this context have strong databases."""
    with (
        mock.patch("pynori.server.keyvalue.files.LsmDisk", simulated_node._Disks),
        mock.patch("pynori.server.keyvalue.recovery.HighWater", storage._HighWater),
        mock.patch("pynori.cluster.model.strong.GROUPS_MAX", 16),
        mock.patch("tests.robustness.simulation.node.Storage", simulated_node._Storage),
        mock.patch.object(storage, "Writer", GatedWriter),
    ):
        yield


@contextmanager
def simulated_cluster(directory: Path, count: int, idle_s: float = IDLE_S) -> Iterator[Cluster]:
    with simulated_engine():
        simulated = Cluster(directory, count)
        try:
            simulated.form(idle_s)
            yield simulated
        finally:
            for node in simulated.nodes:
                node.close()


def advance_until(cluster: Cluster, holds: Callable[[], object]) -> None:
    end = cluster.time.now + WAIT_S
    while not holds():
        assert cluster.time.now < end
        cluster.wait(0.5)
