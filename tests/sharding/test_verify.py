"""`pynori etl verify` on sharded databases."""

import json

import pytest

from tests.sharding.databases import Refused
from tests.sharding.test_copy import address, run
from tests.sharding.test_tasks import connect_to, define_etl
from tests.waiting import wait_until

SCRIPT = "loadToThings(this); loadToParts({Serial: this.Serial})"


def send_and_spoil(db, target):
    db.store({f"things/{n}": {"Serial": n} for n in range(30)})
    connect_to(db, target)
    define_etl(db, SCRIPT)
    wait_until(lambda: target.ask("GET", "/stats")["CountOfDocuments"] == 60)
    assert db.finish(start(db))["Outcome"] == "Equal"
    target.save(*({"Type": "DELETE", "Id": f"things/{n}"} for n in range(5)))
    target.store({f"things/{n}": {"Serial": -1} for n in range(25, 35)})
    target.store({f"things/{n}/Parts/77": {} for n in (10, 11, 12, 40, 41)}, "Parts")


def start(db, **options):
    return db.ask("POST", "/admin/etl/verify", options, configurationName="etl")


def in_order(report):
    return report | {"Differences": sorted(report["Differences"], key=lambda difference: difference["Id"])}


def test_reports_and_repairs_are_those_of_an_unsharded_database(cluster, pair):
    reports = []
    for db in pair:
        with cluster.database() as target:
            send_and_spoil(db, target)
            listed = json.loads(run("etl", "verify", address(db), "etl", "--json", code=7).stdout)
            repaired = db.finish(start(db, Repair=True, Unknown="delete"))
            reports.append((in_order(listed), in_order(repaired)))
            assert (repaired["Outcome"], repaired["Repaired"]) == ("Equal", 20)
    assert reports[0] == reports[1]


def test_a_verification_outlasts_a_dead_node_and_a_split(own_cluster):
    db = own_cluster.create(3)
    send_and_spoil(db, own_cluster.create())
    expected = in_order(db.finish(start(db)))
    own_cluster.nodes[2].kill()
    other = db.through(own_cluster.nodes[1])
    start(db)
    with pytest.raises(Refused, match="being verified already"):
        start(other)
    assert other.ask("DELETE", "/admin/etl/verification", configurationName="etl")["WasRunning"]
    wait_until(
        lambda: not other.ask("GET", "/admin/etl/verification", configurationName="etl")["Verification"]["Killable"]
    )
    started = start(db, WaitSeconds=600)
    db.reshard("split", shard=0)
    own_cluster.nodes[2].start()
    assert in_order(db.finish(started)) == expected
