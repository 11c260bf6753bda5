"""The rules of the coordinator of a two-phase commit, in virtual time. `mutants.py` breaks each one.

Node B has the first shard and coordinates each batch. Node C has the second shard.
"""

import asyncio
from contextlib import closing
from unittest import mock

import pytest

from pynori.documents.kinds import Kind
from pynori.sharding.eventual.commit import NOTES, Coordinator
from pynori.sharding.eventual.decisions import has_receipt
from pynori.sharding.eventual.held_parts import DOUBT_S
from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster
from tests.robustness.simulation.sharded_batches import create, remove, save_while_node_c_fails
from tests.sharding.databases import Refused, put

B, C = 1, 2  # the positions of the nodes
RECEIPT_KEPT_S = 600
DELIVERIES_S = 5  # the coordinator tries several times to deliver a decision within this time


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


def coordinating_database(cluster):
    return cluster.nodes[B].find(f"{NAME}$0").database


def stored_decisions(cluster):
    """Return the ids of the transactions of which the coordinator has notes."""
    with closing(coordinating_database(cluster).snapshot()) as snapshot:
        return [note.name for note in snapshot.extensions(Kind.NOTE, NOTES)]


def intent_count(cluster):
    return len(cluster.nodes[C].find(f"{NAME}$1").shard.instance.intents)


def let_receipts_expire(cluster):
    """Let time pass, and have the coordinator purge its receipts. Nodes are paused meanwhile, which is quicker."""
    running = [node for node in cluster.nodes if node.is_up]
    for node in running:
        node.pause()
    cluster.wait(RECEIPT_KEPT_S)
    for node in running:
        node.resume()
    cluster.wait(DELIVERIES_S)
    purge = cluster.nodes[B].run("purge", coordinating_database(cluster).tombstones.purge())
    advance_until(cluster, purge.done)
    purge.result()


def restart_participant(cluster):
    """Start node C, and wait until it has written or dropped its part."""
    cluster.nodes[C].restart()
    cluster.wait(DELIVERIES_S)
    advance_until(cluster, lambda: intent_count(cluster) == 0)


def test_a_participant_that_is_down_for_longer_than_receipts_last_writes_its_part(cluster):
    db, (first, second) = create(cluster, "B", "C")
    save_while_node_c_fails(cluster, [first, second])
    transactions = stored_decisions(cluster)
    cluster.wait(DELIVERIES_S)
    let_receipts_expire(cluster)
    assert not any(has_receipt(coordinating_database(cluster), id) for id in transactions)

    restart_participant(cluster)

    assert db.load(first) is not None
    assert db.load(second) is not None


def test_a_decision_outlives_its_receipt_and_a_restart_of_the_coordinator(cluster):
    db, (first, second) = create(cluster, "B", "C")
    save_while_node_c_fails(cluster, [first, second])
    cluster.nodes[B].crash(lost_power=True)
    cluster.nodes[B].restart()
    cluster.wait(DELIVERIES_S)
    let_receipts_expire(cluster)

    restart_participant(cluster)

    assert db.load(first) is not None
    assert db.load(second) is not None


def test_a_decision_is_erased_once_all_parts_are_written(cluster):
    _, ids = create(cluster, "B", "C")
    SimulatedDb(cluster, B).save(*(put(id, {}) for id in ids))
    cluster.wait(DELIVERIES_S)
    assert stored_decisions(cluster) == []


def test_a_decision_is_not_kept_for_a_participant_that_was_removed(cluster):
    db, ids = create(cluster, "B", "CA")
    save_while_node_c_fails(cluster, ids)
    assert len(stored_decisions(cluster)) == 1

    remove(cluster, db, "C")

    advance_until(cluster, lambda: stored_decisions(cluster) == [])


def test_a_participant_keeps_its_part_while_the_coordinator_is_slow_to_decide(cluster):
    db, (first, second) = create(cluster, "B", "C")
    decide = Coordinator._decide

    async def decide_late(*arguments):
        await asyncio.sleep(3 * DOUBT_S)
        return await decide(*arguments)

    with mock.patch.object(Coordinator, "_decide", decide_late):
        SimulatedDb(cluster, B).save(put(first, {}), put(second, {}))

    assert db.load(second) is not None


def test_a_batch_that_a_closing_shard_gives_up_has_an_unknown_outcome(cluster):
    db, (first, second) = create(cluster, "B", "C")
    disabling = []

    async def disable_and_hang(*_):
        disabling.append(asyncio.create_task(cluster.nodes[B].server.databases.set_disabled(NAME, True)))
        await asyncio.Event().wait()

    with (
        mock.patch.object(Coordinator, "_decide", disable_and_hang),
        pytest.raises(Refused, match=r"UnknownOutcomeException.*may or may not be stored"),
    ):
        SimulatedDb(cluster, B).save(put(first, {}), put(second, {}))

    db.server.ask("POST", "/admin/databases/enable", {"DatabaseNames": [NAME]})
    cluster.wait(DELIVERIES_S)
    advance_until(cluster, lambda: intent_count(cluster) == 0)
    assert db.load(first) is None
    assert db.load(second) is None


def test_a_part_that_a_participant_refuses_keeps_the_coordinator_from_writing_its_own(cluster):
    db, (first, second) = create(cluster, "B", "C")
    db.store({second: {}})

    with pytest.raises(Refused, match="ConcurrencyException"):
        SimulatedDb(cluster, B).save(put(first, {}), put(second, {}, change_vector=""))

    assert db.load(first) is None


def test_a_refused_batch_leaves_no_document_locked(cluster):
    db, (first, second) = create(cluster, "B", "C")
    db.store({first: {}})

    with pytest.raises(Refused, match="ConcurrencyException"):
        SimulatedDb(cluster, B).save(put(first, {}, change_vector=""), put(second, {}))

    assert intent_count(cluster) == 0
    assert db.load(second) is None
    db.store({first: {"Later": True}})


def test_a_batch_is_not_dated_before_an_earlier_write_to_a_shard_whose_clock_is_ahead(cluster):
    db, (first, second) = create(cluster, "B", "C")
    cluster.nodes[C].jump_s += 5
    [earlier] = db.store({second: {}})

    results = SimulatedDb(cluster, B).save(put(first, {}), put(second, {}))

    assert results[0]["@last-modified"] == results[1]["@last-modified"] > earlier["@last-modified"]
