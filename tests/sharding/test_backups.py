"""Backups of sharded databases, and their restores. As a program, this writes the golden files of their format."""

import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import ravendb
from ravendb.documents.subscriptions.options import SubscriptionWorkerOptions

from pynori.backup.chains import read_summary
from pynori.backup.destinations import Folder
from pynori.backup.files import SHARDED_VERSION
from pynori.security.keys import Key
from tests.sharding.databases import Db, Refused, put, running_cluster
from tests.sharding.transfers import ACCOUNTS, BALANCE, Transfers
from tests.waiting import wait_until

GOLDEN = Path(__file__).parents[1] / "compat" / "backups"
ENCRYPTION = {"Key": Key(bytes(range(32))).text()}
YEARLY = "0 0 1 1 *"


def back_up(db, folder, **fields):
    """Make a one-time backup, and return the path of its file."""
    started = db.ask("POST", "/admin/backup", {"LocalSettings": {"FolderPath": str(folder)}, **fields})
    return path_of(folder, db.finish(started))


def run_task(db, folder, task_id, is_full):
    started = db.ask("POST", "/admin/backup/database", taskId=task_id, isFullBackup=str(is_full).lower())
    return path_of(folder, db.finish(started))


def path_of(folder, result):
    written = result["LocalBackup"]
    return written["FileName"] and folder / written["BackupDirectory"] / written["FileName"]


def add_task(db, folder, **fields):
    task = {"Name": "nightly", "FullBackupFrequency": YEARLY, "LocalSettings": {"FolderPath": str(folder)}, **fields}
    return db.ask("POST", "/admin/periodic-backup", task)["TaskId"]


def status_of(db, task_id):
    return db.server.ask("GET", "/periodic-backup/status", name=db.name, taskId=task_id)["Status"]


def restore(db, name, file, **fields):
    """Restore a backup through the node of `db`, and return the state of the operation."""
    order = {"DatabaseName": name, "BackupLocation": str(file.parent), "LastFileNameToRestore": file.name, **fields}
    id = db.server.ask("POST", "/admin/restore/database", order)["OperationId"]
    wait_until(lambda: db.server.ask("GET", "/operations/state", id=id)["Status"] != "InProgress")
    return db.server.ask("GET", "/operations/state", id=id)


def failure_of(db, file):
    """Return why a restore fails, whether its request or its operation says so."""
    try:
        return restore(db, "refused", file)["Result"]["Message"]
    except Refused as refusal:
        return str(refusal)


@contextmanager
def restored(db, file, **fields):
    name = f"{db.name}-{file.name[:26]}"
    state = restore(db, name, file, **fields)
    assert state["Status"] == "Completed", state
    yield Db(db.url, name)
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


def exported(db, **query):
    reply = db.send("GET", "/export", **query)
    assert reply.status == 200, reply.body
    return reply.body


def digest_of_documents(db):
    """The golden chains have no rules, and their digests are of exports without the empty member for those."""
    return hashlib.sha256(exported(db, **{"no-rules": "true"})).hexdigest()


def parts_of(file):
    """Return the kind of each part of a manifest, by shard."""
    folder = Folder(file.parent)
    return {part.shard: read_summary(folder, part.name).kind for part in read_summary(folder, file.name).parts}


def fill(db):
    db.store({f"things/{number}": {"Number": number} for number in range(30)})
    db.ask("PUT", "/attachments", b"pixels" * 100_000, id="things/1", name="photo")
    db.ask("PUT", "/cmpxchg", {"Object": "Ann"}, key="mail/ann", index=0)
    db.ask("POST", "/identity/seed", name="orders|", value=41)
    db.save(put("agreed/1", {}), put("agreed/2", {}), TransactionMode="ClusterWide")
    db.ask(
        "PUT",
        "/admin/indexes",
        {"Indexes": [{"Name": "Things", "Maps": ["docs.Things.Select(t => new { t.Number })"]}]},
    )


def change(db):
    db.save(*({"Type": "DELETE", "Id": f"things/{number}"} for number in range(20, 30)), put("things/2", {"Number": 7}))


def check_content(db):
    assert db.ask("GET", "/cmpxchg", key="mail/ann")["Results"][0]["Value"] == {"Object": "Ann"}
    assert db.ask("GET", "/debug/identities") == {"orders|": 41}
    assert db.send("GET", "/attachments", id="things/1", name="photo").body == b"pixels" * 100_000
    assert db.query("from index Things where Number = 7")["TotalResults"] == 2


def test_a_chain_restores_a_working_database_with_the_same_shards(cluster, db, tmp_path):
    fill(db)
    db.query("from index Things")
    options = {"BackupType": "Snapshot", "BackupEncryptionSettings": ENCRYPTION}
    full = back_up(db.through(cluster.nodes[1]), tmp_path, **options)
    first_export = exported(db)
    change(db)
    incremental = back_up(db.through(cluster.nodes[2]), tmp_path, Incremental=True, **options)
    assert [parts_of(full), parts_of(incremental)] == [
        dict.fromkeys(range(3), kind) for kind in ("snapshot", "incremental")
    ]
    points = db.server.ask("POST", "/admin/restore/points", {"FolderPath": str(tmp_path)})["List"]
    assert [(point["DatabaseName"], point["Documents"], point["Error"]) for point in points] == [
        (db.name, 22, None),
        (db.name, 32, None),
    ]

    with restored(db, full, BackupEncryptionSettings=ENCRYPTION) as copy:
        assert exported(copy) == first_export
    with restored(db, incremental, BackupEncryptionSettings=ENCRYPTION, ReplicationFactor=1) as copy:
        assert exported(copy) == exported(db)
        check_content(copy)
        shards, original_shards = (database.status()["Shards"] for database in (copy, db))
        assert [shard["Buckets"] for shard in shards] == [shard["Buckets"] for shard in original_shards]
        assert sorted(node for shard in shards for node in shard["Members"]) == cluster.tags
        copy.store({f"things/{number}": {"Number": -1} for number in range(9)})
        assert copy.query("from index Things where Number = -1")["TotalResults"] == 9


def test_a_subscription_goes_on_from_its_position_in_each_shard(db, plain, tmp_path):
    def first_batch(database):
        with closing(ravendb.DocumentStore(database.url, database.name)) as store:
            store.initialize()
            options = SubscriptionWorkerOptions("things", close_when_no_docs_left=True)
            ids = []
            with (
                store.subscriptions.get_subscription_worker(options) as worker,
                pytest.raises(Exception, match=r"(?i)closed"),
            ):
                worker.run(lambda batch: ids.extend(item.key for item in batch.items)).result(60)
        return sorted(ids)

    db.store({f"old/{number}": {} for number in range(9)})
    db.ask("PUT", "/subscriptions", {"Name": "things", "Query": "from Things", "ChangeVector": "LastDocument"})
    new_ids = [result["@id"] for result in db.store({f"new/{number}": {} for number in range(9)})]
    with restored(db, back_up(db, tmp_path)) as copy:
        assert first_batch(copy) == new_ids
    (left_out,) = plain.ask("POST", "/smuggler/import", db.send("POST", "/smuggler/export").body)["LeftOut"]
    assert "the position of" in str(left_out)
    assert [state["SubscriptionName"] for state in plain.ask("GET", "/subscriptions")["Results"]] == ["things"]


def test_a_restore_leaves_the_kept_files_of_a_deleted_shard_alone(cluster, tmp_path):
    db = cluster.create(3)
    db.store({f"things/{number}": {} for number in range(9)})
    file = back_up(db, tmp_path)
    with pytest.raises(Refused, match="existing database"):
        restore(db, db.name, file)
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": False})
    folders = [node.directory / "Databases" / f"{db.name}${number}" for number, node in enumerate(cluster.nodes)]
    assert "the files of a deleted database are in" in restore(db, db.name, file)["Result"]["Message"]
    assert all(folder.exists() for folder in folders)


@pytest.mark.parametrize("copies", [1, 3])
def test_a_task_writes_nothing_for_shards_that_have_not_changed(cluster, tmp_path, copies):
    with cluster.database(3, copies) as db:
        id = db.id_in(0)
        db.store({id: {}})
        task_id = add_task(db, tmp_path)
        assert run_task(db, tmp_path, task_id, True)
        for change in (put(id, {"Number": 1}), {"Type": "DELETE", "Id": id}):
            assert not run_task(db, tmp_path, task_id, False)
            db.save(change)
            assert run_task(db, tmp_path, task_id, False)
        assert not run_task(db, tmp_path, task_id, False)


def test_a_restore_that_fails_on_one_node_leaves_nothing(cluster, db, tmp_path):
    db.store({f"things/{number}": {} for number in range(9)})
    file = back_up(db, tmp_path)
    name = f"{db.name}-{file.name[:26]}"
    folders = [node.directory / "Databases" for node in cluster.nodes]
    obstacles = [folder / f"{name}$1" for folder in folders]
    for obstacle in obstacles:
        obstacle.symlink_to(tmp_path / "nowhere")  # it counts as missing, but no folder can be made in its place
    assert restore(db, name, file)["Status"] == "Faulted"
    for obstacle in obstacles:
        obstacle.unlink(missing_ok=True)
    wait_until(lambda: not [path for folder in folders for path in folder.glob(f"{name}*")])
    with restored(db, file) as copy:
        assert exported(copy) == exported(db)


def test_a_missing_shard_and_a_single_shard_are_refused_by_name(db, tmp_path):
    db.store({f"things/{number}": {} for number in range(9)})
    full = back_up(db, tmp_path / "set")
    incremental = back_up(db, tmp_path / "set", Incremental=True)
    part = next(full.parent.glob(f"{full.name[:26]}*shard-1"))
    (tmp_path / "alone").mkdir()
    disguised = Path(shutil.copy(part, tmp_path / "alone" / full.name))
    for file in (part, disguised):
        assert "has only one shard" in failure_of(db, file)

    part.unlink()
    for file in (full, incremental):
        assert "lacks shard 1" in failure_of(db, file)
    points = db.server.ask("POST", "/admin/restore/points", {"FolderPath": str(tmp_path / "set")})["List"]
    assert ["lacks shard 1" in point["Error"] for point in points] == [True, True]
    assert "refused" not in db.server.ask("GET", "/databases", namesOnly="true")["Databases"]
    assert parts_of(back_up(db, tmp_path / "set", Incremental=True)) == dict.fromkeys(range(3), "full")


def test_backups_and_exports_have_whole_batches_while_a_shard_splits(cluster, db, tmp_path):
    def sum_in_export(client):
        documents = map(json.loads, exported(client).splitlines())
        return sum(document.get("Balance", 0) for document in documents)

    clients = [db.through(node) for node in cluster.nodes]
    with Transfers(clients) as transfers, ThreadPoolExecutor(4) as threads:
        files = [back_up(db, tmp_path)]
        splitting = threads.submit(db.reshard, "split", shard=0)
        while not splitting.done():
            assert set(threads.map(sum_in_export, clients)) == {BALANCE * len(ACCOUNTS)}
            files.append(back_up(clients[1], tmp_path, Incremental=True))
        splitting.result()
        files.append(back_up(db, tmp_path, Incremental=True))
    assert transfers.failures == []
    assert set(parts_of(files[-1])) == {1, 2, 3, 4}
    transfers.acknowledged.clear()
    for file in {files[0], files[len(files) // 2], files[-1]}:
        with restored(db, file) as copy:
            assert transfers.faults(copy) == []


def test_a_task_goes_on_after_a_conversion_and_a_split(cluster, plain, tmp_path):
    fill(plain)
    task_id = add_task(plain, tmp_path, RetentionPolicy={"MinimumBackupCountToKeep": 1})
    unsharded = run_task(plain, tmp_path, task_id, True)
    wait_until(lambda: status_of(plain.through(cluster.nodes[1]), task_id))
    plain.reshard("divide", shards=2)
    assert status_of(plain, task_id)["FolderName"] == unsharded.parent.name
    converted = run_task(plain, tmp_path, task_id, False)
    assert parts_of(converted) == {0: "full", 1: "full"}
    assert not unsharded.parent.exists()
    wait_until(lambda: (status_of(plain, task_id) or {}).get("FolderName") == converted.parent.name)
    plain.store({"things/after-the-conversion": {}})  # Without a change, the task writes nothing.
    assert parts_of(run_task(plain, tmp_path, task_id, False)) == {0: "incremental", 1: "incremental"}

    plain.reshard("split", shard=1)
    change(plain)
    split = run_task(plain, tmp_path, task_id, False)
    assert parts_of(split) == {0: "incremental", 2: "full", 3: "full"}
    with restored(plain, split) as copy:
        assert exported(copy) == exported(plain)
        check_content(copy)
        record = copy.server.ask("GET", "/admin/databases", name=copy.name)
        assert [task["Disabled"] for task in record["PeriodicBackups"]] == [True]  # the original has the same task
    assert list(tmp_path.iterdir()) == [split.parent]
    assert [run_task(plain, tmp_path, task_id, True).parent] == list(tmp_path.iterdir())


def test_a_due_task_runs_once_and_names_a_shard_that_is_down(own_cluster, tmp_path):
    db = own_cluster.create(3)
    db.store({f"things/{number}": {} for number in range(9)})
    task = {"Name": "all", "FullBackupFrequency": YEARLY, "LocalSettings": {"FolderPath": str(tmp_path / "all")}}
    db.server.ask("PUT", "/admin/configuration/server-wide/backup", task)
    (copied,) = db.server.ask("GET", "/admin/databases", name=db.name)["PeriodicBackups"]
    folder = tmp_path / "all" / db.name
    first = run_task(db.through(own_cluster.nodes[1]), folder, copied["TaskId"], True)
    first_id = status_of(db, copied["TaskId"])["LastOperationId"]

    # A task whose destination has changed is due at once. The status names an operation only when it has ended.
    moved = {**task, "LocalSettings": {"FolderPath": str(tmp_path / "moved")}}
    db.server.ask("PUT", "/admin/configuration/server-wide/backup", moved)
    wait_until(lambda: status_of(db, copied["TaskId"])["LastOperationId"] != first_id)
    assert status_of(db, copied["TaskId"])["FolderName"] != first.parent.name
    assert len(list((tmp_path / "moved" / db.name).iterdir())) == 1

    own_cluster.nodes[2].kill()
    down = f"shard 2 of database '{db.name}' is unavailable"
    db.ask("POST", "/admin/backup/database", taskId=copied["TaskId"])
    wait_until(lambda: status_of(db, copied["TaskId"])["Error"])
    assert down in status_of(db, copied["TaskId"])["Error"]["Exception"]
    assert len(list((tmp_path / "moved" / db.name).iterdir())) == 1
    for method, path in (("GET", "/export"), ("POST", "/smuggler/export")):
        with pytest.raises(Refused, match=down):
            db.ask(method, path)
    own_cluster.nodes[2].start()


def test_the_commands_back_up_and_restore(db, tmp_path):
    def pynori(*arguments):
        command = [sys.executable, "-m", "pynori", *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    db.store({f"things/{number}": {} for number in range(9)})
    assert pynori("backup", f"{db.url}/{db.name}", tmp_path / "set").returncode == 0
    assert pynori("restore", tmp_path / "set", tmp_path / "folder").returncode == 0
    assert "9 documents" in pynori("export", "--folder", tmp_path / "folder").stderr
    copy = Db(db.url, f"{db.name}-again")
    assert pynori("restore", tmp_path / "set", f"{db.url}/{copy.name}").returncode == 0
    assert exported(copy) == exported(db)
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [copy.name], "HardDelete": True})


@pytest.mark.parametrize("version", [2, SHARDED_VERSION])
def test_the_golden_chain_restores(plain, version):
    folder = GOLDEN / str(version)
    (file,) = folder.glob("*/*incremental-backup")
    with restored(plain, file) as copy:
        assert digest_of_documents(copy) == (folder / "export.sha256").read_text()
        check_content(copy)


def make_golden_chain(folder):
    with tempfile.TemporaryDirectory() as data, running_cluster(Path(data), 1) as cluster:
        db = cluster.create(2)
        fill(db)
        back_up(db, folder)
        change(db)
        back_up(db, folder, Incremental=True)
        (folder / "export.sha256").write_text(digest_of_documents(db))


if __name__ == "__main__":
    make_golden_chain(GOLDEN / str(SHARDED_VERSION))
