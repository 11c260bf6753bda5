"""Streams of queries: CSV, errors after the first results, and includes, for which they have no room."""

from __future__ import annotations

import csv
import io
import json
from typing import Any
from urllib.parse import quote

import pytest

from tests.queries.conftest import Desk
from tests.queries.helpers import Run

FAILING = "declare function f(u) { if (u.n == 20) throw 'too far'; return { n: u.n } } from U as u select f(u)"


async def stream(desk: Desk, text: str, options: str) -> Any:
    return await desk.api.call("GET", f"/databases/db/streams/queries?query={quote(text)}&{options}")


async def table(desk: Desk, text: str, options: str = "") -> list[list[str]]:
    answer = await stream(desk, text, "format=csv" + options)
    assert (answer.status, answer.fields["content-type"]) == (200, "text/csv; charset=utf-8"), answer
    return list(csv.reader(io.StringIO(answer.body.decode("utf-8-sig"), newline="")))


def test_csv_has_the_columns_of_all_results(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "U", Name='A "b",\nc', Home=None, Tags=["x", 1], Is=True)
        await desk.put("b", "U", Name="Zoë", Home={"City": "Bern"}, Age=-3)
        assert await table(desk, "from U") == [
            ["@id", "Name", "Home", "Tags", "Is", "Home.City", "Age", "@metadata.@collection"],
            ["a", 'A "b",\nc', "null", '["x",1]', "True", "", "", "U"],
            ["b", "Zoë", "", "", "", "Bern", "-3", "U"],
        ]
        assert await table(desk, "from U limit 1, 1", "&field=Home.City&field=@id&field=Home") == [
            ["Home.City", "@id", "Home"], ["Bern", "b", '{"City":"Bern"}'],
        ]  # fmt: skip
        assert await table(desk, "from U group by Age select Age, count()") == [
            ["Age", "Count"],
            ["", "1"],
            ["-3", "1"],
        ]
        assert await table(desk, "from Nothing") == []

    desk(body)


def test_csv_keeps_formulas_as_strings(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("=id", "U", **{"=1+1": "=SUM(A1)", "b": " +1", "c": "@x", "d": "-2", "e;=1": -2})
        assert await table(desk, "from U") == [
            ["@id", "'=1+1", "b", "c", "d", "e;=1", "@metadata.@collection"],
            ["'=id", "'=SUM(A1)", "' +1", "'@x", "'-2", "-2", "U"],
        ]

    desk(body)


def test_csv_has_a_row_for_each_entry_of_a_time_series(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "U")
        entries = [{"Timestamp": f"2021-01-0{day}", "Values": [day], "Tag": "t"} for day in (1, 2)]
        await desk.api.json("POST", "/databases/db/timeseries?docId=a", {"Name": "T", "Appends": entries}, 204)
        heading, *rows = await table(desk, "from U select timeseries(from T)")
        assert heading == ["@id", "Timestamp", "Tag", "Values", "IsRollup"]
        assert rows == [["a", f"2021-01-0{day}T00:00:00.0000000Z", "t", f"[{day}.0]", "False"] for day in (1, 2)]

    desk(body)


@pytest.mark.parametrize("form", ["json", "jsonl", "csv"])
def test_includes_are_refused(desk: Run, form: str) -> None:
    async def body(desk: Desk) -> None:
        for include in ("Friend", "counters()", "timeseries('T')", "cmpxchg(Key)"):
            answer = await stream(desk, f"from U include {include}", f"format={form}")
            assert answer.status == 400 and b"Includes are not supported" in answer.body
        assert (await stream(desk, "from U include timings()", f"format={form}")).status == 200

    desk(body)


def test_a_failing_projection_ends_the_stream_with_its_error(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for number in range(21):
            await desk.put(f"u/{number}", "U", n=number)
        _, first, *_, last = await desk.lines(FAILING)
        assert first["Item"]["n"] == 0 and "JavaScriptException" in last["Error"] and "too far" in last["Error"]
        whole = json.loads((await stream(desk, FAILING, "format=json")).body)
        assert whole["Results"][0]["n"] == 0 and "too far" in whole["Error"]
        assert b"too far" in (await stream(desk, FAILING, "format=csv")).body

    desk(body)
