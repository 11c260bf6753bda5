"""A task replaces and deletes only what is its own, and its position belongs to its script and its target."""

from contextlib import closing

import pytest
from click.testing import CliRunner

from pynori.cli import exit_codes
from pynori.cli.etl import command
from pynori.client.http import RequestFailed
from tests.etl.conftest import Db, Sqlite
from tests.system.e2e.conftest import command_line  # noqa: F401
from tests.waiting import wait_until

SCRIPT = "loadTot({ n: this.n })"


@pytest.fixture(params=["postgresql", "mariadb", "sqlite"])
def sql(request):
    return request.getfixturevalue(request.param)


def rows(sql, table="t"):
    return sorted(sql.execute(f"SELECT * FROM {table}"), key=str)


def etl(db, action, *words, script=None):
    options = () if script is None else ("--script", "-")
    return CliRunner().invoke(command, [action, db.url, "task", *words, *options], input=script)


def test_a_database_with_other_documents_is_refused_until_the_task_may_replace_them(db, new_db):
    target = new_db()
    for database, owner in (db, "source"), (target, "target"):
        database.put_all({f"orders/{number}": {"owner": owner} for number in (1, 2, 3)})
    target.put("orders/4", owner="target")
    db.delete("orders/2")
    refused = etl(db, "create", "--to", target.url)
    assert refused.exit_code == exit_codes.CONFLICT and "4 documents" in refused.output
    assert "--replace" in refused.output and not db.call("GET", "/tasks")["OngoingTasks"]

    assert etl(db, "create", "--to", target.url, "--replace", "--disabled").exit_code == 0
    db.delete("orders/3")
    for action in ("enable", "reset"):
        assert etl(db, action).exit_code == 0
        db.settle()
        assert target.documents() == {"orders/1": {"owner": "source"}, "orders/4": {"owner": "target"}}


def test_old_deletions_are_sent_only_once_the_task_may_replace(db, new_db):
    target = new_db()
    db.put_all({"orders/1": {}, "orders/2": {}})
    db.delete("orders/2")
    assert etl(db, "create", "--to", target.url).exit_code == 0
    db.settle()
    target.put("orders/2")
    assert etl(db, "reset").exit_code == 0
    db.put("orders/3")
    wait_until(lambda: "orders/3" in target.documents())
    assert "orders/2" in target.documents()
    assert etl(db, "update", "--replace").exit_code == etl(db, "reset").exit_code == 0
    wait_until(lambda: sorted(target.documents()) == ["orders/1", "orders/3"])


@pytest.mark.parametrize("is_from_ravendb_client", [False, True])
def test_a_recreated_task_sends_the_deletions_that_it_has_missed(db, new_db, is_from_ravendb_client):
    target = new_db()
    db.put_all({"orders/1": {}, "orders/2": {}})
    assert etl(db, "create", "--to", target.url).exit_code == 0
    db.settle()
    assert etl(db, "remove").exit_code == 0
    db.delete("orders/2")
    string = {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    db.define(string, "", replace=not is_from_ravendb_client, owns_all=is_from_ravendb_client)
    db.settle()
    assert list(target.documents()) == ["orders/1"]


def test_a_collection_that_appears_later_is_checked_too(db, new_db):
    target = new_db()
    target.put("users/1", "Users", owner="target")
    db.put("orders/1")
    assert etl(db, "create", "--to", target.url).exit_code == 0
    db.settle()
    db.put("users/1", "Users", owner="source")
    assert "documents in 'Users'" in db.error() and target.documents()["users/1"] == {"owner": "target"}


def test_a_deletion_spares_the_same_id_in_another_collection(db, new_db):
    target = new_db()
    target.put("7", "Users")
    db.put_all({"7": {}, "8": {"sent": True}})
    script = "if (this.sent) loadToOrders(this)"
    assert etl(db, "create", "--to", target.url, "--collection", "Orders", script=script).exit_code == 0
    db.settle()
    db.delete("7")
    db.delete("8")
    db.settle()
    assert list(target.documents()) == ["7"] and not db.failures()


def test_a_deletion_by_prefix_spares_other_collections(db, new_db):
    target = new_db()
    target.put("orders/1/Lines/note", "Notes")
    db.put("orders/1", lines=[1, 2])
    script = "for (const n of this.lines) loadToLines({ n })"
    assert etl(db, "create", "--to", target.url, "--collection", "Orders", script=script).exit_code == 0
    db.settle()
    assert sorted(target.documents().values(), key=str) == [{"n": 1}, {"n": 2}, {}]
    db.put("orders/1", lines=[3])
    db.settle()
    assert sorted(target.documents().values(), key=str) == [{"n": 3}, {}]
    assert etl(db, "verify").exit_code == 0
    db.delete("orders/1")
    db.settle()
    assert list(target.documents()) == ["orders/1/Lines/note"]


def test_a_table_with_other_rows_is_refused_also_if_it_comes_later(db, sql):
    db.put("a", n=1)
    db.define_sql(sql.url, SCRIPT, "t", Disabled=True)
    sql.execute("CREATE TABLE t (id varchar(20) PRIMARY KEY, n int)")
    sql.execute("INSERT INTO t VALUES ('a', 5), ('b', 6)")
    with pytest.raises(RequestFailed, match="already has rows"):
        db.define_sql(sql.url, SCRIPT, "t", name="second")
    assert etl(db, "enable").exit_code == 0
    assert "--replace" in db.error() and rows(sql) == [("a", 5), ("b", 6)]
    assert etl(db, "update", "--replace").exit_code == 0
    wait_until(lambda: rows(sql) == [("a", 1), ("b", 6)])


@pytest.mark.parametrize("key", ["PRIMARY KEY", ""])
def test_only_the_columns_that_the_task_has_filled_are_reset(db, sql, key):
    sql.execute(f"CREATE TABLE t (id varchar(20) {key}, n int, extra int, note varchar(20))")
    db.put("a", n=1, extra=2)
    db.define_sql(sql.url, "loadTot(this)", "t")
    db.settle()
    sql.execute("UPDATE t SET note = 'theirs'")
    assert etl(db, "disable").exit_code == 0
    db.put("a", n=3)
    assert etl(db, "reset").exit_code == etl(db, "enable").exit_code == 0
    db.settle()
    assert rows(sql) == [("a", 3, None, "theirs")]
    assert etl(db, "verify").exit_code == 0


@pytest.mark.parametrize("default", ["NULL", "'it''s 5%'"])
def test_rows_are_not_replaced_at_the_cost_of_another_programs_column(db, sql, default):
    sql.execute(
        f"CREATE TABLE t (id varchar(20), n int, note varchar(20) DEFAULT {default}, code char(5) DEFAULT 'ab',"
        " price decimal(5, 2) DEFAULT -1, ratio float DEFAULT 0.1, flag boolean DEFAULT false, more json,"
        " at timestamp NULL DEFAULT CURRENT_TIMESTAMP)"
    )
    db.define_sql(sql.url, "for (const n of this.lines) loadTot({ n })", "t")
    for lines in [0, 0], [1, 2]:
        db.put("a", lines=lines)
        db.settle()
    sql.execute("UPDATE t SET note = 'theirs' WHERE n = 1")
    db.put("a", lines=[1, 3])
    db.settle()
    assert sql.execute("SELECT sum(n) FROM t") == [(3,)] and "'note'" in db.failures()["a"]
    assert sql.execute("SELECT n FROM t WHERE note = 'theirs'") == [(1,)]


@pytest.mark.parametrize("options", [(), ("--replace",)])
def test_a_new_script_does_not_take_a_column_that_another_program_fills(db, sql, options):
    sql.execute("CREATE TABLE t (id varchar(20) PRIMARY KEY, n int, spare int DEFAULT 7, note varchar(20))")
    db.put("a", n=1)
    assert etl(db, "create", "--to", sql.url, *options, script=SCRIPT).exit_code == 0
    db.settle()
    sql.execute("UPDATE t SET note = 'theirs'")
    assert etl(db, "update", "--restart", script="loadTot({ n: this.n, spare: 8 })").exit_code == 0
    wait_until(lambda: rows(sql) == [("a", 1, 8, "theirs")])
    script = "loadTot({ n: this.n, spare: 8, note: 'ours' })"
    for choice in ("--restart", "--keep-position"):
        refused = etl(db, "update", choice, script=script)
        assert refused.exit_code == exit_codes.CONFLICT and "the column 'note'" in refused.output
    assert etl(db, "update", "--restart", "--replace", script=script).exit_code == 0
    wait_until(lambda: rows(sql) == [("a", 1, 8, "ours")])


def test_a_new_field_does_not_take_a_column_that_another_program_fills(db, sql):
    sql.execute("CREATE TABLE t (id varchar(20) PRIMARY KEY, n int, note varchar(20))")
    db.put("a", n=1)
    db.define_sql(sql.url, "loadTot(this)", "t")
    db.settle()
    sql.execute("UPDATE t SET note = 'theirs'")
    db.put("a", n=2, note="ours")
    assert "the column 'note'" in db.error() and rows(sql) == [("a", 1, "theirs")]
    assert etl(db, "update", "--replace").exit_code == 0
    wait_until(lambda: rows(sql) == [("a", 2, "ours")])


def test_a_number_column_does_not_merge_ids(db, sql):
    sql.execute("CREATE TABLE t (id int PRIMARY KEY, n int)")
    db.put_all({"7": {"n": 1}, "007": {"n": 2}, "+7": {"n": 3}})
    db.define_sql(sql.url, SCRIPT, "t")
    db.settle()
    assert rows(sql) == [(7, 1)] and list(db.failures()) == ["007", "+7"]
    db.delete("007")
    db.settle()
    assert rows(sql) == [(7, 1)] and list(db.failures()) == ["+7"]


def test_the_shards_of_a_task_share_what_it_owns(server, postgresql):
    postgresql.execute("CREATE TABLE t (id text PRIMARY KEY, n int)")
    db = Db(server.url, Sharding={"Shards": {"0": {}, "1": {}, "2": {}}})
    db.put_all({f"orders/{number}": {"n": number} for number in range(30)})
    for number in range(20, 30):
        db.delete(f"orders/{number}")
    db.define_sql(postgresql.url, SCRIPT, "t")
    db.settle()
    assert len(rows(postgresql)) == db.stats()["LoadSuccesses"] == 20
    db.close()


@pytest.fixture
def running(db, tmp_path):
    """Return three databases with an empty table `t`. A task has sent one document to the first."""
    targets = [Sqlite(tmp_path / f"{number}.db") for number in range(3)]
    for target in targets:
        target.execute("CREATE TABLE t (id text PRIMARY KEY, n int)")
    db.put("a", n=1)
    assert etl(db, "create", "--to", targets[0].url, "--collection", "Orders", script=SCRIPT).exit_code == 0
    db.settle()
    return targets


def test_another_target_needs_a_choice(db, running):
    first, second, occupied = running
    occupied.execute("INSERT INTO t VALUES ('a', 5)")
    refused = etl(db, "update", "--to", second.url)
    assert refused.exit_code == exit_codes.CONFLICT and "--keep-position or --restart" in refused.output
    assert etl(db, "update", "--to", f"{first.url}?timeout=9").exit_code == 0
    assert "already has rows" in etl(db, "update", "--to", occupied.url, "--restart").output

    assert etl(db, "update", "--to", second.url, "--restart").exit_code == 0
    wait_until(lambda: rows(second) == [("a", 1)])
    db.settle()
    refused = etl(db, "update", "--to", occupied.url, "--keep-position")
    assert refused.exit_code == exit_codes.CONFLICT and "already has rows" in refused.output
    assert etl(db, "update", "--to", occupied.url, "--keep-position", "--replace").exit_code == 0
    db.put("b", n=2)
    wait_until(lambda: rows(occupied) == [("a", 5), ("b", 2)])


def test_another_script_collection_or_connection_string_needs_a_choice(db, running):
    first, second, _ = running
    task = db.call("GET", "/task", taskName="task", type="SqlEtl")["Configuration"] | {"EtlType": "Sql"}
    db.call("PUT", "/admin/connection-strings", {"Name": "second", "Type": "Sql", "ConnectionString": second.url})
    for change in (
        {"ConnectionStringName": "second"},
        {"Transforms": [task["Transforms"][0] | {"Collections": ["Orders", "Returns"]}]},
        {"SqlTables": [{"TableName": "t", "DocumentIdColumn": "n"}]},
    ):
        with pytest.raises(RequestFailed, match="onChange"):
            db.call("PUT", "/admin/etl", task | change, id=task["TaskId"])
    assert etl(db, "update", "--max-failures", "5", script=SCRIPT).exit_code == 0
    assert etl(db, "update", script="loadTot({ n: -this.n })").exit_code == exit_codes.CONFLICT
    assert etl(db, "update", "--restart", script="loadTot({ n: -this.n })").exit_code == 0
    wait_until(lambda: rows(first) == [("a", -1)])


def test_ravendbs_clients_keep_their_meanings_and_the_task_its_ownership(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text PRIMARY KEY, n int)")
    sqlite.execute("INSERT INTO t VALUES ('a', 5)")
    db.put("a", n=1)
    db.call("PUT", "/admin/connection-strings", {"Name": "task", "Type": "Sql", "ConnectionString": sqlite.url})
    script = {"Name": "s", "Collections": ["Orders"], "Script": SCRIPT}
    task = {"EtlType": "Sql", "Name": "task", "ConnectionStringName": "task", "Transforms": [script]}
    task["SqlTables"] = [{"TableName": "t", "DocumentIdColumn": "id"}]
    id = db.put_as_ravendb_client("/admin/etl", task)["TaskId"]
    db.settle()
    script["Script"] = "loadTot({ n: 10 * this.n })"
    db.put_as_ravendb_client(f"/admin/etl?id={id}", task)
    db.put("b", n=2)
    db.settle()
    assert rows(sqlite) == [("a", 1), ("b", 20)]
    assert etl(db, "update", "--restart", script=SCRIPT).exit_code == 0
    wait_until(lambda: rows(sqlite) == [("a", 1), ("b", 2)])


def test_an_unknown_name_is_an_error(db, sqlite):
    db.put("orders/1")
    misspelt = etl(db, "create", "--to", sqlite.url, "--collection", "Order", script=SCRIPT)
    assert misspelt.exit_code == exit_codes.NOT_FOUND and "Did you mean 'Orders'?" in misspelt.output
    for action in ("failures", "retry", "reset", "enable", "disable", "remove", "verify"):
        assert etl(db, action).exit_code == exit_codes.NOT_FOUND, action
    assert CliRunner().invoke(command, ["list", f"{db.url}x"]).exit_code == exit_codes.NOT_FOUND


@pytest.fixture
def restored_without_secrets(command_line, tmp_path):  # noqa: F811
    """Return a function that restores an unencrypted backup of a database under another name."""

    def restore(db):
        assert command_line("backup", db.url, str(tmp_path / "backups")).returncode == 0
        backup = next((tmp_path / "backups").rglob("*.pynori-full-backup"))
        assert command_line("restore", str(backup), f"{db.url}-restored").returncode == 0
        return closing(Db(db.server_url, f"{db.name}-restored", create=False))

    return restore


@pytest.mark.parametrize("choice", [(), ("--restart",), ("--keep-position",)])
def test_a_restored_task_gets_its_connection_string_back_and_keeps_its_rows(
    db, running, restored_without_secrets, choice
):
    with restored_without_secrets(db) as restored:
        result = etl(restored, "update", "--to", running[0].url, *choice)
        assert result.exit_code == 0, result.output
        restored.put("a", n=2)
        assert etl(restored, "enable").exit_code == 0
        restored.settle()
        assert rows(running[0]) == [("a", 2)]


def test_a_restored_task_gets_the_address_of_its_broker_back(db, restored_without_secrets):
    url = "amqp://app:secret@127.0.0.1/"  # The task stays disabled, so nothing connects to it.
    assert etl(db, "create", "--to", url, "--disabled", script=SCRIPT).exit_code == 0
    with restored_without_secrets(db) as restored:
        assert etl(restored, "update", "--to", url).exit_code == 0
        assert etl(restored, "update", "--to", f"{url}other").exit_code == exit_codes.CONFLICT


def test_a_restored_task_does_not_own_the_rows_of_another_database(db, running, restored_without_secrets):
    occupied = running[2]
    occupied.execute("INSERT INTO t VALUES ('a', 5)")
    with restored_without_secrets(db) as restored:
        assert etl(restored, "update", "--to", occupied.url).exit_code == exit_codes.CONFLICT
        assert etl(restored, "update", "--to", occupied.url, "--restart").exit_code == 0
        assert etl(restored, "enable").exit_code == 0
        assert "already has rows" in restored.error() and rows(occupied) == [("a", 5)]
