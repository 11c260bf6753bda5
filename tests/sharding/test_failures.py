"""Sharded databases while nodes are killed."""

import shutil

import pytest

from tests.servers import stop_all
from tests.sharding.databases import EVENTUAL, STRONG, Refused, put, running_cluster
from tests.sharding.transfers import Transfers
from tests.waiting import wait_until


def wait_until_whole(transfers, db):
    wait_until(lambda: not transfers.faults(db), ignore=(Refused,))


def test_a_shard_that_is_down_is_named_and_the_others_serve(own_cluster):
    db = own_cluster.create(3)
    ids = [db.id_in(shard) for shard in range(3)]
    db.store({id: {"Count": 0} for id in ids})
    increment = {"Type": "Increment", "CounterName": "Likes", "Delta": 1}
    db.ask("POST", "/counters", {"Documents": [{"DocumentId": ids[2], "Operations": [increment]}]})
    counter_line = db.send("GET", "/export").body.splitlines(keepends=True)[-1]
    own_cluster.nodes[2].kill()

    db.store({id: {"Count": 1} for id in ids[:2]})
    with pytest.raises(Refused, match=f"shard 2 of database '{db.name}' is unavailable"):
        db.load(ids[2])
    with pytest.raises(Refused, match=f"shard 2 of database '{db.name}' is unavailable"):
        db.save(*(put(id, {"Count": 2}) for id in ids))
    with pytest.raises(Refused, match="is unavailable"):  # and its rows are not left out as if they were bad
        db.ask("POST", "/import/extensions", counter_line)
    assert [bool(shard["Error"]) for shard in db.status()["Shards"]] == [False, False, True]

    own_cluster.nodes[2].start()
    wait_until(lambda: db.load(ids[2]), ignore=(Refused,))
    assert [db.load(id)["Count"] for id in ids] == [1, 1, 0]


def test_batches_stay_whole_when_nodes_are_killed_during_a_split(own_cluster):
    db = own_cluster.create(3)
    with Transfers([db.through(node) for node in own_cluster.nodes]) as transfers:
        for batch in range(20):  # the rate limit holds only between transactions
            db.store({f"ballast/{batch}-{number}": {"Text": "x" * 5_000} for number in range(60)})
        db.server.ask("POST", "/admin/resharding/split", name=db.name, shard=1, bytesPerSecond=1_000)
        for node in own_cluster.nodes:
            node.kill()
            node.start()
            transfers.wait_for_more()
        assert db.status()["Resharding"] is not None
        wait_until(
            lambda: db.server.send("POST", "/admin/resharding/rate", name=db.name, bytesPerSecond=0).status == 204
        )
        wait_until(lambda: db.status()["LastResharding"], ignore=(Refused,))
        transfers.wait_for_more()
    assert db.status()["LastResharding"]["Outcome"] == "Completed"
    wait_until_whole(transfers, db)


def test_the_last_copy_of_a_shard_is_given_up_only_by_force(own_cluster):
    db = own_cluster.create(3)
    ids = [db.id_in(shard) for shard in range(3)]
    db.store({id: {} for id in ids})
    own_cluster.nodes[2].kill()
    with pytest.raises(Refused, match=f"shard 2 of {db.name}"):
        db.server.ask("DELETE", "/admin/cluster/node", nodeTag="C")

    db.server.ask("DELETE", "/admin/cluster/node", nodeTag="C", force="true")

    assert db.load(ids[0]) is not None
    for request in (lambda: db.load(ids[2]), lambda: db.query("from Things")):
        with pytest.raises(Refused, match="was lost with its last node"):
            request()
    assert "shard-lost" in [problem["key"] for problem in db.server.ask("GET", "/health")["details"]]
    db.server.ask("PUT", "/admin/databases/shard", name=db.name, replaceLost="true")
    assert db.load(ids[2]) is None
    assert db.query("from Things")["TotalResults"] == 2
    own_cluster.nodes[2].start()


def test_a_node_that_stops_first_sends_what_the_restarted_one_has_missed(own_cluster):
    first, second, _ = own_cluster.nodes
    db = own_cluster.create(factor=2, Settings=EVENTUAL)
    ids = [f"things/{number}" for number in range(20)]
    stop_all([second])
    wait_until(lambda: db.store({id: {} for id in ids}), ignore=(Refused,))
    second.start()
    wait_until(lambda: db.server.ask("GET", "/cluster/topology")["Status"]["B"]["Connected"])
    stop_all([first])

    through_second = db.through(second)
    wait_until(lambda: through_second.send("GET", "/stats").status == 200)
    assert all(map(through_second.load, ids))
    first.start()


def test_an_only_copy_serves_after_its_folder_is_put_back(tmp_path):
    """It has no log with which its files could disagree, even if the database asks for strong consistency."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        db = cluster.create(2, Settings=STRONG)
        ids = [db.id_in(0), db.id_in(1)]
        folder = node.directory / "Databases" / f"{db.name}$0"
        db.store({id: {"Version": 1} for id in ids})
        stop_all([node])
        shutil.copytree(folder, tmp_path / "copy")
        node.start()
        db.store({ids[0]: {"Version": 2}})
        stop_all([node])
        shutil.rmtree(folder)
        shutil.copytree(tmp_path / "copy", folder)
        node.start()
        assert [thing["Version"] for thing in db.query("from Things")["Results"]] == [1, 1]
        db.store({id: {"Version": 3} for id in ids})
