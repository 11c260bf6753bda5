"""The CPU time of a durable put in three strong members, beside one database without replicas.

    PYTHONPATH=. python bench/macro/strong_commits.py [--puts 8000] [--rounds 3]

All run in this process, without HTTP or sockets. So this measures the gate, the Raft log and the members' writers.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median

import uvloop

from pynori.documents.database import Database, DatabaseOptions
from tests.strong.group import running_group

BODY = json.dumps({"text": "a user's profile " * 30, "@metadata": {"@collection": "Users"}}).encode()


async def measure(call: Callable[[], Awaitable[object]], caller_count: int, call_count: int) -> float:
    """Return the CPU time of one call, in microseconds."""
    count_each = call_count // caller_count

    async def call_all() -> None:
        for _ in range(count_each):
            await call()

    before_s = time.process_time()
    await asyncio.gather(*(call_all() for _ in range(caller_count)))
    return (time.process_time() - before_s) / (count_each * caller_count) * 1e6


async def compare(folder: Path, put_count: int, round_count: int) -> None:
    alone = await Database.create(folder / "alone", "alone", DatabaseOptions())
    async with running_group(folder) as group:
        await group[0].member.read_barrier()
        leader = group[group[0].host.leaders()[0] - 1]
        calls = {
            "put, no replicas": lambda: alone.put("users/", BODY),
            "put, three members": lambda: leader.database.put("users/", BODY),
            "read barrier": leader.member.read_barrier,
        }
        print("| call | 1 caller | 16 callers |\n| --- | --- | --- |")
        for title, call in calls.items():
            costs = [median([await measure(call, count, put_count) for _ in range(round_count)]) for count in (1, 16)]
            print(f"| {title} | {costs[0]:,.0f} µs | {costs[1]:,.0f} µs |")
    await alone.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--puts", type=int, default=8_000, help="in one round")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        uvloop.run(compare(Path(folder), arguments.puts, arguments.rounds))


if __name__ == "__main__":
    main()
