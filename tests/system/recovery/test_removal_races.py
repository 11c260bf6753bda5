"""Removals beside a node that responds but is of no use, and removals that meet other changes, lose nothing."""

import json
import threading

import pytest

from pynori import limits
from pynori.cluster.consensus.store import Store
from pynori.cluster.model import database_topology, topology
from pynori.cluster.model.hand_over import CopyReport, Delete, LastCopy, Survey, Terms, Wait, next_step
from pynori.cluster.recovery import peer_notes
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.state import roll_call
from pynori.errors import DiskFull, OperationFailed, OutcomeNotKnown
from pynori.replication import forks
from tests.cluster.cluster_of_nodes import make_leader, run
from tests.system.recovery.test_slips import GOLDEN
from tests.system.recovery.test_together import command, create, stored
from tests.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)


def test_a_node_that_responds_but_stores_nothing_counts_for_no_majority(tmp_path, monkeypatch):
    """This holds even before the node has noticed that its disk hangs."""
    monkeypatch.setattr(roll_call, "STORE_WAIT_MS", 200)
    responds, write = threading.Event(), Store.write

    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(a, [b, c])

        def hanging_write(store, work):
            assert store is not c.state.store or responds.wait(120)
            write(store, work)

        monkeypatch.setattr(Store, "write", hanging_write)
        try:
            for subcommand in ("remove", "demote"):
                assert "C does not respond or cannot vote" in await command(a, "cluster", subcommand, "B", code=1)
        finally:
            responds.set()
        c.state.driver.is_forked = True
        assert "C does not respond or cannot vote" in await command(a, "cluster", "remove", "B", "--dry-run", code=1)
        assert len(topology.urls(a.state.topology, topology.MEMBER)) == 3

    run(tmp_path, steps)


@pytest.mark.parametrize("own_vector", ["A:50-AAAAAAAAAAAAAAAAAAAAAA", None])
def test_force_does_not_count_on_an_old_copy(own_vector):
    group = database_topology.new(["A", "B"], ("", ""), False)
    paused = database_topology.with_paused(group, [database_topology.ALL_NODES])

    def forced(known, is_recovering):
        reports = {"A": CopyReport(vector=own_vector), "B": CopyReport(vector="", is_recovering=is_recovering)}
        return next_step(Survey("db", known, False, reports), "A", Terms(force=True), None, is_late=True)

    assert isinstance(forced(paused, False), Delete)
    with pytest.raises(OperationFailed, match=r"only complete copy|must stay"):
        forced(paused, True)
    if own_vector is not None:
        assert isinstance(forced(group, True), Wait)


def test_a_disabled_instance_that_was_rolled_back_with_its_file_system_is_not_reported_as_complete(tmp_path):
    """Its folder's mark fits, so only the high-water mark shows that it lacks writes which it has sent."""

    async def steps(cluster):
        node, _ = await cluster.of(2)
        await create(node, "AB")
        databases = node.server.databases
        database = databases.find("db").database
        folder, last_etag = database.directory, database.last_etag
        await databases.set_disabled("db", True)
        assert not (await databases.removal.reports.survey("db")).reports["A"].is_recovering
        HighWater(folder, node.state.records.group_id("db")).note(last_etag + 100)
        assert (await databases.removal.reports.survey("db")).reports["A"].is_recovering

    run(tmp_path, steps)


def test_an_instance_reports_that_it_recovers_whether_it_is_open_or_disabled(tmp_path):
    async def steps(cluster):
        node, _ = await cluster.of(2)
        await create(node, "AB")
        await command(node, "database", "pause-replication", "db")
        await until(lambda: not node.server.databases.find("db").replication.incoming)
        databases = node.server.databases
        await databases.find("db").replication.lineage.begin_recovery()
        assert (await databases.removal.reports.survey("db")).reports["A"].is_recovering
        await databases.set_disabled("db", True)
        assert (await databases.removal.reports.survey("db")).reports["A"].is_recovering

    run(tmp_path, steps)


def test_the_removal_of_an_only_node_spares_an_instance_that_is_added_meanwhile(tmp_path, monkeypatch):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "A")
        await a.server.databases.find("db").database.put("first", b"{}")
        delete = a.state.records.delete

        async def add_and_delete(*arguments, **options):
            await a.state.records.change_topology("db", lambda known: database_topology.add(known, "B"))
            return await delete(*arguments, **options)

        monkeypatch.setattr(a.state.records, "delete", add_and_delete)
        try:
            await a.server.databases.delete(["db"], True, ["A"])
        except LastCopy:
            assert stored(a, "first")
        await until(lambda: stored(b, "first"))

    run(tmp_path, steps)


def test_a_removal_that_fails_late_says_which_instances_are_gone(tmp_path, monkeypatch):
    async def was_behind(*arguments):
        return True  # A request that has changed nothing would now be run again.

    async def refuse(*arguments):
        raise OperationFailed("the change was refused")

    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB")
        monkeypatch.setattr(a.server.nodes, "_change", refuse)
        monkeypatch.setattr(a.server.databases, "catch_up", was_behind)
        assert "refused. Node B has left the group of db" in await command(a, "cluster", "remove", "B", code=1)

    run(tmp_path, steps)


def test_a_retired_instance_in_memory_refuses_the_writes_of_running_requests(tmp_path):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await create(a, "AB")
        await a.state.decisions.suspend(True)
        await until(lambda: b.server.databases.look_up("db")[0])
        opened, before = b.server.databases.find("db"), a.state.records.topology("db")
        await b.state.records.change_topology("db", lambda known: database_topology.leave(known, "B", False, True))
        await until(lambda: opened.has_final_vector)
        with pytest.raises(DiskFull, match="is being removed"):
            await opened.database.put("late", b"{}")
        await b.state.records.change_topology("db", lambda known: database_topology.stay(known, "B", before))
        await opened.database.put("again", b"{}")
        await command(a, "database", "remove-node", "db", "B")
        assert stored(a, "again")

    run(tmp_path, steps, run_in_memory=True)


def test_a_removal_keeps_the_fields_that_it_kept_in_stored_logs():
    known = database_topology.Topology(json.loads(GOLDEN.read_text())["topology"])
    assert list(known.leaving) == ["C"] and known.silent == ["B"]
    for order in ("CA", "AB", "BC"):
        changed = database_topology.remove(database_topology.remove(known, order[0]), order[1])
        assert (changed.stored["Leaving"], changed.silent) == (known.stored["Leaving"], known.silent)
        assert not changed.leaving
    assert "Leaving" not in database_topology.hand_over(known, "C", "A", True).stored


def test_the_golden_notes_are_read_as_they_were_written(tmp_path):
    golden = json.loads(GOLDEN.read_text())
    (tmp_path / "peers.json").write_text(json.dumps(golden["peers.json"]))
    assert peer_notes.read_notes(tmp_path, 5) == peer_notes.PeerNotes(5, frozenset({7}))
    assert peer_notes.read_notes(tmp_path, 6) == peer_notes.PeerNotes(6)

    async def steps(cluster):
        node = await cluster.add()
        await create(node, "A")
        database, trusted = node.server.databases.find("db").database, golden["trusted"]
        batch = database.batch()
        batch.set_position(trusted["position"].format(id=database.id), trusted["stored"])
        await database.submit(batch)
        assert forks.trusted_etags(database, [database.id], "C") == {database.id: trusted["etag"]}

    run(tmp_path, steps)


def test_a_node_that_is_removed_while_it_adds_another_gives_up(tmp_path):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        new, nodes = await cluster.add(), b.server.nodes

        async def remove_b_meanwhile(url):
            await command(a, "cluster", "remove", "B")
            await until(lambda: b.state.is_passive)

        nodes.admit = remove_b_meanwhile
        with pytest.raises(OperationFailed, match="removed from its cluster meanwhile"):
            await nodes.add(new.server.url)
        assert b.state.is_passive and new.state.is_passive

    run(tmp_path, steps)


@pytest.mark.parametrize("request_kind", ["remove", "demote"])
def test_a_node_that_is_removed_during_a_request_reports_no_success(tmp_path, monkeypatch, request_kind):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        nodes = b.server.nodes
        change_membership = nodes._change

        async def remove_b_meanwhile(*arguments):
            await command(a, "cluster", "remove", "B")
            await until(lambda: b.state.is_passive)
            await change_membership(*arguments)

        monkeypatch.setattr(nodes, "_change", remove_b_meanwhile)
        with pytest.raises(OutcomeNotKnown, match="removed from its cluster"):
            await (nodes.remove("C") if request_kind == "remove" else nodes.set_role("C", topology.WATCHER))
        with pytest.raises(OutcomeNotKnown):
            await nodes.wait_for_removal("C")
        assert await nodes.wait_for_removal("B") == 0
        assert "C" in topology.urls(a.state.topology, topology.MEMBER)

    run(tmp_path, steps)


def test_a_node_that_was_removed_before_really_leaves_its_next_cluster(tmp_path):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await command(a, "cluster", "remove", "B")
        await until(lambda: b.state.is_passive)
        new = await cluster.add()
        await command(b, "cluster", "resume-voting")
        await b.server.nodes.add(new.server.url)
        await until(lambda: len(topology.urls(new.state.topology, topology.MEMBER)) == 2)
        await b.server.nodes.remove(b.state.node_tag)
        await until(lambda: list(topology.urls(new.state.topology).values()) == [new.server.url])

    run(tmp_path, steps)


def test_a_demotion_that_is_overtaken_by_a_removal_does_not_add_the_node_again(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await make_leader(a, [b, c])
        guard = topology.Guard(["A", "B", "C"])
        demotion = topology.role_change("C", topology.nodes(a.state.topology)["C"], topology.WATCHER, guard)
        await a.server.nodes.remove("C")
        index = a.state.raft_index
        a.state.driver.propose_change(demotion)
        await create(a, "AB")
        assert a.state.raft_index >= index + 2
        assert sorted(topology.nodes(a.state.topology)) == ["A", "B"] and len(a.state.driver.membership.members()) == 2

    run(tmp_path, steps)
