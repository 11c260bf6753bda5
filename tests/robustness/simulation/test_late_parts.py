"""A part that is written late, however its writer learns of the commit, has the timestamp of its batch."""

from contextlib import suppress
from unittest import mock

import pytest

from pynori.sharding.eventual.commit import Coordinator
from tests.robustness.simulation.requests import SimulatedDb, advance_until, simulated_cluster
from tests.robustness.simulation.sharded_batches import create, remove, save_while_node_c_fails
from tests.sharding.databases import Refused


@pytest.fixture
def cluster(tmp_path):
    with simulated_cluster(tmp_path, 3) as simulated:
        yield simulated


def timestamp_once_written(cluster, db, id):
    def load():
        with suppress(Refused):
            return db.load(id)

    advance_until(cluster, load)
    return db.load(id)["@metadata"]["@last-modified"]


@pytest.mark.parametrize("source", ["decision after a restart", "question to the coordinator", "receipt", "standby"])
def test_a_late_part_has_the_timestamp_of_its_batch(cluster, source):
    db, (first, second) = create(cluster, "BA", "CA" if source == "standby" else "C")
    save_while_node_c_fails(cluster, [first, second])
    expected = timestamp_once_written(cluster, db, first)
    cluster.wait(3)
    deliver_old = Coordinator.deliver_old if source == "decision after a restart" else mock.AsyncMock()

    with mock.patch.object(Coordinator, "deliver_old", deliver_old):
        if source in ("decision after a restart", "receipt"):
            cluster.nodes[1].crash(lost_power=False)
        if source == "decision after a restart":
            cluster.nodes[1].restart()
        if source == "standby":
            remove(cluster, db, "C")
        else:
            cluster.nodes[2].restart()

        assert timestamp_once_written(cluster, db, second) == expected


def test_a_read_of_a_point_in_time_does_not_miss_a_part_that_is_still_in_doubt(cluster):
    db, (first, second) = create(cluster, "B", "C")
    db.ask("POST", "/admin/revisions/config", {"Default": {}})
    save_while_node_c_fails(cluster, [first, second])
    timestamp = timestamp_once_written(cluster, db, first)
    cluster.nodes[1].crash(lost_power=False)
    cluster.nodes[2].restart()
    cluster.wait(15)
    through_c = SimulatedDb(cluster, 2)

    with pytest.raises(Refused, match="locked by a batch over several shards"):
        through_c.ask("GET", "/revisions", id=second, before=timestamp)
    cluster.nodes[1].restart()
    timestamp_once_written(cluster, through_c, second)
    assert len(through_c.ask("GET", "/revisions", id=second, before=timestamp)["Results"]) == 1
