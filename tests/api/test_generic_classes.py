"""Reads, conditions and writes agree on the class behind a type variable, a `NewType` or an alias."""

from dataclasses import dataclass, make_dataclass
from types import new_class
from typing import Annotated, Generic, NewType, TypeAliasType, TypeVar

import attrs
import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

import pynori
from pynori import Formerly
from pynori.errors import InvalidArgument, InvalidQuery

T = TypeVar("T")
U = TypeVar("U")
BASES = {"pydantic": (pydantic.BaseModel,), "msgspec": (msgspec.Struct,), "typed dict": (TypedDict,)}
DECORATORS = {"dataclass": dataclass, "attrs": attrs.define, "pydantic dataclass": pydantic.dataclasses.dataclass}
Balance = Annotated[int, Formerly("credit")]


def define(library, name, fields, *bases, generic=None, **defaults):
    bases = (bases or BASES.get(library, ())) + ((Generic[generic],) if generic else ())
    namespace = {"__annotations__": fields, "__module__": __name__, **defaults}
    model = new_class(name, bases, {}, lambda body: body.update(namespace))
    return DECORATORS[library](model) if library in DECORATORS else model


def wrap(library, wrapper, account):
    variable = TypeVar("variable", bound=account) if wrapper == "bound" else T
    box = define(library, "Box", {"item": variable}, generic=variable)
    match wrapper:
        case "bound":
            return box
        case "argument":
            return box[account]
        case "base":
            return define(library, "Crate", {}, box[account])
        case "two bases":
            return define(library, "Chest", {}, define(library, "Crate", {}, box[U], generic=U)[account])
        case "new type":
            return NewType("Crate", box[NewType("Savings", account)])
    return TypeAliasType("Crate", box[account])


@pytest.mark.parametrize("wrapper", ["argument", "base", "two bases", "bound", "new type", "alias"])
@pytest.mark.parametrize(
    ("library", "inner"),
    [(library, library) for library in (*DECORATORS, "pydantic", "msgspec")]
    + [("dataclass", "pydantic"), ("pydantic", "dataclass"), ("typed dict", "dataclass")],
)
def test_former_names_and_defaults_apply_within_a_wrapper(memory, library, inner, wrapper):
    account = define(inner, "Account", {"balance": Balance, "active": bool}, balance=0, active=True)
    rows = memory.collection(make_dataclass("Row", [("box", wrap(library, wrapper, account))]))
    stored = memory.collection("Rows")
    id, _ = stored.put_many([{"box": {"item": {"credit": 5}}}, {"box": {"item": {}}}])
    box = rows[id].box
    assert (box["item"] if library == "typed dict" else box.item) == account(balance=5)
    item = rows.fields.box.item
    assert rows.where(item.balance == 5).count() == rows.where("box.item.balance = 5").count() == 1
    assert rows.where(item.active == True).count() == 2  # noqa: E712
    assert rows.where(~(item.balance > 0)).delete() == 1
    rows.put(rows[id], id=id)
    assert stored[id]["box"]["item"]["balance"] == 5


def test_each_use_of_a_generic_class_has_its_own_arguments(memory):
    account = make_dataclass("Account", [("balance", Balance, 0)])
    box = define("dataclass", "Box", {"item": T}, generic=T)
    crate = define("dataclass", "Crate", {}, box[U], generic=U)
    row = make_dataclass("Row", [("a", box[Annotated[int, []]]), ("b", box[account]), ("c", box[int] | box[str])])
    rows = memory.collection(row)
    rows.set_schema()
    value = row(box(1), crate(account(5)), box("c"))
    assert rows[rows.put(value)] == value
    assert rows.where().all().to_arrow()["b"][0].as_py()["item"] == {"balance": 5}


@pytest.mark.parametrize(
    "kind", [NewType("Money", Balance), TypeAliasType("Old", Annotated[T, Formerly("credit")], type_params=(T,))[int]]
)
def test_formerly_is_found_behind_the_name_of_a_type(memory, kind):
    id = memory.collection("Rows").put({"credit": 5})
    assert memory.collection(make_dataclass("Row", [("balance", kind, 0)]))[id].balance == 5
    with pytest.raises(InvalidArgument, match="whole field"):
        memory.collection(make_dataclass("Row", [("balances", list[kind])]))


def test_formerly_refuses_a_path():
    with pytest.raises(InvalidArgument, match="migration"):
        Formerly("address.city")


@pytest.mark.parametrize("library", [*DECORATORS, "pydantic", "msgspec"])
def test_objects_keep_their_class_within_an_object_of_another_class(memory, library):
    pay = define(library, "Pay", {"amount": int})
    card = define(library, "Card", {"digits": str}, pay)
    twin = define(library, "Twin", {"amount": int, "digits": str})
    value = card(amount=1, digits="42")
    for given in (pay, card, twin | card, T):
        request = define(library, "Request", {"pay": given})(pay=value)
        for wanted in (pay, card, twin | card):
            orders = memory.collection(define(library, "Order", {"pay": wanted}))
            assert orders[orders.put(request)].pay == value
        unrelated = memory.collection(define(library, "Order", {"pay": twin}))
        assert unrelated[unrelated.put(request)].pay == twin(amount=1, digits="42")


@pytest.mark.parametrize("names", [["credit"], ["balance"], ["balance", "credit"]])
@pytest.mark.parametrize("is_first", [True, False])
def test_rql_does_not_apply_a_former_name_to_another_class(memory, names, is_first):
    card = make_dataclass("Card", [("balance", Balance, 0)])
    bank = make_dataclass("Bank", [(name, int, 0) for name in names])
    rows = memory.collection(card | bank if is_first else bank | card, "Rows")
    rows.put(card(9))
    memory.collection("Rows").put({"@class": "Bank", "credit": 9})
    assert rows.where(rows.fields.balance == 9).count() == 1
    with pytest.raises(InvalidQuery, match="former name"):
        rows.where("balance = 9").delete()


def test_the_mark_of_a_generic_model_outlasts_the_name_of_its_argument(memory):
    box = define("pydantic", "Box", {"item": T}, generic=T)
    old = pynori.marked("debit")(define("pydantic", "Debit", {}))
    new = pynori.marked("debit", formerly=["Debit"])(define("pydantic", "Charge", {}))
    id = memory.collection(box[int] | box[old], "Rows").put(box[old](item=old()))
    assert memory.get(id)["@class"] == "Box[debit]"
    memory.collection("Rows").put({"@class": "Box[Debit]", "item": {}})
    assert list(memory.collection(box[int] | box[new], "Rows")) == [box[new](item=new())] * 2


def test_a_subclass_may_hold_its_base_with_a_larger_argument(memory):
    term = define("dataclass", "Term", {"value": T}, generic=T)
    first = define("dataclass", "First", {"of": term[list[T]]}, term[T])
    row = make_dataclass("Row", [("term", term[int])])
    rows = memory.collection(row)
    rows.put_many([row(term(1)), row(first(2, term([2])))])
    assert [term["value"] for term in rows.where().all().to_arrow()["term"].to_pylist()] == [1, 2]
