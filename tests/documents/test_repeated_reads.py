"""Reads that build on earlier results, or on the bitmaps of rows, agree with a walk over all rows after any writes."""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

from pynori.documents import flagged_revisions
from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.flagged_revisions import FlaggedSearch, is_in_bin
from pynori.documents.kinds import Flag, Kind
from pynori.documents.revisions import RevisionRule, RevisionRules, delete_revisions, history, ticks_of
from pynori.security.keys import Key
from tests.documents.test_replication import pull, with_two

ROUNDS = 14
IDS = [f"Ünï/{number}" for number in range(300)]
KIND_NAMES = {"DOCUMENT": "documents", "TOMBSTONE": "tombstones", "CONFLICT": "versions", "REVISION": "revisions"}


def body_of(id: str, dice: random.Random, collection_count: int) -> bytes:
    collection = f"Things {IDS.index(id) % collection_count}"
    padding = "x" * dice.choice((0, 10, 300, 20_000 if dice.random() < 0.05 else 1))
    return json.dumps({"Padding": padding, "@metadata": {"@collection": collection}}).encode()


async def change(database: Database, dice: random.Random, collection_count: int = 3) -> None:
    """Write documents and counters, and remove documents, revisions and tombstones."""
    batch = database.batch()
    for id in dice.sample(IDS, dice.choice((1, 5, 200))):
        if dice.random() < 0.3:
            batch.delete(id, None)
            continue
        batch.put(id, body_of(id, dice, collection_count), None)
        names = [f"counter {number}" for number in range(dice.choice((0, 0, 0, 2, 70 if dice.random() < 0.1 else 0)))]
        if names:
            counter_command(id, [(CounterAction.INCREMENT, name, 1) for name in names]).add(batch)
    await database.submit(batch)


async def remove_rows(database: Database, dice: random.Random) -> None:
    batch = database.batch()
    if dice.random() < 0.5:
        batch.purge_tombstones(database.last_etag, 20)
    else:
        id = dice.choice(IDS)
        with closing(database.snapshot()) as snapshot:
            delete_revisions(id, list(history(snapshot, id))[: dice.randint(1, 3)]).add(batch)
    await database.submit(batch)


def all_rows(snapshot: DocumentSnapshot) -> list[StreamItem]:
    """Return the live rows of all kinds, newest first."""
    return snapshot.heads_since(0, 10**9, True)[::-1]


@pytest.mark.parametrize(("seed", "collection_count", "is_encrypted"), [(1, 3, False), (2, 60, False), (3, 3, True)])
def test_sizes_and_newest_documents_follow_the_rows(
    seed: int, collection_count: int, is_encrypted: bool, tmp_path: Path
) -> None:
    def check_sizes(database: Database, rows: list[StreamItem]) -> None:
        spaces = database.known_collection_spaces() or database.collection_spaces()
        assert spaces == database.known_collection_spaces() == database.space(collections=True).collections
        expected = Counter((row.collection, KIND_NAMES[row.kind]) for row in rows if row.kind in KIND_NAMES)
        counted = {(space["name"], kind): space[kind] for space in spaces for kind in KIND_NAMES.values()}
        assert {key: count for key, count in counted.items() if count} == expected

    def check_newest(database: Database, rows: list[StreamItem], dice: random.Random) -> None:
        ids = [row.id for row in rows if row.kind == "DOCUMENT"]
        for start in (0, 1, dice.randrange(len(ids) + 1), len(ids), 2**63):
            page = json.loads(database.list_recent(start=start, page_size=90, metadata_only=True))["Results"]
            assert [document["@metadata"]["@id"] for document in page] == ids[start : start + 90]

    async def main() -> None:
        dice = random.Random(seed)
        options = DatabaseOptions(key=Key(bytes(range(32))) if is_encrypted else None)
        database = await Database.create(tmp_path / "db" if is_encrypted else None, "test", options)
        try:
            assert database.collection_spaces() == []
            await database.extend(RevisionRules(RevisionRule(keep_count=2)).command())
            for number in range(2 * ROUNDS):
                await (remove_rows(database, dice) if number % 2 else change(database, dice, collection_count))
                with closing(database.snapshot()) as snapshot:
                    rows = all_rows(snapshot)
                check_sizes(database, rows)
                check_newest(database, rows, dice)
            assert database.last_etag > 2_048
        finally:
            await database.close()

    asyncio.run(main())


def expected_revisions(snapshot: DocumentSnapshot, flag: Flag, since_ticks: int) -> list[int]:
    """Return the etags of the bin, or of the resolved revisions."""
    rows = all_rows(snapshot)
    revisions = [row for row in rows if row.kind == Kind.REVISION.name and not row.deleted]
    flagged = [row for row in revisions if row.item_flags & flag and ticks_of(row) >= since_ticks]
    if flag is Flag.RESOLVED:
        return [row.etag for row in flagged]
    existing_ids = {row.id for row in rows if row.kind == "DOCUMENT"}
    last_etags = {row.id: row.etag for row in sorted(revisions, key=lambda row: row.name)}
    in_bin = [row.etag for row in flagged if row.id not in existing_ids and last_etags[row.id] == row.etag]
    assert [row.etag for row in revisions if is_in_bin(snapshot, row)] == in_bin
    return in_bin


@pytest.mark.parametrize("seed", [1, 2])
def test_pages_of_flagged_revisions_follow_the_rows(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed == 2:
        monkeypatch.setattr(flagged_revisions, "_REMEMBERED_SIZE_BYTES_MAX", 40 * 8)
        monkeypatch.setattr(flagged_revisions, "_QUICK_SIZE_BYTES_MAX", 20 * 8)
        monkeypatch.setattr(flagged_revisions, "LOOP_ITEMS_MAX", 50)
    monkeypatch.setattr(flagged_revisions, "_FIRST_READ_REVISIONS", 3)
    dice = random.Random(seed)
    seen = Counter[str]()

    def check(database: Database, flag: Flag) -> None:
        with closing(database.snapshot()) as snapshot:
            times = [ticks_of(row) for row in all_rows(snapshot) if row.kind == Kind.REVISION.name]
            since_ticks = dice.choice([0, dice.choice(times)]) if flag is Flag.RESOLVED else 0
            expected = expected_revisions(snapshot, flag, since_ticks)
        seen[flag.name] += len(expected)
        for _ in range(3):
            start = dice.choice((0, 0, 3, 40))
            count = dice.choice((0, 1, 5, 5, 2**31 - 1))
            search = FlaggedSearch(database.flagged_etags, flag, since_ticks, start, count)
            with closing(database.snapshot()) as snapshot:
                heads = search.quick_page(snapshot)
                seen["slow" if heads is None else "quick"] += 1
                heads = search.page(snapshot) if heads is None else heads
            assert [head.etag for head in heads] == expected[start : start + count]

    async def body(database: Database, other: Database) -> None:
        await database.extend(RevisionRules(RevisionRule(keep_count=3)).command())
        for _ in range(ROUNDS):
            await change(database, dice)
            await remove_rows(database, dice)
            for id in dice.sample(IDS, 6):
                await other.put(id, body_of(id, dice, 3))
            await pull(database, other)
            for id in database.conflicted("", 3):
                vectors = [version.change_vector for version in database.conflicts(id)]
                await database.resolve(id, dice.choice((None, body_of(id, dice, 3))), vectors)
            check(database, Flag.DELETE_REVISION)
            check(database, Flag.RESOLVED)

    with_two(body)
    assert len(+seen) == 4, seen


def test_the_etags_and_counts_of_collections_follow_writes() -> None:
    async def main() -> None:
        dice = random.Random(5)
        database = await Database.create(None, "test", DatabaseOptions())
        try:
            for _ in range(ROUNDS):
                await change(database, dice)
                await remove_rows(database, dice)
                with database.snapshot() as snapshot:
                    collections = snapshot.collections()
                    for name, *counts in collections:
                        assert snapshot.collection_counts(key_of(name)) == tuple(counts)
                    assert snapshot.collection_counts(b"others") is None and snapshot.collection_counts(b"") is None
                assert snapshot.closed
                assert database.collection_etags() == {name.lower(): etag for name, _, _, etag in collections}
                assert database.collection_etags() is database.collection_etags()
        finally:
            await database.close()

    asyncio.run(main())
