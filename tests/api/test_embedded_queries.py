"""An embedded query needs no JSON envelope, has a server's results, and runs on an event loop only if it is short."""

import asyncio
import random
import threading
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from functools import partialmethod

import pytest

import pynori
from pynori import limits
from pynori.api import queries
from pynori.api.inline import require_thread
from pynori.api.querying.late_count import LateCount
from pynori.api.records import Answer, read_answer
from pynori.embed.held import Held
from pynori.embed.queries import EmbeddedQueries
from pynori.queries.pipeline.stages import Pipeline

VALUES = [0, 1, -7, 2**53 + 1, 2.5, 1.0, True, None, "", "1", "Red", "red", 'é"},{\n', date(2020, 1, 2), Decimal("2.5")]
TEXTS = [
    "from Items where value = $v order by rank",
    "from Items where value != $v and rank > 3 order by rank desc limit 2, 5",
    "from Items where value in ($v, 'red') order by rank select rank, value",
    "from Items where value != $v order by rank select distinct team",
    "from Items where value = $v order by rank include friend",
    "from Items i where i.rank < 9 order by i.rank select { rank: i.rank, given: $v }",
    "from Items where rank >= 0 order by rank filter value = $v limit 2",
    "from Items group by team where team != $v order by team select team, count() as size",
    "from Items where value = $v limit 0",
]


@pytest.fixture(autouse=True)
def no_deadlines(monkeypatch):
    monkeypatch.setattr("pynori.queries.pipeline.cache.QUERY_LOOP_MS_MAX", 60_000)
    monkeypatch.setattr("pynori.queries.pipeline.shape.slow_ms", lambda: 60_000)


@pytest.fixture
def memory():
    with pynori.open("mem://", scan_first=False) as db:
        yield db


def summary_of(results):
    return list(results), results.ids, results.total, results.included


def selections_of(items, value):
    others = items.where(items.fields.value != value)
    return items.where(items.fields.value == value), others.order_by(-items.fields.rank).offset(1).limit(4)


def read_all(db, text, value):
    equal, page = selections_of(db.collection("Items"), value)
    return summary_of(db.query(text, v=value)), sorted(equal.all().ids), equal.count(), summary_of(page.all())


async def read_all_async(db, text, value):
    equal, page = selections_of(db.collection("Items"), value)
    results = await db.query(text, v=value)
    return summary_of(results), sorted((await equal.all()).ids), await equal.count(), summary_of(await page.all())


def test_an_embedded_database_has_the_results_of_a_server(url):
    generator = random.Random(1)

    def write(databases, rank):
        item = {"rank": rank, "team": rank % 3, "value": generator.choice(VALUES), "friend": f"items/{rank + 1}"}
        for db in databases:
            db.put(f"items/{rank}", item, collection="Items")

    async def compare(embedded, remote, text, value):
        expected = read_all(remote, text, value)
        assert await read_all_async(embedded, text, value) == expected, (text, value)
        assert read_all(embedded.sync, text, value) == expected, (text, value)
        assert embedded.sync.transaction(lambda _: read_all(embedded.sync, text, value)) == expected, (text, value)

    async def main(remote):
        async with pynori.aopen("mem://", scan_first=False) as embedded:
            for rank in range(20):
                write([embedded.sync, remote], rank)
            for text in TEXTS * 6:
                write([embedded.sync, remote], generator.randrange(30))
                await compare(embedded, remote, text, generator.choice(VALUES))

    with pynori.open(url, scan_first=False) as remote:
        asyncio.run(main(remote))


def test_a_plain_query_has_no_envelope_and_the_same_answer(memory, monkeypatch):
    memory.collection("Items").put_many([{"rank": rank, "value": "red"} for rank in range(9)])
    text = "from Items where value = $v and rank > 3 order by rank limit 3"
    body = queries.request(text, {"v": "red"}, memory.connected.options).body
    expected = read_answer(memory.backend.ask_json(body))
    query = queries.request(text, {"v": "red"}, memory.connected.options)
    with monkeypatch.context() as patch:
        patch.delattr("pynori.api.backend.to_json")
        patch.delattr("pynori.api.records._decode_answer")
        (answer,) = memory.backend.ask([query])
    assert isinstance(answer, Answer) and answer == expected
    assert (len(answer.results), answer.total_results) == (3, 5)
    assert query.body == body


@pytest.fixture
def threads(monkeypatch):
    """The threads in which queries have returned their responses."""
    threads = set()

    def note_thread(self, answer, *arguments):
        if (response := answer(self, *arguments)) is not None:
            threads.add(threading.current_thread())
        return response

    for owner, name in (EmbeddedQueries, "answer"), (Held, "find_directly"):
        monkeypatch.setattr(owner, name, partialmethod(note_thread, getattr(owner, name)))
    return threads


def test_only_short_queries_run_on_the_event_loop(threads):
    @dataclass
    class Checked:
        rank: int

        def __post_init__(self):
            assert threading.current_thread() is not loop_thread

    async def runs_inline(read):
        threads.clear()
        assert await read
        assert threads
        return threads == {loop_thread}

    async def main():
        async with pynori.aopen("mem://", scan_first=False) as db:
            items = db.collection("Items")
            await items.put_many([{"rank": rank} for rank in range(limits.INLINE_DOCUMENTS_MAX + 1)])
            await items.put({"rank": -1, "text": "x" * limits.INLINE_SIZE_BYTES_MAX})
            assert not await runs_inline(items.query("rank = 1"))  # It creates the index.
            assert await runs_inline(items.query("rank = 1"))
            assert await runs_inline(items.count("rank >= 0"))
            assert await runs_inline(db.session().query(items, "rank = 1"))
            assert not await runs_inline(items.query("rank >= 0"))
            assert not await runs_inline(items.query("rank < 0"))
            assert not await runs_inline(db.session().query(db.collection(Checked, "Items"), "rank = 1"))
            await items.where(items.fields.rank == 1).all()
            assert await runs_inline(items.where(items.fields.rank == 2).all())

    loop_thread = threading.current_thread()
    asyncio.run(main())


@pytest.mark.parametrize(("limit", "is_inline"), [(2, True), (3, False), (None, False)])
def test_only_a_short_scan_runs_on_the_event_loop(monkeypatch, limit, is_inline):
    texts = ["a", "b", "c" * limits.INLINE_SIZE_BYTES_MAX]
    decoding_threads = []
    decode = pynori.Document.of

    def note_thread(stored):
        decoding_threads.append(threading.current_thread())
        return decode(stored)

    async def main():
        async with pynori.aopen("mem://", scan_first=False) as db:
            for number, text in enumerate(texts):
                await db.put(f"items/{number}", {"text": text})
            monkeypatch.setattr(pynori.Document, "of", note_thread)
            assert [item["text"] async for item in db.scan(prefix="items/", limit=limit)] == texts[:limit]

    asyncio.run(main())
    assert (decoding_threads[-1] is threading.current_thread()) == is_inline


def test_a_read_that_begins_again_is_one_request_of_its_session():
    async def main():
        async with pynori.aopen("mem://", scan_first=False) as db:
            await db.put("items/1", {"rank": 1}, collection="Items")
            await db.put("items/2", {"rank": 2}, collection="Items")
            session = db.session(requests_max=1)
            second = session.lazy_get("Items", "items/2")
            assert await session.query("Items", "rank = 1") == [{"rank": 1}]
            assert await second == {"rank": 2}
            assert session.requests == 1

    asyncio.run(main())


def test_a_session_has_the_page_of_one_moment_when_its_count_moves_to_a_thread(monkeypatch):
    async def main():
        async with pynori.aopen("mem://", scan_first=False) as db:
            items = db.collection("Ranked")
            ids = await items.put_many([{"rank": rank, "day": "2020-01-02"} for rank in range(1_100)])
            count_ahead = LateCount.count_ahead

            def write_and_count(late_count):
                items.sync.put({"rank": 1.5, "day": "2020-01-02"}, id=ids[0])
                require_thread()  # as a slow count does
                count_ahead(late_count)

            def read_page():
                matches = db.session().where(items, items.fields.day == "2020-01-02")
                return matches.order_by(items.fields.rank).limit(2).all()

            assert (await read_page()).total == len(ids)  # It creates the index.
            monkeypatch.setattr(LateCount, "count_ahead", write_and_count)
            page = await read_page()
            assert [item["rank"] for item in page] == [0, 1]
            assert page.total == len(ids)
            assert (await items.get(ids[0]))["rank"] == 1.5

    asyncio.run(main())


def test_a_task_that_only_queries_lets_others_run():
    async def main():
        async with pynori.aopen("mem://", scan_first=False) as db:
            await db.query("from Items")
            has_run = asyncio.Event()
            asyncio.get_running_loop().call_soon(has_run.set)
            await db.query("from Items")
            assert has_run.is_set()

    asyncio.run(main())


def test_a_blocking_query_stays_in_a_thread_that_runs_an_event_loop(memory, monkeypatch):
    responding_threads = []
    respond = Pipeline.respond

    def note_thread(*arguments):
        responding_threads.append(threading.current_thread())
        return respond(*arguments)

    async def main():
        loop = asyncio.get_running_loop()
        assert memory.query("from Items i select { rank: Object.values(i)[0] }") == [{"rank": 1}]
        assert asyncio.get_running_loop() is loop

    memory.put("items/1", {"rank": 1}, collection="Items")
    monkeypatch.setattr(Pipeline, "respond", note_thread)
    asyncio.run(main())
    assert responding_threads == [threading.current_thread()]
