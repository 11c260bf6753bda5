"""Patches that are prepared together see each other's attachments, counters, time series and versions."""

import asyncio
import json

import pytest

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.json_patch import JsonPatch
from pynori.documents.patch import PatchCommand, PatchScript, PutCommand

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


def patch(id, script, **arguments):
    return PatchCommand(id, PatchScript(script, json.dumps(arguments).encode()))


def run_group(run, open_api, documents, requests_for):
    """Store documents, and submit requests together. Return the outcomes, and the documents before and after."""

    observed = []

    async def main():
        async with open_api() as api:
            database = api.server.databases.find("db").database

            def read_all():
                return {id: (stored := database.get(id)) and json.loads(stored.json) for id in documents}

            for id, document in documents.items():
                await api.json("PUT", f"/databases/db/docs?id={id}", document, 201)
            before = read_all()
            outcomes = await asyncio.gather(*map(database.prepare, requests_for(before)), return_exceptions=True)
            observed.extend([outcomes, before, read_all()])

    run(main())
    return observed


VERSION_CONDITIONS = {
    "change vector": "if (getMetadata(this)['@change-vector'] === args.metadata['@change-vector']) this.Wins++",
    "time": "if (this['@metadata']['@last-modified'] === args.metadata['@last-modified']) this.Wins++",
    "text": "if (JSON.stringify(this).includes(args.metadata['@change-vector'])) this.Wins++",
    "loaded": "if (getMetadata(load('a'))['@change-vector'] === args.metadata['@change-vector']) this.Wins++",
}


@pytest.mark.parametrize("script", VERSION_CONDITIONS.values(), ids=VERSION_CONDITIONS)
def test_a_condition_on_the_version_has_one_winner(run, open_api, script) -> None:
    def requests(before):
        return [[patch("a", script, metadata=before["a"]["@metadata"])]] * 5

    _, _, after = run_group(run, open_api, {"a": {"Wins": 0}}, requests)
    assert after["a"]["Wins"] == 1


def test_a_json_patch_that_tests_the_version_has_one_winner(run, open_api) -> None:
    def requests(before):
        operations = [
            {"op": "test", "path": "/@metadata/@change-vector", "value": before["a"]["@metadata"]["@change-vector"]},
            {"op": "add", "path": "/Wins/-", "value": 1},
        ]
        return [[PatchCommand("a", JsonPatch.parse(json.dumps({"Operations": operations}).encode()))]] * 5

    _, _, after = run_group(run, open_api, {"a": {"Wins": []}}, requests)
    assert after["a"]["Wins"] == [1]


@pytest.mark.parametrize("copy", ["this.Log.push({...getMetadata(this)})", "this.Log.push(getMetadata(this))"])
def test_each_patch_copies_the_version_that_the_previous_one_has_made(run, open_api, copy) -> None:
    outcomes, before, after = run_group(run, open_api, {"a": {"Log": []}}, lambda _: [[patch("a", copy)]] * 4)
    versions = [before["a"]["@metadata"]["@change-vector"]] + [result.change_vector for (result,) in outcomes]
    assert [entry["@change-vector"] for entry in after["a"]["Log"]] == versions[:-1]


def test_patches_that_do_not_read_the_version_share_a_commit(run, open_api, monkeypatch) -> None:
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", 10_000)
    script = "for (const step of [1]) this.Runs += step; getMetadata(this).Seen = id(this); put('b', this)"
    outcomes, _, after = run_group(run, open_api, {"a": {"Runs": 0}, "b": {}}, lambda _: [[patch("a", script)]] * 3)
    assert len({result.last_modified for (result,) in outcomes}) == 1
    assert after["a"].keys() == after["b"].keys() == {"Runs", "@metadata"}
    assert (after["a"]["Runs"], after["b"]["Runs"], after["a"]["@metadata"]["Seen"]) == (3, 3, "a")


DELETE_COPY = patch("other", "del(id(load('copy')))")
COPIES = {
    "one script": lambda _: [[patch("original", "put('copy', this); del(id(load('copy')))")]],
    "one batch": lambda _: [[patch("original", "put('copy', this)"), DELETE_COPY]],
    "two requests": lambda _: [[patch("original", "put('copy', this)")], [DELETE_COPY]],
    "a put": lambda before: [[PutCommand("copy", json.dumps(before["original"]).encode()), DELETE_COPY]],
    "its own patch": lambda _: [
        [patch("original", "put('copy', this)"), patch("copy", "del(getMetadata(this)['@id'])")]
    ],
}


@pytest.mark.parametrize("requests", COPIES.values(), ids=COPIES)
def test_a_copy_that_is_not_written_yet_has_its_own_id(run, open_api, requests) -> None:
    _, before, after = run_group(run, open_api, {"original": {"Name": "Tea"}, "copy": {}, "other": {}}, requests)
    assert (after["original"], after["copy"]) == (before["original"], None)


NOTE_METADATA = "this.Seen = [m['@id'], typeof lastModified(d), m['@counters'] ?? null, m['@change-vector'] ?? null]"
PUT_TARGET = {"Type": "PUT", "Id": "target", "Document": {"@metadata": {"@id": "other", "@counters": ["wrong"]}}}
DELETE_TARGET = {"Type": "DELETE", "Id": "target"}


@pytest.mark.parametrize(("earlier", "patched", "find", "inherits"), [
    ([PUT_TARGET], "target", "this", True),
    ([PUT_TARGET], "reader", "load('target')", True),
    ([DELETE_TARGET, PUT_TARGET], "reader", "load('target')", False),
    ([DELETE_TARGET], "reader", "put('target', {}) && load('target')", False),
])  # fmt: skip
def test_a_script_sees_the_metadata_of_what_its_batch_has_put(run, open_api, earlier, patched, find, inherits) -> None:
    async def main() -> None:
        async with open_api() as api:
            for id in ("target", "reader"):
                await api.json("PUT", f"/databases/db/docs?id={id}", {}, 201)
            counted = {"DocumentId": "target", "Operations": [{"Type": "Increment", "CounterName": "c", "Delta": 1}]}
            await api.json("POST", "/databases/db/counters", {"Documents": [counted]})
            script = f"var d = {find}, m = getMetadata(d); {NOTE_METADATA}"
            patch = {"Type": "PATCH", "Id": patched, "Patch": {"Script": script}}
            await api.json("POST", "/databases/db/bulk_docs", {"Commands": [*earlier, patch]}, 201)
            (stored,) = (await api.json("GET", f"/databases/db/docs?id={patched}"))["Results"]
            assert stored["Seen"] == ["target", "number", ["c"] if inherits else None, None]

    run(main())


def test_a_script_can_expect_the_version_that_its_batch_has_put(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            for id in ("target", "reader"):
                await api.json("PUT", f"/databases/db/docs?id={id}", {}, 201)
            script = "var d = load('target'); d.n = 2; put('target', d, getMetadata(d)['@change-vector'])"
            patch = {"Type": "PATCH", "Id": "reader", "Patch": {"Script": script}}
            await api.json("POST", "/databases/db/bulk_docs", {"Commands": [PUT_TARGET, patch]}, 201)
            (stored,) = (await api.json("GET", "/databases/db/docs?id=target"))["Results"]
            assert stored["n"] == 2

    run(main())
