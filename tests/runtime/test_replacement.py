"""Compaction and the first start with a master key work where folders cannot exchange names, and survive a crash."""

import asyncio
import errno
import itertools
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

import pynori
from pynori.cli.check import check_of_database
from pynori.cli.compact import compact_closed
from pynori.cluster.consensus.store import Store, encrypt_store
from pynori.cluster.recovery import folder_marks
from pynori.cluster.recovery.folder_marks import Origin
from pynori.config.options import Settings
from pynori.keyvalue.disk import LsmDisk
from pynori.runtime.files import replacement
from pynori.security.key_ring import is_encrypted
from pynori.server.process.data_directory import DataDirectory
from pynori.server.security.master_key import open_ring
from tests.backup.test_commands import run as command
from tests.encrypted import KEY


class Crash(BaseException):
    pass


def refuse(first: str, second: str) -> None:
    raise OSError(errno.EINVAL, "Invalid argument", first, None, second)


def fill(folder: Path) -> None:
    with pynori.open(folder) as database:
        for number in range(20):
            database.collection("Notes").put({"n": number}, id=f"notes/{number % 10}")


def numbers(folder: Path) -> list[int]:
    with pynori.open(folder) as database:
        return sorted(each["n"] for each in database.query("from Notes"))


def crashes_at(step: int, monkeypatch: pytest.MonkeyPatch, function, *arguments) -> bool:
    """Run a function whose process ends before the `step`-th change of a name, within a replacement in place."""
    steps = itertools.count()
    replace_in_place = replacement._replace_in_place

    def counted(real):
        def call(*given, **named):
            if next(steps) >= step:
                raise Crash
            return real(*given, **named)

        return call

    with monkeypatch.context() as patched:

        def counting(*arguments) -> None:
            for name in ("rename", "unlink", "rmdir"):
                patched.setattr(os, name, counted(getattr(os, name)))
            replace_in_place(*arguments)

        patched.setattr(replacement, "exchange", refuse)
        patched.setattr(replacement, "_replace_in_place", counting)
        try:
            function(*arguments)
        except Crash:
            return True
    return False


def test_a_compaction_survives_a_crash_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(tmp_path / "filled")
    for step in itertools.count():
        folder = shutil.copytree(tmp_path / "filled", tmp_path / str(step))
        crashed = crashes_at(step, monkeypatch, compact_closed, folder)
        assert numbers(folder) == list(range(10, 20)) and check_of_database(folder) == []
        assert not (folder / replacement.REPLACING).exists()
        if not crashed:
            break
    assert step >= 4


@pytest.mark.parametrize("is_changed", [False, True])
def test_files_that_are_put_back_after_a_crash_stay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_changed: bool
) -> None:
    fill(tmp_path / "filled")
    copy = shutil.copytree(tmp_path / "filled", tmp_path / "copy")
    if is_changed:
        with pynori.open(copy) as database:
            database.delete("notes/0")
    for step in itertools.count():
        folder = shutil.copytree(tmp_path / "filled", tmp_path / str(step))
        if not crashes_at(step, monkeypatch, compact_closed, folder):
            break
        for path in folder.glob("[!.]*"):
            path.unlink()
        shutil.copytree(copy, folder, dirs_exist_ok=True)
        assert numbers(folder) == list(range(10 + is_changed, 20)) and check_of_database(folder) == []


@pytest.mark.parametrize("has_digests", [False, True])
def test_the_stored_forms_of_a_replacement_are_finished(tmp_path: Path, has_digests: bool) -> None:
    staged = tmp_path / ".replacing"
    staged.mkdir()
    (tmp_path / "data.pynori").touch()
    (staged / "data.pynori").write_text("abc")
    (staged / "obsolete").touch()
    if has_digests:
        (staged / "made-for.1").write_text(
            '[{"data.pynori":"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"},'
            '{"data.pynori":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}]'
        )
    replacement.finish_replacement(tmp_path)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["abc"]


@pytest.mark.parametrize(
    "words", (("check", "{}"), ("inspect", "{}", "tree", "items"), ("salvage", "{}", "--out", "{}.jsonl"))
)
def test_tools_finish_an_interrupted_replacement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: tuple[str, ...]
) -> None:
    fill(folder := tmp_path / "db")
    assert crashes_at(2, monkeypatch, compact_closed, folder) and (folder / replacement.REPLACING).exists()
    command(*(each.format(folder) for each in words))
    assert not (folder / replacement.REPLACING).exists() and numbers(folder) == list(range(10, 20))


def test_the_state_is_encrypted_after_a_crash_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for step in itertools.count():
        folder = tmp_path / str(step)
        Store.open(folder).close()
        crashed = crashes_at(step, monkeypatch, encrypt_store, folder, KEY)
        encrypt_store(folder, KEY)
        assert is_encrypted(folder) and not list(tmp_path.glob("**/.*"))
        Store.open(folder, key=KEY).close()
        if not crashed:
            break


def test_a_database_in_the_layer_of_an_image_is_compacted(tmp_path: Path) -> None:
    lower, upper, work, top = (tmp_path / name for name in ("lower", "upper", "work", "image"))
    for each in (lower, upper, work, top):
        each.mkdir()
    fill(lower / "db")
    options = f"lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=off"
    if subprocess.run(["mount", "-t", "overlay", "overlay", "-o", options, top], capture_output=True).returncode:
        pytest.skip("only root may mount an overlay file system")
    try:
        compact_closed(top / "db")
        assert numbers(top / "db") == list(range(10, 20)) and [each.name for each in top.iterdir()] == ["db"]
    finally:
        subprocess.run(["umount", top], check=True)


@pytest.mark.parametrize("name", ["journal.csv", "saved.pynori", ".DS_Store"])
def test_a_file_of_a_user_stays_and_the_mark_of_the_old_files_goes(tmp_path, name):
    for folder in ("old", "new"):
        pynori.open(tmp_path / folder).close()
    for file in (name, "origin.json"):
        (tmp_path / "old" / file).write_text("text")
    replacement.replace_files(tmp_path / "old", tmp_path / "new")
    assert (tmp_path / "old" / name).read_text() == "text"
    assert not (tmp_path / "old/origin.json").exists()


def test_a_link_to_another_disk_is_replaced_and_a_file_of_a_user_stays(tmp_path):
    fill(tmp_path / "new")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as disk:
        pynori.open(disk).close()
        Path(disk, "notes.txt").write_text("text")
        (tmp_path / "old").symlink_to(disk)
        replacement.replace_files(tmp_path / "old", tmp_path / "new")
        assert Path(disk, "notes.txt").read_text() == "text"
        assert os.listdir(tmp_path) == ["old"]
    assert numbers(tmp_path / "old") == list(range(10, 20))


@pytest.mark.parametrize("origin", Origin)
@pytest.mark.parametrize("can_exchange", [True, False])
def test_encrypting_an_old_copy_of_the_state_does_not_make_it_current(
    certificates, tmp_path, monkeypatch, origin, can_exchange
):
    directory = DataDirectory.acquire(tmp_path / "data")
    folder = directory.system
    Store.open(folder).close()
    folder_marks.write_mark(folder, is_old=origin is Origin.COPIED)
    if origin is Origin.REBOOTED:
        monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "a later boot")
    if not can_exchange:
        monkeypatch.setattr(replacement, "exchange", refuse)
    (tmp_path / "master.key").write_text(KEY.text())
    settings = Settings(data_dir=directory.path, master_key_path=tmp_path / "master.key", **certificates.settings)
    try:
        open_ring(settings, directory)
    finally:
        directory.release()
    assert is_encrypted(folder)
    assert folder_marks.read_mark(folder).origin is origin


def test_encrypted_shards_still_show_a_reboot(tmp_path, monkeypatch):
    folder = tmp_path / "shards"
    asyncio.run(LsmDisk.open(folder).close())
    folder_marks.write_mark(folder)
    monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "a later boot")
    asyncio.run(LsmDisk.open(folder, key=KEY).close())
    assert is_encrypted(folder)
    assert folder_marks.read_mark(folder).origin is Origin.REBOOTED
