"""Converting a database between eventual and strong consistency while it is in use."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.sharding.databases import Refused, put
from tests.strong.clusters import STRONG
from tests.strong.conversions import ask_for, assert_members_equal, convert, status_of, wait_for_members, wait_for_mode
from tests.strong.tuned_server import kill_after, other_digest, running_tuned_cluster
from tests.waiting import wait_until


@contextmanager
def repeating(*actions):
    """Call each action with 0, 1, 2 and so on in a thread. Yield a function that waits for more calls of each."""
    counts = [0] * len(actions)
    stopped = threading.Event()

    def repeat(position):
        while not stopped.is_set():
            actions[position](counts[position])
            counts[position] += 1

    def advance():
        for position, count in enumerate(list(counts)):
            wait_until(lambda: counts[position] > count + 3 or futures[position].done())  # noqa: B023

    with ThreadPoolExecutor(len(actions)) as pool:
        futures = [pool.submit(repeat, position) for position in range(len(actions))]
        try:
            advance()
            yield advance
        finally:
            stopped.set()
    for future in futures:
        future.result()


def count_of(database):
    return database.ask("GET", "/stats")["CountOfDocuments"]


def wait_for_reason(database, text):
    wait_until(lambda: text in (status_of(database)["WaitsFor"] or ""))


def convert_under_load(cluster, database):
    stored = []

    def saving(node, prefix, **fields):
        def save(number):
            id = f"{prefix}/{number}"
            database.through(node).save(put(id, {}), **fields)
            stored.append(id)

        return save

    writers = [saving(node, tag) for node, tag in zip(cluster.nodes, cluster.tags, strict=True)]
    writers.append(saving(cluster.nodes[1], "ClusterWide", TransactionMode="ClusterWide"))
    readers = [lambda _, node=node: database.through(node).load("A/0") for node in cluster.nodes]
    with repeating(*writers, *readers) as advance:
        for mode in ("Strong", "Eventual", "Strong"):
            convert(database, mode)
            advance()
    assert [count_of(database.through(node)) for node in cluster.nodes] == [len(stored)] * len(cluster.nodes)
    assert_members_equal(database)


def test_no_request_fails_and_no_write_is_lost(cluster):
    with cluster.database(0, 3) as database:
        convert_under_load(cluster, database)


@pytest.mark.parametrize("factor", [1, 3])
def test_a_database_over_kept_files_becomes_strong_with_their_documents(cluster, factor):
    with cluster.database(0, 1) as database:
        database.store({"things/1": {}})
        database.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [database.name]})
        record = {"DatabaseName": database.name, "Settings": STRONG, "Topology": {"Members": cluster.tags[:factor]}}
        database.server.ask("PUT", "/admin/databases", record)
        wait_for_mode(database, "Strong" if factor > 1 else "Single")
        assert database.through(cluster.nodes[factor - 1]).load("things/1")


def test_a_conversion_says_what_it_waits_for_and_can_be_cancelled(cluster):
    with cluster.database(0, 2) as database:
        database.ask("POST", "/admin/replication/pause")
        other = database.through(cluster.nodes[1])
        database.ask("PUT", "/admin/configuration/settings", STRONG)
        wait_for_reason(other, "replication is paused")
        database.store({"things/1": {"by": "A"}})
        other.store({"things/1": {"by": "B"}})
        database.ask("POST", "/admin/replication/pause", value="false")
        wait_for_reason(database, "in conflict")
        wait_until(lambda: b"the conversion of its consistency waits" in database.server.send("GET", "/health").body)
        convert(database, "Eventual")
        ask_for(database, "Strong")
        wait_for_reason(database, "in conflict")
        database.store({"things/1": {"by": "both"}})
        wait_for_mode(database, "Strong")
        assert other.load("things/1")["by"] == "both"


@pytest.fixture(scope="module")
def tuned(tmp_path_factory):
    with running_tuned_cluster(tmp_path_factory.mktemp("conversions")) as running:
        yield running


def test_a_member_that_was_down_catches_up_by_links_and_is_needed_for_the_way_back(tuned):
    database = tuned.create(0, 3, Settings=STRONG)
    absent = tuned.nodes[2]
    database.through(absent).store({"things/1": {}, "things/2": {}})
    absent.kill()
    database.save({"Type": "DELETE", "Id": "things/1"}, put("things/3", {}))
    convert(database, "Eventual")
    database.store({"things/4": {}})
    ask_for(database, "Strong")
    wait_for_reason(database, "node C does not respond")
    absent.start()
    wait_for_mode(database, "Strong")
    assert [bool(database.through(absent).load(f"things/{number}")) for number in range(1, 5)] == [0, 1, 1, 1]
    assert_members_equal(database)


@pytest.mark.parametrize(
    ("step", "is_driver", "earlier_mode", "mode"),
    [
        ("seal", False, "Eventual", "Strong"),
        ("store_positions", True, "Eventual", "Strong"),
        ("pause", False, "Strong", "Eventual"),
        ("end", True, "Strong", "Eventual"),
    ],
)
def test_a_kill_after_a_step_loses_nothing_and_leaves_no_fence(tuned, step, is_driver, earlier_mode, mode):
    with tuned.database(0, 3, Settings={"Replication.Consistency": earlier_mode}) as database:
        driver = tuned.tags.index(database.server.ask("GET", "/cluster/topology")["Leader"])
        victim = tuned.nodes[driver if is_driver else driver - 1]
        survivor = database.through(tuned.nodes[driver - 2])
        database.through(victim).store({"things/1": {}})
        with kill_after(victim, step):
            ask_for(survivor, mode)
        survivor.store({"things/2": {}})
        victim.start()
        wait_for_mode(survivor, mode)
        wait_for_members(survivor, 3)
        database.through(victim).store({"things/3": {}})
        assert_members_equal(survivor)
        assert count_of(survivor) == 3


def test_an_instance_that_differs_without_a_loss_takes_a_copy(tuned):
    with tuned.database(0, 3) as database, other_digest(tuned.nodes[2]):
        database.store({"things/1": {}})
        convert(database, "Strong")
        assert len(database.server.ask("GET", "/admin/databases", name=database.name)["StrongSequence"]["Sources"]) == 2
        wait_until(lambda: database.through(tuned.nodes[2]).send("GET", "/docs", id="things/1").status == 200)
        wait_for_members(database, 3)
        assert_members_equal(database)


def test_a_sequence_does_not_begin_on_the_files_of_a_minority(tuned):
    with tuned.database(0, 2) as database:
        with other_digest(tuned.nodes[1]):
            ask_for(database, "Strong")
            wait_for_reason(database, "the members differ")
        wait_for_mode(database, "Strong")


def test_a_node_that_has_missed_the_conversion_takes_no_eventual_write(own_cluster, tmp_path):
    last = own_cluster.nodes[2]
    shrunk, whole = (own_cluster.create(0, 3) for _ in range(2))
    pair = own_cluster.create(0, 2, Topology={"Members": ["A", "C"]})
    lone = own_cluster.create(0, 1, Topology={"Members": ["C"]})
    for database in (whole, lone):
        database.through(last).store({"things/1": {"version": 1}})
    last.kill()
    shutil.copytree(last.directory, tmp_path / "image")
    removal = {"DatabaseNames": [shrunk.name, pair.name], "FromNodes": ["C"], "HardDelete": True}
    shrunk.server.ask("DELETE", "/admin/databases", removal)
    with pytest.raises(Refused, match=r"cannot become strong yet: node C may still take writes.*removal of its"):
        ask_for(pair, "Strong")
    ask_for(shrunk, "Strong")
    wait_for_reason(shrunk, "cannot become strong yet: node C may still take writes")
    last.start()
    wait_for_mode(shrunk, "Strong")

    lone.server.ask("PUT", "/admin/databases/node", name=lone.name, node="A")
    for database in (whole, lone):
        convert(database, "Strong")
        database.store({"things/1": {"version": 2}})
    wait_for_members(lone, 2)  # Until then, the only log is the one that the image replaces.
    last.kill()
    shutil.rmtree(last.directory)
    (tmp_path / "image").rename(last.directory)
    last.start()

    def serves(database):
        assert database.through(last).load("things/1")["version"] == 2
        return True

    wait_until(lambda: serves(lone), ignore=(Refused,))
    wait_until(lambda: serves(whole), ignore=(Refused,))
