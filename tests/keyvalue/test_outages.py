"""Times to live count the time in which all nodes were down, and still never end early."""

import pytest

from tests.keyvalue.simulation import Simulation

TTL_MS = 1_000_000


def outage(cluster: Simulation, seconds: float, comparing_s: float) -> None:
    """Kill all nodes. After their start it takes `comparing_s` until they trust their clocks."""
    node_ids = list(cluster.hosts)
    for node_id in node_ids:
        cluster.kill(node_id)
    cluster.run(seconds)
    cluster.clocks_compared_at = cluster.now + comparing_s
    for node_id in node_ids:
        cluster.start(node_id)


def error_ms(cluster: Simulation, key: bytes, put_at: float) -> float:
    """How much longer the key has to live than it should."""
    remaining_ms = cluster.call(cluster.hosts[2].keys.get, key).ttl_ms
    return remaining_ms - (TTL_MS - (cluster.now - put_at) * 1_000)


@pytest.mark.parametrize("seed", range(8))
def test_the_first_read_after_an_outage_counts_it(seed: int) -> None:
    cluster = Simulation(seed, shards=1)
    cluster.call(cluster.hosts[1].keys.put, b"earlier", b"")
    cluster.run(30)
    put_at = cluster.now
    cluster.call(cluster.hosts[1].keys.put, b"session", b"v", ttl_ms=TTL_MS)
    outage(cluster, 100, comparing_s=1.5)
    assert abs(error_ms(cluster, b"session", put_at)) < 200


def test_an_outage_outlasts_a_second_restart_before_the_election() -> None:
    cluster = Simulation(1, shards=1)
    cluster.call(cluster.hosts[1].keys.put, b"session", b"v", ttl_ms=TTL_MS)
    cluster.clocks_compared_at = float("inf")  # and so it was when the nodes last wrote
    cluster.run(1)
    cluster.call(cluster.hosts[1].keys.put, b"other", b"")
    cluster.call(cluster.hosts[1].keys.put, b"other", b"")
    cluster.clocks_compared_at = 0
    cluster.run(1)
    outage(cluster, 100, comparing_s=0)
    for host in cluster.hosts.values():
        host.engine.touch(host.engine.group(0))  # as a new term does
        host.engine.after_sync(lambda: None)
    cluster.run(0.1)
    outage(cluster, 100, comparing_s=1)
    assert abs(error_ms(cluster, b"session", 0)) < 200


def test_a_follower_that_started_later_than_its_leader_counts_the_outage_too() -> None:
    cluster = Simulation(1, shards=1)
    cluster.run(500)
    for node_id in (2, 3):
        cluster.kill(node_id)
        cluster.start(node_id)
    put_at = cluster.now
    cluster.call(cluster.hosts[1].keys.put, b"session", b"v", ttl_ms=TTL_MS)
    outage(cluster, 100, comparing_s=1)
    cluster.kill(1)
    assert abs(error_ms(cluster, b"session", put_at)) < 200


def test_clocks_that_are_compared_too_late_stop_nothing_and_cut_no_lock_short() -> None:
    cluster = Simulation(1, shards=1)
    cluster.call(cluster.hosts[1].keys.put, b"earlier", b"")
    outage(cluster, 100, comparing_s=20)
    assert cluster.call(cluster.hosts[1].keys.put, b"lock", b"v", timeout_ms=10_000, ttl_ms=TTL_MS).found
    put_at = cluster.now
    cluster.run(30)
    cluster.kill(cluster.leader(0) if cluster.leader(0) != 2 else 1)
    assert abs(error_ms(cluster, b"lock", put_at)) < 200
