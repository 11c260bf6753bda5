"""A move takes no key away unasked, and nothing that is read from a moved document is stored as a second one."""

from copy import copy
from dataclasses import asdict, make_dataclass
from uuid import UUID

import pydantic
import pytest

from pynori import Migration
from pynori.errors import AlreadyExists, CollectionMismatch, DocumentDoesNotFit, DuplicateValue, InvalidArgument

FIXED_KEYS = [(int, 5), (int | None, 5), (UUID, UUID(int=5))]


def order_classes(id_type):
    fields = {"id": id_type, "n": int}
    return make_dataclass("Order", fields.items()), pydantic.create_model("Order", **fields)


def archive_order(db, kind, key):
    """Store an order with a revision, and move it to `Archive` with its id, which is returned."""
    orders = db.collection(kind, "Orders")
    orders.keep_revisions()
    id = orders.put(kind(id=key, n=1))
    db.collection("Orders").rename("Archive", full_ids=True)
    return id


def contents(db):
    return {document.id: document["n"] for document in db.collection("Archive")}


def move_all(db, name, **choices):
    def move(document, step):
        step.move(document.id, collection="Archive", **choices)

    db.migrate([Migration(name, "Orders", move)])


@pytest.mark.parametrize("key", [5, "tea", "12-A", None])
def test_a_rename_takes_no_key_away_unasked(db, key):
    orders = db.collection("Orders")
    id = orders.put({"n": 1}, id=key)
    with pytest.raises(InvalidArgument, match="full_ids=True"):
        orders.rename("Archive")
    assert (orders[orders.key_of(id)], contents(db)) == ({"n": 1}, {})


def test_a_rename_that_keeps_all_keys_needs_no_confirmation(db):
    for id in ("tea", "memos/5", "archive/6"):
        db.put(id, {"n": 1}, collection="Orders")
    assert db.collection("Orders").rename("Archive") == 3
    assert db.collection("Archive").get_many(["tea", "memos/5", "archive/6"]) == [{"n": 1}] * 3


@pytest.mark.parametrize(("moved", "present"), [("5", "archive/5"), ("archive/5", "5"), ("o/5", "archive/o/5")])
def test_no_move_gives_two_documents_one_key(db, moved, present):
    db.put(moved, {"n": 1}, collection="Orders")
    db.put(present, {"n": 2}, collection="Archive")
    with pytest.raises(InvalidArgument, match="the same key"):
        db.collection("Orders").rename("Archive", merge=True, full_ids=True)
    with pytest.raises(AlreadyExists, match="has its key"):
        move_all(db, "move", full_ids=True)
    assert contents(db) == {present: 2}


@pytest.mark.parametrize("new_id", [None, "orders/5", "orders/6"])
def test_a_migration_takes_no_key_away_unasked(db, new_id):
    db.collection("Orders").put({"n": 1}, id=5)
    with pytest.raises(InvalidArgument, match=r"'archive/[56]'.*full_ids=True"):
        move_all(db, "move", new_id=new_id)
    move_all(db, "move", new_id="archive/5")
    assert db.collection("Archive")[5] == {"n": 1}


def test_a_string_id_field_leads_back_to_its_moved_document(db):
    plain, validated = order_classes(str)
    id = archive_order(db, plain, "5")
    archive = db.collection(plain, "Archive")
    assert archive.put(archive.revisions(id)[0].value) == id
    assert archive.put(plain(**asdict(archive[id]))) == id
    archive = db.collection(validated, "Archive")
    assert archive.put(validated.model_validate_json(archive[id].model_dump_json())) == id
    assert contents(db) == {id: 1}


@pytest.mark.parametrize(("id_type", "key"), FIXED_KEYS)
def test_no_object_is_read_with_a_key_that_its_document_has_lost(db, id_type, key):
    kinds = order_classes(id_type)
    id = archive_order(db, kinds[0], key)
    for kind in kinds:
        archive = db.collection(kind, "Archive")
        for read in (archive.get, archive.revisions, lambda _, archive=archive: list(archive)):
            with pytest.raises(DocumentDoesNotFit, match="second one"):
                read(id)
        with pytest.raises(DocumentDoesNotFit, match="second one"):
            archive.where(archive.fields.n == 1).first()
        for change in (archive.update, archive.increment):
            with pytest.raises(DocumentDoesNotFit, match="second one"):
                change(id, n=2)
    assert contents(db) == {id: 1}

    def restore_key(document, step):
        step.move(document.id, f"archive/{key}")

    db.migrate([Migration("restore key", "Archive", restore_key)])
    assert archive[key].id == key


@pytest.mark.parametrize(("id_type", "key"), FIXED_KEYS)
def test_a_table_of_moved_documents_is_not_stored_under_their_former_keys(db, id_type, key):
    kind, _ = order_classes(id_type)
    id = archive_order(db, kind, key)
    typed, untyped = db.collection(kind, "Archive"), db.collection("Archive")
    table = untyped.where().all().to_pandas()
    for archive, column in ((typed, None), (typed, "id"), (untyped, "id")):
        with pytest.raises(InvalidArgument, match="Pass id='@id'"):
            archive.put_many(table, id=column)
    assert untyped.put_many(table, id="@id") == [id]
    assert contents(db) == {id: 1}
    assert db.collection(kind, "Copies").put_many(table) == [f"copies/{key}"]


def move_to_bills():
    def move(document, step):
        step.move(document.id, document.id.replace("orders/", "bills/"), collection="Bills")

    return [Migration("to bills", "Orders", move)]


def test_a_move_does_not_give_out_the_number_of_a_deleted_document_again(db):
    kind = make_dataclass("Order", [("id", int | None)])
    orders = db.collection(kind, "Orders")
    bills = db.collection(kind, "Bills")
    bills.delete(bills.put(kind(None)))  # This reserves a range.
    orders.put_many([kind(None) for _ in range(3)])
    orders.delete(3)
    db.migrate(move_to_bills())
    bills.put(bill := kind(None))
    assert bill.id > 3 and len(bills) == 3


def test_a_moved_document_is_under_the_rules_of_its_target(db):
    orders = db.collection("Orders", unique=["n"])
    orders.put_many([{"n": n, "total": 9} for n in range(3)], id="n")
    bills = db.collection("Bills", unique=["total"])
    with pytest.raises(DuplicateValue):
        db.migrate(move_to_bills())
    assert (len(orders), len(bills)) == (3, 0)


def put_in_batch(db, users, key):
    with db.batch() as batch:
        users.put({"n": 2}, id=key, batch=batch)


def put_in_session(db, users, key):
    with db.session() as session:
        session.put({"n": 2}, id=key, collection=users)


PUTS = [
    lambda db, users, key: users.put({"n": 2}, id=key),
    lambda db, users, key: users.insert({"n": 2}, id=key),
    lambda db, users, key: users.put_many([{"n": 2, "key": key}], id="key"),
    put_in_batch,
    put_in_session,
]


@pytest.mark.parametrize("key", ["ada", 7, "memos/1-A"])
def test_a_program_on_the_old_name_stores_no_second_document(db, key):
    db.put(str(key), {"n": 1}, collection="Users")
    users = db.collection("Users")
    users.rename("People")
    db.collection("People").rename("Archive")
    db.collection("Archive").put({"n": 1}, id=key)  # The document has no trace of its move any more.
    for put in PUTS:
        with pytest.raises(CollectionMismatch):
            put(db, users, key)
    assert not users.delete(key)
    assert (len(users), contents(db)) == (0, {str(key): 1})
    assert db.collection("Others").put({}, id=key) == f"others/{key}"
    assert users.put({}, id=users.id_of(key)) == f"users/{key}"


def test_a_put_that_a_session_takes_back_deletes_no_moved_document(db):
    id = db.collection("Orders").put({"n": 1})
    db.collection("Orders").rename("Archive", full_ids=True)
    with db.session() as session:
        session.put(order := {"n": 2}, id=id, collection="Orders")
        session.delete(order)
        for name, expected in ("Orders", None), ("Archive", {"n": 1}):
            assert session.get(name, id) == expected
            with pytest.raises(CollectionMismatch):
                session.put(order, id=id, collection="Orders")
        with pytest.raises(InvalidArgument, match="in the collection 'Archive'"):
            session.delete(session.get("Archive", id), collection="Orders")
    assert contents(db) == {id: 1}
    with db.session() as session:
        session.update("Archive", id, n=9)
        with pytest.raises(CollectionMismatch):
            session.put(order, id=id, collection="Orders")
    assert contents(db) == {id: 9}


@pytest.mark.parametrize("kind", [dict, *order_classes(int)])
def test_a_session_does_not_ignore_where_an_object_is_put(db, kind):
    orders, archive = db.collection(kind, "Orders"), db.collection(kind, "Archive")
    orders.put({"id": 1, "n": 5}, id=1)
    with db.session() as session:
        order = session.get(orders, 1)
        for target in (archive, "Archive"):
            with pytest.raises(InvalidArgument, match="already in the session"):
                session.put(order, collection=target)
        assert {session.put(order, collection=same) for same in (orders, "orders", None)} == {"orders/1"}
        session.put(copy(order), id=1, collection=archive)
        session.delete(order)
    assert (len(orders), contents(db)) == (0, {"archive/1": 5})


@pytest.mark.parametrize(("id_type", "new_id"), [(int, 2), (int | None, None), (str, "2"), (str | None, None)])
def test_a_save_does_not_change_the_id_field(db, id_type, new_id):
    for kind in order_classes(id_type):
        orders = db.collection(kind, "Orders")
        orders.put(original := kind(id=1 if id_type in (int, int | None) else "1", n=1))
        for reads, puts in (True, False), (False, True), (True, True):
            session = db.session()
            order = session.get(orders, 1) if reads else None
            if puts:
                session.put(order := copy(original), collection=orders)
            order.id = new_id
            with pytest.raises(InvalidArgument, match="cannot change the id"):
                session.save()
        assert list(orders) == [original]


def test_an_upsert_on_the_old_name_stores_no_second_document(db):
    kind, _ = order_classes(str)
    db.put("ada", {"n": 1}, collection="Orders")
    orders = db.collection(kind, "Orders", unique=["n"])
    db.collection("Orders").rename("Archive")
    with pytest.raises(CollectionMismatch):
        orders.upsert(kind("ada", 1), on="n")
    assert len(orders) == 0


@pytest.mark.parametrize("flag", ["merge", "full_ids"])
def test_a_string_confirms_nothing(db, flag):
    with pytest.raises(InvalidArgument, match=f"{flag} must be True or False"):
        db.collection("Orders").rename("Archive", **{flag: "no"})
