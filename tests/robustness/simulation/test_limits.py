"""A sharded database with a shard that has reached its size limit."""

import random

import pytest

from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster
from tests.sharding.databases import Refused, put

BALLAST_IDS = [f"ballast/{number}$full" for number in range(16)]


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 2) as simulated:
        yield simulated


@pytest.fixture
def db(cluster):
    """A database of two shards. The one with the ids that end in `$full` takes no more documents."""
    database = SimulatedDb(cluster, 0)
    shards = {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}
    database.ask("PUT", "/admin/databases", {"DatabaseName": NAME, "Sharding": {"Shards": shards}}, name=NAME)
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
