"""A rename loses nothing when it is interrupted or disturbed, and all that follows the documents sees the move."""

import asyncio
from dataclasses import dataclass

import numpy as np
import pytest

import pynori
from pynori.client.http import HttpClient
from pynori.errors import AlreadyExists, CollectionMismatch, InvalidArgument

TIMES = np.arange(3_000).astype("datetime64[s]")  # several segments


@dataclass
class Part:
    id: int


def fill(db):
    parts = db.collection("Parts")
    for number in range(4):
        parts.put({"number": number}, id=number)
    parts.attachments(0).put("plan", b"drawing")
    parts.counters(0).increment("views", 3)
    parts.series(0, "price").append(TIMES, np.ones(len(TIMES)))
    return parts


def assert_moved(db):
    items = db.collection("Items")
    assert (len(db.collection("Parts")), len(items)) == (0, 4)
    with items.attachments("parts/0").open("plan") as file:
        assert file.read() == b"drawing"
    assert items.counters("parts/0").all() == {"views": 3}
    assert items.series("parts/0", "price").get().values.sum() == len(TIMES)


def before_step(monkeypatch, db, number, act):
    """Call a function between the read and the write of one of a rename's transactions."""
    write = db.connected.write
    transactions = []

    def disturbed(transaction):
        transactions.append(transaction)
        if len(transactions) == number:
            act()
        return write(transaction)

    monkeypatch.setattr(db.connected, "write", disturbed)


def test_an_interrupted_rename_resumes(memory, monkeypatch):
    def interrupt():
        raise KeyboardInterrupt

    parts = fill(memory)
    before_step(monkeypatch, memory, 2, interrupt)
    with pytest.raises(KeyboardInterrupt):
        parts.rename("Items")
    assert (len(parts), len(memory.collection("Items"))) == (3, 1)
    assert parts.rename("Items") == 3
    assert_moved(memory)


def test_writes_during_a_rename_are_kept(db, monkeypatch):
    def write():
        parts.update(2, number=20)
        parts.delete(3)
        parts.put({"number": 4})

    parts = fill(db)
    before_step(monkeypatch, db, 2, write)
    assert parts.rename("Items") == 4
    assert_moved(db)
    assert sorted(item["number"] for item in db.collection("Items")) == [0, 1, 4, 20]


def test_an_ordinary_put_still_cannot_change_the_collection(memory):
    fill(memory).rename("Items")
    item = memory.get("parts/0")
    with pytest.raises(CollectionMismatch):
        memory.put(item.id, item, collection="Parts", expected_change_vector=item.change_vector)
    with pytest.raises(CollectionMismatch):
        memory.put(item.id, {"@metadata": {"@former-collections": ["Items"]}}, collection="Parts")


def test_watches_and_indexes_of_extensions_follow(memory):
    def sums(name):
        return [sum(row["N"] for row in memory.query(f"from index '{name}{kind}' select N")) for kind in "CS"]

    parts = fill(memory)
    for name in ("Parts", "Items"):
        memory.put_index(f"{name}C", f"counters.{name}.Select(c => new {{ N = c.Value }})")
        memory.put_index(f"{name}S", f"timeSeries.{name}.Select(s => new {{ N = s.Count }})")
    assert (sums("Parts"), sums("Items")) == ([3, len(TIMES)], [0, 0])
    changes = parts.watch(timeout=0)
    parts.rename("Items")
    assert [change.kind for change in changes] == ["delete"] * 4
    assert (sums("Parts"), sums("Items")) == ([0, 0], [3, len(TIMES)])


def test_an_incremental_backup_has_the_rename(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        parts = fill(db)
        db.backup(tmp_path / "backups")
        parts.rename("Items")
        db.backup(tmp_path / "backups", incremental=True)
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
        assert_moved(restored)


def test_settings_of_time_series_follow(db):
    db.backend.operations.configure("TimeSeries", {"NamedValues": {"Parts": {"price": ["euros"]}}})
    fill(db).rename("Items")
    assert db.backend.operations.configuration("TimeSeries")["NamedValues"]["Items"] == {"price": ["euros"]}


def test_revisions_stay_readable_after_the_document_is_replaced(memory):
    parts, items = memory.collection("Parts"), memory.collection("Items")
    parts.keep_revisions()
    id = parts.put({"number": 1})
    parts.rename("Items")
    items.put({"number": 2}, id=id)
    assert [revision.value["number"] for revision in items.revisions(id)] == [2, 1, 1]
    assert memory.collection("Others").revisions(id) == []


def test_a_revert_to_before_the_rename_keeps_the_time_series(server, url):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        db.collection("Parts").keep_revisions()
        parts = fill(db)
        order = {"IdToChangeVector": {"parts/0": parts.revisions(0)[0].change_vector}}
        parts.rename("Items")
        db.update("parts/0", number=9)
        client.call("POST", f"/databases/{db.name}/revisions/revert/docs", order)
        assert db.get("parts/0") == {"number": 0}
        assert_moved(db)


def test_a_rename_that_could_do_harm_moves_nothing(memory):
    parts = fill(memory)
    parts.rename("Items")
    memory.collection("Items").rename("Parts")
    memory.collection("Items").put({})
    memory.collection("Short").keep_revisions(1)
    with pytest.raises(AlreadyExists):
        parts.rename("Items")
    for name in ("PARTS", " ", "@hilo", None, "Short"):
        with pytest.raises(InvalidArgument):
            parts.rename(name)
    with pytest.raises(InvalidArgument, match="short keys"):
        memory.collection(Part).rename("Others")
    with pytest.raises(InvalidArgument, match="transaction"):
        memory.transaction(lambda _: parts.drop())
    with pytest.raises(InvalidArgument):
        memory.collection("@all_docs").drop()
    assert len(parts) == 4


def test_asyncio_renames_and_drops(url):
    async def run():
        async with pynori.aopen(url) as db:
            await db.collection("Parts").put_many([{"a": 1, "b": 2}, {"a": 2, "b": 2}])
            assert await db.collection("Parts").rename("Items") == 2
            items = db.collection("Items")
            P = items.fields
            assert await items.where(P.a < P.b).one() == {"a": 1, "b": 2}
            assert await items.where().distinct(P.b) == [2]
            assert await items.drop() == 2

    asyncio.run(run())
