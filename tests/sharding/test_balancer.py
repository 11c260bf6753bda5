"""Shards split above a size and move to emptier nodes by themselves."""

import asyncio
import random

import pytest

from pynori.cluster.model import database_topology
from pynori.sharding.balancing import median_bucket
from tests.cluster import cluster_of_nodes
from tests.sharding.databases import Db, Refused
from tests.sharding.transfers import Transfers
from tests.waiting import wait_until


def serving(db):
    return [shard for shard in db.status()["Shards"] if shard["State"] == "Serving"]


def fill(db, megabytes):
    generator = random.Random(1)
    for first in range(0, megabytes * 500, 500):  # a rate limit holds between transactions
        numbers = range(first, first + 500)
        db.store({f"things/{number}": {"Text": generator.randbytes(1_000).hex()} for number in numbers})


@pytest.fixture
def crowded(cluster):
    """A database with three shards on the first node, which do not move yet."""
    shards = {number: {"Members": ["A"]} for number in "012"}
    with cluster.database(Sharding={"Shards": shards}, Settings={"Sharding.MoveShards": "false"}) as db:
        yield db


def test_the_median_halves_the_bytes():
    assert median_bucket({5: 10, 9: 10, 70: 15, 800: 5}) == 70
    assert median_bucket({5: 1, 9: 100, 70: 1}) is None
    assert median_bucket({}) is None


def test_a_large_shard_is_split_in_halves(cluster):
    with cluster.database(1, Settings={"Sharding.MaxShardSizeInMb": "3"}) as db:
        fill(db, 4)
        wait_until(lambda: len(serving(db)) == 2)
        assert [abs(shard["DocumentCount"] - 1_000) < 100 for shard in serving(db)] == [True, True]
        assert "larger than" in db.status()["LastResharding"]["Reason"]


def test_shards_move_to_emptier_nodes_under_load(crowded):
    db = crowded
    with Transfers([db]) as transfers:
        db.ask("PUT", "/admin/configuration/settings", {})
        wait_until(lambda: sorted(shard["Members"] + shard["Rehabs"] for shard in serving(db)) == [["A"], ["B"], ["C"]])
        transfers.wait_for_more()
    assert (transfers.failures, transfers.faults(db)) == ([], [])


def test_a_slow_move_can_be_cancelled(crowded):
    db = crowded
    fill(db, 30)
    db.ask("PUT", "/admin/configuration/settings", {"Sharding.MaxCopyMbPerSecond": "1"})
    wait_until(lambda: any(shard["Moves"] for shard in serving(db)))
    db.server.ask("POST", "/admin/resharding/cancel", name=db.name)
    assert [shard["Members"] + shard["Promotables"] for shard in serving(db)] == [["A"]] * 3


def test_a_move_that_waits_for_the_log_of_its_shard_can_be_cancelled(tmp_path):
    async def steps(cluster):
        node, _ = await cluster.of(2)
        db = Db(node.server.url, "db")
        record = {"Sharding": {"Shards": {"0": {"Members": ["A"]}}}, "Disabled": True}  # This delays the log.
        await asyncio.to_thread(db.server.ask, "PUT", "/admin/databases", record, name="db")
        await node.state.records.change_topology("db$0", lambda group: database_topology.move(group, "A", "B"))
        await asyncio.to_thread(cancel, db)

    def cancel(db):
        assert [(shard["Moves"], shard["Promotables"]) for shard in serving(db)] == [({"A": "B"}, [])]
        db.server.ask("POST", "/admin/resharding/cancel", name=db.name)
        db.server.ask("POST", "/admin/databases/enable", {"DatabaseNames": [db.name]})
        wait_until(lambda: not db.server.ask("GET", "/admin/databases/consistency", name=db.name)["IsConverting"])
        assert [(shard["Members"], shard["Moves"]) for shard in serving(db)] == [(["A"], {})]

    cluster_of_nodes.run(tmp_path, steps)


def test_a_wrong_setting_is_refused(db):
    with pytest.raises(Refused, match="whole number of megabytes"):
        db.ask("PUT", "/admin/configuration/settings", {"Sharding.MaxShardSizeInMb": "1 GB"})


def test_a_node_that_was_emptied_stays_empty(own_cluster):
    db = own_cluster.create(3)
    db.server.ask("POST", "/admin/cluster/spread", without="C")
    wait_until(lambda: not any("C" in shard["Members"] + shard["Rehabs"] for shard in serving(db)))
    db.reshard("divide", shards=4)
    wait_until(lambda: len(db.status()["Shards"]) == 4)  # the balancer has had a round since
    assert sorted(shard["Members"] + shard["Promotables"] for shard in serving(db)) == [["A"], ["A"], ["B"], ["B"]]
