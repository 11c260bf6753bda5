"""Filters, deep pages and the sums of facets over many matches agree with a model, with both forms of stages."""

import random

import pytest

from tests.queries.conftest import IN_PYTHON
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    run_in_both_forms,
    settled,
)

ORDER_COUNT = 1200
INDEX = "from o in docs.Orders select new { o.Kind, o.Rank, o.Total, o.Name, o.Rates }"
KINDS = ["a", "a", "a", "É", "a rather long kind", "a rather long kind too", 7, None]


def random_order(dice):
    order = {
        "Kind": dice.choice(KINDS),
        "Rank": dice.randrange(40),
        "Total": dice.choice([dice.uniform(-9, 1e4), 0.1, 1 + 2**-52, 2**60 + 1, None]),
        "Name": dice.choice(["same beginning ", "é", ""]) + str(dice.randrange(300)),
        "Rates": [dice.random() for _ in range(dice.randrange(3))],
        "Ship": dice.choice([{"City": "Ulm"}, {"City": "Köln"}, {"City": ""}, {}]),
        "Lines": [{"Count": dice.randrange(50)} for _ in range(dice.randrange(3))],
    }
    if dice.random() < 0.1:
        del order["Total"]
    return order


async def store(desk, orders):
    commands = [
        {"Type": "PUT", "Id": id, "Document": order | {"@metadata": {"@collection": "Orders"}}}
        for id, order in orders.items()
    ]
    await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, 201)
    await settled(desk)


async def fill(desk, dice):
    """Store and index random orders. Return them by id, in the order of the collection and of the index."""
    orders = {f"orders/{number:04}": random_order(dice) for number in range(ORDER_COUNT)}
    await desk.define("Orders", INDEX)
    await store(desk, orders)
    return orders


def ids_of(response):
    return [result["@metadata"]["@id"] for result in response["Results"]]


FILTERS = {
    "Rank = $n": lambda id, order, n: order["Rank"] == n,
    "Rank < 0": lambda id, order, n: False,
    "Ship.City = 'Köln' and not Rank > $n": lambda id, order, n: (
        order["Ship"].get("City") == "Köln" and order["Rank"] <= n
    ),
    "Lines[].Count in ($n, 49) or not exists(Total)": lambda id, order, n: (
        any(line["Count"] in (n, 49) for line in order["Lines"]) or "Total" not in order
    ),
    "endsWith(@metadata.@id, '77') or id() = 'ORDERS/0003'": lambda id, order, n: id.endswith(("77", "0003")),
}


def test_a_filter_gives_the_page_and_the_counts_of_a_model(desk):
    dice = random.Random(1)

    async def test(desk):
        orders = await fill(desk, dice)
        of_kind = [id for id, order in orders.items() if order["Kind"] == "a"]
        sources = {
            "Orders": list(orders),
            "Orders where startsWith(id(), 'orders/01')": list(orders)[100:200],
            "index Orders where Kind = 'a'": of_kind,
            "index Orders where Kind = 'a' order by Rank desc": sorted(of_kind, key=lambda id: -orders[id]["Rank"]),
            "index Orders order by Name": sorted(orders, key=lambda id: orders[id]["Name"].encode()),
        }
        for source, matches in sources.items():
            for condition, holds in FILTERS.items():
                text = f"from {source} filter {condition} limit $skip, $take filter_limit $most"
                for _ in range(4):
                    n = dice.randrange(40)
                    skip = dice.choice([0, 0, 3, 350, 5000])
                    take = dice.choice([0, 1, 12, 30])
                    most = dice.choice([None, None, 0, 50, 300])
                    tested = matches[skip:][:most]
                    passed = [id for id in tested if holds(id, orders[id], n)]
                    if 0 < take <= len(passed):
                        passed = passed[:take]
                        tested = tested[: tested.index(passed[-1]) + 1]
                    response = await run_in_both_forms(desk, text, n=n, skip=skip, take=take, most=most)
                    assert ids_of(response) == passed[:take], (text, n, skip, take, most)
                    assert response["ScannedResults"] == len(tested)
                    assert response["SkippedResults"] == len(tested) - len(passed)
                    assert response["TotalResults"] == len(matches if source.startswith("index") else passed)

    desk(test)


def test_a_filter_skips_deleted_documents_and_reports_a_condition_that_fails(desk):
    async def test(desk):
        await desk.define("Orders", INDEX)
        await store(desk, {f"orders/{rank}": {"Kind": "a", "Rank": rank, "Next": rank} for rank in range(3)})
        indexes = desk.api.server.databases.find("db").indexes
        indexes.pause(indexes.find("Orders"))
        await desk.delete("orders/1")
        response = await run_in_both_forms(desk, "from index Orders where Kind = 'a' filter Rank != 2")
        assert (ids_of(response), response["ScannedResults"], response["SkippedResults"]) == (["orders/0"], 3, 2)
        for source in ("Orders", "index Orders"):
            for _ in range(3):
                body = {"Query": f"from {source} as o load o.Next as next filter next.Rank = 1"}
                failure = await desk.api.call("POST", "/databases/db/queries", body)
                assert failure.status >= 400 and b"a document id must be a string" in failure.body

    desk(test)


@pytest.mark.parametrize("where", ["Kind = 'a'", "Kind = 'a' and Rank >= 5", "Rank != 3"])
def test_a_deep_page_is_a_slice_of_the_whole_order(desk, where):
    """The orders have ties, missing values, and values whose first bytes are equal."""
    dice = random.Random(2)

    async def test(desk):
        orders = await fill(desk, dice)
        for order_by in ["Rank desc", "Total", "Total desc, Rank", "Name", "Rank, Name desc", "Rates"]:
            text = f"from index Orders where {where} order by {order_by} select Rank"
            whole = ids_of(await desk.ask(text, flags=IN_PYTHON))
            if order_by == "Rank desc":
                assert whole == sorted(whole, key=lambda id: (-orders[id]["Rank"], id))
            for skip in [31, 32, *dice.sample(range(len(whole)), 5), len(whole) - 1, len(whole)]:
                take = dice.choice([1, 10, 70])
                response = await run_in_both_forms(desk, f"{text} limit $skip, $take", skip=skip, take=take)
                assert ids_of(response) == whole[skip : skip + take], (text, skip, take)
                assert response["TotalResults"] == len(whole)

    desk(test)


def facet_value(name, range_name, orders):
    """Return the value that a facet has for some orders and one aggregated field."""
    values = [order.get(name) for order in orders]
    numbers = [float(n) for value in values for n in (value if isinstance(value, list) else [value]) if n is not None]
    value = {"Name": name, "Range": range_name, "Count": len(orders), "Sum": pytest.approx(sum(numbers), rel=1e-12)}
    if not numbers:
        return value | {"Min": None, "Max": None, "Average": None}
    average = pytest.approx(sum(numbers) / len(numbers), rel=1e-12)
    return value | {"Min": min(numbers), "Max": max(numbers), "Average": average}


def test_the_sums_of_facets_follow_every_commit(desk):
    dice = random.Random(3)

    async def test(desk):
        orders = await fill(desk, dice)
        for _ in range(4):
            for name in ("Total", "Rates"):
                sums = ", ".join(f"{function}({name})" for function in ("sum", "min", "max", "avg"))
                facets = f"facet(Kind, {sums}), facet(Rank < $middle, Rank between 20 and 30, {sums}), facet({sums})"
                for least, initial in [(0, ""), (30, ""), (39, "é1"), (40, "")]:
                    text = f"from index Orders where Rank >= $least and startsWith(Name, $initial) select {facets}"
                    response = await run_in_both_forms(desk, text, least=least, initial=initial, middle=35)
                    by_kind, by_rank, of_all = (facet["Values"] for facet in response["Results"])
                    matches = [o for o in orders.values() if o["Rank"] >= least and o["Name"].startswith(initial)]
                    groups = {}
                    for order in matches:
                        kind = "NULL_VALUE" if order["Kind"] is None else str(order["Kind"]).lower()
                        groups.setdefault(kind, []).append(order)
                    assert by_kind == [facet_value(name, kind, groups[kind]) for kind in sorted(groups)]
                    assert by_rank == [
                        facet_value(name, "Rank < 35", [o for o in matches if o["Rank"] < 35]),
                        facet_value(name, "Rank between 20 and 30", [o for o in matches if 20 <= o["Rank"] <= 30]),
                    ]
                    assert of_all == [facet_value(name, "@AllResults", matches)]
            deleted = dice.choice(list(orders))
            await desk.delete(deleted)
            del orders[deleted]
            changed = {f"orders/{dice.randrange(2 * ORDER_COUNT):04}": random_order(dice) for _ in range(60)}
            changed |= {id: orders[id] | {"Total": dice.random()} for id in dice.sample(list(orders), 20)}
            orders |= changed
            await store(desk, changed)

    desk(test)


def test_a_response_of_several_hundred_kilobytes_is_written_natively(desk):
    async def test(desk):
        await store(desk, {f"orders/{n}": {"Note": "x" * 3000, "Next": f"orders/{n + 100}"} for n in range(200)})
        response = await run_in_both_forms(desk, "from Orders include Next limit 100")
        assert (len(response["Results"]), len(response["Includes"])) == (100, 100)

    desk(test)
