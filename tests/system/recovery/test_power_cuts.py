"""After a power cut, two nodes of three that are told to go on rewrite nothing, but notice a rollback.

In a rollback, a node's files are replaced by an older copy. A database that notices this takes a new id, so an
unchanged id shows that its files were trusted.
"""

import asyncio
import shutil
from types import SimpleNamespace

import pytest

from pynori import limits
from pynori.cluster.consensus.vote_guard import UNCONFIRMED_TERMS
from pynori.cluster.recovery import folder_marks, state_recovery
from pynori.cluster.recovery.high_water import HighWater
from pynori.runtime.reporting.problems import Severity
from pynori.server import health
from pynori.server.databases import new_ids
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_old_copies import are_equal, roll_back, take_copy, told
from tests.system.keyvalue import in_process
from tests.system.recovery.test_identity import with_a_document
from tests.system.recovery.test_slips import keys_of_problems
from tests.system.recovery.test_together import DB, command, stored
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REBOOT_PEERS_WAIT_MS", 120_000)


def reboot_machines(monkeypatch):
    """Make nodes that start from now on see a reboot: a new boot id, and no high-water marks left in memory."""
    monkeypatch.setattr(folder_marks, "boot_id", lambda folder: "another boot")
    monkeypatch.setattr(HighWater, "read", lambda _: None)


def go_on(*nodes):
    """Do what `pynori cluster resume-voting` does on nodes that wait after a reboot."""
    for node in nodes:
        assert node.state.recovery.resume_voting()


def id_at(node):
    """Return the id of the node's instance of the database `db`."""
    return node.server.databases.find("db").database.id


def links_of(node):
    return [link for link in node.server.databases.find("db").replication.outgoing if link.is_connected]


def test_two_nodes_of_three_keep_their_files_and_serve(tmp_path, monkeypatch):
    keys = {b"key-%d" % number: b"value" for number in range(20)}

    async def steps(cluster):
        a, b, c = nodes = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db"}, 3)
        await a.server.databases.find("db").database.put("first", b"{}")
        await a.put(keys)
        await in_process.settled(a)
        await until(lambda: all(stored(node, "first") for node in nodes))
        ids = [id_at(a), id_at(b)]
        for node in (c, a, b):
            await cluster.stop(node)
        reboot_machines(monkeypatch)
        await cluster.start(a)
        await cluster.start(b)
        go_on(a, b)
        await until(lambda: stored(a, "first") and stored(b, "first") and a.state.leader_tag, 60)
        await until(lambda: a.kv.is_ready() and b.kv.is_ready(), 60)
        assert await b.get(keys) == keys
        assert all(status.term > UNCONFIRMED_TERMS for node in (a, b) for status in node.statuses() if status.term)
        assert [id_at(a), id_at(b)] == ids and "old-copy" not in keys_of_problems(a) | keys_of_problems(b)
        await a.server.databases.find("db").database.put("meanwhile", b"{}")
        await until(lambda: stored(b, "meanwhile"))
        await cluster.start(c)
        await until(lambda: stored(c, "meanwhile"))
        await until(lambda: all(len(links_of(node)) == 2 for node in (a, b)))
        assert [id_at(a), id_at(b)] == ids and not c.state.driver.is_forked

    in_process.run(tmp_path, steps)


def test_a_restart_does_not_lift_the_guards_that_a_reboot_has_given_the_shards(tmp_path, monkeypatch):
    """Only the shards see the reboot, as when the cluster's state has caught up and they still wait for a replica."""
    boot_id = folder_marks.boot_id

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await a.put({b"key": b"value"})
        await in_process.settled(a)
        await until(b.replicas)
        folder = b.kv.folder
        await cluster.stop(c)
        await cluster.stop(b)
        monkeypatch.setattr(folder_marks, "boot_id", lambda path: "another boot" if path == folder else boot_id(path))
        await cluster.start(b)
        await until(b.kv.shards_in_doubt)
        await cluster.stop(b)
        await cluster.start(b)
        await until(lambda: b.kv.folder)
        assert b.kv.shards_in_doubt()

        await cluster.start(c)
        await until(lambda: folder_marks.read_mark(folder).origin is folder_marks.Origin.SAME)
        assert not b.kv.shards_in_doubt()

    in_process.run(tmp_path, steps)


def test_a_running_node_vouches_for_the_shards_of_a_rebooted_one(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await a.put({b"key": b"value"})
        await in_process.settled(a)
        await until(b.replicas)
        folder = b.kv.folder
        await cluster.stop(c)
        await until(a.state.recovery.absences.marks)
        (mark,) = a.state.recovery.absences.marks()
        await until(lambda: b.state.driver.applied_index >= mark[2])
        await cluster.stop(b)
        reboot_machines(monkeypatch)
        await cluster.start(b)
        await until(lambda: folder_marks.read_mark(folder).origin is folder_marks.Origin.SAME)
        assert await b.get([b"key"]) == {b"key": b"value"}

    in_process.run(tmp_path, steps)


def test_rebooted_nodes_wait_for_the_missing_one(tmp_path, monkeypatch):
    """The other two wait for it, and warn once they stop waiting."""

    async def steps(cluster):
        a, b, c = await with_a_document(cluster)
        await cluster.stop(c)
        await asyncio.gather(a.stop(), b.stop())
        reboot_machines(monkeypatch)
        await asyncio.gather(a.start(), b.start())
        await until(lambda: a.state.driver.transport.calls_from(b.state.driver.node_id))
        await until(lambda: a.state.away() == ["C"] and a.server.databases.files.copies.checking)
        assert not a.state.recovery.trusts_rebooted_files and health.ready(a.server)[0] == 503
        assert "decisions have stopped" in await command(a, "cluster", "status")

        await asyncio.gather(a.stop(), b.stop())
        monkeypatch.setattr(limits, "REBOOT_PEERS_WAIT_MS", 0)
        await asyncio.gather(a.start(), b.start())
        await until(lambda: all("Node C may have later" in str(node.server.databases.problems()) for node in (a, b)))
        assert a.state.driver.resume_voting() and a.state.driver.term > UNCONFIRMED_TERMS

    run(tmp_path, steps)


def test_nodes_that_trust_power_cuts_wait_for_nobody(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_a_document(cluster)
        ids = [id_at(a), id_at(b)]
        await cluster.stop(c)
        await asyncio.gather(a.stop(), b.stop())
        reboot_machines(monkeypatch)
        await asyncio.gather(a.start(), b.start())
        await until(lambda: stored(a, "first") and stored(b, "first") and a.state.leader_tag)
        assert [id_at(a), id_at(b)] == ids

    run(tmp_path, steps, trust_power_cuts=True)


def test_a_restart_keeps_the_proof_of_a_rollback_that_the_disk_has_refused_to_store(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        owner, applied_index = str(b.state.driver.node_id), b.state.driver.applied_index
        for node in (a, b, c):
            await cluster.stop(node)
        HighWater(b.directory / "System", owner).note(applied_index + 100)
        monkeypatch.setattr(state_recovery, "write_mark", lambda folder, is_old: None)
        for _ in range(2):
            await b.start()
            assert b.state.driver.guard.is_active
            await b.stop()

    run(tmp_path, steps)


def test_a_rollback_is_noticed_in_a_power_cut_and_waits_for_space(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await with_a_document(cluster)
        copy, old_id = await take_copy(cluster, b), id_at(b)
        await ask(b, "PUT", f"{DB}/docs?id=later", {}, 201)
        await until(lambda: stored(a, "later"))
        await cluster.stop(c)
        await a.stop()
        await roll_back(cluster, b, copy)
        reboot_machines(monkeypatch)
        monkeypatch.setattr(new_ids, "disk_usage", lambda path: SimpleNamespace(free=1_000))
        cluster.nodes.append(b)
        await asyncio.gather(a.start(), b.start())
        go_on(a, b)
        await until(lambda: "needs a new id" in b.server.databases.failures().get("db", ""), 60)
        monkeypatch.setattr(new_ids, "disk_usage", shutil.disk_usage)
        await until(lambda: stored(b, "later"), 60)
        assert id_at(b) != old_id

    run(tmp_path, steps)


@pytest.mark.parametrize("new_count", (1, 9))
def test_a_rollback_that_only_a_dead_node_knows_of_is_found_when_that_returns(tmp_path, monkeypatch, new_count):
    """Both histories are kept, whether or not the new one has outgrown the forgotten one, and across a restart."""
    forgotten, new = [f"forgotten/{n}" for n in range(5)], [f"new/{n}" for n in range(new_count)]

    async def write(node, ids, witness):
        for id in ids:
            await ask(node, "PUT", f"{DB}/docs?id={id}", {}, 201)
        await until(lambda: stored(witness, ids[-1]))

    async def steps(cluster):
        a, b, c = nodes = await with_a_document(cluster)
        await until(lambda: not any(node.state.tables["creating"] for node in nodes))
        await a.stop()
        copy, old_id = await take_copy(cluster, b), id_at(b)
        await write(b, forgotten, c)
        await until(lambda: b.state.driver.is_leader or c.state.driver.is_leader)
        await c.state.compare_exchange.put("db", "key", 0, b"1")
        await c.stop()
        await roll_back(cluster, b, copy)
        reboot_machines(monkeypatch)
        cluster.nodes.append(b)
        await asyncio.gather(a.start(), b.start())
        go_on(a, b)
        await until(lambda: stored(a, "first") and stored(b, "first") and a.state.leader_tag)
        await a.state.driver.read_barrier()
        await write(b, new, a)
        await b.stop()
        await b.start()
        await until(lambda: stored(b, "first"))
        assert id_at(b) == old_id

        await c.start()
        await until(lambda: all(stored(node, id) for node in nodes for id in forgotten + new))
        await until(lambda: told(b) == [Severity.HINT] and Severity.CRITICAL in told(c))
        await until(lambda: are_equal(b))
        assert id_at(b) != old_id

    run(tmp_path, steps)


@pytest.mark.parametrize("new_count", (1, 9))
def test_keys_that_a_hidden_rollback_has_lost_are_reported_when_their_node_returns(tmp_path, monkeypatch, new_count):
    """This holds whether or not the shard's new log has outgrown the forgotten one."""

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await a.put({b"key": b"first"})
        await in_process.settled(a)
        await until(lambda: all(node.replicas() for node in (a, b, c)))
        await cluster.stop(a)
        await cluster.stop(b)
        copy = shutil.copytree(b.directory, tmp_path / "copy")
        await cluster.start(b)
        await until(b.kv.is_ready)
        for _ in range(5):
            await c.put({b"key": b"forgotten"})
        await cluster.stop(c)
        await cluster.stop(b)
        shutil.rmtree(copy / "System")
        shutil.copytree(b.directory / "System", copy / "System")  # so that the cluster's state shows no loss
        await cluster.start(b)
        await roll_back(cluster, b, copy)
        reboot_machines(monkeypatch)
        await cluster.start(a, b)
        go_on(a, b)
        await until(lambda: a.kv.is_ready() and b.kv.is_ready())
        for _ in range(new_count):
            await a.put({b"key": b"new"})

        await cluster.start(c)
        await until(lambda: "shards-lost-writes" in c.problems())
        assert await a.get([b"key"]) == {b"key": b"new"}

    in_process.run(tmp_path, steps)
