"""A task deletes only what it can tell is its own, and tells of rows that compete for a document."""

from decimal import Decimal

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli.etl import command
from tests.cdc.sinks import Target, child, root
from tests.waiting import wait_until


def verify(target, *options):
    return CliRunner().invoke(command, ["verify", f"{target.url}/{target.name}", "legacy", *options])


def has_ids(target, *ids):
    target.becomes(lambda: sorted(target.documents("T/")), list(ids))


def warns(target, words, expected=True):
    target.becomes(lambda: words in target.problems(), expected)


def test_two_tasks_that_fill_one_collection(target):
    target.sql("""create table t (id int primary key) partition by range (id);
        create table t1 partition of t for values from (0) to (10);
        create table t2 partition of t for values from (10) to (20);
        create table u (id int primary key); insert into t values (1), (11); insert into u values (2)""")
    target.define(root("t", "id"))
    Target(target.url, target.name, target.source).define(root("u", "id") | {"CollectionName": "T"}, Name="other")
    has_ids(target, "1", "11", "2")
    assert "may be stale" not in target.problems()
    target.sql("drop table t1")
    warns(target, "a reload has kept the documents without a row")
    target.sql("truncate u; insert into u values (12)")
    warns(target, "the truncated rows have been kept")
    has_ids(target, "1", "11", "12", "2")
    assert "another CDC sink fills" in verify(target, "--repair", "--unknown", "delete").output
    has_ids(target, "1", "11", "12", "2")


@pytest.mark.parametrize("name", ["t", "l"])
def test_rows_with_the_same_key(target, name):
    target.sql("""create table t (id int, n int); create table l (id int, n int, t int default 1);
        insert into t values (1, 1); insert into l values (1, 1)""")
    target.define(root("t", "id n", EmbeddedTables=[child("l", "id n", "t")]))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    words = f"several rows of 'public.{name}' have the same key, for example in the document 'T/1'"
    target.sql(f"insert into {name} values (1, 2)")
    warns(target, words)
    verification = verify(target)
    assert verification.exit_code == 7 and "have the same key" in verification.output
    target.sql(f"delete from {name} where n = 2")
    warns(target, words, False)
    target.sql(f"insert into {name} values (1, 2)")
    warns(target, words)
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    target.becomes(lambda: target.state()["Generation"] > 0, True)
    warns(target, words)


def put_own(target, key):
    target.ask("PUT", f"~/docs?id=T/{key}", {"id": key, "own": True, "@metadata": {"@collection": "T"}})


def test_a_collection_with_other_documents_is_refused(target):
    target.sql("create table t (id int primary key); insert into t values (1)")
    for key in (1, 3):
        put_own(target, key)
    with pytest.raises(OSError, match=r"such as 'T/1'.*--replace"):
        target.define(root("t", "id"))
    target.define(root("t", "id"), replace=True)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    target.sql("truncate t")
    has_ids(target, "3")
    warns(target, "such as 'T/3'")


def test_a_first_load_tells_of_an_earlier_tasks_documents_without_a_row(target):
    target.sql("create table t (id int primary key); insert into t values (1), (3)")
    target.define(root("t", "id"))
    has_ids(target, "1", "3")
    target.remove()
    target.becomes(target.slots, [])
    target.sql("delete from t where id = 3")
    Target(target.url, target.name, target.source).define(root("t", "id"))
    warns(target, "no row for 1 of its documents")
    has_ids(target, "1", "3")


def test_a_reload_and_a_reset_delete_only_the_tasks_documents(target):
    target.sql("create table t (id int primary key, n numeric(10, 4)); insert into t values (1, 1.25), (2, 2)")
    target.define(root("t", "id n"))
    has_ids(target, "1", "2")
    put_own(target, 900)
    with target.disabled():
        target.sql("delete from t where id = 2; alter table t alter n type numeric(24, 1)")
    expected = {"1": {"id": 1, "n": Decimal("1.3")}, "900": {"id": 900, "own": True}}
    target.holds("T/", expected)
    with target.disabled():
        target.sql("delete from t")
        target.ask("RESET", "~/admin/etl?configurationName=legacy")
    has_ids(target, "900")
    assert "T/900" in verify(target, "--repair").output
    has_ids(target, "900")
    assert verify(target, "--repair", "--unknown", "delete").exit_code == 0
    has_ids(target)


def test_a_reload_keeps_the_clone_of_a_captured_document(target):
    target.sql("create table t (id int primary key, n numeric(10, 4)); insert into t values (1, 1.25), (2, 2)")
    target.define(root("t", "id n"))
    has_ids(target, "1", "2")
    (captured,) = target.ask("GET", "~/docs?id=T/2")["Results"]
    metadata = {name: captured["@metadata"][name] for name in ("@collection", "Cdc-Table")}
    target.ask("PUT", "~/docs?id=T/900", {"id": 900, "@metadata": metadata})
    with target.disabled():
        target.sql("delete from t where id = 2; alter table t alter n type numeric(24, 1)")
    target.holds("T/", {"1": {"id": 1, "n": Decimal("1.3")}, "900": {"id": 900}})


def test_a_new_row_does_not_take_a_document_of_the_application(target):
    target.sql("create table t (id int primary key, n int)")
    target.define(root("t", "id n"))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    put_own(target, 900)
    target.sql("insert into t values (900, 1)")
    target.becomes(lambda: list(target.failures()), ["T/900"])
    with target.disabled():
        target.sql("update t set n = 2; delete from t; insert into t values (1, 1)")
    target.holds("T/", {"1": {"id": 1, "n": 1}, "900": {"id": 900, "own": True}})


def run(target, *arguments):
    result = CliRunner().invoke(command, [arguments[0], f"{target.url}/{target.name}", *arguments[1:]])
    assert result.exit_code == 0, result.output


def reset(target):
    generation = target.state()["Generation"]
    run(target, "reset", "legacy")
    target.becomes(lambda: target.state()["Generation"] > generation, True)
    target.becomes(lambda: (target.statistics().get("Phase"), target.state()["Refreshing"]), ("streaming", []))


@pytest.mark.parametrize("options", [{}, {"replace": True}, {"SkipInitialLoad": True}], ids=str)
def test_a_reset_does_not_take_a_document_whose_row_has_failed(target, options):
    target.sql("create table t (id int primary key); create table l (id int primary key, t int)")
    target.define(root("t", "id", EmbeddedTables=[child("l", "id", "t")]), **options)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    for key in (21, 22):
        put_own(target, key)
    target.sql("insert into t values (21), (22); insert into l values (5, 21)")
    target.becomes(lambda: sorted(target.failures()), ["T/21", "T/22"])
    reset(target)
    assert sorted(target.failures()) == ["T/21", "T/22"]
    target.sql("delete from t where id = 22; insert into t values (1)")
    own = {str(key): {"id": key, "own": True} for key in (21, 22)}
    target.holds("T/", own | {"1": {"id": 1, "l": []}})
    run(target, "update", "legacy", "--replace")
    target.holds("T/", own | {"1": {"id": 1, "l": []}, "21": {"id": 21, "own": True, "l": [{"id": 5}]}})
    target.becomes(target.failures, {})


@pytest.mark.parametrize("replace", [False, True])
def test_a_reset_does_not_take_a_document_whose_row_it_sees_first(target, replace):
    target.sql("create table t (id int primary key, n int)")
    target.define(root("t", "id n"), replace=replace)
    with target.disabled():
        put_own(target, 21)
        target.sql("insert into t values (21, 1)")
        run(target, "reset", "legacy")
    target.becomes(lambda: list(target.failures()), ["T/21"])
    assert target.documents("T/") == {"21": {"id": 21, "own": True}}
    run(target, "retry", "legacy", "--discard")
    target.becomes(target.failures, {})
    target.sql("update t set n = 2")
    target.holds("T/", {"21": {"id": 21, "own": True, "n": 2}})


def test_a_failure_ends_when_the_applications_document_is_deleted(target):
    target.sql("create table t (id int primary key)")
    target.define(root("t", "id"))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    put_own(target, 21)
    target.sql("insert into t values (21)")
    target.becomes(lambda: list(target.failures()), ["T/21"])
    target.ask("DELETE", "~/docs?id=T/21")
    run(target, "retry", "legacy")
    target.holds("T/", {"21": {"id": 21}})
    target.becomes(target.failures, {})


def test_another_script_needs_a_choice(target):
    target.sql("create table t (id int primary key); insert into t values (1)")
    target.define(root("t", "id"))
    has_ids(target, "1")
    with pytest.raises(OSError, match="--keep-position or --restart"):
        target.define(root("t", "id", Patch="this.n = 5"))
    target.define(root("t", "id", Patch="this.n = 5"), on_change="restart")
    target.holds("T/", {"1": {"id": 1, "n": 5}})


def test_a_row_that_changes_its_partition_keeps_its_document(target):
    target.sql("""create table t (id int, n int, primary key (id, n)) partition by list (n);
        create table t0 partition of t for values in (0); create table t1 partition of t for values in (1);
        insert into t values (1, 0)""")
    target.define(root("t", "id n"))
    has_ids(target, "1")
    target.ask("PATCH", "~/docs?id=T/1", {"Patch": {"Script": "this.Note = 'mine'"}})
    target.sql("update t set n = 1")
    target.holds("T/", {"1": {"id": 1, "n": 1, "Note": "mine"}})
    target.sql("delete from t")
    has_ids(target)


def test_a_dry_run_warns_of_an_existing_slot(target):
    slot = target.source.name
    target.sql("create table t (id int primary key)")
    target.sql("select pg_create_logical_replication_slot(%s, 'pgoutput')", [slot])
    warnings = target.dry_run(root("t", "id"), Postgres={"SlotName": slot})["Warnings"]
    target.sql("select pg_drop_replication_slot(%s)", [slot])
    assert len(warnings) == 1 and f"The slot '{slot}' exists" in warnings[0]


def test_an_unmapped_table_in_a_truncate_is_not_taken_for_a_partition(target, monkeypatch):
    monkeypatch.setattr(limits, "CDC_CHECK_PERIOD_MS", 600_000)  # the catalog would show the truncation too
    target.sql("""create table t (id int primary key) partition by range (id);
        create table t1 partition of t default; create table u (id int primary key);
        create publication p for table t, u with (publish_via_partition_root)""")
    target.define(root("t", "id"), Postgres={"PublicationName": "p"}, SkipInitialLoad=True)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    target.sql("truncate t, u; insert into t values (1)")
    has_ids(target, "1")
    assert "may be stale" not in target.problems()


def test_removal_restores_the_identity_of_a_renamed_partition(target):
    target.sql("""create table t (id int primary key);
        create table l (id int primary key, t int) partition by range (id);
        create table l1 partition of l default""")
    target.define(root("t", "id", EmbeddedTables=[child("l", "id", "t")]))
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    target.switch(False)
    identity = "select relreplident::text from pg_class where relname = 'l2'"
    target.sql("alter table l1 rename to l2")
    assert target.sql(identity) == [("f",)]
    target.remove()
    wait_until(lambda: target.sql(identity) == [("d",)])


def test_the_documents_of_a_former_key_are_reported_and_kept(target):
    target.sql("create table t (id int primary key, tenant int not null); insert into t values (1, 7)")
    target.define(root("t", "id"))
    has_ids(target, "1")
    target.ask("PUT", "~/docs?id=T/5-A", {"@metadata": {"@collection": "T"}})
    target.define(root("t", "id tenant", key="tenant id"))
    warns(target, "such as 'T/1' do not fit the mapping of the key")
    result = verify(target, "--repair", "--unknown", "delete")
    assert result.exit_code == 7 and "T/1 " in result.output and "1 checked, 1 extra" in result.output
    has_ids(target, "1", "5-A", "7/1")


def test_a_deleted_document_returns_with_its_embedded_rows(target):
    target.sql("create table t (id int primary key, n int); create table l (id int primary key, t int)")
    target.sql("insert into t values (1, 1); insert into l values (5, 1)")
    target.define(root("t", "id n", EmbeddedTables=[child("l", "id", "t")]))
    target.holds("T/", {"1": {"id": 1, "n": 1, "l": [{"id": 5}]}})
    target.ask("DELETE", "~/docs?id=T/1")
    target.sql("update t set n = 2")
    target.holds("T/", {"1": {"id": 1, "n": 2, "l": [{"id": 5}]}})


def test_a_document_whose_key_was_overwritten_with_its_id_is_reported(target):
    target.sql("create table t (id int primary key); insert into t values (1)")
    target.define(root("t", "id"))
    has_ids(target, "1")
    for id in ("T/1", "T/2-A"):
        target.ask("PUT", f"~/docs?id={id}", {"id": id, "@metadata": {"@collection": "T"}})
    target.sql("truncate t")
    result = verify(target, "--repair", "--unknown", "delete")
    assert result.exit_code == 7 and "T/1 " in result.output and "application's: 1, such as 'T/2-A'" in result.output
    has_ids(target, "1", "2-A")
