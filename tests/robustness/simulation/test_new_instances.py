"""What the new instances of a resharding or a move get beside the documents."""

import asyncio
from unittest import mock

import pytest

from pynori import limits
from pynori.documents.wire import counts_of, covers
from pynori.errors import OperationFailed
from pynori.replication.outgoing import OutgoingLink
from pynori.runtime.reporting import log
from pynori.sharding.departures import Departures
from pynori.sharding.resharding import Resharding
from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create


@pytest.fixture
def cluster(tmp_path):
    with simulated_logs(), simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


def reuse_ids(db):
    """Delete some documents and use their ids in another collection. Return a position from before that."""
    db.store({f"things/{number}": {} for number in range(12)})
    position = db.ask("GET", "/changes/page", collection="Things")["Position"]
    db.save(*({"Type": "DELETE", "Id": f"things/{number}"} for number in range(8)))
    db.store({f"things/{number}": {} for number in range(8)}, "Others")
    return position


def deleted_since(db, position):
    changes = db.ask("GET", "/changes/page", collection="Things", position=position)["Changes"]
    return sorted(change["Id"] for change in changes)


def test_each_instance_of_a_new_shard_reports_the_deletion_of_a_reused_id(cluster):
    db = SimulatedDb(cluster, 0)
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Topology": {"Members": ["A"]}},
        name=NAME,
    )
    position = reuse_ids(db)
    expected = deleted_since(db, position)
    assert len(expected) == 8

    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=3, replicationFactor=2)
    advance_until(cluster, lambda: cluster.nodes[0].find(NAME) is None)

    assert deleted_since(db, position) == expected
    cluster.nodes[1].crash(lost_power=False)
    cluster.wait(3)
    assert deleted_since(db, position) == expected


def test_a_slow_copy_reports_the_deletions_of_the_ids_that_come_last(cluster):
    db = SimulatedDb(cluster, 0)
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Topology": {"Members": ["A"]}},
        name=NAME,
    )
    for batch in range(30):
        db.store({f"ballast/{batch}-{number}": {"Text": "x" * 100} for number in range(10)}, "Ballast")
    position = reuse_ids(db)

    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2, replicationFactor=2, bytesPerSecond=12_000)
    advance_until(cluster, lambda: cluster.nodes[0].find(NAME) is None)

    assert len(deleted_since(db, position)) == 8


def test_all_instances_of_a_new_shard_count_the_old_versions_at_the_switch(cluster):
    """An ETL task or a subscription that starts on one that does not would send all documents again."""
    db = SimulatedDb(cluster, 0)
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Topology": {"Members": ["A"]}},
        name=NAME,
    )
    db.store({f"things/{number}": {} for number in range(12)})
    old_vector = cluster.nodes[0].find(NAME).database.change_vector
    vectors = []
    plain_command = Resharding._command

    def command(resharding, name, **fields):
        if name == "switch":
            instances = (node.find(f"{NAME}${number}") for node in cluster.nodes for number in range(2))
            vectors.extend(opened.database.change_vector for opened in instances if opened is not None)
        return plain_command(resharding, name, **fields)

    with mock.patch.object(Resharding, "_command", command):
        db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2, replicationFactor=3)
        advance_until(cluster, lambda: vectors)
    assert [covers(counts_of(vector), counts_of(old_vector)) for vector in vectors] == [True] * 6


def test_a_failure_that_puts_the_switch_off_is_logged_once(cluster):
    db = SimulatedDb(cluster, 0)
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Topology": {"Members": ["A"]}},
        name=NAME,
    )
    position = reuse_ids(db)

    failure = OperationFailed("the disk has failed")
    with mock.patch.object(Departures, "adopt", side_effect=failure) as adopt, mock.patch.object(log, "warn") as warn:
        db.ask("POST", "/admin/resharding/divide", name=NAME, shards=2)
        advance_until(cluster, lambda: adopt.call_count > 10)
    warnings = [call.args[1] for call in warn.call_args_list if call.args[0] == "sharding"]
    assert warnings == ["the switch to the new shards is put off: the disk has failed"]

    advance_until(cluster, lambda: cluster.nodes[0].find(NAME) is None)
    assert len(deleted_since(db, position)) == 8


def test_a_moved_shard_reports_earlier_deletions_after_a_purge_of_tombstones(tmp_path):
    with (
        mock.patch.object(limits, "TOMBSTONE_PURGE_INTERVAL_MS", 2_000),
        simulated_logs(),
        simulated_cluster(tmp_path, 3) as cluster,
    ):
        check_deletions_after_moves(cluster)


def check_deletions_after_moves(cluster):
    db = SimulatedDb(cluster, 0)
    shards = {number: {"Members": ["A"]} for number in "012"}
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Sharding": {"Shards": shards}},
        name=NAME,
    )
    position = reuse_ids(db)
    db.save(*({"Type": "DELETE", "Id": f"things/{number}"} for number in range(8, 12)))
    db.store({f"later/{number}": {} for number in range(12)}, "Others")  # a purge leaves the last etag
    assert cluster.leader.state.sharded.get(NAME).nodes() == ["A"]

    def instance_count():
        return sum(cluster.nodes[0].find(f"{NAME}${number}") is not None for number in shards)

    advance_until(cluster, lambda: instance_count() == 1)
    cluster.wait(10)

    assert len(deleted_since(db, position)) == 12


def slow_links(pause_s):
    plain = OutgoingLink._read

    async def read(*arguments):
        await asyncio.sleep(pause_s)
        await plain(*arguments)

    return mock.patch.object(OutgoingLink, "_read", read)


@pytest.mark.parametrize("tightens", [False, True])
def test_a_write_that_reaches_a_new_shard_late_removes_no_more_revisions_than_it_did(cluster, tightens):
    db, (id,) = create(cluster, "AB")
    db.ask("POST", "/admin/revisions/config", {"Default": {"MinimumRevisionAgeToKeep": "00:00:02"}})
    with slow_links(5):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=0)
        cluster.wait(1)
        for version in range(4):
            db.store({id: {"Version": version}})
        if tightens:
            cluster.wait(0.1)
            db.ask("POST", "/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": 1}})
        cluster.wait(5)
    advance_until(cluster, lambda: db.status()["LastResharding"])
    assert db.status()["LastResharding"]["Outcome"] == "Completed"
    assert db.ask("GET", "/revisions/count", id=id)["RevisionsCount"] == 4


def test_a_new_shard_does_not_repeat_the_removals_of_a_write(cluster):
    db, (id,) = create(cluster, "AB")
    db.ask("POST", "/admin/revisions/config", {"Default": {}})
    for version in range(6):
        db.store({id: {"Version": version}})
    rule = {"MinimumRevisionsToKeep": 1, "MaximumRevisionsToDeleteUponDocumentUpdate": 1}
    db.ask("POST", "/admin/revisions/config", {"Default": rule})
    with slow_links(5):
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=0)
        cluster.wait(1)
        db.store({id: {"Version": 6}})
    advance_until(cluster, lambda: db.status()["LastResharding"])
    assert db.ask("GET", "/revisions/count", id=id)["RevisionsCount"] == 6


def test_no_switch_is_tried_while_the_rate_limit_holds_the_copy_back(cluster):
    db, _ = create(cluster, "AB")
    for number in range(40):
        db.store({f"things/{number}": {"Text": "x" * 1_000}})
    with mock.patch.object(
        Resharding, "_fence_and_switch", autospec=True, side_effect=Resharding._fence_and_switch
    ) as fence:
        db.ask("POST", "/admin/resharding/split", name=NAME, shard=0, bytesPerSecond=4_000)
        cluster.wait(4)
        assert db.status()["Resharding"]["WaitingFor"] == "documents are being copied at the rate limit"
        advance_until(cluster, lambda: db.status()["LastResharding"])
    assert fence.call_count == 1


@pytest.mark.parametrize("document_count", [4, 1_000])
def test_a_copy_catches_up_with_writes_below_its_limit_that_all_go_to_one_new_shard(cluster, document_count):
    db, _ = create(cluster, "AB")

    def write(number):
        db.store({f"things/{number % document_count}$one": {"Text": "x" * 6_000}})

    for number in range(8):
        write(number)
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=4, bytesPerSecond=36_000)
    for number in range(8, 80):
        write(number)
        cluster.wait(0.25)
    assert db.status()["LastResharding"]["Outcome"] == "Completed"


def test_the_links_to_several_new_shards_keep_the_limit_together(cluster):
    db, _ = create(cluster, "AB")
    for number in range(100):
        db.store({f"things/{number}": {"Text": "x" * 1_000}})
    began = cluster.time.now
    db.ask("POST", "/admin/resharding/divide", name=NAME, shards=4, bytesPerSecond=4_000)
    advance_until(cluster, lambda: db.status()["LastResharding"])
    assert 15 < cluster.time.now - began < 35


def test_what_a_cancelled_copy_has_sent_does_not_delay_the_next_one(cluster):
    db, (id,) = create(cluster, "AB")
    db.store({id: {"Text": "x" * 200_000}})
    for number in range(10):
        db.store({f"small/{number}": {"Text": "x" * 300}})
    db.ask("POST", "/admin/resharding/split", name=NAME, shard=0, bytesPerSecond=1_000)
    cluster.wait(3)
    db.ask("POST", "/admin/resharding/cancel", name=NAME)
    db.save({"Type": "DELETE", "Id": id})
    cluster.wait(3)

    db.ask("POST", "/admin/resharding/split", name=NAME, shard=0, bytesPerSecond=1_000)
    cluster.wait(20)
    assert db.status()["LastResharding"]["Outcome"] == "Completed"
