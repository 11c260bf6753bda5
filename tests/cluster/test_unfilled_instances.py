"""Nothing that is cluster-wide, and no removal, relies on an instance that has yet to be filled."""

import pytest

from pynori import errors
from pynori.cluster.model import database_topology
from pynori.cluster.model.hand_over import CopyReport, Delete, Survey, Terms, next_step
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_checked_versions import (
    assert_checks_nothing,
    assert_checks_with_the_document,
    let_the_wait_end,
    write_at,
)
from tests.http.conftest import Api
from tests.replication.test_links import put
from tests.waiting import until


def api_of(node):
    return Api(node.server, node.listener)


def opened_on(node, name="db"):
    return node.server.databases.look_up(name)[0]


async def add_unfilled_member(source, node, name="db"):
    api = api_of(source)
    await source.state.decisions.suspend(True)
    await api.json("POST", f"/databases/{name}/admin/replication/pause?node=A")
    await api.json("PUT", f"/admin/databases/node?name={name}&node=B&mentor=A", None, 201)
    await api.json("POST", f"/admin/databases/promote?name={name}&node=B")
    await until(lambda: opened_on(node, name) and "B" in node.state.records.topology(name).members)


async def start_with_a_document(cluster):
    a, b, c = await cluster.of(3)
    await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)
    await put(a, "users/1", by="first")
    return a, b, c


def test_an_unfilled_instance_gives_no_guard_for_a_document_that_it_lacks(tmp_path):
    """With the guard, a session could create the document again."""

    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)
        await write_at(a, lambda db: db.collection("Users").put({"by": "first"}, id="users/1"))
        await a.state.transactions.applied("db", a.state.raft_index)
        await write_at(a, lambda db: db.collection("Users").put({"by": "later"}, id="users/2"))
        await add_unfilled_member(a, b)
        await until(lambda: opened_on(b).transactions.orphaned_guards(["users/1"]))
        loaded = await api_of(b).json("GET", "/databases/db/docs?id=users/1&id=users/2&txMode=ClusterWide")
        assert loaded["Results"][0] is None and not loaded.get("CompareExchangeValueIncludes")

    run(tmp_path, steps)


def test_force_does_not_give_up_the_only_filled_instance(tmp_path):
    async def steps(cluster):
        a, b, _ = await start_with_a_document(cluster)
        await add_unfilled_member(a, b)
        with pytest.raises(errors.OperationFailed, match="only complete copy"):
            await a.server.databases.remove_instances("db", ["A"], Terms(force=True))
        assert a.state.records.instances("db") == ["A", "B"]

    run(tmp_path, steps)


def test_force_does_not_count_on_a_member_of_a_disabled_database_that_has_no_files(tmp_path):
    async def steps(cluster):
        a, _, _ = await start_with_a_document(cluster)
        await a.server.databases.set_disabled("db", True)
        await api_of(a).json("POST", "/admin/databases/topology/modify?name=db", {"Members": ["A", "B"]})
        with pytest.raises(errors.OperationFailed, match="only complete copy"):
            await a.server.databases.remove_instances("db", ["A"], Terms(force=True))

    run(tmp_path, steps)


def test_a_filled_instance_that_is_down_is_not_removed_in_favour_of_an_unfilled_one():
    group = database_topology.new(["A", "B"], ("", ""), False)
    survey = Survey("db", group, False, {"B": CopyReport(vector="", is_recovering=True)})
    for terms in (Terms(), Terms(is_lost=True)):
        with pytest.raises(errors.OperationFailed, match="has not caught up yet"):
            next_step(survey, "A", terms, None, is_late=True)
    assert isinstance(next_step(survey, "A", Terms(force=True, keeps_files=True), None, is_late=True), Delete)


def test_kept_files_on_a_node_outside_the_new_group_make_no_member_wait(tmp_path):
    async def steps(cluster):
        a, b, _ = await start_with_a_document(cluster)
        await a.server.databases.delete(["db"], hard=False)
        record = {"DatabaseName": "db", "Topology": {"Members": ["B", "C"]}}
        await api_of(b).json("PUT", "/admin/databases?name=db", record, 201)
        assert all(map(b.state.records.topology("db").is_founder, "BC"))

    run(tmp_path, steps)


def test_a_database_that_is_created_over_kept_files_fills_its_other_members_first(tmp_path):
    async def steps(cluster):
        a, b, _ = await start_with_a_document(cluster)
        await a.server.databases.delete(["db"], hard=False)
        await until(lambda: opened_on(a) is None)
        record = {"DatabaseName": "db", "Disabled": True, "Topology": {"Members": ["B", "A"]}}
        await api_of(b).json("PUT", "/admin/databases?name=db", record, 201)
        await a.stop()
        await b.server.databases.set_disabled("db", False)
        await until(lambda: opened_on(b))
        await let_the_wait_end(b)
        await assert_checks_nothing(b)
        await a.start()
        await assert_checks_with_the_document(b)

    run(tmp_path, steps)


def test_an_instance_that_is_added_over_its_old_files_waits_too(tmp_path):
    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await a.server.databases.create({"DatabaseName": "db", "Topology": {"Members": ["A", "B"]}}, 2)
        await put(b, "users/0")
        await a.server.databases.remove_instances("db", ["B"], Terms(keeps_files=True))
        await until(lambda: opened_on(b) is None)
        await put(a, "users/1", by="first")
        await add_unfilled_member(a, b)
        await let_the_wait_end(b)
        await assert_checks_nothing(b)

    run(tmp_path, steps)
