"""A restored copy does not disturb its original, and a restore does not pick a doubtful backup by itself."""

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

import pynori
from pynori.backup import chains as backup_chains
from pynori.backup.chains import files_to_restore, restore_points
from pynori.backup.destinations import Folder
from pynori.errors import InvalidArgument
from pynori.runtime.time.clock import SystemClock
from pynori.server.services.backups import source
from tests.backup.served import restore
from tests.backup.test_commands import run as command
from tests.backup.test_tasks import ONCE, ask, begin, chains, ended, task_to, write
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.http.conftest import Api
from tests.waiting import until

NEVER = {"FullBackupFrequency": "0 0 29 2 *", "IncrementalBackupFrequency": None}


async def back_up(node: Node, task_id: int, is_full: bool = True) -> dict[str, Any]:
    return await ended(node, await ask(node, "POST", f"{ONCE}/database?taskId={task_id}&isFullBackup={is_full}"))


async def production(cluster: Cluster, folder: Path) -> tuple[Node, Node, int]:
    """A database with a backup task, a backup, and a replica of the same name in another cluster."""
    node, id = await begin(cluster, task_to(folder, **NEVER))
    replica = await cluster.add()
    await replica.server.databases.create({"DatabaseName": "db"}, 1)
    string = {"Type": "Raven", "Name": "far", "Database": "db", "TopologyDiscoveryUrls": [replica.server.url]}
    await ask(node, "PUT", "/databases/db/admin/connection-strings", string)
    task = {"Watcher": {"ConnectionStringName": "far"}}
    await Api(node.server, node.listener).call("POST", "/databases/db/admin/tasks/external-replication", task)
    await until(lambda: replica.server.databases.find("db").replication.incoming)
    await back_up(node, id)
    return node, replica, id


async def paused(node: Node, folder: Path, name: str = "db", **fields: Any) -> list[str | None]:
    """Restore. Why the backup task and the replication stay paused; the record must agree."""
    tasks = (await restore(Api(node.server, node.listener), folder, name, **fields))["Tasks"]
    record = node.state.records.get(name)
    stored = [*record["PeriodicBackups"], *record["ExternalReplications"]]
    assert [each["Disabled"] for each in stored] == [bool(each["Paused"]) for each in tasks]
    return [each["Paused"] for each in tasks]


def test_tasks_start_only_when_the_original_is_gone(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        (node, replica, _), trial = await production(cluster, folder := tmp_path / "b"), await cluster.add()
        assert await paused(node, folder, "beside") == ["database 'db' of this cluster has the same task"] * 2
        said = (await asyncio.to_thread(command, "restore", folder, f"{trial.server.url}/trial")).stderr
        assert f"to {folder} stays paused: the original database 'db' is still running" in said
        assert f"to {replica.server.url}/db stays paused" in said
        await cluster.stop(node)
        await until(lambda: not replica.server.databases.find("db").replication.incoming)
        assert all("cannot be reached" in each for each in await paused(trial, folder, "meanwhile"))
        cluster.nodes.append(await node.start())
        await node.server.databases.delete(["db"], hard=True)
        assert await paused(trial, folder) == [None, None]
        assert all(await paused(trial, folder, "second"))
        assert await paused(trial, folder, "forced", StartOngoingTasks=True) == [None, None]

    run(tmp_path, steps)


def test_an_original_that_cannot_be_asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with a backup that names no URLs, only a backup into a folder that the original has not used starts."""
    monkeypatch.setattr(source, "Origin", lambda *_: None)

    async def steps(cluster: Cluster) -> None:
        _, trial = await production(cluster, folder := tmp_path / "b"), await cluster.add()
        backup, replication = await paused(trial, folder, "one")
        assert "may still back up" in backup and "may still run this task" in replication
        assert await paused(trial, folder.rename(tmp_path / "moved"), "two") == [None, replication]

    run(tmp_path, steps)


@pytest.mark.parametrize("keep_last", [None, 1])
def test_a_copy_yields_when_its_original_comes_back(tmp_path: Path, keep_last: int | None) -> None:
    """The original was only stopped. The copy's task stops and marks its backups, although both were restored once."""

    async def steps(cluster: Cluster) -> None:
        retention = {"MinimumBackupCountToKeep": keep_last}
        node, id = await begin(cluster, task_to(folder := tmp_path / "b", RetentionPolicy=retention, **NEVER))
        await back_up(node, id)
        await node.server.databases.delete(["db"], hard=True)
        assert await paused(node, folder, LastFileNameToRestore=restore_points(Folder(folder))[0].file_name) == [None]
        await back_up(node, id)
        trial = await cluster.add()
        await node.stop()
        newest = restore_points(Folder(folder))[0].file_name
        assert await paused(trial, folder, LastFileNameToRestore=newest, StartOngoingTasks=True) == [None]
        assert (await back_up(trial, id))["Status"] == "Completed"
        await write(await node.start())
        assert (await back_up(node, id, is_full=bool(keep_last)))["Status"] == "Completed"
        assert "is a restored copy" in (await back_up(trial, id))["Result"]["Message"]
        assert [bool(each.doubt) for each in restore_points(Folder(folder))][:3] == [False, True, False]

    run(tmp_path, steps)


def test_a_backup_without_a_majority_is_in_doubt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is marked, skipped by default and restored by name. The next one with a majority is made although idle."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder := tmp_path / "b", **NEVER), 2)
        await back_up(node, id)
        await cluster.stop(other := cluster.nodes[1])
        await until(lambda: node.state.driver.is_cut_off)
        await write(node)
        await back_up(node, id, is_full=False)
        lone, sound = restore_points(Folder(folder))
        assert "majority" in lone.doubt
        with pytest.raises(InvalidArgument, match="in doubt"):
            files_to_restore(Folder(folder))
        said = await asyncio.to_thread(command, "restore", folder, tmp_path / "none", code=1)
        assert lone.file_name in said.stderr and sound.file_name in said.stderr
        assert "in doubt: its node was cut off" in (await asyncio.to_thread(command, "restore", folder)).stdout
        for name, asked, point in (("sound", sound.file_name, sound), ("named", lone.file_name, lone)):
            said = await asyncio.to_thread(command, "restore", asked, tmp_path / name, code=8)
            assert f"Restoring {point.file_name}" in said.stderr
        await back_up(node, id)
        cluster.nodes.append(await other.start())
        await until(lambda: not node.state.driver.is_cut_off)
        await back_up(node, id, is_full=False)
        assert chains(folder) == ["Afi", "Afi"] and restore_points(Folder(folder))[0].doubt is None
        read = backup_chains.read_summary  # files without `doubt` say nothing, but their chain has a mark
        monkeypatch.setattr(backup_chains, "read_summary", lambda *it: msgspec.structs.replace(read(*it), doubt=None))
        assert [bool(each.doubt) for each in restore_points(Folder(folder))] == [True, True, False, False]

    run(tmp_path, steps, rehab_after_seconds=60)


def test_a_backup_from_the_future_is_in_doubt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pynori.open(shop := tmp_path / "shop").close()
    with monkeypatch.context() as wrong:
        wrong.setattr(SystemClock, "now", lambda _: datetime.now(UTC) + timedelta(365))
        ahead = command("backup", shop, tmp_path / "b").stdout.strip()
    assert f"name its file: {ahead}" in command("restore", tmp_path / "b", tmp_path / "none", code=1).stderr
    later = command("backup", shop, tmp_path / "b").stdout.strip()
    said = command("restore", tmp_path / "b", tmp_path / "again", code=1).stderr
    assert "dated in the future" in said and f"not in doubt: {later}" in said
    with pytest.raises(InvalidArgument, match="dated in the future"):
        pynori.restore(tmp_path / "b", tmp_path / "again")
    pynori.restore(later, tmp_path / "again").close()
