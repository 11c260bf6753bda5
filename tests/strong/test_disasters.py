"""Strong databases whose nodes lose their files, start from old ones, or are lost for good."""

import shutil
import subprocess
import sys
import time

import pytest

import pynori
from pynori.embed import store
from tests.servers import RestartableServer, stop_all
from tests.sharding.databases import Endpoint, Refused, put
from tests.strong.clusters import STRONG, create_only_voter, leave_only_voter
from tests.strong.conversions import status_of
from tests.strong.operations import documents_of, recover, save_when_served, wait_for_members
from tests.waiting import wait_until


def run_command(*arguments):
    command = [sys.executable, "-m", "pynori", *map(str, arguments)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout + result.stderr


def health_of(node):
    return Endpoint(node.url).send("GET", "/health").body.decode()


def test_one_node_after_another_loses_files_and_no_write_is_lost(own_cluster, tmp_path):
    first, second, third = own_cluster.nodes
    third.kill()
    shutil.copytree(third.directory, tmp_path / "image")  # It knows of no strong database.
    third.start()
    database = own_cluster.create(0, 3, Settings=STRONG)
    database.save(put("things/1", {}))
    assert documents_of(database.through(third))

    third.kill()
    shutil.rmtree(third.directory)
    (tmp_path / "image").rename(third.directory)
    third.start()
    assert documents_of(database.through(third)).keys() == {"things/1"}
    wait_until(lambda: "does not vote" not in health_of(third))

    (second.directory / "StrongLogs").rename(tmp_path / "vanished")
    wait_until((second.directory / "StrongLogs").exists)
    save_when_served(database.through(second), "things/2")
    wait_until(lambda: "does not vote" not in health_of(second))

    first.kill()
    save_when_served(database.through(third), "things/3")
    shutil.rmtree(first.directory / "Databases" / database.name)
    first.start()
    assert documents_of(database).keys() == {"things/1", "things/2", "things/3"}


def test_a_written_copy_that_replaces_the_folder_of_a_member_is_not_served_as_agreed(
    own_cluster, tmp_path, monkeypatch
):
    """`pynori.open` refuses such a write, but files may have got one from a program that did not."""
    monkeypatch.setattr(store, "_follows_log", lambda _: False)
    first, second, _ = own_cluster.nodes
    shared = own_cluster.create(0, 3, Settings=STRONG)
    only = create_only_voter(own_cluster)
    for database in (shared, only):
        database.save(put("things/1", {}))
    first.kill()
    for database in (shared, only):
        path = first.directory / "Databases" / database.name
        with pynori.open(path.rename(tmp_path / "moved")) as folder:
            folder.collection("Things").put({}, id="things/2")
        (tmp_path / "moved").rename(path)
    save_when_served(shared.through(second), "things/3")
    first.start()

    assert documents_of(shared).keys() == {"things/1", "things/3"}
    assert len(list(first.directory.glob(f"Databases/{shared.name}.*.old"))) == 1
    with pytest.raises(Refused, match="has its majority"):
        recover(shared, "A", force="true")
    recover(only, "A")
    assert documents_of(only).keys() == {"things/1", "things/2"}


def test_an_only_instance_that_lacks_trimmed_commits_is_recovered_only_by_force(own_cluster, tmp_path):
    node = own_cluster.nodes[0]
    database = create_only_voter(own_cluster)
    folder = node.directory / "Databases" / database.name
    database.save(put("things/1", {}))
    node.kill()
    shutil.copytree(folder, tmp_path / "old")
    node.start()
    save_when_served(database, "things/2")

    def starts_behind_the_trim():
        time.sleep(2)  # A running instance reports its position once a second, and nothing shows the trim.
        assert stop_all([node]) == [0]
        shutil.rmtree(tmp_path / "new", ignore_errors=True)
        folder.rename(tmp_path / "new")
        shutil.copytree(tmp_path / "old", folder)
        node.start()
        return b"needs a copy" in database.send("GET", "/docs", id="things/2").body

    wait_until(starts_behind_the_trim)
    with pytest.raises(Refused, match="no complete copy"):
        recover(database, "A")
    recover(database, "A", force="true")
    assert documents_of(database).keys() == {"things/1"}

    assert stop_all([node]) == [0]
    shutil.rmtree(folder)
    (tmp_path / "new").rename(folder)  # These files have commits that the recovery has given up.
    node.start()
    wait_until(lambda: b"needs a copy" in database.send("GET", "/docs", id="things/2").body)


def test_a_majority_without_its_logs_waits_for_a_recovery_that_keeps_all_writes(own_cluster):
    first, *others = own_cluster.nodes
    database = own_cluster.create(0, 3, Settings=STRONG)
    database.save(put("things/1", {}))
    for node in others:
        assert documents_of(database.through(node))
    for node in others:
        node.kill()
        shutil.rmtree(node.directory / "StrongLogs")
    for node in others:
        node.start()
    wait_until(lambda: "most voters have lost their logs" in health_of(others[0]))

    assert "that have not reached node A" in run_command(
        "database", "recover", database.name, "A", "--url", others[0].url
    )
    database.save(put("things/2", {}))
    for node in others:
        assert documents_of(database.through(node)).keys() == {"things/1", "things/2"}
        assert len(list(node.directory.glob(f"Databases/{database.name}.*.old"))) == 1
        assert "logs" not in health_of(node)
    wait_for_members(database, "ABC")
    first.kill()
    save_when_served(database.through(others[0]), "things/3")
    first.start()


def test_new_nodes_do_not_stand_in_for_a_lost_log(own_cluster):
    first, second, _ = own_cluster.nodes
    database = create_only_voter(own_cluster)
    neighbour = own_cluster.create(Topology={"Members": ["B"]})
    database.save(put("things/1", {}))
    first.kill()
    shutil.rmtree(first.directory / "StrongLogs")
    first.start()
    wait_until(lambda: "most voters have lost their logs" in health_of(first))
    for tag in "BC":
        database.server.ask("PUT", "/admin/databases/node", name=database.name, node=tag)

    wait_until(lambda: b"needs a copy" in database.through(second).send("GET", "/docs", id="things/1").body)
    with pytest.raises(Refused, match=r"later commits|no complete copy"):
        recover(database, "B")
    status = status_of(database)
    assert (status["Voters"], status["HasMajority"]) == (["A"], False)
    neighbour.server.ask("PUT", "/admin/databases/node", name=neighbour.name, node="A")
    wait_for_members(neighbour, "AB")  # The lost log keeps its node out of no other database.
    recover(database, "A")
    wait_for_members(database, "ABC")
    assert documents_of(database.through(second)).keys() == {"things/1"}


def test_a_voter_that_is_to_stay_alone_gets_its_lost_log_back_from_the_others(own_cluster):
    first, second, witness = own_cluster.nodes
    database = own_cluster.create(0, 2, Settings=STRONG)
    database.save(put("things/1", {}))
    assert documents_of(database.through(second))
    first.kill()
    witness.kill()
    shutil.rmtree(first.directory / "StrongLogs")
    first.start()
    removal = {"DatabaseNames": [database.name], "FromNodes": ["B"], "Force": True}
    wait_until(lambda: database.server.ask("DELETE", "/admin/databases", removal), ignore=(Refused,))
    witness.start()
    wait_until(lambda: status_of(database)["Consistency"] == "Single")
    assert documents_of(database).keys() == {"things/1"}


def test_neither_empty_nor_kept_files_continue_a_log_that_was_set_back(own_cluster, tmp_path):
    first, second, _ = own_cluster.nodes
    shrunk = own_cluster.create(0, 2, Settings=STRONG)
    databases = create_only_voter(own_cluster), shrunk
    shrunk.save(put("things/0", {}))
    assert documents_of(shrunk.through(second))
    leave_only_voter(shrunk, "B", keeps_files=True)
    assert stop_all([first]) == [0]
    shutil.copytree(first.directory / "StrongLogs", tmp_path / "old")
    first.start()
    for database in databases:
        save_when_served(database, "things/1")
    first.kill()
    shutil.rmtree(first.directory / "StrongLogs")
    (tmp_path / "old").rename(first.directory / "StrongLogs")
    first.start()

    for database in databases:
        wait_until(lambda database=database: status_of(database)["Members"][0]["State"] == "NeedsRecovery")
        database.server.ask("PUT", "/admin/databases/node", name=database.name, node="B")
        wait_until(lambda database=database: status_of(database)["Voters"] == ["A", "B", "C"])
        wait_until(lambda database=database: status_of(database)["Members"][1]["State"] == "NeedsCopy")
        database.server.ask("POST", "/admin/databases/promote", name=database.name, node="B")
    assert "pynori database recover" in health_of(first)
    second.kill()
    second.start()
    for database in databases:
        assert database.through(second).send("GET", "/docs", id="things/1").status == 503
        recover(database, "A")
        assert "things/1" in documents_of(database.through(second))


def test_a_reformed_or_detached_node_writes_the_commits_that_only_its_log_has(own_cluster, tmp_path):
    first, second, third = own_cluster.nodes
    database = own_cluster.create(0, 3, Settings=STRONG)
    folder = second.directory / "Databases" / database.name
    assert documents_of(database.through(second)) == {}
    second.kill()
    shutil.copytree(folder, tmp_path / "empty")
    second.start()
    third.kill()  # Now the second node has each acknowledged commit, and none is trimmed.
    for number in range(5):
        save_when_served(database, f"things/{number}")
    first.kill()
    second.kill()
    shutil.rmtree(folder)
    (tmp_path / "empty").rename(folder)

    clone = RestartableServer(shutil.copytree(second.directory, tmp_path / "clone"))
    for command, node in (("detach", clone), ("reform", second)):
        run_command("cluster", command, node.directory, "--yes")
        node.start()
        try:
            assert len(documents_of(database.through(node))) == 5
            database.through(node).save(put("things/5", {}))
        finally:
            assert stop_all([node]) == [0]
    assert "StrongLogs" in run_command("check", second.directory)
    for node in own_cluster.nodes:
        node.start()
