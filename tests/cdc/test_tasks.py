"""A CDC sink as a task: the official client, its slot, outages, a takeover, and a restored copy.

The fixture `target` is a database with a PostgreSQL source. `define` creates its sink, `becomes` waits until a
function returns a value, and `says` waits for an error message.
"""

import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner
from ravendb import DocumentStore
from ravendb.documents.operations import cdc_sink
from ravendb.documents.operations.ongoing_tasks import GetOngoingTaskInfoOperation, OngoingTaskType

from pynori import limits
from pynori.cdc.state import State
from pynori.cli.etl import command
from pynori.cli.main import cli
from tests.cdc.sinks import Target, root
from tests.sql.servers import PostgreSql
from tests.system.scenarios.scenario import Scenario
from tests.waiting import wait_until

ROWS = "create table t (id int primary key, n numeric); insert into t values (1, 1.50), (2, 2)"


def numbers(target):
    """Return the field `n` of each captured document, by the id of its row."""
    return {int(id): document["n"] for id, document in target.documents("T/").items()}


def test_official_client(target):
    """Schema and test give what RavenDB 7.2 gives for this table. The slot and the publication go with the task."""
    target.sql(ROWS + "; create table u (id text primary key, t int references t, data jsonb)")
    target.connect()
    task = {"Name": "legacy", "ConnectionStringName": "pg", "Tables": [root("t", "id n", Patch="output($row.id)")]}
    configuration = cdc_sink.CdcSinkConfiguration.from_json(task)
    with DocumentStore(target.url, target.name) as store:
        store.initialize()
        send = store.maintenance.send
        u = send(cdc_sink.GetCdcSinkSchemaOperation("pg")).tables[1].to_json()
        assert [(column["NativeType"], column["SuggestedType"]) for column in u["Columns"]] == [
            ("text", "Default"), ("integer", "Default"), ("jsonb", "Json"),
        ]  # fmt: skip
        assert u["PrimaryKeyColumns"] == ["id"] and u["ForeignKeys"] == [
            {"Columns": ["t"], "ReferencedSchema": "public", "ReferencedTable": "t", "ReferencedColumns": ["id"]}
        ]
        request = cdc_sink.TestCdcSinkMappingRequest(configuration, source_table_name="t")
        (result,) = send(cdc_sink.TestCdcSinkMappingOperation(request)).results
        assert (result.document_id, result.source_row, result.debug_output) == ("T/1", '{"id":1,"n":1.50}', ["1"])
        assert result.document == '{"id":1,"n":1.50,"@metadata":{"@collection":"T"}}' and not target.slots()
        assert target.ask("POST", "~/admin/cdc-sink/dry-run", {"Configuration": task})["CompletedTables"] == [
            "public.t"
        ]
        id = send(cdc_sink.AddCdcSinkOperation(configuration)).task_id
        target.becomes(lambda: numbers(target), {1: 1.5, 2: 2})
        info = send(GetOngoingTaskInfoOperation(id, OngoingTaskType.CDC_SINK))
        assert [info.configuration.postgres.slot_name] == [name for name, _ in target.slots()] and info.last_checkpoint
        info.configuration.name = "renamed"
        id = send(cdc_sink.UpdateCdcSinkOperation(id, info.configuration)).task_id
    target.sql("delete from t where id = 1")
    target.becomes(lambda: numbers(target), {2: 2})
    assert (
        cdc_sink.CdcSinkTaskState.from_json(target.documents("@cdc-states/")["legacy"])
        .tables["public.t"]
        .initial_load_completed
    )
    shown = [target.ask("GET", path, raw=True) for path in ("~/tasks", "~/etl/stats", "/metrics", "/health")]
    assert b"s3cret" not in b"".join(shown)
    target.ask("DELETE", f"~/admin/tasks?id={id}&type=CdcSink")
    wait_until(lambda: not target.slots() and not target.sql("select 1 from pg_publication"))
    target.holds("@cdc-states/", {})


@pytest.mark.parametrize(
    ("tables", "words"),
    [
        ([], "between 1 and"),
        ([root("t", "n")], "must be among its"),
        ([root("t", "id id")], "twice"),
        ([root("t", "id n:Blob")], "Blob"),
        ([root("t", "id", Patch="this.")], "JavaScript"),
    ],
)
def test_wrong_definitions(target, tables, words):
    """An invalid definition is refused with a message that names the cause."""
    with pytest.raises(OSError, match=words):
        target.define(*tables)


def test_user_without_ownership(target):
    """The error has the statement for an administrator. Rows that a policy hides stop the load instead of missing."""
    name = target.source.name
    target.sql(f"{ROWS}; create user {name} replication password 'p'; grant select on t to {name}")
    target.sql("alter table t enable row level security")
    target.connect(f"Host=127.0.0.1;Port={target.source.server.port};Database={name};Username={name};Password=p")
    target.define(root("t", "id n"), Postgres={"PublicationName": "It's mine"})
    target.says('cannot run `CREATE PUBLICATION "It\'s mine"')
    target.sql('create publication "It\'s mine" for table t')
    target.says("row-level security")
    target.sql(f"alter user {name} bypassrls")
    target.becomes(lambda: numbers(target), {1: 1.5, 2: 2})
    target.sql("delete from t where id = 1")
    target.becomes(lambda: numbers(target), {2: 2})


def test_idle_slot_and_lost_slot(target):
    """WAL of other tables is confirmed. A lost slot is reported, and a reset brings back what was missed."""
    target.sql(ROWS)
    target.define(root("t", "id n"), Postgres={"SlotName": target.source.name}, SkipInitialLoad=True)
    target.becomes(lambda: target.statistics().get("Phase"), "streaming")
    target.sql("insert into t values (3, 3); create table other as select generate_series(1, 1000)")
    ((end,),) = target.sql("select pg_current_wal_lsn()")
    confirmed = "select 1 from pg_replication_slots where slot_name = current_database() and confirmed_flush_lsn >= %s"
    wait_until(lambda: target.sql(confirmed, [end]))
    target.sql("create table more as select 1")
    ((end,),) = target.sql("select pg_current_wal_lsn()")
    wait_until(lambda: target.sql(confirmed, [end]))
    assert numbers(target) == {3: 3} and target.statistics()["HeldWalBytes"] > 0
    target.switch(False)
    target.sql("select pg_drop_replication_slot(current_database())")
    target.sql("delete from t where id = 3")
    target.switch(True)
    target.says("is gone")
    target.ask("RESET", "~/admin/etl?configurationName=legacy")
    target.becomes(lambda: numbers(target), {1: 1.5, 2: 2})


def test_load_resumes_at_its_last_key(target, monkeypatch):
    """Rows before the key are not read again, and changes on both sides of it arrive."""
    monkeypatch.setattr(limits, "CDC_BATCH_ROWS_MAX", 10)
    target.sql("create table t (id int primary key, n int); insert into t select n, n from generate_series(1, 100) n")
    script = "if ($row.n == 50 || $row.n == 51) throw 'no'; this.runs = (this.runs ?? 0) + 1"
    target.define(root("t", "id n", Patch=script), MaxFailedDocuments=1)
    target.becomes(lambda: target.statistics()["State"], "Stopped")
    target.becomes(lambda: target.documents("@cdc-states/")["legacy"]["Tables"]["public.t"]["LastKeyValues"], ["51"])
    target.sql("delete from t where id in (2, 80); update t set n = 0 where id in (3, 50, 51, 90)")
    target.ask("POST", "~/admin/etl/retry?configurationName=legacy")
    target.becomes(lambda: numbers(target), dict(target.sql("select * from t")))
    assert target.documents("T/")["1"]["runs"] == 1


def test_outage_of_the_source(server, monkeypatch):
    """The task catches up after a crash. A slot whose database is deleted during an outage is dropped afterwards."""
    monkeypatch.setattr(limits, "TASK_RETRY_MS_MAX", 1_000)
    source = PostgreSql()
    with server.database() as name:
        target = Target(server.url, name, source.new_database())
        target.sql(ROWS)
        target.define(root("t", "id n"))
        target.becomes(lambda: numbers(target), {1: 1.5, 2: 2})
        source.stop(crash=True)
        target.says("cannot connect")
        source.start()
        target.sql("update t set n = 3")
        target.becomes(lambda: numbers(target), {1: 3, 2: 3})
        source.stop()
    target.becomes(lambda: "cannot be dropped" in json.dumps(target.ask("GET", "/health"), default=str), True)
    source.start()
    wait_until(lambda: not target.slots())

    with server.database() as name:  # now the source is gone for good
        target = Target(server.url, name, source.new_database())
        target.sql(ROWS)
        target.define(root("t", "id n"))
        target.becomes(lambda: numbers(target), {1: 1.5, 2: 2})
        source.stop()

    def advice():
        return re.findall(r"pynori (etl forget-slot \w+)", json.dumps(target.ask("GET", "/health"), default=str))

    wait_until(advice)
    words = [*advice()[0].split(), "--url", server.url]
    assert CliRunner().invoke(cli, words).exit_code == 0 and not advice()
    assert "there is none" in CliRunner().invoke(cli, words).output
    source.remove()


def test_takeover_without_the_last_batch_and_a_restored_copy(postgresql):
    """B lacks what A has applied last. When A returns the source decides. A restored copy takes its own slot."""
    scenario = Scenario("cdc", quiet=True)
    try:
        scenario.start(1, 2, 3)
        scenario.create(1, "First")
        scenario.join(1, 2, 3)
        scenario.create(1, "Shop", members=["A", "B"])
        a, b = (Target(scenario.url(node), "Shop", postgresql) for node in (1, 2))
        a.sql(ROWS)
        a.define(root("t", "id n"), MentorNode="A")
        b.becomes(lambda: numbers(b), {1: 1.5, 2: 2})
        scenario.kill(2)
        a.sql("update t set n = 5; insert into t values (3, 3)")
        a.becomes(lambda: numbers(a), {1: 5, 2: 5, 3: 3}, 60)
        scenario.kill(1)
        a.sql("update t set n = 6 where id = 1; delete from t where id = 3; insert into t values (4, 4)")
        scenario.start(2)
        scenario.wait("B has caught up", lambda: numbers(b) == {1: 6, 2: 5, 4: 4} or "is at" in str(b.statistics()), 90)
        scenario.start(1)
        for instance in (a, b):
            instance.becomes(lambda instance=instance: numbers(instance), {1: 6, 2: 5, 4: 4}, 90)
            instance.becomes(lambda instance=instance: instance.ask("GET", "~/stats")["CountOfConflicts"], 0)
        scenario.command(1, "backup", f"{scenario.url(1)}/Shop", scenario.backups, "--include-secrets")
        scenario.command(1, "restore", max(scenario.backups.rglob("*.*")), f"{scenario.url(1)}/Trial")
        assert not scenario.failures
        trial = Target(scenario.url(1), "Trial", postgresql)
        (task,) = trial.ask("GET", "~/tasks")["OngoingTasks"]
        assert task["TaskState"] == "Disabled"
        a.sql("delete from t where id = 4")
        trial.task_id = task["TaskId"]
        trial.switch(True)
        for instance in (a, trial):
            instance.becomes(lambda instance=instance: numbers(instance), {1: 6, 2: 5})
        assert len(a.slots()) == 2
        trial.ask("DELETE", "/admin/databases", {"DatabaseNames": ["Trial"], "HardDelete": True})
        wait_until(lambda: len(a.slots()) == 1)
        assert [a.slots()[0][0]] == [task["Configuration"]["Postgres"]["SlotName"]]
    finally:
        scenario.end()
    assert not scenario.failures


@pytest.mark.parametrize("version", ["1", "1.1", "1.2", "1.3", "1.4"])
def test_stored_state(version):
    """A golden file of the sink's state is read completely, and written back unchanged."""
    golden = (Path(__file__).parent / f"testdata/state-{version}.json").read_bytes()
    assert json.loads(msgspec.json.decode(golden, type=State).json()) == json.loads(golden)


def test_capture_command(target):
    """`pynori etl capture` derives the mapping from the source's columns and foreign keys."""
    target.sql(
        ROWS + "; create table u (id int primary key, t int references t, j json); insert into u values (5, 2, '[1]')"
    )
    database = f"{target.url}/{target.name}"

    def run(subcommand, *words):
        result = CliRunner().invoke(command, [subcommand, database, *words], catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.output

    run("capture", "legacy", "--from", target.source.url, "--table", "t", "--embed", "u")
    target.holds("t/", {"1": {"id": 1, "n": 1.5, "u": []}, "2": {"id": 2, "n": 2, "u": [{"id": 5, "t": 2, "j": [1]}]}})
    run("update", "legacy", "--max-failures", "7")
    assert target.ask("GET", "~/task?taskName=legacy&type=CdcSink")["Configuration"]["MaxFailedDocuments"] == 7
    assert "legacy" in run("list")
    run("remove", "legacy")
    wait_until(lambda: not target.slots())


def test_capture_command_finds_or_is_told_the_join(target):
    """A foreign key may be on a partition, or missing. A dry run prints the statements, and runs none."""
    target.sql(f"""{ROWS}; create table p (id int primary key, t int) partition by range (id);
        create table p1 partition of p default; alter table p1 add foreign key (t) references t;
        create table u (id int primary key, owner int);
        insert into p values (4, 1); insert into u values (5, 2), (6, 3)""")
    database = f"{target.url}/{target.name}"
    capture = ["capture", database, "legacy", "--from", target.source.url]
    capture += ["--table", "t", "--embed", "p", "--embed", "u"]
    assert "Name its parent with --join" in CliRunner().invoke(command, capture).output
    for join, words in (("u=t", "must have the form"), ("u:x=t", "no column 'x'"), ("u:id,owner=t", "for each of")):
        assert words in CliRunner().invoke(command, [*capture, "--join", join]).output
    capture += ["--join", "u:owner=t"]
    dry_run = CliRunner().invoke(command, [*capture, "--dry-run"])
    assert json.loads(dry_run.stdout)["Name"] == "legacy" and not target.sql("select 1 from pg_publication")
    assert 'ALTER TABLE "public"."p1" REPLICA IDENTITY FULL;' in dry_run.stderr
    assert CliRunner().invoke(command, capture).exit_code == 0
    first = {"id": 1, "n": 1.5, "p": [{"id": 4, "t": 1}], "u": []}
    target.holds("t/", {"1": first, "2": {"id": 2, "n": 2, "p": [], "u": [{"id": 5, "owner": 2}]}})
    target.becomes(lambda: "1 orphans" in CliRunner().invoke(command, ["list", database]).output, True)


def test_a_publication_with_a_row_filter_is_refused(target):
    target.needs(15)
    target.sql(f"{ROWS}; create publication part for table t where (id > 1)")
    target.define(root("t", "id n"), Postgres={"PublicationName": "part"})
    target.says("must not have a row filter")


def test_a_commit_that_is_streamed_before_it_is_visible(server):
    """A commit that waits for a standby is in the stream before queries can see it.

    This one repairs a failed row and changes a generated column, and the sink reads both of those by queries.
    """
    source = PostgreSql(synchronous_standby_names="absent", synchronous_commit="local")
    with server.database() as name, ThreadPoolExecutor() as pool, closing(source.new_database()) as database:
        target = Target(server.url, name, database)
        target.sql("create table t (id int primary key, j text); insert into t values (1, '{')")
        target.sql("create table u (id int primary key, n int, g int generated always as (2 * n) stored)")
        target.sql("insert into u values (1, 1)")
        target.define(root("t", "id j:Json"), root("u", "id n g"))
        target.holds("U/", {"1": {"id": 1, "n": 1, "g": 2}})
        with closing(database.connect()) as waiting:
            commit = pool.submit(
                waiting.execute, "set synchronous_commit = on; update t set j = '5'; update u set n = 2"
            )
            try:
                target.becomes(lambda: target.documents("U/")["1"]["n"], 2)
                target.becomes(lambda: target.statistics()["State"], "Active")
                assert target.sql("select n from u") == [(1,)]
            finally:
                target.sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'")
                commit.result()
        target.holds("U/", {"1": {"id": 1, "n": 2, "g": 4}})
        target.holds("T/", {"1": {"id": 1, "j": 5}})
        target.becomes(target.failures, {})
    wait_until(lambda: not target.slots())
    source.remove()


def test_example(postgresql):
    """The example leave_postgresql moves its application, and passes its own checks."""
    example = Path(__file__).parents[2] / "examples/leave_postgresql/move.py"
    done = subprocess.run([sys.executable, example, postgresql.url], capture_output=True, text=True)
    assert done.returncode == 0 and "No order was lost" in done.stdout, done.stdout + done.stderr
