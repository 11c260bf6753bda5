"""The marks of members on a machine: their locks, their bound, and what happens when they cannot be used."""

import os
from pathlib import Path

import pytest

from pynori.cluster.recovery import claims, member_marks
from pynori.cluster.recovery.member_marks import MemberMark, MemberMarks, Sighting


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the folder of the marks, on a machine that only this test uses."""
    monkeypatch.setattr(member_marks, "VOLATILE_FOLDER", str(tmp_path))
    return tmp_path / f"pynori-members-2-{os.geteuid()}"


def mark_of(node_id: int) -> MemberMark:
    return MemberMark(node_id, f"http://127.0.0.1:{node_id}", "")


def test_a_member_runs_until_it_releases_its_mark_and_damaged_marks_are_skipped(folder: Path) -> None:
    marks = MemberMarks(None)
    assert marks.hold(mark_of(1)) and marks.hold(mark_of(1))
    (folder / "damaged.json").write_text("{")
    assert MemberMarks(None).read() == [Sighting(mark_of(1), is_running=True)]
    marks.release()
    assert MemberMarks(None).read() == [Sighting(mark_of(1), is_running=False)]


def test_only_the_oldest_marks_of_stopped_members_are_deleted(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_marks, "MARKS_MAX", 2)
    running = MemberMarks(None)
    for node_id in range(1, 5):
        marks = running if node_id == 1 else MemberMarks(None)
        marks.hold(mark_of(node_id))
        os.utime(folder / f"{node_id}-.json", (node_id, node_id))
        if marks is not running:
            marks.release()
    assert {mark.id for mark, _ in running.read()} == {1, 4}
    running.release()


def test_a_link_in_the_place_of_the_folder_is_not_followed(folder: Path, tmp_path: Path) -> None:
    target = tmp_path / "elsewhere"
    target.mkdir()
    folder.symlink_to(target)
    assert not MemberMarks(None).hold(mark_of(1))
    assert not list(target.iterdir())


@pytest.mark.parametrize(("own_url", "count"), [("http://0.0.0.0:8080", 1), ("http://0.0.0.0:8081", 0)])
def test_a_server_on_all_addresses_stands_where_a_member_has_run(own_url: str, count: int) -> None:
    stopped = Sighting(MemberMark(1, "http://db1.example:8080", "folder"), is_running=False)
    assert len(claims._former_members([stopped], own_url)) == count
