"""What rows become: by the initial load and by the stream, which must agree."""

import random
from decimal import Decimal
from urllib.parse import quote

import pytest

from pynori import limits
from pynori.cdc import plain
from tests.cdc import model
from tests.cdc.sinks import child, root

LONG = "123456789012345678901234567890123456789.1234567890"
TYPES = [
    ("bigint", "9223372036854775807", 2**63 - 1), ("numeric", LONG, Decimal(LONG)), ("numeric", "NaN", "NaN"),
    ("float8", "-Infinity", "-Infinity"), ("float8", "1e100", Decimal("1e100")), ("real", "0.1", Decimal("0.1")),
    ("money", "-1234.5", Decimal("-1234.50")), ("bool", "f", False), ("text", 'ü\t"\\N\n%s\x01', 'ü\t"\\N\n%s\x01'),
    ("text", "", ""), ("text", None, None), ("date", "infinity", "9999-12-31"),
    ("date", "0044-03-15 BC", "0044-03-15 BC"),
    ("timestamp", "2024-03-01 10:11:12.5", "2024-03-01T10:11:12.5000000"),
    ("timestamptz", "2024-03-01 10:11:12+02", "2024-03-01T08:11:12.0000000Z"),
    ("timestamptz", "-infinity", "0001-01-01T00:00:00.0000000Z"), ("timetz", "10:11:12+02", "10:11:12.0000000+02:00"),
    ("interval", "-1 day -02:03:04.5", "-1.02:03:04.5000000"), ("interval", "1 year 2 days", "P1Y2D"),
    ("bytea", "\\x0102ff", "AQL/"), ("int[]", "[0:1][1:2]={{1,NULL},{3,4}}", [[1, None], [3, 4]]),
    ("text[]", '{"NULL",NULL,"a\\"{,}",""}', ["NULL", None, 'a"{,}', ""]),
    ("box[]", "{(1,1),(0,0);(2,2),(0,0)}", ["(1,1),(0,0)", "(2,2),(0,0)"]),
    ("date[]", "{}", []), ("jsonb", '{"a":1}', '{"a": 1}'), ("positive", "5", 5), ("int4range", "[1,5)", "[1,5)"),
]  # fmt: skip


def test_types(target):
    """The fast load, a load through a script, and the stream give the same values, and lose nothing."""
    columns = ", ".join(f"c{index} {kind}" for index, (kind, _, _) in enumerate(TYPES))
    target.sql(f"create domain positive as int; create table t (id int primary key, {columns})")
    insert = f"insert into t values (%s{', %s' * len(TYPES)})"
    target.sql(insert, [1, *(text for _, text, _ in TYPES)])
    values = {f"c{index}": value for index, (_, _, value) in enumerate(TYPES)}
    plain = root("t", " ".join(["id", *values]))
    target.define(plain, plain | {"CollectionName": "S", "Patch": "this.c1 = $row.c1"})
    target.holds("T/", {"1": {"id": 1, **values}})
    target.sql(insert, [2, *(text for _, text, _ in TYPES)])
    for prefix in ("T/", "S/"):
        target.holds(prefix, {"1": {"id": 1, **values}, "2": {"id": 2, **values}})


@pytest.mark.parametrize("seed", [1, 2])
def test_random_work(target, monkeypatch, seed):
    """Moves, changed keys, orphans, large values and TRUNCATE, with the task stopped now and then."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 3)
    rand = random.Random(seed)
    target.sql(model.SCHEMA)
    for round in range(12):
        target.sql("; ".join(model.statement(rand, 20) for _ in range(80 if round else 300)))
        if round == 0:
            target.define(*model.TABLES)
        elif round % 3 == 0:
            target.becomes(lambda: model.stored(target), model.expected(target.sql))
        else:
            target.switch(round % 3 == 2)
    target.becomes(lambda: model.stored(target), model.expected(target.sql))
    assert not target.failures()
    target.sql("truncate orders, lines, notes")
    target.holds("Orders/", {})
    target.holds("@cdc-orphans/", {})


def test_links_json_attachments_and_values(target):
    """Attachments follow their rows, and what the application adds to a document stays."""
    target.sql("""
        create table people (id text primary key, boss text, data jsonb, photo bytea,
            twice int generated always as (length(boss) * 2) stored);
        alter table people alter photo set storage external;
        create table passport (id int primary key, person text, scan bytea);
        insert into people values ('a', 'x/y', '{"n": 1.50}', repeat('p', 200000)::bytea);
        insert into passport values (7, 'a', 'scan'), (8, 'b', 'early')""")
    link = {"PropertyName": "boss", "JoinColumns": ["boss"], "LinkedCollectionName": "People"}
    passport = child("passport", "id scan:Attachment", "person", Type="Value")
    target.define(root("people", "id data:Json photo:Attachment twice", LinkedTables=[link], EmbeddedTables=[passport]))
    a = {"id": "a", "data": {"n": Decimal("1.50")}, "twice": 6, "boss": "People/x\\/y", "passport": {"id": 7}}
    target.holds("People/", {"a": a})
    target.ask("PATCH", "~/docs?id=people/a", {"Patch": {"Script": "this.own = 1"}})
    target.sql("update people set boss = 'z'")
    target.holds("People/", {"a": a | {"boss": "People/z", "twice": 2, "own": 1}})
    assert target.attachments("people/a") == {"photo": b"p" * 200_000, "passport/7/scan": b"scan"}
    target.sql("update people set id = 'b', boss = null")
    target.holds("People/", {"b": a | {"id": "b", "boss": None, "twice": None, "passport": {"id": 8}}})
    assert target.attachments("people/b") == {"photo": b"p" * 200_000, "passport/8/scan": b"early"}
    target.sql("update people set photo = null; delete from passport")
    target.becomes(lambda: target.attachments("people/b"), {})


def test_scripts_see_each_change_once(target, monkeypatch):
    """Also when a transaction is larger than a batch."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 7)
    target.sql("""create table orders (id int primary key); insert into orders values (1), (2);
        create table lines (id int primary key, o int, n int);
        insert into lines select n, 1, 1 from generate_series(1, 20) n""")
    add = "this.total = (this.total ?? 0) + $row.n - ($old?.n ?? 0)"
    lines = child("lines", "id n", "o", Patch=add, OnDelete={"Patch": "this.total -= $row.n"})
    archive = {"IgnoreDeletes": True, "Patch": "this.gone = true; put('log/', {of: id(this)})"}
    target.define(root("orders", "id", EmbeddedTables=[lines], OnDelete=archive))

    def totals():
        return {id: (each.get("total"), each.get("gone")) for id, each in target.documents("Orders/").items()}

    target.becomes(totals, {"1": (20, None), "2": (None, None)})
    target.sql("update lines set n = 3; update lines set o = 2 where id <= 5; delete from lines where id = 20")
    target.becomes(totals, {"1": (42, None), "2": (15, None)})
    target.sql("delete from orders where id = 2; truncate lines")
    target.becomes(totals, {"1": (0, None), "2": (0, True)})
    assert list(target.documents("log/").values()) == [{"of": "Orders/2"}]


def test_rows_that_fail(target):
    """They are listed, overwrite nothing and hold nothing up; a later change or a retry takes them in."""
    target.sql("""create table t (id text primary key, data text);
        insert into t values ('A', '1'), ('a', '2'), ('b', '1,"id":2'), ('c/', '3'), ('d', '4'),
        (repeat('e', 600), '5'), ('f', '6')""")
    target.ask("PUT", "~/docs?id=t/f", {"@metadata": {"@collection": "Others"}})
    target.define(root("t", "id data:Json"), MaxFailedDocuments=5, replace=True)
    target.holds("T/", {"A": {"id": "A", "data": 1}, "d": {"id": "d", "data": 4}, "t/f": {}})
    target.becomes(lambda: len(target.failures()), 5)
    assert "case-insensitive" in target.failures()["T/a"] and "not valid JSON" in target.failures()["T/b"]
    target.sql("update t set data = '7' where id = 'b'; delete from t where id = 'A' or length(id) > 1")
    target.ask("DELETE", "~/docs?id=t/f")
    target.becomes(lambda: set(target.failures()), {"T/a", "T/f"})
    listed = target.ask("GET", "~/etl/failures?configurationName=legacy")["Results"]
    assert {failure["DocumentId"]: failure["Error"] for failure in listed} == target.failures()
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy")
    target.holds("T/", {id: {"id": id, "data": n} for id, n in {"a": 2, "b": 7, "d": 4, "f": 6}.items()})
    target.sql("insert into t select n, 'no' from generate_series(1, 9) n; insert into t values ('z', '0')")
    target.becomes(lambda: target.statistics()["State"], "Stopped")
    target.sql("update t set data = '0' where data = 'no'")
    target.define(root("t", "id data:Json"))
    target.becomes(lambda: (len(target.documents("T/")), target.failures()), (14, {}))


def test_changes_of_the_schema(target):
    """New columns and partitions pass, new types and replaced tables are loaded again, a lost column is named."""
    target.sql("""create table t (id int primary key, n int) partition by range (id);
        create table t1 partition of t for values from (0) to (5); insert into t values (1, 1), (2, 2)""")
    target.define(root("t", "id n"))
    target.holds("T/", {"1": {"id": 1, "n": 1}, "2": {"id": 2, "n": 2}})
    target.ask("PUT", "~/docs?id=T/1-A", {"@metadata": {"@collection": "T"}})
    target.sql("alter table t add m int; create table t2 partition of t default; update t set id = 9 where id = 2")
    target.holds("T/", {"1": {"id": 1, "n": 1}, "9": {"id": 9, "n": 2}, "1-A": {}})
    target.sql("alter table t alter n type text using 'n' || n")
    target.holds("T/", {"1": {"id": 1, "n": "n1"}, "9": {"id": 9, "n": "n2"}, "1-A": {}})
    target.sql("drop table t; create table t (id int primary key, m int); insert into t values (3, 3)")
    target.says("has no column 'n'")
    target.define(root("t", "id m"))
    target.holds("T/", {"3": {"id": 3, "m": 3}, "1-A": {}})


def test_the_fast_path_of_embedded_rows_gives_the_documents_of_the_general_one(target, monkeypatch):
    """Pieces end within documents. Some rows have no parent, a failed one, or invalid JSON."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 3)
    target.sql("create table t (id text primary key); insert into t values ('a'), ('b/c'), ('d'), ('D'), ('z')")
    target.sql("create table u (id int primary key, t text, price numeric, j text, other int)")
    target.sql(
        "insert into u select n, (array['a', 'b/c', 'd', 'D', 'e', 'z', null])[n % 7 + 1], n * 1.10, "
        "case n when 71 then '{' else '[1.50, \"é\"]' end, nullif(n % 2, 0) from generate_series(1, 140) n"
    )
    link = {"PropertyName": "Other", "JoinColumns": ["other"], "LinkedCollectionName": "Others"}
    lines = child("u", "id price j:Json", "t", LinkedTables=[link])
    taken, with_items = [], plain.with_items
    monkeypatch.setattr(plain, "with_items", lambda *given: taken.append(with_items(*given)) or taken[-1])
    target.define(root("t", "id", EmbeddedTables=[lines]))
    target.becomes(lambda: len(target.documents("T/").get("z", {}).get("u", ())), 20)
    fast = target.documents("T/"), target.documents("@cdc-orphans/"), target.failures()
    assert any(taken) and None in taken and len(fast[0]["a"]["u"]) == 20 and len(fast[2]) == 2

    monkeypatch.setattr(plain, "is_plain", lambda table: False)
    target.switch(False)
    for id in fast[0]:
        target.ask("DELETE", f"~/docs?id={quote('T/' + id)}")
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    target.switch(True)
    target.becomes(lambda: (target.documents("T/"), target.documents("@cdc-orphans/"), target.failures()), fast)


def test_a_row_that_does_not_fit_the_schema_fails_alone(target):
    """Both in the initial load and in the stream."""
    target.sql("create table t (id int primary key, n int); insert into t values (1, 1), (2, 11)")
    schema = {"Schema": '{"properties": {"n": {"maximum": 10}}}'}
    target.ask("POST", "~/admin/schema-validation/config", {"ValidatorsPerCollection": {"T": schema}})
    target.define(root("t", "id n"))
    target.holds("T/", {"1": {"id": 1, "n": 1}})
    target.sql("insert into t values (3, 11), (4, 4)")
    target.holds("T/", {"1": {"id": 1, "n": 1}, "4": {"id": 4, "n": 4}})
    target.becomes(lambda: str(target.failures()).count("does not fit the schema"), 2)
