"""A subcommand keeps to the cluster and the database that it began with."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

import pynori
from pynori import limits
from pynori.cli import database, dumps, exit_codes, export, import_rows
from pynori.cli.backup_places import result_of
from pynori.cli.main import cli
from pynori.client.http import HttpClient, database_path
from pynori.drill.launcher import PYNORI, LaunchedServer

REPLACED = "has been deleted, and another one has its name"
SHARDED = {"Sharding": {"Shards": {"0": {}, "1": {}}}}


def run(*words: object) -> Result:
    return CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with LaunchedServer("--run-in-memory", "--url=http://127.0.0.1:0") as server:
        yield server.url


def create(url: str, name: str, record: dict[str, Any] | None = None) -> None:
    with HttpClient(url) as client:
        client.call("PUT", "/admin/databases", {"DatabaseName": name, **(record or {})})


def delete(url: str, name: str) -> None:
    with HttpClient(url) as client:
        client.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


def replace(url: str, name: str, record: dict[str, Any] | None = None) -> None:
    delete(url, name)
    create(url, name, record)


def count_rows(url: str, name: str) -> int:
    with HttpClient(url) as client:
        return int(client.get_json(database_path(name, "/collections/stats"))["Collections"].get("Rows", 0))


def interpose(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, event: Callable[[], None], call_number: int = 1
) -> None:
    """Let an event happen just before one call of a function."""
    original = getattr(owner, name)
    call_count = 0

    def interposed(*arguments: Any, **keywords: Any) -> Any:
        nonlocal call_count
        call_count += 1
        if call_count == call_number:
            event()
        return original(*arguments, **keywords)

    monkeypatch.setattr(owner, name, interposed)


@pytest.mark.parametrize(("name", "record"), [("plain", {}), ("sharded", SHARDED)])
def test_an_import_does_not_go_on_in_a_successor(url, tmp_path: Path, monkeypatch, name, record) -> None:
    row_count = limits.IMPORT_SEGMENT_ROWS + 1
    file = tmp_path / "rows.jsonl"
    file.write_text("".join(f'{{"n":{n}}}\n' for n in range(row_count)))
    interpose(monkeypatch, import_rows.RemoteTarget, "store", lambda: replace(url, name, record), call_number=2)
    create(url, name, record)
    words = ("import", file, "--database", name, "--collection", "Rows", "--url", url)

    stopped = run(*words)
    assert stopped.exit_code == exit_codes.NOT_FOUND
    assert REPLACED in stopped.stderr
    assert "--create" not in stopped.stderr
    assert count_rows(url, name) == 0

    assert run(*words).exit_code == exit_codes.DONE
    assert count_rows(url, name) == row_count


def test_a_dump_is_not_imported_into_a_successor(url, tmp_path: Path, monkeypatch) -> None:
    with pynori.open(tmp_path / "source") as db:
        db.collection("Rows").put({})
    file = tmp_path / "source.ravendbdump"
    run("export", "--folder", tmp_path / "source", "-o", file)
    interpose(monkeypatch, dumps.RemoteDump, "send", lambda: replace(url, "dumped"))
    result = run("import", file, "--database", "dumped", "--create", "--url", url)
    assert result.exit_code == exit_codes.NOT_FOUND
    assert count_rows(url, "dumped") == 0


def test_an_export_does_not_read_a_successor(url, monkeypatch) -> None:
    create(url, "exported")
    interpose(monkeypatch, export, "_write_lines", lambda: replace(url, "exported"))
    result = run("export", "--database", "exported", "--url", url)
    assert result.exit_code == exit_codes.NOT_FOUND
    assert REPLACED in result.stderr


def test_an_export_does_not_go_on_in_another_cluster(url, monkeypatch) -> None:
    create(url, "moved")
    node_with = export.node_with
    with LaunchedServer("--run-in-memory", "--url=http://127.0.0.1:0") as other:
        create(other.url, "moved")
        monkeypatch.setattr(export, "node_with", lambda *arguments: node_with(*arguments) and other.url)
        result = run("export", "--database", "moved", "--url", url)
    assert result.exit_code == exit_codes.NOT_FOUND
    assert "another cluster" in result.stderr


def test_a_confirmed_deletion_spares_a_successor(url, monkeypatch) -> None:
    create(url, "confirmed")
    monkeypatch.setattr(database, "is_at_terminal", lambda: True)
    monkeypatch.setattr(database, "confirm", lambda *_: replace(url, "confirmed"))
    result = run("database", "delete", "confirmed", "--url", url)
    assert result.exit_code == exit_codes.NOT_FOUND
    assert REPLACED in result.stderr
    assert count_rows(url, "confirmed") == 0


def test_an_export_names_the_deletion_that_cuts_it(url) -> None:
    """The documents are larger than all buffers, so the stream waits for this test to read on."""
    with pynori.open(f"{url}/cut") as db:
        for n in range(64):
            db.put(f"rows/{n}", {"text": "x" * limits.MIB})
    command = [*PYNORI, "export", "--database", "cut", "--url", url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.read(1)
        delete(url, "cut")
        _, message = process.communicate()
    assert process.returncode == exit_codes.NOT_FOUND
    assert b"deleted while it was being read" in message


def test_a_command_does_not_take_the_operation_of_another_server_for_its_own(capsys) -> None:
    path = "/admin/operations/next-operation-id"
    with LaunchedServer("--run-in-memory", "--url=http://127.0.0.1:0") as other, HttpClient(other.url) as client:
        other_id = client.get_json(path)["Id"]
    with LaunchedServer("--run-in-memory", "--url=http://127.0.0.1:0") as later, HttpClient(later.url) as client:
        assert client.get_json(path)["Id"] > other_id
        with pytest.raises(SystemExit) as ending:
            result_of(client, {"OperationId": other_id}, "/operations/state", "/admin/operations/kill")
    assert ending.value.code == exit_codes.FAILED
    assert "may or may not have finished" in " ".join(capsys.readouterr().err.split())
