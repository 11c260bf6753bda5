"""Steps for tests that interrupt a batch over several shards in a simulated cluster."""

import itertools
from contextlib import contextmanager
from unittest import mock

import pytest

from pynori.sharding.eventual.commit import Coordinator
from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until
from tests.sharding.databases import EVENTUAL, Refused, put


def create(cluster, *members, settings=EVENTUAL):
    """Create a database whose shards are on these nodes, and return it with the id of a document in each shard."""
    db = SimulatedDb(cluster, 0)
    shards = {str(number): {"Members": list(tags)} for number, tags in enumerate(members)}
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Sharding": {"Shards": shards}, "Settings": settings},
        name=NAME,
    )
    cluster.wait(2)
    shard_map = cluster.leader.state.sharded.get(NAME)
    ids = (f"things/{number}" for number in itertools.count())
    return db, [next(id for id in ids if shard_map.shard_of(id) is shard) for shard in shard_map.shards]


@contextmanager
def before_the_decision(fault):
    """Call `fault` whenever a coordinator has had all parts prepared, and is about to commit its own."""
    plain = Coordinator._decide

    def decide(*arguments):
        fault()
        return plain(*arguments)

    with mock.patch.object(Coordinator, "_decide", decide):
        yield


def remove(cluster, db, tag):
    """Remove a node from the cluster for good."""
    advance_until(cluster, lambda: any(node.server and node.server.state.driver.is_leader for node in cluster.nodes))
    db.ask("DELETE", "/admin/cluster/node", nodeTag=tag, force="true")


def save_while_node_c_fails(cluster, ids):
    """Node B coordinates the batch."""
    with (
        before_the_decision(lambda: cluster.time.after(0.0, lambda: cluster.nodes[2].crash(lost_power=False))),
        pytest.raises(Refused, match="the batch is stored"),
    ):
        SimulatedDb(cluster, 1).save(*(put(id, {}) for id in ids))
