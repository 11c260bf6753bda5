"""SQL ETL does no harm to a schema with keys and references, and tells a bad value from an outage."""

import contextlib
from datetime import date, datetime

import pymysql
import pytest

from pynori import limits
from pynori.etl.definitions import Transform
from tests.waiting import wait_until

CUSTOMERS = "loadTocustomers({ name: this.Name })"
ORDERS = "loadToorders({ customer: this.Customer })"


@pytest.fixture(params=["postgresql", "mariadb", "sqlite"])
def sql(request):
    database = request.getfixturevalue(request.param)
    if request.param == "sqlite":
        database.url += "?foreign_keys=on"
    return database


def rows(sql, table, columns="*"):
    return sorted(sql.execute(f"SELECT {columns} FROM {table}"), key=str)


def create_shop(sql, action="", name="varchar(20)"):
    sql.execute(f"CREATE TABLE customers (id varchar(20) PRIMARY KEY, name {name}, note varchar(20))")
    sql.execute(
        "CREATE TABLE orders (id varchar(20) PRIMARY KEY, customer varchar(20), "
        f"FOREIGN KEY (customer) REFERENCES customers (id) {action})"
    )


def test_a_changed_row_keeps_its_children_and_the_columns_of_the_target(db, sql):
    create_shop(sql, "ON DELETE CASCADE")
    db.put_all({"c/1": {"Name": "Ann"}, "c/2": {"Name": "Bob"}, "c/3": {"Name": "Cy"}}, "Customers")
    script = "if (this.Name) loadTocustomers({ name: this.Name }); else loadTocustomers({})"
    db.define_sql(sql.url, script, "customers", collections=["Customers", "Former"])
    db.settle()
    sql.execute("INSERT INTO orders VALUES ('o/1', 'c/1'), ('o/2', 'c/2'), ('o/3', 'c/3')")
    sql.execute("UPDATE customers SET note = 'legacy'")
    moved = {"Type": "PUT", "Id": "c/3", "Document": {"Name": "Cyd", "@metadata": {"@collection": "Former"}}}
    db.batch({"Type": "DELETE", "Id": "c/3"}, moved)
    db.put_all({"c/1": {"Name": 'A"n\\na'}, "c/2": {}}, "Customers")
    db.settle()
    assert rows(sql, "customers") == [("c/1", 'A"n\\na', "legacy"), ("c/2", None, "legacy"), ("c/3", "Cyd", "legacy")]
    assert len(rows(sql, "orders")) == 3
    db.delete("c/1")
    db.settle()
    assert rows(sql, "orders", "id") == [("o/2",), ("o/3",)] and not db.failures()


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("loadTot({ a: this.note })", False),
        ("loadTo('t', { notes: 1 })", False),
        ("loadTot({ 'Note': 1 })", True),
        ("const note = 1; loadTot({ note })", True),
        ("loadTou({ note: 1 }); loadTot({ a: '}' }); loadTou(this)", False),
        ("loadTot({ a: { b: '}' }, note: 1 })", True),
        ("loadTot(this)", True),
        ("loadTo('t', row)", True),
        ("var row = { a: 1 }; if (this.b) row.b = 1; loadTot(row)", False),
        ("var row = { note: 1 }; loadTot(row)", True),
        ("var row = {}; if (this.b) row.Note = 1; loadTo('t', row)", True),
        ("var row = {}; row[this.name] = 1; loadTot(row)", True),
        ("var row = {}; Object.assign(row, this); loadTot(row)", True),
        ("var row = {}; row = this.Address; loadTot(row)", True),
        ("loadTot({ ...this })", True),
        ("loadTot({ [name]: 1 })", True),
    ],
)
def test_the_columns_that_a_script_may_load(script, expected):
    assert Transform("s", (), script).may_load("t", "note") == expected


def test_rows_without_a_unique_id_are_matched_by_a_key_or_left_alone(db, sql):
    sql.execute("CREATE TABLE parts (id varchar(20), code int PRIMARY KEY, n int)")
    sql.execute("CREATE TABLE bare (id varchar(20), code int UNIQUE, n int)")
    sql.execute(
        "CREATE TABLE uses (part int, other int, FOREIGN KEY (part) REFERENCES parts (code) ON DELETE CASCADE, "
        "FOREIGN KEY (other) REFERENCES bare (code) ON DELETE SET NULL)"
    )
    script = (
        "for (const [code, n] of this.Parts) loadToparts({ code, n }); for (const n of this.Bare) loadTobare({ n })"
    )
    db.put_all({"a": {"Parts": [[1, 1], [2, 2]], "Bare": [1]}, "b": {"Parts": [], "Bare": [2, 3]}})
    db.define_sql(sql.url, script, "parts", "bare")
    db.settle()
    sql.execute("UPDATE bare SET code = n")
    sql.execute("INSERT INTO uses VALUES (1, 1), (1, 2), (2, 1)")
    db.put_all({"a": {"Parts": [[1, 10], [3, 30]], "Bare": [10]}, "b": {"Parts": [], "Bare": [20, 30]}})
    db.settle()
    assert rows(sql, "parts") == [("a", 1, 10), ("a", 3, 30)]
    assert rows(sql, "bare") == [("a", 1, 10), ("b", 2, 2), ("b", 3, 3)]
    assert rows(sql, "uses") == [(1, 1), (1, 2)]
    assert list(db.failures()) == ["b"] and "would delete or change rows of" in db.failures()["b"]


def test_the_only_row_of_a_document_stays_when_its_unique_key_changes(db, sqlite):
    sqlite.execute("CREATE TABLE customers (number integer PRIMARY KEY, id text, name text UNIQUE)")
    sqlite.execute("CREATE TABLE orders (customer integer REFERENCES customers ON DELETE CASCADE)")
    db.put("c/1", Name="Ann")
    db.define_sql(f"{sqlite.url}?foreign_keys=on", CUSTOMERS, "customers")
    db.settle()
    sqlite.execute("INSERT INTO orders VALUES (1)")
    db.put("c/1", Name="Anna")
    db.settle()
    assert rows(sqlite, "customers, orders") == [(1, "c/1", "Anna", 1)]


def test_tables_are_written_in_the_order_of_their_foreign_keys(db, sql):
    create_shop(sql)
    db.put("c/1", Name="Ann", Customer="c/1")
    db.define_sql(sql.url, f"{ORDERS}; {CUSTOMERS}", "orders", "customers")
    db.settle()
    assert rows(sql, "orders") == [("c/1", "c/1")]
    db.delete("c/1")
    db.settle()
    assert rows(sql, "customers") == [] and not db.failures()


def test_a_child_waits_for_its_parent_and_a_parent_for_the_deletion_of_its_child(db, sql, monkeypatch):
    monkeypatch.setattr(limits, "ETL_FAILURES_MAX", 2)
    create_shop(sql)
    db.put_all({f"o/{n}": {"Customer": "c/1"} for n in range(4)})
    db.define_sql(sql.url, ORDERS, "orders", MaxFailedDocuments=2)
    db.define_sql(sql.url, CUSTOMERS, "customers", name="parents", collections=["Customers"])
    wait_until(lambda: db.stats()["State"] == "Stopped")
    assert [failure["IsWaiting"] for failure in db.stats()["FailedDocuments"]] == [True] * 3
    db.put("o/0", Customer="c/2")
    db.put_all({"c/1": {}, "c/2": {}}, "Customers")
    expected = [("o/0", "c/2"), ("o/1", "c/1"), ("o/2", "c/1"), ("o/3", "c/1")]
    wait_until(lambda: rows(sql, "orders") == expected and not db.failures())

    db.delete("c/2")
    wait_until(lambda: db.failures("parents"))
    db.delete("o/0")
    wait_until(lambda: rows(sql, "customers", "id") == [("c/1",)] and not db.failures("parents"))


def test_waiting_children_do_not_stop_the_script_that_brings_their_parent(db, sqlite):
    sqlite.execute("CREATE TABLE staff (id text PRIMARY KEY, boss text REFERENCES staff)")
    db.put_all({f"e/{n}": {"Boss": "chief"} for n in range(7)})
    db.define_sql(f"{sqlite.url}?foreign_keys=on", "loadTostaff({ boss: this.Boss })", "staff", MaxFailedDocuments=2)
    db.settle()
    assert len(db.failures()) == 7
    db.put("chief")
    wait_until(lambda: len(rows(sqlite, "staff")) == 8 and not db.failures())


@pytest.mark.parametrize("name", ["varchar(9) UNIQUE", "varchar(9) NOT NULL UNIQUE"])
def test_documents_exchange_unique_values_around_bad_ones(db, sql, name):
    create_shop(sql, "ON DELETE CASCADE", f"{name} CHECK (name <> 'bad')")
    db.put_all({id: {"Name": id} for id in "abcde"}, "Customers")
    db.define_sql(sql.url, CUSTOMERS, "customers", collections=["Customers"], MaxFailedDocuments=2)
    db.settle()
    sql.execute("INSERT INTO orders VALUES ('o/1', 'a')")
    db.put_all({id: {"Name": name} for id, name in {"a": "d", "b": "bad", "c": "e", "d": "a"}.items()}, "Customers")
    db.settle()
    assert rows(sql, "customers", "id, name") == [("a", "d"), ("b", "b"), ("c", "c"), ("d", "a"), ("e", "e")]
    assert sorted(db.failures()) == ["b", "c"] and rows(sql, "orders") == [("o/1", "a")]
    db.put("e", "Customers", Name="c")
    wait_until(lambda: list(db.failures()) == ["b"])
    assert rows(sql, "customers", "id, name") == [("a", "d"), ("b", "b"), ("c", "e"), ("d", "a"), ("e", "c")]


def test_an_exchange_of_numbers_and_of_values_without_a_placeholder(db, sql):
    sql.execute("CREATE TABLE t (id varchar(9) PRIMARY KEY, n int NOT NULL UNIQUE, note text)")
    sql.execute("CREATE TABLE u (id varchar(9) PRIMARY KEY, day date NOT NULL UNIQUE)")
    db.put_all({"a": {"N": 1}, "b": {"N": 2}})
    db.define_sql(sql.url, "loadTot({ n: this.N }); loadTou({ day: '2024-01-0' + this.N })", "t", "u")
    db.settle()
    sql.execute("UPDATE t SET note = id")
    db.put_all({"a": {"N": 2}, "b": {"N": 1}})
    db.settle()
    assert rows(sql, "t") == [("a", 2, "a"), ("b", 1, "b")]
    assert sql.execute("SELECT id FROM u ORDER BY day") == [("b",), ("a",)]


@pytest.mark.parametrize("kind", ["postgresql", "mariadb"])
def test_a_user_who_may_not_update_replaces_rows_unless_that_would_cascade(db, request, kind):
    sql = request.getfixturevalue(kind)
    create_shop(sql, "ON DELETE CASCADE")
    user = sql.name if kind == "postgresql" else f"{sql.name}@'127.0.0.1'"
    sql.execute(f"CREATE USER {user} {'PASSWORD' if kind == 'postgresql' else 'IDENTIFIED BY'} 'p'")
    for table in ("customers", "orders"):
        sql.execute(f"GRANT SELECT, INSERT, DELETE ON {table} TO {user}")
    db.put_all({"c/1": {"Name": "Ann"}, "c/2": {"Name": "Bob"}})
    db.define_sql(f"{sql.server.scheme}://{sql.name}:p@127.0.0.1:{sql.server.port}/{sql.name}", CUSTOMERS, "customers")
    db.settle()
    sql.execute("INSERT INTO orders VALUES ('o/1', 'c/1')")
    db.put_all({"c/1": {"Name": "Anna"}, "c/2": {"Name": "Bobby"}})
    db.settle()
    assert rows(sql, "customers", "name") == [("Ann",), ("Bobby",)] and len(rows(sql, "orders")) == 1
    assert "Grant the privilege UPDATE" in db.failures()["c/1"]

    sql.execute(f"REVOKE INSERT ON customers FROM {user}")
    db.put("c/3", Name="Cy")
    assert "denied" in db.error() and list(db.failures()) == ["c/1"]


POLICY = """CREATE TABLE t (id text PRIMARY KEY, v text); ALTER TABLE t ENABLE ROW LEVEL SECURITY;
    CREATE POLICY p ON t USING (true) WITH CHECK (v <> 'a b'); CREATE ROLE {name}; GRANT ALL ON t TO {name};
    ALTER DATABASE {name} SET role = {name}"""
TRIGGER = """CREATE TABLE t (id text PRIMARY KEY, v text);
    CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';
    CREATE TRIGGER g BEFORE INSERT OR UPDATE ON t FOR EACH ROW WHEN (NEW.v = 'a b') EXECUTE FUNCTION f()"""


@pytest.mark.parametrize(
    ("kind", "schema", "good", "bad"),
    [
        ("postgresql", "CREATE TABLE t (id text PRIMARY KEY, v tsquery)", "a", "a b"),
        ("postgresql", "CREATE TABLE t (id text PRIMARY KEY, v regclass)", "pg_class", "none"),
        ("postgresql", "CREATE TABLE t (id text PRIMARY KEY, v varchar(2))", "a", "a b"),
        ("postgresql", POLICY, "a", "a b"),
        ("postgresql", TRIGGER, "a", "a b"),
        ("mariadb", "CREATE TABLE t (id varchar(9) PRIMARY KEY, v geometry)", None, "a b"),
        ("mariadb", "CREATE TABLE t (id varchar(9) PRIMARY KEY, v int NOT NULL, w int AS (1 / v) STORED)", 1, 0),
        ("sqlite", "CREATE TABLE t (id text PRIMARY KEY, v text, w AS (json_extract(v, '$.a')) STORED)", "{}", "a b"),
    ],
    ids=["tsquery", "regclass", "length", "policy", "trigger", "geometry", "division", "json"],
)
def test_a_bad_value_fails_its_document_whatever_the_error(db, request, kind, schema, good, bad):
    sql = request.getfixturevalue(kind)
    sql.execute(schema.replace("{name}", getattr(sql, "name", "")))
    db.put_all({"a": {"V": good}, "b": {"V": bad}, "c": {"V": good}})
    db.define_sql(sql.url, "loadTot({ v: this.V })", "t")
    db.settle()
    db.put("c", V=bad)
    db.settle()
    assert rows(sql, "t", "id") == [("a",), ("c",)] and list(db.failures()) == ["b", "c"]


FULL = """CREATE TABLE t (id text, v int);
    CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"""
FULL_MEMORY = """SET max_heap_table_size = 16384; CREATE TABLE t (id varchar(9), v int) ENGINE = MEMORY;
    INSERT IGNORE INTO t SELECT NULL, 0 FROM seq_1_to_9999"""
READ_ONLY = "CREATE TABLE t (id text, v int); ALTER DATABASE {name} SET default_transaction_read_only = on"
AUDITED = "CREATE TABLE t (id varchar(9), v int); CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW"


@pytest.mark.parametrize(
    ("kind", "statements", "error"),
    [
        ("postgresql", [FULL], "disk_full"),
        ("postgresql", [READ_ONLY], "read-only"),
        ("postgresql", ["CREATE VIEW t AS SELECT 'a' AS id, 1 AS v"], "view"),
        ("mariadb", FULL_MEMORY.split(";"), "is full"),
        ("mariadb", f"{AUDITED} INSERT INTO audit VALUES (1)".split(";"), "audit"),
        ("sqlite", ["CREATE VIEW t AS SELECT 'a' AS id, 1 AS v"], "view"),
    ],
)  # fmt: skip
def test_a_target_that_is_full_or_refuses_all_rows_fails_no_document(db, request, kind, statements, error):
    sql = request.getfixturevalue(kind)
    for statement in statements:
        with contextlib.suppress(*([pymysql.OperationalError] if "IGNORE" in statement else [])):
            sql.execute(statement.replace("{name}", getattr(sql, "name", "")))
    db.put_all({"a": {}, "b": {}})
    db.define_sql(sql.url, "loadTot({ v: 1 })", "t", replace=True)
    assert error in db.error() and not db.failures() and db.stats()["LagDocuments"] == 2


def test_a_row_that_a_cascade_deletes_during_its_update_is_inserted_again(db, postgresql):
    create_shop(postgresql, "ON DELETE CASCADE")
    postgresql.execute("INSERT INTO customers VALUES ('c/1'), ('c/2')")
    db.put("o/1", Customer="c/1")
    db.define_sql(postgresql.url, ORDERS, "orders")
    db.settle()
    waiting = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
    with postgresql.connect() as other, other.transaction():
        other.execute("DELETE FROM customers WHERE id = 'c/1'")
        db.put("o/1", Customer="c/2")
        wait_until(lambda: postgresql.execute(waiting))
    wait_until(lambda: db.stats()["LoadSuccesses"] == 2)
    assert rows(postgresql, "orders") == [("o/1", "c/2")]


def test_a_locked_table_is_a_problem_until_it_is_free(db, postgresql, monkeypatch):
    monkeypatch.setattr(limits, "ETL_STALL_MS", 100)
    postgresql.execute("CREATE TABLE t (id text, n int)")
    db.put("a")
    with postgresql.connect() as other, other.transaction():
        other.execute("LOCK TABLE t")
        db.define_sql(postgresql.url, "loadTot({ n: 1 })", "t")
        wait_until(lambda: "has waited more than 0.1 s for postgresql://" in db.problems())
        assert db.stats()["State"] == "Reconnect"
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    assert "has waited" not in db.problems() and db.stats()["State"] == "Active"


def test_postgresql_commits_durably_and_stores_timestamps_in_utc(db, postgresql):
    postgresql.execute(
        f"ALTER DATABASE {postgresql.name} SET synchronous_commit = off; CREATE DOMAIN instant AS timestamp(3);"
        "CREATE TABLE t (id text PRIMARY KEY, plain timestamp, domain instant, list timestamp[], day date, "
        "durability text DEFAULT current_setting('synchronous_commit'))"
    )
    db.define_sql(postgresql.url, "const at = this.At; loadTot({ plain: at, domain: at, list: [at], day: at })", "t")
    for hour, at in ((16, "2024-03-01T01:00:00.5000000+09:00"), (17, "2024-02-29 12:00:00.5-05")):
        db.put("a", At=at)
        db.settle()
        utc = datetime(2024, 2, 29, hour, microsecond=500_000)
        assert postgresql.execute("TABLE t") == [("a", utc, utc, [utc], date(2024, 2, 29), "local")]


def test_identity_columns_uuids_and_views_of_postgresql(db, postgresql):
    postgresql.execute(
        "CREATE TABLE t (id uuid UNIQUE, number int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int);"
        "CREATE TABLE u (id text PRIMARY KEY, n int); CREATE VIEW v AS TABLE u;"
        "CREATE TABLE uses (t int REFERENCES t ON DELETE CASCADE, u text REFERENCES u ON DELETE CASCADE)"
    )
    id = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"
    db.put(id, N=1)
    db.define_sql(postgresql.url, "loadTot({ number: 7, n: this.N }); loadTov({ n: this.N })", "t", "v")
    db.settle()
    postgresql.execute("INSERT INTO uses VALUES (7, %s)", [id])
    db.put(id, N=2)
    db.settle()
    assert postgresql.execute("SELECT t.n, u.n FROM t, u, uses") == [(2, 2)]


def as_user(sql, *tables):
    """Return the URL of a new user of PostgreSQL, who has all privileges on these tables only."""
    sql.execute(f"CREATE USER {sql.name} PASSWORD 'p'; GRANT ALL ON {', '.join(tables)} TO {sql.name}")
    return f"postgresql://{sql.name}:p@127.0.0.1:{sql.server.port}/{sql.name}"


@pytest.mark.parametrize("updates", ["TO pg_monitor USING (true)", "USING (id = 'c/3')"])
def test_a_write_that_a_policy_skips_does_not_count_as_sent(db, postgresql, updates):
    create_shop(postgresql, "ON DELETE CASCADE")
    postgresql.execute(
        "ALTER TABLE customers ENABLE ROW LEVEL SECURITY; CREATE POLICY s ON customers FOR SELECT USING (true);"
        "CREATE POLICY i ON customers FOR INSERT WITH CHECK (true);"
        "CREATE POLICY d ON customers FOR DELETE USING (id <> 'c/4');"
        f"CREATE POLICY u ON customers FOR UPDATE {updates}"
    )
    db.put_all({f"c/{n}": {"Name": "old"} for n in range(1, 5)})
    db.define_sql(as_user(postgresql, "customers", "orders"), CUSTOMERS, "customers")
    db.settle()
    postgresql.execute("INSERT INTO orders VALUES ('o/1', 'c/2')")
    db.put_all({f"c/{n}": {"Name": "new"} for n in range(1, 4)})
    db.delete("c/4")
    db.settle()
    assert rows(postgresql, "customers", "id, name") == [("c/1", "new"), ("c/2", "old"), ("c/3", "new"), ("c/4", "old")]
    failures = db.failures()
    assert list(failures) == ["c/2", "c/4"] and len(rows(postgresql, "orders")) == 1
    assert "policy for UPDATE" in failures["c/2"] and "policy for DELETE" in failures["c/4"]


@pytest.mark.parametrize(
    ("action", "hiding"),
    [("SET NULL", ""), ("CASCADE", "ALTER TABLE uses ENABLE ROW LEVEL SECURITY; GRANT SELECT ON uses TO PUBLIC")],
    ids=["privilege", "policy"],
)
def test_a_deletion_does_not_cascade_into_rows_that_the_user_cannot_see(db, postgresql, action, hiding):
    postgresql.execute(
        "CREATE TABLE lines (number int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, id text, n int);"
        f"CREATE TABLE uses (line int REFERENCES lines ON DELETE {action}) PARTITION BY LIST (line);"
        f"CREATE TABLE all_uses PARTITION OF uses DEFAULT; {hiding}"
    )
    db.put_all({"a": {"N": [1, 2]}, "b": {"N": [3, 4]}})
    db.define_sql(as_user(postgresql, "lines"), "for (const n of this.N) loadTolines({ n })", "lines")
    db.settle()
    postgresql.execute("INSERT INTO uses VALUES (1)")
    db.put_all({"a": {"N": [5, 6]}, "b": {"N": [7, 8]}})
    db.settle()
    assert rows(postgresql, "lines", "n") == [(1,), (2,), (7,), (8,)] and rows(postgresql, "uses") == [(1,)]
    assert list(db.failures()) == ["a"] and "would delete or change rows of uses" in db.failures()["a"]


def test_a_document_changes_the_key_by_which_its_rows_refer_to_each_other(db, sql):
    sql.execute("CREATE TABLE users (id varchar(9) PRIMARY KEY, email varchar(9) UNIQUE, note text)")
    sql.execute(
        "CREATE TABLE profiles (id varchar(9) PRIMARY KEY, email varchar(9), "
        "FOREIGN KEY (email) REFERENCES users (email) ON DELETE CASCADE)"
    )
    script = "loadTousers({ email: this.Email }); if (!this.Hidden) loadToprofiles({ email: this.Email })"
    db.put_all({"a": {"Email": "a"}, "b": {"Email": "b"}})
    db.define_sql(sql.url, script, "users", "profiles")
    db.settle()
    sql.execute("UPDATE users SET note = 'kept'")
    db.put_all({"a": {"Email": "c"}, "b": {"Email": "d", "Hidden": True}})
    db.settle()
    assert rows(sql, "users") == [("a", "c", "kept"), ("b", "d", "kept")]
    assert rows(sql, "profiles") == [("a", "c")] and not db.failures()


@pytest.mark.parametrize("action", ["", "ON DELETE CASCADE"])
def test_a_row_with_a_key_goes_when_its_document_has_ceased_to_refer_to_it(db, sql, action):
    sql.execute("CREATE TABLE addresses (id varchar(9), code int PRIMARY KEY, position int UNIQUE)")
    sql.execute(
        "CREATE TABLE people (id varchar(9) PRIMARY KEY, main int, note text, "
        f"FOREIGN KEY (main) REFERENCES addresses (code) {action})"
    )
    script = "for (const [code, position] of this.A) loadToaddresses({ code, position });"
    db.put("a", A=[[1, 1], [2, 2]])
    db.define_sql(sql.url, script + "loadTopeople({ main: this.A[0][0] })", "addresses", "people")
    db.settle()
    sql.execute("UPDATE people SET note = 'kept'")
    for addresses in ([(3, 3), (2, 2)], [(3, 3), (4, 2)]):
        db.put("a", A=addresses)
        db.settle()
        assert rows(sql, "addresses", "code, position") == sorted(addresses)
        assert rows(sql, "people") == [("a", 3, "kept")] and not db.failures()


def test_an_update_gives_sqlite_the_defaults_of_an_insertion(db, sqlite):
    defaults = ["abc", '"id"', "[it's]", "'x'", "true", "NULL", "-1", "(1 + 1)", "x'00'"]
    columns = ", ".join(f"c{index} DEFAULT {default}" for index, default in enumerate(defaults))
    sqlite.execute(f"CREATE TABLE t (id text PRIMARY KEY, {columns})")
    sqlite.execute("INSERT INTO t (id) VALUES ('a')")
    inserted = rows(sqlite, "t")
    db.put("a", **{f"c{index}": 0 for index in range(len(defaults))})
    db.define_sql(sqlite.url, "loadTot(this)", "t", replace=True)
    db.settle()
    db.put("a")
    db.settle()
    assert rows(sqlite, "t") == inserted and not db.failures()


def test_a_deletion_does_not_overtake_the_script_that_moves_its_children_away(db, sql):
    create_shop(sql, "ON DELETE CASCADE")
    sql.execute("CREATE TABLE invoices (o varchar(20), FOREIGN KEY (o) REFERENCES orders (id) ON DELETE CASCADE)")
    task = db.define_sql(sql.url, ORDERS, "orders", "customers")
    task["Transforms"].append({"Name": "parents", "Collections": ["Customers"], "Script": CUSTOMERS})

    def update(is_disabled):
        task["TaskId"] = db.call("PUT", "/admin/etl", task | {"Disabled": is_disabled}, id=task["TaskId"])["TaskId"]

    def failed_ids():
        scripts = db.call("GET", "/etl/stats", name="task")["Results"][0]["Stats"]
        return sorted(
            failure["DocumentId"] for script in scripts for failure in script["Statistics"]["FailedDocuments"]
        )

    update(is_disabled=False)
    db.put_all({"c/1": {}, "c/2": {}, "c/3": {}}, "Customers")
    db.put_all({"o/1": {"Customer": "c/1"}, "o/2": {"Customer": "c/3"}})
    wait_until(lambda: len(rows(sql, "orders")) == 2)
    sql.execute("INSERT INTO invoices VALUES ('o/1')")
    update(is_disabled=True)
    db.put("o/1", Customer="c/2")
    db.delete("c/1")
    db.delete("c/3")
    db.put_all({f"later/{n}": {} for n in range(300)})
    db.put("o/1", Customer="c/2", Note="after the deletion")
    update(is_disabled=False)
    wait_until(lambda: rows(sql, "customers", "id") == [("c/2",)] and not failed_ids())
    assert rows(sql, "invoices") == [("o/1",)] and ("o/2",) not in rows(sql, "orders", "id")

    db.put("o/1", Customer="c/4")
    db.delete("c/2")
    wait_until(lambda: failed_ids() == ["c/2", "o/1"])
    db.put("c/4", "Customers")
    wait_until(lambda: rows(sql, "customers", "id") == [("c/4",)] and not failed_ids())
    assert rows(sql, "invoices") == [("o/1",)]


def test_a_key_within_a_document_decides_which_row_stays_and_keeps_its_spelling(db, mariadb):
    mariadb.execute(
        "CREATE TABLE items (number int AUTO_INCREMENT PRIMARY KEY, id varchar(9), name varchar(9), UNIQUE (id, name))"
    )
    mariadb.execute("CREATE TABLE uses (item int, FOREIGN KEY (item) REFERENCES items (number) ON DELETE CASCADE)")
    db.put_all({"a": {"Names": ["tv"]}, "b": {"Names": ["muller", "x"]}})
    db.define_sql(mariadb.url, "for (const name of this.Names) loadToitems({ name })", "items")
    db.settle()
    mariadb.execute("INSERT INTO uses SELECT number FROM items")
    db.put_all({"a": {"Names": ["sofa"]}, "b": {"Names": ["Müller", "x"]}})
    db.settle()
    assert rows(mariadb, "items", "name") == [("Müller",), ("sofa",), ("x",)]
    assert rows(mariadb, "items JOIN uses ON item = number", "name") == [("Müller",), ("x",)]


def define_script_for_each(db, sql, scripts):
    """Define a task with a script for each table, and return a function that lists the ids of its failed documents.

    scripts: by the name of the table, which is also that of the script's collection.
    """
    task = db.define_sql(sql.url, next(iter(scripts.values())), *scripts)
    task["Transforms"] = [{"Name": name, "Collections": [name], "Script": script} for name, script in scripts.items()]
    db.call("PUT", "/admin/etl", task, id=task["TaskId"])

    def failed_ids():
        stats = db.call("GET", "/etl/stats", name="task")["Results"][0]["Stats"]
        return sorted(failure["DocumentId"] for script in stats for failure in script["Statistics"]["FailedDocuments"])

    return failed_ids


def create_child(sql, name, parent):
    key = f"FOREIGN KEY (parent) REFERENCES {parent} (id) ON DELETE CASCADE"
    sql.execute(f"CREATE TABLE {name} (id varchar(9) PRIMARY KEY, parent varchar(9), {key})")


def test_a_deletion_does_not_cascade_through_one_that_is_held(db, sql):
    """Each of the tables c, o, p and a is the parent of the next. A held deletion waits for children to move away."""
    sql.execute("CREATE TABLE c (id varchar(9) PRIMARY KEY, parent varchar(9))")
    for name, parent in ("oc", "po", "ap"):
        create_child(sql, name, parent)
    failed_ids = define_script_for_each(db, sql, {name: f"loadTo{name}({{ parent: this.P }})" for name in "cop"})
    for name, parent in (("c", None), ("o", "c/1"), ("p", "o/1")):
        db.put(f"{name}/1", name, P=parent)
    wait_until(lambda: rows(sql, "p"))
    sql.execute("INSERT INTO a VALUES ('a/1', 'p/1')")
    db.put("p/1", "p", P="o/2")
    db.delete("o/1")
    wait_until(lambda: failed_ids() == ["o/1", "p/1"])
    db.delete("c/1")
    wait_until(lambda: failed_ids() == ["c/1", "o/1", "p/1"])
    db.put("o/2", "o", P=None)
    wait_until(lambda: not rows(sql, "c") and not failed_ids())
    assert rows(sql, "a") == [("a/1", "p/1")]


def test_a_new_parent_takes_the_unique_value_of_one_whose_deletion_is_held(db, sql):
    sql.execute("CREATE TABLE c (id varchar(9) PRIMARY KEY, email varchar(20) NOT NULL UNIQUE)")
    create_child(sql, "o", "c")
    create_child(sql, "a", "o")
    scripts = {"c": "loadToc({ email: this.Email })", "o": "loadToo({ parent: this.P })"}
    failed_ids = define_script_for_each(db, sql, scripts)
    db.put("c/1", "c", Email="ann")
    db.put("o/1", "o", P="c/1")
    wait_until(lambda: rows(sql, "o"))
    sql.execute("INSERT INTO a VALUES ('a/1', 'o/1')")
    db.put("o/1", "o", P="c/2")
    db.delete("c/1")
    db.put("c/2", "c", Email="ann")
    wait_until(lambda: rows(sql, "c") == [("c/2", "ann")] and not failed_ids())
    assert rows(sql, "a") == [("a/1", "o/1")]


@pytest.mark.parametrize(
    "script",
    [
        "var address = { address: this.A }; loadTot(address)",
        "var t = { kind: 't' }, n = 0; loadTo('t', t)",
    ],
)
def test_the_name_of_a_variable_may_also_be_a_key_or_a_string(script):
    given = {"Name": "s", "Collections": ["A"], "Script": script}
    transform = Transform.of(given | {"DocumentIdPostfix": "", "Disabled": False, "ApplyToAllDocuments": False})
    assert not transform.may_load("t", "notes")


@pytest.mark.parametrize("obstacle", ["backlog", "failure"])
def test_a_deletion_does_not_overtake_a_move_within_one_script(db, sql, obstacle):
    key = "FOREIGN KEY (parent) REFERENCES tree (id) ON DELETE CASCADE"
    sql.execute(f"CREATE TABLE tree (id varchar(9) PRIMARY KEY, parent varchar(9), n int CHECK (n > 0), {key})")
    create_child(sql, "notes", "tree")
    db.put_all({"old": {}, "new": {}, "child": {"P": "old"}})
    task = db.define_sql(sql.url, "if (!this.Skip) loadTotree({ parent: this.P ?? null, n: this.N ?? 1 })", "tree")
    db.settle()
    sql.execute("INSERT INTO notes VALUES ('note', 'child')")
    task["TaskId"] = db.call("PUT", "/admin/etl", task | {"Disabled": True}, id=task["TaskId"])["TaskId"]
    db.put("child", P="new", N=-1)
    db.delete("old")
    if obstacle == "backlog":
        db.put_all({f"later/{n}": {"Skip": True} for n in range(1_200)})
        db.put("child", P="new")
    db.call("PUT", "/admin/etl", task, id=task["TaskId"])
    if obstacle == "failure":
        wait_until(lambda: sorted(db.failures()) == ["child", "old"])
        db.put("child", P="new")
    wait_until(lambda: rows(sql, "tree", "id") == [("child",), ("new",)] and not db.failures())
    assert rows(sql, "notes") == [("note", "child")]


@pytest.mark.parametrize(("action", "unique"), [("CASCADE", "id, place"), ("RESTRICT", "sku, place")])
def test_a_dropped_row_stays_until_its_children_have_moved_to_its_successor(db, sql, action, unique):
    sql.execute(f"CREATE TABLE v (id varchar(9), sku varchar(9) PRIMARY KEY, place int, UNIQUE ({unique}))")
    key = f"FOREIGN KEY (sku) REFERENCES v (sku) ON DELETE {action}"
    sql.execute(f"CREATE TABLE o (id varchar(9) PRIMARY KEY, sku varchar(9), n int CHECK (n > 0), {key})")
    create_child(sql, "a", "o")
    variants = "this.Skus.forEach((sku, place) => loadTov({ sku, place }))"
    scripts = {"v": variants, "o": "loadToo({ sku: this.Sku, n: this.N })"}
    failed_ids = define_script_for_each(db, sql, scripts)
    db.put("v/1", "v", Skus=["old", "other", "unused"])
    db.put("o/1", "o", Sku="old", N=1)
    wait_until(lambda: rows(sql, "o"))
    sql.execute("INSERT INTO a VALUES ('a/1', 'o/1')")
    db.put("o/1", "o", Sku="new", N=-1)
    db.put("v/1", "v", Skus=["new", "other"])
    wait_until(lambda: failed_ids() == ["o/1", "v/1"] and ("new",) in rows(sql, "v", "sku"))
    db.put("o/1", "o", Sku="new", N=1)
    wait_until(lambda: rows(sql, "v", "sku") == [("new",), ("other",)] and not failed_ids())
    assert rows(sql, "a") == [("a/1", "o/1")]


def test_held_deletions_do_not_keep_a_stopped_script_from_its_backlog(db, sql, monkeypatch, caplog):
    monkeypatch.setattr(limits, "ETL_FAILURES_MAX", 2)
    create_child(sql, "t", "t")
    db.put_all({f"p/{n}": {} for n in range(9)} | {f"c/{n}": {"P": f"p/{n}"} for n in range(9)})
    task = db.define_sql(sql.url, "if (!this.Skip) loadTot({ parent: this.P ?? null })", "t")
    db.settle()
    task["TaskId"] = db.call("PUT", "/admin/etl", task | {"Disabled": True}, id=task["TaskId"])["TaskId"]
    for n in range(9):
        db.delete(f"p/{n}")
    db.put_all({f"later/{n}": {"Skip": True} for n in range(1_200)})
    db.call("PUT", "/admin/etl", task, id=task["TaskId"])
    wait_until(lambda: not rows(sql, "t") and not db.failures())
    assert "lets deletions cascade before it has caught up" in caplog.text


@pytest.mark.parametrize("kind", ["postgresql", "mariadb"])
def test_a_key_that_its_column_rounds_does_not_cascade(db, request, kind):
    sql = request.getfixturevalue(kind)
    sql.execute("CREATE TABLE v (id varchar(9), k numeric(5, 2), n int, PRIMARY KEY (id, k))")
    key = "FOREIGN KEY (id, k) REFERENCES v (id, k) ON DELETE CASCADE"
    sql.execute(f"CREATE TABLE stock (id varchar(9), k numeric(5, 2), {key})")
    db.put("a", N=1)
    db.define_sql(sql.url, "for (const k of [1.234, 2]) loadTov({ k, n: this.N })", "v")
    db.settle()
    sql.execute("INSERT INTO stock SELECT id, k FROM v")
    db.put("a", N=2)
    db.settle()
    assert len(rows(sql, "stock")) == 2
    if kind == "postgresql":
        assert rows(sql, "v", "n") == [(2,), (2,)]
    else:
        assert "Round the value" in db.failures()["a"]


@pytest.mark.parametrize(("id_type", "id"), [("int", "7"), ("double", "1000.5"), ("date", "2024-03-01")])
def test_an_id_that_only_begins_like_a_stored_one_deletes_nothing(db, mariadb, id_type, id):
    mariadb.execute(f"CREATE TABLE t (id {id_type} PRIMARY KEY, n int)")
    db.put(id, n=1)
    db.define_sql(mariadb.url, "if (this.n) loadTot({ n: this.n })", "t")
    db.settle()
    db.put(f"{id}-draft")
    db.settle()
    assert rows(mariadb, "t", "n") == [(1,)]
    db.delete(id)
    db.settle()
    assert rows(mariadb, "t", "n") == []


def test_a_script_test_leaves_a_table_without_transactions_alone(db, mariadb):
    mariadb.execute("CREATE TABLE t (id varchar(20) PRIMARY KEY, n int) ENGINE = MyISAM")
    db.put("orders/1", n=1)
    task = db.define_sql(mariadb.url, "loadTot({ n: this.n })", "t")
    db.settle()
    options = {"DocumentId": "orders/1", "IsDelete": True, "PerformRolledBackTransaction": True}
    response = db.call("POST", "/admin/etl/sql/test", {"Configuration": task, **options})
    assert "has no transactions" in response["ProcessError"]["Error"]
    assert rows(mariadb, "t", "n") == [(1,)]


def test_an_id_that_moves_to_the_collection_of_another_task_keeps_its_new_row(db, sql):
    for table in ("people", "leads"):
        sql.execute(f"CREATE TABLE {table} (id varchar(20) PRIMARY KEY, kind varchar(20))")
        sql.execute(f"INSERT INTO {table} VALUES ('p/1', 'lead')")
    script = "loadTopeople({ kind: 'lead' }); loadToleads({ kind: 'lead' })"
    db.define_sql(sql.url, script, "people", "leads", collections=["Leads"], name="old", replace=True, Disabled=True)
    db.put("p/1", "Leads")
    db.delete("p/1")
    db.put("p/1", "Customers")
    script = "loadTopeople({ kind: 'customer' })"
    db.define_sql(sql.url, script, "people", collections=["Customers"], name="new", replace=True)
    db.settle("new")
    db.call("POST", "/admin/tasks/state", taskName="old", type="SqlEtl", disable="false")
    wait_until(lambda: not rows(sql, "leads"))
    assert rows(sql, "people") == [("p/1", "customer")]
