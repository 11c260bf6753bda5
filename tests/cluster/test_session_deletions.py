"""A cluster-wide session cannot write what another has deleted, in whichever order a node learns of the deletion."""

import asyncio
import json
import shutil
from contextlib import closing

import pytest
from pynori_core.documents import EMPTY_FRAME, add_frame, compare_vectors

from pynori import errors
from pynori.replication.missed_deletions import apply_missed_deletions
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_checked_versions import (
    USERS,
    apply_transactions,
    authors_of,
    converge,
    delete_overwriting,
    pause,
    pause_all,
    session_write,
    write_at,
)
from tests.http.conftest import Api
from tests.replication.test_links import database, is_accepted, is_linked, put
from tests.waiting import until

DELETION = {"Type": "DELETE"}
UPDATE = {"Type": "PUT", "Document": {"by": "session", **USERS}}


async def create_database(cluster, resolves=False):
    nodes = await cluster.of(2)
    record = {"DatabaseName": "db", "ConflictSolverConfig": {"ResolveToLatest": resolves}}
    await nodes[0].server.databases.create(record, 2)
    await until(lambda: all(is_linked(node, 1) for node in nodes))
    return nodes


async def save(node, command, loaded_version):
    commands = [command | {"Id": "users/1", "OriginalChangeVector": loaded_version}]
    body = {"Commands": commands, "TransactionMode": "ClusterWide"}
    return await Api(node.server, node.listener).call("POST", "/databases/db/bulk_docs", body)


async def assert_refused(node, loaded_version):
    for command in (DELETION, UPDATE):
        response = await save(node, command, loaded_version)
        assert response.status == 409
        assert "was deleted after it had been loaded" in json.loads(response.body)["Message"]


def test_a_node_that_never_had_the_document_refuses(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        pause_all(nodes)
        version = await put(a, "users/1", by="first", **USERS)
        assert (await save(a, DELETION, version)).status == 201
        await assert_refused(b, version)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("resolves", [False, True], ids=["conflict", "resolved"])
def test_a_node_refuses_that_got_the_tombstone_before_the_transaction(tmp_path, resolves):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster, resolves)
        pause(a)
        version = await put(a, "users/1", by="first", **USERS)
        async with a.server.databases.find("db").transactions.standing_still():
            await delete_overwriting(b, "users/1")
            await apply_transactions([b])
            await until(lambda: is_accepted(b))
            await until(lambda: authors_of(a, "users/1") == ([] if resolves else ["deletion", "first"]))
        await assert_refused(a, version)
        await converge(nodes)
        for node in nodes:
            await assert_refused(node, version)

    run(tmp_path, steps)


def test_a_node_refuses_that_got_the_document_after_the_transaction(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        pause_all(nodes)
        version = await put(a, "users/1", by="first", **USERS)
        async with a.server.databases.find("db").transactions.standing_still():
            await delete_overwriting(b, "users/1")
            await apply_transactions([b])
            pause(a, False)
            await until(lambda: database(b).conflict_count)
            await assert_refused(b, version)

    run(tmp_path, steps)


def test_a_deletion_from_before_the_load_is_no_obstacle(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        await delete_overwriting(a, "users/1")
        await converge(nodes)
        pause_all(nodes)
        version = await put(a, "users/1", by="later", **USERS)
        assert (await save(b, UPDATE, version)).status == 201
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["session"]] * 2

    run(tmp_path, steps)


async def purge_at(node, nodes):
    await apply_transactions(nodes)
    await put(node, "users/2")
    await converge(nodes)
    await until(lambda: len({database(each).change_vector for each in nodes}) == 1)
    await database(node).tombstones.purge()
    with closing(database(node).snapshot()) as snapshot:
        assert snapshot.newest("users/1") is None


@pytest.mark.parametrize("was_deleted_before", [False, True])
def test_a_node_refuses_that_has_purged_the_tombstone(tmp_path, was_deleted_before):
    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        if was_deleted_before:
            await delete_overwriting(a, "users/1")
            await converge(nodes)
        version = await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        assert (await save(a, DELETION, version)).status == 201
        await purge_at(a, nodes)
        await assert_refused(a, version)

    run(tmp_path, steps)


def test_a_deletion_that_the_author_of_the_document_has_purged_is_no_obstacle(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        await delete_overwriting(a, "users/1")
        await purge_at(a, nodes)
        pause_all(nodes)
        version = await put(a, "users/1", by="later", **USERS)
        assert (await save(b, UPDATE, version)).status == 201

    run(tmp_path, steps)


def test_a_guard_that_was_deleted_does_not_match_a_document_from_after_the_purge(tmp_path):
    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        assert (await save(a, UPDATE, None)).status == 201
        version = database(a).head("users/1").change_vector
        assert (await save(a, DELETION, version)).status == 201
        await purge_at(a, nodes)
        await put(a, "users/1", by="later", **USERS)
        response = await save(a, UPDATE, version)
        assert response.status == 409
        (violation,) = json.loads(response.body)["ConcurrencyViolations"]
        assert violation["Expected"] > violation["Actual"] == 0
        assert authors_of(a, "users/1") == ["later"]

    run(tmp_path, steps)


def test_a_guard_that_has_outlasted_its_tombstone_can_be_deleted(tmp_path):
    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        assert (await save(a, UPDATE, None)).status == 201
        await database(a).delete("users/1")
        for node in nodes:
            await purge_at(node, nodes)
        version = await put(a, "users/1", by="later", **USERS)
        refusal = await save(a, UPDATE, version)
        (violation,) = json.loads(refusal.body)["ConcurrencyViolations"]
        path = f"/databases/db/cmpxchg?key=rvn-atomic/users/1&index={violation['Actual']}"
        assert (await Api(a.server, a.listener).json("DELETE", path))["Successful"]
        assert (await save(a, UPDATE, version)).status == 201

    run(tmp_path, steps)


@pytest.mark.parametrize("is_update", [False, True], ids=["created", "updated"])
@pytest.mark.parametrize(("is_at_author", "is_loaded"), [(True, True), (False, True), (True, False)])
def test_a_deleted_version_that_arrives_late_makes_no_conflict(tmp_path, is_at_author, is_loaded, is_update):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        if is_update:
            await put(a, "users/1", by="first", **USERS)
            await converge(nodes)
        pause_all(nodes)
        version = await put(a, "users/1", by="last", **USERS)
        in_flight = await asyncio.to_thread(database(a).outgoing, 0, "", 100, 10_000)
        assert (await save(a if is_at_author else b, DELETION, version if is_loaded else None)).status == 201
        await apply_transactions(nodes)
        batch = database(b).batch()
        add_frame(batch, in_flight.frame, "")
        await database(b).apply_batch(batch)
        assert authors_of(b, "users/1") == []
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2

    run(tmp_path, steps)


def foreign_vector(numbers, etag=1):
    return ", ".join(f"X:{etag}-{number:021d}A" for number in numbers)


@pytest.mark.parametrize(("database_count", "document_count"), [(252, 1), (60, 192)])
def test_a_deletion_is_applied_in_a_database_with_a_long_vector(tmp_path, database_count, document_count):
    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        batch = database(a).batch()
        batch.put("users/1", b'{"by": "first"}', source_change_vector=foreign_vector(range(document_count)))
        await database(a).submit(batch)
        await converge(nodes)
        batch = database(a).batch()
        add_frame(batch, EMPTY_FRAME, foreign_vector(range(1_000, 1_000 + database_count)))
        await database(a).apply_batch(batch)
        assert (await save(a, DELETION, None)).status == 201
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2

    run(tmp_path, steps)


def test_an_instance_that_two_checked_versions_name_counts_once(tmp_path):
    """The database's vector covers the version of the first document, but not that of the second."""

    def write_both(db):
        db.collection("Users").put_many([{"key": f"users/{number}", "by": "checked"} for number in (1, 2)], id="key")

    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        pause_all(nodes)
        batch = database(a).batch()
        for etag in (1, 2):
            version = foreign_vector(range(200), etag)
            batch.put(f"users/{etag}", json.dumps(USERS).encode(), source_change_vector=version)
        await database(a).submit(batch)
        batch = database(a).batch()
        add_frame(batch, EMPTY_FRAME, foreign_vector(range(200)))
        await database(a).apply_batch(batch)
        await write_at(a, write_both)
        await converge(nodes)
        assert [authors_of(node, id) for node in nodes for id in ("users/1", "users/2")] == [["checked"]] * 4

    run(tmp_path, steps)


@pytest.mark.parametrize("sink_count", [0, 3])
def test_a_write_whose_checked_vector_would_not_fit_blocks_no_later_one(tmp_path, sink_count):
    """A `SINK` entry takes room beside another entry with the same id."""
    sinks = [foreign_vector([number]).replace("X:", "SINK:") for number in range(sink_count)]

    async def steps(cluster):
        nodes = a, _ = await create_database(cluster)
        batch = database(a).batch()
        add_frame(batch, EMPTY_FRAME, ", ".join([foreign_vector(range(253 - sink_count)), *sinks]))
        await database(a).apply_batch(batch)
        with pytest.raises(errors.BadRequest, match="at most 252 instances"):
            await write_at(a, lambda db: db.collection("Users").put({"by": "checked"}, id="users/1"))
        assert (await save(a, UPDATE, None)).status == 201
        await apply_transactions(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["session"]] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("count", ["999999", "9" * 5_000], ids=["future", "no number"])
def test_a_count_that_a_client_has_made_up_stays_out_of_the_tombstone(tmp_path, count):
    async def steps(cluster):
        a, b = await create_database(cluster)
        await put(a, "users/1", by="first", **USERS)
        assert (await save(a, DELETION, f"B:{count}-{database(b).id}")).status == 201
        with closing(database(a).snapshot()) as snapshot:
            tombstone = snapshot.newest("users/1")
        assert tombstone.kind == "TOMBSTONE"
        assert "B:999" not in tombstone.change_vector

    run(tmp_path, steps)


@pytest.mark.parametrize("has_guard", [False, True])
def test_a_document_that_is_created_again_after_one_purge_has_one_vector_on_all_instances(tmp_path, has_guard):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        await put(a, "users/3" if has_guard else "users/1")
        if has_guard:
            assert (await save(a, UPDATE, None)).status == 201
        assert (await save(a, DELETION, database(a).head("users/1").change_vector)).status == 201
        await purge_at(a, nodes)
        assert (await save(a, UPDATE, None)).status == 201
        await converge(nodes)
        assert database(a).head("users/1").change_vector == database(b).head("users/1").change_vector

    run(tmp_path, steps)


def test_a_document_with_a_greater_vector_here_is_not_taken_for_a_missed_deletion(tmp_path):
    """An old copy has such a document when it has applied overwriting transactions again."""

    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        await put(a, "users/1", by="first", **USERS)
        await delete_overwriting(a, "users/1")
        await purge_at(a, nodes)
        await a.state.transactions.propose("db", [], [session_write("session")], guarded=True)
        await converge(nodes)
        vectors = [database(node).head("users/1").change_vector for node in nodes]
        assert compare_vectors(*vectors) == "older"
        there, here = (node.server.databases.find("db").replication for node in nodes)
        group = b.server.databases.find("db").group_id
        standing = await there.side().standing()
        assert await apply_missed_deletions(here.side(), there.side(), standing, "A", here.lineage.ids, group) == 0
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["session"]] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("has_guard", [False, True])
def test_a_document_replaces_the_tombstone_of_an_instance_that_had_found_nothing(tmp_path, has_guard):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        assert (await save(a, UPDATE if has_guard else DELETION, None)).status == 201
        await database(a).delete("users/1")  # An ordinary deletion leaves the guard.
        await converge(nodes)
        pause_all(nodes)
        await put(a, "users/1", by="first", **USERS)
        await put(b, "users/2")
        assert (await save(b, DELETION, None)).status == 201
        await apply_transactions(nodes)
        await put(a, "users/1", by="again", **USERS)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["again"]] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("has_version", [False, True])
def test_an_old_copy_that_lacks_a_session_s_write_does_not_let_another_replace_it(tmp_path, has_version):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "C"]}}, 2)
        await until(lambda: is_linked(a, 1) and is_linked(c, 1))
        version = await put(a, "users/1", by="first", **USERS) if has_version else None
        await converge([a, c])
        await c.stop()
        old_copy = shutil.copytree(c.directory, cluster.directory / "old")
        await c.start()
        await until(lambda: is_linked(c, 1))
        pause(c)
        assert (await save(a, UPDATE, version)).status == 201
        await apply_transactions([a, c])
        for node in (a, c):
            await node.state.transactions.applied("db", node.state.raft_index)
        await c.stop()
        shutil.rmtree(c.directory)
        old_copy.rename(c.directory)
        a.server.databases.find("db").replication._pause_links = lambda: pause(a)  # also those that it opens later
        pause(a)
        await c.start()
        await until(lambda: c.server.databases.look_up("db")[0] and c.state.raft_index >= a.state.raft_index)
        assert not c.server.databases.find("db").transactions.orphaned_guards(["users/1"])
        stale = {"Type": "PUT", "Document": {"by": "stale", **USERS}}
        assert (await save(c, stale, version)).status in (409, 503)
        await apply_transactions([a])
        assert authors_of(a, "users/1") == ["session"]

    run(tmp_path, steps)
