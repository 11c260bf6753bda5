"""Logs, backups, kept folders and other features of replicated shards."""

import http.client
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from pynori.documents.wire import TICKET_FIELD
from tests.sharding.databases import EVENTUAL, Refused, put
from tests.sharding.test_backups import back_up, exported, restored
from tests.sharding.test_folders import delete
from tests.sharding.test_room import command
from tests.sharding.test_tasks import replicate
from tests.sharding.transfers import ACCOUNTS, BALANCE, Transfers
from tests.waiting import wait_until

STRONG = {"Replication.Consistency": "Strong"}
PATH = "/admin/databases/consistency"


@pytest.fixture
def db(cluster):
    with cluster.database(2, 3, Settings=STRONG) as database:
        yield database


def consistency_of(db):
    return db.server.ask("GET", PATH, name=db.name)


def ask_for(db, mode):
    db.server.ask("POST", PATH, name=db.name, mode=mode)


def wait_for_mode(db, mode):
    wait_until(lambda: db.status()["Consistency"] == mode)


def serving(db, field):
    return [shard[field] for shard in db.status()["Shards"] if shard["State"] == "Serving"]


def count_cluster_wide(db, ids, stop):
    """Raise a number in some documents together until `stop` is set, and return its last value."""
    count = 0
    while not stop.wait(0.05):
        count += 1
        vectors = [document and document["@metadata"]["@change-vector"] for document in map(db.load, ids)]
        puts = (put(id, {"Count": count}, change_vector=vector) for id, vector in zip(ids, vectors, strict=True))
        db.save(*puts, TransactionMode="ClusterWide")
    return count


def has_log(db):
    return consistency_of(db)["Shards"][0]["Voters"] is not None


def test_a_shard_has_a_log_only_while_it_has_several_copies(cluster):
    stop = threading.Event()
    with cluster.database(2, Settings=STRONG) as db, ThreadPoolExecutor(1) as threads:
        assert not has_log(db)
        ids = [db.id_in(0), db.id_in(1)]
        with Transfers([db.through(node) for node in cluster.nodes]) as transfers:
            counting = threads.submit(count_cluster_wide, db, ids, stop)
            try:
                assert command(cluster.nodes[0], "add-node", db.name, "C", "--shard", "0")[0] == 0
                wait_until(lambda: serving(db, "Members")[0] == ["A", "C"])
                assert has_log(db)
                transfers.wait_for_more()
                assert command(cluster.nodes[0], "remove-node", db.name, "A", "--shard", "0", "--yes")[0] == 0
                wait_until(lambda: not has_log(db))
                transfers.wait_for_more()
            finally:
                stop.set()
        assert transfers.faults(db) == transfers.failures == []
        assert [counting.result()] * 2 == [db.load(id)["Count"] for id in ids]
        assert db.status()["Consistency"] == "Strong"


def test_eventually_consistent_shards_are_refused(cluster, db):
    with cluster.database(factor=2, Settings=EVENTUAL) as multi_master:
        for ask in (
            lambda: cluster.create(2, Settings=EVENTUAL),
            lambda: ask_for(db, "eventual"),
            lambda: db.ask("PUT", "/admin/configuration/settings", EVENTUAL),
            lambda: multi_master.reshard("divide", shards=2),
        ):
            with pytest.raises(Refused, match=r"shards are always strong.*Choose Strong"):
                ask()


def test_a_division_into_replicated_shards_gives_them_logs(plain):
    plain.store({f"things/{number}": {"Text": "x" * 1_000} for number in range(100)})
    plain.reshard("divide", shards=2, replicationFactor=3)
    assert has_log(plain)


def test_kept_folders_have_whole_batches_and_become_strong_again(cluster, db):
    with Transfers([db.through(node) for node in cluster.nodes]) as transfers:
        delete(db, hard=False)
    db.server.ask("PUT", "/admin/databases", {}, name=db.name)
    assert transfers.faults(db) == []
    db.store({f"things/{number}": {} for number in range(9)})
    wait_for_mode(db, "Strong")
    assert transfers.faults(db) == []
    db.store({id: {} for id in ACCOUNTS}, "Accounts")


def test_a_dead_node_stops_no_backup(own_cluster, tmp_path):
    db = own_cluster.create(3, 3, Settings=STRONG)
    with Transfers([db.through(node) for node in own_cluster.nodes]) as transfers:
        own_cluster.nodes[2].kill()
        transfers.wait_for_more()
        file = back_up(db, tmp_path / "backups")
        assert ACCOUNTS[0].encode() in exported(db)
    delete(db, hard=False)
    own_cluster.nodes[2].start()
    with restored(db, file) as copy:
        assert copy.status()["Consistency"] == "Strong"
        assert sum(copy.load(id)["Balance"] for id in ACCOUNTS) == BALANCE * len(ACCOUNTS)
        copy.store({id: {} for id in ACCOUNTS}, "Accounts")
    db.server.ask("PUT", "/admin/databases", {}, name=db.name)
    assert transfers.faults(db) == []


def test_a_schema_binds_all_shards_on_all_nodes_at_once(cluster, db):
    ids = [db.id_in(0), db.id_in(1)]
    commits = [shard["LastCommit"] for shard in consistency_of(db)["Shards"]]
    validators = {"Things": {"Schema": '{"required": ["Name"]}'}}
    db.ask("POST", "/admin/schema-validation/config", {"ValidatorsPerCollection": validators})
    for node, written in itertools.product(cluster.nodes, (ids, ids[:1], ids[1:])):
        with pytest.raises(Refused, match="Name"):
            db.through(node).store({id: {} for id in written})
    for shard, earlier in zip(consistency_of(db)["Shards"], commits, strict=True):
        assert shard["LastCommit"] > earlier


def test_replication_reaches_documents_that_batches_keep_locking(cluster, db, plain):
    plain.store({id: {"Balance": BALANCE, "Records": []} for id in ACCOUNTS}, "Accounts")
    ids = [db.id_in(0), db.id_in(1)]
    plain.store({id: {} for id in ids})
    with Transfers([db.through(node) for node in cluster.nodes]):
        replicate(plain, db)
        wait_until(lambda: all(map(db.load, ids)))


def test_a_repeated_cluster_wide_batch_is_applied_once_also_after_a_resharding(cluster):
    body = {"Commands": [put("orders|", {})], "TransactionMode": "ClusterWide"}
    with cluster.database(3, 3, Settings=STRONG) as db:

        def send(node):
            return db.through(node).send("POST", "/bulk_docs", body, **{"raft-request-id": "first order"})

        assert {send(node).json["Results"][0]["@id"] for node in cluster.nodes * 3} == {"orders/1"}
        db.reshard("divide", shards=2, replicationFactor=1)
        db.reshard("divide", shards=4)
        for reply in map(send, cluster.nodes * 3):
            assert reply.status == 201 or "the write is stored" in reply.json["Message"]
        assert db.ask("GET", "/stats")["CountOfDocuments"] == 1


def test_uploads_that_span_a_switch_are_stored_or_their_request_ids_are_void(db):
    id = db.id_in(0)
    ticket = db.send("POST", "/bulk_docs", {"Commands": [put(id, {})], "TransactionMode": "ClusterWide"}).headers[
        TICKET_FIELD
    ]
    switched = threading.Event()

    def upload(name, query):
        def pieces():
            commands = json.dumps({"Commands": [{"Type": "AttachmentPUT", "Id": id, "Name": name}]})
            yield b"--b\r\n\r\n%b\r\n--b\r\n\r\n%b" % (commands.encode(), bytes(100_000))
            switched.wait()
            yield b"\r\n--b--\r\n"

        with closing(http.client.HTTPConnection(db.url.removeprefix("http://"))) as connection:
            fields = {"Content-Type": "multipart/mixed; boundary=b"}
            connection.request("POST", f"/databases/{db.name}/bulk_docs{query}", pieces(), fields)
            response = connection.getresponse()
            return response.status, response.headers["Pynori-Error"]

    with ThreadPoolExecutor(2) as threads:
        responses = threads.map(upload, ["plain", "once"], ["", f"?requestId={ticket}{'0' * 32}"])
        try:
            db.reshard("split", shard=0)
        finally:
            switched.set()
        assert list(responses) == [(201, None), (409, "request_id_expired")]
    assert [attachment["Name"] for attachment in db.load(id)["@metadata"]["@attachments"]] == ["plain"]
