"""JSON inside a query is read as leniently as a request body, and a parameter keeps its digits in the results."""

from __future__ import annotations

import json
from decimal import Decimal
from urllib.parse import urlencode

import pytest

from tests.queries.conftest import Desk
from tests.queries.helpers import Run

LONG = "12345678901234567.891"
PARAMETERS = '{"p": %s, "$list": [\n{"x": 0.1234567890123456789012}], "unused": 1.5}' % LONG  # noqa: UP031
EXPECTED = {"a": Decimal(LONG), "b": [{"x": Decimal("0.1234567890123456789012")}]}


def first_of(results: list[dict]) -> dict:
    return {name: results[0][name] for name in EXPECTED}


@pytest.mark.parametrize(
    "text",
    [
        "from U select $p as a, $list as b",
        "from U u where n < $p select { a: $p, b: $list }",
        "declare function f(p) { return { a: p, b: $list } } from U select f($p)",
    ],
)
def test_a_projection_keeps_the_digits_of_its_parameters(desk: Run, text: str) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("u/1", "U", n=1)
        query = f'{{"Query": "{text}", "QueryParameters": {PARAMETERS}, "WaitForNonStaleResults": true}}'

        async def ask(method: str, path: str, content: str | None = None) -> dict:
            answer = await desk.api.call(method, f"/databases/db/{path}", content and content.encode())
            assert answer.status == 200 and b"\n" not in answer.body.strip(), answer
            return json.loads(answer.body, parse_float=Decimal)

        for _ in range(4):  # the later ones meet a cached shape
            first = await ask("POST", "queries", query)
            assert first_of(first["Results"]) == EXPECTED
        assert first_of((await ask("POST", "streams/queries", query))["Results"]) == EXPECTED
        in_url = await ask("GET", "queries?" + urlencode({"query": text, "parameters": PARAMETERS}))
        assert first_of(in_url["Results"]) == EXPECTED
        lazy = f'{{"Requests": [{{"Url": "/databases/db/queries", "Method": "POST", "Content": {query}}}]}}'
        assert first_of((await ask("POST", "multi_get", lazy))["Results"][0]["Result"]["Results"]) == EXPECTED
        neighbour = await ask("POST", "queries", query.replace(".891", ".892"))
        assert neighbour["Results"][0]["a"] == Decimal(LONG) + Decimal("0.001")
        assert neighbour["ResultEtag"] != first["ResultEtag"]

    desk(body)


def test_parameters_in_the_url_may_have_bare_words_and_single_quotes(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("u/1", "U", n=1, s="it's")
        text = "from U where n < $most and s = $s"
        for parameters, status in ((r"{'most': Infinity, 's': 'it\'s', 'other': NaN}", 200), ("{most: 1}", 400)):
            url = "/databases/db/queries?" + urlencode({"query": text, "parameters": parameters})
            answer = await desk.api.json("GET", url + "&waitForNonStaleResults=true", None, status)
            assert status == 400 or len(answer["Results"]) == 1

    desk(body)


def test_more_like_this_takes_single_quotes(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("u/1", "U", Body="red apple", Note="ripe")
        await desk.put("u/2", "U", Body="green pear", Note="ripe")
        fields = {name: {"Indexing": "Search"} for name in ("Body", "Note")}
        await desk.define("I", "from u in docs.U select new { u.Body, u.Note }", Fields=fields)
        like = {"like": "{ 'Body': 'red', 'Note': 'ripe', 'n': NaN }"}
        text = """from index I where moreLikeThis($like, "{ 'Fields': ['Body'] }")"""
        assert await desk.ids(text, p=like, WaitForNonStaleResults=True) == ["u/1"]
        assert "not valid JSON" in (await desk.ask(text, 400, p={"like": "{ 'Body: 1 }"}))["Message"]

    desk(body)
