"""Results that scripts make: several of one document, and properties without a value."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tests.queries.conftest import Desk

Run = Any

PARTS = "declare function parts(p) { return p.parts.map(x => ({ Part: x })) } from Products as p select parts(p)"


async def put_products(desk: Desk) -> None:
    for n, parts in enumerate((["pen", "cap"], ["cup"], []), 1):
        await desk.put(f"products/{n}", "Products", n=n, parts=parts)


def test_a_function_that_gives_a_list(desk: Run) -> None:
    """Each object of the list is a result with its document's metadata; the page counts them, the total too."""

    async def test(desk: Desk) -> None:
        await put_products(desk)
        answer = await desk.ask(PARTS)
        parts = sorted((each["Part"], each["@metadata"]["@id"]) for each in answer["Results"])
        assert parts == [("cap", "products/1"), ("cup", "products/2"), ("pen", "products/1")]
        assert (answer["TotalResults"], answer["SkippedResults"]) == (4, 1)
        assert len((await desk.ask(PARTS + " limit 2"))["Results"]) == 2

    desk(test)


def test_properties_without_a_value(desk: Run) -> None:
    """A property that a projection names is there, with null when the document has none, on every level."""

    async def test(desk: Desk) -> None:
        await put_products(desk)
        text = "from Products as p select { a: p.none, b: { c: p.none.more }, l: [{ d: undefined }], n: p.n } limit 1"
        (found,) = (await desk.ask(text))["Results"]
        del found["@metadata"]
        assert found == {"a": None, "b": {"c": None}, "l": [{"d": None}], "n": found["n"]}

    desk(test)


def test_documents_that_a_patch_by_query_loads(desk: Run) -> None:
    """The script of an update sees the documents of `load` by their names; null where there is none."""

    async def test(desk: Desk) -> None:
        await desk.put("makers/1", "Makers", name="Ann")
        await desk.put("products/1", "Products", maker="makers/1")
        await desk.put("products/2", "Products", maker="makers/2")
        text = "from Products as p load p.maker as m update { p.by = m == null ? 'nobody' : m.name }"
        started = await desk.api.json("PATCH", "/databases/db/queries", {"Query": {"Query": text}})
        state = f"/databases/db/operations/state?id={started['OperationId']}"
        while (await desk.api.json("GET", state))["Status"] == "InProgress":
            await asyncio.sleep(0.01)
        documents = await desk.api.json("GET", "/databases/db/docs?id=products/1&id=products/2")
        assert [each["by"] for each in documents["Results"]] == ["Ann", "nobody"]

    desk(test)


def test_a_loop_over_a_filter(desk: Run) -> None:
    """A client that goes on behind what was scanned gets every document that passes, once."""

    async def test(desk: Desk) -> None:
        for n in range(20):
            await desk.put(f"products/{n}", "Products", n=n)
        for order in ("", "order by n as long"):
            found: list[int] = []
            start = 0
            while True:
                text = f"from Products {order} filter n > 3 and n != 7 limit {start}, 4 filter_limit 5"
                answer = await desk.ask(text)
                if not answer["ScannedResults"]:
                    break
                start += answer["ScannedResults"]
                assert answer["ScannedResults"] == answer["SkippedResults"] + len(answer["Results"])
                found += [each["n"] for each in answer["Results"]]
            assert sorted(found) == [4, 5, 6, *range(8, 20)]

    desk(test)


def test_a_declared_function_decides_a_filter(desk: Run) -> None:
    """It may stand alone, be compared, and stand beside conditions; what it does not let pass is skipped."""

    async def test(desk: Desk) -> None:
        await desk.put("makers/1", "Makers", name="Ann")
        for n in range(12):
            await desk.put(f"products/{n}", "Products", n=n, maker="makers/1" if n < 9 else "makers/2")
        declared = (
            "declare function above(p, n) { return p.n > n } declare function named(m) { return m ? 1 : 0 } "
            "declare function fails() { throw new Error('called in vain') } "
        )
        for condition, wanted in (
            ("above(p, $least)", range(5, 12)),
            ("above(p, 4) = false", range(5)),
            ("above(p, 4) and n < 7", range(5, 7)),
            ("(above(p, 9) or not above(p, 0))", (0, 10, 11)),
            ("above(p, 9) or n < 2", (0, 1, 10, 11)),
            ("named(m) = 1 and above(p, 6)", (7, 8)),
            ("named(m) < p.n and n < 3", (2,)),
            ("named(maker) in (0, 2)", ()),
            ("n < 0 and fails(p)", ()),
            ("regex(id(), '1$')", (1, 11)),
            ("regex(m.name, '^a') and not regex(none, '.')", range(9)),
        ):
            text = f"{declared} from Products as p load p.maker as m filter {condition} select p.n"
            answer = await desk.ask(text, p={"least": 4})
            assert sorted(each["n"] for each in answer["Results"]) == list(wanted), condition
            assert answer["SkippedResults"] == 12 - len(list(wanted))

    desk(test)


@pytest.mark.parametrize(
    "query", ["from Users as u select { Seen: Math.seen ??= u.Name }", "from index Seen select Seen"]
)
def test_the_same_script_leaves_nothing_for_another_database(desk: Run, query: str) -> None:
    """A projection or a map that keeps a value between its calls sees only those of its own database."""

    async def test(desk: Desk) -> None:
        index = {
            "Name": "Seen", "Maps": ["map('Users', u => ({ Seen: Math.seen ??= u.Name }))"],
            "Fields": {"Seen": {"Storage": "Yes"}},
        }  # fmt: skip
        for name in ("first", "second"):
            await desk.api.json("PUT", f"/admin/databases?name={name}", {"DatabaseName": name}, 201)
            user = {"Name": name, "@metadata": {"@collection": "Users"}}
            await desk.api.json("PUT", f"/databases/{name}/docs?id=users/1", user, 201)
            await desk.api.json("PUT", f"/databases/{name}/admin/indexes", {"Indexes": [index]}, 201)
            body = {"Query": query, "WaitForNonStaleResults": True}
            assert (await desk.api.json("POST", f"/databases/{name}/queries", body))["Results"][0]["Seen"] == name

    desk(test)


def test_a_projection_reads_the_fields_that_the_index_stores(desk: Run) -> None:
    async def test(desk: Desk) -> None:
        await desk.put("users/1", "Users", Name="ada", Age=2)
        stored = {"__all_fields": {"Storage": "Yes"}}
        await desk.define("Ages", "from u in docs.Users select new { Twice = u.Age * 2, Age = 3 }", Fields=stored)
        text, waits = "from index Ages as u select { All: [u.Twice, u.Age, u.Name] }", {"WaitForNonStaleResults": True}
        assert await desk.results(text, **waits) == [{"All": [4, 3, "ada"]}]
        assert await desk.results(text, ProjectionBehavior="FromDocument") == [{"All": [None, 2, "ada"]}]

    desk(test)
