"""Pages of a projection that gives no result for some matches, or several."""

from itertools import product

import pytest

from pynori.queries.results.projection import ScriptResults
from tests.queries.conftest import Desk
from tests.queries.helpers import Run
from tests.queries.stages import ample_time as ample_time
from tests.queries.test_filter_scripts import put_numbers

REPEATS = 4
SCANS = ["A as d", "A as d where startsWith(id(), 'a/')"]
INDEX = "index 'Numbers' as d order by n as long"


async def fetch_page(desk: Desk, text: str, start: int, size: int):
    """Return a page, which must be the same when its query is repeated."""
    body = {"Query": f"{text} limit $start, $size", "QueryParameters": {"start": start, "size": size}}
    pages = []
    for _ in range(REPEATS):
        response = await desk.api.json("POST", "/databases/db/queries", body)
        pages.append(([result["n"] for result in response["Results"]], response["SkippedResults"]))
    assert pages == [pages[0]] * REPEATS
    return pages[0]


@pytest.mark.parametrize(("source", "nothing"), [*product(SCANS, ["[]", "null"]), (INDEX, "null")])
def test_paging_by_skipped_results_misses_no_result(desk: Run, monkeypatch, source: str, nothing: str) -> None:
    monkeypatch.setattr("pynori.queries.results.execution.QUERY_ROWS_BATCH", 2)
    function = f"declare function f(d) {{ return d.n < 9 || d.n % 4 == 0 ? {nothing} : {{ n: d.n }} }}"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 21)
        pages = []
        start = 0
        while start < 21:
            numbers, skipped_count = await fetch_page(desk, f"{function} from {source} select f(d)", start, 2)
            pages.append(numbers)
            start += 2 + skipped_count
        assert pages == [[9, 10], [11, 13], [14, 15], [17, 18], [19]]

    desk(body)


def test_the_projection_does_not_fail_for_a_match_that_the_page_does_not_need(desk: Run) -> None:
    function = "declare function f(d) { if (d.n > 5) throw 'too far'; return d.n < 4 ? [] : { n: d.n } }"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 21)
        assert await fetch_page(desk, f"{function} from A as d select f(d)", 0, 2) == ([4, 5], 4)

    desk(body)


def test_many_gaps_take_few_calls_of_the_script(desk: Run, monkeypatch) -> None:
    text = "declare function f(d) { return d.n < 99 ? [] : { n: d.n } } from A as d select f(d) limit 1"
    calls = []
    render = ScriptResults.render
    monkeypatch.setattr(ScriptResults, "render", lambda *arguments: calls.append(1) or render(*arguments))

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 100)
        response = await desk.api.json("POST", "/databases/db/queries", {"Query": text})
        assert [result["n"] for result in response["Results"]] == [99]
        assert len(calls) < 30

    desk(body)


@pytest.mark.parametrize(
    ("filter", "expected"),
    [
        ("", [([1, -1], 0), ([2, -2], 0), ([4, -4, 5, -5], 0)]),
        ("filter d.n != 2", [([1, -1], 0), ([4, -4], 1), ([5, -5], 0)]),
    ],
)
def test_an_array_takes_one_place_on_a_page_of_an_index(desk: Run, filter: str, expected) -> None:
    function = "declare function f(d) { return d.n % 3 == 0 ? [] : [{ n: d.n }, { n: -d.n }] }"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 6)
        pages = []
        start = 0
        while start < 6:
            pages.append(await fetch_page(desk, f"{function} from {INDEX} {filter} select f(d)", start, 2))
            start += 2 + pages[-1][1]
        assert pages == expected

    desk(body)


def test_an_array_of_duplicates_takes_no_place_on_a_page(desk: Run) -> None:
    text = f"declare function f(d) {{ return [{{ n: d.n >> 2 }}] }} from {INDEX} select distinct f(d)"

    async def body(desk: Desk) -> None:
        await put_numbers(desk, 12)
        assert await fetch_page(desk, text, 1, 2) == ([1, 2], 6)

    desk(body)
