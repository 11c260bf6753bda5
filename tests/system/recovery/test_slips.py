"""Tests that an operator's mistakes in removing nodes and instances lose nothing.

A removal that comes too early, together with another or beside a dead node must wait or be refused, and `--force`
must name what it gives up. A level is the version of the cluster's command set that a node understands.
"""

import asyncio
import contextlib
import itertools
import json
import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

import pynori
from pynori import limits
from pynori.cli import cluster as cluster_commands
from pynori.cli import database as database_commands
from pynori.cli import files, maintenance
from pynori.cli.main import cli
from pynori.cluster.model import database_topology, topology
from pynori.cluster.state.roll_call import RollCall
from pynori.errors import OperationFailed, Unavailable
from pynori.http.handlers import maintenance as handlers
from pynori.protocol.hello import PROTOCOL
from pynori.server.databases.removal import Removal
from pynori.server.parts import replication_health
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import roles, run
from tests.system.recovery.test_together import DB, command, create, stored
from tests.waiting import until

GOLDEN = Path(__file__).parents[2] / "compat" / "levels" / "4.json"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)


async def write_apart(node, nodes, id):
    """Store a document on a node whose replication is paused."""
    await command(node, "database", "pause-replication", "db", "--node", node.state.node_tag)
    await until(lambda: all("PausedReplication" in other.topology() for other in nodes))
    await ask(node, "PUT", f"{DB}/docs?id={id}", {}, 201)


def keys_of_problems(node):
    """Return the keys of the problems that a node currently reports, such as "unsent-writes"."""
    return {problem.key for problem in node.server.problems()}


def test_an_instance_under_writes_hands_over_all_of_them(tmp_path):
    """A removed instance first hands over every acknowledged write."""
    written = []

    async def write(node, writer):
        with contextlib.suppress(AssertionError):
            for number in itertools.count():
                await ask(node, "PUT", f"{DB}/docs?id={writer}/{number}", {}, 201)
                written.append(f"{writer}/{number}")

    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "BA")
        await a.state.decisions.suspend(True)  # It might finish the removal first, with its own command.
        writers = asyncio.gather(*(write(b, writer) for writer in range(4)))
        await until(lambda: len(written) > 20)
        await command(a, "database", "remove-node", "db", "B")
        await writers
        assert [id for id in written if not stored(a, id)] == []
        await until(lambda: not (b.directory / "Databases/db").exists())
        assert a.topology()["ReplicationFactor"] == 1

    run(tmp_path, steps)


def test_a_connected_node_that_misses_one_question_still_hands_over(tmp_path):
    def miss_next(node, operation):
        accept = node.server.channels[operation]

        def miss(hello):
            node.server.channels[operation] = accept
            raise Unavailable("busy")

        node.server.channels[operation] = miss

    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB")
        miss_next(b, "identity")
        assert (await RollCall.take(a.state)).live == ["A", "B"]
        miss_next(b, "copy")
        assert "given up" not in await command(a, "database", "remove-node", "db", "B")
        assert "node A has all that it had" in await command(a, "cluster", "decisions")

    run(tmp_path, steps)


def test_unsent_writes_stop_every_command_until_they_are_given_up(tmp_path):
    async def steps(cluster):
        a, _, c = nodes = await cluster.of(3)
        await create(a, "ABC")
        await write_apart(c, nodes, "own")
        before = a.topology()
        for words in (("database", "remove-node", "db"), ("database", "repair", "db"), ("cluster", "remove")):
            for flags in ((), ("--dry-run",)):
                assert "node C has writes to db that no other member has" in await command(
                    a, *words, "C", *flags, code=1
                )
            preview = await command(a, *words, "C", "--force", "--dry-run")
            assert "would lose the writes to db that only node C has" in preview
        assert "replication is paused" in await command(a, "cluster", "drain", "C", code=1)
        await ask(a, "POST", "/admin/databases/topology/modify?name=db", {"Members": ["A", "B"]}, 500)
        assert "would delete db on node A, B, C" in await command(a, "database", "delete", "db", "--dry-run")
        assert a.topology() == before and stored(c, "own") and not topology.drained(a.state.topology)
        said = await command(a, "database", "remove-node", "db", "C", "--force")
        assert "given up: the writes to db that only node C has" in said
        assert "gives up the writes" in await command(a, "cluster", "decisions")

    run(tmp_path, steps)


def test_the_last_complete_copy_stays_whatever_is_forced(tmp_path):
    async def steps(cluster):
        a, _, c = nodes = await cluster.of(3)
        await create(a, "ABC")
        await ask(a, "PUT", f"{DB}/docs?id=first", {}, 201)
        await until(lambda: all(stored(node, "first") for node in nodes))
        repairs = (ask(node, "POST", "/admin/databases/repair?name=db&force=true") for node in nodes)
        await asyncio.gather(*repairs, return_exceptions=True)
        await until(lambda: len(a.topology()["Members"]) == 3 and all(stored(node, "first") for node in nodes), 60)

        await create(a, "A", "one")
        await ask(a, "PUT", "/databases/one/docs?id=first", {}, 201)
        await cluster.stop(c)
        await until(lambda: "C" in a.state.away() and a.state.leader_tag in ("A", "B"))
        await command(a, "database", "add-node", "one", "C")
        said = await command(a, "database", "remove-node", "one", "A", "--force", code=1)
        assert "node A has the only complete copy of one" in said and stored(a, "first", "one")

    run(tmp_path, steps)


def test_the_files_of_a_silent_node_keep_its_writes(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await create(a, "ABC")
        await until(lambda: c.server.databases.look_up("db")[0] is not None)
        monkeypatch.setattr(c.server.supervision, "_report", lambda: None)
        await c.server.databases.find("db").replication.close()
        await ask(c, "PUT", f"{DB}/docs?id=own", {}, 201)
        await c.stop()
        output = await command(a, "database", "remove-node", "db", "C")
        assert "which stay in its files" in output and "will delete its files" not in output
        assert "deletes its files only if the members have all its writes" in output
        await c.start()
        await until(lambda: "unsent-writes" in keys_of_problems(c))
        await until(lambda: c.state.files.deleted_here("db") is None)
        await c.stop()
        await c.start()
        assert "unsent-writes" in keys_of_problems(c)
        assert "empty file `merge`" in await command(a, "database", "add-node", "db", "C", code=1)
        assert not stored(b, "own")
        (c.server.databases.files.path("db") / "merge").touch()
        await command(a, "database", "add-node", "db", "C")
        await until(lambda: stored(b, "own") and stored(c, "own") and "unsent-writes" not in keys_of_problems(c), 60)
        assert not c.server.databases.files.has_unsent_writes("db")

    run(tmp_path, steps)


def test_a_node_leaves_neither_with_a_database_nor_with_the_majority(tmp_path, monkeypatch):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "ABC")
        await create(a, "B", "Crm")
        assert "node B has the only complete copy of Crm" in await command(a, "cluster", "remove", "B", code=1)
        for module in (cluster_commands, database_commands):
            monkeypatch.setattr(module, "is_at_terminal", lambda: True)
        assert "gives up the only complete copy of Crm" in await command(a, "cluster", "remove", "B", "--force", code=1)
        assert "has the only copy of Crm" in await command(a, "database", "remove-node", "Crm", "B", code=1)
        assert "nothing was changed" in await command(a, "database", "delete", "Crm", code=1)
        assert "was deleted" in await command(a, "database", "delete", "Crm", "--yes")

        await cluster.stop(c)
        for words in (("remove", "B"), ("remove", "B", "--force"), ("demote", "B"), ("demote", "B", "--dry-run")):
            assert "no majority, because node C does not respond" in await command(a, "cluster", *words, code=1)
        await command(a, "cluster", "remove", "C")
        assert a.topology()["ReplicationFactor"] == 3 and "copies" in keys_of_problems(a)
        await command(a, "database", "set-replication-factor", "db", "2")
        assert "copies" not in keys_of_problems(a)

    run(tmp_path, steps)


def test_the_golden_removals_are_applied_as_they_were_written(tmp_path):
    """A guard that does not hold any more stops the change on every node."""
    golden = json.loads(GOLDEN.read_text())

    async def steps(cluster):
        a, b, _ = nodes = await cluster.of(3)
        await create(a, "ABC")
        node_id = topology.nodes(a.state.topology)["C"]["id"]

        async def propose_removal(context):
            change = topology.removal("C", node_id, topology.Guard(**context["guard"]))
            assert json.loads(change.context) == context | {"protocol": PROTOCOL}
            a.state.driver.propose_change(change)
            await a.state.decisions.suspend(False)  # an entry after it
            await asyncio.gather(*(node.state.wait_for_index(a.state.raft_index) for node in nodes[:2]))

        for context in golden["refused"]:
            await propose_removal(context)
            assert all("C" in roles(node, "Members") for node in (a, b))
        fields = golden["database.remove_instance"] | {"expected_index": a.topology()["Stamp"]["Index"]}
        with pytest.raises(OperationFailed, match="must stay"):
            await a.state.driver.propose("database.remove_instance", fields | {"keeper": "C"})
        await a.state.driver.propose("database.remove_instance", fields)
        await propose_removal(golden["applied"])
        assert "C" not in roles(b, "Members")

        fields = golden["database.delete"] | {"expected_index": a.topology()["Stamp"]["Index"]}
        await a.state.driver.propose("database.delete", fields, 3)
        assert not a.state.records.has("db")

    run(tmp_path, steps)


def test_a_replacement_that_cannot_join_leaves_the_lost_node_in_the_cluster(tmp_path):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "ABC")
        used, empty = await cluster.add(), await cluster.add()
        await cluster.stop(c)
        await until(lambda: "C" in a.state.away())
        await create(used, "A", "own")
        assert "must have no databases" in await command(a, "cluster", "replace", "C", used.server.url, code=1)
        assert "would replace node C" in await command(a, "cluster", "replace", "C", empty.server.url, "--dry-run")
        assert roles(a, "Members")["C"] == c.server.url

    run(tmp_path, steps)


def test_a_repair_that_is_passed_on_responds_when_the_asked_node_knows_of_the_new_instance(tmp_path, monkeypatch):
    """A node that is behind would otherwise tell the command that no copy is under way."""

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AB")
        await c.state.wait_for_index(a.state.raft_index)
        transport, relay, relayed_index = c.state.driver.transport, handlers.relay, []

        async def relay_unheard(*arguments):
            with monkeypatch.context() as deaf:
                deaf.setattr(transport, "_receive", lambda message: None)
                body = await relay(*arguments)
            relayed_index.append(a.state.raft_index)
            return body

        monkeypatch.setattr(handlers, "relay", relay_unheard)
        await ask(c, "POST", "/admin/databases/on-node?name=db&node=A&action=repair")
        assert c.state.raft_index >= relayed_index[0]

    run(tmp_path, steps, election_timeout_ms=1_500)


def test_one_forwarded_port_reaches_every_instance(tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "_is_reached", lambda address, tag: False)
    (disk := tmp_path / "disk").mkdir()

    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB")
        await ask(b, "PUT", f"{DB}/docs?id=own", {}, 201)
        assert "node B has made a checkpoint" in await command(a, "database", "checkpoint", "db")
        await command(a, "database", "move-journals", "db", str(disk), "--node", "B")
        assert (b.directory / "Databases/db/journals").is_symlink()
        await command(a, "database", "repair", "db", "B")
        assert stored(b, "own") and not list(disk.iterdir())
        await command(a, "cluster", "suspend")
        assert "suspended" in keys_of_problems(a)

    run(tmp_path, steps)


@pytest.mark.parametrize("words", [("compact",), ("check",), ("query", "from Orders")])
def test_root_does_not_open_the_folder_of_another_user(tmp_path, monkeypatch, words):
    pynori.open(folder := tmp_path / "db").close()
    if os.geteuid() == 0:
        os.chown(folder / "data.pynori", 1_234, -1)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    result = CliRunner().invoke(cli, [words[0], str(folder), *words[1:]])
    assert result.exit_code == 1 and "sudo -u" in result.output, result.output
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_flag=os.ST_RDONLY))
    files.require_owner(folder)


def test_the_last_node_leads_when_its_leader_has_left(tmp_path):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB")
        await command(b, "cluster", "remove", "A")
        await until(lambda: b.state.driver.is_leader)
        await create(b, "B", "later")

    run(tmp_path, steps)


def test_a_removal_that_stands_still_is_a_problem_and_its_losses_are_named(tmp_path, monkeypatch):
    """Also those that the preview has not foreseen. The removed node can report its health at every moment."""

    async def foresee_nothing(*arguments):
        return ""

    async def steps(cluster):
        a, b = nodes = await cluster.of(2)
        await create(a, "AB")
        task = {"Name": "nightly", "FullBackupFrequency": "0 3 1 1 *", "LocalSettings": {"FolderPath": str(tmp_path)}}
        await ask(b, "POST", f"{DB}/admin/periodic-backup", task)
        await write_apart(b, nodes, "own")
        await a.state.records.change_topology("db", lambda known: database_topology.leave(known, "B", True, False))
        assert "hand-over/B" not in keys_of_problems(a)
        monkeypatch.setattr(replication_health, "HAND_OVER_EXPECTED_MS", 0)
        assert "hand-over/B" in keys_of_problems(a)

        write_mark, looks = b.state.recovery.mark_folder, []

        async def look_and_write_mark():
            looks.append(b.server.problems())
            await write_mark()

        monkeypatch.setattr(b.state.recovery, "mark_folder", look_and_write_mark)
        monkeypatch.setattr(Removal, "preview", foresee_nothing)
        said = await command(a, "cluster", "remove", "B", "--force")
        assert "given up: the writes to db that only node B has" in said
        await until(lambda: looks and "hand-over/B" not in keys_of_problems(a))

    run(tmp_path, steps)
