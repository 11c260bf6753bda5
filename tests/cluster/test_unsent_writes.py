"""A kept folder with acknowledged writes that the members lack is never put aside, and none is merged unasked."""

import asyncio
import shutil
from operator import attrgetter

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli.main import cli
from pynori.cluster.commands import kept_files
from pynori.cluster.model import change_vectors, database_topology
from pynori.cluster.model.hand_over import Delete, Terms
from pynori.errors import DatabaseNotRelevant, OperationFailed, Unavailable
from pynori.replication.outgoing import INTERNAL
from pynori.server.databases import files
from pynori.server.parts.replication import NOT_IN_GROUP
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.documents.test_replication import with_two
from tests.system.recovery.test_slips import keys_of_problems
from tests.system.recovery.test_together import DB, command, create, stored
from tests.waiting import until


async def cut_off(a, c, monkeypatch):
    """End the reports and the links of node C, at a time when node A has all that C has reported."""
    monkeypatch.setattr(c.server.supervision, "_report", lambda: None)
    here, there = (node.server.databases.find("db").database for node in (a, c))
    reported = change_vectors.read(there.change_vector)
    await until(lambda: change_vectors.covers(change_vectors.read(here.change_vector), reported))
    await c.server.databases.find("db").replication.close()


async def remove_silent_node(cluster, monkeypatch, *, has_unsent_write=True):
    """Remove the instance of node C with its files kept while it is down. Return the nodes A and C, and its folder."""
    a, _, c = await cluster.of(3)
    await create(a, "AC")
    await ask(a, "PUT", f"{DB}/docs?id=shared", {}, 201)
    await until(lambda: stored(c, "shared") and "C" in a.state.records.topology("db").members)
    folder = c.server.databases.files.path("db")
    await cut_off(a, c, monkeypatch)
    if has_unsent_write:
        await ask(c, "PUT", f"{DB}/docs?id=own", {}, 201)
    await c.stop()
    await command(a, "database", "remove-node", "db", "C", "--keep-files")
    return a, c, folder


async def start_again(a, c):
    """Start node C, and wait until it knows all that node A has decided."""
    await c.start()
    await until(lambda: c.state.raft_index >= a.state.raft_index and a.server.sharding.network.is_reachable("C"))
    assert not stored(a, "own")


def refusal_on(node):
    return node.server.databases.failures().get("db", "")


def folders_put_aside(folder):
    return list(folder.parent.glob("db.*.old"))


def test_an_unsent_write_in_kept_files_is_reported_and_merged_only_on_request(tmp_path, monkeypatch):
    async def steps(cluster):
        a, c, folder = await remove_silent_node(cluster, monkeypatch)
        await start_again(a, c)
        await until(lambda: "unsent-writes" in keys_of_problems(c))
        assert "empty file `merge`" in await command(a, "database", "add-node", "db", "C", code=1)
        assert a.state.records.instances("db") == ["A"]
        (folder / "merge").touch()
        await command(a, "database", "add-node", "db", "C")
        await until(lambda: stored(a, "own") and stored(c, "own") and not a.state.files.kept_on("db"))
        assert "unsent-writes" not in keys_of_problems(c) and not folders_put_aside(folder)
        assert kept_files.COVERED_PREFIX + "db" not in a.state.tables["cluster"]
        assert not (folder / "merge").exists() and not (folder / "unsent").exists()

    run(tmp_path, steps)


@pytest.mark.parametrize("choice", ["merge", "move", "none is needed"])
def test_a_node_that_is_added_while_it_is_down_waits_for_a_choice(tmp_path, monkeypatch, choice):
    async def steps(cluster):
        a, c, folder = await remove_silent_node(cluster, monkeypatch, has_unsent_write=choice != "none is needed")
        await command(a, "database", "add-node", "db", "C")
        await start_again(a, c)
        if choice != "none is needed":
            await until(lambda: "may have writes" in refusal_on(c))
            assert not stored(a, "own")
        if choice == "merge":
            (folder / "merge").touch()
        elif choice == "move":
            shutil.move(folder, tmp_path / "moved")
        await until(lambda: not a.state.files.kept_on("db") and stored(c, "shared"))
        await until(lambda: bool(stored(a, "own")) is (choice == "merge"))
        assert len(folders_put_aside(folder)) == (choice == "none is needed")

    run(tmp_path, steps)


@pytest.mark.parametrize("flags", [[], ["--keep-files"]])
def test_a_member_takes_nothing_from_a_removed_instance_even_if_its_node_is_added_again(tmp_path, flags):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await until(lambda: "C" in a.state.records.topology("db").members and c.server.databases.look_up("db")[0])
        hello = {"kind": INTERNAL, **c.server.databases.find("db").replication._introduce()}
        await c.stop()
        await command(a, "database", "remove-node", "db", "C", *flags)
        with pytest.raises(Unavailable, match=NOT_IN_GROUP):
            a.server.databases.find("db").replication.accept(hello)
        await command(a, "database", "add-node", "db", "C")
        with pytest.raises(Unavailable, match=NOT_IN_GROUP):
            a.server.databases.find("db").replication.accept(hello)
        await c.start()
        await until(lambda: "C" in a.state.records.topology("db").members and not c.state.files.is_unmade("db"))
        await ask(c, "PUT", f"{DB}/docs?id=later", {}, 201)
        await until(lambda: stored(a, "later"))

    run(tmp_path, steps)


def test_rows_that_a_cluster_wide_deletion_has_derived_do_not_get_an_outdated_folder_merged(tmp_path, monkeypatch):
    def cluster_wide(change):
        return {"TransactionMode": "ClusterWide", "Commands": [change]}

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await ask(a, "PUT", f"{DB}/docs?id=d", {}, 201)
        await ask(a, "PUT", f"{DB}/attachments?id=d&name=f", {}, 201)
        await ask(a, "POST", f"{DB}/bulk_docs", cluster_wide({"Type": "PUT", "Id": "gone", "Document": {}}), 201)
        await until(lambda: stored(c, "d") and stored(c, "gone") and "C" in a.state.records.topology("db").members)
        await cut_off(a, c, monkeypatch)
        await ask(a, "POST", f"{DB}/bulk_docs", cluster_wide({"Type": "DELETE", "Id": "d"}), 201)
        await until(lambda: not stored(c, "d"))
        await c.stop()
        await command(a, "database", "remove-node", "db", "C", "--keep-files")
        await ask(a, "DELETE", f"{DB}/docs?id=gone", None, 204)
        await start_again(a, c)
        with pytest.raises(OperationFailed, match="may have writes"):
            await a.server.databases.add_instance("db", "C", None)
        assert not stored(a, "gone")

    run(tmp_path, steps)


def test_the_folder_of_an_addition_that_the_cluster_has_not_heard_of_is_not_that_of_the_next(tmp_path, monkeypatch):
    async def fail(name):
        raise Unavailable("there is no leader")

    async def steps(cluster):
        a, c, _ = await remove_silent_node(cluster, monkeypatch, has_unsent_write=False)
        await start_again(a, c)
        monkeypatch.setattr(c.state.files, "made", fail)
        monkeypatch.setattr(c.server.supervision, "_report", lambda: None)
        await a.state.records.change_topology("db", lambda topology: database_topology.add(topology, "C", None))
        await until(lambda: stored(c, "shared"))
        await c.server.databases.find("db").replication.close()
        await ask(c, "PUT", f"{DB}/docs?id=own", {}, 201)
        await c.stop()
        await command(a, "database", "remove-node", "db", "C", "--keep-files")
        await command(a, "database", "add-node", "db", "C")
        await start_again(a, c)
        await until(lambda: "may have writes" in refusal_on(c))

    run(tmp_path, steps)


@pytest.mark.parametrize(("has_unsent_write", "is_marked"), [(True, True), (True, False), (False, False)])
def test_the_folder_of_a_node_that_has_left_the_cluster_is_not_merged_unasked(
    tmp_path, monkeypatch, has_unsent_write, is_marked
):
    """Earlier releases have left no marks, and a full disk takes none."""

    async def steps(cluster):
        a, c, folder = await remove_silent_node(cluster, monkeypatch, has_unsent_write=has_unsent_write)
        await a.server.nodes.remove("C")
        await ask(a, "DELETE", f"{DB}/docs?id=shared", None, 204)
        await c.start()
        await until(lambda: c.state.is_passive and not c.server.databases.open_databases())
        await until(
            lambda: not c.state._is_moving and not c.state.driver.is_busy and not c.server.databases.has_turn("db")
        )
        if not is_marked:
            for mark in (folder / "left-over", *folder.glob("unsent"), *folder.glob("owner.*")):
                mark.unlink()
        await a.server.nodes.add(c.server.url)
        await until(lambda: c.state.records.has("db") and a.server.sharding.network.is_reachable("C"))
        if is_marked:
            await until(lambda: {"old-files/db", "unsent-writes"} & keys_of_problems(c))
        if has_unsent_write:
            with pytest.raises(OperationFailed, match="may have writes"):
                await a.server.databases.add_instance("db", "C", None)
            (folder / "merge").touch()
        await a.server.databases.add_instance("db", "C", None)
        await until(lambda: "C" in a.state.records.topology("db").members)
        await until(lambda: bool(stored(a, "own")) is has_unsent_write and not stored(c, "shared"))
        assert len(folders_put_aside(folder)) == (not has_unsent_write)

    run(tmp_path, steps)


def test_received_writes_that_no_heartbeat_has_reported_are_not_taken_for_unsent_ones(tmp_path):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await ask(a, "PUT", f"{DB}/docs?id=shared", {}, 201)
        await until(lambda: stored(c, "shared"))
        written = a.server.databases.find("db").database.get("shared").change_vector
        assert c.server.databases.find("db").database.change_vector != written
        await a.server.databases.set_disabled("db", True)
        await until(lambda: c.server.databases.look_up("db")[0] is None)
        async with c.server.databases.turn("db"):
            assert await c.server.databases.files.has_more("db", written) is False
            assert await c.server.databases.files.has_more("db", "")

    run(tmp_path, steps)


def test_unsent_writes_are_not_overwritten_by_the_copy_of_a_strong_database(tmp_path, monkeypatch):
    async def steps(cluster):
        a, c, folder = await remove_silent_node(cluster, monkeypatch)
        await start_again(a, c)
        await command(a, "database", "consistency", "db", "strong")
        await until(lambda: c.state.raft_index >= a.state.raft_index)
        with pytest.raises(OperationFailed, match=r"on node C may have writes that the members lack.*cannot merge"):
            await a.server.databases.add_instance("db", "C", None)
        assert a.state.records.instances("db") == ["A"]
        shutil.move(folder, tmp_path / "moved")
        await a.server.databases.add_instance("db", "C", None)
        await until(lambda: stored(c, "shared"))

    run(tmp_path, steps)


def test_files_that_an_earlier_release_has_kept_wait_for_a_choice(tmp_path, monkeypatch):
    def note_as_in_0_4(view, record, tag, covered):
        key = kept_files.PREFIX + record["DatabaseName"]
        view.put("cluster", key, {tag: abs(view.get("cluster", key)[tag])})

    async def steps(cluster):
        monkeypatch.setattr(kept_files, "note_covered", note_as_in_0_4)
        a, c, folder = await remove_silent_node(cluster, monkeypatch)
        await start_again(a, c)
        with pytest.raises(OperationFailed, match=r"may have writes.*move it out.*empty file `merge`"):
            await a.server.databases.add_instance("db", "C", None)
        (folder / "merge").touch()
        await a.server.databases.add_instance("db", "C", None)
        await until(lambda: stored(a, "own"))

    run(tmp_path, steps)


async def receive_all(receiver, sender):
    await receiver.apply(sender.outgoing(0, "", 100, limits.MIB).frame, sender.id, sender.last_etag, "")


async def send_without_link(sender, receiver):
    """Pass all changes from one node to another. A position that the sender has not published looks like a rollback."""
    source, target = (node.server.databases.find("db") for node in (sender, receiver))
    source.replication.lineage.publish(source.database.last_etag)
    await receive_all(target.database, source.database)


def test_a_received_conflict_is_not_taken_for_an_unsent_write():
    async def steps(here, there):
        for number, database in enumerate((here, there)):
            await database.put("d", b'{"n":%d}' % number)
        await receive_all(here, there)
        assert len(here.conflicts("d")) == 2
        assert files._has_items_beyond(here, there.change_vector) is True
        versions = ", ".join(version.change_vector for version in here.conflicts("d"))
        assert files._has_items_beyond(here, versions) is False
        await here.put("d", b"{}")
        assert files._has_items_beyond(here, versions) is True

    with_two(steps)


@pytest.mark.parametrize("keeps_files", [True, False])
def test_a_folder_with_a_forced_revision_in_doubt_is_neither_merged_nor_deleted(tmp_path, monkeypatch, keeps_files):
    async def force(node):
        await ask(node, "POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "ForceRevisionCreation", "Id": "d"}]}, 201)

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await until(lambda: "C" in a.state.records.topology("db").members and c.server.databases.look_up("db")[0])
        folder = c.server.databases.files.path("db")
        monkeypatch.setattr(c.server.supervision, "_report", lambda: None)
        await c.server.databases.find("db").replication.close()
        await ask(a, "PUT", f"{DB}/docs?id=d", {}, 201)
        await force(a)
        await send_without_link(a, c)
        await c.stop()
        await command(a, "database", "remove-node", "db", "C", *["--keep-files"] * keeps_files)
        await start_again(a, c)
        if keeps_files:
            with pytest.raises(OperationFailed, match="may have writes"):
                await a.server.databases.add_instance("db", "C", None)
        else:
            await until(lambda: folders_put_aside(folder))
        assert not (folder / "unsent").exists()

    run(tmp_path, steps)


@pytest.mark.parametrize("received", ["attachment", "cluster-wide write"])
def test_what_a_node_has_only_received_is_never_taken_for_an_unsent_write(tmp_path, received):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await until(lambda: "C" in a.state.records.topology("db").members and c.server.databases.look_up("db")[0])
        await c.server.databases.find("db").replication.close()
        here, there = (node.server.databases.find("db").database for node in (c, a))
        put = {"Type": "PUT", "Id": "d", "Document": {}}
        if received == "attachment":  # The receiver counts its size in notes of its own.
            await ask(a, "POST", f"{DB}/bulk_docs", {"Commands": [put]}, 201)
            await ask(a, "PUT", f"{DB}/attachments?id=d&name=f", {"a": "b" * 100_000}, 201)
            await ask(a, "POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "ForceRevisionCreation", "Id": "d"}]}, 201)
            await send_without_link(a, c)
        else:
            await ask(a, "POST", f"{DB}/bulk_docs", {"TransactionMode": "ClusterWide", "Commands": [put]}, 201)
        await until(lambda: stored(c, "d"))
        assert files._has_items_beyond(here, there.change_vector) is None
        await here.put("d", b'{"is_own":true}')
        assert files._has_items_beyond(here, there.change_vector) is True

    run(tmp_path, steps)


def test_an_unsent_deletion_is_not_purged_while_closed_files_are_read(tmp_path):
    async def steps(cluster):
        (a,) = await cluster.of(1)
        await create(a, "A")
        await ask(a, "PUT", f"{DB}/docs?id=d", {}, 201)
        await a.server.databases.set_disabled("db", True)
        await until(lambda: a.server.databases.look_up("db")[0] is None)
        node_files = a.server.databases.files
        async with a.server.databases.turn("db"):
            purgeable_etag = await node_files._read_closed(
                "db", node_files.path("db"), attrgetter("tombstones.etag_max")
            )
        assert purgeable_etag == 0

    run(tmp_path, steps)


def test_a_node_that_is_removed_and_added_while_it_has_the_files_open_puts_them_aside(tmp_path):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await ask(a, "PUT", f"{DB}/docs?id=shared", {}, 201)
        await until(lambda: stored(c, "shared") and "C" in a.state.records.topology("db").members)
        opened = c.server.databases.find("db")
        folder = c.server.databases.files.path("db")
        records = a.state.records
        async with c.server.databases.turn("db"):  # The node cannot close its instance meanwhile.
            covered = a.server.databases.find("db").database.change_vector
            step = Delete("A", covered, "any unsent writes")
            await records.remove_instance("db", records.topology("db"), "C", Terms(keeps_files=True), step, "", "")
            await records.change_topology("db", lambda topology: database_topology.add(topology, "C", None))
            await until(lambda: c.server.databases.files.awaits_decision("db"))
            assert c.server.databases.look_up("db")[0] is opened
        await until(lambda: not a.state.files.kept_on("db") and stored(c, "shared"))
        assert len(folders_put_aside(folder)) == 1 and c.server.databases.find("db").database.id != opened.database.id

    run(tmp_path, steps)


@pytest.mark.parametrize("is_running", [True, False])
def test_a_forced_removal_erases_no_write_that_the_instance_takes_afterwards(tmp_path, is_running):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await until(lambda: "C" in a.state.records.topology("db").members and c.server.databases.look_up("db")[0])
        folder = c.server.databases.files.path("db")
        database = c.server.databases.find("db").database
        await command(a, "database", "pause-replication", "db")
        await database.put("given up", b"{}")
        silent = frozenset() if is_running else frozenset("C")
        async with c.server.databases.turn("db"):  # The node cannot close its instance meanwhile.
            await a.server.databases.removal.remove("db", "C", Terms(force=True), silent)
            await database.put("later", b"{}")
        await until(lambda: not a.state.files.deletions("db"))
        (aside,) = folders_put_aside(folder)
        assert f"old-files/{aside.name}" in keys_of_problems(c) and not folder.exists()
        exported = await asyncio.to_thread(CliRunner().invoke, cli, ["export", "--folder", str(aside)])
        assert '"later"' in exported.output

    run(tmp_path, steps)


@pytest.mark.parametrize("consistency", ["eventual", "strong"])
@pytest.mark.parametrize("subcommand", ["remove-node", "repair"])
def test_force_does_not_erase_a_folder_that_was_refused(tmp_path, monkeypatch, subcommand, consistency):
    async def steps(cluster):
        a, c, folder = await remove_silent_node(cluster, monkeypatch)
        if consistency == "strong":  # The conversion waits until node C has confirmed its removal.
            await start_again(a, c)
            await command(a, "database", "consistency", "db", consistency)
            await c.stop()
        await command(a, "database", "add-node", "db", "C")
        await start_again(a, c)
        await until(lambda: "may have writes" in refusal_on(c))
        await command(a, "database", subcommand, "db", "C", "--force")
        await until(lambda: folders_put_aside(folder))
        assert not stored(a, "own")

    run(tmp_path, steps)


def test_a_late_report_of_made_files_does_not_stand_for_a_later_addition(tmp_path):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "A")
        await c.stop()
        await command(a, "database", "add-node", "db", "C")
        first_addition = a.state.tables["creating"]["db"]["added"]["C"]
        await command(a, "database", "remove-node", "db", "C")
        await command(a, "database", "add-node", "db", "C")
        fields = {"name": "db", "group": a.state.records.group_id("db"), "node": "C", "addition": first_addition}
        await a.state.driver.propose("database.created", fields, 2)
        assert a.state.files.unmade_on("db") == ["C"]

    run(tmp_path, steps)


def test_an_instance_takes_no_write_between_its_hand_over_and_its_closing(tmp_path):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "AC")
        await until(lambda: "C" in a.state.records.topology("db").members and c.server.databases.look_up("db")[0])
        records = a.state.records
        await records.change_topology("db", lambda topology: database_topology.leave(topology, "C", False, True))
        await until(lambda: (opened := c.server.databases.look_up("db")[0]) and opened.is_sealed)
        async with c.server.databases.turn("db"):  # The node cannot close its instance meanwhile.
            await a.server.databases.removal.remove("db", "C", Terms())
            await until(lambda: not c.state.records.is_here("db"))
            with pytest.raises(DatabaseNotRelevant):
                c.server.databases.find("db")

    run(tmp_path, steps)


def test_a_refused_folder_is_named_by_a_repair_and_keeps_no_other_database_from_spreading(tmp_path, monkeypatch):
    async def steps(cluster):
        a, c, _ = await remove_silent_node(cluster, monkeypatch)
        await command(a, "database", "add-node", "db", "C")
        await start_again(a, c)
        await until(lambda: "may have writes" in refusal_on(c))
        assert "empty file `merge`" in await command(a, "database", "repair", "db", "C", code=1)
        await create(a, "AB", "other")
        for name in ("db", "other"):
            await command(a, "database", "set-replication-factor", name, "3")
        assert "empty file `merge`" in await command(a, "cluster", "spread", code=1)
        assert sorted(a.state.records.instances("other")) == ["A", "B", "C"]

    run(tmp_path, steps)
