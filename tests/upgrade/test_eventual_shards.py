"""The eventually consistent shards that 0.4.0 has stored become strong, with all their documents and batches."""

import json
import shutil
import tarfile
import time
from contextlib import contextmanager

import pytest

from pynori.drill.launcher import find_damage
from tests.backup.test_commands import run
from tests.compat.make_eventual_shards import ARCHIVE, FACTORS, URLS, nodes_in
from tests.servers import stop_all
from tests.sharding.databases import Db, Refused
from tests.sharding.test_backups import restore
from tests.waiting import wait_until


@pytest.fixture
def ids(tmp_path):
    with tarfile.open(ARCHIVE) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path)
    return json.loads((tmp_path / "ids.json").read_text())


@contextmanager
def running(nodes):
    started = []
    try:
        started.extend(node.start() for node in nodes)
        yield
    finally:
        assert stop_all(started) == [0] * len(started)


def shard_steps(directory):
    steps = json.loads(run("upgrade", "--check", "--json", directory).stdout)["steps"]
    return [step["summary"] for step in steps if step["name"] == "shards"]


def wait_until_strong(db):
    def is_done():
        status = db.server.ask("GET", "/admin/databases/consistency", name=db.name)
        return status["Consistency"] == "Strong" and not status["IsConverting"]

    wait_until(is_done, ignore=(Refused,))


def assert_batches_are_whole(db, ids):
    for id in (*ids["whole"], *ids["committed"]):
        assert db.load(id)["Name"] == id
    for id in ids["committed"]:
        assert [counter["TotalValue"] for counter in db.ask("GET", "/counters", docId=id)["Counters"]] == [1]
    assert len({db.load(id)["@metadata"]["@last-modified"] for id in ids["committed"]}) == 1
    assert [db.load(id) for id in ids["undecided"]] == [None, None]
    assert db.send("GET", "/attachments", id=ids["whole"][1], name="note").body == b"fragile"


def assert_cluster_is_whole(nodes, ids):
    for name in FACTORS:
        db = Db(nodes[0].url, name)
        wait_until_strong(db)
        assert_batches_are_whole(db, ids[name])
        db.store({id: {} for id in (*ids[name]["committed"], *ids[name]["undecided"])})
        wait_until(lambda db=db: "Eventual" not in str(db.server.ask("GET", "/admin/databases", name=db.name)))
    for node in nodes[:2]:
        member = Db(node.url, "Replicated$0")
        assert all(map(member.load, ids["Replicated"]["unsent"]))
        conflict = member.ask("GET", "/replication/conflicts", docId=ids["Replicated"]["conflicted"][0])
        assert sorted(version["Doc"]["Name"] for version in conflict["Results"]) == ids["Replicated"]["unsent"]


def test_a_cluster_and_its_backups(tmp_path, ids):
    assert shard_steps(tmp_path / "C") == [
        "make the copies of shard 1 of database 'Replicated' agree, and give them a log",
        "end the unfinished batches over several shards (2)",
    ]
    nodes = nodes_in(tmp_path)
    with running(nodes):
        assert_cluster_is_whole(nodes, ids)
        for kind in ("Backup", "Snapshot"):
            (file,) = (tmp_path / kind).glob("*/*.pynori-*[pt]")
            db = Db(URLS["A"], kind)
            assert "always strong" in restore(db, kind, file, Consistency="Eventual")["Result"]["Message"]
            assert restore(db, kind, file)["Status"] == "Completed"
            wait_until_strong(db)
            assert all(map(db.load, ids["Replicated"]["whole"]))
            assert [len(shard["Members"]) for shard in db.status()["Shards"]] == [3, 3]
    for node in nodes:
        assert (shard_steps(node.directory), find_damage(node.directory)) == ([], None)


def test_kills_during_the_upgrade(tmp_path, ids):
    nodes = nodes_in(tmp_path)
    with running(nodes):
        for number, pause_s in enumerate((0.0, 0.3, 0.3, 0.6, 1.0, 1.5)):
            time.sleep(pause_s)
            nodes[number % len(nodes)].kill()
            nodes[number % len(nodes)].start()
        assert_cluster_is_whole(nodes, ids)


def test_a_standby_writes_the_part_of_a_node_that_is_lost(tmp_path, ids):
    """The node runs at first, without that shard, since nodes on copied files vote only after all have met."""
    first, lost, third = nodes_in(tmp_path)
    shutil.rmtree(lost.directory / "Databases" / "Replicated$1")
    db = Db(first.url, "Replicated")
    with running([first, third]):
        with running([lost]):
            wait_until(lambda: db.status()["Shards"][1]["Rehabs"], ignore=(Refused,))
        wait_until(lambda: db.server.send("DELETE", "/admin/cluster/node", nodeTag="B", force="true").status < 300)
        wait_until_strong(db)
        assert_batches_are_whole(db, ids["Replicated"])
