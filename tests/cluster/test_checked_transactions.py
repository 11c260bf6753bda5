"""Checked cluster-wide transactions on nodes that lag, lose their quorum, or lose a message."""

import asyncio
import json
from contextlib import closing
from pathlib import Path

import pytest

import pynori
from pynori import errors
from pynori.client.node import NoAnswer
from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.locks import Holder, Lock
from pynori.server.parts import holds
from tests.cluster.cluster_of_nodes import run
from tests.replication.test_links import content, database, pair
from tests.waiting import until

GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "5.json"
TRANSACT = "compare_exchange.transact"


def open_at(node, **options):
    """Return a cluster-wide client that knows only one node."""
    db = pynori.open(f"{node.server.url}/db", cluster_wide=True, **options)
    router = db.backend.router
    router.nodes = [listed for listed in router.nodes if listed.url == node.server.url]
    router._discovery.again = lambda tried: None
    router._refresh = lambda node: None
    return db


def assign_in_transaction(db):
    db.transaction(lambda session: session.get("Users", "users/ada").update(role="guest"))


def assign_in_session(db):
    with db.session() as session:
        session.get("Users", "users/ada").update(role="guest")


def assign_by_query_in_session(db):
    users = db.collection("Users")
    with db.session() as session:
        for user in session.where("Users", users.fields.name == "ada"):
            user["role"] = "guest"


def assign_by_condition(db):
    users = db.collection("Users")
    users.where(users.fields.name == "ada").update(role="guest")


def demote_admins(db):
    users = db.collection("Users")
    users.where(users.fields.role == "admin", users.fields.name == "ada").update(role="guest")


def update_eve(db):
    db.collection("Users").update("users/eve", role="guest")


def delete_eve(db):
    db.collection("Users").delete("users/eve")


def delete_eve_by_id(db):
    db.delete("users/eve")


ASSIGNMENTS = (assign_in_transaction, assign_in_session, assign_by_query_in_session, assign_by_condition, demote_admins)
WRITES_OF_EVE = (update_eve, delete_eve, delete_eve_by_id)


def test_a_node_that_lags_does_not_confirm_a_write_that_it_skips(tmp_path):
    def write(leading, lagging):
        with open_at(leading) as first, open_at(lagging) as second:
            users = first.collection("Users")
            for call in ASSIGNMENTS:
                second.collection("Users").put({"name": "ada", "role": "guest"}, id="users/ada")
                users.update("users/ada", role="admin")
                assert second.get("users/ada")["role"] == "guest"
                call(second)
                assert first.transaction(lambda session: session.get("Users", "users/ada"))["role"] == "guest", call
            for call in WRITES_OF_EVE:
                second.delete("users/eve")
                users.put({"role": "admin"}, id="users/eve")
                call(second)
                assert first.transaction(lambda session: session.get("Users", "users/eve")) != {"role": "admin"}, call

    async def steps(cluster):
        a, b = await pair(cluster)
        b.server.databases.find("db").transactions.catch_up_soon = lambda: None
        await asyncio.to_thread(write, a, b)

    run(tmp_path, steps)


def test_a_node_without_a_quorum_confirms_nothing_and_still_serves_reads(tmp_path):
    def write(db):
        for call in (*ASSIGNMENTS, *WRITES_OF_EVE, lambda db: db.put("users/bob", {})):
            with pytest.raises(errors.NodesNotReachable):
                call(db)
        users = db.collection("Users")
        assert "users/ada" in users and "users/ada" in db and users.get_versioned("users/ada")
        assert [user["role"] for user in users.where(users.fields.name == "ada")] == ["guest"]

    async def steps(cluster):
        a, b = await pair(cluster)
        with await asyncio.to_thread(open_at, a) as db:
            users = db.collection("Users")
            await asyncio.to_thread(users.put, {"name": "ada", "role": "guest"}, id="users/ada")
            await asyncio.to_thread(users.where(users.fields.name == "ada").count)
            await cluster.stop(b)
            a.state.driver.operation_s = 0.05
            await asyncio.to_thread(write, db)
            await database(a).put("users/bob", b"{}")  # the refused write has left no lock
            await asyncio.to_thread(db.close)

    run(tmp_path, steps)


def fail_batches(db, *, arrive, count):
    """Have some batches of a client get no response. Those that do not arrive are returned, to be sent late."""
    node, late = db.backend.router.nodes[0], []
    send, failures = node.send, iter(range(count))

    def send_or_fail(call, *arguments):
        if "/bulk_docs" not in call.path or next(failures, None) is None:
            return send(call, *arguments)
        if arrive:
            send(call, *arguments)
        else:
            late.append(lambda: send(call, *arguments))
        raise NoAnswer("timed out", was_sent=True, is_pending=True)

    node.send = send_or_fail
    return late


def test_a_write_without_a_response_is_applied_once_or_reported_as_unknown(tmp_path):
    def write(node):
        with open_at(node, timeout=0.5) as db:
            stocks = db.collection("Stocks")
            stocks.put({"n": 0}, id="stocks/1")
            fail_batches(db, arrive=True, count=1)
            assert stocks.increment("stocks/1", n=1)["n"] == 1
            late = fail_batches(db, arrive=False, count=1)
            db.put("stocks/1", {"n": 2})
            db.put("stocks/1", {"n": 3})
            assert late[0]().status == 409 and stocks["stocks/1"]["n"] == 3
            fail_batches(db, arrive=True, count=1_000)
            with pytest.raises(errors.OutcomeNotKnown):
                stocks.increment("stocks/1", n=1)
            assert stocks["stocks/1"]["n"] == 4

    async def steps(cluster):
        (node,) = await pair(cluster, 1)
        await asyncio.to_thread(write, node)

    run(tmp_path, steps)


def test_a_repeated_result_does_not_have_the_change_vector_of_a_later_write(tmp_path):
    def write(node):
        with open_at(node) as db, pynori.open(f"{node.server.url}/db") as other:
            first = db.backend.router.nodes[0]
            send = first.send

            def lose_response(call, *arguments):
                reply = send(call, *arguments)
                if "/bulk_docs" in call.path and "settle" not in call.path:
                    other.put("users/1", {"by": "other"})
                    raise NoAnswer("reset", was_sent=True)
                return reply

            first.send = lose_response
            assert db.put("users/1", {"by": "me"}).change_vector != other.get("users/1").change_vector

    async def steps(cluster):
        (node,) = await pair(cluster, 1)
        await asyncio.to_thread(write, node)

    run(tmp_path, steps)


def test_a_repeated_result_is_that_of_the_first_request(tmp_path):
    def write(node):
        with open_at(node) as db, pynori.open(f"{node.server.url}/db") as other:
            other.put("users/1", {})
            fail_batches(db, arrive=True, count=1)
            assert db.put("users/1", {"n": 1}).change_vector == other.get("users/1").change_vector
            for id, exists in (("users/1", True), ("users/1", False), ("users/2", False)):
                fail_batches(db, arrive=True, count=1)
                assert db.delete(id).deleted == exists, (id, exists)

    async def steps(cluster):
        (node,) = await pair(cluster, 1)
        await asyncio.to_thread(write, node)

    run(tmp_path, steps)


def test_new_holds_do_not_overtake_a_deletion_by_prefix(tmp_path):
    async def steps(cluster):
        (node,) = await pair(cluster, 1)
        locks = database(node).locks
        first, second = (Lock.of_keys([key], Holder.CLUSTER_TRANSACTION) for key in (b"o/1", b"o/2"))
        await locks.acquire(first)
        deletion = Lock.of_keys([], Holder.PATCH)
        deletion.prefixes.append(b"o/")
        order = []
        waits = {"deletion": locks.wait_until_free(deletion), "hold": locks.acquire(second)}
        tasks = [asyncio.create_task(wait, name=name) for name, wait in waits.items()]
        for task in tasks:
            task.add_done_callback(lambda task: order.append(task.get_name()))
        await asyncio.sleep(0)
        locks.release(first)
        await asyncio.wait_for(asyncio.gather(*tasks), 10)
        assert order == ["deletion", "hold"]

    run(tmp_path, steps)


def test_a_hold_whose_proposer_is_silent_ends_only_when_its_transaction_cannot_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 0.05)

    async def steps(cluster):
        a, _ = await pair(cluster)
        opened = a.server.databases.find("db")
        trial = database(a).batch()
        trial.put("users/1", b"{}", "")
        since = (await opened.holds.take("forgotten", 0, trial, {"users/1": []})).since
        await database(a).put("users/1", b'{"by": "ordinary"}')
        basis = Basis("db", opened.group_id, "A", since, ["users/1"])
        documents = [{"id": "users/1", "document": json.dumps({"by": "late"}), "guard": None}]
        with pytest.raises(errors.RaftConcurrency):
            await a.state.transactions.propose_on([basis], "db", [], documents, "")
        assert content(a.server, "users/1")["by"] == "ordinary"

    run(tmp_path, steps)


def test_an_ordinary_write_is_refused_whole_while_a_hold_cannot_end(tmp_path, monkeypatch):
    monkeypatch.setattr("pynori.limits.SHARD_LOCK_WAIT_MS_MAX", 100)

    async def steps(cluster):
        a, b = await pair(cluster)
        trial = database(a).batch()
        trial.check("users/1", "")
        await b.stop()
        await a.server.databases.find("db").holds.take("in doubt", 0, trial, {})
        with pytest.raises(errors.Unavailable, match=r"cluster-wide transaction.*Nothing was written"):
            await database(a).put("users/1", b"{}")
        await database(a).put("users/2", b"{}")
        await b.start()
        await until(lambda: not database(a).locks)
        await database(a).put("users/1", b"{}")

    run(tmp_path, steps)


def test_a_cluster_wide_write_waits_for_as_many_replicas_as_it_is_told(tmp_path):
    def write(node):
        with open_at(node, wait_for_replicas=1) as db:
            db.put("users/1", {})
        with open_at(node, wait_for_replicas=2) as db, pytest.raises(errors.TimeoutExpired):
            db.put("users/2", {})

    async def steps(cluster):
        a, _ = await pair(cluster)
        await asyncio.to_thread(write, a)
        assert content(a.server, "users/2") is not None

    run(tmp_path, steps)


def test_the_golden_commands_are_applied(tmp_path):
    async def steps(cluster):
        (node,) = await pair(cluster, 1)
        opened, propose = node.server.databases.find("db"), node.state.driver.propose
        golden = json.loads(GOLDEN.read_text().replace("GROUP", opened.group_id))
        await opened.transactions.catch_up((await propose(TRANSACT, golden[TRANSACT], 4))[0])
        assert content(node.server, "users/1")["n"] == 1
        assert database(node).head("users/1").change_vector.startswith("B:7-BBBBBBBBBBBBBBBBBBBBBA, C:9-")
        with pytest.raises(errors.RaftConcurrency):
            await propose(TRANSACT, golden[TRANSACT], 4)
        await opened.transactions.catch_up((await propose(TRANSACT, golden["deletion with precedence"], 4))[0])
        with closing(database(node).snapshot()) as snapshot:
            assert "D:4-DDDDDDDDDDDDDDDDDDDDDA" in snapshot.newest("users/1").change_vector
        await propose("once", golden["once"])
        with pytest.raises(errors.RequestIdExpired):
            await node.state.transactions.propose_on([], "db", [], golden[TRANSACT]["documents"], "golden")

    run(tmp_path, steps)


@pytest.mark.parametrize("members", ["A", "AB"])
def test_an_instance_takes_no_write_after_a_restart_before_its_earlier_holds_have_ended(tmp_path, members):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": [*members]}}, len(members))
        opened = a.server.databases.find("db")
        trial = database(a).batch()
        trial.put("users/1", b"{}", "")
        since = (await opened.holds.take("interrupted", 0, trial, {"users/1": []})).since
        await a.stop()
        await a.start()
        await a.server.databases.catch_up("db")
        await database(a).put("users/1", b'{"by": "ordinary"}')
        basis = Basis("db", opened.group_id, "A", since, ["users/1"])
        with pytest.raises(errors.RaftConcurrency):
            await b.state.transactions.propose_on(
                [basis], "db", [], [{"id": "users/1", "document": "{}", "guard": None}], ""
            )
        await a.stop()
        await b.stop()
        await a.start()
        await database(a).put("users/2", b"{}")  # without holds, it needs no quorum
        await b.start()

    run(tmp_path, steps)
