"""A backup has the passwords and keys of tasks only if it is encrypted, or was asked for them."""

from pathlib import Path

import pytest

from pynori.backup.destinations import Folder
from pynori.backup.files import FileReader, unpack
from pynori.backup.order import RestoreOrder
from pynori.cli import exit_codes
from pynori.embed.restores import restore_folder
from pynori.security.files import write_private
from tests.backup.test_commands import run
from tests.encrypted import KEY, MARKER
from tests.sharding.databases import Db, running_cluster

YEARLY = ("--full", "0 0 1 1 *")


def add_tasks(db: Db, folder: Path) -> None:
    """Add an ETL task with a password, a backup task with a key, and a backup task without secrets."""
    text = f"Data Source={folder / MARKER}.db"
    string = {"Type": "Sql", "Name": "reports", "FactoryName": "Microsoft.Data.Sqlite", "ConnectionString": text}
    db.ask("PUT", "/admin/connection-strings", string)
    transform = {"Name": "rows", "Collections": ["Things"], "Script": "loadToThings(this)"}
    tables = [{"TableName": "Things", "DocumentIdColumn": "Id"}]
    task = {"EtlType": "Sql", "Name": "etl", "ConnectionStringName": "reports", "SqlTables": tables}
    db.ask("PUT", "/admin/etl", task | {"Transforms": [transform]})
    write_private(folder / "key", KEY.text().encode())
    schedule = ("backup", "schedule", f"{db.url}/{db.name}")
    run(*schedule, folder / "sealed", *YEARLY, "--name", "sealed", "--backup-key-file", folder / "key")
    run(*schedule, folder / "plain", *YEARLY, "--name", "plain")


def reveals_secrets(folder: Path) -> bool:
    content = b""
    for path in folder.glob("*/2*"):
        with path.open("rb") as file:
            content += b"".join(unpack(packed, path.name) for _, packed in FileReader(file, path.name).pieces(None))
    assert content and (MARKER.encode() in content) == (KEY.text().encode() in content)
    return MARKER.encode() in content


@pytest.mark.parametrize("shard_count", [0, 2])
def test_a_task_without_its_secret_is_disabled_and_says_what_it_needs(tmp_path: Path, shard_count: int) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        add_tasks(db := cluster.create(shard_count), tmp_path)
        address = f"{db.url}/{db.name}"
        run("backup", address, tmp_path / "once")
        run("backup", "now", address, "--name", "plain")
        run("backup", address, tmp_path / "asked", "--include-secrets")
        run("backup", "schedule", address, tmp_path / "task", *YEARLY, "--include-secrets")
        run("backup", "now", address, "--name", "Backup")
        revealing = [name for name in ("once", "plain", "asked", "task") if reveals_secrets(tmp_path / name)]
        assert revealing == ["asked", "task"]

        said = run(
            "restore", tmp_path / "once", f"{address}-plain", "--start-tasks", code=exit_codes.PARTLY_DONE
        ).stderr
        assert "Store the connection string 'reports' again" in said and "Store the keys in its definition" in said
        tasks = Db(db.url, f"{db.name}-plain").ask("GET", "/tasks")["OngoingTasks"]
        states = {task["TaskName"]: task["TaskState"] for task in tasks}
        assert states == {"etl": "Disabled", "sealed": "Disabled", "plain": "Enabled"}

        key = ("--backup-key-file", tmp_path / "key")
        run("backup", address, tmp_path / "encrypted", *key)
        run("restore", tmp_path / "encrypted", f"{address}-sealed", *key)
        run("copy", address, f"{address}-copy")
        for suffix in ("sealed", "copy"):
            assert MARKER in str(Db(db.url, f"{db.name}-{suffix}").ask("GET", "/admin/connection-strings"))


def test_the_backup_of_a_stopped_server_has_secrets_on_request(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        add_tasks(db := cluster.create(), tmp_path)
        folder = cluster.nodes[0].directory / "Databases" / db.name
    run("backup", folder, tmp_path / "once")
    run("backup", folder, tmp_path / "asked", "--include-secrets")
    assert not reveals_secrets(tmp_path / "once") and reveals_secrets(tmp_path / "asked")


def test_a_folder_reports_the_tasks_that_it_leaves_out_and_no_internal_field(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        add_tasks(db := cluster.create(), tmp_path)
        run("backup", f"{db.url}/{db.name}", tmp_path / "once")
    left_out = " ".join(restore_folder(RestoreOrder(Folder(tmp_path / "once")), tmp_path / "again")["LeftOut"])
    assert "SqlEtls" in left_out and "MissingSecrets" not in left_out
