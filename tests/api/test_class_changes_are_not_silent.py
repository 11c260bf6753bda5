"""Unique fields, forward references, marks and subclasses, where a change of a class could lose something."""

import sys
import uuid
from dataclasses import dataclass, make_dataclass
from typing import Annotated

import pydantic
import pytest

import pynori
from pynori import Formerly, Unique
from pynori.errors import DuplicateValue, InvalidArgument

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


@dataclass
class Item:
    code: Annotated[str, Formerly("sku")]
    price: int = 0


@dataclass
class Event:
    user: str


@dataclass
class Click(Event):
    times: int = 0


@dataclass
class Log:
    events: list[Event]


@pytest.mark.parametrize(
    "write",
    [
        lambda db: db.collection(Item).put(Item("tea")),
        lambda db: db.collection(Item).put_many([Item("tea")]),
        lambda db: db.collection(Item).update(2, code="tea"),
        lambda db: db.transaction(lambda session: session.put(Item("tea"))),
        lambda db: db.transaction(lambda session: session.update(Item, 2, code="tea")),
    ],
)
def test_a_unique_field_follows_a_rename_without_a_new_declaration(memory, write):
    stored = memory.collection("Items", unique=["sku"])
    stored.put({"sku": "tea"}, id=1)
    stored.put({"code": "rum"}, id=2)
    with pytest.raises(DuplicateValue):
        write(memory)
    with pytest.raises(DuplicateValue):
        stored.put({"code": "rum"})


def test_an_upsert_follows_a_renamed_rule_with_its_options(db):
    db.collection("Items", unique=[Unique("sku", ignore_case=True)]).put({"sku": "tea"}, id=1)
    assert db.collection(Item).upsert(Item("TEA", 2), on="code") == "items/1"
    with pytest.raises(InvalidArgument, match="no field 'sku'"):
        db.collection(Item, unique=["sku"])


def test_a_rule_that_cannot_follow_a_change_of_case_refuses_writes(memory):
    memory.collection("Items", unique=["Code"])
    item = make_dataclass("Item", [("code", Annotated[str, Formerly("Code")])])
    with pytest.raises(InvalidArgument, match="changes only the case"):
        memory.collection(item).put(item("tea"))


def test_a_nested_combination_follows_a_rename(memory):
    memory.collection("Offers", unique=[("shop", "item.sku")]).put({"shop": 1, "item": {"sku": "tea"}})
    offer = make_dataclass("Offer", [("shop", int), ("item", Item)])
    memory.collection(offer).put(offer(2, Item("tea")))
    with pytest.raises(DuplicateValue):
        memory.collection(offer).put(offer(1, Item("tea")))


@pytest.mark.parametrize("spell", [lambda token: str(token).upper(), lambda token: token.hex])
def test_a_unique_uuid_is_taken_in_another_spelling(memory, spell):
    token = uuid.UUID(int=0xABC)
    memory.collection("Tickets", unique=["token"]).put({"token": spell(token)})
    ticket = make_dataclass("Ticket", [("token", uuid.UUID)])
    tickets = memory.collection(ticket, unique=["token"])
    tickets.put(ticket(uuid.UUID(int=1)))
    with pytest.raises(DuplicateValue):
        tickets.put(ticket(token))


def test_a_model_that_was_opened_too_early_gets_its_former_names(memory, monkeypatch):
    class Early(pydantic.BaseModel):
        part: "Annotated[Late | None, Formerly('piece')]" = None  # noqa: F821

    with pytest.warns(RuntimeWarning, match="Early is not fully defined"):
        memory.collection(Early, "Rows")
    late = pydantic.create_model("Late", hits=(Annotated[int, Formerly("visits")], 0))
    monkeypatch.setattr(sys.modules[__name__], "Late", late, raising=False)
    memory.put("rows/1", {"piece": {"visits": 3}})
    assert memory.collection(Early, "Rows")[1].part.hits == 3


def test_local_models_that_only_the_outer_one_resolves_keep_names_and_marks(memory):
    class Outer(pydantic.BaseModel):
        inner: "Inner"

    class Inner(pydantic.BaseModel):
        leaf: "Leaf"

    class Leaf(pydantic.BaseModel):
        hits: Annotated[int, Formerly("visits")] = 0

    class Needle(Leaf):
        pass

    Outer.model_rebuild()
    memory.put("outers/1", {"inner": {"leaf": {"visits": 3}}})
    outers = memory.collection(Outer)
    outer = outers[1]
    assert outer.inner.leaf.hits == 3
    outer.inner.leaf = Needle()
    assert type(outers[outers.put(outer)].inner.leaf) is Needle


def test_rql_and_the_schema_honour_a_former_mark(memory):
    base = make_dataclass("Step", [("user", str)])
    pynori.marked("joined", formerly=["Created"])(joined := make_dataclass("Joined", [], bases=(base,)))
    steps = memory.collection(base)
    steps.set_schema()
    memory.put("steps/1", {"@class": "Created", "user": "ada"})
    steps.put(joined("bob"), id=2)
    steps.put(base("eve"), id=3)
    assert steps.count("'@class' = 'joined'") == steps.count("'@class' in ($marks)", marks=["Created"]) == 2
    assert steps.query("'@class' != $mark", mark="joined").ids == ["steps/3"]


def test_a_delete_through_a_subclass_warns_before_it_takes_objects_of_the_base(memory):
    memory.collection(Event).put_many([Event("ada"), Click("bob")])
    clicks = memory.collection(Click, "Events")
    assert clicks.where(clicks.fields.user == "bob").delete() == 1
    with pytest.raises(RuntimeWarning, match="may be objects of Event"):
        clicks.where().delete()
    with pytest.warns(RuntimeWarning):
        assert clicks.where().delete() == 1


def test_an_untyped_put_warns_of_a_nested_subclass_that_it_does_not_mark(memory):
    memory.put("logs/1", Log([Event("ada")]))
    with pytest.warns(RuntimeWarning, match="the Click in this Log is stored without its class"):
        memory.put("logs/1", Log([Click("ada")]))
