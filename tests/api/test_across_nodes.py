"""Conditions hold between clients that prefer different nodes, and for RavenDB's cluster-wide sessions."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import pytest

import pynori
from pynori import errors
from pynori.client.http import HttpClient, RequestFailed, database_path
from tests.api.contract.conftest import NAMES, create_multi_master, create_sharded, nodes  # noqa: F401
from tests.waiting import wait_until

VOUCHERS = {"@metadata": {"@collection": "Vouchers"}}
WIDE = {"cluster_wide": True}


@pytest.fixture(params=["server", "cluster", "sharded"])
def connect(request):
    """Opens one database again and again. `turn` chooses the node that a client of a cluster prefers."""
    if request.param == "server":
        address = request.getfixturevalue("url")
    elif request.param == "cluster":
        address = f"{request.getfixturevalue('nodes')[0]}/{next(NAMES)}"
    elif request.param == "multi-master":
        address = create_multi_master(request.getfixturevalue("nodes")[0], next(NAMES))
    else:
        address = create_sharded(request.getfixturevalue("nodes")[0], next(NAMES))
    with ExitStack() as opened:

        def open_database(turn=0, **options):
            db = opened.enter_context(pynori.open(address, **options))
            router = db.backend.router
            router.nodes = router.nodes[turn % len(router.nodes) :] + router.nodes[: turn % len(router.nodes)]
            return db

        yield open_database


def race(*calls):
    """Make some calls at the same moment, and return their results."""
    barrier = threading.Barrier(len(calls))

    def make(call):
        barrier.wait()
        return call()

    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(make, calls))


def store_on_all_nodes(connect, collection, count):
    """Store documents without the option, as an import does."""
    ids = connect().collection(collection).put_many({"number": number} for number in range(count))
    for turn in range(3):
        handle = connect(turn).collection(collection)
        wait_until(lambda handle=handle: len(handle) == count)
    return ids


def test_a_voucher_is_redeemed_once(connect):
    ids = store_on_all_nodes(connect, "Vouchers", 20)
    clients = [connect(turn, **WIDE) for turn in range(3)]

    def redeem(session, id):
        if (voucher := session.get("Vouchers", id)) is not None:
            session.delete(voucher)
            session.put({"voucher": id}, collection="Credits")
        return voucher is not None

    for id in ids:
        winners = race(*(lambda db=db, id=id: db.transaction(lambda session: redeem(session, id)) for db in clients))
        assert sum(winners) == 1
    wait_until(lambda: len(clients[0].collection("Credits")) >= len(ids))
    assert sorted(credit["voucher"] for credit in clients[0].collection("Credits")) == sorted(ids)


def test_a_deleted_document_does_not_return_and_has_one_deleter(connect):
    ids = store_on_all_nodes(connect, "Notes", 20)
    first, second, third = (connect(turn, **WIDE).collection("Notes") for turn in range(3))

    def update(id):
        with suppress(errors.DocumentDoesNotExist):
            third.update(id, text="changed")
        return False

    for id in ids:
        assert sum(race(lambda id=id: first.delete(id), lambda id=id: second.delete(id), lambda id=id: update(id))) == 1
        assert not third.delete(id)


def test_a_document_that_is_only_read_stays_as_it_is(connect):
    plain, wide = connect(), connect(**WIDE)
    products = plain.collection("Products")
    products.put({"stock": 0}, id="products/tea")

    def order(session):
        session.put({"seen": session.get("Products", "products/tea")["stock"]}, collection="Orders")

    version = plain.get("products/tea").change_vector
    wide.transaction(order)
    assert plain.get("products/tea").change_vector == version
    race(
        lambda: [products.increment("products/tea", stock=1) for _ in range(60)],
        lambda: [wide.transaction(order) for _ in range(20)],
    )
    assert products["products/tea"]["stock"] == 60 and len(plain.collection("Orders")) == 21


def test_no_increment_is_lost_beside_ordinary_writers(connect):
    handles = [connect(**options).collection("Stocks") for options in (WIDE, WIDE, {}, {})]
    handles[2].put({"n": 0}, id="stocks/1")

    def add_by_patch(stocks):
        return [stocks.increment("stocks/1", n=1)["n"] for _ in range(25)]

    def add_by_update(stocks):
        return [stocks.update("stocks/1", n=stocks.fields.n + 1)["n"] for _ in range(25)]

    ways = itertools.cycle((add_by_patch, add_by_update))
    sums = race(*(lambda stocks=stocks, add=add: add(stocks) for stocks, add in zip(handles, ways, strict=False)))
    assert sorted(itertools.chain(*sums)) == list(range(1, 101))


def test_the_check_of_a_short_key_deletes_nothing(connect):
    plain, products = connect(), connect(**WIDE).collection("Products")
    for key in range(1_000, 1_030):
        race(lambda key=key: products.put({}, id=key), lambda key=key: plain.put(str(key), {}, collection="Notes"))
    assert len(plain.collection("Notes")) == len(plain.collection("Products")) == 30


def test_two_transactions_on_two_nodes_cannot_each_rely_on_what_the_other_changes(connect):
    ids = store_on_all_nodes(connect, "Doctors", 2)
    clients = [connect(turn, **WIDE) for turn in range(2)]

    def leave(session, own, other):
        if session.get("Doctors", other)["on_call"]:
            session.get("Doctors", own)["on_call"] = False
            return True
        return False

    for _ in range(10):
        clients[0].collection("Doctors").where().update(on_call=True)
        left = race(
            lambda: clients[0].transaction(lambda session: leave(session, *ids)),
            lambda: clients[1].transaction(lambda session: leave(session, *ids[::-1])),
        )
        assert sum(left) == 1


def test_a_document_can_be_created_again_after_an_ordinary_deletion(connect):
    plain, wide = connect(), connect(**WIDE)
    wide.put("users/1", {"n": 1})
    plain.delete("users/1")
    wide.collection("Users").insert({"n": 2}, id="users/1")
    assert plain.get("users/1") == {"n": 2}


def test_refusals_are_those_of_an_ordinary_write(connect):
    wide = connect(**WIDE)
    version = wide.put("users/1", {}, collection="Users").change_vector
    with pytest.raises(errors.CollectionMismatch):
        wide.put("users/1", {}, collection="Notes")
    wide.put("users/1", {"n": 1}, expected_change_vector=version)
    with pytest.raises(errors.ConcurrencyError) as refusal:
        wide.put("users/1", {"n": 2}, expected_change_vector=version)
    assert (refusal.value.document_id, refusal.value.expected) == ("users/1", version)
    assert wide.get("users/1") == {"n": 1}


def save_in_session(db, command, version, **query):
    """Save one command as a cluster-wide session does."""
    body = {
        "Commands": [{"Id": "vouchers/1", "OriginalChangeVector": version} | command],
        "TransactionMode": "ClusterWide",
    }
    with HttpClient(db.backend.server_url()) as client:
        return client.call("POST", database_path(db.name, "/bulk_docs", query), body)


def put_first(db, is_cluster_wide):
    if is_cluster_wide:
        return save_in_session(db, {"Type": "PUT", "Document": {"by": "first", **VOUCHERS}}, None)["Results"][0][
            "@change-vector"
        ]
    return db.put("vouchers/1", {"by": "first"}).change_vector


in_every_place = pytest.mark.parametrize("connect", ["server", "cluster", "sharded", "multi-master"], indirect=True)
without_log = pytest.mark.parametrize("connect", ["server", "multi-master"], indirect=True)


@pytest.mark.parametrize("is_first_cluster_wide", [False, True])
@pytest.mark.parametrize("command", [{"Type": "DELETE"}, {"Type": "PUT", "Document": {"by": "session", **VOUCHERS}}])
@in_every_place
def test_a_session_tells_a_document_that_was_created_again_from_the_deleted_one(
    connect, command, is_first_cluster_wide
):
    db = connect()
    save = partial(save_in_session, db)
    first = put_first(db, is_first_cluster_wide)
    for handle in map(connect, range(3)):
        wait_until(lambda handle=handle: handle.get("vouchers/1"))
    save({"Type": "DELETE"}, first)
    second = db.put("vouchers/1", {"by": "second"}).change_vector
    with pytest.raises(RequestFailed, match="Failed to execute cluster transaction"):
        save(command, first)
    assert db.get("vouchers/1")["by"] == "second"
    save(command, second)
    with pytest.raises(RequestFailed, match="Failed to execute cluster transaction"):
        save(command, second)
    stored = db.get("vouchers/1")
    assert stored is None if command["Type"] == "DELETE" else stored["by"] == "session"


@pytest.mark.parametrize("command", [{"Type": "DELETE"}, {"Type": "PUT", "Document": {"by": "session", **VOUCHERS}}])
@in_every_place
def test_a_session_notices_a_deletion_that_found_only_the_guard(connect, command):
    db = connect()
    save = partial(save_in_session, db)
    first = put_first(db, is_cluster_wide=True)
    handles = [connect(turn) for turn in range(3)]
    wait_until(lambda: all(handle.get("vouchers/1") for handle in handles))
    db.delete("vouchers/1")
    wait_until(lambda: not any(handle.get("vouchers/1") for handle in handles))
    save({"Type": "DELETE"}, None)
    db.put("vouchers/1", {"by": "second"})
    wait_until(lambda: all(handle.get("vouchers/1") for handle in handles))
    with pytest.raises(RequestFailed, match="Failed to execute cluster transaction"):
        save(command, first)
    assert db.get("vouchers/1")["by"] == "second"


@without_log
def test_a_session_of_an_official_client_cannot_delete_what_another_has_deleted(connect):
    """Such a session names the version that it has loaded, and an ordinary document has no guard."""
    db = connect()
    version = db.put("vouchers/1", {}).change_vector
    deletion = {"Type": "DELETE", "Id": "vouchers/1", "OriginalChangeVector": version}
    update = {"Type": "PUT", "Id": "vouchers/1", "OriginalChangeVector": version, "Document": {}}
    with HttpClient(db.backend.server_url()) as client:

        def save(command, request_id):
            path = database_path(db.name, "/bulk_docs", {"raft-request-id": f"{db.name}-{request_id}"})
            return client.call("POST", path, {"Commands": [command], "TransactionMode": "ClusterWide"})

        index = save(deletion, 1)["TransactionIndex"]
        assert save(deletion, 1)["TransactionIndex"] == index
        for command in (deletion, update):
            with pytest.raises(RequestFailed, match="was deleted after it had been loaded"):
                save(command, 2)
        elsewhere = update | {"Id": "vouchers/2", "OriginalChangeVector": f"A:1-{'x' * 21}A"}
        if client.get_json(f"/admin/databases/consistency?name={db.name}")["Consistency"] == "Eventual":
            assert save(elsewhere, 3)["Results"][0]["@id"] == "vouchers/2"
        else:  # One copy compares the versions, as a strong database does.
            with pytest.raises(RequestFailed, match="has never been in this database"):
                save(elsewhere, 3)
    assert db.get("vouchers/1") is None
