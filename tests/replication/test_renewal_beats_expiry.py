"""A document that one instance expires while another gives it more time stays, with its extensions."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from datetime import UTC, datetime

import pytest

from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.time_rules import EXPIRATION, Sweeper
from pynori.runtime.system.rand import SeededRand
from tests.replication.test_carried import attach, replicate, state

NOW = datetime(2030, 1, 1, tzinfo=UTC)


def expiring(year: int) -> bytes:
    return json.dumps({"@metadata": {"@expires": f"{year}-01-01"}}).encode()


async def expired_at_the_first(seed: int) -> list[Database]:
    """Three instances with a document whose extensions each of them has written."""
    ids = SeededRand(seed)
    group = [await Database.create(None, "db", DatabaseOptions(node_tag=tag), rand=ids) for tag in "ABC"]
    await group[seed % 3].put("d", expiring(2020))
    await settle(group, seed)
    await attach(group[seed % 2], "d", "file", b"content")
    for number, each in enumerate(group):
        await each.extend(counter_command("d", [(CounterAction.INCREMENT, "views", 1)]))
        await each.extend(SeriesChange("d", "pulse").append([Entry(f"2020-01-0{number + 1}", (1.0,))]).command())
    await settle(group, seed)
    assert await Sweeper(group[0], EXPIRATION).sweep(NOW, 10) == 1
    return group


async def settle(group: list[Database], seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(40):
        await replicate(*chance.sample(group, 2))


def segments(database: Database) -> int:
    with closing(database.snapshot()) as snapshot:
        return snapshot.extension_count(Kind.SEGMENT, "d")


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("meanwhile", ["renewed", "edited", "counted", "deleted", "stored again"])
def test_what_another_instance_does_meanwhile(meanwhile: str, seed: int) -> None:
    """In any order of replication, and without a conflict. Only a write of the content keeps the document."""

    async def main() -> None:
        first, second, _ = group = await expired_at_the_first(seed)
        if meanwhile in ("renewed", "edited"):
            await second.put("d", expiring(2040 if meanwhile == "renewed" else 2021))
        elif meanwhile == "counted":
            await second.extend(counter_command("d", [(CounterAction.INCREMENT, "other", 1)]))
        elif meanwhile == "deleted":
            await second.delete("d")
        else:
            await first.put("d", expiring(2040))
        await settle(group, seed)
        await Sweeper(first, EXPIRATION).sweep(NOW, 10)
        await settle(group, seed)
        for each in group:
            assert each.conflict_count == 0
            if meanwhile == "renewed":
                assert (state(each), segments(each)) == (({"views": 3}, {"file": b"content"}), 3)
            elif meanwhile == "stored again":
                assert (state(each), segments(each)) == (({}, {}), 0)
            else:
                assert each.get("d") is None and not each.extension_count(Kind.ATTACHMENT) + segments(each)
        assert len({(document := each.get("d")) and document.change_vector for each in group}) == 1
        for each in group:
            await each.close()

    asyncio.run(main())
