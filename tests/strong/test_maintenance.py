"""Strong databases while nodes are replaced, stopped or short of space. The servers run in this process."""

import asyncio
import shutil

import pytest

from pynori import limits
from pynori.cluster.model.database_topology import leave
from tests.backup.test_tasks import DEFINE, ask, chains, ended, task_to
from tests.cluster.cluster_of_nodes import run
from tests.encrypted import KEY, MARKER, files_with
from tests.security.test_encrypted_server import MASTER
from tests.strong.clusters import STRONG
from tests.system.recovery.test_together import DB, command, create, lose, stored
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)


async def opened_on(node, name="db"):
    await until(lambda: node.server.databases.look_up(name)[0])
    return node.server.databases.find(name)


async def write(node, id):
    opened = await opened_on(node)
    await opened.database.put(id, f'{{"Text":"{MARKER}"}}'.encode())


async def wait_for_trim(node):
    """Wait until the log has no commit, so that a new member needs a copy."""
    instance = (await opened_on(node)).strong
    await until(lambda: (head := instance.head()) and head.trimmed == instance.member.position)


async def wait_for_voters(*nodes):
    number = (await opened_on(nodes[0])).strong.sequence.group_number

    async def are_voters():
        members = await nodes[0].server.strong.ask_members(number)
        return members and set(members.voters) == {node.state.driver.node_id for node in nodes}

    await until(are_voters)


async def add_instance(node, tag):
    await node.server.databases.add_instance("db", tag, None)
    await until(lambda: tag in node.topology()["Members"])


def test_two_copies_fail_over_with_a_witness_and_again_after_a_replacement(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "AB", Settings=STRONG)
        await write(a, "first")
        await wait_for_trim(a)
        new = await lose(cluster, a, b)
        await write(b, "second")
        await command(b, "cluster", "replace", "A", new.server.url)
        await wait_for_voters(new, b, c)
        await cluster.stop(b)
        await write(new, "third")
        assert stored(new, "first") and stored(new, "second")
        assert not (c.directory / "Databases/db").exists()

    run(tmp_path, steps)


def test_an_instance_that_becomes_the_witness_is_moved_under_load(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "AB", Settings=STRONG)
        ids = []
        moving = asyncio.ensure_future(command(b, "cluster", "spread", "--without", "A"))
        while not moving.done():
            ids.append(f"things/{len(ids)}")
            await write(b, ids[-1])
        await moving
        await until(lambda: sorted(b.state.records.instances("db")) == ["B", "C"])
        await cluster.stop(b)
        await write(c, "last")
        assert all(stored(c, id) for id in ids)

    run(tmp_path, steps)


def test_a_rehab_behind_the_trim_takes_a_copy_and_the_leads_spread_again(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "STRONG_BACKLOG_SIZE_BYTES_MAX", 0)

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        instances = []
        for name in ("db", "second", "third"):
            await a.server.databases.create({"DatabaseName": name, "Settings": STRONG}, 3)
            instances.append((await opened_on(a, name)).strong)

        def are_spread():
            return {instance.leader_tag for instance in instances} == set("ABC")

        await until(are_spread)
        await write(c, "first")
        old_id = (await opened_on(c)).database.id
        await c.stop()
        await write(a, "second")
        await wait_for_trim(a)
        await until(lambda: a.topology()["Rehabs"] == ["C"])
        await c.start()
        await until(lambda: "C" in a.topology()["Members"])
        assert stored(c, "second") and (await opened_on(c)).database.id != old_id
        assert not list(c.directory.glob("Databases/*.old"))
        await until(are_spread)

    run(tmp_path, steps, rotate_after_seconds=1, rehab_after_seconds=2)


def test_the_last_holder_of_a_write_is_not_removed_in_favour_of_an_emptied_member(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "REPAIR_HAND_OVER_MS", 200)

    async def steps(cluster):
        (a,) = await cluster.of(1)
        b = await cluster.add()
        await a.server.nodes.add(b.server.url, "B", is_watcher=True)  # The cluster keeps its majority without it.
        await create(a, "AB", Settings=STRONG)
        await write(b, "only")
        await wait_for_trim(b)
        await b.stop()
        await a.stop()
        shutil.rmtree(a.directory / "Databases/db")
        await a.start()
        await opened_on(a)
        order = {"DatabaseNames": ["db"], "HardDelete": True, "FromNodes": ["B"]}
        assert "that the running nodes lack" in (await ask(a, "DELETE", "/admin/databases", order, 500))["Message"]
        assert (await ask(a, "DELETE", "/admin/databases", order | {"Force": True}))["Losses"]
        await b.start()
        await until(lambda: list(b.directory.glob("Databases/db.*.old")))

    run(tmp_path, steps)


@pytest.mark.parametrize("settings", [STRONG, {}], ids=["strong", "eventual"])
def test_no_instance_is_deleted_in_favour_of_one_whose_files_have_just_vanished(tmp_path, monkeypatch, settings):
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 3_600_000)  # No periodic check comes in time.

    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB", Settings=settings)
        await write(a, "only")
        await until(lambda: stored(b, "only"))
        shutil.rmtree(a.directory / "Databases/db")
        await a.state.records.change_topology("db", lambda group: leave(group, "B", keeps_files=False, shrinks=True))
        await asyncio.sleep(10 * limits.REPORT_MS / 1_000)  # The supervisor has its chance to finish the removal.
        order = {"DatabaseNames": ["db"], "HardDelete": True, "FromNodes": ["B"]}
        assert "must stay" in (await ask(a, "DELETE", "/admin/databases", order, 500))["Message"]
        assert (b.directory / "Databases/db").exists()

    run(tmp_path, steps)


def test_the_copy_of_an_encrypted_database_leaves_no_plain_text(tmp_path, certificates):
    (master_key_path := tmp_path / "master.key").write_text(MASTER.text())

    async def steps(cluster):
        a, b = await cluster.of(2)
        await a.server.databases.keys.put("db", KEY, overwrite=False)
        await create(a, "A", Settings=STRONG, Encrypted=True)
        await write(a, "copied")
        await add_instance(a, "B")
        await write(b, "logged")
        assert stored(b, "copied")

    run(tmp_path, steps, master_key_path=master_key_path, **certificates.settings)
    assert files_with(tmp_path, MARKER.encode()) == []


def test_a_database_in_memory_is_copied(tmp_path):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "A", Settings=STRONG)
        await write(a, "copied")
        await add_instance(a, "B")
        await write(b, "logged")
        assert stored(b, "copied") and (await opened_on(b)).database.directory is None

    run(tmp_path, steps, run_in_memory=True)


def test_a_member_with_a_full_disk_steps_back_serves_nothing_stale_and_returns(tmp_path):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await create(a, "ABC", Settings=STRONG)
        await write(a, "first")
        await a.stop()
        a.settings = a.settings | {"disk_free_refuse_megabytes": 1 << 30, "disk_free_refuse_percent": 100}
        await a.start()
        await until(lambda: b.topology()["Rehabs"] == ["A"] and b.server.databases.find("db").strong.leader_tag == "B")
        await ask(b, "PUT", f"{DB}/docs?id=second", {}, 201)
        await ask(a, "GET", f"{DB}/docs?id=second", status=507)
        await a.stop()
        a.settings = b.settings
        await a.start()
        await until(lambda: "A" in b.topology()["Members"])
        assert stored(a, "second")

    run(tmp_path, steps, rotate_after_seconds=1)


@pytest.mark.parametrize("backup_type", ["Backup", "Snapshot"])
def test_a_backup_task_begins_a_new_chain_after_a_failover(tmp_path, backup_type):
    folder = tmp_path / "backups"

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "ABC", Settings=STRONG)
        leap_days = {"FullBackupFrequency": "7 3 29 2 *", "IncrementalBackupFrequency": "8 3 29 2 *"}
        task = task_to(folder, BackupType=backup_type, MentorNode="A", **leap_days)
        task_id = (await ask(a, "POST", DEFINE, task))["TaskId"]

        async def write_and_back_up(node, id):
            await write(c, id)
            started = await ask(node, "POST", f"{DB}/admin/backup/database?taskId={task_id}&isFullBackup=false")
            assert (await ended(node, started))["Status"] == "Completed"

        for id in "12":
            await write_and_back_up(a, id)
        await cluster.stop(a)
        await until(lambda: all(node.topology()["Rehabs"] == ["A"] for node in (b, c)))
        tag = (await ask(b, "GET", f"{DB}/task?type=Backup&key={task_id}"))["ResponsibleNode"]["NodeTag"]
        for id in "34":
            await write_and_back_up(b if tag == "B" else c, id)
        kind = "f" if backup_type == "Backup" else "s"
        assert chains(folder) == [f"A{kind}i", f"{tag}{kind}i"]

        for name, chain, ids in zip(("early", "late"), sorted(folder.iterdir()), ("12", "1234"), strict=True):
            await ask(b, "POST", "/admin/restore/database", {"DatabaseName": name, "BackupLocation": str(chain)})
            await opened_on(b, name)
            assert [id for id in "1234" if stored(b, id, name)] == list(ids)
        await until(lambda: b.server.databases.find("late").strong)
        await ask(b, "PUT", "/databases/late/docs?id=5", {}, 201)

    run(tmp_path, steps, rotate_after_seconds=1, rehab_after_seconds=2)
