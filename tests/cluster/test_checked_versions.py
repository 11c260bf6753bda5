"""A checked cluster-wide write replaces only the version that was checked, on every instance."""

import asyncio
import json
import random
import shutil
from contextlib import closing, suppress
from functools import partial

import pytest

from pynori import errors
from pynori.cluster.model import database_topology
from pynori.cluster.model import database_topology as groups
from pynori.documents.kinds import Flag
from pynori.documents.revisions import history, is_deletion
from pynori.replication import purges
from pynori.replication.outgoing import OutgoingLink
from pynori.server.parts.completeness import Completeness
from tests.cluster.checked_writes import open_at, write_at
from tests.cluster.cluster_of_nodes import run
from tests.http.conftest import Api
from tests.replication.test_links import content, database, has, is_accepted, is_linked, pair, put
from tests.waiting import until

USERS = {"@metadata": {"@collection": "Users"}}


def pause(node, is_paused=True):
    """Stop or resume the links from a node, whatever its database's record says later."""
    for link in node.server.databases.find("db").replication.outgoing:
        OutgoingLink.pause(link, "is paused by the test" if is_paused else "")
        link.pause = lambda reason: None


def pause_all(nodes):
    for node in nodes:
        pause(node)


async def apply_transactions(nodes):
    last_index = max(node.state.raft_index for node in nodes)
    for node in nodes:
        await node.server.databases.find("db").holds.catch_up(last_index)


async def converge(nodes):
    """Let the instances apply all transactions, and exchange all versions."""
    await apply_transactions(nodes)
    for node in nodes:
        pause(node, False)
    await until(lambda: all(map(is_accepted, nodes)))


def versions_of(node, id):
    """Return the versions of a document by change vector. A deletion in conflict is None."""
    if conflicting := database(node).conflicts(id):
        return {version.change_vector: version.json and json.loads(version.json) for version in conflicting}
    document = content(node.server, id)
    return {} if document is None else {document["@metadata"]["@change-vector"]: document}


def authors_of(node, id):
    return sorted(version["by"] if version else "deletion" for version in versions_of(node, id).values())


@pytest.mark.parametrize(
    ("write", "author"),
    [
        (lambda db: db.collection("Users").update("users/1", by="cluster"), "cluster"),
        (lambda db: db.collection("Users").put({"by": "cluster"}, id="users/1"), "cluster"),
        (lambda db: db.delete("users/1"), "deletion"),
    ],
    ids=["update", "put", "delete"],
)
def test_an_ordinary_write_on_another_node_is_not_lost_to_a_cluster_wide_one(tmp_path, write, author):
    async def steps(cluster):
        nodes = a, b, _ = await pair(cluster, 3)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        pause_all(nodes)
        await put(b, "users/1", by="ordinary", **USERS)
        await write_at(a, write)
        await apply_transactions(nodes)
        assert authors_of(b, "users/1") == [author, "ordinary"]
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[author, "ordinary"]] * 3

        await write_at(b, lambda db: db.collection("Users").put({"by": "resolver"}, id="users/1"))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["resolver"]] * 3

    run(tmp_path, steps)


def test_a_checked_version_that_arrives_late_is_not_in_conflict(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        for id in ("users/updated", "users/deleted", "users/created again"):
            await put(a, id, by="first", **USERS)
        await write_at(a, lambda db: db.collection("Users").update("users/updated", by="cluster"))
        await write_at(a, lambda db: db.delete("users/deleted"))
        await write_at(a, lambda db: db.delete("users/created again"))
        await write_at(b, lambda db: db.collection("Users").put({"by": "again"}, id="users/created again"))
        await converge(nodes)
        for node in nodes:
            assert authors_of(node, "users/updated") == ["cluster"]
            assert authors_of(node, "users/deleted") == []
            assert authors_of(node, "users/created again") == ["again"]

    run(tmp_path, steps)


def test_a_deletion_that_finds_nothing_leaves_the_document_of_another_node(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        await put(b, "users/1", by="ordinary", **USERS)
        assert not (await write_at(a, lambda db: db.delete("users/1"))).deleted
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["ordinary"]] * 2

    run(tmp_path, steps)


def test_a_version_that_the_checking_instance_lacks_is_not_claimed_through_another_document(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        await put(a, "users/earlier", by="ordinary", **USERS)
        await put(a, "users/later", by="first", **USERS)
        await write_at(a, lambda db: db.collection("Users").update("users/later", by="cluster"))

        def put_both(db):
            with db.batch() as batch:
                for id in ("users/earlier", "users/later"):
                    batch.put(id, {"by": "both"}, collection="Users")

        await write_at(b, put_both)
        await converge(nodes)
        assert authors_of(a, "users/later") == ["both"]
        assert authors_of(a, "users/earlier") == ["both", "ordinary"]

    run(tmp_path, steps)


def test_a_counter_on_another_node_is_not_in_conflict_with_a_cluster_wide_write(tmp_path):
    def count_visit(node):
        with open_at(node) as db:
            db.collection("Users").counters("users/1").increment("visits")

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        pause_all(nodes)
        await asyncio.to_thread(count_visit, b)
        await write_at(a, lambda db: db.collection("Users").update("users/1", by="cluster"))
        await converge(nodes)
        for node in nodes:
            assert has(node, "users/1", by="cluster")
            assert content(node.server, "users/1")["@metadata"]["@counters"] == ["visits"]

    run(tmp_path, steps)


def test_checked_writes_follow_an_overwriting_one_that_has_met_a_counter(tmp_path):
    def count_visit(node):
        with open_at(node) as db:
            db.collection("Users").counters("users/1").increment("visits")

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        pause_all(nodes)
        await asyncio.to_thread(count_visit, a)
        document = {"id": "users/1", "document": json.dumps({"by": "session", **USERS}), "guard": None}
        await a.state.transactions.propose("db", [], [document], guarded=True)
        await write_at(b, lambda db: db.collection("Users").update("users/1", by="second"))
        await write_at(b, lambda db: db.collection("Users").update("users/1", by="third"))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["third"]] * 2

    run(tmp_path, steps)


def test_a_document_is_deleted_and_created_again_while_another_node_expires_it(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        pause_all(nodes)
        expiry = database(a).batch()
        expiry.flags = Flag.EXPIRED
        expiry.delete("users/1")
        await database(a).submit(expiry)
        await write_at(b, lambda db: db.delete("users/1"))
        await write_at(b, lambda db: db.collection("Users").put({"by": "again"}, id="users/1"))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["again"]] * 2

    run(tmp_path, steps)


def test_the_rules_resolve_a_conflict_that_every_instance_makes_by_itself(tmp_path):
    async def steps(cluster):
        nodes = a, b = await cluster.of(2)
        await a.server.databases.create({"DatabaseName": "db", "ConflictSolverConfig": {"ResolveToLatest": True}}, 2)
        await until(lambda: all(is_linked(node, 1) for node in nodes))
        holds = a.server.databases.find("db").holds
        take = holds.take

        async def take_and_write_elsewhere(*arguments):
            check = await take(*arguments)
            await put(b, "users/1", by="ordinary", **USERS)
            await until(lambda: has(a, "users/1", by="ordinary"))
            pause_all(nodes)
            return check

        holds.take = take_and_write_elsewhere
        await write_at(a, lambda db: db.collection("Users").put({"by": "cluster"}, id="users/1"))
        await converge(nodes)
        await until(lambda: all(authors_of(node, "users/1") == ["cluster"] for node in nodes))

    run(tmp_path, steps)


async def delete_overwriting(node, id):
    await node.state.transactions.propose("db", [], [{"id": id, "document": None, "guard": None}], guarded=True)


async def delete_checked(node, id):
    await write_at(node, lambda db: db.delete(id))


async def delete_ordinarily(node, id):
    await database(node).delete(id)


@pytest.mark.parametrize("is_cluster_wide", [False, True])
@pytest.mark.parametrize("delete", [delete_overwriting, delete_checked, delete_ordinarily])
def test_a_document_is_created_again_after_one_instance_has_purged_its_tombstone(tmp_path, delete, is_cluster_wide):
    async def create(node, author):
        if is_cluster_wide:
            await write_at(node, lambda db: db.collection("Users").put({"by": author}, id="users/1"))
        else:
            await put(node, "users/1", by=author, **USERS)

    async def steps(cluster):
        nodes = a, _, _ = await pair(cluster, 3)
        restored = database(a).batch()
        restored.put("users/1", json.dumps(USERS).encode(), source_change_vector=f"RAFT:5-{'R' * 21}A")
        await database(a).submit(restored)
        await write_at(a, lambda db: db.collection("Users").update("users/1", by="first"))
        await delete(a, "users/1")
        await apply_transactions(nodes)
        await put(a, "users/2")
        await converge(nodes)
        assert await database(a).tombstones.purge() == 1
        pause(a)
        await create(a, "for a moment")
        await delete_ordinarily(a, "users/1")
        await converge(nodes)
        await create(a, "again")
        await create(a, "once more")
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["once more"]] * 3

    run(tmp_path, steps)


def test_no_tombstone_is_purged_before_the_other_members_were_heard(tmp_path, monkeypatch):
    monkeypatch.setattr(purges, "LOOKS_MAX", 1)

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        pause(b)
        await delete_overwriting(a, "users/1")
        await apply_transactions(nodes)
        await put(a, "users/2")
        await until(lambda: is_accepted(a))
        assert await database(a).tombstones.purge() == 0
        await converge(nodes)
        await until(lambda: database(a).change_vector == database(b).change_vector)
        assert await database(a).tombstones.purge() == 1

    run(tmp_path, steps)


@pytest.mark.parametrize("deletion_count", [1, 2])
def test_a_deletion_that_finds_nothing_does_not_delete_a_later_write_on_an_instance_that_lags(tmp_path, deletion_count):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        async with b.server.databases.find("db").transactions.standing_still():
            deletions = [session_write(None)] * deletion_count
            await a.state.transactions.propose("db", [], deletions, guarded=deletion_count == 1)
            await apply_transactions([a])
            await put(a, "users/1", by="later", **USERS)
            await until(lambda: has(b, "users/1", by="later"))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["later"]] * 2
        assert "TRXN" not in database(a).head("users/1").change_vector, "no session could save it without its guard"

    run(tmp_path, steps)


@pytest.mark.parametrize("is_purged", [False, True])
def test_a_second_deletion_keeps_the_revisions_of_the_first(tmp_path, is_purged):
    rules = {"Default": {"MinimumRevisionsToKeep": 1}, "Collections": {"Users": {"Disabled": False}}}

    def count_revisions(node):
        with closing(database(node).snapshot()) as snapshot:
            return sum(not is_deletion(revision) for revision in history(snapshot, "users/1"))

    async def steps(cluster):
        nodes = a, _ = await cluster.of(2)
        await a.server.databases.create({"DatabaseName": "db", "Revisions": rules}, 2)
        await until(lambda: all(is_linked(node, 1) for node in nodes))
        for number in range(5):
            await put(a, "users/1", by=number, **USERS)
        await delete_ordinarily(a, "users/1")
        await put(a, "users/2")
        await converge(nodes)
        if is_purged:
            assert await database(a).tombstones.purge()
        await delete_overwriting(a, "users/1")
        await converge(nodes)
        assert [count_revisions(node) for node in nodes] == [5, 5]

    run(tmp_path, steps)


def session_write(author, id="users/1"):
    """Return the put of a cluster-wide session, or its deletion if there is no author."""
    return {"id": id, "document": author and json.dumps({"by": author, **USERS}), "guard": None}


@pytest.mark.parametrize("author", ["session", None])
def test_the_number_of_an_earlier_group_does_not_outrank_a_checked_write(tmp_path, author):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        resharded = database(a).batch()
        resharded.put("users/1", json.dumps(USERS).encode(), source_change_vector=f"RAFT:50-{'R' * 21}A")
        await database(a).submit(resharded)
        await converge(nodes)
        await delete_overwriting(a, "users/1")
        await apply_transactions(nodes)
        await put(a, "users/2")
        await converge(nodes)
        assert await database(a).tombstones.purge() == 1
        pause(b)
        command = {"Type": "PUT", "Document": {"by": author, **USERS}} if author else {"Type": "DELETE"}
        session = {"Commands": [command | {"Id": "users/1"}], "TransactionMode": "ClusterWide"}
        path = "/databases/db/bulk_docs?disableAtomicDocumentWrites=true"
        await Api(a.server, a.listener).json("POST", path, session, 201)
        await write_at(a, lambda db: db.collection("Users").put({"by": "checked"}, id="users/1"))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["checked"]] * 2

    run(tmp_path, steps)


def replication_of(node):
    return node.server.databases.find("db").replication


def resume_link(node, tag):
    (link,) = (link for link in replication_of(node).outgoing if link.destination.name == tag)
    OutgoingLink.pause(link, "")
    link.pause = lambda reason: None


async def add_empty_instances(cluster, promoted="BC"):
    """Return three nodes. Only the first has `users/1`, which the cluster's state has dropped, and it sends nothing."""
    a, b, c = await cluster.of(3)
    await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)
    await write_at(a, lambda db: db.collection("Users").put({"by": "first"}, id="users/1"))
    await a.state.transactions.applied("db", a.state.raft_index)
    api = Api(a.server, a.listener)
    await write_at(a, lambda db: db.collection("Users").put({"by": "still in the state"}, id="users/2"))
    await api.json("POST", "/databases/db/admin/replication/pause?node=A")
    for tag in "BC":
        await api.json("PUT", f"/admin/databases/node?name=db&node={tag}&mentor=A", None, 201)
        if tag in promoted:
            await api.json("POST", f"/admin/databases/promote?name=db&node={tag}")
    await until(lambda: all(node.server.databases.find("db") and has(node, "users/2") for node in (b, c)))
    if promoted == "BC":
        await until(lambda: is_linked(b, 1) and is_linked(c, 1) and database(c).id in database(b).change_vector)
    return a, b, c


def is_open_member(node):
    is_open = node.server.databases.look_up("db")[0] is not None
    return is_open and node.state.node_tag in node.state.records.topology("db").members


async def promote_while_down(api):
    await api.json("PUT", "/admin/databases/node?name=db&node=B&mentor=A", None, 201)
    await api.json("POST", "/admin/databases/promote?name=db&node=B", None, 409)
    # This is what a promotion leaves if the node stops just after it was last seen.
    await api.server.state.records.change_topology("db", lambda known: database_topology.promote(known, "B"))


async def name_as_member(api):
    await api.json("POST", "/admin/databases/topology/modify?name=db", {"Members": ["A", "B"]})


@pytest.mark.parametrize("add_member", [promote_while_down, name_as_member])
def test_an_added_member_checks_nothing_until_it_has_the_ordinary_writes(tmp_path, add_member):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)
        await put(a, "users/1", by="first")
        await a.state.decisions.suspend(True)
        api = Api(a.server, a.listener)
        await api.json("POST", "/databases/db/admin/replication/pause?node=A")
        await b.stop()
        await add_member(api)
        for _ in range(2):  # The wait outlasts a restart.
            await b.start()
            await until(lambda: is_open_member(b))
            await let_the_wait_end(b)
            await assert_checks_nothing(b)
            await b.stop()
        await b.start()
        await until(lambda: is_open_member(b))
        await api.json("POST", "/databases/db/admin/replication/pause?value=false&node=A")
        await assert_checks_with_the_document(b)

    run(tmp_path, steps)


def test_founders_check_writes_while_another_founder_has_never_started(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await c.stop()
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "B", "C"]}}, 3)
        await write_at(a, lambda db: db.collection("Users").put({"by": "first"}, id="users/1"))
        await assert_checks_with_the_document(b)
        await c.start()

    run(tmp_path, steps)


async def remove_source(a, witness):
    """Remove the instance on node A without a hand-over, as if it were lost, and wait until `witness` has followed."""
    await a.state.records.delete("db", hard=True, nodes=["A"])
    await until(lambda: "A" not in replication_of(witness).accepted_etags())


@pytest.mark.parametrize("remedy", ["resume", "feed the other one", "remove the source"])
def test_instances_that_were_promoted_without_documents_check_nothing(tmp_path, remedy):
    async def steps(cluster):
        a, b, _ = await add_empty_instances(cluster)
        holds = b.server.databases.find("db").holds
        with pytest.raises(errors.Unavailable, match="does not have all documents"):
            await holds.catch_up(a.state.raft_index)
        if remedy == "resume":
            await Api(a.server, a.listener).json("POST", "/databases/db/admin/replication/pause?value=false&node=A")
        elif remedy == "feed the other one":
            resume_link(a, "C")
        else:
            await remove_source(a, b)
        await until(lambda: not replication_of(b).completeness.is_waiting)
        await holds.catch_up(a.state.raft_index)
        assert has(b, "users/1", by="first") == (remedy != "remove the source")

    run(tmp_path, steps)


@pytest.mark.parametrize("promoted", ["BC", "B"])
def test_a_late_instance_waits_for_a_peer_that_the_removed_source_has_filled(tmp_path, promoted):
    async def steps(cluster):
        a, b, c = await add_empty_instances(cluster, promoted)
        pause(c)
        resume_link(a, "C")
        await until(lambda: not replication_of(c).completeness.is_waiting)
        await remove_source(a, b)
        assert replication_of(b).completeness.is_waiting or has(b, "users/1", by="first")
        pause(c, False)
        await until(lambda: not replication_of(b).completeness.is_waiting)
        assert has(b, "users/1", by="first")

    run(tmp_path, steps)


def test_a_late_instance_does_not_count_a_peer_that_has_not_seen_the_removal(tmp_path):
    async def steps(cluster):
        a, b, c = await add_empty_instances(cluster)
        replication_of(c).follow = lambda record: None
        await remove_source(a, b)
        earlier_links = replication_of(b).incoming
        for link in replication_of(c).outgoing:
            link.reconnect("the test asks for a new hello")
        await until(lambda: any(link not in earlier_links and link.position for link in replication_of(b).incoming))
        assert replication_of(b).completeness.is_waiting
        del replication_of(c).follow
        await until(lambda: "A" not in c.state.records.instances("db"))
        replication_of(c).follow(c.state.records.shared("db"))
        await until(lambda: not replication_of(b).completeness.is_waiting)

    run(tmp_path, steps)


def test_a_late_instance_that_has_stayed_empty_does_not_wait_again(tmp_path):
    async def steps(cluster):
        a, _ = await pair(cluster)
        arguments = (database(a), replication_of(a).lineage, a.state, lambda: None)
        completeness = Completeness(*arguments, joins_late=True)
        assert completeness.is_waiting
        completeness.follow(groups.with_members(a.state.records.topology("db"), ["A"]))
        await until(lambda: not completeness.is_waiting)
        assert not Completeness(*arguments, joins_late=True).is_waiting

    run(tmp_path, steps)


def test_a_late_instance_takes_nothing_more_from_a_removed_one(tmp_path):
    async def steps(cluster):
        _, b, c = await add_empty_instances(cluster)
        replication_of(b).follow = lambda record: None  # B goes on sending, like a node that is cut off.
        (link,) = (link for link in replication_of(b).outgoing if link.destination.name == "C")
        record = c.state.records.shared("db")
        replication_of(c).follow({**record, "Topology": {**record["Topology"], "Members": ["A", "C"]}})
        replication_of(c).follow = lambda record: None
        await until(lambda: "not an instance of the database" in link.failure and not replication_of(c).incoming)
        with pytest.raises(errors.Unavailable, match="not an instance of the database"):
            replication_of(c).accept({**replication_of(b)._hello(), "kind": "Internal"})

    run(tmp_path, steps)


@pytest.mark.parametrize("is_source_kept", [True, False])
def test_a_late_instance_and_a_recovering_one_do_not_vouch_for_each_other(tmp_path, is_source_kept):
    async def steps(cluster):
        a, b, c = await add_empty_instances(cluster)
        pause(c)
        resume_link(a, "C")
        await until(lambda: not replication_of(c).completeness.is_waiting)
        pause(a)
        await until(lambda: all(link.source_node != "A" for link in replication_of(c).incoming))
        await replication_of(c).lineage.begin_recovery()
        pause(c, False)
        await put(b, "users/3", by="b")
        await until(lambda: replication_of(b).accepted_etags()["C"] == database(b).last_etag and has(b, "users/1"))
        await until(lambda: replication_of(c).accepted_etags()["B"] == database(c).last_etag)
        assert replication_of(c).lineage.is_recovering and replication_of(b).completeness.is_waiting
        if is_source_kept:
            resume_link(a, "C")
        else:
            await remove_source(a, b)
        await until(lambda: not replication_of(b).completeness.is_waiting)

    run(tmp_path, steps)


async def set_back_beside_a_silent_source(cluster):
    """Return three nodes. A has `users/1` and sends nothing, C has an old copy without it, and B has no instance."""
    a, b, c = await cluster.of(3)
    await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "C"]}}, 2)
    await until(lambda: is_linked(a, 1) and is_linked(c, 1))
    await put(a, "users/0", by="zero")
    await until(lambda: has(c, "users/0"))
    folder = database(c).directory
    await c.stop()
    old_copy = shutil.copytree(folder, cluster.directory / "old")
    await c.start()
    await until(lambda: is_linked(c, 1))
    await write_at(a, lambda db: db.collection("Users").put({"by": "first"}, id="users/1"))
    await apply_transactions([a, c])
    await put(c, "users/2", by="c")
    await until(lambda: has(a, "users/2"))
    for node in (a, c):
        await node.state.transactions.applied("db", node.state.raft_index)
    await until(lambda: not a.state.transactions.oldest("db", 1, 0))
    await c.stop()
    shutil.rmtree(folder)
    old_copy.rename(folder)
    replication_of(a)._pause_links = lambda: pause(a)  # also those that it opens later
    pause(a)
    await c.start()
    await until(lambda: c.server.databases.find("db") and replication_of(c).lineage.is_recovering)
    return a, b, c


async def add_instance_on_b(a, b, is_promoted):
    """Add an instance, and suspend the supervisor so that the roles stay as they are."""
    await a.state.decisions.suspend(True)
    api = Api(a.server, a.listener)
    await api.json("PUT", "/admin/databases/node?name=db&node=B&mentor=A", None, 201)
    if is_promoted:
        await api.json("POST", "/admin/databases/promote?name=db&node=B")
    await until(lambda: b.server.databases.find("db"))


async def send_a_write(sender, receiver, id):
    """Write a document, and wait until the receiver has it and has stored whatever it concludes from that."""
    await put(sender, id)
    await until(lambda: has(receiver, id) and database(sender).id in database(receiver).change_vector)
    await let_the_wait_end(receiver)


async def let_the_wait_end(node):
    """Take more steps than an instance needs to end its wait, so that a wrong end shows."""
    for _ in range(3):
        await node.state.driver.read_barrier()
        await put(node, f"steps/{node.state.node_tag}")


async def assert_checks_nothing(node):
    with pytest.raises(errors.Unavailable, match="does not have all documents"):
        await node.server.databases.find("db").holds.catch_up(node.state.raft_index)


async def assert_checks_with_the_document(node):
    await until(lambda: has(node, "users/1", by="first") and replication_of(node).completeness.is_complete)
    await node.server.databases.find("db").holds.catch_up(node.state.raft_index)


@pytest.mark.parametrize("is_promoted", [True, False], ids=["member", "promotable"])
def test_an_old_copy_waits_for_a_peer_that_the_removed_source_has_filled(tmp_path, is_promoted):
    async def steps(cluster):
        a, b, c = await set_back_beside_a_silent_source(cluster)
        await add_instance_on_b(a, b, is_promoted)
        if is_promoted:
            await send_a_write(b, c, "users/3")
        replication_of(b)._pause_links = lambda: pause(b)
        pause(b)
        await until(lambda: not replication_of(c).incoming)
        await until(lambda: "B" in replication_of(a).accepted_etags())
        resume_link(a, "B")
        replication_of(a)._pause_links = lambda: None
        await until(lambda: has(b, "users/1") and not replication_of(b).completeness.is_waiting)
        await cluster.stop(a)
        await until(lambda: c.state.leader_tag in ("B", "C"))
        removal = {"DatabaseNames": ["db"], "HardDelete": False, "FromNodes": ["A"], "Force": True}
        await Api(c.server, c.listener).json("DELETE", "/admin/databases?force=true", removal)
        await until(lambda: "A" not in replication_of(c).accepted_etags())
        await let_the_wait_end(c)
        await assert_checks_nothing(c)
        await b.state.decisions.suspend(False)
        del replication_of(b)._pause_links
        pause(b, False)
        await assert_checks_with_the_document(c)

    run(tmp_path, steps)


def test_an_empty_member_and_an_old_copy_in_rehab_wait_for_the_full_instance(tmp_path):
    async def steps(cluster):
        a, b, c = await set_back_beside_a_silent_source(cluster)
        await add_instance_on_b(a, b, is_promoted=False)
        await cluster.stop(a)
        await until(lambda: b.state.leader_tag in ("B", "C"))
        await b.state.records.change_topology(
            "db", lambda old: groups.demote(groups.demote(groups.promote(old, "B"), "A", "lost"), "C", "lost")
        )
        await send_a_write(b, c, "users/3")
        await assert_checks_nothing(c)
        await b.state.decisions.suspend(False)
        await until(lambda: "C" in c.state.records.topology("db").members)
        await send_a_write(c, b, "users/4")
        await assert_checks_nothing(b)
        await cluster.stop(c)
        cluster.nodes.append(await c.start())
        await until(lambda: c.server.databases.find("db") and c.state.leader_tag)
        await send_a_write(b, c, "users/5")
        await assert_checks_nothing(c)
        cluster.nodes.append(await a.start())
        await assert_checks_with_the_document(b)
        await assert_checks_with_the_document(c)

    run(tmp_path, steps)


def test_a_deletion_that_is_applied_late_spares_later_writes_in_conflict(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        async with b.server.databases.find("db").transactions.standing_still():
            await delete_overwriting(a, "users/1")
            await apply_transactions([a])
            await until(lambda: is_accepted(a))
            pause_all(nodes)
            await put(a, "users/1", by="a", **USERS)
            await put(b, "users/1", by="b", **USERS)
            pause(a, False)
            await until(lambda: database(b).conflict_count)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["a", "b"]] * 2

    run(tmp_path, steps)


def test_a_transaction_that_spells_an_id_in_two_ways_is_applied(tmp_path):
    async def steps(cluster):
        nodes = a, _ = await pair(cluster)
        writes = [session_write("first", "Users/1"), session_write("second")]
        await a.state.transactions.propose("db", [], writes, guarded=False)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["second"]] * 2

    run(tmp_path, steps)


def test_a_checked_deletion_replaces_a_session_s_document_whose_vectors_differ(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        await put(b, "users/1", by="overwritten", **USERS)
        document = {"id": "users/1", "document": json.dumps({"by": "session", **USERS}), "guard": None}
        await a.state.transactions.propose("db", [], [document], guarded=True)
        await delete_checked(a, "users/1")
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2

    run(tmp_path, steps)


def test_an_overwriting_deletion_wins_over_a_write_on_an_instance_that_lags(tmp_path):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(a, "users/1", by="first", **USERS)
        await converge(nodes)
        async with b.server.databases.find("db").transactions.standing_still():
            pause(a)
            await delete_overwriting(a, "users/1")
            await apply_transactions([a])
            await put(b, "users/1", by="ordinary", **USERS)
            await until(lambda: is_accepted(b))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("ordinary_share", [0, 0.25])
@pytest.mark.parametrize("seed", range(3))
def test_every_acknowledged_write_is_in_a_final_version(tmp_path, seed, ordinary_share):
    """Writes append to lists on random nodes, while links stop and go. Cluster-wide ones alone never conflict."""
    ids = [f"lists/{number}" for number in range(8)]
    acknowledged = {id: set() for id in ids}
    rand = random.Random(seed)

    def append_cluster_wide(db, id, token):
        db.transaction(lambda session: session.get("Lists", id)["tokens"].append(token))

    async def append_ordinary(node, id, token):
        stored = database(node).get(id)
        document = json.loads(stored.json)
        document["tokens"].append(token)
        await database(node).put(id, json.dumps(document).encode(), stored.change_vector)

    async def steps(cluster):
        nodes = await pair(cluster, 3)
        for id in ids:
            await put(rand.choice(nodes), id, tokens=[], **{"@metadata": {"@collection": "Lists"}})
        await converge(nodes)
        for token in range(60):
            node, id = rand.choice(nodes), rand.choice(ids)
            pause(rand.choice(nodes), rand.random() < 0.5)
            with suppress(errors.DocumentConflict, errors.ConcurrencyError):
                if rand.random() < ordinary_share:
                    await append_ordinary(node, id, token)
                else:
                    await write_at(node, partial(append_cluster_wide, id=id, token=token))
                acknowledged[id].add(token)
        await converge(nodes)
        for id in ids:
            versions = versions_of(nodes[0], id)
            assert {token for version in versions.values() for token in version["tokens"]} == acknowledged[id], id
            assert all(versions_of(node, id).keys() == versions.keys() for node in nodes), id
            assert ordinary_share or len(versions) == 1, id
        assert ordinary_share or sum(map(len, acknowledged.values())) == 60

    run(tmp_path, steps)
