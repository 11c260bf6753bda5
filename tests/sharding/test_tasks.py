"""ETL and external replication out of a sharded database and into one, also across reshardings."""

import sqlite3
from contextlib import closing
from functools import partial

import pytest
from pyarrow import parquet

from pynori.documents.wire import counts_of
from tests.sharding.databases import Db, Refused
from tests.sharding.test_subscriptions import things
from tests.waiting import wait_until


def connect_to(db: Db, target: Db):
    string = {"Type": "Raven", "Name": "target", "Database": target.name, "TopologyDiscoveryUrls": [target.url]}
    db.ask("PUT", "/admin/connection-strings", string)


def define_etl(db: Db, script: str, etl_type="Raven", **fields):
    transform = {"Name": "script", "Collections": ["Things"], "Script": script}
    task = {"EtlType": etl_type, "Name": "etl", "ConnectionStringName": "target", "Transforms": [transform], **fields}
    db.ask("PUT", "/admin/etl", task)
    return task


def replicate(db: Db, target: Db):
    connect_to(db, target)
    db.ask("POST", "/admin/tasks/external-replication", {"Watcher": {"Name": "copy", "ConnectionStringName": "target"}})


def statistics(db: Db) -> dict:
    return db.ask("GET", "/etl/stats")["Results"][0]["Stats"][0]["Statistics"]


def has_exactly(db: Db, ids, absent=()) -> bool:
    return all(db.load(id) for id in ids) and not any(db.load(id) for id in absent)


def test_etl_loads_from_other_shards_and_adds_up_its_failures(cluster, db, plain):
    db.store({"users/1": {"Name": "Ada"}}, "Users")
    ids = things(db, range(12))
    broken = [db.id_in(shard, "broken/") for shard in range(3)]
    db.store({id: {"IsBroken": True} for id in broken})
    connect_to(db, plain)
    script = "if (this.IsBroken) throw new Error('no'); loadToThings({Name: load(this.Owner).Name})"
    task = define_etl(db, script, MentorNode="C")
    wait_until(lambda: (statistics(db)["LoadSuccesses"], statistics(db)["TransformationErrors"]) == (12, 3))
    assert [plain.load(id)["Name"] for id in ids] == ["Ada"] * 12
    for node in cluster.nodes:
        failures = db.through(node).ask("GET", "/etl/failures", configurationName="etl")["Results"]
        assert sorted(failure["DocumentId"] for failure in failures) == sorted(broken)
        (listed,) = db.through(node).ask("GET", "/tasks")["OngoingTasks"]
        assert (listed["TaskConnectionStatus"], len(listed["Shards"])) == ("Active", 3)
    for id in broken:
        db.ask("POST", "/admin/etl/retry", configurationName="etl", documentId=id)
    tested = db.ask("POST", "/admin/etl/raven/test", {"DocumentId": db.id_in(2), "Configuration": task})
    assert tested["Commands"][-1]["Document"]["Name"] == "Ada"
    report = db.finish(db.ask("POST", "/admin/etl/verification", {}, configurationName="etl"))
    assert sorted(difference["Id"] for difference in report["Differences"]) == sorted(broken)
    db.ask("DELETE", "/admin/tasks", type="RavenEtl", id=listed["TaskId"])
    assert db.ask("GET", "/tasks")["OngoingTasks"] == []


def test_etl_refuses_to_read_what_it_writes(db):
    connect_to(db, db)
    with pytest.raises(Refused, match="the database itself"):
        define_etl(db, "")


def test_etl_sends_nothing_twice_after_a_conversion_and_a_merge(cluster, plain):
    with cluster.database() as target:
        connect_to(plain, target)
        define_etl(plain, "if (this.IsBroken) throw new Error('no'); loadToThings(this)")
        ids = things(plain, range(20))
        plain.store({"broken/1": {"IsBroken": True}})
        wait_until(lambda: (statistics(plain)["LoadSuccesses"], statistics(plain)["LagDocuments"]) == (20, 0))
        for count, (action, query) in enumerate((("divide", {"shards": 2}), ("merge", {"shard": [0, 1]})), 1):
            plain.ask("POST", "/admin/tasks/state", type="RavenEtl", taskName="etl", disable=True)
            ids += things(plain, range(100 * count, 100 * count + 10))
            deleted = ids.pop(0)
            plain.ask("DELETE", "/docs", id=deleted)
            plain.reshard(action, **query)
            plain.ask("POST", "/admin/tasks/state", type="RavenEtl", taskName="etl", disable=False)
            wait_until(lambda: statistics(plain)["LagDocuments"] == 0)
            assert has_exactly(target, ids, [deleted])
            assert statistics(plain)["LoadSuccesses"] == 20 + 11 * count
            assert len(statistics(plain)["FailedDocuments"]) == 1


def test_shards_share_a_sql_table_and_a_parquet_folder(db, tmp_path):
    folder = tmp_path / "targets"
    folder.mkdir()
    with closing(sqlite3.connect(folder / "rows.db")) as sql:
        sql.execute("CREATE TABLE Rows (Id TEXT PRIMARY KEY, Owner TEXT)")
        ids = things(db, range(20))
        strings = (
            {"Type": "Sql", "ConnectionString": f"sqlite:///{folder}/rows.db"},
            {"Type": "Olap", "LocalSettings": {"FolderPath": str(folder)}},
        )
        for string in strings:
            db.ask("PUT", "/admin/connection-strings", {"Name": "target", **string})
        script = "loadToRows({Owner: this.Owner})"
        define_etl(db, script, "Sql", Name="sql", SqlTables=[{"TableName": "Rows", "DocumentIdColumn": "Id"}])
        wait_until(lambda: sorted(id for (id,) in sql.execute("SELECT Id FROM Rows")) == ids)

        script = "loadToRows(noPartition(), this.Extra ? {Extra: 1} : {Owner: this.Owner})"
        with pytest.raises(Refused, match="must declare the 'Columns' of the table 'Rows'"):
            define_etl(db, script, "Olap")
        db.store({"extra/1": {"Extra": True}})
        define_etl(db, script, "Olap", OlapTables=[{"TableName": "Rows", "Columns": {"Owner": "String"}}])
        wait_until(
            lambda: db.ask("GET", "/etl/stats", name="etl")["Results"][0]["Stats"][0]["Statistics"]["LagDocuments"] == 0
        )
        assert sorted(parquet.read_table(folder / "Rows")["_id"].to_pylist()) == ids
        (failure,) = db.ask("GET", "/etl/failures", configurationName="etl")["Results"]
        assert "'Extra' of 'Rows' must be declared" in failure["Error"]


def test_an_external_target_learns_the_entry_that_the_members_of_a_shard_share(cluster, plain):
    """Otherwise the next member that runs the task would send everything again."""
    with cluster.database(2, 3) as db:
        replicate(db, plain)
        ids = things(db, range(10))
        wait_until(partial(has_exactly, plain, ids))
        documents = db.ask("GET", "/docs", id=ids)["Results"]
        written = {id for document in documents for id in counts_of(document["@metadata"]["@change-vector"])}
        wait_until(lambda: written <= counts_of(plain.ask("GET", "/stats")["DatabaseChangeVector"]).keys())


def test_external_replication_follows_reshardings_at_both_ends(cluster, plain):
    with cluster.database() as target:
        replicate(plain, target)
        ids = things(plain, range(20))
        steps = ((target, "divide", {"shards": 2}), (plain, "divide", {"shards": 3}), (target, "split", {"shard": 0}))
        for count, (db, action, query) in enumerate(steps, 1):
            db.reshard(action, **query)
            ids += things(plain, range(100 * count, 100 * count + 10))
            deleted = [ids.pop(0)]
            plain.ask("DELETE", "/docs", id=deleted)
            wait_until(partial(has_exactly, target, ids, deleted))
        assert target.ask("GET", "/stats")["CountOfDocuments"] == len(ids)
        wait_until(lambda: plain.ask("GET", "/tasks")["OngoingTasks"][0]["TaskConnectionStatus"] == "Active")

        def states():
            links = plain.ask("GET", "/replication/active-connections")["OutgoingConnections"]
            return [link["State"] for link in links]

        assert plain.ask("POST", "/admin/replication/pause")["Paused"]
        wait_until(lambda: states() == ["Paused"] * 3)
        assert plain.ask("POST", "/admin/replication/pause", value=False)["Paused"] == []
        wait_until(lambda: states() == ["Connected"] * 3)
