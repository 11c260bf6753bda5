"""A load merges rows into the stored items as updates do, and removes only the items whose rows are gone."""

import itertools
from urllib.parse import quote

import pytest

from pynori import limits
from pynori.cdc.catalog import SourceChanged
from pynori.cdc.writer import Writer
from tests.cdc.sinks import child, root
from tests.cdc.test_whole_tables import definition, etl, patch

SHOP = """create table orders (id int primary key);
    create table lines (id int primary key, o int, scan bytea default 'pdf');
    create table parts (id int primary key, o int, line int);
    insert into orders values (1), (10), (2);
    insert into lines values (1, 1), (2, 1), (3, 10), (4, 2);
    insert into parts values (1, 1, 1), (2, 1, 1), (3, 1, 2), (4, 10, 3)"""
MARK_ALL = """for (const line of Object.values(this.lines)) {
    line.own = line.id; for (const part of Object.values(line.parts)) part.own = part.id }"""


def orders(kind="Array"):
    parts = child("parts", "id", "o line", Type=kind)
    lines = child("lines", "id", "o", Type=kind, OtherColumns="SameName", EmbeddedTables=[parts])
    return root("orders", "id", EmbeddedTables=[lines])


def start(target, *tables):
    target.define(*tables)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")


@pytest.mark.parametrize(("kind", "cause"), [("Array", "column"), ("Map", "reset"), ("Array", "interrupted")])
def test_items_keep_what_the_application_has_added(target, monkeypatch, kind, cause):
    def held(*items):
        return list(items) if kind == "Array" else {str(item["id"]): item for item in items}

    target.sql(SHOP)
    start(target, orders(kind))
    with target.disabled():
        for id in (1, 10, 2):
            patch(target, f"Orders/{id}", MARK_ALL)
        target.ask("PUT", "~/attachments?id=Orders/1&name=lines/1/note", "mine")
        # The stream never tells of these changes.
        target.sql("alter table lines add n int default 5")
        target.sql("delete from parts where id in (2, 3); delete from lines where id in (2, 4)")
        target.sql("update lines set o = 1 where id = 3; update parts set o = 1 where id = 4")
        if cause == "reset":
            assert etl(target, "reset").exit_code == 0
        if cause == "interrupted":
            finish, commits = Writer.finish, itertools.count(1)

            def finish_and_start_over(writer, commit):
                finish(writer, commit)
                if next(commits) <= 10:
                    raise SourceChanged

            monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 1)
            monkeypatch.setattr(Writer, "finish", finish_and_start_over)
    kept = {"id": 1, "o": 1, "n": 5, "own": 1, "parts": held({"id": 1, "own": 1})}
    moved = {"id": 3, "o": 1, "n": 5, "parts": held({"id": 4})}
    lines = {1: held(kept, moved), 10: held(), 2: held()}
    target.holds("Orders/", {str(id): {"id": id, "lines": items} for id, items in lines.items()})
    assert target.attachments("Orders/1").keys() == {"lines/1/scan", "lines/1/note", "lines/3/scan"}
    assert target.attachments("Orders/10") == target.documents("@cdc-orphans/") == {}


def test_a_value_keeps_what_the_application_has_added(target):
    target.sql(SHOP)
    start(target, root("orders", "id", EmbeddedTables=[child("lines", "id", "o", Type="Value")]))
    with target.disabled():
        for id in (1, 10, 2):
            patch(target, f"Orders/{id}", "this.lines.own = true")
        target.sql("delete from lines where id = 3; update lines set id = 5 where id = 4")
        assert etl(target, "reset").exit_code == 0
    lines = {1: {"id": 2, "own": True}, 10: None, 2: {"id": 5}}
    target.holds("Orders/", {str(id): {"id": id, "lines": item} for id, item in lines.items()})


@pytest.mark.parametrize(
    ("key_type", "key", "join_type", "join"),
    [
        ("numeric", "1.50", "numeric", "1.5"),
        ("numeric(6, 2)", "70", "int", "70"),
        ("char(5)", "'AB'", "text", "'AB'"),
        ("date", "'2024-03-10'", "timestamp", "'2024-03-10'"),
        ("boolean", "true", "boolean", "true"),
        ("int", "7", "text", "'7'"),
    ],
)
def test_items_are_found_however_their_join_column_is_spelt(target, key_type, key, join_type, join):
    target.sql(f"""create table orders (id {key_type} primary key); insert into orders values ({key});
        create table lines (id char(3) primary key, o {join_type}, n int);
        insert into lines values ('a', {join}, 1)""")
    start(target, root("orders", "id", EmbeddedTables=[child("lines", "id n", "o")]))
    (id,) = target.documents("Orders/")
    with target.disabled():
        patch(target, f"Orders/{id.replace(' ', '%20')}", "this.lines[0].own = true")
        target.sql("alter table lines alter n type text")
    target.becomes(lambda: target.documents("Orders/")[id]["lines"], [{"id": "a  ", "n": "1", "own": True}])


def test_a_repair_keeps_what_the_application_has_added(target):
    target.sql(SHOP)
    start(target, root("orders", "id", EmbeddedTables=[child("lines", "id o", "o")]))
    patch(target, "Orders/1", "this.lines = [{id: 2, o: 9, own: true}, {id: 2}, {id: 8}]")
    assert etl(target, "verify", "--repair").exit_code == 0
    assert target.documents("Orders/")["1"]["lines"] == [{"id": 2, "o": 1, "own": True}, {"id": 1, "o": 1}]


def test_items_follow_another_mapping(target):
    target.sql(SHOP)
    start(target, root("orders", "id", EmbeddedTables=[child("lines", "id o", "o", Type="Map")]))
    patch(target, "Orders/2", "this.lines[4].own = true")
    lines = child("lines", "id", "o") | {"Columns": [{"Column": "id", "Name": "Number"}]}
    target.define(root("orders", "id", EmbeddedTables=[lines]))
    target.becomes(lambda: target.documents("Orders/")["2"]["lines"], [{"Number": 4, "own": True}])


@pytest.mark.parametrize("name", ["own", "Theirs"])
def test_a_new_column_overwrites_a_property_only_if_the_definition_says_so(target, name):
    target.sql(SHOP)
    start(target, orders())
    patch(target, "Orders/2", MARK_ALL)
    target.sql("alter table lines add own int default 0")
    target.says("the new column 'own' of 'public.lines' would overwrite 'own' in documents such as 'Orders/2'")
    line = {"id": 4, "o": 2, "own": 4, "parts": []}
    assert target.documents("Orders/")["2"]["lines"] == [line]

    (table,) = definition(target)["Tables"]
    table["EmbeddedTables"][0]["Columns"].append({"Column": "own", "Name": name})
    target.define(table)
    target.becomes(lambda: target.documents("Orders/")["2"]["lines"], [line | {name: 0}])


def test_the_step_of_a_failure_does_not_depend_on_its_words(target):
    target.sql("create table notes (id text primary key); insert into notes values ('the script/'), ('bad')")
    start(target, root("notes", "id", Patch="if ($row.id == 'bad') throw 1"))

    def steps():
        return {failure["DocumentId"]: failure["Step"] for failure in target.statistics()["FailedDocuments"]}

    target.becomes(steps, {"Notes/bad": "Transformation", "Notes/the script\\/": "Load"})


@pytest.mark.parametrize("has_addition", [False, True])
def test_with_an_embedded_script_only_a_reset_removes_what_the_application_has_added(target, has_addition):
    target.sql(SHOP)
    lines = child("lines", "id o", "o", Patch="this.count = (this.count || 0) + 1")
    start(target, root("orders", "id", EmbeddedTables=[lines]))
    if has_addition:
        patch(target, "Orders/2", "this.lines[0].own = true")
    target.sql("alter table lines alter id type text")
    if has_addition:
        target.says("such as 'own' in 'Orders/2'. Reset the task")
        assert target.documents("Orders/")["2"]["lines"] == [{"id": 4, "o": 2, "own": True}]
        assert etl(target, "reset").exit_code == 0
    target.becomes(lambda: target.documents("Orders/")["2"], {"id": 2, "lines": [{"id": "4", "o": 2}], "count": 1})


@pytest.mark.parametrize(("key_type", "key"), [("int", 1), ("text", "a/b")])
def test_a_reload_finds_items_that_leave_out_the_key_of_their_parent(target, key_type, key):
    target.sql(f"""create table orders (id {key_type} primary key); insert into orders values ('{key}');
        create table lines (o {key_type}, no int, primary key (o, no));
        insert into lines values ('{key}', 1), ('{key}', 2)""")
    table = child("lines", "o no", "o", key="o no", CaseSensitiveKeys=True)  # so that the fast path loads it
    start(target, root("orders", "id", EmbeddedTables=[table]))
    (id,) = target.documents("Orders/")
    with target.disabled():
        patch(target, quote(f"Orders/{id}"), "for (const line of this.lines) { delete line.o; line.own = true }")
        target.sql(f"insert into lines values ('{key}', 3)")
        assert etl(target, "reset").exit_code == 0
    lines = [{"o": key, "no": 1, "own": True}, {"o": key, "no": 2, "own": True}, {"o": key, "no": 3}]
    target.holds("Orders/", {id: {"id": key, "lines": lines}})
