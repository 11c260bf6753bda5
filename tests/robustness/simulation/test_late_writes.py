"""A member of a shard misses a resharding, and returns with writes that only it has."""

import pytest

from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster
from tests.robustness.simulation.shard_scale import Cluster
from tests.sharding.extensions import extend, extension_counts, extension_names


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


def test_late_writes_end_and_keep_extensions_as_in_an_unsharded_database(cluster: Cluster) -> None:
    record = {
        "DatabaseName": NAME,
        "Topology": {"Members": ["A", "B"]},
        "Settings": {"Replication.Consistency": "Eventual"},
    }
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
