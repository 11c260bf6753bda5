"""Counters and expiry on a real disk: increments beside puts, reads of a document with many counters, one sweep.

python bench/bench_counters.py [--writes 64000]
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
import timeit
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path

import uvloop

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.time_rules import EXPIRATION, Sweeper

CALLERS = 64
ROUNDS = 5
BODY = b'{%b,"@metadata":{"@collection":"Posts"}}' % b",".join(b'"Field%d":"%020d"' % (n, 7**n) for n in range(30))


async def rate(write: Callable[[str], Awaitable[object]], count: int) -> float:
    """Writes a second, when each caller waits for its last one."""

    async def caller(id: str) -> None:
        for _ in range(count // CALLERS):
            await write(id)

    began = time.perf_counter()
    await asyncio.gather(*(caller(f"posts/{number}") for number in range(CALLERS)))
    return count / (time.perf_counter() - began)


async def writes(database: Database, count: int) -> None:
    like = [(CounterAction.INCREMENT, "likes", 1)]
    kinds = (lambda id: database.put(id, BODY), lambda id: database.extend(counter_command(id, like)))
    puts, increments = [max([await rate(each, count // ROUNDS) for _ in range(ROUNDS)]) for each in kinds]
    print(f"{CALLERS} callers: {puts:,.0f} puts/s of 1 KB, {increments:,.0f} increments/s, {increments / puts:.2f} x")


async def reads(database: Database) -> None:
    await database.put("counted", BODY)
    for count in (0, 1_000):
        await database.extend(counter_command("counted", [(CounterAction.INCREMENT, f"c{n}", 1) for n in range(count)]))
        seconds = min(timeit.repeat(lambda: database.load(["counted"]), number=2_000, repeat=ROUNDS)) / 2_000
        print(f"a load with {count} counters: {seconds * 1e6:.1f} us, {len(database.load(['counted']).body):,} bytes")


async def expiry(database: Database, count: int) -> None:
    for first in range(0, count, 1_000):
        batch = database.batch()
        for number in range(first, first + 1_000):
            batch.put(f"tokens/{number}", b'{"@metadata":{"@expires":"2020-01-01T00:00:00Z"}}')
        await database.submit(batch)
    began = time.perf_counter()
    expired = await Sweeper(database, EXPIRATION).sweep(datetime.now(UTC), count)
    print(f"a sweep finds and deletes {expired / (time.perf_counter() - began):,.0f} documents/s")


async def main(count: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        database = await Database.create(Path(folder) / "db", "db", DatabaseOptions())
        await writes(database, count)
        await reads(database)
        await expiry(database, count)
        await database.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--writes", type=int, default=64_000)
    uvloop.run(main(parser.parse_args().writes))
