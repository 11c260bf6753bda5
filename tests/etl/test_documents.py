"""ETL to another document database. PYNORI_PEER_URL makes that server the target."""

import contextlib
import os
import threading
import uuid

import pytest

import pynori
from pynori import limits
from pynori.client.bulk_insert import bulk_insert
from pynori.client.http import HttpClient, RequestFailed
from pynori.errors import ProtocolMismatch
from tests.etl.conftest import Db
from tests.waiting import wait_until


@pytest.fixture
def target(server):
    with contextlib.closing(
        Db(os.environ.get("PYNORI_PEER_URL", server.url), f"etl-{uuid.uuid4().hex[:8]}")
    ) as database:
        yield database


def feed(db, target, script, collections=("Orders",), replace=False):
    """Define an ETL task from `db` to `target` with this script."""
    db.define(
        {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]},
        script,
        collections,
        replace=replace,
    )


def carried(db, id):
    """Return a document's attachments, counters and time series by name, or None if it is missing or changes
    meanwhile.
    """
    with contextlib.suppress(RequestFailed, TypeError):
        metadata = db.call("GET", "/docs", id=id)["Results"][0]["@metadata"]
        extensions = {entry["Name"]: db.attached(id, entry["Name"]) for entry in metadata.get("@attachments", ())}
        extensions |= {
            entry["CounterName"]: entry["TotalValue"] for entry in db.call("GET", "/counters", docId=id)["Counters"]
        }
        for name in metadata.get("@timeseries", ()):
            extensions[name] = [
                entry["Values"][0] for entry in db.call("GET", "/timeseries", docId=id, name=name)["Entries"]
            ]
        return extensions
    return None


def give_everything(db, id):
    """Store a document with two large attachments, two counters and a time series."""
    db.put(id, N=1)
    db.attach(id, "a.txt", b"x" * 600_000)
    db.attach(id, "b.txt", b"x" * 600_000)
    db.count(id, "Likes", 3)
    db.count(id, "views", 1)
    db.append(id, "Heart", (1, 60), (2, 70), (3, 80), (4, 90))


def test_without_a_script_everything_follows(db, target):
    give_everything(db, "orders/1")
    db.put("people/1", "People")
    feed(db, target, "", collections=())
    wait_until(lambda: carried(target, "orders/1") == carried(db, "orders/1"))

    db.count("orders/1", "Likes", -1)
    db.append("orders/1", "Heart", (5, 100))
    wait_until(lambda: carried(target, "orders/1") == carried(db, "orders/1"))

    db.call("POST", "/admin/tasks/state", taskName="task", type="RavenEtl", disable="true")
    db.call("DELETE", "/attachments", id="orders/1", name="a.txt")
    db.count("orders/1", "views", 0, "Delete")
    for day in ("2024-01-01T00:00:00Z", "2024-01-03T00:00:00Z"):
        db.call("POST", "/timeseries", {"Name": "Heart", "Deletes": [{"From": day, "To": day}]}, docId="orders/1")
    db.delete("people/1")
    db.put("people/1", "Staff", Moved=True)
    db.call("POST", "/admin/tasks/state", taskName="task", type="RavenEtl", disable="false")
    wait_until(lambda: carried(target, "orders/1") == {"b.txt": b"x" * 600_000, "Likes": 2, "Heart": [70, 90, 100]})
    wait_until(lambda: target.documents() == db.documents())

    db.call("POST", "/timeseries", {"Name": "Heart", "Deletes": [{}]}, docId="orders/1")
    wait_until(lambda: "Heart" not in (carried(target, "orders/1") or ["Heart"]))
    assert db.failures() == {}


def test_one_document_becomes_several_and_deletions_follow(db, target):
    script = """
    if (this.Draft) return;
    loadToOrders({ manager: load(this.Manager).Name });
    for (const line of this.Lines) loadToOrderLines(line).addAttachment('copy', loadAttachment('a.txt'));
    """
    db.put("people/1", "People", Name="Ann")
    db.put_all({f"orders/{n}": {"Manager": "people/1", "Lines": [{"n": 1}, {"n": 2}]} for n in (1, 2, 3)})
    db.attach("orders/1", "a.txt", b"text")
    feed(db, target, script)
    db.settle()
    assert len(target.documents()) == 9 and carried(target, "orders/1/OrderLines/2") == {"copy": b"text"}
    db.put_all({"orders/1": {"Manager": "people/1", "Lines": [{"n": 3}]}, "orders/2": {"Draft": True}})
    db.delete("orders/3")
    db.settle()
    assert target.documents() == {"orders/1": {"manager": "Ann"}, "orders/1/OrderLines/1": {"n": 3}}


def test_behaviors_choose_counters_time_series_and_deletions(db, target):
    script = """
    if (this.N > 0) loadToOrders(this);
    function loadCountersOfOrdersBehavior(id, name) { return name === 'Likes'; }
    function loadTimeSeriesOfOrdersBehavior(id, name) { return { from: new Date('2024-01-03T00:00:00Z') }; }
    function deleteDocumentsOfOrdersBehavior(id, deleted) { return id !== 'orders/2'; }
    """
    give_everything(db, "orders/1")
    db.put_all({"orders/2": {"N": 2}, "orders/3": {"N": 3}, "orders/4": {"N": 0}})
    feed(db, target, script)
    wait_until(lambda: carried(target, "orders/1") == {"Likes": 3, "Heart": [80, 90]})
    db.delete("orders/2")
    db.delete("orders/3")
    for id, name in (("orders/4", "Likes"), ("orders/1", "views"), ("orders/1", "Likes")):
        db.count(id, name, 1)
    wait_until(lambda: carried(target, "orders/1") == {"Likes": 4, "Heart": [80, 90]})
    assert (sorted(target.documents()), db.failures()) == (["orders/1", "orders/2"], {})


def test_added_counters_and_time_series_follow_their_changes(db, target):
    give_everything(db, "orders/1")
    feed(
        db,
        target,
        "const d = loadToStats({}); d.addCounter(loadCounter('likes')); d.addTimeSeries(loadTimeSeries('heart'))",
    )
    wait_until(lambda: carried(target, "orders/1/stats/1") == {"Likes": 3, "Heart": [60, 70, 80, 90]})
    db.count("orders/1", "Likes", 1)
    wait_until(lambda: carried(target, "orders/1/stats/1") == {"Likes": 4, "Heart": [60, 70, 80, 90]})


def test_a_document_that_the_target_refuses_fails_alone(db, target):
    target.put("orders/7", "Other")
    db.put_all({f"orders/{n}": {} for n in range(20)})
    feed(db, target, "loadToOrders(this)")
    db.settle()
    assert len(target.documents()) == 20 and list(db.failures()) == ["orders/7"]
    target.delete("orders/7")
    db.retry()
    wait_until(lambda: not db.failures())
    assert target.documents() == db.documents()


def test_a_document_that_does_not_fit_the_schema_of_the_target_fails_alone(db, target):
    schema = {"Schema": '{"properties": {"N": {"not": {"const": 7}}}}'}
    target.call("POST", "/admin/schema-validation/config", {"ValidatorsPerCollection": {"Orders": schema}})
    db.put_all({f"orders/{n}": {"N": n} for n in range(20)})
    feed(db, target, "loadToOrders(this)")
    db.settle()
    assert len(target.documents()) == 19
    assert list(db.failures()) == ["orders/7"]


@pytest.fixture
def intercept(monkeypatch, target):
    """Return a function that installs a hook for each batch sent to the target. A true result replaces the response."""

    def install(function):
        def request(client, method, path, body=None, *more):
            is_batch = path.startswith(f"/databases/{target.name}/bulk_docs")
            return (is_batch and function(body)) or send(client, method, path, body, *more)

        monkeypatch.setattr(HttpClient, "request", request)

    send = HttpClient.request
    return install


def test_an_unknown_error_fails_a_document_only_if_others_are_taken(db, target, intercept):
    def fail(body):
        if b"bad" in body:
            raise RequestFailed(500, "System.UnheardOfException", "unheard of")

    intercept(fail)
    db.put_all({"bad/1": {}, "bad/2": {}})
    feed(db, target, "")
    assert "cannot write 'bad/1'" in db.error() and not db.failures()
    db.put("orders/1")
    wait_until(lambda: list(db.failures()) == ["bad/1", "bad/2"])
    assert list(target.documents()) == ["orders/1"]


def test_the_page_of_a_proxy_confirms_nothing(db, target, intercept):
    intercept(lambda body: b"<html>Log in</html>")
    db.put("orders/1")
    feed(db, target, "")
    assert "not that of a database" in db.error() and db.stats()["LagDocuments"] == 1


def test_a_target_that_gets_another_protocol_number_fails_no_document(db, target, intercept):
    has_other_protocol = True

    def refuse(body):
        if has_other_protocol:
            raise RequestFailed(ProtocolMismatch.status, ProtocolMismatch.wire_name, "another protocol")

    intercept(refuse)
    db.put("orders/1")
    feed(db, target, "")
    assert "another protocol" in db.error() and not db.failures()
    has_other_protocol = False
    wait_until(lambda: list(target.documents()) == ["orders/1"])


def test_a_slow_target_is_a_problem(db, target, intercept, monkeypatch):
    monkeypatch.setattr(limits, "ETL_STALL_MS", 100)
    released = threading.Event()
    intercept(lambda body: not released.wait(60))
    db.put("orders/1")
    feed(db, target, "")
    wait_until(lambda: "has waited" in db.problems())
    released.set()
    wait_until(lambda: list(target.documents()) == ["orders/1"])


def test_a_full_target_fails_no_document(db, target):
    def is_full():
        try:
            target.put("filler", Text="x")
        except RequestFailed as error:
            return error.status == 507

    target.put("ballast", Text=os.urandom(3_000_000).hex())
    target.call("PUT", "/admin/configuration/settings", {"Limits.MaxSizeInMb": 4})
    wait_until(is_full)
    db.put("orders/1")
    feed(db, target, "", replace=True)
    assert "has reached Limits.MaxSizeInMb" in db.error() and not db.failures()
    target.call("PUT", "/admin/configuration/settings", {"Limits.MaxSizeInMb": 1_000})
    wait_until(lambda: "orders/1" in target.documents())


@pytest.mark.parametrize("script", ["", "loadToOrders(this)"])
def test_a_script_that_would_read_its_own_output_is_refused_or_stopped(db, script):
    db.put("orders/1")
    with pytest.raises(RequestFailed, match="the target is the database itself"):
        feed(db, db, script)
    db.define({"Type": "Raven", "Database": db.name, "TopologyDiscoveryUrls": [db.server_url]}, script, owns_all=True)
    assert "the target is the database itself" in db.error()


def test_a_parent_does_not_delete_the_copies_of_documents_below_its_id(db, target):
    script = """
        if (getMetadata(this)['@collection'] == 'Orders') { loadToOrders(this); loadToLines({}) }
        else { loadToCustomers(this); for (const draft of this.Drafts) loadToOrders({ draft }) }"""

    def target_ids():
        db.settle()
        return [document["@metadata"]["@id"] for document in target.call("GET", "/docs", startsWith="c/")["Results"]]

    db.put("c/1/orders/a", "Orders")
    db.put("c/1", "Customers", Drafts=[1, 2])
    feed(db, target, script, ("Customers", "Orders"))
    of_order = ["c/1/orders/a", "c/1/orders/a/lines/1"]
    assert target_ids() == ["c/1", "c/1/orders/1", "c/1/orders/2", *of_order]
    db.put("c/1", "Customers", Drafts=[3])
    assert target_ids() == ["c/1", "c/1/orders/1", *of_order]
    db.delete("c/1")
    assert target_ids() == of_order

    db.put("c/2/orders/1", "Orders")
    db.put("c/2", "Customers", Drafts=[1])
    assert target_ids() == [*of_order, "c/2/orders/1", "c/2/orders/1/lines/1"]
    assert "would overwrite the copy of the document 'c/2/orders/1'" in db.failures()["c/2"]


@pytest.mark.parametrize("order", [("Leads", "Customers"), ("Customers", "Leads")])
@pytest.mark.parametrize("was_copied", [False, True])
def test_an_id_that_moves_to_the_collection_of_another_task_stays_in_the_target(db, target, order, was_copied):
    db.put("people/1", "Leads")
    if was_copied:
        target.put("people/1", "Leads")
    string = {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    for collection in order:
        db.define(string, None, (collection,), name=collection, replace=True, Disabled=True)
    db.delete("people/1")
    db.put("people/1", "Customers")
    for collection in order:
        db.call("POST", "/admin/tasks/state", taskName=collection, type="RavenEtl", disable="false")
        wait_until(lambda name=collection: db.stats(name)["LoadSuccesses"] or db.failures(name))
    wait_until(lambda: not db.failures("Customers"))
    assert target.call("GET", "/docs", id="people/1")["Results"][0]["@metadata"]["@collection"] == "Customers"


def test_a_parent_does_not_delete_what_a_document_named_like_its_prefix_has_loaded(db, target):
    script = """
        if (getMetadata(this)['@collection'] == 'Users') loadToUsers(this);
        else { loadToSettings(this); loadToOptions({}) }"""
    db.put("u/1/settings", "Settings")
    feed(db, target, script, ("Users", "Settings"))
    db.settle()
    db.put("u/1", "Users")
    db.settle()
    assert sorted(target.documents()) == ["u/1", "u/1/settings", "u/1/settings/options/1"]


def test_a_parent_does_not_delete_the_kept_copies_below_its_id(db, target):
    script = """
        if (getMetadata(this)['@collection'] == 'Orders') loadToOrders(this); else loadToCustomers(this);
        function deleteDocumentsBehavior(id, collection, deleted) { return !deleted }"""
    db.put("c/1/orders/1", "Orders")
    feed(db, target, script, ("Customers", "Orders"))
    db.settle()
    db.delete("c/1/orders/1")
    db.put("c/1", "Customers")
    db.settle()
    assert sorted(target.documents()) == ["c/1", "c/1/orders/1"]


def test_a_filter_does_not_delete_the_originals_of_a_return_task(db, new_db):
    branch = new_db()
    db.put("orders/1", done=False)
    feed(db, branch, None)
    db.settle()
    script = "if (this.done) loadToOrders(this);"
    feed(branch, db, script, replace=True)
    assert "sends the same collection back" in branch.error()
    assert list(db.documents()) == list(branch.documents()) == ["orders/1"]

    keeping = script + "function deleteDocumentsBehavior() { return false }"
    string = {"Type": "Raven", "Database": db.name, "TopologyDiscoveryUrls": [db.server_url]}
    branch.define(string, keeping, name="keeping", replace=True)
    branch.settle("keeping")
    assert list(db.documents()) == ["orders/1"]


def test_a_new_task_is_stopped_if_the_filter_of_an_older_one_would_delete_its_originals(db, new_db):
    branch = new_db()
    db.put("orders/head", site="head")
    feed(db, branch, "if (this.site == 'head') loadToOrders(this)")
    db.settle()
    branch.put("orders/branch", site="branch")
    feed(branch, db, None, replace=True)
    assert "to both scripts" in branch.error()
    assert sorted(branch.documents()) == ["orders/branch", "orders/head"]


def test_a_delete_behavior_that_would_not_be_called_is_rejected(db, target, sqlite):
    with pytest.raises(RequestFailed, match="Declare it as `function deleteDocumentsBehavior"):
        feed(db, target, "loadToOrders(this); const deleteDocumentsBehavior = () => false")
    with pytest.raises(RequestFailed, match="SQL ETL does not call deleteDocumentsBehavior"):
        db.define_sql(sqlite.url, "loadTot({}); function deleteDocumentsBehavior() { return false }", "t")


def test_own_writers_keep_ids_that_end_in_the_targets_separator(server, db):
    with contextlib.closing(Db(server.url, Client={"IdentityPartsSeparator": "-"})) as target:
        feed(db, target, "")
        for number in range(2):
            db.put("orders/Ab3x-", n=number)
            db.settle()
            assert target.documents() == {"orders/Ab3x-": {"n": number}}
        db.delete("orders/Ab3x-")
        wait_until(lambda: not target.documents())
        with pynori.open(target.url) as opened:
            users = opened.collection("Users")
            users.insert({"n": 1}, id="users/k-")
            users.put({"n": 2}, id="users/k-")
        cluster_wide = [{"Type": "PUT", "Id": "users/w-", "Document": {"n": 3}}]
        target.call("POST", "/bulk_docs", {"TransactionMode": "ClusterWide", "Commands": cluster_wide})
        bulk_insert(target.client, target.name, [("users/b-", b'{"n":4}')])
        assert target.documents() == {"users/k-": {"n": 2}, "users/w-": {"n": 3}, "users/b-": {"n": 4}}


@pytest.mark.parametrize("script", ["", "loadToCodes({N: this.N})"])
def test_unique_values_are_swapped_across_requests_and_batches(db, new_db, monkeypatch, script):
    monkeypatch.setattr(limits, "ETL_REQUEST_DOCUMENTS", 1)
    target = new_db()

    def numbers():
        return [document["N"] for _, document in sorted(target.documents().items())]

    with pynori.open(target.url) as opened:
        opened.collection("Codes" if script else "Orders", unique=["N"])
    db.put_all({f"orders/{number}": {"N": number} for number in range(4)})
    feed(db, target, script)
    wait_until(lambda: numbers() == [0, 1, 2, 3])
    db.put_all({"orders/0": {"N": 1}, "orders/9": {"N": 3}, "orders/1": {"N": 0}})
    wait_until(lambda: numbers() == [1, 0, 2, 3])
    db.put("orders/0", N=2)
    wait_until(lambda: "orders/0" in db.failures())
    db.put("orders/2", N=1)
    wait_until(lambda: numbers() == [2, 0, 1, 3] and list(db.failures()) == ["orders/9"])
    assert "N must be unique" in db.failures()["orders/9"]
