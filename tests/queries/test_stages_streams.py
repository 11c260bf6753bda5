"""Short streams and time series: native stages give the same responses as Python stages."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import pytest

from tests.queries.conftest import IN_PYTHON, TIMES, Desk
from tests.queries.helpers import Run
from tests.queries.stages import ample_time as ample_time

STREAMED = [
    "from Users where Age = $age",
    "from Users where Age > $age order by Age desc, Name limit 1, 3",
    "from Users where Age = 99",
    "from Users limit 0",
    "from Users where id() in ('users/1', 'nobody')",
    "from Users where startsWith(id(), 'users/1') select Name, Text",
    "from Users as u where u.Age = $age load u.Friend as f select u.Name, f.Name as Friend",
    "from Users as u where u.Age = $age select { Both: u.Name + u.Text }",
    "from Users where search(Name, 'user1 user2') order by score()",
    "from Users group by Age select Age, count()",
    "from Users where id() = 'users/1' select timeseries(from Heat)",
]
SERIES = [
    "from Users where id() = 'users/1' select timeseries(from Heat group by 1 hour select avg())",
    "from Users where Age = $age select Name, timeseries(from Heat where Value > $least offset '02:00') as t",
    "from Users select timeseries(from Heat where Air > $least select percentile(50) scale $least) as t",
    "declare timeseries t(u, n) { from u.Heat where Value > n } from Users as u select t(u, $least)",
    "from Users as u load u.Friend as f select timeseries(from f.Heat last 1 hour), u.Age",
    "from Users where Age = $age include timeseries('Heat', '2024-01-01T01:00:00', null)",
]


async def fill(desk: Desk) -> None:
    for number in range(12):
        text = '}\n{"Item":],"Includes":{é\U0001f600'
        await desk.put(f"users/{number}", "Users", Age=number % 3, Name=f"user{number}", Text=text, Friend="users/1")
    appends = [{"Timestamp": f"2024-01-01T0{n // 3}:{n:02}:00", "Values": [n / 7], "Tag": "a"} for n in range(9)]
    await desk.api.json("POST", "/databases/db/timeseries?docId=users/1", {"Name": "Heat", "Appends": appends}, 204)
    await name_values(desk, "Air")


async def name_values(desk: Desk, name: str) -> None:
    names = {"Collection": "Users", "TimeSeries": "Heat", "ValueNames": [name], "Update": True}
    await desk.api.json("POST", "/databases/db/timeseries/names/config", names)


async def fetch(desk: Desk, path: str, text: str, **parameters: Any) -> tuple[str, list[Any]]:
    """Return the content type of a response and its lines, without the members that depend on the time."""
    body = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
    response = await desk.api.call("POST", f"/databases/db/{path}", body)
    assert response.status == 200, response
    lines = [json.loads(line) for line in response.body.splitlines()]
    facts = lines[0].get("Stats", lines[0])
    facts.update({name: None for name in (*TIMES, "ResultEtag") if name in facts})
    return response.fields["content-type"], lines


@pytest.mark.parametrize(
    ("path", "texts"),
    [
        ("streams/queries", STREAMED),
        ("streams/queries?format=jsonl&queryHash=1", STREAMED),
        ("streams/queries?metadataOnly=true&format=JSON", STREAMED[:2]),
        ("queries", SERIES),
        ("queries?addTimeSeriesNames=true", SERIES),
    ],
)
def test_a_response_equals_that_of_python_stages(
    desk: Run, monkeypatch: pytest.MonkeyPatch, path: str, texts: list[str]
) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for text in texts:
            expected = await fetch(desk, f"{path}{'&' if '?' in path else '?'}{IN_PYTHON}", text, age=1, least=0.5)
            with monkeypatch.context() as patches:
                patches.setattr("pynori.http.handlers.queries.plan_request", None)
                await fetch(desk, path, text, age=2, least=0.25)
                assert await fetch(desk, path, text, age=1, least=0.5) == expected, text

    desk(body)


def test_what_a_stream_treats_differently_stays_so_when_it_is_repeated(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for text in ("from Users select distinct Age limit 0", "from Users filter Age = 1"):
            responses = [await fetch(desk, "streams/queries", text) for _ in range(4)]
            assert responses == responses[:1] * 4
        for _ in range(4):
            await desk.ask("from Users include Friend")
            await desk.api.json("POST", "/databases/db/streams/queries", {"Query": "from Users include Friend"}, 400)

    desk(body)


def test_large_results_are_still_streamed_or_complete(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        appends = [{"Timestamp": f"2024-01-01T00:00:00.{n:03}", "Values": [n], "Tag": "t" * 200} for n in range(900)]
        for id in ("a", "b"):
            await desk.put(id, "Users", Text="x" * 600_000)
            await desk.api.json("POST", f"/databases/db/timeseries?docId={id}", {"Name": "T", "Appends": appends}, 204)
        for _ in range(3):
            response = await desk.api.call("POST", "/databases/db/streams/queries", {"Query": "from Users"})
            assert response.fields["transfer-encoding"] == "chunked" and len(json.loads(response.body)["Results"]) == 2
            results = await desk.results("from Users select timeseries(from T)")
            assert [len(result["Results"]) for result in results] == [900, 900]

    desk(body)


@pytest.mark.parametrize("path", ["streams/queries?format=json", "streams/queries?format=jsonl"])
def test_a_stream_of_almost_a_megabyte_is_written_by_the_engine(
    desk: Run, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    async def body(desk: Desk) -> None:
        for id in ("a", "b", "c"):
            await desk.put(id, "Users", Text="é" * 150_000)
        expected = await fetch(desk, f"{path}&{IN_PYTHON}", "from Users")
        monkeypatch.setattr("pynori.queries.pipeline.stages.Pipeline.execute", None)
        assert await fetch(desk, path, "from Users") == expected

    desk(body)


def test_new_names_of_values_change_the_etag_at_once(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        etags = {(await desk.ask(SERIES[0]))["ResultEtag"] for _ in range(4)}
        await name_values(desk, "Water")
        assert len(etags) == 1 and (await desk.ask(SERIES[0]))["ResultEtag"] not in etags

    desk(body)


@pytest.mark.parametrize("form", ["json", "jsonl", "csv"])
def test_short_and_long_streams_have_the_same_bytes(desk: Run, monkeypatch: pytest.MonkeyPatch, form: str) -> None:
    """Streams of documents by prefix, and CSV, are made in one piece if they are short."""
    paths = [f"streams/queries?query={quote(text)}" for text in ("from Users", "from Users limit 0", SERIES[0])]
    if form != "csv":
        options = ["startsWith=users/1", "startsWith=none", "startsWith=u&startAfter=users/3&pageSize=2", "start=9"]
        paths = [f"streams/docs?{option}" for option in options]

    async def bodies(desk: Desk) -> list[bytes]:
        return [(await desk.api.call("GET", f"/databases/db/{path}&format={form}")).body for path in paths]

    async def body(desk: Desk) -> None:
        await fill(desk)
        short = await bodies(desk)
        monkeypatch.setattr("pynori.http.core.stream.FEW_DOCUMENTS_SIZE_BYTES", 0)
        monkeypatch.setattr("pynori.queries.results.tables.QUERY_ROWS_BATCH", 0)
        assert await bodies(desk) == short and b"users/10" in short[0]

    desk(body)


@pytest.mark.parametrize("option", ["startsWith=old/", "start=0"])
def test_a_stream_of_documents_passes_over_many_tombstones_in_a_thread(desk: Run, monkeypatch, option: str) -> None:
    monkeypatch.setattr("pynori.http.core.stream.LOOP_ITEMS_MAX", 10)

    async def body(desk: Desk) -> None:
        puts = [{"Type": "PUT", "Id": f"old/{number}", "Document": {}} for number in range(20)]
        deletions = [{"Type": "DELETE", "Id": put["Id"]} for put in puts[:-1]]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": puts + deletions}, 201)
        response = await desk.api.call("GET", f"/databases/db/streams/docs?{option}")
        assert response.body.count(b'"@id"') == 1
        assert response.fields["transfer-encoding"] == "chunked"

    desk(body)


def test_a_stream_that_fails_on_the_loop_ends_with_its_error(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for _ in range(3):
            *_, last = await desk.lines("from Users select timeseries(from Heat where Unknown > 1)")
            assert "'Unknown' is unknown" in last["Error"]

    desk(body)


@pytest.mark.parametrize("before", ["timeseries(from Heat offset '02:00') as t", "Limit", "Offset as Shift"])
def test_a_selected_number_keeps_its_name_after_an_offset_that_is_not_a_page(desk: Run, before: str) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        for _ in range(3):
            (result,) = await desk.results(f"from Users where id() = 'users/1' select {before}, 5 limit 0, 1")
            assert result["5"] == 5

    desk(body)
