"""`pynori upgrade --check` says what an upgrade takes and changes nothing. An upgrade refuses before it writes."""

from __future__ import annotations

import gzip
import json
import shutil
import tarfile
import threading
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from pynori_core.storage import Env

import pynori
from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.cluster.consensus.store import SMALL_TABLES
from pynori.documents.unique_rules import UniqueRule
from pynori.drill.launcher import LaunchedServer
from pynori.runtime.system.host import DiskUsage
from pynori.upgrade.cli import plan
from pynori.upgrade.parts import index_of_rule
from pynori.upgrade.server.advice import advice_for_earlier_release, tasks_that_would_stop
from tests.backup.test_commands import run
from tests.compat import make_encrypted
from tests.compat.make_installations import RELEASES, SHOP, ask
from tests.encrypted import KEY
from tests.servers import ROOT
from tests.upgrade.opening import checked, server_options, unpack


def contents(path: Path) -> dict[Path, tuple[int, bytes]]:
    """Return the time of the last change and the bytes of all that lies in a folder."""
    entries = (path, *path.rglob("*"))
    return {entry: (entry.stat().st_ctime_ns, entry.read_bytes() if entry.is_file() else b"") for entry in entries}


def names_of(steps: list[dict[str, Any]]) -> list[str]:
    return [step["name"] for step in steps]


@pytest.fixture
def key_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("keys") / "key"
    path.write_text(KEY.text())
    return path


@pytest.mark.parametrize(
    ("release", "in_directory", "in_folder"),
    [
        ("preview", ["directory", "tables", *["index"] * 3], ["tables"]),
        ("0.1.0", ["directory", "tables", *["index"] * 3], ["tables", *["index"] * 3]),
        ("0.2.0", ["directory", "tables", *["index"] * 3, "key-value"], ["tables", *["index"] * 3]),
        ("0.3.0", ["directory", *["tables"] * 3, "key-value"], ["tables"]),
        ("0.4.0", ["directory", *["tables"] * 3, "key-value"], ["tables"]),
    ],
)
def test_a_check_names_the_steps_and_changes_nothing(
    tmp_path: Path, release: str, in_directory: list[str], in_folder: list[str]
) -> None:
    """The golden files are those of killed processes, so their journals have commits that the data files lack."""
    before = contents(unpack(release, tmp_path))
    for name, expected in (("data", in_directory), ("folder", in_folder)):
        report = checked(tmp_path / name)
        assert [name for name in names_of(report["steps"]) if name != "folder-names"] == expected
        [room] = report["room"]
        assert 0 < room["needed_bytes"] == sum(step["room_bytes"] for step in report["steps"]) < room["free_bytes"]
        assert "Make a backup" in report["advice"][0] and not report["in_use"]
        text = run("upgrade", "--check", tmp_path / name).stdout
        assert all(step["summary"] in text for step in report["steps"])
    assert contents(tmp_path) == before


@pytest.mark.parametrize("release", RELEASES)
def test_an_upgrade_runs_the_steps_that_the_check_has_named(tmp_path: Path, release: str) -> None:
    folder = unpack(release, tmp_path) / "folder"
    planned = checked(folder)["steps"]
    report = json.loads(run("upgrade", folder, "--json").stdout)
    assert (report["done"], report["steps"], report["advice"]) == (planned, [], [])
    before = contents(folder)
    assert "has the formats of Pynori" in run("upgrade", folder).stdout
    assert contents(folder) == before


def test_indexes_and_shards_of_a_data_directory_are_left_to_its_server(tmp_path: Path) -> None:
    report = json.loads(run("upgrade", unpack("0.2.0", tmp_path) / "data", "--json").stdout)
    assert names_of(report["done"]) == ["directory", "tables"]
    assert set(names_of(report["steps"])) - {"folder-names"} == {"index", "key-value"}


def test_indexes_that_may_need_the_programs_own_model_are_left_to_it(tmp_path: Path) -> None:
    folder = unpack("0.2.0", tmp_path) / "folder"
    (folder / "embedding.json").write_text("[1.0]")
    report = json.loads(run("upgrade", folder, "--json", code=exit_codes.PARTLY_DONE).stdout)
    assert (names_of(report["done"]), names_of(report["steps"])) == (["tables"], ["index"] * 3)


def test_a_directory_is_checked_while_its_server_takes_writes(tmp_path: Path) -> None:
    data = unpack("0.4.0", tmp_path) / "data"
    with LaunchedServer(*server_options(data, "0.4.0"), cwd=ROOT) as server:
        is_done = threading.Event()

        def write() -> None:
            while not is_done.is_set():
                ask(server.url, "PUT", f"{SHOP}/docs?id=busy/1", {})

        writer = threading.Thread(target=write)
        writer.start()
        try:
            result = CliRunner().invoke(cli, ["upgrade", "--check", "--json", str(data)], catch_exceptions=False)
        finally:
            is_done.set()
            writer.join()
        report = json.loads(result.stdout)
        assert report["in_use"] and not report["problems"]
        assert all("keep changing" in entry["reason"] for entry in report["unread"])


def test_a_folder_that_is_in_use_is_checked_but_not_upgraded(tmp_path: Path) -> None:
    folder = unpack("0.4.0", tmp_path) / "folder"
    with Env.open(folder):  # It holds the lock as a program of that release does, and upgrades nothing.
        report = checked(folder)
        assert report["in_use"] and names_of(report["steps"]) == ["tables"]
        assert "Stop all programs" in report["advice"][1]
        assert "is in use" in run("upgrade", folder, code=exit_codes.FAILED).stderr
    assert names_of(checked(folder)["steps"]) == ["tables"]


def test_an_encrypted_folder_needs_its_key(tmp_path: Path, key_file: Path) -> None:
    folder = unpack("0.4.0", tmp_path) / "encrypted"
    run("key", "new", wrong_key := tmp_path / "wrong")
    before = contents(folder)
    assert "--key-file" in checked(folder, code=exit_codes.PARTLY_DONE)["unread"][0]["reason"]
    assert "--key-file" in run("upgrade", folder, code=exit_codes.FAILED).stderr
    run("upgrade", "--check", folder, "--key-file", wrong_key, code=exit_codes.FAILED)
    assert names_of(checked(folder, "--key-file", key_file)["steps"]) == ["tables"]
    assert contents(folder) == before
    run("upgrade", folder, "--key-file", key_file)
    assert checked(folder, "--key-file", key_file)["steps"] == []


def test_an_encrypted_data_directory_needs_its_master_key(tmp_path: Path, key_file: Path) -> None:
    with tarfile.open(make_encrypted.GOLDEN) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(data := tmp_path / "data")
    run("key", "new", wrong_key := tmp_path / "wrong")
    before = contents(data)
    assert len(checked(data, code=exit_codes.PARTLY_DONE)["unread"]) == 2
    assert "--master-key-file" in run("upgrade", data, code=exit_codes.FAILED).stderr
    run("upgrade", data, "--master-key-file", wrong_key, code=exit_codes.FAILED)
    assert "tables" in names_of(checked(data, "--master-key-file", key_file)["steps"])
    assert contents(data) == before
    report = json.loads(run("upgrade", data, "--master-key-file", key_file, "--json").stdout)
    assert names_of(report["done"]) == ["directory", "tables"]
    run("check", data, "--master-key-file", key_file)


def test_too_little_room_is_a_problem_and_nothing_is_begun(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = unpack("0.1.0", tmp_path) / "folder"
    before = contents(folder)
    monkeypatch.setattr(plan, "disk_usage", lambda path: DiskUsage(total=10**9, free=500_000))
    assert "too little room" in checked(folder, code=exit_codes.PROBLEMS_FOUND)["problems"][0]
    assert "the upgrade needs about" in run("upgrade", folder, code=exit_codes.PROBLEMS_FOUND).stderr
    assert contents(folder) == before


def test_a_damaged_database_is_a_problem_and_the_others_are_still_checked(tmp_path: Path) -> None:
    data = unpack("0.4.0", tmp_path) / "data"
    (data / "Databases/Shop/data.pynori").write_bytes(bytes(200_000))
    report = checked(data, code=exit_codes.PROBLEMS_FOUND)
    assert "Shop is damaged" in report["problems"][0] and names_of(report["steps"]).count("tables") == 2
    report = json.loads(run("upgrade", data, "--json", code=exit_codes.PROBLEMS_FOUND).stdout)
    assert names_of(report["done"]).count("tables") == 2


@pytest.mark.parametrize("words", [["--check"], []])
def test_what_is_neither_kind_is_refused(tmp_path: Path, words: list[str]) -> None:
    before = contents(unpack("0.4.0", tmp_path))
    assert "does not exist" in run("upgrade", *words, tmp_path / "missing", code=exit_codes.NOT_FOUND).stderr
    for name in (".", "truth.json", "backups"):
        assert "is neither" in run("upgrade", *words, tmp_path / name, code=exit_codes.FAILED).stderr
    for name in ("data/Databases/Shop", "data/System"):
        assert "Give all of that" in run("upgrade", *words, tmp_path / name, code=exit_codes.FAILED).stderr
    assert contents(tmp_path) == before


@pytest.mark.parametrize("words", [["--check"], []])
def test_files_of_a_newer_release_are_refused(tmp_path: Path, words: list[str]) -> None:
    unpack("0.4.0", tmp_path)
    (tmp_path / "data/PYNORI").write_text("format 30\ncreated by pynori 7.0.0\n")
    shutil.copytree(tmp_path / "folder", tmp_path / "definitions")
    (tmp_path / "definitions/indexes.json").write_text('{"Format": 30, "Indexes": {}, "AutoIndexes": {}}')
    with Env.open(tmp_path / "folder") as env, env.write() as txn:
        tree = txn.tree(b"database")
        tree.put(b"state", (30).to_bytes(4, "little") + bytes(tree.get(b"state"))[4:])
    before = contents(tmp_path)
    for name in ("data", "folder", "definitions"):
        assert "format 30" in run("upgrade", *words, tmp_path / name, code=exit_codes.FAILED).stderr
    assert contents(tmp_path) == before


def test_looking_at_a_folder_does_not_upgrade_it(tmp_path: Path) -> None:
    folder = unpack("0.4.0", tmp_path) / "folder"
    run("check", folder)
    run("compact", folder, "--dry-run")
    pynori.open(folder, read_only=True).close()
    assert names_of(checked(folder)["steps"]) == ["tables"]


@pytest.mark.parametrize("release", RELEASES)
def test_commands_that_only_read_give_all_documents_and_upgrade_nothing(release: str, tmp_path: Path) -> None:
    folder = unpack(release, tmp_path) / "folder"
    before = contents(folder)
    exported = run("export", "--folder", folder).stdout
    assert run("query", folder, "from @all_docs", "--json").stdout.count('"@id"') > 0
    run("export", "--folder", folder, "-o", tmp_path / "all.ravendbdump")
    run("backup", folder, tmp_path / "backups")
    run("copy", folder, tmp_path / "copied")
    assert (contents(folder) == before) == (release != "preview")  # Its keys cannot be read as they are.
    run("upgrade", folder)
    assert run("export", "--folder", folder).stdout == exported
    assert run("export", "--folder", tmp_path / "copied").stdout.count("\n") == exported.count("\n") > 0


def test_a_folder_of_a_stopped_server_is_exported_with_its_automatic_indexes(tmp_path: Path) -> None:
    folder = unpack("0.4.0", tmp_path) / "data/Databases/Shop"
    dump = tmp_path / "shop.ravendbdump"
    words = ("export", "--folder", folder, "--only", "Indexes", "--gzip", "-o", dump)
    run(*words, code=exit_codes.PARTLY_DONE)  # The server has the record.
    assert any(index["Type"].startswith("Auto") for index in json.loads(gzip.decompress(dump.read_bytes()))["Indexes"])


def tables_with(**fields: Any) -> dict[str, dict[str, Any]]:
    return {table: {} for table in SMALL_TABLES} | {"records": {"shop": {"DatabaseName": "Shop", **fields}}}


def sql_task(script: str, url: str, is_encrypted: bool, **task_fields: Any) -> dict[str, dict[str, Any]]:
    transform = {"Name": "all", "Collections": ["Orders"], "Script": f"loadToOrders(this); {script}"}
    task = {
        "TaskId": 7, "Name": "copy", "ConnectionStringName": "db", "Transforms": [transform],
        "SqlTables": [{"TableName": "Orders", "DocumentIdColumn": "Id"}], **task_fields,
    }  # fmt: skip
    strings = {"db": {"ConnectionString": url, "FactoryName": "Npgsql"}}
    return tables_with(SqlEtls=[task], SqlConnectionStrings=strings, Encrypted=is_encrypted, HasEncryptedFiles=True)


def test_tasks_that_would_stop_are_named_with_their_remedy() -> None:
    plain, verified = (f"postgresql://app:secret@db/shop?sslmode={mode}" for mode in ("require", "verify-full"))
    [problem] = tasks_that_would_stop(sql_task("", plain, True))
    assert "'copy' of database 'Shop'" in problem and "verify-full" in problem and "secret" not in problem
    uncalled = "function deleteDocumentsBehavior() { return false; }"
    [problem] = tasks_that_would_stop(sql_task(uncalled, plain, False))
    assert "does not call deleteDocumentsBehavior" in problem
    for tables in (
        sql_task("", plain, False),
        sql_task("", verified, True),
        sql_task("", plain, True, AllowEtlOnNonEncryptedChannel=True),
        sql_task(uncalled, plain, True, Disabled=True),
    ):
        assert not list(tasks_that_would_stop(tables))


def test_the_operator_of_a_cluster_is_told_to_stop_all_nodes() -> None:
    tables = tables_with()
    tables["cluster"]["topology"] = {"nodes": {"A": {}}}
    assert not list(advice_for_earlier_release(tables))
    tables["cluster"]["topology"]["nodes"] |= {"B": {}, "C": {}}
    [advice] = advice_for_earlier_release(tables)
    assert "Stop all 3 nodes" in advice


@pytest.mark.parametrize(
    ("members", "setting", "is_named"), [("AB", None, True), ("A", None, False), ("AB", "Eventual", False)]
)
def test_replicas_that_will_become_strong_are_named_with_the_step_that_prevents_it(
    members: str, setting: str | None, is_named: bool
) -> None:
    tables = tables_with(Topology={"Members": [*members]}, Settings={"Replication.Consistency": setting})
    advice = "".join(advice_for_earlier_release(tables))
    assert ("pynori database consistency Shop eventual" in advice) is is_named


def test_a_unique_rule_of_a_multi_master_database_is_named_with_the_conversion() -> None:
    rule = UniqueRule("Users", (("email",),))
    settings = {"Replication.Consistency": "Eventual"}
    tables = tables_with(Topology={"Members": ["A", "B"]}, Settings=settings, Indexes={rule.name: index_of_rule(rule)})
    [advice] = advice_for_earlier_release(tables)
    assert rule.name in advice and "pynori database consistency Shop strong" in advice


def test_tasks_that_send_or_store_data_in_the_clear_get_advice() -> None:
    replication = {"ExternalReplications": [{"TaskId": 7, "Name": "far"}]}
    [paused] = advice_for_earlier_release(tables_with(**replication))
    assert "pauses until" in paused
    _, stopped = advice_for_earlier_release(tables_with(**replication, Encrypted=True, HasEncryptedFiles=True))
    assert "'far'" in stopped and "unless its target is encrypted" in stopped
    backup = {"PeriodicBackups": [{"TaskId": 8, "Name": "nightly"}]}
    assert not list(advice_for_earlier_release(tables_with(**backup)))
    strings = {"db": {"ConnectionString": "postgresql://app:secret@db/shop"}}
    [advice] = advice_for_earlier_release(tables_with(**backup, SqlConnectionStrings=strings))
    assert "'nightly'" in advice and "--include-secrets" in advice
