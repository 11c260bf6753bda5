"""A member of a shard misses a resharding, and returns with writes that only it has."""

import json
from collections.abc import Callable, Iterator
from urllib.parse import urlencode

import pytest

from tests.robustness.simulation.shard_scale import WAIT_S, Cluster
from tests.robustness.simulation.storage import simulated_engine
from tests.robustness.simulation.stories import Exchange
from tests.sharding.databases import Db, Reply
from tests.sharding.extensions import extend, extension_counts, extension_names

NAME = "shop"


class SimulatedDb(Db):
    """The database, as one simulated node serves it."""

    def __init__(self, cluster: Cluster, position: int) -> None:
        self._cluster = cluster
        self._node = cluster.nodes[position]
        super().__init__(self._node.url, NAME)

    def send(self, method, path, body=None, headers=None, **query) -> Reply:
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        target = f"{'' if path.startswith('/admin/resharding') else self._prefix}{path}?{urlencode(query)}"
        head = f"{method} {target} HTTP/1.1\r\nHost: a\r\nContent-Length: {len(data)}\r\n\r\n"
        return self._cluster.run(self._exchange(head.encode() + data))

    async def _exchange(self, request: bytes) -> Reply:
        transport, exchange = await self._cluster.nodes[0].loop.create_connection(Exchange, self._node.name, 8080)
        transport.write(request)
        response = await exchange.ended
        transport.abort()
        return Reply(response.status, response.fields, response.body)


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    with simulated_engine():
        simulated = Cluster(tmp_path, 3)
        try:
            simulated.form()
            yield simulated
        finally:
            for node in simulated.nodes:
                node.close()


def advance_until(cluster: Cluster, holds: Callable[[], object]) -> None:
    end = cluster.time.now + WAIT_S
    while not holds():
        assert cluster.time.now < end
        cluster.wait(0.5)


def test_late_writes_end_and_keep_extensions_as_in_an_unsharded_database(cluster: Cluster) -> None:
    record = {"DatabaseName": NAME, "Topology": {"Members": ["A", "B"]}}
    cluster.run(cluster.leader.databases.create(record, 2))
    cluster.wait(1)
    db, late = SimulatedDb(cluster, 0), SimulatedDb(cluster, 1)
    ids = ["deleted/late", "deleted/early", "recreated/late", "kept/1", "renewed/late"]
    db.store({id: {} for id in ids})
    db.store({"renewed/late": {"@metadata": {"@collection": "Things", "@expires": "2000-01-01T00:00:00Z"}}})
    for id in ids:
        extend(db, id, "old")
    advance_until(cluster, lambda: extension_counts(late) == [5, 5, 5])
    for instance in (db, late):
        instance.ask("POST", "/admin/replication/pause")
    for deleter, writer, id in ((late, db, "deleted/late"), (db, late, "deleted/early")):
        deleter.ask("DELETE", "/docs", id=id)
        extend(writer, id, "old")
        extend(writer, id, "new")
    late.ask("DELETE", "/docs", id="recreated/late")
    late.store({"recreated/late": {}, "renewed/late": {}})
    for id in ("recreated/late", "kept/1"):
        extend(late, id, "new")
    cluster.nodes[1].crash(lost_power=False)
    db.ask("POST", "/admin/replication/pause", value=False)
    db.ask("POST", "/admin/expiration/config", {"Disabled": False, "DeleteFrequencyInSec": 1})
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2, replicationFactor=1)
    sharded = cluster.leader.state.sharded
    advance_until(cluster, lambda: sharded.get(NAME).resharding is None and db.load("renewed/late") is None)
    # Until it is deleted, the other retired instance would pass the deletions on.
    advance_until(cluster, lambda: cluster.nodes[0].find(NAME) is None)

    cluster.nodes[1].restart()
    advance_until(cluster, lambda: len(sharded.get(NAME).groups) == 2)
    cluster.wait(1)

    assert extension_counts(db) == [4, 3, 4]
    db.store({id: {} for id in ids[:2]})
    assert [extension_names(db, id) for id in ids] == [[], [], ["new"], ["new", "old"], ["old"]]
    assert db.send("GET", "/attachments", id="renewed/late", name="old").body == db.url.encode()
