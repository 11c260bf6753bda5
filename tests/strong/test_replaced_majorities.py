"""Nodes that start on untouched files, which name voters that have been replaced since."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.servers import stop_all
from tests.sharding.databases import Endpoint, Refused, put, running_cluster
from tests.strong.clusters import STRONG, create_only_voter
from tests.strong.conversions import status_of
from tests.strong.operations import documents_of, recover, save_when_served, wait_for_members
from tests.strong.test_disasters import health_of, run_command
from tests.waiting import wait_until

UNCONFIRMED = "yet to confirm their voters"


def check_refusals(database, node, reason=UNCONFIRMED):
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(database.load, "things/2"), pool.submit(database.save, put("things/lost", {}))]
    for call in calls:
        with pytest.raises(Refused, match=reason):
            call.result()
    wait_until(lambda: UNCONFIRMED in health_of(node))
    assert Endpoint(node.url).send("GET", "/readyz").status == 503
    assert status_of(database)["HasMajority"] is False


def test_a_former_only_voter_does_not_commit_alone_on_the_directory_that_it_has_left(own_cluster):
    first, *others = own_cluster.nodes
    database = create_only_voter(own_cluster)
    save_when_served(database, "things/1")
    assert stop_all([first]) == [0]
    left_behind = first.directory
    first.directory = shutil.copytree(left_behind, left_behind.with_suffix(".moved"))
    first.start()
    save_when_served(database, "things/2")
    for tag in "BC":
        run_command("database", "add-node", database.name, tag, "--url", first.url)
    wait_for_members(database, "ABC")
    for node in own_cluster.nodes:
        node.kill()

    first.directory = left_behind
    first.start()
    check_refusals(database, first, "may be an old copy")

    for node in others:
        node.start()
    save_when_served(database, "things/3")
    for node in own_cluster.nodes:
        assert documents_of(database.through(node)).keys() == {"things/1", "things/2", "things/3"}


def test_a_majority_that_a_recovery_has_replaced_does_not_serve_again(tmp_path):
    with running_cluster(tmp_path, 5) as cluster:
        lost = cluster.nodes[:2]
        remaining = cluster.nodes[2:]
        database = cluster.create(0, 3, Settings=STRONG)
        survivor = database.through(remaining[0])
        save_when_served(survivor, "things/1")
        assert documents_of(survivor)
        for node in lost:
            node.kill()
        wait_until(lambda: remaining[0].ask("GET", "/cluster/topology")["Leader"] in ("C", "D", "E"))
        recover(survivor, "C")
        save_when_served(survivor, "things/2")
        for node in remaining:
            node.kill()

        for node in lost:
            node.start()
        check_refusals(database, lost[0])

        for node in remaining:
            node.start()
        assert documents_of(database).keys() == {"things/1", "things/2"}
