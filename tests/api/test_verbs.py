"""`pynori query`, `pynori copy`, and the verbs for files on a folder with indexes."""

import csv
import io
import json
import random
import signal
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pyarrow.parquet
import pytest
from click.testing import CliRunner, Result

import pynori
from pynori.cli import copy, exit_codes
from pynori.cli.main import cli
from pynori.client.http import HttpClient
from pynori.errors import DatabaseDoesNotExist, DuplicateValue
from pynori.parts.assembly import CONFIGURATIONS

PHOTO = "attachments?id=rows/1-A&name=photo"
BY_N = "from row in docs.Rows select new { row.n }"


def run(*words: object, code: int = 0) -> Result:
    result = CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def test_query_in_each_form(tmp_path: Path, url: str, dead_url: str) -> None:
    """While a program has the folder open; texts command neither a terminal nor a spreadsheet."""
    with pynori.open(tmp_path / "db") as db:
        db.collection("Rows").put_many([{"name": "=1+1", "n": -1}, {"name": "茶\x1b\n", "n": 200}])
        asked = "query", db.directory, "from Rows where n > $least order by n", "-p", "least=-5"
        assert run(*asked).stdout.splitlines()[:4] == [
            "id        name          n",
            "--------  ----------  ---",
            "rows/1-A  =1+1         -1",
            "rows/2-A  茶\\u001b\\n  200",
        ]
        rows = list(csv.reader(io.StringIO(run(*asked, "--csv").stdout)))
        assert [row[:3] for row in rows[:3]] == [
            ["@id", "name", "n"],
            ["rows/1-A", "'=1+1", "-1"],
            ["rows/2-A", "茶\x1b\n", "200"],
        ]
        assert [each["n"] for each in json.loads(run(*asked, "--json").stdout)["results"]] == [-1, 200]
        run(*asked, "--parquet", tmp_path / "rows.parquet")
        assert pyarrow.parquet.read_table(tmp_path / "rows.parquet")["n"].to_pylist() == [-1, 200]
    server, _, name = url.rpartition("/")
    assert "'Rows'" in run("query", "--url", server, "--database", name, "from Rows", code=exit_codes.NOT_FOUND).output
    assert "column 11" in run("query", url, "from Rows !", code=exit_codes.FAILED).output
    run("query", tmp_path / "none", "from Rows", code=exit_codes.NOT_FOUND)
    run("query", f"{dead_url}/Shop", "from Rows", code=exit_codes.NOT_REACHABLE)
    run("query", "from Rows", code=exit_codes.WRONG_USAGE)
    assert not (tmp_path / "none").exists()


def test_a_folder_goes_to_a_server_and_back(tmp_path: Path, url: str) -> None:
    """With versions, times, attachments, indexes and the position of a watch; no id is given again."""
    url = f"{url}-copy"
    with pynori.open(tmp_path / "db") as db:
        rows = db.collection("Rows")
        rows.delete(rows.put_many({"n": n} for n in range(5_000))[-1])
        db.put_index("ByN", BY_N)
        text, position = db.get_json("rows/7-A"), db.watch().position
    assert "Documents: 4,999. Indexes: 1." in run("copy", tmp_path / "db", url).output
    run("copy", tmp_path / "db", url, code=exit_codes.CONFLICT)
    with pynori.open(url) as db:
        assert db.collection("Rows").put({"n": 6}) == "rows/5001-A"
        assert [each.id for each in db.watch(since=position, timeout=0)] == ["rows/5001-A"]
    server, _, name = url.rpartition("/")
    with HttpClient(server) as client:
        client.request("PUT", f"/databases/{name}/{PHOTO}", content := random.Random(1).randbytes(9_000_000))
    run("copy", url, tmp_path / "back")
    run("compact", tmp_path / "back")
    run("check", tmp_path / "back")
    with pynori.open(tmp_path / "back") as db:
        assert db.get_json("rows/7-A") == text
        assert db.collection("Rows").put({"n": 6}) == "rows/5002-A"
        assert db.query("from index ByN where n = 6").ids == ["rows/7-A", "rows/5001-A", "rows/5002-A"]
        db.collection("Rows").update("rows/1-A", n=-1)
    run("copy", tmp_path / "back", f"{url}-again")
    with HttpClient(server) as client:
        assert client.request("GET", f"/databases/{name}-again/{PHOTO}") == content


KILLED_COPY = """
import os, signal, sys
from pynori.backup import restoring
from pynori.cli import copy, main

def kill(*arguments):
    os.kill(os.getpid(), signal.SIGKILL)

def half_of(backups, whole=copy.frames_of):
    yield next(whole(backups))
    kill()

if "://" in sys.argv[-1]:
    copy.frames_of = half_of
restoring.restore_state = kill
main.main()
"""


@pytest.mark.parametrize("is_served", [False, True])
def test_a_killed_copy_leaves_no_database(tmp_path: Path, url: str, is_served: bool) -> None:
    target = f"{url}-copy" if is_served else str(tmp_path / "copy")
    with pynori.open(tmp_path / "db") as db:
        db.collection("Rows", unique=["n"]).put_many({"n": n} for n in range(300))
        killed = subprocess.run([sys.executable, "-c", KILLED_COPY, "copy", tmp_path / "db", target])
        assert killed.returncode == -signal.SIGKILL
        with pytest.raises(DatabaseDoesNotExist):
            pynori.open(target, create=False)
        run("copy", tmp_path / "db", target)
    with pynori.open(target) as db, pytest.raises(DuplicateValue):
        assert len(db.collection("Rows")) == 300
        db.collection("Rows").put({"n": 7})


def configurations_of(place: Path | str) -> dict[str, object]:
    with pynori.open(place) as db:
        fields = (field for field in CONFIGURATIONS if field != "Catalog")
        return {field: db.backend.operations.configuration(field) for field in fields} | {"Catalog": db.catalog()}


def test_a_copy_follows_the_rules_of_its_source(tmp_path: Path, url: str) -> None:
    """Every configuration goes to a server and back, and copying adds no revision."""
    url = f"{url}-copy"
    with pynori.open(tmp_path / "db") as db:
        users = db.collection("Users", unique=["name"])
        users.keep_revisions(5)
        users.put({"name": "Ada"}, id="users/ada", ttl=timedelta(hours=1))
        users.update("users/ada", age=36)
        users.set_schema({"required": ["name"]})
        db.set_compression(["Users"])
        for field in ("Expiration", "Refresh", "DataArchival", "RevisionsBin"):
            db.backend.operations.configure(field, {"Disabled": False})
        db.backend.operations.configure("RevisionsForConflicts", {"MinimumRevisionsToKeep": 7})
        db.backend.operations.configure("TimeSeries", {"NamedValues": {"Users": {"Pulse": ["Rate"]}}})
    configurations = configurations_of(tmp_path / "db")
    assert None not in configurations.values()
    for source, target in ((tmp_path / "db", url), (url, tmp_path / "back")):
        run("copy", source, target)
        assert configurations_of(target) == configurations
    for place in (tmp_path / "back", url):
        with pynori.open(place) as db:
            users = db.collection("Users")
            users.update("users/ada", age=37)
            assert [revision.value.get("age") for revision in users.revisions("users/ada")] == [37, 36, None]
            with pytest.raises(DuplicateValue):
                users.put({"name": "Ada"})
            users.put({"name": "Bob", "@metadata": {"@expires": "2001-01-01T00:00:00Z"}}, id="users/bob")
            assert users.get("users/bob") is None


@pytest.mark.parametrize("is_created_meanwhile", [False, True])
def test_a_copy_replaces_no_database(tmp_path: Path, url: str, monkeypatch, is_created_meanwhile: bool) -> None:
    target = f"{url}-copy"

    def create_at_end(backups, frames_of=copy.frames_of):
        *frames, last = frames_of(backups)
        yield from frames
        pynori.open(target).close()
        yield last

    with pynori.open(tmp_path / "db") as source:
        source.put("copied", {})
    if is_created_meanwhile:
        monkeypatch.setattr(copy, "frames_of", create_at_end)
    else:
        pynori.open(target).close()
    assert "exist" in run("copy", tmp_path / "db", target, code=exit_codes.CONFLICT).stderr
    with pynori.open(target, create=False) as db:
        assert db.get("copied") is None
        db.put("next", {})


def test_a_copy_has_values_and_identities_or_is_refused(tmp_path: Path, url: str) -> None:
    server, _, name = url.rpartition("/")
    run("subscription", "create", url, "all", "from Rows", "--allow-empty")
    with HttpClient(server) as client:
        client.call("PUT", f"/databases/{name}/cmpxchg?key=lock&index=0", {"Object": 1})
        client.call("POST", f"/databases/{name}/identity/seed?name=invoices&value=41")
        run("copy", url, f"{url}-copy")
        assert client.get_json(f"/databases/{name}-copy/debug/identities") == {"invoices|": 41}
        assert not client.call("PUT", f"/databases/{name}-copy/cmpxchg?key=lock&index=0", {"Object": 2})["Successful"]
    refusal = run("copy", url, tmp_path / "db", code=exit_codes.FAILED).output
    assert "identities (1) and compare-exchange values (1)" in refusal and "--allow-partial" in refusal
    assert not list(tmp_path.iterdir())
    run("copy", url, tmp_path / "db", "--allow-partial")
    for place in (tmp_path / "db", f"{url}-copy"):
        assert "all" in run("subscription", "list", place).stdout


def test_an_import_into_a_missing_database_suggests_create(tmp_path: Path, url: str) -> None:
    (tmp_path / "rows.csv").write_text("name,n\nAda,1\n")
    for place in (("--folder", tmp_path / "none"), ("--url", url.rpartition("/")[0], "--database", "None")):
        result = run("import", tmp_path / "rows.csv", "--collection", "Rows", *place, code=exit_codes.NOT_FOUND)
        assert "add --create" in result.output
