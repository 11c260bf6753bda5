"""Native stages test the matches of a script that is not simple in batches, and respond as Python stages do."""

from __future__ import annotations

import json
from typing import Any

import pytest

from pynori.js.many import PlainCalls
from pynori.limits import SCRIPT_MANY_SIZE_BYTES, SCRIPT_SHORT_CALLS_MAX
from pynori.queries.pipeline.cache import NO_FLAGS
from tests.queries.conftest import IN_PYTHON, TIMES, Desk
from tests.queries.helpers import Run
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    body_of,
    make_slow,
    pipelines_of,
    run_counted,
    run_in_both_forms,
    run_natively,
    settled,
)
from tests.queries.test_simple_scripts import ORDERS, fill

FUNCTIONS = """
    declare function isLarge(order, least) { return !!order.Lines.findLast(line => line.Price * line.Count > least) }
    declare function mentions(value, word) { return JSON.stringify(value).includes(word) }
    declare function hasBoss(order) { return mentions(load(order.Buyer), 'people/1') }
"""
DATE_FUNCTION = "declare function isEarly(order) { return new Date(2020, 0, order.Number).getMonth() === 0 }"


async def run_in_thread(desk: Desk, text: str, **parameters: object) -> Any:
    """Run a query in a thread, and return its response. All its stages must be native."""
    make_slow(desk, body_of(text, **parameters))
    response, python_stages = await run_counted(desk, text, **parameters)
    assert python_stages == 0
    return response


async def put_numbers(desk: Desk, count: int, **members: object) -> None:
    for number in range(count):
        await desk.put(f"a/{number:03}", "A", n=number, **members)
    await desk.define("Numbers", "from d in docs.A select new { d.n }")
    await settled(desk)


@pytest.mark.parametrize(
    "text",
    [
        f"{ORDERS} filter isLarge(o, $least) limit 2, 5",
        f"{ORDERS} order by o.Number as long desc filter isLarge(o, $least) filter_limit 20",
        f"{ORDERS} filter o.Number < 30 and not isLarge(o, 99.5) select o.Number",
        f"{ORDERS} filter o.Number in (1, 13, 14, 35) and isEarly(o) limit 2",
        f"{ORDERS} filter o.Number = 9 or (isLarge(o, $least) and not o.Number > 20) limit 0, 0",
        f"{ORDERS} filter hasBoss(o) select {{ Twice: o.Number * 2 }} limit 3",
        f"{ORDERS} filter mentions(o, 'orders/2') include o.Buyer limit 4",
        "from Orders as o filter o.Number > 3 and isLarge(o, $least) limit 1, 8",
        "from Orders as o filter o.Number < 20 and isEarly(o) filter_limit 25",
        "from Orders as o where startsWith(id(), 'orders/1') filter isLarge(o, $least) limit 3",
        "from Orders as o where id() in ('orders/7', 'none', 'orders/33', 'orders/2') filter isEarly(o)",
        "from index 'Buyers' as g filter mentions(g, 'people/') and g.Count > 3",
    ],
)
def test_batches_give_the_response_of_python_stages(desk: Run, text: str) -> None:
    if "isEarly" in text:
        text = f"{DATE_FUNCTION} {text}"
    text = FUNCTIONS + text

    async def body(desk: Desk) -> None:
        await fill(desk)
        for first, least in [(0, 100), (12, 250.5), (39, 0), (40, 0)]:
            parameters = {"first": first, "least": least}
            in_python = await desk.ask(text, flags=IN_PYTHON, p=parameters)
            if "filter hasBoss" in text:  # a batch cannot load documents
                await run_in_both_forms(desk, text, python_stages=2, **parameters)
                continue
            in_thread = await run_in_thread(desk, text, **parameters)
            assert in_thread | TIMES == in_python | TIMES
            assert run_natively(desk, text, **parameters) | TIMES == in_python | TIMES

    desk(body)


@pytest.mark.parametrize("padding_size", [0, 20_000, 70_000])
def test_many_and_large_documents_take_several_batches(
    desk: Run, monkeypatch: pytest.MonkeyPatch, padding_size: int
) -> None:
    count = 12 if padding_size else 400
    text = "declare function f(d) { return [d.n].findLast(n => n % 11 === 0) >= 0 }"
    text += " from index 'Numbers' as d order by n as long filter f(d) select d.n limit 30"
    line_counts = []
    run_joined = PlainCalls.run_joined

    def count_lines(calls: PlainCalls, lines: bytes) -> bytes:
        line_counts.append(len(lines.splitlines()))
        return run_joined(calls, lines)

    async def body(desk: Desk) -> None:
        await put_numbers(desk, count, padding="x" * padding_size)
        in_python = await desk.ask(text, flags=IN_PYTHON)
        monkeypatch.setattr(PlainCalls, "run_joined", count_lines)
        assert await run_in_thread(desk, text) | TIMES == in_python | TIMES
        assert max(line_counts) == {0: SCRIPT_SHORT_CALLS_MAX, 20_000: 3, 70_000: 1}[padding_size]

    desk(body)


def test_a_batch_ends_with_the_line_that_reaches_the_size_limit(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """This ties the size in script_batches.pyx to limits.py, as the test above does for the number of calls."""
    text = "declare function f(d) { return [d.n].findLast(n => n < 0) < 0 } from A as d filter f(d)"
    batches: list[bytes] = []
    run_joined = PlainCalls.run_joined

    def note_batch(calls: PlainCalls, lines: bytes) -> bytes:
        batches.append(lines)
        return run_joined(calls, lines)

    async def body(desk: Desk) -> None:
        await desk.put("a/large", "A", n=0, padding="x" * (SCRIPT_MANY_SIZE_BYTES - 2000))
        await put_numbers(desk, 30)
        monkeypatch.setattr(PlainCalls, "run_joined", note_batch)
        await run_in_thread(desk, text)
        before_last_line, _, _ = batches[0].rpartition(b"\n")
        assert len(before_last_line) < SCRIPT_MANY_SIZE_BYTES <= len(batches[0])

    desk(body)


@pytest.mark.parametrize(
    "text",
    [
        "declare function f(d) { return /7$/.test(d.n) } from A as d filter f(d) limit 2",
        "from A as d filter regex(id(d), '7$') limit 2",
    ],
)
def test_a_script_for_a_child_process_leaves_the_event_loop(desk: Run, text: str) -> None:
    async def body(desk: Desk) -> None:
        await put_numbers(desk, 30)
        await desk.ask(text, flags=IN_PYTHON)  # a child may take longer to start than a native scan may last
        result = await run_in_thread(desk, text)
        assert [document["n"] for document in result["Results"]] == [7, 17]
        assert pipelines_of(desk).try_run(body_of(text), NO_FLAGS).needs_thread

    desk(body)


@pytest.mark.parametrize("source", ["A as d", "index 'Numbers' as d order by n as long"])
@pytest.mark.parametrize("value", ["d.n", "JSON.parse(d.n)"], ids=["simple", "batches"])
@pytest.mark.parametrize("clauses", ["filter f(d) limit $take", "filter d.n >= 2 select { Is: f(d) } limit $take"])
def test_an_error_after_the_end_of_the_page_fails_in_neither_form(
    desk: Run, source: str, value: str, clauses: str
) -> None:
    function = f"declare function f(d) {{ if (d.n === 4) throw new Error('four'); return {value} >= 2 }}"
    text = f"{function} from {source} {clauses} filter_limit 6"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 9)
        is_projected_by_javascript = "select" in clauses and "JSON" in value
        response = await run_in_both_forms(desk, text, python_stages=2 * is_projected_by_javascript, take=2)
        assert len(response["Results"]) == 2
        assert run_natively(desk, text, take=3) is None
        for flags in ("", IN_PYTHON):
            response = await desk.api.call("POST", f"/databases/db/queries?{flags}", body_of(text, take=3))
            assert "Error: four" in json.loads(response.body)["Message"]

    desk(body)


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("while (true);", "SCRIPT_TIME_MS_MAX"),
        ("return f(d) + 1", "stack"),
        ("return new Uint8Array(2 ** 30)", "SCRIPT_MEMORY_SIZE_BYTES_MAX"),
    ],
    ids=["time", "stack", "memory"],
)
def test_a_batch_keeps_the_limits_of_scripts(desk: Run, statement: str, message: str) -> None:
    function = f"declare function f(d) {{ if (JSON.parse(d.n) === 2) {{ {statement} }} return true }}"
    text = f"{function} from A as d filter f(d)"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 4)
        make_slow(desk, body_of(text))
        for flags in ("", IN_PYTHON):
            response = await desk.api.call("POST", f"/databases/db/queries?{flags}", body_of(text))
            assert message in json.loads(response.body)["Message"]

    desk(body)


def test_a_call_sees_nothing_of_the_calls_before_it(desk: Run) -> None:
    text = """
        declare function f(d, list) { list.push(JSON.stringify(d.n)); return list.length === 1 }
        from A as d filter f(d, $list)
    """

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 5)
        assert len(run_natively(desk, text, list=[])["Results"]) == 5

    desk(body)


def test_an_unusual_document_takes_only_its_own_request_from_the_native_projection(desk: Run) -> None:
    text = "from A as d where id() = $id select { Next: d.n + 1 }"

    async def body(desk: Desk) -> None:
        await desk.put("a/1", "A", n=1)
        await desk.put("a/2", "A", n=[1])
        for _ in range(3):
            assert run_natively(desk, text, id="a/1")["Results"][0]["Next"] == 2
            response, python_stages = await run_counted(desk, text, id="a/2")
            assert (response["Results"][0]["Next"], python_stages) == ("11", 1)

    desk(body)


def test_a_declared_function_named_id_is_called_in_both_forms(desk: Run) -> None:
    functions = "declare function id(d) { return 5 } declare function f(d) { return true }"
    text = f"{functions} from A as d filter f(d) select id(d) as x, d.n"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 1)
        assert [result["x"] for result in await desk.results(text)] == [5]

    desk(body)
