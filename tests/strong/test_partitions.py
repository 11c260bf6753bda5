"""What operators get while a node of a strong database is cut off. The nodes run in virtual time."""

from functools import partial

import pytest

from pynori.errors import OperationFailed
from pynori.server import health
from tests.robustness.simulation import requests
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster
from tests.sharding.databases import EVENTUAL
from tests.strong.clusters import STRONG


@pytest.fixture(autouse=True)
def simulated_logs():
    with requests.simulated_logs():
        yield


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


def create(cluster, tags, name=NAME, settings=STRONG):
    record = {"DatabaseName": name, "Settings": settings, "Topology": {"Members": list(tags)}}
    cluster.run(cluster.leader.databases.create(record, len(tags)))


def delete(cluster):
    cluster.run(cluster.leader.databases.delete([NAME], hard=True))


def cut_off(cluster, node):
    others = [other for other in cluster.nodes if other is not node]
    for other in others:
        cluster.network.cuts |= {(node.name, other.name), (other.name, node.name)}
    advance_until(cluster, lambda: node.server.state.driver.is_cut_off and len(node.server.state.away()) == len(others))


def reconnect(cluster):
    cluster.network.cuts.clear()
    cluster.network.wake()
    advance_until(cluster, lambda: not any(node.server.state.away() for node in cluster.nodes))


def remove(cluster, tag):
    cluster.run(cluster.request("DELETE", f"/admin/cluster/node?nodeTag={tag}&force=true"))


def readiness(cluster):
    return [health.ready(node.server)[0] for node in cluster.nodes]


@pytest.fixture
def after_deletion(tmp_path):
    """Five nodes, which have deleted a database while D and E, a majority of its voters, were cut off."""
    with simulated_cluster(tmp_path, 5, idle_s=5) as cluster:
        create(cluster, "CDE")
        for node in cluster.nodes[3:]:
            cut_off(cluster, node)
        delete(cluster)
        yield cluster


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_name_is_not_reused_while_a_majority_of_its_voters_may_take_writes(after_deletion, is_lost):
    cluster = after_deletion
    with pytest.raises(OperationFailed, match=r"D.* may still take writes"):
        create(cluster, "A", NAME.upper(), settings=EVENTUAL)
    with pytest.raises(OperationFailed, match=r"D.* may still take writes"):
        cluster.run(
            cluster.leader.sharding.changes.create({"DatabaseName": NAME, "Sharding": {"Shards": {"0": {}}}}, 1)
        )
    if is_lost:
        remove(cluster, "D")
        remove(cluster, "E")
    else:
        reconnect(cluster)
    create(cluster, "AB")
    assert cluster.nodes[0].find(NAME).strong


def test_a_name_outlasts_its_abandoned_group_until_the_instance_is_closed(after_deletion):
    cluster = after_deletion
    cluster.run(cluster.leader.state.driver.propose("strong.abandon", {}))
    with pytest.raises(OperationFailed, match="not free yet"):
        create(cluster, "A")
    reconnect(cluster)
    create(cluster, "A")
    assert not any(node.server.databases.open_databases() for node in cluster.nodes[2:])


def create_sharded(cluster, tags):
    record = {"DatabaseName": NAME, "Sharding": {"Shards": {"0": {"Members": list(tags)}}}}
    cluster.run(cluster.leader.sharding.changes.create(record, len(tags)))


async def begin_restore(server):
    async with server.databases.restoring(NAME, None):
        pass


@pytest.mark.parametrize(
    ("create_old", "hard", "is_lost"),
    [
        (partial(create, tags="C", settings={}), False, False),
        (partial(create, tags="ABC", settings=EVENTUAL), True, False),
        (partial(create_sharded, tags="C"), True, True),
    ],
    ids=["one_copy", "multi_master", "shard"],
)
def test_a_copy_that_can_serve_alone_holds_its_name_against_every_new_database(cluster, create_old, hard, is_lost):
    create_old(cluster)
    absent = cluster.nodes[2]
    cut_off(cluster, absent)
    cluster.run(cluster.leader.databases.delete([NAME], hard=hard))
    assert absent.server.databases.open_databases()
    for create_new in (
        lambda: create(cluster, "AB"),
        lambda: create(cluster, "A", NAME.upper(), settings={}),
        lambda: create(cluster, "AB", settings=EVENTUAL),
        lambda: create_sharded(cluster, "A"),
        lambda: cluster.run(begin_restore(cluster.leader)),
        lambda: cluster.run(cluster.leader.state.records.create({"DatabaseName": NAME}, 1)),
    ):
        with pytest.raises(OperationFailed, match=r"node C may still take writes.*pynori cluster remove"):
            create_new()
    if is_lost:
        remove(cluster, "C")
    else:
        reconnect(cluster)
    create(cluster, "A", settings={})
    assert is_lost or not absent.server.databases.open_databases()


def test_a_node_that_has_confirmed_a_deletion_holds_no_name(cluster):
    create(cluster, "ABC", settings=EVENTUAL)
    cluster.run(cluster.leader.databases.delete([NAME], hard=False))
    advance_until(cluster, lambda: not cluster.leader.state.tables["cluster"]["held_names"])
    cut_off(cluster, cluster.nodes[2])
    create(cluster, "A", settings={})
    assert cluster.nodes[0].find(NAME)


def test_a_deleted_strong_shard_holds_the_name_of_its_database(tmp_path):
    with simulated_cluster(tmp_path, 5, idle_s=5) as cluster:
        create_sharded(cluster, "CDE")
        for node in cluster.nodes[3:]:
            cut_off(cluster, node)
        delete(cluster)
        with pytest.raises(OperationFailed, match=r"D, E may still take writes"):
            create(cluster, "A")


def test_a_minority_does_not_keep_a_name(cluster):
    create(cluster, "ABC")
    cut_off(cluster, cluster.nodes[2])
    delete(cluster)
    create(cluster, "AB")
    assert cluster.nodes[0].find(NAME).strong


def test_a_node_that_is_cut_off_is_unready_only_if_it_refuses_requests(cluster):
    create(cluster, "ABC", "eventual", settings=EVENTUAL)
    create(cluster, "C", "only")
    create(cluster, "AB", "witnessed")
    cut_off(cluster, cluster.nodes[2])
    assert readiness(cluster) == [200, 200, 200]
    reconnect(cluster)
    create(cluster, "ABC")
    cut_off(cluster, cluster.nodes[2])
    assert readiness(cluster) == [200, 200, 503]
    reconnect(cluster)
    assert readiness(cluster) == [200, 200, 200]


def test_a_database_without_a_majority_leaves_the_majority_of_the_cluster_ready(tmp_path):
    with simulated_cluster(tmp_path, 5, idle_s=5) as cluster:
        create(cluster, "ADE")
        for node in cluster.nodes[3:]:
            cut_off(cluster, node)
        advance_until(cluster, cluster.leader.consistency.problems)
        assert readiness(cluster) == [200, 200, 200, 503, 503]


def test_no_write_is_forwarded_on_a_channel_from_before_a_power_cut(cluster):
    network = cluster.leader.sharding.network
    cluster.run(network.test_channel("C"))
    assert network.has_channel("C")
    connection_count = network.connection_count
    cluster.nodes[2].crash(lost_power=True)
    cluster.network.dark.clear()
    cluster.nodes[2].start()
    advance_until(cluster, lambda: network.connection_count > connection_count)
    assert not network.has_channel("C")
