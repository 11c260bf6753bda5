"""Transactions are serializable across shards, and loads see whole batches, with one copy and on strong shards."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

import pynori
from pynori.errors import DuplicateValue
from tests.sharding.databases import Db, Refused, put
from tests.waiting import wait_until

STRONG = {"Replication.Consistency": "Strong"}
_numbers = itertools.count()


@pytest.fixture(scope="module", params=["one copy", "strong"])
def shared(request, cluster):
    with cluster.database(3, 3, Settings=STRONG) if request.param == "strong" else cluster.database(3) as database:
        yield database


@pytest.fixture
def client(shared):
    with pynori.open(f"{shared.url}/{shared.name}") as db:
        yield db


@pytest.fixture
def name():
    """The name of a collection that no other test uses."""
    return f"Things{next(_numbers)}"


def ids_on_each_shard(database, name):
    return [database.id_in(shard, f"{name.lower()}/") for shard in range(3)]


def run_together(function, arguments):
    with ThreadPoolExecutor(len(arguments)) as callers:
        return list(callers.map(function, arguments))


@contextmanager
def repeating(write):
    """Call a function with rising numbers in another thread."""
    has_ended = threading.Event()

    def repeat():
        for number in itertools.count(1):
            write(number)
            if has_ended.is_set():
                return

    with ThreadPoolExecutor(1) as other:
        writing = other.submit(repeat)
        try:
            yield
        finally:
            has_ended.set()
        writing.result()


def race(db, read, write, arguments):
    """Run a transaction for each argument. Their first attempts all read before any of them commits."""
    have_read = threading.Barrier(len(arguments))

    def run(argument):
        attempts = itertools.count()

        def function(session):
            seen = read(session)
            if not next(attempts):
                have_read.wait(120)
            write(session, argument, seen)
            return seen

        return db.transaction(function)

    return run_together(run, arguments)


@pytest.mark.parametrize("how", ["count", "scan", "include"])
def test_concurrent_inserts_see_each_other(shared, client, name, how):
    ids = ids_on_each_shard(shared, name)
    read = {
        "count": lambda session: session.where(name).count(),
        "scan": lambda session: len(list(client.collection(name))),
        "include": lambda session: len(client.query(f"from {name} include friend")),
    }[how]
    seen = race(client, read, lambda session, id, _: session.put({"friend": ids[0]}, id=id, collection=name), ids)
    assert sorted(seen) == [0, 1, 2]


def test_concurrent_deletions_leave_the_last_document(shared, client, name):
    ids = ids_on_each_shard(shared, name)
    shared.store({id: {"on_call": True} for id in ids}, name)

    def leave(session, id, count):
        if count > 1:
            session.delete(id)

    seen = race(client, lambda session: session.lazy_count(name, "on_call = true").value, leave, ids)
    assert (sorted(seen), len(client.collection(name))) == ([1, 2, 3], 1)


def test_a_reading_transaction_ends_beside_transfers_and_sees_their_sum(shared, client, name):
    ids = ids_on_each_shard(shared, name)

    def transfer(number):
        shared.store(
            dict(zip(ids, ({"amount": number}, {"amount": number}, {"amount": -2 * number}), strict=True)), name
        )

    def add_up(session):
        return session.where(name).sum(client.collection(name).fields.amount)

    with repeating(transfer):
        assert [client.transaction(add_up) for _ in range(3)] == [0] * 3


def test_a_write_that_leaves_the_result_alone_is_no_conflict(shared, client, name):
    counts = []

    def function(session):
        counts.append(session.lazy_count(name, "is_free = true").value)
        shared.store({id: {"is_free": False} for id in ids_on_each_shard(shared, name)}, name)
        session.put({}, collection=name)

    client.transaction(function)
    assert counts == [0]


def test_one_of_the_racers_gets_a_unique_value(shared, client, name):
    users = client.collection(name, unique=["email"])

    def register(email, id):
        try:
            if shared.shard_of(id):
                client.transaction(lambda session: session.put({"email": email}, id=id, collection=name))
            else:
                users.put({"email": email}, id=id)
        except DuplicateValue:
            return False
        return True

    for email in "abc":
        ids = ids_on_each_shard(shared, f"{name}/{email}")
        assert sum(run_together(lambda id, email=email: register(email, id), ids)) == 1
    assert sorted(user["email"] for user in users) == ["a", "b", "c"]


@pytest.mark.parametrize("mode", ["SingleNode", "ClusterWide"])
def test_a_load_sees_all_of_a_batch_or_none(cluster, shared, name, mode):
    ids = ids_on_each_shard(shared, name)
    dice = random.Random(1)

    def write(number):
        puts = [put(id, {"number": number, "others": ids}, name) for id in dice.sample(ids, 3)]
        commands = puts if number % 3 else [{"Type": "DELETE", "Id": id} for id in ids]
        body = {"Commands": commands, "TransactionMode": mode}
        shared.ask("POST", "/bulk_docs", body, disableAtomicDocumentWrites="true")

    def read(node):
        for _ in range(20):
            results = shared.through(node).ask("GET", "/docs", id=ids)["Results"]
            assert len({document and document["number"] for document in results}) == 1
            if loaded := shared.through(node).ask("GET", "/docs", id=ids[0], include="others"):
                numbers = [document["number"] for document in loaded["Includes"].values()]
                assert numbers == [loaded["Results"][0]["number"]] * 2

    with repeating(write):
        run_together(read, cluster.nodes)


def test_a_streamed_load_sees_all_of_a_batch_or_none(shared, name):
    ids = ids_on_each_shard(shared, name)
    shared.store({f"{name}/large": {"text": "x" * 1_000_000, "other": ids[2]}}, name)

    def write(number):
        shared.store({id: {"number": number} for id in ids}, name)

    write(0)
    with repeating(write):
        loaded = shared.ask("GET", "/docs", id=[ids[0], *[f"{name}/large"] * 12, ids[1]], include="other")
    first, *_, last = loaded["Results"]
    assert first["number"] == last["number"] == loaded["Includes"][ids[2]]["number"]


@pytest.mark.parametrize("layout", [{}, {"factor": 3, "Settings": STRONG}], ids=["one copy", "strong"])
def test_transactions_stay_serial_during_a_split(cluster, layout, name):
    seen = []

    def append(session):
        count = session.where(name).count()
        session.put({}, collection=name)
        return count

    with cluster.database(2, **layout) as database, pynori.open(f"{database.url}/{database.name}") as db:
        with repeating(lambda _: seen.extend(run_together(db.transaction, [append] * 2))):
            database.reshard("split", shard=0)
        assert sorted(seen) == list(range(len(db.collection(name))))


def test_a_client_of_a_single_shard_can_run_a_transaction(shared, name):
    shared.store({id: {} for id in ids_on_each_shard(shared, name)}, name)
    attempts = itertools.count()

    def count(session):
        assert not next(attempts)
        total = session.where(name).count()
        shared.store({id: {} for id in ids_on_each_shard(shared, name)}, name)
        return total

    with pynori.open(f"{shared.url}/{shared.name}$0") as db:
        assert db.transaction(count) == 1


def test_merged_queries_of_transactions_run_beside_those_of_another_database(cluster, db):
    def count_in_transactions(database):
        with pynori.open(f"{database.url}/{database.name}") as client:
            client.collection("Things").put({"Kind": "a"})
            query = "from Things group by Kind select Kind, count() as Count"
            return {client.transaction(lambda _: client.query(query)[0]["Count"]) for _ in range(30)}

    with cluster.database(2) as other:
        assert run_together(count_in_transactions, [db, other]) == [{1}, {1}]


def test_bulk_writes_and_writes_to_one_shard_keep_a_unique_rule(shared, client, name):
    users = client.collection(name, unique=["email"])
    first, second, third = ids_on_each_shard(shared, name)
    users.put({"email": "a"}, id=third)
    users.put({"email": "b"}, id=second)
    duplicate = put(first, {"email": "a"}, name)
    with pytest.raises(Refused, match="must be unique"):
        shared.ask("POST", "/bulk_insert", [duplicate])
    with pytest.raises(Refused, match="must be unique"):
        Db(shared.url, f"{shared.name}$0").save(duplicate)
    report = shared.ask("POST", "/import", f"id,email\n{first},a\n".encode(), name="users.csv", collection=name)
    assert "must be unique" in str(report["RejectedRows"])
    patching = shared.ask("PATCH", "/queries", {"Query": {"Query": f"from {name} update {{ this.email = 'b' }}"}})
    state = partial(shared.ask, "GET", "/operations/state", id=patching["OperationId"])
    wait_until(lambda: state()["Status"] != "InProgress")
    assert "must be unique" in str(state())
    assert sorted(user["email"] for user in users) == ["a", "b"]

    commands = [put(f"{name}/many/{number}", {"email": number}, name) for number in range(3_000)]
    assert shared.send("POST", "/bulk_insert", commands).status == 201
    assert len(users) == 3_002
    assert users.duplicates() == []
