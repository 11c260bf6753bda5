"""Subscriptions of a sharded database, with RavenDB's client and with a worker that tests can stop at any message."""

import json
import select
import socket
from collections import Counter
from contextlib import closing

import pytest
from ravendb import DocumentStore
from ravendb.documents.subscriptions.options import SubscriptionCreationOptions, SubscriptionWorkerOptions
from ravendb.exceptions.exceptions import SubscriptionClosedException

import pynori
from tests.sharding.databases import Db, Refused
from tests.waiting import wait_until


class Ended(Exception):
    """The server has ended a worker's connection. The text is its last message."""


class Worker:
    """A worker of the TCP protocol."""

    def __init__(self, db: Db, name="all", **options):
        host, port = db.url.removeprefix("http://").split(":")
        self._socket = socket.create_connection((host, int(port)), timeout=60)
        self._text = ""
        self._send({"DatabaseName": db.name, "Operation": "Subscription", "OperationVersion": 53_000})
        assert self._next()["Status"] == "Ok"
        self._send({"SubscriptionName": name, **options})

    def close(self):
        self._socket.close()

    def _send(self, message):
        self._socket.sendall(json.dumps(message).encode())

    def _receive(self):
        received = self._socket.recv(1 << 20)
        assert received, "the connection has ended without a reason"
        self._text += received.decode()

    def _next(self):
        while True:
            self._text = self._text.lstrip()
            try:
                message, end = json.JSONDecoder().raw_decode(self._text)
            except ValueError:
                self._receive()
                continue
            self._text = self._text[end:]
            if message.get("Type") in ("Error", "ConnectionStatus") and message["Status"] != "Accepted":
                self.close()
                raise Ended(json.dumps(message))
            return message

    def is_silent(self) -> bool:
        """Return whether nothing but heartbeats has arrived so far."""
        while select.select([self._socket], [], [], 0)[0]:
            self._receive()
        return not self._text.strip()

    def accepted(self):
        assert self._next()["Status"] == "Accepted"
        return self

    def batch(self) -> list[dict]:
        return list(iter(self._next, {"Type": "EndOfBatch"}))

    def acknowledge(self):
        self._send({"Type": "Acknowledge"})
        assert self._next() == {"Type": "Confirm"}

    def take(self, count: int) -> list[str]:
        """Acknowledge batches until they have had so many documents, and return the ids."""
        ids = []
        while len(ids) < count:
            ids += ids_in(self.batch())
            self.acknowledge()
        return ids


def ids_in(messages) -> list[str]:
    return [message["Data"]["@metadata"]["@id"] for message in messages if message["Type"] == "Data"]


def drain(db: Db, name="all") -> list[dict]:
    """Return the messages of all batches that a subscription has left."""
    messages = []
    worker = Worker(db, name, CloseWhenNoDocsLeft=True).accepted()
    try:
        while True:
            messages += worker.batch()
            worker.acknowledge()
    except Ended as end:
        assert '"NoDocsLeft": true' in str(end)
    return messages


def subscribe(db: Db, name="all", query="from Things", **options):
    db.ask("PUT", "/subscriptions", {"Name": name, "Query": query, **options})


def things(db: Db, numbers) -> list[str]:
    ids = [f"things/{number}" for number in numbers]
    db.store({id: {"Owner": "users/1"} for id in ids})
    return sorted(ids)


def test_the_official_client_and_each_node_deliver_each_document_once(cluster, db):
    stored, received = things(db, range(30)), []
    with DocumentStore([db.url], db.name) as store:
        store.initialize()
        store.subscriptions.create_for_options(SubscriptionCreationOptions("all", "from Things"))
        options = SubscriptionWorkerOptions("all", max_docs_per_batch=7, close_when_no_docs_left=True)
        with store.subscriptions.get_subscription_worker(options) as worker:
            done = worker.run(lambda batch: received.extend(item.key for item in batch.items))
            with pytest.raises(SubscriptionClosedException):
                done.result(60)
        assert sorted(received) == stored
        assert store.subscriptions.get_subscription_state("all").subscription_name == "all"
    for node in cluster.nodes:
        stored = things(db, range(20))
        assert sorted(ids_in(drain(db.through(node)))) == stored


def test_pynori_open_subscribes_over_an_upgraded_connection(db):
    stored = things(db, range(20))
    with pynori.open(f"{db.url}/{db.name}") as opened:
        subscription = opened.subscribe("all", "Things", timeout=0)
        assert sorted(item.id for batch in subscription for item in batch.items) == stored


def test_loads_and_includes_reach_other_shards(db):
    db.store({"users/1": {"Name": "Ada"}}, "Users")
    ids = things(db, range(12))
    queries = {
        "clause": "from Things as t load t.Owner as u select u.Name as Name",
        "script": "from Things as t select { Name: load(t.Owner).Name }",
    }
    for name, query in queries.items():
        subscribe(db, name, query)
        assert [message["Data"]["Name"] for message in drain(db, name)] == ["Ada"] * 12
    subscribe(db, "include", "from Things include Owner")
    included = [list(message["Includes"]) for message in drain(db, "include") if message["Type"] == "Includes"]
    assert included == [["users/1"]] * 3

    tried = db.ask("POST", "/subscriptions/try", {"Query": "from Things include Owner"}, pageSize=11)
    assert len({result["@metadata"]["@id"] for result in tried["Results"]} & set(ids)) == 11
    assert list(tried["Includes"]) == ["users/1"]


def test_positions_are_set_in_all_shards(db):
    earlier = things(db, range(20))
    subscribe(db, ChangeVector="LastDocument")
    later = things(db, range(20, 40))
    assert db.ask("GET", "/subscriptions/state", name="all")["LagDocuments"] == 20
    assert sorted(ids_in(drain(db))) == later
    db.ask("POST", "/subscriptions/update", {"Name": "all", "ChangeVector": "BeginningOfTime"})
    assert sorted(ids_in(drain(db))) == sorted(earlier + later)
    with pytest.raises(Refused, match="position in only one shard"):
        subscribe(db, "other", ChangeVector=db.load(earlier[0])["@metadata"]["@change-vector"])


def test_opening_strategies_hold_across_nodes(cluster, db):
    a, b, c = (db.through(node) for node in cluster.nodes)
    subscribe(db)
    first = Worker(a).accepted()
    with pytest.raises(Ended, match="InUse"):
        Worker(b).accepted()
    second = Worker(b, Strategy="TakeOver", WorkerId="second").accepted()
    with pytest.raises(Ended, match="InUse"):
        first.batch()
    with closing(Worker(c, Strategy="WaitForFree")) as third:
        wait_until(lambda: a.ask("GET", "/subscriptions/state", name="all")["CurrentPendingConnections"])
        details = c.ask("GET", "/subscriptions/connection-details", name="all")
        assert [worker["WorkerId"] for worker in details["Results"]] == ["second"]
        assert a.ask("GET", "/tasks")["OngoingTasks"][0]["TaskConnectionStatus"] == "Active"
        ids = things(db, range(9))
        assert second.batch()  # which it does not acknowledge
        second.close()
        assert sorted(third.accepted().take(9)) == ids

    subscribe(db, "shared")
    workers = [Worker(node, "shared", Strategy="Concurrent", MaxDocsPerBatch=1).accepted() for node in (a, b)]
    assert len({ids_in(worker.batch())[0] for worker in workers}) == 2
    for worker in workers:
        worker.close()


@pytest.mark.parametrize(
    ("method", "path", "body", "query", "reason"),
    [
        (
            "POST",
            "/subscriptions/update",
            {"Name": "all", "Query": "from Users", "ChangeVector": "DoNotChange"},
            {},
            '"CanReconnect": true',
        ),
        ("POST", "/subscriptions/drop", None, {"name": "all"}, "dropped"),
        ("POST", "/subscription-tasks/state", None, {"type": "Subscription", "taskName": "all"}, "disabled"),
        ("DELETE", "/subscriptions", None, {"taskName": "all"}, "NotFound"),
    ],
)
def test_administration_ends_a_worker_on_another_node(cluster, db, method, path, body, query, reason):
    subscribe(db)
    worker = Worker(db.through(cluster.nodes[1])).accepted()
    db.ask(method, path, body, **query)
    with pytest.raises(Ended, match=reason):
        worker.batch()
    assert len(db.ask("GET", "/subscriptions")["Results"]) == (method != "DELETE")


@pytest.mark.parametrize("strategy", ["Concurrent", "WaitForFree"])
def test_a_document_stays_with_one_worker_during_a_split(cluster, db, strategy):
    subscribe(db)
    id = db.id_in(0)
    db.store({id: {"Version": 1}})
    with closing(Worker(db, Strategy=strategy).accepted()) as slow:
        assert ids_in(slow.batch()) == [id]
        db.reshard("divide", shards=2)
        db.store({id: {"Version": 2}})
        with closing(Worker(db.through(cluster.nodes[1]), Strategy=strategy).accepted()) as other:

            def has_waiting_batch():
                workers = db.ask("GET", "/subscriptions", name="all")["Results"][0]["Connections"]
                return any(worker["DocumentsInFlight"] for worker in workers)

            wait_until(has_waiting_batch)
            assert other.is_silent()
            slow.close()
            assert [message["Data"]["Version"] for message in other.batch() if message["Type"] == "Data"] == [2]


@pytest.mark.parametrize("options", [{"Strategy": "TakeOver"}, {"WorkerId": "first"}])
def test_a_worker_that_hangs_in_a_replaced_shard_is_taken_over(cluster, db, options):
    subscribe(db)
    stored = things(db, [1])
    with closing(Worker(db, WorkerId="first").accepted()) as hanging:
        assert ids_in(hanging.batch()) == stored
        db.reshard("divide", shards=2)
        with closing(Worker(db.through(cluster.nodes[1]), **options).accepted()) as successor:
            assert successor.take(1) == stored
        with pytest.raises(Ended, match="taken the subscription over"):
            hanging.batch()


def test_a_subscription_goes_on_after_a_conversion_a_split_and_a_merge(plain):
    db = plain
    subscribe(db, IncludeDeletions=True)
    subscribe(db, "idle")
    everything = things(db, range(30))
    assert sorted(ids_in(drain(db))) == everything
    unread = things(db, range(30, 50))
    db.ask("DELETE", "/docs", id="things/0")
    db.reshard("divide", shards=2)
    with closing(Worker(db, MaxDocsPerBatch=5).accepted()) as worker:
        assert sorted(worker.take(21)) == sorted([*unread, "things/0"])

        unread = things(db, range(50, 90))
        received = ids_in(worker.batch())
        db.reshard("split", shard=db.shard_of(received[0]))
        worker.acknowledge()
        received += worker.take(40 - len(received))
        assert Counter(received) == Counter(unread)

        db.reshard(
            "merge", shard=[shard["Number"] for shard in db.status()["Shards"] if shard["State"] == "Serving"][:2]
        )
        unread = things(db, range(90, 100))
        assert sorted(worker.take(10)) == unread
    assert drain(db) == []
    assert len(set(ids_in(drain(db, "idle")))) == 99
