"""Free numbers are found as if each number was tried, whatever other ids begin alike."""

import asyncio
import random
from unittest import mock

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.numbers import NEAR_TRIES, NO_DOCUMENTS, free_from, last_taken


def test_among_other_ids() -> None:
    """600 short and long ranges among ids with longer numbers, leading zeros and other suffixes."""
    rand = random.Random(5)

    async def main() -> None:
        database = await Database.create(None, "test", DatabaseOptions())
        batch = database.batch()
        numbers = [rand.randrange(10 ** rand.randrange(1, 6)) for _ in range(600)]
        ids = {f"a/{rand.choice(['', '', '0'])}{number}{rand.choice(['', '-A', 'x'])}" for number in numbers}
        for id in ids:
            batch.put(id, b"{}")
        await database.submit(batch)
        for _ in range(600):
            low = rand.randrange(1, rand.choice([3_000, 100_000]))
            high = low + rand.randrange(0, rand.choice([40, 2_000]))
            suffix = rand.choice(["", "-A"])
            expected = max((number for number in range(low, high + 1) if f"a/{number}{suffix}" in ids), default=None)
            assert last_taken(database, "A/", suffix, low, high) == expected, (low, high, suffix)
        await database.close()

    asyncio.run(main())


def test_behind_a_long_row() -> None:
    """The number behind a row of documents is found, however long the row; holes near the first number are used."""

    async def main() -> None:
        database = await Database.create(None, "test", DatabaseOptions())
        batch = database.batch()
        row = NEAR_TRIES * 7
        for number in range(1, row + 1):
            if number != 500:
                batch.put(f"a/{number}", b"{}")
        await database.submit(batch)
        assert free_from(database, "a/", "", 1) == 500
        assert free_from(database, "a/", "", 501) == row + 1
        assert free_from(database, "a/", "", 490, 32) == row + 1
        await database.close()

    asyncio.run(main())


def test_a_free_range_among_similar_ids_takes_few_looks():
    taken = [f"users/{number}-A" for number in range(1, 2_000)]
    database = mock.Mock(conflict_count=0)
    database.head.side_effect = lambda id: id if id in taken else None
    database.load.side_effect = lambda ids, **options: mock.Mock(found=sum(id in taken for id in ids))
    database.list_by_prefix.side_effect = lambda prefix, **options: (
        b"" if any(id.startswith(prefix) for id in taken) else NO_DOCUMENTS
    )
    assert last_taken(database, "users/", "-A", 12_000, 12_999) is None
    assert len(database.method_calls) < 100
