"""The indexes that stay when other files of the same database are copied over a folder change no result."""

import shutil
from pathlib import Path

import pytest

import pynori


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    put("live", "open", 100)


def put(folder: str, status: str, count: int) -> None:
    with pynori.open(folder) as db:
        db.collection("Orders").put_many({"status": status} for _ in range(count))


def statuses_by_index(status: str, **options: bool) -> list[str]:
    with pynori.open("live", **options) as db:
        for _ in range(5):  # The first ones scan.
            results = db.query("from Orders where status = $status", status=status)
        assert results.index == "Auto/Orders/Bystatus"
        return [order["status"] for order in results]


def index_files() -> list[int]:
    return [path.stat().st_ino for path in Path("live/Indexes").glob("*/data.pynori")]


@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("had_index", [False, True])
def test_an_older_copy_that_has_passed_the_etag_of_the_index(had_index: bool, read_only: bool) -> None:
    if had_index:
        statuses_by_index("open")
    shutil.copytree("live", "older", ignore=shutil.ignore_patterns("Indexes"))
    put("live", "cancelled", 10)
    assert statuses_by_index("cancelled") == ["cancelled"] * 10
    shutil.copytree("older", "live", dirs_exist_ok=True)
    put("live", "paid", 30)
    assert statuses_by_index("cancelled", read_only=read_only) == []
    assert statuses_by_index("paid", read_only=read_only) == ["paid"] * 30


def test_a_copy_that_has_gone_on_elsewhere() -> None:
    shutil.copytree("live", "other")
    put("other", "paid", 30)
    put("live", "cancelled", 10)
    statuses_by_index("cancelled")
    shutil.copytree("other", "live", dirs_exist_ok=True)
    assert statuses_by_index("cancelled") == []
    assert statuses_by_index("paid") == ["paid"] * 30


def test_an_index_of_the_same_files_is_kept() -> None:
    statuses_by_index("open")
    (path,) = Path("live/Indexes").glob("*/data.pynori")
    with path.open("rb"):  # An open file keeps its inode from being used again.
        before = index_files()
        for _ in range(3):
            assert len(statuses_by_index("open")) == 100
        assert index_files() == before
