"""`pynori etl verify` names what differs between a source and its target, and repairs only what is the task's.

Most tests let a task catch up (`db.settle`), tamper with the target, and compare the report with the tampering.
"""

import asyncio
import contextlib
import itertools
import json
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cdc import pgoutput
from pynori.cli.etl import command
from pynori.client.http import RequestFailed
from pynori.server.tasks.etl.script_pipeline import ScriptPipeline
from pynori.verify import captured, outgoing, tables
from tests.cdc.sinks import Target, child, root
from tests.etl.conftest import Db
from tests.system.scenarios.scenario import Scenario
from tests.waiting import wait_until

COPY = "loadTot({ n: this.n })"
ORDERS = """
if (!this.draft) loadToorders({ price: this.price, ratio: this.price, code: 'ab', at: '2024-03-01T01:00:00.7+09:00' });
for (const n of this.lines) loadTo('items', n % 2 ? { n } : { n, note: { even: true } });
"""


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    """Shorten the polling intervals and the pages of the comparison, so that a few rows span several pages."""
    monkeypatch.setattr(limits, "BACKUP_POLL_MS", 10)
    monkeypatch.setattr(limits, "CDC_IDLE_CONFIRM_PERIOD_MS", 100)
    monkeypatch.setattr("pynori.cdc.streaming._IDLE_TICK_MS", 200)
    for module, name in ((outgoing, "PAGE_ITEMS"), (tables, "PAGE_ITEMS"), (captured, "PAGE_ROWS")):
        monkeypatch.setattr(module, name, 7)
    monkeypatch.setattr(outgoing, "_FIRST_PAGE_ITEMS", 3)
    monkeypatch.setattr(captured, "_FIRST_PAGE_ROWS", 3)


@pytest.fixture(params=["postgresql", "mariadb", "sqlite"])
def sql(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def sink(db, postgresql):
    return Target(db.server_url, db.name, postgresql)


def verify(db, *words, name="task"):
    """Return the report, with the exit code and the differences by id."""
    result = CliRunner().invoke(command, ["verify", db.url, name, "--json", *words], catch_exceptions=False)
    assert result.stdout, result.output
    report = json.loads(result.stdout)
    assert result.exit_code == {"Equal": 0, "Different": 7, "Incomplete": 8}[report["Outcome"]]
    return report | {"ById": {difference["Id"]: difference for difference in report["Differences"]}}


def found(report):
    """Return the differences of a report as "kind: detail" by id."""
    return {id: f"{difference['Kind']}: {difference['Detail']}" for id, difference in report["ById"].items()}


def unrepaired(report):
    """Return the reason for each difference that was not repaired, by id."""
    return {id: difference["Reason"] for id, difference in report["ById"].items() if not difference["IsRepaired"]}


def switch(db, task, on):
    """Enable or disable a SQL ETL task."""
    db.call("POST", "/admin/tasks/state", key=task["TaskId"], type="SqlEtl", disable=str(not on).lower())


@contextlib.contextmanager
def repeating(step):
    """Call a function with 0, 1, 2 and so on, in a thread. Yields a list of the numbers that are done."""
    ended = threading.Event()
    done = []

    def repeat():
        for number in itertools.count():
            step(number)
            done.append(number)
            if ended.wait(0.005):
                return

    with ThreadPoolExecutor(1) as pool:
        repeated = pool.submit(repeat)
        try:
            yield done
        finally:
            ended.set()
            repeated.result()


def verify_during(steps, db, name="task"):
    """Return the reports of verifications, up to the first one during which a whole step of `repeating` has run."""
    reports = []

    def overlaps():
        count = len(steps)
        reports.append(verify(db, name=name))
        return len(steps) > count + 1

    wait_until(overlaps)
    return reports


def test_a_script_that_would_write_to_the_source_of_its_own_collection_is_stopped(db, sink, postgresql):
    postgresql.execute("CREATE TABLE t (id int PRIMARY KEY, doc text, n int); INSERT INTO t VALUES (1, 'T/1', 1)")
    sink.define(root("t", "id n"))
    sink.becomes(lambda: list(sink.documents("T/")), ["1"])
    tables = [{"TableName": "t", "DocumentIdColumn": "doc"}]
    string = {"Type": "Sql", "ConnectionString": postgresql.url}
    db.define(string, "if (this.edited) loadTot({ n: this.n })", ["T"], name="back", SqlTables=tables, replace=True)
    assert "each would overwrite the other's changes" in db.error("back")
    assert postgresql.execute("SELECT n FROM t") == [(1,)]

    postgresql.execute("CREATE SCHEMA reports; CREATE TABLE reports.t (doc text, n int)")
    separator = "&" if "?" in postgresql.url else "?"
    string = {"Type": "Sql", "ConnectionString": f"{postgresql.url}{separator}options=-csearch_path%3Dreports"}
    db.define(string, "loadTot({ n: this.n })", ["T"], name="reports", SqlTables=tables, replace=True)
    db.settle("reports")
    assert postgresql.execute("SELECT n FROM reports.t") == [(1,)]


# ---- SQL targets


def test_rows_that_a_repair_removes_by_a_cascade_are_reported(db, sql):
    sql.execute("CREATE TABLE t (id varchar(40) PRIMARY KEY, up varchar(40) REFERENCES t (id) ON DELETE CASCADE)")
    sql.execute("INSERT INTO t VALUES ('stranger', NULL)")
    db.put("orders/1", up="stranger")
    url = f"{sql.url}?foreign_keys=on" if sql.url.startswith("sqlite") else sql.url
    db.define_sql(url, "loadTot({ up: this.up })", "t", replace=True)
    db.settle()
    report = verify(db, "--repair", "--unknown", "delete", "--wait", "1")
    assert report["ById"]["stranger"]["IsRepaired"]
    assert (report["Outcome"], list(unrepaired(report))) == ("Different", ["orders/1"])


def test_rows_are_compared_as_the_target_converts_them_and_repaired(db, sql):
    stamp = "datetime" if sql.url.startswith("mysql") else "timestamp"
    sql.execute(
        "CREATE TABLE orders (id varchar(50) PRIMARY KEY, price numeric(10, 2), ratio float(24), code char(5), "
        f"at {stamp}, own integer DEFAULT 7)"
    )
    sql.execute("CREATE TABLE items (id varchar(50), n integer, note varchar(50) DEFAULT 'none')")
    db.put_all({f"orders/{n}": {"price": 1_234_567.891 + n, "lines": [1, 2, 2], "draft": n == 5} for n in range(30)})
    db.define_sql(sql.url, ORDERS, "orders", "items", owns_all=True)
    db.delete("orders/29")
    db.settle()
    sql.execute("UPDATE orders SET own = 8")
    report = verify(db)
    assert (report["Outcome"], report["Checked"], report["Differences"]) == ("Equal", 29, [])

    sql.execute("DELETE FROM orders WHERE id = 'orders/1'")
    sql.execute("UPDATE orders SET code = 'AB' WHERE id = 'orders/2'")
    sql.execute("UPDATE orders SET ratio = ratio + 0.125 WHERE id = 'orders/3'")
    sql.execute("INSERT INTO items (id, n) VALUES ('orders/4', 1), ('orders/29', 1), ('theirs/1', 1), (NULL, 1)")
    sql.execute("INSERT INTO orders (id) VALUES ('orders/5'), ('orders/29')")
    sql.execute("UPDATE items SET note = NULL WHERE id = 'orders/6' AND n = 2")
    expected = {
        "orders/1": "Missing: 1 row in orders",
        "orders/2": "Different: orders (code)",
        "orders/3": "Different: orders (ratio)",
        "orders/4": "Extra: 1 row in items",
        "orders/5": "Extra: 1 row in orders",
        "orders/6": "Different: items (note)",
        "orders/29": "Extra: rows in orders, items",
        "theirs/1": "Extra: rows in items",
    }
    assert found(verify(db)) == expected
    limited = verify(db, "--limit=1", "--ignore=CODE", "--unknown=ignore")
    assert (len(limited["Differences"]), sum(limited["Counts"].values())) == (1, 6)

    misspelt = CliRunner().invoke(command, ["verify", db.url, "task", "--repair", "--ignore=cod"])
    assert misspelt.exit_code and "cannot ignore 'cod'" in misspelt.output

    report = verify(db, "--repair")
    assert (found(report), list(unrepaired(report)), report["Repaired"]) == (expected, ["theirs/1"], 7)
    assert verify(db, "--repair", "--unknown=delete")["Outcome"] == "Equal"
    assert sql.execute("SELECT count(*) FROM items")[0][0] == 29 * 3 + 1


def test_equal_rows_of_mariadb_are_compared_by_their_hashes(db, mariadb, monkeypatch):
    mariadb.execute("CREATE TABLE t (id varchar(9), n float, s text CHARACTER SET latin1, j json, b bit(3), z text)")
    db.put("a/1", n=0.1)
    db.define_sql(mariadb.url, "loadTot({ n: this.n, s: 'é', j: [1], b: 5, z: null })", "t")
    db.settle()
    with monkeypatch.context() as patched:
        patched.delattr("pynori.verify.readers.Reader.converted")
        assert verify(db)["Outcome"] == "Equal"
    mariadb.execute("UPDATE t SET z = 'NULL'")
    assert found(verify(db)) == {"a/1": "Different: t (z)"}


def test_an_id_that_the_collation_takes_for_another_is_extra(db, sql):
    sql.execute("CREATE TABLE t (id varchar(50), n integer)")
    db.put_all({f"e/{n}": {"n": n} for n in range(9)})
    db.define_sql(sql.url, COPY, "t")
    db.settle()
    sql.execute("INSERT INTO t VALUES " + ", ".join(f"('é/{n}', {n})" for n in range(9)) + ", ('E/1', 1)")
    assert len(verify(db, "--repair", "--unknown=delete")["Differences"]) == 10
    assert sorted(sql.execute("SELECT * FROM t")) == [(f"e/{n}", n) for n in range(9)]


def test_a_repair_spares_other_tasks_and_repeats_no_inserted_rows(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    sqlite.execute("INSERT INTO t VALUES ('', 0), (?, 0)", ["x" * 600])
    sqlite.execute("CREATE TABLE log (id text, n integer)")
    db.put_all({"orders/1": {"n": 1}, "orders/2": {"n": 2}})
    db.put("quotes/1", "Quotes", n=3)
    db.define_sql(sqlite.url, COPY, "t", replace=True)
    db.define_sql(sqlite.url, COPY, "t", name="quotes", collections=["Quotes"], replace=True)
    db.define_sql(
        sqlite.url,
        "loadTolog({ n: this.n }); loadTolog({ n: 0 })",
        "log",
        name="log",
        is_insert_only=True,
        replace=True,
    )
    for name in ("task", "quotes", "log"):
        db.settle(name)
    assert verify(db, "--repair", "--unknown=ignore")["Differences"] == []
    assert list(verify(db, "--repair", "--unknown=delete")["ById"]) == ["", "x" * 600]
    assert sqlite.execute("SELECT sum(n), count(*) FROM t") == [(6, 3)]
    sqlite.execute("DELETE FROM log WHERE id = 'orders/1' OR n = 2")
    sqlite.execute("INSERT INTO log VALUES ('orders/7', 7)")
    report = verify(db, "--repair", "--unknown=delete", name="log")
    assert report["Repaired"] == 1 and "would be repeated" in unrepaired(report)["orders/2"]
    rows = [("orders/1", 0), ("orders/1", 1), ("orders/2", 0), ("orders/7", 7)]
    assert sqlite.execute("SELECT * FROM log ORDER BY 1, 2") == rows


def test_a_repair_keeps_the_rows_of_ids_that_their_column_changes(db, sql):
    sql.execute("CREATE TABLE t (id integer, n integer)")
    db.put_all({"007": {"n": 1}, "008": {"n": 2}})
    db.define_sql(sql.url, COPY, "t")
    db.settle()
    sql.execute("INSERT INTO t VALUES (7, 1), (8, 2)")  # as earlier releases have written them
    report = verify(db, "--repair", "--unknown=delete")
    assert report["Outcome"] == "Incomplete" and "changes ids" in unrepaired(report)["7"]
    assert sorted(sql.execute("SELECT * FROM t")) == [(7, 1), (8, 2)]


def test_a_repair_spares_a_task_that_spells_the_address_otherwise(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.put("quotes/1", "Quotes", n=2)
    db.put("people/1", "People")
    db.define_sql(sqlite.url, COPY, "t", replace=True)
    db.define_sql("/./".join(sqlite.url.rsplit("/", 1)), COPY, "t", name="quotes", collections=["Quotes"], replace=True)
    db.settle("quotes")
    sqlite.execute("INSERT INTO t VALUES ('people/1', 1)")
    assert "another script" in unrepaired(verify(db, "--repair", "--unknown=delete"))["quotes/1"]
    assert sqlite.execute("SELECT * FROM t") == [("quotes/1", 2)]


def test_the_row_of_a_deleted_document_is_extra_beside_another_task(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.put("orders/1", n=1)
    db.define_sql(sqlite.url, COPY, "t", replace=True)
    db.define_sql(sqlite.url, COPY, "t", name="old", Disabled=True, replace=True)
    db.delete("orders/1")
    db.settle()
    sqlite.execute("INSERT INTO t VALUES ('orders/1', 1)")
    assert found(verify(db)) == {"orders/1": "Extra: rows in t"}


@pytest.mark.parametrize(
    "script",
    [
        "loadTot(this)",
        "const row = { name: this.name }; if (this.phone) row.phone = this.phone; if (this.n) row.n = this.n;"
        " if (this.tier) row.tier = this.tier; if (this.at) row.at = this.at; loadTot(row)",
    ],
)
def test_a_value_that_the_source_has_erased_is_not_equal(db, sql, script):
    sql.execute(
        "CREATE TABLE t (id varchar(40) PRIMARY KEY, name text, phone text, n decimal(5, 2) DEFAULT -1,"
        " tier varchar(20) NOT NULL DEFAULT 'it''s 5%', at timestamp NULL DEFAULT CURRENT_TIMESTAMP)"
    )
    db.put_all({f"orders/{number}": {"name": "a", "phone": "123", "n": 2, "tier": "gold"} for number in (1, 2, 3)})
    db.define_sql(sql.url, script, "t", owns_all=True)
    db.settle()
    db.put_all({"orders/1": {"name": "a"}, "orders/2": {"name": "a"}})
    db.settle()
    sql.execute("UPDATE t SET at = '2020-01-01 00:00:00'")
    report = verify(db)
    assert report["Outcome"] == "Equal" and "constant default: t.at." in report["Notes"][0]
    sql.execute("UPDATE t SET phone = '123' WHERE id = 'orders/1'")
    sql.execute("UPDATE t SET tier = 'gold', n = 2 WHERE id = 'orders/2'")
    assert list(found(verify(db, "--ignore", "phone"))) == ["orders/2"]
    report = verify(db, "--repair")
    assert found(report) == {"orders/1": "Different: t (phone)", "orders/2": "Different: t (n, tier)"}
    assert report["Outcome"] == "Equal"
    assert sql.execute("SELECT phone, tier FROM t WHERE id <> 'orders/3'") == [(None, "it's 5%")] * 2


def test_columns_that_a_replaced_row_loses_are_not_equal(db, sql):
    sql.execute(
        "CREATE TABLE t (id varchar(40), n integer, phone text, tier varchar(20) DEFAULT 'new',"
        " twice integer GENERATED ALWAYS AS (n * 2) STORED, at timestamp NULL DEFAULT CURRENT_TIMESTAMP)"
    )
    db.put_all({f"orders/{number}": {"n": number} for number in (1, 2, 3)})
    db.define_sql(sql.url, COPY, "t", owns_all=True)
    db.settle()
    report = verify(db)
    assert report["Outcome"] == "Equal" and "constant default: t.at" in report["Notes"][0]
    sql.execute("UPDATE t SET phone = '123', tier = 'gold' WHERE id = 'orders/2'")
    report = verify(db, "--repair")
    assert found(report) == {"orders/2": "Different: t (phone, tier)"} and report["Outcome"] == "Equal"
    assert sql.execute("SELECT DISTINCT phone, tier FROM t") == [(None, "new")]


def test_only_the_replaced_rows_of_a_table_count_as_reset(db, sql):
    serial = {"sqlite": "integer", "postgresql": "integer GENERATED BY DEFAULT AS IDENTITY"}
    number = serial.get(sql.url.partition(":")[0], "integer AUTO_INCREMENT")
    sql.execute(f"CREATE TABLE t (number {number} PRIMARY KEY, id varchar(40), n integer, phone text)")
    sql.execute("CREATE TABLE children (parent integer, FOREIGN KEY (parent) REFERENCES t (number))")
    db.put_all({"orders/1": {"lines": [1]}, "orders/2": {"lines": [1, 2]}})
    db.define_sql(sql.url, "for (const n of this.lines) loadTot({ n })", "t", owns_all=True)
    db.settle()
    report = verify(db)
    assert report["Outcome"] == "Equal" and "constant default: t.number." in report["Notes"][0]
    sql.execute("UPDATE t SET phone = '123'")
    assert found(verify(db)) == {"orders/2": "Different: t (phone)"}
    db.put_all({"orders/1": {"lines": [3]}, "orders/2": {"lines": [3, 4]}})
    db.settle()
    assert sql.execute("SELECT id FROM t WHERE phone = '123'") == [("orders/1",)]


def test_a_column_that_a_trigger_fills_in_a_replaced_row_is_named_in_a_note(db, sql):
    sql.execute("CREATE TABLE t (id varchar(40), n integer, mark integer)")
    triggers = {
        "sqlite": "CREATE TRIGGER fill AFTER INSERT ON t BEGIN UPDATE t SET mark = 1; END",
        "postgresql": "CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql"
        " AS 'BEGIN NEW.mark = 1; RETURN NEW; END';"
        " CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fill()",
    }
    in_mysql = "CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW SET NEW.mark = 1"
    sql.execute(triggers.get(sql.url.partition(":")[0], in_mysql))
    db.put_all({"orders/1": {"n": 1}})
    db.define_sql(sql.url, COPY, "t", owns_all=True)
    db.settle()
    report = verify(db)
    assert report["Outcome"] == "Equal" and "constant default: t.mark." in report["Notes"][0]


def test_random_values_of_crypto_make_no_difference_but_a_digest_does(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, uuid text, salt text, coin integer, day text, hash text, Rare text)")
    db.put_all({f"orders/{number}": {"name": "a"} for number in range(20)})
    script = """const coin = crypto.getRandomValues(new Uint8Array(1))[0] & 1;
        const row = { uuid: crypto.randomUUID(), salt: crypto.getRandomValuesBase64(8), coin, day: Date(0),
            hash: crypto.digest('SHA-256', this.name) };
        if (coin) row.rare = 'yes';
        loadTot(row)"""
    db.define_sql(sqlite.url, script, "t")
    db.settle()
    sqlite.execute("UPDATE t SET hash = 'x' WHERE id = 'orders/7'")
    report = verify(db)
    assert found(report) == {"orders/7": "Different: t (hash)"}
    assert "t.coin, t.day, t.rare, t.salt, t.uuid." in report["Notes"][0]


def test_a_volatile_value_is_left_out_only_for_its_document(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.put_all({"orders/1": {"n": 1}, "orders/2": {}, "orders/3": {"n": 3}})
    db.define_sql(sqlite.url, "loadTot({ n: this.n ?? Date.now() })", "t")
    db.settle()
    sqlite.execute("UPDATE t SET n = 99 WHERE id <> 'orders/3'")
    assert found(verify(db)) == {"orders/1": "Different: t (n)"}


def test_the_clock_and_random_numbers_make_no_difference_but_a_loaded_document_does(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, at text, day integer, dice real, born text, name text)")
    db.put("people/1", "People", name="Ann")
    db.put_all({"orders/1": {}, "orders/2": {"sampled": True}})
    script = """if (!this.sampled || Math.random() < 0.5) loadTot({
        at: new Date(), day: Math.floor(Date.now() / 864e5), dice: Math.random(), born: new Date(2000, 1, 1),
        name: load('people/1').name })"""
    db.define_sql(sqlite.url, script, "t")
    db.settle()
    report = verify(db)
    assert (report["Outcome"], found(report)) == ("Incomplete", {"orders/2": "Unverified: not compared"})
    assert "t.at, t.day, t.dice." in report["Notes"][0]
    db.delete("orders/2")
    db.put("people/1", "People", name="Bo")
    report = verify(db, "--repair")
    assert (report["Outcome"], found(report)) == ("Equal", {"orders/1": "Different: t (name)"})
    assert sqlite.execute("SELECT name, at > '2026', dice > 0 FROM t") == [("Bo", 1, 1)]


def test_failed_documents_are_named_and_a_refused_repair_does_not_stop_the_task(db, postgresql):
    postgresql.execute("CREATE TABLE t (id text, n integer CHECK (n > 0))")
    db.put_all({"a/1": {"n": "x"}, "a/2": {"n": -1}, "a/3": {}, "a/4": {"n": 4}})
    db.define_sql(postgresql.url, f"if (!this.n) throw new Error('no n'); {COPY}", "t")
    db.settle()
    report = verify(db)
    assert {id: difference["Kind"] for id, difference in report["ById"].items()} == {
        "a/1": "Failed",
        "a/2": "Missing",
        "a/3": "Failed",
    }
    assert "check constraint" in found(report)["a/2"] and "no n" in found(report)["a/3"]
    db.retry(discard="true")
    wait_until(lambda: not db.failures())
    assert "check constraint" in unrepaired(verify(db, "--repair"))["a/2"]
    assert not db.failures()


def test_a_task_that_is_behind_leaves_its_changes_unverified(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.put_all({"a/1": {"n": 1}, "a/2": {"n": 2}})
    task = db.define_sql(sqlite.url, COPY, "t")
    db.settle()
    switch(db, task, on=False)
    assert verify(db)["Outcome"] == "Equal"
    sqlite.execute("UPDATE t SET n = 0 WHERE id = 'a/1'")
    assert unrepaired(verify(db, "--repair")) == {"a/1": "the task is disabled"}
    db.put("a/1", n=3)
    result = CliRunner().invoke(command, ["verify", db.url, "task"])
    assert (result.exit_code, result.stdout.splitlines()) == (
        8,
        [
            "unverified  a/1  seems different: t (n)  [the task is disabled]",
            "incomplete: 2 checked, 1 unverified; the task is disabled",
        ],
    )

    with contextlib.closing(write_lock(sqlite)):
        switch(db, task, on=True)
        assert verify(db, "--wait=0")["Obstacles"] == ["the task has not caught up within 0 seconds"]
        id = db.call("POST", "/admin/etl/verify", configurationName="task")["OperationId"]
        assert CliRunner().invoke(command, ["verify", db.url, "task"]).exit_code == 6
        db.call("POST", "/operations/kill", id=id)
        wait_until(lambda: db.call("GET", "/operations/state", id=id)["Status"] == "Canceled")
    assert verify(db)["Outcome"] == "Equal"


def write_lock(sqlite):
    """Return a connection that keeps writers out until it is closed."""
    connection = sqlite3.connect(sqlite.path, timeout=30, isolation_level=None)
    connection.execute("BEGIN IMMEDIATE")
    return connection


def test_a_repair_does_not_depend_on_a_connection_that_the_target_has_ended(db, postgresql):
    postgresql.execute("CREATE TABLE t (id text, n integer)")
    db.put("a/1", n=1)
    db.define_sql(postgresql.url, COPY, "t")
    db.settle()
    others = "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
    postgresql.execute(f"DELETE FROM t; SELECT pg_terminate_backend(pid) {others}")
    assert verify(db, "--repair")["Outcome"] == "Equal"
    assert postgresql.execute("SELECT * FROM t") == [("a/1", 1)]


def test_a_repair_never_overwrites_a_newer_change(db, sqlite, monkeypatch):
    """The document changes, and the task sends that, just before the repair reaches the task."""
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    db.put("a/1", n=1)
    db.define_sql(sqlite.url, COPY, "t")
    db.settle()
    sqlite.execute("DELETE FROM t")
    resend = ScriptPipeline.resend

    async def resend_late(self, entries, etags, surrendered):
        await asyncio.to_thread(lambda: (db.put("a/1", n=2), db.settle()))
        return await resend(self, entries, etags, surrendered)

    monkeypatch.setattr(ScriptPipeline, "resend", resend_late)
    assert verify(db, "--repair")["Outcome"] == "Equal"
    assert sqlite.execute("SELECT n FROM t") == [(2,)]


def test_changes_in_flight_are_no_differences(db, postgresql):
    postgresql.execute("CREATE TABLE t (id text PRIMARY KEY, n integer)")
    db.put_all({f"a/{n}": {"n": 0} for n in range(20)})
    db.define_sql(postgresql.url, COPY, "t")
    db.settle()
    postgresql.execute("UPDATE t SET n = 5 WHERE id = 'a/9'")
    writer = Db(db.server_url, db.name, create=False)

    def change(n):
        writer.put(f"a/{n % 3}", n=n % 2) if n % 5 else writer.delete(f"a/{n % 3}")

    with writer.client, repeating(change) as steps:
        for _ in range(3):
            assert {tuple(report["ById"]) for report in verify_during(steps, db)} == {("a/9",)}


def test_a_child_that_waits_for_its_parent_is_in_flight(db, postgresql, monkeypatch):
    postgresql.execute("CREATE TABLE parents (n integer PRIMARY KEY)")
    postgresql.execute("CREATE TABLE t (id text, n int REFERENCES parents)")
    db.put("a/1", n=1)
    db.define_sql(postgresql.url, COPY, "t")
    wait_until(db.failures, ignore=(IndexError,))
    assert "foreign key" in found(verify(db, "--wait=0"))["a/1"]
    monkeypatch.setattr("pynori.verify.verification.RETRY_WAIT_MS", 60_000)
    parent = threading.Timer(0.3, postgresql.execute, ["INSERT INTO parents VALUES (1)"])
    parent.start()
    assert verify(db)["Outcome"] == "Equal"
    parent.join()


def test_a_missing_privilege_is_an_error_and_no_difference(db, postgresql):
    name = postgresql.name
    postgresql.execute(
        f"CREATE TABLE t (id text, n int); CREATE USER {name} PASSWORD 'x'; GRANT ALL ON t TO {name};"
        f"REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC"
    )
    db.put("a/1", n=1)
    db.define_sql(f"postgresql://{name}:x@127.0.0.1:{postgresql.server.port}/{name}", COPY, "t")
    result = CliRunner().invoke(command, ["verify", db.url, "task"])
    assert result.exit_code == 1 and "permission denied to create temporary tables" in result.output


def test_wrong_requests(db, tmp_path):
    db.define({"Type": "Olap", "LocalSettings": {"FolderPath": str(tmp_path)}}, "loadTot(noPartition(), {})")
    with pytest.raises(RequestFailed, match="only SQL targets"):
        db.call("POST", "/admin/etl/verify", configurationName="task")
    with pytest.raises(RequestFailed, match="Repiar"):
        db.call("POST", "/admin/etl/verify", {"Repiar": True}, configurationName="task")
    assert CliRunner().invoke(command, ["verify", db.url, "other"]).exit_code == 5
    db.define_sql(f"sqlite:///{tmp_path}/empty.db", COPY, "t", name="absent")
    result = CliRunner().invoke(command, ["verify", db.url, "absent"])
    assert result.exit_code == 1 and "there is no table 't'" in result.output


# ---- other databases


def define_copy(db, copy, script, **fields):
    db.define({"Type": "Raven", "Database": copy.name, "TopologyDiscoveryUrls": [copy.server_url]}, script, **fields)


def test_a_copy_of_documents(db, new_db):
    copy = new_db()
    db.put_all({f"orders/{n}": {"n": n, "on": True} for n in range(10)})
    db.put_text("orders/0", '{"price": 1.50, "n": 0, "@metadata": {"@collection": "Orders"}}')
    db.attach("orders/4", "a.txt", b"one")
    db.count("orders/5", "views", 1)
    define_copy(db, copy, None, replace=True)
    db.delete("orders/9")
    db.settle()
    copy.put("orders/0", n=0, price=1.5)
    copy.put("people/1", "People")
    assert verify(db)["Outcome"] == "Equal"

    copy.delete("orders/1")
    copy.put_all({"orders/2": {"n": 2, "on": 1}, "orders/3": {"n": 3, "on": True, "more": None}})
    copy.attach("orders/4", "a.txt", b"two")
    copy.count("orders/5", "views", 0, "Delete")
    copy.put_all({"orders/9": {}, "orders/77": {}})
    report = verify(db, "--repair")
    assert found(report) == {
        "orders/1": "Missing: document orders/1",
        "orders/2": "Different: document orders/2 (on)",
        "orders/3": "Different: document orders/3 (more)",
        "orders/4": "Different: document orders/4 (attachment a.txt)",
        "orders/5": "Different: document orders/5 (counter views)",
        "orders/9": "Extra: document orders/9",
        "orders/77": "Extra: document orders/77",
    }
    assert list(unrepaired(report)) == ["orders/77"]
    assert verify(db, "--repair", "--unknown=delete")["Outcome"] == "Equal"
    assert copy.documents() == db.documents() | {"people/1": {}}


def test_the_documents_that_a_script_derives(db, new_db):
    copy = new_db()
    db.put_all({f"orders/{n}": {"lines": [1, 2], "draft": n == 3} for n in range(6)})
    script = """if (!this.draft) loadToOrders({ at: Date.now() }); for (const n of this.lines) loadToLines({ n });
        function deleteDocumentsOfOrdersBehavior(id, deleted) { return !deleted || id !== 'orders/5' }"""
    define_copy(db, copy, script)
    db.settle()
    db.delete("orders/4")
    db.delete("orders/5")
    db.settle()
    before = copy.documents().keys()
    copy.put("lines/1", "Lines")
    assert verify(db)["Outcome"] == "Equal"
    copy.delete("orders/1/lines/2")
    copy.put("orders/3")
    copy.put_all({"orders/2/lines/7": {}, "orders/4/lines/1": {}, "orders/8/lines/1": {}}, "Lines")
    report = verify(db, "--repair", "--unknown=delete")
    assert report["Outcome"] == "Equal" and copy.documents().keys() == {*before, "lines/1"}
    assert sorted(report["ById"]) == [
        "orders/1",
        "orders/2/lines/7",
        "orders/3",
        "orders/4/lines/1",
        "orders/8/lines/1",
    ]


def test_a_repair_deletes_no_document_that_is_not_reported(db, new_db):
    copy = new_db()
    db.put("orders/1", lines=[1])
    db.put("quotes/1", "Quotes")
    define_copy(db, copy, "loadToOrders({}); for (const n of this.lines) loadToLines({ n })", owns_all=True)
    define_copy(db, copy, "loadToOrders({})", name="quotes", collections=["Quotes"], owns_all=True)
    db.settle()
    db.settle("quotes")
    copy.put("invoices/8", "Invoices")
    copy.put_all({"invoices/9/lines/summary": {}, "orders/1/lines/summary": {}}, "Notes")
    strays = ["invoices/8/lines/1", "invoices/9/lines/1", "orders/1/lines/2"]
    copy.put_all({id: {} for id in strays}, "Lines")
    before = copy.documents()
    reasons = unrepaired(verify(db, "--repair", "--unknown=delete"))
    assert [reasons[id].removeprefix("the task would also delete the document ") for id in strays] == [
        "invoices/8",
        "invoices/9/lines/summary",
        "orders/1/lines/summary",
    ]
    assert copy.documents() == before


# ---- CDC sinks

SHOP = """
create table orders (id int primary key, price numeric, scan bytea);
create table lines (id int primary key, order_id int, n int);
create table notes (code text, order_id int, line_id int, primary key (line_id, code));
insert into orders select n, 1.50, 'scan' from generate_series(1, 20) n;
insert into lines select n, (n + 1) / 2, n from generate_series(1, 42) n;
insert into notes values ('a/b', 1, 1), ('c', 6, 11)
"""
LINES = child("lines", "id n", "order_id", EmbeddedTables=[child("notes", "code", "line_id", "code", Type="Map")])


def patch(db, id, script):
    db.call("PATCH", "/docs", {"Patch": {"Script": script}}, id=id)


def test_a_cdc_sink(db, sink):
    sink.sql(SHOP)
    sink.define(root("orders", "id price scan:Attachment", EmbeddedTables=[LINES]))
    report = verify(db, name="legacy")
    assert (report["Outcome"], report["Checked"]) == ("Equal", 20)

    patch(db, "Orders/1", "this.own = 1; this.price = 1.5; this.lines.reverse()")
    db.put("Orders/summary", total=1)
    db.delete("Orders/2")
    patch(db, "Orders/3", "this.own = 3; this.price = 2; this.lines[0].n = 0")
    patch(db, "Orders/4", "this.lines.pop()")
    patch(db, "Orders/5", "this.lines.push({ id: 99 })")
    patch(db, "Orders/6", "this.lines.find(line => line.id == 11).notes = {}")
    db.attach("Orders/7", "scan", b"other")
    db.put_all({"Orders/50": {"id": 50}})
    report = verify(db, "--repair", name="legacy")
    assert found(report) == {
        "Orders/2": "Missing: the document",
        "Orders/3": "Different: price; lines/5/n",
        "Orders/4": "Missing: item lines/8",
        "Orders/5": "Extra: item lines/99",
        "Orders/6": "Missing: item lines/11/notes/c",
        "Orders/7": "Different: attachment scan",
        "Orders/50": "Extra: the document",
    }
    assert list(unrepaired(report)) == ["Orders/50"]
    assert verify(db, "--repair", "--unknown=delete", name="legacy")["Outcome"] == "Equal"
    assert sink.documents("Orders/")["3"]["own"] == 3 and "summary" in sink.documents("Orders/")

    def change(n):
        sink.sql(f"update orders set price = {n % 2} where id = 1")
        sink.sql("insert into orders values (60)" if n % 2 else "delete from orders where id = 60")

    with repeating(change) as steps:
        assert {report["Outcome"] for report in verify_during(steps, db, "legacy")} == {"Equal"}
    assert verify(db, name="legacy")["InFlight"] == 0
    sink.switch(on=False)
    assert verify(db, name="legacy")["Outcome"] == "Equal"
    sink.sql("update lines set n = 0 where id = 40")
    report = verify(db, name="legacy")
    assert (report["Outcome"], list(report["ById"])) == ("Incomplete", ["Orders/20"])


def test_a_repair_waits_for_a_cdc_sink_that_is_about_to_follow_its_source(db, sink, monkeypatch):
    is_repairing = threading.Event()
    plain_start, plain_repair = pgoutput.start, captured.CapturedComparison.repair

    def start(*arguments):
        is_repairing.wait(2)  # a verification first waits for the stream if another database has written to the WAL
        threading.Event().wait(0.2)
        plain_start(*arguments)

    def repair(*arguments):
        is_repairing.set()
        return plain_repair(*arguments)

    monkeypatch.setattr(pgoutput, "start", start)
    monkeypatch.setattr(captured.CapturedComparison, "repair", repair)
    sink.sql(SHOP)
    sink.define(root("orders", "id price"))
    wait_until(lambda: len(sink.documents("Orders/")) == 20)
    db.delete("Orders/2")
    report = verify(db, "--repair", name="legacy")
    assert (list(report["ById"]), unrepaired(report)) == (["Orders/2"], {})


def test_a_cdc_sink_with_scripts_and_keys_that_differ_in_case(db, sink):
    sink.sql(SHOP + "; create table tags (id text primary key); insert into tags values ('a'), ('A'), ('b')")
    lines = child("lines", "id n", "order_id", Patch="this.price += $row.n; this.count = this.lines.length")
    sink.define(
        root("orders", "id price", EmbeddedTables=[lines]), root("tags", "id", OnDelete={"IgnoreDeletes": True})
    )
    wait_until(lambda: "b" in sink.documents("Tags/"))
    sink.sql("delete from tags where id = 'b'")
    db.delete("Orders/1")
    patch(db, "Orders/2", "this.own = 1; this.lines.pop()")
    report = verify(db, "--repair", "--unknown=delete", name="legacy")
    assert {id: difference["Kind"] for id, difference in report["ById"].items()} == {
        "Orders/1": "Missing",
        "Orders/2": "Missing",
        "Tags/a": "Failed",
    }
    assert list(unrepaired(report)) == ["Orders/2", "Tags/a"] and sink.documents("Orders/")["2"]["own"] == 1
    assert report["Notes"] == [
        "Columns of public.orders that are not mapped to Orders, and so are not compared: scan.",
        "What the scripts of Orders write is not compared, including the mapped properties price.",
    ]


def test_keys_that_make_no_usual_id(db, sink):
    sink.sql("create table t (name text, until date, primary key (name, until))")
    sink.sql("insert into t values ('a', 'infinity'), ('a/b', '2024-03-01'), (repeat('x', 600), '2024-03-01')")
    sink.define(root("t", "name until", "name until"))
    wait_until(lambda: len(sink.documents("T/")) == 2)
    for id in sink.documents("T/"):
        db.delete(f"T/{id}")
    db.put("T/a/never")
    report = verify(db, "--repair", name="legacy")
    outcomes = {id[:4]: (difference["Kind"], difference["IsRepaired"]) for id, difference in report["ById"].items()}
    assert outcomes == {"T/a/": ("Unverified", False), "T/a\\": ("Missing", True), "T/xx": ("Failed", False)}


# ---- clusters


def test_any_node_leads_to_the_one_that_runs_the_task(sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer)")
    scenario = Scenario("verify")
    try:
        scenario.start(1, 2)
        scenario.create(1, "First")
        scenario.join(1, 2)
        scenario.create(1, "Shop", 2)
        db = Db(scenario.url(1), "Shop", create=False)
        with db.client:
            db.put("a/1", n=1)
            db.define_sql(sqlite.url, COPY, "t", MentorNode="B", PinToMentorNode=True)
            db.settle()
            sqlite.execute("DELETE FROM t")
            with pytest.raises(RequestFailed, match="node B runs the task"):
                db.call("POST", "/admin/etl/verify", configurationName="task")
            assert verify(db, "--repair")["Repaired"] == 1
    finally:
        scenario.end()
    assert not scenario.failures and sqlite.execute("SELECT * FROM t") == [("a/1", 1)]
