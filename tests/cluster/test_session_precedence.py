"""A cluster-wide session wins over earlier ordinary writes of other nodes, and never replaces a later one."""

import asyncio
import json
import random

import pytest

from pynori.server.parts import cluster_transactions, holds
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_checked_versions import (
    USERS,
    apply_transactions,
    authors_of,
    converge,
    pause,
    pause_all,
    write_at,
)
from tests.cluster.test_session_deletions import DELETION, UPDATE, create_database, foreign_vector, save
from tests.http.conftest import Api
from tests.replication.test_links import content, database, is_accepted, pair, put
from tests.waiting import until

each_write = pytest.mark.parametrize(
    ("command", "author"), [(UPDATE, "session"), (DELETION, "deletion")], ids=["put", "delete"]
)
each_origin = pytest.mark.parametrize("origin", ["ordinary", "session", "missing"])


def lagging(node, name="db"):
    """Return a context in which a node applies no cluster-wide transaction."""
    return node.server.databases.find(name).transactions.standing_still()


async def create_document(nodes, origin):
    """Let all nodes have the first version of `users/1`, stop replication, and return its change vector."""
    if origin == "ordinary":
        await put(nodes[0], "users/1", by="first", **USERS)
    elif origin == "session":
        assert (await save(nodes[0], UPDATE, None)).status == 201
    await converge(nodes)
    pause_all(nodes)
    return None if origin == "missing" else database(nodes[0]).head("users/1").change_vector


async def kept_authors(node):
    revisions = await Api(node.server, node.listener).json("GET", "/databases/db/revisions?id=users/1")
    return [revision.get("by") for revision in revisions["Results"]]


async def save_all(node, commands, query=""):
    body = {"Commands": commands, "TransactionMode": "ClusterWide"}
    return await Api(node.server, node.listener).json("POST", f"/databases/db/bulk_docs{query}", body, 201)


def put_command(id, author):
    return {"Type": "PUT", "Id": id, "Document": {"by": author, **USERS}}


@each_write
@each_origin
@pytest.mark.parametrize("is_replicated_first", [False, True])
def test_a_write_on_an_instance_that_lags_is_not_lost(tmp_path, command, author, origin, is_replicated_first):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        version = await create_document(nodes, origin)
        async with lagging(b):
            assert (await save(a, command, version)).status == 201
            await put(b, "users/1", by="later", **USERS)
            if is_replicated_first:
                pause(b, False)
                await until(lambda: is_accepted(b))
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [sorted([author, "later"])] * 2

    run(tmp_path, steps)


def test_a_resolved_write_stays_later_than_the_next_session(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster, resolves=True)
        await create_document(nodes, "ordinary")
        async with lagging(b) as apply_until:
            deletion = await save_all(a, [{"Type": "DELETE", "Id": "users/1"}])
            assert (await save(a, UPDATE, None)).status == 201
            await put(b, "users/1", by="later", **USERS)
            await b.state.wait_for_index(deletion["TransactionIndex"])
            await apply_until(deletion["TransactionIndex"])
            await until(lambda: not database(b).conflict_count)
        await converge(nodes)
        await until(lambda: not any(database(node).conflict_count for node in nodes))
        assert [authors_of(node, "users/1") for node in nodes] == [["later"]] * 2

    run(tmp_path, steps)


def test_a_rule_resolves_to_the_later_write_and_a_session_can_save_that(tmp_path):
    async def steps(cluster):
        nodes = a, b = await create_database(cluster, resolves=True)
        version = await create_document(nodes, "session")
        async with lagging(b):
            assert (await save(a, DELETION, version)).status == 201
            await put(b, "users/1", by="later", **USERS)
        await converge(nodes)
        await until(lambda: all(authors_of(node, "users/1") == ["later"] for node in nodes))
        assert (await save(a, UPDATE, database(a).head("users/1").change_vector)).status == 201
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["session"]] * 2

    run(tmp_path, steps)


@each_write
@each_origin
@pytest.mark.parametrize("is_replicated_first", [False, True])
def test_an_earlier_write_of_another_node_loses_and_is_kept(tmp_path, command, author, origin, is_replicated_first):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        version = await create_document(nodes, origin)
        await put(b, "users/1", by="earlier", **USERS)
        async with lagging(b):
            assert (await save(a, command, version)).status == 201
            if is_replicated_first:
                pause(b, False)
                await until(lambda: is_accepted(b))
        await converge(nodes)
        for node in nodes:
            assert authors_of(node, "users/1") == ([] if command is DELETION else [author])
            assert "earlier" in await kept_authors(node)

    run(tmp_path, steps)


@each_write
@pytest.mark.parametrize("is_later", [False, True])
@pytest.mark.parametrize("is_checked", [False, True])
def test_a_higher_number_of_another_group_changes_nothing(tmp_path, command, author, is_later, is_checked):
    """A document has such a number after a resharding, or if it comes from another database."""

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        batch = database(b).batch()
        batch.put("users/1", json.dumps(USERS).encode(), source_change_vector=f"RAFT:100-{'R' * 21}A")
        await database(b).submit(batch)
        if is_checked:
            await create_document(nodes, "missing")
        async with lagging(b):
            await put(b, "users/1", by="earlier", **USERS)
            assert (await save(a, command, None)).status == 201
            if is_later:
                await put(b, "users/1", by="later", **USERS)
        await converge(nodes)
        winners = [] if command is DELETION else [author]
        expected = sorted([author, "later"]) if is_later else winners
        assert [authors_of(node, "users/1") for node in nodes] == [expected] * 2

    run(tmp_path, steps)


@pytest.mark.parametrize("query", ["", "?disableAtomicDocumentWrites=true"], ids=["guards", "no guards"])
def test_consecutive_sessions_leave_no_revision_if_the_second_node_lags(tmp_path, query):
    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        pause_all(nodes)
        await put(a, "users/1", **USERS)
        is_checked, may_propose = delay_proposals(b)
        async with lagging(b):
            (first,) = (await save_all(a, [put_command("users/1", "first")], query))["Results"]
            update = put_command("users/1", "second") | {"OriginalChangeVector": first["@change-vector"]}
            second = asyncio.create_task(save_all(b, [update], query))
            await is_checked.wait()
        may_propose.set()
        await second
        await converge(nodes)
        assert [await kept_authors(node) for node in nodes] == [[]] * 2

    run(tmp_path, steps)


def test_a_report_does_not_make_a_session_start_again(tmp_path):
    async def steps(cluster):
        a, _ = await pair(cluster)
        is_checked, may_propose = delay_proposals(a)
        session = asyncio.create_task(save(a, UPDATE, None))
        await is_checked.wait()
        is_checked.clear()
        for _ in range(2):
            await a.state.transactions.applied("db", a.state.raft_index)
        may_propose.set()
        assert (await session).status == 201
        assert not is_checked.is_set()

    run(tmp_path, steps)


def test_a_deletion_that_finds_nothing_passes_no_guard_on(tmp_path):
    async def steps(cluster):
        a, _ = await pair(cluster)
        (first,) = (await save_all(a, [put_command("users/2", "first")]))["Results"]
        update = put_command("users/2", "second") | {"OriginalChangeVector": first["@change-vector"]}
        await save_all(a, [update, {"Type": "DELETE", "Id": "users/1"}])
        assert "TRXN" not in await put(a, "users/1", **USERS)

    run(tmp_path, steps)


def test_a_write_without_a_rival_has_the_flag_and_leaves_no_revision(tmp_path):
    async def steps(cluster):
        nodes = a, _ = await pair(cluster)
        assert (await save(a, UPDATE, await create_document(nodes, "ordinary"))).status == 201
        await apply_transactions(nodes)
        first, second = (content(node.server, "users/1") for node in nodes)
        assert first == second
        assert first["@metadata"]["@flags"] == "FromClusterTransaction"
        assert not await kept_authors(a)

    run(tmp_path, steps)


@pytest.mark.parametrize("is_replicated_first", [False, True])
def test_a_deletion_reports_whether_it_has_found_the_document(tmp_path, monkeypatch, is_replicated_first):
    transactions_class = cluster_transactions.ClusterTransactions
    submit = transactions_class._submit

    async def submit_after_replication(transactions, group):
        if transactions._database.node_tag == "A":
            await until(lambda: transactions._database.head("users/1") is None)
        return await submit(transactions, group)

    if is_replicated_first:
        monkeypatch.setattr(transactions_class, "own", "")
        monkeypatch.setattr(transactions_class, "_submit", submit_after_replication)

    async def steps(cluster):
        a, _ = await pair(cluster)
        await put(a, "users/1", **USERS)
        deletion = {"Type": "DELETE", "Id": "users/1"}
        commands = [deletion, deletion, put_command("users/1", "again"), deletion, deletion | {"Id": "users/2"}]
        results = (await save_all(a, commands))["Results"]
        assert [result.get("Deleted") for result in results] == [True, False, None, True, False]
        assert results[-1]["ChangeVector"] is None

    run(tmp_path, steps)


def test_a_deletion_reports_a_document_that_has_arrived_after_its_check(tmp_path, monkeypatch):
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 3_600)

    async def steps(cluster):
        a, b = await pair(cluster)
        is_checked, may_propose = delay_proposals(a)
        session = asyncio.create_task(save_all(a, [{"Type": "DELETE", "Id": "users/1"}]))
        await is_checked.wait()
        await put(b, "users/1", **USERS)
        await until(lambda: database(a).head("users/1"))
        pause(b)
        may_propose.set()
        assert (await session)["Results"][0]["Deleted"]

    run(tmp_path, steps)


def delay_proposals(node):
    """Return an event that is set when a session has been checked, and one that lets it go on."""
    is_checked = asyncio.Event()
    may_propose = asyncio.Event()
    propose_on = node.state.transactions.propose_on

    async def wait_and_propose(*arguments):
        is_checked.set()
        await may_propose.wait()
        return await propose_on(*arguments)

    node.state.transactions.propose_on = wait_and_propose
    return is_checked, may_propose


def test_a_write_on_the_same_node_waits_for_the_session_but_another_session_does_not(tmp_path, monkeypatch):
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 3_600)

    async def steps(cluster):
        nodes = a, _ = await pair(cluster)
        is_checked, may_propose = delay_proposals(a)
        sessions = []
        for author in ("first", "second"):
            is_checked.clear()
            saving = save_all(a, [put_command("users/1", author)], "?disableAtomicDocumentWrites=true")
            sessions.append(asyncio.create_task(saving))
            await is_checked.wait()
        ordinary = asyncio.create_task(put(a, "users/1", by="ordinary", **USERS))
        await put(a, "users/2")
        assert not ordinary.done()
        may_propose.set()
        await asyncio.gather(*sessions, ordinary)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["ordinary"]] * 2
        assert (await save(a, UPDATE, "TRXN:1-" + a.server.databases.find("db").transactions.id)).status == 409
        assert not database(a).locks

    run(tmp_path, steps)


def test_sessions_whose_vectors_do_not_fit_together_stop_no_node(tmp_path, monkeypatch):
    """No instance can store a version with all of these entries, but the cluster's state must go on."""
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 3_600)
    query = "?disableAtomicDocumentWrites=true"

    async def steps(cluster):
        nodes = a, b = await create_database(cluster)
        pause_all(nodes)
        for node, numbers in ((a, range(130)), (b, range(130, 260))):
            batch = database(node).batch()
            batch.put("users/1", json.dumps(USERS).encode(), source_change_vector=foreign_vector(numbers))
            await database(node).submit(batch)
        is_checked, may_propose = delay_proposals(a)
        body = {"Commands": [put_command("users/1", "overtaken")], "TransactionMode": "ClusterWide"}
        session = asyncio.create_task(Api(a.server, a.listener).call("POST", f"/databases/db/bulk_docs{query}", body))
        await is_checked.wait()
        await save_all(b, [put_command("users/1", "overtaking")], query)
        may_propose.set()
        await session
        for node in nodes:
            await node.state.compare_exchange.put("db", node.state.node_tag, 0, b"1")
        assert [node.state.driver.failure for node in nodes] == [None, None]

    run(tmp_path, steps)


def test_a_session_without_a_quorum_does_not_keep_ordinary_writes_out(tmp_path, monkeypatch):
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 0.05)

    async def steps(cluster):
        a, b = await pair(cluster)
        await b.stop()
        is_checked, may_propose = delay_proposals(a)
        may_propose.set()
        session = asyncio.create_task(save(a, UPDATE, None))
        await is_checked.wait()
        await put(a, "users/1", by="ordinary", **USERS)
        await b.start()
        await session
        await until(lambda: "ordinary" in authors_of(a, "users/1"))

    run(tmp_path, steps)


def test_a_session_replaces_a_checked_write_that_has_overtaken_it(tmp_path):
    """The checked write has the later timestamp, and an entry of another document in its vector."""

    def put_both(db):
        with db.batch() as batch:
            for id in ("users/1", "users/2"):
                batch.put(id, {"by": "checked"}, collection="Users")

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        await put(b, "users/2", **USERS)
        await create_document(nodes, "ordinary")
        driver = a.state.driver
        propose = driver.propose

        async def let_overtake(*arguments):
            driver.propose = propose
            await write_at(b, put_both)
            return await propose(*arguments)

        driver.propose = let_overtake
        assert (await save(a, DELETION, None)).status == 201
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [[]] * 2
        assert [authors_of(node, "users/2") for node in nodes] == [["checked"]] * 2

    run(tmp_path, steps)


def test_a_write_without_guards_does_not_take_the_guard_of_another_document(tmp_path):
    async def steps(cluster):
        a, _ = await pair(cluster)
        for id in ("users/1", "users/2"):
            await save_all(a, [put_command(id, "guarded")])
        both = [put_command(id, "unguarded") for id in ("users/1", "users/2")]
        await save_all(a, both, "?disableAtomicDocumentWrites=true")
        assert (await save(a, UPDATE, database(a).head("users/1").change_vector)).status == 201

    run(tmp_path, steps)


@pytest.mark.parametrize("instance_count", [1, 2])
@pytest.mark.parametrize("rival", [UPDATE, DELETION], ids=["put", "delete"])
def test_a_repeated_save_does_not_get_the_guard_of_a_later_one(tmp_path, rival, instance_count):
    async def steps(cluster):
        a, *_ = await pair(cluster, instance_count)
        first_save = ([put_command("users/1", "first")], "?raft-request-id=repeated")
        (result,) = (await save_all(a, *first_save))["Results"]
        assert (await save(a, rival, result["@change-vector"])).status == 201
        (result,) = (await save_all(a, *first_save))["Results"]
        assert (await save(a, UPDATE, result["@change-vector"])).status == 409

    run(tmp_path, steps)


@pytest.mark.parametrize("seed", range(4))
def test_the_last_write_of_a_document_is_in_its_final_state(tmp_path, seed):
    """Sessions, checked writes and ordinary ones follow each other on random nodes, which lag at random."""
    rand = random.Random(seed)
    ids = [f"users/{number}" for number in range(10)]

    async def write(node, id, author):
        """Return the kind of the write and its author."""
        kind = rand.choice(["ordinary", "checked", "session", "deletion"])
        if kind == "ordinary":
            await put(node, id, by=author, **USERS)
        elif kind == "checked":
            await write_at(node, lambda db: db.collection("Users").put({"by": author}, id=id))
        elif kind == "session":
            await save_all(node, [put_command(id, author)], "?disableAtomicDocumentWrites=true")
        else:
            await save_all(node, [{"Type": "DELETE", "Id": id}])
        return kind, author

    async def steps(cluster):
        nodes = await pair(cluster, 3)
        last_writes = {}
        for round_number in range(12):
            active, late = rand.sample(nodes, 2)
            pause(rand.choice(nodes), rand.random() < 0.6)
            async with lagging(late):
                for step, id in enumerate(rand.choices(ids, k=5)):
                    last_writes[id] = await write(active, id, f"{round_number}.{step}")
                    if rand.random() < 0.3:
                        await put(late, id, by=f"late {round_number}.{step}", **USERS)
                        last_writes[id] = ("ordinary", f"late {round_number}.{step}")
        await converge(nodes)
        await converge(nodes)  # An instance sends what it has merged.
        for id, (kind, author) in last_writes.items():
            authors = authors_of(nodes[0], id)
            assert all(authors_of(node, id) == authors for node in nodes), id
            assert author in authors if kind != "deletion" else authors == [], (id, kind, author, authors)

    run(tmp_path, steps)
