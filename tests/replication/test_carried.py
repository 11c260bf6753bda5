"""Attachments, counters and expiry between instances."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from datetime import UTC, datetime
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from pynori.documents.attachments import copy_attachment, delete_attachment, find_attachment, put_attachment
from pynori.documents.contents import read_content
from pynori.documents.counters import CounterAction, counter_command, counters_of
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.extension_check import check_attachments
from pynori.documents.time_rules import ARCHIVAL, Sweeper
from pynori.documents.uploads import Uploads
from pynori.errors import InvalidArgument
from pynori.replication import messages
from pynori.replication.contents import ContentReceiver, send_contents
from pynori.runtime.system.rand import SeededRand
from pynori.server.databases.compaction import compact
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.replication.test_links import database, pair, put
from tests.waiting import until

LARGE = random.Random(2).randbytes(5_000_000)


async def attach(target: Database, id: str, name: str, data: bytes) -> None:
    with closing(Uploads(target.contents)) as uploads:
        await uploads.write(data)
        upload = await uploads.finish()
        await uploads.store()
        await target.extend(put_attachment(id, name, "", upload))


def file(source: Database, id: str, name: str) -> bytes | None:
    """Raises when the attachment is there without its content."""
    with closing(source.snapshot()) as snapshot:
        found = find_attachment(snapshot, id, name)
        return None if found is None else read_content(snapshot, found.content)


async def replicate(source: Database, target: Database, items_max: int = 10_000) -> None:
    """One batch, as a link brings it."""
    found = source.outgoing(target.replicated_position(source.id), target.change_vector, items_max, 2**20)
    receiver = ContentReceiver(target.contents)
    await send_contents(source.contents, found.contents, receiver.answer)
    await target.contents.sweep()
    await target.apply(found.frame, source.id, found.last_etag, found.vector if found.ended else "")
    receiver.release()


def state(source: Database) -> Any:
    with closing(source.snapshot()) as snapshot:
        assert list(check_attachments(snapshot)) == []
        counters = {each.name: each.value for each in counters_of(snapshot, "d")}
        metadata = json.loads(snapshot.json("d"))["@metadata"]
    assert metadata.get("@counters", []) == list(counters)
    return counters, {each["Name"]: file(source, "d", each["Name"]) for each in metadata.get("@attachments", ())}


@pytest.mark.parametrize("seed", range(12))
def test_instances_agree_whatever_the_order(seed: int) -> None:
    """Three change one document's counters and files apart. No increment is lost, no conflict and no gap arises."""

    async def main() -> None:
        chance, ids, total = random.Random(seed), SeededRand(seed), 0
        group = [await Database.create(None, "db", DatabaseOptions(node_tag=tag), rand=ids) for tag in "ABC"]
        await group[0].put("d", b"{}")
        for other in group[1:]:
            await replicate(group[0], other)
        for _ in range(150):
            (here, other), name, number = chance.sample(group, 2), chance.choice("xXy"), chance.randint(-3, 9)
            match chance.randrange(7):
                case 0:
                    total += number
                    await here.extend(
                        counter_command("d", [(CounterAction.INCREMENT, n, number) for n in ("sum", name)])
                    )
                case 1:
                    await here.extend(counter_command("d", [(CounterAction.DELETE, name, 0)]))
                case 2:
                    await attach(here, "d", name, b"%d" % (number % 3))
                case 3:
                    await here.extend(delete_attachment("d", name))
                case _:
                    await replicate(here, other, chance.choice((1, 10_000)))
                    state(other)
        for here, other in 3 * list(permutations(group, 2)):
            await replicate(here, other)
        assert state(group[0]) == state(group[1]) == state(group[2])
        assert state(group[0])[0]["sum"] == total
        for each in group:
            await each.close()

    asyncio.run(main())


def test_a_receiver_refuses_other_bytes_than_were_offered() -> None:
    """And a batch before its contents."""

    async def main() -> None:
        target = await Database.create(None, "db", DatabaseOptions())
        receiver = ContentReceiver(target.contents)
        await receiver.answer(messages.OFFER, bytes(32) + (3).to_bytes(8, "little"))
        with pytest.raises(InvalidArgument, match="before the content"):
            receiver.check_complete()
        with pytest.raises(InvalidArgument, match="do not match its hash"):
            await receiver.answer(messages.BYTES, b"abc")
        receiver.release()
        await target.close()

    asyncio.run(main())


def test_a_content_travels_once_and_again_when_it_was_dropped(tmp_path: Path) -> None:
    """Over real links, and a compaction. A copy made while the other instance dropped the content brings it back."""

    async def steps(cluster: Cluster) -> None:
        one, two = await pair(cluster)
        for id in "ab":
            await put(one, id)
            await attach(database(one), id, "x", LARGE)
            await until(lambda id=id: file(database(two), id, "x") == LARGE)
        sent = sum(
            link.sent_bytes for node in (one, two) for link in node.server.databases.find("db").replication.outgoing
        )
        assert len(LARGE) < sent < 1.1 * len(LARGE)
        await one.stop()
        await database(two).extend(delete_attachment("a", "x"), delete_attachment("b", "x"))
        await database(two).contents.sweep()
        await two.stop()
        await one.start()
        operation = one.server.operations.start(one.server.operations.next_id(), "DatabaseCompact", "")
        await compact(one.server.databases, "db", operation)
        await database(one).extend(copy_attachment("a", "x", "a", "y"))
        await two.start()
        await until(lambda: file(database(two), "a", "y") == LARGE and file(database(one), "a", "x") is None)

    run(tmp_path, steps)


def test_one_member_sweeps_for_all(tmp_path: Path) -> None:
    """The deletion is made once and replicated."""

    async def steps(cluster: Cluster) -> None:
        nodes = await pair(cluster)
        await put(nodes[1], "a", **{"@metadata": {"@expires": "2020-01-01"}})
        await until(lambda: database(nodes[0]).get("a") is not None)
        await nodes[0].server.state.records.update(
            "db", lambda record: record.update(Expiration={"DeleteFrequencyInSec": 1})
        )
        await until(lambda: all(database(node).get("a") is None for node in nodes))
        statuses = [node.server.databases.find("db").tasks.status_of("expiration") for node in nodes]
        assert statuses.count(None) == 1

    run(tmp_path, steps)


def test_an_archived_version_stays_archived_when_it_wins_a_conflict() -> None:
    """On both instances, whichever version each had first."""

    async def main() -> None:
        one, two = [await Database.create(None, "db", DatabaseOptions(node_tag=tag)) for tag in "AB"]
        await one.put("d", b'{"n":1,"@metadata":{"@archive-at":"2020-01-01"}}')
        await Sweeper(one, ARCHIVAL).sweep(datetime(2021, 1, 1, tzinfo=UTC), 1)
        await two.put("d", b'{"n":2}')
        winner, vectors = one.get("d").json, [each.get("d").change_vector for each in (one, two)]
        await replicate(one, two)
        await replicate(two, one)
        for each in (one, two):
            assert "Archived" in (await each.resolve("d", winner, vectors)).flags
            await each.close()

    asyncio.run(main())
