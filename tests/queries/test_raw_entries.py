"""What an index holds is shown with RavenDB's names, and a query reports all the time that it took."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from tests.queries.conftest import IN_PYTHON, Desk
from tests.queries.helpers import Run
from tests.queries.stages import ample_time as ample_time
from tests.queries.test_stages_streams import fetch
from tests.waiting import until


def test_an_entry_names_its_document_or_its_group(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id, city in (("U/1", "Bern"), ("U/2", "Bern"), ("U/3", "Rome")):
            await desk.put(id, "U", City=city)
        asked = {"flags": "debug=entries", "WaitForNonStaleResults": True}
        assert await desk.results("from U where City = 'Rome'", **asked) == [{"City": "rome", "id()": "u/3"}]
        groups = await desk.results("from U group by City order by City select count(), City", **asked)
        assert len({int(each.pop("hash(key())")) for each in groups}) == 2
        assert groups[0] == {"City": "bern", "Count": 2, "key()": {"City": "Bern", "Count": 2}}

    desk(body)


async def fill_index(desk: Desk) -> list[dict[str, Any]]:
    """Create an index with several entries for each document, and return these entries in the order of `N`."""
    dice = random.Random(3)
    entries: list[dict[str, Any]] = []
    for number in range(12):
        id = f"Ü/{number}"
        values = dice.choices(["É😀", "", 2**53, -0.5, True, None], k=dice.randint(1, 3))
        lines = [{"N": len(entries) + position, "V": value} for position, value in enumerate(values)]
        await desk.put(id, "U", Lines=lines, Group=number % 3)
        for line in lines:
            term = line["V"].lower() if isinstance(line["V"], str) else line["V"]
            entries.append({"N": line["N"], "V": term, "id()": id.lower()})
    await desk.define("I", "from u in docs.U from line in u.Lines select new { line.N, line.V }")
    await desk.ask("from index I", WaitForNonStaleResults=True)
    return entries


def test_entries_that_the_engine_matches_are_those_of_python_stages(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    texts = [
        "from index I",
        "from index I where N >= $least order by N desc limit 2, 5",
        "from index I where N > 999",
        "from index I limit 0",
        "from index I where intersect(N > $least, N < 9)",
        "from U where Group >= $least order by Group",
        "from U group by Group",
    ]

    async def body(desk: Desk) -> None:
        await fill_index(desk)
        for text in texts:
            expected = await fetch(desk, f"queries?debug=entries&{IN_PYTHON}", text, least=1)
            with monkeypatch.context() as patches:
                if "intersect" not in text:
                    patches.setattr("pynori.http.handlers.queries.plan_request", None)
                await fetch(desk, "queries?queryHash=2&debug=entries", text, least=2)
                assert await fetch(desk, "queries?debug=entries", text, least=1) == expected, text

    desk(body)


def test_entries_outlive_their_documents_until_the_index_catches_up(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        entries = await fill_index(desk)
        await desk.api.call("POST", "/databases/db/admin/indexes/stop", None)
        await desk.delete("Ü/1")
        for least in range(4):
            results = await desk.results(f"from index I where N >= {least} order by N", flags="debug=entries")
            assert results == entries[least:]
            assert "Lines" in (await desk.results(f"from index I where N >= {least} order by N"))[0]

    desk(body)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("debug=entries", "from U"),
        ("debug=entries", "from index I select N"),
        ("debug=entries", "from index I filter Group = 1"),
        ("debug=entries&metadataOnly=true", "from index I"),
        ("debug=explain&debug=entries", "from index I"),
    ],
)
def test_unusual_requests_for_entries_stay_the_same_when_repeated(desk: Run, options: str, text: str) -> None:
    async def body(desk: Desk) -> None:
        await fill_index(desk)
        responses = [await fetch(desk, f"queries?{options}", text) for _ in range(3)]
        assert responses == responses[:1] * 3

    desk(body)


def test_a_query_for_metadata_has_that_of_the_whole_documents(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        metadata = {"@collection": "U", "Ünusual": {"@metadata": [1e300, 2**70, None]}}
        for number in range(3):
            await desk.put(f"Ü/{number}", N=number, Inner={"@metadata": {}}, **{"@metadata": metadata})
        await desk.ask("from U order by N", WaitForNonStaleResults=True)
        await desk.api.call("POST", "/databases/db/admin/indexes/stop", None)
        await desk.delete("Ü/1")
        documents = (await desk.ask("from U"))["Results"]
        expected = [{"@metadata": document["@metadata"]} for document in documents]
        texts = (
            "from U",
            "from U order by N",
            "from U order by N filter N >= 0",
            "from U where startsWith(id(), 'ü/')",
        )
        for text in texts * 3:
            assert (await desk.ask(text, flags="metadataOnly=true"))["Results"] == expected

    desk(body)


def test_the_terms_of_the_id_are_listed_in_pages(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id in ("U/3", "u/1", "U/2"):
            await desk.put(id, "U", Tags=["a", "b"])
        await desk.define("I", "from u in docs.U from tag in u.Tags select new { tag }")
        await desk.ask("from index I", WaitForNonStaleResults=True)
        for page, terms in (("", ["u/1", "u/2", "u/3"]), ("pageSize=1&fromValue=U/1", ["u/2"])):
            url = f"/databases/db/indexes/terms?name=I&field=id()&{page}"
            assert (await desk.api.json("GET", url, None, 200))["Terms"] == terms

    desk(body)


def test_the_duration_includes_the_wait_for_the_index(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.define("I", "from u in docs.U select new { u.n }")
        await desk.api.call("POST", "/databases/db/admin/indexes/stop", None)
        await desk.put("u/1", "U", n=1)
        waiting = asyncio.create_task(desk.ask("from index I include timings()", WaitForNonStaleResults=True))
        await until(lambda: desk.api.server.databases.find("db").indexes.find("I").hurry)
        await asyncio.sleep(0.2)
        await desk.api.call("POST", "/databases/db/admin/indexes/start", None)
        answer = await waiting
        assert answer["DurationInMs"] >= int(answer["Timings"]["Timings"]["Wait"]["DurationInMs"])

    desk(body)


@pytest.mark.parametrize("source", ["index I", "U"])
@pytest.mark.parametrize("selected", ["facet(n)", "suggest(n, 'ade')"])
def test_the_entries_of_facets_and_suggestions_are_refused(desk: Run, source: str, selected: str) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("u/1", "U", n="ada")
        await desk.define("I", "from u in docs.U select new { u.n }")
        answer = await desk.ask(f"from {source} select {selected}", 400, "debug=entries")
        assert "have no index entries" in answer["Message"]

    desk(body)
