"""What encryption costs: a plain and an encrypted database take turns in one run.

Run: PYTHONPATH=ext:. python bench/bench_encryption.py [directory]. The goals are 1.5 times the plain time for the read
of a warm document, and 1.3 times for merged writes. Documents have 1 KB, half of it random.
"""

import asyncio
import json
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from pynori_core.storage import set_page_budget

from pynori.documents.database import Batch, Database, DatabaseOptions
from pynori.security.keys import Key

ROUNDS = 5
DOCUMENTS = 51_200
WRITERS = 64
DICE = random.Random(1)
IDS = [f"orders/{number}" for number in DICE.sample(range(DOCUMENTS), DOCUMENTS)]
BODIES = [
    json.dumps({"Code": DICE.randbytes(250).hex(), "Note": "as ordered " * 42, "@metadata": {"@collection": "Orders"}})
    .encode() for _ in range(1_000)
]  # fmt: skip


async def write(database: Database, each: int = 1) -> None:
    """Each writer waits for its commit. The checkpoint counts, for it encrypts the pages."""

    async def writer(first: int) -> None:
        for start in range(first * each, DOCUMENTS, WRITERS * each):
            batch = Batch()
            for number in range(start, start + each):
                batch.put(IDS[number], BODIES[number % len(BODIES)])
            await database.submit(batch)

    await asyncio.gather(*map(writer, range(WRITERS)))
    database.checkpoint()


async def read(database: Database) -> None:
    for number in range(DOCUMENTS):
        database.get(f"orders/{number}")


async def compare(title: str, work: Callable[[Database], Awaitable[None]], both: list[Database], rounds: int) -> None:
    times: list[list[float]] = [[], []]
    for _ in range(rounds):
        for database, taken in zip(both, times, strict=True):
            start = time.perf_counter()
            await work(database)
            taken.append((time.perf_counter() - start) / DOCUMENTS * 1e6)
    plain, encrypted = map(statistics.median, times)
    print(f"{title:<38} plain {plain:6.2f} µs, encrypted {encrypted:6.2f} µs, ratio {encrypted / plain:.2f}")


async def main(folder: Path) -> None:
    options = {"plain": DatabaseOptions(), "encrypted": DatabaseOptions(key=Key.generate())}
    both = [await Database.create(folder / name, name, each) for name, each in options.items()]
    await compare(f"merged write, {WRITERS} writers", write, both, ROUNDS)
    await compare("the same in batches of 100", lambda database: write(database, 100), both, ROUNDS)
    await compare("warm read", read, both, ROUNDS)
    for database in both:
        await database.close()
    set_page_budget(DOCUMENTS * 1_000 // 5)
    both = [await Database.open(folder / name, name, each) for name, each in options.items()]
    await compare("read, a tenth of the pages decrypted", read, both, 1)
    for database in both:
        await database.close()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=sys.argv[1] if len(sys.argv) > 1 else ".") as directory:
        asyncio.run(main(Path(directory)))
