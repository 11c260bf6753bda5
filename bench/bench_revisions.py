"""What revisions cost a put of 1 KB on a real disk, as ratios to a database that has never had any.

python bench/bench_revisions.py [--writes 1600]
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import statistics
import tempfile
import time
from pathlib import Path

import uvloop

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.revisions import RevisionRule, RevisionRules

ROUNDS = 41
DOCUMENTS = 2_000
RULES = {
    "no revisions": None,
    "of another collection": RevisionRules(None, {b"others": RevisionRule()}),
    "all are kept": RevisionRules(RevisionRule()),
    "5 are kept": RevisionRules(RevisionRule(5)),
}
SHAPES = {"1 caller": (1, 1, 0.02), "64 callers": (64, 1, 1), "batches of 100": (4, 100, 1)}  # callers, puts, share


async def seconds(database: Database, puts: list[tuple[str, bytes]], callers: int, size: int) -> float:
    async def caller(first: int) -> None:
        for start in range(first * size, len(puts), callers * size):
            batch = database.batch()
            for id, body in puts[start : start + size]:
                batch.put(id, body)
            await database.submit(batch)

    began = time.perf_counter()
    await asyncio.gather(*map(caller, range(callers)))
    return time.perf_counter() - began


def random_put(dice: random.Random) -> tuple[str, bytes]:
    fields = {f"Field{number}": dice.randbytes(10).hex() for number in range(30)}
    return f"posts/{dice.randrange(DOCUMENTS)}", json.dumps({**fields, "@metadata": {"@collection": "Posts"}}).encode()


async def main(count: int, folder: Path) -> None:
    databases = {name: await Database.create(folder / name, "db", DatabaseOptions()) for name in RULES}
    for name, rules in RULES.items():
        if rules is not None:
            await databases[name].extend(rules.command())
    dice = random.Random(1)
    for shape, (callers, size, share) in SHAPES.items():
        rounds = []
        for _ in range(ROUNDS):
            puts = [random_put(dice) for _ in range(int(count * share))]
            rounds.append([await seconds(each, puts, callers, size) / len(puts) for each in databases.values()])
        medians = [statistics.median(each) for each in zip(*rounds, strict=True)]
        ratios = ", ".join(f"{name} {each / medians[0]:.2f}" for name, each in zip(RULES, medians, strict=True))
        print(f"{shape}: {1 / medians[0]:,.0f} puts/s; {ratios}")
    for each in databases.values():
        await each.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--writes", type=int, default=1_600)
    with tempfile.TemporaryDirectory() as place:
        uvloop.run(main(parser.parse_args().writes, Path(place)))
