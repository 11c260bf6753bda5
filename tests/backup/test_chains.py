"""A damaged or incomplete chain is refused with the name of the file, and no backup continues a chain in vain."""

import shutil
from pathlib import Path

import msgspec
import pytest
from pynori_core.documents import Batch, add_frame, outgoing

import pynori
from pynori.backup import names
from pynori.backup.chains import files_to_restore, restore_points
from pynori.backup.destinations import Folder
from pynori.backup.order import BackupOrder, RestoreOrder
from pynori.backup.restoring import Restoration
from pynori.embed.restores import restore_folder
from pynori.errors import Corrupt, InvalidArgument, StorageFailed, WrongKey
from pynori.security.keys import Key

KEY = Key(bytes(range(32)))


def write_and_back_up(folder: Path, *ids: str, key: Key | None = None) -> Path:
    with pynori.open(folder / "shop") as database:
        for id in ids:
            database.put(id, {"Secret": "swordfish"})
        order = BackupOrder(str(folder / "b"), incremental=True, key=key.text() if key else "")
        return folder / "b" / database.backend.back_up(msgspec.json.encode(order))


@pytest.mark.parametrize("key", [None, KEY], ids=["plain", "encrypted"])
def test_no_changed_or_missing_byte_goes_unnoticed(tmp_path: Path, key: Key | None) -> None:
    path = write_and_back_up(tmp_path, "a", key=key)
    order, whole = RestoreOrder(Folder(path.parent), backup_key=key), path.read_bytes()
    files = files_to_restore(order.backups)
    assert (b"\x28\xb5\x2f\xfd" in whole) == (key is None)  # so begins a frame of Zstandard
    flipped = (whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :] for at in range(len(whole)))
    with path.open("r+b", buffering=0) as file:
        for damaged in (*flipped, *(whole[:size] for size in range(0, len(whole), 29)), whole + b"\0", whole * 2):
            file.seek(0)
            file.truncate(file.write(damaged))
            with pytest.raises((StorageFailed, WrongKey), match=path.name):
                Restoration(order, files)


def test_a_missing_or_exchanged_file_is_named(tmp_path: Path) -> None:
    first, second, third = (write_and_back_up(tmp_path, id) for id in "abc")
    backups = Folder(tmp_path / "b")
    assert [(each.files_to_restore, each.documents) for each in restore_points(backups)] == [(3, 3), (2, 2), (1, 1)]
    shutil.copy(first, second)
    with pytest.raises(Corrupt, match=f"{second.name} is not the backup that .*{third.name} continues"):
        restore_folder(RestoreOrder(backups), tmp_path / "new")
    second.unlink()
    with pytest.raises(Corrupt, match=f"{second.name} is missing"):
        restore_folder(RestoreOrder(backups), tmp_path / "new")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["b", "shop"]
    assert [bool(each.error) for each in restore_points(backups)] == [True, False]
    assert write_and_back_up(tmp_path).name.endswith("full-backup")
    with pytest.raises(InvalidArgument, match="2 backup chains"):
        files_to_restore(backups)
    assert restore_folder(RestoreOrder(backups, first.name), tmp_path / "new")["Documents"]["ReadCount"] == 1


@pytest.mark.parametrize("written_since", ["", "xyz"])
def test_files_from_an_older_copy_begin_a_new_chain(tmp_path: Path, written_since: str) -> None:
    write_and_back_up(tmp_path, "a")
    shutil.copytree(tmp_path / "shop", tmp_path / "copy")
    assert write_and_back_up(tmp_path, "b").name.endswith("incremental-backup")
    shutil.rmtree(tmp_path / "shop")
    (tmp_path / "copy").rename(tmp_path / "shop")
    assert write_and_back_up(tmp_path, *written_since).name.endswith("full-backup")


@pytest.mark.parametrize("is_replicated", [False, True], ids=["a dead row is back", "an older row takes the etag"])
def test_an_older_copy_is_noticed_where_times_do_not_tell(tmp_path: Path, is_replicated: bool) -> None:
    with pynori.open(tmp_path / "shop") as shop, pynori.open(tmp_path / "other") as other:
        shop.put("a", {})
        other.put("x", {})
        frame = outgoing(other.backend.store, 0, "", 10, 1 << 20).frame
    shutil.copytree(tmp_path / "shop", tmp_path / "copy")
    write_and_back_up(tmp_path, "b" if is_replicated else "a")
    shutil.rmtree(tmp_path / "shop")
    with pynori.open((tmp_path / "copy").rename(tmp_path / "shop")) as shop:
        if is_replicated:
            add_frame(batch := Batch(), frame, "")
            shop.backend._writer.execute_frame(batch)
    last = write_and_back_up(tmp_path, *("" if is_replicated else "xx"))
    restore_folder(RestoreOrder(Folder(last.parent)), tmp_path / "new")
    with pynori.open(tmp_path / "new") as restored:
        assert [id for id in "abx" if restored.get(id) is not None] == ["a", "x"]


def test_a_chain_has_one_key(tmp_path: Path) -> None:
    plain = write_and_back_up(tmp_path, "a")
    assert write_and_back_up(tmp_path, "b", key=KEY).name.endswith("encrypted-full-backup")
    last = write_and_back_up(tmp_path, "c", key=KEY)
    for path, key, words in ((last, None, "no key"), (last, Key.generate(), "another key"), (plain, KEY, "not encr")):
        with pytest.raises(WrongKey, match=words):
            restore_folder(RestoreOrder(Folder(path.parent), backup_key=key), tmp_path / "new")
    restore_folder(RestoreOrder(Folder(last.parent), backup_key=KEY), tmp_path / "new")
    with pynori.open(tmp_path / "new") as database:
        assert all(database.get(id)["Secret"] == "swordfish" for id in "abc")


def test_names_give_the_order_and_tell_foreign_files() -> None:
    folder = "2019-05-01-10-00.ravendb-my-shop-B-backup"
    ordered = [
        f"{folder}/2019-05-01-10-00.ravendb-full-backup",
        f"{folder}/2019-05-01-10-00-07.ravendb-incremental-backup",
        f"{folder}/2019-05-01-10-00-07-01.ravendb-incremental-backup",
        f"{folder}/2019-05-01-10-00-08-1234567.ravendb-incremental-backup",
    ]
    paths = [*sorted(ordered), f"{folder}/notes.txt", f"{folder}/._2019-05-01-10-00.ravendb-full-backup"]
    (chain,) = names.chains(paths, foreign=True)
    assert (chain.database, chain.node_tag, [each.path for each in chain.files]) == ("my-shop", "B", ordered)
    assert names.chains([*paths, "keep.pynori-full-backup"]) == []
