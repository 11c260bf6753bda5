"""What operators see of a sharded database, and the commands with which they change it."""

import json
import re
import subprocess
import sys

import pytest

import pynori
from pynori.errors import ShardUnavailable
from tests.sharding.databases import Db, Refused, running_cluster
from tests.waiting import wait_until


def command(node, *words):
    done = subprocess.run(
        [sys.executable, "-m", "pynori", "database", *map(str, words), "--url", node.url],
        capture_output=True,
        text=True,
    )
    return done.returncode, done.stdout + done.stderr


def test_the_commands_create_show_split_and_delete(cluster):
    node = cluster.nodes[1]
    assert command(node, "create", "crm", "--shards", 2, "--replication-factor", 1)[0] == 0
    Db(node.url, "crm").store({f"things/{number}": {} for number in range(30)})
    assert "2 shards, replication factor 1" in command(node, "list")[1]

    code, output = command(node, "shard", "split", "crm", 0)
    assert (code, output.splitlines()[-1]) == (0, "Database 'crm' has the new shards 2, 3")
    shards = json.loads(command(node, "shard", "status", "crm", "--json")[1])["Shards"]
    assert sum(shard["DocumentCount"] for shard in shards if shard["State"] == "Serving") == 30
    assert "524288-1048575" in command(node, "shard", "status", "crm")[1]

    code, output = command(node, "shard", "split", "crm", 0)
    assert code and "has no shard 0. Its shards are 1, 2, 3." in output
    assert command(node, "delete", "crm", "--yes")[0] == 0
    assert "crm" not in command(node, "list")[1]


def test_the_advice_of_health_about_a_shard_can_be_pasted_into_a_shell(cluster, db):
    node = cluster.nodes[1]
    assert command(node, "pause-replication", db.name, "--shard", 1) == (
        0,
        f"the replication of shard 1 of {db.name} is paused\n",
    )

    def advice():
        return re.search(
            r'Run: pynori (database resume[^"]*)', db.through(node).server.send("GET", "/health").body.decode()
        )

    wait_until(advice)
    pasted = f"{sys.executable} -m pynori {advice()[1]} --url {node.url}"
    done = subprocess.run(["sh", "-c", pasted], capture_output=True, text=True, check=True)
    assert done.stdout + done.stderr == f"the replication of shard 1 of {db.name} is running\n"


def test_a_deletion_tells_how_many_shards_it_takes_and_refuses_a_single_one(cluster):
    node = cluster.nodes[0]
    name = cluster.create(3).name
    assert "add --shard N" in command(node, "verify", name)[1]
    assert command(node, "verify", f"{name}$0")[0] == 0
    assert command(node, "delete", name, "--shard", 2)[0] != 0
    assert command(node, "delete", name) == (0, f"{name} (the whole database, with all 3 shards) was deleted\n")


@pytest.mark.parametrize(
    "words", [("delete", "--shard", 1), ("remove-node", "B", "--shard", 1), ("remove-node", "B")], ids=str
)
def test_a_dry_run_is_refused_like_the_deletion_of_a_shard(cluster, db, words):
    subcommand, *rest = words
    code, output = command(cluster.nodes[0], subcommand, db.name, *rest, "--dry-run")
    assert code and "$" not in output
    assert (code, output) == command(cluster.nodes[0], subcommand, db.name, *rest)


def test_a_dry_run_follows_the_lock_of_a_database(cluster, plain):
    def run(*words):
        return command(cluster.nodes[0], *words)

    def lock(mode):
        plain.server.ask("POST", "/admin/databases/set-lock", {"DatabaseNames": [plain.name], "Mode": mode})

    missing = (5, f"pynori: node B has no copy of {plain.name}\n")
    assert run("remove-node", plain.name, "B", "--dry-run") == run("remove-node", plain.name, "B") == missing
    lock("PreventDeletesError")
    refusal = run("delete", plain.name)
    assert refusal[0]
    assert run("delete", plain.name, "--dry-run") == refusal
    only_copy = run("remove-node", plain.name, "A")
    assert only_copy[0] and run("remove-node", plain.name, "A", "--dry-run") == only_copy
    lock("PreventDeletesIgnore")
    assert "would do nothing" in run("delete", plain.name, "--dry-run")[1]
    assert "nothing was deleted" in run("delete", plain.name)[1]
    lock("Unlock")


def test_the_losses_of_a_dry_run_name_no_shard_with_a_dollar_sign(own_cluster):
    db = own_cluster.create(2, factor=2)
    own_cluster.nodes[2].kill()
    for force in ((), ("--force",)):
        _, output = command(own_cluster.nodes[0], "remove-node", db.name, "C", "--shard", 1, "--dry-run", *force)
        assert f"shard 1 of {db.name}" in output and "$" not in output
    own_cluster.nodes[2].start()


def test_what_all_shards_share_is_not_changed_in_the_name_of_one(cluster, db):
    node = cluster.nodes[0]
    db.ask("PUT", "/subscriptions", {"Name": "feed", "Query": "from Things"})
    for subcommand, *rest in (("limit", "--priority", "low"), ("move-task", "feed", "A")):
        code, output = command(node, subcommand, db.name, *rest, "--shard", 0)
        assert code and "No such option" in output
        code, output = command(node, subcommand, f"{db.name}$0", *rest)
        assert code == 0 and f"changed the whole database {db.name}" in output


def test_the_limits_of_a_missing_database_are_refused_with_its_name(cluster):
    code, output = command(cluster.nodes[0], "limit", "nope", "--priority", "low")
    assert code and "'nope'" in output
    assert (code, output) == command(cluster.nodes[0], "move-task", "nope", "feed", "A")


def test_a_server_can_shard_every_new_database(tmp_path):
    with running_cluster(tmp_path, 1, "--default-shards", "3") as cluster:
        db = Db(cluster.nodes[0].url, "shop")
        db.server.ask("PUT", "/admin/databases", {"DatabaseName": db.name}, name=db.name)
        assert [shard["Number"] for shard in db.status()["Shards"]] == [0, 1, 2]


def test_the_list_has_a_sharded_database_once(db):
    db.store({f"things/{number}": {} for number in range(30)})
    listed = [entry for entry in db.server.ask("GET", "/databases")["Databases"] if db.name in entry["Name"].split("$")]
    assert [(entry["Name"], entry["ShardCount"], entry["DocumentsCount"]) for entry in listed] == [(db.name, 3, 30)]
    assert f"{db.name}$2" in db.server.ask("GET", "/databases", shards="true", namesOnly="true")["Databases"]


def test_metrics_and_reports_name_the_shards(db):
    metrics = db.server.send("GET", "/metrics").body.decode()
    assert f'pynori_sharding_instances{{database="{db.name}$1",node="B",role="member"}} 1' in metrics
    assert f'pynori_database_size_bytes{{database="{db.name}$0"}}' in metrics
    assert [(node["Shard"], node["Tag"]) for node in db.ask("GET", "/instances")["Nodes"]] == [
        (0, "A"),
        (1, "B"),
        (2, "C"),
    ]
    db.ask("GET", "/admin/requests")
    db.load("things/1")
    assert "things%2F1" in json.dumps(db.ask("GET", "/admin/requests", after=0))


def test_maintenance_takes_the_name_of_a_shard(db):
    ids = [db.id_in(shard) for shard in range(3)]
    db.store({id: {} for id in ids})
    with pytest.raises(Refused, match=r"is sharded\. Name one of its shards"):
        db.server.ask("POST", "/admin/databases/verify", name=db.name)
    db.server.finish(db.server.ask("POST", "/admin/compact", {"DatabaseName": f"{db.name}$0"}))
    db.store({id: {"Again": True} for id in ids})
    assert all(db.load(id)["Again"] for id in ids)


def test_the_python_api_goes_on_with_the_shards_that_are_up(own_cluster):
    db = own_cluster.create(3)
    ids = [db.id_in(shard) for shard in range(3)]
    with pynori.open(f"{db.url}/{db.name}", topology_cache=False) as database:
        for id in ids:
            database.put(id, {"Count": 1})
        own_cluster.nodes[2].kill()
        for id in ids[:2]:
            database.put(id, {"Count": 2})
            assert database.get(id)["Count"] == 2
        with pytest.raises(ShardUnavailable, match="shard 2"):
            database.get(ids[2])
    code, output = command(own_cluster.nodes[0], "shard", "status", db.name)
    assert code == 7 and "shard 2 of database" in output
    assert db.server.ask("GET", "/databases", name=db.name)["State"] == "partly online"
    own_cluster.nodes[2].start()
