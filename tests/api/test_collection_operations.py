"""The database finishes a rename or a drop after any kill, and refuses one that would break what depends on it."""

import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import cli
from pynori.client.http import HttpClient
from pynori.errors import DiskFull, DuplicateValue, InvalidArgument, PynoriError
from tests.api.test_renaming import before_step
from tests.sharding.databases import STRONG, running_cluster
from tests.waiting import wait_until

ROOT = Path(__file__).parents[2]
GOLDEN = ROOT / "tests" / "compat" / "collection_operations" / "configuration.json"
HOLDER = """
import pathlib, sys, pynori
from tests.api.killed_operations import die_after_a_batch
die_after_a_batch(pathlib.Path(sys.argv[2]))
db = pynori.open(sys.argv[1])
print(flush=True)
exec(sys.stdin.read())
"""
COUNT = 7


def fill(db, unique=()):
    parts = db.collection("Parts", unique=unique)
    parts.put_many({"number": number} for number in range(COUNT))
    return parts


def sizes(db):
    return len(db.collection("Parts")), len(db.collection("Items"))


def dying_holder(tmp_path):
    """Return a process that holds a folder, and runs the code on its standard input."""
    (tmp_path / "trigger").touch()
    command = [sys.executable, "-c", HOLDER, tmp_path / "db", tmp_path / "trigger"]
    holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT)
    holder.stdout.readline()
    return holder


def test_opening_a_folder_finishes_the_rename_of_a_killed_program(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        fill(db, ["number"])
    with dying_holder(tmp_path) as holder:
        holder.communicate(b"db.collection('Parts').rename('Items', full_ids=True)")
    assert holder.returncode == -signal.SIGKILL
    export = [sys.executable, "-m", "pynori", "export", "--folder", tmp_path / "db"]
    refused = subprocess.run(export, capture_output=True, text=True, check=False)
    assert refused.returncode and "was interrupted" in refused.stderr and not refused.stdout
    with pynori.open(tmp_path / "db") as db:
        assert sizes(db) == (0, COUNT)
        assert sorted(db.catalog()) == ["Items", "Parts"]
        with pytest.raises(DuplicateValue):
            db.collection("Items").put({"number": 0})


def test_a_drop_counts_all_documents_when_the_holder_is_killed(tmp_path):
    with dying_holder(tmp_path) as holder, pynori.open(tmp_path / "db") as db:
        assert fill(db).drop() == COUNT
        assert holder.wait() == -signal.SIGKILL
        assert sizes(db) == (0, 0)


@pytest.mark.parametrize(("node_count", "shard_count"), [(1, 0), (1, 2), (3, 0)])
def test_the_count_is_right_when_the_server_or_the_leader_is_killed(tmp_path, node_count, shard_count):
    def dead_nodes():
        return [node for node in cluster.nodes if node.process.poll() is not None]

    def survive(call):
        trigger.touch()
        result = pool.submit(call)
        wait_until(dead_nodes)
        (victim,) = dead_nodes()
        victim.kill()
        if node_count > 1:
            result.result()
        victim.start()
        return result.result()

    trigger = tmp_path / "trigger"
    command = [sys.executable, "-m", "tests.api.killed_operations", str(trigger), "serve"]
    with running_cluster(tmp_path, node_count, command=command) as cluster, ThreadPoolExecutor(1) as pool:
        database = cluster.create(shard_count, node_count, Settings=STRONG)
        with pynori.open(f"{database.url}/{database.name}", timeout=120) as db:
            parts, items = fill(db), db.collection("Items")
            assert survive(lambda: parts.rename("Items", full_ids=True)) == COUNT
            assert sizes(db) == (0, COUNT)
            assert survive(items.drop) == COUNT
            assert sizes(db) == (0, 0)


def test_the_folder_of_a_killed_server_is_not_copied_half_done(tmp_path):
    trigger = tmp_path / "trigger"
    command = [sys.executable, "-m", "tests.api.killed_operations", str(trigger), "serve"]
    with running_cluster(tmp_path, 1, command=command) as cluster:
        database = cluster.create()
        with pynori.open(f"{database.url}/{database.name}", timeout=1) as db:
            parts = fill(db)
            trigger.touch()
            with pytest.raises(PynoriError):
                parts.drop()
        wait_until(lambda: cluster.nodes[0].process.poll() is not None)
        (folder,) = tmp_path.glob(f"**/Databases/{database.name}")
        export = ["export", "--folder", str(folder)]
        for arguments in (export, [*export, "--format", "dump"], ["copy", str(folder), str(tmp_path / "copy")]):
            refused = CliRunner().invoke(cli, arguments)
            assert refused.exit_code and "half done" in refused.stderr
        cluster.nodes[0].kill()
        cluster.nodes[0].start()


def test_the_golden_operations_are_finished(tmp_path):
    with pynori.open(tmp_path) as db:
        fill(db)
        db.collection("Logs").put({})
    shutil.copy(GOLDEN, tmp_path)
    with pynori.open(tmp_path) as db:
        assert (*sizes(db), len(db.collection("Logs"))) == (0, COUNT, 1)
        assert db.backend.operations.collection_progress("ended").count == 5


def test_a_mark_without_an_operation_lets_a_rename_be_completed(db):
    """Earlier releases have left such marks, and so does a rename that fails."""
    parts = fill(db)
    db.collection("Items").put({})
    mark_id = "@migrations/@renames/Parts/@to/Items/@mark"
    db.put(mark_id, {"Names": ["parts", "items"]}, collection="@migrations")
    assert parts.rename("Items", full_ids=True) == COUNT
    assert db.get(mark_id) is None


def test_a_restore_does_not_go_on_with_a_drop(tmp_path, monkeypatch):
    with pynori.open(tmp_path / "db") as db:
        before_step(monkeypatch, 1, lambda: db.backup(tmp_path / "backups"))
        fill(db).drop()
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
        assert sizes(restored) == (COUNT, 0)


def test_a_drop_makes_room_on_a_full_disk(memory):
    parts = fill(memory)
    embedded = memory.backend.parts()

    async def fill_disk():
        embedded.database.admission.growth_refused = "the disk is full"

    embedded.on_loop(fill_disk)
    with pytest.raises(DiskFull):
        parts.put({})
    assert parts.drop() == COUNT


def test_a_drop_deletes_the_indexes_that_queries_have_created(memory):
    parts = fill(memory)
    for _ in range(4):
        parts.where(parts.fields.number == 3).first()
        list(memory.query("from Parts where search(number, '3')"))
    value_indexes = memory.backend.parts().database.value_indexes
    assert value_indexes.stored() and memory.indexes()
    parts.drop()
    assert not (value_indexes.stored() or memory.indexes())


def test_static_indexes_and_subscriptions_refuse_a_rename(db):
    parts = fill(db)
    db.put_index("Loading", 'from o in docs.Orders select new { LoadDocument(o.part, "Parts").number }')
    db.put_index("Reading", "from p in docs.Parts select new { p.number }")
    db.subscribe("worker", "Parts")
    with pytest.raises(InvalidArgument, match=r"'Loading' reads.*'Reading' reads.*subscription 'worker' reads"):
        parts.rename("Items", full_ids=True)
    assert sizes(db) == (COUNT, 0)
    assert parts.drop() == COUNT


def test_the_output_of_an_index_is_neither_dropped_nor_renamed(memory):
    rows = "from o in docs.Orders select new { o.shop, count = 1 }"
    sums = "from r in results group r by r.shop into g select new { shop = g.Key, count = g.Sum(r => r.count) }"
    memory.put_index("Sums", rows, reduce=sums, OutputReduceToCollection="Items")
    items = memory.collection("Items")
    for call in (
        items.drop,
        lambda: items.rename("Others", full_ids=True),
        lambda: fill(memory).rename("Items", full_ids=True),
    ):
        with pytest.raises(InvalidArgument, match="'Sums' writes 'Items'"):
            call()


@pytest.mark.parametrize(
    "source",
    [
        'const PARTS = "Parts"; map("Orders", order => ({ n: load(order.part, PARTS).n }))',
        'from p in docs where MetadataFor(p)["@collection"] == "parts" select new { p.n }',
    ],
)
def test_an_index_that_has_the_name_in_any_string_refuses_a_rename(memory, source):
    parts = fill(memory)
    memory.put_index("Labels", 'from order in docs.Orders select new { kind = "Parts" }')
    memory.put_index("Numbers", source)
    with pytest.raises(InvalidArgument, match=r"because the index 'Numbers' may read 'Parts', [^']*$"):
        parts.rename("Items", full_ids=True)


def test_etl_tasks_and_sinks_refuse_a_rename(server):
    record = {
        "DatabaseName": "depended",
        "SqlEtls": [{"Name": "report", "Disabled": True, "Transforms": [{"Collections": ["parts"]}]}],
        "CdcSinks": [{"Name": "mirror", "Disabled": True, "Tables": [{"CollectionName": "Rows"}]}],
    }
    with HttpClient(server.url) as client:
        client.call("PUT", "/admin/databases", record)
    with pynori.open(f"{server.url}/depended") as db:
        with pytest.raises(InvalidArgument, match="'report' reads 'Parts'"):
            fill(db).rename("Items", full_ids=True)
        with pytest.raises(InvalidArgument, match="'mirror' writes 'Rows'"):
            db.collection("Rows").drop()
        assert sizes(db) == (COUNT, 0)
