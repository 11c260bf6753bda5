"""Documents that another class, another version of a class or another writer has stored are not lost by a write."""

import copy
from dataclasses import dataclass
from typing import Literal

import msgspec
import pydantic
import pytest

import pynori
from pynori import errors


@dataclass
class Card:
    amount: int


@dataclass
class Bank:
    amount: int
    iban: str = ""


Payment = Card | Bank  # which no test opens


@dataclass
class Cash:
    amount: int


class Voucher(pydantic.BaseModel):
    kind: Literal["voucher"] = "voucher"
    amount: int


@dataclass
class Product:
    stock: int


@dataclass
class Order:
    product: str
    state: str = "new"


class Job(pydantic.BaseModel):
    status: str = "new"
    size: int = 0

    @pydantic.model_validator(mode="before")
    @classmethod
    def read_former_properties(cls, values):
        renamed = {"status": values["state"]} if "state" in values else {}
        computed = {"size": len(values["items"])} if "items" in values else {}
        return values | renamed | computed


def test_a_named_union_need_not_be_opened(memory: pynori.Database) -> None:
    payments = memory.collection("Payments")
    payments.put_many([{"@class": "Card", "amount": 1}, {"@class": "Bank", "amount": 100, "iban": "x"}])
    cards = memory.collection(Card, "Payments")
    assert (cards.where().count(), cards.where().sum(cards.fields.amount), cards.where().delete()) == (1, 1, 1)
    assert [payment["amount"] for payment in payments] == [100]


def test_a_marked_document_with_another_tag_never_matches(memory: pynori.Database) -> None:
    payments = memory.collection("Payments")
    payments.put_many([{"amount": 1}, {"@class": "Unknown", "kind": "other", "amount": 100}])
    vouchers = memory.collection(Voucher, "Payments")
    assert (vouchers.where().count(), vouchers.where().delete(), len(payments)) == (1, 1, 1)


def test_a_delete_is_refused_at_another_class_of_the_program(memory: pynori.Database) -> None:
    memory.collection("Payments").put_many([{"@class": "Bank", "amount": 100}, {"@class": "Coins", "amount": 1}])
    cash = memory.collection(Cash, "Payments")
    with pytest.raises(errors.InvalidArgument, match="its own class"):
        cash.where().delete()
    with pytest.raises(errors.InvalidArgument, match="its own class"):
        memory.transaction(lambda session: session.where(cash).delete())
    assert cash.where(cash.fields.amount == 1).delete() == 1  # it may be a subclass that this program lacks


def test_related_objects_belong_to_the_session(db: pynori.Database) -> None:
    products, orders = db.collection(Product), db.collection(Order)
    tea = products.put(Product(10))
    orders.put_many([Order(tea), Order(tea)])

    def ship(session: pynori.Session) -> None:
        page = session.where(Order).include(orders.fields.product).all()
        for order in page:
            page.related(Product, order.product).stock -= 1
        assert page.related(Product, tea) is session.get(Product, tea)
        assert session.query(Order, "include product").related(Product, tea).stock == 8
        assert copy.copy(page).related(Product, tea).stock == 10

    db.transaction(ship)
    assert products[tea].stock == 8


def test_a_session_with_an_older_copy_does_not_skip_a_match(memory: pynori.Database) -> None:
    orders = memory.collection(Order)
    key = orders.put(Order("tea"))
    with memory.session() as session:
        session.get(Order, key)
        orders.update(key, state="paid")
        with pytest.raises(errors.ConcurrencyError, match="someone else has changed it"):
            session.where(Order, orders.fields.state == "paid").claim(state="shipped")


def test_an_update_that_an_undeclared_property_would_override_is_refused(memory: pynori.Database) -> None:
    stored, jobs = memory.collection("Jobs"), memory.collection(Job)
    P, key = jobs.fields, stored.put({"state": "new", "items": [1, 2]})
    for update in (
        lambda: jobs.update(key, status="done"),
        lambda: jobs.update(key, size=0),
        lambda: jobs.update(key, lambda job: setattr(job, "status", "")),
        lambda: memory.transaction(lambda session: setattr(session.get(Job, key), "status", "done")),
        lambda: jobs.where(P.status == "new").claim(status=P.status + "er"),
        lambda: jobs.where(P.status == "new").update(status="done"),
    ):
        with pytest.raises(errors.DocumentDoesNotFit, match="former name"):
            update()
    assert stored[key] == {"state": "new", "items": [1, 2]}
    jobs.put(jobs[key], id=key)
    assert jobs.update(key, status="done") == Job(status="done", size=2)


@pytest.mark.parametrize("old_name", ["Ada L", None])
def test_an_update_keeps_what_a_field_falls_back_on(memory: pynori.Database, old_name: str | None) -> None:
    class Profile(pydantic.BaseModel):
        name: str | None = None

        @pydantic.model_validator(mode="before")
        @classmethod
        def fall_back(cls, values):
            return values | {"name": values.get("name") or values.get("login")}

    key = memory.collection("Profiles").put({"login": "ada", "name": old_name})
    assert memory.collection(Profile).update(key, name="").name == "ada"
    assert memory.get(key)["login"] == "ada"


def test_an_update_keeps_a_field_that_is_also_an_alias(memory: pynori.Database) -> None:
    class Contact(pydantic.BaseModel):
        email: str = ""
        billing: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("billing", "email"))

    contacts = memory.collection(Contact)
    assert contacts.update(contacts.put(Contact(email="a")), billing="b") == Contact(email="a", billing="b")


def test_an_update_that_ends_an_upgrade_stores_the_other_fields(memory: pynori.Database) -> None:
    class Item(pydantic.BaseModel):
        price: int
        currency: str = "EUR"

        @pydantic.model_validator(mode="before")
        @classmethod
        def upgrade(cls, values):
            return values | values["price"] if isinstance(values["price"], dict) else values

    items = memory.collection(Item)
    old = {"price": {"price": 5, "currency": "USD"}}
    keys = [memory.collection("Items").put(old | default) for default in ({}, {"currency": "EUR"}) * 2]
    items.update(keys[0], price=7)
    items.increment(keys[1], price=2)
    memory.transaction(lambda session: setattr(session.get(Item, keys[2]), "price", 7))
    assert items.where(items.fields.price != 7).update(price=items.fields.price + 2) == 1
    assert list(items) == [Item(price=7, currency="USD")] * 4


def test_an_update_cannot_replace_a_nested_field_that_it_has_set(memory: pynori.Database) -> None:
    people = memory.collection("People")
    with pytest.raises(errors.InvalidArgument, match="replace all of 'home'"):
        people.where().update({people.fields.home.city: "Ulm"}, home={})


class Versioned(pydantic.BaseModel):
    version: int = 2
    status: str = "new"
    cents: int = 0
    voucher: Voucher | None = None

    @pydantic.model_validator(mode="before")
    @classmethod
    def upgrade(cls, values):
        if values.get("version") == 1:
            return values | {"version": 2, "status": values["state"], "cents": values["euros"] * 100}
        return values


@dataclass
class Moved:
    status: str = "new"
    state: str | None = None

    def __post_init__(self) -> None:
        if self.state is not None:
            self.status, self.state = self.state, None


@pytest.mark.parametrize("kind", [Versioned, Moved])
def test_an_upgrade_by_the_class_does_not_undo_an_update(memory: pynori.Database, kind: type) -> None:
    stored, jobs = memory.collection("Jobs"), memory.collection(kind, "Jobs")
    old = {"version": 1, "state": "new", "euros": 3, "voucher": {"amount": 1, "note": "kept"}}
    keys = [stored.put(old) for _ in range(3)]
    expected = jobs[keys[0]]
    expected.status = "done"
    jobs.update(keys[0], status="done")
    jobs.update(keys[1], lambda job: setattr(job, "status", "done"))
    assert jobs.where(jobs.fields.status == "new").claim(status="done") == expected
    assert list(jobs) == [expected] * 3
    assert all(job["voucher"]["note"] == "kept" for job in stored)


def test_an_update_does_not_store_what_a_validator_has_shown_before(memory: pynori.Database) -> None:
    @dataclass
    class Comment:
        body: str
        hidden: bool
        email: str
        notify: str = ""

        def __post_init__(self) -> None:
            self.body = "[removed]" if self.hidden else self.body
            self.notify = self.notify or self.email

    comments = memory.collection(Comment)
    keys = [memory.collection("Comments").put({"body": "text", "hidden": True, "email": "old"}) for _ in range(2)]
    comments.update(keys[0], hidden=False, email="new")
    with memory.session() as session:
        comment = session.get(Comment, keys[1])
        comment.hidden, comment.email = False, "new"
    assert list(comments) == [Comment("text", False, "new", "new")] * 2


def test_a_struct_with_another_tag_never_matches(memory: pynori.Database) -> None:
    class Click(msgspec.Struct, tag=True):
        at: int

    events = memory.collection("Clicks")
    events.put_many([{"type": "Click", "at": 1}, {"type": "Buy", "at": 2}, {"at": 3}])
    clicks = memory.collection(Click)
    early = clicks.where(clicks.fields.at < 10)
    assert (early.count(), early.sum(clicks.fields.at), clicks.where().delete()) == (2, 4, 2)
    assert [event["type"] for event in events] == ["Buy"]
