"""A query that scans has the response that a new index gives, and only a shape that recurs gets an index."""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import threading
from typing import Any

import pytest

from pynori import limits
from pynori.queries.match import scans
from tests.queries.conftest import Desk
from tests.queries.test_reports import opened, store
from tests.waiting import until

SCAN = "collection/Orders"
# fmt: off
VALUES = [
    None, True, False, 0, 1, -1, 2, 9, 10, 1.5, -0.25, 2**53, 2**53 + 1, 2**70, 2**70 + 1, 36_000_000_000,
    "", "9", "1.5", "true", "ab", "AB", "abc", "b", "É", "é", "a common start 1", "a common start 2", "x" * 600,
    "2024-05-01", "2024-05-01T00:00:00", "2024-05-01T02:00:00+02:00", "2024-06-01T10:00:00.0000000Z", "2024-07-01 late",
    "01:00:00", "1.00:00:00", "*", "NULL", {"a": 1},
]
# fmt: on
PARTS = ["", "a", "B", "é", "1", "2024-05", "0Z", "tr", "ue", "nu", "00"]
PATHS = ["a", "a", "b", "n", "day", "o.a", "'o.a'", "lines[].a", "lines.Count", "b.Year", "absent"]
KINDS = [""] * 9 + [" as long", " as string", " as alphaNumeric"]
RESULTS = ["", "", "", "select a, id()", "select distinct n", "filter n > 1", "select { n: this.n }", "include b"]
OTHERS = [
    "from Orders where search(a, 'common ab') or boost(n = 1, 3) limit 9",
    "from Orders where n = 2 select facet(a)",
    "from Orders where n = 2 order by random('seed') limit 9",
    "from Orders select suggest(a, 'abd')",
    "from Orders group by n where count() > 1 select key(), count(), sum(price)",
    "from Orders where n = 1 and day > '2024-05-01'",
    "from Orders where n = $missing",
]
OF_THE_PLAN = dict.fromkeys(("DurationInMs", "IndexTimestamp", "LastQueryTime", "IndexName", "ResultEtag"))


def random_order(rng: random.Random) -> dict[str, Any]:
    def value() -> Any:
        return rng.choice(VALUES) if rng.random() < 0.8 else rng.sample(VALUES, rng.randrange(3))

    order = {
        "a": value(),
        "b": value(),
        "n": rng.randrange(4),
        "price": rng.random(),
        "day": f"2024-0{rng.randint(4, 7)}-01 late",
        "o": {"a": value()},
        "o.a": value(),
        "lines": [{"a": value()} for _ in range(rng.randrange(3))],
    }
    return {name: member for name, member in order.items() if rng.random() < 0.85}


def random_query(rng: random.Random) -> dict[str, Any]:
    parameters: dict[str, Any] = {}

    def parameter(choices: list[Any] = VALUES) -> str:
        name = f"p{len(parameters)}"
        parameters[name] = rng.choice(choices)
        return f"${name}"

    def condition(depth: int) -> str:
        path = rng.choice(PATHS)
        leaves = [
            lambda: f"{path} {rng.choice(['=', '!='])} {parameter()}",
            lambda: f"{path} {rng.choice(['<', '<='])} {parameter()}",
            lambda: f"{path} {rng.choice(['>', '>='])} {parameter()}",
            lambda: f"{path} between {parameter()} and {parameter()}",
            lambda: f"{path} {rng.choice(['in', 'all in'])} ({parameter([rng.sample(VALUES, rng.randrange(4))])})",
            lambda: f"{rng.choice(['startsWith', 'endsWith'])}({path}, {parameter(PARTS)})",
            lambda: rng.choice([f"exists({path})", "id() > 'orders/5'"]),
        ]
        branches = [
            lambda: f"({condition(depth - 1)} {rng.choice(['and', 'or', 'and not', 'or not'])} {condition(depth - 1)})",
            lambda: f"{rng.choice(['exact', 'exact', 'verbatim'])}({condition(depth - 1)})",
        ]
        return rng.choice(branches if depth and rng.random() < 0.6 else leaves)()

    keys = [
        rng.choice([*PATHS, "exact(a)", "id()"]) + rng.choice(KINDS) + rng.choice(["", " desc", " desc", " nulls last"])
        for _ in range(rng.randrange(3))
    ]
    order = f"order by {', '.join(keys)}" if keys else ""
    page = rng.choice(["", "limit 0", "limit 1", "limit 5", "limit 7 offset 20"])
    text = f"from Orders where {condition(3)} {order} {rng.choice(RESULTS)} {page}"
    return {"Query": text, "QueryParameters": parameters}


def index_names(desk: Desk) -> list[str]:
    return [index.name for index in opened(desk).indexes.all()]


async def source_of(desk: Desk, text: str) -> str:
    desk.compares_stages = False
    return (await desk.ask(text, ScanFirst=True))["IndexName"]


@pytest.mark.parametrize(("seed", "document_count", "query_count"), [(0, 150, 200), (1, 5_000, 15)])
def test_random_queries_have_the_same_response_by_scan_and_by_index(
    desk, monkeypatch, seed, document_count, query_count
):
    monkeypatch.setattr(limits, "QUERY_SHAPE_SCANS_MAX", query_count)
    monkeypatch.setattr(limits, "QUERY_FIELD_SCANS_MAX", query_count)
    monkeypatch.setattr(scans, "STEP_DOCUMENTS", document_count // 3)
    rng = random.Random(seed)
    bodies = [random_query(rng) for _ in range(query_count)] + [{"Query": text} for text in OTHERS]

    async def response_to(desk: Desk, body: dict[str, Any]) -> dict[str, Any]:
        response = await desk.api.call("POST", "/databases/db/queries", body | {"WaitForNonStaleResults": True})
        return json.loads(response.body) | OF_THE_PLAN

    async def test(desk: Desk) -> None:
        await store(desk, [random_order(rng) for _ in range(document_count)])
        await store(desk, [random_order(rng) for _ in range(20)], "Others")
        await store(desk, [random_order(rng) for _ in range(20)])
        await desk.delete("orders/30")
        await desk.put("orders/timed", "Orders", day="2020-01-01")  # With it, no range of days finds the strings.
        scanned = [await response_to(desk, body | {"ScanFirst": True}) for body in bodies]
        assert index_names(desk) == []
        assert sum(bool(response.get("TotalResults")) for response in scanned) > len(bodies) / 3
        await desk.ask("from Orders where " + " and ".join(f"exact({path} = 0)" for path in PATHS))
        for body, response in zip(bodies, scanned, strict=True):
            assert response == await response_to(desk, body), body

    desk(test)


def test_a_page_that_scans_does_not_depend_on_the_order_of_writes(desk, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SCANS_KEPT_MS", 0)
    rng = random.Random(2)
    orders = [(f"orders/{number}", random_order(rng)) for number in range(30)]
    keys = ["a", "b desc", "a, n", "b, a desc", "n, a nulls last", "a as long, b", "absent", "random('seed')"]
    clauses = ["", "filter n > 0"]
    texts = [
        f"from Orders order by {key} {clause} limit 2 offset {offset}"
        for key, clause, offset in itertools.product(keys, clauses, range(0, 30, 4))
    ]

    async def pages(desk: Desk) -> dict[str, set[str]]:
        ids_by_text = {}
        for text in texts:
            body = {"Query": text, "ScanFirst": "UnlessTied", "DisableAutoIndexCreation": True}
            response = await desk.api.call("POST", "/databases/db/queries", body)
            if b"DisableAutoIndexCreation" not in response.body:
                ids_by_text[text] = {result["@metadata"]["@id"] for result in json.loads(response.body)["Results"]}
        return ids_by_text

    async def test(desk: Desk) -> None:
        for id, order in orders:
            await desk.put(id, "Orders", **order)
        before = await pages(desk)
        assert 10 < len(before) < len(texts)
        for id, order in reversed(orders):
            await desk.put(id, "Orders", **order, done=True)
        assert await pages(desk) == before

    desk(test)


def test_a_shape_gets_an_index_at_its_third_run_and_an_explanation_is_not_a_run(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"a": 1}])
        plans = []
        for number in range(3):
            text = f"from Orders where a = {number}"
            explained = await desk.ask(text, flags="debug=explain", ScanFirst=True)
            plans.append((explained["Results"][0]["Index"], await source_of(desk, text)))
        assert plans == [(SCAN, SCAN), (SCAN, SCAN), ("an automatic index", "Auto/Orders/Bya")]
        assert await source_of(desk, "from Orders order by a") == "Auto/Orders/Bya"

    desk(test)


def test_many_shapes_on_the_same_fields_get_an_index_unless_they_are_far_apart(desk, monkeypatch):
    async def sources(desk: Desk, field: str) -> list[str]:
        numbers = range(limits.QUERY_FIELD_SCANS_MAX + 1)
        return [await source_of(desk, f"from Orders where {field} = 1 select x{number}") for number in numbers]

    async def test(desk: Desk) -> None:
        assert (await sources(desk, "a"))[-2:] == [SCAN, "Auto/Orders/Bya"]
        monkeypatch.setattr(limits, "QUERY_SCANS_KEPT_MS", 0)
        assert set(await sources(desk, "b")) == {SCAN}

    desk(test)


def test_a_new_field_gets_its_own_index_until_there_are_many(desk, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SHAPE_SCANS_MAX", 0)
    monkeypatch.setattr(limits, "INDEX_UNMERGED_MAX", 2)

    async def test(desk: Desk) -> None:
        names = [await source_of(desk, f"from Orders where {field} = 1") for field in "abac"]
        assert names == [f"Auto/Orders/By{fields}" for fields in ("a", "b", "a", "aAndbAndc")]
        assert (await desk.ask("from Orders where d = 1"))["IndexName"] == "Auto/Orders/ByaAndbAndcAndd"

    desk(test)


def test_a_page_needs_little_memory_and_a_scan_that_needs_too_much_builds_the_index(desk, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SCAN_SIZE_BYTES_MAX", 256 * limits.KIB)

    async def test(desk: Desk) -> None:
        await store(desk, [{"a": f"{number:04}" * 100} for number in range(1_000)])
        for clauses, source in (("limit 0", SCAN), ("order by a desc limit 5", SCAN), ("", "Auto/Orders/Bya")):
            response = await desk.ask(f"from Orders where a != 1 {clauses}", ScanFirst=True)
            assert (response["IndexName"], response["TotalResults"]) == (source, 1_000)

    desk(test)


def test_a_scan_is_listed_and_can_be_cancelled(desk, monkeypatch):
    is_killed = threading.Event()
    monkeypatch.setattr(scans, "run_step", lambda step, document_count: is_killed.wait(60) and step(1))

    async def test(desk: Desk) -> None:
        await store(desk, [{"a": 1}])
        running = opened(desk).running_queries
        body = {"Query": "from Orders where a = 1", "ScanFirst": True}
        response = asyncio.ensure_future(desk.api.call("POST", "/databases/db/queries", body))
        await until(running.all)
        assert running.kill(SCAN, running.all()[0].id)
        is_killed.set()
        assert b"OperationCanceled" in (await response).body
        assert not running.all()

    desk(test)
