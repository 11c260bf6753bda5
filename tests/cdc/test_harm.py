"""A task never keeps the application from writing to its source, and takes its changes back when it is removed."""

import itertools
from contextlib import closing

import psycopg
import pytest

from pynori.cdc.catalog import read_members
from pynori.cdc.publications import read_listings, refusals
from pynori.cdc.setup import Step, WritesRefused, run_step
from pynori.sql.addresses import parse_address
from pynori.sql.postgresql import Session
from tests.cdc.sinks import Target, child, root

SHOP = """create table orders (id int primary key); insert into orders values (1), (2);
    create table lines (id int primary key, o int not null, n int); insert into lines values (7, 1, 1)"""
ORDERS = root("orders", "id", EmbeddedTables=[child("lines", "id n", "o")])
VIRTUAL = "alter table lines add twice int generated always as (2 * n) virtual"
COLUMN_LIST = "create publication other for table lines (id, o)"


def identity(target, table="lines"):
    return target.sql("select relreplident::text from pg_class where oid = %s::regclass", [table])[0][0]


def publications(target):
    """Reads the catalog's tables. The view pg_publication_tables fails if a publication is dropped while it is read."""
    return target.sql(
        """select pubname, relname from pg_publication
        left join pg_publication_rel on prpubid = pg_publication.oid
        left join pg_class on pg_class.oid = prrelid"""
    )


def is_writable(target):
    try:
        target.sql("update lines set n = n where false; delete from lines where false")
    except psycopg.errors.InvalidColumnReference, psycopg.errors.ObjectNotInPrerequisiteState:
        return False
    return True


def follows_a_move(target):
    target.holds("Orders/", {"1": {"id": 1, "lines": [{"id": 7, "n": 1}]}, "2": {"id": 2, "lines": []}})
    target.sql("update lines set o = 2")
    target.holds("Orders/", {"1": {"id": 1, "lines": []}, "2": {"id": 2, "lines": [{"id": 7, "n": 1}]}})


def test_the_rules_for_refusals_are_those_of_postgresql(target):
    """Each identity under each kind of publication, with generated columns, for a table and for a partition."""
    version = target.source.server.version
    columns = ["", ", g int generated always as (2 * n) stored"]
    kinds = ["all tables", "table {}", "table {} with (publish = 'insert')"]
    if version >= 15:
        kinds += ["tables in schema public", "table {} (id) with (publish_via_partition_root)"]
        kinds += ["table {} (id, o, n) with (publish_via_partition_root)"]
    if version >= 18:
        columns += [", g int generated always as (2 * n) virtual"]
        kinds += ["table {} with (publish_generated_columns = stored)"]
    outcomes = set()
    with closing(Session(parse_address(target.source.url))) as session:
        for column, top in itertools.product(columns, ["lines", "whole"]):
            partitions = " partition by range (id); create table lines partition of whole default" * (top == "whole")
            target.sql(f"create table {top} (id int primary key, o int not null, n int {column}) {partitions}")
            target.sql("create unique index wide on lines (id, o)")
            ((oid,),) = target.sql("select 'lines'::regclass::oid")
            for kind, clause in itertools.product(kinds, ["default", "nothing", "full", "using index wide"]):
                target.sql(f"alter table lines replica identity {clause}; create publication p for {kind.format(top)}")
                member, listings = read_members(session, [oid])[oid], read_listings(session, [oid])[oid]
                is_refused = bool(refusals(member, member.identity, listings.values(), version))
                assert is_refused != is_writable(target), (column, top, kind, clause)
                outcomes.add(is_refused)
                target.sql("drop publication p")
            target.sql(f"drop table {top}")
    assert outcomes == {False, True}


def test_a_statement_after_which_writes_fail_is_rolled_back(target):
    """Whatever the plan has overlooked, PostgreSQL has the last word."""
    target.sql("create table lines (n int); create publication p")
    ((oid,),) = target.sql("select 'lines'::regclass::oid")
    with closing(Session(parse_address(target.source.url))) as session, pytest.raises(WritesRefused):
        run_step(session, Step("ALTER PUBLICATION p ADD TABLE lines", members=[read_members(session, [oid])[oid]]))
    assert is_writable(target)


def test_a_dry_run_lists_what_removal_undoes(target):
    """A stored generated column does not get in the way, and the publication of a user keeps only its own tables."""
    target.sql(f"{SHOP}; alter table lines add twice int generated always as (2 * n) stored")
    statements = target.dry_run(ORDERS)["Statements"]
    beginnings = ["CREATE PUBLICATION", "ALTER TABLE", "ALTER PUBLICATION", "ALTER PUBLICATION", "SELECT pg_create"]
    assert all(map(str.startswith, statements, beginnings, strict=True))
    assert (identity(target), publications(target), target.slots()) == ("d", [], [])
    target.define(ORDERS)
    follows_a_move(target)
    assert identity(target) == "f" and target.dry_run(ORDERS)["Statements"] == []
    target.remove()
    target.becomes(lambda: (identity(target), publications(target)), ("d", []))

    target.sql("alter table lines drop twice; update lines set o = 1; create publication mine for table orders")
    target.task_id = 0
    target.define(ORDERS, Name="second", Postgres={"PublicationName": "mine"})
    follows_a_move(target)
    target.remove()
    target.becomes(lambda: (identity(target), publications(target)), ("d", [("mine", "orders")]))


@pytest.mark.parametrize(
    ("version", "obstacle", "words"), [(15, COLUMN_LIST, "column list"), (18, VIRTUAL, "generated column 'twice'")]
)
def test_a_harmful_identity_is_refused_until_there_is_an_index(target, version, obstacle, words):
    target.needs(version)
    target.sql(f"{SHOP}; {obstacle}")
    assert words in target.dry_run(ORDERS)["Error"]
    target.define(ORDERS)
    target.says("create a unique index")
    assert is_writable(target) and identity(target) == "d" and not target.slots()
    target.sql("create unique index wide on lines (o, id)")
    follows_a_move(target)
    assert identity(target) == "i"
    target.sql("drop index wide")  # which leaves the table without an identity
    target.becomes(lambda: (is_writable(target), identity(target)), (True, "d"))


@pytest.mark.parametrize(
    ("version", "obstacle", "remedy"),
    [(15, COLUMN_LIST, "drop publication other"), (18, VIRTUAL, "alter table lines drop twice")],
)
def test_a_change_that_becomes_harmful_is_taken_back(target, version, obstacle, remedy):
    """Also by a task that is disabled. What the application writes meanwhile arrives once the cause is gone."""
    target.needs(version)
    target.sql(SHOP)
    target.define(ORDERS)
    follows_a_move(target)
    target.sql(obstacle)
    target.becomes(lambda: "would refuse the application's updates" in target.problems(), True)
    target.becomes(lambda: is_writable(target), True)
    target.sql(f"update lines set o = 1; {remedy}")
    follows_a_move(target)
    with target.disabled():
        target.sql(obstacle)
        target.becomes(lambda: (target.statistics()["State"], is_writable(target)), ("Disabled", True))


def test_an_identity_stays_while_others_need_it(server, target):
    """The last task undoes it. A publication that is newer than it may rely on it, and a user's own is left alone."""
    target.sql(f"{SHOP}; create table notes (id int primary key, o int); create table tags (like notes including all)")
    target.sql("alter table tags replica identity full; create publication older for table lines")
    tables = [child("lines", "id n", "o"), child("notes", "id", "o"), child("tags", "id", "o")]
    target.define(root("orders", "id", EmbeddedTables=tables))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    target.sql("create publication newer for table notes")
    with server.database() as name:
        second = Target(server.url, name, target.source)
        second.define(ORDERS)
        second.becomes(lambda: second.statistics().get("Phase"), "streaming")
        loaded = second.state()["Collections"]["Orders"]["SinceLsn"]
        target.remove()
        target.becomes(lambda: len({name for name, _ in publications(target)}), 3)
        follows_a_move(second)
        assert identity(target) == "f" and second.state()["Collections"]["Orders"]["SinceLsn"] == loaded
    target.becomes(lambda: [identity(target, table) for table in ("lines", "notes", "tags")], ["d", "f", "f"])


def test_row_level_security(target):
    """A dry run fails as the load would. A task that has loaded its tables goes on, and /health says what to do."""
    name = target.source.name
    target.sql(f"{SHOP}; create user {name} replication password 'p'; grant select on orders to {name}")
    target.sql("create publication mine for table orders")
    target.connect(f"Host=127.0.0.1;Port={target.source.server.port};Database={name};Username={name};Password=p")
    target.define(root("orders", "id"), Postgres={"PublicationName": "mine"})
    target.holds("Orders/", {"1": {"id": 1}, "2": {"id": 2}})
    target.sql("alter table orders enable row level security")
    target.becomes(lambda: "BYPASSRLS" in target.problems(), True)
    target.sql("delete from orders where id = 1")
    target.holds("Orders/", {"2": {"id": 2}})
    task = {"ConnectionStringName": "pg", "Tables": [root("orders", "id")]}
    result = target.ask("POST", "~/admin/cdc-sink/dry-run", {"Configuration": task})
    assert not result["Success"] and "row-level security" in result["Error"]
