"""The cluster remembers where a deletion has kept files, and does not take the silence of such a node for "no"."""

import asyncio
import json
import shutil

import pytest

from pynori.cluster.model import database_topology, strong
from pynori.errors import OperationFailed, Unavailable
from pynori.server.sharding import kept_folders
from tests.cluster.cluster_of_nodes import make_leader, run
from tests.cluster.test_checked_transactions import GOLDEN
from tests.cluster.test_checked_versions import (
    assert_checks_nothing,
    assert_checks_with_the_document,
    let_the_wait_end,
    replication_of,
)
from tests.cluster.test_unfilled_instances import api_of, opened_on, put, start_with_a_document
from tests.sharding.databases import EVENTUAL, Db, Refused
from tests.sharding.databases import put as put_command
from tests.strong.clusters import STRONG
from tests.waiting import until

SHARDED = {"Sharding": {"Shards": {"0": {"Members": ["B"]}}}}


async def keep_files_on_a(cluster):
    a, b, c = await start_with_a_document(cluster)
    await a.server.databases.delete(["db"], hard=False)
    await a.state.held_names.wait_for_creation("db")
    await make_leader(b, [a, c])
    await b.state.driver.read_barrier()
    return a, b, c


async def create(node, members, name="db", **fields):
    """Create a disabled database, which does not wait for the files of its members, and return its founders."""
    record = {"Disabled": True, "Topology": {"Members": list(members)}, **fields}
    await api_of(node).json("PUT", f"/admin/databases?name={name}", record, 201)
    return "".join(filter(node.state.records.topology(name).is_founder, members))


def lose_questions(asker, tag):
    """Let the questions for a folder that one node sends to another hang."""
    network = asker.server.sharding.network
    send = network.send

    def send_or_hang(instance, call, *arguments):
        is_lost = call == kept_folders.CALL and instance.node == tag
        return asyncio.Event().wait() if is_lost else send(instance, call, *arguments)

    network.send = send_or_hang


@pytest.mark.parametrize("returns", [True, False], ids=["returns", "is_removed"])
def test_an_empty_member_waits_for_a_holder_that_was_down_at_the_creation(tmp_path, returns):
    async def steps(cluster):
        a, b, _ = await keep_files_on_a(cluster)
        await cluster.stop(a)
        await create(b, "BA")
        await b.server.databases.set_disabled("db", False)
        await until(lambda: opened_on(b))
        await let_the_wait_end(b)
        await assert_checks_nothing(b)
        assert not b.state.files.kept_on("db")
        if returns:
            cluster.nodes.append(await a.start())
            await assert_checks_with_the_document(b)
            await assert_checks_with_the_document(a)
        else:
            await b.server.nodes.remove("A", force=True)
            await until(lambda: replication_of(b).completeness.is_complete)

    run(tmp_path, steps)


def test_a_holder_that_lagged_at_the_deletion_waits_for_the_other(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(c, [a, b])
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "B"]}}, 2)
        await until(lambda: opened_on(b))
        await cluster.stop(b)
        await put(a, "users/1", by="first")
        await a.server.databases.delete(["db"], hard=False)
        cluster.nodes.append(await b.start())
        await until(lambda: b.state.files.kept_on("db"))
        await a.state.held_names.wait_for_creation("db")
        await cluster.stop(a)
        assert await create(b, "BA") == ""
        await b.server.databases.set_disabled("db", False)
        await until(lambda: opened_on(b))
        await let_the_wait_end(b)
        await assert_checks_nothing(b)
        cluster.nodes.append(await a.start())
        await assert_checks_with_the_document(b)

    run(tmp_path, steps)


def test_a_node_that_hangs_holds_up_only_the_database_whose_files_it_has_kept(tmp_path):
    async def steps(cluster):
        _, b, _ = await keep_files_on_a(cluster)
        lose_questions(b, "A")
        assert await create(b, "ABC", "other") == "ABC"
        assert await create(b, "ABC") == ""

    run(tmp_path, steps)


def test_members_wait_although_the_proposer_knew_of_no_kept_files(tmp_path):
    async def steps(cluster):
        _, b, _ = await keep_files_on_a(cluster)
        with pytest.raises(OperationFailed, match="a strong one with several copies cannot merge"):
            await b.state.records.create({"DatabaseName": "db"}, 3)
        assert not b.state.records.has("db") and b.state.files.kept_on("db")
        await b.state.records.create({"DatabaseName": "db", "Settings": EVENTUAL}, 3)
        assert not b.state.records.topology("db").is_founder("B")

    run(tmp_path, steps)


def test_none_of_several_holders_is_a_founder(tmp_path):
    async def steps(cluster):
        a, _, _ = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "B"]}}, 2)
        await a.server.databases.delete(["db"], hard=False)
        assert a.state.files.kept_on("db").keys() == {"A", "B"}
        assert await create(a, "ABC") == ""

    run(tmp_path, steps)


def test_a_database_in_another_case_leaves_kept_files_and_their_note_alone(tmp_path):
    async def steps(cluster):
        a, b, _ = await keep_files_on_a(cluster)
        await cluster.stop(a)
        await create(b, "BAC", "DB", Settings=STRONG)
        await b.state.records.delete("DB", hard=True)
        assert b.state.files.kept_on("db").keys() == {"A"}
        await create(b, "A")  # clears the note
        cluster.nodes.append(await a.start())
        await until(lambda: not b.state.files.deletions("DB"))
        assert a.server.databases.files.exist("db")

    run(tmp_path, steps)


def test_a_pending_removal_elsewhere_does_not_choose_the_folder_to_remove(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(a, [b, c])
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)
        await a.server.databases.delete(["db"], hard=False)
        await cluster.stop(c)
        for members, name in (("BC", "db"), ("A", "DB")):
            await create(a, members, name, Settings=STRONG)
            await a.state.records.delete(name, hard=True)
        await until(lambda: a.state.files.deletions("db").keys() == {"C"})
        assert a.server.databases.files.exist("db")

    run(tmp_path, steps)


def test_a_write_that_the_deletion_overtakes_is_not_called_committed(tmp_path):
    def write(url):
        Db(url, "db").save(put_command("users/2", {}), TransactionMode="ClusterWide")

    async def steps(cluster):
        node, _ = await cluster.of(2)
        await node.server.databases.create({"DatabaseName": "db", "Settings": {strong.SETTING: strong.STRONG}}, 2)
        await node.state.records.update("db", lambda record: record.update(Settings=EVENTUAL))
        await until(lambda: node.server.databases.find("db").strong is None)
        propose_on = node.state.transactions.propose_on

        async def propose_and_delete(*arguments):
            index = await propose_on(*arguments)
            await node.state.records.delete("db", hard=False)
            return index

        node.state.transactions.propose_on = propose_and_delete
        with pytest.raises(Refused, match="deleted meanwhile"):
            await asyncio.to_thread(write, f"http://127.0.0.1:{node.port}")

    run(tmp_path, steps)


def test_a_folder_that_was_moved_away_makes_no_member_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(kept_folders, "RESPONSE_S_MAX", 60)

    async def steps(cluster):
        a, _, _ = await keep_files_on_a(cluster)
        shutil.move(a.server.databases.files.path("db"), tmp_path / "moved")
        assert await create(a, "AB") == "AB"

    run(tmp_path, steps)


def test_the_note_outlives_a_database_on_other_nodes_until_its_node_gets_an_instance(tmp_path):
    async def steps(cluster):
        _, b, _ = await keep_files_on_a(cluster)
        note = b.state.files.kept_on("db")
        assert await create(b, "BC") == "BC"
        assert b.state.files.kept_on("db") == note  # Stored creations must have the effect that they had.
        await b.server.databases.delete(["db"], hard=True)
        await b.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["B"]}}, 1)
        assert b.state.files.kept_on("db").keys() == {"A"}
        await b.server.databases.add_instance("db", "A", None)
        assert not b.state.files.kept_on("db")

    run(tmp_path, steps)


def test_an_added_instance_is_not_taken_for_kept_files_after_a_restart(tmp_path, monkeypatch):
    async def stay_silent(name):
        raise Unavailable("the cluster has no leader")

    async def steps(cluster):
        a, b, _ = await keep_files_on_a(cluster)
        await create(b, "B", Settings=EVENTUAL)
        await b.server.databases.set_disabled("db", False)
        monkeypatch.setattr(a.state.files, "made", stay_silent)
        await b.state.records.change_topology("db", lambda group: database_topology.add(group, "A"))
        await until(lambda: opened_on(a))
        await cluster.stop(a)
        cluster.nodes.append(await a.start())
        await until(lambda: opened_on(a) and not a.state.files.kept_on("db"))
        assert opened_on(a).database.get("users/1") is None
        assert len(list(a.server.databases.files.path("db").parent.glob("db.*.old"))) == 1

    run(tmp_path, steps)


def test_a_creation_that_fails_notes_the_files_of_the_other_members_again(tmp_path, monkeypatch):
    async def fail(*arguments, **options):
        raise OSError("the disk has failed")

    async def steps(cluster):
        _, b, _ = await keep_files_on_a(cluster)
        monkeypatch.setattr(b.server.databases.files, "open", fail)
        with pytest.raises(OSError, match="has failed"):
            await b.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["B", "A"]}}, 2)
        assert b.state.files.kept_on("db").keys() == {"A"}

    run(tmp_path, steps)


def test_the_folder_of_a_failed_take_over_is_not_passed_over_for_one_that_lagged(tmp_path, monkeypatch):
    async def fail(name, group, database):
        await database.close()
        raise OSError("the disk has failed")

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(a, [b, c])
        record, path = {"DatabaseName": "db", "Settings": STRONG}, "/admin/databases?name=db&replicationFactor=3"
        await api_of(a).json("PUT", path, record, 201)
        await until(lambda: opened_on(c))
        await cluster.stop(c)
        await api_of(a).json("PUT", "/databases/db/docs?id=users/1", {}, 201)
        await a.server.databases.delete(["db"], hard=False)
        cluster.nodes.append(await c.start())
        await until(lambda: c.state.files.kept_on("db") and a.server.sharding.network.is_reachable("C"))
        with monkeypatch.context() as patches:
            patches.setattr(a.server.databases, "serve", fail)
            await api_of(a).json("PUT", path, record, 500)
        refusal = await api_of(a).json("PUT", path, record, 500)
        assert "outdated files on node B, C" in refusal["Message"]
        await api_of(a).json("PUT", "/admin/databases?name=db", record | {"Topology": {"Members": ["A"]}}, 201)
        await api_of(a).json("GET", "/databases/db/docs?id=users/1")

    run(tmp_path, steps)


def test_a_removal_that_the_supervisor_finishes_notes_its_files_as_outdated(tmp_path):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "B"]}}, 2)
        await until(lambda: opened_on(b))
        await a.state.records.change_topology("db", lambda group: database_topology.leave(group, "B", True, True))
        await until(lambda: a.state.records.instances("db") == ["A"])
        assert a.state.files.outdated_on("db") == {"B"}

    run(tmp_path, steps)


def test_shards_are_refused_until_a_holder_that_is_down_has_been_removed(tmp_path):
    async def steps(cluster):
        a, b, _ = await keep_files_on_a(cluster)
        await cluster.stop(a)
        refusal = await api_of(b).json("PUT", "/admin/databases?name=db", SHARDED, 500)
        assert "node A may have kept" in refusal["Message"]
        await b.server.nodes.remove("A", force=True)
        await api_of(b).json("PUT", "/admin/databases?name=db", SHARDED, 201)

    run(tmp_path, steps)


def test_the_folders_of_a_removed_node_are_put_aside_unless_they_are_unmarked(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(a, [b, c])
        databases, folder = a.server.databases, c.directory / "Databases"
        for name, members in (("db", "C"), ("wanted", "C"), ("same", "CA")):
            record = {"DatabaseName": name, "Topology": {"Members": list(members)}, "Settings": EVENTUAL}
            await c.server.databases.create(record, 1)
            await api_of(c).json("PUT", f"/databases/{name}/docs?id=users/1", {}, 201)
        await until(lambda: opened_on(a, "same") and opened_on(a, "same").database.statistics().documents)
        await a.server.nodes.remove("C", force=True)
        await until(lambda: c.state.is_passive and not c.server.databases.open_databases())
        await until(lambda: not any(map(c.server.databases.has_turn, ("db", "wanted", "same"))))
        await c.stop()
        await c.start()
        await a.server.nodes.add(c.server.url)
        await until(lambda: c.state.records.has("same") and a.server.sharding.network.is_reachable("C"))
        (folder / "wanted" / "left-over").unlink()
        await databases.add_instance("same", "C", None)
        for name, members in (("db", "ABC"), ("wanted", "C")):
            await api_of(a).json("PUT", f"/admin/databases?name={name}", {"Topology": {"Members": list(members)}}, 201)
        await until(lambda: all(opened_on(c, name) for name in ("db", "wanted", "same")))
        await until(lambda: opened_on(c, "same").database.statistics().documents)
        assert [opened_on(c, name).database.statistics().documents for name in ("db", "wanted", "same")] == [0, 1, 1]
        assert sorted(path.name.split(".")[0] for path in folder.glob("*.old")) == ["db", "same"]
        assert not (folder / "same" / "left-over").exists()

    run(tmp_path, steps)


def test_the_golden_commands_note_files_and_do_not_forget_those_of_a_later_deletion(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        golden = json.loads(GOLDEN.read_text())
        await create(node, "A")
        index, _ = await node.state.driver.propose("database.delete", golden["database.delete"], 2)
        await node.state.driver.propose("database.forget_files", golden["database.forget_files"])
        assert node.state.files.kept_on("db") == {"A": index}

    run(tmp_path, steps)
