"""Field expressions, changes by condition, increments, expiry, transactions, unique fields and migrations."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import date, timedelta

import pydantic
import pytest

import pynori
from pynori import errors
from tests.api.contract.conftest import NAMES
from tests.api.shop import Order
from tests.waiting import wait_until


@dataclass
class Maker:
    city: str


@dataclass
class Item:
    sku: str
    price: float = 1
    stock: int = 0
    tags: list[str] = field(default_factory=list)
    maker: Maker | None = None
    added: date | None = None
    active: bool = True


ITEMS = [
    Item("tea", 4, 3, ["tea"], Maker("Ulm"), date(2026, 1, 1)), Item("Tea", 9.5, 0, ["tea", "hot"]),
    Item("tofu", 20, 0, [], Maker("Bern"), date(2026, 2, 1)),
]  # fmt: skip


def test_selections(db: pynori.Database) -> None:
    items = db.collection(Item)
    items.put_many(ITEMS)
    P, (tea, big, tofu) = items.fields, ITEMS
    assert list(items.where(P.price < 10, P.tags.contains("tea")).order_by(-P.price).limit(20)) == [big, tea]
    for condition, expected in (
        (P.sku == "Tea", [big]), (P.sku.equals_ignoring_case("TEA"), [tea, big]), (P.sku.startswith("t"), [tea, tofu]),
        ((P.stock > 0.5) | (P.maker.city == "Bern"), [tea, tofu]), (~P.sku.is_in(["tea", "tofu"]), [big]),
        (P.added == None, [big]), (P.added.between(date(2026, 1, 2), date(2026, 3, 1)), [tofu]),  # noqa: E711
        (P.sku.is_in([]), []), ("price > 9 and sku != '$p0'", [big, tofu]),
    ):  # fmt: skip
        assert items.where(condition).order_by(P.price).all() == expected, condition
    every = items.where()
    assert every.order_by(P.price).offset(1).first() == big and every.offset(1).limit(5).count() == 2
    assert (every.sum(P.price), every.sum(P.stock), every.avg(P.stock), every.min(P.price)) == (33.5, 3, 1, 4)
    assert (every.max(P.added), every.min(P.sku), every.max(P.maker.city)) == (date(2026, 2, 1), "Tea", "Ulm")
    none = items.where("price > $x", x=99)
    assert (none.sum(P.stock), none.avg(P.price), none.max(P.price), none.first(), bool(none)) == (
        0,
        None,
        None,
        None,
        False,
    )
    assert items.where(P.stock == 3).select(P.sku, P.maker.city) == [{"sku": "tea", "maker.city": "Ulm"}]
    db.put("items/old", {"sku": "old"})
    assert (every.sum(P.price), every.min(P.price)) == (34.5, 1)


def test_mistakes_fail_early(memory: pynori.Database) -> None:
    items = memory.collection(Item)
    P = items.fields
    for mistake in (
        lambda: P.prise, lambda: P.maker.town, lambda: P.price < "cheap", lambda: P.sku == 5, lambda: P.tags == "tea",
        lambda: P.tags.contains(1), lambda: P.sku.contains("t"), lambda: P.price.startswith("1"), lambda: P.active == 1,
        lambda: items.where(True), lambda: items.where(sku="tea"), lambda: items.where().order_by("price"),
        lambda: items.where().update(prise=1), lambda: items.increment(1, stock=0.5), lambda: items.increment(1, sku=1),
        lambda: memory.collection(Item, unique=["name"]), lambda: items.upsert(ITEMS[0], on="sku"),
    ):  # fmt: skip
        with pytest.raises(errors.InvalidArgument):
            mistake()
    with pytest.raises(TypeError, match="between"):
        assert 1 < P.price < 2


def test_changes_by_condition(db: pynori.Database) -> None:
    items = db.collection(Item)
    items.put_many(Item(f"n{number}", stock=number % 2) for number in range(1_100))
    db.put("items/old", b'{"sku":"old","weight":1.10,"@metadata":{"@collection":"Items","By":"Ada"}}')
    P = items.fields
    with pytest.raises(errors.DocumentDoesNotFit, match="price"):
        items.where().update(price="cheap")
    assert items.where(P.stock == 0).update(active=False, maker=Maker("it's")) == 551 == items.count("active = false")
    assert b'"weight":1.10' in db.get_json("items/old") and db.get("items/old").metadata["By"] == "Ada"
    assert items.where(P.stock == 1).update(price=10.0) == 550 and items.where(P.price > 1).first().price == 10
    assert items.where(P.maker.city == "it's").order_by(P.sku).limit(50).delete() == 50
    assert items.where(P.stock == 7).delete() == items.where(P.stock == 7).update(stock=1) == 0
    assert items.where().delete() == 1_051 and len(items) == 0


def test_increments_are_atomic(db: pynori.Database, connect) -> None:
    handles = [db.collection(Item), connect().collection(Item)]
    db.put("items/1", b'{"sku":"a","big":%d,"@metadata":{"@collection":"Items"}}' % (2**60 + 1))
    with ThreadPoolExecutor(4) as pool:
        stocks = pool.map(lambda number: handles[number % 2].increment(1, stock=-1, price=0.5).stock, range(20))
        assert sorted(stocks) == list(range(-20, 0)) and handles[0][1].price == 11
    assert db.collection("Items").increment(1, big=1)["big"] == 2**60 + 2
    with pytest.raises(errors.InvalidArgument, match="number in 'sku'"):
        db.collection("Items").increment(1, sku=1)
    for missing in (
        lambda: handles[0].increment(2, stock=1),
        lambda: db.collection("Others").increment("items/1", n=1),
    ):
        with pytest.raises(errors.DocumentDoesNotExist):
            missing()


def test_a_document_expires(db: pynori.Database) -> None:
    items = db.collection(Item)
    short, long = items.put(Item("a"), ttl=-1), items.put(Item("b"), ttl=timedelta(hours=1))
    assert items.get(short) is None and short not in items and items.update(long, stock=1).sku == "b"
    assert "@expires" in db.get(long).metadata and items.insert(Item("c"), id=short, ttl=0.01) == short
    wait_until(lambda: db.get(short) is None)
    assert items.query().ids == [long]


def test_a_transaction_guards_what_it_has_read(db: pynori.Database) -> None:
    """Each rival takes 100 if the sum allows it: only one may."""
    accounts, runs = db.collection("Accounts"), []
    accounts.put_many([{"n": 1, "sum": 50}, {"n": 2, "sum": 50}], id="n")

    def take(session: pynori.Session, own: int) -> bool:
        both = session.get_many(accounts, [1, 2])
        runs.append(own)
        if runs == [0]:
            assert db.transaction(lambda rival: take(rival, 1))
        if allowed := sum(each["sum"] for each in both) >= 100:
            both[own]["sum"] -= 100
        return allowed

    assert not db.transaction(lambda session: take(session, 0)) and runs == [0, 1, 0]
    assert [each["sum"] for each in accounts.get_many([1, 2])] == [50, -50]


def test_unique_fields(db: pynori.Database, connect) -> None:
    db.put("items/old", {"sku": "old"})
    items, other = db.collection(Item, unique=["sku"]), connect().collection(Item, unique=["sku"])
    tea, big = items.put_many(ITEMS[:2])

    def in_session() -> None:
        with db.session() as session:
            session.put(Item("tea"))

    for write in (
        lambda: other.put(Item("tea")), lambda: items.insert(Item("old")), lambda: items.update(big, sku="tea"),
        lambda: items.put_many([Item("x"), Item("x")]), lambda: db.put("items/9", {"sku": "tea"}), in_session,
        lambda: items.where().update(sku="all"),
    ):  # fmt: skip
        with pytest.raises(errors.DuplicateValue, match="sku must be unique") as refused:
            write()
        assert refused.value.document_id and len(items) == 3
    with pytest.raises(errors.AlreadyExists, match="already exists"):
        items.insert(Item("new"), id=tea)
    assert other.upsert(Item("tea", 7), on="sku") == tea and items[tea].price == 7
    with db.session() as session:
        first, second = session.get_many(Item, [tea, big])
        first.sku, second.sku = second.sku, first.sku
    items.where(items.fields.sku == "tea").delete()
    wait_until(lambda: other.upsert(Item("tea"), on="sku") not in (tea, big), ignore=(errors.DuplicateValue,))

    def claim(number: int) -> None:
        with contextlib.suppress(errors.DuplicateValue):
            (items, other)[number % 2].put(Item(f"race{number // 4}"))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(claim, range(8)))
    assert items.count("startsWith(sku, 'race')") == 2


def test_a_value_is_unique_across_nodes(nodes: list[str]) -> None:
    """Clients that write to different nodes, each before the other's write can have arrived."""
    address = f"{nodes[0]}/{next(NAMES)}"
    with pynori.open(address) as first, pynori.open(address) as second:
        wait_until(lambda: len(second.backend.router.nodes) == 3)
        second.backend.router.nodes.reverse()
        handles = [each.collection("Users", unique=[("tenant", "name")]) for each in (first, second)]

        def claim(number: int) -> bool:
            with contextlib.suppress(errors.DuplicateValue):
                return bool(handles[number % 2].put({"tenant": 1, "name": number // 2}))
            return False

        with ThreadPoolExecutor(2) as pool:
            assert sum(pool.map(claim, range(12))) == 6


def test_a_migration_resumes_and_runs_once(db: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pynori.limits.MIGRATION_STEP_DOCUMENTS", 2)
    db.collection("Items").put_many({"code": str(number), "price": 1} for number in range(5))
    items, broken = db.collection(Item), {"3"}

    def rename(item: pynori.Document) -> None:
        item["price"] *= 2
        if item["code"] not in broken:
            item["sku"] = item.pop("code")

    with pytest.raises(errors.DocumentDoesNotFit, match="items/4-"):
        items.migrate(rename)
    broken.clear()
    assert items.migrate(rename) == 3 and items.migrate(rename) == 0
    assert sorted((each.sku, each.price) for each in items) == [(str(number), 2) for number in range(5)]
    assert db.get("@migrations/Items/rename")["Changed"] == 5


def test_the_asyncio_form(db: pynori.Database) -> None:
    async def generated():
        for each in ITEMS:
            yield each

    async def steps() -> None:
        shop = pynori.AsyncDatabase(db)
        items = shop.collection(Item, unique=["sku"])
        P, (tea, *_) = items.fields, await items.put_many(generated())
        assert tea in items and (await items.increment(tea, stock=1)).stock == 4

        async def sell(session: pynori.AsyncSession) -> None:
            (await session.get(Item, tea)).stock -= 1

        await asyncio.gather(*(shop.transaction(sell) for _ in range(4)))
        assert await items.where(P.stock == 0).update(active=False) == 3 == await items.where().count()
        assert [each.sku async for each in items.where().order_by(-P.price).limit(1)] == ["tofu"]
        await items.attachments(tea).put("a", b"abc")
        assert [each async for each in items.attachments(tea).stream("a")] == [b"abc"]
        assert await items.counters(tea).increment("seen") == 1

    asyncio.run(steps())


def test_unusual_fields(db: pynori.Database) -> None:
    """Names that RQL must quote, and types whose JSON is not ordered as they are, or depends on the library."""
    rows = db.collection("Rows")
    for name in ("unit price", "true", "not"):
        rows.put_many([{name: 2}, {name: 3}])
        field = rows.fields[name]
        assert rows.where(field > 2).select(field) == [{name: 3}] and rows.where().sum(field) == 5

    class Blob(pydantic.BaseModel):
        data: bytes
        span: timedelta = timedelta(seconds=9)

    blobs = db.collection(Blob)
    P, (first, second) = blobs.fields, blobs.put_many([{"data": b"x"}, Blob(data=b"y", span=timedelta(2))])
    assert blobs[first].data == b"x" and blobs.update(first, data=b"a").data == b"a"
    assert blobs.where(P.data == b"y").update(data=b"abcd") == 1 and blobs[second].data == b"abcd"
    assert blobs.where().max(P.span) == timedelta(2) and blobs.where().max(P.data) == b"abcd"
    with pytest.raises(errors.InvalidArgument, match="timedelta"):
        blobs.where().order_by(P.span).all()


def test_unique_fields_with_expiry_and_refusals(db: pynori.Database) -> None:
    orders = db.collection(Order, unique=["product", "count"])
    orders.put(Order("tea"), ttl=-1)
    key, refused = orders.insert(Order("tea")), Order("tea")
    with pytest.raises(errors.DuplicateValue):
        orders.put(refused)
    assert refused.id is None and db.collection("Orders").upsert({"product": "tea", "count": 1.0}, on="count") == key


def test_an_increment_that_raises_stores_nothing(db: pynori.Database) -> None:
    db.put("items/1", {"sku": None, "price": 3})
    with pytest.raises(errors.DocumentDoesNotFit):
        db.collection(Item).increment(1, price=1)
    assert db.get("items/1")["price"] == 3
