"""Requests to a node that has joined a cluster, and has yet to get its state."""

from contextlib import suppress

from tests.robustness.simulation.requests import NAME, SimulatedDb, advance_until, simulated_cluster
from tests.sharding.databases import Refused


def test_a_new_database_gets_the_replication_factor_that_was_asked_for(tmp_path):
    with simulated_cluster(tmp_path, 3, idle_s=0) as cluster:
        assert cluster.nodes[2].waits
        db = SimulatedDb(cluster, 2)

        def is_created():
            with suppress(Refused):  # a client tries again while the node knows no leader
                return db.ask("PUT", "/admin/databases", {"DatabaseName": NAME}, name=NAME, replicationFactor=2)
            return None

        advance_until(cluster, is_created)

        assert len(cluster.leader.state.records.instances(NAME)) == 2
