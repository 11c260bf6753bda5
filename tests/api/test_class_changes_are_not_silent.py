"""Unique fields, forward references, marks and subclasses, where a change of a class could lose something."""

import sys
from dataclasses import dataclass, make_dataclass
from typing import Annotated, Generic, Protocol, TypeVar

import pydantic
import pytest

import pynori
from pynori import Formerly, Migration, Rename
from pynori.errors import DuplicateValue

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")
T = TypeVar("T")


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
def test_a_rule_follows_a_former_name_at_the_first_write(memory, write):
    memory.collection("Items", unique=["sku"]).put_many([{"sku": "tea"}])
    memory.put("items/2", {"sku": "rum"})
    with pytest.raises(DuplicateValue):
        write(memory)
    assert [rule.fields for rule in memory.backend.unique_rules()] == [("sku",), ("code",)]


def test_a_rule_that_is_declared_after_the_first_write_follows_too(db):
    items = db.collection(Item)
    items.put(Item("tea"))
    db.collection("Items", unique=["sku"]).put({"sku": "rum"})
    for code in ("tea", "rum"):
        with pytest.raises(DuplicateValue):
            items.put(Item(code))


def test_a_change_of_case_never_deletes_the_old_rule(db):
    db.collection("Items", unique=["Code"]).put({"Code": "tea"})
    item = make_dataclass("Item", [("code", Annotated[str, Formerly("Code")])])
    db.collection(item).put(item("rum"))
    db.collection(item, unique=["code"]).put(item("gin"))
    assert [rule.fields for rule in db.backend.unique_rules()] == [("Code",), ("code",)]
    for code in ("tea", "rum", "gin"):
        with pytest.raises(DuplicateValue):
            db.collection(item, unique=["code"]).put(item(code))
    db.migrate([Migration("case", "Items", Rename("Code", "code"))])
    with pytest.raises(DuplicateValue):
        db.collection("Items").put({"code": "tea"})


def test_a_nested_combination_follows_a_former_name(memory):
    memory.collection("Offers", unique=[("item.price", "item.sku")]).put({"item": {"sku": "tea", "price": 1}})
    offer = make_dataclass("Offer", [("item", Item)])
    with pytest.raises(DuplicateValue):
        memory.collection(offer).put(offer(Item("tea", 1)))
    memory.collection(offer).put(offer(Item("tea", 2)))


def test_a_rename_of_a_unique_field_gives_no_warning_and_one_new_rule(db):
    db.collection("Items", unique=[("price", "sku")]).put({"sku": "tea", "price": 1})
    items = db.collection(Item)
    db.migrate([Migration("code", items, Rename("sku", "code"))])
    items.put(Item("rum"))
    db.collection(Item, unique=[("price", "code")])
    assert sorted(rule.fields for rule in db.backend.unique_rules()) == [("code", "price"), ("price", "sku")]


def test_a_model_that_was_opened_too_early_gets_its_former_names(memory, monkeypatch):
    class Early(pydantic.BaseModel):
        part: Annotated[Late | None, Formerly("piece")] = None  # noqa: F821

    with pytest.warns(RuntimeWarning, match="Early is not fully defined"):
        memory.collection(Early, "Rows")
    late = pydantic.create_model("Late", hits=(Annotated[int, Formerly("visits")], 0))
    monkeypatch.setattr(sys.modules[__name__], "Late", late, raising=False)
    memory.put("rows/1", {"piece": {"visits": 3}})
    assert memory.collection(Early, "Rows")[1].part.hits == 3


def test_local_models_that_only_the_outer_one_resolves_keep_names_and_marks(memory):
    class Outer(pydantic.BaseModel):
        inner: Inner

    class Inner(pydantic.BaseModel):
        leaf: Leaf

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


def test_a_delete_through_the_only_stored_subclass_does_not_warn(memory):
    clicks = memory.collection(Click, "Events")
    clicks.put(Click("bob"))
    assert clicks.where(clicks.fields.user == "bob").delete() == 1


def test_an_untyped_put_takes_neither_a_protocol_nor_type_arguments_for_a_lost_subclass(memory):
    @dataclass
    class HasUser(Protocol):
        user: str

    class Box(pydantic.BaseModel, Generic[T]):
        content: T

    memory.put("rows/1", make_dataclass("Row", [("event", HasUser)])(Event("ada")))
    memory.put("rows/2", pydantic.create_model("Row", box=(Box, ...))(box=Box[int](content=1)))


def test_an_untyped_put_marks_a_nested_subclass(memory):
    log = Log([Event("ada"), Click("bob", 2)])
    memory.put("logs/1", log)
    assert memory.collection(Log)[1] == log
