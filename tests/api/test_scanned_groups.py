"""A grouping that the database computes by a scan has the values, types and digits that the objects give."""

import enum
import random
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

import pynori
from pynori import Avg, Count, CountDistinct, Day, Hour, Length, Max, Min, Month, Substring, Sum, Year, limits
from pynori.api.querying import summaries
from pynori.errors import DocumentDoesNotFit, InvalidArgument


class State(enum.Enum):
    NEW = "new"
    PAID = "paid"


@dataclass
class Line:
    sku: str | None
    price: Decimal
    units: int = 1


@dataclass
class Order:
    state: State
    placed: datetime
    due: date | None
    token: UUID
    total: Decimal | None
    weight: float
    extra: Any
    lines: list[Line] | None
    city: str = "Oslo"
    tags: list[str] = field(default_factory=list)


LineModel = pydantic.create_model("LineModel", sku=(str | None, ...), price=(Decimal, ...), units=(int, 1))
KINDS = Order.__annotations__
REQUIRED = {name: kind for name, kind in KINDS.items() if name not in ("city", "tags")}
OrderModel = pydantic.create_model(
    "OrderModel",
    **{name: (kind, ...) for name, kind in (REQUIRED | {"lines": list[LineModel] | None}).items()},
    city=(str, "Oslo"),
    tags=(list[str], []),
)
CheckedOrder = pydantic.create_model(  # Some documents break its constraints, and the engine does not know a URL.
    "CheckedOrder",
    __config__=pydantic.ConfigDict(extra="forbid"),
    **{name: (kind, ...) for name, kind in (REQUIRED | {"lines": list[LineModel] | None}).items()},
    city=(str, pydantic.Field("Oslo", min_length=4)),
    tags=(list[str], pydantic.Field([], max_length=1)),
    link=(pydantic.AnyUrl | None, None),
)
OrderStruct = msgspec.defstruct("OrderStruct", [*REQUIRED.items(), ("city", str, "Oslo"), ("tags", list[str], [])])
OrderDict = TypedDict("OrderDict", KINDS, total=False)


def random_order(rng: random.Random, is_untidy: bool) -> dict[str, Any]:
    def some_of(**fields: Any) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if rng.random() < 0.8}

    lines = [
        {"sku": rng.choice(["a", "b", None]), "price": Decimal(rng.randrange(1, 50) * 5).scaleb(-2)}
        | some_of(units=rng.randrange(4))
        for _ in range(rng.randrange(4))
    ]
    order = {
        "state": rng.choice(["new", "paid"]),
        "placed": rng.choice(["2024-01-31T23:30:00-02:00", "2024-02-01T00:10:00.500000Z", "2023-05-06T07:08:09"]),
        "due": rng.choice(["2024-02-29", "2023-12-31", None]),
        "token": str(UUID(int=rng.randrange(3))),
        "total": rng.choice([None, 3, Decimal("0.10"), Decimal("1234567890123456.78")]),
        "weight": rng.choice([2, 0.1, 1e-7, rng.random()]),
        "extra": rng.choice([None, True, 2, 2.5, "x", [3, "y"], *[1, 2.0, 2**62, 2**70, [[1]], {}] * is_untidy]),
        "lines": rng.choice([lines, lines, None]),
    } | some_of(city=rng.choice(["Örebro", "oslo"]), tags=rng.choices("xy", k=rng.randrange(3)))
    if is_untidy and rng.random() < 0.1:
        order[rng.choice(list(order))] = rng.choice([None, "7", 7, []])
    return order


@pytest.fixture
def scans(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Whether the database has computed each grouping."""
    outcomes = []
    scanned_groups = summaries.scanned_groups

    def noted(*arguments: Any) -> Any:
        groups = scanned_groups(*arguments)
        outcomes.append(groups is not None)
        return groups

    monkeypatch.setattr(summaries, "scanned_groups", noted)
    return outcomes


def outcome(takes_reports: bool, matches: Any, keys: list[Any], named: dict[str, Any]) -> Any:
    try:
        with pytest.MonkeyPatch.context() as monkeypatch:
            if not takes_reports:
                monkeypatch.setattr("pynori.api.querying.summaries.scanned_groups", lambda *_: None)
            rows = matches.group_by(*keys, **named)
    except InvalidArgument as error:
        return error.message
    return [{name: (type(value), str(value)) for name, value in row.items()} for row in rows]


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("kind", [dict, Order, OrderModel, CheckedOrder, OrderStruct, OrderDict])
def test_a_scan_gives_what_the_objects_give(memory, scans, kind, seed):
    rng = random.Random(seed)
    is_untidy = bool(seed % 2)
    memory.collection("Orders").put_many([random_order(rng, is_untidy) for _ in range(8 if is_untidy else 30)])
    orders = memory.collection("Orders") if kind is dict else memory.collection(kind, "Orders")
    P = orders.fields
    numbers = [P.total, P.weight, P.extra, P.lines.price, P.lines.units]
    fields = [*numbers, P.state, P.placed, P.due, P.token, P.city, P.tags, P.lines.sku]
    computed = [P.lines.price * P.lines.units, P.weight * 3 - 0.5, 1 - P.total, 7 / P.lines.units, P.lines.units + 1]
    computed += [Year(P.placed) * 100 + Month(P.placed), Day(P.due), Hour(P.placed), Length(P.lines), Length(P.city)]
    conditions = [(), (), (P.weight < 1,), (P.lines.sku == "a",)]
    for _ in range(60):
        keys = rng.sample(fields, rng.randrange(3))
        named = {"key": rng.choice([*computed, Substring(P.city, 0, 2)])} if len(keys) < rng.randint(1, 2) else {}
        named["count"] = Count()
        named["first"] = rng.choice([Sum, Avg])(rng.choice(numbers + computed))
        named["second"] = rng.choice([Min, Max, CountDistinct])(rng.choice(fields + computed))
        question = orders.where(*rng.choice(conditions)), keys, named
        assert outcome(True, *question) == outcome(False, *question), question
    assert is_untidy or sum(scans) > 30


@pytest.mark.parametrize("odd", [{"units": "2"}, {"sku": 5}, {"price": None}, {"@class": "Other"}, None])
def test_a_document_that_may_not_fit_its_class_is_left_to_the_client(memory, scans, odd):
    line = {"sku": "a"} if odd is None else {"sku": "a", "price": 1} | odd
    memory.collection("Orders").put(random_order(random.Random(0), False) | {"lines": [line]})
    orders = memory.collection(Order)
    assert len(orders.where().group_by(orders.fields.token)) == 1
    assert scans == [False]


class Ticket(pydantic.BaseModel):
    state: str
    title: str = pydantic.Field(max_length=5)
    owner: str = ""

    @pydantic.field_validator("owner")
    @classmethod
    def lower(cls, owner: str) -> str:
        return owner.lower()


def test_only_the_fields_of_a_grouping_have_to_be_plain(memory, scans):
    stored = memory.collection("Tickets")
    stored.put_many([{"state": "new", "title": "a", "owner": "Ada"}, {"state": "new", "title": "too long"}])
    tickets = memory.collection(Ticket)
    T = tickets.fields
    assert tickets.where().group_by(T.state, n=Count()) == [{"state": "new", "n": 2}]
    assert scans == [True]
    assert tickets.where().skip_invalid().group_by(T.state, n=Count()) == [{"state": "new", "n": 1}]
    assert tickets.where().distinct(T.owner) == ["", "ada"]
    assert tickets.where(T.owner.endswith("da")).group_by(T.state, n=Count()) == [{"state": "new", "n": 1}]
    stored.put({"title": "b"})
    with pytest.raises(DocumentDoesNotFit):
        tickets.where().group_by(T.state)
    assert not any(scans[1:])


def test_a_field_under_its_second_name_is_grouped_by_the_client(memory, scans):
    class Link(pydantic.BaseModel, populate_by_name=True):
        url: pydantic.AnyUrl | None = None
        group_name: str = pydantic.Field("none", alias="groupName")

    stored = memory.collection("Links")
    stored.put_many([{"groupName": "a"}, {}])
    links = memory.collection(Link)
    assert links.where().distinct(links.fields.group_name) == ["a", "none"]
    stored.put({"group_name": "b"})
    assert links.where().distinct(links.fields.group_name) == ["a", "b", "none"]
    assert scans == [True, False]


def test_an_expired_document_is_in_no_group(memory):
    rows = memory.collection("Rows")
    rows.put({"n": 1}, ttl=3_600)
    rows.put({"n": 2}, ttl=-1)
    assert rows.where().group_by(rows.fields.n) == [{"n": 1}]


def test_a_few_candidates_of_an_index_are_read_instead(memory, scans):
    rows = memory.collection("Rows")
    rows.put_many([{"n": number} for number in range(200)])
    n = rows.fields.n
    assert [rows.where(n < end).sum(n * 2) for end in (0, 3, 100)] == [0, 6, 9_900]
    assert scans == [False, False, True]


def test_groups_beyond_the_budget_of_the_database_are_computed_by_the_client(memory, scans, monkeypatch):
    monkeypatch.setattr(limits, "REPORT_SIZE_BYTES_MAX", 10)
    rows = memory.collection("Rows")
    rows.put({"n": 1})
    assert (rows.where().group_by(rows.fields.n), scans) == ([{"n": 1}], [False])


def test_a_transaction_runs_again_only_if_its_report_has_changed(url):
    with pynori.open(url) as db, pynori.open(url) as other:
        n = db.collection("Rows").fields.n

        def greatest_seen(read: Any, written: int) -> list[int]:
            seen = []

            def work(session: pynori.Session) -> None:
                seen.append(read(session))
                if len(seen) == 1:
                    other.collection("Rows").put({"n": written})
                session.put({"seen": seen[-1]}, id=f"notes/{written}")

            db.transaction(work)
            return seen

        def by_fields(session: pynori.Session) -> int:
            return session.where("Rows").max(n)

        def by_rql(session: pynori.Session) -> int:
            return session.query("Rows", "select max(n) as n")[0]["n"]

        assert [greatest_seen(by_fields, 5), greatest_seen(by_fields, 1)] == [[None, 5], [5]]
        assert [greatest_seen(by_rql, 7), greatest_seen(by_rql, 2)] == [[5, 7], [7]]


def test_rql_takes_the_names_and_defaults_of_a_class(memory):
    class Item(msgspec.Struct, rename="pascal"):
        price: int
        units: int
        city: str = "Oslo"

    memory.collection("Items").put({"Price": 3, "Units": 2})
    text = "group by units where price > units and city = 'Oslo' select sum(price * units) as sold"
    assert [row["sold"] for row in memory.collection(Item).query(text)] == [6]
    text = "group by units * 2 as units where max(price) > 1 select units, max(price) as price"
    assert list(map(dict, memory.collection(Item).query(text))) == [{"units": 4, "price": 3}]


def test_wrong_expressions_are_refused(memory):
    rows = memory.collection("Rows")
    rows.put({"n": 1, "lines": [{"n": 2}]})
    P = rows.fields
    refusals = {
        "needs a name": lambda: rows.where().group_by(Month(P.n)),
        "cannot be computed from 1": lambda: rows.where().group_by(month=Month(P.n)),
        "the same list": lambda: rows.where().sum(P.n * P.lines.n),
        "numeric": lambda: rows.where().sum(Substring(P.n, 1)),
        "from 0": lambda: Substring(P.n, -1),
    }
    for message, call in refusals.items():
        with pytest.raises(InvalidArgument, match=message):
            call()


@dataclass
class Size:
    sides: list[int]
    unit: str


@dataclass
class Crate:
    size: Size
    count: int


@dataclass
class Shipment:
    port: str
    crates: list[Crate]


@pytest.mark.parametrize(("kind", "size_of"), [("Shipments", dict), (Shipment, Size)])
def test_objects_are_grouped_by_their_contents(memory, kind, size_of):
    sizes = [{"sides": [1], "unit": "m"}, {"sides": [2], "unit": "m"}, {"unit": "m", "sides": [1]}]
    memory.collection("Shipments").put({"port": "Kiel", "crates": [{"size": size, "count": 2} for size in sizes]})
    shipments = memory.collection(kind)
    P = shipments.fields
    assert shipments.where().distinct(P.crates.size) == [size_of(**size) for size in sizes[:2]]
    assert [row["n"] for row in shipments.where().group_by(P.crates.size, n=Sum(P.crates.count))] == [4, 2]
    assert shipments.where().group_by(P.port, n=CountDistinct(P.crates.size)) == [{"port": "Kiel", "n": 2}]
