"""All that a user of each release has stored opens whole: data directories, folders, backups, dumps and snapshots."""

from pathlib import Path

import pytest

import pynori
from pynori.drill.launcher import LaunchedServer
from tests.backup.test_commands import run
from tests.compat.make_installations import (
    DOCUMENTS,
    ENCRYPTED_DOCUMENTS,
    HERE,
    QUERIES,
    RELEASES,
    ask,
    has_features_of,
    observe,
)
from tests.encrypted import KEY
from tests.servers import ROOT
from tests.upgrade.opening import (
    assert_directory_is_whole,
    assert_folder_is_whole,
    assert_has_documents,
    assert_includes,
    checked,
    server_options,
    truth_of,
    unpack,
)


@pytest.mark.parametrize("is_upgraded_first", [False, True], ids=["by the server", "by the command"])
@pytest.mark.parametrize("release", RELEASES)
def test_a_data_directory(tmp_path: Path, release: str, is_upgraded_first: bool) -> None:
    unpack(release, tmp_path)
    if is_upgraded_first:
        run("upgrade", tmp_path / "data")
    assert_directory_is_whole(tmp_path / "data", release, truth_of(tmp_path))


@pytest.mark.parametrize("release", RELEASES)
def test_a_folder_that_a_program_opens(tmp_path: Path, release: str) -> None:
    unpack(release, tmp_path)
    with pynori.open(tmp_path / "folder") as db:
        assert_has_documents(db, DOCUMENTS)
    assert_folder_is_whole(tmp_path / "folder", release, truth_of(tmp_path))


@pytest.mark.parametrize("release", RELEASES[1:])
def test_an_encrypted_folder(tmp_path: Path, release: str) -> None:
    folder = unpack(release, tmp_path) / "encrypted"
    for read_only in (True, False, True):
        with pynori.open(folder, key=KEY.text(), read_only=read_only) as db:
            assert_has_documents(db, ENCRYPTED_DOCUMENTS)


def test_a_folder_whose_keys_must_move_is_not_read_before_its_upgrade(tmp_path: Path) -> None:
    folder = unpack("preview", tmp_path) / "folder"
    with pytest.raises(pynori.errors.PynoriError, match="Run pynori upgrade"):
        pynori.open(folder, read_only=True)
    run("upgrade", folder)
    with pynori.open(folder, read_only=True) as db:
        assert_has_documents(db, DOCUMENTS)


@pytest.mark.parametrize("source", ["backups", "shop.ravendbdump"])
@pytest.mark.parametrize("release", RELEASES[1:])
def test_a_backup_or_a_dump(tmp_path: Path, release: str, source: str) -> None:
    truth = truth_of(unpack(release, tmp_path))
    with LaunchedServer(*server_options(tmp_path / "new", release), cwd=ROOT) as server:
        if source == "backups":
            run("restore", tmp_path / source, f"{server.url}/Shop")
        else:
            run("import", tmp_path / source, "--url", server.url, "--database", "Shop", "--create")
        found = observe(server.url, "0.1.0")
    assert [found[query] for query in QUERIES] == [truth[query] for query in QUERIES]
    for target in found.keys() - set(QUERIES):
        assert_includes(found[target], _without_versions(truth[target]), target)


def test_a_snapshot_with_the_files_of_old_indexes(tmp_path: Path) -> None:
    """It was made of that release's golden database, by `pynori backup --snapshot`."""
    truth = truth_of(unpack("0.2.0", tmp_path))
    snapshot = HERE.with_name("snapshots") / "0.2.0"
    run("restore", snapshot, tmp_path / "restored", "--allow-partial")
    assert {step["name"] for step in checked(tmp_path / "restored")["steps"]} == {"index"}
    assert_folder_is_whole(tmp_path / "restored", "0.2.0", truth)
    with LaunchedServer(*server_options(tmp_path / "new", "0.1.0"), cwd=ROOT) as server:
        run("restore", snapshot, f"{server.url}/Shop")
        found = observe(server.url, "0.1.0")
    assert [found[query] for query in QUERIES] == [truth[query] for query in QUERIES]


def _without_versions(response: object) -> object:
    """Return a response without what a new database assigns by itself."""
    if isinstance(response, dict):
        names = response.keys() - {"@change-vector", "ChangeVector", "Index", "@flags"}
        return {name: _without_versions(response[name]) for name in names}
    return list(map(_without_versions, response)) if isinstance(response, list) else response


@pytest.mark.parametrize("release", [release for release in RELEASES if has_features_of("0.2.0", release)])
def test_a_key_value_snapshot(tmp_path: Path, release: str) -> None:
    [snapshot] = (unpack(release, tmp_path) / "snapshots").iterdir()
    with LaunchedServer(*server_options(tmp_path / "new", release), cwd=ROOT) as server:
        run("shard", "restore", snapshot, "--url", server.url)
        assert ask(server.url, "GET", "/kv/greeting") == "hello"
