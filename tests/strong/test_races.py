"""Requests that meet a conversion or a node that is behind. The nodes share a process, so a test can delay a step."""

import asyncio
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

import pynori
from pynori.http.core import barriers
from pynori.http.strong import deadlines, rotation
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.services.backups.source import source_of
from tests.cluster.cluster_of_nodes import make_leader, run
from tests.sharding.databases import Db, Refused, put
from tests.strong.clusters import PYTHON_CLIENT, STRONG
from tests.strong.conversions import ask_for, convert
from tests.strong.test_requests import put_value, save_cluster_wide
from tests.waiting import until


async def create(cluster, settings):
    """Return three nodes, of which the first leads the cluster, and their instances of a new database."""
    nodes = await cluster.of(3)
    await make_leader(nodes[0], nodes[1:])
    record = {"DatabaseName": "db", "Settings": settings, "Topology": {"Members": ["A", "B", "C"]}}
    await nodes[0].server.databases.create(record, 3)
    await until(lambda: all(node.server.databases.look_up("db")[0] for node in nodes))
    return nodes, [node.server.databases.find("db") for node in nodes]


def through(node):
    return Db(node.server.url, "db")


@contextmanager
def behind_until_it_asks(node, others):
    """Drop the cluster's messages to a node until it needs a barrier for a request. Yield a function to run that."""
    driver = node.state.driver
    read_barrier = driver.read_barrier
    with pytest.MonkeyPatch.context() as patch:

        async def reconnect():
            patch.undo()
            await read_barrier()

        async def request(send, *arguments):
            patch.setattr(driver, "read_barrier", reconnect)
            return await asyncio.to_thread(send, *arguments)

        def without_node(send):
            return lambda message: None if message.target == driver.node_id else send(message)

        for other in others:
            transport = other.state.driver.transport
            patch.setattr(transport, "send", without_node(transport.send))
        yield request


def test_a_node_that_is_behind_returns_the_latest_record(tmp_path, monkeypatch):
    monkeypatch.setattr(barriers, "REPORT_WAIT_S", 60)

    async def steps(cluster):
        (a, b, c), _ = await create(cluster, STRONG)
        paths = {"PreventDeletesError": "/admin/databases?name=db", "Unlock": "/databases/db/admin/record"}
        for mode, path in paths.items():
            with behind_until_it_asks(c, [a, b]) as request:
                await a.state.records.update("db", lambda record, mode=mode: record.update(LockMode=mode))
                assert (await request(through(c).server.ask, "GET", path))["LockMode"] == mode

    run(tmp_path, steps)


def test_a_hilo_range_that_waits_for_a_conversion_gets_the_tag_of_its_own_node(tmp_path, monkeypatch):
    monkeypatch.setattr(deadlines, "find_target", lambda request, tag: None)

    async def steps(cluster):
        (a, b, _), instances = await create(cluster, STRONG)
        database = instances[1].database
        await until(lambda: b.server.sharding.network.is_reachable("A"))  # so that only the patch keeps it on B

        async def fetch_after_conversion(id):
            monkeypatch.undo()
            await asyncio.to_thread(convert, through(a), "Eventual")
            await until(lambda: instances[1].strong is None)
            return await database.fetch(id)

        reserve = partial(asyncio.to_thread, through(b).ask, "GET", "/hilo/next", tag="things")
        assert (await reserve())["ServerTag"] == "A"
        monkeypatch.setattr(database, "fetch", fetch_after_conversion)
        assert (await reserve())["ServerTag"] == "B"

    run(tmp_path, steps)


def test_a_client_that_asks_all_nodes_in_turn_keeps_its_instance_when_the_lead_moves(tmp_path, monkeypatch):
    monkeypatch.setattr(rotation, "_CONNECT_S", 60)
    monkeypatch.setattr("pynori.server.sharding.silences._SILENCE_S", 60)

    async def steps(cluster):
        nodes, instances = await create(cluster, STRONG)
        await until(lambda: all(node.server.sharding.network.is_reachable("A") for node in nodes))
        for leader_tag in "BCA":
            monkeypatch.setattr(StrongInstance, "leader_tag", leader_tag)
            for node in nodes:
                response = await asyncio.to_thread(through(node).send, "GET", "/stats", headers=PYTHON_CLIENT)
                assert response.json["DatabaseId"] == instances[0].database.id

    run(tmp_path, steps)


def test_a_fenced_instance_asks_the_cluster_before_a_read(tmp_path, monkeypatch):
    async def steps(cluster):
        (a, b, c), instances = await create(cluster, {})
        driver_class = type(a.state.driver)
        propose = driver_class.propose
        request = None
        with ExitStack() as stack:

            async def propose_without_third_node(driver, name, *arguments, **options):
                nonlocal request
                if name == "strong.begin":
                    request = stack.enter_context(behind_until_it_asks(c, [a, b]))
                return await propose(driver, name, *arguments, **options)

            monkeypatch.setattr(driver_class, "propose", propose_without_third_node)
            await asyncio.to_thread(ask_for, through(a), "Strong")
            await until(lambda: instances[0].strong is not None)
            await instances[0].database.put("things/1", b"{}")
            assert instances[2].strong is None and instances[2].database.get("things/1") is None
            assert await request(through(c).load, "things/1")

    run(tmp_path, steps)


def convert_before(monkeypatch, node, owner, step):
    """Have the next call of a method wait for a whole conversion to eventual consistency."""

    async def convert_and_continue(self, *arguments):
        await asyncio.to_thread(convert, through(node), "Eventual")
        return await getattr(self, step)(*arguments)

    def delay_once(*arguments):
        monkeypatch.undo()
        return asyncio.ensure_future(convert_and_continue(*arguments))

    monkeypatch.setattr(f"{owner}.{step}", delay_once)


def put_in_batch(node):
    save_cluster_wide(through(node), put("things/1", {}))


def put_with_value(node):
    save_cluster_wide(through(node), put("things/1", {}), put_value(0, 1))


@pytest.mark.parametrize(
    ("write", "owner", "step"),
    [
        (put_in_batch, "pynori.documents.admission.WriteAdmission", "_validate_with_latest"),
        (put_with_value, "pynori.strong.turns.Turns", "give_way_to_readers"),
    ],
)
def test_a_cluster_wide_write_that_a_conversion_overtakes_goes_through_the_cluster(
    tmp_path, monkeypatch, write, owner, step
):
    async def steps(cluster):
        nodes, instances = await create(cluster, STRONG)
        await instances[0].database.put("things/0", b"{}")
        convert_before(monkeypatch, nodes[0], owner, step)
        await asyncio.to_thread(write, nodes[0])
        await until(lambda: instances[0].database.head("things/1"))
        assert "RAFT" in instances[0].database.head("things/1").change_vector

    run(tmp_path, steps)


def test_the_write_of_a_strong_client_that_a_conversion_overtakes_is_refused(tmp_path, monkeypatch):
    def write(node):
        with pynori.open(f"{node.server.url}/db", consistency="strong") as db:
            db.put("things/1", {})

    async def steps(cluster):
        nodes, instances = await create(cluster, STRONG)
        await instances[0].database.put("things/0", b"{}")
        convert_before(monkeypatch, nodes[0], "pynori.documents.admission.WriteAdmission", "submit")
        with pytest.raises(pynori.errors.InvalidArgument, match="needs a strong database"):
            await asyncio.to_thread(write, nodes[0])
        assert not any(instance.database.head("things/1") for instance in instances)

    run(tmp_path, steps)


def test_the_documents_of_a_backup_are_not_later_than_its_values(tmp_path, monkeypatch):
    async def steps(cluster):
        (a, _, c), instances = await create(cluster, STRONG)
        member = instances[2].strong.member
        read_barrier = member.read_barrier
        writes = []

        async def change_both_first():
            key = f"keys/{len(writes)}"
            await a.state.compare_exchange.put("db", key, 0, b'{"Object":1}')
            writes.append(instances[0].database.put(key, b"{}"))
            await asyncio.wait(writes, timeout=None if len(writes) == 1 else 0.1)  # Later ones may be paused.
            await read_barrier()

        def take_moment(source):
            with source.moment() as moment:
                keys = {key.decode() for key, _ in moment.values}
                ids = {f"keys/{number}" for number in range(len(writes)) if moment.snapshot.get(f"keys/{number}")}
                assert "keys/0" in ids and ids <= keys

        monkeypatch.setattr(member, "read_barrier", change_both_first)
        await asyncio.to_thread(take_moment, source_of(instances[2], c.state))
        await asyncio.gather(*writes)

    run(tmp_path, steps)


def test_a_save_that_a_conversion_overtakes_waits_for_its_replicas(tmp_path, monkeypatch):
    async def steps(cluster):
        nodes, instances = await create(cluster, STRONG)
        await instances[0].database.put("things/0", b"{}")
        convert_before(monkeypatch, nodes[0], "pynori.documents.admission.WriteAdmission", "submit")
        path = "/bulk_docs?waitForReplicasTimeout=00:00:00.1&numberOfReplicasToWaitFor=5"
        with pytest.raises(Refused, match="wait_expired"):
            await asyncio.to_thread(through(nodes[0]).ask, "POST", path, {"Commands": [put("things/1", {})]})

    run(tmp_path, steps)


@pytest.mark.parametrize(
    "path", ["/docs?id=things/1&id=things/2&cmpxchg=key", "/queries?query=from+Things+include+cmpxchg(key)"]
)
def test_a_read_that_a_decision_overtakes_has_the_documents_of_that_batch(tmp_path, monkeypatch, path):
    async def steps(cluster):
        (a, _, c), instances = await create(cluster, STRONG)
        await asyncio.to_thread(through(a).save, put("things/1", {"key": "key"}))
        member = instances[2].strong.member
        has_responded = asyncio.Event()
        decide = type(instances[0].strong).decide
        writes = []

        async def decide_and_stall(instance, pending):
            monkeypatch.undo()
            decision = await decide(instance, pending)
            await has_responded.wait()
            return decision

        async def pass_barrier_before_decision():
            monkeypatch.undo()
            await member.read_barrier()
            monkeypatch.setattr(type(instances[0].strong), "decide", decide_and_stall)
            write = asyncio.to_thread(save_cluster_wide, through(a), put("things/2", {}), put_value(0, 1))
            writes.append(asyncio.ensure_future(write))
            await until(lambda: c.state.compare_exchange.get("db", "key"))

        monkeypatch.setattr(member, "request_barrier", pass_barrier_before_decision)
        result = await asyncio.to_thread(through(c).ask, "GET", path)
        has_responded.set()
        await asyncio.gather(*writes)
        assert result["CompareExchangeValueIncludes"]["key"]["Value"]["Object"] == 1
        assert len(list(filter(None, result["Results"]))) == 2

    run(tmp_path, steps)
