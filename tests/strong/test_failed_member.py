"""What clients get while one member of a strong database has failed, and still responds."""

import io
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import ravendb
from ravendb.documents.operations.attachments import PutAttachmentOperation
from ravendb.documents.operations.statistics import GetStatisticsOperation
from ravendb.exceptions.raven_exceptions import RavenException

import pynori
from tests.sharding.databases import Endpoint, put
from tests.strong.clusters import PYTHON_CLIENT, STRONG, strong_database
from tests.strong.faulty_server import fault, running_faulty_cluster
from tests.strong.operations import documents_of
from tests.waiting import wait_until

PHOTO = os.urandom(300_000)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_faulty_cluster(tmp_path_factory.mktemp("faulty")) as running:
        yield running


def save_photo(store, name):
    with store.open_session() as session:
        session.advanced.attachments.store("things/1", name, io.BytesIO(PHOTO))
        session.save_changes()


def test_a_refusal_does_not_make_the_python_client_store_an_empty_attachment(cluster, db):
    db.save(put("things/1", {}))
    outcomes = {}
    with closing(ravendb.DocumentStore(db.url, db.name)) as store, fault(cluster.nodes[2], "cut-off"):
        store.initialize()
        assert store.maintenance.send(GetStatisticsOperation())
        for name, node in zip("abcdef", cluster.nodes * 2, strict=True):
            store.get_request_executor().topology_nodes[0].url = node.url  # The client prefers this one.
            try:
                save_photo(store, name)
                outcomes[name] = len(PHOTO)
            except RavenException as error:
                assert "no majority" in str(error)
    stored = db.load("things/1")["@metadata"]["@attachments"]
    assert {attachment["Name"]: attachment["Size"] for attachment in stored} == outcomes
    assert 0 < len(outcomes) < 6


@pytest.mark.parametrize("shard_count", [0, 3])
def test_a_node_that_is_down_does_not_make_the_python_client_store_an_empty_attachment(cluster, shard_count, dead_url):
    with (
        cluster.database(shard_count, 3, Settings=STRONG) as db,
        closing(ravendb.DocumentStore(db.url, db.name)) as store,
    ):
        db.save(put("things/1", {}))
        wait_until(lambda: len(db.server.ask("GET", "/topology", name=db.name)["Nodes"]) == 3)
        store.initialize()
        assert store.maintenance.send(GetStatisticsOperation())
        store.get_request_executor().topology_nodes[0].url = dead_url  # The client prefers this one.
        with pytest.raises(RavenException, match="has arrived empty"):
            save_photo(store, "photo")
        stored = db.load("things/1")["@metadata"].get("@attachments", [])
        assert {attachment["Size"] for attachment in stored} <= {len(PHOTO)}


@pytest.mark.parametrize(("version", "status"), [("7.2.10", 400), ("7.2.7.72051", 201)], ids=["node", "dotnet"])
def test_of_the_clients_without_an_agent_only_dotnet_may_store_an_empty_attachment(db, version, status):
    db.save(put("things/1", {}))
    headers = {"Raven-Client-Version": version}
    assert db.send("PUT", "/attachments", b"", headers, id="things/1", name="empty").status == status


@pytest.mark.parametrize("shard_count", [0, 3])
def test_the_operation_of_the_python_client_stores_its_bytes_without_their_form(cluster, shard_count):
    form = b'--x\r\nContent-Disposition: form-data; name="f"; filename="f"\r\n\r\nhello\r\n--x--\r\n'
    form_type = "multipart/form-data; boundary=x"
    with cluster.database(shard_count, 2 if shard_count else 3, Settings=STRONG) as db:
        db.save(put("things/1", {}))

        def stored():
            return db.send("GET", "/attachments", id="things/1", name="f").body

        for node in cluster.nodes:
            with closing(ravendb.DocumentStore(node.url, db.name)) as store:
                store.conventions.disable_topology_updates = True
                store.initialize()
                for content in (PHOTO, b"", b"\r\n--", form):
                    details = store.operations.send(PutAttachmentOperation("things/1", "f", content, form_type))
                    assert (details.size, stored()) == (len(content), content)
                store.operations.send(PutAttachmentOperation("things/1", "f", (piece for piece in [form]), form_type))
                assert stored() == form

        fields = {"Content-Type": form_type}
        db.send("PUT", "/attachments", form + b"!", fields, id="things/1", name="f")
        assert stored() == form + b"!"
        for body in (b"--x--\r\n", form.removesuffix(b"--x--\r\n") + form, form[:-12]):
            assert db.send("PUT", "/attachments", body, fields | PYTHON_CLIENT, id="things/1", name="f").status == 400
        assert stored() == form + b"!"


def test_the_python_client_stores_an_empty_attachment_where_that_is_certain(cluster, db):
    def put_empty(database, **query):
        database.save(put("things/1", {}))
        return database.send("PUT", "/attachments", b"", PYTHON_CLIENT, id="things/1", name="empty", **query).status

    assert put_empty(db) == 400
    assert put_empty(db, contentType="application/x-empty") == 201
    with cluster.database() as single:
        assert put_empty(single) == 201


@pytest.mark.parametrize(("method", "path"), [("PUT", "/attachments"), ("POST", "/bulk_insert")])
def test_only_a_body_that_its_client_cannot_send_again_loses_the_status_503(cluster, db, method, path):
    third = db.through(cluster.nodes[2])
    with fault(cluster.nodes[2], "cut-off"):
        refusal = third.send(method, path, b"[]", PYTHON_CLIENT, id="1", name="photo")
        assert (refusal.status, refusal.headers["Pynori-Error"]) == (500, "no_leader")
        assert third.send(method, path, b"[]", id="1", name="photo").status == 503
        assert third.send("GET", "/docs", headers=PYTHON_CLIENT, id="1").status == 503


def test_a_member_that_lacks_its_copy_relays_streamed_writes(cluster):
    with strong_database(cluster, 2) as database, fault(cluster.nodes[2], "no-copy"):
        database.save(put("things/1", {}))
        database.server.ask("PUT", "/admin/databases/node", name=database.name, node="C")
        third = database.through(cluster.nodes[2])
        wait_until(lambda: third.send("GET", "/docs", id="things/1").headers["Pynori-Error"] == "needs_copy")
        third.ask("PUT", "/attachments", PHOTO, id="things/1", name="plain")
        with closing(ravendb.DocumentStore(third.url, database.name)) as store:
            store.conventions.disable_topology_updates = True
            store.initialize()
            save_photo(store, "saved")
        third.ask("POST", "/bulk_insert", [put("things/2", {})])
        for name in ("plain", "saved"):
            assert database.send("GET", "/attachments", id="things/1", name=name).body == PHOTO
        assert documents_of(database).keys() == {"things/1", "things/2"}


def test_no_request_waits_for_a_leader_whose_disk_hangs(cluster, db):
    first, second, _ = (db.through(node) for node in cluster.nodes)

    def leader():
        return db.server.ask("GET", "/admin/databases/consistency", name=db.name)["Leader"]

    wait_until(lambda: second.save(put("things/", {}))[0]["@id"].endswith("-A"))
    with pynori.open(f"{first.url}/{db.name}") as client, ThreadPoolExecutor(2) as pool:
        client.put("counters/1", {"n": 0})
        with fault(cluster.nodes[0], "hung-disk"):
            body = {"Commands": [put("things/hung", {})]}
            writes = [pool.submit(view.send, "POST", "/bulk_docs", body) for view in (first, second)]
            wait_until(lambda: second.load("things/hung"))
            client.put("counters/1", {"n": 1})
            assert client.get("counters/1")["n"] == 1
            assert {write.result().headers["Pynori-Error"] for write in writes} == {"outcome_not_known"}
            assert leader() != "A"
            topology = Endpoint(second.url).ask("GET", "/topology", name=db.name)
            assert topology["Nodes"][0]["ClusterTag"] != "A"
            refusal = first.send("GET", "/docs", id="things/hung")
            assert (refusal.status, "disk may hang" in refusal.json["Message"]) == (503, True)
            second.save(put("things/meanwhile", {}))
    assert "things/meanwhile" in documents_of(first)
    wait_until(lambda: leader() == "A")


def test_a_leader_whose_writer_hangs_before_any_offer_gives_up_the_lead(cluster, db):
    second = db.through(cluster.nodes[1])

    def leader():
        return db.server.ask("GET", "/admin/databases/consistency", name=db.name)["Leader"]

    wait_until(lambda: second.save(put("things/", {}))[0]["@id"].endswith("-A"))
    with fault(cluster.nodes[0], "hung-writer"):
        response = second.send("POST", "/bulk_docs", {"Commands": [put("things/hung", {})]})
        assert response.headers["Pynori-Error"] == "outcome_not_known"
        assert "stopped leading" in response.json["Message"]
        second.save(put("things/meanwhile", {}))
        assert leader() != "A"
    wait_until(lambda: db.through(cluster.nodes[0]).send("PUT", "/docs", {}, id="things/later").status == 201)
