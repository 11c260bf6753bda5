"""The asyncio client talks to a server on the event loop, and keeps the order of cancelled writes."""

import asyncio
import threading
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

import pytest
import uvloop

import pynori
from pynori import limits
from pynori.errors import NodesNotReachable, Overloaded
from pynori.runtime.net.http_connection import Connection


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return request.param


class Relay:
    """A proxy on the client's own event loop, so a call that blocks the loop gets no response.

    It holds back requests that contain `delayed`.
    """

    def __init__(self, port):
        self.port = port
        self.holding = asyncio.Event()
        self.released = asyncio.Event()
        self.connection_count = 0

    async def serve(self, reader, writer):
        self.connection_count += 1
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", self.port)
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self.copy(reader, server_writer), self.copy(server_reader, writer))

    async def copy(self, reader, writer):
        try:
            while data := await reader.read(65_536):
                if b"delayed" in data:
                    self.holding.set()
                    await self.released.wait()
                writer.write(data)
        finally:
            writer.close()


@asynccontextmanager
async def open_relayed(url, **options):
    address = urlsplit(url)
    relay = Relay(address.port)
    listener = await asyncio.start_server(relay.serve, "127.0.0.1", 0)
    port = listener.sockets[0].getsockname()[1]
    async with pynori.aopen(f"http://127.0.0.1:{port}{address.path}", **options) as db:
        yield db, relay
    listener.close()


def test_concurrent_calls_run_on_the_loop_and_share_few_connections(url, run, monkeypatch):
    reading_threads = set()

    @dataclass
    class Note:
        text: str

    ask = Connection.ask

    def noting_ask(connection, method, target, *arguments):
        if "docs" in target or "streams" in target:
            reading_threads.add(threading.current_thread())
        return ask(connection, method, target, *arguments)

    monkeypatch.setattr(Connection, "ask", noting_ask)

    async def main():
        async with open_relayed(url) as (db, relay):
            notes = db.collection(Note)
            texts = ["x" * 10_000_000, *map(str, range(300))]
            ids = await asyncio.gather(*(notes.put(Note(text)) for text in texts))
            assert [note.text for note in await asyncio.gather(*map(notes.get, ids))] == texts
            assert sorted([note.text async for note in notes]) == sorted(texts)
            assert 2 < relay.connection_count <= limits.ASYNC_THREADS_MAX + 2

    run(main())
    assert reading_threads == {threading.current_thread()}


def test_a_blocking_call_on_the_loop_does_not_wait_for_suspended_calls(url, run):
    async def main():
        async with pynori.aopen(url) as db:
            notes = db.collection("Notes")
            putting = asyncio.gather(*(notes.put({}) for _ in range(50)))
            await asyncio.sleep(0)
            ids = [notes.sync.put({}) for _ in range(50)]
            assert len({*ids, *await putting}) == 100

    run(main())


def test_a_cancelled_write_does_not_overtake_a_later_one(url, run):
    async def main():
        async with open_relayed(url) as (db, relay):
            first = asyncio.create_task(db.put("notes/1", {"text": "delayed"}, collection="Notes"))
            await relay.holding.wait()
            assert await db.get("notes/1") is None
            asyncio.get_running_loop().call_later(0.3, relay.released.set)
            first.cancel()
            written = await db.put("notes/1", {"text": "last"}, collection="Notes")
            assert written.change_vector.startswith("A:2-")
            assert (await db.get("notes/1"))["text"] == "last"

    run(main())


def test_a_cancelled_write_in_a_thread_does_not_overtake_a_later_one(db):
    has_begun = threading.Event()
    may_end = threading.Event()

    def change(note):
        has_begun.set()
        may_end.wait()
        note["text"] += " changed"

    async def main():
        notes = pynori.AsyncDatabase(db).collection("Notes")
        id = await notes.put({"text": "first"})
        first = asyncio.create_task(notes.update(id, change))
        await asyncio.to_thread(has_begun.wait)
        threading.Timer(0.3, may_end.set).start()
        first.cancel()
        assert (await notes.update(id, is_last=True))["text"] == "first changed"

    asyncio.run(main())


def test_a_cancelled_import_holds_up_no_write_and_overwrites_none(db):
    has_begun = threading.Event()
    may_end = threading.Event()

    def rows():
        has_begun.set()
        may_end.wait()
        yield {"key": "notes/1", "text": "imported"}

    async def main(database):
        notes = database.collection("Notes")
        importing = asyncio.create_task(notes.put_many(rows(), id="key"))
        await asyncio.to_thread(has_begun.wait)
        importing.cancel()
        try:
            await notes.put({"text": "last"}, id="notes/1")
        finally:
            may_end.set()

    database = pynori.AsyncDatabase(db)
    asyncio.run(main(database))
    database._calls._pool.shutdown()
    assert [note["text"] for note in db.collection("Notes")] == ["last"]


def test_the_end_of_a_loop_finishes_its_cancelled_writes(url, run):
    async def start_writing(db, name):
        writing = asyncio.create_task(db.collection(name).put({}))  # It first has to ask for an id.
        await asyncio.sleep(0)
        assert not writing.done()

    with pynori.open(url) as blocking:
        db = pynori.AsyncDatabase(blocking)
        for name in ("Notes", "Letters"):
            run(start_writing(db, name))
            assert blocking.collection(name).count() == 1


def test_a_session_goes_on_after_a_cancelled_save(url, run):
    async def main():
        async with open_relayed(url) as (db, relay):
            await db.put("notes/1", {"count": 0}, collection="Notes")
            session = db.session()
            await session.increment("Notes", "notes/1", count=1)
            await session.put({"text": "delayed"}, id="notes/2", collection="Notes")
            saves = [asyncio.create_task(session.save()) for _ in range(3)]
            await relay.holding.wait()
            saves[0].cancel()
            saves[1].cancel()
            relay.released.set()
            await saves[2]
            assert (await db.get("notes/1"))["count"] == 1

    run(main())


def test_a_cancelled_read_gives_up_its_connection(url, run, monkeypatch):
    monkeypatch.setattr(limits, "ASYNC_THREADS_MAX", 1)

    async def main():
        async with open_relayed(url, timeout=600) as (db, relay):
            reading = asyncio.create_task(db.get("delayed"))
            await relay.holding.wait()
            reading.cancel()
            assert await asyncio.wait_for(db.get("notes/1"), 60) is None

    run(main())


def test_a_read_without_a_response_times_out(url):
    async def main():
        async with open_relayed(url, timeout=3) as (db, _):
            with pytest.raises(NodesNotReachable, match="timed out"):
                await db.get("delayed")

    asyncio.run(main())


def test_functions_and_iterators_of_the_program_run_in_threads(url):
    threads = []

    def note_thread(value):
        threads.append(threading.current_thread())
        return value

    async def main():
        async with pynori.aopen(url) as db:
            notes = db.collection("Notes")
            ids = await notes.put_many(map(note_thread, [{}]))
            await notes.get_many(map(note_thread, ids))
            await notes.update(ids[0], note_thread)
            await db.update(ids[0], change=note_thread)
            async with db.session() as session:
                session.hooks.before_store.append(note_thread)
                await session.put({}, collection="Notes")

    asyncio.run(main())
    assert len(threads) == 5
    assert threading.current_thread() not in threads


@dataclass
class Checked:
    text: str

    def __post_init__(self):
        asyncio.run(asyncio.sleep(0))  # Like Django's ORM, this refuses to run on an event loop.


@dataclass
class Letter:
    parts: list[Checked]


def test_the_validators_of_a_class_may_block(url):
    letter = Letter([Checked("a")])

    async def main():
        async with pynori.aopen(url) as db:
            letters = db.collection(Letter)
            id = await letters.put(letter)
            await db.put(id, letter)
            assert await letters.get(id) == await letters.where().first() == letter
            assert [scanned async for scanned in letters] == [letter]
            for kind in (Letter, letters):
                assert await db.session().get(kind, id) == letter
                assert await db.session().lazy_get(kind, id) == letter
                assert await db.session().where(kind).first() == letter
            async with db.session() as session:
                await session.put(letter, id="letters/copy")
            assert await letters.count() == 2

    asyncio.run(main())


def test_a_write_behind_a_cancelled_one_that_hangs_is_refused():
    has_begun = threading.Event()
    may_end = threading.Event()

    def change(note):
        has_begun.set()
        may_end.wait()

    async def main():
        async with pynori.aopen("mem://", timeout=1) as db:
            await db.put("notes/1", {})
            hanging = asyncio.create_task(db.update("notes/1", change))
            await asyncio.to_thread(has_begun.wait)
            hanging.cancel()
            try:
                with pytest.raises(Overloaded, match="nothing was written"):
                    await db.put("notes/2", {})
            finally:
                may_end.set()
            assert await db.get("notes/2") is None

    asyncio.run(main())
