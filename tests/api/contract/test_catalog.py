"""What a collection declares is stored in the database, checked, and listed."""

from dataclasses import make_dataclass

import pytest

import pynori
from pynori import errors
from pynori.documents.catalog import change_adding
from pynori.documents.unique_rules import UniqueRule


def test_declarations_are_listed_and_removed_by_name(db: pynori.Database, connect) -> None:
    db.collection("Orders", unique=["number"], indexes=["customer", ("state", "-created")])
    indexes = {"Values/Orders/customer": ("customer",), "Values/Orders/state/-created": ("state", "-created")}
    other = connect()
    assert other.catalog() == {"Orders": ({"Unique/Orders/number": ("number",)}, indexes)}
    assert other.indexes() == {}
    for name in ("unique/orders/NUMBER", *indexes):
        other.delete_index(name)
    assert db.catalog() == {}


def test_deleting_a_static_index_leaves_the_rule_of_the_same_name(db: pynori.Database) -> None:
    db.collection("Orders", unique=["number"])
    db.put_index("unique/orders/number", "from order in docs.Orders select new { order.state }")
    db.delete_index("Unique/Orders/number")
    assert (db.indexes(), list(db.catalog())) == ({}, ["Orders"])
    db.delete_index("Unique/Orders/number")
    assert db.catalog() == {}


def test_a_rule_that_stored_documents_break_is_refused_and_leaves_nothing(db: pynori.Database) -> None:
    items = db.collection("Items")
    ids = items.put_many({"sku": min(number, 19 - number)} for number in range(11))
    with pytest.raises(errors.DuplicateValue, match=r"sku cannot be declared unique.*duplicates\(on="):
        db.collection("Items", unique=["sku"])
    assert db.catalog() == {}
    assert [group.ids for group in items.duplicates(on="sku")] == [sorted(ids[9:])]
    items.update(ids[10], sku=10)
    with pytest.raises(errors.DuplicateValue, match="must be unique"):
        db.collection("Items", unique=["sku"]).put({"sku": 10})


def test_a_rule_whose_program_ended_before_its_check_is_checked_by_the_next(db: pynori.Database, connect) -> None:
    db.collection("Items").put_many([{"sku": 1}] * 2)
    db.backend.change_catalog(change_adding(UniqueRule("Items", (("sku",),))))
    with pytest.raises(errors.DuplicateValue, match="cannot be declared"):
        connect().collection("Items", unique=["sku"])
    with pytest.raises(errors.DuplicateValue, match="must be unique"):
        db.collection("Items").put({"sku": 1})


def test_another_program_knows_the_base_class(connect):
    user = make_dataclass("User", [("name", str)])
    admin = make_dataclass("Admin", [("level", int, 1)], bases=(user,))
    users = connect().collection(user, "People", subclasses=[admin])
    users.put_many([user("ada"), admin("root")])
    assert connect().collection(admin, "People").where().delete() == 1
    assert list(users) == [user("ada")]
