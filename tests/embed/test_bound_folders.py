"""A handle touches only the directory that it has opened."""

import os
import pickle
import re
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

import pynori
from pynori.errors import DatabaseClosed, DatabaseInUse, PositionTooOld, PynoriError, StorageFailed, UnknownOutcome
from tests.embed.folders import BY_NUMBER, state_of


@pytest.fixture(autouse=True)
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create `live`, and `next` as a copy, so that the id of the database does not tell them apart."""
    monkeypatch.chdir(tmp_path)
    with pynori.open("live") as db:
        db.collection("Rows", unique=["n"]).put({"n": 1})
    shutil.copytree("live", "next")


def swap() -> None:
    os.rename("live", "previous")
    os.rename("next", "live")


def use(db: pynori.Database) -> None:
    for call in (
        lambda: db.query("from Rows where b = 1"),
        lambda: db.put_index("ByNumber", BY_NUMBER),
        lambda: db.collection("Rows").put({}, ttl=60),
        db.close,
    ):
        with suppress(PynoriError):
            call()


@pytest.mark.parametrize("role", ["holder", "alone", "joined", "successor"])
def test_a_replacement_is_not_touched(role: str) -> None:
    first = pynori.open("live", join=role != "alone", scan_first=False)
    old = pynori.open("live") if role in ("joined", "successor") else first
    old.query("from Rows where a = 1")
    before = state_of(Path("next"))
    swap()
    if role == "successor":
        first.close()
    with pytest.raises(PynoriError):
        old.put("late", {})
    use(old)
    first.close()
    assert state_of(Path("live")) == before


@pytest.mark.parametrize("late_size", [0, 5_000_000])  # A large write needs a new journal.
@pytest.mark.parametrize("written_count", [0, 1, 3_000])
def test_files_that_replace_those_of_the_directory_are_not_touched(written_count: int, late_size: int) -> None:
    old = pynori.open("live", scan_first=False)
    if written_count:
        old.collection("Others").put_many({"a": os.urandom(200).hex()} for _ in range(written_count))
        old.query("from Others where a = 1")
    os.mkdir("previous")
    for path in list(Path("live").iterdir()):
        path.rename(Path("previous", path.name))
    shutil.copytree("next", "live", dirs_exist_ok=True)
    before = state_of(Path("live"))
    if late_size:
        with pytest.raises(PynoriError):
            old.put("late", {"text": os.urandom(late_size).hex()})
    use(old)
    assert state_of(Path("live")) == before


def test_an_older_copy_refuses_the_positions_of_another_history() -> None:
    with pynori.open("live") as db:
        shared = db.watch().position
        db.put("lost/1", {})
        db.put("lost/2", {})
        positions = [change.position for change in db.watch(since=shared, timeout=0)]
    swap()
    with pynori.open("live") as db:
        for number in range(5):
            db.put(f"new/{number}", {})
        assert len(list(db.watch(since=shared, timeout=0))) == 5
        for position in positions:
            with pytest.raises(PositionTooOld, match="another copy"):
                db.watch(since=position)
            db.watch(since=position.partition("|row=")[0]).close()  # A stored position may lack the checksum.


def test_a_child_and_a_changed_link_keep_to_the_directory() -> None:
    os.symlink("live", "current")
    before = state_of(Path("next"))
    with pynori.open("current") as db:
        os.unlink("current")
        os.symlink("next", "current")
        os.rename("live", "moved")
        if (child := os.fork()) == 0:
            try:
                os.chdir("/")
                db.put("child", {})
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        use(db)
    assert state_of(Path("next")) == before
    with pynori.open("moved") as db:
        assert db.get("child") == {} and "ByNumber" in db.indexes()


def test_a_deleted_folder_takes_no_writes_and_leaves_its_successor_alone() -> None:
    old = pynori.open("live")
    old.query("from Rows where n = 1")
    shutil.rmtree("live")
    with pytest.raises(StorageFailed):
        old.put("lost", {})
    with pynori.open("live"):
        old.close()
        with pynori.open("live") as joined:
            assert joined.indexes() == {}


def test_a_write_says_that_its_folder_was_replaced() -> None:
    with pynori.open("live") as old:
        swap()
        with pytest.raises(UnknownOutcome, match=r"live was moved .* not in the new folder"):
            old.put("first", {})
        with pytest.raises(PynoriError, match=r"live was moved .* Nothing was written"):
            old.delete("first")


def test_a_write_into_a_deleted_folder_does_not_deny_that_its_moved_files_have_it() -> None:
    with pynori.open("live") as old:
        shutil.copytree("live", "moved", copy_function=os.rename, ignore=shutil.ignore_patterns("socket"))
        shutil.rmtree("live")
        with pytest.raises(UnknownOutcome, match=r"live was deleted .* unless its files were moved"):
            old.put("others/1", {})
    with pynori.open("moved") as moved:
        assert "others/1" in moved


def test_unpickling_does_not_reuse_the_handle_of_a_replaced_folder() -> None:
    with pynori.open("live") as old, pickle.loads(pickle.dumps(old)):
        swap()
        with pytest.raises(DatabaseClosed):
            pickle.dumps(old)
        with pynori.open("live") as new, pickle.loads(pickle.dumps(new)) as unpickled:
            unpickled.put("new", {})
            assert new.get("new") == {}


def test_errors_name_the_folder(tmp_path: Path) -> None:
    with pynori.open("live"), pytest.raises(DatabaseInUse, match=re.escape(str(tmp_path / "live"))):
        pynori.open("live", join=False)


def test_the_examples_of_the_manual_run() -> None:
    manual = (Path(__file__).parents[2] / "docs/folders.md").read_text()
    exec("\n".join(re.findall(r"```python\n(.*?)```", manual, re.DOTALL)), {})
