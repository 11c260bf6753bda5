"""`pynori import` reads tables and queries of PostgreSQL, MariaDB and SQLite into folders and servers."""

import json
import sqlite3
from contextlib import closing

import pytest
from click.testing import CliRunner

import pynori
from pynori import limits
from pynori.cli.import_rows import command
from pynori.testing.server import LocalServer
from tests.sql.servers import URL_PASSWORD


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def run(source, *words, code=0):
        target = [] if "--database" in words else ["--folder", str(tmp_path / "db"), "--create"]
        result = CliRunner().invoke(command, [str(source), *target, *words], catch_exceptions=False)
        assert result.exit_code == code and "s3cret" not in result.output, result.output
        return result.output

    def stored(id):
        with pynori.open(tmp_path / "db") as db:
            return {name: value for name, value in db.get(id).items() if name != "@metadata"}

    run.stored = stored
    return run


@pytest.fixture
def sqlite(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop #1?.db")) as connection:
        connection.executescript("""
            create table "Order Lines" (o int, n text, price real, data blob, extra text, primary key (o, n));
            insert into "Order Lines" values (1, 'a/b', 0.1, x'01ff', '{"a": {"$oid": "x"}}'),
                (2, 'c', 9e999, null, 'no'),
                (3, 'd', 1, null, cast(x'ff' as text));
            create table notes (text); insert into notes values ('same'), ('same'), ('NA');
        """)
    return tmp_path / "shop #1?.db"


def test_postgresql(run, postgresql):
    """Ids come from the primary key, values keep their types, and a query cannot write."""
    postgresql.execute("""
        create schema s;
        create table s."Orders" (id int primary key, total numeric, at timestamptz, doc jsonb, tags text[]);
        insert into s."Orders" select n, n / 4.0, '2024-03-01 10:00+02', '{"a": 1}', array[E'x\\t"y', null]
        from generate_series(1, 5000) n""")
    assert "5000 documents stored" in run(postgresql.url, "--table", "s.orders")
    at = "2024-03-01T08:00:00.0000000Z"
    assert run.stored("orders/1") == {"id": 1, "total": 0.25, "at": at, "doc": {"a": 1}, "tags": ['x\t"y', None]}
    query = 'select count(*) as n, 7 as k from s."Orders" -- all\n;'
    run(postgresql.url, "--query", query, "--collection", "Sums", "--id-field", "k")
    assert run.stored("sums/7") == {"n": 5000, "k": 7}
    assert "read-only" in run(
        postgresql.url, "--query", 'delete from s."Orders" returning id', "--collection", "C", code=1
    )
    assert "The tables are: s.Orders" in run(postgresql.url, "--table", "other", code=2)
    assert "is taken" in run(postgresql.url, "--query", "select 1 a, 2 a", "--collection", "C", code=2)
    assert "total: numeric" in run(postgresql.url, "--dry-run")
    assert "password" in run(postgresql.url.replace(URL_PASSWORD, "s3cret"), code=1)


def test_mariadb_into_a_server(run, mariadb):
    """MySQL's odd values arrive whole."""
    mariadb.execute("""create table t (id bigint unsigned primary key, d decimal(30,2), z int(4) zerofill,
        at timestamp(3) null,
        zero datetime, span time, b bit(9), raw varbinary(4), s varchar(9), e enum('x'))""")
    mariadb.execute("set time_zone = '+02:00'")
    mariadb.execute("""insert into t values (18446744073709551615, 1234567890123456789012.50, 7,
        '2024-03-01 10:00:00.5',
        '0000-00-00', '-25:00:01', 257, x'01ff', '😀', 'x')""")
    mariadb.execute("insert into t (id) select seq from seq_1_to_9000")
    assert "id: integer" in run(mariadb.url, "--dry-run")
    with LocalServer() as server, server.database() as name:
        address, url = server.url, f"{server.url}/{name}"
        assert "9001 documents stored" in run(mariadb.url, "--collection", "T", "--url", address, "--database", name)
        with pynori.open(url) as db:
            found = db.get("t/18446744073709551615")
    assert found["d"] == pytest.approx(1234567890123456789012.5)
    assert [found[name] for name in ("z", "at", "zero", "span", "b", "raw", "s", "e")] == [
        7, "2024-03-01T08:00:00.5000000Z", "0000-00-00 00:00:00", "-1.01:00:01", 257, "Af8=", "😀", "x",
    ]  # fmt: skip


def test_sqlite(run, sqlite, tmp_path):
    """The file is recognized, options change types, and rows that fail are listed while the others are stored."""
    assert "The tables are: Order Lines, notes" in run(sqlite, code=2)
    output = run(sqlite, "--table", "order lines", "--collection", "Lines", "--type", "extra=json", code=8)
    assert "1 documents stored, 2 rows rejected" in output and "does not fit the type json" in output
    assert run.stored("lines/1/a\\/b") == {
        "o": 1,
        "n": "a/b",
        "price": 0.1,
        "data": "Af8=",
        "extra": {"a": {"$oid": "x"}},
    }
    (rejected,) = (tmp_path / "state").rglob("*.rejected.jsonl")
    assert json.loads(json.loads(rejected.read_text().splitlines()[0])["row"])["price"] == "Infinity"
    assert "3 documents stored" in run(sqlite, "--table", "notes", "--null", "NA", "--columns", "Text")
    with pynori.open(tmp_path / "db") as db:
        assert sorted(str(each["Text"]) for each in db.query("from notes")) == ["None", "same", "same"]
    assert "does not apply" in run(sqlite, "--table", "notes", "--sheet", "x", code=2)
    assert "'oracle' databases are not supported" in run("oracle://app:s3cret@db/shop", code=2)


def test_rows_that_a_policy_hides_fail_the_import(run, postgresql):
    user = postgresql.name
    postgresql.execute(f"""
        create table t (id int primary key); insert into t values (1), (2);
        alter table t enable row level security; create policy first on t using (id = 1);
        create user {user} password 'x'; grant select on t to {user}""")
    url = postgresql.url.replace(f"app:{URL_PASSWORD}", f"{user}:x")
    assert "BYPASSRLS" in run(url, code=1)
    assert "row-level security" in run(url, "--query", "table t", "--collection", "T", code=1)
    assert "1 documents stored" in run(f"{url}?options=-crow_security%3Don")


def test_keys_that_give_one_id_are_rejected(run, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_SEGMENT_ROWS", 2)
    with closing(sqlite3.connect(source := tmp_path / "keys.db")) as connection:
        connection.executescript("""
            create table t (id primary key, n);
            insert into t values ('dQw4', 1), ('DqW4', 2), (1, 3), (x'000001', 4), ('1', 5), (x'00001b', 6)""")
    assert "6 rows, 3 will be rejected" in run(source, "--dry-run")
    output = run(source, code=8)
    assert "3 documents stored, 3 rows rejected" in output and "an earlier row has the id 't/DqW4' too" in output
    assert [run.stored(id)["n"] for id in ("t/dQw4", "t/1", "t/AAAB")] == [1, 3, 4]
    assert "3 rows would get the id of an earlier row" in run(source, "--id-field", "id", "--replace", code=1)


def test_mariadb_keeps_digits_and_invisible_columns(run, mariadb):
    mariadb.execute("""create table t (f float, id int invisible auto_increment primary key,
        note int invisible default 7) with system versioning""")
    mariadb.execute("insert into t values (1234567), (10999.99), (151.209296), (3.4028234e38), (null)")
    run(mariadb.url)
    assert run.stored("t/1") == {"f": 1234567, "id": 1, "note": 7}
    assert [run.stored(f"t/{n}")["f"] for n in (2, 3, 4, 5)] == [10999.99, 151.20929, 3.4028235e38, None]
    for ending, id, value in (("order by f desc -- all", 3, 151.20929), ("order by f desc limit 2", 1, 1234567)):
        query = f"select f, id from t where f > 0 {ending}"
        run(mariadb.url, "--query", query, "--collection", f"Q{id}", "--id-field", "id")
        assert run.stored(f"q{id}/{id}")["f"] == value


def test_a_query_of_mariadb_that_cannot_keep_digits_is_imported_and_says_so(run, mariadb):
    mariadb.execute("create table t (id int, f float)")
    mariadb.execute("insert into t values (1, 1234567)")
    query = ["--query", "select id, f, id from t", "--columns", "id,f,again", "--collection", "Q", "--id-field", "id"]
    assert "Digits may be missing" in run(mariadb.url, *query, code=8)
    assert run.stored("q/1") == {"id": 1, "f": 1234570, "again": 1}
