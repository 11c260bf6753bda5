"""No write is acknowledged into a file that was deleted, and what a deleted journal held is saved.

A copy of an open folder stands for a crash: it has only what a recovery would find.
"""

import os
import shutil
from pathlib import Path

import pytest
from pynori_core.storage import check_open_files

import pynori
from pynori import limits
from pynori.errors import StorageFailed
from pynori.runtime.files.journal_folders import journal_folder, move_journals
from pynori.server import health
from pynori.server.services import file_watch
from tests.backup.test_tasks import ask
from tests.system.keyvalue import in_process
from tests.system.recovery.test_slips import keys_of_problems
from tests.system.recovery.test_together import DB, create, stored
from tests.waiting import until, wait_until


def journals(folder: Path) -> list[Path]:
    return sorted(journal_folder(folder).glob("journal.0*"))


def ids_after_a_crash(folder: Path, copy: Path) -> set[str]:
    shutil.rmtree(copy, ignore_errors=True)
    copy.mkdir()
    for file in (folder / "data.pynori", *journals(folder)):
        shutil.copy(file, copy)
    with pynori.open(copy) as db:
        return {document.id for document in db.scan()}


def fill_several_journals(db) -> set[str]:
    ids = {f"old/{number}" for number in range(12)}
    for id in ids:
        db.put(id, {"noise": os.urandom(40_000).hex()}, collection="Old")
    return ids


def delete_all(files: list[Path]) -> None:
    for file in files:
        file.unlink()


def delete_oldest(files: list[Path]) -> None:
    files[0].unlink()


def swap_for_copy(folder: Path) -> None:
    copy = shutil.copytree(folder, folder.with_name("copied"), symlinks=True, ignore=shutil.ignore_patterns("socket"))
    folder.rename(folder.with_name("original"))
    copy.rename(folder)


def replace_all(files: list[Path]) -> None:
    for file in files:
        os.replace(shutil.copy(file, file.with_name("copy")), file)


@pytest.mark.parametrize("is_elsewhere", [False, True])
@pytest.mark.parametrize("harm", [delete_all, delete_oldest, replace_all])
def test_writes_before_and_after_the_deletion_of_journals_survive_a_crash(tmp_path, harm, is_elsewhere):
    folder = tmp_path / "db"
    pynori.open(folder).close()
    if is_elsewhere:
        move_journals(folder, tmp_path)
    with pynori.open(folder) as db:
        ids = fill_several_journals(db)
        assert len(journals(folder)) > 1
        harm(journals(folder))
        for id in ("first", "second"):
            db.put(id, {}, collection="New")
        assert ids_after_a_crash(folder, tmp_path / "copy") == ids | {"first", "second"}


def test_a_folder_whose_journals_were_deleted_before_it_was_closed_opens_again(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.put("kept", {}, collection="Notes")
        delete_all(journals(tmp_path / "db"))
    with pynori.open(tmp_path / "db") as db:
        assert db.get("kept") is not None


@pytest.mark.parametrize("position", [0, -1])
def test_a_truncated_journal_stops_the_writes_and_a_checkpoint_saves_the_earlier_ones(tmp_path, position):
    folder = tmp_path / "db"
    with pynori.open(folder) as db:
        ids = fill_several_journals(db)
        os.truncate(journals(folder)[position], 0)
        with pytest.raises(StorageFailed, match="were deleted, truncated or replaced"):
            db.put("refused", {}, collection="New")
        wait_until(lambda: ids_after_a_crash(folder, tmp_path / "copy") == ids, 30, (StorageFailed, OSError))
    with pynori.open(folder) as db:
        db.put("later", {}, collection="New")
        assert {document.id for document in db.scan()} == ids | {"later"}


@pytest.mark.parametrize("harm", [delete_all, replace_all])
def test_no_write_is_acknowledged_without_the_data_file(tmp_path, harm):
    with pynori.open(tmp_path / "db") as db:
        db.put("kept", {}, collection="Notes")
        harm([tmp_path / "db/data.pynori"])
        with pytest.raises(StorageFailed, match="were deleted, truncated or replaced"):
            db.put("refused", {}, collection="Notes")
        assert [document.id for document in db.scan()] == ["kept"]
        assert check_open_files(tmp_path) == [(str(tmp_path / "db"), 0, True)]


def test_no_write_is_acknowledged_into_a_folder_that_was_swapped_for_its_copy(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.put("kept", {}, collection="Notes")
        swap_for_copy(tmp_path / "db")
        with pytest.raises(StorageFailed, match="another has taken its name"):
            db.put("refused", {}, collection="Notes")
    assert ids_after_a_crash(tmp_path / "db", tmp_path / "copy") == {"kept"}


def swap_journal_folder(folder: Path) -> None:
    swap_for_copy(journal_folder(folder).resolve())


def delete_journal_folder(folder: Path) -> None:
    shutil.rmtree(journal_folder(folder).resolve())


def delete_link_to_journals(folder: Path) -> None:
    (folder / "journals").unlink()


def delete_link_to_database(folder: Path) -> None:
    (folder / "journals" / "database").unlink()


@pytest.mark.parametrize(
    "harm", [swap_journal_folder, delete_journal_folder, delete_link_to_journals, delete_link_to_database]
)
def test_writes_survive_the_loss_of_a_separate_folder_of_journals(tmp_path, harm):
    folder = tmp_path / "db"
    pynori.open(folder).close()
    move_journals(folder, tmp_path)
    with pynori.open(folder) as db:
        ids = fill_several_journals(db)
        harm(folder)
        ids |= {db.put(f"new/{number}", {"noise": os.urandom(40_000).hex()}).id for number in range(12)}
        assert ids_after_a_crash(folder, tmp_path / "copy") == ids
    with pynori.open(folder) as db:
        assert len(db) == len(ids)


def test_a_folder_that_is_moved_takes_its_writes_along(tmp_path, monkeypatch):
    """A folder of the same relative name in the new working directory is not a replacement."""
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        monkeypatch.chdir(tmp_path / name)
        pynori.open("db").close()
    with pynori.open("db") as db:
        monkeypatch.chdir(tmp_path / "first")
        (tmp_path / "second").rename(tmp_path / "moved")
        db.put("kept", {}, collection="Notes")
        assert ids_after_a_crash(tmp_path / "moved" / "db", tmp_path / "copy") == {"kept"}


def test_an_idle_server_restores_all_its_deleted_journals_and_reports_it(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)
    monkeypatch.setattr(file_watch, "LOOK_MS", 50)

    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await ask(node, "PUT", f"{DB}/docs?id=a", {"n": 1, "@metadata": {"@collection": "A"}}, 201)
        index = {"Name": "ByN", "Maps": ["from a in docs.A select new { a.n }"]}
        await ask(node, "PUT", f"{DB}/admin/indexes", {"Indexes": [index]}, 201)
        await ask(node, "POST", f"{DB}/queries", {"Query": "from index ByN", "WaitForNonStaleResults": True})
        await node.put({b"key": b"value"})
        deleted = list(node.directory.rglob("journal.0*"))
        folders = {file.parent for file in deleted}
        assert len(folders) >= 4  # the cluster's state, the shards, the database and its index
        delete_all(deleted)
        await until(lambda: all(map(journals, folders)) and "vanished-files/journals" in keys_of_problems(node))
        assert health.full(node.server)["status"] == "degraded" and health.ready(node.server)[0] == 200
        await ask(node, "PUT", f"{DB}/docs?id=b", {}, 201)
        shutil.copytree(node.directory, tmp_path / "crashed")
        await cluster.stop(node)
        shutil.rmtree(node.directory)
        (tmp_path / "crashed").rename(node.directory)
        await cluster.start(node)
        await ask(node, "GET", f"{DB}/docs?id=a")
        assert stored(node, "b") and await node.get([b"key"]) == {b"key": b"value"}

    in_process.run(tmp_path, steps)


def test_a_database_that_finds_its_data_file_gone_at_a_commit_is_not_closed(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 600_000)

    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        (node.directory / "Databases/db/data.pynori").unlink()
        assert "were deleted" in (await ask(node, "PUT", f"{DB}/docs?id=b", {}, 500))["Message"]
        await node.server.databases.restart_failed()
        await ask(node, "GET", f"{DB}/docs?id=a")

    in_process.run(tmp_path, steps)
