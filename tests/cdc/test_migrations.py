"""What changes rows without a message in the stream leads to a new load, and harmless migrations do not."""

import json
from contextlib import closing
from decimal import Decimal

import pytest
from click.testing import CliRunner

from pynori.cdc.loading import Loader
from pynori.cli.etl import command
from tests.cdc.sinks import Target, child, root
from tests.sql.servers import SqlDatabase
from tests.waiting import wait_until

TABLE = """create type state as enum ('payed'); create domain states as state[]; create type pair as (x int);
    create table t (id int primary key, a int, b int, n numeric(10, 4), s states, p pair, other int);
    insert into t values (1, 5, 500, 1.2345, '{payed}', '(1)')"""
PARTITIONS = """create table t (id int primary key, a int) partition by range (id);
    create table t1 partition of t for values from (0) to (10);
    create table t2 partition of t for values from (10) to (20);
    create table loose (like t including all); insert into t values (1, 1), (11, 1); insert into loose values (91, 1)"""
SWAP = "alter table t rename a to x; alter table t rename b to a; alter table t rename x to b"


def is_equal(target, columns="id a"):
    """Waits until the documents are the rows."""
    selected = ", ".join("p::text" if name == "p" else name for name in columns.split())
    rows = target.sql(f"select id, to_json(r)::text from (select {selected} from t) r")
    target.holds("T/", {str(id): json.loads(text, parse_float=Decimal) for id, text in rows})


def loaded_at(target):
    """The position of the last load, once the task has passed all earlier changes and has looked at the catalog."""
    target.sql("insert into t (id) values (0)")
    target.becomes(lambda: "0" in target.documents("T/") and target.statistics().get("Phase"), "streaming")
    target.sql("delete from t where id = 0")
    target.becomes(lambda: "0" in target.documents("T/"), False)
    return target.state()["Collections"]["T"]["SinceLsn"]


def without_minor_version(target):
    """Leaves the state in version 1.0 of its format."""
    state = {name: value for name, value in target.state().items() if name not in ("History", "MinorVersion")}
    for collection in state["Collections"].values():
        del collection["Fingerprints"]
    target.ask("PUT", "~/docs?id=@cdc-states/legacy", state | {"@metadata": {"@collection": "@cdc-states"}})


def test_migrations_that_change_values(target):
    """Those of the second group are reverted before the task looks again."""
    columns = "id a b n s p"
    target.sql(TABLE)
    target.define(root("t", columns), Postgres={"PublicationName": "p"})
    is_equal(target, columns)
    for migration in (
        "alter table t alter n type numeric(10, 2)",
        "alter table t alter a type int using a * 7",
        "alter type state rename value 'payed' to 'paid'",
        "alter type pair add attribute y int",
        SWAP,
    ):
        target.sql(migration)
        is_equal(target, columns)
    for migration, change, reversal in (
        ("alter publication p drop table t", "update t set a = 1", "alter publication p add table t"),
        (
            "alter publication p set (publish = 'insert')",
            "update t set a = 2",
            "alter publication p set (publish = 'insert, update, delete, truncate')",
        ),
        (SWAP, "insert into t values (2, 3, 4)", SWAP),
        ("alter table t rename a to x", "update t set x = 9", "alter table t rename x to a"),
        (
            "create unique index i on t (b); alter table t alter b set not null, replica identity using index i",
            "delete from t where id = 2",
            "alter table t replica identity default",
        ),
    ):
        with target.disabled():
            for statement in (migration, change, reversal):
                target.sql(statement)
        is_equal(target, columns)


def test_harmless_migrations_and_a_state_of_the_last_release_load_nothing(target):
    target.sql(TABLE)
    target.define(root("t", "id a n s"))
    is_equal(target, "id a n s")
    first = loaded_at(target)
    for migration in (
        "vacuum full t, pg_attribute, pg_enum, pg_publication",
        "alter type state add value 'sent' before 'payed'; create index on t (a)",
        "alter table t alter a set default 1, alter n type numeric(12, 4), add c int default 3",
        "alter table t alter other type bigint; truncate t",
    ):
        with target.disabled():
            for statement in migration.split("; "):
                target.sql(statement)
        assert loaded_at(target) == first, migration
    with target.disabled():
        without_minor_version(target)
    assert loaded_at(target) == first and target.state()["Version"] == 1
    target.sql("insert into t values (1, 1)")
    is_equal(target, "id a n s")
    target.sql("alter table t alter a type int using a + 1")
    is_equal(target, "id a n s")


def test_a_key_that_is_not_unique_for_a_moment(target):
    """The stream then has the deletion of a row whose key another row has."""
    target.sql("""create table o (id int primary key); create table l (id int primary key, o int references o, v int);
        insert into o values (1), (2); insert into l values (1, 1, 10), (2, 1, 20), (3, 2, 30)""")
    target.define(root("o", "id", EmbeddedTables=[child("l", "id v", "o")]))

    def items():
        documents = target.documents("O/").items()
        return sorted((int(id), item["id"], item["v"]) for id, document in documents for item in document["l"])

    target.becomes(items, [(1, 1, 10), (1, 2, 20), (2, 3, 30)])
    for changes in (
        "insert into l select * from l; delete from l a using l b where a.ctid > b.ctid and a.id = b.id",
        "update l set o = 1; update l set id = id + 1",
    ):
        with target.disabled():
            target.sql(f"alter table l drop constraint l_pkey; {changes}; alter table l add primary key (id)")
            target.sql("insert into l select max(id) + 10, 2, 0 from l")
        target.becomes(items, sorted(map(tuple, target.sql("select o, id, v from l"))))


def test_a_key_that_becomes_deferrable_and_immediate_again(target):
    target.sql("create table t (id int primary key, a int); insert into t values (1, 1), (2, 2), (3, 3)")
    target.define(root("t", "id a"))
    is_equal(target)
    loaded_at(target)
    shift = "update t set id = id + 1"
    replace = "alter table t drop constraint t_pkey, add primary key (id)"
    target.sql(f"{replace} deferrable; alter table t replica identity full; {shift}")
    is_equal(target)
    loaded_at(target)
    target.sql(shift)
    is_equal(target)
    with target.disabled():
        target.sql(f"{shift}; {replace}")
    is_equal(target)


def test_a_key_that_stays_unique_loads_nothing(target):
    """Nor does a state without `KeyOids`."""
    target.sql("create table t (id varchar(5) primary key)")
    target.define(root("t", "id"))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    first = target.state()["Collections"]["T"]["SinceLsn"]

    def goes_on(key):
        target.sql(f"insert into t values ('{key}')")
        target.becomes(lambda: str(key) in target.documents("T/"), True)
        return target.state()["Collections"]["T"]["SinceLsn"] == first

    for key, migration in enumerate(
        ("reindex table concurrently t", "alter table t alter id type varchar(9)", "create unique index on t (id)")
    ):
        with target.disabled():
            target.sql(migration)
        assert goes_on(key), migration
    with target.disabled():
        state = target.state() | {"MinorVersion": 1, "@metadata": {"@collection": "@cdc-states"}}
        oids = state["Collections"]["T"]["Fingerprints"][0].pop("KeyOids")
        target.ask("PUT", "~/docs?id=@cdc-states/legacy", state)
    assert goes_on("last")
    assert target.state()["Collections"]["T"]["Fingerprints"][0]["KeyOids"] == oids


def test_a_table_that_is_rewritten_before_its_turn_in_a_load(target, monkeypatch):
    """The load's snapshot would show it empty, although no mapped column has changed."""
    target.sql(TABLE)
    load, migrations = Loader.load, ["alter table t alter other type bigint"]

    def load_after_a_migration(loader, table):
        with closing(target.source.connect()) as connection:
            while migrations:
                connection.execute(migrations.pop())
        load(loader, table)

    monkeypatch.setattr(Loader, "load", load_after_a_migration)
    target.define(root("t", "id a"))
    target.holds("T/", {"1": {"id": 1, "a": 5}})


def test_partitions(target):
    """A new, empty one costs no load."""
    target.sql(PARTITIONS)
    target.define(root("t", "id a"))
    is_equal(target)
    first = loaded_at(target)
    with target.disabled():
        target.sql("create table t3 partition of t for values from (20) to (30); insert into t values (21, 1)")
        target.sql("create table t4 (like t); alter table t attach partition t4 for values from (30) to (40)")
    assert loaded_at(target) == first
    for migration in (
        "drop table t2",
        "alter table t attach partition loose for values from (90) to (100)",
        "alter table t detach partition t3",
        "truncate loose",
        "create table t5 (like t); insert into t5 values (41, 1); "
        "alter table t attach partition t5 for values from (40) to (50)",
        "alter table t detach partition t5; update t5 set a = 2; "
        "alter table t attach partition t5 for values from (40) to (50)",
        "alter table t alter a type int using a + 1",
    ):
        target.sql(migration)
        is_equal(target)
    with target.disabled():
        target.sql("create table t6 partition of t for values from (50) to (60); insert into t values (51, 1)")
        target.sql("drop table t6; update t set a = 0")
    is_equal(target)
    target.sql("create unlogged table t7 partition of t default")
    target.says("'public.t7', which has rows of 'public.t', is unlogged")


def test_a_table_that_was_unlogged_for_a_while(target):
    """A publication of all tables allows that."""
    target.sql(f"{TABLE}; create publication p for all tables")
    target.define(root("t", "id a"), Postgres={"PublicationName": "p"})
    with target.disabled():
        for statement in ("alter table t set unlogged", "update t set a = 6", "alter table t set logged"):
            target.sql(statement)
    is_equal(target)


def test_inheritance(target):
    """The rows of inheriting tables count, whether these have a primary key or more columns, come or go."""
    target.sql("""create table t (id int primary key, a int); create table t1 (more text) inherits (t);
        create table t2 () inherits (t1); insert into t values (1, 1); insert into t1 values (2, 1), (3, 1);
        insert into t2 values (4, 1), (5, 1)""")
    target.define(root("t", "id a"))
    is_equal(target)
    first = loaded_at(target)
    target.sql("update t set a = 2; delete from t where id = 3; insert into t2 values (6, 1)")
    is_equal(target)
    assert loaded_at(target) == first
    with target.disabled():
        without_minor_version(target)
    assert loaded_at(target) != first
    for migration in (
        "create table t3 () inherits (t); insert into t3 values (7, 1)",
        "truncate only t",
        "truncate t3",
        "alter table t2 no inherit t1",
        "truncate t",
    ):
        target.sql(migration)
        is_equal(target)
    target.remove()
    target.becomes(lambda: target.sql("select relname from pg_class where relreplident = 'f'"), [])


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_dropped_publication(target, is_replaced):
    """Before version 18, the slot cannot pass the time without it."""
    target.sql(TABLE)
    target.define(root("t", "id a"), Postgres={"PublicationName": "p"})
    with target.disabled():
        target.sql("drop publication p")
        target.sql("update t set a = 6")
        if is_replaced:
            target.sql("create publication p for table t")
    is_equal(target)
    loaded_at(target)


def test_invalid_bytes(server, target):
    """The error says what to do, for the stream and for the load."""
    name = f"{target.source.name}_ascii"
    target.sql(f"create database {name} encoding 'SQL_ASCII' template template0")
    with closing(SqlDatabase(target.source.server, name)) as source, server.database() as database:
        target = Target(server.url, database, source)
        target.sql("create table t (id int primary key, a text); insert into t values (1, 'a')")
        target.define(root("t", "id a"))
        is_equal(target)
        target.sql(r"update t set a = convert_from('\xff', 'SQL_ASCII')")
        target.says("Correct the value, and then reset the task")
        target.ask("RESET", "~/admin/etl?configurationName=legacy")
        target.says("a row for the collection 'T' cannot be converted")
        target.sql("update t set a = 'b'")
        is_equal(target)
        loaded_at(target)
    wait_until(lambda: not target.slots())


KEYS = [
    ("char(5)", "varchar(5)", "'AB'", "'AB'"),
    ("text", "char(5)", "'AB'", "'AB'"),
    ("numeric(10, 2)", "int", "7", "7"),
    ("numeric(10, 0)", "numeric(10, 2)", "70", "70"),
    ("numeric", "numeric", "7", "7.0"),
    ("numeric", "int", "70.00", "70"),
    ("float8", "int", "7", "7"),
    ("timestamp", "date", "'2024-03-01'", "'2024-03-01'"),
]


def test_keys_that_print_differently(target):
    """Rows find their parent in the load, in the stream, when it comes after them, and when they are read again."""
    roots = []
    for index, (parent_type, child_type, parent_key, child_key) in enumerate(KEYS):
        target.sql(f"""create table p{index} (id {parent_type} primary key);
            create table c{index} (id numeric primary key, p {child_type}, j text);
            create table g{index} (id int primary key, p {child_type}, c int);
            insert into p{index} values ({parent_key}); insert into c{index} values (1.0, {child_key}, '1');
            insert into g{index} values (5, {child_key}, 1)""")
        rows = child(f"c{index}", "id j:Json", "p", EmbeddedTables=[child(f"g{index}", "id", "c")])
        roots.append(root(f"p{index}", "id", EmbeddedTables=[rows]))
    link = {"PropertyName": "parent", "JoinColumns": ["p"], "LinkedCollectionName": "P2"}
    target.define(*roots, root("g2", "id", LinkedTables=[link]))

    def after(statement, expected):
        for index, (_, _, parent_key, child_key) in enumerate(KEYS):
            target.sql(statement.format(index, parent=parent_key, child=child_key))

        def embedded():
            parents = [
                (index, parent) for index in range(len(KEYS)) for parent in target.documents(f"P{index}/").values()
            ]
            return [[(row["j"], len(row[f"g{index}"])) for row in parent[f"c{index}"]] for index, parent in parents]

        target.becomes(embedded, [expected] * len(KEYS))

    after("select", [(1, 1)])
    target.holds("G2/", {"5": {"id": 5, "parent": "P2/7.00"}})
    after(
        "delete from p{0}; insert into c{0} values (2, {child}, '2'); insert into p{0} values ({parent})",
        [(1, 1), (2, 0)],
    )
    after("delete from c{0} where id = 2; insert into g{0} values (6, {child}, 1)", [(1, 2)])
    after("update c{0} set j = '{{'; delete from g{0} where id = 6", [(1, 1)])  # the failed row's item stays
    target.becomes(lambda: len(target.failures()), len(KEYS))
    after("update c{0} set j = '3'", [(3, 1)])
    target.becomes(lambda: (target.failures(), target.statistics()["Orphans"]), ({}, 0))
    verification = CliRunner().invoke(command, ["verify", f"{target.url}/{target.name}", "legacy"])
    assert verification.exit_code == 0, verification.output


@pytest.mark.parametrize("skips_load", [False, True])
def test_a_reload_that_would_remove_the_applications_data_becomes_a_warning(target, skips_load):
    target.sql(PARTITIONS + "; create table l (id int primary key, t int)")
    patch = {} if skips_load else {"Patch": "this.Touched = true"}
    target.define(root("t", "id a", EmbeddedTables=[child("l", "id", "t", **patch)]), SkipInitialLoad=skips_load)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    for key in (1, 7):
        target.ask("PUT", f"~/docs?id=T/{key}", {"id": key, "Note": "mine", "@metadata": {"@collection": "T"}})
    with target.disabled():
        target.sql("drop table t2")
    target.becomes(lambda: "'T' may be stale" in target.problems(), True)
    target.sql("update t set a = 2 where id = 1")
    target.becomes(lambda: target.documents("T/")["1"].get("a"), 2)
    assert [target.documents("T/")[key]["Note"] for key in "17"] == ["mine", "mine"]
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy&discard=true")
    target.sql("update t set a = 3 where id = 1")
    target.becomes(lambda: (target.documents("T/")["1"]["a"], "may be stale" in target.problems()), (3, False))


@pytest.mark.parametrize("script", ["this.seen = $row.a ?? null", "const row = $row; this.seen = row.a ?? null"])
def test_a_column_that_only_a_script_reads_is_watched(target, script):
    target.sql("create table t (id int primary key, a int, b int); insert into t values (1, 5, 500)")
    target.define(root("t", "id", Patch=script))
    target.holds("T/", {"1": {"id": 1, "seen": 5}})
    for migration, seen in (
        ("alter table t alter a type int using a * 7", 35),
        (SWAP, 500),
        ("alter table t drop a", None),
    ):
        with target.disabled():
            target.sql(migration)
        target.holds("T/", {"1": {"id": 1, "seen": seen}})


def test_an_enum_that_only_a_script_reads_causes_a_load_only_when_it_is_renamed(target):
    """Its labels have lower oids than those of the mapped enum."""
    target.sql("""create type mood as enum ('glad'); create type state as enum ('paid');
        create table t (id int primary key, m mood, s state); insert into t values (1, 'glad', 'paid')""")
    scripted = root("t", "id s", Patch="this.seen = $row.m")
    target.define(root("t", "id s"))
    first = loaded_at(target)
    collections = target.state()["Collections"]
    assert "ScriptColumns" not in collections["T"]["Fingerprints"][0]  # so it is a state of version 1.1

    for table in (scripted, root("t", "id s"), scripted):
        target.define(table, on_change="keep")
        assert loaded_at(target) == first
    with target.disabled():
        state = target.state() | {"Collections": collections, "MinorVersion": 1}
        target.ask("PUT", "~/docs?id=@cdc-states/legacy", state | {"@metadata": {"@collection": "@cdc-states"}})
    assert loaded_at(target) == first
    with target.disabled():
        target.sql("alter type mood add value 'sad'")
    assert loaded_at(target) == first

    target.sql("alter type mood rename value 'glad' to 'happy'")
    target.holds("T/", {"1": {"id": 1, "s": "paid", "seen": "happy"}})
