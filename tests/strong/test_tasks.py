"""The background tasks of a strong database go on when the node that runs them and leads it is killed."""

from contextlib import closing, contextmanager
from datetime import UTC, datetime
from functools import partial

import pytest

from tests.cdc.sinks import Target, root
from tests.dumps.every_kind import INDEXES, series
from tests.sharding.databases import Db, put
from tests.sharding.test_subscriptions import Worker, drain, ids_in, subscribe, things
from tests.sharding.test_tasks import connect_to, define_etl, has_exactly
from tests.strong.clusters import strong_database
from tests.strong.conversions import assert_members_equal, wait_for_members
from tests.strong.tuned_server import running_tuned_cluster
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_tuned_cluster(tmp_path_factory.mktemp("tasks"), "--rehab-after", "3") as running:
        yield running


@contextmanager
def first_node_down(cluster, database):
    """Kill node A, and yield the database on node B. Afterwards, start A and compare the members."""
    survivor = database.through(cluster.nodes[1])
    cluster.nodes[0].kill()
    try:
        yield survivor
    finally:
        cluster.nodes[0].start()
    wait_for_members(survivor, 3)
    assert_members_equal(survivor)


@contextmanager
def outside_database(cluster, name):
    """Yield an eventually consistent database on node C."""
    database = Db(cluster.nodes[2].url, name)
    database.server.ask("PUT", "/admin/databases", {"DatabaseName": name, "Topology": {"Members": ["C"]}})
    yield database
    database.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


def check_periodic_work(database, number):
    """Give expiration, refresh, rollups and an index with output something to do, and wait until they have done it."""
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}0Z"
    id = f"things/{number}"
    database.save(
        put("expiring", {"@metadata": {"@expires": now}}),
        put(id, {"size": 1, "@metadata": {"@collection": "Things", "@refresh": now}}),
        series(id, "Heat", [(0, [1], None), (1_000, [5], None)]),
    )
    wait_until(lambda: "@refresh" not in database.load(id)["@metadata"])
    wait_until(lambda: not database.ask("GET", "/collections/stats")["Collections"].get("@empty"))
    read_rollup = partial(database.ask, "GET", "/timeseries", docId=id, name="Heat@Hourly")
    wait_until(read_rollup)
    assert [entry["Values"] for entry in read_rollup()["Entries"]] == [[1, 5, 1, 5, 6, 2]]
    wait_until(lambda: [size["n"] for size in database.query("from Sizes")["Results"]] == [number])


def test_expiration_refresh_rollups_and_index_output(cluster):
    policy = {"Name": "Hourly", "AggregationTime": {"Value": 3_600, "Unit": "Second"}}
    with strong_database(
        cluster,
        Expiration={"DeleteFrequencyInSec": 1},
        Refresh={"RefreshFrequencyInSec": 1},
        TimeSeries={"Collections": {"Things": {"Policies": [policy]}}, "PolicyCheckFrequency": "00:00:01"},
    ) as database:
        database.ask("PUT", "/admin/indexes", {"Indexes": INDEXES[-1:]})
        check_periodic_work(database.through(cluster.nodes[2]), 1)
        with first_node_down(cluster, database) as survivor:
            check_periodic_work(survivor, 2)
        check_periodic_work(database, 3)


def test_a_subscription_repeats_only_what_was_not_acknowledged(cluster, db):
    subscribe(db, MentorNode="A")
    acknowledged = things(db, range(5))
    with closing(Worker(db).accepted()) as worker:
        assert worker.take(5) == acknowledged
        unacknowledged = things(db, range(5, 8))
        assert ids_in(worker.batch()) == unacknowledged
        with first_node_down(cluster, db) as survivor:
            later = things(survivor, range(8, 10))
            wait_for_members(survivor, 2)
            (task,) = survivor.ask("GET", "/tasks")["OngoingTasks"]
            responsible = cluster.nodes[cluster.tags.index(task["ResponsibleNode"]["NodeTag"])]
            assert ids_in(drain(db.through(responsible))) == unacknowledged + later


def replicate(source, target, nodes, **fields):
    string = {"Type": "Raven", "Name": "copy", "Database": target.name}
    source.ask("PUT", "/admin/connection-strings", {**string, "TopologyDiscoveryUrls": [node.url for node in nodes]})
    task = {"Name": "copy", "ConnectionStringName": "copy", **fields}
    source.ask("POST", "/admin/tasks/external-replication", {"Watcher": task})


def test_etl_and_external_replication_deliver_each_deletion_before_its_tombstone_is_purged(cluster, db):
    with (
        outside_database(cluster, "source") as source,
        outside_database(cluster, "loaded") as loaded,
        outside_database(cluster, "copied") as copied,
    ):

        def delete_and_store(deleted_ids, number):
            source.save(*({"Type": "DELETE", "Id": id} for id in deleted_ids))
            ids = things(source, range(number, number + 5))
            wait_until(lambda: all(has_exactly(target, ids, deleted_ids) for target in (loaded, copied)))
            return ids

        replicate(source, db, cluster.nodes)
        replicate(db, copied, cluster.nodes[2:], MentorNode="A")
        connect_to(db, loaded)
        define_etl(db, "", MentorNode="A")
        kept_id, *ids = delete_and_store(["things/none"], 0)
        with first_node_down(cluster, db):
            ids = delete_and_store(ids, 10)
        delete_and_store(ids, 20)
        assert loaded.load(kept_id) and copied.load(kept_id)
        members = [db.through(node) for node in cluster.nodes]
        wait_until(lambda: not any(member.ask("GET", "/stats")["CountOfTombstones"] for member in members))
        db.save(put(ids[0], {}, change_vector=""))
        wait_until(lambda: loaded.load(ids[0]) and copied.load(ids[0]))
        assert_members_equal(db)


def test_a_cdc_sink_applies_each_change(cluster, db, postgresql):
    target = Target(cluster.nodes[1].url, db.name, postgresql)
    target.sql("create table items (id int primary key, n int); insert into items values (1, 1), (2, 2)")
    target.define(root("items", "id n"), MentorNode="A")

    def wait_for(expected):
        wait_until(lambda: {key: item["n"] for key, item in target.documents("Items/").items()} == expected)

    wait_for({"1": 1, "2": 2})
    target.sql("update items set n = 10 where id = 1")
    with first_node_down(cluster, db):
        target.sql("delete from items where id = 2; insert into items values (3, 3)")
        wait_for({"1": 10, "3": 3})
    target.sql("update items set n = n + 1")
    wait_for({"1": 11, "3": 4})
    target.remove()
    wait_until(lambda: not target.slots())
