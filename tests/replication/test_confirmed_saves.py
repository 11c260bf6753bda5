"""A save that waits for replicas returns only when they have all of it, also when its request is repeated."""

import asyncio
import json
from urllib.parse import urlencode

import pytest

import pynori
from pynori import errors, limits
from pynori.client.http import HttpClient, RequestFailed
from pynori.client.node import NoAnswer
from tests.cluster.cluster_of_nodes import run
from tests.replication.test_links import content, database, pair
from tests.waiting import until

STALL_S_MAX = 20  # so that a test which fails can stop its nodes
TRANSFER = [{"Type": "PUT", "Id": id, "Document": {"sum": sum}} for id, sum in (("accounts/x", 0), ("accounts/y", 200))]


def pause(node, reason="is paused by the test"):
    for link in node.server.databases.find("db").replication.outgoing:
        link.pause(reason)


def stall_after(node, id):
    """Have a node apply no further batch once it has a document, as behind a slow link. Returns what ends that."""
    apply_batch, ended = database(node).apply_batch, asyncio.Event()

    async def apply_slowly(batch):
        if content(node.server, id):
            await asyncio.wait_for(ended.wait(), STALL_S_MAX)
        return await apply_batch(batch)

    database(node).apply_batch = apply_slowly
    return ended.set


async def write_backlog(node):
    """Write more than two batches of replication."""
    for part in range(3):
        batch = database(node).batch()
        for number in range(limits.REPLICATION_BATCH_ITEMS_MAX):
            batch.put(f"filler/{part}/{number}", b"{}")
        await database(node).submit(batch)


def save(node, commands, wait_s, **query):
    """Start a save that waits for a majority."""
    query |= {"waitForReplicasTimeout": f"00:00:{wait_s:06.3f}", "numberOfReplicasToWaitFor": "majority"}

    def post():
        with HttpClient(node.server.url) as client:
            return client.call("POST", f"/databases/db/bulk_docs?{urlencode(query)}", {"Commands": commands})

    return asyncio.ensure_future(asyncio.to_thread(post))


def request_id(node):
    return f"{node.state.node_tag}.{database(node).id.translate(str.maketrans('+/', '-_'))}.{0:016x}{7:032x}"


async def begin_half_replicated_transfer(cluster, has_id=False):
    """Return two nodes, a waiting save of which the second has only `accounts/y`, and what lets it get the rest."""
    a, b = await pair(cluster)
    pause(a)
    saving = save(a, TRANSFER, 15, **({"requestId": request_id(a)} if has_id else {}))
    await until(lambda: content(a.server, "accounts/x"))
    await write_backlog(a)
    await database(a).put("accounts/x", b'{"sum": 0, "note": "changed"}')
    release = stall_after(b, "accounts/y")
    pause(a, "")
    (link,) = a.server.databases.find("db").replication.outgoing
    await until(lambda: link.accepted >= 2)
    assert content(b.server, "accounts/y") and not content(b.server, "accounts/x")
    return a, b, saving, release


def test_a_replica_that_lacks_a_replaced_document_does_not_confirm_the_save(tmp_path):
    async def steps(cluster):
        a, b, saving, release = await begin_half_replicated_transfer(cluster)
        with pytest.raises(errors.TimeoutExpired):
            await a.server.databases.find("db").replication.wait_for_replicas(2, 1, 10, throw=True)
        done, _ = await asyncio.wait([saving], timeout=0.2)
        release()
        await saving
        assert not done and content(b.server, "accounts/x")["sum"] == 0

    run(tmp_path, steps)


def test_a_backlog_behind_a_save_does_not_delay_its_confirmation(tmp_path):
    async def steps(cluster):
        a, b = await pair(cluster)
        pause(a)
        saving = save(a, TRANSFER, 15)
        await until(lambda: content(a.server, "accounts/x"))
        await write_backlog(a)
        release = stall_after(b, "accounts/y")
        pause(a, "")
        try:
            await saving
            assert content(b.server, "accounts/x") and content(b.server, "accounts/y")
        finally:
            release()

    run(tmp_path, steps)


def test_a_replica_repeats_a_save_only_when_it_has_all_of_it(tmp_path):
    async def steps(cluster):
        a, b, saving, release = await begin_half_replicated_transfer(cluster, has_id=True)
        try:
            with pytest.raises(RequestFailed, match="stored on node A, but this node may lack a part"):
                await save(b, TRANSFER, 15, requestId=request_id(a))
        finally:
            release()
        first = await saving
        id = request_id(a)
        await cluster.stop(a)
        assert await save(b, TRANSFER, 15, requestId=id) == first

    run(tmp_path, steps)


def lose_first_response(db):
    """Have the client lose the response of its next batch."""
    node = db.backend.router.nodes[0]
    send = node.send

    def send_and_lose(call, *arguments):
        if "/bulk_docs?" not in call.path:
            return send(call, *arguments)
        del node.send
        send(call, *arguments)
        raise NoAnswer("the connection broke", was_sent=True)

    node.send = send_and_lose


@pytest.mark.parametrize("has_request_ids", [True, False])
def test_a_repeated_save_waits_for_replicas(tmp_path, has_request_ids):
    def write(url):
        with pynori.open(f"{url}/db", wait_for_replicas="majority", timeout=3) as db:
            if not has_request_ids:  # its documents then tell the outcome
                db.backend.router.nodes[0].ticket = ""
            lose_first_response(db)
            with pytest.raises(errors.TimeoutExpired, match="stored"):
                db.put("stocks/1", {"n": 9})

    async def steps(cluster):
        a, b = await pair(cluster)
        pause(a)
        await asyncio.to_thread(write, a.server.url)
        assert content(a.server, "stocks/1")["n"] == 9 and not content(b.server, "stocks/1")

    run(tmp_path, steps)


def increment(db):
    db.collection("Stocks").increment(1, n=-1)


def decrement_past_the_session(db):
    stocks = db.collection("Stocks")

    def take_one(session):
        session.put({"n": stocks[1]["n"] - 1}, id="stocks/1", collection="Stocks")
        session.put({}, id="log/1", collection="Log")

    db.transaction(take_one)


@pytest.mark.parametrize("change", [increment, decrement_past_the_session])
def test_equal_changes_on_two_nodes_do_not_count_once(tmp_path, change):
    def change_at(node):
        with pynori.open(f"{node.server.url}/db") as db:
            router = db.backend.router
            router.nodes = [listed for listed in router.nodes if listed.url == node.server.url]
            change(db)

    async def steps(cluster):
        a, b = await pair(cluster)
        await database(a).put("stocks/1", json.dumps({"n": 10, "@metadata": {"@collection": "Stocks"}}).encode())
        await until(lambda: content(b.server, "stocks/1"))
        for node in (a, b):
            pause(node)
        for node in (a, b):
            await asyncio.to_thread(change_at, node)
            assert content(node.server, "stocks/1")["n"] == 9
        pause(a, "")
        await until(lambda: database(b).conflict_count == 1)

    run(tmp_path, steps)


@pytest.mark.parametrize("id_column", [None, "key"])
def test_a_write_of_many_documents_says_what_is_stored_when_the_replicas_are_late(tmp_path, id_column):
    def write(node):
        with pynori.open(f"{node.server.url}/db", wait_for_replicas=2, timeout=3) as db:
            items = db.collection("Items")
            with pytest.raises(errors.TimeoutExpired) as raised:
                items.put_many([{"key": f"k{number}"} for number in range(10)], id=id_column)
            assert raised.value.__notes__[-1].endswith("The first 10 rows are stored.")
            assert database(node).statistics().documents >= 10
            with pytest.raises(errors.TimeoutExpired) as raised:
                items.where().update(is_done=True)
            assert "other matching documents may be unchanged" in raised.value.__notes__[-1]

    async def steps(cluster):
        a, _ = await pair(cluster)
        await asyncio.to_thread(write, a)

    run(tmp_path, steps)
