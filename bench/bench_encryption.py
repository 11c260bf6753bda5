"""An encrypted database beside a plain one. Documents have 1 KB, half of it random.

Goals: 1.5 for the read of a warm document, and 1.3 for merged writes.
"""

import asyncio
import json
import random

import pytest
from pynori_core.storage import page_budget, set_page_budget

from pynori.documents.database import Batch, Database, DatabaseOptions
from pynori.security.keys import Key

DOCUMENTS = 25_600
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


def read(database: Database) -> None:
    for number in range(DOCUMENTS):
        database.get(f"orders/{number}")


@pytest.fixture
def opened(run, tmp_path):
    """Opens the plain and the encrypted database, both filled."""
    options = {"plain": DatabaseOptions(), "encrypted": DatabaseOptions(key=Key.generate())}
    for name, each in options.items():
        database = run(Database.create(tmp_path / name, name, each))
        run(write(database, 100))
        run(database.close())
    both, budget = [], page_budget()

    def open_both() -> list[Database]:
        both.extend(run(Database.open(tmp_path / name, name, each)) for name, each in options.items())
        return both

    yield open_both
    for database in both:
        run(database.close())
    set_page_budget(budget)


@pytest.mark.parametrize("batch", [1, 100])
def test_merged_write(measure, run, opened, batch: int) -> None:
    plain, encrypted = opened()
    measure(lambda: run(write(encrypted, batch)), DOCUMENTS, ("plain", lambda: run(write(plain, batch))))


@pytest.mark.parametrize("decrypted", ["all", "a tenth"])
def test_read(measure, opened, decrypted: str) -> None:
    if decrypted != "all":
        set_page_budget(DOCUMENTS * 1_000 // 5)
    plain, encrypted = opened()
    measure(lambda: read(encrypted), DOCUMENTS, ("plain", lambda: read(plain)))
