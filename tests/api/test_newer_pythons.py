"""What newer versions of Python do differently does not change what a program does."""

from functools import partial

import pydantic

import pynori
from pynori.api.migrations.fingerprints import fingerprint_of

MIGRATION = """
def add(amount: Undefined, document: Undefined) -> None:
    document["price"] += amount
"""
MODEL = """
class Product(pydantic.BaseModel):
    price: int
    _cache: Undefined = None
"""


def define(source: str) -> dict:
    names = {"__name__": __name__, "pydantic": pydantic}
    exec(source, names)
    return names


def test_a_migration_may_be_annotated_with_an_undefined_name() -> None:
    with pynori.open("mem://") as db:
        products = db.collection("Products")
        id = products.put({"price": 1})
        products.migrate(partial(define(MIGRATION)["add"], 2), name="raise prices")
        assert products[id]["price"] == 3


def test_a_private_attribute_may_be_annotated_with_an_undefined_name() -> None:
    model = define(MODEL)["Product"]
    with pynori.open("mem://") as db:
        products = db.collection(model)
        assert products[products.put(model(price=1))].price == 1


def test_the_fingerprint_of_a_lambda_is_the_same_in_every_version() -> None:
    assert (
        fingerprint_of(lambda item: item.update(price=item["price"] * 2 + 1_000, rank=2, stock=-1))
        == "e32193e3df0143ec"
    )
    assert fingerprint_of(lambda item: item["price"] * 2) != fingerprint_of(lambda item: item["price"] * 3)
