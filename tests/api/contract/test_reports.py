"""Reports give the same results wherever the documents are, and leave no index."""

import math
import random
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal

import pytest

import pynori
from pynori.api.querying.aggregates import Grouping
from tests.queries.reports import CUSTOMERS, RandomReport, random_orders


@dataclass
class Sale:
    day: date
    total: Decimal
    codes: list[int]


def test_reports(db: pynori.Database, monkeypatch) -> None:
    rng = random.Random(7)
    orders = random_orders(rng, 60)
    db.collection("Orders").put_many(orders)
    for id, customer in CUSTOMERS.items():
        db.put(id, customer)
    for _ in range(12):
        report = RandomReport(rng)
        report.check((row.values() for row in db.query(report.rql)), report.in_python(orders), is_exact=False)

    monkeypatch.delattr(Grouping, "groups_of")  # The client must read no objects.
    sales = db.collection(Sale)
    P = sales.fields
    for count in range(1, 7):  # A cached response must not hide a write to any shard.
        sales.put(Sale(date(2024, count % 2 + 1, count), Decimal("0.10"), list(range(count, count + 1_100))))
        assert sales.where().sum(P.total) == Decimal("0.10") * count
    months = sales.where().group_by(
        month=pynori.Month(P.day), revenue=pynori.Sum(P.total), last=pynori.Max(P.day), n=pynori.CountDistinct(P.codes)
    )
    assert months == [
        {"month": 1, "revenue": Decimal("0.30"), "last": date(2024, 1, 6), "n": 1_104},
        {"month": 2, "revenue": Decimal("0.30"), "last": date(2024, 2, 5), "n": 1_104},
    ]
    assert not db.indexes()


@dataclass
class Reading:
    value: float


def test_a_sum_of_floats_overflows_to_infinity(db: pynori.Database) -> None:
    readings = db.collection(Reading)
    value = readings.fields.value
    readings.put_many([Reading(1e308), Reading(1e308)])
    assert readings.where().sum(value) == readings.where().avg(value) == math.inf
    assert readings.where().sum(value * -1) == -math.inf


@dataclass
class Shipment:
    placed: date | None = None
    shipped: date | None = None
    ordered: int | None = None
    sent: int | None = None


def test_aggregates_skip_arithmetic_with_none_and_add_durations(db: pynori.Database) -> None:
    shipments = db.collection(Shipment)
    P = shipments.fields
    day = date(2024, 1, 1)
    shipments.put_many(Shipment(day, day + timedelta(days), 10, days) for days in (2, 4))
    shipments.put_many([Shipment(placed=day, ordered=100), Shipment()])
    for selection in (shipments.where(), shipments.where().limit(9)):  # The client computes the second.
        assert selection.avg(P.ordered - P.sent) == 7
        assert selection.max(P.ordered + P.sent) == 14
        assert selection.avg(P.shipped - P.placed) == timedelta(3)
        assert selection.distinct(P.shipped - P.placed) == [None, timedelta(2), timedelta(4)]
        with pytest.raises(pynori.errors.InvalidArgument, match="numbers or durations"):
            selection.sum(P.placed + timedelta(1))
    assert shipments.where(P.ordered == 100).sum(P.shipped - P.placed) == timedelta(0)
