"""A part that reaches its standby through a third instance comes without its receipt, and is not written again."""

import asyncio

import pytest

from pynori.replication.outgoing import OutgoingLink
from pynori.sharding.eventual.standby import Copies
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster
from tests.robustness.simulation.sharded_batches import create, remove
from tests.robustness.simulation.test_standby import copy_count, increment, likes
from tests.sharding.databases import put


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 5) as simulated:
        yield simulated


def hold_back(patch, owner, name, applies):
    """Make the calls of an asynchronous method wait for as long as `applies` is true of their object."""
    method = getattr(owner, name)

    async def call_late(self, *arguments):
        while applies(self):
            await asyncio.sleep(0.05)
        return await method(self, *arguments)

    patch.setattr(owner, name, call_late)


def test_a_part_is_not_written_twice_when_the_instance_with_its_receipt_is_lost(cluster, monkeypatch):
    """C is the primary and B the standby. D passes the part on between two of B's inquiries, and then fails."""
    db, (first, second) = create(cluster, "AE", "CBD")
    db.store({second: {}})
    cluster.wait(1)
    standby = cluster.nodes[1].find(f"{NAME}$1").database
    held_back = {"replication"}
    hold_back(
        monkeypatch, OutgoingLink, "_read", lambda link: "replication" in held_back and link.destination.name == "B"
    )
    hold_back(monkeypatch, Copies, "_resolve", lambda _: "inquiries" in held_back)
    db.save(put(first, {}), increment(second))
    cluster.wait(0.3)
    cluster.nodes[2].crash(lost_power=False)
    cluster.wait(4)  # B learns of the receipt on D.
    held_back.add("inquiries")
    cluster.wait(2)

    vector_without_part = standby.change_vector
    held_back.remove("replication")
    advance_until(cluster, lambda: standby.change_vector != vector_without_part)
    assert (copy_count(cluster, 1, 1), likes(db, second)) == (1, 1)
    cluster.nodes[3].crash(lost_power=False)
    held_back.remove("inquiries")
    cluster.wait(3)
    remove(cluster, db, "C")
    remove(cluster, db, "D")

    advance_until(cluster, lambda: not copy_count(cluster, 1, 1))
    assert likes(db, second) == 1
