"""Durable puts of 1 KB with revisions, beside a database that has never had any."""

import asyncio
import json
import random

import pytest

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.revisions import RevisionRule, RevisionRules

DOCUMENTS = 2_000
RULES = {
    "of another collection": RevisionRules(None, {b"others": RevisionRule()}),
    "all are kept": RevisionRules(RevisionRule()),
    "5 are kept": RevisionRules(RevisionRule(5)),
}
# Callers, puts in a batch, puts in a round.
SHAPES = {"1 caller": (1, 1, 32), "64 callers": (64, 1, 1_600), "batches of 100": (4, 100, 1_600)}


async def write(database: Database, puts: list[tuple[str, bytes]], callers: int, size: int) -> None:
    async def caller(first: int) -> None:
        for start in range(first * size, len(puts), callers * size):
            batch = database.batch()
            for id, body in puts[start : start + size]:
                batch.put(id, body)
            await database.submit(batch)

    await asyncio.gather(*map(caller, range(callers)))


def random_put(dice: random.Random) -> tuple[str, bytes]:
    fields = {f"Field{number}": dice.randbytes(10).hex() for number in range(30)}
    return f"posts/{dice.randrange(DOCUMENTS)}", json.dumps({**fields, "@metadata": {"@collection": "Posts"}}).encode()


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("rules", RULES)
def test_put(measure, run, tmp_path, rules: str, shape: str) -> None:
    callers, size, count = SHAPES[shape]
    dice = random.Random(1)
    puts = [random_put(dice) for _ in range(count)]
    plain, revised = (run(Database.create(tmp_path / name, "db", DatabaseOptions())) for name in ("plain", "revised"))

    async def configure() -> None:
        await revised.extend(RULES[rules].command())
        for _ in range(6):  # until the oldest revisions have to go
            await write(revised, puts, callers, size)

    run(configure())
    reference = "no revisions", lambda: run(write(plain, puts, callers, size))
    measure(lambda: run(write(revised, puts, callers, size)), count, reference)
    run(plain.close())
    run(revised.close())
