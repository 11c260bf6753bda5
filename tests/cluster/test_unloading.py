"""Tests that an unloaded database is loaded when another instance or a task needs it, and stays loaded meanwhile."""

from pathlib import Path

from pynori.cluster.supervision.reports import IDLE, OPEN, InstanceReport, NodeHealth, NodeReport
from pynori.server.databases.loading import UnloadRules
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.waiting import until


async def unloaded_with_a_document(node: Node, name: str) -> None:
    """Create a database with one document, and wait until it is unloaded under rules that allow no idle time."""
    databases = node.server.databases
    await databases.create({"DatabaseName": name}, 1)
    await databases.find(name).database.put(f"{name}/1", b"{}")
    databases.loading.rules = UnloadRules(0, 1)
    await until(lambda: name in databases.unloaded, 30)


def test_a_second_instance_loads_the_first(tmp_path: Path) -> None:
    """A new instance has the documents when it becomes a member. Both stay loaded until one is deleted."""

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.of(2)
        await unloaded_with_a_document(first, "db")
        second.server.databases.loading.rules = UnloadRules(0, 1)
        await second.server.databases.add_instance("db", "B", None)
        await until(lambda: "B" in first.topology()["Members"], 30)
        for node in (first, second):
            await node.server.databases.loading.look()  # would unload the database if nothing needed it
            assert node.server.databases.find("db").database.get("db/1") is not None
        await second.server.databases.delete(["db"], True, ["B"])
        await until(lambda: "db" in first.server.databases.unloaded, 30)
        await second.server.databases.delete(["db"], True)
        await until(lambda: not first.server.databases.unloaded and not first.server.databases.files.exist("db"), 30)

    run(tmp_path, steps)


def test_a_task_loads_both_of_its_ends(tmp_path: Path) -> None:
    """External replication between two unloaded databases begins without any request to either."""

    async def steps(cluster: Cluster) -> None:
        source, target = await cluster.add(), await cluster.add()
        await unloaded_with_a_document(source, "db")
        await unloaded_with_a_document(target, "copy")
        given = {
            "RavenConnectionStrings": {"there": {"Database": "copy", "TopologyDiscoveryUrls": [target.server.url]}},
            "ExternalReplications": [{"TaskId": 1, "Name": "out", "ConnectionStringName": "there"}],
        }
        await source.state.records.update("db", lambda record: record.update(given))
        databases = target.server.databases
        await until(lambda: any(opened.database.get("db/1") for opened in databases.open_databases()), 30)
        await databases.loading.look()  # would unload the database if nothing needed it
        assert not databases.unloaded

    run(tmp_path, steps)


def test_an_unloaded_mentor_does_not_pass_for_an_empty_one() -> None:
    """The empty change vector in the reports of an unloaded database counts as unknown.

    The leader promotes a node that has all that its mentor, the node that it copies from, had two reports ago. An
    empty vector would let any node pass that test.
    """
    node = NodeHealth(0)
    for state, vector in ((IDLE, ""), (IDLE, ""), (OPEN, "A:9-x")):
        node.take(NodeReport("A", False, 0, 0, {"db": InstanceReport("group", state, "", vector)}, []), 0)
    # The vector of the last report is known. Those of one and two reports (frames) ago are not.
    assert [node.earlier_vector(node.instances["db"], frames) for frames in (0, 1, 2)] == ["A:9-x", None, None]
