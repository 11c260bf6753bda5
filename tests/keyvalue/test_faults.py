"""Shards lose nothing, apply nothing twice and go on, under faults of nodes, networks, disks and clocks."""

import pytest
from pynori_core.base import CorruptError
from pynori_core.keyvalue import Result, shard_of

from pynori import limits
from pynori.errors import DiskFull, NoLeader, OperationFailed, OutcomeNotKnown, RequestTimeout
from pynori.keyvalue.routing import Routing
from pynori.keyvalue.types import HostOptions, Placement, Put
from tests.keyvalue.faults import Run
from tests.keyvalue.simulation import Simulation, spread


@pytest.mark.parametrize("seed", range(24))
def test_random_faults(seed: int) -> None:
    assert Run(seed).go().successes > 20


@pytest.mark.parametrize("seed", [2, 5, 8, 11])
def test_no_call_fails_while_shards_move(seed: int) -> None:
    assert Run(seed, ("move", "transfer"), nodes=6).go(8).errors == []


def test_a_retry_without_the_search_of_the_log_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Routing, "_is_repeated", lambda *arguments: False)
    with pytest.raises(AssertionError, match="applied twice"):
        for seed in range(10):
            Run(seed, ("loss", "kill")).go()


def key_in(shard: int, count: int) -> bytes:
    return next(key for each in range(100_000) if shard_of(key := b"k%d" % each, count) == shard)


def put_all(cluster: Simulation, node_id: int, value: bytes, count: int = 400) -> None:
    outcomes = cluster.call(cluster.hosts[node_id].keys.put_many, [Put(b"k%d" % each, value) for each in range(count)])
    assert all(isinstance(each, Result) for each in outcomes), outcomes


def test_shards_are_created_and_opened_by_their_first_call() -> None:
    cluster = Simulation(1, shards=1_024)
    cluster.run(5)
    assert [host.status() for host in cluster.hosts.values()] == [[], [], []]
    cluster.call(cluster.hosts[2].keys.put, b"a", b"1")
    cluster.call(cluster.hosts[2].keys.put, b"pynori", b"2")
    assert [[each.shard for each in host.status()] for host in cluster.hosts.values()] == [[305, 894]] * 3
    assert [cluster.leader(shard) for shard in (305, 894)] == [3, 1]
    cluster.run(1)
    for node_id in (1, 2, 3):
        cluster.kill(node_id)
    for node_id in (1, 2, 3):
        cluster.start(node_id)
    cluster.run(5)
    assert cluster.call(cluster.hosts[1].keys.get, b"a").value == b"1"
    assert [[each.is_open for each in host.status()] for host in cluster.hosts.values()] == [[False, True]] * 3


def test_a_call_waits_for_the_founders_of_its_shard() -> None:
    cluster, asked, outcomes = Simulation(1, shards=1), [], []
    founded, cluster.placement = cluster.placement, Placement([()], [()], cluster.placement.nodes)
    for node_id in (1, 2, 3):
        cluster.kill(node_id)
        cluster.start(node_id).on_unfounded = asked.append
    cluster.hosts[2].keys.put(b"k", b"v", outcomes.append)
    cluster.run(1)
    assert set(asked) == {0} and not outcomes
    for host in cluster.hosts.values():
        host.place(founded)
    assert cluster.run(0.05, lambda: outcomes) and outcomes[0].found


def test_a_lone_put_takes_one_sync_and_a_round_is_shared() -> None:
    cluster = Simulation(1, shards=64)
    put_all(cluster, 1, b"")
    cluster.run(1)
    cluster.sync_s, began = (0.010, 0.010), cluster.now
    cluster.call(cluster.hosts[2].keys.put, key_in(0, 64), b"v")
    assert cluster.now - began < 0.015
    cluster.run(1)
    before = cluster.hosts[1].counters()
    put_all(cluster, 1, b"again")
    after = cluster.hosts[1].counters()
    assert after["rounds"] - before["rounds"] <= 3 and after["frames_sent"] - before["frames_sent"] <= 12


@pytest.mark.parametrize(("how", "pause_s"), [("kill", 0.1), ("power", 1.0), ("freeze", 1.0)])
def test_writes_go_on_without_a_node_and_the_rest_sleeps(how: str, pause_s: float) -> None:
    cluster = Simulation(1, shards=64)
    put_all(cluster, 1, b"")
    cluster.run(1)
    cluster.freeze(3) if how == "freeze" else cluster.kill(3, is_noticed=how == "kill")
    began = cluster.now
    put_all(cluster, 1, b"later")
    assert cluster.now - began < pause_s
    cluster.run(5)
    frames = sum(cluster.frames.values())
    cluster.run(10)
    assert sum(cluster.frames.values()) - frames <= 2 * 11
    assert cluster.hosts[1].counters()["leader_changes"] == 21
    cluster.thaw(3) if how == "freeze" else cluster.start(3)
    cluster.run(7)
    assert cluster.hosts[2].leaders() == [each[0] for each in cluster.placement.replicas]


def test_elections_succeed_on_slow_disks() -> None:
    cluster = Simulation(1, shards=16)
    cluster.sync_s = (0.5, 1.2)
    for _ in range(2):
        outcomes = cluster.call(
            cluster.hosts[1].keys.put_many, [Put(b"k%d" % each, b"") for each in range(60)], timeout_ms=15_000
        )
        assert all(isinstance(each, Result) for each in outcomes), outcomes
        cluster.freeze(3)


def test_a_new_leader_sends_a_snapshot_to_the_majority_that_it_needs() -> None:
    cluster = Simulation(1, shards=1, options=HostOptions(log_size_bytes=1_000, log_entries_min=4))
    put_all(cluster, 1, b"", 1)
    cluster.kill(3)
    put_all(cluster, 1, b"v")
    cluster.run(2)
    cluster.kill(1)
    assert cluster.call(cluster.start(3).keys.get, b"k399").value == b"v"


def test_swim_wakes_the_groups_of_a_dead_leader() -> None:
    cluster = Simulation(1)
    put_all(cluster, 1, b"")
    cluster.run(1)
    cluster.kill(3, is_noticed=False)
    cluster.run(5)
    assert 3 in cluster.hosts[1].leaders()
    cluster.hosts[1].set_alive(3, False)
    cluster.run(1)
    assert set(cluster.hosts[2].leaders()) == {1, 2}


def test_a_leader_that_was_replaced_in_its_sleep_serves_no_old_value() -> None:
    cluster, outcomes = Simulation(1, shards=1), []
    cluster.call(cluster.hosts[1].keys.put, b"k", b"old")
    cluster.run(1)
    cluster.cut = {(1, 2), (1, 3), (2, 1), (3, 1)}
    cluster.call(cluster.hosts[2].keys.put, b"k", b"new")
    assert cluster.call(cluster.hosts[1].keys.get, b"k", stale=True).value == b"old"
    cluster.hosts[1].keys.put(b"k", b"lost", outcomes.append, 300)
    assert isinstance(cluster.call(cluster.hosts[1].keys.get, b"k"), NoLeader | RequestTimeout)
    assert isinstance(outcomes[0], OutcomeNotKnown)
    assert isinstance(cluster.call(cluster.hosts[1].keys.put, b"k", b"refused"), NoLeader)
    cluster.cut = set()
    assert cluster.call(cluster.hosts[1].keys.get, b"k").value == b"new"


def test_a_node_that_cannot_reach_the_leader_is_served_through_a_third() -> None:
    cluster, load = Simulation(1, shards=1), []

    def keep_busy(outcome=None) -> None:
        load.append(outcome)
        cluster.later(0.02, lambda: cluster.hosts[1].keys.put(b"busy", b"", keep_busy))

    keep_busy()
    cluster.run(1)
    cluster.cut = {(1, 3), (3, 1)}
    for _ in range(10):
        assert cluster.call(cluster.hosts[3].keys.put, b"k", b"v", timeout_ms=3_000).found
        cluster.run(1)
    assert all(each.found for each in load[1:]) and cluster.hosts[2].counters()["leader_changes"] == 1


def test_a_replica_catches_up_from_a_snapshot_in_parts() -> None:
    cluster, sizes = Simulation(1, shards=1, options=HostOptions(log_size_bytes=100_000)), []
    put_all(cluster, 1, b"", 1)
    cluster.kill(3)
    put_all(cluster, 1, bytes(10_000))
    cluster.run(2)
    assert cluster.hosts[1].counters()["log_bytes"] < 700_000
    carry = cluster.carry
    cluster.carry = lambda source, target, frame: (sizes.append(len(frame)), carry(source, target, frame))
    cluster.start(3)
    cluster.run(0.02)
    cluster.kill(3)  # in the middle of it
    cluster.start(3)
    cluster.run(2)
    assert cluster.hosts[3].counters()["snapshots_received"] == 1 and max(sizes) < 2 * limits.SHARD_PART_SIZE_BYTES
    assert len(cluster.call(cluster.hosts[3].keys.get, b"k399", stale=True).value) == 10_000


def test_a_single_node_grows_to_three_and_leaves() -> None:
    cluster = Simulation(1, nodes=1)
    put_all(cluster, 1, b"v", 4)  # some shards stay unused
    cluster.place(spread([2, 3, 4], 8, 3))
    for node_id in (2, 3, 4):
        cluster.start(node_id)
    cluster.run(10)
    assert cluster.hosts[1].status() == [] and not any(
        items for store, items in cluster.disks[1].stores.items() if store
    )
    cluster.kill(1)
    cluster.place(cluster.placement.replicas, frozenset({2, 3, 4}))
    assert [each.value for each in cluster.call(cluster.hosts[2].keys.scan, b"").items[0][1:]] == [b"v"]
    assert cluster.call(cluster.hosts[3].members, 0).voters == (2, 3, 4)


def test_a_transfer_lasts_and_a_stopping_node_hands_over() -> None:
    cluster = Simulation(1, nodes=4, shards=1)
    assert cluster.call(cluster.hosts[4].transfer, 0, 3) is None
    assert isinstance(cluster.call(cluster.hosts[4].transfer, 0, 4), OperationFailed)
    cluster.run(10)
    assert cluster.leader(0) == 3
    cluster.hosts[3].hand_over()
    cluster.run(0.05)
    assert cluster.leader(0) == 1


def test_an_old_copy_elects_nobody_who_lacks_its_writes() -> None:
    """Nodes 1 and 2 have the write. With 2 rolled back, 2 and 3 would be a majority without it."""
    cluster = Simulation(1, shards=1)
    cluster.call(cluster.hosts[1].keys.put, b"k", b"old")
    cluster.run(1)
    copy = cluster.disks[2].crash()
    cluster.kill(3)
    cluster.call(cluster.hosts[1].keys.put, b"k", b"new")
    cluster.kill(1)
    cluster.kill(2)
    cluster.start(2, copy).guard_until_caught_up()
    cluster.run(1)
    cluster.kill(2)  # the doubt outlasts a restart
    cluster.start(2)
    cluster.start(3)
    assert isinstance(cluster.call(cluster.hosts[3].keys.get, b"k"), NoLeader)
    cluster.start(1)
    assert cluster.call(cluster.hosts[3].keys.get, b"k").value == b"new"
    cluster.run(2)
    assert not cluster.hosts[2].status()[0].is_in_doubt


def test_the_leader_finds_out_an_old_copy_and_a_whole_cluster_starts_from_copies() -> None:
    cluster = Simulation(1)
    put_all(cluster, 1, b"old", 50)
    copies = {node_id: disk.crash() for node_id, disk in cluster.disks.items()}
    put_all(cluster, 1, b"new", 50)
    cluster.run(1)
    cluster.kill(2)
    host = cluster.start(2, copies[2].crash())
    assert cluster.run(1, lambda: any(each.is_in_doubt for each in host.status()))
    cluster.run(3)
    assert {each.value for _, each in cluster.call(host.keys.scan, b"", stale=True).items} == {b"new"}
    for node_id in copies:
        cluster.kill(node_id)
    for node_id, copy in copies.items():
        cluster.start(node_id, copy).guard_until_caught_up()
    assert [each.value for _, each in cluster.call(cluster.hosts[1].keys.scan, b"").items] == [b"old"] * 50


def test_a_full_disk_costs_the_lead_and_reads_go_on() -> None:
    cluster = Simulation(1, shards=1)
    keys = cluster.hosts[1].keys
    cluster.call(keys.put, b"k", b"1")
    cluster.disks[1].is_full = True
    cluster.call(keys.put, b"k", b"2")
    cluster.run(1)
    assert isinstance(cluster.hosts[1].failure, DiskFull) and cluster.leader(0) == 2
    assert cluster.call(keys.put, b"k", b"3").found
    cluster.disks[2].is_full = cluster.disks[3].is_full = True
    assert isinstance(cluster.call(keys.put, b"other", b"", timeout_ms=1_000), OutcomeNotKnown)
    assert isinstance(cluster.call(keys.put, b"k", b"4"), DiskFull)
    assert cluster.call(keys.get, b"k").value == b"3"
    for disk in cluster.disks.values():
        disk.is_full = False
    cluster.run(1)
    assert cluster.call(keys.put, b"k", b"5").found and cluster.hosts[1].failure is None


def test_a_leader_whose_followers_take_nothing_does_not_heap_up_writes() -> None:
    cluster = Simulation(1, shards=1)
    put_all(cluster, 1, b"", 1)
    cluster.disks[2].is_full = cluster.disks[3].is_full = True
    for _ in range(100):
        cluster.call(cluster.hosts[1].keys.put, b"k", b"v", timeout_ms=100)
    assert len(cluster.hosts[1].engine.group(0).tail) < 25
    cluster.disks[2].is_full = False
    assert cluster.call(cluster.hosts[1].keys.put, b"k", b"v").found


def test_many_expirations_take_few_entries() -> None:
    cluster = Simulation(1, nodes=1, shards=1)
    keys = cluster.hosts[1].keys
    cluster.call(keys.put_many, [Put(b"k%d" % each, b"", 1_000 if each % 2 else 1 + each) for each in range(5_000)])
    before = cluster.hosts[1].status()[0].applied
    cluster.run(7)
    assert cluster.hosts[1].status()[0].applied - before < 15 and list(cluster.disks[1].stores[2]) == [b"m"]


def test_a_damaged_replica_stops_alone() -> None:
    cluster = Simulation(1, shards=2)
    put_all(cluster, 1, b"v", 20)
    disk, get = cluster.disks[1], cluster.disks[1].get

    def damaged(store: int, key: bytes):
        if store == 2:
            raise CorruptError("block 7 of run 3")
        return get(store, key)

    disk.get = damaged
    assert cluster.call(cluster.hosts[1].keys.delete, key_in(0, 2)).found
    put_all(cluster, 1, b"w", 20)
    assert [each.failure for each in cluster.hosts[1].status()] == ["block 7 of run 3", ""]
    disk.get = get
    cluster.run(2)
    assert cluster.call(cluster.hosts[1].keys.get, key_in(0, 2), stale=True).value == b"w"


def test_skew_and_jumps_of_clocks_do_not_move_an_expiration() -> None:
    cluster = Simulation(1, shards=1)
    cluster.wall_offsets_ms = {1: -3_600_000, 2: 3_600_000, 3: 7_200_000}
    cluster.call(cluster.hosts[1].keys.put, b"lock", b"v", ttl_ms=5_000)
    began = cluster.now
    cluster.run(1)
    cluster.wall_offsets_ms[2] = 10**9
    cluster.kill(1)
    cluster.run(began + 4.9 - cluster.now)
    assert cluster.call(cluster.hosts[3].keys.get, b"lock").found
    cluster.run(0.15)
    assert not cluster.call(cluster.hosts[3].keys.get, b"lock").found


@pytest.mark.parametrize("is_trusted", [True, False])
def test_the_time_in_which_all_nodes_are_down_counts_if_the_clock_is_trusted(is_trusted: bool) -> None:
    cluster = Simulation(1, nodes=1, shards=1)
    cluster.call(cluster.hosts[1].keys.put, b"short", b"v", ttl_ms=5_000)
    cluster.call(cluster.hosts[1].keys.put, b"long", b"v", ttl_ms=60_000)
    cluster.kill(1)
    cluster.run(10)
    cluster.wall_offsets_ms[1] = 0 if is_trusted else None
    short, long = cluster.call(cluster.start(1).keys.get_many, [b"short", b"long"])
    assert short.found != is_trusted and round(long.ttl_ms, -3) == (50_000 if is_trusted else 60_000)


def test_frames_for_each_node_do_not_grow_with_the_cluster() -> None:
    """The same calls from each node cost it the same number of frames among 10 nodes and among 50; idle, none."""
    costs = []
    for nodes in (10, 50):
        cluster = Simulation(1, nodes=nodes, shards=50)
        put_all(cluster, 1, b"")
        cluster.run(2)
        before = sum(cluster.frames.values())
        cluster.run(3)
        assert sum(cluster.frames.values()) == before
        for number in range(2 * nodes):
            cluster.call(cluster.hosts[1 + number % nodes].keys.put, b"k%d" % number, b"v")
            cluster.run(0.12)
        costs.append((sum(cluster.frames.values()) - before) / nodes)
    assert costs[1] < 1.25 * costs[0]
