"""A new database starts from the kept folder that has all writes, or is refused."""

import re
import shutil

import pytest

import pynori
from pynori.errors import OperationFailed
from tests.servers import stop_all
from tests.sharding.databases import Endpoint, Refused, running_cluster
from tests.strong.test_disasters import run_command
from tests.strong.test_returning_nodes import read, write
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """These tests leave databases and folders behind, which those of other files must not see."""
    with running_cluster(tmp_path_factory.mktemp("kept"), 3) as running:
        yield running


def create(node, name, members="", copies=0, **record):
    record = {"DatabaseName": name, "Topology": {"Members": list(members)}, **record}
    return Endpoint(node.url).ask(
        "PUT", "/admin/databases", record, name=name, replicationFactor=copies, listKept="true"
    )


def delete(node, name, *, keeps_files, **fields):
    Endpoint(node.url).ask(
        "DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": not keeps_files, **fields}
    )


def test_a_folder_that_lagged_is_never_served(own_cluster):
    first, _, lagging = own_cluster.nodes
    create(first, "Kept")
    assert write(first, "Kept", "things/old").status == 201
    wait_until(lambda: read(lagging, "Kept", "things/old").status == 200)
    assert stop_all([lagging]) == [0]
    wait_until(lambda: write(first, "Kept", "things/new").status == 201)
    Endpoint(first.url).ask("DELETE", "/databases/Kept/docs", id="things/old")
    delete(first, "Kept", keeps_files=True)
    with pytest.raises(Refused, match=r"node C has kept files .* and does not respond"):
        create(first, "Kept")

    lagging.start()
    create(lagging, "Other", "C")  # It has caught up with the cluster.
    with pytest.raises(Refused, match=r"lack writes that node [AB] has"):
        create(lagging, "Kept", "C")
    output = run_command("database", "create", "Kept", "--replication-factor", "3", "--url", lagging.url)
    assert re.search(r"taken over the files on node [AB],", output)

    def has_only_the_new_one(node):
        assert read(node, "Kept", "things/old").status != 200
        return read(node, "Kept", "things/new").status == 200

    for node in own_cluster.nodes:
        wait_until(lambda node=node: has_only_the_new_one(node))
    wait_until(lambda: len(Endpoint(first.url).ask("GET", "/databases", name="Kept")["NodesTopology"]["Members"]) == 3)
    assert Endpoint(first.url).ask("GET", "/databases", name="Kept")["Consistency"] == "Strong"


def test_one_copy_is_placed_on_the_kept_files(cluster):
    first, _, keeper = cluster.nodes
    create(first, "Placed", "C")
    assert write(keeper, "Placed").status == 201
    delete(first, "Placed", keeps_files=True)
    assert create(first, "Placed", copies=1)["Topology"]["Members"] == ["C"]
    assert read(keeper, "Placed", "things/1").status == 200


@pytest.mark.parametrize("cause", ["Removed", "Replaced", "Unrelated", "Divided"])
def test_files_that_a_database_has_gone_on_without_are_not_taken_over(cluster, cause):
    first, _, keeper = cluster.nodes
    create(first, cause, "AC" if cause != "Unrelated" else "C")
    assert write(keeper, cause, "things/secret").status == 201
    if cause in ("Removed", "Divided"):
        delete(first, cause, keeps_files=True, FromNodes=["C"])
    else:
        delete(first, cause, keeps_files=True)
        create(first, cause, "A")
    if cause == "Divided":
        run_command("database", "shard", "divide", cause, "2", "--url", first.url)
    Endpoint(first.url).ask("DELETE", f"/databases/{cause}/docs", id="things/secret")
    delete(first, cause, keeps_files=cause == "Unrelated")

    for settings in ({}, {"Replication.Consistency": "Eventual"}):
        with pytest.raises(Refused, match="outdated files on node C"):
            create(first, cause, Settings=settings)
    shutil.rmtree(keeper.directory / "Databases" / cause)
    create(first, cause)
    for node in cluster.nodes:
        wait_until(lambda node=node: read(node, cause, "things/secret").status != 503)
        assert read(node, cause, "things/secret").status == 404


@pytest.mark.parametrize("is_created_again", [False, True])
def test_kept_files_stay_outdated_when_the_only_copy_is_given_up(own_cluster, is_created_again):
    first, _, last = own_cluster.nodes
    create(first, "Gone", "CA")
    if is_created_again:
        delete(last, "Gone", keeps_files=True)
        create(last, "Gone", "C")
    else:
        delete(last, "Gone", keeps_files=True, FromNodes=["A"])
    run_command("cluster", "remove", "C", "--force", "--yes", "--url", first.url)
    with pytest.raises(Refused, match="outdated files on node A"):
        create(first, "Gone")


def test_a_single_shard_leaves_out_the_node_that_was_down_at_its_deletion(own_cluster):
    first, _, absent = own_cluster.nodes
    sharding = {"Shards": {"0": {"Members": ["A", "B", "C"]}}}
    create(first, "Single", Sharding=sharding)
    assert write(first, "Single", "things/secret").status == 201
    delete(first, "Single$0", keeps_files=True, FromNodes=["C"])
    delete(first, "Single", keeps_files=False)
    assert stop_all([absent]) == [0]
    wait_until(lambda: create(first, "Single", Sharding=sharding), ignore=(Refused,))
    wait_until(lambda: write(first, "Single").status == 201)
    delete(first, "Single", keeps_files=True)
    absent.start()
    create(absent, "Other", "C")  # It has caught up with the cluster.
    assert create(first, "Single")["KeptFilesOn"] == ["A", "B"]
    wait_until(lambda: read(first, "Single", "things/1").status == 200)
    assert read(first, "Single", "things/secret").status == 404


def test_the_folders_of_a_database_that_was_being_divided_are_compared_by_their_log(own_cluster):
    first, _, lagging = own_cluster.nodes
    create(first, "Half")
    assert write(first, "Half", "things/old").status == 201
    assert stop_all([lagging]) == [0]
    wait_until(lambda: write(first, "Half", "things/new").status == 201)
    run_command("database", "shard", "divide", "Half", "2", "--no-wait", "--url", first.url)  # It waits for node C.
    delete(first, "Half", keeps_files=True)
    with pytest.raises(Refused, match="node C has kept files"):
        create(first, "Half")
    lagging.start()
    create(lagging, "Other", "C")  # It has caught up with the cluster.
    assert create(first, "Half")["KeptFilesOn"] in (["A"], ["B"])
    wait_until(lambda: read(first, "Half", "things/new").status == 200)


@pytest.mark.parametrize("loss", ["moved folder", "removed node"])
def test_a_part_of_the_folders_is_not_taken_for_complete(own_cluster, tmp_path, loss):
    first, second, _ = own_cluster.nodes
    create(first, "Part", "BC")
    assert write(second, "Part").status == 201
    delete(second, "Part", keeps_files=True)
    folder = second.directory / "Databases/Part"
    if loss == "moved folder":
        shutil.move(folder, tmp_path / "moved")
    else:
        run_command("cluster", "remove", "B", "--yes", "--url", first.url)
    for _ in range(2):
        with pytest.raises(Refused, match="files on node C, which may lack writes of those that node B had"):
            create(first, "Part")
    if loss == "moved folder":
        shutil.move(tmp_path / "moved", folder)
        (source,) = create(first, "Part", copies=1)["KeptFilesOn"]
        assert read(own_cluster.nodes["ABC".index(source)], "Part", "things/1").status == 200
        delete(first, "Part", keeps_files=False)
        with pytest.raises(Refused, match="outdated files on node"):
            create(first, "Part")
    else:
        assert create(first, "Part", "C", Settings={"Replication.Consistency": "Eventual"})["KeptFilesOn"] == ["C"]


def test_folders_with_different_writes_are_merged_only_on_request(cluster):
    first, second, _ = cluster.nodes
    eventual = {"Replication.Consistency": "Eventual"}
    create(first, "Forked", "AB", Settings=eventual)
    run_command("database", "pause-replication", "Forked", "--url", first.url)
    for node, id in ((first, "things/a"), (second, "things/b")):
        assert write(node, "Forked", id).status == 201
    delete(first, "Forked", keeps_files=True)
    with pytest.raises(Refused, match="have different writes"):
        create(first, "Forked")
    create(first, "Forked", "AB", Settings=eventual)
    wait_until(lambda: all(read(first, "Forked", id).status == 200 for id in ("things/a", "things/b")))


@pytest.mark.parametrize("origin", ["Same", "Earlier"])
def test_an_added_multi_master_instance_does_not_merge_kept_files(cluster, origin):
    first, _, keeper = cluster.nodes
    eventual = {"Replication.Consistency": "Eventual"}
    create(first, origin, "AC", Settings=eventual)
    assert write(keeper, origin, "things/secret").status == 201
    delete(first, origin, keeps_files=True, FromNodes=["C"])
    if origin == "Earlier":
        delete(first, origin, keeps_files=False)
        create(first, origin, "A", Settings=eventual)
    Endpoint(first.url).ask("DELETE", f"/databases/{origin}/docs", id="things/secret")
    run_command("database", "add-node", origin, "C", "--url", first.url)
    wait_until(lambda: write(keeper, origin, "things/later").status == 201)
    wait_until(lambda: read(first, origin, "things/later").status == 200)
    assert [read(node, origin, "things/secret").status for node in (first, keeper)] == [404, 404]
    assert len(list((keeper.directory / "Databases").glob(f"{origin}.*.old"))) == 1


def test_a_folder_that_cannot_be_read_is_not_passed_over(cluster, tmp_path):
    first, second, _ = cluster.nodes
    create(first, "Unreadable", "AB")
    assert write(first, "Unreadable").status == 201
    delete(second, "Unreadable", keeps_files=True)
    folder = second.directory / "Databases" / "Unreadable"
    shutil.copytree(folder, tmp_path / "intact")
    for path in folder.rglob("*"):
        if path.is_file():
            path.write_bytes(b"damaged")
    with pytest.raises(Refused, match="node B cannot read the kept files"):
        create(first, "Unreadable")
    assert Endpoint(first.url).ask("GET", "/databases", name="Unreadable") is None

    shutil.rmtree(folder)
    shutil.copytree(tmp_path / "intact", folder)
    create(first, "Unreadable")
    wait_until(lambda: read(first, "Unreadable", "things/1").status == 200)


def test_opening_advises_a_take_over_only_if_that_is_possible(cluster):
    first, _, _ = cluster.nodes
    create(first, "Advised", "AC")
    delete(first, "Advised", keeps_files=True)
    with pytest.raises(OperationFailed, match=r"its files on node A, C.*pynori database create Advised"):
        pynori.open(f"{first.url}/Advised")
    run_command("database", "create", "Advised", "--url", first.url)

    create(first, "Unadvised", "AC")
    delete(first, "Unadvised", keeps_files=True, FromNodes=["C"])
    delete(first, "Unadvised", keeps_files=False)
    with pytest.raises(OperationFailed, match="outdated files on node C") as refusal:
        pynori.open(f"{first.url}/Unadvised")
    assert "database create" not in str(refusal.value)


@pytest.mark.parametrize("kind", ["Merged", "Shards"])
def test_a_database_that_could_not_open_encrypted_files_is_not_created(cluster, kind):
    first, second, _ = cluster.nodes
    if kind == "Merged":
        record = {"members": "AB", "Settings": {"Replication.Consistency": "Eventual"}}
    else:
        record = {"Sharding": {"Shards": {"0": {"Members": ["B"]}}}}
    create(first, kind, **record)
    wait_until(lambda: write(second, kind).status == 201)
    delete(second, kind, keeps_files=True)
    seals = second.directory / "Databases" / (kind if kind == "Merged" else f"{kind}$0") / "seals.pynori"
    seals.touch()  # This file marks a folder as encrypted.
    with pytest.raises(Refused, match="on node B are encrypted"):
        create(first, kind, **record)
    seals.unlink()
    assert "B" in create(first, kind, **record)["KeptFilesOn"]
    wait_until(lambda: read(second, kind, "things/1").status == 200)
