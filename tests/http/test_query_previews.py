"""The routes that describe a query, count what it would change, and try a patch on one document."""

from __future__ import annotations

import json
import random
import zlib
from typing import Any

import pytest

from pynori.limits import RQL_SIZE_BYTES_MAX
from pynori.rql.outline import outline
from pynori.rql.parser import parse
from tests.waiting import until

DB = "/databases/db"
LARGE = 2**63 - 1
INDEXES = [
    {"Name": "Tags", "Maps": ["map('Notes', n => n.Tags.map(tag => ({ Tag: tag, N: n.N })))"]},
    {
        "Name": "Sums",
        "Maps": ["map('Notes', n => ({ Odd: n.N % 2, Count: 1 }))"],
        "Reduce": "groupBy(row => row.Odd).aggregate(group => "
        "({ Odd: group.key, Count: group.values.reduce((sum, row) => sum + row.Count, 0) }))",
    },
    {"Name": "Likes", "Maps": ["counters.map('Notes', 'likes', c => ({ Value: c.Value }))"]},
    {"Name": "Heat", "Maps": ["timeSeries.map('Notes', 'heat', s => s.Entries.map(e => ({ Value: e.Value })))"]},
]


async def put_notes(api: Any, count: int) -> None:
    metadata = {"@collection": "Notes"}
    notes = [{"N": n, "Tags": ["a", "b", f"t{n % 3}"], "Next": "notes/1", "@metadata": metadata} for n in range(count)]
    commands = [{"Type": "PUT", "Id": f"notes/{note['N']}", "Document": note} for note in notes]
    await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)


async def run_patch(api: Any, query: dict[str, Any]) -> list[str]:
    """Run a patch by query, and return the ids that it has touched."""
    started = await api.json("PATCH", f"{DB}/queries?details=true&staleTimeout=00:01:00", {"Query": query})
    path = f"{DB}/operations/state?id={started['OperationId']}"

    async def has_ended() -> bool:
        return (await api.json("GET", path))["Status"] != "InProgress"

    await until(has_ended)
    state = await api.json("GET", path)
    assert state["Status"] == "Completed", state
    return [entry["Id"] for entry in state["Result"]["Details"]]


@pytest.mark.parametrize("expression", ["/'/g", '/"/g', r"/\(/g", r"/http:\/\//", "/[}]/", "`}${'{'}`"])
def test_a_patch_is_recognized_whatever_its_script_contains(expression: str) -> None:
    described = outline(f"from Items as i update {{ i.Name = i.Name.replace({expression}, '') }}\nlimit 5")
    assert (described["Kind"], described["Limits"]) == ("Patch", True)
    assert parse(described["Texts"]["WithoutUpdate"]) == parse("from Items as i limit 5")
    assert described["Texts"]["WithoutUpdate"].endswith(" \nlimit 5")


@pytest.mark.parametrize(
    ("text", "traits"),
    [
        ("from A where a = 'select limit 1' and Limit > 3 and exists(filter) // update { }", set()),
        ("from A select *", set()),
        ("from A group by a", {"Groups"}),
        ("from A select distinct a offset $n", {"Projects", "IsDistinct", "Limits"}),
        ("from A filter a = 1", {"Filters"}),
    ],
)
def test_only_real_clauses_count(text: str, traits: set[str]) -> None:
    assert {name for name, value in outline(text).items() if value is True} == traits


@pytest.mark.parametrize("include", ["", "include B, Limit, counters('c')", "INCLUDE'B'", "include timings()"])
def test_derived_texts_differ_only_in_their_clause(include: str) -> None:
    texts = outline(f"from A a where a.Include = '😀' {include} limit $n // end")["Texts"]
    plain = "from A a where a.Include = '😀' limit $n"
    assert parse(texts["WithoutIncludes"]) == parse(plain)
    assert texts["WithTimings"].count("timings()") == 1
    assert parse(outline(texts["WithTimings"])["Texts"]["WithoutIncludes"]) == parse(plain)
    assert parse(outline(texts["WithUpdate"])["Texts"]["WithoutUpdate"]) == parse(plain)


@pytest.mark.parametrize("rest", ["", "where", "where o.", "\nwhere a = 'open", "where a = $", "update { o.", "#"])
def test_an_unfinished_query_has_its_source(rest: str) -> None:
    described = outline(f"declare function f() {{ return /from X'/ }}\n/* from A */ FROM index 'O''B' as o {rest}")
    assert described["Source"] == {"Name": "O'B", "IsIndex": True, "Alias": "o"}


@pytest.mark.parametrize("text", ["", "from", "from 'A", "\ud800", " " * (RQL_SIZE_BYTES_MAX + 1)], ids=range(5))
def test_a_text_without_a_source_has_only_an_error(text: str) -> None:
    described = outline(text)
    assert described["Error"] and described["Source"] is None


def test_a_preview_has_the_documents_that_the_patch_touches(run, open_api) -> None:
    """So does the query without its update, whose results the Studio shows. What finds no documents is refused."""
    counts = {
        "from Notes": 130,
        "from Notes limit 10, 5": 5,
        "from Notes where N >= 20 order by N desc offset 100": 10,
        "from Notes limit 0": 0,
        "from Notes filter N > 9 limit 115": 115,
        "from Notes filter N > 9 filter_limit 15": 5,
        "from Notes where N > 4 order by N filter N < 30 limit 3, 50": 22,
        "from Notes where id() in ('notes/1', 'NOTES/1', 'notes/none')": 1,
        "from Others where id() = 'notes/1'": 0,
        "from Notes as n load n.Next as next filter next.N = 1": 130,
        "from index Tags": 130,
        "from index Tags where Tag in ('a', 'b') order by N as long limit 7, 110": 110,
    }

    async def main() -> None:
        async with open_api() as api:
            await put_notes(api, 130)
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": INDEXES}, 201)
            for finder, count in counts.items():
                patch = {"Query": f"{finder} update {{ }}", "WaitForNonStaleResults": True}
                preview = await api.json("POST", f"{DB}/queries/preview", patch)
                checked = await api.json("POST", f"{DB}/queries/check", patch)
                shown = await api.json("POST", f"{DB}/queries", {"Query": checked["Texts"]["WithoutUpdate"]})
                touched = await run_patch(api, patch)
                assert int(preview.pop("Checksum"), 16) == sum(zlib.crc32(id.encode()) for id in touched), finder
                assert preview == {"Total": count, "Ids": touched[:100], "IsStale": False}, finder
                assert [row["@metadata"]["@id"] for row in shown["Results"]] == touched, finder
                assert len(touched) == count
            page = await api.json("POST", f"{DB}/queries", {"Query": "from index Tags", "Start": 100})
            assert (len(page["Results"]), page["TotalResults"]) == (30, 130)
            for finder in ("from index Sums", "from index Likes", "from index Heat", "from Notes group by N"):
                refusal = await api.json("POST", f"{DB}/queries/preview", {"Query": finder}, 400)
                assert "not documents" in refusal["Message"]

    run(main())


def test_a_trial_stores_nothing_and_equals_the_patch(run, open_api) -> None:
    patch = {
        "Query": """declare function twice(x) { return 2 * x }
            from Notes as n where id() = 'notes/2' load n.Next as next
            update { n.N = twice(n.N) + next.N; n.Large = $large; output('declare function'); del('notes/0') }""",
        "QueryParameters": {"large": LARGE},
    }

    async def main() -> None:
        async with open_api() as api:
            await put_notes(api, 3)
            before = await api.json("GET", f"{DB}/docs")
            trial = await api.json("POST", f"{DB}/queries/try?id=notes/2", patch)
            assert await api.json("GET", f"{DB}/docs") == before
            assert trial["Debug"]["Info"] == ["declare function"]
            assert trial["Debug"]["Actions"]["DeleteDocument"] == ["notes/0"]
            await run_patch(api, patch)
            (stored,) = (await api.json("GET", f"{DB}/docs?id=notes/2"))["Results"]
            assert (stored["N"], stored["Large"]) == (5, LARGE)
            assert trial["ModifiedDocument"] | {"@metadata": None} == stored | {"@metadata": None}
            assert (await api.call("POST", f"{DB}/queries/try?id=notes/0", patch)).status == 404
            assert (await api.call("POST", f"{DB}/queries/try", patch)).status == 400
            assert (await api.call("POST", f"{DB}/queries/try?id=notes/2", {"Query": "from Notes"})).status >= 400

    run(main())


def test_a_checked_stream_fails_before_its_first_result(run, open_api) -> None:
    query = "declare function f(n) { if (n.N == $bad) throw 'too hot'; return { N: n.N } } from Notes n select f(n)"
    path = f"{DB}/streams/queries?format=jsonl&checkFirst=true"

    async def main() -> None:
        async with open_api() as api:
            await put_notes(api, 50)
            failed = await api.call("POST", path, {"Query": query, "QueryParameters": {"bad": 49}})
            assert failed.status >= 400 and "too hot" in json.loads(failed.body)["Message"]
            whole = await api.call("POST", path, {"Query": query, "QueryParameters": {"bad": -1}})
            assert [json.loads(line)["Item"]["N"] for line in whole.body.splitlines()[1:]] == list(range(50))

    run(main())


@pytest.mark.parametrize(
    "script",
    [
        "this.N = this.N",
        "put(id(this), { Name: 'new', '@metadata': this['@metadata'] })",
        "put('NOTES/0', { Name: 'lost', '@metadata': this['@metadata'] }); this.N = 7",
        "put(id(this), this); del(id(this))",
        "this.N = 8; del(id(this))",
        "this.N = 9; del(id(this)); put(id(this), { Again: true })",
        "put('notes/1', { K: 3, '@metadata': this['@metadata'] }); put('more/1', {}); del('notes/2'); del('none')",
        "put('more/1', {}); del('more/1')",
    ],
)
def test_a_trial_gives_the_documents_that_the_patch_leaves(script, run, open_api) -> None:
    def content(document):
        return document and {name: value for name, value in document.items() if name != "@metadata"}

    async def stored(api):
        documents = (await api.json("GET", f"{DB}/docs"))["Results"]
        return {document["@metadata"]["@id"].lower(): content(document) for document in documents}

    async def main() -> None:
        async with open_api() as api:
            await put_notes(api, 3)
            patch = {"Query": f"from Notes where id() = 'notes/0' update {{ {script} }}"}
            expected = await stored(api)
            for change in (await api.json("POST", f"{DB}/queries/try?id=notes/0", patch))["Documents"]:
                assert content(change["Before"]) == expected.pop(change["Id"], None)
                if change["ExistsAfter"]:
                    expected[change["Id"]] = content(change["After"])
            await run_patch(api, patch)
            assert await stored(api) == expected

    run(main())


@pytest.mark.parametrize("seed", range(4))
def test_a_trial_gives_the_attachments_that_the_patch_leaves(seed, run, open_api) -> None:
    dice = random.Random(seed)
    ids = ["notes/0", "notes/1"]

    def random_call(new_name: str) -> str:
        """A copy gets a new name, because the server refuses one that is taken."""
        id, source_id = dice.choices(ids, k=2)
        name = dice.choice("aabbcd")
        copy = f"attachments('{id}', '{new_name}').copyFrom('{source_id}', '{name.upper()}')"
        recreation = f"del('{id}'); put('{id}', {{ '@metadata': {{ '@collection': 'Notes' }} }})"
        return dice.choice([copy, copy, copy, f"attachments('{id}', '{name}').delete()", recreation])

    async def main() -> None:
        async with open_api() as api:
            for _ in range(10):
                await api.json(
                    "POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "DELETE", "Id": id} for id in ids]}, 201
                )
                await put_notes(api, 2)
                await api.json("PUT", f"{DB}/attachments?id=notes/0&name=a", b"1", 201)
                script = "; ".join(["attachments('notes/1', 'b').copyFrom(this, 'a')", *map(random_call, "cdefg")])
                patch = {"Query": f"from Notes where id() = 'notes/0' update {{ {script} }}"}
                expected = {"notes/0": {"a"}, "notes/1": set()}
                for change in (await api.json("POST", f"{DB}/queries/try?id=notes/0", patch))["Extensions"]:
                    names = expected[change["DocumentId"]]
                    if change["Action"] == "copyAttachment":
                        names.add(change["Name"])
                    elif change["Action"] == "deleteAttachment":
                        names.discard(change["Name"])
                    elif change["Action"] == "del":
                        names.clear()
                await run_patch(api, patch)
                for document in (await api.json("GET", f"{DB}/docs"))["Results"]:
                    stored = {attachment["Name"] for attachment in document["@metadata"].get("@attachments", [])}
                    assert stored == expected[document["@metadata"]["@id"]], script

    run(main())
