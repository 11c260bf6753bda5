"""The standby of a shard writes its copy of a part if, and only if, the part was lost with its primary."""

import asyncio
import itertools
from unittest import mock

import pytest

from pynori.replication.outgoing import OutgoingLink
from pynori.sharding.eventual import held_parts
from pynori.sharding.resharding import NEARLY_CURRENT_ETAGS, Resharding
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster
from tests.robustness.simulation.sharded_batches import before_the_decision, create, remove
from tests.sharding.databases import Refused, put


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


def increment(id):
    operations = [{"Type": "Increment", "CounterName": "Likes", "Delta": 1}]
    return {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": operations}}


def likes(db, id):
    return sum(counter["TotalValue"] for counter in db.ask("GET", "/counters", docId=id)["Counters"])


def copy_count(cluster, position, shard):
    return len(cluster.nodes[position].find(f"{NAME}${shard}").shard.instance.copies)


def is_in_a_new_shard(cluster, id):
    instances = [
        node.find(shard.name) for shard in cluster.leader.state.sharded.get(NAME).targets for node in cluster.nodes
    ]
    return any(head.id == id for opened in filter(None, instances) for head in opened.database.heads_since(0, 100))


def holding_back_siblings(read):
    """Return a replacement for the `read` of links, with which those between the instances of a group lag."""

    async def read_late(link, *arguments):
        if link.destination.is_internal and not link.destination.successor:
            await asyncio.sleep(1)
        await read(link, *arguments)

    return read_late


def test_the_part_of_a_lost_primary_is_locked_and_then_written_by_a_standby_that_has_restarted(cluster):
    db, (first, second) = create(cluster, "AB", "CB")
    db.store({second: {}})
    with (
        before_the_decision(lambda: cluster.time.after(0.0, lambda: cluster.nodes[2].crash(lost_power=False))),
        pytest.raises(Refused, match="the batch is stored"),
    ):
        db.save(put(first, {}), increment(second))
    cluster.wait(3)
    cluster.nodes[1].crash(lost_power=True)
    cluster.nodes[1].restart()
    cluster.wait(5)
    with pytest.raises(Refused, match="locked by a batch over several shards, which waits for node C"):
        db.store({second: {"Early": True}})

    remove(cluster, db, "C")

    advance_until(cluster, lambda: not copy_count(cluster, 1, 1))
    assert (db.load(first) is not None, likes(db, second)) == (True, 1)
    db.store({second: {}})


def test_a_resharding_does_not_switch_past_a_copy_that_is_not_yet_in_doubt(cluster, monkeypatch):
    monkeypatch.setattr(held_parts, "DOUBT_S", 10)
    db, (first, second) = create(cluster, "AB", "CB")
    db.store({second: {}})
    with (
        before_the_decision(lambda: cluster.time.after(0.0, lambda: cluster.nodes[2].crash(lost_power=False))),
        pytest.raises(Refused, match="the batch is stored"),
    ):
        db.save(put(first, {}), increment(second))
    remove(cluster, db, "C")
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)

    advance_until(cluster, lambda: db.status()["LastResharding"] and db.status()["Resharding"] is None)
    cluster.wait(5)
    assert likes(db, second) == 1


def test_a_part_that_changed_nothing_is_not_repeated_over_a_later_write(cluster):
    db, (first, second) = create(cluster, "AB", "CB")
    db.save(put(first, {}), {"Type": "DELETE", "Id": second})
    cluster.wait(0.3)
    db.store({second: {"Later": True}})
    cluster.wait(0.3)
    cluster.nodes[2].crash(lost_power=False)
    cluster.wait(3)

    remove(cluster, db, "C")

    cluster.wait(2)
    assert db.load(second)["Later"]


def test_a_standby_that_has_missed_a_resharding_does_not_repeat_a_part(cluster):
    db, (first, second) = create(cluster, "AB", "BC")
    db.store({second: {}})
    cut_off = cluster.nodes[2].name
    ways = {way for node in cluster.nodes[:2] for way in ((node.name, cut_off), (cut_off, node.name))}
    with before_the_decision(lambda: cluster.network.cuts.update(ways)):
        db.save(put(first, {}), increment(second))
    cluster.wait(15)  # so that no new shard is put on that node
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2, replicationFactor=1)
    advance_until(cluster, lambda: cluster.nodes[1].find(f"{NAME}$1") is None)
    assert copy_count(cluster, 2, 1) == 1

    cluster.network.cuts.clear()
    cluster.network.wake()

    advance_until(cluster, lambda: len(cluster.leader.state.sharded.get(NAME).groups) == 2)
    assert likes(db, second) == 1


def test_a_slow_resharding_of_several_shards_does_not_keep_a_lost_part_from_being_written(cluster):
    db, (first, second) = create(cluster, "AB", "CB")
    for number in range(40):
        db.store({f"ballast/{number}": {"Text": "x" * 5_000}, second: {}})
    db.save(*(put(f"small/{number}", {}) for number in range(3 * NEARLY_CURRENT_ETAGS)))
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=1, replicationFactor=1, bytesPerSecond=100)
    with (
        before_the_decision(lambda: cluster.time.after(0.0, lambda: cluster.nodes[2].crash(lost_power=False))),
        pytest.raises(Refused, match="the batch is stored"),
    ):
        db.save(put(first, {}), increment(second))
    cluster.wait(3)
    assert "a batch in shard 1" in db.status()["Resharding"]["WaitingFor"]

    remove(cluster, db, "C")

    cluster.wait(5)
    assert likes(db, second) == 1


def test_a_part_that_has_reached_only_a_new_shard_is_not_written_twice(cluster):
    db, (first, second) = create(cluster, "AB", "CB")
    db.store({second: {}})
    sharded = cluster.leader.state.sharded
    with mock.patch.object(Resharding, "_fence_and_switch", mock.AsyncMock()):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=1)
        cluster.wait(3)
        with mock.patch.object(OutgoingLink, "_read", holding_back_siblings(OutgoingLink._read)):
            db.save(put(first, {}), increment(second))
            cluster.wait(0.3)
            assert is_in_a_new_shard(cluster, second)
            cluster.nodes[2].crash(lost_power=False)
        cluster.wait(3)
        remove(cluster, db, "C")
        advance_until(cluster, lambda: not copy_count(cluster, 1, 1))

    advance_until(cluster, lambda: sharded.get(NAME).resharding is None)
    assert "has lost a node during a batch" in db.status()["LastResharding"]["Outcome"]
    assert likes(db, second) == 1


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_new_shard_does_not_keep_a_part_of_a_batch_that_is_given_up(cluster, is_silent):
    db, (first, second) = create(cluster, "CA", "CB")
    with mock.patch.object(Resharding, "_fence_and_switch", mock.AsyncMock()):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=1, replicationFactor=1)
        cluster.wait(3)
        with mock.patch.object(OutgoingLink, "_read", holding_back_siblings(OutgoingLink._read)):
            db.save(put(first, {}), put(second, {}))
            cluster.wait(0.3)
            assert is_in_a_new_shard(cluster, second)
            lost = cluster.nodes[2]
            if is_silent:
                cluster.network.cuts.update(itertools.product([lost.name], [node.name for node in cluster.nodes[:2]]))
                cluster.network.cuts.update(itertools.product([node.name for node in cluster.nodes[:2]], [lost.name]))
            lost.crash(lost_power=is_silent)
        cluster.wait(11)
        remove(cluster, db, "C")
        cluster.wait(3)

    advance_until(cluster, lambda: db.status()["Resharding"] is None)
    cluster.wait(3)
    assert (db.load(first), db.load(second)) == (None, None)
    assert copy_count(cluster, 1, 1) == 0
