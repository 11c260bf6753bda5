"""Held names, runs, changes of a catalog, and the marks of removals and re-formations keep their stored meaning."""

import json
from contextlib import closing

import pytest

from pynori.cluster.consensus.store import Store
from pynori.cluster.model import topology
from pynori.cluster.raft.types import Membership
from pynori.cluster.recovery.runs import RunNotes, read_run_notes
from pynori.documents.catalog import Catalog
from pynori.errors import Unavailable
from tests.cluster.cluster_of_nodes import run
from tests.compat.make_cluster_state import HERE
from tests.compat.make_logs import apply_log

GOLDEN = json.loads((HERE / "1.json").read_text())


def replay(log):
    effects = apply_log([(step["kind"], bytes.fromhex(step["data"])) for step in log])
    assert effects == [{"changes": step["changes"], "errors": step["errors"]} for step in log]
    return effects


def test_a_run_replaces_only_the_stamp_that_it_has_seen():
    stamps = [step["changes"].get("cluster runs") for step in replay(GOLDEN["runs"])[-5:]]
    assert stamps == [{"67": 30}, {"65": 10, "67": 30}, None, None, {"65": 12}]


def test_a_change_of_the_catalog_replaces_one_entry_of_the_record_that_it_has_seen():
    *_, first, second, outdated, removal = replay(json.loads((HERE / "catalog-1.json").read_text()))
    catalogs = [Catalog.of(step["changes"]["records db"]["Catalog"]) for step in (first, second, removal)]
    assert [list(catalog.collections) for catalog in catalogs] == [["users"], ["orders", "users"], ["orders"]]
    assert [rule.name for rule in catalogs[1].rules] == ["Unique/Users/email"]
    assert outdated == {"changes": {}, "errors": ["RaftConcurrency"]}


def test_the_notes_of_a_run_count_only_for_their_node(tmp_path):
    (tmp_path / "last-run.json").write_text(json.dumps(GOLDEN["last-run.json"]))
    assert read_run_notes(tmp_path, 77) == RunNotes(77, (2**52 + 1, 12), "running")
    assert read_run_notes(tmp_path, 78) == RunNotes(78)
    (tmp_path / "last-run.json").write_text("{")
    assert read_run_notes(tmp_path, 77) == RunNotes(77, (), "running")


def test_a_name_is_held_until_each_node_has_closed_its_instance_or_has_left():
    effects = replay(GOLDEN["log"])
    holds = [step["changes"]["cluster held_names"] for step in effects if "cluster held_names" in step["changes"]]
    assert holds == [{"db": dict.fromkeys(tags, 6)} for tags in ("ABC", "BC", "B")] + [{}]
    assert [step["errors"] for step in effects[-4:]] == [["OperationFailed"], [], [], []]


def test_a_node_that_was_removed_founds_no_cluster(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        await node.stop()
        stored = GOLDEN["removed node"]
        with closing(Store.open(node.directory / "System", None)) as store:
            store.begin(stored, Membership(frozenset((stored["id"],))), 1)
        await node.start()
        with pytest.raises(Unavailable, match="was removed from its cluster"):
            await node.server.databases.create({"DatabaseName": "db"}, 1)

    run(tmp_path, steps)


def test_a_reformed_cluster_keeps_the_id_that_its_clients_know():
    cluster_id = topology.cluster_id_of({"identity": GOLDEN["re-formed identity"]})
    assert cluster_id == "5b1c0a52-7a0e-4d0b-9c53-0d6f3c1e8a47+c9d8e7f6-1a2b-4c3d-9e4f-5a6b7c8d9e0f"
