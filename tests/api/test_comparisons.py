"""Conditions that compare fields with each other, or compute with them, hold exactly where plain Python's do."""

import operator
import random
from dataclasses import asdict, dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any

import numpy as np
import pytest

from pynori import Count, Day, Hour, Length, Month, Substring, Year
from pynori.api.querying.comparisons import Comparison
from pynori.errors import InvalidArgument

TIMES = ["2024-01-31T23:30:00-02:00", "2024-02-01T00:10:00.500000Z", "2024-02-01T01:30:00Z"]
STRINGS = ["", "a", "A", "aé😀b", "é😀", "2", "2024-02-29", "2023-02-29", "20240102", *TIMES]
NUMBERS = [0, 1, 2, -3, 0.5, 2.0, 0.1, 2024, 2**53 + 1, 2**62, 1e308]
MIXED = [*NUMBERS, *NUMBERS, *STRINGS, None, True, False, 2**70, [], [1, 2], {"k": 1}]


@dataclass
class Line:
    price: int
    units: int


@dataclass
class Order:
    number: int
    placed: datetime
    shipped: datetime | None
    total: Decimal | None
    weight: float
    code: str | None
    units: int | None = 2
    a: Any = None
    b: Any = None
    lines: list[Line] = field(default_factory=list)


def random_order(rng: random.Random, number: int) -> dict[str, Any]:
    optional = {"units": rng.choice([None, 0, 1, 3, 2**62]), "a": rng.choice(MIXED), "b": rng.choice(MIXED)}
    return {
        "number": number,
        "placed": rng.choice(TIMES),
        "shipped": rng.choice([None, *TIMES]),
        "total": rng.choice([None, 0, 2, Decimal("0.10"), Decimal("-1.50"), Decimal("1234567890123456.78")]),
        "weight": rng.choice([2, 0.1, 0.5, 0.0]),
        "code": rng.choice([None, *STRINGS]),
    } | {name: value for name, value in optional.items() if rng.random() < 0.85}


def time_of(value: Any) -> datetime:
    return value if isinstance(value, datetime) else datetime.fromisoformat(value)


def multiply(first: Any, second: Any) -> Any:
    if isinstance(first, str | list) or isinstance(second, str | list):
        raise TypeError("conditions do not repeat")
    return first * second


FUNCTIONS = [
    (Year, lambda value: time_of(value).year),
    (Month, lambda value: time_of(value).month),
    (Day, lambda value: time_of(value).day),
    (Hour, lambda value: time_of(value).hour),
    (Length, len),
    (lambda text: Substring(text, 1, 2), lambda value: ("" + value)[1:3]),
]


def random_value(rng: random.Random, fields: Any, depth: int, may_be_constant: bool) -> tuple[Any, Any]:
    """Return an expression, and the function that computes it from the dict of an object's fields."""
    if may_be_constant and rng.random() < 0.3:
        constant = rng.choice([0, 1, 2, 2, 0.5, 23, 2024, "é😀"])
        return constant, lambda _: constant
    if depth and rng.random() < 0.4:
        apply = rng.choice([operator.add, operator.sub, multiply, operator.truediv])
        operands = [random_value(rng, fields, depth - 1, is_second) for is_second in (False, True)]
        (first, of_first), (second, of_second) = rng.sample(operands, 2)
        return apply(first, second), lambda record: apply(of_first(record), of_second(record))
    if rng.random() < 0.3:
        name = rng.choice(["a", "code", "shipped"])
        function, plain = rng.choice(FUNCTIONS)
        return function(fields[name]), lambda record: None if record.get(name) is None else plain(record[name])
    name = rng.choice(["a", "b", "total", "weight", "units"] * 4 + ["placed", "shipped", "code"])
    return fields[name], lambda record: record.get(name)


def random_condition(rng: random.Random, fields: Any) -> tuple[Any, Any]:
    """Return a comparison whose declared types fit together, or its negation, and the same as a function."""
    test = rng.choice([operator.eq, operator.lt, operator.le, operator.gt, operator.ge])
    is_negated = rng.random() < 0.3
    condition = None
    while not isinstance(condition, Comparison):
        try:
            left, of_left = random_value(rng, fields, 2, False)
            right, of_right = random_value(rng, fields, 1, True)
            condition = test(left, right)
        except InvalidArgument, TypeError:
            continue

    def holds(record: dict[str, Any]) -> bool:
        try:
            return test(of_left(record), of_right(record)) != is_negated
        except TypeError, ValueError, ArithmeticError:
            return is_negated

    return ~condition if is_negated else condition, holds


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("kind", [dict, Order])
def test_generated_comparisons_agree_with_plain_python(memory, kind, seed):
    rng = random.Random(seed)
    stored = [random_order(rng, number) for number in range(50)]
    untyped = memory.collection("Orders")
    untyped.put_many(stored, id="number")
    orders = memory.collection(kind, "Orders")
    members = dict if kind is dict else asdict
    records = list(map(members, orders))
    selective_count = 0
    for turn in range(150):
        condition, holds = random_condition(rng, orders.fields)
        expected = sorted(record["number"] for record in records if holds(record))
        selective_count += 0 < len(expected) < len(records)
        matches = orders.where(condition)
        assert sorted(members(order)["number"] for order in matches) == expected, condition
        assert matches.count() == len(expected), condition
        assert matches.distinct(orders.fields.number) == expected, condition
        if turn % 10 == 0:
            assert matches.update(lines=[]) == matches.delete() == len(expected), condition
            assert sorted([*expected, *(order["number"] for order in untyped)]) == list(range(50)), condition
            untyped.put_many(stored, id="number")
    assert selective_count > 75


@pytest.fixture
def orders(memory):
    orders = memory.collection(Order)
    placed = datetime(2024, 3, 1, 9)
    orders.put(Order(1, placed, placed + timedelta(5), Decimal("0.10"), 1, "aé😀b", 3, lines=[Line(9, 1), Line(1, 9)]))
    orders.put(Order(2, datetime(2023, 1, 2), None, None, 0, None, 1, lines=[Line(4, 4)]))
    return orders


def test_the_database_decides_usual_comparisons_without_sending_documents(orders, monkeypatch):
    monkeypatch.setattr(Comparison, "_holds", lambda *_: pytest.fail("the client has tested a document"))
    P = orders.fields
    for condition in (
        P.shipped > P.placed,
        P.total * P.units == Decimal("0.3"),
        P.units / P.weight > np.int64(2),
        (Year(P.placed) == 2024) & Month(P.placed).is_in([3, 4]),
        Length(P.lines).between(2, P.units),
        Substring(P.code, 1, 2) == "é😀",
        Length(P.code) != None,  # noqa: E711
        P.lines.any(lambda line: line.price > line.units),
    ):
        assert orders.where(condition).group_by(P.number, count=Count()) == [{"number": 1, "count": 1}]
        assert orders.where(condition).count() == orders.where(condition).update(a=1) == 1


@pytest.mark.parametrize("kind", [dict, Order])
def test_fields_of_one_list_come_from_the_same_item(memory, orders, kind):
    orders = memory.collection(kind, "Orders")
    P = orders.fields
    assert orders.where(P.lines.price * P.lines.units > 10).distinct(P.number) == [2]
    assert orders.where(P.lines.price != P.lines.units).distinct(P.number) == [1]
    assert orders.where(P.lines.units < P.units).distinct(P.number) == [1]
    assert orders.where(P.lines.price.between(P.units, 5)).distinct(P.number) == [2]


def test_the_times_of_a_class_can_be_subtracted(orders):
    P = orders.fields
    assert orders.where(P.shipped - P.placed > timedelta(days=3)).one().number == 1
    assert orders.where(P.placed + timedelta(days=30) < date(2024, 1, 1)).one().number == 2


@pytest.mark.parametrize(
    "build",
    [
        lambda P: P.code == P.units,
        lambda P: P.lines != P.code,
        lambda P: P.total * 1.19 > 5,
        lambda P: Year(P.placed) == "2024",
        lambda P: Length(P.units) > 1,
        lambda P: P.units + 1 < None,
        lambda P: P.units + 1 != [1],
        lambda P: P.units > -P.weight,
        lambda P: P.a - P.b > timedelta(1),
        lambda P: P.lines.any(lambda line: line.units > P.units),
    ],
)
def test_a_comparison_that_cannot_mean_what_it_says_is_refused(orders, build):
    with pytest.raises(InvalidArgument):
        build(orders.fields)
