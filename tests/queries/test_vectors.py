"""vector.search() through the server: its forms, its place among other conditions, its scores and its refusals."""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.queries.conftest import Desk

Run = Callable[[Callable[[Desk], Awaitable[None]]], None]

NOTES = {
    "a": ([1, 0], "milk"), "b": ([0.8, 0.6], "tea and more words"), "c": ([0.6, 0.8], "milk"),
    "d": ([0, 1], "tea and many many more words"), "e": ([-1, 0], "tea"), "f": (None, "milk"),
}  # fmt: skip
EAST = "AACAPwAAAAA="  # [1, 0]


async def fill(desk: Desk) -> None:
    for number, (id, (vector, text)) in enumerate(NOTES.items()):
        await desk.put(id, "Notes", V=vector, Text=text, N=number)


async def found(desk: Desk, where: str, vector: Any = EAST, source: str = "Notes") -> str:
    return "".join(await desk.ids(f"from {source} where {where}", p={"v": vector}, WaitForNonStaleResults=True))


def test_conditions_and_orders(desk: Run) -> None:
    """Other conditions narrow first, wherever they stand, and the most alike comes first."""
    wanted = {
        "vector.search(V, $v)": "abcde",
        "vector.search(V, $v, 0.9)": "ab",
        "exact(vector.search(embedding.f32(V), embedding.Raw($v), null, 3))": "abc",
        "vector.search(embedding.f32_i8(V), $v, 0.7)": "abc",
        "vector.search(embedding.f32_i1(V), $v, 0.9)": "abcd",
        "vector.search(V, embedding.forDoc('D'), null, 2)": "dc",
        "vector.search(V, embedding.forDoc('f'))": "",
        "vector.search(V, $v, null, 2) and N > 0 and not N = 2": "bd",
        "(vector.search(V, $v, null, 1) or N = 5) and N > 1": "cf",
        "vector.search(V, $v) and N > 9": "",
        "N < 3 and not vector.search(V, $v, null, 1)": "bc",
        "vector.search(V, $v, null, 3) order by N desc limit 1, 5": "ba",
        "search(Text, 'tea') or boost(vector.search(V, $v, null, 2), 100)": "abed",
        "search(Text, 'tea') or vector.search(V, $v, null, 2) order by hybrid()": "bead",
        "search(Text, 'tea') or vector.search(V, $v, null, 2) order by hybrid(0)": "ebda",
        "search(Text, 'tea') or vector.search(V, $v, null, 2) order by hybrid(1)": "abed",
        "search(Text, 'tea') and vector.search(V, $v) limit 1": "b",
    }

    async def test(desk: Desk) -> None:
        await fill(desk)
        assert {where: await found(desk, where) for where in wanted} == wanted
        for vector, ids in (([2, 0], "a"), ({"@vector": [0, 1]}, "d"), ([[-1, 0], [0.1, 1]], "ed")):
            assert await found(desk, "vector.search(n.V, $v, null, 1)", vector, "Notes as n") == ids
        await desk.delete("a")
        await desk.put("e", "Notes", V=[[0, -1], EAST], Parts=[{"V": [0, 1]}, {"V": [1, 0]}])
        await desk.put("b", "Notes")
        assert await found(desk, "vector.search(V, $v)") == "ecd"
        assert await found(desk, "vector.search(Parts[].V, $v, 1)") == "e"

    desk(test)


@pytest.mark.parametrize(
    ("map", "more"),
    [
        ("from n in docs.Notes select new { n.N, V = CreateVector(n.V) }", {}),
        ("from n in docs.Notes select new { n.N, n.V }", {"Fields": {"V": {"Vector": {"Dimensions": 2}}}}),
        ('from n in docs.Notes select new { n.N, _ = CreateField("V", CreateVector(n.V)) }', {}),
        ("map('Notes', n => ({ N: n.N, V: createVector(n.V) }))", {}),
        ("map('Notes', n => ({ N: n.N, V: n.V }))", {"Fields": {"V": {"Vector": {}}}}),
        ("from n in docs.Notes select new { n.N, n.V }",
         {"Reduce": "from r in results group r by r.N into g select new { N = g.Key, V = CreateVector(g.First().V) }"}),
    ],
)  # fmt: skip
def test_defined_indexes(desk: Run, map: str, more: dict[str, Any]) -> None:
    """Each way to define a field of vectors gives cosines as scores, and obeys the index's defaults."""

    async def test(desk: Desk) -> None:
        await fill(desk)
        settings = {"Indexing.Corax.VectorSearch.DefaultMinimumSimilarity": "0.7"}
        await desk.define("Near", map, Configuration=settings, **more)
        answer = await desk.ask(f"from index Near where vector.search(V, '{EAST}')", WaitForNonStaleResults=True)
        assert [each["N"] for each in answer["Results"]] == [0, 1, 2]
        if "Reduce" not in more:  # groups show no scores
            assert [each["@metadata"]["@index-score"] for each in answer["Results"]] == pytest.approx([1, 0.8, 0.6])
        assert "CreateVector" in (await desk.ask(f"from index Near where vector.search(N, '{EAST}')", 400))["Message"]

    desk(test)


def test_vectors_in_attachments(desk: Run) -> None:
    """The bytes of an attachment are floats, and a document without it has no vector."""

    async def test(desk: Desk) -> None:
        await fill(desk)
        for id, vector in (("a", (0, 1)), ("b", (1, 0))):
            await desk.api.json("PUT", f"/databases/db/attachments?id={id}&name=v", struct.pack("<2f", *vector), 201)
        field = 'CreateVector(LoadAttachment(n, "v").GetContentAsStream())'
        await desk.define("Near", f"from n in docs.Notes select new {{ V = {field} }}")
        assert await found(desk, "vector.search(V, $v)", source="index Near") == "ba"

    desk(test)


def test_what_is_no_vector_is_named(desk: Run) -> None:
    """A query is refused. A document is an error of the index with vectors, and other queries still find it."""
    wrong = [([1, 2, 3], "2 dimensions"), ("green tea", "embedding.text()"), ([1, None], "array of numbers"),
             ([1e300, 1], "32 bits"), ({"x": 1}, "array of numbers"), ([1] * 20_000, "DIMENSIONS_MAX")]  # fmt: skip

    async def test(desk: Desk) -> None:
        for number in range(60):
            await desk.put(f"good/{number}", "Notes", V=[1, number], N=0)
        for number, (value, _) in enumerate(wrong):
            await desk.put(str(number), "Notes", V=value, N=1)
        assert await found(desk, "N = 1 and vector.search(V, $v)") == ""
        (index,) = (await desk.api.json("GET", "/databases/db/indexes/errors"))["Results"]
        errors = {each["Document"]: each["Error"] for each in index["Errors"]}
        for number, (value, words) in enumerate(wrong):
            assert words in errors[str(number)]
            assert words in (await desk.ask("from Notes where vector.search(V, $v)", 400, p={"v": value}))["Message"]
        assert await found(desk, "N = 1") == "012345"
        for where, words in (
            ("vector.search(V, null)", "nothing to search"),
            ("vector.search(embedding.text(Text), 'tea')", "--embedding-url"),
            ("vector.search(embedding.text(Text, ai.task('x')), 'tea')", "ai.task()"),
            ("N = 1 order by hybrid(2)", "from 0 to 1"),
        ):
            assert words in (await desk.ask(f"from Notes where {where}", 400))["Message"]

    desk(test)
