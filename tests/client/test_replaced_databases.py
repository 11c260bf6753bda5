"""A handle keeps to the database that it has opened, and is refused by a later one of the same name."""

import asyncio
import json
import pickle
import signal
import socket
import threading
from contextlib import closing, contextmanager
from dataclasses import make_dataclass
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

import pynori
from pynori.client.discovery import Discovery
from pynori.errors import DatabaseClosed, DatabaseDoesNotExist, DuplicateValue, NodesNotReachable
from tests.servers import stop_all
from tests.sharding.databases import EVENTUAL, STRONG, Endpoint, Refused, running_cluster
from tests.strong.test_disasters import run_command
from tests.waiting import wait_until

RECORDS = {
    "single": {"Topology": {"Members": ["A"]}},
    "strong": {},
    "eventual": {"Settings": EVENTUAL},
    "sharded": {"Sharding": {"Shards": {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}}},
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("replaced"), 3) as running:
        yield running


@pytest.fixture
def server(cluster):
    return Endpoint(cluster.nodes[0].url)


def create(server, name, kind):
    copies = 1 if kind in ("single", "sharded") else 3
    server.ask("PUT", "/admin/databases", RECORDS[kind], name=name, replicationFactor=copies)
    return f"{server.url}/{name}"


def replace(server, name, kind, keeps_files=False):
    server.ask("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": not keeps_files})
    create(server, name, kind)


def refused():
    return pytest.raises(DatabaseDoesNotExist, match=r"another one has its name\. Open the database again")


def identity_of(server, name):
    topology = server.ask("GET", "/topology", name=name, cluster="true", identity="true")
    return f"{topology['ClusterId']}/{topology['DatabaseIdentity']}"


@pytest.mark.parametrize("kind", ["single", "strong", "sharded"])
def test_no_duplicate_is_stored_in_a_successor_that_lacks_the_unique_rule(server, kind):
    url = create(server, f"unique-{kind}", kind)
    with pynori.open(url) as db:
        users = db.collection("Users", unique=["email"])
        users.put({"email": "ada@example.com"})
        replace(server, db.name, kind)
        for _ in range(2):
            with refused():
                users.put({"email": "ada@example.com"})
    with pynori.open(url) as db:
        assert db.collections() == {}
        users = db.collection("Users", unique=["email"])
        users.put({"email": "ada@example.com"})
        with pytest.raises(DuplicateValue):
            users.put({"email": "ada@example.com"})


@pytest.mark.parametrize(
    ("earlier", "later"),
    [*zip(RECORDS, RECORDS, strict=True), ("strong", "single"), ("single", "sharded"), ("sharded", "strong")],
)
def test_every_call_is_refused_by_a_successor(server, earlier, later):
    url = create(server, f"{earlier}-{later}", earlier)
    with pynori.open(url) as db:
        things = db.collection("Things")
        things.put_many({"n": n} for n in range(3))
        things.put({"n": 0}, id="things/a")
        session = db.session()
        session.get(things, "things/a")["n"] = 1
        watch = db.watch()
        subscription = db.subscribe("all", things, timeout=5)
        replace(server, db.name, later)
        with pynori.open(url) as successor:
            successor.collection("Things").put({"n": 7}, id="things/a")
            successor.subscribe("all", successor.collection("Things"))
            calls = (
                lambda: db.get("things/a"),
                lambda: db.put("things/b", {}),
                lambda: db.delete("things/a"),
                lambda: db.query("from Things"),
                lambda: list(db.scan()),
                lambda: things.put({}),
                lambda: things.put_many({"n": n} for n in range(5_000)),
                lambda: db.transaction(lambda transaction: transaction.get(things, "things/a")),
                lambda: db.put_index("ByN", "from thing in docs.Things select new { thing.n }"),
                lambda: db.delete_subscription("all"),
                lambda: next(iter(watch)),
                lambda: next(iter(subscription)),
                db.collections,
                session.save,
            )
            for call in calls:
                with refused():
                    call()
            assert [(thing.id, thing["n"]) for thing in successor.scan()] == [("things/a", 7)]
            assert successor.indexes() == {} and len(successor.subscriptions()) == 1


@pytest.mark.parametrize("kind", ["strong", "sharded"])
def test_a_database_on_kept_files_is_another_one(server, kind):
    with pynori.open(create(server, f"kept-{kind}", kind)) as db:
        db.put("things/a", {})
        replace(server, db.name, kind, keeps_files=True)
        with refused():
            db.get("things/a")


def test_a_database_that_is_restored_under_the_name_is_another_one(server, tmp_path):
    url = create(server, "restored", "single")
    with pynori.open(url) as db:
        db.put("things/a", {})
        db.backup(tmp_path)
        server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": True})
        pynori.restore(tmp_path, url)
        with refused():
            db.get("things/a")


def test_an_aggressive_cache_ends_with_its_database(server):
    with pynori.open(create(server, "cached", "single"), cache="aggressive") as db:
        db.put("things/a", {})
        assert db.get("things/a") is not None
        replace(server, db.name, "single")
        with refused():
            wait_until(lambda: db.get("things/a") is None)


def test_an_asynchronous_handle_is_refused_too(server):
    async def steps():
        async with pynori.aopen(create(server, "awaited", "strong")) as db:
            await db.put("things/a", {})
            replace(server, db.name, "strong")
            with refused():
                await db.put("things/a", {})
            with refused():
                await db.get("things/a")

    asyncio.run(steps())


def test_a_pickled_handle_does_not_open_a_successor(server):
    url = create(server, "pickled", "single")
    with pynori.open(url) as db:
        pickled = pickle.dumps(db)
    replace(server, "pickled", "single")
    with pytest.raises(DatabaseClosed, match="different database"):
        pickle.loads(pickled)
    with pynori.open(url) as successor, pickle.loads(pickle.dumps(successor)) as loaded:
        assert loaded.collections() == {}


def test_a_worker_that_names_an_earlier_database_gets_no_batch(server):
    url = create(server, "worked", "single")
    earlier_identity = identity_of(server, "worked")
    replace(server, "worked", "single")
    with pynori.open(url) as db:
        db.subscribe("all", db.collection("Things"))
    header = {"DatabaseName": "worked", "Operation": "Subscription", "OperationVersion": 51_000}
    address = urlsplit(server.url)
    with socket.create_connection((address.hostname, address.port), 30) as worker:
        worker.sendall(json.dumps(header | {"Identity": earlier_identity}).encode() + b'{"SubscriptionName":"all"}')
        received = worker.makefile("rb").read()
    assert b"another one has its name" in received and b"Accepted" not in received


def test_a_node_that_has_missed_the_replacement_catches_up_before_it_refuses(cluster, server):
    lagging = cluster.nodes[2]
    create(server, "missed", "single")
    wait_until(lambda: identity_of(Endpoint(lagging.url), "missed"), ignore=(Refused,))
    address = urlsplit(lagging.url)
    with closing(HTTPConnection(address.hostname, address.port, timeout=30)) as connection:
        connection.connect()
        lagging.process.send_signal(signal.SIGSTOP)
        try:
            replace(server, "missed", "single")
            connection.request(
                "GET", "/topology?name=missed", headers={"Pynori-Cluster": identity_of(server, "missed")}
            )
        finally:
            lagging.process.send_signal(signal.SIGCONT)
        assert connection.getresponse().status == 200


@contextmanager
def missed_replacement(cluster, server, name):
    """Replace a database while a node is frozen. Yield that node, which goes on a little after the block has begun."""
    lagging = cluster.nodes[2]
    wait_until(lambda: identity_of(Endpoint(lagging.url), name), ignore=(Refused,))
    thaw = threading.Timer(0.3, lagging.process.send_signal, [signal.SIGCONT])
    lagging.process.send_signal(signal.SIGSTOP)
    try:
        replace(server, name, "single")
        thaw.start()
        yield lagging
    finally:
        thaw.cancel()
        lagging.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("attempt", range(3))
def test_opening_through_a_node_that_has_missed_the_replacement_finds_the_successor(cluster, server, attempt):
    name = f"opened-{attempt}"
    create(server, name, "single")
    with missed_replacement(cluster, server, name) as lagging, pynori.open(f"{lagging.url}/{name}") as db:
        db.put("things/a", {})


def test_an_unconfirmed_identity_gives_way_to_a_confirmed_one(cluster, server, monkeypatch):
    create(server, "doubted", "single")
    doubtful = cluster.nodes[2]
    ask_within = Discovery._ask_within

    def respond_with_old_state(self, node, timeout_ms):
        topology = ask_within(self, node, timeout_ms)
        if node.url == doubtful.url:
            topology.database_identity = "earlier"
            topology.is_unconfirmed = True
        return topology

    monkeypatch.setattr(Discovery, "_ask_within", respond_with_old_state)
    with pynori.open(f"{doubtful.url}/doubted") as db:
        db.put("things/a", {})


def test_a_node_without_a_majority_still_opens_what_it_serves(tmp_path):
    with running_cluster(tmp_path, 3) as own_cluster:
        first, *others = own_cluster.nodes
        server = Endpoint(first.url)
        urls = [create(server, kind, kind) for kind in ("single", "eventual")]
        for url in urls:
            with pynori.open(url) as db:
                db.put("things/a", {})
        assert stop_all(others) == [0, 0]
        assert server.ask("GET", "/topology", name="single", identity="true", confirmWithinMs=50)["IsUnconfirmed"]
        for url in urls:
            with pynori.open(url, timeout=1) as db:
                assert db.get("things/a") is not None
                notes = db.collection(make_dataclass("Note", [("text", str)]))  # Its class cannot be recorded.
                assert notes[notes.put({"text": "a"}, id="notes/a")].text == "a"


def test_a_missing_majority_is_not_reported_as_mere_silence(tmp_path):
    with running_cluster(tmp_path, 3) as own_cluster:
        database = own_cluster.create(0, 3, Settings=STRONG)
        url = f"{own_cluster.nodes[0].url}/{database.name}"
        with pynori.open(url) as patient, pynori.open(url) as hasty:
            patient.put("things/a", {})
            for node in own_cluster.nodes[1:]:
                node.kill()
            hasty.backend.router.timeout_ms = 100
            for db, words in (hasty, "majority"), (patient, "no node can serve.*no majority"):
                with pytest.raises(NodesNotReachable, match=words):
                    db.get("things/a")
        for node in own_cluster.nodes[1:]:
            node.start()


def test_a_handle_goes_on_through_all_that_leaves_its_database_the_same(server):
    changes = (
        ("add-node", "same", "B"),
        ("add-node", "same", "C"),
        ("consistency", "same", "eventual"),
        ("consistency", "same", "strong"),
        ("remove-node", "same", "A"),
        ("repair", "same", "B"),
        ("shard", "divide", "same", "2"),
        ("shard", "split", "same", "0"),
    )
    with pynori.open(create(server, "same", "single")) as db:
        identity = identity_of(server, "same")
        for count, change in enumerate(changes, 1):
            run_command("database", *change, "--url", server.url)
            db.collection("Things").put({})
            wait_until(lambda count=count: db.collections() == {"Things": count})
            assert identity_of(server, "same") == identity
