"""The marks that members leave on their machine are read in each version, since they outlive an upgrade."""

import lzma
import os
import shutil
from pathlib import Path

import pytest

from pynori.cluster.recovery import high_water, member_marks
from pynori.cluster.recovery.member_marks import MemberMark, MemberMarks, Sighting, name_folder
from pynori.upgrade.cluster.member_slots import clear_member_slot, read_member_slot

GOLDEN = Path(__file__).parent / "member_marks"
FOLDER = Path("/data/Shards")
CLUSTER_ID = "5f0c1a52-7c1e-4b7a-9d43-2f6f1e0b8a11"


def test_version_1_is_read_and_cleared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    table = tmp_path / "table"
    table.write_bytes(lzma.decompress((GOLDEN / "high-water-1.xz").read_bytes()))
    with table.open("r+b") as file:
        monkeypatch.setattr(high_water, "_descriptor", file.fileno)
        assert read_member_slot("http://127.0.0.1:8082", FOLDER) == 7
        assert read_member_slot("http://127.0.0.1:8082", Path("/mistyped")) == 0
        assert read_member_slot("http://db1.example:8080", Path("/mistyped")) == 9
        clear_member_slot("http://127.0.0.1:8082", FOLDER)
        assert read_member_slot("http://127.0.0.1:8082", FOLDER) == 0


def test_version_2_is_read_and_written_as_in_the_golden_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_marks, "VOLATILE_FOLDER", str(tmp_path))
    (golden,) = GOLDEN.glob("*.json")
    folder = tmp_path / f"pynori-members-2-{os.geteuid()}"
    folder.mkdir()
    shutil.copy(golden, folder)
    peers = {3: "http://127.0.0.1:8080", 5: "http://127.0.0.1:8081"}
    rpc_urls = {3: "http://127.0.0.1:6000", 7: "http://127.0.0.1:6002"}
    mark = MemberMark(7, "http://127.0.0.1:8082", name_folder(FOLDER), peers, cluster=CLUSTER_ID, rpc_urls=rpc_urls)
    marks = MemberMarks(FOLDER)
    assert marks.read() == [Sighting(mark, is_running=False)]

    assert marks.hold(mark)
    marks.release()
    assert {path.name: path.read_bytes() for path in folder.iterdir()} == {golden.name: golden.read_bytes()}
