"""Root does not lock the owner out of a folder."""

import os
from pathlib import Path

import pytest

import pynori

OWNER = 12345


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can write to another user's folder")
def test_the_files_of_root_go_to_the_owner_but_the_targets_of_links_do_not(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    pynori.open(folder).close()
    for path in (folder, *folder.rglob("*")):
        os.chown(path, OWNER, OWNER)
    (folder / "private").mkdir()
    (folder / "private/key").touch()
    for name, link in (("embedding.new", os.symlink), ("configuration.new", os.link)):
        (tmp_path / name).touch()
        link(tmp_path / name, folder / name)
    with pynori.open(folder) as db:
        db.put("rows/1", {"n": 1})
        db.put_index("ByNumber", "from row in docs.Rows select new { row.n }")
    kept = {"embedding.new", "configuration.new", "private", "key"}
    assert {path.name for path in folder.rglob("*") if path.stat().st_uid != OWNER} == kept


def test_a_link_in_place_of_the_lock_is_not_followed(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    pynori.open(folder).close()
    unrelated = tmp_path / "unrelated"
    unrelated.write_text("kept")
    (folder / "lock").unlink()
    (folder / "lock").symlink_to(unrelated)
    with pytest.raises(pynori.errors.PynoriError, match="symbolic link"):
        pynori.open(folder)
    assert unrelated.read_text() == "kept"
