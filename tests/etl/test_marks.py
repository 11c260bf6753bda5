"""A task replaces and deletes only the documents of another database that it has written."""

import contextlib
import json

import pytest

import pynori
from pynori.cli import exit_codes
from tests.etl.conftest import Db
from tests.etl.test_documents import carried, feed, give_everything, intercept, target  # noqa: F401
from tests.etl.test_ownership import etl, restored_without_secrets  # noqa: F401
from tests.system.e2e.conftest import command_line  # noqa: F401
from tests.waiting import wait_until

LINES = "loadToOrders({}); for (const n of this.lines) loadToLines({ n })"
DELETE_LIKES = {"Type": "Delete", "CounterName": "Likes"}


@pytest.fixture
def copy(db, target):  # noqa: F811
    """Return a database to which a task has copied `orders/1`."""
    db.put("orders/1", by="source")
    feed(db, target, "")
    db.settle()
    return target


def metadata(db, id):
    return db.call("GET", "/docs", id=id)["Results"][0]["@metadata"]


def test_a_document_that_the_target_stores_later_is_neither_replaced_nor_repaired_unasked(db, copy):
    copy.put("orders/2", by="target")
    db.put_all({f"orders/{number}": {"by": "source"} for number in (1, 2, 3)})
    db.settle()
    assert list(db.failures()) == ["orders/2"] and "--replace" in db.failures()["orders/2"]
    for options in (), ("--repair",), ("--repair", "--unknown=ignore"):
        result = etl(db, "verify", *options)
        assert result.exit_code == exit_codes.PROBLEMS_FOUND and "not written by the task" in result.output
    assert copy.documents() == db.documents() | {"orders/2": {"by": "target"}}
    assert etl(db, "verify", "--repair", "--unknown=delete").exit_code == 0
    assert copy.documents() == db.documents() and not db.failures()


def move_by_migration(database):
    def move(order, step):
        step.move(order.id, collection="Kept", full_ids=True)

    database.migrate([pynori.Migration("keep", "Orders", move)])


@pytest.mark.parametrize(
    "move", [lambda database: database.collection("Orders").rename("Kept", full_ids=True), move_by_migration]
)
def test_a_copy_that_the_target_has_moved_is_no_longer_the_task_s(db, copy, move):
    with pynori.open(copy.url) as database:
        move(database)
        db.delete("orders/1")
        db.put("orders/2", by="source")
        db.settle()
        etl(db, "verify", "--repair")
        assert list(database.collection("Kept")) == list(database.collection("Orders")) == [{"by": "source"}]


def test_a_task_that_may_replace_takes_over_a_foreign_document(db, copy):
    copy.put("orders/2", by="target")
    db.put("orders/2", by="source")
    wait_until(db.failures)
    assert etl(db, "update", "--replace").exit_code == etl(db, "retry").exit_code == 0
    wait_until(lambda: copy.documents() == db.documents())


def test_a_copy_that_has_lost_its_mark_is_spared_and_listed(db, target):  # noqa: F811
    db.put_all({"orders/1": {"lines": [1, 2]}, "orders/2": {"lines": [1, 2]}})
    feed(db, target, LINES)
    db.settle()
    kept = {"orders/1": "Orders", "orders/2/lines/2": "Lines", "orders/2/lines/summary": "Lines"}
    for id, collection in kept.items():
        target.put(id, collection)
    db.delete("orders/1")
    db.delete("orders/2")
    db.settle()
    assert target.documents().keys() == kept.keys() and sorted(db.failures()) == ["orders/1", "orders/2"]
    assert etl(db, "verify", "--repair").exit_code == exit_codes.PROBLEMS_FOUND
    assert target.documents().keys() == kept.keys()
    target.delete("orders/1")
    target.delete("orders/2/lines/2")
    db.retry()
    wait_until(lambda: not db.failures())
    assert list(target.documents()) == ["orders/2/lines/summary"]


def test_a_generated_id_does_not_replace_a_foreign_document(db, target):  # noqa: F811
    db.put("orders/1", lines=[1])
    feed(db, target, LINES)
    db.settle()
    target.put("orders/1/lines/2", "Lines", by="target")
    before = target.documents()
    db.put("orders/1", lines=[5, 6])
    db.settle()
    assert target.documents() == before and "'orders/1/lines/2'" in db.failures()["orders/1"]


def test_more_objects_than_one_listing_shows_are_replaced(db, target):  # noqa: F811
    feed(db, target, LINES)
    for count in 1_030, 1:
        db.put("orders/a&b +1", lines=list(range(count)))
        db.settle()
        assert len(target.documents()) == count + 1 and not db.failures()


def test_extensions_do_not_reach_a_foreign_document(db, copy):
    copy.put("orders/2")
    copy.attach("orders/2", "a.txt", b"theirs")
    copy.count("orders/2", "Likes", 7)
    give_everything(db, "orders/2")
    db.settle()
    db.call("DELETE", "/attachments", id="orders/2", name="a.txt")
    db.count("orders/2", "Likes", 1)
    db.append("orders/2", "Heart", (9, 1))
    db.settle()
    assert carried(copy, "orders/2") == {"a.txt": b"theirs", "Likes": 7} and list(db.failures()) == ["orders/2"]


def test_the_clone_of_a_copy_is_foreign(db, copy):
    copy.put_text(
        "orders/2", json.dumps({"by": "target", "@metadata": metadata(copy, "orders/1") | {"@id": "orders/2"}})
    )
    db.put("orders/2")
    db.settle()
    assert copy.documents()["orders/2"] == {"by": "target"} and list(db.failures()) == ["orders/2"]


@pytest.mark.parametrize(("id", "action"), [("orders/2", "put"), ("orders/1", "put"), ("orders/1", "delete")])
def test_a_write_between_the_lookup_and_the_batch_is_kept(db, copy, intercept, id, action):  # noqa: F811
    raced_ids = [id]
    with contextlib.closing(Db(copy.server_url, copy.name, create=False).client) as client:

        def race(body):
            if raced_ids:
                document = {"by": "target", "@metadata": {"@collection": "Orders"}}
                client.call("PUT", f"/databases/{copy.name}/docs?id={raced_ids.pop()}", document)

        intercept(race)
        getattr(db, action)(id)
        db.settle()
    assert copy.documents()[id] == {"by": "target"} and "--replace" in db.failures()[id]


def test_each_task_of_a_chain_keeps_its_mark_through_a_change_and_a_reset(db, copy, new_db):
    last = new_db()
    feed(copy, last, "")
    copy.settle()
    assert metadata(last, "orders/1")["Etl-Task"] != metadata(copy, "orders/1")["Etl-Task"]
    assert etl(db, "update", "--restart", "--leave-dropped", script="loadToOrders(this)").exit_code == 0
    assert etl(copy, "reset").exit_code == 0
    db.put("orders/1", n=2)
    wait_until(lambda: last.documents() == {"orders/1": {"n": 2}})
    assert etl(db, "verify").exit_code == etl(copy, "verify").exit_code == 0


def test_two_tasks_do_not_replace_each_others_documents(db, new_db):
    other, shared = new_db(), new_db()
    for source in db, other:
        feed(source, shared, "")
        source.put("orders/0")
        source.settle()
        source.delete("orders/0")
        source.settle()
    for source in db, other:
        source.put("orders/1", by=source.name)
        source.settle()
    assert shared.documents() == db.documents() and list(other.failures()) == ["orders/1"]
    assert etl(other, "verify").exit_code == exit_codes.PROBLEMS_FOUND


def test_a_task_of_ravendbs_clients_marks_nothing_and_replaces_everything(db, target):  # noqa: F811
    target.put("orders/1", by="target")
    db.put("orders/1", by="source")
    string = {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    db.define(string, "", owns_all=True)
    db.settle()
    assert target.documents() == db.documents() and "Etl-Task" not in metadata(target, "orders/1")


def test_shards_share_the_mark_and_a_sharded_target_is_guarded(server):
    sharding = {"Shards": {"0": {}, "1": {}}}
    with (
        contextlib.closing(Db(server.url, Sharding=sharding)) as db,
        contextlib.closing(Db(server.url, Sharding=sharding)) as sharded,
    ):
        feed(db, sharded, LINES)
        for lines in [1, 2], [3]:
            db.put_all({f"orders/{number}": {"lines": lines} for number in range(8)})
            db.settle()
        assert len(sharded.documents()) == 16 and not db.failures()
        sharded.put("orders/9", by="target")
        db.put("orders/9", lines=[])
        db.settle()
        assert sharded.documents()["orders/9"] == {"by": "target"}


def test_a_restored_task_keeps_its_mark(db, copy, restored_without_secrets):  # noqa: F811
    with restored_without_secrets(db) as restored:
        assert etl(restored, "update", "--to", copy.url).exit_code == 0
        restored.put("orders/1", by="restored")
        assert etl(restored, "enable").exit_code == 0
        restored.settle()
        assert copy.documents() == {"orders/1": {"by": "restored"}} and not restored.failures()


@pytest.mark.parametrize("then", ["put", "delete"])
def test_deleted_extensions_and_their_documents_take_one_request(db, copy, intercept, then):  # noqa: F811
    ids = ["orders/1", "orders/2", "orders/3"]
    for id in ids:
        db.put(id)
        db.attach(id, "a.txt", b"a")
        db.count(id, "Likes", 1)
        db.append(id, "Heart", (1, 60))
    db.settle()
    batches = []
    intercept(batches.append)
    commands = [
        command
        for id in ids
        for command in (
            {"Type": "AttachmentDELETE", "Id": id, "Name": "a.txt"},
            {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [DELETE_LIKES]}},
            {"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": "Heart", "Deletes": [{}]}},
            {"Type": then.upper(), "Id": id, "Document": {"n": 2, "@metadata": {"@collection": "Orders"}}},
        )
    ]
    db.call("POST", "/bulk_docs", {"Commands": commands})
    db.settle()
    assert len(batches) == 1 and copy.documents() == db.documents() and not db.failures()
    assert [carried(copy, id) for id in ids] == [{} if then == "put" else None] * 3


def test_a_write_between_the_lookup_and_a_deletion_of_an_attachment_is_kept(db, copy, intercept):  # noqa: F811
    db.attach("orders/1", "a.txt", b"a")
    db.settle()
    raced_ids = ["orders/1"]
    with contextlib.closing(Db(copy.server_url, copy.name, create=False).client) as client:

        def race(body):
            if raced_ids:
                document = {"by": "target", "@metadata": {"@collection": "Orders"}}
                client.call("PUT", f"/databases/{copy.name}/docs?id={raced_ids.pop()}", document)

        intercept(race)
        db.call("DELETE", "/attachments", id="orders/1", name="a.txt")
        db.settle()
    assert copy.documents() == {"orders/1": {"by": "target"}} and carried(copy, "orders/1") == {"a.txt": b"a"}
