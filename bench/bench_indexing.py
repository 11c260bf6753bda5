"""How fast each kind of index of a server's database takes documents in, and what indexes cost writes."""

import asyncio
import json

import pytest

from pynori.config import Settings
from pynori.indexes.auto import AutoField, AutoGroup, AutoIndexDefinition
from pynori.server.server import Server

DOCUMENTS = 20_000
BATCH = 1_000
WORDS = ["the", "quick", "brown", "fox", "jumps", "over", "lazy", "dogs", "while", "others", "look", "on"]
STATIC = {
    "map, C#": {"Maps": ["from o in docs.Orders select new { o.Company, Cost = o.Freight * 2 }"]},
    "map with fan-out, C#": {
        "Maps": ["from o in docs.Orders from l in o.Lines select new { l.Product, l.Total }"]
    },
    "search, C#": {
        "Maps": ["from o in docs.Orders select new { o.Text }"], "Fields": {"Text": {"Indexing": "Search"}}
    },
    "map and reduce, C#": {
        "Maps": ["from o in docs.Orders select new { o.Company, o.Freight }"],
        "Reduce": "from r in results group r by r.Company into g "
        "select new { Company = g.Key, Freight = g.Sum(x => x.Freight) }",
    },
    "map, JavaScript": {"Maps": ["map('Orders', o => ({ Company: o.Company, Cost: o.Freight * 2 }))"]},
}  # fmt: skip
AUTO = {
    "auto, 3 fields": AutoIndexDefinition.of("Orders", tuple(map(AutoField, ("Company", "Freight", "OrderedAt"))), ()),
    "auto, grouped": AutoIndexDefinition.of(
        "Orders", (AutoField("Freight", aggregation="Sum"),), (AutoGroup("Company"),)
    ),
}


def document(number: int) -> bytes:
    body = {
        "Company": f"companies/{number % 1_000}", "Freight": number % 500 / 4, "Shipped": number % 3 == 0,
        "OrderedAt": f"2026-{number % 12 + 1:02}-{number % 28 + 1:02}T00:00:00.0000000Z",
        "Text": " ".join(WORDS[(number + i * 7) % len(WORDS)] for i in range(20)),
        "Lines": [{"Product": f"products/{(number + i) % 77}", "Total": i + 1} for i in range(3)],
        "@metadata": {"@collection": "Orders"},
    }  # fmt: skip
    return json.dumps(body).encode()


BODIES = [document(number) for number in range(DOCUMENTS)]


async def fill(opened) -> None:
    """Write all documents, and wait for the indexes."""
    waiting = []
    for start in range(0, DOCUMENTS, BATCH):
        batch = opened.database.batch()
        for number in range(start, start + BATCH):
            batch.put(f"orders/{number}", BODIES[number])
        waiting.append(opened.database.submit(batch))
        if len(waiting) > 4:
            await waiting.pop(0)
    await asyncio.gather(*waiting)
    for index in opened.indexes.all():
        assert await index.wait_non_stale(timeout_s=300)


async def drop_indexes(opened) -> None:
    for index in opened.indexes.all():
        await opened.indexes.delete(index.name)


@pytest.fixture(scope="module")
def databases(run, tmp_path_factory):
    """One for indexes, and one without."""

    async def filled(name: str):
        await server.databases.create({"DatabaseName": name}, 1)
        await fill(server.databases.find(name))
        return server.databases.find(name)

    server = run(Server.start(Settings(data_dir=tmp_path_factory.mktemp("server"))))
    yield run(filled("indexed")), run(filled("plain"))
    run(server.stop())


@pytest.mark.parametrize("name", [*AUTO, *STATIC])
def test_build(measure, run, databases, name: str) -> None:
    indexed, _ = databases

    async def build() -> None:
        if name in STATIC:
            await indexed.indexes.put({"Name": "Built", **STATIC[name]})
        index = await indexed.indexes.for_need(AUTO[name]) if name in AUTO else indexed.indexes.find("Built")
        assert await index.wait_non_stale(timeout_s=300)

    measure(lambda: run(build()), DOCUMENTS, after=lambda: run(drop_indexes(indexed)))


@pytest.mark.parametrize("count", [3, 10])
def test_write_until_indexed(measure, run, databases, count: int) -> None:
    indexed, plain = databases
    for number in range(count):
        run(indexed.indexes.put({"Name": f"Index{number}", **STATIC["map, C#"]}))
    measure(lambda: run(fill(indexed)), DOCUMENTS, ("no index", lambda: run(fill(plain))))
    run(drop_indexes(indexed))
