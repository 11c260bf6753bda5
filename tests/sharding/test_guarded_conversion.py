"""A transaction stays serializable when a conversion to shards begins."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import pynori
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.locks import Holder, Lock
from pynori.errors import NotSupportedInSharding
from tests.waiting import wait_until


def gives_precedence_in_shards(database):
    return " " in database.ask("POST", "/bulk_docs/precedence", {"DurationMs": 0, "WaitMs": 0})["Id"]


def test_a_transaction_that_counts_survives_the_start_of_a_conversion(own_cluster):
    plain = own_cluster.create()
    plain.store({f"things/{number}": {"Text": "x" * 2_000} for number in range(400)})
    counts = []

    def count_things(session):
        counts.append(session.lazy_count("Things").value)
        if len(counts) == 1:
            plain.server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=2, bytesPerSecond=1)
            wait_until(lambda: gives_precedence_in_shards(plain))
            plain.store({"things/400": {}})
        elif len(counts) == 2:
            other.submit(db.delete, "things/0").result()

    with pynori.open(f"{own_cluster.nodes[0].url}/{plain.name}") as db, ThreadPoolExecutor(1) as other:
        db.transaction(count_things)
    assert counts == [400, 401, 400]


def test_a_commit_that_waits_while_a_conversion_begins_is_refused():
    async def test():
        database = await Database.create(None, "shop", DatabaseOptions())
        batch = database.batch()
        batch.put("things/1", b"{}")
        lock = Lock(batch, holder=Holder.PATCH)
        database.locks.take(lock)
        commit = asyncio.create_task(database.admission.submit_guarded(batch))
        await asyncio.sleep(0)
        database.neighbours = object()
        database.locks.release(lock)
        with pytest.raises(NotSupportedInSharding):
            await commit
        database.neighbours = None
        assert database.get("things/1") is None
        await database.close()

    asyncio.run(test())
