"""What is put is what is read, and a write changes nothing but what it was told to."""

import enum
import json
import math
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated
from uuid import uuid4

import numpy as np
import pandas as pd
import polars as pl
import pydantic
import pytest
from numpy.typing import NDArray

import pynori
from pynori import errors
from tests.api.shop import Order, Product

EXACT = b'"exact":12345678901234567890.12'


def test_an_update_writes_only_what_was_changed(db: pynori.Database) -> None:
    """In both spellings of `update`, and in a session; at any depth, and in the metadata."""
    metadata = b'"@metadata":{"@collection":"Users","By":1.10}'
    db.put("users/1", b'{%b,"prefs":{"dark":true,"zoom":1.50},"list":[{"a":2.50},1],%b}' % (EXACT, metadata))
    users = db.collection("Users")
    for update in (db.update, users.update):
        for accident in (
            lambda user: user.pop("prefs"),
            lambda user: user.setdefault("x", {}),
            lambda user: user.get("x", {}),
        ):
            with pytest.raises(errors.InvalidArgument, match="a part of the document"):
                update("users/1", accident)
        with pytest.raises(errors.ConcurrencyError):
            update("users/1", n=4, expected_change_vector="A:9-aaaaaaaaaaaaaaaaaaaaaA")
        update("users/1", n=1, expected_change_vector=users.get_versioned(1)[1])
        update("users/1", {"n": 2})
        update("users/1", lambda user: {**user, "n": 3})
        update("users/1", lambda user: user["prefs"].update(dark=False))
        update("users/1", lambda user: user["list"].insert(0, 0))
    with db.session() as session:
        session.get("Users", 1)["prefs"]["dark"] = None
    text = db.get_json("users/1")
    assert all(part in text for part in (EXACT, b'{"dark":null,"zoom":1.50}', b'[0,0,{"a":2.50},1]', b'"By":1.10'))
    assert users[1].keys() == {"exact", "prefs", "list", "n"}


def test_validators_do_not_rewrite_other_fields(db: pynori.Database) -> None:
    class User(pydantic.BaseModel):
        name: str
        password: Annotated[str, pydantic.AfterValidator(lambda text: f"h({text})")]

    @dataclass
    class Line:
        price: int
        total: int = 0
        seen: str = ""

        def __post_init__(self) -> None:
            self.total, self.seen = 2 * self.price, str(uuid4())

    users, lines = db.collection(User), db.collection(Line)
    with pytest.raises(errors.DocumentDoesNotFit, match="`password`"):
        users.put(User(name="a", password="x"))
    db.put("users/1", {"name": "a", "password": "h(x)"})
    users.update(1, name="b")
    with db.session() as session:
        session.get(User, 1).name = "c"
    assert db.get("users/1") == {"name": "c", "password": "h(x)"}
    db.put("lines/1", {"price": 1, "total": 2, "seen": "then"})
    lines.update(1, price=2)
    assert db.get("lines/1") == {"price": 2, "total": 4, "seen": "then"}
    lines.update(1, lambda line: replace(line, price=3))
    assert db.get("lines/1") == {"price": 3, "total": 6, "seen": "then"}


def test_a_generated_id_replaces_nothing(db: pynori.Database, connect) -> None:
    """Whoever has stored the document, and however the new one is written."""
    things, other = db.collection("Things"), connect()

    def in_batch() -> None:
        with db.batch() as batch:
            things.put({}, batch=batch)

    def in_session() -> None:
        with db.session() as session:
            session.put({}, collection=things)

    for write in (lambda: things.put({}), lambda: things.put_many([{}, {}]), in_batch, in_session):
        number, tag = things.key_of(things.put({})).split("-")
        other.put(taken := f"things/{int(number) + 1}-{tag}", {"kept": True})
        write()
        assert things[taken] == {"kept": True}
    assert len(things) == 13


def test_short_keys_and_natural_ids(db: pynori.Database) -> None:
    @dataclass
    class Link:
        id: str

    things, links, unique = db.collection("Things"), db.collection(Link), uuid4()
    assert things.put_many([{"sku": "A1"}], id="sku") == ["things/A1"] == [things.put({"n": 1}, id="A1")]
    assert things.put({}, id="B2") == "things/B2" == things.put_many([{"sku": "B2"}], id="sku")[0]
    things.put({"n": 2}, id=unique)
    assert things.get("A1") == db.session().get(things, "A1") == {"n": 1} and "A1" in things and len(things) == 3
    assert things.get_many([str(unique), "B2", "C3"]) == [{"n": 2}, {"sku": "B2"}, None]
    key = things.key_of(things.put({"n": 3}))
    assert "/" not in key and things.update(key, n=4) == {"n": 4} and things.delete(key)
    for write in (
        lambda: links.put(Link("links/docs/")),
        lambda: links.put_many([Link("xY"), Link("Xy")]),
    ):
        with pytest.raises(errors.InvalidArgument):
            write()
    assert len(links) == 0

    class Color(enum.StrEnum):
        RED = "colors/red"

    db.put(Color.RED, {"name": type("Safe", (str,), {})("red")})
    assert db.get(np.str_("colors/red")) == db.collection("Colors").get(Color.RED) == {"name": "red"}


def test_a_batch_ends_once(db: pynori.Database) -> None:
    with db.batch() as batch:
        pass
    with pytest.raises(errors.InvalidArgument, match="already committed"):
        db.collection("Things").put({}, batch=batch)


def test_decimals_keep_their_places_and_compare(db: pynori.Database) -> None:
    class Payment(pydantic.BaseModel):
        amount: Decimal

    payments, amounts = db.collection(Payment), [Decimal("0.10"), Decimal("0.20"), Decimal(100) / 3]
    ids = payments.put_many(Payment(amount=each) for each in amounts)
    db.put("payments/x", {"amount": Decimal("19.90")})
    assert [str(each.amount) for each in payments.get_many([*ids, "x"])] == [*map(str, amounts), "19.90"]
    P = payments.fields
    assert payments.count("amount > 10") == 2 and str(payments.where(P.amount < 1).sum(P.amount)) == "0.30"
    assert str(payments.increment("x", amount=Decimal("0.10")).amount) == "20.00"
    assert payments.where(P.amount < 1).update(amount=Decimal("1.00")) == 2 and str(payments[ids[0]].amount) == "1.00"


def test_parameters_mean_what_they_say(db: pynori.Database) -> None:
    things = db.collection("Things")
    things.put_many([{"n": 5}, {"n": None}, {"n": 2**64 - 2}])
    assert things.count("n < $x", x=math.inf) == things.count("n > $x", x=-np.inf) == 2
    assert things.count("n between 0 and $x", x=Decimal("Infinity")) == things.count("n < $x", x=10**30) == 2
    assert things.count("n = $x", x=math.inf) == things.count("n in ($x)", x=[math.inf]) == 0
    for value in (math.nan, 2**64 - 1, [10**30]):
        with pytest.raises(errors.InvalidArgument):
            things.count("n in ($x)", x=value)


def test_queries_know_the_class(db: pynori.Database) -> None:
    """Its aliases, its defaults for documents that lack a field, and the names that it lacks."""

    class Item(pydantic.BaseModel):
        unit_price: int = pydantic.Field(alias="unitPrice")
        active: bool = True
        note: str | None = None
        tags: list[str] = ["new"]

    items = db.collection(Item)
    db.put("items/old", {"unitPrice": 5})
    items.put({"unitPrice": "7", "active": False, "note": "a", "tags": [], "stray": 1}, id=1)
    assert db.get("items/1") == {"unitPrice": 7, "active": False, "note": "a", "tags": []}
    assert items.query("unit_price > 1 order by unit_price desc select unit_price") == [
        {"unit_price": 7},
        {"unit_price": 5},
    ]
    for condition in ("active = true", "note = null", "active != false", "tags = 'NEW'", "true and not active = false"):
        assert items.query(condition).ids == ["items/old"], condition
    assert items.query("note != null").ids == items.query("active = $no", no=False).ids == ["items/1"]
    assert db.session().query(Item, "active = true").ids == items.where(items.fields.tags.contains("new")).all().ids
    with pytest.warns(errors.UnknownFieldWarning, match="Did you mean 'unit_price'"):
        items.query("unit_prise > 1")


def test_a_document_that_does_not_fit_can_be_repaired(db: pynori.Database) -> None:
    products, misfits = db.collection(Product), []
    db.put("products/1", {"name": "Tea", "price": "cheap"})
    products.put(Product("Tofu", 2))
    assert list(products.scan(on_error=misfits.append)) == [Product("Tofu", 2)]
    assert products.update(misfits[0].document_id, price=1) == Product("Tea", 1)


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_a_round_trip_changes_only_the_changed_column(db: pynori.Database, library: str) -> None:
    things = db.collection("Things")
    rest = [
        b'"code":1,"big":%d,"at":"2026-01-02T01:00:00+01:00","o":{},"l":[1,"a"],"s":{"a":1.50},%b' % (2**60 + 1, EXACT),
        b'"code":"a","s":{"b":"x"},"day":"2026-01-02"',
    ]
    metadata = b'"@metadata":{"@collection":"Things","@expires":"2999-01-01T00:00:00Z"}'
    for id, text in zip(("things/1", "plain"), rest, strict=True):
        db.put(id, b'{"price":2,%b,%b}' % (text, metadata))
    if library == "pandas":
        frame = things.query().to_pandas().assign(price=lambda frame: frame.price * 2)
    else:
        frame = pl.DataFrame(things.query()).with_columns(pl.col("price") * 2).lazy()
    ids = [thing.id for thing in things.query()]  # shards have their own order for a query that names none
    assert sorted(ids) == ["plain", "things/1"]
    assert things.put_many(frame, id="id", overwrite=True) == ids and len(things) == 2
    for id, text in zip(("things/1", "plain"), rest, strict=True):
        assert db.get_json(id).startswith(b'{"price":4,%b,"@metadata"' % text) and "@expires" in things[id].metadata


def test_a_frame_keeps_its_index_and_its_objects(memory: pynori.Database) -> None:
    def stored(frame: pd.DataFrame) -> list[object]:
        rows = memory.collection("Rows")
        return rows.get_many(rows.put_many(frame))

    assert stored(pd.DataFrame({"v": [1]}, pd.date_range("2026-01-01", periods=1))) == [
        {"index": "2026-01-01T00:00:00", "v": 1}
    ]
    assert stored(pd.DataFrame({"y": [1, 2], "v": 0}).set_index("y")) == [{"y": 1, "v": 0}, {"y": 2, "v": 0}]
    assert stored(pd.DataFrame({"v": [pd.Period("2026-01")]}, ["tea"])) == [{"index": "tea", "v": "2026-01"}]
    assert stored(pd.DataFrame({"v": [1, "a", 2**70, None]})) == [{"v": each} for each in (1, "a", 2**70, None)]
    assert stored(pd.DataFrame({"v": [pd.Timedelta(hours=1)]})) == [{"v": "PT3600S"}]


def test_the_table_has_the_schema_of_the_class(memory: pynori.Database) -> None:
    @dataclass
    class Row:
        name: str
        n: int | None = None
        weight: float = 1
        amount: Decimal = Decimal("0.50")
        day: date | None = None
        orders: list[Order] = field(default_factory=list)

    rows = memory.collection(Row)
    types = ["large_string", "large_string", "int64", "double", "decimal", "date32", "list<item: struct<product"]
    for _ in range(2):
        table = rows.query().to_arrow()
        assert all(str(each.type).startswith(name) for each, name in zip(table.schema, types, strict=True)), (
            table.schema
        )
        memory.put("rows/1", {"name": "2026-01-02"})
        rows.put(Row("2026-01-03", 2**60 + 1, amount=Decimal("19.90")), id=2)
    frame = rows.query().to_pandas()
    assert frame.n.dtype == "Int64" and frame.n[1] == 2**60 + 1 and list(map(str, frame.amount)) == ["0.50", "19.90"]
    rows.put_many(frame.assign(name="x"), id="id", overwrite=True)
    assert memory.get("rows/1") == {"name": "x"} and str(rows[2].amount) == "19.90"


def test_timestamps_beyond_nanoseconds_do_not_wrap_around(memory: pynori.Database) -> None:
    times = ["0001-01-01T00:00:00.0000000", "2300-01-01T00:00:00.0000010", "9999-12-31T23:59:59.9999999"]
    memory.collection("Rows").put_many({"six": times[at % 2], "seven": each} for at, each in enumerate(times))
    table = memory.query("from Rows").to_arrow()
    assert table["six"].to_pylist()[:2] == [datetime.min, datetime(2300, 1, 1, microsecond=1)]
    assert table["seven"].to_pylist() == times


def test_a_long_decimal_parameter_keeps_its_digits(db: pynori.Database) -> None:
    db.put("users/1", {"n": 1})
    results = db.query("from Users as u select { exact: $p }", p=Decimal("12345678901234567890.12"))
    assert EXACT in b"".join(results.texts())


def test_a_key_names_one_document_however_it_is_spelt(db: pynori.Database) -> None:
    things, unique = db.collection("Things"), uuid4()
    for first, second in ((str(unique), unique), ("7", 7), (8, "8")):
        id = things.put({"n": 1}, id=first)
        assert things.get(second) == db.session().get(things, second) == {"n": 1}
        assert things.put({"n": 2}, id=second) == id == things.put_many([{"key": second}], id="key")[0]
        assert things.increment(second, n=1)["n"] == 1 and len(things) == 1 and things.delete(second)
    db.put("9", {}, collection="Others")
    assert things.put({}, id=9) == "things/9" == things.put({}, id="9") and "9" in db


def test_long_decimals_are_compared_by_all_their_digits(db: pynori.Database) -> None:
    @dataclass
    class Bill:
        amount: Decimal

    bills, amounts = db.collection(Bill), [Decimal(100) / 3, Decimal("33.333333333333336")]
    amounts += [Decimal("12345678901234567890.12"), Decimal("12345678901234567890.13")]
    bills.put_many(map(Bill, amounts))
    P = bills.fields
    for at, amount in enumerate(amounts * 2):  # a query that comes again gets a prepared plan
        assert bills.query("amount = $a", a=amount) == bills.where(P.amount.is_in([amount, 1])).all() == [Bill(amount)]
        assert bills.where(P.amount < amount).count() == at % 4 and bills.where(P.amount != amount).count() == 3
    assert [bills.count("amount = 12345678901234567890.12") for _ in range(3)] == [1, 1, 1]
    assert bills.where(P.amount == amounts[2]).delete() == 1


def test_strings_that_look_like_times_are_equal_as_strings(db: pynori.Database) -> None:
    @dataclass
    class Label:
        code: str = "2026-01-01"

    labels = db.collection(Label)
    codes = ["2026-01-01T00:00:00", "2026-01-01T01:00:00+01:00", "01:00:00", "01:00:00.0000000", "2026-01-01"]
    labels.put_many(map(Label, codes))
    P = labels.fields
    for code in codes:
        assert labels.where(P.code == code).all() == labels.where(P.code.is_in([code, "x"])).all() == [Label(code)]
        assert labels.where(P.code != code).count() == 4
    db.put("labels/old", {})
    assert labels.where(P.code == codes[-1]).delete() == 2


def test_rows_are_json_and_mistakes_have_a_message(memory: pynori.Database) -> None:
    products = memory.collection(Product)
    products.put(Product("Tea", 1))
    assert json.dumps({"rows": list(products.query("select name"))}) == '{"rows": [{"name": "Tea"}]}'
    with pytest.raises(TypeError, match="not JSON serializable"):
        json.dumps(products.query())
    assert products.query("select count()")[0]["Count"] == 1
    with pytest.raises(errors.InvalidArgument, match="Did you mean 'price'"):
        products.update("missing", prise=1)
    with pytest.raises(errors.DocumentDoesNotFit, match="price"):
        products.where(products.fields.price > 9).update(price="cheap")

    class Stock(pydantic.BaseModel):
        count: int

    with pytest.raises(errors.DocumentDoesNotFit, match="count"):
        memory.collection(Stock).where().update(count="many")
    assert memory.collection(Stock).where().update(count="5") == 0


def test_the_column_of_an_array_has_its_dtype(memory: pynori.Database) -> None:
    @dataclass
    class Sample:
        levels: NDArray[np.float32]

    samples = memory.collection(Sample)
    for count in (0, 2, 1_500):
        samples.put_many([Sample(np.array([0.1, np.nan], np.float32))] * count)
        assert str(samples.query().to_arrow()["levels"].type) == "list<item: float>"
    samples.put_many(samples.query("limit 1").to_pandas(), id="id")
    assert samples[samples.query("limit 1").ids[0]].levels[0] == np.float32(0.1)
    samples.put(Sample(np.ones((2, 2), np.float32)), id="matrix")
    assert samples.query("id() = 'samples/matrix'").to_arrow()["levels"].to_pylist() == [[[1, 1], [1, 1]]]
