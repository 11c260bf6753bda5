"""Members, alerts and errors follow the voters that a log has, not those that it should have."""

import pytest

from pynori.cluster.model.database_topology import promote
from pynori.errors import PynoriError
from tests.strong.test_partitions import NAME, advance_until, cluster, create, cut_off, reconnect, simulated_logs  # noqa: F401


def run_on(cluster, node, work):  # noqa: F811
    task = node.run("test", work)
    advance_until(cluster, task.done)
    return task.result()


def status_on(cluster, node):  # noqa: F811
    status = run_on(cluster, node, node.server.consistency.describe(NAME))
    return "".join(status["Voters"]), "".join(status["Joining"]), status["Witness"], status["HasMajority"]


def problems_on(node):
    return [problem.key for problem in node.server.consistency.problems()]


async def read_on(node):
    await node.find(NAME).strong.member.read_barrier()


def members_on(node):
    return "".join(node.server.state.records.topology(NAME).members)


def test_a_witness_that_was_down_while_the_database_grew_is_not_counted(cluster):  # noqa: F811
    first, second, third = cluster.nodes
    create(cluster, "A")
    cut_off(cluster, third)
    cluster.run(first.server.databases.add_instance(NAME, "B", None))
    advance_until(cluster, lambda: members_on(second) == "AB")
    assert status_on(cluster, second) == ("AB", "C", None, True)
    assert problems_on(second) == ["strong-voters"]

    cut_off(cluster, first)
    cluster.network.cuts -= {(second.name, third.name), (third.name, second.name)}
    cluster.network.wake()
    advance_until(cluster, lambda: second.server.state.away() == ["A"] and members_on(third) != "A")
    assert status_on(cluster, second) == ("AB", "C", None, False)
    assert problems_on(second) == ["strong-majority"]
    with pytest.raises(PynoriError, match=r"no majority of the nodes A, B responds.*Node C does not vote yet"):
        run_on(cluster, second, read_on(second))

    reconnect(cluster)
    advance_until(cluster, lambda: not third.server.state.records.voters(NAME).joining)
    assert status_on(cluster, third) == ("ABC", "", "C", True)


def test_adding_a_node_that_is_down_does_not_make_an_only_instance_need_a_witness(cluster):  # noqa: F811
    first, _, third = cluster.nodes
    create(cluster, "A")
    cut_off(cluster, third)
    cluster.run(first.server.databases.add_instance(NAME, "C", None))
    cluster.wait(10)
    assert status_on(cluster, first) == ("A", "C", None, True)
    reconnect(cluster)
    advance_until(cluster, lambda: members_on(first) == "AC" and not first.server.state.records.voters(NAME).joining)
    assert status_on(cluster, first) == ("ABC", "", "B", True)


def test_after_a_recovery_each_member_votes(cluster):  # noqa: F811
    first, _, third = cluster.nodes
    state = first.server.state
    create(cluster, "ABC")
    epoch = first.find(NAME).strong.sequence.epoch
    members_without_vote = set()
    state.listen(lambda _: members_without_vote.update(set(members_on(first)) - set(state.records.voters(NAME).tags)))
    cut_off(cluster, third)
    cluster.run(state.driver.propose("strong.freeze", {"name": NAME, "epoch": epoch, "node": "A"}))
    advance_until(cluster, lambda: state.records.voters(NAME).joining == ["C"] and members_on(first) == "AB")
    with pytest.raises(PynoriError, match="node C does not vote"):
        cluster.run(state.records.change_topology(NAME, lambda group: promote(group, "C")))
    reconnect(cluster)
    advance_until(cluster, lambda: members_on(first) == "ABC")
    assert not members_without_vote
