"""A node that returns acknowledges nothing on its own word, since its cluster may have decided otherwise."""

import shutil
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from pynori.cluster.recovery import folder_marks
from tests.servers import RestartableServer, stop_all
from tests.sharding.databases import Endpoint, Refused, running_cluster
from tests.strong.test_disasters import health_of, run_command
from tests.waiting import wait_until

UNCONFIRMED = b"has not reached a majority of its cluster since it started"
CLAIMED = b"another cluster counts this node as a member"
SET_BACK = "this node has the only copy, and its files are an old copy"
UNFINISHED = "they were copied or rolled back without a clean stop"


def write(node, name, id="things/1"):
    return Endpoint(node.url).send("PUT", f"/databases/{name}/docs", {}, id=id)


def read(node, name, id):
    return Endpoint(node.url).send("GET", f"/databases/{name}/docs", id=id)


def write_key(node):
    return Endpoint(node.url).send("PUT", "/kv/key", {})


def create(node, name):
    return Endpoint(node.url).send("PUT", "/admin/databases", {"DatabaseName": name}, name=name)


def test_a_restarted_node_waits_for_its_cluster_before_it_serves_an_only_copy(tmp_path):
    with running_cluster(tmp_path, 3, "--rpc-addr", "127.0.0.1:0") as cluster:
        *others, node = cluster.nodes
        for name, *options in (["Kept"], ["Gone"], ["Sharded", "--shards", "1"], ["Free", "--consistency", "eventual"]):
            run_command("database", "create", name, *options, "--node", "C", "--url", node.url)
        wait_until(lambda: write_key(node).status == 200)
        node.kill()
        wait_until(lambda: others[0].ask("GET", "/cluster/topology")["Leader"] in ("A", "B"))
        run_command("database", "delete", "Gone", "--yes", "--url", others[0].url)
        for other in others:
            other.kill()

        node.start()
        for response in (*(write(node, name) for name in ("Kept", "Gone", "Sharded")), write_key(node)):
            assert response.status == 503 and UNCONFIRMED in response.body
        assert write(node, "Free").status == 201
        assert "some of its databases are closed" in health_of(node)

        for other in others:
            other.start()
        wait_until(lambda: node.ask("GET", "/cluster/topology")["Leader"])
        assert write(node, "Gone").status == 503
        wait_until(lambda: write(node, "Kept").status == 201)

        for member in cluster.nodes:
            member.kill()
        node.start()
        assert node.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
        assert write(node, "Kept").status == 201, "It waits until the database is open."

        node.kill()
        for other in others:
            other.start()
        wait_until(lambda: others[0].ask("GET", "/cluster/topology")["Leader"])
        run_command("cluster", "remove", "C", "--force", "--yes", "--url", others[0].url)
        node.start()
        assert write(node, "Kept").status == 503
        wait_until(lambda: "may have the only copy of writes" in health_of(node))


def test_only_copies_stay_closed_on_a_directory_that_was_left_behind(tmp_path):
    options = ("--rpc-addr", "127.0.0.1:0", "--replication-factor", "1", "--total-shards", "3")
    with running_cluster(tmp_path, 3, *options) as cluster:
        node = cluster.nodes[0]
        server = Endpoint(node.url)
        closed_names = ("Single", "Sharded")

        def start_on(directory):
            assert stop_all([node]) == [0]
            node.directory = directory if directory.exists() else shutil.copytree(node.directory, directory)
            node.start()

        def write_everywhere(id):
            for name in (*closed_names, "Free"):
                wait_until(lambda name=name: write(node, name, id).status == 201)
            wait_until(lambda: write_key(node).status == 200)
            wait_until(lambda: "old-copy" not in health_of(node))

        def statuses_of(id):
            return {server.send("GET", f"/databases/{name}/docs", id=id).status for name in closed_names}

        def refuses_although_confirmed():
            responses = write(node, "Single"), write(node, "Sharded$0"), write_key(node)
            assert {response.status for response in responses} == {503}
            return all(SET_BACK.encode() in response.body for response in responses)

        def check_closed():
            wait_until(refuses_although_confirmed)
            wait_until(lambda: SET_BACK in health_of(node))
            wait_until(lambda: write(node, "Free").status == 201)

        for name, *options in (["Single"], ["Sharded", "--shards", "1"], ["Free", "--consistency", "eventual"]):
            run_command("database", "create", name, *options, "--node", "A", "--url", node.url)
        wait_until(lambda: len(server.ask("GET", "/admin/shards")["Nodes"]) == 3, ignore=(Refused,))
        for number in range(20):  # so that all shards are in use
            wait_until(lambda number=number: server.send("PUT", f"/kv/key{number}", {}).status == 200)
        write_everywhere("things/1")
        left_behind, latest = node.directory, tmp_path / "moved"
        start_on(latest)
        write_everywhere("things/2")

        for _ in range(2):
            start_on(left_behind)
            check_closed()
        start_on(latest)
        write_everywhere("things/3")
        assert statuses_of("things/2") == {200}

        start_on(left_behind)
        check_closed()
        assert node.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
        write_everywhere("things/4")
        assert statuses_of("things/2") == {404}
        start_on(latest)
        check_closed()


def restart_together(cluster, node, directory):
    """Restart all nodes, so that no leader knows what this one has had, and give it a directory at a new path."""
    assert stop_all(cluster.nodes) == [0, 0, 0]
    node.directory = directory
    for member in cluster.nodes:
        member.start()


def wait_until_closed(node, reason):
    def is_closed():
        response = write(node, "Single", "things/lost")
        assert response.status == 503
        return reason.encode() in response.body

    wait_until(is_closed)
    wait_until(lambda: reason in health_of(node))


def test_the_cluster_knows_a_copy_from_before_the_last_run_without_any_other_evidence(own_cluster, tmp_path):
    node = own_cluster.nodes[2]
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    latest = node.directory
    assert stop_all([node]) == [0]
    image = shutil.copytree(latest, tmp_path / "image")
    node.start()
    wait_until(lambda: write(node, "Single").status == 201)

    restart_together(own_cluster, node, image)
    wait_until_closed(node, SET_BACK)
    restart_together(own_cluster, node, latest)
    wait_until(lambda: write(node, "Single", "things/2").status == 201)
    assert Endpoint(node.url).send("GET", "/databases/Single/docs", id="things/1").status == 200


def test_a_copy_of_a_running_node_needs_an_operator_but_a_crash_does_not(own_cluster, tmp_path):
    node = own_cluster.nodes[2]
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    node.kill()
    node.start()
    wait_until(lambda: write(node, "Single").status == 201)
    node.process.send_signal(signal.SIGSTOP)
    image = shutil.copytree(node.directory, tmp_path / "image")
    node.process.send_signal(signal.SIGCONT)
    wait_until(lambda: write(node, "Single", "things/2").status == 201)

    for _ in range(2):  # The second start finds a folder that has caught up.
        restart_together(own_cluster, node, image)
        wait_until_closed(node, UNFINISHED)
    assert node.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
    wait_until(lambda: write(node, "Single", "things/3").status == 201)
    restart_together(own_cluster, node, image)
    wait_until(lambda: write(node, "Single", "things/4").status == 201)


@pytest.mark.parametrize("is_overwritten", [False, True])
def test_a_clean_stop_does_not_vouch_for_a_copy_that_has_replaced_the_open_files(own_cluster, tmp_path, is_overwritten):
    node = own_cluster.nodes[2]
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    assert stop_all([node]) == [0]
    image = shutil.copytree(node.directory, tmp_path / "image")
    node.start()
    wait_until(lambda: write(node, "Single").status == 201)

    if not is_overwritten:
        node.directory.rename(tmp_path / "latest")
    shutil.copytree(image, node.directory, dirs_exist_ok=True)
    stop_all([node])
    node.start()
    wait_until_closed(node, SET_BACK)


def test_old_files_count_as_the_latest_once_their_only_copies_are_deleted(own_cluster, tmp_path):
    node = own_cluster.nodes[2]
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    node.kill()
    node.directory = shutil.copytree(node.directory, tmp_path / "image")
    node.start()
    wait_until_closed(node, UNFINISHED)

    run_command("database", "delete", "Single", "--yes", "--url", own_cluster.nodes[0].url)
    wait_until(lambda: "old-copy" not in health_of(node))
    run_command("database", "create", "Another", "--node", "C", "--url", node.url)
    assert write(node, "Another").status == 201


def test_a_deleted_database_does_not_return_under_its_reused_name(own_cluster, tmp_path):
    node = own_cluster.nodes[2]
    options = {"Single": ["--node", "C"], "Free": ["--node", "C", "--consistency", "eventual"]}
    for name in (*options, "Grown"):
        run_command("database", "create", name, *options.get(name, ["--node", "C"]), "--url", node.url)
        assert write(node, name, "things/deleted").status == 201
    assert stop_all([node]) == [0]
    image = shutil.copytree(node.directory, tmp_path / "image")
    node.start()
    for name in (*options, "Grown"):
        wait_until(lambda name=name: write(node, name).status == 201)
        run_command("database", "delete", name, "--yes", "--url", node.url)
        run_command("database", "create", name, *options.get(name, ["--consistency", "eventual"]), "--url", node.url)
        assert write(node, name).status == 201
    wait_until(lambda: read(own_cluster.nodes[0], "Grown", "things/1").status == 200)

    restart_together(own_cluster, node, image)
    wait_until_closed(node, SET_BACK)
    assert "would lose any writes" in run_command("cluster", "resume-voting", "--dry-run", "--url", node.url)
    node.ask("POST", "/admin/cluster/resume-voting")
    wait_until(lambda: b"are missing" in read(node, "Single", "things/deleted").body)
    wait_until(lambda: read(node, "Grown", "things/1").status == 200)
    assert read(node, "Grown", "things/deleted").status == 404
    wait_until(lambda: b"files may be an old copy" not in read(node, "Free", "things/deleted").body)
    assert read(node, "Free", "things/deleted").status in (404, 503)
    assert len(list(image.glob("Databases/Single.*.old"))) == 1


def test_a_new_database_takes_over_no_folder_whose_deletion_the_node_has_forgotten(own_cluster, tmp_path):
    node = own_cluster.nodes[2]
    options = {"Single": ["--node", "C"], "Three": []}
    for name in options:
        run_command("database", "create", name, *options[name], "--url", node.url)
        assert write(node, name).status == 201
    assert stop_all([node]) == [0]
    image = shutil.copytree(node.directory, tmp_path / "image")
    node.start()
    wait_until(lambda: write(node, "Single").status == 201)
    for name in options:
        run_command("database", "delete", name, "--yes", "--url", node.url)
    wait_until(lambda: not any((node.directory / "Databases" / name).exists() for name in options))

    restart_together(own_cluster, node, image)
    wait_until(lambda: (image / "Databases/Single/left-over").exists())
    for name in options:
        assert "taken over" not in run_command("database", "create", name, *options[name], "--url", node.url)
        assert read(node, name, "things/1").status == 404


def test_files_that_were_being_opened_for_a_deleted_database_are_not_served_for_its_successor(own_cluster, tmp_path):
    """After a reboot they wait for the other instances, and the node learns of the new database meanwhile."""
    first, _, node = own_cluster.nodes
    creation = ("database", "create", "Free", "--consistency", "eventual", "--url", first.url)
    run_command(*creation)
    assert write(node, "Free", "things/deleted").status == 201
    assert stop_all([node]) == [0]
    image = shutil.copytree(node.directory, tmp_path / "image")
    node.start()
    wait_until(lambda: write(node, "Free").status == 201)
    run_command("database", "delete", "Free", "--yes", "--url", first.url)
    run_command(*creation)
    wait_until(lambda: write(node, "Free", "things/new").status == 201)
    wait_until(lambda: read(first, "Free", "things/new").status == 200)
    assert stop_all([node]) == [0]
    with mock.patch.object(folder_marks, "boot_id", return_value="an earlier boot"):
        for mark in image.rglob(folder_marks.RECORD):
            folder_marks.write_mark(mark.parent, folder_marks.read_mark(mark.parent).group)
    node.directory = image
    node.start()
    wait_until(lambda: read(node, "Free", "things/new").status == 200)
    assert [read(member, "Free", "things/deleted").status for member in own_cluster.nodes] == [404] * 3


KILLED_BEFORE_SERVING = """
import os, signal
from pynori.cli.main import main
from pynori.server.databases.databases import Databases
Databases.serve_made = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
main()
"""


def test_a_restored_shard_that_was_never_served_survives_a_crash_and_a_move(own_cluster, tmp_path):
    first, _, node = own_cluster.nodes
    run_command("database", "create", "Sharded", "--shards", "3", "--replication-factor", "1", "--url", first.url)
    ids = [f"things/{number}" for number in range(30)]
    assert {write(first, "Sharded", id).status for id in ids} == {201}
    run_command("backup", f"{first.url}/Sharded", tmp_path / "backup")
    assert stop_all([node]) == [0]
    plain_command, node.command = node.command, [sys.executable, "-c", KILLED_BEFORE_SERVING, "serve"]
    node.start()
    wait_until(lambda: all(read(first, "Sharded", id).status == 200 for id in ids))

    with ThreadPoolExecutor() as threads:
        arguments = (tmp_path / "backup", f"{first.url}/Restored", "--replication-factor", "1")
        restoring = threads.submit(run_command, "restore", *arguments)
        assert node.process.wait(60) == -signal.SIGKILL
        node.command, node.directory = plain_command, shutil.copytree(node.directory, tmp_path / "moved")
        node.start()
        wait_until(lambda: UNFINISHED in health_of(node))
        node.ask("POST", "/admin/cluster/resume-voting")
        restoring.result()
    wait_until(lambda: all(read(first, "Restored", id).status == 200 for id in ids))


def test_a_kept_only_copy_is_taken_over_after_a_move(own_cluster, tmp_path):
    first, _, node = own_cluster.nodes
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    assert write(node, "Single").status == 201
    node.ask("DELETE", "/admin/databases", {"DatabaseNames": ["Single"], "HardDelete": False})
    assert stop_all([node]) == [0]
    wait_until(lambda: first.ask("GET", "/cluster/topology")["Leader"] in ("A", "B"))
    # Only a multi-master database is created while a node with kept files is down.
    run_command("database", "create", "Single", "--node", "C", "--consistency", "eventual", "--url", first.url)
    node.directory = shutil.copytree(node.directory, tmp_path / "moved")
    node.start()
    wait_until(lambda: read(node, "Single", "things/1").status == 200)


def test_a_node_that_cannot_record_its_start_says_so_and_goes_on_once_it_can(own_cluster):
    node = own_cluster.nodes[2]
    run_command("database", "create", "Single", "--node", "C", "--url", node.url)
    assert stop_all([node]) == [0]
    obstacle = node.directory / "System" / "last-run.new"
    obstacle.mkdir()
    node.start()
    wait_until_closed(node, "last-run.json cannot be written")
    obstacle.rmdir()
    wait_until(lambda: write(node, "Single").status == 201)


def test_an_unconfirmed_node_serves_its_only_replicas_to_no_other_node(tmp_path):
    options = ("--rpc-addr", "127.0.0.1:0", "--replication-factor", "1", "--total-shards", "3")
    with running_cluster(tmp_path, 3, *options) as cluster:
        server, node = Endpoint(cluster.nodes[0].url), cluster.nodes[2]

        def takes_all_keys():
            return all(server.send("PUT", f"/kv/key{number}", {}).status == 200 for number in range(20))

        wait_until(lambda: len(server.ask("GET", "/admin/shards")["Nodes"]) == 3, ignore=(Refused,))
        wait_until(takes_all_keys)
        assert stop_all([node]) == [0]
        obstacle = node.directory / "System" / "last-run.new"
        obstacle.mkdir()
        node.start()
        wait_until(lambda: "last-run.json cannot be written" in health_of(node))
        assert not takes_all_keys()
        obstacle.rmdir()
        wait_until(takes_all_keys)


def test_a_claimed_node_stops_serving_what_it_has_created_meanwhile(own_cluster):
    node, *others = own_cluster.nodes
    for member in own_cluster.nodes:
        member.kill()
    node.directory = node.directory.with_suffix(".mistyped")
    node.start()
    assert create(node, "Shop").status == write(node, "Shop").status == 201

    others[0].start()
    wait_until(lambda: CLAIMED in write(node, "Shop").body)
    assert "lacks the state of that cluster" in health_of(node)
    with pytest.raises(Refused, match=f"{others[0].url}, calls this node as its member"):
        Endpoint(node.url).ask("POST", "/admin/cluster/resume-voting")
    assert CLAIMED in write(node, "Shop").body

    wait_until((node.directory / "Shards" / "claimed").exists)
    others[0].kill()
    node.kill()
    node.start()
    assert CLAIMED in write(node, "Shop").body
    assert node.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
    assert Endpoint(node.url).send("GET", "/databases/Shop/docs", id="things/1").status == 200
    for other in others:
        other.start()


def test_the_machine_remembers_an_emptied_member_until_an_operator_dismisses_that(tmp_path):
    node, peer = (RestartableServer(tmp_path / name) for name in "ab")
    try:
        node.start().ask("PUT", f"/admin/cluster/node?url={peer.start().url}")
        wait_until(lambda: len(peer.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 2)
        peer.kill()
        node.kill()
        shutil.rmtree(node.directory)
        node.start()
        assert CLAIMED in create(node, "Shop").body

        peer.start()
        wait_until((node.directory / "Shards" / "claimed").exists)
        peer.kill()
        node.kill()
        shutil.rmtree(node.directory)
        node.start()
        assert CLAIMED in create(node, "Shop").body, "The call of a peer does not make the machine forget."
        assert node.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
        assert create(node, "Shop").status == 201
    finally:
        stop_all([node, peer])


def test_resuming_on_old_directories_names_the_strong_databases_that_still_wait(own_cluster):
    first, second, absent = own_cluster.nodes
    assert create(first, "Shop").status == write(first, "Shop").status == 201
    wait_until(lambda: read(second, "Shop", "things/1").status == 200)
    assert stop_all(own_cluster.nodes) == [0, 0, 0]
    copies = [shutil.copytree(node.directory, node.directory.with_suffix(".old")) for node in (first, second)]
    for node in own_cluster.nodes:
        node.start()
    wait_until(lambda: write(first, "Shop", "things/2").status == 201)
    assert stop_all(own_cluster.nodes) == [0, 0, 0]
    for node, copy in zip((first, second), copies, strict=True):
        node.directory = copy
        node.start()
    for node in (first, second):
        output = run_command("cluster", "resume-voting", "--url", node.url)
        assert "strong database Shop" in output and "pynori database recover" in output
    wait_until(lambda: "log may be old or lost" in health_of(first))
    run_command("database", "recover", "Shop", "A", "--url", first.url)
    assert write(first, "Shop", "things/3").status == 201
    absent.start()
