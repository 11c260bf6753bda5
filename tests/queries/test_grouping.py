"""What `group by` answers: keys and sums through arrays, names that meet, and documents of unusual size."""

from __future__ import annotations

import json
from typing import Any

import pytest

from pynori.limits import INDEX_GROUP_SUMS_MAX
from tests.queries.conftest import Desk

ORDERS: list[dict[str, Any]] = [
    {"who": "Ada", "n": 1, "Count": 5, "lines": [{"p": "x", "q": 1}, {"p": "y", "q": 2}], "tags": ["a", "b"],
     "fees": [1, 2.5], "stock": {"k": 1, "j": 2}, "at": "2024-05-01T10:00:00.0000000Z", "to": {"zip": 7}},
    {"who": "Ada", "n": 10, "Count": 5, "lines": [{"p": "x", "q": 4}, {"q": 8}], "tags": ["a", "b"],
     "stock": {"k": 4}, "at": "2024-05-01T11:00:00.0000000Z", "to": {"zip": 7}},
    {"who": "Bobby", "n": 100, "lines": []},
]  # fmt: skip
GROUPINGS: dict[str, list[list[Any]]] = {
    "who select who, sum(lines[].q), sum(lines.q), sum(fees)": [["Ada", 15, 15, 3.5], ["Bobby", 0, 0, 0]],
    "who select key() as k, sum(who) as nonsense": [["Ada", 0], ["Bobby", 0]],
    "who select who, sum(Count) as s, count()": [["Ada", 10, 2], ["Bobby", 0, 1]],
    "who select who, count()": [["Ada", 2], ["Bobby", 1]],
    "Count select key() as k, count() as n, sum(Count) as s": [[5, 2, 10], [None, 1, 0]],
    "lines[].p select key(), sum(lines[].q), sum(lines.q), sum(n)": [["x", 5, 5, 11], ["y", 2, 2, 1], [None, 8, 8, 10]],
    "lines[].p select key(), sum(fees[]), sum(lines.Count)": [["x", 3.5, 4], ["y", 3.5, 2], [None, 0, 2]],
    "lines.p select key()": [[["x", "y"]], [["x"]], [[]]],
    "array(lines[].p) select key(), sum(lines[].q)": [[["x", "y"], 3], [["x", None], 12], [[], 0]],
    "array(tags) select key(), count()": [[["a", "b"], 2], [None, 1]],
    "stock[].Key select key(), sum(stock[].Value)": [["j", 2], ["k", 5], [None, 0]],
    "who.Length, lines.Count select who.Length, lines.Count, count()": [[3, 2, 2], [5, 0, 1]],
    "at.Year, at.Date select at.Year, at.Date, count()": [[2024, "2024-05-01T00:00:00.0000000Z", 2], [None, None, 1]],
    "@metadata.@id select key()": [["orders/0"], ["orders/1"], ["orders/2"]],
    "who order by total as long desc select who, sum(n) as total limit 1": [["Bobby", 100]],
    "who where startsWith(k, 'a') and c between 2 and 3 select key() as k, count() as c": [["Ada", 2]],
    "who where search(k, 'bobby') select who as k": [["Bobby"]],
    "who where Count > 5 select who, sum(Count)": [["Ada", 10]],
    "who where sum(to.zip) > 7 select who": [["Ada"]],
    "to filter to.zip = 7 select count()": [[2]],
    "lines[] filter lines[] != null select count()": [[1]] * 4,
    "at.DayOfWeek select key(), count()": [["Wednesday", 2], [None, 1]],
    "who, n where k.n = 10 select key() as k": [[{"who": "Ada", "n": 10}]],
    "lines[].p filter s > 2 and count() > 1 and regex(k, 'x') select key() as k, sum(lines[].q) as s": [["x", 5]],
    "who select { k: key(), mean: sum(x => x.n) / count(), 'sum()': sum(x => x.to.zip) }": [
        ["Ada", 5.5, 14], ["Bobby", 100, 0],
    ],
}  # fmt: skip


async def rows_of(desk: Desk, text: str) -> list[list[Any]]:
    results = await desk.results(text, WaitForNonStaleResults=True)
    return sorted((list(each.values()) for each in results), key=json.dumps)


@pytest.mark.parametrize("step", [1, -1])
def test_no_grouping_spoils_another(desk: Any, step: int) -> None:
    """Each grouping is answered rightly, whichever have widened its index before."""

    async def test(desk: Desk) -> None:
        for number, order in enumerate(ORDERS):
            await desk.put(f"orders/{number}", "Orders", **order)
        for text in list(GROUPINGS)[::step]:
            assert await rows_of(desk, f"from Orders group by {text}") == sorted(GROUPINGS[text], key=json.dumps), text

    desk(test)


def test_what_no_group_has_is_refused(desk: Any) -> None:
    """A name that is no key, alias or sum is refused, and so is a sum that a script would have to compute."""

    async def test(desk: Desk) -> None:
        assert "'n' is neither" in (await desk.ask("from Orders group by who order by n", 400))["Message"]
        refused = await desk.ask("from Orders group by who select { s: sum(x => x.n + 1) }", 400)
        assert "one field" in refused["Message"]

    desk(test)


def test_an_index_that_is_full_of_sums_is_not_shared(desk: Any) -> None:
    """One sum more than an index can hold gets an index of its own."""

    async def test(desk: Desk) -> None:
        await desk.put("orders/1", "Orders", **ORDERS[0])
        many = "from Orders group by who select " + ", ".join(f"sum(f{each})" for each in range(INDEX_GROUP_SUMS_MAX))
        for _ in range(2):
            assert await rows_of(desk, many) == [[0] * INDEX_GROUP_SUMS_MAX]
            assert await rows_of(desk, "from Orders group by who select sum(n)") == [[1]]

    desk(test)


@pytest.mark.parametrize("text", ["from Notes group by texts[] select key(), count()", "from index Texts"])
def test_a_large_document_stops_no_grouping(desk: Any, text: str) -> None:
    """A long text is a key like any other. A static index lists a document with too many items, and groups the others.

    A query without a named index is refused while it cannot count that document.
    """

    async def test(desk: Desk) -> None:
        long = "x" * 70_000
        for number, texts in enumerate(([long], [long], [long + "y"], [0] * 65_537)):
            await desk.put(f"notes/{number}", "Notes", texts=texts)
        if "index" in text:
            await desk.define(
                "Texts",
                'from n in docs.Notes from t in n.texts where LoadDocument("a", "A") == null select new { t, c = 1 }',
                Reduce="from r in results group r by r.t into g select new { t = g.Key, c = g.Sum(x => x.c) }",
            )
            assert await rows_of(desk, text) == [[long, 2], [long + "y", 1]]
            (listed,) = (await desk.api.json("GET", "/databases/db/indexes/errors"))["Results"]
            assert [each["Document"] for each in listed["Errors"]] == ["notes/3"]
        else:
            assert "'notes/3'" in (await desk.ask(text, 500))["Message"]
        await desk.api.json("DELETE", "/databases/db/docs?id=notes/3", status=204)
        assert await rows_of(desk, text) == [[long, 2], [long + "y", 1]]

    desk(test)


def test_an_undefined_key_is_null(desk: Any) -> None:
    """A reduce in JavaScript gives the documents without its key a group that is found by null."""

    async def test(desk: Desk) -> None:
        await desk.put("users/1", "Users", name="Ada")
        reduce = "groupBy(u => u.town).aggregate(g => ({ town: g.key, n: g.values.reduce((n, u) => n + u.n, 0) }))"
        await desk.define("Towns", "map('Users', u => ({ town: u.town, n: 1 }))", Reduce=reduce)
        assert await rows_of(desk, "from index Towns where town = null") == [[None, 1]]

    desk(test)


def test_a_comment_in_a_script_holds_no_sum(desk) -> None:
    """Neither its words nor its many quotes count."""

    async def test(desk: Desk) -> None:
        await desk.put("users/1", "Users", Name="Ada")
        comment = "/* the sum (net) " + "\\'" * 20_000 + " */"
        assert await desk.results(f"from Users as u group by u.Name select {{ n: count() {comment} }}") == [{"n": 1}]

    desk(test)


def test_two_indexes_of_one_request_may_not_feed_each_other(desk) -> None:
    """Neither is stored."""

    async def test(desk: Desk) -> None:
        reduce = "from r in results group r by r.Name into g select new { Name = g.Key }"
        indexes = [
            {"Name": read, "Maps": [f"from d in docs.{read} select new {{ d.Name }}"], "Reduce": reduce,
             "OutputReduceToCollection": written}
            for read, written in (("Hens", "Eggs"), ("Eggs", "Hens"))
        ]  # fmt: skip
        answer = await desk.api.call("PUT", "/databases/db/admin/indexes", {"Indexes": indexes})
        assert b"IndexInvalidException" in answer.body
        assert (await desk.api.json("GET", "/databases/db/indexes"))["Results"] == []

    desk(test)
