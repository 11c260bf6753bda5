"""ETL keeps tables of PostgreSQL, MariaDB and SQLite equal to the documents, and a faulty document fails alone."""

import json
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from tests.sql.servers import PASSWORD, URL_PASSWORD
from tests.waiting import wait_until

ORDERS = """
var total = 0;
for (const line of this.Lines) {
    total += line.Quantity * line.Price;
    loadToorder_lines({ product: line.Product, quantity: line.Quantity });
}
if (!this.Draft) loadToOrders({ company: load(this.Company).Name, total: total });
"""


@pytest.fixture(params=["postgresql", "mariadb", "sqlite"])
def sql(request):
    return request.getfixturevalue(request.param)


def order(*quantities, **more):
    lines = [{"Product": f"p{each}", "Quantity": each, "Price": 2} for each in quantities]
    return {"Company": "companies/1", "Lines": lines, **more}


def test_the_rows_of_a_document_are_replaced_in_all_its_tables(db, sql):
    sql.execute("CREATE TABLE Orders (id varchar(50) PRIMARY KEY, company text, total integer)")
    sql.execute(
        "CREATE TABLE order_lines (id varchar(50), product text, quantity integer, "
        "FOREIGN KEY (id) REFERENCES Orders (id))"
    )
    db.put("companies/1", "Companies", Name="Acme")
    db.put_all({"orders/1": order(1, 2), "orders/2": order(3), "orders/3": order(4), "orders/4": order(5)})
    db.define_sql(sql.url, ORDERS, "Orders", "order_lines")
    db.settle()
    assert sql.execute("SELECT sum(total) FROM Orders")[0][0] == 30

    db.put_all({"orders/1": order(7), "orders/3": order(Draft=True)})
    db.delete("ORDERS/2")
    db.batch({"Type": "DELETE", "Id": "orders/4"})
    db.put("orders/4", "Archive", **order(5))
    db.settle()
    wait_until(lambda: sql.execute("SELECT * FROM Orders") == [("orders/1", "Acme", 14)])
    assert sql.execute("SELECT * FROM order_lines") == [("orders/1", "p7", 7)]


def test_a_faulty_document_fails_alone_and_can_be_retried(db, sql):
    sql.execute("CREATE TABLE t (id varchar(50) PRIMARY KEY, name varchar(5) CHECK (length(name) <= 5))")
    db.put_all({f"orders/{n}": {"Name": "too long" if n == 40 else None if n == 70 else "ok"} for n in range(100)})
    db.define_sql(sql.url, "if (!this.Name) throw new Error('no name'); loadTot({ name: this.Name })", "t")
    db.settle()
    assert sql.execute("SELECT count(*) FROM t") == [(98,)]
    assert list(db.failures()) == ["orders/40", "orders/70"] and "no name" in db.failures()["orders/70"]
    assert (db.stats()["LoadErrors"], db.stats()["TransformationErrors"], db.stats()["LoadSuccesses"]) == (1, 1, 98)

    sql.execute("DROP TABLE t")
    sql.execute("CREATE TABLE t (id varchar(50) PRIMARY KEY, name text)")
    db.call("RESET", "/admin/etl", configurationName="task", keepPosition=True)
    db.put("orders/70", Name="late")  # only now, or its row could go with the old table
    db.retry()
    wait_until(lambda: not db.failures())
    assert sorted(sql.execute("SELECT name FROM t")) == [("late",), ("too long",)]


def test_names_and_values_stay_text(db, sql):
    mark = "`" if sql.url.startswith("mysql") else '"'
    sql.execute(f"CREATE TABLE {mark}a %s; b{mark} (id varchar(99), {mark}x'); -- %{mark} text)")
    texts = ["'); DROP TABLE t; --", "a\tb\nc\\N\r\\", "\\.", "%s ? {x}", "é😀", ""]
    documents = {f"o/\"{n}',{{\\}}": {"V": text} for n, text in enumerate(texts)}
    db.put_all(documents)
    db.define_sql(sql.url, """loadTo('a %s; b', { "x'); -- %": this.V })""", "a %s; b")
    db.settle()
    db.put_all(documents)
    db.settle()
    assert sorted(sql.execute(f"SELECT * FROM {mark}a %s; b{mark}")) == [(id, e["V"]) for id, e in documents.items()]


def test_insert_only_keeps_history_and_skips_repeats(db, sql):
    sql.execute("CREATE TABLE t (id varchar(50), n integer, code varchar(9), UNIQUE (code))")
    db.put("orders/1", N=1, Code="a")
    db.define_sql(sql.url, "loadTot({ n: this.N, code: this.Code })", "t", is_insert_only=True)
    db.settle()
    db.put("orders/1", N=2, Code="b")
    db.put("orders/2", N=3, Code="c")
    db.settle()
    db.delete("orders/2")
    db.put("orders/3", N=4, Code="a")
    db.put("orders/4", N=5, Code="d")
    db.call("RESET", "/admin/etl", configurationName="task")
    db.settle()
    assert sql.execute("SELECT n FROM t ORDER BY n") == [(1,), (2,), (3,), (5,)]
    assert list(db.failures()) == ["orders/3"]


@pytest.mark.parametrize("relation", ["t", "v"])
def test_values_in_postgresql(db, postgresql, relation):
    postgresql.execute(
        "CREATE TABLE t (id text, big numeric, whole int, at timestamptz, local timestamptz, flag boolean, doc jsonb, "
        "list jsonb, tags text[], file bytea, code varchar(3), absent text DEFAULT 'default'); CREATE VIEW v AS TABLE t"
    )
    db.put_text(
        "orders/1",
        '{"Big": 12345678901234567890.123456789, "Whole": 2.0, "At": "2024-03-05T10:00:00.0000000+02:00", '
        '"Tags": ["a\\"", null, "b,c"], "@metadata": {"@collection": "Orders"}}',
    )
    db.attach("orders/1", "a.bin", b"\0\xff")
    script = """loadTo%s({ Big: this.Big, whole: this.Whole, at: this.At, local: '2024-03-05T08:00:00', flag: true,
        doc: { a: [1.5] }, list: this.Tags, tags: this.Tags, file: loadAttachment('a.bin'), code: varchar('abc', 3),
        absent: this.Absent })"""
    db.define_sql(postgresql.url, script % relation, relation)
    db.settle()
    at, tags = datetime(2024, 3, 5, 8, tzinfo=UTC), ['a"', None, "b,c"]
    big = Decimal("12345678901234567890.123456789")
    expected = ("orders/1", big, 2, at, at, True, {"a": [1.5]}, tags, tags, b"\0\xff", "abc", None)
    assert (postgresql.execute("TABLE t"), db.failures()) == ([expected], {})


def test_values_in_mariadb(db, mariadb):
    mariadb.execute("CREATE TABLE t (id varchar(9), At datetime(6), Price decimal(9, 2), Tags json, Flag boolean)")
    db.put("orders/1", At="2024-03-05T10:00:00.1234560+02:00", Price=19.99, Tags=["a"], Flag=True)
    db.put("orders/2", At="yesterday")
    db.put("orders/3", Color="red")
    db.put("orders/4", Tags=["x" * 17_000_000])
    string = {"Type": "Sql", "ConnectionString": mariadb.connection_string, "FactoryName": mariadb.factory_name}
    db.define(string, "loadTot(this)", SqlTables=[{"TableName": "t", "DocumentIdColumn": "Id"}])
    db.settle()
    at = datetime(2024, 3, 5, 8, 0, 0, 123456)
    assert mariadb.execute("SELECT * FROM t") == [("orders/1", at, Decimal("19.99"), '["a"]', 1)]
    failures = db.failures()
    assert "yesterday" in failures["orders/2"] and "no column 'Color'" in failures["orders/3"]
    assert "max_allowed_packet" in failures["orders/4"]


def test_an_outage_is_a_problem_without_the_password_and_ends_in_catching_up(db, postgresql, capfd):
    db.put("orders/1", N=1)
    db.define_sql(postgresql.url, "loadTot({ n: this.N })", "t")
    assert "there is no table 't'" in db.error() and "there is no table" in db.problems()
    postgresql.execute("CREATE TABLE t (id text, n int)")
    wait_until(lambda: postgresql.execute("TABLE t") and not db.stats()["Error"])

    postgresql.server.stop(crash=True)
    try:
        db.put("orders/2", N=2)
        db.delete("orders/1")
        wait_until(lambda: "cannot connect" in db.error())
        found = db.stats()
        assert (found["State"], found["LagDocuments"], found["HeldTombstones"]) == ("Reconnect", 2, 1)
        told = json.dumps([found, db.call("GET", "/tasks"), db.problems(), capfd.readouterr()], ensure_ascii=False)
        assert PASSWORD not in told and URL_PASSWORD not in told
    finally:
        postgresql.server.start()
    wait_until(lambda: postgresql.execute("TABLE t") == [("orders/2", 2)])
    assert db.failures() == {}


def test_a_test_can_run_its_statements_without_keeping_them(db, sqlite):
    sqlite.execute("CREATE TABLE t (id text, n integer NOT NULL)")
    db.put_all({"orders/1": {"N": 1}, "orders/2": {}})
    task = db.define_sql(sqlite.url, "loadTot({ n: this.N })", "t", Disabled=True)
    body = {"Configuration": task, "PerformRolledBackTransaction": True}
    assert db.call("POST", "/admin/etl/sql/test", body | {"DocumentId": "orders/1"})["ProcessError"] is None
    assert (
        "NOT NULL" in db.call("POST", "/admin/etl/sql/test", body | {"DocumentId": "orders/2"})["ProcessError"]["Error"]
    )
    assert sqlite.execute("SELECT * FROM t") == []


@pytest.mark.parametrize("type", ["varchar(50)", "text", "varchar(50) CHARACTER SET latin1"])
def test_a_collation_does_not_make_a_document_delete_the_rows_of_another(db, mariadb, type):
    mariadb.execute(f"CREATE TABLE t (id {type}, n integer)")
    db.put_all({"users/jose": {"N": 1}, "users/É": {"N": 0}})
    db.define_sql(mariadb.url, "loadTot({ n: this.N })", "t")
    db.settle()
    db.put_all({"users/josé": {"N": 2}, "users/jose ": {"N": 3}, "Users/é": {"N": 4}})
    db.settle()
    assert mariadb.execute("SELECT n FROM t ORDER BY n") == [(1,), (2,), (3,), (4,)]


def test_a_case_insensitive_column_follows_an_id_that_is_saved_in_another_case(db, sql):
    kind = sql.url.partition(":")[0]
    if kind == "postgresql":
        sql.execute("CREATE EXTENSION citext")
    type = {"postgresql": "citext", "mysql": "varchar(50)", "sqlite": "text COLLATE NOCASE"}[kind]
    sql.execute(f"CREATE TABLE t (id {type}, n integer)")
    db.put("orders/1", N=1)
    db.define_sql(sql.url, "loadTot({ n: this.N })", "t")
    db.settle()
    db.put("Orders/1", N=2)
    db.settle()
    assert sql.execute("SELECT n FROM t") == [(2,)]


def test_a_number_fails_in_a_column_that_would_round_it_unasked(db, sql):
    is_sqlite = sql.url.startswith("sqlite")
    sql.execute("CREATE TABLE t (id varchar(50) PRIMARY KEY, wide double precision, whole decimal(30, 0))")
    numbers = {
        "exact": ("9007199254740992", "7.0"),
        "fraction": ("0.1234567890123456789012", "7"),
        "power": ("1e23", "7"),
        "odd": ("9007199254740993", "7"),
        "long": ("1", "1234567890123456789.5"),
        "updated": ("1", "7"),
    }

    def put(id, wide, whole):
        db.put_text(id, f'{{"wide": {wide}, "whole": {whole}, "@metadata": {{"@collection": "Orders"}}}}')

    for id, (wide, whole) in numbers.items():
        put(id, wide, whole)
    db.define_sql(sql.url, "loadTot({ wide: this.wide, whole: this.whole })", "t")
    db.settle()
    put("updated", "1", "18446744073709551615" if is_sqlite else "7.5")
    db.settle()
    assert sorted(id for id, error in db.failures().items() if "would round" in error) == ["long", "odd", "updated"]
    assert sql.execute("SELECT whole FROM t") == [(7,)] * 4


@pytest.mark.parametrize("start", ["", "for (const each of [1]) load('none');"])
def test_long_numbers_keep_their_digits(db, sql, start):
    numbers = {"a": "9223372036854775807", "b": "18446744073709551615", "c": "-1234567890.123456789012345678"}
    wide = "text" if sql.url.startswith("sqlite") else "decimal(50, 20)"
    sql.execute(f"CREATE TABLE t (id varchar(50), a bigint, b {wide}, c {wide}, d bigint)")
    fields = ", ".join(f'"{name}": {text}' for name, text in numbers.items())
    db.put_text("other/1", '{"d": 9007199254740993}')
    for id in ("orders/1", "orders/2"):
        db.put_text(id, f'{{{fields}, "@metadata": {{"@collection": "Orders"}}}}')
    other = "load('other/1').d" if start else "null"
    db.define_sql(sql.url, f"{start} loadTot({{ a: this.a, b: this.b, c: this.c, d: {other} }})", "t")
    db.settle()
    found = [[each and Decimal(each) for each in row] for row in sql.execute("SELECT a, b, c, d FROM t")]
    assert found == [[*map(Decimal, numbers.values()), 9007199254740993 if start else None]] * 2


@pytest.mark.parametrize("kind", ["postgresql", "mariadb"])
def test_a_fraction_does_not_fit_an_integer_column(db, request, kind):
    sql = request.getfixturevalue(kind)
    sql.execute("CREATE TABLE t (id varchar(20) PRIMARY KEY, n int)")
    db.put_all({"a": {"n": 2.0}, "b": {"n": 2.5}, "c": {"n": "2.5"}, "d": {"n": 4}})
    db.define_sql(sql.url, "loadTot({ n: this.n })", "t")
    db.settle()
    db.put("d", n=4.5)
    db.settle()
    assert sorted(sql.execute("SELECT * FROM t")) == [("a", 2), ("d", 4)] and sorted(db.failures()) == ["b", "c", "d"]
