"""Tasks whose target is replaced or emptied, or to which a new script writes less."""

import shutil

import pytest

from pynori import limits
from pynori.cli import exit_codes
from pynori.server.tasks.etl import writer
from tests.etl.conftest import Db
from tests.etl.test_documents import feed
from tests.etl.test_ownership import etl
from tests.etl.test_parquet import rows, to_folder
from tests.etl.test_sql import sql  # noqa: F401
from tests.system.e2e.conftest import command_line  # noqa: F401
from tests.waiting import wait_until

ORDERS = "loadToOrders({})"
LINES = "loadToOrders({}); for (const n of this.lines) loadToLines({ n })"


@pytest.fixture
def copy(db, new_db):
    """Return a database to which a task has copied `orders/1`."""
    target = new_db()
    db.put("orders/1")
    feed(db, target, "")
    db.settle()
    return target


def identity(db):
    return db.client.get_json(f"/topology?name={db.name}&identity=true")["DatabaseIdentity"]


def create_again(db):
    db.close()
    Db(db.server_url, db.name).client.close()


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("reset",), ["orders/1", "orders/2"]),
        (("reset", "--keep-position"), ["orders/2"]),
    ],
)
def test_a_task_stops_at_a_new_database_until_the_user_chooses(db, copy, words, expected):
    create_again(copy)
    db.put("orders/2")
    assert "pynori etl reset" in db.error() and not copy.documents()
    result = etl(db, *words)
    assert result.exit_code == 0, result.output
    wait_until(lambda: db.stats()["LagDocuments"] == 0 and sorted(copy.documents()) == expected, ignore=(IndexError,))

    create_again(copy)
    db.put("orders/3")
    wait_until(lambda: "pynori etl reset" in str(db.stats()["Error"]))
    assert not copy.documents()


def test_a_restored_target_is_another_one_also_after_an_update(db, copy, command_line, tmp_path):  # noqa: F811
    assert command_line("backup", copy.url, str(tmp_path)).returncode == 0
    db.put("orders/2")
    db.settle()
    copy.close()
    assert command_line("restore", str(next(tmp_path.rglob("*.pynori-full-backup"))), copy.url).returncode == 0
    assert etl(db, "update", "--max-failures=5", "--to", copy.url).exit_code == 0
    db.put("orders/3")
    assert "pynori etl reset" in db.error() and list(copy.documents()) == ["orders/1"]


def test_an_idle_task_notices_a_new_database_and_a_repair_names_the_choice(db, new_db, monkeypatch):
    monkeypatch.setattr(writer, "IDLE_CHECK_INTERVAL_MS", 50)
    target = new_db()
    db.put("orders/1")
    feed(db, target, "")
    db.settle()
    create_again(target)
    assert "has been replaced" in db.error() and db.stats()["State"] == "Stopped"
    assert "has been replaced" in db.problems()
    result = etl(db, "verify", "--repair")
    assert result.exit_code == exit_codes.PROBLEMS_FOUND and "pynori etl reset" in result.output
    assert not target.documents()


def test_a_position_without_a_binding_goes_on_and_gets_one(db, new_db, monkeypatch):
    target = new_db()
    with monkeypatch.context() as patch:
        patch.setattr(writer.Binding, "stored", lambda _: {})
        db.put("orders/1")
        feed(db, target, "")
        db.settle()
        assert etl(db, "disable").exit_code == 0
    assert etl(db, "enable").exit_code == 0
    db.put("orders/2")
    db.settle()
    assert len(target.documents()) == db.stats()["LoadSuccesses"] == 2
    create_again(target)
    db.put("orders/3")
    assert "has been replaced" in db.error()


@pytest.mark.parametrize("is_dropped", [True, False])
def test_a_task_stays_stopped_at_a_table_that_has_lost_its_rows(db, sql, is_dropped):  # noqa: F811
    create = "CREATE TABLE t (id varchar(50) PRIMARY KEY, n integer)"
    sql.execute(create)
    db.put_all({"orders/1": {"N": 1}, "orders/2": {"N": 2}})
    db.define_sql(sql.url, "loadTot({ n: this.N })", "t")
    db.settle()
    for statement in ("DROP TABLE t", create) if is_dropped else ("DELETE FROM t",):
        sql.execute(statement)
    db.put("orders/1", N=3)
    assert "pynori etl reset" in db.error() and not sql.execute("SELECT * FROM t")
    sql.execute("INSERT INTO t VALUES ('theirs', 0)")
    assert etl(db, "update", "--max-failures=5").exit_code == 0
    db.retry()
    assert "pynori etl reset" in db.error() and db.stats()["LagDocuments"] == 1
    assert etl(db, "reset").exit_code == 0
    wait_until(lambda: sql.execute("SELECT n FROM t ORDER BY n") == [(0,), (2,), (3,)])


def test_a_table_of_postgresql_may_be_rewritten_but_not_replaced_by_an_older_copy(db, postgresql):
    postgresql.execute("CREATE TABLE t (id text PRIMARY KEY, n integer)")
    db.put("orders/1", N=1)
    db.define_sql(postgresql.url, "loadTot({ n: this.N })", "t")
    db.settle()
    postgresql.execute("CREATE TABLE older AS TABLE t; ALTER TABLE t ALTER n TYPE bigint")
    db.put("orders/2", N=2)
    db.settle()
    postgresql.execute("DROP TABLE t; ALTER TABLE older RENAME TO t")
    db.put("orders/3", N=3)
    assert "has been replaced" in db.error()


def test_a_task_may_empty_its_table_itself(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text PRIMARY KEY, n integer)")
    db.define_sql(sqlite.url, "if (this.N) loadTot({ n: this.N })", "t")
    for id, n in (("orders/1", 1), ("orders/1", 0), ("orders/2", 2), ("orders/2", None), ("orders/3", 3)):
        db.delete(id) if n is None else db.put(id, N=n)
        db.settle()
    assert sqlite.execute("SELECT n FROM t") == [(3,)]


def test_a_task_stops_at_an_emptied_parquet_folder(db, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "ETL_PARQUET_PAUSE_MS", 0)
    db.put("orders/1", N=1)
    to_folder(db, tmp_path / "out", "loadToOrders(partitionBy(['n', this.N]), {})")
    db.settle()
    shutil.rmtree(tmp_path / "out")
    db.put("orders/2", N=2)
    assert "pynori etl reset" in db.error() and not (tmp_path / "out").exists()
    assert etl(db, "reset").exit_code == 0
    db.settle()
    assert rows(tmp_path / "out", "_id") == [("orders/1",), ("orders/2",)]


def test_external_replication_fills_a_restored_or_new_database(db, new_db, command_line, tmp_path):  # noqa: F811
    """Its position is stored in the target."""
    target = new_db()
    string = {"Type": "Raven", "Name": "c", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    db.call("PUT", "/admin/connection-strings", string)
    db.call("POST", "/admin/tasks/external-replication", {"Watcher": {"ConnectionStringName": "c", "Name": "c"}})
    db.put("orders/1")
    wait_until(lambda: len(target.documents()) == 1)
    assert command_line("backup", target.url, str(tmp_path)).returncode == 0
    db.put("orders/2")
    wait_until(lambda: len(target.documents()) == 2)
    target.close()
    assert command_line("restore", str(next(tmp_path.rglob("*.pynori-full-backup"))), target.url).returncode == 0
    wait_until(lambda: len(target.documents()) == 2)
    create_again(target)
    wait_until(lambda: len(target.documents()) == 2)


def test_a_task_follows_its_target_to_another_database_and_keeps_its_position(db, copy, new_db):
    other = new_db()
    assert etl(db, "update", "--to", other.url, "--keep-position").exit_code == 0
    assert etl(db, "update", "--max-failures=5").exit_code == 0
    db.put("orders/2")
    db.settle()
    assert list(other.documents()) == ["orders/2"]


def test_a_resharded_target_is_the_same_one(db, copy, command_line):  # noqa: F811
    before = identity(copy)
    result = command_line("database", "shard", "divide", copy.name, "2", "--url", copy.server_url)
    assert result.returncode == 0, result.stderr
    db.put("orders/2")
    wait_until(lambda: len(copy.documents()) == 2)
    assert identity(copy) == before


def test_a_task_of_ravendbs_clients_lets_the_last_object_win_and_stops_at_a_new_database(db, new_db):
    target = new_db()
    string = {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    db.define(string, "for (const n of this.lines) loadToOrders({ n })", owns_all=True)
    db.put("orders/1", lines=[1, 2])
    db.settle()
    assert target.documents() == {"orders/1": {"n": 2}}
    create_again(target)
    db.put("orders/2", lines=[1])
    assert "has been replaced" in db.error()


@pytest.mark.parametrize(
    ("script", "kept", "dropped"),
    [(ORDERS, "orders/1", "lines"), ("for (const n of this.lines) loadToLines({ n })", "orders/1/lines/1", "orders")],
)
def test_a_dropped_collection_needs_a_choice_and_is_removed_by_a_repair(db, new_db, script, kept, dropped):
    target = new_db()
    db.put_all({"orders/1": {"lines": [1]}, "orders/2": {"lines": [1]}})
    feed(db, target, LINES)
    db.settle()
    target.put("theirs/1", dropped.title())
    refused = etl(db, "update", "--restart", script=script)
    assert refused.exit_code == exit_codes.CONFLICT and "--leave-dropped" in refused.output
    assert f"the documents of '{dropped}'" in refused.output
    assert etl(db, "update", "--restart", "--leave-dropped", script=script).exit_code == 0
    db.delete("orders/2")
    db.settle()
    result = etl(db, "verify", "--unknown=ignore")
    assert result.exit_code == exit_codes.PROBLEMS_FOUND and "no longer writes" in result.output
    assert len(target.documents()) == 4
    assert etl(db, "verify", "--repair", "--unknown=delete").exit_code == 0
    assert sorted(target.documents()) == [kept, "theirs/1"]
    assert etl(db, "update", "--restart", script=script + ";").exit_code == 0


def test_dropped_extensions_need_a_choice_and_are_removed_by_a_repair(db, copy):
    def extensions():
        metadata = copy.call("GET", "/docs", id="orders/1")["Results"][0]["@metadata"]
        attachments = [attachment["Name"] for attachment in metadata.get("@attachments", ())]
        return attachments + metadata.get("@counters", []) + metadata.get("@timeseries", [])

    db.attach("orders/1", "scan", b"1")
    db.count("orders/1", "views", 1)
    db.append("orders/1", "heat", (1, 20))
    wait_until(lambda: extensions() == ["scan", "views", "heat"])
    refused = etl(db, "update", "--restart", script=ORDERS)
    assert refused.exit_code == exit_codes.CONFLICT and "the attachments of 'orders'" in refused.output
    assert etl(db, "update", "--restart", "--leave-dropped", script=ORDERS).exit_code == 0
    assert etl(db, "update", "--restart", script=ORDERS + ";").exit_code == 0
    db.settle()
    copy.attach("orders/1", "theirs", b"2")
    result = etl(db, "verify", "--unknown=ignore")
    assert result.exit_code == exit_codes.PROBLEMS_FOUND and "no longer sends" in result.output
    assert etl(db, "verify", "--repair").exit_code == exit_codes.PROBLEMS_FOUND and extensions() == ["theirs"]
    assert etl(db, "verify", "--unknown=ignore").exit_code == 0
    assert etl(db, "verify", "--repair", "--unknown=delete").exit_code == 0 and extensions() == []

    assert etl(db, "update", "--restart", script="function deleteDocumentsBehavior() { return true }").exit_code == 0
    wait_until(lambda: extensions() == ["scan", "views", "heat"])
    assert etl(db, "verify").exit_code == 0


def test_a_document_fails_if_several_objects_would_get_its_id(db, new_db):
    target = new_db()
    db.put_all({"orders/1": {"lines": [1]}, "orders/2": {"lines": [1, 2]}})
    feed(db, target, "for (const n of this.lines) loadToOrders({ n })")
    db.settle()
    assert target.documents() == {"orders/1": {"n": 1}} and "2 objects" in db.failures()["orders/2"]
    assert etl(db, "verify").exit_code == exit_codes.PROBLEMS_FOUND
