"""Loads and saves that the engine forwards, and ids that keep a bulk insert's transactions in one shard each."""

import json

import pytest
from pynori_core.documents import id_bucket

import pynori
from pynori.limits import PUT_MANY_DOCUMENTS
from tests.sharding.databases import Refused, put


@pytest.mark.parametrize("id", ["things/1", "Dinge/größe", 'with"quote\\', "a b&c=d", "orders/1$things/2"])
def test_every_node_responds_as_that_of_the_shard(cluster, db, id):
    for number, node in enumerate(cluster.nodes):
        through = db.through(node)
        command = {
            "Document": {"Id": f"decoys/{number}", "@metadata": {"@collection": "Things"}},
            "Id": id,
            "Type": "PUT",
        }
        through.ask("POST", "/bulk_docs", json.dumps({"Commands": [command]}, ensure_ascii=False).encode())
        assert db.load(id)["Id"] == f"decoys/{number}"
        through.store({id: {"Number": number}})
        loaded = through.send("GET", "/docs", id=id)
        assert loaded.json["Results"][0]["Number"] == number
        assert through.send("GET", "/docs", headers={"If-None-Match": loaded.headers["ETag"]}, id=id).status == 304
        with pytest.raises(Refused, match="409"):
            through.save(put(id, {}, "Things") | {"ChangeVector": ""})
        through.ask("DELETE", "/docs", id=id)
        assert through.load(id) is None


@pytest.mark.parametrize("ending", [b"", b" ", b'"', b'"things/1', b'"\xff"', b"7"])
def test_a_batch_that_ends_at_its_first_id_is_refused(cluster, db, ending):
    for node in cluster.nodes:
        assert db.through(node).send("POST", "/bulk_docs", b'{"Commands":[{"Id":' + ending).status == 400


def test_each_transaction_of_a_long_put_many_gets_ascending_ids_of_one_shard(db):
    with pynori.open(f"{db.url}/{db.name}", topology_cache=False) as opened:
        things = opened.collection("Things")
        ids = things.put_many([{"Row": row} for row in range(3 * PUT_MANY_DOCUMENTS)])
        assert things.count() == len(ids)
        assert things.get(ids[5_000])["Row"] == 5_000
    numbers = [int(id.removeprefix("things/").partition("-")[0]) for id in ids]
    assert numbers == sorted(numbers)
    shards = set()
    for start in range(0, len(ids), PUT_MANY_DOCUMENTS):
        lowest, *_, highest = sorted(ids[start : start + PUT_MANY_DOCUMENTS], key=id_bucket)
        assert db.shard_of(lowest) == db.shard_of(highest)
        shards.add(db.shard_of(lowest))
    assert len(shards) > 1


def test_a_range_of_ids_avoids_a_document_among_shorter_numbers(db):
    first = db.ask("GET", "/hilo/next", tag="things")
    db.store({f"things/{number}-{first['ServerTag']}": {} for number in (*range(100, 140), 12_345)})
    taken = db.ask(
        "GET", "/hilo/next", tag="things", lastMax=11_999, lastBatchSize=1_000, lastRangeAt=first["LastRangeAt"]
    )
    assert taken["Low"] == 12_346


def test_a_long_range_of_ids_begins_after_the_last_document_of_any_shard(db):
    first = db.ask("GET", "/hilo/next", tag="things")
    shards = set()
    for start in range(10_000, 130_000, 10_000):
        ids = [f"things/{start + offset}-{first['ServerTag']}" for offset in (1, 700, 1_998, 1_999)]
        db.store({id: {} for id in ids})
        shards.add(db.shard_of(ids[-1]))
        taken = db.ask("GET", "/hilo/next", tag="things", lastMax=start, lastBatchSize=2_000)
        assert taken["Low"] == start + 2_000
    assert len(shards) > 1
