"""A command that is given a wrong name, or is repeated, deletes and replaces nothing."""

from pathlib import Path

import pytest

import pynori
from pynori.cli import exit_codes
from tests.backup.test_commands import run
from tests.system.official.conftest import server_url as server_url


@pytest.fixture
def url(server_url: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """The address of a new database with one document, on the server that commands ask."""
    monkeypatch.setenv("PYNORI_URL", server_url)
    monkeypatch.chdir(tmp_path)
    with pynori.open(address := f"{server_url}/{tmp_path.name}") as db:
        db.collection("Orders").put({})
    return address


@pytest.mark.parametrize(
    "line",
    [
        "database delete Shpo",
        "database delete Shpo --dry-run",
        "database remove-node Shpo A",
        "export --database Shpo",
        "export --folder Shpo",
        "query Shpo from",
        "query URL/Shpo from",
        "backup Shpo backups",
        "backup URL/Shpo backups",
        "copy Shpo copy",
        "copy URL/Shpo copy",
        "schema remove URL/Shpo Orders",
        "compression show Shpo",
    ],
)
def test_an_unknown_database_is_an_error_and_is_not_created(url: str, server_url: str, line: str) -> None:
    run(*line.replace("URL", server_url).split(), code=exit_codes.NOT_FOUND)
    assert "Shpo" not in run("database", "list").stdout and not list(Path().iterdir())


def test_a_schema_is_not_checked_against_a_misspelt_collection(url: str) -> None:
    Path("schema.json").write_text("{}")
    run("schema", "check", url, "Orders", "schema.json")
    run("schema", "check", url, "Order", "schema.json", code=exit_codes.NOT_FOUND)


def test_removing_the_only_node_does_not_delete_the_database(url: str, tmp_path: Path) -> None:
    for options in ([], ["--yes"], ["--force"], ["--dry-run"]):
        assert "database delete" in run("database", "remove-node", tmp_path.name, "A", *options, code=1).stderr
    assert "1 result" in run("query", url, "from Orders").stderr


@pytest.mark.parametrize("is_server_wide", [False, True])
def test_a_second_schedule_replaces_no_destination_unasked(url: str, is_server_wide: bool) -> None:
    database = "*" if is_server_wide else url
    options = ["--full", "0 0 1 1 *", "--keep-for", "14d"]
    for _ in range(2):
        run("backup", "schedule", database, "first", *options)
    assert "LocalSettings" in run("backup", "schedule", database, "second", *options, code=exit_codes.CONFLICT).stderr
    assert "RetentionPolicy" in run("backup", "schedule", database, "first", *options[:2], code=6).stderr
    run("backup", "schedule", database, "second", *options, "--replace")
    run("backup", "schedule", database, "second", *options)
    run("backup", "unschedule", database)
