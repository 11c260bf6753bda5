"""Reduces in C# that give a group several results or none, need all of its rows, or create fields."""

from __future__ import annotations

import json
import random
from collections.abc import Callable

import pytest

from pynori.linq.lower import parse_reduce
from tests.indexes.shop import Shop

Run = Callable[..., None]
MAP = "from s in docs.Sales select new { s.Town, s.Price }"
GROUPS = "from r in results group r by r.Town into g "
# A reduce, and the prices of the results that it makes of the prices of a town.
REDUCES: list[tuple[str, Callable[[list[int]], list[float]]]] = [
    (GROUPS + "from r in g select new { Town = g.Key, Price = r.Price + 1 }", lambda given: [p + 1 for p in given]),
    (GROUPS + "where g.Count() > 280 select new { Town = g.Key, Price = g.Sum(r => r.Price) }",
     lambda given: [sum(given)] * (len(given) > 280)),
    (GROUPS + "select new { Town = g.Key, Price = g.Average(r => r.Price) }", lambda given: [sum(given) / len(given)]),
    (GROUPS + "select new { Town = g.Key, Price = g.Where(r => r.Price > 5).Count() }",
     lambda given: [sum(p > 5 for p in given)]),
    ("""from r in results let town = r.Town where r.Price < 5 group r.Price by town into g
        select new { Town = g.Key, Price = g.Sum() }""", lambda given: [sum(p for p in given if p < 5)]),
]  # fmt: skip


@pytest.mark.parametrize(("reduce", "model"), REDUCES, ids=range(len(REDUCES)))
def test_results_follow_the_documents(run: Run, reduce: str, model: Callable[[list[int]], list[float]]) -> None:
    """Entries and output documents are exact for groups of several parts, also when they shrink after a restart."""
    rand = random.Random(1)
    sales = {f"sales/{n}": {"Town": "Kiel" if n < 300 else "Oslo", "Price": rand.randrange(10)} for n in range(320)}

    async def check(shop: Shop) -> None:
        prices: dict[str, list[int]] = {}
        for sale in sales.values():
            prices.setdefault(sale["Town"], []).append(sale["Price"])
        wanted = sorted((town, price) for town, given in prices.items() for price in model(given))
        entries = await shop.stored(shop.indexes.find("Towns"))
        for found in (entries, map(json.loads, shop.database.stream(collection="Totals"))):
            assert sorted((each["Town"], each["Price"]) for each in found) == wanted

    async def fill(shop: Shop) -> None:
        await shop.put_all("Sales", sales)
        await shop.define("Towns", MAP, Reduce=reduce, OutputReduceToCollection="Totals")
        await check(shop)

    async def shrink(shop: Shop) -> None:
        for id in list(sales)[275:]:
            del sales[id]
            await shop.delete(id)
        await check(shop)

    run(fill, shrink)


@pytest.mark.parametrize(("value", "keeps_rows"), [
    ("g.Sum(r => r.Price)", False), ("g.Count()", False), ("g.Any(r => r.Price)", False),
    ("g.Any(r => r.Price > 1)", True), ("g.Count(r => r.Price > 1)", True),
    ("g.ToList().Count", True), ("g.ToArray().Length", True), ("g.OrderBy(r => r.Town).Average(r => r.Price)", True),
])  # fmt: skip
def test_only_a_reduce_that_needs_its_rows_keeps_them(value: str, keeps_rows: bool) -> None:
    """The common reduces run in parts."""
    assert parse_reduce(GROUPS + f"select new {{ Town = g.Key, Price = {value} }}").keeps_rows == keeps_rows


def test_a_reduce_creates_fields_and_places(run: Run) -> None:
    """They are indexed, and left out of the result. A boosted sum is reduced again as a number."""

    async def steps(shop: Shop) -> None:
        await shop.put_all("Sales", {f"sales/{n}": {"Town": "Kiel", "Price": 2} for n in range(300)})
        reduce = (
            GROUPS
            + """select new { Town = g.Key, Price = g.Sum(r => r.Price).Boost(2),
            _ = CreateField(g.Key, "By the Sea", analyzed: true), At = CreateSpatialField(54.3, 10.1) }"""
        )
        index = await shop.define("Towns", MAP.replace("}", ", _ = 0, At = 0 }"), Reduce=reduce)
        assert await shop.stored(index) == [{"Town": "Kiel", "Price": 600}]
        for field, value in (("Kiel", "sea"), ("At#x", 10.1), ("Price", 600)):
            assert len(await shop.ids(index, field, value)) == 1, field

    run(steps)
