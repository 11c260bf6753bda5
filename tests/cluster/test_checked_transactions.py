"""The holds of checked cluster-wide transactions, on nodes that lose their proposer or their quorum, or restart."""

import asyncio
import json
from contextlib import closing
from pathlib import Path

import pytest

from pynori import errors
from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.locks import Holder, Lock
from pynori.server.parts import holds
from tests.cluster.checked_writes import hold
from tests.cluster.cluster_of_nodes import run
from tests.replication.test_links import content, database, pair
from tests.waiting import until

GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "5.json"
TRANSACT = "compare_exchange.transact"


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
        since, _ = await hold(opened, "forgotten", trial, {"users/1": []})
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
        await hold(a.server.databases.find("db"), "in doubt", trial, {})
        with pytest.raises(errors.Unavailable, match=r"cluster-wide transaction.*Nothing was written"):
            await database(a).put("users/1", b"{}")
        await database(a).put("users/2", b"{}")
        await b.start()
        await until(lambda: not database(a).locks)
        await database(a).put("users/1", b"{}")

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

    run(tmp_path, steps)


@pytest.mark.parametrize("members", ["A", "AB"])
def test_an_instance_takes_no_write_after_a_restart_before_its_earlier_holds_have_ended(tmp_path, members):
    async def steps(cluster):
        a, b = await cluster.of(2)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": [*members]}}, len(members))
        opened = a.server.databases.find("db")
        trial = database(a).batch()
        trial.put("users/1", b"{}", "")
        since, _ = await hold(opened, "interrupted", trial, {"users/1": []})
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
