"""Patches, maps, reduces and projections in JavaScript over documents of 1 KB.

The reference parses and writes the same JSON in a bare context of the Python module of quickjs-ng.
"""

import asyncio
import itertools
import json
import random

import pytest
import quickjs
from shared import order

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.patch import PatchCommand, PatchScript
from pynori.js.bridge import call_all, document_input, load_nothing
from pynori.js.engine import Program, ScriptEngine
from pynori.js.index_scripts import JavaScriptMap, JavaScriptReduce
from pynori.js.scripts import Scripts
from pynori.js.worker import ScriptWorkers

DOCUMENTS = 500
SUM = "o.Lines.reduce((t, l) => t + l.PricePerUnit * l.Quantity, 0)"
MAP = f"map('Orders', o => ({{ Company: o.Company, Total: {SUM} }}))"
SIMPLE_MAP = "map('Orders', o => ({ Company: o.Company, Freight: o.Freight }))"
LOADING_MAP = "map('Orders', o => ({ Company: load(o.Company, 'Companies').Name }))"
TOTAL = "g.values.reduce((t, x) => t + x.Total, 0)"
REDUCE = f"groupBy(x => x.Company).aggregate(g => ({{ Company: g.key, Total: {TOTAL} }}))"
PATCH = PatchScript("this.Count = (this.Count || 0) + args.by; this.Seen = true", b'{"by":1}')


@pytest.fixture(scope="module")
def documents() -> list[bytes]:
    rand, texts = random.Random(1), []
    for n in range(DOCUMENTS):
        metadata = {"@collection": "Orders", "@id": f"orders/{n}", "@change-vector": f"A:{n}-x"}
        texts.append(json.dumps({**order(rand, 3), "@metadata": metadata}, separators=(",", ":")).encode())
    return texts


@pytest.fixture
def measure_all(measure, documents):
    """Times a call that handles all documents."""
    bare = quickjs.Context().eval("(function(text){return JSON.stringify(JSON.parse(text))})")
    reference = "bare quickjs-ng", lambda: [bare(text.decode()) for text in documents]
    return lambda call: measure(call, DOCUMENTS, reference)


@pytest.mark.parametrize("ending", [b"}", b',"Tax":1.0}'], ids=["plain", "numbers kept"])
def test_patch(measure_all, documents, ending: bytes) -> None:
    scripts, program, texts = Scripts(), PATCH.program(""), [text[:-1] + ending for text in documents]

    def patch() -> None:
        for text in texts:
            scripts.call_short(program, document_input(text, "orders/1", PATCH.arguments), load_nothing)

    measure_all(patch)


@pytest.mark.parametrize("source", [SIMPLE_MAP, MAP, LOADING_MAP], ids=["two fields", "sum", "load"])
def test_map(measure_all, documents, source: str) -> None:
    mapper = JavaScriptMap(ScriptEngine(), [source])
    measure_all(lambda: mapper.map_batch(documents, lambda id: b'{"Name":"x"}'))


def test_map_in_a_child(measure_all, documents) -> None:
    workers = ScriptWorkers()
    mapper = JavaScriptMap(workers, [SIMPLE_MAP])
    measure_all(lambda: mapper.map_batch(documents))
    workers.close()


def test_reduce(measure_all) -> None:
    reduce = JavaScriptReduce(ScriptEngine(), REDUCE)
    entries = [json.dumps({"Company": f"c/{n % 10}", "Total": n}).encode() for n in range(DOCUMENTS)]
    groups = [entries[n::10] for n in range(10)]
    measure_all(lambda: (reduce.keys(entries), reduce.reduce_batch(groups)))


def test_projection(measure_all, documents) -> None:
    engine = ScriptEngine()
    program = Program("project", ("{ company: o.Company, lines: o.Lines.length, by: $by }",), ("o",))
    measure_all(
        lambda: call_all(engine, program, [document_input(d, None, b'{"by":1}') for d in documents], load_nothing)
    )


def test_compile(measure) -> None:
    engine, numbers = ScriptEngine(), itertools.count()
    measure(lambda: engine.define(Program("patch", (f"this.n = {next(numbers)}",))))


@pytest.mark.parametrize("how", ["one after the other", "many documents at once", "one document at once"])
def test_patch_in_a_database(measure_all, run, documents, how: str) -> None:
    database = run(Database.create(None, "bench", DatabaseOptions(in_memory=True)))
    ids = [f"orders/{0 if how == 'one document at once' else n}" for n in range(DOCUMENTS)]

    async def fill() -> None:
        await asyncio.gather(*(database.put(f"orders/{n}", text) for n, text in enumerate(documents)))

    async def patch() -> None:
        if how == "one after the other":
            for id in ids:
                await database.prepare([PatchCommand(id, PATCH)])
        else:
            await asyncio.gather(*(database.prepare([PatchCommand(id, PATCH)]) for id in ids))

    run(fill())
    measure_all(lambda: run(patch()))
    run(database.close())
