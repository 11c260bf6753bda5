"""Many alternatives of equalities are looked up, and give what Python gives for each of them in turn."""

import operator
import random
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import reduce
from typing import Any
from uuid import UUID

import pytest

import pynori
from pynori.api.querying.conditions import Among
from pynori.api.querying.rows import Row

CONSTANTS = [
    None,
    True,
    False,
    0,
    1,
    1.0,
    -0.0,
    2.5,
    -3,
    2**53,
    2**53 + 1,
    2.0**53,
    2**70,
    "",
    "1",
    "a",
    "A",
    "ä",
    "😀",
]


class Size(Enum):
    SMALL = "s"
    LARGE = "l"


@dataclass
class Stock:
    item: UUID
    size: Size
    price: Decimal
    day: date
    weight: float
    shelf: int = 7


def any_of(conditions: Any) -> pynori.Condition:
    return reduce(operator.or_, conditions)


@pytest.fixture
def decoded_rows(monkeypatch: pytest.MonkeyPatch) -> list[Row]:
    rows: list[Row] = []
    read = Row._read
    monkeypatch.setattr(Row, "_read", lambda row: (rows.append(row), read(row))[1])
    return rows


@pytest.mark.parametrize("count", [20, 2_000])
def test_the_database_decides_any_number_of_pairs(db: pynori.Database, decoded_rows, count: int) -> None:
    cells = db.collection("Cells")
    cells.put_many([{"x": number, "y": number % 7} for number in range(2_100)])
    C = cells.fields
    chosen = cells.where(any_of((C.x == x) & (C.y == x % 14) for x in range(count)))
    expected = [x for x in range(count) if x % 14 < 7]
    assert chosen.explain() == pynori.Explanation("scan", wanted_index="x")
    assert chosen.count() == len(expected)
    assert [cell["x"] for cell in chosen.order_by(C.x).all()] == expected
    assert count < 100 or chosen.sum(C.x) == sum(expected)
    assert not decoded_rows
    assert chosen.delete() == len(expected)
    assert len(cells) == 2_100 - len(expected)


def test_the_client_looks_up_the_pairs_that_the_database_cannot(memory: pynori.Database, monkeypatch, decoded_rows):
    stocks = memory.collection(Stock)
    days = [date.fromordinal(700_000 + number) for number in range(1_200)]
    stocks.put_many([Stock(UUID(int=1), Size.SMALL, Decimal(1), day, 1, shelf) for shelf, day in enumerate(days)])
    S = stocks.fields
    chosen = stocks.where(any_of((S.shelf == shelf) & (S.day == days[shelf]) for shelf in range(1_000)))
    tested = []
    accepts = Among.accepts
    monkeypatch.setattr(Among, "accepts", lambda test, value: (tested.append(value), accepts(test, value))[1])
    assert len(chosen.all()) == len(decoded_rows) == 1_000
    assert len(tested) < 10_000  # Trying the pairs in turn would take 500,000 tests.


@pytest.mark.parametrize("seed", range(30))
def test_values_of_any_type_match_as_in_python(memory: pynori.Database, seed: int) -> None:
    rand = random.Random(seed)
    values = [*CONSTANTS, [1], [], {"a": 1}]
    documents = [{name: rand.choice(values) for name in "abc" if rand.random() < 0.9} for _ in range(150)]
    things = memory.collection("Things")
    ids = things.put_many(documents)
    constants = rand.sample(CONSTANTS, rand.randint(3, len(CONSTANTS)))
    shapes = rand.sample(["ab", "ba", "c", "abc", "bc"], rand.randint(1, 2))
    wanted = [{name: rand.choice(constants) for name in rand.choice(shapes)} for _ in range(rand.randint(17, 80))]
    T = things.fields
    condition = any_of(reduce(operator.and_, (T[name] == value for name, value in one.items())) for one in wanted)
    expected = [
        id
        for id, document in zip(ids, documents, strict=True)
        if any(all(document.get(name) == value for name, value in one.items()) for one in wanted)
    ]
    for _ in range(3):  # The later runs read an index.
        assert [thing.id for thing in things.where(condition).all()] == expected
        assert things.where(condition).count() == len(expected)
        assert things.where(~condition).count() == len(ids) - len(expected)
    assert things.where(condition).delete() == len(expected)


@pytest.mark.parametrize("names", ["item size", "shelf weight", "price shelf", "day size", "shelf"])
def test_typed_fields_match_as_in_python(memory: pynori.Database, names: str) -> None:
    rand = random.Random(names)

    def make_stock() -> Stock:
        number = rand.randrange(20)
        size = rand.choice(list(Size))
        return Stock(UUID(int=number), size, Decimal(number) / 4, date(2026, 1, 1 + number), number, rand.randrange(40))

    stocks = memory.collection(Stock)
    stocks.put_many([make_stock() for _ in range(200)])
    stored = memory.collection("Stocks").where().first()
    memory.collection("Stocks").put_many([{**stored, "shelf": 7}, {k: v for k, v in stored.items() if k != "shelf"}])
    wanted = [make_stock() for _ in range(30)] + list(stocks)[-1:]
    fields = names.split()
    condition = any_of(
        reduce(operator.and_, (stocks.fields[name] == getattr(one, name) for name in fields)) for one in wanted
    )
    key = operator.attrgetter(*fields)
    expected = [stock for stock in stocks if key(stock) in list(map(key, wanted))]
    assert sorted(stocks.where(condition), key=repr) == sorted(expected, key=repr)
    assert stocks.where(condition).count() == len(expected)
