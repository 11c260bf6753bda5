"""A resharding puts its shards where they fit, and its copy leaves the serving database the space that it needs."""

import os
import shutil
from bisect import bisect_right
from types import SimpleNamespace

import pytest

from pynori.errors import OperationFailed
from pynori.limits import MIB
from pynori.server.sharding.room import NewShard, Room
from pynori.sharding import bucket_sizes
from tests.servers import RestartableServer
from tests.sharding.databases import Endpoint, Refused
from tests.sharding.test_operating import command
from tests.waiting import wait_until

DOCUMENTS = {f"things/{number}": {"Text": "x" * 2_000} for number in range(400)}


def restart(cluster, position, is_nearly_full):
    """Restart a node. A nearly full one has a watermark that leaves room for writes, and none for copies."""
    old = cluster.nodes[position]
    old.kill()
    free_mb = shutil.disk_usage(old.directory).free // MIB
    options = [f"--Storage.FreeSpaceRefuseInMb={free_mb - min(free_mb // 3, 2_048)}"] if is_nearly_full else []
    cluster.nodes[position] = node = RestartableServer(old.directory, *options)
    node.url = old.url
    node.start()
    for other in cluster.nodes:
        wait_until(lambda other=other: is_connected(other), ignore=(OSError, KeyError))


def is_connected(node):
    return all(status["Connected"] for status in node.ask("GET", "/cluster/topology")["Status"].values())


def members_of(db):
    return [shard["Members"] for shard in db.status()["Shards"] if shard["State"] == "Serving"]


def test_a_conversion_does_not_fill_the_disk_that_the_database_has_outgrown(own_cluster):
    db = own_cluster.create()
    db.store(DOCUMENTS)
    restart(own_cluster, 0, is_nearly_full=True)
    node = own_cluster.nodes[0]
    wait_until(lambda: db.load("things/0"), ignore=(Refused,))

    code, output = command(node, "shard", "divide", db.name, 6, "--node", "A")
    assert code and "6 instances need about" in output and "room on node A for 0 KB" in output
    code, output = command(node, "shard", "divide", db.name, 6, "--dry-run")
    assert code == 0 and ["A", "0", "KB", "0", "KB"] in [line.split() for line in output.splitlines()]
    with pytest.raises(Refused, match="is not sharded"):
        db.status()

    db.reshard("divide", shards=6)
    assert sorted(members_of(db)) == [["B"]] * 3 + [["C"]] * 3


def test_a_copy_pauses_before_it_takes_the_space_of_the_serving_database(own_cluster):
    db = own_cluster.create()
    db.store({"things/first": {}})
    db.server.ask("POST", "/admin/resharding/divide", name=db.name, shards=2, node="B", bytesPerSecond=1)
    restart(own_cluster, 1, is_nearly_full=True)
    db.store(DOCUMENTS)
    db.server.ask("POST", "/admin/resharding/rate", name=db.name, bytesPerSecond=0)

    wait_until(lambda: "the databases on node B need the rest of its disk" in db.status()["Resharding"]["WaitingFor"])
    health = Endpoint(own_cluster.nodes[1].url).send("GET", "/health").body.decode()
    assert "the copy is paused" in health and f"pynori database shard cancel {db.name}" in health
    db.store({"things/meanwhile": {}})

    restart(own_cluster, 1, is_nearly_full=False)
    wait_until(lambda: db.status()["Resharding"] is None)
    assert members_of(db) == [["B"], ["B"]]
    assert db.ask("GET", "/collections/stats")["CountOfDocuments"] == len(DOCUMENTS) + 2


def test_a_plan_follows_the_sizes_of_the_buckets_and_changes_nothing(cluster, db):
    heavy_id = db.id_in(0, "customers/")
    db.store({f"orders/{number}${heavy_id}": {"Text": "x" * 20_000} for number in range(200)})

    def preview(action, **query):
        return db.server.ask("GET", f"/admin/resharding/{action}/preview", name=db.name, **query)

    split = preview("split", shard=0, node=["B", "C"])
    small, large = sorted(shard["SizeInBytes"] for shard in split["Shards"])
    assert large - small > 200 * 20_000
    assert sum(node["NeededBytes"] for node in split["Nodes"]) == small + large
    assert sorted(shard["Members"] for shard in split["Shards"]) == [["B"], ["C"]]
    assert len(preview("merge", shard=[0, 1])["Shards"]) == 1
    moved = preview("start", database=db.name, fromBucket=0, toBucket=9, toShard=1)
    assert [shard["Members"] for shard in moved["Shards"]] == [["A"], ["B"]]
    assert "would reshard" in command(cluster.nodes[0], "shard", "move", db.name, 0, 9, 1, "--dry-run")[1]
    with pytest.raises(Refused, match="needs at least 2 nodes, got 1"):
        preview("divide", shards=2, replicationFactor=2, node="B")
    assert (db.status()["Resharding"], len(db.status()["Shards"])) == (None, 3)


def planned_sizes(db):
    plan = db.server.ask("GET", "/admin/resharding/divide/preview", name=db.name, shards=4)
    return sorted(shard["SizeInBytes"] for shard in plan["Shards"])


@pytest.mark.parametrize("kind", ["attachment", "document", "attachment of a revision"])
def test_a_plan_does_not_overlook_one_large_bucket(plain, kind):
    plain.ask("POST", "/admin/revisions/config", {"Collections": {"Files": {"Disabled": False}}})
    plain.store({f"things/{number}": {} for number in range(6_001)})
    if kind == "document":
        plain.store({"big$tenant": {"Text": os.urandom(2 * MIB).hex()}})
    else:
        plain.store({"big$tenant": {}}, "Files" if "revision" in kind else "Things")
        plain.ask("PUT", "/attachments", os.urandom(4 * MIB), id="big$tenant", name="file")
    if "revision" in kind:
        plain.ask("DELETE", "/attachments", id="big$tenant", name="file")
    *others, largest = planned_sizes(plain)
    assert largest - max(others) > 4 * MIB


def test_a_plan_counts_a_shared_attachment_for_every_shard(plain):
    content = os.urandom(2 * MIB)
    plain.store({f"things/{number}": {} for number in range(20)})
    for number in range(20):
        plain.ask("PUT", "/attachments", content, id=f"things/{number}", name="logo")
    assert all(12 * MIB <= size < 16 * MIB for size in planned_sizes(plain))


def test_a_sample_of_many_rows_adds_up_to_their_number():
    etags = [*range(1, 150_001), *range(150_001, 3_000_000, 100)]

    def read(etag, count):
        first = bisect_right(etags, etag)
        return [SimpleNamespace(etag=etag) for etag in etags[first : first + count]]

    weights = [weight for _, weight in bucket_sizes._sample(read, len(etags), etags[-1])]
    assert len(weights) <= bucket_sizes.ROWS_MAX
    assert sum(weights) == pytest.approx(len(etags), rel=0.02)


def test_shards_are_packed_by_size_when_even_numbers_do_not_fit():
    def first_in_the_alphabet(position, roomy, placed):
        return [min(roomy)]

    shards = [NewShard(size * MIB, 1) for size in (30, 90)]
    assert Room({"A": 100 * MIB, "B": 40 * MIB}).place(shards, first_in_the_alphabet) == [["B"], ["A"]]
    with pytest.raises(OperationFailed, match=r"about 120\.0 MB, and the largest 90\.0 MB.*node A for 80\.0 MB"):
        Room({"A": 80 * MIB, "B": 80 * MIB}).place(shards, first_in_the_alphabet)
