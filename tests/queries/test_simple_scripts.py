"""Native stages run simple scripts and `load` clauses in the engine, and respond as Python stages do."""

from __future__ import annotations

import json
import random
from typing import Any
from urllib.parse import urlencode

import pytest
from pynori_core.plans import Finished, NotNative

from pynori.queries.pipeline.cache import NO_FLAGS
from tests.js.test_simple import ARGUMENTS, ArrayDice, Dice, FunctionDice
from tests.queries.conftest import IN_PYTHON, TIMES, Desk
from tests.queries.helpers import Run, put_json
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    in_a_worker,
    pipelines_of,
    run_natively,
    settled,
)

ORDERS = "from index 'Orders' as o where o.Number >= $first"
FUNCTIONS = """
    declare function isLarge(order, least) { return order.Lines.some(line => line.Price * line.Count > least) }
    declare function total(order) {
        var sum = 0, lines = order.Lines;
        for (var i = 0; i < lines.length; i++) {
            if (lines[i].Count === 0) return -1;
            sum += lines[i].Price * lines[i].Count;
        }
        return sum;
    }
    declare function begins(text, prefix) { return text !== null && text.startsWith(prefix) }
"""


@pytest.fixture(autouse=True)
def without_python(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave native stages only the engine, and Python stages only JavaScript."""

    def decline(*arguments: object) -> None:
        raise NotNative

    monkeypatch.setattr("pynori.js.many.PlainCalls.run_joined", decline)
    monkeypatch.setattr("pynori.js.simple.steps_of", lambda program: None)


async def fill(desk: Desk) -> None:
    dice = random.Random(1)
    for number in range(6):
        boss = f"people/{number - 1}"
        await desk.put(f"people/{number}", "People", Name=f'Zoë "{number}"', Boss=boss, Home={"Town": "Ulm"})
    await desk.delete("people/3")
    for number in range(40):
        lines = [
            {
                "Price": dice.randrange(1, 9_000) / 100,
                "Count": dice.randrange(9),
                "Seller": f"PEOPLE/{dice.randrange(8)}",
            }
            for _ in range(dice.randrange(4))
        ]
        buyer = dice.choice([{"Buyer": f"people/{number % 8}"}] * 5 + [{"Buyer": None}, {"Buyer": ""}, {}])
        await desk.put(f"orders/{number}", "Orders", Number=number, Lines=lines, Sent={"By": "people/1"}, **buyer)
    stored = {"Number": {"Storage": "Yes"}}
    await desk.define("Orders", "from o in docs.Orders select new { o.Number }", Fields=stored)
    await desk.define(
        "Buyers",
        "from o in docs.Orders select new { o.Buyer, Count = 1 }",
        Reduce="from r in results group r by r.Buyer into g select new { Buyer = g.Key, Count = g.Sum(x => x.Count) }",
    )
    await settled(desk)


async def results_both_ways(desk: Desk, text: str, parameters: bytes) -> tuple[bytes, bytes] | None:
    """Return the JSON of the results of native and of Python stages, or None if the native ones give up."""
    body = b'{"Query":%b,"QueryParameters":%b}' % (json.dumps(text).encode(), parameters)
    native = pipelines_of(desk).try_run(body, NO_FLAGS)
    if not isinstance(native, Finished):
        return None
    in_python = await desk.api.call("POST", f"/databases/db/queries?{IN_PYTHON}", body)
    return native.body.partition(b',"Includes":')[0], in_python.body.partition(b',"Includes":')[0]


@pytest.mark.parametrize(
    "text",
    [
        f"{FUNCTIONS} {ORDERS} filter isLarge(o, $least) limit 2, 5",
        f"{FUNCTIONS} {ORDERS} order by o.Number as long desc filter total(o) > $least filter_limit 20",
        f"{FUNCTIONS} {ORDERS} filter o.Number < 30 and not isLarge(o, 99.5) select o.Number",
        f"{FUNCTIONS} {ORDERS} filter o.Number = 9 or (isLarge(o, $least) and not o.Number > 20) limit 0, 0",
        f"{FUNCTIONS} from Orders as o filter total(o) = -1 or o.Number in (7, $first) limit 8",
        f"{FUNCTIONS} from Orders as o where startsWith(id(), 'orders/1') filter isLarge(o, $least)",
        f"{FUNCTIONS} {ORDERS} load o.Buyer as b filter begins(b.Name, 'Zo') select {{ Total: total(o), By: b.Name }}",
        f"{FUNCTIONS} from index 'Buyers' as g filter begins(g.Buyer, 'people/') and g.Count > 3",
        f"{FUNCTIONS} {ORDERS} select {{ Total: total(o), Id: id(o), Lines: o.Lines, Least: $least, List: $list }}",
        f"{ORDERS} load o.Buyer as b, b.Boss as boss, o.Sent.By as by select {{ Boss: boss, Same: b === by }}",
        f"{ORDERS} select {{ Names: o.Lines.map(line => load(line.Seller).Name), Town: load(o.Buyer).Home.Town }}",
        f"{ORDERS} select {{ Same: load(o.Buyer) === load(o.Buyer), Own: o.Sent === o.Sent, All: load(o.Buyer) }}",
        f"{ORDERS} select {{ Collection: o['@metadata']['@collection'], Listed: $list.includes(o.Number) }}",
        f"{ORDERS} load o.Sent.By as by select {{ Letters: by.Name[2] + by.Name.charAt(4) + by.Name[40] }}",
        f"{ORDERS} select {{ Sellers: o.Lines.map(line => line.Seller).join(', ') }}",
        "from index 'Buyers' as g load g.Buyer as b select { Name: b.Name, Half: g.Count / 2 }",
        f"{ORDERS} load o.Buyer as b select o.Number, b.Name, b.Home.Town, b.Lacking, b.Home.Lacking as Other, id(b)",
        "from Orders as o load o.Buyer as b, o.Sent.By as by select b.Name, by.Name as Sender, by, id(o) limit 3, 9",
        "from Orders as o load Buyer as b filter b.Home.Town = 'Ulm' select b.Boss",
    ],
    ids=lambda text: text.removeprefix(FUNCTIONS),
)
def test_everyday_queries_need_neither_python_nor_javascript(desk: Run, text: str) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for first, least in [(0, 100), (12, 250.5), (39, 0)]:
            parameters: dict[str, Any] = {"first": first, "least": least, "list": [1, 13, "a", 2.5]}
            in_python = await desk.ask(text, flags=IN_PYTHON, p=parameters)
            assert run_natively(desk, text, **parameters) | TIMES == in_python | TIMES
            assert await in_a_worker(desk, text, **parameters) | TIMES == in_python | TIMES

    desk(body)


@pytest.mark.parametrize("dice_class", [Dice, ArrayDice, FunctionDice])
def test_random_scripts_give_the_same_bytes_over_stored_documents(desk: Run, dice_class: type[Dice]) -> None:
    dice = dice_class(5)
    parameters = ARGUMENTS.replace(b"1.50", b"1.5")

    async def body(desk: Desk) -> None:
        for number in range(60):
            members, _, _ = dice.document().decode()[1:].rpartition(',"@metadata"')
            await put_json(desk, f"a/{number}", "A", members)
        compared = 0
        for _ in range(500):
            program = dice.program()
            expression, *functions = program.sources
            if program.kind != "project":
                continue
            declared = " ".join(f"declare {function}" for function in functions)
            text = f"{declared} from A as d where id() = 'a/{dice.randrange(60)}' select {expression}"
            if both := await results_both_ways(desk, text, parameters):
                assert both[0] == both[1], text
                compared += 1
        assert compared > 50

    desk(body)


@pytest.mark.parametrize(
    ("members", "condition", "expected"),
    [
        ('"a": 9007199254740993, "b": 9007199254740992', "d.a === d.b", []),
        ('"a": 0.1000000000000000001, "b": 0.1', "d.a > d.b", ["a/1"]),
        ('"a": "7", "b": 7', "d.a == d.b", ["a/1"]),
        (f'"a": {list(range(30_000))}', "d.a.some(n => n === 29999)", ["a/1"]),
        (r'"q\\\"": 1', """d['q"'] === undefined""", ["a/1"]),
    ],
    ids=["great", "long", "converted", "many", "escaped"],
)
def test_a_filter_leaves_unusual_documents_to_javascript(
    desk: Run, members: str, condition: str, expected: list[str]
) -> None:
    text = f"declare function f(d) {{ return {condition} }} from A as d filter f(d)"

    async def body(desk: Desk) -> None:
        await put_json(desk, "a/1", "A", members)
        assert run_natively(desk, text) is None
        assert await desk.ids(text) == expected

    desk(body)


@pytest.mark.parametrize(
    "statements",
    [
        "for (var i = 0; true; i++);",
        "var s = d.s; " + "s += s; " * 40,
        "var a = [d, d, d, d], b = [a, a, a, a], c = [b, b, b, b]; return [c, c, c, c]",
        "throw new Error('no')",
    ],
    ids=["loop", "string", "result", "throw"],
)
def test_a_script_that_grows_or_throws_is_left_to_javascript(desk: Run, statements: str) -> None:
    text = f"declare function f(d) {{ if (d.s) {{ {statements} }} }} from A as d select {{ Value: f(d) }}"

    async def body(desk: Desk) -> None:
        await desk.put("a/1", "A")
        assert run_natively(desk, text)["Results"][0]["Value"] is None
        await desk.put("a/2", "A", s="x" * 5_000)
        assert run_natively(desk, text) is None

    desk(body)


def test_a_filter_gets_all_digits_of_a_parameter_in_a_url(desk: Run) -> None:
    text = "declare function isBelow(d, bound) { return d.n < bound } from A as d filter isBelow(d, $bound)"

    async def body(desk: Desk) -> None:
        await desk.put("a/1", "A", n=0.1)
        for bound, count in [("0.1", 0), ("0.1000000000000000001", 1)] * 3:
            url = "/databases/db/queries?" + urlencode({"query": text, "parameters": f'{{"bound": {bound}}}'})
            assert len((await desk.api.json("GET", url))["Results"]) == count

    desk(body)
