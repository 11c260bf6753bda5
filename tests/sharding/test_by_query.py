"""Patches and deletions by query on a sharded database."""

from tests.sharding.databases import stable
from tests.waiting import wait_until


def start(db, method, text, **options):
    query = {"Query": text, "WaitForNonStaleResults": True}
    return db.ask(method, "/queries", {"Query": query} if method == "PATCH" else query, **options)


def state_of(db, started):
    return db.ask("GET", "/operations/state", id=started["OperationId"])


def counts(db):
    return {result["@metadata"]["@id"]: result["Count"] for result in db.query("from Things")["Results"]}


def test_operations_have_the_effects_and_results_of_an_unsharded_database(cluster, pair):
    pair.store(
        {f"things/{number}": {"Serial": number, "Count": 0, "Owner": f"owners/{number % 5}"} for number in range(60)}
    )
    pair.store({f"owners/{number}": {"Bonus": 100 * number} for number in range(5)}, "Owners")
    operations = [
        ("PATCH", "from Things where Serial > 9 order by Serial update { this.Count += 1 }"),
        ("PATCH", "from Things order by Serial update { this.Count += load(this.Owner).Bonus }"),
        ("PATCH", "from Things as t order by Serial load t.Owner as o update { t.Count += o.Bonus }"),
        ("PATCH", "from Things order by Serial update { put('copies/' + this.Serial, {Count: this.Count}) }"),
        ("DELETE", "from Things order by Serial desc limit 3, 7"),
        ("DELETE", "from Things order by Serial filter Count > 400 limit 5"),
    ]
    for number, (method, text) in enumerate(operations):
        databases = (pair.plain, pair.sharded.through(cluster.nodes[number % 3]))
        options = {"details": "true", "waitForIndexesTimeout": "00:01:00"}
        expected, found = (stable(db.finish(start(db, method, text, **options))) for db in databases)
        assert found == expected
        assert counts(pair.sharded) == counts(pair.plain)
    pair.same("GET", "/docs", id=[f"copies/{number}" for number in range(60)])


def test_an_operation_reports_its_error(db):
    db.store({f"things/{number}": {"Count": number} for number in range(9)})
    for text, message in (
        ("from Things update { throw new Error('no way') }", "no way"),
        ("from Things group by Count update { }", "Cannot execute bulk operation"),
        ("from index 'Missing' update { }", "Missing"),
    ):
        started = start(db, "PATCH", text)
        wait_until(lambda: state_of(db, started)["Status"] == "Faulted")  # noqa: B023
        assert message in state_of(db, started)["Result"]["Message"]


def test_an_operation_that_is_killed_has_counted_all_its_writes(cluster, db):
    db.store({f"things/{number}": {"Count": 0} for number in range(500)})
    started = start(db, "PATCH", "from Things update { this.Count += 1 }", maxOpsPerSec=5)
    other = db.through(cluster.nodes[1])
    wait_until(lambda: (state_of(other, started)["Progress"] or {}).get("Processed"))
    other.ask("POST", "/operations/kill", id=started["OperationId"])
    wait_until(lambda: state_of(other, started)["Status"] == "Canceled")
    progress = state_of(other, started)["Progress"]
    assert sum(counts(db).values()) == progress["Processed"] < progress["Total"] == 500


def test_a_split_in_the_middle_patches_each_document_once(db):
    db.store({f"things/{number}": {"Count": 0} for number in range(300)})
    started = start(db, "PATCH", "from Things update { this.Count += 1 }", maxOpsPerSec=100)
    db.reshard("split", shard=0)  # which has the operation
    assert db.finish(started)["Total"] == 300
    assert list(counts(db).values()) == [1] * 300


def test_every_node_finds_an_operation_whose_node_has_lost_its_last_shard(cluster):
    db = cluster.create(1)
    db.store({"things/1": {"Count": 0}})
    started = start(db, "PATCH", "from Things update { this.Count++ }")
    result = db.finish(started)
    old_folder = cluster.nodes[0].directory / "Databases" / f"{db.name}$0"
    assert old_folder.exists()

    db.reshard("split", shard=0)
    wait_until(lambda: not old_folder.exists())
    assert not list(old_folder.parent.glob(f"{db.name}$*"))

    assert [state_of(db.through(node), started)["Result"] for node in cluster.nodes] == [result] * len(cluster.nodes)
