"""Unique rules, upserts and edits work together with permissions, encryption and backups."""

from dataclasses import make_dataclass

import pytest

import pynori
from pynori.errors import DuplicateValue, Forbidden
from pynori.security.files import write_private
from pynori.security.keys import Key
from tests.access.conftest import started

SECRET = "sesame-7f3a9c"
WRITES = [
    lambda jobs: jobs.upsert({"name": f"{SECRET}-new", "slot": 7, "runs": 9}, on="name"),
    lambda jobs: jobs.upsert({"name": SECRET, "slot": 1, "runs": 1}, on="name"),
    lambda jobs: jobs.update(1, runs=2),
    lambda jobs: jobs.increment(1, runs=1),
    lambda jobs: jobs.where(jobs.fields.runs == 3).claim(runs=4),
]
DUPLICATING_WRITES = [
    lambda jobs: jobs.put({"name": SECRET}),
    lambda jobs: jobs.upsert({"name": SECRET, "slot": 2}, on="name"),
    lambda jobs: jobs.update(2, name=SECRET),
    lambda jobs: jobs.increment(1, slot=1),
    lambda jobs: jobs.where(jobs.fields.slot == 2).claim(slot=1),
]


def jobs_of(db):
    return db.collection("Jobs", unique=["name", "slot"])


def fill(db):
    jobs_of(db).put({"name": SECRET, "slot": 1, "runs": 0}, id=1)
    jobs_of(db).put({"name": "other", "slot": 2, "runs": 0}, id=2)


def check_writes(jobs):
    for write in WRITES:
        write(jobs)
    for write in DUPLICATING_WRITES:
        with pytest.raises(DuplicateValue):
            write(jobs)
    check_result(jobs)


def check_result(jobs):
    assert sorted((job["slot"], job["runs"]) for job in jobs) == [(1, 4), (2, 0), (7, 9)]


def files_with_secret(folder):
    return [path for path in folder.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()]


def connect(node, name, client):
    authority = node.certificates.authority_path
    return pynori.open(f"{node.url}/{name}", token=client.token, authority=authority, topology_cache=False)


def test_a_reader_changes_nothing_and_a_writer_cannot_declare(node):
    with connect(node, "own", node.bearer(own="Admin")) as db:
        fill(db)
    with connect(node, "own", node.bearer(own="Read")) as db:
        jobs = jobs_of(db)
        for write in WRITES + DUPLICATING_WRITES:
            with pytest.raises(Forbidden):
                write(jobs)
        assert jobs.duplicates() == [] and [job["runs"] for job in jobs] == [0, 0]
    for route in ("edit", "upsert"):
        node.bearer(own="Read", other="ReadWrite").refusal("POST", f"/databases/own/bulk_docs/{route}", {})
    with connect(node, "own", node.bearer(own="ReadWrite")) as db:
        with pytest.raises(Forbidden):
            db.collection("Tags", unique=["name"]).put({"name": "a"})
        check_writes(jobs_of(db))


def test_a_writer_records_a_base_class_but_no_rule_beside_it(node):
    user = make_dataclass("User", [("name", str)])
    admin = make_dataclass("Admin", [], bases=(user,))
    writer = node.bearer(own="ReadWrite")
    with connect(node, "own", writer) as db:
        key = db.collection(user, "People").put(user("ada"))
    with connect(node, "own", node.bearer(own="Read")) as db:
        assert db.collection(admin, "People").where().count() == 0
        assert db.collection(admin, "People", base=admin)[key] == admin("ada")
        assert [base.name for base in db.backend.catalog().entry("People").classes.bases] == ["User"]
    change = {"Collection": "People", "Classes": {}, "Removed": ["Unique/People/name"]}
    writer.call("POST", "/databases/own/catalog/classes", change, 400)


@pytest.mark.parametrize("key", [None, bytes(range(32))], ids=["plain", "encrypted"])
def test_a_folder_and_its_restored_backups(tmp_path, key):
    with pynori.open(tmp_path / "db", key=key) as db, pynori.open(tmp_path / "db", key=key) as joined:
        fill(db)
        db.backup(tmp_path / "backups")
        check_writes(db.collection("Jobs"))
        check_writes(joined.collection("Jobs"))
        db.backup(tmp_path / "backups", incremental=True)
    with pynori.restore(tmp_path / "backups", tmp_path / "restored", key=key) as db:
        check_result(db.collection("Jobs"))
        check_writes(db.collection("Jobs"))
    assert bool(files_with_secret(tmp_path)) == (key is None)


def test_an_encrypted_database_of_a_server_and_its_backup(certificates, tmp_path):
    master = tmp_path / "master.key"
    write_private(master, Key.generate().text().encode())
    key = Key.generate().text()
    with started(certificates, data_dir=tmp_path / "data", master_key_path=master, backup_root=tmp_path) as node:
        node.root.call("POST", "/admin/secrets?name=vault", key.encode(), 201)
        node.create("vault", Encrypted=True)
        with connect(node, "vault", node.bearer("Operator")) as admin:
            fill(admin)
            with connect(node, "vault", node.bearer(vault="ReadWrite")) as db:
                check_writes(jobs_of(db))
            admin.backup(tmp_path / "backups")
    with pynori.restore(tmp_path / "backups", tmp_path / "restored", key=key) as db:
        check_result(db.collection("Jobs"))
        check_writes(db.collection("Jobs"))
    assert files_with_secret(tmp_path) == []


def test_the_rename_of_a_writer_leaves_no_declared_index_behind(node):
    node.create("renamed")
    migrations = [pynori.Migration("to hits", "Pages", pynori.Rename("visits", "hits"))]
    with connect(node, "renamed", node.bearer(renamed="Admin")) as db:
        db.collection("Pages", indexes=["visits"]).put({"visits": 1})
        with connect(node, "renamed", node.bearer(renamed="ReadWrite")) as writer:
            with pytest.raises(Forbidden, match="declared index"):
                writer.migrate(migrations)
            assert list(writer.collection("Pages")) == [{"visits": 1}]
        db.migrate(migrations)
        assert list(db.catalog()["Pages"].indexes.values()) == [("hits",)]


def test_the_check_of_a_rename_reveals_only_scripts_that_a_reader_can_list(node, dead_url):
    script = {"Name": "copy", "Collections": ["Pages"], "Script": "loadToPages({count: this.visits});"}
    node.create(
        "scripted",
        RavenConnectionStrings={"a": {"Database": "other", "TopologyDiscoveryUrls": [dead_url]}},
        RavenEtls=[{"Name": "out", "ConnectionStringName": "a", "Disabled": True, "Transforms": [script]}],
    )
    (task,) = node.bearer(scripted="Read").call("GET", "/databases/scripted/tasks")["OngoingTasks"]
    assert task["Configuration"]["Transforms"][0]["Script"] == script["Script"]
