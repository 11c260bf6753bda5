"""The folders of shards, when they outlive their database or are opened by a program."""

import json
import shutil

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import Verbs
from pynori.errors import IncompleteResult, OperationFailed
from tests.sharding.databases import Refused
from tests.sharding.transfers import Transfers
from tests.waiting import wait_until


def delete(db, hard):
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": hard})


def folder_of(cluster, db, shard):
    return cluster.nodes[shard].directory / "Databases" / f"{db.name}${shard}"


def test_a_new_database_gets_all_kept_shards(cluster):
    db = cluster.create(3)
    db.store({f"things/{number}": {} for number in range(30)})
    db.reshard("split", shard=1)
    delete(db, hard=False)
    wait_until(lambda: not folder_of(cluster, db, 1).exists())  # no later database may find the replaced shard
    with pytest.raises(OperationFailed, match="has left the folders of its shards"):
        pynori.open(f"{db.url}/{db.name}")

    db.server.ask("PUT", "/admin/databases", {"Sharding": {"Shards": {"0": {}, "1": {}}}}, name=db.name)

    assert [shard["Number"] for shard in db.status()["Shards"]] == [0, 2, 3, 4]
    assert db.query("from Things")["TotalResults"] == 30
    delete(db, hard=True)
    db.server.ask("PUT", "/admin/databases", {}, name=db.name)
    db.reshard("divide", shards=2)
    assert [shard["Number"] for shard in db.status()["Shards"] if shard["State"] == "Serving"] == [5, 6]


def test_a_new_shard_takes_over_no_folder_of_a_removed_copy(cluster):
    db = cluster.create(1, 3)
    db.store({"things/deleted": {}})
    removal = {"DatabaseNames": [f"{db.name}$0"], "HardDelete": False, "FromNodes": ["C"]}
    db.server.ask("DELETE", "/admin/databases", removal)
    delete(db, hard=True)

    db.server.ask("PUT", "/admin/databases", {"Sharding": {"Shards": {"0": {"Members": ["C"]}}}}, name=db.name)

    assert db.query("from @all_docs")["TotalResults"] == 0
    assert len(list((cluster.nodes[2].directory / "Databases").glob(f"{db.name}$0.*.old"))) == 1


def test_the_kept_folder_of_an_unsharded_database_is_not_ignored(cluster):
    db = cluster.create()
    delete(db, hard=False)
    with pytest.raises(Refused, match="has left its folder on node A"):
        db.server.ask("PUT", "/admin/databases", {"Sharding": {"Shards": {"0": {}, "1": {}}}}, name=db.name)
    assert db.server.send("PUT", "/admin/databases", {"Sharding": {"Shards": {"0": {}}}}, name="..").status == 400


def test_batches_are_whole_in_the_folders_that_are_kept_under_load(cluster):
    db = cluster.create(3)
    with Transfers([db.through(node) for node in cluster.nodes] * 3) as transfers:
        transfers.wait_for_more(20)
        delete(db, hard=False)
    db.server.ask("PUT", "/admin/databases", {}, name=db.name)
    wait_until(lambda: not transfers.faults(db), ignore=(Refused,))
    delete(db, hard=True)


def test_a_part_of_the_kept_folders_is_not_taken_for_the_whole(cluster, tmp_path):
    db = cluster.create(3)
    own, foreign = db.id_in(0), db.id_in(1)
    db.store({own: {"Kept": True}, foreign: {}})
    delete(db, hard=False)
    shutil.rmtree(folder_of(cluster, db, 1))

    with pytest.raises(Refused, match=rf"but not {db.name}\$1"):
        db.server.ask("PUT", "/admin/databases", {}, name=db.name)

    with pytest.raises(IncompleteResult, match="only a part of its documents"):
        pynori.open(folder_of(cluster, db, 0))
    rescued = tmp_path / "rescued.jsonl"
    result = CliRunner().invoke(Verbs(), ["salvage", str(folder_of(cluster, db, 0)), "--out", str(rescued)])
    assert result.exit_code == 0, result.output
    assert [json.loads(line)["@metadata"]["@id"] for line in rescued.read_text().splitlines()] == [own]


def test_the_incomplete_copies_of_a_conversion_are_not_kept(cluster):
    db = cluster.create()
    for batch in range(4):  # the rate limit holds between transactions
        db.store({f"things/{batch}-{number}": {"Text": "x" * 5_000} for number in range(100)})
    db.server.ask("POST", "/admin/resharding/divide", name=db.name, shards=2, bytesPerSecond=1_000)

    def copies():
        return [path for node in cluster.nodes for path in node.directory.glob(f"Databases/{db.name}$*")]

    wait_until(lambda: len(copies()) == 2)
    delete(db, hard=False)
    wait_until(lambda: not copies())  # the other nodes follow a moment after the response
