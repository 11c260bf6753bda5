"""While reads wait for the disk, threads fetch their pages first, and the responses stay the same."""

import asyncio
from pathlib import Path

import pytest

from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import DatabaseClosed

READS = [
    "id=a",
    "id=a&id=none&id=B",
    "id=a&include=next",
    "id=none",
    "id=a&include=(",
    "startsWith=",
    "id=" + "x" * 600,
]
QUERIES = ["from @empty where id() = 'a' include next", "from @all_docs filter next = 'b' select next"]


class SteppedLoop:
    """The clock and the timers of an event loop. Time does not pass by itself; `step` moves it to the next timer."""

    def __init__(self) -> None:
        self.now = 0.0
        self.timers = []
        self.real_loop = asyncio.get_running_loop()

    def __getattr__(self, name: str):
        return getattr(self.real_loop, name)

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback) -> None:
        self.timers.append((self.now + delay, callback))

    def step(self) -> None:
        self.timers.sort(key=lambda timer: timer[0])
        due, callback = self.timers.pop(0)
        self.now = max(self.now, due)
        callback()


def test_responses_stay_the_same(run, open_api) -> None:
    async def read_all(api) -> list:
        calls = [(method, f"/databases/db/docs?{each}") for each in READS for method in ("GET", "HEAD")]
        lazy = {"Requests": [{"Url": "/databases/db/docs", "Query": each} for each in READS]}
        answers = await asyncio.gather(
            *(api.call(*each) for each in [*calls, ("POST", "/databases/db/multi_get", lazy)])
        )
        results = [
            (await api.json("POST", "/databases/db/queries", {"Query": each}))["Results"] for each in QUERIES * 3
        ]
        return [*((each.status, each.body, each.fields.get("etag")) for each in answers), results]

    async def main() -> None:
        async with open_api() as api:
            for id in "ab":
                await api.json("PUT", f"/databases/db/docs?id={id}", {"next": "b", "pad": "x" * 20_000}, 201)
            cold = api.server.databases.find("db").database.cold_reads
            cold._loop = loop = SteppedLoop()
            cold.note_wait(1)
            assert not cold.are_likely
            cold.note_wait(10)
            assert cold.are_likely
            patches = [{"Type": "PATCH", "Id": id, "Patch": {"Script": "this.n = 1"}} for id in ("b", "none")]
            saved = await api.json("POST", "/databases/db/bulk_docs", {"Commands": patches}, 201)
            assert [each["PatchStatus"] for each in saved["Results"]] == ["Patched", "DocumentDoesNotExist"]
            fetched = await read_all(api)
            assert cold.are_likely
            while cold.are_likely:
                loop.step()
            assert fetched == await read_all(api)

    run(main())


@pytest.fixture
def with_stepped_loop(run, tmp_path: Path):
    """Calls a function with the cold reads of a new database, and with the loop that their timers then use."""

    async def main(steps) -> None:
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        database.cold_reads._loop = loop = SteppedLoop()
        try:
            steps(database.cold_reads, loop)
        finally:
            await database.close()

    return lambda steps: run(main(steps))


def measure_time_in_threads_ms(cold, loop: SteppedLoop, waited_ms: float) -> int:
    began = loop.now
    cold.note_wait(waited_ms)
    while cold.are_likely:
        loop.step()
    return round((loop.now - began) * 1_000)


def test_the_period_doubles_while_the_loop_has_to_wait_again(with_stepped_loop) -> None:
    def steps(cold, loop) -> None:
        assert [measure_time_in_threads_ms(cold, loop, 10) for _ in range(7)] == [50, 100, 200, 400, 800, 1_000, 1_000]
        loop.now += 2
        assert measure_time_in_threads_ms(cold, loop, 10) == 50

    with_stepped_loop(steps)


def test_stray_waits_after_a_burst_leave_reads_on_the_loop(with_stepped_loop) -> None:
    def steps(cold, loop) -> None:
        assert [measure_time_in_threads_ms(cold, loop, waited_ms) for waited_ms in (10, 2, 2)] == [50, 0, 0]
        loop.now += 2
        assert [measure_time_in_threads_ms(cold, loop, waited_ms) for waited_ms in (2, 2, 2)] == [0, 0, 50]

    with_stepped_loop(steps)


def test_reads_stay_in_threads_while_the_fetches_wait(with_stepped_loop) -> None:
    def steps(cold, loop) -> None:
        cold.note_wait(10)
        for _ in range(20):
            cold._fetcher.waited_ms = 10
            cold.note_wait(10)
            assert len(loop.timers) == 1
            loop.step()
            assert cold.are_likely
        assert measure_time_in_threads_ms(cold, loop, 0) == 50

    with_stepped_loop(steps)


def test_a_wait_after_the_close_starts_no_fetcher(run, tmp_path: Path) -> None:
    async def main() -> None:
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        await database.close()
        database.cold_reads.note_wait(10)
        assert (database.cold_reads.are_likely, database.cold_reads._fetcher) == (False, None)

    run(main())


def test_fetches_end_with_their_database(run, tmp_path: Path) -> None:
    """More fetches than threads are under way at the close. A document that was read is known to be in memory."""

    async def main() -> None:
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        await asyncio.gather(*(database.put(f"a/{n}", b"{}") for n in range(300)))
        await asyncio.to_thread(database.checkpoint)
        database.cold_reads.note_wait(10)
        await database.cold_reads.fetch(["a/0"], [])
        assert database.cold_reads.fetch(["a/0"], []) is None
        await asyncio.gather(*(database.cold_reads.fetch([f"a/{n}", "none"], ["next"]) for n in range(300)))
        fetches = [database.cold_reads.fetch([f"a/{n}"], ["next"]) for n in range(300)]
        await asyncio.sleep(0)
        fetches.append(database.cold_reads.fetch(["a/1"], ["next"]))  # which no thread has yet
        await database.close()
        assert all(each.done() for each in fetches)
        with pytest.raises(DatabaseClosed):
            database.get("a/1")

    run(main())
