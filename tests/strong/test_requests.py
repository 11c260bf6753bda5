"""Requests to a strong database, through any node."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from pynori.documents.wire import READ_CONSISTENCY_FIELD, TICKET_FIELD
from pynori.http.routes import ROUTES
from pynori.http.strong.table import LOCAL, RULES
from tests.sharding.databases import Refused, put
from tests.strong.clusters import PYTHON_CLIENT, strong_database
from tests.strong.conversions import convert
from tests.waiting import wait_until


@pytest.fixture
def views(cluster, db):
    return [db.through(node) for node in cluster.nodes]


def patch(script):
    return {"Type": "PATCH", "Id": "things/1", "Patch": {"Script": script}}


def put_value(index, value, key="key"):
    return {"Type": "CompareExchangePUT", "Id": key, "Index": index, "Document": {"Object": value}}


def save_cluster_wide(view, *commands, request_id=""):
    body = {"Commands": commands, "TransactionMode": "ClusterWide"}
    return view.ask("POST", "/bulk_docs", body, **{"raft-request-id": request_id})["Results"]


def new_request_id(view):
    return view.send("GET", "/stats").headers[TICKET_FIELD] + os.urandom(16).hex()


def test_the_tables_name_only_routes_that_exist():
    keys = {f"{route.method} {route.path.removeprefix('/databases/{db}')}" for route in ROUTES}
    assert LOCAL | RULES.keys() <= keys


def test_every_node_reads_what_another_has_just_written(db, views):
    lazy_load = {"Requests": [{"Url": f"/databases/{db.name}/docs", "Query": "?id=things/1"}]}
    reads = [
        lambda view: view.load("things/1"),
        lambda view: view.ask("POST", "/multi_get", lazy_load)["Results"][0]["Result"]["Results"][0],
        lambda view: view.query("from Things where n >= 0")["Results"][0],
        lambda view: view.ask("GET", "/streams/docs")["Results"][0],
        lambda view: view.query("from Things select max(n) as n")["Results"][0],
    ]
    for number in range(60):
        views[number % 3].save(put("things/1", {"n": number}))
        assert reads[number % len(reads)](views[(number + 1) % 3])["n"] == number


def test_an_unknown_read_consistency_is_refused(db):
    assert db.send("GET", "/docs", headers={READ_CONSISTENCY_FIELD: "stail"}, id="things/1").status == 400


def test_a_follower_has_the_leader_write_and_passes_on_its_refusal(views):
    def is_written_by_first_node():
        return views[2].save(put("things/", {}))[0]["@id"].endswith("-A")

    wait_until(is_written_by_first_node)
    views[0].save(put("things/1", {}))
    body = {"Commands": [put("things/1", {}, change_vector="")]}
    direct, forwarded = (view.send("POST", "/bulk_docs", body) for view in (views[0], views[2]))
    assert (forwarded.status, forwarded.json) == (409, direct.json)


@pytest.mark.parametrize("query", [{}, {"waitForIndexesTimeout": "00:00:30"}], ids=["forwarded", "where they arrive"])
def test_scripts_on_all_nodes_lose_no_update(db, views, query):
    db.save(put("things/1", {"n": 0}))
    body = {"Commands": [patch("for (var i = 0; i < 1; i++) this.n++;")]}
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda view: view.ask("POST", "/bulk_docs", body, **query), views * 20))
    assert db.load("things/1")["n"] == 60


def test_hilo_ranges_of_all_nodes_are_distinct(views):
    with ThreadPoolExecutor(6) as pool:
        lows = list(pool.map(lambda view: view.ask("GET", "/hilo/next", tag="things")["Low"], views * 6))
    assert sorted(lows) == list(range(1, 18 * 32, 32))


def test_hilo_ids_end_with_the_same_tag_whichever_member_leads(cluster):
    with strong_database(cluster, Topology={"Members": ["C", "A", "B"]}) as database:
        database.store({"things/5-A": {}})
        ranges = [database.through(node).ask("GET", "/hilo/next", tag="things") for node in cluster.nodes]
    assert [(reserved["Low"], reserved["ServerTag"]) for reserved in ranges] == [(6, "A"), (38, "A"), (70, "A")]


def test_every_node_counts_the_identity_that_another_has_just_created(views):
    for number in range(1, 10):
        views[number % 3].ask("POST", "/identity/next", name=f"things{number}")
        assert views[(number + 1) % 3].ask("GET", "/stats/detailed")["CountOfIdentities"] == number


def test_a_request_id_is_applied_once_or_voided_on_any_member(db, views):
    db.save(put("things/1", {"n": 0}))
    body = {"Commands": [patch("this.n += 1;")]}
    here = {"waitForIndexesTimeout": "00:00:30"}
    used_id = new_request_id(views[1])
    responses = [view.ask("POST", "/bulk_docs", body, requestId=used_id, **here) for view in views]
    assert responses == responses[:1] * 3
    assert views[2].ask("POST", "/bulk_docs/outcome", requestId=used_id)["Outcome"] == "Stored"
    voided_id = new_request_id(db)
    assert views[2].ask("POST", "/bulk_docs/outcome", requestId=voided_id)["Outcome"] == "NotStored"
    with pytest.raises(Refused, match="expired"):
        db.ask("POST", "/bulk_docs", body, requestId=voided_id)
    assert db.load("things/1")["n"] == 1


def test_a_request_id_from_the_far_future_is_neither_applied_nor_voided(db):
    id = new_request_id(db)[:-48] + "fffffffffffffffe" + os.urandom(16).hex()
    with pytest.raises(Refused, match="request_id_expired"):
        db.ask("POST", "/bulk_docs", {"Commands": [put("things/1", {})]}, requestId=id)
    assert db.ask("POST", "/bulk_docs/outcome", requestId=id)["Outcome"] == "Unknown"


@pytest.mark.parametrize("path", ["/docs?id=things/1", "/docs?startsWith=things", "/queries?query=from+Things"])
def test_no_node_confirms_a_cached_response_after_a_change(views, path):
    cached = {}
    for number in range(12):
        views[number % 3].save(put("things/1", {"n": number}))
        response = views[number // 4].send("GET", path, headers=cached)
        assert response.status == 200
        cached = {"If-None-Match": response.headers["ETag"]}


def test_a_definition_holds_on_every_node_when_its_request_returns(views):
    for number in range(1, 10):
        views[number % 3].ask("POST", "/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": number}})
        assert views[(number + 1) % 3].ask("GET", "/revisions/config")["Default"]["MinimumRevisionsToKeep"] == number


def test_a_schema_holds_on_every_node_when_its_request_returns(views):
    for number, view in enumerate(views):
        validators = {"Things": {"Schema": f'{{"required": ["field{number}"]}}'}}
        view.ask("POST", "/admin/schema-validation/config", {"ValidatorsPerCollection": validators})
        # A member that learns of its first schema only while the write waits refuses it without validating it.
        with pytest.raises(Refused, match=f"field{number}" if number else "field0|a schema was just added"):
            views[number - 1].ask(
                "POST", "/bulk_docs", {"Commands": [put("things/1", {})]}, waitForIndexesTimeout="00:00:30"
            )


def test_a_client_that_asks_all_nodes_in_turn_finds_its_operation(db, views):
    wait_until(lambda: all(view.save(put("things/", {}))[0]["@id"].endswith("-A") for view in views))
    assert views[1].send("GET", "/streams/queries", headers=PYTHON_CLIENT, query="from Things").json["Results"]
    id = views[1].send("DELETE", "/queries", {"Query": "from Things"}, PYTHON_CLIENT).json["OperationId"]
    assert [view.send("GET", "/operations/state", headers=PYTHON_CLIENT, id=id).status for view in views] == [200] * 3


def test_a_cluster_wide_batch_notices_an_ordinary_write_and_leaves_no_guard(db, views):
    (created,) = save_cluster_wide(views[1], put("things/1", {}))
    (changed,) = db.save(put("things/1", {"n": 1}))
    for vector in (None, created["@change-vector"]):
        with pytest.raises(Refused, match="cluster_transaction_concurrency"):
            save_cluster_wide(views[2], put("things/1", {}) | {"OriginalChangeVector": vector})
    save_cluster_wide(views[2], put("things/1", {"n": 2}) | {"OriginalChangeVector": changed["@change-vector"]})
    assert db.load("things/1")["n"] == 2
    assert db.ask("GET", "/cmpxchg")["Results"] == []


def test_documents_and_values_commit_together_and_once(db, views):
    commands = put("things/1", {"key": "key"}), put_value(0, "first")
    results = [save_cluster_wide(view, *commands, request_id=db.name) for view in views]
    assert results == results[:1] * 3
    index = results[0][1]["Index"]
    refused_batches = [
        (put("things/2", {}), put_value(0, "old index")),
        (put("things/1", {}), put_value(index, "old document")),
        (put("things/2", {}), put_value(0, "long key", "k" * 1_000)),
    ]
    for view, batch in zip(views, refused_batches, strict=True):
        with pytest.raises(Refused, match=r"cluster_transaction_concurrency|key_too_big"):
            save_cluster_wide(view, *batch)
    assert db.load("things/2") is None
    for number, view in enumerate(views * 3):
        index = save_cluster_wide(db, put(f"others/{number}", {}), put_value(index, number))[1]["Index"]
        loaded = view.ask("GET", "/docs", id="things/1", cmpxchg="key")
        assert loaded["CompareExchangeValueIncludes"]["key"]["Index"] == index


def test_one_of_several_batches_gets_a_value(db, views):
    def wins(number):
        body = {"Commands": [put(f"things/{number}", {}), put_value(0, number)], "TransactionMode": "ClusterWide"}
        return views[number % 3].send("POST", "/bulk_docs", body, waitForIndexesTimeout="00:00:30").status == 201

    with ThreadPoolExecutor(9) as pool:
        winners = [number for number, has_won in enumerate(pool.map(wins, range(9))) if has_won]
    assert winners == [db.ask("GET", "/cmpxchg", key="key")["Results"][0]["Value"]["Object"]]
    assert winners == [number for number in range(9) if db.load(f"things/{number}")]


def test_a_cluster_wide_deletion_with_an_empty_change_vector_expects_no_document(db):
    deletion = {"Type": "DELETE", "Id": "things/1", "ChangeVector": None}
    save_cluster_wide(db, deletion | {"OriginalChangeVector": ""})
    db.save(put("things/1", {}))
    with pytest.raises(Refused, match="cluster_transaction_concurrency"):
        save_cluster_wide(db, deletion | {"OriginalChangeVector": ""})
    save_cluster_wide(db, deletion)
    assert db.load("things/1") is None


def test_a_cluster_wide_batch_that_is_sent_again_after_a_conversion_is_applied_once(db):
    (first,) = save_cluster_wide(db, put("things/1", {"n": 1}), request_id=db.name)
    db.save(put("things/1", {"n": 2}))
    convert(db, "Eventual")
    assert save_cluster_wide(db, put("things/1", {"n": 1}), request_id=db.name) == [first]
    assert db.load("things/1")["n"] == 2
