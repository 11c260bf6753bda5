"""A server refuses the position of a watch that would miss a purged deletion."""

from pathlib import Path

import pytest

import pynori
from pynori import limits
from pynori.cli.compact import compact_closed
from pynori.errors import PositionTooOld


def test_only_a_position_before_a_purged_deletion_is_refused(
    tmp_path: Path, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "COMPACT_TOMBSTONES_KEPT", 0)
    with pynori.open(tmp_path / "db") as db:
        db.collection("Rows").put_many([{}] * 3)
        early = db.watch().position
        db.delete("rows/3-A")
        from_start = next(db.watch(since="")).position
        db.put("last", {})
    compact_closed(tmp_path / "db")
    with pynori.open(tmp_path / "db") as db:
        db.backup(tmp_path / "backups")
    with pynori.restore(tmp_path / "backups", url + "Restored") as db:
        assert [change.id for change in db.watch(since=from_start, timeout=0)] == ["rows/2-A", "last"]
        with pytest.raises(PositionTooOld):
            db.watch(since=early)
