"""`pynori.restore` chooses the backup as the command does."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

import pynori
from pynori.runtime.time.clock import SystemClock


@pytest.mark.parametrize("is_served", [False, True])
def test_a_backup_from_the_future_is_the_last_resort(tmp_path: Path, url: str, is_served: bool) -> None:
    target = url if is_served else str(tmp_path / "restored")
    backups = tmp_path / "backups"
    with pynori.open(tmp_path / "db") as db:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(SystemClock, "now", lambda self: datetime(2090, 1, 1, tzinfo=UTC))
            db.backup(backups)
        with pytest.warns(UserWarning, match="in the future"):
            pynori.restore(backups, target + "First").close()
        db.put("later", {})
        db.backup(backups)
    with pytest.warns(UserWarning, match="in the future"), pynori.restore(backups, target + "Second") as db:
        assert db.get("later") == {}
