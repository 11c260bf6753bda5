"""Values of other classes reach their fields, and writes by condition spare the documents of other classes."""

from dataclasses import make_dataclass

import msgspec
import pyarrow
import pydantic
import pytest
from pydantic.alias_generators import to_camel

from pynori import errors, marked


class Camel(pydantic.BaseModel, alias_generator=to_camel):
    zip_code: int = 0


class Lean(msgspec.Struct, rename="kebab", omit_defaults=True):
    zip_code: int = 7


class Kebab(msgspec.Struct, rename="kebab"):
    zip_code: int = 0


Plain = make_dataclass("Plain", [("zip_code", int, 0)])
Request = msgspec.defstruct("Request", [("one", object), ("many", list)], rename="upper")


@pytest.mark.parametrize("target", [Plain, Camel, Kebab])
@pytest.mark.parametrize("given", [Camel(zipCode=7), Lean(), Plain(7), {"zip_code": 7}])
def test_a_given_value_reaches_its_field(memory, target, given):
    rows = memory.collection(target)
    wanted = rows[rows.put(given)]
    assert wanted.zip_code == 7
    assert rows[rows.put_many(pyarrow.table({"zip_code": [7]}))[0]] == wanted
    holder = make_dataclass("Holder", [("one", target), ("many", list[target])])
    if target is Camel:
        holder = pydantic.create_model("Holder", one=(target, ...), many=(list[target], ...))
    holders = memory.collection(holder)
    holders.put_many([{"one": given, "many": [given]}, Request(given, [given])])
    key = holders.put(holder(one=target(), many=[]))
    holders.update(key, one=given)
    holders.update(key, many=holders.fields.many.appending(given))
    assert list(holders) == [holder(one=wanted, many=[wanted])] * 3


def test_the_stored_name_wins(memory):
    rows = memory.collection(Camel)
    assert rows[rows.put({"zipCode": 1, "zip_code": 2})].zip_code == 1
    swapped = msgspec.defstruct("Swapped", ["zip_code", "other"], rename={"other": "zipCode"})
    assert rows[rows.put(swapped(2, 1))].zip_code == 1


def test_a_model_validator_gets_the_given_names(memory):
    class Offer(pydantic.BaseModel):
        price: int = pydantic.Field(alias="cents")

        @pydantic.model_validator(mode="before")
        @classmethod
        def convert(cls, data):
            return {"cents": data["price"] * 100} if "price" in data else data

    offers = memory.collection(Offer)
    offers.put_many([{"price": 3}, make_dataclass("Quote", ["price"])(3)])
    assert [offer.price for offer in offers] == [300, 300]


@pytest.mark.parametrize("item", [{"zip_code": 7}, Plain(7)])
def test_the_items_of_another_container_keep_their_names(memory, item):
    address = pydantic.create_model("Address", zip_code=(int, pydantic.Field(alias="zipCode")))
    holder = pydantic.create_model("Holder", items=(list[address] | list[type(item)], ...))
    holders = memory.collection(holder)
    assert holders[holders.put(holder(items=[item]))].items == [item]


def test_an_object_of_another_class_may_be_written_as_a_string(memory):
    class Code(pydantic.BaseModel):
        zip_code: int = 7

        @pydantic.model_serializer
        def write(self):
            return str(self.zip_code)

    holders = memory.collection(pydantic.create_model("Holder", place=(Camel | str, ...)))
    assert holders[holders.put({"place": Code()})].place == "7"


def test_a_misspelt_column_warns(memory):
    rows = memory.collection(Plain)
    table = pyarrow.table({"id": [rows.put(Plain())], "zipcode": [7]})
    with pytest.warns(RuntimeWarning, match="'zipcode' is not a field"):
        rows.put_many(table, id="id", original=rows.where().all())


def test_an_omitted_none_leaves_the_default(memory):
    patch = msgspec.defstruct("Patch", [("zip_code", int | None, None)], omit_defaults=True)
    rows = memory.collection(Plain)
    assert rows[rows.put(patch())] == Plain(0)


@pytest.mark.filterwarnings("ignore:an object of the unknown class")
def test_a_write_by_condition_spares_an_unknown_class(db):
    paper = make_dataclass("Paper", [("user", str)])
    invoice = make_dataclass("Invoice", [("paid", int, 0)], bases=(paper,))
    key = db.collection("Papers").put({"@class": "FormerBill", "user": "a", "paid": 1})
    papers = db.collection(paper, subclasses=[invoice])
    papers.put(invoice("z", paid=1))
    unpaid = papers.where(papers.fields.paid != 1)
    for write in (unpaid.delete, unpaid.limit(1).delete, lambda: unpaid.update(user="c")):
        with pytest.raises(errors.DocumentDoesNotFit, match="FormerBill"):
            write()
    assert unpaid.skip_invalid().delete() == 0
    assert unpaid.claim(user="c") is None
    assert papers.where(papers.fields.user == "a").update(user="b") == 1
    assert db.get(key) == {"@class": "FormerBill", "user": "b", "paid": 1}


def test_a_marked_sibling_is_no_view(memory):
    entry = make_dataclass("Entry", [("amount", int)])
    payment, refund = (marked(name)(make_dataclass(name, [], bases=(entry,))) for name in ("Payment", "Refund"))
    entries, payments = memory.collection(entry, "Rows"), memory.collection(payment, "Rows")
    entries.put_many([payment(100), refund(30)])
    assert payments.where().sum(payments.fields.amount) == 100
    assert payments.where().update(amount=0) == payments.where().delete() == 1
    assert list(entries) == [refund(30)]


def test_the_validator_of_a_parent_gets_the_given_names_of_a_nested_object(memory):
    class Price(pydantic.BaseModel):
        amount: int = pydantic.Field(alias="cents")

    class Offer(pydantic.BaseModel):
        price: Price

        @pydantic.field_validator("price", mode="before")
        @classmethod
        def convert_euros(cls, price):
            return {"cents": price["amount"] * 100} if "amount" in price else price

    offers = memory.collection(Offer)
    with pytest.warns(RuntimeWarning, match="price names a field by its attribute"):
        assert offers[offers.put({"price": {"amount": 3}})].price.amount == 300
