"""A command of a bound request never changes a later database of the same name."""

import json
from pathlib import Path

import pytest

from pynori.errors import DatabaseDoesNotExist
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_unfilled_instances import api_of

GOLDEN = json.loads((Path(__file__).parents[1] / "compat" / "cluster_state" / "bound-command.json").read_text())
INDEX = {"Name": "ByN", "Maps": ["from thing in docs.Things select new { thing.n }"]}
CHANGES = [
    ("PUT", "admin/indexes", {"Indexes": [INDEX]}),
    ("PUT", "subscriptions", {"Name": "all", "Query": "from Things"}),
    ("PUT", "cmpxchg?key=lock&index=0", {"Object": 1}),
    ("POST", "identity/next?name=things", {}),
    ("POST", "admin/expiration/config", {"Disabled": False}),
]


async def about_to_be_replaced(cluster, monkeypatch, member):
    """Create a database that another node replaces just before the first node's next command."""
    a, b, _ = await cluster.of(3)
    record = {"DatabaseName": "db", "Topology": {"Members": [member]}}
    await a.server.databases.create(record, 1)
    identity = f"{a.state.cluster_id}/{a.state.records.group_id('db')}"
    propose = a.state.driver.propose
    created_at = []

    async def replace_first(*arguments):
        monkeypatch.setattr(a.state.driver, "propose", propose)
        await b.state.driver.read_barrier()
        await b.server.databases.delete(["db"], hard=True)
        created_at.append((await b.server.databases.create(record, 1)).raft_index)
        return await propose(*arguments)

    await a.state.driver.read_barrier()
    monkeypatch.setattr(a.state.driver, "propose", replace_first)
    return a, identity, created_at


@pytest.mark.parametrize(("method", "path", "body"), CHANGES)
def test_a_change_is_refused_if_the_name_passes_on_before_it_is_applied(tmp_path, monkeypatch, method, path, body):
    async def steps(cluster):
        a, identity, created_at = await about_to_be_replaced(cluster, monkeypatch, "A")
        response = await api_of(a).call(method, f"/databases/db/{path}", body, pynori_cluster=identity)
        assert b"another one has its name" in response.body
        assert [a.state.records.shared("db")["Etag"]] == created_at
        assert not any(a.state.tables[table] for table in ("subscriptions", "identities", "compare_exchange_counts"))

    run(tmp_path, steps)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("DELETE", "/admin/databases?name=db", {"DatabaseNames": ["db"], "HardDelete": True}),
        ("DELETE", "/admin/databases?name=db", {"DatabaseNames": ["db"], "HardDelete": False}),
        ("PUT", "/admin/databases/node?name=db&node=B", {}),
        ("POST", "/admin/databases/consistency?name=db&mode=Eventual", {}),
    ],
)
def test_administration_is_refused_if_the_name_passes_on_before_it_is_applied(
    tmp_path, monkeypatch, method, path, body
):
    async def steps(cluster):
        a, identity, created_at = await about_to_be_replaced(cluster, monkeypatch, "C")
        response = await api_of(a).call(method, path, body, pynori_cluster=identity)
        assert b"another one has its name" in response.body
        assert [a.state.records.shared("db")["Etag"]] == created_at

    run(tmp_path, steps)


def test_the_golden_command_is_applied_only_to_its_database(tmp_path):
    async def steps(cluster):
        (a,) = await cluster.of(1)
        await a.server.databases.create({"DatabaseName": "db"}, 1)
        with pytest.raises(DatabaseDoesNotExist, match="another one has its name"):
            await a.state.driver.propose(GOLDEN["name"], GOLDEN["fields"], GOLDEN["version"])
        fields = GOLDEN["fields"] | {"for_database": ["db", a.state.records.group_id("db")]}
        assert (await a.state.driver.propose(GOLDEN["name"], fields, GOLDEN["version"]))[1] == 1

    run(tmp_path, steps)
