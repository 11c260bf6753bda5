"""A read of several shards gives the right result when a shard changes after it has taken its snapshot.

The tests run in virtual time. Each holds a read back at one step, changes a shard, and lets the read go on.
"""

from unittest import mock

import pytest

from pynori import limits
from pynori.sharding.fetches import MomentSource
from pynori.sharding.queries.cursors import Cursor
from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import Refused
from tests.sharding.test_strong_batches import FAILOVER_S, A, B, stopping_before


@pytest.fixture
def cluster(tmp_path):
    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


def create_pair(cluster, *members):
    """Create two shards, each with a document that names the other one."""
    db, (first, second) = create(cluster, *members)
    db.store({first: {"Number": 1, "Other": second}, second: {"Number": 2, "Other": first}})
    return db, first, second


class StartedRequests(SimulatedDb):
    """Returns a task in place of each response."""

    def __init__(self, cluster):
        super().__init__(cluster, A)
        self._cluster = mock.Mock(nodes=cluster.nodes, run=lambda work: cluster.nodes[A].run("read", work))


def split(cluster, db):
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=0)
    wait_for_switch(cluster)


def merge(cluster, db):
    cluster.run(cluster.request("POST", f"/admin/resharding/merge?name={NAME}&shard=0&shard=1"))
    wait_for_switch(cluster)


def wait_for_switch(cluster):
    advance_until(cluster, lambda: cluster.leader.state.sharded.get(NAME).resharding is None)
    cluster.wait(1)


def restart(cluster, db):
    cluster.nodes[B].crash(lost_power=False)
    cluster.nodes[B].restart()
    cluster.wait(FAILOVER_S)


def change_lead(cluster, db):
    db.ask("POST", "/admin/databases/reorder", {"MembersOrder": list("CAB"), "Fixed": True}, name=f"{NAME}$0")
    cluster.wait(2)


def crash(cluster, db):
    cluster.nodes[B].crash(lost_power=False)
    cluster.wait(FAILOVER_S)


@pytest.mark.parametrize(
    ("change", "members"), [(split, "B"), (merge, "B"), (restart, "B"), (change_lead, "BCA"), (crash, "BCA")]
)
def test_a_read_is_right_after_a_shard_has_changed_under_it(cluster, change, members):
    db, first, second = create_pair(cluster, members, "C")
    started = StartedRequests(cluster)
    with stopping_before(cluster, Cursor, "read") as filter_released:
        filtered = started.send("POST", "/queries", {"Query": "from Things filter Number > 0"})
    with stopping_before(cluster, MomentSource, "fetch") as include_released:
        included = started.send("POST", "/queries", {"Query": f"from Things where id() = '{second}' include Other"})
    with stopping_before(cluster, MomentSource, "fetch") as load_released:
        loaded = started.send("POST", "/docs", {"Ids": [first, second]}, counter="Likes")
    change(cluster, db)
    for released in (filter_released, include_released, load_released):
        released.append(True)
    advance_until(cluster, lambda: filtered.done() and included.done() and loaded.done())
    for reply in (filtered.result(), loaded.result()):
        assert reply.status == 200, reply.body
        assert sorted(thing["Number"] for thing in reply.json["Results"]) == [1, 2]
    assert included.result().status == 200, included.result().body
    assert included.result().json["Includes"][first]["Number"] == 1


def test_abandoned_snapshots_of_clients_stop_no_other_read(cluster):
    db, first, second = create_pair(cluster, "B", "C")
    with mock.patch.object(limits, "QUERY_SNAPSHOTS_MAX", 1):
        db.ask("POST", "/queries/snapshots", {"Queries": []})
        with pytest.raises(Refused, match="QUERY_SNAPSHOTS_MAX"):
            db.ask("POST", "/queries/snapshots", {"Queries": []})
        assert list(db.query(f"from Things where id() = '{second}' include Other")["Includes"]) == [first]


def test_the_includes_of_a_single_shard_are_as_old_as_its_results(cluster):
    db, (id,) = create(cluster, "B")
    db.store({id: {"Other": "others/1"}, "others/1": {"Number": 1}})
    with stopping_before(cluster, Cursor, "members") as released:
        query = {"Query": f"from Things where id() = '{id}' include Other"}
        included = StartedRequests(cluster).send("POST", "/queries", query)
    db.store({"others/1": {"Number": 2}})
    released.append(True)
    advance_until(cluster, included.done)
    assert included.result().json["Includes"]["others/1"]["Number"] == 1
