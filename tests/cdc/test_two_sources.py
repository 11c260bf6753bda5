"""A sink owns only the documents that it has written, even if another source has a table of the same name."""

from contextlib import closing

import pytest
from click.testing import CliRunner

from pynori.cli.etl import command
from tests.cdc.sinks import Target, root
from tests.waiting import wait_until

TABLES = "create table t (id int primary key, v text); create table l (id int primary key, t int references t)"


@pytest.fixture
def other(target):
    """The same database with a second source. Both sources have a row 1."""
    with closing(target.source.server.new_database()) as source:
        second = Target(target.url, target.name, source)
        target.sql(f"{TABLES}; insert into t values (1, 'eu')")
        second.sql(f"{TABLES}; insert into t values (1, 'us'), (2, 'us'); insert into l values (5, 1)")
        yield second
        for task in target.ask("GET", "~/tasks")["OngoingTasks"]:
            target.ask("DELETE", f"~/admin/tasks?id={task['TaskId']}&type=CdcSink")
        wait_until(lambda: not second.slots())


def etl(target, subcommand, *arguments):
    return CliRunner().invoke(command, [subcommand, f"{target.url}/{target.name}", *arguments])


def capture(target, name, *options):
    return etl(target, "capture", name, "--from", target.source.url, "--table", "t", "--embed", "l", *options)


def remove(target):
    (task,) = target.ask("GET", "~/tasks")["OngoingTasks"]
    target.ask("DELETE", f"~/admin/tasks?id={task['TaskId']}&type=CdcSink")
    target.becomes(target.slots, [])


def has_values(target, **expected):
    """expected: the ids of the documents, by their property `v`."""
    values = {str(id): value for value, ids in expected.items() for id in ids}
    target.becomes(lambda: {id: document["v"] for id, document in target.documents("t/").items()}, values)


def fails(target, name):
    wait_until(lambda: "a document of another CDC sink has its id" in etl(target, "failures", name).output)


def test_a_second_sink_neither_overwrites_nor_deletes_the_first_ones_documents(target, other):
    assert capture(target, "eu").exit_code == 0
    has_values(target, eu=[1])
    assert capture(other, "us").exit_code == 0
    fails(other, "us")
    other.sql("update t set v = 'later'")
    has_values(target, eu=[1], later=[2])
    assert target.documents("t/")["1"]["l"] == []
    assert etl(other, "retry", "us", "--discard").exit_code == 0
    wait_until(lambda: "t/1" not in etl(other, "failures", "us").output)
    other.sql("delete from l; delete from t")
    has_values(target, eu=[1])


def test_replace_gives_a_document_to_the_second_sink(target, other):
    assert capture(target, "eu", "--replace").exit_code == 0
    has_values(target, eu=[1])
    assert capture(other, "us", "--replace").exit_code == 0
    has_values(target, us=[1, 2])
    target.sql("update t set v = 'later'")
    fails(target, "eu")
    target.sql("delete from t; insert into t values (3, 'eu')")
    has_values(target, us=[1, 2], eu=[3])


def test_only_a_sink_with_the_same_source_succeeds_a_removed_one(target, other):
    assert capture(target, "eu").exit_code == 0
    has_values(target, eu=[1])
    remove(target)
    refused = capture(other, "us")
    assert refused.exit_code != 0 and "--replace" in refused.output
    target.sql("update t set v = 'later'")
    assert capture(target, "again").exit_code == 0
    has_values(target, later=[1])


def test_a_sink_keeps_its_documents_when_its_source_moves(target, other):
    mapping = root("t", "id v") | {"CollectionName": "t"}
    target.define(mapping)
    has_values(target, eu=[1])
    with target.disabled():
        target.sql("select pg_drop_replication_slot(%s)", [target.slots()[0][0]])  # Both sources are on one server.
        target.connect(other.source.connection_string, on_change="restart")
    has_values(target, us=[1, 2])
    target.define(mapping)
    other.sql("update t set v = 'later'")
    has_values(target, later=[1, 2])
    assert capture(target, "eu").exit_code == 0
    fails(target, "eu")
    has_values(target, later=[1, 2])
