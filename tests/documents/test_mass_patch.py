"""A patch by query that takes many documents at once leaves what patches one by one leave."""

import json
from typing import Any

import pytest
import uvloop

from pynori.documents import mass_patch
from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import JavaScriptError, LimitExceeded
from pynori.js.scripts import Scripts
from pynori.queries.by_query import patching
from pynori.queries.threads import QueryThreads
from pynori.rql.parser import parse

IDS = [f"a/{number}" for number in range(200)]


@pytest.fixture(scope="module")
def options() -> Any:
    yield DatabaseOptions(scripts=(scripts := Scripts()))
    scripts.close()


async def filled(options: DatabaseOptions) -> Database:
    database = await Database.create(None, "db", options)
    batch = database.batch()
    for number, id in enumerate(["other", *IDS[:-1]]):
        document = {"n": number, "price": 1.0, "part": {"a": 1, "b": 2}, "ref": "other", "big": 2 ** (number % 60)}
        batch.put(id, json.dumps(document | ({"@metadata": {"@collection": "A"}} if number % 2 else {})).encode())
    await database.submit(batch)
    return database


@pytest.mark.parametrize(("clauses", "at_once"), [
    ("update { if (d.n % 3) d.n += $step }", True),
    ("update { d.part = {b: 2, a: 1}; d.price = 1 }", True),
    ("update { d['@metadata']['@last-modified'] = null }", True),
    ("update { d.words = id(d).split('/') }", True),
    ("load d.ref as o update { d.n += o.price }", True),
    ("update { if (d.n > 90) d.n = load(d.ref).n }", True),
    ("update { d.n += load('a/' + (d.n - 2)).n ?? 0 }", False),
    ("update { put('copy/' + d.n, {n: d.n}); d.n++ }", False),
    ("update { d.n++; if (d.n == 50) d.none.n = 1 }", False),
])  # fmt: skip
def test_both_ways_agree(options: Any, monkeypatch: pytest.MonkeyPatch, clauses: str, at_once: bool) -> None:
    monkeypatch.setattr(mass_patch, "PREPARE_GROUP_SIZE_BYTES_MAX", 25_000)

    async def outcome(threads: QueryThreads | None) -> Any:
        database = await filled(options)
        if threads and at_once:
            await database.patches.close()
        try:
            details = await patching(database, parse(f"from A as d {clauses}"), {"step": 0.5}, threads)(IDS)
        except JavaScriptError as error:
            details = [{"Error": str(error)}]
        stored = [(each.id, each.etag, database.get(each.id).body.to_json()) for each in database.items_since(0)]
        await database.close()
        return json.dumps(details).replace(database.id, ""), stored

    assert uvloop.run(outcome(QueryThreads())) == uvloop.run(outcome(None))


@pytest.mark.parametrize(("written", "expected"), [("a/0", 1_000), ("other", 1_001)])
def test_a_write_in_between_is_not_lost(options: Any, written: str, expected: int) -> None:
    async def main() -> None:
        database = await filled(options)

        class Overtaken(QueryThreads):
            async def run(self, *given: Any) -> Any:
                part = await super().run(*given)
                await database.put(written, json.dumps(json.loads(database.get(written).json) | {"n": 1_000}).encode())
                return part

        await patching(database, parse("from A update { this.n += load('other').n }"), {}, Overtaken())(IDS[:9])
        assert database.get("a/0").body["n"] == expected
        await database.close()

    uvloop.run(main())


@pytest.mark.parametrize("besides", ["", "del('none')"])
def test_documents_may_grow_beyond_one_batch(options: Any, monkeypatch: pytest.MonkeyPatch, besides: str) -> None:
    monkeypatch.setattr(mass_patch, "PREPARE_GROUP_SIZE_BYTES_MAX", 100_000)

    async def main() -> None:
        database = await filled(options)
        submit = database.submit

        def submit_small(batch: Any) -> Any:
            if batch.size_bytes > 700_000:
                raise LimitExceeded("BATCH_SIZE_BYTES_MAX")
            return submit(batch)

        monkeypatch.setattr(database, "submit", submit_small)
        query = parse(f"from A update {{ this.n++; this.b = 'x'.repeat(5000); {besides} }}")
        assert len(await patching(database, query, {}, QueryThreads())(IDS)) == len(IDS)
        assert [database.get(id).body["n"] for id in IDS[:-1]] == list(range(2, 201))
        await database.close()

    uvloop.run(main())


def test_a_write_to_a_part_that_was_prepared_ahead_is_not_lost(options: Any) -> None:
    async def main() -> None:
        database = await filled(options)
        work: Any = patching(database, parse("from A update { this.n += 1 }"), {}, QueryThreads())
        work.following = IDS[5:9]
        await work(IDS[:5])
        await database.put(IDS[6], json.dumps(json.loads(database.get(IDS[6]).json) | {"n": 1_000}).encode())
        work.following = []
        assert [each["Id"] for each in await work(IDS[5:9])] == IDS[5:9]
        assert [database.get(id).body["n"] for id in IDS[4:10]] == [6, 7, 1_001, 9, 10, 10]
        await database.close()

    uvloop.run(main())


def test_a_call_that_was_prepared_ahead_sees_the_part_before_it(options: Any) -> None:
    """The script is plain in the first part, and loads one of its documents in the second."""
    query = parse("from A update { this.n = id(this).split('/')[1] == '150' ? load('a/7').n : -this.n }")

    async def main() -> None:
        database = await filled(options)
        work: Any = patching(database, query, {}, QueryThreads())
        work.following = IDS[100:]
        await work(IDS[:100])
        assert work._ahead is not None
        work.following = []
        await work(IDS[100:])
        assert [database.get(id).body["n"] for id in ("a/7", "a/149", "a/150")] == [-8, -150, -8]
        await database.close()

    uvloop.run(main())
