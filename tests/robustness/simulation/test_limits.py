"""A sharded database with a shard that has reached its size limit, or whose disk is full."""

import random

import pytest

from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster, simulated_logs
from tests.sharding.databases import Refused, put

BALLAST_IDS = [f"ballast/{number}$full" for number in range(16)]


@pytest.fixture
def cluster(tmp_path):
    with simulated_logs(), simulated_cluster(tmp_path, 2) as simulated:
        yield simulated


@pytest.fixture
def db(cluster):
    """A database of two shards. The one with the ids that end in `$full` takes no more documents."""
    database = SimulatedDb(cluster, 0)
    shards = {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}
    database.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Sharding": {"Shards": shards}},
        name=NAME,
    )
    database.store({id: {"Text": random.Random(id).randbytes(200_000).hex()} for id in BALLAST_IDS})
    database.ask("PUT", "/admin/configuration/settings", {"Limits.MaxSizeInMb": "4"})
    advance_until(cluster, lambda: database.send("PUT", "/docs", {}, id="more$full").status == 507)
    return database


def test_a_full_shard_can_be_split(cluster, db):
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=db.shard_of("more$full"))
    advance_until(cluster, lambda: db.status()["LastResharding"])
    assert db.status()["LastResharding"]["Outcome"] == "Completed"
    assert all(map(db.load, BALLAST_IDS))


def test_a_cluster_wide_transaction_cannot_add_to_a_full_shard_through_another(db):
    roomy_id = db.id_in(1 - db.shard_of("more$full"))
    with pytest.raises(Refused, match="has reached"):
        db.save(put(roomy_id, {}), put("later$full", {}), TransactionMode="ClusterWide")
    db.save({"Type": "DELETE", "Id": BALLAST_IDS[0]}, put(roomy_id, {}), TransactionMode="ClusterWide")
    assert db.load(BALLAST_IDS[0]) is None


@pytest.fixture
def ids_by_shard(cluster):
    """Create a database with a document in a shard on node A, and in one on node B. The disk of B is then full."""
    db = SimulatedDb(cluster, 0)
    shards = {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Sharding": {"Shards": shards}},
        name=NAME,
    )
    ids = [db.id_in(shard) for shard in range(2)]
    db.store({id: {"Version": 1} for id in ids})
    cluster.nodes[1].storage.is_full = True
    advance_until(cluster, lambda: cluster.nodes[1].server.disk_watch.last.refuses)
    return ids


def test_a_cluster_wide_transaction_is_refused_whole_by_a_full_disk(cluster, ids_by_shard):
    db = SimulatedDb(cluster, 0)
    with pytest.raises(Refused, match="507"):
        db.save(*(put(id, {"Version": 2}) for id in ids_by_shard), TransactionMode="ClusterWide")
    assert [db.load(id)["Version"] for id in ids_by_shard] == [1, 1]


def test_new_shards_avoid_a_full_disk(cluster, ids_by_shard):
    db = SimulatedDb(cluster, 0)
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2)
    advance_until(cluster, lambda: db.status()["LastResharding"])
    cluster.wait(20)  # in which the balancer would move one back
    assert [(shard["Members"], shard["Promotables"]) for shard in db.status()["Shards"]] == [(["A"], [])] * 2
    db.store({id: {"Version": 2} for id in ids_by_shard})


def test_the_only_copy_of_a_shard_leaves_a_full_disk_by_a_resharding(cluster, ids_by_shard):
    """A move has to wait, because the shard would first need a log on that disk."""
    db = SimulatedDb(cluster, 0)
    cluster.run(cluster.leader.databases.add_instance(f"{NAME}$1", "A", None, "B"))
    assert "0 bytes free" in db.ask("GET", "/admin/databases/consistency", name=NAME)["WaitsFor"]
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=1, node="A")
    advance_until(cluster, lambda: cluster.nodes[1].find(f"{NAME}$1") is None)
    assert db.load(ids_by_shard[1])["Version"] == 1
    db.store({id: {"Version": 2} for id in ids_by_shard})
