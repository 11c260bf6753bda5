"""A column of a table that no field of the class reads."""

import warnings
from dataclasses import dataclass
from typing import Annotated, TypedDict

import msgspec
import pandas as pd
import pytest
from pydantic import AliasPath, BaseModel, BeforeValidator, Field, field_validator, model_validator


@dataclass
class Product:
    price: float = 0


class Plain(BaseModel):
    price: float = 0


class Converted(BaseModel):
    price: float = 0

    @model_validator(mode="before")
    @classmethod
    def read_cents(cls, row):
        return {"price": row["cents"] / 100} if "cents" in row else row


class Nested(BaseModel):
    price: float = Field(0, validation_alias=AliasPath("prices", 0))
    model_config = {"populate_by_name": True}


@pytest.mark.parametrize("options", [{}, {"id": "Sku"}, {"id": "Sku", "columns": ["Price"], "overwrite": True}])
@pytest.mark.parametrize("kind", [Product, Plain])
def test_a_misspelled_column_is_not_dropped_in_silence(memory, kind, options):
    frame = pd.DataFrame({"Sku": ["tea", "rice"], "Price": [4.5, 2.0]})
    with pytest.warns(RuntimeWarning, match="is not a field of .*, so new documents") as warned:
        memory.collection(kind).put_many(frame, **options)
    columns = [str(warning.message).split("'")[1] for warning in warned]
    assert columns == (["Price"] if options else ["Sku", "Price"])


@pytest.mark.parametrize("options", [{"overwrite": True}, {"columns": ["Price"]}])
def test_a_misspelled_column_is_not_added_in_silence(memory, options):
    products = memory.collection(Product)
    products.put(Product(1), id="tea")
    with pytest.warns(RuntimeWarning, match="'Price' is not a field of Product, but is stored"):
        products.put_many(pd.DataFrame({"sku": ["tea"], "Price": [4.5]}), id="sku", **options)


def test_columns_that_lose_nothing_give_no_warning(memory):
    products = memory.collection(Product)
    memory.put("products/tea", {"price": 1, "legacy": 1})
    with warnings.catch_warnings(action="error"):
        products.put_many(products.where().all().to_pandas().assign(legacy=2), id="id", overwrite=True)
        products.put_many(pd.DataFrame({"price": [2.0], "empty": [None]}))
        converted = memory.collection(Converted)
        (converted_id,) = converted.put_many(pd.DataFrame({"cents": [250]}))
        nested = memory.collection(Nested)
        (nested_id,) = nested.put_many(pd.DataFrame({"prices": [[2.5]]}))
    assert converted[converted_id].price == nested[nested_id].price == 2.5
    assert memory.get("products/tea")["legacy"] == 2


class Cat(msgspec.Struct, tag=True):
    name: str


class Dog(msgspec.Struct, tag=True):
    name: str


class Note(TypedDict):
    name: str


@pytest.mark.parametrize("kind", [Cat | Dog, Note])
def test_a_stored_column_that_is_not_a_field_gives_no_warning(memory, kind):
    with warnings.catch_warnings(action="error"):
        (id,) = memory.collection(kind, "Pets").put_many(pd.DataFrame({"name": ["Rex"], "type": ["Dog"]}))
    assert memory.get(id)["type"] == "Dog"


@dataclass
class Address:
    zip: str = ""


@dataclass
class Payment:
    address: Address | None = None
    stops: list[Address] | None = None


@dataclass
class Card(Payment):
    last4: str = ""


@pytest.mark.parametrize(
    ("columns", "path"),
    [
        ({"address.postcode": [None, "1"]}, "address.postcode"),
        ({"address": [None, {"postcode": "1"}]}, "address.postcode"),
        ({"stops": [[], [{"postcode": "1"}]]}, "stops.postcode"),
        ({"stops": [(), ({"postcode": "1"},)]}, "stops.postcode"),
        ({"address": [{"zip": "1"}, {"zip": "2", 7: "x"}]}, "address.7"),
        ({"last4": ["1234", "5678"]}, "last4"),
        ({"@class": ["Card", None], "last4": ["1234", "5678"]}, "last4"),
    ],
)
def test_no_nested_value_or_column_of_a_subclass_is_dropped_in_silence(memory, columns, path):
    with pytest.warns(RuntimeWarning, match=f"'{path}' is not a field") as warned:
        memory.collection(Payment).put_many(pd.DataFrame(columns))
    assert len(warned) == 1


def test_the_table_of_a_family_gives_no_warning(memory):
    objects = [Payment(Address("1")), Card(stops=[Address("2")], last4="1234")]
    payments = memory.collection(Payment, subclasses=[Card])
    payments.put_many(objects)
    copies = memory.collection(Payment, "Copies", subclasses=[Card])
    with warnings.catch_warnings(action="error"):
        copies.put_many(payments.query().to_pandas())
    assert list(copies) == objects


class Strict(BaseModel, extra="forbid"):
    item: Plain


def from_cents(item):
    return {"price": item["cents"] / 100} if isinstance(item, dict) and "cents" in item else item


class Converting(BaseModel):
    annotated: list[Annotated[Plain, BeforeValidator(from_cents)]]
    decorated: Plain
    _convert = field_validator("decorated", mode="before")(from_cents)


def test_a_nested_name_warns_unless_a_validator_gets_it(memory):
    with pytest.warns(RuntimeWarning, match="'item.cents' is not a field"):
        memory.collection(Strict).put_many(pd.DataFrame({"item": [{"cents": 250}]}))
    converting = memory.collection(Converting)
    with warnings.catch_warnings(action="error"):
        (id,) = converting.put_many(pd.DataFrame({"annotated": [[{"cents": 250}]], "decorated": [{"cents": 250}]}))
    assert converting[id].annotated[0].price == converting[id].decorated.price == 2.5
