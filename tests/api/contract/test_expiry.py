"""No call finds an expired document, no write inherits from one, and a `ttl` concerns only its own document."""

import pickle
from contextlib import suppress
from datetime import timedelta

import pytest

import pynori
from pynori.client.http import HttpClient
from pynori.errors import DocumentDoesNotExist
from tests.api.contract.conftest import create_multi_master, create_sharded
from tests.waiting import wait_until

LEASE = "leases/1"
PLACES = ["memory", "folder", "joined", "server", "cluster", "multi-master", "sharded", "strong shards"]
LOAD = "from Rooms as room load room.lease as lease select lease.holder"
CALLS = {
    "get": lambda db, leases: leases.get(1) is not None,
    "get of the database": lambda db, leases: db.get(LEASE) is not None,
    "get_many": lambda db, leases: leases.get_many([1, 2]) != [None, None],
    "len": lambda db, leases: len(leases),
    "scan": lambda db, leases: list(db.scan(prefix="leases/")),
    "find": lambda db, leases: leases.where(leases.fields.holder == "ada").all(),
    "page": lambda db, leases: leases.where().order_by(leases.fields.holder).limit(5).all(),
    "columns": lambda db, leases: db.query("from Leases").to_arrow().num_rows,
    "count": lambda db, leases: leases.where(leases.fields.holder == "ada").count(),
    "RQL": lambda db, leases: db.query("from Leases where holder = 'ada'"),
    "groups": lambda db, leases: db.query("from Leases group by holder select count(), holder"),
    "report": lambda db, leases: leases.where().group_by(leases.fields.holder),
    "include": lambda db, leases: any(db.query(LOAD)[0].values()),
    "counter": lambda db, leases: db.backend.operations.counters(LEASE),
    "transaction": lambda db, leases: db.transaction(lambda session: session.get(leases, 1)) is not None,
    "subscription": lambda db, leases: [batch for batch in db.subscribe("leases", "Leases", timeout=0) if batch],
    "drop": lambda db, leases: leases.drop(),
    "claim": lambda db, leases: leases.where(leases.fields.holder == "ada").claim(holder="bob"),
    "update": lambda db, leases: leases.update(1, {"@metadata": {"@expires": "2999-01-01"}}),
    "increment of a counter": lambda db, leases: leases.counters(1).increment("uses"),
}


def put_lease(db, hours_left, **options):
    leases = db.collection("Leases", **options)
    leases.put({"holder": "ada"}, id=LEASE, ttl=timedelta(hours=hours_left))
    return leases


def put_expired_lease(db):
    """The last write lets it expire, and no call follows that could have it deleted."""
    leases = put_lease(db, 1)
    leases.counters(1).increment("uses")
    return put_lease(db, -1)


def check_calls(db):
    db.collection("Rooms").put({"lease": LEASE})
    for name, call in [*CALLS.items()] * 2:  # A shape that recurs takes a faster path.
        leases = put_expired_lease(db)
        with suppress(DocumentDoesNotExist):
            assert not call(db, leases), name
        assert db.get(LEASE) is None, name


@pytest.mark.parametrize("connect", PLACES, indirect=True)
def test_no_call_finds_an_expired_document(db):
    check_calls(db)


def test_no_call_finds_one_on_the_shards_of_a_single_server(server):
    """It reads them without calls between them."""
    with pynori.open(create_sharded(server.url, "local")) as db:
        check_calls(db)


def test_a_new_document_inherits_nothing(db):
    writes = [
        lambda leases: leases.put({}, id=LEASE),
        lambda leases: leases.insert({}, id=1),
        lambda leases: leases.put_many([{"id": 1}, {"id": 2}, {"id": 3}], id="id"),
        lambda leases: db.put(LEASE, {}),
    ]
    for write in writes:
        write(put_expired_lease(db))
        assert db.get(LEASE).metadata.keys().isdisjoint({"@counters", "@expires"})


def test_a_ttl_concerns_only_its_document(db):
    db.put("invoices/1", {"@metadata": {"@expires": "2001-01-01"}})
    leases = put_lease(db, -1)
    assert db.collections() == {"Invoices": 1} and db.backend.operations.configuration("Expiration") is None
    db.backend.operations.configure("Expiration", {"Disabled": True})
    assert len(put_lease(db, -1)) == 0
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
    assert db.get("invoices/1") is None and len(leases) == 0


def test_a_copy_does_not_expire_with_its_original(db):
    leases, archive = put_lease(db, 1), db.collection("Archives")
    lease = leases[1]
    archive.put(lease, id=1)
    archive.put_many([lease])
    leases.put(lease, id=2)
    db.put("leases/3", lease)
    with db.session() as session:
        session.put(leases[1], id="leases/4")
    leases.put(lease)
    db.put(LEASE, lease)
    archive.put(lease, id=5, ttl=60)
    expiring = {document.id: document.metadata["@ttl"] for document in db.scan() if "@expires" in document.metadata}
    assert expiring == {LEASE: True, "archives/5": True} and len(db) == 7


def expiry_of(db, id=LEASE):
    return db.get(id).metadata.get("@expires")


def test_a_dict_that_replaces_another_document_does_not_bring_its_expiry(db):
    leases, drafts = put_lease(db, 1, unique=["holder"]), db.collection("Drafts")
    drafts.put({"holder": "bob"}, id=1, ttl=60)
    leases.put({"holder": "bob"}, id=2)
    time = expiry_of(db)
    leases.update(2, lambda old: drafts[1])
    assert expiry_of(db, "leases/2") is None
    leases.update(1, lambda old: drafts[1] | {"holder": "ada"})
    drafts.update(1, lambda old: leases[2])
    assert expiry_of(db) == time and expiry_of(db, "drafts/1") is not None
    lease = leases[1]
    lease["holder"] = "bob"
    for value in (drafts[1], lease):
        assert leases.upsert(value, on="holder") == "leases/2" and expiry_of(db, "leases/2") is None
    leases.migrate(lambda old: lease if old.id == "leases/2" else None, name="replace")
    assert expiry_of(db, "leases/2") is None


def put_in_batch(db, lease):
    with db.batch() as batch:
        batch.put(LEASE, lease)
        batch.put(LEASE, lease)


def put_and_change_in_session(db, lease):
    with db.session() as session:
        session.put(lease)
        session.save()
        lease["saves"] = lease.get("saves", 0) + 1


PUTS = [
    lambda db, lease: db.collection("Leases").put(lease),
    lambda db, lease: db.collection("Leases").put(pickle.loads(pickle.dumps(lease))),
    lambda db, lease: db.collection("Leases").put_many([{}, lease]),
    lambda db, lease: db.collection("Leases").upsert(lease, on="holder"),
    lambda db, lease: db.put(LEASE, lease),
    lambda db, lease: db.transaction(lambda session: session.put(lease)),
    put_in_batch,
    put_and_change_in_session,
]


@pytest.mark.parametrize("connect", ["memory", "joined", "server", "strong shards"], indirect=True)
def test_the_put_of_a_read_dict_leaves_a_newer_expiry(db):
    leases = put_lease(db, 1, unique=["holder"])
    lease = leases[1]
    for number, put in enumerate(PUTS):
        for ttl in (7_200, None):
            leases.put({"holder": "ada"}, id=1, ttl=ttl)
            time = expiry_of(db)
            lease["number"] = number
            put(db, lease)
            assert leases[1] == lease and expiry_of(db) == time, number
    leases.put({}, id=2, ttl=60)
    with db.batch() as batch:
        leases.put(lease, ttl=7_200, batch=batch)
        leases.put(lease, batch=batch)
        leases.put(leases[2], batch=batch)
    assert expiry_of(db) > lease.metadata["@expires"] > expiry_of(db, "leases/2")
    assigned = pickle.loads(pickle.dumps(lease))
    assigned.metadata["@expires"] = "2999-01-01"
    leases.put(assigned)
    assert expiry_of(db) == "2999-01-01"


def test_a_put_is_refused_if_its_carried_time_would_delete_it(db):
    leases = db.collection("Leases", unique=["holder"])
    leases.keep_revisions()
    put_lease(db, -1)
    lease = next(revision.value for revision in leases.revisions(LEASE) if revision.value)
    for put in PUTS:
        with pytest.raises(DocumentDoesNotExist, match="has expired"):
            put(db, lease)
    assert len(leases) == 0
    leases.put({}, id=1)
    leases.put(lease)
    assert leases[1] == {"holder": "ada"} and expiry_of(db) is None
    db.put("invoices/1", {"@metadata": {"@expires": "2001-01-01"}})  # Expiration is not enabled.
    invoice = db.get("invoices/1")
    db.delete(invoice.id)
    db.put(invoice.id, invoice)
    assert expiry_of(db, invoice.id) == "2001-01-01"


def test_a_rename_does_not_meet_expired_documents(db):
    rooms = db.collection("Rooms")
    rooms.put({})
    put_lease(db, -1)
    assert rooms.rename("Leases", full_ids=True) == 1


def holders_on(nodes, name):
    holders = []
    for url in nodes:
        with HttpClient(url) as client:
            holders += client.call("GET", f"/databases/{name}/docs?startsWith={LEASE}")["Results"]
    return [(lease["holder"], lease["@metadata"].get("@counters")) for lease in holders]


def test_all_replicas_get_a_fresh_document_in_place_of_an_expired_one(nodes):
    with pynori.open(create_multi_master(nodes[0], "fresh")) as db:
        put_expired_lease(db).put({"holder": "bob"}, id=LEASE)
        wait_until(lambda: holders_on(nodes, db.name) == [("bob", None)] * 3)


def test_an_early_expiry_frees_the_atomic_guard(server, url):
    create = {"Type": "PUT", "Id": LEASE, "Document": {"@metadata": {"@collection": "Leases"}}}
    batch = {"Commands": [create], "TransactionMode": "ClusterWide"}
    with pynori.open(url) as db, HttpClient(server.url) as client:
        client.call("POST", f"/databases/{db.name}/bulk_docs", batch)
        leases = put_lease(db, -1)
        assert CALLS["claim"](db, leases) is None
        client.call("POST", f"/databases/{db.name}/bulk_docs", batch)
        assert leases[LEASE] == {}


@pytest.mark.parametrize("connect", PLACES, indirect=True)
def test_a_watch_delivers_no_document_that_has_expired_while_it_waited(db):
    leases = db.collection("Leases")
    leases.put({}, id="kept", ttl=3_600)
    leases.put({"@metadata": {"@expires": "2001-01-01T00:00:00Z"}}, id="without ttl")
    leases.put({}, id=1, ttl=0.5)
    with leases.watch(since="", timeout=0) as changes:
        wait_until(lambda: 1 not in leases)
        seen = {(change.kind, change.id) for change in changes}
    assert seen - {("delete", LEASE)} == {("put", "leases/kept"), ("put", "leases/without ttl")}
