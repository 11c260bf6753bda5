"""A sink finds a row again although its key has another form in JSON than in PostgreSQL."""

import pytest

from tests.cdc.sinks import child, root
from tests.waiting import wait_until


@pytest.mark.parametrize(
    ("key_type", "keys"),
    [
        ("date", ["infinity", "-infinity"]),
        ("interval", ["-26:00:00.5", "1 month"]),
        ("text[]", [r'{"a\"b",NULL}', "[0:0]={a}"]),
    ],
    ids=["date", "interval", "array"],
)
def test_a_document_that_is_read_again_stays(target, key_type, keys):
    target.sql(f"create table t (id {key_type} primary key, n int, big text)")
    target.sql("alter table t alter big set storage external")
    for key in keys:
        target.sql(f"insert into t values ('{key}', 1, repeat('x', 9000))")
    target.define(root("t", "id n big", Patch="if ($row.n < 0) throw new Error('negative')"))

    def numbers():
        return [document["n"] for document in target.documents("T/").values()]

    target.becomes(numbers, [1, 1])
    target.sql("update t set n = -1")
    wait_until(lambda: len(target.failures()) == 2)
    target.sql("update t set n = 2")  # a change of a failed document has it read again
    wait_until(lambda: not target.failures())
    assert numbers() == [2, 2]


def test_a_key_that_a_client_has_saved_with_other_digits_is_still_found(target):
    target.sql("""create table t (id int primary key); insert into t values (1);
        create table l (t int, at timestamptz, n numeric(5, 2), v int, primary key (at, n));
        insert into l values (1, '2024-03-01 10:00:00Z', 1.5, 1), (1, '2024-03-01 10:00:00.25Z', 2, 2)""")
    target.define(root("t", "id", EmbeddedTables=[child("l", "at n v", "t", key="at n")]))
    target.becomes(lambda: len(target.documents("T/").get("1", {}).get("l", ())), 2)
    items = [{"at": "2024-03-01T10:00:00Z", "n": 1.5, "v": 1}, {"at": "2024-03-01T10:00:00.25+00:00", "n": 2, "v": 2}]
    target.ask("PUT", "~/docs?id=T/1", {"id": 1, "l": items, "@metadata": {"@collection": "T"}})
    target.sql("delete from l where v = 1; update l set v = 3")
    target.becomes(lambda: [item["v"] for item in target.documents("T/")["1"]["l"]], [3])


def capture_lines(target, key_type, keys, primary_key):
    """Capture a table `t` with two embedded rows of a table `l`, whose column `k` has this type and these values."""
    target.sql(f"""create table t (id int primary key); insert into t values (1);
        create table l (t int, k {key_type}, v int, primary key ({primary_key.replace(" ", ", ")}));
        insert into l values (1, '{keys[0]}', 1), (1, '{keys[1]}', 2)""")
    target.define(root("t", "id", EmbeddedTables=[child("l", "t k v", "t", key=primary_key)]))
    target.becomes(lambda: len(target.documents("T/").get("1", {}).get("l", ())), 2)


def save_lines(target, items):
    """Overwrite the document T/1 with these embedded items, as an application would."""
    target.ask("PUT", "~/docs?id=T/1", {"id": 1, "l": items, "@metadata": {"@collection": "T"}})


def test_an_item_that_is_saved_without_the_key_of_its_parent_is_still_found(target):
    capture_lines(target, "int", (1, 2), "t k")
    save_lines(target, [{"k": 1, "v": 1}, {"k": 2, "v": 2, "note": "kept"}])
    target.sql("delete from l where v = 1; update l set v = 3")
    target.becomes(lambda: target.documents("T/")["1"]["l"], [{"t": 1, "k": 2, "v": 3, "note": "kept"}])
    save_lines(target, [{"k": 2, "v": 3}])
    target.sql("truncate l")
    target.becomes(lambda: target.documents("T/")["1"]["l"], [])
    assert "may be stale" not in target.problems()


@pytest.mark.parametrize(
    ("key_type", "keys", "saved", "statement"),
    [
        ("int", (1, 2), None, "update l set v = 3"),
        ("int", (1, 2), None, "delete from l"),
        ("money", (1.5, 2), 1.5, "update l set v = 3"),
        ("timestamptz", ("2024-03-01 10:00:00.123456Z", "2024-03-02"), "2024-03-01T10:00:00.123Z", "delete from l"),
        ("timestamptz", ("2024-03-01 10:00:00Z", "2024-03-02"), "2024-03-01T12:00:00+02:00", "delete from l"),
    ],
)
def test_a_row_that_misses_an_item_with_a_lost_key_is_a_problem(target, key_type, keys, saved, statement):
    capture_lines(target, key_type, keys, "k")
    save_lines(target, [{"t": 1, "k": saved, "v": 1}])
    target.sql(f"{statement} where v = 1")
    target.becomes(lambda: "was not found in 'T/1'" in target.problems(), True)


def test_a_row_whose_item_the_application_has_removed_is_no_problem(target):
    capture_lines(target, "timestamptz", ("2024-03-01 00:00Z", "2024-03-02 00:00Z"), "k")
    save_lines(target, [{"t": 1, "k": "2024-03-02T00:00:00Z", "v": 2}])
    target.sql("delete from l where v = 1; update l set v = 3")
    target.becomes(lambda: [item["v"] for item in target.documents("T/")["1"]["l"]], [3])
    assert "may be stale" not in target.problems()


def test_an_item_whose_attachments_would_be_anothers_fails(target):
    """Their keys differ only in case, which the names of attachments ignore."""
    target.sql("""create table o (id int primary key); create table l (id text primary key, o int, f bytea);
        insert into o values (1); insert into l values ('m', 1, 'small')""")
    target.define(root("o", "id", EmbeddedTables=[child("l", "id f:Attachment", "o", CaseSensitiveKeys=True)]))

    def outcome():
        return target.documents("O/").get("1", {}).get("l"), target.attachments("O/1"), target.failures()

    target.becomes(outcome, ([{"id": "m"}], {"l/m/f": b"small"}, {}))
    target.sql("insert into l values ('M', 1, 'capital')")
    target.becomes(lambda: "names of its attachments" in str(target.failures()), True)
    assert target.attachments("O/1") == {"l/m/f": b"small"}
    target.sql("delete from l where id = 'M'")
    target.becomes(outcome, ([{"id": "m"}], {"l/m/f": b"small"}, {}))
    target.sql("update l set id = 'M'")
    target.becomes(outcome, ([{"id": "M"}], {"l/M/f": b"small"}, {}))
