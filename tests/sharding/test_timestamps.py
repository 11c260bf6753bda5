"""All parts of a batch over several shards have one timestamp, so no point in time has half of the batch."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from pynori_core.documents import Batch, format_ticks

from pynori.documents.database import Database, DatabaseOptions
from tests.sharding.databases import put

HOUR_TICKS = 36_000_000_000
SKEW_TICKS = 500_000_000  # 50 seconds


def open_accounts(db):
    db.ask("POST", "/admin/revisions/config", {"Default": {}})
    ids = [db.id_in(shard, "accounts/") for shard in range(3)]
    db.store({id: {"Balance": 100} for id in ids})
    return ids


def test_a_revert_does_not_keep_half_of_a_batch(db):
    first, second, third = open_accounts(db)
    db.store({third: {"Balance": 1}})
    results = db.save(put(first, {"Balance": 70}), put(second, {"Balance": 130}), {"Type": "DELETE", "Id": third})
    (timestamp,) = {result["@last-modified"] for result in results[:2]}
    db.store({first: {"Balance": 0}, second: {"Balance": 200}, third: {"Balance": 2}})

    db.finish(db.ask("POST", "/revisions/revert", {"Time": timestamp}))

    assert (db.load(first)["Balance"], db.load(second)["Balance"], db.load(third)) == (70, 130, None)


def test_no_point_in_time_has_half_of_a_batch_while_clients_write_the_same_documents(cluster, db):
    ids = open_accounts(db)

    def write(client):
        through = db.through(cluster.nodes[client])
        timestamps = []
        for round in range(15):
            batch = through.store({id: {"Batch": [client, round]} for id in ids})
            timestamps += [result["@last-modified"] for result in batch]
        return timestamps

    with ThreadPoolExecutor(3) as clients:
        timestamps = {timestamp for written in clients.map(write, range(3)) for timestamp in written}
    assert len(timestamps) == 45
    for timestamp in timestamps:
        batches = [db.ask("GET", "/revisions", id=id, before=timestamp)["Results"][0].get("Batch") for id in ids]
        assert batches == [batches[0]] * 3


def test_a_write_is_not_dated_before_a_batch_whose_timestamp_came_from_a_clock_that_is_ahead():
    async def write(database, id, timestamp=0):
        batch = Batch()
        batch.put(id, b"{}")
        (result,) = await database.submit_here(batch, timestamp=timestamp)
        return result.last_modified

    async def run():
        database = await Database.create(None, "test", DatabaseOptions())
        try:
            now = database.next_timestamp()
            assert await write(database, "late", now - HOUR_TICKS) == format_ticks(now - HOUR_TICKS)
            assert await write(database, "ordinary") >= format_ticks(now)
            assert await write(database, "wrong date", now + HOUR_TICKS) == format_ticks(now + HOUR_TICKS)
            assert await write(database, "unaffected") < format_ticks(now + HOUR_TICKS)
            ahead = database.next_timestamp() + SKEW_TICKS
            assert await write(database, "ahead", ahead) == format_ticks(ahead)
            assert await write(database, "later") == format_ticks(ahead)
            assert database.next_timestamp() == ahead
        finally:
            await database.close()

    asyncio.run(run())
