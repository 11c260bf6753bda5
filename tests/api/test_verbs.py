"""`pynori query`, `pynori copy`, and the verbs for files on a folder with indexes."""

import csv
import io
import json
import random
import signal
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pyarrow.parquet
import pytest
from click.testing import CliRunner, Result

import pynori
from pynori.api.backend import Backend
from pynori.cli import copy_items, exit_codes
from pynori.cli.main import cli
from pynori.client.http import HttpClient
from pynori.documents.transfer import Parcel
from pynori.errors import DuplicateValue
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
        assert rows[:3] == [["id", "name", "n"], ["rows/1-A", "'=1+1", "-1"], ["rows/2-A", "茶\x1b\n", "200"]]
        assert [each["n"] for each in json.loads(run(*asked, "--json").stdout)["results"]] == [-1, 200]
        run(*asked, "--parquet", tmp_path / "rows.parquet")
        assert pyarrow.parquet.read_table(tmp_path / "rows.parquet")["n"].to_pylist() == [-1, 200]
    server, _, name = url.rpartition("/")
    assert "0 results" in run("query", "--url", server, "--database", name, "from Rows").output
    assert "column 11" in run("query", url, "from Rows !", code=exit_codes.FAILED).output
    run("query", tmp_path / "none", "from Rows", code=exit_codes.NOT_FOUND)
    run("query", f"{dead_url}/Shop", "from Rows", code=exit_codes.NOT_REACHABLE)
    run("query", "from Rows", code=exit_codes.WRONG_USAGE)
    assert not (tmp_path / "none").exists()


def test_a_folder_goes_to_a_server_and_back(tmp_path: Path, url: str) -> None:
    """With versions, times, attachments, indexes and the position of a watch; no id is given again."""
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


@pytest.fixture
def ctrl_c_interrupts() -> Iterator[None]:
    """Handle SIGINT as at a terminal. A shell's background job inherits that it is ignored."""
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous_handler)


@pytest.mark.usefixtures("ctrl_c_interrupts")
@pytest.mark.parametrize("interruption", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_copy_does_not_look_complete(
    tmp_path: Path, url: str, monkeypatch: pytest.MonkeyPatch, interruption: signal.Signals
) -> None:
    with pynori.open(tmp_path / "db") as db:
        db.collection("Rows").put_many({"n": n} for n in range(3))
        read_parcels = copy_items._read_parcels

        def interrupt_after_one_parcel(source: Backend) -> Iterator[Parcel]:
            yield next(read_parcels(source))
            db.collection("Rows").put({"n": 3})
            signal.raise_signal(interruption)

        monkeypatch.setattr(copy_items, "_read_parcels", interrupt_after_one_parcel)
        first = run("copy", db.directory, url, code=exit_codes.INTERRUPTED).output
    assert f"{url} is incomplete" in first and "delete it, and copy again" in first
    second = run("copy", tmp_path / "db", url, code=exit_codes.CONFLICT).output
    assert "nothing was copied. Documents: 4 in the source, 3 in the target." in second


def configurations_of(place: Path | str) -> dict[str, object]:
    with pynori.open(place) as db:
        return {field: db.backend.operations.configuration(field) for field in CONFIGURATIONS}


def test_a_copy_follows_the_rules_of_its_source(tmp_path: Path, url: str) -> None:
    """Every configuration goes to a server and back, and copying adds no revision."""
    with pynori.open(tmp_path / "db") as db:
        users = db.collection("Users", unique=["name"])
        users.keep_revisions(5)
        users.put({"name": "Ada"}, id="users/ada", ttl=timedelta(hours=1))
        users.update("users/ada", age=36)
        users.set_schema({"required": ["name"]})
        db.set_compression(["Users"])
        for field in ("Refresh", "DataArchival", "RevisionsBin"):
            db.backend.operations.configure(field, {"Disabled": False})
        db.backend.operations.configure("RevisionsForConflicts", {"MinimumRevisionsToKeep": 7})
        db.backend.operations.configure("TimeSeries", {"NamedValues": {"Users": {"Pulse": ["Rate"]}}})
    configurations = configurations_of(tmp_path / "db")
    assert None not in configurations.values()
    for source, target in ((tmp_path / "db", url), (url, tmp_path / "back")):
        output = run("copy", source, target).output
        assert "Configuration copied: revisions" in output and "not copied" not in output.lower()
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


def test_a_copy_says_what_it_leaves_out(tmp_path: Path, url: str) -> None:
    """A configuration of the target stays, and the others are still copied."""
    server, _, name = url.rpartition("/")
    with HttpClient(server) as client:
        client.call("PUT", f"/databases/{name}/cmpxchg?key=lock&index=0", {"Object": 1})
    run("subscription", "create", url, "all", "from Rows")
    with pynori.open(url) as db:
        db.collection("Rows").keep_revisions(5)
        db.collection("Rows").put({"n": 1}, ttl=timedelta(hours=1))
    with pynori.open(tmp_path / "db") as db:
        db.backend.operations.configure("Expiration", {"Disabled": True})
    own = configurations_of(tmp_path / "db")["Expiration"]
    assert run("copy", url, tmp_path / "db").output.splitlines()[1:] == [
        "Configuration copied: revisions.",
        "Configuration not copied (expiration): the target keeps its own, which is different",
        "Not copied: compare-exchange values, subscriptions.",
    ]
    assert configurations_of(tmp_path / "db")["Expiration"] == own


def test_an_import_into_a_missing_database_suggests_create(tmp_path: Path, url: str) -> None:
    (tmp_path / "rows.csv").write_text("name,n\nAda,1\n")
    for place in (("--folder", tmp_path / "none"), ("--url", url.rpartition("/")[0], "--database", "None")):
        result = run("import", tmp_path / "rows.csv", "--collection", "Rows", *place, code=exit_codes.NOT_FOUND)
        assert "add --create" in result.output
