"""Periodic purges are rare while no tombstone can go, and resume when one can."""

import asyncio

from pynori import limits
from pynori.documents import tombstones
from pynori.documents.database import Database, DatabaseOptions
from tests.waiting import until


def test_a_purge_follows_a_deletion_a_released_hold_and_a_failed_settlement(monkeypatch):
    monkeypatch.setattr(limits, "TOMBSTONE_PURGE_INTERVAL_MS", 5)
    monkeypatch.setattr(tombstones, "_IDLE_ROUNDS_MAX", 1_000_000)

    async def main():
        database = await Database.create(None, "db", DatabaseOptions())
        cleaner = database.tombstones
        settlements = []
        settled_etag = tombstones.ETAG_MAX

        async def settle():
            settlements.append(settled_etag)
            return settled_etag

        cleaner.settle = settle
        cleaner.hold("reader", 0)
        await database.put("gone", b"{}")
        await database.delete("gone")
        await database.put("kept", b"{}")
        await until(lambda: cleaner._purged_at == (database.last_etag, 0))
        settlements.clear()
        await asyncio.sleep(0.05)
        assert (settlements, database.statistics().tombstones) == ([], 1)

        settled_etag = 0
        cleaner.release("reader")
        await until(lambda: len(settlements) > 2)
        assert database.statistics().tombstones == 1
        settled_etag = tombstones.ETAG_MAX
        await until(lambda: not database.statistics().tombstones)
        await database.close()

    asyncio.run(main())
