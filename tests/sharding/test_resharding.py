"""Converting, splitting and merging under load, and cancelling that."""

import pytest

from tests.sharding.databases import STRONG, Refused, put
from tests.sharding.transfers import Transfers
from tests.waiting import wait_until


def numbers(db, state="Serving"):
    return [shard["Number"] for shard in db.status()["Shards"] if shard["State"] == state]


def test_no_request_fails_while_a_database_is_converted_split_and_merged(cluster):
    with cluster.database(factor=3, Settings=STRONG) as db:
        clients = [db.through(node) for node in cluster.nodes]
        with Transfers(clients[:1]) as transfers:
            db.reshard("divide", shards=2)
            transfers.wait_for_more()
        assert (transfers.failures, transfers.faults(db)) == ([], [])
        with Transfers(clients) as transfers:
            db.reshard("split", shard=0)
            transfers.wait_for_more()
            db.reshard("merge", shard=[1, 3])
            transfers.wait_for_more()
        assert (transfers.failures, transfers.faults(db)) == ([], [])
        assert numbers(db) == [2, 4]
        wait_until(lambda: not numbers(db, "Retired"))
        folders = {path.name for node in cluster.nodes for path in node.directory.glob(f"*/{db.name}$*")}
        wait_until(lambda: not any(node.directory.joinpath("Databases", db.name).exists() for node in cluster.nodes))
        assert {f"{db.name}$2", f"{db.name}$4"} <= folders


def test_versions_values_and_extensions_outlive_a_conversion(plain):
    ids = [f"things/{number}" for number in range(30)]
    vectors = [result["@change-vector"] for result in plain.store({id: {} for id in ids})]
    plain.ask("PUT", "/attachments", b"x" * 200_000, id="things/0", name="a")
    plain.ask("DELETE", "/docs", id="things/1")
    plain.ask("PUT", "/cmpxchg", {"Object": 1}, key="taken", index=0)
    first = plain.save(put("users|", {}))[0]["@id"]

    plain.reshard("divide", shards=3)

    assert plain.send("GET", "/attachments", id="things/0", name="a").body == b"x" * 200_000
    assert plain.load("things/1") is None
    assert not plain.ask("PUT", "/cmpxchg", {"Object": 2}, key="taken", index=0)["Successful"]
    assert (first, plain.save(put("users|", {}))[0]["@id"]) == ("users/1", "users/2")
    plain.save(
        *(put(id, {"Kept": True}, change_vector=vector) for id, vector in zip(ids[2:], vectors[2:], strict=True))
    )
    assert all(plain.load(id)["Kept"] for id in ids[2:])


def test_a_bucket_can_return_to_where_it_was(db):
    id = db.id_in(0)
    db.store({id: {"Count": 1}})
    bucket = db.server.ask("GET", "/debug/sharding/find/bucket", name=db.name, id=id)["Bucket"]
    for receiver in (1, 3):
        query = {"database": db.name, "fromBucket": bucket, "toBucket": bucket, "toShard": receiver}
        db.server.finish(db.server.ask("POST", "/admin/resharding/start", **query))
        assert db.load(id)["Count"] == 1
    assert sum(shard["DocumentCount"] for shard in db.status()["Shards"] if shard["State"] == "Serving") == 1


def test_a_slow_conversion_shows_progress_and_can_be_cancelled(plain):
    for batch in range(4):
        plain.store({f"things/{batch}-{number}": {"Text": "x" * 5_000} for number in range(100)})
    plain.server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=2, bytesPerSecond=1_000)
    wait_until(lambda: plain.status()["Resharding"]["Total"])
    with pytest.raises(Refused, match="is being resharded"):
        plain.server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=3)
    plain.store({"during/1": {}})

    plain.server.ask("POST", "/admin/resharding/cancel", name=plain.name)

    with pytest.raises(Refused, match="is not sharded"):
        plain.status()
    assert plain.ask("GET", "/stats")["CountOfDocuments"] == 401
    plain.reshard("divide", shards=2)
    assert sum(shard["DocumentCount"] for shard in plain.status()["Shards"] if shard["State"] == "Serving") == 401


def test_a_conversion_does_not_drop_the_output_of_a_deleted_index(plain):
    plain.store({f"things/{number}": {"Kind": number % 2} for number in range(4)})
    index = {
        "Name": "Sums",
        "Maps": ["from thing in docs.Things select new { thing.Kind, Count = 1 }"],
        "Reduce": "from r in results group r by r.Kind into g select new { Kind = g.Key, Count = g.Sum(x => x.Count) }",
        "OutputReduceToCollection": "Sums",
    }
    plain.ask("PUT", "/admin/indexes", {"Indexes": [index]})
    wait_until(lambda: plain.ask("GET", "/stats")["CountOfDocuments"] == 6)
    plain.ask("DELETE", "/indexes", name="Sums")
    started = plain.server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=2)

    def state():
        return plain.server.ask("GET", "/operations/state", id=started["OperationId"])

    wait_until(lambda: state()["Status"] == "Faulted")
    assert "an index has written documents to Sums" in state()["Result"]["Message"]

    sums = plain.query("from Sums")["Results"]
    plain.store({total["@metadata"]["@id"]: {"Count": total["Count"]} for total in sums}, "Sums")
    plain.reshard("divide", shards=2)

    assert [total["Count"] for total in plain.query("from Sums")["Results"]] == [2, 2]


def test_a_shard_cannot_be_deleted(db):
    with pytest.raises(Refused, match="its documents would be lost"):
        db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [f"{db.name}$1"], "HardDelete": True})


def test_an_added_shard_has_no_buckets_and_the_next_number(db):
    with pytest.raises(Refused, match="the next one must be 3"):
        db.server.ask("PUT", "/admin/databases/shard", name=db.name, shardNumber=1)
    added = db.server.ask("PUT", "/admin/databases/shard", name=db.name, dynamicNodeDistribution="true")
    assert (added["ShardNumber"], added["ShardTopology"]["DynamicNodesDistribution"]) == (3, True)
    assert db.status()["Shards"][3]["Buckets"] == []
