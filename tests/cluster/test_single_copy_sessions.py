"""A cluster-wide session on a database with one copy stores its documents and values together, or nothing."""

import asyncio

from pynori.documents.fence import Holding
from pynori.documents.locks import Lock
from pynori.server.services import disk_watch
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_checked_versions import USERS, session_write
from tests.cluster.test_session_precedence import delay_proposals, put_command
from tests.http.conftest import Api
from tests.replication.test_links import content, database, has, put
from tests.waiting import until

VALUE = {"Type": "CompareExchangePUT", "Id": "names/ada", "Index": 0, "Document": {"Object": "users/1"}}


async def single_copy(cluster):
    (node,) = await cluster.of(1)
    await node.server.databases.create({"DatabaseName": "db", "Settings": {"Replication.Consistency": "Strong"}}, 1)
    return node


async def save_with_value(node, commands, status):
    """Save some commands and a new value, and check that the value is stored only if the save succeeds."""
    body = {"Commands": [*commands, VALUE], "TransactionMode": "ClusterWide"}
    response = await Api(node.server, node.listener).json("POST", "/databases/db/bulk_docs", body, status)
    assert (node.state.compare_exchange.get("db", VALUE["Id"]) is not None) == (status == 201)
    return response


def update(id, version, collection="Users"):
    document = {"by": "session", "@metadata": {"@collection": collection}}
    return {"Type": "PUT", "Id": id, "Document": document, "OriginalChangeVector": version}


def test_sessions_notice_the_ordinary_writes_that_wait_for_the_writer(tmp_path, monkeypatch):
    monkeypatch.setattr("pynori.limits.CONVERSION_WRITE_WAIT_MS", 3_600_000)

    async def steps(cluster):
        node = await single_copy(cluster)
        versions = {id: await put(node, id, by="first", **USERS) for id in ("users/1", "users/2")}
        db = database(node)
        db.admission.hold(Holding.EVERYTHING)
        waiting = []
        for id, version in versions.items():
            waiting.append(db.put(id, b'{"by": "ordinary", "@metadata": {"@collection": "Users"}}'))
            waiting.append(asyncio.create_task(save_with_value(node, [update(id, version)], 409)))
            document = Lock(db.batch(), more_keys=[id.encode()])
            await until(lambda document=document: db.locks.blocker_of(document))
        db.admission.hold(Holding.NOTHING)
        await asyncio.gather(*waiting)
        assert all(has(node, id, by="ordinary") for id in versions)
        assert not db.locks

    run(tmp_path, steps)


def test_a_session_notices_a_transaction_without_guards_that_commits_after_its_check(tmp_path):
    async def steps(cluster):
        node = await single_copy(cluster)
        version = await put(node, "users/1", by="first", **USERS)
        is_checked, may_propose = delay_proposals(node)
        session = asyncio.create_task(save_with_value(node, [update("users/1", version)], 409))
        await is_checked.wait()
        await node.state.transactions.propose("db", [], [session_write("unchecked", "Users/1")], guarded=False)
        may_propose.set()
        await session
        assert has(node, "users/1", by="unchecked")

    run(tmp_path, steps)


def test_a_session_changes_a_collection_only_after_a_deletion(tmp_path):
    async def steps(cluster):
        node = await single_copy(cluster)
        version = await put(node, "users/1", by="first", **USERS)
        without_collection = update("users/1", version) | {"Document": {}}
        put_twice = [put_command("users/2", "session"), update("users/2", None, "Others")]
        for commands in ([update("users/1", version, "Others")], [without_collection], put_twice):
            assert "via update is not supported" in (await save_with_value(node, commands, 500))["Message"]
        assert has(node, "users/1", by="first")
        assert content(node.server, "users/2") is None
        await save_with_value(node, [{"Type": "DELETE", "Id": "users/1"}, update("users/1", None, "Others")], 201)
        assert database(node).head("users/1").collection == "Others"

    run(tmp_path, steps)


def test_a_session_is_refused_before_the_cluster_agrees_if_the_disk_is_full(tmp_path, monkeypatch):
    async def steps(cluster):
        node = await single_copy(cluster)
        monkeypatch.setattr(disk_watch, "_refusal", lambda *arguments: "the disk is full")
        database(node).admission.growth_refused = "the disk is full"
        await save_with_value(node, [put_command("users/1", "session")], 507)
        assert content(node.server, "users/1") is None

    run(tmp_path, steps)
