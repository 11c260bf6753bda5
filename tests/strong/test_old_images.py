"""A node that starts from an image which does not know the voters of a strong database."""

import re
import shutil

import pytest
import requests
from ravendb import DocumentStore

import pynori
from pynori.errors import PynoriError
from tests.servers import RestartableServer, stop_all
from tests.sharding.databases import Endpoint, Refused, running_cluster
from tests.strong.clusters import STRONG, create_only_voter, leave_only_voter
from tests.strong.conversions import convert
from tests.strong.operations import documents_of, recover, save_when_served, wait_for_members
from tests.strong.test_disasters import health_of, run_command
from tests.waiting import wait_until


class Thing:
    def __init__(self, version):
        self.version = version


def take_image(node):
    node.kill()
    image = shutil.copytree(node.directory, node.directory.with_suffix(".image"))
    node.start()
    return image


def restore(node, image):
    shutil.rmtree(node.directory)
    image.rename(node.directory)
    node.start()


def served_version(database):
    wait_until(lambda: database.load("things/1"), ignore=(Refused,))
    return database.load("things/1")["version"]


def save_officially(store, version):
    with store.open_session() as session:
        session.store(Thing(version), "things/1")
        session.save_changes()


def test_the_machine_remembers_a_conversion_until_the_whole_cluster_is_restored(own_cluster):
    first, *others = own_cluster.nodes
    converted, eventual = (own_cluster.create(0, 3) for _ in range(2))
    for database in (converted, eventual):
        database.store({"things/1": {"version": 1}})
    first_image, *other_images = map(take_image, own_cluster.nodes)
    convert(converted, "Strong")
    converted.store({"things/1": {"version": 2}})
    for node in own_cluster.nodes:
        node.kill()

    restore(first, first_image)
    assert served_version(eventual) == 1
    eventual.store({"things/2": {}})
    with pytest.raises(Refused, match="older than its conversion"):
        converted.store({"things/2": {}})

    for node, image in zip(others, other_images, strict=True):
        restore(node, image)
    assert served_version(converted) == 1


def test_clients_fence_an_image_on_another_machine(own_cluster):
    first, *others = own_cluster.nodes
    database = own_cluster.create(0, 3)
    database.store({"things/1": {"version": 1}})
    image = take_image(first)
    convert(database, "Strong")
    with DocumentStore(first.url, database.name) as store, pynori.open(f"{first.url}/{database.name}") as client:
        store.initialize()
        save_officially(store, 2)
        token = {"Topology-Etag": str(database.server.ask("GET", "/topology", name=database.name)["Etag"])}
        things = client.collection("Things")
        assert things.get("things/1")["version"] == 2
        for node in own_cluster.nodes:
            node.kill()
        first.directory = image  # The marks of a machine belong to a path.
        first.start()
        assert served_version(database) == 1

        with pytest.raises(PynoriError, match="node A has an older state"):
            things.get("things/1")
        assert requests.get(f"{first.url}/topology?name={database.name}", headers=token, timeout=60).status_code == 503
        with pytest.raises(PynoriError, match="has yet to catch up"):
            pynori.open(f"{first.url}/{database.name}", consistency="strong")
        with pytest.raises(Exception, match=r"node A has an older state|none of the attempt"):
            save_officially(store, 3)
        assert served_version(database) == 1

        for node in others:
            node.start()

        def reads_the_agreed_version():
            assert things.get("things/1")["version"] == 2
            return True

        wait_until(reads_the_agreed_version, ignore=(PynoriError,))


def test_an_image_serves_no_only_copy_and_no_shard_until_the_cluster_confirms_it(own_cluster):
    first, *others = own_cluster.nodes
    database = own_cluster.create()
    database.store({"things/1": {"version": 1}})
    run_command("database", "create", "Sharded", "--shards", "1", "--node", "A", "--url", first.url)
    image = take_image(first)
    wait_until(lambda: database.server.ask("PUT", "/admin/databases/node", name=database.name), ignore=(Refused,))
    wait_until(lambda: len(database.server.ask("GET", "/topology", name=database.name)["Nodes"]) == 2)
    wait_until(lambda: database.store({"things/1": {"version": 2}}) or True, ignore=(Refused,))
    for node in own_cluster.nodes:
        node.kill()
    first.directory = image
    first.start()
    with pytest.raises(Refused, match="resume-voting"):
        database.store({"things/2": {}})
    for name in ("Sharded", "Sharded$0", "Unknown"):
        assert Endpoint(first.url).send("GET", "/topology", name=name).status == 503
    assert Endpoint(first.url).send("GET", "/databases/Sharded$0/docs", id="things/1").status == 503
    for node in others:
        node.start()
    assert served_version(database) == 2


def test_a_single_server_waits_on_a_copy_only_if_it_has_had_peers(tmp_path):
    first, second = (RestartableServer(tmp_path / name, "--rpc-addr", "127.0.0.1:0").start() for name in "ab")

    def write_statuses():
        paths = ("/kv/key", "/databases/Shop/docs?id=things/1")
        return [requests.put(first.url + path, json={}, timeout=60).status_code // 100 for path in paths]

    def start_on(image):
        first.kill()
        restore(first, image)

    def check_wait_for_operator():
        assert write_statuses() == [5, 5]
        assert "resume-voting" in health_of(first)
        assert first.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
        wait_until(lambda: write_statuses() == [2, 2])

    try:
        run_command("database", "create", "Shop", "--url", first.url)
        assert write_statuses() == [2, 2]
        start_on(take_image(first))
        wait_until(lambda: write_statuses() == [2, 2])

        before_join = take_image(first).rename(tmp_path / "before-join")
        first.ask("PUT", f"/admin/cluster/node?url={second.url}&watcher=true")
        second.kill()
        start_on(before_join)
        check_wait_for_operator()

        second = RestartableServer(tmp_path / "c", "--rpc-addr", "127.0.0.1:0").start()
        first.ask("PUT", f"/admin/cluster/node?url={second.url}&watcher=true")
        run_command("cluster", "remove", "B", "--url", first.url)
        start_on(take_image(first))
        first.kill()
        first.start()  # A restart confirms nothing.
        check_wait_for_operator()
    finally:
        stop_all([first, second])


def test_the_etag_of_a_topology_grows_with_each_conversion(cluster):
    database = cluster.create(0, 3)
    etags = [database.server.ask("GET", "/topology", name=database.name)["Etag"]]
    for mode in ("Strong", "Eventual", "Strong"):
        convert(database, mode)
        etags.append(database.server.ask("GET", "/topology", name=database.name)["Etag"])
    assert etags == sorted(set(etags))


def is_outgrown(node):
    response = Endpoint(node.url).send("GET", "/databases/Shop/docs", id="things/1")
    return response.status == 503 and b"before the other nodes joined" in response.body


def test_an_image_from_before_the_second_node_is_not_its_own_majority(tmp_path):
    first, second = (RestartableServer(tmp_path / name).start() for name in "ab")
    try:
        with pynori.open(f"{first.url}/Shop", consistency="strong") as client:
            client.collection("Things").put({"version": 1}, id="things/1")
        image = take_image(first)
        elsewhere = shutil.copytree(image, tmp_path / "elsewhere")
        first.ask("PUT", f"/admin/cluster/node?url={second.url}")
        wait_until(lambda: len(second.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 2)
        assert not is_outgrown(second)
        run_command("database", "add-node", "Shop", "B", "--url", first.url)
        wait_until(lambda: first.ask("GET", "/admin/databases?name=Shop")["Topology"]["Members"] == ["A", "B"])
        alias = first.url.replace("127.0.0.1", "localhost")  # which the client asks when all listed nodes refuse
        with pynori.open(f"{first.url},{alias}/Shop") as client:
            things = client.collection("Things")
            things.put({"version": 2}, id="things/1")
            first.kill()
            second.kill()

            restore(first, image)
            assert is_outgrown(first), "The machine knows."
            assert Endpoint(first.url).send("GET", "/readyz").status == 503

            first.kill()
            first.directory = elsewhere
            first.start()
            with pytest.raises(PynoriError, match="node A has an older state"):
                things.get("things/1")

        second.start()
        wait_until(lambda: is_outgrown(first))
        second.kill()
        first.kill()
        first.start()
        assert is_outgrown(first), "A restart keeps what the other node has said."

        assert first.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
        wait_until(lambda: Endpoint(first.url).send("GET", "/databases/Shop/docs", id="things/1").status == 200)
    finally:
        stop_all([first, second])


def test_an_image_of_the_only_voter_waits_for_its_former_watchers(tmp_path):
    first, *others = (RestartableServer(tmp_path / name).start() for name in "abc")

    def load():
        return Endpoint(first.url).send("GET", "/databases/Shop/docs", id="things/1")

    def serves_the_agreed_version():
        response = load()
        if response.status == 200:
            assert response.json["Results"][0]["version"] == 2
        return response.status == 200

    try:
        with pynori.open(f"{first.url}/Shop", consistency="strong") as client:
            client.put("things/1", {"version": 1})
        for node in others:
            first.ask("PUT", f"/admin/cluster/node?url={node.url}&watcher=true")
        image = take_image(first)
        wait_until(lambda: first.ask("GET", "/cluster/topology")["Leader"])
        for tag in "BC":
            run_command("cluster", "promote", tag, "--url", first.url)
            first.ask("PUT", f"/admin/databases/node?name=Shop&node={tag}", timeout=60)
        wait_until(lambda: len(first.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3)
        wait_until(lambda: len(first.ask("GET", "/admin/databases?name=Shop")["Topology"]["Members"]) == 3)
        with pynori.open(f"{first.url}/Shop") as client:
            client.put("things/1", {"version": 2})
        for node in (first, *others):
            node.kill()

        restore(first, image)
        assert "does not vote" in health_of(first)
        assert load().status == 503
        for node in others:
            node.start()
        wait_until(serves_the_agreed_version)
    finally:
        stop_all([first, *others])


@pytest.fixture
def member_and_watchers(tmp_path):
    nodes = [RestartableServer(tmp_path / name).start() for name in "abc"]
    for node in nodes[1:]:
        nodes[0].ask("PUT", f"/admin/cluster/node?url={node.url}&watcher=true")
    yield nodes
    stop_all(nodes)


def create_shop(node):
    wait_until(lambda: node.ask("GET", "/cluster/topology")["Leader"])
    placement = ("--node", "A", "--node", "B", "--node", "C")
    run_command("database", "create", "Shop", "--consistency", "strong", *placement, "--url", node.url)
    wait_until(lambda: stores_version(node, 1))


def promote_watchers(member, *watchers):
    wait_until(lambda: member.ask("GET", "/cluster/topology")["Leader"])
    for tag in "BC":
        run_command("cluster", "promote", tag, "--url", member.url)
    for node in watchers:
        wait_until(lambda node=node: len(node.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3)


def stores_version(node, version):
    response = requests.put(f"{node.url}/databases/Shop/docs?id=things/1", json={"version": version}, timeout=60)
    return response.status_code == 201


@pytest.mark.parametrize("has_new_address", [False, True])
def test_the_cluster_does_not_follow_an_image_that_has_elected_itself(member_and_watchers, has_new_address):
    first, second, third = member_and_watchers
    image = take_image(first)
    create_shop(first)
    promote_watchers(first, second, third)
    for node in member_and_watchers:
        node.kill()
    if has_new_address:
        first = RestartableServer(image)
        member_and_watchers.append(first)
    first.directory = image
    first.start()
    first.ask("POST", "/admin/cluster/resume-voting")
    wait_until(lambda: first.ask("GET", "/cluster/topology")["Leader"] == "A")

    second.start()
    wait_until(lambda: "serves no database" in health_of(first))
    third.start()
    wait_until(lambda: stores_version(second, 2))
    for node in (second, third):
        wait_until(lambda node=node: node.ask("GET", "/cluster/topology")["Leader"] in ("B", "C"))
        assert "old-copy" not in health_of(node)


def test_watchers_do_not_vouch_for_a_copy_of_the_only_member(member_and_watchers):
    first, *watchers = member_and_watchers
    create_shop(first)
    first.kill()
    original = first.directory
    first.directory = shutil.copytree(original, original.with_suffix(".moved"))
    first.start()
    wait_until(lambda: stores_version(watchers[0], 2))
    assert not stores_version(first, 3)
    assert "If they are the files of its last run" in health_of(first)

    first.kill()
    first.directory = original
    first.start()
    wait_until(lambda: stores_version(first, 3))  # The copy has promised nothing, so it has not superseded these files.
    first.kill()
    first.directory = shutil.copytree(original, original.with_suffix(".moved-again"))
    first.start()

    run_command("cluster", "resume-voting", "--url", first.url)
    wait_until(lambda: stores_version(first, 4))


def test_a_reformation_shows_the_last_strong_commits_and_stops_the_former_only_member(member_and_watchers):
    first, second, third = member_and_watchers
    create_shop(first)
    wait_until(lambda: stores_version(second, 2))
    second.kill()
    wait_until(lambda: stores_version(third, 3))
    first.kill()
    third.kill()

    def reach_of(node):
        report = run_command("cluster", "reform", node.directory)
        assert "even if they were acknowledged" in report
        return tuple(map(int, re.search(r"Shop: epoch (\d+), term (\d+), index (\d+)", report).groups()))

    assert reach_of(second) < reach_of(third)

    first.start()
    wait_until(lambda: first.ask("GET", "/cluster/topology")["Leader"] == "A")
    run_command("cluster", "reform", third.directory, "--yes", "--force")
    third.start()
    wait_until(lambda: "serves no database" in health_of(first))
    wait_until(lambda: stores_version(third, 4))


def test_a_directory_that_a_move_has_left_behind_does_not_vote(own_cluster):
    first, moved, lagging = own_cluster.nodes
    database = own_cluster.create(0, 3, Settings=STRONG)
    save_when_served(database.through(moved), "things/1")
    moved.kill()
    left_behind = moved.directory
    moved.directory = shutil.copytree(left_behind, left_behind.with_suffix(".moved"))
    moved.start()
    save_when_served(database.through(moved), "things/2")
    wait_until(lambda: "does not vote" not in health_of(moved))
    lagging.kill()
    save_when_served(database, "things/3")
    first.kill()
    moved.kill()

    moved.directory = left_behind
    lagging.start()
    moved.start()
    wait_until(lambda: "another copy of its data directory" in health_of(moved))
    assert Endpoint(lagging.url).send("GET", f"/databases/{database.name}/docs", id="things/3").status == 503
    first.start()
    assert documents_of(database.through(moved)).keys() == {"things/1", "things/2", "things/3"}
    wait_until(lambda: "does not vote" not in health_of(moved))


@pytest.fixture
def cluster_with_keys(tmp_path):
    with running_cluster(tmp_path, 3, "--rpc-addr", "127.0.0.1:0") as running:
        yield running


def test_a_majority_on_directories_that_were_left_behind_waits_for_the_latest_ones(cluster_with_keys):
    *moved, lagging = cluster_with_keys.nodes
    database = cluster_with_keys.create(0, 3, Settings=STRONG)
    for node in cluster_with_keys.nodes:
        wait_until(lambda node=node: requests.get(f"{node.url}/kv/key", timeout=60).status_code == 404)
    wait_until(lambda: requests.put(f"{lagging.url}/kv/key", "value", timeout=60).ok)
    for node in moved:
        save_when_served(database.through(node), "things/1")
        node.kill()
        node.directory = shutil.copytree(node.directory, node.directory.with_suffix(".moved"))
        node.start()
        assert documents_of(database.through(node))
        wait_until(lambda node=node: "does not vote" not in health_of(node))
    lagging.kill()
    save_when_served(database, "things/2")
    for node in moved:
        node.kill()
    lagging.start()
    for node in moved:
        node.directory = node.directory.with_suffix("")
        node.start()
        wait_until(lambda node=node: "another copy of its data directory" in health_of(node))
    for node in moved:
        wait_until(lambda node=node: "Most members run on such files" in health_of(node))
    assert requests.get(f"{lagging.url}/kv/key", timeout=60).status_code >= 500

    for node in moved:
        node.kill()
        node.directory = node.directory.with_suffix(".moved")
    for node in moved:
        node.start()
    assert documents_of(database.through(lagging)).keys() == {"things/1", "things/2"}
    wait_until(lambda: requests.get(f"{lagging.url}/kv/key", timeout=60).text == "value")


def test_an_only_voter_on_old_files_repeats_no_change_vector(own_cluster):
    first = own_cluster.nodes[0]
    single = create_only_voter(own_cluster)
    shrunk = own_cluster.create(0, 3, Settings=STRONG)

    def write_under_id(database):
        save_when_served(database, "things/1")
        return database.send("GET", "/stats").json["DatabaseId"]

    for database in (single, shrunk):
        write_under_id(database)
    image = take_image(first)
    wait_for_members(shrunk, "ABC")
    run_command("database", "remove-node", shrunk.name, "B", "--url", first.url)
    leave_only_voter(shrunk, "C", keeps_files=False)
    used_ids = {write_under_id(single), write_under_id(shrunk)}
    first.kill()

    restore(first, image)
    wait_until(lambda: "this node has the only copy" in health_of(first))
    assert first.ask("POST", "/admin/cluster/resume-voting")["WasAbstaining"]
    assert write_under_id(single) not in used_ids

    def serves_or_asks_for_a_recovery():  # It needs none if the former voters still had their logs.
        if "older than the removal of the other voters" in health_of(first):
            recover(shrunk, "A")
        return shrunk.load("things/1")

    wait_until(serves_or_asks_for_a_recovery, ignore=(Refused,))
    assert write_under_id(shrunk) not in used_ids
