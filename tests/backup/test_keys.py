"""What was encrypted stays so through a backup and a restore, unless somebody asks otherwise."""

from pathlib import Path

import msgspec
import pytest

import pynori
from pynori.backup.destinations import Folder
from pynori.backup.order import BackupOrder, RestoreOrder
from pynori.embed.restores import restore_folder
from pynori.security.keys import Key
from tests.backup.served import USERS
from tests.encrypted import KEY, MARKER, files_with

OTHER = Key(b"o" * 32)


@pytest.mark.parametrize(
    ("source_key", "backup", "restore", "restored_key"),
    [
        (KEY, {}, {"backup_key": KEY}, KEY),
        (KEY, {}, {"backup_key": KEY, "in_the_clear": True}, None),
        (KEY, {"key": OTHER.text()}, {"backup_key": OTHER}, OTHER),
        (KEY, {"key": OTHER.text()}, {"backup_key": OTHER, "key": KEY}, KEY),
        (KEY, {"in_the_clear": True}, {}, None),
        (None, {}, {"key": KEY}, KEY),
    ],
)
def test_the_key_of_a_restored_snapshot(tmp_path: Path, source_key, backup, restore, restored_key) -> None:
    """The files of indexes come along only under their own key."""
    query, again = f"from Users where Name = '{MARKER}'", tmp_path / "again"
    with pynori.open(tmp_path / "shop", key=source_key and source_key.text(), scan_first=False) as shop:
        shop.put("users/1", {"Name": MARKER} | USERS)
        assert len(list(shop.query(query))) == 1
        shop.backend.back_up(msgspec.json.encode(BackupOrder(str(tmp_path / "b"), snapshot=True, **backup)))
    restore_folder(RestoreOrder(Folder(tmp_path / "b"), **restore), again)
    assert bool(files_with(again)) == (restored_key is None)
    assert (again / "Indexes").exists() == (restored_key == source_key)
    with pynori.open(again, key=restored_key and restored_key.text(), scan_first=False) as database:
        assert len(list(database.query(query))) == 1
