"""Requests to a strong database, through any node."""

from tests.sharding.databases import put


def test_every_node_reads_what_another_has_just_written(cluster, db):
    views = [db.through(node) for node in cluster.nodes]
    for number in range(60):
        views[number % 3].save(put("things/1", {"n": number}))
        assert views[(number + 1) % 3].ask("GET", "/docs", id="things/1")["Results"][0]["n"] == number
