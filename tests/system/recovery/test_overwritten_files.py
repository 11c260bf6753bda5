"""An older copy that is written over an open file, as by `cp`, stops the writes instead of swallowing them."""

import contextlib
import itertools
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from pynori_core.storage import check_open_files
from pynori_core.tools import check

import pynori
from pynori import limits
from pynori.errors import DatabaseInUse, PynoriError, StorageFailed, WritesStopped
from pynori.server import health
from pynori.server.services import file_watch
from tests.backup.test_tasks import ask
from tests.system.keyvalue import in_process
from tests.system.recovery.test_deleted_journals import fill_several_journals, ids_after_a_crash, journals
from tests.system.recovery.test_slips import keys_of_problems
from tests.system.recovery.test_together import DB, command, create
from tests.waiting import until, wait_until

LOSS = "were deleted, truncated or replaced"
JOURNAL_CHECK_PAUSE_S_MAX = 0.1
PAGE_BYTES = 8192


def read_files(files: list[Path]) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in files}


def overwrite(contents: dict[Path, bytes]) -> None:
    """Keep the inode and the size of each file, so that only its content tells."""
    for file, content in contents.items():
        with file.open("r+b") as opened:
            size_bytes = opened.seek(0, os.SEEK_END)
            opened.seek(0)
            opened.write(content.ljust(size_bytes, b"\0"))


@pytest.mark.parametrize("has_rolled_over", [False, True])
def test_a_checkpoint_saves_what_an_overwritten_journal_held(tmp_path, has_rolled_over):
    folder = tmp_path / "db"
    with pynori.open(folder) as db:
        db.put("early", {}, collection="Notes")
        older = read_files(journals(folder)[-1:])
        db.put("overwritten", {}, collection="Notes")
        ids = {"early", "overwritten"} | (fill_several_journals(db) if has_rolled_over else set())
        time.sleep(JOURNAL_CHECK_PAUSE_S_MAX)  # the age of the copy
        overwrite(older)
        with pytest.raises(StorageFailed, match=LOSS):
            db.put("refused", {}, collection="Notes")
        wait_until(lambda: ids_after_a_crash(folder, tmp_path / "copy") == ids, 30, (StorageFailed, OSError))
    with pynori.open(folder) as db:
        assert {document.id for document in db.scan()} == ids


@contextlib.contextmanager
def open_to_overwrite(folder: Path, **options) -> Iterator[pynori.Database]:
    """Open a database whose data file or seals the caller overwrites, so that closing it must fail."""
    db = pynori.open(folder, **options)
    try:
        yield db
    except BaseException:
        with contextlib.suppress(StorageFailed):
            db.close()
        raise
    with pytest.raises(StorageFailed, match=LOSS):
        db.close()
    assert (folder / "overwritten").exists()


def change_by_commit(db) -> None:
    """It reaches only the journal."""
    db.put("overwritten", {}, collection="Notes")


def change_by_checkpoint(db) -> None:
    db.put("overwritten", {}, collection="Notes")
    db.checkpoint()


def change_by_large_commit(db) -> None:
    """Its new pages go straight to the data file, and the file's header stays as it was."""
    db.put("small", {}, collection="Notes")
    db.put("overwritten", {"noise": os.urandom(2_000_000).hex()}, collection="Notes")


@pytest.mark.parametrize("change", [change_by_checkpoint, change_by_large_commit])
def test_an_overwritten_data_file_takes_no_write_and_gives_no_wrong_result(tmp_path, change):
    with open_to_overwrite(tmp_path / "db") as db:
        db.put("early", {}, collection="Notes")
        db.checkpoint()
        older = read_files([tmp_path / "db/data.pynori"])
        change(db)
        overwrite(older)
        with pytest.raises(WritesStopped, match=LOSS):
            db.put("refused", {}, collection="Notes")
        with pytest.raises(StorageFailed, match=LOSS):
            db.get("overwritten")
        assert check_open_files(tmp_path) == [(str(tmp_path / "db"), 0, True)]


@pytest.mark.parametrize("change", [change_by_commit, change_by_checkpoint, change_by_large_commit])
def test_a_copy_that_has_replaced_only_the_first_page_is_noticed(tmp_path, change):
    """So is one that is still running, or that ends before the last write."""
    data_file = tmp_path / "db/data.pynori"
    with open_to_overwrite(tmp_path / "db") as db:
        db.put("early", {}, collection="Notes")
        db.checkpoint()
        first_page = data_file.read_bytes()[:PAGE_BYTES]
        change(db)
        with data_file.open("r+b") as opened:
            opened.write(first_page)
        with pytest.raises(WritesStopped, match=LOSS):
            db.put("refused", {}, collection="Notes")


def test_a_refused_write_brings_no_page_of_the_older_copy_into_the_journal(tmp_path):
    folder = tmp_path / "db"
    with open_to_overwrite(folder) as db:
        db.put("changed", {"version": 1}, collection="Notes")
        db.checkpoint()
        older = read_files([folder / "data.pynori"])
        db.put("changed", {"version": 2}, collection="Notes")
        db.checkpoint()
        overwrite(older)
        with pytest.raises(WritesStopped, match=f"is not written.*{LOSS}"):
            db.put("refused-write", {}, collection="Notes")
        assert not any(b"refused-write" in content for content in read_files(journals(folder)).values())
    with pynori.open(folder) as db:
        assert [(document.id, document["version"]) for document in db.scan()] == [("changed", 2)]


def test_a_copy_from_an_earlier_run_is_noticed_before_the_first_checkpoint(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.put("early", {}, collection="Notes")
    older = read_files([tmp_path / "db/data.pynori"])
    with pynori.open(tmp_path / "db") as db:
        db.put("overwritten", {}, collection="Notes")
    with open_to_overwrite(tmp_path / "db") as db:
        overwrite(older)
        with pytest.raises(WritesStopped, match=LOSS):
            db.put("refused", {}, collection="Notes")


def test_a_checkpoint_does_not_hide_that_the_data_file_was_overwritten(tmp_path):
    data_file = tmp_path / "db/data.pynori"
    with open_to_overwrite(tmp_path / "db") as db:
        older = read_files([data_file])
        change_by_checkpoint(db)
        db.put("pending", {}, collection="Notes")
        overwrite(older)
        overwritten = data_file.read_bytes()
        with pytest.raises(StorageFailed, match=LOSS):
            db.checkpoint()
        with pytest.raises(WritesStopped, match=LOSS):
            db.put("refused", {}, collection="Notes")
    assert data_file.read_bytes() == overwritten


@pytest.mark.parametrize("name", ["data.pynori", "seals.pynori"])
def test_an_encrypted_database_notices_an_overwritten_file(tmp_path, name):
    """A put that has to decrypt a page of the older copy fails there, before it reaches its commit."""
    with open_to_overwrite(tmp_path / "db", key=os.urandom(32)) as db:
        older = read_files([tmp_path / "db" / name])
        change_by_checkpoint(db)
        overwrite(older)
        with pytest.raises(StorageFailed, match=f"{LOSS}|fails authentication"):
            db.put("refused", {}, collection="Notes")
        assert check_open_files(tmp_path) == [(str(tmp_path / "db"), 0, True)]


def write_notes(db, version: int) -> None:
    with db.batch() as batch:
        for number in range(300):
            batch.put(f"notes/{number}", {"version": version, "noise": os.urandom(150).hex()})


def versions_in(folder: Path, **options) -> list[int]:
    with pynori.open(folder, **options) as db:
        return [document["version"] for document in db.scan()]


@pytest.mark.parametrize("options", [{}, {"key": bytes(range(32))}], ids=["plain", "encrypted"])
def test_a_checkpoint_does_not_overtake_a_slow_copy_taken_since_the_last_one(tmp_path, options):
    folder = tmp_path / "db"
    with contextlib.ExitStack() as copying:
        with open_to_overwrite(folder, **options) as db:
            write_notes(db, 1)
            db.checkpoint()
            older = (folder / "data.pynori").read_bytes()
            write_notes(db, 2)
            target = copying.enter_context((folder / "data.pynori").open("r+b", buffering=0))
            target.write(older[:PAGE_BYTES])
            with pytest.raises(StorageFailed, match=LOSS):
                db.checkpoint()
        with pytest.raises(DatabaseInUse, match=r"still has data\.pynori open for writing"):
            pynori.open(folder, timeout=0.5, **options)
        target.write(older[PAGE_BYTES:])
    assert versions_in(folder, **options) == [2] * 300
    assert not (folder / "overwritten").exists()


@pytest.mark.parametrize("copied_pages", [1, 8, 9, 20])
def test_an_interrupted_copy_is_not_served_after_the_next_opening(tmp_path, copied_pages):
    """The journal is put back too, so nothing can make up for the pages. Completing the copy restores the folder."""
    folder = tmp_path / "db"
    with open_to_overwrite(folder) as db:
        write_notes(db, 1)
        db.checkpoint()
        older = read_files([folder / "data.pynori", *journals(folder)])
        db.put("notes/299", {"version": 2})
        db.checkpoint()
        with (folder / "data.pynori").open("r+b") as target:
            target.write(older[folder / "data.pynori"][: copied_pages * PAGE_BYTES])
    overwrite({journal: older[journal] for journal in journals(folder)})
    for _attempt in range(2):
        with pytest.raises(StorageFailed, match=r"mixture of old and new.*restore a backup"):
            pynori.open(folder)
    assert check(folder)
    overwrite(older)
    assert versions_in(folder) == [1] * 300
    assert not (folder / "overwritten").exists()


def test_a_read_that_meets_a_page_of_the_copy_leaves_the_marker(tmp_path):
    """The program may end with that error, before it commits or closes."""
    with open_to_overwrite(tmp_path / "db") as db:
        first_page = (tmp_path / "db/data.pynori").read_bytes()[:PAGE_BYTES]
        write_notes(db, 1)
        db.checkpoint()
        overwrite({tmp_path / "db/data.pynori": first_page})
        with pytest.raises(StorageFailed):
            db.get("notes/299")
        assert (tmp_path / "db/overwritten").exists()


def test_the_data_file_of_an_idle_database_does_not_change(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        change_by_checkpoint(db)
        before = read_files([tmp_path / "db/data.pynori"])
        assert check_open_files(tmp_path) == [(str(tmp_path / "db"), 0, False)]
        assert db.get("overwritten") is not None
        assert read_files([tmp_path / "db/data.pynori"]) == before


def test_copying_the_files_of_an_open_database_elsewhere_disturbs_nothing(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        for number, harmless in zip(range(30), itertools.cycle([Path.touch, Path.read_bytes])):
            db.put(f"notes/{number}", {"noise": os.urandom(20_000).hex()})
            for file in (tmp_path / "db/data.pynori", journals(tmp_path / "db")[-1]):
                harmless(file)
            if number % 10 == 0:
                db.checkpoint()
        assert len(db) == 30


def test_an_idle_server_reports_an_overwritten_database_and_can_delete_it(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)
    monkeypatch.setattr(file_watch, "LOOK_MS", 50)

    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await create(node, "A", "other")
        folder = node.directory / "Databases/db"
        shutil.copytree(folder, tmp_path / "older")
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        await command(node, "database", "checkpoint", "db")
        overwrite({file: (tmp_path / "older" / file.name).read_bytes() for file in [folder / "data.pynori"]})
        await until(lambda: "vanished-files" in keys_of_problems(node))
        assert any(problem.advice.endswith(": pynori database repair db A") for problem in node.server.problems())
        assert LOSS in (await ask(node, "GET", f"{DB}/docs?id=a", None, 500))["Message"]
        await ask(node, "PUT", "/databases/other/docs?id=b", {}, 201)
        await command(node, "database", "delete", "db")
        await until(lambda: not keys_of_problems(node))

    in_process.run(tmp_path, steps)


def test_an_overwritten_database_does_not_break_the_stop_of_its_server(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        folder = node.directory / "Databases/db"
        older = read_files([folder / "data.pynori"])
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        overwrite(older)
        assert check_open_files(folder) == [(str(folder), 0, True)]
        await node.server.hand_over(1)
        await cluster.stop(node)
        assert (folder / "overwritten").exists()

    in_process.run(tmp_path, steps)


@pytest.mark.parametrize(("name", "problem"), [("System", "vanished-files"), ("Shards", "vanished-files/shards")])
def test_a_loss_that_a_write_has_met_first_is_reported_as_vanished_files(tmp_path, name, problem):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await node.put({b"key": b"value"})
        (data_file,) = (node.directory / name).rglob("data.pynori")
        data_file.unlink()
        with pytest.raises(PynoriError):
            if name == "System":
                await node.state.compare_exchange.put("db", "key", 0, b"1")
            else:
                await in_process.outcome_of(lambda done: node.kv.store.put(b"key", b"lost", done, 1_000, 0))
        await until(lambda: problem in keys_of_problems(node))
        assert await node.get([b"key"]) == {b"key": b"value"}
        assert "cluster-state" not in keys_of_problems(node)
        assert health.live(node.server)[0] == 200 and health.ready(node.server)[0] == 503
        with contextlib.suppress(StorageFailed):  # of the last checkpoint
            await cluster.stop(node)

    in_process.run(tmp_path, steps)
