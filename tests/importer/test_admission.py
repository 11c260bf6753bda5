"""An import writes only what is new, equal or its own, and refuses anything else before it writes."""

import json
import stat
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from click.testing import CliRunner

import pynori
from pynori import limits
from pynori.cli.main import cli
from pynori.client.http import HttpClient, RequestFailed
from pynori.drill.launcher import LaunchedServer
from pynori.importer import run

NUMBERS = count()


class Place:
    """A database, and one of the ways to import into it."""

    def __init__(self, way: str, url: str, folder: Path) -> None:
        self.way = way
        self.url = url
        self.name = f"db{next(NUMBERS)}"
        self.file = folder / "rows"
        self.address = str(folder / "db") if way == "folder" else f"{url}/{self.name}"
        if way != "folder":
            shards = {"Sharding": {"Shards": {"0": {}, "1": {}, "2": {}}}} if way.startswith("sharded") else {}
            with HttpClient(url) as client:
                client.call("PUT", "/admin/databases", {"DatabaseName": self.name} | shards)

    def put(self, id: str, collection: str = "Rows", **fields: Any) -> None:
        with pynori.open(self.address) as db:
            db.put(id, fields, collection=collection)

    def documents(self) -> dict[str, Any]:
        with pynori.open(self.address) as db:
            results = map(json.loads, db.query("from @all_docs").texts())
            documents = {document.pop("@metadata")["@id"]: document for document in results}
        return {id: document for id, document in documents.items() if not id.startswith("Raven/")}

    def load(self, text: str, outcome: str = "stored", **options: str) -> str:
        """Import a file, assert that it is "stored", "partial" or "refused", and return what was said."""
        options = {name.replace("_", "-"): value for name, value in options.items()}
        if self.way.endswith("http"):
            path = f"/databases/{self.name}/import?{urlencode(options | {'name': 'rows'})}"
            try:
                with HttpClient(self.url) as client:
                    said = client.request("POST", path, text.encode()).decode()
                actual = "partial" if json.loads(said)["Rejected"] else "stored"
            except RequestFailed as error:
                said, actual = str(error), {400: "refused"}[error.status]
        else:
            self.file.write_text(text, encoding="utf-8")
            remote = ["--database", self.name, "--url", self.url]
            where = ["--folder", self.address, "--create"] if self.way == "folder" else remote
            words = [f"--{name}={value}" if value else f"--{name}" for name, value in options.items()]
            result = CliRunner().invoke(cli, ["import", str(self.file), *where, *words], catch_exceptions=False)
            said, actual = result.output, {0: "stored", 8: "partial", 1: "refused"}[result.exit_code]
        assert actual == outcome, said
        return said

    def by_id(self, text: str, outcome: str = "stored", **options: str) -> str:
        return self.load(text, outcome, collection="Rows", id_field="id", **options)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with LaunchedServer("--url", "http://127.0.0.1:0", "--RunInMemory=true", cwd=Path(__file__).parents[2]) as server:
        yield server.url


@pytest.fixture(params=["server", "folder", "http", "sharded server", "sharded http"])
def place(request: pytest.FixtureRequest, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Place:
    monkeypatch.setattr(limits, "IMPORT_SEGMENT_ROWS", 2)
    return Place(request.param, url, tmp_path)


@pytest.fixture(params=["server", "folder"])
def near_place(request: pytest.FixtureRequest, url: str, tmp_path: Path) -> Place:
    """A place whose import runs in this process."""
    return Place(request.param, url, tmp_path)


def test_a_different_document_stops_the_import_before_its_first_row(place: Place) -> None:
    place.put("rows/4", name="Tea", home={"city": "Bern", "zip": "3000"})
    place.put("rows/5", name="Milk")
    before = place.documents()
    rows = "".join(f'{{"id":{number},"home":{{"zip":"{number}"}}}}\n' for number in range(1, 6))
    said = place.by_id(rows, "refused")
    assert all(words in said for words in ("2 rows", "'rows/4' (line 4)", "--replace", "--merge", "Nothing was stored"))
    assert place.documents() == before
    place.by_id(rows, merge="")
    assert place.documents()["rows/4"] == before["rows/4"] | {"id": 4, "home": {"city": "Bern", "zip": "4"}}
    place.by_id(rows, replace="")
    assert place.documents() == {f"rows/{row['id']}": row for row in map(json.loads, rows.splitlines())}


def test_an_equal_document_is_not_written_again(place: Place) -> None:
    place.by_id('{"id":1,"a":[1.50,true],"b":{"x":1,"y":1e2}}\n')
    with pynori.open(place.address) as db:
        before = db.get_json("rows/1")
    place.by_id('{"b": {"y": 100, "x": 1}, "a": [1.5, true], "id": 1}\n')
    place.by_id('{"id":1,"a":[1.50,1],"b":{"x":1,"y":1e2}}\n', "refused")
    place.by_id('{"id":1,"a":[1.500000000000000000001,true],"b":{"x":1,"y":1e2}}\n', "refused")
    with pynori.open(place.address) as db:
        assert db.get_json("rows/1") == before


@pytest.mark.parametrize("choice", [{}, {"replace": ""}, {"merge": ""}])
def test_no_option_admits_a_second_row_or_spelling_of_an_id(place: Place, choice: dict[str, str]) -> None:
    place.put("rows/dQw4", n=0)
    said = place.by_id("id,n\nÄ,1\nb,2\nc,3\nä,4\nb,5\n", "refused", **choice)
    assert "2 rows would get the id of an earlier row, such as 'rows/ä' (line 5)" in said
    assert "'rows/DqW4' for 'rows/dQw4'" in place.by_id("id,n\na,1\nb,2\nDqW4,3\n", "refused", **choice)
    assert place.documents() == {"rows/dQw4": {"n": 0}}


def test_a_document_of_another_collection_is_never_replaced(place: Place) -> None:
    place.put("rows/2", "Others", n=0)
    assert "another collection" in place.by_id("id,n\n1,1\n2,2\n", "refused")
    assert "Others" in place.by_id("id,n\n1,1\n2,2\n", "partial", replace="")
    assert place.documents() == {"rows/1": {"id": 1, "n": 1}, "rows/2": {"n": 0}}


def test_a_corrected_file_skips_stored_rows_and_replaces_nothing(place: Place) -> None:
    """Another file of the same name cannot be told from a corrected one."""
    place.by_id("id,n\n1,1\n2,2\n3\n", "partial")
    place.put("rows/2", n="edited")
    assert "1 row would overwrite" in place.by_id("id,n\n1,10\n2,2\n3,3\n", "refused")
    place.by_id("id,n\n1,1\n2,2\n3,3\n")
    assert [document["n"] for _, document in sorted(place.documents().items())] == [1, "edited", 3]
    place.by_id("id,n\n2,2\n", "refused")  # That import is over.


def test_a_run_without_merge_keeps_what_an_earlier_run_has_merged(place: Place) -> None:
    place.put("rows/1", phone="555")
    place.by_id("id,name\n1,Ada\n3,x,y\n", "partial", merge="")
    place.by_id("id,name\n1,Ann\n3,x\n", "refused")
    place.by_id("id,name\n1,Ada\n3,x\n")
    assert place.documents()["rows/1"] == {"phone": "555", "id": 1, "name": "Ada"}


def test_an_empty_cell_is_not_merged(place: Place) -> None:
    place.put("rows/1", note="keep", n=1, gone=1)
    place.by_id("id,note,n,gone\n1,,2,none\n", merge="", null="none")
    assert place.documents()["rows/1"] == {"id": 1, "note": "keep", "n": 2, "gone": None}


def test_an_edit_survives_the_import_of_a_corrected_file_without_ids(place: Place) -> None:
    place.load("n,v\n1,a\n2\n3,c\n", "partial", collection="Rows")
    (edited,) = (id for id, document in place.documents().items() if document["n"] == 1)
    place.put(edited, n=1, v="edited")
    place.load("n,v\n1,a\n2,b\n3,c\n", collection="Rows")
    assert sorted(document["v"] for document in place.documents().values()) == ["b", "c", "edited"]


def test_a_new_id_avoids_that_of_a_later_row(place: Place) -> None:
    place.load('{"n":1}\n{"n":2}\n{"n":3}\n{"n":4,"_id":"1-A"}\n', collection="Rows")
    assert sorted(document["n"] for document in place.documents().values()) == [1, 2, 3, 4]


@pytest.mark.parametrize(
    "line",
    [
        '{"@extension":"Counter","Id":"rows/%d","Name":"likes","Value":VALUE}',
        '{"@extension":"TimeSeries","Id":"rows/%d","Name":"T","Entries":[["2024-01-01T00:00:00Z",[VALUE],null]]}',
    ],
)
def test_an_export_does_not_reset_counters_or_time_series(place: Place, line: str) -> None:
    documents = "".join(f'{{"@metadata":{{"@id":"rows/{n}","@collection":"Rows"}}}}\n' for n in range(6))
    export = documents + "".join(line % n + "\n" for n in range(6))
    for _ in range(2):
        place.load(export.replace("VALUE", "1"))
    assert "6 rows would overwrite an attachment, a counter" in place.load(export.replace("VALUE", "2"), "refused")
    place.load(export.replace("VALUE", "2"), replace="")
    place.load(export.replace("VALUE", "2"))


def test_a_version_in_conflict_does_not_replace_a_stored_document(place: Place) -> None:
    place.put("rows/1", n=0)
    fields = {"Id": "rows/1", "Collection": "Rows", "ChangeVector": f"B:1-{'B' * 21}A", "IsRival": False}
    version = {"LastModified": "2099-01-01T00:00:00Z", "Document": {"n": 1, "@metadata": {"@collection": "Rows"}}}
    line = json.dumps({"@extension": "Conflict"} | fields | version)
    assert "--replace" in place.load(f"{line}\n{line}\n", "refused")
    assert place.documents() == {"rows/1": {"n": 0}}


def test_a_document_in_conflict_is_only_replaced_on_request(place: Place) -> None:
    if place.way != "folder":
        with HttpClient(place.url) as client:
            client.call("POST", f"/admin/replication/conflicts/solver?name={place.name}", {"ResolveToLatest": False})
    lines = []
    for node in "BC":
        fields = {
            "Id": "rows/2",
            "Collection": "Rows",
            "ChangeVector": f"{node}:1-{node * 21}A",
            "IsRival": node == "C",
        }
        document = {"n": node, "@metadata": {"@collection": "Rows"}}
        lines.append({"@extension": "Conflict", **fields, "LastModified": "2020-01-01T00:00:00Z", "Document": document})
    place.load("\n".join(map(json.dumps, lines)))
    for choice in ({}, {"merge": ""}):
        assert "cannot be merged, such as 'rows/2'" in place.by_id("id,n\n1,1\n2,2\n3,3\n", "refused", **choice)
    place.by_id("id,n\n1,1\n2,2\n3,3\n", replace="")
    assert place.documents()["rows/2"] == {"id": 2, "n": 2}


@pytest.mark.parametrize("choice", [{}, {"replace": ""}, {"merge": ""}])
def test_a_write_between_the_check_and_the_import_is_kept(
    near_place: Place, choice: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    if choice:
        near_place.put("rows/2", n="old")
    send: Callable[..., None] = run._Run.store

    def overtaken(self: run._Run, steps: list[Any]) -> None:
        self._target.store([("rows/2", b'{"n":"theirs","@metadata":{"@collection":"Rows"}}', None)])
        send(self, steps)

    monkeypatch.setattr(run._Run, "store", overtaken)
    assert "another writer" in near_place.by_id("id,n\n1,1\n2,2\n3,3\n", "partial", **choice)
    assert [document["n"] for _, document in sorted(near_place.documents().items())] == [1, "theirs", 3]
    left = list(near_place.file.parent.glob("rows.*"))
    assert len(left) == 2 and {stat.S_IMODE(path.stat().st_mode) for path in left} == {0o600}


def test_an_export_does_not_replace_an_attachment(near_place: Place, tmp_path: Path) -> None:
    with pynori.open(tmp_path / "other") as db:
        db.put("rows/1", {}, collection="Rows")
        db.collection("Rows").attachments("rows/1").put("photo", b"theirs")
    export = CliRunner().invoke(cli, ["export", "--folder", str(tmp_path / "other")]).stdout
    for _ in range(2):
        near_place.load(export)
    with pynori.open(near_place.address) as db:
        db.collection("Rows").attachments("rows/1").put("photo", b"ours")
    assert "overwrite an attachment" in near_place.load(export, "refused")
    with pynori.open(near_place.address) as db, db.collection("Rows").attachments("rows/1").open("photo") as file:
        assert file.read() == b"ours"


def test_a_row_with_a_bare_id_does_not_duplicate_its_document(place):
    place.put("memos/2-A", n=1, kept=True)
    place.put("7", n=1)
    place.put("8", collection="Others", n=1)
    rows = "id,n\nmemos/2-A,20\n7,70\n8,80\n"
    place.by_id(rows, "refused")
    place.by_id(rows, merge="")
    numbers = {id: document["n"] for id, document in place.documents().items()}
    assert numbers == {"memos/2-A": 20, "7": 70, "8": 1, "rows/8": 80}
    assert place.documents()["memos/2-A"]["kept"]


@pytest.mark.parametrize("text", ['{"n":1,"@metadata":{"@id":"orders/5","@collection":"Orders"}}', "@id,n\norders/5,1"])
def test_an_import_into_another_collection_takes_no_key_away_unasked(place: Place, text: str) -> None:
    assert "--full-ids" in place.load(text, "refused", collection="Archive")
    assert place.documents() == {}
    place.load(text, collection="Archive", full_ids="")
    place.load(text, collection="Archive")
    assert place.documents() == {"orders/5": {"n": 1}}


def lines_with_ids(*ids: str) -> str:
    return "".join(json.dumps({"n": 1, "@metadata": {"@id": id, "@collection": "Rows"}}) + "\n" for id in ids)


@pytest.mark.parametrize(("stored_id", "id"), [("ada", "rows/ada"), ("rows/ada", "ada")])
def test_a_pair_is_admitted_if_its_stored_document_comes_first(near_place: Place, stored_id: str, id: str) -> None:
    near_place.put(stored_id, n=1)
    near_place.load(lines_with_ids(stored_id, id))
    assert near_place.documents().keys() == {id, stored_id}


@pytest.mark.parametrize(("stored_id", "id"), [("ada", "rows/ada"), ("rows/ada", "ada")])
def test_an_import_gives_no_key_a_second_document(place: Place, stored_id: str, id: str) -> None:
    place.put(stored_id, n=1)
    place.put("bob", "Others", n=1)
    for choice in ({}, {"replace": ""}):
        assert f"'{id}' for '{stored_id}'" in place.load(lines_with_ids("rows/bob", id), "refused", **choice)
    assert place.documents().keys() == {stored_id, "bob"}
    place.load(lines_with_ids(id, "rows/bob", "rows/eve", stored_id))  # The file has the pair itself.
    assert place.documents().keys() == {id, stored_id, "bob", "rows/bob", "rows/eve"}
