"""The key-value service and the document database share their names of nodes, their checklist and their start."""

import asyncio
import json

import pytest

from pynori import limits
from tests.system.keyvalue.in_process import run
from tests.system.recovery.test_together import command
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


async def wait_for_names(nodes) -> None:
    await until(lambda: all(len(node.kv.table.nodes) == len(nodes) for node in nodes))


def test_commands_and_routes_take_either_word_and_use_one_name(tmp_path):
    async def steps(cluster):
        a, b, c = await cluster.of(3)
        await wait_for_names([a, b, c])
        assert "db is on n2, n1" in await command(a, "database", "create", "db", "--node", "n2", "--node", "A")
        await a.ask("POST", "/admin/databases/reorder?name=db", {"MembersOrder": ["n1", "tag:B"]})
        assert a.state.records.shared("db")["Topology"]["Members"] == ["A", "B"]
        assert "members: n1, n2" in await command(a, "database", "list")
        assert "node n2, " in await command(a, "diagnose", "raft", "--node", "n2")
        assert (await a.ask("GET", "/admin/cluster/node/remove/preview?nodeTag=n3"))["Databases"] == []
        status = (await command(a, "cluster", "status")).splitlines()
        assert [line.split()[0] for line in status[2:]] == ["n1", "n2", "n3"]
        assert "voting members: n1, n2, n3" in await command(a, "checklist", code=7)
        assert (await a.ask("GET", "/cluster/topology"))["NodeTag"] == "A"
        with pytest.raises(Refused, match="// node A"):
            await a.ask("PUT", "/databases/db/subscriptions", {"Query": "from Orders ) // node A"})

        await cluster.stop(c)
        await until(lambda: "node/C" in a.problems())
        assert a.problems()["node/C"].startswith("node n3 does not respond")
        with pytest.raises(Refused, match="without node n2 the cluster would have no majority, because node n3"):
            await a.ask("DELETE", "/admin/cluster/node?nodeTag=B")
        assert "node n3 was removed" in await command(a, "cluster", "remove", "n3", "--force")
        assert a.state.naming.names.apply("node C was removed") == "node n3 was removed"

    run(tmp_path, steps)


def test_a_node_id_that_is_the_tag_of_another_node_needs_a_prefix(tmp_path):
    async def steps(cluster):
        a = await cluster.add(node_id="B")
        b = await cluster.join(a)
        await wait_for_names([a, b])
        assert "node A is called by its tag" in a.problems()["node-id/A"]
        for words in (("cluster", "remove", "B"), ("shard", "transfer", "0", "--leader", "B")):
            assert "'B' could mean two nodes" in await command(a, *words, code=1)
        assert "would remove node A " in await command(a, "cluster", "remove", "id:B", "--dry-run")
        assert "would remove node n2 " in await command(a, "cluster", "remove", "tag:B", "--dry-run")
        first, second = a.state.driver.node_id, b.state.driver.node_id
        words = ("B", "id:B", "A", "tag:B", "n2", "n9")
        assert [a.kv.table.find(word) for word in words] == [first, first, first, second, second, None]

    run(tmp_path, steps)


def test_the_checklist_reports_keys_without_a_working_schedule(tmp_path, monkeypatch):
    async def backups(node) -> tuple[str, str]:
        output = await command(node, "checklist", "--json", code=7)
        (item,) = (item for item in json.loads(output.splitlines()[0])["items"] if item["name"] == "backups")
        return item["status"], item["looked_at"]

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await a.put({b"key": b"value"})
        status, looked_at = await backups(a)
        assert status == "missing"
        assert "the key-value service has no schedule" in looked_at and "pynori shard schedule" in looked_at

        await command(a, "shard", "schedule", str(tmp_path / "keys"), "--at", "0 0 1 1 *", "--node", "n3", "--pin")
        assert await backups(a) == ("done", "working schedules for the key-value service")

        failing = ("missing", "the key-value service has a schedule that fails or is overdue")
        with monkeypatch.context() as patch:
            patch.setattr(limits, "BACKUP_LATE_MS", -400 * 86_400_000)
            assert await backups(a) == failing
        await cluster.stop(c)
        await until(lambda: "snapshots/Snapshot" in a.problems())
        assert await backups(a) == failing

    run(tmp_path, steps)


def test_an_http_request_for_a_key_waits_while_the_node_joins_its_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "RPC_STARTING_WAIT_MS", 60_000)

    async def steps(cluster):
        seed = await cluster.add()
        await seed.put({b"greeting": b"hello"})
        address = seed.listener.address.host_and_port
        await cluster.stop(seed)
        node = await cluster.add(seed_nodes=(address,))
        is_waiting = asyncio.Event()
        wait_until_serving = node.kv.wait_until_serving

        async def note_and_wait(timeout_ms: float) -> None:
            is_waiting.set()
            await wait_until_serving(timeout_ms)

        monkeypatch.setattr(node.kv, "wait_until_serving", note_and_wait)
        response = asyncio.create_task(node.ask("GET", "/kv/greeting"))
        await until(lambda: is_waiting.is_set() or response.done())
        assert not response.done()
        await cluster.start(seed)
        assert await response == "hello"

    run(tmp_path, steps)
