"""Batches with documents and compare-exchange values in a database that is being divided, in virtual time."""

from unittest import mock

import pytest

from pynori.cluster.model import sharding
from pynori.http.sharding.query_parts import QueryParts
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.resharding import NotReady
from pynori.sharding.strong import fences
from pynori.sharding.strong.conditions import Conditions
from pynori.sharding.strong.notes import LOCKS, AgreedNotes
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.queries import simulated_queries
from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster, simulated_logs
from tests.sharding.databases import put
from tests.sharding.test_strong_batches import FAILOVER_S, A, B, C, leftovers, stopping_before
from tests.strong.clusters import STRONG

DOCUMENT_ID = "things/1"


@pytest.fixture
def cluster(tmp_path):
    """A cluster whose divisions never reach their switch."""
    copying = mock.patch("pynori.sharding.resharding.check_nearly_current", side_effect=NotReady)
    with copying, simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


def create(cluster, factor):
    db = SimulatedDb(cluster, A)
    settings = STRONG if factor > 1 else {}
    record = {"DatabaseName": NAME, "Topology": {"Members": list("ABC"[:factor])}, "Settings": settings}
    db.ask("PUT", "/admin/databases", record, name=NAME, replicationFactor=factor)
    cluster.wait(2)
    return db


def divide(cluster, db):
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2)
    cluster.wait(1)


def batch_with_value(id):
    value = {"Type": "CompareExchangePUT", "Id": id, "Index": 0, "Document": {"Object": 1}}
    return {"Commands": [put(id, {}), value], "TransactionMode": "ClusterWide"}


def start_batch(cluster):
    request = cluster.request("POST", f"/databases/{NAME}/bulk_docs", batch_with_value(DOCUMENT_ID))
    cluster.nodes[A].run("save", request)


def stored_halves(db, id=DOCUMENT_ID):
    values = db.ask("GET", "/cmpxchg", key=id)
    return [bool(db.load(id)), bool(values and values["Results"][0])]


@pytest.mark.parametrize("factor", [1, 3])
@pytest.mark.parametrize(("step", "is_stored"), [((Conditions, "ask"), None), ((Participant, "decide"), True)])
def test_a_cancelled_division_keeps_all_or_nothing_of_an_interrupted_batch(cluster, factor, step, is_stored):
    db = create(cluster, factor)
    divide(cluster, db)
    with stopping_before(cluster, *step):
        start_batch(cluster)
    cluster.nodes[A].crash(lost_power=False)
    cluster.nodes[A].restart()
    SimulatedDb(cluster, B).ask("POST", "/admin/resharding/cancel", name=NAME)
    cluster.wait(FAILOVER_S)
    halves = stored_halves(db)
    assert halves == [is_stored or halves[0]] * 2
    assert not leftovers(cluster)

    divide(cluster, db)
    db.ask("POST", "/bulk_docs", batch_with_value("things/2"))
    cluster.wait(FAILOVER_S)
    assert stored_halves(db) == halves
    assert stored_halves(db, "things/2") == [True, True]


@pytest.mark.parametrize("step", [(AgreedNotes, "catch_up"), (QueryParts, "_plan")])
def test_a_query_that_meets_the_cancellation_of_a_division_is_served(cluster, step):
    db = create(cluster, 3)
    db.ask("POST", "/bulk_docs", {"Commands": [put(DOCUMENT_ID, {})]})
    divide(cluster, db)
    with simulated_queries():
        with stopping_before(cluster, *step) as released:
            request = cluster.request("POST", f"/databases/{NAME}/queries", {"Query": "from @all_docs"})
            query = cluster.nodes[A].run("query", request)
        db.ask("POST", "/admin/resharding/cancel", name=NAME)
        cluster.wait(1)
        released.append(True)
        advance_until(cluster, query.done)
    assert query.exception() is None


def test_a_member_that_has_not_heard_of_the_division_lifts_no_lock(cluster):
    db = create(cluster, 3)
    late = cluster.nodes[C].find(NAME)
    plain = OpenDatabase.follow

    def follow_unless_late(opened):
        if opened is not late:
            plain(opened)

    with mock.patch.object(OpenDatabase, "follow", follow_unless_late):
        divide(cluster, db)
        with stopping_before(cluster, Participant, "decide") as released:
            start_batch(cluster)
        cluster.wait(0.9)
        released.append(True)
        cluster.wait(1)
    assert stored_halves(db) == [True, True]


@pytest.mark.parametrize("knows_division", [False, True])
def test_a_member_with_an_old_record_lifts_no_lock_or_fence_in_its_files(cluster, knows_division):
    """A member can have newer files than its record, because an exact copy waits for no record."""
    db = create(cluster, 3)
    records = cluster.nodes[C].server.state.records
    old_record = records.shared(NAME)
    divide(cluster, db)
    source = cluster.leader.state.sharded.get(NAME).shards[0]
    if knows_division:
        old_record = records.shared(NAME)
    assert sharding.is_shard(old_record) == knows_division
    with stopping_before(cluster, Participant, "decide") as released:
        start_batch(cluster)
    late = cluster.nodes[C].find(NAME)
    notes = late.shard.instance.notes
    fence = fences.fence_name(source.group_id, cluster.leader.state.raft_index + 1)
    cluster.run(cluster.nodes[A].find(NAME).shard.instance.notes.write(LOCKS, fence, fences.FENCE_BODY))
    cluster.wait(0.3)
    locks = notes.names(LOCKS)
    assert len(locks) == 2

    async def follow_old_record():
        late.strong._fences.follow(old_record)

    cluster.nodes[C].run("follow", follow_old_record())
    cluster.wait(0.5)
    assert notes.names(LOCKS) == locks
    released.append(True)
    cluster.wait(1)
    assert notes.names(LOCKS) == [fence]
