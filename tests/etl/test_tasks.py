"""What all ETL tasks share: definitions, the threshold of failures, tombstones, restarts, restores and rights."""

import json

import pytest
from click.testing import CliRunner

from pynori.cli.etl import command
from pynori.client.http import RequestFailed
from pynori.etl.source import Position
from tests.access.conftest import started
from tests.etl.conftest import Db
from tests.system.e2e.conftest import command_line, serve  # noqa: F401
from tests.waiting import wait_until

COPY = "loadTot({ n: this.N })"


@pytest.fixture
def table(sqlite):
    """Return a SQLite database with the table `t`, which refuses negative values of `n`."""
    sqlite.execute("CREATE TABLE t (id text, n integer CHECK (n >= 0))")
    return sqlite


def numbers(table):
    return [n for (n,) in table.execute("SELECT n FROM t ORDER BY n")]


def test_an_update_keeps_the_position_and_a_reset_does_not(db, table):
    db.put("orders/1", N=1)
    task = db.define_sql(table.url, COPY, "t")
    db.settle()
    task["Transforms"][0]["Script"] = "loadTot({ n: this.N * 10 })"
    updated = db.call("PUT", "/admin/etl", task, id=task["TaskId"], onChange="keep")["TaskId"]
    db.put("orders/2", N=2)
    db.settle()
    assert updated > task["TaskId"] and numbers(table) == [1, 20]
    db.call("PUT", "/admin/etl", task, id=updated, reset="s")
    wait_until(lambda: numbers(table) == [10, 20])
    with pytest.raises(RequestFailed, match="already exists"):
        db.call("PUT", "/admin/etl", task)
    with pytest.raises(RequestFailed, match="is used by the task"):
        db.call("DELETE", "/admin/connection-strings", connectionString="task", type="Sql")


@pytest.mark.parametrize("bad", [-1, "throws"])
def test_past_the_threshold_it_stops_and_loses_nothing(db, table, bad):
    db.put_all({f"orders/{n}": {"N": bad if n % 2 else n} for n in range(12)})
    db.define_sql(table.url, f"if (this.N === 'throws') null.x = 1; {COPY}", "t", MaxFailedDocuments=3)
    wait_until(lambda: db.stats()["State"] == "Stopped")
    assert list(db.failures()) == ["orders/1", "orders/3", "orders/5", "orders/7"] and numbers(table) == [0, 2, 4, 6]
    assert "more than 3 documents have failed" in db.problems() and db.stats()["LagDocuments"] == 4
    metrics = db.client.request("GET", "/metrics").decode()
    assert f'pynori_etl_failed_documents{{database="{db.name}",script="s",task="task"}} 4' in metrics

    db.put("orders/1", N=1)
    db.delete("orders/3")
    db.retry()
    wait_until(lambda: list(db.failures()) == ["orders/5", "orders/7", "orders/9", "orders/11"])
    db.retry(discard="true")
    wait_until(lambda: not db.failures())
    db.settle()
    assert numbers(table) == [0, 1, 2, 4, 6, 8, 10] and "documents have failed" not in db.problems()


def test_scripts_of_one_task_go_on_independently(db, table):
    db.put("orders/1", N=1)
    db.put("people/1", "People", N=2)
    transforms = [
        {"Name": "broken", "Collections": ["Orders"], "Script": "loadTomissing({})"},
        {"Name": "sound", "Collections": ["orders", "People"], "Script": COPY},
        {"Name": "off", "Collections": ["Orders"], "Script": COPY, "Disabled": True},
    ]
    task = db.define_sql(table.url, "", "t", "missing", Transforms=transforms)
    wait_until(lambda: numbers(table) == [1, 2] and db.error())
    shown = db.call("GET", "/task", key=task["TaskId"], type="SqlEtl")
    assert (shown["TaskState"], shown["TaskConnectionStatus"]) == ("PartiallyEnabled", "Reconnect")


@pytest.mark.parametrize(
    ("string", "fields", "message"),
    [
        ({"Type": "ElasticSearch"}, {}, "'ElasticSearch' is not supported"),
        ({"Type": "Sql", "FactoryName": "Oracle", "ConnectionString": ""}, {}, "'Oracle' is not supported"),
        ({"Type": "Sql", "ConnectionString": "sqlite:///a"}, {"SqlTables": []}, "must list each table"),
        ({"Type": "Sql", "ConnectionString": "sqlite:///a"}, {"MaxFailedDocuments": 0}, "between 1 and"),
        ({"Type": "Olap"}, {"RunFrequency": "often"}, "not a valid cron"),
        ({"Type": "Olap"}, {"Transforms": [{"Name": "s", "Script": COPY}]}, "either 'Collections' or"),
        ({"Type": "Olap"}, {"Transforms": 3}, "'Transforms' must be a list"),
    ],
)  # fmt: skip
def test_a_wrong_definition_is_refused(db, string, fields, message):
    with pytest.raises(RequestFailed, match=message):
        db.define(string, COPY, **{"SqlTables": [{"TableName": "t", "DocumentIdColumn": "id"}], **fields})
    assert db.call("GET", "/tasks")["OngoingTasks"] == []


def test_another_instance_sends_again_what_it_has_not_received():
    class Here:
        id, last_etag, change_vector = "b" * 22, 50, f"A:8-{'a' * 22}, B:3-{'b' * 22}"

    stored = {"Instance": "a" * 22, "Etag": 10, "Seen": f"A:10-{'a' * 22}, B:2-{'b' * 22}, C:4-{'c' * 22}"}
    assert Position.of(stored, Here) == (0, f"A:8-{'a' * 22}, B:2-{'b' * 22}")


def test_a_restart_a_trial_restore_and_a_dump(serve, command_line, table, tmp_path):  # noqa: F811
    settings = ("--data-dir", str(tmp_path / "data"), "--etl-root", str(tmp_path))
    with serve(*settings) as server:
        db = Db(server.url)
        db.put_all({"orders/1": {"N": 1}, "orders/2": {"N": 2}, "orders/3": {"N": -1}})
        db.define_sql("sqlite:///target.db", COPY, "t")
        db.settle()
        assert command_line("backup", db.url, str(tmp_path / "backups")).returncode == 0
        db.call("POST", "/admin/tasks/state", taskName="task", type="SqlEtl", disable="true")
        db.delete("orders/1")
        table.execute("UPDATE t SET n = 5 WHERE n = 2")
    with serve(*settings) as server:
        db = Db(server.url, db.name, create=False)
        assert (db.stats()["HeldTombstones"], list(db.failures())) == (1, ["orders/3"])
        db.call("POST", "/admin/tasks/state", taskName="task", type="SqlEtl", disable="false")
        db.settle()
        assert numbers(table) == [5]

        backup, dump = next((tmp_path / "backups").rglob("*.pynori-full-backup")), tmp_path / "all.ravendbdump"
        restored = command_line("restore", str(backup), f"{server.url}/Trial")
        assert "SqlEtl task 'task'" in restored.stderr + restored.stdout
        export = ("export", "--url", server.url, "--database", db.name, "--output", str(dump), "--include-secrets")
        assert command_line(*export).returncode == 0
        Db(server.url, "Imported")
        imported = command_line("import", str(dump), "--url", server.url, "--database", "Imported")
        assert imported.returncode == 0, imported.stderr
        for name in ("Trial", "Imported"):
            assert Db(server.url, name, create=False).stats()["State"] == "Disabled"
        assert numbers(table) == [5]

        assert command_line("backup", db.url, str(tmp_path / "last"), "--include-secrets").returncode == 0
        db.close()
        backup = next((tmp_path / "last").rglob("*.pynori-full-backup"))
        assert command_line("restore", str(backup), f"{server.url}/Successor").returncode == 0
        wait_until(lambda: numbers(table) == [2])


def test_rights_folders_and_encryption(certificates, tmp_path):
    (tmp_path / "master.key").write_bytes(bytes(32))
    (tmp_path / "master.key").chmod(0o600)
    (tmp_path / "root").mkdir()
    (tmp_path / "root/link").symlink_to(tmp_path)
    settings = {
        "data_dir": tmp_path / "data",
        "etl_root": tmp_path / "root",
        "master_key_path": tmp_path / "master.key",
    }
    with started(certificates, **settings) as node:
        node.root.call("PUT", "/admin/databases?name=plain", {"DatabaseName": "plain"}, 201)
        node.root.call("POST", "/admin/secrets?name=vault", b"A" * 43 + b"=", 201)
        node.root.call("PUT", "/admin/databases?name=vault", {"DatabaseName": "vault", "Encrypted": True}, 201)
        admin = node.user(plain="Admin", vault="Admin")
        string = {"Type": "Sql", "Name": "c", "ConnectionString": "sqlite:///link/outside.db"}
        secret = {"Type": "Sql", "Name": "secret", "ConnectionString": "postgresql://app:hunter2@unused/x"}
        transforms = [{"Name": "s", "ApplyToAllDocuments": True, "Script": COPY}]
        task = {"EtlType": "Sql", "Name": "t", "ConnectionStringName": "c", "Transforms": transforms}
        task["SqlTables"] = [{"TableName": "t", "DocumentIdColumn": "id"}]
        for name in ("plain", "vault"):
            node.root.call("PUT", f"/databases/{name}/docs?id=a", {}, 201)
            node.root.call("PUT", f"/databases/{name}/admin/connection-strings", string)

        admin.refusal("PUT", "/databases/plain/admin/connection-strings", string)
        trial = {"DocumentId": "a", "Configuration": task, "Connection": string, "PerformRolledBackTransaction": True}
        admin.refusal("POST", "/databases/plain/admin/etl/sql/test", trial)
        assert "outside Etl.LocalRootPath" in admin.call("PUT", "/databases/plain/admin/etl", task, 400)["Message"]
        (tmp_path / "root/link").unlink()
        admin.call("PUT", "/databases/plain/admin/etl", task | {"Disabled": True})
        (tmp_path / "root/link").symlink_to(tmp_path)
        admin.call("POST", "/databases/plain/admin/tasks/state?taskName=t&type=SqlEtl&disable=false")
        wait_until(lambda: "outside Etl.LocalRootPath" in str(admin.call("GET", "/databases/plain/etl/stats")))
        assert not (tmp_path / "outside.db").exists()

        node.root.call("PUT", "/databases/plain/admin/connection-strings", secret)
        admin.call(
            "PUT",
            "/databases/plain/admin/etl",
            task | {"Name": "u", "ConnectionStringName": "secret", "Disabled": True},
        )
        shown = [
            admin.call("GET", f"/databases/plain/{route}")
            for route in ("tasks", "etl/stats", "admin/connection-strings")
        ]
        assert "hunter2" not in json.dumps(shown) and "postgresql://" in json.dumps(shown)

        (tmp_path / "root/link").unlink()
        assert "not reached by verified TLS" in admin.call("PUT", "/databases/vault/admin/etl", task, 400)["Message"]
        admin.refusal("PUT", "/databases/vault/admin/etl", task | {"AllowEtlOnNonEncryptedChannel": True})
        node.root.call("PUT", "/databases/vault/admin/etl", task | {"AllowEtlOnNonEncryptedChannel": True})


def test_the_command_keeps_the_tables_of_a_task_those_of_its_script(db, table):
    def run(subcommand, script, *words):
        return CliRunner().invoke(command, [subcommand, db.url, "task", "--script", "-", *words], input=script)

    table.execute("CREATE TABLE u (document text, n integer)")
    assert "loads to (t), got 'ts'" in run("create", COPY, "--to", table.url, "--table", "ts:id").output
    assert run("create", COPY, "--to", table.url).exit_code == 0
    assert run("update", f"{COPY}; loadTou({{ n: 2 }})", "--table", "u:document", "--keep-position").exit_code == 0
    db.put("orders/1", N=1)
    wait_until(lambda: table.execute("SELECT * FROM u") == [("orders/1", 2)])
    assert numbers(table) == [1]


def test_documents_wait_while_the_script_library_is_unusable(db, sqlite, monkeypatch):
    def fail():
        raise ImportError("quickjs-ng lacks what JavaScript needs")

    sqlite.execute("CREATE TABLE Orders (Id TEXT, City TEXT)")
    db.define_sql(sqlite.url, "loadToOrders({ City: this.City.replace(/O/, 'o') })", "Orders")
    db.settle()
    with monkeypatch.context() as patch:
        patch.setattr("pynori.js.worker.ScriptWorker.is_alive", False)  # so that a new child is needed
        patch.setattr("pynori.js.worker.load_engine", fail)
        db.put("orders/1", City="Oslo")
        assert "quickjs-ng" in db.error()
    wait_until(lambda: sqlite.execute("SELECT City FROM Orders") == [("oslo",)])
    assert db.failures() == {}
