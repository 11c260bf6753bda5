"""Backup tasks of real servers, over HTTP. Their day passes when a test says so; their timers run as they are."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
import threading
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from pynori import limits
from pynori.backup import names
from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.http.connection import protocol
from pynori.http.core.access import Caller, Permission
from pynori.runtime.time import clock_watch
from pynori.runtime.time.clock import SystemClock
from pynori.security.keys import Key
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.http.conftest import Api
from tests.waiting import until

DEFINE, ONCE = "/databases/db/admin/periodic-backup", "/databases/db/admin/backup"
SERVER_WIDE = "/admin/configuration/server-wide"
WAIT_S = 60
Later = Callable[..., None]


@pytest.fixture(autouse=True)
def later(monkeypatch: pytest.MonkeyPatch) -> Later:
    """The servers' day begins at 00:05 tomorrow; `later(hours=1)` moves it on, as if the machine had slept."""
    now = datetime.now(UTC)
    shifts = [now.replace(hour=0, minute=5) + timedelta(1) - now]
    monkeypatch.setattr(SystemClock, "now", lambda _: sum(shifts, datetime.now(UTC)))
    monkeypatch.setattr(clock_watch, "suspended_ms", lambda: sum(shifts, timedelta()).total_seconds() * 1_000)
    monkeypatch.setattr(limits, "BACKUP_LOOK_MS", 10)
    return lambda **time: shifts.append(timedelta(**time))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "backups"


def task_to(folder: Path | str, **more: Any) -> dict[str, Any]:
    times = {"FullBackupFrequency": "@daily", "IncrementalBackupFrequency": "0 * * * *"}
    return {**times, "LocalSettings": {"FolderPath": str(folder)}, **more}


async def ask(node: Node, method: str, target: str, body: Any = None, status: int = 200) -> Any:
    return await Api(node.server, node.listener).json(method, target, body, status)


async def begin(cluster: Cluster, task: dict[str, Any], count: int = 1) -> tuple[Node, int]:
    node = (await cluster.of(count))[0]
    await node.server.databases.create({"DatabaseName": "db"}, count)
    await write(node)
    return node, (await ask(node, "POST", DEFINE, task))["TaskId"]


async def write(node: Node, id: str = "users/") -> None:
    await ask(node, "PUT", f"/databases/db/docs?id={id}", {}, 201)


async def settled(node: Node, task_id: int, database: str = "db") -> dict[str, Any]:
    """The task, once nothing runs or is due."""
    async with asyncio.timeout(WAIT_S):
        while True:
            task = await ask(node, "GET", f"/databases/{database}/task?type=Backup&key={task_id}")
            if not task["OnGoingBackup"] and task["NextBackup"]["TimeSpan"] != "00:00:00":
                return task
            await asyncio.sleep(0.01)


async def ended(node: Node, started: dict[str, Any]) -> dict[str, Any]:
    operations = node.server.databases.find("db").operations
    await until(lambda: operations.state(started["OperationId"])["Status"] != "InProgress", WAIT_S)
    return operations.state(started["OperationId"])


def chains(place: Path | Destination) -> list[str]:
    """Each chain as its node and the first letters of its files' kinds: "Afii"."""
    found = names.chains((Folder(place) if isinstance(place, Path) else place).files())
    return [chain.node_tag + "".join(file.kind[0] for file in chain.files) for chain in found]


def test_a_day_of_backups(tmp_path: Path, folder: Path, later: Later) -> None:
    """Chains begin full, skip hours without a change, outlive a restart, and begin anew when a file is gone."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder))
        assert (await settled(node, id))["NextBackup"]["DateTime"][11:19] == "01:00:00" and not folder.exists()
        for has_changed, expected in ((True, "Af"), (True, "Afi"), (False, "Afi")):
            if has_changed:
                await write(node)
            later(hours=1)
            await settled(node, id)
            assert chains(folder) == [expected]
        await write(node)
        await node.stop()
        later(hours=5)
        await settled(await node.start(), id)
        assert chains(folder) == ["Afii"]
        min(folder.glob("*/*incremental*")).unlink()
        for hours in (1, 24):
            later(hours=hours)
            await settled(node, id)
        assert chains(folder) == ["Afi", "Af", "Af"]
        told = (await ask(node, "GET", f"/periodic-backup/status?name=db&taskId={id}"))["Status"]["LocalBackup"]
        assert Path(told["BackupDirectory"], told["FileName"]).stat().st_size == told["SizeInBytes"]
        later(days=-400)
        await settled(node, id)
        assert len(chains(folder)) == 4, "a clock that was far ahead has stopped the backups"

    run(tmp_path, steps)


def test_retention_deletes_only_the_task_s_own(tmp_path: Path, folder: Path, later: Later, s3_settings) -> None:
    """In a folder and a bucket, old chains and what a kill has left go; backups by hand and other files stay."""

    async def steps(cluster: Cluster) -> None:
        task = task_to(folder, S3Settings=s3_settings, RetentionPolicy={"MinimumBackupCountToKeep": 2})
        node, id = await begin(cluster, task)
        await ended(node, await ask(node, "POST", ONCE, {**task, "BackupType": "Snapshot"}))
        for day in range(5):
            later(days=1)
            assert (await settled(node, id))["Error"] is None
            newest = max(folder.glob("*/*full-backup"))
            if day == 0:
                (note := newest.with_name("note.txt")).touch()
            elif day == 1:
                killed = newest.rename(f"{newest}.in-progress")
        assert chains(folder) == chains(Bucket(s3_settings)) == ["As", "Af", "Af"]
        assert list(note.parent.iterdir()) == [note] and not killed.parent.exists()

    run(tmp_path, steps)


def test_a_damaged_chain_pushes_no_sound_one_out(tmp_path: Path, folder: Path, later: Later) -> None:
    """It does not count, and goes when enough sound ones have followed."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder, RetentionPolicy={"MinimumBackupCountToKeep": 2}))
        for day, count in enumerate((1, 2, 3, 2)):
            later(days=1)
            await settled(node, id)
            assert len(chains(folder)) == count
            if day == 1:
                os.truncate(max(folder.glob("*/*full-backup")), 100)

    run(tmp_path, steps)


def test_retention_follows_the_task_as_it_is_now(tmp_path: Path, folder: Path) -> None:
    """A rule that changes while a backup runs counts at once, and a task that is switched off deletes nothing."""

    async def steps(cluster: Cluster) -> None:
        task = task_to(folder, RetentionPolicy={"MinimumBackupCountToKeep": 1})
        node, id = await begin(cluster, task)
        start = partial(ask, node, "POST", f"{ONCE}/database?taskId={id}")
        await ended(node, await start())
        async with node.server.databases.find("db").backups.turn:
            started = await start()
            await ask(node, "POST", DEFINE, task_to(folder, TaskId=id))
        await ended(node, started)
        await ask(node, "POST", DEFINE, task | {"TaskId": id, "Disabled": True})
        await ended(node, await start())
        assert chains(folder) == ["Af"] * 3

    run(tmp_path, steps)


def test_a_failed_deletion_stays_a_failure(tmp_path: Path, folder: Path, later: Later) -> None:
    """The next incremental backup does not hide it, and deletes the chain once that is possible."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder, RetentionPolicy={"MinimumBackupCountToKeep": 1}))
        later(hours=1)
        await settled(node, id)
        (obstacle := next(folder.iterdir()) / "folder.in-progress").mkdir()
        for hours in (24, 1):
            later(hours=hours)
            assert "expired backups were not deleted" in (await settled(node, id))["Error"]
        obstacle.rmdir()
        later(hours=1)
        assert (await settled(node, id))["Error"] is None and not obstacle.parent.exists()

    run(tmp_path, steps)


def test_a_task_that_moves_tries_its_new_place(tmp_path: Path, folder: Path, later: Later) -> None:
    """The backups of the old place do not vouch for the new one."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder))
        later(hours=1)
        await settled(node, id)
        (moved := tmp_path / "moved").touch()
        await ask(node, "POST", DEFINE, task_to(moved, TaskId=id))
        assert "is in the way" in (await settled(node, id))["Error"]
        moved.unlink()
        later(minutes=11)
        assert (await settled(node, id))["Error"] is None and chains(moved) == chains(folder) == ["Af"]

    run(tmp_path, steps)


def test_snapshot_settings(tmp_path: Path, folder: Path) -> None:
    """A snapshot without indexes is a full backup, and the result names the setting that has no effect."""
    settings = {"ExcludeIndexes": True, "CompressionLevel": "SmallestSize"}

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder, BackupType="Snapshot", SnapshotSettings=settings))
        state = await ended(node, await ask(node, "POST", f"{ONCE}/database?taskId={id}"))
        assert chains(folder) == ["Af"] and "'CompressionLevel'" in state["Result"]["Messages"][-1]

    run(tmp_path, steps)


def test_a_failure_is_told_and_tried_again(tmp_path: Path, folder: Path, later: Later, s3_settings, caplog) -> None:
    """A bucket that refuses leaves no gap in the folder. Health and metrics tell it, and nothing tells a secret."""

    async def steps(cluster: Cluster) -> None:
        key, wrong = Key.generate().text(), {**s3_settings, "AwsSecretKey": "a-wrong-secret"}
        task = task_to(folder, S3Settings=wrong, BackupEncryptionSettings={"Key": key})
        node, id = await begin(cluster, task)
        later(hours=1)
        failed, health = await settled(node, id), await ask(node, "GET", "/health")
        assert "403" in failed["Error"] and failed["Error"] in health["problems"][0]
        assert len(list(folder.glob("*/*encrypted-full-backup"))) == 1
        metrics = (await Api(node.server, node.listener).call("GET", "/metrics")).body.decode()
        failures = [line for line in metrics.splitlines() if line.startswith("pynori_backup_failures")]
        assert [line.endswith(" 0.0") for line in failures] == [True, False]
        told = json.dumps([failed, health]) + metrics + caplog.text
        assert not any(secret in told for secret in (key, wrong["AwsSecretKey"], wrong["AwsAccessKey"]))
        await ask(node, "POST", DEFINE, {**task, "TaskId": id, "S3Settings": s3_settings})
        later(minutes=11)
        assert (await settled(node, id))["Error"] is None
        assert chains(folder) == chains(Bucket(s3_settings)) == ["Af"]

    run(tmp_path, steps)


def test_backup_now_waits_for_a_scheduled_backup_and_makes_its_own(tmp_path: Path, later: Later, monkeypatch) -> None:
    may_write, write = threading.Event(), Folder.write

    def held_write(*arguments):
        assert may_write.wait(WAIT_S)
        return write(*arguments)

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(tmp_path / "backups"))
        monkeypatch.setattr(Folder, "write", held_write)
        later(hours=1)
        await until(lambda: node.server.backups.status("db", id).progress is not None, WAIT_S)
        command = [sys.executable, "-m", "pynori", "backup", "now", f"{node.server.url}/db"]
        process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
        try:
            assert b"is already running" in await process.stderr.readline()
        finally:
            may_write.set()
        await process.communicate()
        assert process.returncode == 0 and chains(tmp_path / "backups") == ["Af", "Af"]

    run(tmp_path, steps)


def test_a_backup_that_hangs_can_be_delayed_and_killed(tmp_path: Path, later: Later, s3_settings) -> None:
    """A delayed backup comes again, and a killed one alone is left out. Health tells of it, and the server stops."""

    async def steps(cluster: Cluster) -> None:
        bucket = {**s3_settings, "CustomServerUrl": f"http://127.0.0.1:{silent.getsockname()[1]}"}
        node, id = await begin(cluster, task_to("", LocalSettings=None, S3Settings=bucket))

        async def running(**time: int) -> int:
            later(**time)
            await until(lambda: node.server.backups.status("db", id).progress is not None, WAIT_S)
            return node.server.backups.status("db", id).progress.operation_id

        await running(hours=1)
        assert "already running" in (await ask(node, "POST", f"{ONCE}/database?taskId={id}", status=500))["Message"]
        await ask(node, "POST", f"/admin/backup-task/delay?database=db&taskId={id}&duration=00:25:00", status=204)
        assert (await settled(node, id))["NextBackup"]["DateTime"][11:15] == "01:3"
        node.server.databases.find("db").operations.kill(await running(minutes=30))
        assert (await settled(node, id))["NextBackup"]["DateTime"][11:16] == "02:00"
        stuck = await running(hours=1)
        assert not node.server.backups.problems()
        later(days=1)
        assert "has written nothing since" in (await ask(node, "GET", "/health"))["problems"][0]
        node.server.databases.find("db").operations.kill(stuck)
        await ended(node, {"OperationId": stuck})
        assert await running() != stuck

    with socket.create_server(("127.0.0.1", 0)) as silent:
        run(tmp_path, steps)


def test_another_member_stands_in(tmp_path: Path, folder: Path, later: Later) -> None:
    """Both members keep tombstones for the backup. Alone, the other one begins a chain that pushes none out."""

    async def steps(cluster: Cluster) -> None:
        first, id = await begin(cluster, task_to(folder, RetentionPolicy={"MinimumBackupCountToKeep": 1}), 2)
        second = cluster.nodes[1]
        opened = [node.server.databases.find("db") for node in cluster.nodes]
        await write(second, "gone")
        await opened[1].database.delete("gone")
        await write(second, "last")
        await until(lambda: all(each.replication.outgoing[0].accepted == each.database.last_etag for each in opened))
        assert [await each.database.tombstones.purge() for each in opened] == [0, 0]
        started = await ask(second, "POST", f"{ONCE}/database?taskId={id}")
        assert started["ResponsibleNode"] == "A" and (await ended(first, started))["Status"] == "Completed"
        await until(lambda: all(each.database.tombstones.etag_max for each in opened))
        assert [await each.database.tombstones.purge() for each in opened] == [1, 1]
        await cluster.stop(first)
        await until(lambda: second.state.driver.is_cut_off, WAIT_S)
        for _ in range(2):
            await write(second)
            later(hours=1)
            await settled(second, id)
        assert chains(folder) == ["Af", "Bfi"]
        first.settings["rotate_after_seconds"] = WAIT_S  # so it begins no backup by itself
        cluster.nodes.append(await first.start())
        await until(lambda: first.server.backups.status("db", id).node == "B", WAIT_S)
        await until(lambda: not first.state.gossip.clock_watch.doubt())  # retention waits for the clocks' comparison
        await ask(first, "POST", DEFINE, task_to(folder, TaskId=id, RetentionPolicy={"MinimumBackupCountToKeep": 2}))
        for kept in (["Af", "Bfi", "Af"], ["Af", "Af"]):
            await ended(first, await ask(first, "POST", f"{ONCE}/database?taskId={id}"))
            assert chains(folder) == kept

    run(tmp_path, steps, rotate_after_seconds=1, rehab_after_seconds=WAIT_S)


def test_a_task_for_all_databases(tmp_path: Path, folder: Path, later: Later) -> None:
    """It covers later and unloaded databases but no excluded one, and only the server-wide requests change it."""

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        await ask(node, "PUT", f"{SERVER_WIDE}/backup", task_to(folder, Name="all", ExcludedDatabases=["SKIPPED"]))
        (copy,) = node.state.records.get("db")["PeriodicBackups"]
        for name in ("later", "skipped"):
            await node.server.databases.create({"DatabaseName": name, "PeriodicBackups": [copy]}, 1)
        await node.server.databases.loading.look()
        assert (await ask(node, "GET", "/databases/db/tasks"))["OngoingTasks"]
        assert "db" in node.server.databases.unloaded
        later(hours=1)
        await until(lambda: chains(folder / "db") == chains(folder / "later") == ["Af"], WAIT_S)
        assert node.state.records.get("skipped")["PeriodicBackups"] == []
        await ask(node, "DELETE", f"/databases/db/admin/tasks?type=Backup&id={copy['TaskId']}", status=400)
        await ask(node, "POST", DEFINE, copy, 400)
        await ask(node, "POST", f"{SERVER_WIDE}/state?type=Backup&name=ALL&disable=true")
        assert node.state.records.get("db")["PeriodicBackups"] == [{**copy, "Disabled": True}]
        await ask(node, "DELETE", f"{SERVER_WIDE}/task?type=Backup&name=all")
        assert node.state.records.get("db")["PeriodicBackups"] == []

    run(tmp_path, steps, databases_loaded_max=1)


def test_what_cannot_work_is_refused(tmp_path: Path, folder: Path, dead_url: str) -> None:
    """The message names the cause. A task that is switched off is refused when it is switched on."""
    bucket = {"BucketName": "b", "CustomServerUrl": dead_url}
    cases = {
        "bad hour": {"FullBackupFrequency": "0 25 * * *"},
        "not a valid cron expression": {"FullBackupFrequency": "0 0 31 2 *"},
        "an IANA name": {"TimeZone": "Europe"},
        "must have a destination": {"LocalSettings": None},
        "absolute path": task_to("backups"),
        "data directory": task_to(tmp_path / "0" / "Databases"),
        "a script": {"LocalSettings": {"GetBackupConfigurationScript": {"Exec": "true"}}},
        "backups to Azure": {"AzureSettings": {"AccountName": "a"}},
        "must have AwsAccessKey": {"S3Settings": bucket},
        "AllowedDestinations": {"S3Settings": {**bucket, "AwsAccessKey": "k", "AwsSecretKey": "s"}},
        "base64": {"BackupEncryptionSettings": {"Key": "a password"}},
        "must have a 'Key'": {"BackupEncryptionSettings": {"EncryptionMode": "UseProvidedKey"}},
        "an encrypted database": {"BackupEncryptionSettings": {"EncryptionMode": "UseDatabaseKey"}},
        "a duration": {"RetentionPolicy": {"MinimumBackupAgeToKeep": 14}},
        "Backup, Snapshot": {"BackupType": "Full"},
    }

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder, Disabled=True, FtpSettings={"UserName": "u"}))
        for words, wrong in cases.items():
            assert words in (await ask(node, "POST", DEFINE, task_to(folder, **wrong), 400))["Message"]
        switch = f"/databases/db/admin/tasks/state?type=Backup&key={id}&disable=false"
        assert "backups to Ftp" in (await ask(node, "POST", switch, status=400))["Message"]

    run(tmp_path, steps, backup_destinations="Local")


def test_tasks_that_were_stored_unchecked(tmp_path: Path) -> None:
    """The first release stored any definition. The server starts, and names the task that cannot run."""
    stored = {
        "PeriodicBackups": [7, {}, {"TaskId": 0, "Name": "new"}, {"TaskId": 3, "Name": "old", "LocalSettings": 1}],
        "ExternalReplications": [{"TaskId": 4, "Name": "late", "DelayReplicationFor": 60}],
    }

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        await node.state.records.update("db", lambda record: record.update(stored))
        await node.stop()
        tasks = (await ask(await node.start(), "GET", "/databases/db/tasks"))["OngoingTasks"]
        assert [task["TaskName"] for task in tasks] == ["late", "old"]
        (problem,) = (await ask(node, "GET", "/health"))["problems"]
        assert "'old' cannot run: 'LocalSettings' must be an object" in problem
        assert b'name="old",task="3"} 0.0' in (await Api(node.server, node.listener).call("GET", "/metrics")).body

    run(tmp_path, steps, disk_free_warn_percent=0)


def test_no_stored_value_harms_the_server(tmp_path: Path, folder: Path, later: Later) -> None:
    """Whatever a field of a stored task holds, the database serves, tells of its tasks, and the sound one runs."""
    fields = (
        "TaskId", "Name", "Disabled", "MentorNode", "PinToMentorNode", "CreatedAt", "BackupType", "TimeZone",
        "FullBackupFrequency", "RetentionPolicy", "SnapshotSettings", "BackupEncryptionSettings", "LocalSettings",
    )  # fmt: skip
    values = (True, -1, "\0", "*/0 ² * * *", [{}], {"Key": 1, "FolderPath": [], "MinimumBackupAgeToKeep": {"a": 1}})
    odd = task_to(folder / "odd", Name="odd", CreatedAt=datetime.now(UTC).isoformat(), IncrementalBackupFrequency="")
    stored = [odd | {"TaskId": id, field: value} for id, (field, value) in enumerate(product(fields, values), 100)]

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder))
        await node.state.records.update("db", lambda record: record["PeriodicBackups"].extend(stored))
        await node.stop()
        later(hours=1)
        assert (await settled(await node.start(), id))["LastFullBackup"]
        await write(node)
        for path in ("/metrics", "/health", "/databases/db/tasks"):
            assert (await Api(node.server, node.listener).call("GET", path)).status == 200
        await ask(node, "DELETE", f"/databases/db/admin/tasks?type=Backup&id={stored[-1]['TaskId']}")
        assert not node.server.databases.problems()

    run(tmp_path, steps)


@pytest.mark.parametrize("has_root", [True, False])
def test_a_database_admin_keeps_to_the_database_s_folder(
    tmp_path: Path, folder: Path, dead_url: str, monkeypatch: pytest.MonkeyPatch, has_root: bool
) -> None:
    """Other folders, links to them, buckets and the operator's secrets are out of reach."""
    (folder / "db").mkdir(parents=True)
    (folder / "db" / "link").symlink_to(folder / "other")
    bucket = {"BucketName": "b", "CustomServerUrl": dead_url, "AwsAccessKey": "hidden", "AwsSecretKey": "hidden"}

    async def steps(cluster: Cluster) -> None:
        key = Key.generate().text()
        node, id = await begin(cluster, task_to(folder, S3Settings=bucket, BackupEncryptionSettings={"Key": key}))
        shared = (await ask(node, "PUT", f"{SERVER_WIDE}/backup", task_to(folder)))["RaftCommandIndex"]
        monkeypatch.setattr(protocol, "ANYBODY", Caller(Permission.READ, {"db": Permission.DATABASE_ADMIN}))
        others = [task_to(folder / path, Disabled=True) for path in ("", "db2", "db/../other", "db/link/x")]
        for route in (DEFINE, ONCE):
            for task in (*others, task_to("db", S3Settings=bucket)):
                await ask(node, "POST", route, task, 403)
            await ask(node, "POST", route, task_to(tmp_path), 400 if has_root else 403)
            await ask(node, "POST", route, task_to("db/nightly"), 200 if has_root else 403)
        await ask(node, "POST", f"{ONCE}/database?taskId={shared}", status=403)
        await ask(node, "GET", f"/periodic-backup/status?name=other&taskId={id}", status=403)
        await ask(node, "POST", f"/admin/backup-task/delay?database=other&taskId={id}&duration=01:00:00", status=403)
        told = json.dumps([await ask(node, "GET", f"/databases/db/{path}") for path in ("tasks", "admin/record")])
        assert "hidden" not in told and key not in told

    run(tmp_path, steps, backup_root=folder if has_root else None)
