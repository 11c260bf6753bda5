"""Writes to a sharded database: single documents, batches over several shards, patches, identities and transactions."""

import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from pynori.documents.wire import QUERY_KEY, TICKET_FIELD
from tests.sharding.databases import Db, Refused, put


def one_id_per_shard(db):
    return [db.id_in(shard) for shard in range(3)]


def patch(id, script, **values):
    return {"Type": "PATCH", "Id": id, "Patch": {"Script": script, "Values": values}}


def test_each_node_serves_each_document(cluster, db):
    for id in one_id_per_shard(db):
        db.ask("PUT", "/docs", {"Name": id}, id=id)
        assert [db.through(node).load(id)["Name"] for node in cluster.nodes] == [id] * 3
    assert [shard["DocumentCount"] for shard in db.status()["Shards"]] == [1, 1, 1]


def test_a_shard_refuses_to_say_that_it_lacks_a_foreign_document(db):
    id = db.id_in(1)
    db.store({id: {}})
    with pytest.raises(Refused, match="wrong_shard"):
        Db(db.url, f"{db.name}$0").load(id)


def test_ids_with_the_same_suffix_share_a_shard(db):
    assert len({db.shard_of(f"orders/{number}$users/1") for number in range(20)} | {db.shard_of("users/1")}) == 1


def test_a_batch_gives_the_results_of_an_unsharded_one(pair):
    pair.store({f"things/{number}": {"Count": number} for number in range(10)})
    commands = [
        *(put(f"others/{number}", {"Count": number}) for number in range(10)),
        *({"Type": "DELETE", "Id": f"things/{number}"} for number in (0, 1, 2, 77)),
        *(patch(f"things/{number}", "this.Count += 10") for number in range(3, 8)),
        patch("others/1", "this.Count = load('others/2').Count + load('things/9').Count"),
    ]
    pair.same("POST", "/bulk_docs", {"Commands": commands})
    for id in [command["Id"] for command in commands]:
        pair.same("GET", "/docs", id=id)


@pytest.mark.parametrize("failing", range(3))
def test_a_failed_condition_leaves_all_shards_unchanged(db, failing):
    ids = one_id_per_shard(db)
    vectors = [result["@change-vector"] for result in db.store({id: {"Count": 0} for id in ids})]
    vectors[failing] = "A:999-AAAAAAAAAAAAAAAAAAAAAA"
    with pytest.raises(Refused) as refusal:
        db.save(*(put(id, {"Count": 1}, change_vector=vector) for id, vector in zip(ids, vectors, strict=True)))
    assert refusal.value.status == 409
    assert [db.load(id)["Count"] for id in ids] == [0, 0, 0]
    db.store({id: {"Count": 2} for id in ids})  # no lock is left


def test_concurrent_transfers_keep_their_sum(cluster, db):
    ids = one_id_per_shard(db)
    db.store({id: {"Balance": 100} for id in ids})

    def transfer(seed):
        generator, client, done = random.Random(seed), db.through(cluster.nodes[seed % 3]), 0
        while done < 15:
            commands = []
            for id, amount in zip(generator.sample(ids, 2), (-7, 7), strict=True):
                account = client.load(id)
                vector = account["@metadata"]["@change-vector"]
                commands.append(put(id, {"Balance": account["Balance"] + amount}, change_vector=vector))
            status = client.send("POST", "/bulk_docs", {"Commands": commands}).status
            assert status in (201, 409)
            done += status == 201

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(transfer, range(4)))
    assert sum(db.load(id)["Balance"] for id in ids) == 300


def test_concurrent_patches_over_several_shards_lose_no_update(cluster, db):
    ids = one_id_per_shard(db)
    db.store({id: {"Count": 0} for id in ids})

    def increment(seed):
        for _ in range(10):
            order = random.Random(seed).sample(ids, 3)
            db.through(cluster.nodes[seed % 3]).save(*(patch(id, "this.Count++") for id in order))

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(4)))
    assert [db.load(id)["Count"] for id in ids] == [40, 40, 40]


def test_a_script_writes_documents_of_other_shards(db):
    first, second, third = one_id_per_shard(db)
    db.store({first: {}, third: {}})
    db.save(patch(first, "put(args.second, {Made: true}); del(args.third)", second=second, third=third))
    assert db.load(second)["Made"] is True
    assert db.load(third) is None


def test_a_patched_document_of_another_shard_is_returned_with_its_new_counters(db):
    ids = [db.id_in(shard) for shard in range(2)]
    db.store({id: {} for id in ids})
    patch = {"Script": "this.Seen = true; incrementCounter(this, 'Likes', 1)"}
    results = db.save(*({"Type": "PATCH", "Id": id, "Patch": patch, "ReturnDocument": True} for id in ids))
    assert [result["ModifiedDocument"]["@metadata"]["@counters"] for result in results] == [["Likes"]] * 2


@pytest.mark.parametrize("shard", [1, 2])
def test_a_returned_document_has_its_lists_after_a_put_under_another_spelling(pair, shard):
    patched, returned = pair.sharded.id_in(0), pair.sharded.id_in(shard, "d/")
    pair.store({patched: {}, returned: {}})

    def patch(id, script):
        return {"Type": "PATCH", "Id": id, "Patch": {"Script": script}, "ReturnDocument": True}

    pair.same("POST", "/bulk_docs", {"Commands": [patch(returned, "incrementCounter(this, 'Likes', 1)")]})
    commands = [patch(patched, f"put('{returned.upper()}', {{'@metadata': {{'@collection': 'Things'}}}})")]
    commands.append(patch(returned, "put('third/1', {})"))
    results = pair.same("POST", "/bulk_docs", {"Commands": commands})["Results"]
    assert results[1]["ModifiedDocument"]["@metadata"]["@counters"] == ["Likes"]


def test_deletion_by_prefix_reaches_all_shards(db):
    ids = one_id_per_shard(db)
    db.store({id: {} for id in [*ids, "kept/1"]})
    db.save({"Type": "DELETE", "Id": "things/", "IdPrefixed": True})
    assert [db.load(id) for id in ids] == [None] * 3
    assert db.load("kept/1") is not None


@pytest.mark.parametrize("prefix", ["things/", "things|", "", "things/$users/1$/"])
def test_ids_that_the_server_makes_can_be_loaded(db, prefix):
    ids = [result["@id"] for number in range(4) for result in db.save(*[put(prefix, {"Round": number})] * 5)]
    assert len(set(ids)) == 20
    assert [db.load(id)["Round"] for id in ids] == [number for number in range(4) for _ in range(5)]


def test_hilo_ranges_do_not_overlap_or_meet_stored_ids(cluster, db):
    ranges = [db.through(node).ask("GET", "/hilo/next", tag="things") for node in cluster.nodes]
    assert [(found["Low"], found["High"]) for found in ranges] == [(1, 32), (33, 64), (65, 96)]
    db.store({f"others/{number}-{tag}": {} for number in range(1, 41) for tag in cluster.tags}, "Others")
    assert db.ask("GET", "/hilo/next", tag="others")["Low"] > 40


def test_extensions_are_written_with_their_documents(db):
    ids = one_id_per_shard(db)
    increments = [
        {
            "Type": "Counters",
            "Id": id,
            "Counters": {"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "Likes", "Delta": 2}]},
        }
        for id in ids
    ]
    db.save(*(put(id, {}) for id in ids), *increments)
    assert [db.ask("GET", "/counters", docId=id)["Counters"][0]["TotalValue"] for id in ids] == [2, 2, 2]


def test_attachments_of_a_batch_reach_their_shards(db):
    ids = one_id_per_shard(db)
    contents = [random.Random(size).randbytes(size) for size in (10, 300_000, 3_000_000)]
    commands = [*(put(id, {}) for id in ids), *({"Type": "AttachmentPUT", "Id": id, "Name": "a"} for id in ids)]
    parts = [b"\r\n" + json.dumps({"Commands": commands}).encode()]
    parts += [b"Command-Type: AttachmentStream\r\n\r\n" + content for content in contents]
    body = b"".join(b"--edge\r\n" + part + b"\r\n" for part in parts) + b"--edge--\r\n"
    db.ask("POST", "/bulk_docs", body, headers={"Content-Type": 'multipart/mixed; boundary="edge"'})
    assert [db.send("GET", "/attachments", id=id, name="a").body for id in ids] == contents


def test_a_cluster_wide_transaction_writes_all_shards_and_one_value(cluster, db):
    ids = one_id_per_shard(db)
    value = {"Type": "CompareExchangePUT", "Id": "emails/a", "Index": 0, "Document": {"Object": "taken"}}
    results = db.save(*(put(id, {"Count": 1}) for id in ids), value, TransactionMode="ClusterWide")
    assert len(results) == 4
    assert [db.load(id)["Count"] for id in ids] == [1, 1, 1]
    with pytest.raises(Refused) as refusal:
        db.through(cluster.nodes[1]).save(put("others/1", {}), value, TransactionMode="ClusterWide")
    assert refusal.value.status == 409
    assert db.load("others/1") is None


def test_a_client_can_forbid_a_batch_over_several_buckets(db):
    query = {"shardedBatchBehavior": "TransactionalSingleBucketOnly"}
    db.ask("POST", "/bulk_docs", {"Commands": [put("users/1", {}), put("orders/1$users/1", {})]}, **query)
    with pytest.raises(Refused, match="several buckets"):
        db.ask("POST", "/bulk_docs", {"Commands": [put("users/1", {}), put("users/2", {})]}, **query)


@pytest.mark.parametrize("command", [lambda id: patch(id, "this.Count++"), lambda id: put(id, {"Count": 1})])
def test_a_repeated_batch_over_several_shards_gets_its_first_response(db, command):
    ids = one_id_per_shard(db)
    db.store({id: {"Count": 0} for id in ids})
    request_id = db.send("GET", "/stats", shardNumber=0).headers[TICKET_FIELD] + "0" * 32
    body = {"Commands": [command(id) for id in ids]}
    first, second = (db.ask("POST", "/bulk_docs", body, **{QUERY_KEY: request_id}) for _ in range(2))
    assert first == second
    assert [db.load(id)["Count"] for id in ids] == [1, 1, 1]
