"""A minority with nearly full or hanging disks is no worse than a dead one, and logs give way when space is short."""

import pytest
from pynori_core.base import InvariantError
from pynori_core.keyvalue import Result

from pynori import limits
from pynori.errors import DiskFull, HistoryGone, StorageFailed
from pynori.keyvalue.types import HostOptions
from tests.keyvalue.faults import FAULTS, SICK_DISKS, Run
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.test_faults import put_all

LOW = "only 5 MB are free"
HANG_S = limits.SHARD_SYNC_HANG_MS / 1_000


def log_bytes(cluster: Simulation, node_id: int) -> int:
    """The real size of a node's logs."""
    logs = [items for store, items in cluster.disks[node_id].stores.items() if store % 3 == 1]
    return sum(len(entry) for items in logs for entry in items.values())


def leaders(cluster: Simulation) -> set[int]:
    return {cluster.leader(shard) for shard in range(len(cluster.placement.replicas))}


@pytest.mark.parametrize("seed", range(6))
def test_random_faults_beside_sick_disks(seed: int) -> None:
    assert Run(seed, FAULTS + 2 * SICK_DISKS).go().successes > 20


@pytest.mark.parametrize("log_size_bytes", [limits.SHARD_LOGS_SIZE_BYTES, 5_000], ids=["log", "snapshot"])
def test_puts_go_on_without_a_low_disk_which_catches_up_later(log_size_bytes: int) -> None:
    cluster = Simulation(1, options=HostOptions(log_size_bytes=log_size_bytes, log_entries_min=4))
    put_all(cluster, 1, b"old", 40)
    low = cluster.hosts[2]
    low.refuse_writes(LOW)
    put_all(cluster, 2, b"at once", 40)
    cluster.run(1)
    applied = [status.applied for status in low.status()]
    for node_id in (1, 2, 3):
        put_all(cluster, node_id, b"new")
    cluster.run(10)
    assert leaders(cluster) == {1, 3} and [status.applied for status in low.status()] == applied
    assert [host.should_be_avoided for host in cluster.hosts.values()] == [False, True, False]
    low.refuse_writes("")
    cluster.run(10)
    assert leaders(cluster) == {1, 2, 3} and not low.should_be_avoided
    cluster.kill(1)
    cluster.kill(3)
    cluster.run(1)
    assert {result.value for _, result in cluster.call(low.keys.scan, b"", stale=True).items} == {b"new"}


def test_stale_reads_and_watches_of_a_node_that_is_left_behind_follow_the_leader() -> None:
    cluster, events = Simulation(1, shards=1), []
    keys = cluster.hosts[2].keys
    cluster.call(keys.put, b"k", b"old")
    keys.watch(b"k", events.extend)
    cluster.hosts[2].refuse_writes(LOW)
    cluster.run(1)
    cluster.call(keys.put, b"k", b"new")
    cluster.run(1)
    assert [event.value for event in events] == [b"new"]
    assert cluster.call(keys.get, b"k", stale=True).value == b"new"
    cluster.kill(1)
    cluster.kill(3)
    assert cluster.call(keys.get, b"k", stale=True).value == b"old"


@pytest.mark.parametrize("trouble", ["low", "dead"])
def test_without_a_majority_that_has_room_puts_stop_and_nothing_else(trouble: str) -> None:
    cluster = Simulation(1, shards=1)
    keys = cluster.hosts[1].keys
    cluster.hosts[2].refuse_writes(LOW)
    put_all(cluster, 1, b"v", 2)
    cluster.hosts[3].refuse_writes(LOW) if trouble == "low" else cluster.kill(3)
    cluster.run(1)
    refusal = cluster.call(keys.put, b"k0", b"w")
    assert isinstance(refusal, DiskFull) and "node 2" in str(refusal)
    assert cluster.call(keys.get, b"k0").value == b"v" and cluster.call(keys.delete, b"k1").found
    assert not cluster.hosts[2].should_be_avoided
    cluster.hosts[2].refuse_writes("")
    cluster.run(0.1)
    assert cluster.call(keys.put, b"k0", b"w").found


def test_a_low_disk_beside_a_halted_replica_stalls_nothing() -> None:
    """It is called on for the majority, and puts are refused before they fill it."""
    cluster = Simulation(1, shards=1)
    put_all(cluster, 1, b"v", 2)
    leader = cluster.hosts[cluster.leader(0)]
    low, halted = (host for host in cluster.hosts.values() if host is not leader)
    low.refuse_writes(LOW)
    halted._control.roles.halt(halted.engine.group(0), InvariantError("planted"))
    cluster.run(1)
    assert cluster.call(leader.keys.delete, b"k1").found
    cluster.run(HANG_S + 2)
    assert isinstance(cluster.call(leader.keys.put, b"k0", b"w"), DiskFull)
    low.refuse_writes("")
    cluster.run(2)
    assert cluster.call(leader.keys.put, b"k0", b"w").found


def test_a_hanging_disk_costs_the_leads_until_it_returns() -> None:
    cluster = Simulation(1)
    put_all(cluster, 1, b"", 40)
    sick = cluster.hosts[1]
    cluster.disks[1].is_hanging = True
    put_all(cluster, 2, b"meanwhile", 40)
    cluster.run(HANG_S - 1)
    assert sick.failure is None and not sick.should_be_avoided
    cluster.run(2)
    assert "node 1 has not finished a sync" in str(sick.failure) and sick.should_be_avoided
    assert leaders(cluster) == {2, 3}
    put_all(cluster, 1, b"later", 40)
    cluster.run(30)
    assert leaders(cluster) == {2, 3}
    cluster.disks[1].is_hanging = False
    cluster.run(5)
    assert sick.failure is None and not sick.should_be_avoided and leaders(cluster) == {1, 2, 3}


def test_no_put_fails_when_a_hanging_disk_has_filled_its_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SHARD_UNSYNCED_SIZE_BYTES_MAX", 100_000)
    cluster = Simulation(1)
    put_all(cluster, 1, b"", 40)
    cluster.disks[1].is_hanging = True
    for _ in range(10):
        put_all(cluster, 2, bytes(1_000), 40)
        cluster.run(0.1)
    assert leaders(cluster) == {2, 3}


def test_a_lone_node_names_its_hanging_disk() -> None:
    cluster = Simulation(1, nodes=1, shards=1)
    put_all(cluster, 1, b"", 1)
    cluster.disks[1].is_hanging = True
    cluster.hosts[1].keys.put(b"k", b"v", lambda outcome: None)
    cluster.run(HANG_S + 1)
    refusal = cluster.call(cluster.hosts[1].keys.put, b"k", b"w")
    assert isinstance(refusal, StorageFailed) and "has not finished a sync" in str(refusal)


def test_a_process_that_stood_still_does_not_blame_its_disk() -> None:
    cluster = Simulation(1, nodes=1, shards=1)
    put_all(cluster, 1, b"", 1)
    cluster.disks[1].is_hanging = True
    cluster.hosts[1].keys.put(b"k", b"v", lambda outcome: None)
    cluster.run(0.01)
    cluster.freeze(1)
    cluster.run(10 * HANG_S)
    cluster.thaw(1)
    cluster.run(1)
    assert cluster.hosts[1].failure is None


@pytest.mark.parametrize("is_restarted", [False, True])
def test_logs_shrink_without_any_write_when_space_is_short(is_restarted: bool) -> None:
    cluster = Simulation(1, nodes=1)
    for _ in range(10):
        put_all(cluster, 1, bytes(100_000), 16)
    cluster.hosts[1].set_spare_space(10 * limits.SHARD_LOGS_SIZE_BYTES)
    cluster.run(3)
    assert log_bytes(cluster, 1) > 16_000_000
    if is_restarted:
        cluster.kill(1)
        cluster.start(1)
    cluster.hosts[1].set_spare_space(-1)
    cluster.hosts[1].refuse_writes(LOW)
    cluster.run(10)
    assert log_bytes(cluster, 1) < 1.5 * limits.MIB
    assert cluster.call(cluster.hosts[1].keys.get, b"k15").value == bytes(100_000)


def test_a_short_log_keeps_what_a_slow_follower_needs() -> None:
    cluster = Simulation(1, shards=1)
    put_all(cluster, 1, b"", 1)
    cluster.hosts[1].set_spare_space(0)
    cluster.disks[3].is_hanging = True
    put_all(cluster, 1, bytes(100_000), 30)
    cluster.run(3)
    assert log_bytes(cluster, 1) > 3_000_000
    cluster.disks[3].is_hanging = False
    cluster.run(3)
    assert log_bytes(cluster, 1) < 1.5 * limits.MIB


def test_old_entries_leave_the_logs_of_an_idle_shard() -> None:
    cluster, outcomes = Simulation(1, shards=1, options=HostOptions(log_age_ms=60_000)), []
    keys = cluster.hosts[2].keys
    secret = cluster.call(keys.put, b"k", b"secret")
    cluster.call(keys.delete, b"k")
    cluster.run(40)
    recent = cluster.call(keys.put, b"k", b"recent")
    cluster.run(15)
    assert all("secret" in repr(disk.stores) for disk in cluster.disks.values())
    cluster.run(10)
    assert not any("secret" in repr(disk.stores) for disk in cluster.disks.values())
    keys.watch(b"k", outcomes.append, after_index=secret.index - 1)
    cluster.run(1)
    assert isinstance(outcomes[-1], HistoryGone)
    keys.watch(b"k", outcomes.append, after_index=recent.index - 1)
    cluster.run(1)
    assert [event.value for event in outcomes[-1]] == [b"recent"]
    assert isinstance(cluster.call(keys.put, b"k", b"v"), Result)
