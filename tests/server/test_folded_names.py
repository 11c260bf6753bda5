"""Each database has its own folder on a file system that ignores case and Unicode normalization."""

import asyncio
import shutil
import subprocess
import sys
from urllib.parse import quote

import pytest
from click.testing import CliRunner
from pynori_core.storage import allow_filesystem_type

from pynori.cli.main import Verbs
from pynori.runtime.files.folder_names import find_folder, resolve
from pynori.runtime.files.folders import own_journals
from tests.embed.compile import ENVIRONMENT
from tests.encrypted import KEY
from tests.folding_file_system import mounted
from tests.secured import secured_server
from tests.security.test_encrypted_server import MASTER, ok, operate

TWINS = ("Maße", "Masse")
INDEX = {"Name": "ByOwner", "Maps": ["from n in docs.Notes select new { n.Owner }"]}
RECORDS = {
    "plain": {},
    "sharded": {"Sharding": {"Shards": {"0": {}, "1": {}}}},
}


@pytest.fixture
def volume(tmp_path):
    with mounted(tmp_path / "storage", tmp_path / "volume") as volume:
        yield volume
    allow_filesystem_type("")


@pytest.fixture
def serve(certificates, tmp_path):
    master = tmp_path / "master.key"
    master.write_text(MASTER.text())

    def serve(directory):
        return secured_server(certificates, data_dir=directory, allow_unsafe_filesystem="fuse", master_key_path=master)

    return serve


async def create(node, name, record=None, factor=1):
    """Create a database with an index, and a document that has its name."""
    await ok(node, "PUT", f"/admin/databases?name={quote(name)}&replicationFactor={factor}", record or {})
    note = {"Owner": name, "@metadata": {"@collection": "Notes"}}
    await ok(node, "PUT", f"/databases/{quote(name)}/docs?id=notes/{name.encode().hex()}", note)
    await ok(node, "PUT", f"/databases/{quote(name)}/admin/indexes", {"Indexes": [INDEX]})


async def delete(node, name, hard):
    await ok(node, "DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": hard})


async def owners(node, name):
    query = {"Query": "from index ByOwner", "WaitForNonStaleResults": True}
    response = await ok(node, "POST", f"/databases/{quote(name)}/queries", query)
    return [note["Owner"] for note in response["Results"]]


def run_command(*words):
    result = CliRunner().invoke(Verbs(), list(map(str, words)))
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("kind", RECORDS)
@pytest.mark.parametrize("deleted", TWINS)
def test_two_databases_that_are_created_at_once_stay_apart(serve, volume, kind, deleted):
    [kept] = set(TWINS) - {deleted}

    async def main():
        async with serve(volume / "data") as node:
            await asyncio.gather(*(create(node, name, RECORDS[kind]) for name in TWINS))
            assert [await owners(node, name) for name in TWINS] == [["Maße"], ["Masse"]]
            await delete(node, deleted, hard=True)
        async with serve(volume / "data") as node:
            assert await owners(node, kept) == [kept]

    asyncio.run(main())
    assert all(folder.name.startswith(kept) for folder in (volume / "data/Databases").iterdir())


def test_a_node_holds_both_databases_that_another_has_created(serve, volume, tmp_path):
    async def main():
        async with serve(tmp_path / "first") as first, serve(volume / "second") as second:
            await first.server.nodes.add(second.url, "B", is_watcher=False)
            await asyncio.gather(
                *(create(first, name, {"Settings": {"Replication.Consistency": "Strong"}}, factor=2) for name in TWINS)
            )
            assert [await owners(second, name) for name in TWINS] == [["Maße"], ["Masse"]]

    asyncio.run(main())


@pytest.mark.parametrize(("kept", "other"), [TWINS, ("Shop", "shop")])
def test_kept_files_wait_for_their_own_spelling(serve, volume, kept, other):
    async def main():
        async with serve(volume / "data") as node:
            await create(node, kept)
            first_id = node.server.databases.find(kept).database.id
            await delete(node, kept, hard=False)
            await create(node, other)
            assert await owners(node, other) == [other]
            await delete(node, other, hard=True)
            await create(node, kept)
            assert node.server.databases.find(kept).database.id == first_id

    asyncio.run(main())


def test_an_alternate_folder_is_compacted_moved_backed_up_and_restored(serve, volume, tmp_path):
    moved = tmp_path / "moved"
    master = ("--master-key-file", tmp_path / "master.key")

    async def fill():
        async with serve(volume / "data") as node:
            await create(node, "Maße")
            await ok(node, "POST", "/admin/secrets?name=Masse", KEY.text().encode())
            await create(node, "Masse", {"Encrypted": True})
            await operate(node, "/admin/compact", {"DatabaseName": "Masse", "Documents": True})

    async def restore():
        async with serve(moved) as node:
            assert await owners(node, "Masse") == ["Masse"]
        async with serve(volume / "data") as node:
            order = {"DatabaseName": "Ma\u017fse", "BackupLocation": str(tmp_path / "backups")}
            await operate(node, "/admin/restore/database", {**order, "EncryptionKey": KEY.text()})
            assert await owners(node, "Ma\u017fse") == ["Masse"]
            assert await owners(node, "Maße") == ["Maße"]

    asyncio.run(fill())
    shutil.copytree(tmp_path / "storage/data", moved)
    run_command("check", moved, *master)
    run_command("backup", moved / "Databases/Masse~72d671ca", tmp_path / "backups", *master)
    asyncio.run(restore())


def test_a_folder_that_an_earlier_version_took_over_stays_with_its_database(serve, volume, tmp_path):
    stored = tmp_path / "storage/data/Databases"

    async def main():
        async with serve(volume / "data") as node:
            await create(node, "shop")
        (stored / "shop").rename(stored / "Shop")
        stored.with_name("respelled").unlink()
        async with serve(volume / "data") as node:
            assert await owners(node, "shop") == ["shop"]

    asyncio.run(main())
    assert list(stored.iterdir()) == [stored / "shop"]


@pytest.mark.parametrize("other", ["live", "live before the migration", "kept"])
def test_a_database_that_has_lost_its_folder_does_not_take_another(serve, volume, other):
    async def main():
        async with serve(volume / "data") as node:
            for name in TWINS:
                await create(node, name)
            if other == "kept":
                await delete(node, "Maße", hard=False)
        shutil.rmtree(find_folder(volume / "data/Databases", "Masse"))
        if other == "live before the migration":
            (volume / "data/respelled").unlink()
        async with serve(volume / "data") as node:
            await delete(node, "Masse", hard=True)
        async with serve(volume / "data") as node:
            if other == "kept":
                await ok(node, "PUT", f"/admin/databases?name={quote('Maße')}", {"Indexes": {"ByOwner": INDEX}})
            assert await owners(node, "Maße") == ["Maße"]

    asyncio.run(main())


def test_a_typed_path_is_resolved_to_the_stored_spelling(volume):
    (volume / "Databases/Maße").mkdir(parents=True)
    (volume / "Journals").mkdir()
    (volume / "Databases/Maße/journals").symlink_to(volume / "Journals")
    (volume / "Journals/database").symlink_to(volume / "Databases/Maße")
    assert resolve(volume / "databases/MASSE/New") == volume / "Databases/Maße/New"
    assert own_journals(volume / "databases/MASSE") == volume / "Journals"


def test_folders_have_plain_names_where_case_matters(tmp_path):
    for name in (*TWINS, "Shop", "sHOP", "shop", "é" * 120):
        find_folder(tmp_path, name).mkdir()
        assert find_folder(tmp_path, name) == resolve(tmp_path / name) == tmp_path / name


def test_a_program_uses_an_unsafe_file_system_only_if_that_is_allowed(volume):
    program = [sys.executable, "-c", "import pynori; pynori.open('shop').close()"]
    refused = subprocess.run(program, cwd=volume, env=ENVIRONMENT, capture_output=True, text=True)
    assert "set PYNORI_ALLOW_UNSAFE_FILESYSTEM=fuse" in refused.stderr
    subprocess.run(program, cwd=volume, env={**ENVIRONMENT, "PYNORI_ALLOW_UNSAFE_FILESYSTEM": "fuse"}, check=True)
    assert (volume / "SHOP/data.pynori").exists()


@pytest.mark.parametrize("is_macos", [False, True])
def test_names_that_differ_in_normalization_have_their_own_folders(volume, monkeypatch, is_macos):
    monkeypatch.setattr("pynori.runtime.system.host.IS_MACOS", is_macos)
    for name in ("\uac00", "\u1100\u1161"):
        find_folder(volume, name).mkdir()
    assert len(list(volume.iterdir())) == 2
