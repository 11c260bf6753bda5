"""A new shard or member takes the revisions as they are, whatever the rules would make of a write."""

import pytest

from tests.sharding.databases import STRONG, put
from tests.sharding.test_subscriptions import drain, subscribe
from tests.waiting import wait_until

IDS = ["things/unrevised", "things/updated", "things/deleted"]


def configure(db, **rule):
    db.ask("POST", "/admin/revisions/config", {"Default": rule})


def revision_counts(db):
    return [db.ask("GET", "/revisions/count", id=id)["RevisionsCount"] for id in IDS]


def save_on_all_members(db, command):
    """A member that got a write only after the next change of the rules would apply the new ones to it."""
    wait = {"waitForReplicasTimeout": "00:01:00", "numberOfReplicasToWaitFor": "majority"}  # of two, that is both
    db.ask("POST", "/bulk_docs", {"Commands": [command]}, **wait)


def write_history(db, strict_rule):
    save_on_all_members(db, put(IDS[0], {}))
    configure(db)
    for version in range(4):
        db.store({id: {"Version": version} for id in IDS[1:]})
    save_on_all_members(db, {"Type": "DELETE", "Id": IDS[2]})
    configure(db, **strict_rule)
    assert revision_counts(db) == [0, 4, 5]


@pytest.mark.parametrize(
    "rule", [{"MinimumRevisionsToKeep": 1, "PurgeOnDelete": True}, {"MinimumRevisionAgeToKeep": "00:00:00.001"}]
)
def test_a_conversion_and_a_split_keep_all_revisions(cluster, rule):
    with cluster.database(factor=2, Settings=STRONG) as db:
        write_history(db, rule)
        subscribe(db, query="from Things (Revisions = true)")
        db.reshard("divide", shards=1)
        db.reshard("split", shard=0)

        assert revision_counts(db) == [0, 4, 5]
        assert sum(message["Type"] == "Data" for message in drain(db)) == 9
        db.store({IDS[1]: {"Version": 4}})
        # A rule by age keeps the version that this write has just replaced.
        assert revision_counts(db)[1] == (1 if "MinimumRevisionsToKeep" in rule else 2)


def test_a_new_member_keeps_all_revisions_until_the_next_write(cluster, plain):
    write_history(plain, {"MinimumRevisionsToKeep": 1})
    plain.server.ask("PUT", "/admin/databases/node", name=plain.name, node="B")
    wait_until(lambda: "B" in plain.server.ask("GET", "/admin/databases", name=plain.name)["Topology"]["Members"])
    member = plain.through(cluster.nodes[1])
    assert revision_counts(member) == [0, 4, 5]

    plain.store({IDS[1]: {"Version": 4}})
    wait_until(lambda: revision_counts(member) == [0, 1, 5])


def test_the_limits_apply_to_what_is_written_during_a_resharding(plain):
    configure(plain, MinimumRevisionsToKeep=2)
    for version in range(2):
        plain.store({IDS[1]: {"Version": version}})
    started = plain.server.ask("POST", "/admin/resharding/divide", name=plain.name, shards=2)
    while not plain.status()["LastResharding"]:
        version += 1
        plain.store({IDS[1]: {"Version": version}})
    plain.server.finish(started)
    assert revision_counts(plain)[1] == 2
