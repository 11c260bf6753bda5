"""A joined handle does not go on with files that lack what a holder has reported to it."""

import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

import pynori
from pynori.cli.compact import compact_closed
from pynori.errors import DatabaseClosed
from tests.embed.test_joined_edits import CALLS

WRITES = {"put": lambda rows: rows.put({"n": 2}), "delete": lambda rows: rows.delete(1)}
WRITES |= {name: CALLS[name][0] for name in ("increment", "claim", "upsert")}  # A change by query reports no etag.


@pytest.fixture(autouse=True)
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pynori.open("live") as db:
        db.collection("Rows", unique=["name"]).put({"name": "row 1", "n": 1}, id=1)
    shutil.copytree("live", "older")


def put_older_copy_back() -> None:
    for path in Path("live").iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    shutil.copytree("older", "live", dirs_exist_ok=True)


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_handle_does_not_take_over_a_copy_that_lacks_its_write(write: Callable) -> None:
    with pynori.open("live") as holder, pynori.open("live") as db:
        write(db.collection("Rows"))
        holder.close()
        put_older_copy_back()
        with pytest.raises(DatabaseClosed, match=r"older copy.*Open it again"):
            db.get("rows/1")


def test_a_handle_keeps_refusing_the_holder_of_an_older_copy() -> None:
    with ExitStack() as stack:
        with pynori.open("live") as holder:
            holder.put("lost", {})
            db = stack.enter_context(pynori.open("live"))
            reader = stack.enter_context(pynori.open("live", read_only=True))
        put_older_copy_back()
        successor = stack.enter_context(pynori.open("live"))
        with pytest.raises(DatabaseClosed):
            db.get("lost")
        successor.put("new", {})
        with pytest.raises(DatabaseClosed):
            db.put("late", {})
        assert reader.get("lost") is None and reader.get("late") is None


def test_a_handle_goes_on_after_a_compaction_has_purged_its_last_write() -> None:
    with pynori.open("live") as holder, pynori.open("live") as db:
        db.put("kept", {})
        db.delete("rows/1")
        db.delete("missing")
        holder.close()
        compact_closed(Path("live"))
        assert db.get("kept") is not None
