"""Tombstones go once nobody needs them, and a change feed never misses one in silence."""

import random
from itertools import islice
from pathlib import Path

import pytest

import pynori
from pynori import limits
from pynori.cli.compact import compact_and_purge, compact_closed
from pynori.embed import purging
from pynori.errors import PositionTooOld
from pynori.runtime.files import replacement
from tests.embed.folders import BY_NUMBER, embed, numbers_in_index
from tests.waiting import wait_until


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "db"


@pytest.fixture
def no_tail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMPACT_TOMBSTONES_KEPT", 0)


def churn(db: pynori.Database, count: int, collection: str = "Rows") -> None:
    ids = db.collection(collection).put_many({"n": number} for number in range(count))
    with db.batch() as batch:
        for id in ids:
            batch.delete(id)


def purge(db: pynori.Database) -> int:
    """Purge all that may go, and return how many tombstones are left."""
    db.put("last", {})
    db.backend.purger.purge(0)
    return db.statistics().tombstones


def test_short_programs_and_expiration_keep_only_a_tail(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EMBEDDED_TOMBSTONES_KEPT", 100)
    monkeypatch.setattr(purging, "ROUND_TOMBSTONES", 20)
    for _ in range(6):
        with pynori.open(folder) as db:
            position = db.watch().position
            churn(db, 60)
    with pynori.open(folder) as db:
        assert db.statistics().tombstones == 100
        assert len(list(db.watch(since=position, timeout=0))) == 60
        for _ in range(60):
            db.collection("Rows").put({}, ttl=0.001)
        wait_until(lambda: db.statistics().documents == 0 and db.statistics().tombstones < 120)


def test_compact_gives_the_space_back_and_idle_handles_go_on(folder: Path) -> None:
    with pynori.open(folder) as db:
        db.put_index("ByNumber", BY_NUMBER)
        position = db.watch().position
        churn(db, 20_000)
        recent = db.watch().position
        churn(db, 2)
        idle = pynori.open(folder)
    _, kept_bytes = compact_closed(folder, keep_tombstones=True)
    _, size_bytes, purged_count = compact_and_purge(folder)
    assert size_bytes < kept_bytes / 2 and purged_count == 19_002
    with idle:
        assert len(list(idle.watch(since=recent, timeout=0))) == 2
        assert idle.statistics().tombstones == 1_000 and numbers_in_index(idle) == []
        with pytest.raises(PositionTooOld):
            idle.watch(since=position)


def test_a_failed_compaction_purges_nothing(folder: Path, no_tail: None, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object, **keywords: object) -> None:
        raise OSError("the disk is full")

    with pynori.open(folder) as db:
        position = db.watch().position
        churn(db, 5)
    monkeypatch.setattr(replacement, "replace_files", fail)
    with pytest.raises(OSError, match="full"):
        compact_closed(folder)
    assert list(folder.parent.iterdir()) == [folder]
    with pynori.open(folder) as db:
        assert len(list(db.watch(since=position, timeout=0))) == 5


def test_indexes_that_are_not_loaded_get_their_deletions(folder: Path, no_tail: None) -> None:
    nearest = "from Rows where vector.search(embedding.text(text), 'a', 0.1)"
    with pynori.open(folder, embed=embed) as db:
        db.put("owners/1", {"name": "Ada"})
        for number in range(3):
            db.put(f"rows/{number}", {"n": number, "owner": "owners/1", "text": "a"})
        db.put_index("ByNumber", BY_NUMBER)
        db.put_index("ByOwner", 'from r in docs.Rows select new { name = LoadDocument(r.owner, "Owners").name }')
        assert len(db.query("from index 'ByOwner' where name = 'Ada'")) == len(numbers_in_index(db)) == 3
        assert len(db.query(nearest)) == 3
    with pynori.open(folder) as db:
        db.delete("rows/0")
        db.delete("owners/1")
        db.put("rows/3", {"n": 3, "text": "aa"})
        purge(db)
    compact_closed(folder)
    with pynori.open(folder, embed=embed) as db:
        assert numbers_in_index(db) == [1, 2, 3] and len(db.query(nearest)) == 3
        assert not db.query("from index 'ByOwner' where name = 'Ada'")
        wait_until(lambda: purge(db) == 0)


def test_a_subscription_keeps_its_deletions(folder: Path, no_tail: None) -> None:
    with pynori.open(folder) as db:
        db.backend.operations.change_subscription(
            "create", {"Name": "s", "Query": "from Rows", "IncludeDeletions": True}
        )
        churn(db, 5)
    compact_closed(folder)
    with pynori.open(folder) as db:
        assert purge(db) == 5
        db.delete_subscription("s")
        assert purge(db) == 0


@pytest.mark.parametrize("is_joined", [False, True])
def test_an_open_watch_keeps_its_deletions(folder: Path, is_joined: bool) -> None:
    with pynori.open(folder) as db, pynori.open(folder) as joined:
        with (joined if is_joined else db).watch("Rows", timeout=0) as watch:
            churn(db, 5)
            assert purge(db) == 5 == len(list(watch))
            churn(db, 3)
            assert purge(db) == 3
        wait_until(lambda: purge(db) == 0)


def test_the_folder_of_a_server_is_never_purged(tmp_path: Path, no_tail: None) -> None:
    (tmp_path / "PYNORI").touch()
    with pynori.open(folder := tmp_path / "Databases/shop") as db:
        churn(db, 5)
    compact_closed(folder)
    with pynori.open(folder) as db:
        assert purge(db) == 5


def test_a_restore_has_the_deletions_and_the_horizon(folder: Path, tmp_path: Path) -> None:
    with pynori.open(folder) as db:
        db.put("rows/1", {})
        early = db.watch().position
        db.backup(tmp_path / "backups")
        db.delete("rows/1")
        late = db.watch().position
        assert purge(db) == 0
        db.backup(tmp_path / "backups", incremental=True)
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as db:
        assert db.get("rows/1") is None
        assert [change.id for change in db.watch(since=late, timeout=0)] == ["last"]
        with pytest.raises(PositionTooOld):
            db.watch(since=early)


def test_changes_can_be_paged_from_the_start_but_not_resumed_across_a_purge() -> None:
    with pynori.open("mem://") as db:
        db.collection("Kept").put_many([{}] * 5)
        churn(db, 5)
        purge(db)
        with pytest.raises(PositionTooOld):
            db.changes(since=1)
        etags = [0]
        while page := list(db.changes(since=etags[-1], limit=2)):
            etags += [item.etag for item in page]
        assert len(etags) == 7


def test_a_position_is_not_refused_for_deletions_that_it_cannot_need() -> None:
    with pynori.open("mem://") as db:
        quiet = db.watch("Kept").position
        db.collection("Kept").put_many([{}] * 3)
        churn(db, 5)
        assert purge(db) == 0
        assert len(list(db.watch("Kept", since=quiet, timeout=0))) == 3
        assert len(list(db.watch(since=next(db.watch(since="")).position, timeout=0))) == 3


@pytest.mark.parametrize("seed", range(4))
def test_a_feed_is_complete_or_refused(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "WATCH_ITEMS_STEP", 2)
    rand = random.Random(seed)
    seen: set[str] = set()
    position = ""
    with pynori.open("mem://") as db:
        for _ in range(200):
            db.delete(id := str(rand.randrange(6)))
            if collection := rand.choice(["Us", "Vs", None]):
                db.put(id, {}, collection=collection)
            if rand.random() < 0.3:
                purge(db)
            count = rand.choice([0, 1, None])
            try:
                for change in islice(db.watch("us", since=position, timeout=0), count):
                    (seen.add if change.kind == "put" else seen.discard)(change.id)
                    position = change.position
            except PositionTooOld:
                assert position
                seen.clear()
                position = ""
                continue
            assert count is not None or seen == {document.id for document in db.scan(collection="Us")}


def test_a_closing_program_leaves_an_old_backlog(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pynori.open(folder) as db:
        churn(db, 3_000)
    monkeypatch.setattr(purging, "ROUND_TOMBSTONES", 20)
    with pynori.open(folder) as db:
        db.backend.purger.stop()
        assert purge(db) == 3_000 - limits.TOMBSTONES_PER_PURGE
