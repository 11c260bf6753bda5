"""The backup of an encrypted sharded database, its restore on several nodes, and its resharding."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from click.testing import CliRunner

from pynori.cli.main import Verbs
from pynori.errors import WrongKey
from tests.encrypted import KEY, MARKER, files_with
from tests.secured import secured_server
from tests.security.test_encrypted_server import INDEX, MASTER, NOTE, OTHER, SECRETS, found_by_index, ok, operate


def test_no_file_of_a_backup_or_of_its_restore_is_readable(certificates, tmp_path):
    master_key_path = tmp_path / "master.key"
    master_key_path.write_text(MASTER.text() + "\n")
    files = tmp_path / "files"

    async def run():
        async with AsyncExitStack() as stack:
            first, second = [
                await stack.enter_async_context(
                    secured_server(certificates, data_dir=files / tag, master_key_path=master_key_path)
                )
                for tag in "AB"
            ]
            await first.server.nodes.add(second.url, "B", is_watcher=True)
            await ok(first, "POST", "/admin/secrets?name=Vault", KEY.text().encode())
            record = {"Encrypted": True, "Sharding": {"Shards": {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}}}
            await ok(first, "PUT", "/admin/databases?name=Vault", record)
            await ok(first, "PUT", "/databases/Vault/admin/indexes", {"Indexes": [INDEX]})
            for number in range(9):
                await ok(first, "PUT", f"/databases/Vault/docs?id=notes/{number}", NOTE)
            assert await found_by_index(first) == 9
            with pytest.raises(WrongKey, match="is open with its key"):
                await first.server.databases.keys.put("Vault", OTHER, overwrite=True)

            backup = {"BackupType": "Snapshot", "LocalSettings": {"FolderPath": str(files / "backups")}}
            await operate(first, "/databases/Vault/admin/backup", backup)
            order = {"DatabaseName": "Copy", "BackupLocation": str(files / "backups"), "EncryptionKey": KEY.text()}
            await operate(first, "/admin/restore/database", order)
            assert [await found_by_index(node, "Copy") for node in (first, second)] == [9, 9]
            assert first.server.state.sharded.find("Copy").nodes() == ["A", "B"]

            for shard_count, node_count in ((1, 1), (2, 2)):  # a node that has lost its shards still has the key
                await operate(first, f"/admin/resharding/divide?name=Copy&shards={shard_count}", None)
                assert len(first.server.state.sharded.find("Copy").nodes()) == node_count
        assert files_with(files, MARKER.encode(), *SECRETS) == []

    asyncio.run(run())
    checked = CliRunner().invoke(Verbs(), ["check", str(files / "A"), "--master-key-file", str(master_key_path)])
    assert checked.exit_code == 0 and "Vault$0" in checked.output, checked.output
