"""Every export of the command line and of HTTP is imported again without options, and gives the same documents.

The Studio's buttons make the requests that are named after it here. `tests/studio/test_round_trips.py` presses them.
"""

import json
import stat
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from click.testing import CliRunner, Result

import pynori
from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.client.bulk_insert import bulk_insert
from pynori.client.http import HttpClient
from pynori.drill.launcher import LaunchedServer
from pynori.security.keys import Key
from tests.importer import awkward

NUMBERS = count()
EVERYTHING = "from Things"
QUERIES = {
    "query --csv": ("query", "QUERY", "--csv"),
    "query --json": ("query", "QUERY", "--json"),
    "query --parquet": ("query", "QUERY", "--parquet", "FILE"),
    "stream, csv (Studio)": "/streams/queries?format=csv&query=QUERY",
    "stream, json (Studio)": "/streams/queries?format=json&query=QUERY",
    "stream, jsonl (Studio)": "/streams/queries?format=jsonl&checkFirst=true&query=QUERY",
    "response": "/queries?query=QUERY",
}
EXPORTS = QUERIES | {
    "export": ("export",),
    "export of a collection": ("export", "--collection", "Things", "--documents-only", "-o", "FILE"),
    "dump": ("export", "-o", "FILE.ravendbdump"),
    "route": "/export",
    "collection, csv (Studio)": "/collections/export?name=Things&format=csv",
    "collection, json (Studio)": "/collections/export?name=Things&format=json",
    "documents, json": "/streams/docs",
    "documents, jsonl": "/streams/docs?format=jsonl",
}


def run(*words: object, code: int = 0) -> Result:
    result = CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


class Server:
    def __init__(self, client: HttpClient) -> None:
        self.client = client

    def create(self, documents: dict[str, Any], is_sharded: bool = False) -> str:
        name = f"db{next(NUMBERS)}"
        shards = {"Sharding": {"Shards": {"0": {}, "1": {}}}} if is_sharded else {}
        self.client.call("PUT", "/admin/databases", {"DatabaseName": name} | shards)
        bulk_insert(self.client, name, [(id, json.dumps(document).encode()) for id, document in documents.items()])
        return name

    def where(self, name: str) -> list[str]:
        return ["--database", name, "--url", self.client.url]

    def documents(self, name: str) -> dict[str, str]:
        return awkward.comparable(self.client.request("GET", f"/databases/{name}/streams/docs"))

    def export(self, name: str, way: str, folder: Path, query: str = EVERYTHING) -> Path:
        """Save an export in a file whose name does not tell its format."""
        file = folder / "export"
        request = EXPORTS[way]
        if isinstance(request, str):
            file.write_bytes(self.client.request("GET", f"/databases/{name}{request.replace('QUERY', quote(query))}"))
            return file
        words = [word.replace("FILE", str(file)).replace("QUERY", query) for word in request]
        result = run(*words, *self.where(name))
        assert "Warning" not in result.stderr
        if "FILE" not in request[-1]:
            file.write_bytes(result.stdout_bytes)
        return Path(words[-1]) if "FILE" in request[-1] else file


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with (
        LaunchedServer("--url", "http://127.0.0.1:0", "--RunInMemory=true", cwd=Path(__file__).parents[2]) as launched,
        HttpClient(launched.url) as client,
    ):
        yield Server(client)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("way", EXPORTS)
def test_every_export_comes_back(server: Server, tmp_path: Path, way: str, seed: int) -> None:
    """Through the command and through HTTP. Into its own database, it changes nothing."""
    origin = server.create(awkward.documents(seed), is_sharded=seed == 3)
    expected = server.documents(origin)
    file = server.export(origin, way, tmp_path)
    run("import", file, *server.where(copy := server.create({})))
    assert server.documents(copy) == expected and len(expected) == 43
    if way != "dump":
        server.client.request("POST", f"/databases/{(posted := server.create({}))}/import", file.read_bytes())
        assert server.documents(posted) == expected
        assert "43 documents were there already" in run("import", file, *server.where(origin)).output


@pytest.mark.parametrize("way", QUERIES)
@pytest.mark.parametrize(
    ("query", "row"),
    [
        ("from Things where n = 4 select Phone, Address", {name: awkward.PLAIN[name] for name in ("Phone", "Address")}),
        ("from Things group by Name select Name, count() as Count", {"Name": "Alfreds", "Count": 43}),
        (
            "from Things group by Address.PostalCode select key() as Zip, count() as Count",
            {"Zip": "70288", "Count": 43},
        ),
        ("from Things group by Phone select Phone, avg(n) as Mean", {"Phone": "+49 30 1", "Mean": 21}),
    ],
)
def test_projections_and_reports_come_back(server: Server, tmp_path: Path, way: str, query: str, row: Any) -> None:
    """They name no collection, and what describes a result is not stored."""
    file = server.export(server.create(awkward.documents(0)), way, tmp_path, query)
    run("import", file, "--collection", "Rows", "--full-ids", *server.where(copy := server.create({})))
    (stored,) = server.documents(copy).values()
    assert json.loads(stored) == row | {"@metadata": {"@collection": "Rows"}}


@pytest.mark.parametrize("way", [way for way in QUERIES if "csv" not in way])
def test_an_export_without_results_stores_nothing(server: Server, tmp_path: Path, way: str) -> None:
    file = server.export(server.create(awkward.documents(0)), way, tmp_path, "from Things where n = -1")
    assert "0 documents stored, 0 rows" in run("import", file, *server.where(server.create({}))).output


def test_the_route_of_ravendb_undoes_the_escapes_too(server: Server, tmp_path: Path) -> None:
    """By RavenDB's rules, a boolean would become a string there."""
    origin = server.create({id: document | {"Active": {}} for id, document in awkward.documents(0).items()})
    table = server.export(origin, "query --csv", tmp_path).read_bytes()
    server.client.request("POST", f"/databases/{(copy := server.create({}))}/smuggler/import/csv?collection=X", table)
    assert server.documents(copy) == server.documents(origin)


def test_a_query_of_an_unknown_collection_keeps_the_last_output(server: Server, tmp_path: Path) -> None:
    where = server.where(server.create(awkward.documents(0)))
    (file := tmp_path / "things.parquet").write_text("yesterday")
    for query in ("from Thing", "from Thing group by n select count()"):
        said = run("query", query, "--parquet", file, *where, code=exit_codes.NOT_FOUND).output
        assert "Did you mean 'Things'?" in said and file.read_text() == "yesterday"
    run("query", "from THINGS", *where)
    run("query", "from Things", *server.where("misspelt"), code=exit_codes.NOT_FOUND)
    run(
        "import",
        file,
        "--collection",
        "Rows",
        "--heading-line",
        0,
        *server.where("misspelt"),
        code=exit_codes.NOT_FOUND,
    )


def test_a_collection_that_has_been_emptied_is_known(server: Server, tmp_path: Path) -> None:
    """Also in a folder that another program has open."""
    for place in (f"{server.client.url}/{server.create({})}", tmp_path / "db"):
        with pynori.open(place) as db:
            jobs = db.collection("Jobs")
            jobs.delete(jobs.put({}))
            assert "0 results" in run("query", place, "from Jobs").output
            run("query", place, "from Job", code=exit_codes.NOT_FOUND)
        assert "0 results" in run("query", place, "from Jobs").output


def test_the_outputs_of_an_encrypted_database_stay_encrypted(tmp_path: Path) -> None:
    """So do the rejected rows of such an output."""
    key = Key.generate()
    (key_file := tmp_path / "key").write_text(key.text())
    key_file.chmod(0o600)
    with pynori.open(tmp_path / "vault", key=key) as db:
        db.put("things/1", {"secret": "swordfish"}, collection="Things")
    file = tmp_path / "things.parquet"
    query = "query", tmp_path / "vault", EVERYTHING, "--key-file", key_file, "--parquet", file
    assert "--in-the-clear" in run(*query, code=exit_codes.WRONG_USAGE).output and not file.exists()
    run(*query, "--output-key-file", key_file)
    assert b"PAR1" not in file.read_bytes() and stat.S_IMODE(file.stat().st_mode) == 0o600
    again = "--dump-key-file", key_file, "--folder", tmp_path / "copy", "--create", "--in-the-clear"
    run("import", file, *again, "--id-field", "none", code=exit_codes.PARTLY_DONE)
    rejected = tmp_path / "things.parquet.rejected.jsonl"
    assert b"swordfish" not in rejected.read_bytes()
    run("import", rejected, *again)
    with pynori.open(tmp_path / "copy") as db:
        assert db.get("things/1")["secret"] == "swordfish"
