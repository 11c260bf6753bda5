"""The first member of a shard returns after a failure, in which another one has served."""

import asyncio
from unittest import mock

import pytest

from pynori import limits
from pynori.documents import receipts
from pynori.errors import DatabaseClosed
from pynori.replication.outgoing import OutgoingLink
from pynori.runtime.net.calls import Peer
from pynori.server.databases.last_writes import send_last_writes
from pynori.server.sharding import hand_over
from pynori.sharding.eventual.catch_up import LASTING_S, PATIENCE_S, STEP_S, CatchUp
from tests.robustness.simulation.requests import NAME, SimulatedDb, simulated_cluster
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.databases import put

IDS = [f"things/{number}" for number in range(30)]


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


@pytest.fixture
def db(cluster):
    """A shard that prefers node B, through node A. The supervisor does not change its order."""
    database, _ = create(cluster, "BC")
    database.ask("POST", "/admin/cluster/observer/suspend", value="true")
    return database


def write_singly(db):
    for id in IDS:
        db.store({id: {}})


def run_until_reachable(cluster, tag):
    cluster.time.run(cluster.time.now + 60, lambda: tag not in cluster.leader.state.away())


def cut_link(cluster, one, other):
    cluster.network.cuts.update({(one.name, other.name), (other.name, one.name)})


def return_behind_a_cut_link(cluster, db):
    returning, sibling = cluster.nodes[1:]
    returning.crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    cut_link(cluster, returning, sibling)
    returning.restart()


def slow_links(pause_s):
    plain = OutgoingLink._read

    async def read(*arguments):
        await asyncio.sleep(pause_s)
        await plain(*arguments)

    return mock.patch.object(OutgoingLink, "_read", read)


def test_a_restarted_member_has_the_missed_writes_for_its_first_request(cluster, db):
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    with slow_links(0.5):
        cluster.nodes[1].restart()
        run_until_reachable(cluster, "B")
        assert SimulatedDb(cluster, 1).load(IDS[-1]) is not None


def test_a_member_that_was_cut_off_has_the_missed_writes_for_its_first_request(cluster, db):
    cut_off = cluster.nodes[1].name
    cluster.network.cuts.update(
        way for node in cluster.nodes[::2] for way in ((node.name, cut_off), (cut_off, node.name))
    )
    cluster.wait(1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
    write_singly(db)
    with slow_links(0.5):
        cluster.network.cuts.clear()
        cluster.network.wake()
        run_until_reachable(cluster, "B")
        assert db.load(IDS[-1]) is not None


@pytest.mark.parametrize("is_moving", [False, True])
def test_the_next_member_serves_during_a_long_catch_up(cluster, db, is_moving):
    if is_moving:
        cluster.run(cluster.leader.databases.add_instance(f"{NAME}$0", "A", None, "B"))
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    with slow_links(4 * STEP_S):
        cluster.nodes[1].restart()
        run_until_reachable(cluster, "B")
        began = cluster.time.now
        assert db.load(IDS[-1]) is not None
        assert cluster.time.now - began < STEP_S + 1
    for id in IDS:
        assert db.save({"Type": "DELETE", "Id": id})[0]["Deleted"]
        cluster.wait(0.7)
    assert db.ask("GET", "/stats", shardNumber=0, nodeTag="B")["CountOfDocuments"] == 0


def test_a_member_that_returns_with_a_full_disk_does_not_serve(cluster, db):
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    cluster.nodes[1].storage.is_full = True
    with slow_links(1.5):  # until it has measured its disk
        cluster.nodes[1].restart()
        cluster.wait(10 * STEP_S)
    assert db.load(IDS[-1]) is not None
    db.store({"things/later": {}})


def test_a_stand_in_that_has_restarted_still_serves(cluster, db):
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    cluster.nodes[2].crash(lost_power=False)
    cluster.nodes[2].restart()
    cluster.wait(10)
    with slow_links(4 * STEP_S):
        cluster.nodes[1].restart()
        cluster.wait(2 * STEP_S)
        assert db.load(IDS[-1]) is not None


def test_a_stand_in_takes_request_ids(cluster, db):
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    with slow_links(4 * STEP_S):
        cluster.nodes[1].restart()
        cluster.wait(2 * STEP_S)
        stand_in = cluster.nodes[2].find(f"{NAME}$0").database
        request_id = receipts.ticket(stand_in.node_tag, stand_in.id, stand_in.last_etag) + "0" * 32
        SimulatedDb(cluster, 2).ask("POST", "/bulk_docs", {"Commands": [put("later/1", {})]}, requestId=request_id)
        assert db.load("later/1") is not None


def test_a_member_that_is_ahead_does_not_defer_to_one_that_lags(cluster, db):
    db.ask("GET", "/stats", shardNumber=0, nodeTag="C")
    db.save(put("agreed/1", {}), TransactionMode="ClusterWide")
    with slow_links(3 * STEP_S):
        db.store({"earlier/1": {}})
        db.save(put("agreed/2", {}), TransactionMode="ClusterWide")
        cluster.wait(3.2 * STEP_S)
        write_singly(db)
        cluster.nodes[1].server.state.driver.transport.accepted_count += 1
        for _ in range(10):
            assert db.load(IDS[-1]) is not None
            cluster.wait(0.5)


def test_one_of_three_members_goes_on_deferring_when_another_has_caught_up(tmp_path):
    plain = OutgoingLink._read

    async def read(link, *arguments):
        await asyncio.sleep(10 * STEP_S if link.destination.name == "B" else 0)
        await plain(link, *arguments)

    with simulated_cluster(tmp_path, 5) as cluster:
        db, _ = create(cluster, "BCA")
        db.ask("POST", "/admin/cluster/observer/suspend", value="true")
        for node in cluster.nodes[1:3]:
            node.crash(lost_power=False)
        cluster.wait(1)
        write_singly(db)
        with mock.patch.object(OutgoingLink, "_read", read):
            for node in cluster.nodes[1:3]:
                node.restart()
                cluster.wait(3 * STEP_S)
            assert db.load(IDS[-1]) is not None


def test_a_member_that_is_put_first_has_the_writes_of_the_previous_one(cluster, db):
    with slow_links(0.5):
        write_singly(db)
        order = {"MembersOrder": ["C", "B"], "Fixed": False}
        db.ask("POST", "/admin/databases/reorder", order, name=f"{NAME}$0")
        assert db.load(IDS[-1]) is not None


def test_a_member_that_hears_late_that_it_is_first_does_not_serve_before(cluster, db):
    shard = cluster.nodes[2].find(f"{NAME}$0").shard.instance
    with slow_links(2), mock.patch.object(shard, "follow") as follow:
        write_singly(db)
        db.ask("POST", "/admin/databases/reorder", {"MembersOrder": ["C", "B"], "Fixed": False}, name=f"{NAME}$0")
        cluster.time.after(1, lambda: type(shard).follow(shard, *follow.call_args.args))
        assert db.load(IDS[-1]) is not None


def test_a_member_that_is_put_first_defers_while_replication_is_paused(cluster, db):
    SimulatedDb(cluster, 1).ask("POST", "/admin/replication/pause", shardNumber=0)
    write_singly(db)
    db.ask("POST", "/admin/databases/reorder", {"MembersOrder": ["C", "B"], "Fixed": False}, name=f"{NAME}$0")
    cluster.wait(10 * STEP_S)
    assert cluster.nodes[2].find(f"{NAME}$0").database.document_count() == 0
    assert db.load(IDS[-1]) is not None


def test_the_second_of_three_members_gets_the_writes_of_the_third_before_it_stands_in(cluster):
    db, _ = create(cluster, "BCA")
    plain = OutgoingLink._read

    async def read(link, *arguments):
        await asyncio.sleep(2 if link.destination.name == "C" else 0)
        await plain(link, *arguments)

    with mock.patch.object(OutgoingLink, "_read", read):
        write_singly(db)
        cluster.wait(0.1)
        cluster.nodes[1].crash(lost_power=False)
        cluster.wait(0.1)
        assert db.load(IDS[-1]) is not None


def test_a_node_that_notices_a_return_late_does_not_write_to_the_stand_in(cluster, db):
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    write_singly(db)
    network = cluster.leader.sharding.network
    notices_at = cluster.time.now + 2
    with mock.patch.object(network, "is_reachable", lambda node: node != "B" or cluster.time.now > notices_at):
        cluster.nodes[1].restart()
        cluster.wait(1)
        assert SimulatedDb(cluster, 2).load(IDS[-1]) is not None
        with slow_links(1):
            db.store({"later/1": {}})
            assert SimulatedDb(cluster, 2).load("later/1") is not None


def test_a_stand_in_catches_up_once_and_not_after_each_pause(cluster):
    db, _ = create(cluster, "BCA")
    db.ask("POST", "/admin/cluster/observer/suspend", value="true")
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(1)
    stand_in = cluster.nodes[2].find(f"{NAME}$0").database
    with mock.patch.object(CatchUp, "_run", autospec=True, side_effect=CatchUp._run) as run:
        for number in range(3):
            request_id = receipts.ticket(stand_in.node_tag, stand_in.id, stand_in.last_etag) + str(number) * 32
            SimulatedDb(cluster, 2).ask("POST", "/bulk_docs", {"Commands": [put("later/1", {})]}, requestId=request_id)
            cluster.wait(2)
    assert run.call_count == 1


def test_a_member_that_returns_behind_a_cut_link_leaves_requests_to_its_sibling(cluster, db):
    returning, sibling = cluster.nodes[1:]
    return_behind_a_cut_link(cluster, db)
    cluster.wait(LASTING_S + 5 * STEP_S)
    assert db.save({"Type": "DELETE", "Id": IDS[-1]})[0]["Deleted"]
    instance = returning.find(f"{NAME}$0").shard.instance
    assert [(problem.key, "node C" in problem.text) for problem in instance.problems()] == [("shard-behind", True)]

    sibling.crash(lost_power=False)
    db.store({"later/1": {}})
    assert instance.problems() == []


def test_a_member_goes_on_deferring_while_its_sibling_restarts(cluster, db):
    return_behind_a_cut_link(cluster, db)
    cluster.wait(5 * STEP_S)
    cluster.nodes[2].crash(lost_power=False)
    cluster.wait(PATIENCE_S / 2)
    cluster.nodes[2].restart()
    cluster.wait(2 * PATIENCE_S)
    assert db.load(IDS[-1]) is not None


@pytest.mark.parametrize("fault", ["hangs", "is being opened"])
def test_a_member_does_not_defer_to_a_sibling_that_cannot_serve(cluster, db, fault):
    async def send_for_a_step(*arguments):
        if fault == "hangs":
            await asyncio.sleep(100 * STEP_S)
        raise DatabaseClosed("it is being opened")

    write_singly(db)
    with mock.patch.object(hand_over, "_send_for_a_step", send_for_a_step):
        cluster.nodes[1].crash(lost_power=False)
        cluster.nodes[1].restart()
        cluster.wait(5 * STEP_S)
        assert SimulatedDb(cluster, 1).load(IDS[-1]) is not None
        assert cluster.nodes[1].find(f"{NAME}$0").shard.instance.is_preferred


def test_a_serving_member_goes_on_when_the_link_to_its_sibling_is_cut(cluster, db):
    first, sibling = cluster.nodes[1:]
    cut_link(cluster, first, sibling)
    cluster.wait(1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
    write_singly(db)
    first.server.state.driver.transport.accepted_count += 1
    cluster.wait(2 * STEP_S)
    assert db.load(IDS[-1]) is not None

    first.crash(lost_power=False)
    first.restart()
    cluster.wait(5 * STEP_S)
    assert db.load(IDS[-1]) is not None


def test_vectors_decide_if_there_is_no_time_to_look_at_all_items(cluster, db):
    write_singly(db)
    database = cluster.nodes[1].find(f"{NAME}$0").database
    assert cluster.run(hand_over._has_other_versions(database, 0, "", deadline=0))
    assert not cluster.run(hand_over._has_other_versions(database, 0, database.change_vector, deadline=0))


@pytest.mark.parametrize(("pause_s", "is_sent"), [(1, True), (100, False)])
def test_a_node_that_stops_waits_a_while_for_its_last_writes(cluster, db, pause_s, is_sent):
    server = cluster.nodes[1].server
    with slow_links(pause_s):
        write_singly(db)
        began = cluster.time.now
        cluster.run(send_last_writes(server.databases.open_databases(), server.state, grace_s=60))
        assert cluster.time.now - began < limits.SHUTDOWN_REPLICATION_MS / 1_000 + 1
        assert (cluster.nodes[2].find(f"{NAME}$0").database.document_count() == len(IDS)) is is_sent


def test_requests_wait_for_the_last_writes_of_a_node_that_stops(cluster, db):
    cluster.wait(1)
    with slow_links(1), mock.patch.object(Peer, "dismiss", autospec=True, side_effect=Peer.dismiss) as dismiss:
        SimulatedDb(cluster, 1).store({"last/1": {}})
        cluster.nodes[1].stop()
        cluster.wait(0.05)
        assert SimulatedDb(cluster, 2).load("last/1") is not None
    assert dismiss.call_count == 2


def test_a_write_that_crosses_the_end_of_a_channel_goes_to_the_next_member(cluster, db):
    db.store({"things/1": {"Count": 0}})
    first_vector = db.load("things/1")["@metadata"]["@change-vector"]
    network = cluster.nodes[1].server.sharding.network
    plain = Peer.call

    def call_as_it_stops(peer, name, *arguments):
        for accepted in network._accepted if name == "request" else ():
            accepted.dismiss()
        return plain(peer, name, *arguments)

    cluster.wait(1)
    with mock.patch.object(Peer, "call", call_as_it_stops):
        db.save({"Type": "PATCH", "Id": "things/1", "Patch": {"Script": "this.Count++"}})
    cluster.wait(1)
    document = db.load("things/1")
    assert document["Count"] == 1
    new_entries = set(document["@metadata"]["@change-vector"].split(", ")) - set(first_vector.split(", "))
    assert [entry[0] for entry in new_entries] == ["C"]
