"""JSON lines carry the catalog entries and the schemas of their collections, and an import checks the unique rules."""

import gzip
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, NamedTuple

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import cli
from pynori.client.http import HttpClient, RequestFailed
from pynori.errors import DuplicateValue, InvalidArgument, SchemaViolation
from pynori.importer import run as importer_run
from tests.api.test_verbs import run

RULE = "Unique/Users/email"


class Place(NamedTuple):
    address: str
    options: list[str]


@pytest.fixture(params=["folder", "server"])
def place(request, tmp_path: Path, monkeypatch) -> Place:
    """An empty database. The folder `source` beside it has rules, and `users.jsonl` is its export."""
    monkeypatch.chdir(tmp_path)
    fill("source")
    run("export", "--folder", "source", "--output", "users.jsonl")
    if request.param == "folder":
        pynori.open("target").close()
        return Place("target", ["--folder", "target"])
    url = request.getfixturevalue("url")
    server_url, _, name = url.rpartition("/")
    return Place(url, ["--url", server_url, "--database", name])


def fill(address: str, name: str = "Users") -> None:
    with pynori.open(address) as db:
        users = db.collection(name, unique=["email"], indexes=["age"])
        users.put({"is_older_than_the_schema": True}, id=1)
        users.put({"email": "ada"}, id=2)
        users.set_schema({"required": ["email"]})


def assert_enforced(address: str, name: str = "Users") -> None:
    with pynori.open(address) as db:
        assert db.catalog()[name] == ({f"Unique/{name}/email": ("email",)}, {f"Values/{name}/age": ("age",)})
        assert not db.backend.catalog().entry(name).unchecked
        assert db.collections()[name] >= 2
        assert not any("@rules" in document.metadata for document in db.scan())
        for document, error in (({"email": "ada"}, DuplicateValue), ({}, SchemaViolation)):
            with pytest.raises(error):
                db.collection(name).put(document)


def assert_refused(place: Place, file: str, cause: str, *options: str) -> None:
    def state():
        with pynori.open(place.address) as db:
            return db.collections(), db.catalog()

    before = state()
    message = run("import", file, *place.options, *options, code=1).stderr
    assert cause in message and "--no-rules" in message
    assert state() == before


def test_unique_fields_and_schemas_are_not_lost_by_an_export_and_an_import(place):
    run("import", "users.jsonl", *place.options)
    assert_enforced(place.address)
    run("import", "users.jsonl", *place.options)
    exported = run("export", *place.options)
    assert ["@rules" in json.loads(line)["@metadata"] for line in exported.stdout.splitlines()][:2] == [True, False]
    assert "not exported" not in exported.stderr
    piped = gzip.compress(exported.stdout_bytes)
    assert CliRunner().invoke(cli, ["import", "-", "--folder", "piped", "--create"], input=piped).exit_code == 0
    assert_enforced("piped")


def test_the_routes_carry_the_rules_too(url, server, tmp_path):
    fill(url)
    path = "/databases/" + url.rpartition("/")[2]
    with HttpClient(server.url) as client, server.database() as name:
        assert b"@rules" not in client.request("GET", f"{path}/export?no-rules=true")
        client.request("POST", f"/databases/{name}/import", client.request("GET", f"{path}/export"))
        assert_enforced(f"{server.url}/{name}")
        with pytest.raises(RequestFailed, match="malformed"):
            client.request("POST", f"{path}/import/rules", b'{"Rules": 1}')


@dataclass
class Note:
    text: str


@dataclass
class Animal:
    name: str


@dataclass
class Dog(Animal):
    pass


NO_RULES = {"Format": 1, "Catalog": {"Format": 1, "Collections": {}}, "Schemas": {}}


def test_only_classes_with_relatives_are_carried(place):
    with pynori.open(place.address) as db:
        db.collection(Note).put(Note("plain"), id="plain")  # A generated id would add its number.
    assert json.loads(run("export", *place.options).stdout)["@metadata"]["@rules"] == NO_RULES
    with pynori.open(place.address) as db:
        db.collection(Animal).put_many([Animal("Tom"), Dog("Rex")])
        classes = db.backend.catalog().entry("Animals").classes
    run("export", *place.options, "--output", "animals.jsonl")
    run("import", "animals.jsonl", "--folder", "animals", "--create")
    with pynori.open("animals") as db:
        assert classes.marks and db.backend.catalog().entry("Animals").classes == classes


def test_the_rules_follow_their_collection_on_both_sides(place):
    fill("source", "Staff")
    run("export", "--folder", "source", "--output", "all.jsonl")
    assert_refused(place, "all.jsonl", "joins several collections", "--collection", "People", "--full-ids")
    run("export", "--folder", "source", "--collection", "staff", "--output", "staff.jsonl")
    assert "Users" not in Path("staff.jsonl").read_text()
    run("import", "staff.jsonl", *place.options, "--collection", "People", "--new-ids")
    assert_enforced(place.address, "People")
    with pynori.open(place.address) as db:
        assert list(db.catalog()) == ["People"]


def test_concatenated_exports_bring_the_rules_of_both(place):
    fill("other", "Staff")
    Path("both.jsonl").write_text(Path("users.jsonl").read_text() + run("export", "--folder", "other").stdout)
    run("import", "both.jsonl", *place.options)
    assert_enforced(place.address)
    assert_enforced(place.address, "Staff")


@pytest.mark.parametrize("options", [[], ["--collection", "Users", "--new-ids"]])
def test_an_import_that_was_interrupted_before_the_rules_is_resumed(place, monkeypatch, options):
    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(importer_run, "store_rules", interrupt)
        run("import", "users.jsonl", *place.options, *options, code=130)
    run("import", "users.jsonl", *place.options, *options)
    assert_enforced(place.address)


def test_rules_that_cannot_be_imported_stop_the_import_before_it_writes(place):
    text = Path("users.jsonl").read_text()
    Path("later.jsonl").write_text(text.replace('"@rules":{"Format":1', '"@rules":{"Format":2'))
    assert_refused(place, "later.jsonl", "format 2")
    Path("twice.jsonl").write_text(text + '{"email":"ada","@metadata":{"@collection":"Users","@id":"users/3"}}\n')
    assert_refused(place, "twice.jsonl", "lines 2 and 3")
    with pynori.open(place.address) as db:
        db.collection("Users").put({"email": "bob"}, id=9)
    assert_refused(place, "users.jsonl", f"may break its new unique rule '{RULE}'")
    with pynori.open(place.address) as db:
        db.collection("Users").set_schema({"type": "object"})
    assert_refused(place, "users.jsonl", "would replace the rule of 'Users'")
    run("import", "users.jsonl", *place.options, "--replace")
    assert_enforced(place.address)


def test_no_way_without_the_rules_stores_their_member(place):
    assert "@rules" not in run("export", "--folder", "source", "--no-rules").stdout
    run("import", "users.jsonl", *place.options, "--no-rules")
    with pynori.open(place.address) as db:
        first_line = json.loads(Path("users.jsonl").read_text().splitlines()[0])
        db.put("users/7", first_line)
        db.collection("Users").put(first_line, id=8)
        assert db.catalog() == {} and not any("@rules" in document.metadata for document in db.scan())


def test_a_member_that_another_client_has_stored_is_not_exported(url, server):
    name = url.rpartition("/")[2]
    with HttpClient(server.url) as client:
        client.request("PUT", f"/databases/{name}/docs?id=a", b'{"@metadata": {"@rules": {"Format": 1}}}')
        assert b"@rules" not in client.request("GET", f"/databases/{name}/export?no-rules=true")
        assert json.loads(client.request("GET", f"/databases/{name}/export"))["@metadata"]["@rules"] == NO_RULES
        for route in ("streams/docs", "docs?id=a", "collections/export?name=@empty", "queries?query=from%20@all_docs"):
            text = client.request("GET", f"/databases/{name}/{route}")
            assert b"@id" in text and b"@rules" not in text
    exported = run("export", "--url", server.url, "--database", name).stdout
    assert exported.count("@rules") == 1 and json.loads(exported)["@metadata"]["@rules"] == NO_RULES


def test_rules_without_a_document_to_carry_them_are_refused(place):
    with pynori.open(place.address) as db:
        db.collection("Users", unique=["email"])
    assert "--no-rules" in run("export", *place.options, "--output", "empty.jsonl", code=1).stderr
    assert not Path("empty.jsonl").exists()
    run("export", *place.options, "--no-rules")


@pytest.mark.parametrize(("file", "code"), [("users.ravendbdump", 6), ("users.jsonl", 1)])
def test_replace_does_not_install_a_unique_rule_over_duplicates(place, file, code):
    run("export", "--folder", "source", "--output", file)
    with pynori.open(place.address) as db:
        db.collection("Users").put({"email": "ada"}, id=9)
    message = run("import", file, *place.options, "--replace", code=code).stderr
    assert all(word in message for word in (RULE, "'users/2'", "'users/9'"))
    with pynori.open(place.address) as db:
        assert db.catalog()["Users"].unique == {}
        db.collection("Users").delete(9)
        db.collection("Users").set_schema({})  # The imported one would refuse the document that is older than it.
    run("import", file, *place.options, "--replace")
    assert_enforced(place.address)


@dataclass
class Login:
    address: Annotated[str, pynori.Formerly("email")] = ""


@dataclass
class Person:
    name: str


@dataclass
class Chief(Person):
    level: int = 1


@pytest.mark.parametrize("file", ["users.jsonl", "users.ravendbdump"])
def test_an_imported_rule_follows_the_former_names_of_the_target(place, file):
    run("export", "--folder", "source", "--output", "users.ravendbdump")
    with pynori.open(place.address) as db:
        db.collection(Login, "Users").put(Login("bob"), id=9)
    run("import", file, *place.options, "--replace")
    with pynori.open(place.address) as db:
        db.collection("Users").set_schema({})
        with pytest.raises(DuplicateValue):
            db.collection("Users").put({"address": "ada"})


@pytest.mark.parametrize("is_rule_in_target", [False, True])
def test_a_merge_finds_a_duplicate_under_a_former_name(db, is_rule_in_target):
    typed, ruled = ("Old", "New") if is_rule_in_target else ("New", "Old")
    db.collection(Login, typed).put(Login("ada"))
    db.collection(ruled, unique=["email"]).put({"email": "ada"})
    with pytest.raises(DuplicateValue):
        db.collection("Old").rename("New", merge=True, full_ids=True)
    assert db.collections()["Old"] == 1


@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_a_dump_with_a_related_base_class_is_refused_before_it_writes(place, options):
    with pynori.open("people") as db:
        db.collection(Person, "Staff").put(Person("ada"), id=1)
    run("export", "--folder", "people", "--output", "people.ravendbdump")
    with pynori.open(place.address) as db:
        db.collection(Chief, "Staff", base=Chief).put(Chief("bob"), id=2)
    result = CliRunner().invoke(cli, ["import", "people.ravendbdump", *place.options, *options])
    assert result.exit_code != 0 and "would be read as Chief" in result.output
    with pynori.open(place.address) as db:
        assert db.collections()["Staff"] == 1


def test_a_merge_respects_the_class_whose_default_collection_the_target_is(memory):
    memory.collection("People").put({"name": "ada"})
    chiefs = memory.collection(Chief)
    chiefs.put(Chief("bob"))
    with pytest.raises(InvalidArgument, match="would be read as Person"):
        chiefs.rename("People", merge=True, full_ids=True)


@pytest.mark.parametrize("file", ["people.jsonl", "people.ravendbdump"])
def test_a_subclass_that_is_the_base_of_the_collection_of_its_superclass_is_imported(place, file):
    with pynori.open("people") as db:
        db.collection(Chief, "People", base=Chief).put(Chief("bob"), id=1)
    run("export", "--folder", "people", "--output", file)
    run("import", file, *place.options)
    with pynori.open(place.address) as db:
        assert list(db.collection(Chief, "People")) == [Chief("bob")]


def test_an_import_into_the_default_collection_of_a_relative_is_refused(place):
    with pynori.open("chiefs") as db:
        db.collection(Chief).put(Chief("bob"), id=1)
    run("export", "--folder", "chiefs", "--output", "chiefs.jsonl")
    result = CliRunner().invoke(cli, ["import", "chiefs.jsonl", *place.options, "--collection", "People", "--full-ids"])
    assert result.exit_code != 0 and "would be read as Person" in result.output
    with pynori.open(place.address) as db:
        assert not db.collections()


def test_a_dump_does_not_bring_a_duplicate_under_a_later_name_in_silence(place):
    with pynori.open("logins") as db:
        db.collection(Login, "Users").put(Login("ada"), id=9)
    run("export", "--folder", "logins", "--output", "logins.ravendbdump")
    with pynori.open(place.address) as db:
        db.collection("Users", unique=["email"]).put({"email": "ada"}, id=1)
    result = CliRunner().invoke(cli, ["import", "logins.ravendbdump", *place.options])
    assert result.exit_code != 0 and "have the same value" in result.output


@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_the_refusal_of_a_dump_names_both_spellings_of_an_id(tmp_path, monkeypatch, options):
    monkeypatch.chdir(tmp_path)
    for folder, key in (("x", "aB"), ("y", "AB")):
        with pynori.open(folder) as db:
            db.collection("Links").put({"from": folder}, id=key)
    run("export", "--folder", "y", "-o", "y.ravendbdump")
    message = run("import", "y.ravendbdump", "--folder", "x", *options, code=6).stderr
    assert "'links/AB'" in message and "'links/aB'" in message
    with pynori.open("x") as db:
        assert db.get("links/aB") == {"from": "x"}


def test_a_salvage_carries_the_rules(place):
    run("salvage", "source", "--out", "rescued.jsonl")
    run("import", "rescued.jsonl", *place.options)
    assert_enforced(place.address)


def test_a_salvage_reports_rules_that_it_cannot_read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    fill("source")
    Path("source/configuration.json").write_text("{")
    result = CliRunner().invoke(cli, ["salvage", "source", "--out", "rescued.jsonl"])
    assert result.exit_code == 8 and "schemas are lost" in Path("rescued.jsonl.lost.txt").read_text()
    assert "ada" in Path("rescued.jsonl").read_text()


def test_a_salvage_does_not_give_out_the_number_of_a_deleted_document_again(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pynori.open("source") as db:
        ids = db.collection("Users").put_many([{}, {}])
        db.delete(ids[1])
    run("salvage", "source", "--out", "rescued.jsonl")
    run("import", "rescued.jsonl", "--folder", "target", "--create")
    with pynori.open("target") as db:
        assert db.collection("Users").put({}) not in ids
    assert not Path("rescued.jsonl.state.jsonl").exists()


def test_a_salvage_reports_a_half_done_rename(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pynori.open("source") as db:
        mark = {"Names": ["parts", "items"], "Operation": "begun"}
        db.put("@migrations/@renames/Parts/@to/Items/@mark", mark, collection="@migrations")
    result = CliRunner().invoke(cli, ["salvage", "source", "--out", "rescued.jsonl"])
    assert result.exit_code == 8 and "half done" in Path("rescued.jsonl.lost.txt").read_text()
