"""Patches that are prepared together see each other's attachments, counters and time series."""

import asyncio
import json

import pytest

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.patch import PatchCommand, PatchScript

ONCE_ONLY = {
    "counter": "if (!counterNamesFor(this).length) { incrementCounter(this, 'c'); this.Runs++ }",
    "series": "if (!timeSeriesNamesFor(this).length) { timeseries(this, 's').append(new Date(0), [1]); this.Runs++ }",
    "attachment": "if (!attachmentsFor(this).length) { attachments(this, 'f').copyFrom('source', 'f'); this.Runs++ }",
    "deleted counter": "if (counterNamesFor(load('source')).length) { deleteCounter('source', 'c'); this.Runs++ }",
}


@pytest.mark.parametrize("script", ONCE_ONLY.values(), ids=ONCE_ONLY)
def test_patches_of_one_group_see_the_lists_of_extensions_that_earlier_ones_leave(run, open_api, script) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=a", {"Runs": 0}, 201)
            await api.json("PUT", "/databases/db/docs?id=source", {}, 201)
            await api.json("PUT", "/databases/db/attachments?id=source&name=f", {}, 201)
            database = api.server.databases.find("db").database
            await database.extend(counter_command("source", [(CounterAction.INCREMENT, "c", 1)]))
            await asyncio.gather(*(database.prepare([PatchCommand("a", PatchScript(script))]) for _ in range(5)))
            assert json.loads(database.get("a").json)["Runs"] == 1

    run(main())


def test_each_patch_of_a_group_returns_its_document_with_the_lists_of_extensions(run, open_api) -> None:
    scripts = ["this.Runs++", "this.Runs++", "incrementCounter(this, 'second'); this.Runs++", "this.Runs++"]

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=a", {"Runs": 0}, 201)
            await api.json("PUT", "/databases/db/attachments?id=a&name=f", {}, 201)
            database = api.server.databases.find("db").database
            await database.extend(counter_command("a", [(CounterAction.INCREMENT, "first", 1)]))
            results = await asyncio.gather(*(database.prepare([PatchCommand("a", PatchScript(s))]) for s in scripts))
            documents = [json.loads(result.modified_document()) for (result,) in results]
            stored = json.loads(database.get("a").json)
            assert [document["Runs"] for document in documents] == [1, 2, 3, 4]
            counters = [document["@metadata"]["@counters"] for document in documents]
            assert counters == [["first"], ["first"], ["first", "second"], ["first", "second"]]
            for document in documents:
                assert document["@metadata"]["@attachments"] == stored["@metadata"]["@attachments"]
                assert "@timeseries" not in document["@metadata"]

    run(main())
