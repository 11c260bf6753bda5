"""The verdict on a store's files follows the table in pynori/cluster/recovery/DESIGN.md."""

import shutil
from pathlib import Path

import pytest

from pynori.cluster.recovery import folder_marks
from pynori.cluster.recovery.file_age import FileAge, assess_closed_files, assess_files, gather_evidence
from pynori.cluster.recovery.high_water import HighWater

POSITION = 10


@pytest.mark.parametrize(
    ("event", "high_water", "while_closed", "when_open"),
    [
        ("restart", POSITION, FileAge.CURRENT, FileAge.CURRENT),
        ("restart", POSITION - 1, FileAge.CURRENT, FileAge.CURRENT),
        ("restart", POSITION + 1, FileAge.CURRENT, FileAge.OLD),
        ("restart", None, FileAge.UNWITNESSED, FileAge.UNWITNESSED),
        ("reboot", None, FileAge.REBOOTED, FileAge.REBOOTED),
        ("damage", POSITION, FileAge.REBOOTED, FileAge.REBOOTED),
        ("damage", POSITION + 1, FileAge.REBOOTED, FileAge.OLD),
        ("copy", POSITION, FileAge.OLD, FileAge.OLD),
        ("copy", None, FileAge.OLD, FileAge.OLD),
    ],
)
def test_the_verdict(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    event: str,
    high_water: int | None,
    while_closed: FileAge,
    when_open: FileAge,
) -> None:
    folder = tmp_path / "store"
    folder.mkdir()
    folder_marks.write_mark(folder)
    if event == "reboot":
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "another boot")
    elif event == "damage":
        (folder / folder_marks.RECORD).write_bytes(b"")
    elif event == "copy":
        folder = Path(shutil.copytree(folder, tmp_path / "copy"))
    owner = f"{event}-{high_water}"  # Shared memory outlives the test, and pytest may use its folders again.
    if high_water is not None:
        HighWater(folder, owner).note(high_water)

    evidence = gather_evidence(folder, owner)
    assert assess_closed_files(evidence) is while_closed
    assert assess_files(evidence, POSITION) is when_open
