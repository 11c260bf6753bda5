"""Counters and expiration on a real disk: increments beside puts, loads of a document with many counters, a sweep."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

import pytest

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.time_rules import EXPIRATION, Sweeper

CALLERS = 64
WRITES = 3_200
BODY = b'{%b,"@metadata":{"@collection":"Posts"}}' % b",".join(b'"Field%d":"%020d"' % (n, 7**n) for n in range(30))


@pytest.fixture
def database(run, tmp_path):
    opened = run(Database.create(tmp_path / "db", "db", DatabaseOptions()))
    yield opened
    run(opened.close())


async def by_callers(write: Callable[[str], Awaitable[object]]) -> None:
    """Each caller waits for its last write."""

    async def caller(id: str) -> None:
        for _ in range(WRITES // CALLERS):
            await write(id)

    await asyncio.gather(*(caller(f"posts/{number}") for number in range(CALLERS)))


def test_increment(measure, run, database) -> None:
    def puts() -> None:
        run(by_callers(lambda id: database.put(id, BODY)))

    like = [(CounterAction.INCREMENT, "likes", 1)]
    puts()
    measure(lambda: run(by_callers(lambda id: database.extend(counter_command(id, like)))), WRITES, ("put", puts))


def test_load_with_1000_counters(measure, run, database) -> None:
    async def fill() -> None:
        await database.put("plain", BODY)
        await database.put("counted", BODY)
        await database.extend(counter_command("counted", [(CounterAction.INCREMENT, f"c{n}", 1) for n in range(1_000)]))

    run(fill())
    measure(lambda: database.load(["counted"]), beside=("load without counters", lambda: database.load(["plain"])))


def test_expiration_sweep(measure, run, database) -> None:
    async def fill() -> None:
        batch = database.batch()
        for number in range(WRITES):
            batch.put(f"tokens/{number}", b'{"@metadata":{"@expires":"2020-01-01T00:00:00Z"}}')
        await database.submit(batch)

    def sweep() -> None:
        assert run(sweeper.sweep(datetime.now(UTC), WRITES)) == WRITES

    sweeper = Sweeper(database, EXPIRATION)
    measure(sweep, WRITES, before=lambda: run(fill()))
