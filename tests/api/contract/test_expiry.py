"""A write or a transaction treats a document as expired only once the database has deleted it."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta

import pytest

import pynori
from pynori.api import document
from pynori.client.http import HttpClient
from pynori.errors import AlreadyExists, DocumentDoesNotExist, DuplicateValue
from pynori.runtime.time.clock import SystemClock
from tests.api.contract.conftest import create_multi_master
from tests.waiting import wait_until

pytestmark = pytest.mark.usefixtures("late_first_sweep")
LEASE = "leases/1"
WRITES = {
    "delete by condition": lambda leases: leases.where(leases.fields.holder == "ada").delete(),
    "delete of a page": lambda leases: leases.where(leases.fields.holder == "ada").limit(5).delete(),
    "update by condition": lambda leases: leases.where(leases.fields.holder == "ada").update(uses=1),
    "claim": lambda leases: leases.where(leases.fields.holder == "ada").claim(holder="bob"),
    "update": lambda leases: leases.update(LEASE, uses=1),
    "update function": lambda leases: leases.update(1, lambda lease: lease.update(uses=1)),
    "increment": lambda leases: leases.increment(LEASE, uses=1),
    "migration": lambda leases: leases.migrate(lambda lease: lease.update(uses=1), name="count uses"),
}


def put_lease(db, hours_left, **options):
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
    leases = db.collection("Leases", **options)
    leases.put({"holder": "ada"}, id=LEASE, ttl=timedelta(hours=hours_left))
    return leases


def shift_client_clock(patch, hours):
    class ShiftedClock:
        def now(self):
            return datetime.now(UTC) + timedelta(hours=hours)

    patch.setattr(document, "SystemClock", ShiftedClock)


def renew_around(db, leases, write):
    """Renew the lease in a transaction that reads it in time, and commits after a write has found it expired."""
    shifts = [-2]

    def renew(session):
        with pytest.MonkeyPatch.context() as patch:
            shift_client_clock(patch, shifts.pop() if shifts else 0)
            lease = session.get(leases, LEASE)
        if lease is None:
            return False
        with ThreadPoolExecutor(1) as pool, suppress(DocumentDoesNotExist):
            assert not pool.submit(write, leases).result()
        session.metadata(lease)["@expires"] = "2999-01-01T00:00:00Z"
        return True

    return db.transaction(renew)


def test_a_lease_that_a_write_has_skipped_is_not_renewed(db):
    for name, write in WRITES.items():
        leases = put_lease(db, -1)
        assert not renew_around(db, leases, write), name
        assert db.backend.read_latest(LEASE) is None, name


def test_a_client_whose_clock_is_ahead_writes_what_has_not_expired(db, monkeypatch):
    shift_client_clock(monkeypatch, 2)
    for name, write in WRITES.items():
        assert write(put_lease(db, 1)), name


def test_a_client_whose_clock_is_ahead_takes_neither_the_id_nor_the_value_of_a_lease(db, monkeypatch):
    leases = put_lease(db, 1, unique=["holder"])
    shift_client_clock(monkeypatch, 2)
    for key in (LEASE, 1, "1"):
        with pytest.raises(AlreadyExists):
            leases.insert({"holder": "bob"}, id=key)
    with pytest.raises(DuplicateValue):
        leases.put({"holder": "ada"})
    assert db.transaction(lambda session: session.where(leases, leases.fields.holder == "ada").count()) == 1
    assert db.transaction(lambda session: session.get(leases, LEASE)) == {"holder": "ada"}


def test_an_error_about_a_lease_that_has_not_expired_is_discarded(db, monkeypatch):
    leases = put_lease(db, 1)
    shift_client_clock(monkeypatch, 2)
    assert db.transaction(lambda session: session.get(leases, LEASE)["holder"]) == "ada"


def test_nothing_expires_once_expiration_is_disabled(db):
    leases = put_lease(db, -1)
    assert leases.get(LEASE) is None
    db.backend.operations.configure("Expiration", {"Disabled": True})
    assert db.transaction(lambda session: session.get(leases, LEASE)) == {"holder": "ada"}
    assert leases.update(LEASE, lambda lease: lease.update(uses=1))["uses"] == 1
    wait_until(lambda: leases.get(LEASE) is not None)


def test_an_upsert_under_the_id_of_an_expired_document_inherits_no_counter(db):
    leases = put_lease(db, 1, unique=["holder"])
    lease = leases[LEASE]
    leases.counters(LEASE).increment("uses")
    put_lease(db, -1)
    assert leases.upsert(lease, on="holder", ttl=60) == LEASE
    assert db.backend.operations.counters(LEASE) == {}


def leases_on(nodes, name):
    leases = []
    for url in nodes:
        with HttpClient(url) as client:
            leases += client.call("GET", f"/databases/{name}/docs?startsWith={LEASE}")["Results"]
    return [(lease["holder"], lease["@metadata"].get("@counters")) for lease in leases]


@contextmanager
def paused_replication(nodes, name):
    def pause(value):
        for url in nodes:
            with HttpClient(url) as client:
                client.call("POST", f"/databases/{name}/admin/replication/pause?value={value}")

    pause("true")
    try:
        yield
    finally:
        pause("false")


def insert_lease(db, leases):
    leases.insert({"holder": "bob"}, id=LEASE)


def take_free_lease(db, leases):
    db.transaction(lambda session: session.get(leases, LEASE) or session.put({"holder": "bob"}, id=LEASE))


@pytest.mark.parametrize("replace", [insert_lease, take_free_lease])
def test_lagging_replicas_get_a_fresh_document_in_place_of_an_expired_one(nodes, replace):
    with pynori.open(create_multi_master(nodes[0], replace.__name__)) as db:
        leases = put_lease(db, 1)
        leases.counters(LEASE).increment("uses")
        leases.put({"holder": "eve"}, id=LEASE, ttl=-60)
        wait_until(lambda: leases_on(nodes, db.name) == [("eve", ["uses"])] * 3)
        with paused_replication(nodes, db.name):
            replace(db, leases)
        wait_until(lambda: leases_on(nodes, db.name) == [("bob", None)] * 3)


@pytest.mark.parametrize("gives_up", [False, True])
def test_a_transaction_that_writes_nothing_does_not_undo_a_renewal_on_another_node(nodes, gives_up):
    def find_free(session):
        assert session.get(leases, LEASE) is None
        if gives_up:
            session.put({"holder": "eve"}, id=LEASE)
            raise InterruptedError

    with pynori.open(create_multi_master(nodes[0], f"renewal{gives_up}")) as db:
        leases = put_lease(db, -1)
        wait_until(lambda: leases_on(nodes, db.name) == [("ada", None)] * 3)
        other_url = next(url for url in nodes if url != db.backend.router.nodes[0].url)
        with paused_replication(nodes, db.name), HttpClient(other_url) as client:
            renewed = {"holder": "bob", "@metadata": {"@collection": "Leases"}}
            client.call("PUT", f"/databases/{db.name}/docs?id={LEASE}", renewed)
            with suppress(InterruptedError):
                db.transaction(find_free)
        wait_until(lambda: leases_on(nodes, db.name) == [("bob", None)] * 3)


def test_an_early_expiry_frees_the_atomic_guard(server, url):
    create = {"Type": "PUT", "Id": LEASE, "Document": {"@metadata": {"@collection": "Leases"}}}
    batch = {"Commands": [create], "TransactionMode": "ClusterWide"}
    with pynori.open(url) as db, HttpClient(server.url) as client:
        client.call("POST", f"/databases/{db.name}/bulk_docs", batch)
        leases = put_lease(db, -1)
        assert WRITES["claim"](leases) is None
        client.call("POST", f"/databases/{db.name}/bulk_docs", batch)
        assert leases[LEASE] == {}


def test_a_session_changes_the_matches_that_the_database_keeps(db, monkeypatch):
    leases = put_lease(db, 1)
    shift_client_clock(monkeypatch, 2)
    with db.session() as session:
        assert session.where(leases, leases.fields.holder == "ada").update(uses=1) == 1
    assert db.get(LEASE)["uses"] == 1


@pytest.mark.parametrize("year", [2020, 2200])
def test_the_writer_follows_a_clock_that_a_test_has_replaced(monkeypatch, year):
    times = [datetime(year, 1, 1, tzinfo=UTC)]
    monkeypatch.setattr(SystemClock, "now", lambda clock: times[-1])
    with pynori.open("mem://") as db:
        leases = put_lease(db, 1, unique=["holder"])
        with pytest.raises(DuplicateValue):
            leases.put({"holder": "ada"})
        assert leases.upsert({"holder": "ada"}, on="holder", ttl=60) == LEASE
        times.append(times[0] + timedelta(hours=2))
        assert WRITES["claim"](leases) is None
        assert leases.put({"holder": "ada"}) != LEASE
