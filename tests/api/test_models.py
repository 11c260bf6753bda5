"""Objects come back as they were stored, and what a class does not know of a document stays."""

import enum
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, TypedDict
from uuid import UUID

import msgspec
import numpy as np
import pydantic
import pytest

import pynori
from pynori import errors
from pynori.documents.collection_names import plural
from tests.api.shop import Order, Product


class Color(enum.Enum):
    RED = "red"


VALUES = {
    "at": datetime(2026, 1, 2, 3, 4, 5, 6, UTC), "day": date(2026, 1, 2), "span": timedelta(hours=1),
    "amount": Decimal("19.90"), "long": Decimal("0.12345678901234567890123"), "uuid": UUID(int=7), "color": Color.RED,
    "data": b"abc", "path": Path("a/b"), "product": Product("Tea", 1), "large": 2**62 + 1,
}  # fmt: skip
TYPES = {name: Path if name == "path" else type(value) for name, value in VALUES.items()}


@pytest.mark.parametrize("model", [
    dataclass(type("Thing", (), {"__annotations__": TYPES})),
    msgspec.defstruct("Thing", list(TYPES.items()), forbid_unknown_fields=True, frozen=True),
    pydantic.create_model("Thing", __config__={"extra": "forbid"}, **{name: (t, ...) for name, t in TYPES.items()}),
    TypedDict("Thing", TYPES),
], ids=["dataclass", "msgspec", "pydantic", "typed dict"])  # fmt: skip
def test_values_come_back(memory: pynori.Database, model: Any) -> None:
    things = memory.collection(model)
    id = things.put(model(**VALUES))
    assert things.get(id) == model(**VALUES)
    for name in ("at", "day", "amount", "uuid", "color", "large"):
        assert things.query(f"{name} = $value", value=VALUES[name]).ids == [id], name
    assert things.count("amount > 3") == 1
    assert things.update(id, large=1) == things[id] == model(**VALUES | {"large": 1})


def test_the_field_id_is_the_id(memory: pynori.Database) -> None:
    @dataclass
    class User:
        id: int | None

    orders, order = memory.collection(Order), Order("tea")
    assert orders.put(order) == order.id == orders.put(order) == "orders/1-A"
    assert orders.query("id = $id", id=order.id) == [order]
    memory.put("orders/x", {"product": "tofu"})
    assert orders["orders/x"].id == "orders/x"
    users = memory.collection(User)
    assert users.put(User(7)) == "users/7" and users[7] == User(7)
    assert users.put(User(None)) == "users/1"
    for use in (
        lambda: users.put(User(7), id=8),
        lambda: users.update(7, id=8),
        lambda: memory.collection("Pages").put_many([{"path": "pages/docs/"}], id="path"),
    ):
        with pytest.raises(errors.InvalidArgument, match="the id"):
            use()


def test_an_update_keeps_what_it_does_not_know(memory: pynori.Database) -> None:
    """Other properties, metadata, and the digits that a float lacks."""
    exact = b'"weight":0.12345678901234567890123'
    memory.put("p", b'{"name":"Tea","price":1,%b,"@metadata":{"@collection":"Products","By":"Ada"}}' % exact)
    memory.collection(Product).update("p", price=2)
    changed = memory.collection("Products").update("p", name="Chai")
    with memory.session() as session:
        session.get(Product, "p").tags.append("hot")
    assert exact in memory.get_json("p") and changed.change_vector.startswith("A:3-")
    assert memory.get("p").metadata["By"] == "Ada" and memory.collection(Product)["p"] == Product("Chai", 2, ["hot"])


def test_an_update_keeps_excluded_and_nested_properties(memory: pynori.Database) -> None:
    class Cart(pydantic.BaseModel):
        n: int
        lines: list[Order]
        secret: str = pydantic.Field("", exclude=True)

    memory.put("carts/1", stored := {"n": 1, "lines": [{"product": "tea", "gift": True}], "secret": "x"})
    carts = memory.collection(Cart)
    carts.update(1, n=2)
    assert memory.get("carts/1") == stored | {"n": 2}
    carts.update(1, lambda cart: cart.lines.clear())
    assert carts[1].lines == []
    with pytest.raises(errors.InvalidArgument, match="excludes"):
        carts.update(1, secret="y")


def test_a_part_does_not_replace_its_document(memory: pynori.Database) -> None:
    users = memory.collection("Users")
    id = users.put({"name": "Ada", "homes": [{"city": "Ulm"}]})
    for change in (lambda user: user["homes"].pop(), lambda user: user.setdefault("likes", {})):
        with pytest.raises(errors.InvalidArgument, match="a part of the document"):
            users.update(id, change)
    assert users.update(id, lambda user: user | {"homes": []}) == users[id] == {"name": "Ada", "homes": []}


def test_an_alias_loses_no_value(memory: pynori.Database) -> None:
    def model(by_name: bool = False, **aliases: Any) -> Any:
        field = int, pydantic.Field(0, **aliases)
        inner = pydantic.create_model("Inner", __config__={"populate_by_name": by_name}, n=field)
        return pydantic.create_model("Outer", inner=(list[inner] | None, None))

    for losing in (model(serialization_alias="N"), model(validation_alias="N")):
        with pytest.raises(errors.InvalidArgument, match=r"Inner\.n is written"):
            memory.collection(losing).put(losing())
    both = pydantic.AliasChoices("n", "N")
    for good in (model(alias="N"), model(True, validation_alias="N"), model(validation_alias=both)):
        things = memory.collection(good)
        assert things[things.put(good(inner=[{"N": 3}]))].inner[0].n == 3


def test_what_could_not_be_read_again_is_refused(memory: pynori.Database) -> None:
    class Login(pydantic.BaseModel):
        password: pydantic.SecretStr

    products = memory.collection(Product)
    id = products.put({"name": "Tea", "price": np.float32(1.5), "tags": np.array(["hot"])})
    for words, use in (
        ("price", lambda: products.put(Product("Tea", "19"))),
        ("price", lambda: products.put(Product("Tea", float("nan")))),
        ("name", lambda: products.put(Order("tea"))),
        ("no field 'prize'", lambda: products.update(id, prize=1)),
        ("must return None", lambda: products.update(id, lambda product: product.price + 1)),
        ("SecretStr", lambda: memory.collection(Login).put(Login(password="x"))),
        ("must be a dataclass", lambda: memory.collection(Color)),
        ("a name or a class", lambda: memory.collection(Product("Tea", 1))),
        ("got a list", lambda: products.put([])),
        ("got a dict", lambda: products.put_many({"name": "Tea"})),
        ("row 2", lambda: products.put_many([Product("Tea", 1), {}])),
    ):
        with pytest.raises(errors.InvalidArgument, match=words):
            use()
    assert list(products) == [Product("Tea", 1.5, ["hot"])]


def test_plurals() -> None:
    names = "Product Company Day Address Box SalesPerson Human Settings Status Analysis"
    expected = "Products Companies Days Addresses Boxes SalesPeople Humans Settings Statuses Analyses"
    assert " ".join(map(plural, names.split())) == expected
