"""A restore takes the backups of the right database, and gives out no id of a lost document."""

from pathlib import Path

import pytest
import requests

import pynori
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Folder
from pynori.errors import InvalidArgument
from tests.backup.test_commands import run
from tests.sharding.databases import running_cluster
from tests.system.official.conftest import server_url as server_url


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_and_back_up(folder: str, owner: str) -> None:
    with pynori.open(folder) as db:
        db.put("owner", {"name": owner})
        db.backup(Path("backups").absolute())


def restored_owner(*options: str) -> str:
    target = f"restored-{len(list(Path().iterdir()))}"
    run("restore", "backups", target, *options)
    with pynori.open(target) as db:
        return db.get("owner")["name"]


@pytest.mark.parametrize("is_from_template", [False, True])
def test_two_databases_of_one_name_need_a_choice(is_from_template: bool) -> None:
    with pynori.open("template") as template:
        template.put("settings", {})
    for owner in ("billing", "blog"):
        if is_from_template:
            run("copy", "template", f"{owner}/data")
        write_and_back_up(f"{owner}/data", owner)
    assert "2 different databases" in run("restore", "backups", "again", code=1).stderr
    with pytest.raises(InvalidArgument, match="2 different databases"):
        pynori.restore("backups", "again")
    assert not Path("again").exists()
    blog, billing = restore_points(Folder("backups"))
    assert billing.lineage in run("restore", "backups").stdout
    assert [restored_owner("--lineage", point.lineage) for point in (billing, blog)] == ["billing", "blog"]
    run("restore", "backups", "again", "--lineage", "none", code=5)


def test_a_restored_database_continues_its_lineage_until_the_original_goes_on() -> None:
    write_and_back_up("first/data", "original")
    run("restore", "backups", "second/data")
    write_and_back_up("second/data", "successor")
    assert restored_owner() == "successor"
    write_and_back_up("first/data", "original again")
    run("restore", "backups", "again", code=1)


@pytest.mark.parametrize("is_restored", [False, True])
def test_an_empty_database_is_continued_only_by_its_restore(is_restored: bool) -> None:
    with pynori.open("first/data") as db:
        db.backup(Path("backups").absolute())
    if is_restored:
        run("restore", "backups", "second/data")
    write_and_back_up("second/data", "successor")
    if is_restored:
        assert restored_owner() == "successor"
        write_and_back_up("first/data", "original")
    assert "2 different databases" in run("restore", "backups", "again", code=1).stderr


@pytest.mark.parametrize("shard_count", [0, 2])
def test_the_restore_of_an_empty_served_database_continues_its_lineage(tmp_path: Path, shard_count: int) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        db = cluster.create(shard_count)
        address = f"{db.url}/{db.name}"
        run("backup", address, tmp_path / "backups")
        deletion = {"DatabaseNames": [db.name], "HardDelete": True}
        requests.delete(f"{db.url}/admin/databases", json=deletion).raise_for_status()
        run("restore", tmp_path / "backups", address)
        db.ask("PUT", "/docs?id=owner", {"name": "successor"})
        run("backup", address, tmp_path / "backups")
    assert restored_owner() == "successor"


@pytest.mark.parametrize("is_served", [False, True])
def test_a_restored_database_does_not_give_out_the_ids_of_lost_documents(server_url: str, is_served: bool) -> None:
    """Neither does a copy of it, and that also holds for a collection which the backup lacks."""

    def new_ids(name: str) -> set[str]:
        with pynori.open(prefix + name) as db:
            return {id for name in ("Orders", "Notes") for id in db.collection(name).put_many({} for _ in range(100))}

    prefix = f"{server_url}/ids-" if is_served else ""
    with pynori.open(f"{prefix}shop") as shop:
        shop.collection("Orders").put({})
    run("backup", f"{prefix}shop", "backups")
    lost = new_ids("shop")
    run("restore", "backups", f"{prefix}again")
    run("copy", f"{prefix}again", f"{prefix}copy")
    assert lost.isdisjoint(new_ids("again")) and lost.isdisjoint(new_ids("copy"))


def test_only_the_owner_can_read_a_backup() -> None:
    write_and_back_up("shop", "ada")
    assert {path.stat().st_mode & 0o077 for path in Path("backups").rglob("*")} == {0}
