"""`pynori.restore` chooses the backup as the command does."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

import pynori
from pynori.errors import InvalidArgument
from pynori.runtime.time.clock import SystemClock


@pytest.mark.parametrize("is_served", [False, True])
def test_a_backup_from_the_future_needs_a_choice(tmp_path: Path, url: str, is_served: bool) -> None:
    target = url if is_served else str(tmp_path / "restored")
    backups = tmp_path / "backups"
    with pynori.open(tmp_path / "db") as db:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(SystemClock, "now", lambda self: datetime(2090, 1, 1, tzinfo=UTC))
            db.backup(backups)
        db.put("later", {})
        db.backup(backups)
    with pytest.raises(InvalidArgument, match="in the future"):
        pynori.restore(backups, target + "First")
    for name, file in zip(("Later", "Future"), sorted(backups.glob("*/*")), strict=True):
        with pynori.restore(file, target + name) as db:
            assert db.get("later") == ({} if name == "Later" else None)
