"""A source that has lost changes which the task has read stops the task. One that has lost none does not."""

from contextlib import closing

import psycopg
import pytest

from pynori import limits
from tests.cdc.sinks import Target, root
from tests.sql.servers import PostgreSql, SqlDatabase, shared_postgresql
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def own_postgresql():
    """These tests stop it, and replace its files."""
    source = PostgreSql(wal_keep_size="64MB")
    yield source
    source.remove()


@pytest.fixture
def postgresql(own_postgresql):
    with closing(own_postgresql.new_database()) as database:
        yield database


def start(target):
    target.sql("create table t (id int primary key, n int); insert into t values (1, 1)")
    target.define(root("t", "id n"))
    is_equal(target)


def is_equal(target):
    target.holds("T/", {str(id): {"id": id, "n": n} for id, n in target.sql("select * from t")})


def pass_position(target):
    """Write WAL that has nothing for the task, until the server is beyond the task's position."""
    position = target.state()["LastLsn"]
    while target.sql("select pg_current_wal_lsn() <= %s", [position])[0][0]:
        target.sql("select pg_logical_emit_message(true, 'other', repeat('x', 100000))")


def stops_until_reset(target, words):
    before = target.documents("T/")
    target.says(words)
    assert "Reset the task" in target.problems() and target.documents("T/") == before
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    is_equal(target)


@pytest.mark.parametrize("case", ["behind", "passed", "passed without a change", "nothing lost", "promoted"])
def test_a_source_that_is_put_back(target, case):
    source = target.source.server
    start(target)
    with target.disabled():
        image = source.take_image()
    target.sql("select pg_logical_emit_message(true, 'other', repeat('x', 500000))")
    if case != "nothing lost":
        target.sql("insert into t values (2, 2)")
    ((end,),) = target.sql("select pg_current_wal_lsn()")
    wait_until(lambda: target.sql("select %s::pg_lsn >= %s", [target.state()["LastLsn"], end])[0][0])
    with target.disabled():
        source.put_back(image, promote=case == "promoted")
        if case in ("behind", "passed"):
            target.sql("insert into t values (3, 3); update t set n = 4")
        if case != "behind":
            pass_position(target)
    if case == "nothing lost":
        target.sql("update t set n = 5")
        is_equal(target)
    else:
        words = {"behind": "its WAL ends at", "promoted": "promoted or restored"}
        stops_until_reset(target, words.get(case, "are not those that the task has applied"))


def test_a_source_that_is_put_back_to_before_a_reset(target):
    source = target.source.server
    start(target)
    with target.disabled():
        image = source.take_image()
    target.sql("insert into t values (2, 2)")
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    target.becomes(lambda: target.state()["Generation"] > 0, True)
    is_equal(target)
    with target.disabled():
        source.put_back(image)
        pass_position(target)
    stops_until_reset(target, "is older than the one that the task has created")


def test_a_source_that_has_lost_nothing(target, monkeypatch):
    """After a crash the slot is behind the state. A promotion changes the timeline."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 3)
    source = target.source.server
    start(target)
    target.sql("insert into t select n, n from generate_series(2, 20) n")
    is_equal(target)
    source.stop(crash=True)
    source.start()
    target.sql("update t set n = 0")
    is_equal(target)
    with target.disabled():
        source.put_back(source.take_image(), promote=True)
    target.sql("delete from t where id > 5")
    is_equal(target)


def test_a_replaced_source(target):
    """Another server with the same tables is not changed until the task is reset."""
    start(target)
    with closing(shared_postgresql().new_database()) as other:
        other.execute("create table t (id int primary key, n int); insert into t values (2, 2)")
        with target.disabled():
            target.sql("select pg_drop_replication_slot(%s)", [target.slots()[0][0]])
            target.connect(other.connection_string, on_change="keep")
        moved = Target(target.url, target.name, other)
        moved.says("has been replaced")
        assert not other.execute("select 1 from pg_publication")
        stops_until_reset(moved, "has been replaced")


def test_a_failover_slot(target):
    """A standby that has a copy of the slot takes over without a load. A slot without the option gets it."""
    target.needs(17)
    source, slot = target.source.server, target.source.name
    target.sql("create table t (id int primary key, n int); create publication p for table t")
    target.sql("select pg_create_logical_replication_slot(%s, 'pgoutput')", [slot])
    target.define(root("t", "id n"), Postgres={"SlotName": slot, "PublicationName": "p"})
    has_failover = "select failover from pg_replication_slots where slot_name = current_database()"
    target.becomes(lambda: target.sql(has_failover), [(True,)])
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    target.becomes(lambda: target.state()["Generation"] > 0, True)
    with target.disabled():
        standby = source.new_standby()
    try:
        copy = Target(target.url, target.name, SqlDatabase(standby, target.source.name))

        def is_synchronized():
            """A copy is kept once the original has passed the standby's oldest transaction."""
            target.sql("select pg_log_standby_snapshot()")
            standby.admin.execute("select pg_sync_replication_slots()")
            return copy.sql("select 1 from pg_replication_slots where synced and not temporary")

        target.sql("insert into t values (0, 0)")
        wait_until(is_synchronized, ignore=(psycopg.Error,))
        is_equal(target)
        target.ask("PATCH", "~/docs?id=T/0", {"Patch": {"Script": "this.n = 'a load would undo this'"}})
        with target.disabled():
            ((end,),) = target.sql("select pg_current_wal_flush_lsn()")
            wait_until(lambda: copy.sql("select pg_last_wal_replay_lsn() >= %s", [end])[0][0])
            copy.sql("select pg_promote()")
            target.sql("select pg_drop_replication_slot(%s)", [slot])
            target.connect(copy.source.connection_string)
        copy.sql("insert into t values (-1, 1)")
        target.becomes(lambda: target.documents("T/").get("-1"), {"id": -1, "n": 1})
        assert target.documents("T/")["0"]["n"] == "a load would undo this"
        target.remove()
        wait_until(lambda: not copy.slots() and "cdc-slot" not in target.problems())
        copy.source.close()
    finally:
        standby.remove()
