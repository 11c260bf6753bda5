"""Choosing the consistency of a database, and what cannot change it."""

import pytest

from tests.sharding.databases import Refused, put, running_cluster
from tests.strong.clusters import STRONG

SETTING = "Replication.Consistency"


def record_of(database):
    return database.server.ask("GET", "/admin/databases", name=database.name)


def test_the_setting_is_case_insensitive(cluster):
    with cluster.database(Topology={"Members": ["A", "B"]}, Settings={SETTING.lower(): "STRONG"}) as database:
        assert record_of(database)["Settings"] == STRONG
        assert "StrongSequence" in record_of(database)


@pytest.mark.parametrize("settings", [{SETTING: "weak"}, {SETTING: ""}, {**STRONG, SETTING.upper(): "Eventual"}])
def test_another_value_is_refused(cluster, settings):
    with pytest.raises(Refused, match="must be Strong or Eventual, got '"):
        cluster.create(Settings=settings)


def test_the_setting_of_the_server_is_the_default_of_new_databases(tmp_path):
    with running_cluster(tmp_path, 1, "--consistency", "eventual") as cluster:
        assert record_of(cluster.create(Settings={SETTING: "strong"}))["Settings"] == STRONG
        assert record_of(cluster.create())["Settings"] == {SETTING: "Eventual"}
        assert record_of(cluster.create(2))["Settings"] == {}


@pytest.mark.parametrize(("factor", "settings"), [(3, {}), (2, {}), (1, {}), (1, STRONG)])
def test_all_shards_are_strong_and_those_with_several_copies_have_a_log(cluster, factor, settings):
    with cluster.database(2, factor, Settings=settings) as db:
        status = db.server.ask("GET", "/admin/databases/consistency", name=db.name)
        assert status["Consistency"] == "Strong"
        assert [shard["Voters"] is not None for shard in status["Shards"]] == [factor > 1] * 2


def test_a_strong_database_is_divided_into_strong_shards(db):
    db.store({"things/1": {"n": 1}})
    db.reshard("divide", shards=2)
    assert db.status()["Consistency"] == "Strong"
    assert db.load("things/1")["n"] == 1


def test_records_and_settings_that_do_not_name_the_mode_keep_it(cluster, db):
    sequence = record_of(db)["StrongSequence"]
    db.ask("PUT", "/admin/configuration/settings", {})
    changed = {**record_of(db), "Settings": {SETTING: None}, "StrongSequence": None}
    assert db.server.send("PUT", "/admin/databases", changed, {"ETag": str(changed["Etag"])}).status == 201
    assert record_of(db)["Settings"] == STRONG
    assert record_of(db)["StrongSequence"] == sequence
    with cluster.database(StrongSequence=sequence, StrongConversion={}) as other:
        assert not {"StrongSequence", "StrongConversion"} & record_of(other).keys()


@pytest.mark.parametrize("settings", [{}, STRONG], ids=["default", "strong"])
def test_a_session_overwrites_no_later_write_in_a_database_with_one_copy(cluster, settings):
    def save_in_session(count, loaded):
        command = {**put("things/1", {"Count": count}), "OriginalChangeVector": loaded["@metadata"]["@change-vector"]}
        database.save(command, TransactionMode="ClusterWide")

    with cluster.database(0, 1, Settings=settings) as database:
        database.store({"things/1": {"Count": 1}})
        outdated = database.load("things/1")
        database.store({"things/1": {"Count": 2}})
        with pytest.raises(Refused, match="but the session expects"):
            save_in_session(3, outdated)
        assert database.load("things/1")["Count"] == 2
        save_in_session(4, database.load("things/1"))
        assert database.load("things/1")["Count"] == 4
        assert database.ask("GET", "/cmpxchg", key="rvn-atomic/things/1")["Results"]

        database.save({"Type": "DELETE", "Id": "things/1"})  # It leaves the guard, which a session need not know.
        assert database.send("GET", "/docs", id="things/1", txMode="ClusterWide").status == 404
        database.save(put("things/1", {"Count": 5}), TransactionMode="ClusterWide")
