"""A condition means what it means in Python, and a write by condition is safe, on every backend."""

import asyncio
import functools
import operator
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest

import pynori
from pynori import errors
from pynori.api.backend import Transaction
from tests.api.rivals import interrupt_edits


@dataclass
class Line:
    sku: str
    quantity: int


@dataclass(frozen=True)
class Address:
    city: str = "Ulm"
    zip: int = 1


@dataclass
class Cart:
    state: str = "new"
    stock: int = 0
    total: Decimal = Decimal(0)
    tags: list[str] = field(default_factory=list)
    lines: list[Line] = field(default_factory=list)
    address: Address = field(default_factory=Address)
    owner: str | None = None
    id: str | None = None


@pytest.fixture
def before_the_next_write(db: pynori.Database, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Lets a function write between the reads of an operation and its first write."""
    rivals: list[Callable[[], object]] = []
    write = db.connected.write

    def write_after_rival(transaction: Transaction) -> object:
        if rivals:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(rivals.pop()).result()
        return write(transaction)

    monkeypatch.setattr(db.connected, "write", write_after_rival)
    interrupt_edits(monkeypatch, rivals)
    return rivals.append


def test_only_documents_that_still_match_are_written(db: pynori.Database, before_the_next_write) -> None:
    carts = db.collection(Cart)
    P, ids = carts.fields, carts.put_many(Cart("abandoned") for _ in range(4))
    before_the_next_write(lambda: (carts.update(ids[0], state="paid"), carts.update(ids[1], stock=7)))
    assert carts.where(P.state == "abandoned").update(stock=P.stock + 1) == 3
    assert [cart.stock for cart in carts.get_many(ids)] == [0, 8, 1, 1]
    before_the_next_write(lambda: carts.update(ids[1], state="paid"))
    assert carts.where("state = 'abandoned'").order_by(-P.stock).limit(1).update(stock=9) == 1
    assert [cart.stock for cart in carts.get_many(ids[:2])] == [0, 8]
    before_the_next_write(lambda: (carts.update(ids[2], state="paid"), carts.delete(ids[3])))
    assert carts.where(P.state == "abandoned").delete() == 0 and len(carts) == 3


def test_each_seat_is_sold_once(db: pynori.Database, connect: Callable[[], pynori.Database]) -> None:
    db.collection(Cart).put_many(Cart(stock=number) for number in range(8))

    def take(name: str) -> int:
        seats = connect().collection(Cart)
        P = seats.fields
        return sum(seats.where(P.stock == number, P.owner == None).update(owner=name) for number in range(8))  # noqa: E711

    with ThreadPoolExecutor(2) as pool:
        assert sum(pool.map(take, "ab")) == 8


def test_claims_and_computed_updates(db: pynori.Database) -> None:
    carts = db.collection(Cart)
    P, (first, second) = carts.fields, carts.put_many([Cart(stock=2, tags=["a", "b"]), Cart(stock=1)])
    queue = carts.where(P.state == "new").order_by(P.stock)
    claimed = [queue.claim(state="taken", stock=P.stock * 10 - 1) for _ in range(3)]
    assert [cart and (cart.id, cart.stock) for cart in claimed] == [(second, 9), (first, 19), None]
    db.update(first, {"address.floor": 3})
    assert (
        carts.where(P.id == first).update({P.address.city: "Bern"}, tags=P.tags.removing("a"), total=P.total + 1) == 1
    )
    updated = carts.update(first, {"address.zip": P.stock}, tags=P.tags.appending("c"))
    assert (updated.tags, updated.total) == (["b", "c"], 1)
    assert db.get(first)["address"] == {"city": "Bern", "zip": 19, "floor": 3}
    for mistake in (
        {"$set": {"stock": 1}},
        {"stock": P.stock / 2},
        {"stock": P.state + 1},
        {P.lines.sku: "a"},
        {P.id: "a"},
    ):
        with pytest.raises(errors.InvalidArgument):
            carts.update(first, mistake)
    assert carts[first] == updated


def test_serializers_ids_and_digits(db: pynori.Database) -> None:
    class Event(pydantic.BaseModel):
        tenant: Annotated[UUID, pydantic.PlainSerializer(lambda value: value.hex)]
        part: Decimal = Decimal(1) / 3 * 3
        id: str | None = None

    events, tenants = db.collection(Event), [uuid4(), uuid4()]
    P, (first, _) = events.fields, events.put_many(Event(tenant=tenant) for tenant in tenants)
    db.put("events/Imported", {"tenant": str(tenants[0])})
    assert events.where(P.id == "Imported").count() == events.where(P.id == events.key_of(first)).count() == 1
    assert events.where(P.tenant != tenants[0]).delete() == 1 and events.where(P.part >= 1).count() == 0
    assert events.where(P.id != "events/Imported").update(part=Decimal(1)) == 1 and events[first].part == 1
    assert events.where().order_by(P.id).select(P.id) == [{"id": first}, {"id": "events/Imported"}]


def test_paging_by_key_returns_every_row(db: pynori.Database) -> None:
    rows, names = (
        db.collection("Rows"),
        ["apple", "Banana", "cherry", "Date", "2026-03-02", "2026-03-01T23:00:00-05:00"],
    )
    rows.put_many({"name": name} for name in names)
    P, seen = rows.fields, [""]
    while row := rows.where(P.name > seen[-1]).order_by(P.name).first():
        seen.append(row["name"])
    assert seen[1:] == sorted(names)
    assert [row["name"] for row in rows.where().order_by(-P.name.ignoring_case()).limit(2)] == ["Date", "cherry"]


def test_list_items_groups_and_related_documents(db: pynori.Database) -> None:
    carts, ada = db.collection(Cart), db.put("lines/ada", Line("Ada", 1)).id
    carts.put(Cart(total=Decimal("0.10"), lines=[Line("tea", 0), Line("rice", 5)], owner=ada))
    carts.put_many([Cart(total=Decimal("0.20"), tags=["a", "b"]), Cart("paid", tags=["a"])])
    P = carts.fields
    assert not carts.where(P.lines.quantity.between(1, 4))
    for quantity, count in ((0, 0), (5, 1)):
        assert (
            carts.where(P.lines.any(lambda line, n=quantity: (line.sku == "rice") & (line.quantity == n))).count()
            == count
        )
    assert carts.where().group_by(
        P.state, n=pynori.Count(), sum=pynori.Sum(P.total), most=pynori.Max(P.lines.quantity)
    ) == [
        {"state": "new", "n": 2, "sum": Decimal("0.30"), "most": 5},
        {"state": "paid", "n": 1, "sum": 0, "most": None},
    ]
    assert carts.where().group_by(P.tags, n=pynori.Count()) == [{"tags": "a", "n": 2}, {"tags": "b", "n": 1}]
    results = carts.where(P.state == "new").include(P.owner).all()
    assert [results.related(Line, cart.owner) for cart in results] == [Line("Ada", 1), None]
    with db.session() as session:
        cart = session.where(carts, P.total < 1).include(P.owner).first()
        assert session.get(Line, cart.owner).sku == "Ada" and session.requests == 1


def test_an_expired_document_matches_nothing(db: pynori.Database) -> None:
    carts = db.collection(Cart)
    P, kept = carts.fields, carts.put(Cart(), ttl=3_600)
    carts.put(Cart(), ttl=-1)
    assert carts.where(P.state == "new").all().ids == [kept] and carts.where().count() == 1


def test_a_long_chain_is_flat(db: pynori.Database) -> None:
    carts = db.collection(Cart)
    P = carts.fields
    carts.put_many(Cart(stock=number) for number in (1, 2, 5_000))
    for leaf in (lambda n: P.stock == n, lambda n: (P.stock == n) & (P.state == "new")):
        assert carts.where(functools.reduce(operator.or_, map(leaf, range(1_500)))).count() == 2


def test_an_exception_from_inconsistent_reads_stays_inside(db: pynori.Database) -> None:
    carts = db.collection(Cart)
    first, second = carts.put_many([Cart(stock=50), Cart(stock=50)])

    def move() -> None:
        with db.session() as session:
            session.get(Cart, first).stock -= 1
            session.get(Cart, second).stock += 1

    def audit(session: pynori.Session, moves: list[Callable[[], None]], expected: int) -> None:
        total = session.get(Cart, first).stock
        with ThreadPoolExecutor(1) as pool:
            pool.submit(moves.pop() if moves else bool).result()
        if total + session.get(Cart, second).stock != expected:
            raise ValueError("the books do not balance")

    db.transaction(functools.partial(audit, moves=[move], expected=100))
    with pytest.raises(ValueError, match="balance"):
        db.transaction(functools.partial(audit, moves=[move], expected=99))

    async def audit_later(session: pynori.AsyncSession, moves: list[Callable[[], None]]) -> None:
        await asyncio.to_thread(audit, session.sync, moves, 100)

    asyncio.run(pynori.AsyncDatabase(db).transaction(functools.partial(audit_later, moves=[move])))


def test_a_write_in_a_transaction_is_part_of_it_or_refused(db: pynori.Database) -> None:
    carts = db.collection(Cart)
    P, (first, second) = carts.fields, carts.put_many([Cart(stock=5), Cart()])
    for write in (
        lambda _: carts.increment(first, stock=-1),
        lambda _: carts.update(first, stock=0),
        lambda _: carts.delete(first),
        lambda _: carts.where().delete(),
        lambda _: carts.put_many([Cart()]),
        lambda _: carts.counters(first).increment("seen"),
        lambda session: (session.put(Cart()), session.save()),
    ):
        with pytest.raises(errors.InvalidArgument, match="through its session"):
            db.transaction(write)

    def sell(session: pynori.Session, fails: bool) -> None:
        assert session.where(carts, P.stock > 0).update(stock=P.stock - 1) == 1
        assert session.where(carts, P.state == "new").order_by(P.stock).claim(state="taken").id == second
        assert session.where(carts, P.state == "new").order_by(P.stock).claim(state="taken").id == first
        assert session.where(carts, P.stock == 0).delete() == 1 == len(session.query(carts, P.stock == 5))
        if fails:
            raise KeyError

    with pytest.raises(KeyError):
        db.transaction(functools.partial(sell, fails=True))
    assert [cart.stock for cart in carts] == [5, 0]
    db.transaction(functools.partial(sell, fails=False))
    assert list(carts) == [Cart("taken", 4, id=first)]


def test_subscriptions_know_the_class(db: pynori.Database) -> None:
    class Order(pydantic.BaseModel):
        grand_total: int = pydantic.Field(alias="grandTotal")
        active: bool = True

    orders = db.collection(Order)
    P = orders.fields
    db.collection("Orders").put_many([{"grandTotal": 5}, {"grandTotal": 200}, {"grandTotal": 300, "active": False}])
    for name, condition in (
        ("text", "grand_total > 100 and active = true"),
        ("fields", (P.grand_total > 100) & P.active.is_in([True])),
    ):
        batches = db.subscribe(name, Order, condition, timeout=0, batch_size=1)
        assert [[order.grand_total for order in batch] for batch in batches] == [[200]]
    with pytest.warns(errors.UnknownFieldWarning, match="grand_total"):
        db.subscribe("misspelt", Order, "grand_totl > 100")


def test_unique_strings_and_typed_ids(db: pynori.Database) -> None:
    class User(pydantic.BaseModel):
        id: UUID = pydantic.Field(default_factory=uuid4)
        code: str

    users = db.collection(User, unique=["code"])
    id, second = users.upsert(User(code="2026-03-02"), on="code"), User(code="2026-03-02")
    assert users.upsert(second, on="code") == id and users[users.where().first().id] == second
    assert users.upsert(User(code="2026-03-02T00:00:00Z"), on="code") != id and len(users) == 2


def test_the_asyncio_form(db: pynori.Database) -> None:
    async def steps() -> None:
        shop = pynori.AsyncDatabase(db)
        carts = shop.collection(Cart)
        P, ids = carts.fields, await carts.put_many([Cart(), Cart(), Cart()])
        claimed = await asyncio.gather(*(carts.where(P.state == "new").claim(state="taken") for _ in range(4)))
        assert sorted(cart.id for cart in claimed if cart) == sorted(ids)

        async def restock(session: pynori.AsyncSession) -> int:
            with pytest.raises(errors.InvalidArgument, match="through its session"):
                await carts.increment(ids[0], stock=1)
            return await session.where(carts, P.state == "taken").include(P.owner).update(stock=P.stock + 2)

        assert await shop.transaction(restock) == 3
        assert await carts.where().group_by(P.state, mean=pynori.Avg(P.stock)) == [{"state": "taken", "mean": 2}]

    asyncio.run(steps())
