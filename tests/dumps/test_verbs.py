"""`pynori import` and `pynori export` with dumps and with folders."""

import gzip
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli import export, import_rows
from pynori.security.keys import Key
from tests.dumps.remote import document, dump_of
from tests.encrypted import KEY, MARKER, files_with


@pytest.fixture
def run(server_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)

    def invoke(line: str, exit_code: int = 0, **more):
        verb, *words = line.split()
        command = {"import": import_rows, "export": export}[verb].command
        done = CliRunner().invoke(command, [*words, "--url", server_url], catch_exceptions=False, **more)
        assert done.exit_code == exit_code, done.output
        return done

    return invoke


@pytest.mark.parametrize("name", ["all.ravendbdump", "all.jsonl"])
def test_from_a_server_through_a_folder_and_back(run, filled, new, name: str) -> None:
    """A folder names what it has no place for. A pipe is known by its content."""
    copy, is_dump = new(), "dump" in name
    run(f"export --database {filled.name} -o {name}")
    said = run(f"import {name} --folder shop --create", 8 if is_dump else 0).output
    if is_dump:
        assert "identity 'numbered|': a folder has no identities" in said
        assert "Docs: 55" in run(f"import {name} --dry-run").output
    run(f"export --folder shop -o {name}")
    run(f"import - --database {copy.name}", input=Path(name).read_bytes())
    found, wanted = copy.content(), filled.content()
    for kind in ("attachments", "counters", "timeSeries", "conflicts", *["documents"] * is_dump):
        assert found[kind] == wanted[kind]
    assert copy.record()["Indexes"] == (filled.record()["Indexes"] if is_dump else {})


def test_the_ids_of_a_folder_go_on(run, new) -> None:
    """Also that of a deleted document is not given again. Key, script and collection apply."""
    with pynori.open("shop") as shop:
        for _ in range(3):
            shop.collection("Items").put({"n": 1})
        shop.collection("Others").put({})
        shop.delete("items/3-A")
        assert "Stop it first" in run("export --folder shop -o a.ravendbdump", 1).output
    Path("key").write_text(Key.generate().text())
    Path("a.js").write_text("this.n += 1", encoding="utf-16")
    run("export --folder shop -o a.bin --format dump --gzip --collection items --script a.js --dump-key-file key")
    copy = new()
    assert "no key was given" in run(f"import a.bin --database {copy.name}", 1).output
    run(f"import a.bin --database {copy.name} --dump-key-file key --in-the-clear")
    assert [each.get("n") for each in copy.documents().values()] == [None, 2, 2]
    assert copy.get("hilo/next", tag="items")["Low"] == 4


def test_mistakes(run, filled) -> None:
    """Each is named, and a failed export leaves no file."""
    Path("cut.ravendbdump").write_bytes(filled.export()[:-5])
    Path("late.js").write_text("if (this.age) throw new Error('too old')")
    for line, exit_code, cause in (
        ("import cut.ravendbdump --dry-run", 1, "truncated"),
        ("import cut.ravendbdump --folder none", 5, "none"),
        ("import cut.ravendbdump --folder a --database a", 2, "--folder does not apply"),
        ("import cut.ravendbdump --database a --id-field a", 2, "--id-field does not apply"),
        ("import cut.ravendbdump --database a --only Docs", 2, "item type 'Docs'"),
        ("export --database a --only Documents", 2, "--format dump"),
        (f"export --database {filled.name} -o out.ravendbdump --script late.js", 1, "too old"),
    ):
        assert cause in run(line, exit_code).output
    assert not list(Path().glob("out*"))


def test_an_encrypted_folder_leaves_nothing_readable(run, tmp_path: Path) -> None:
    """Also the notes of an import of rows with a rejected one, with which the next run doubles nothing."""
    Path("key").write_text(KEY.text())
    target = "--folder vault --key-file key --create"
    run(f"import - {target}", input=dump_of(Docs=[document(MARKER)]))
    rows = Path("rows.json.gz")
    own = json.dumps(document(f"{MARKER}/own"))
    rows.write_bytes(gzip.compress(f'[{{"n":1}},\n{{"n":2}},\n{own},\n7]'.encode()))
    run(f"import {rows} {target} --collection {MARKER}", 8)
    assert len(list(tmp_path.glob("rows.json.gz.import-*"))) == 2 and not files_with(tmp_path)
    rows.write_bytes(gzip.compress(f'[{{"n":2}},{{"n":1}},{own}]'.encode()))
    said = run(f"import {rows} {target} --collection {MARKER}").output
    assert "2 rows are known" in said
    assert run("export --folder vault --key-file key --in-the-clear").output.count('"n":') == 2
    assert "--key-file" in run("export --folder vault", 1).output


@pytest.mark.parametrize("name", ["out.jsonl", "out.ravendbdump"])
def test_a_misspelt_collection_replaces_no_export(run, new, name: str) -> None:
    """A collection that has been emptied is still known."""
    served = new()
    with pynori.open("shop") as folder, pynori.open(f"{served.url}/{served.name}") as remote:
        for db in (folder, remote):
            db.collection("Orders").put({"n": 1})
            db.collection("Jobs").put({}, id="jobs/1")
            db.delete("jobs/1")
    for source in ("--folder shop", f"--database {served.name}"):
        run(f"export {source} --collection orders -o {name}")
        earlier = Path(name).read_bytes()
        assert "Did you mean 'Orders'?" in run(f"export {source} --collection Order -o {name}", 5).output
        assert Path(name).read_bytes() == earlier
        run(f"export {source} --collection Jobs -o {name}")


def test_passwords_are_exported_only_on_request(run, new) -> None:
    served, copy = new(), new()
    string = {"Type": "Sql", "Name": "pg", "FactoryName": "Npgsql", "ConnectionString": f"Host=db;Password={MARKER}"}
    served.call("PUT", "admin/connection-strings", json=string)
    for option, has_password in (("", False), ("--include-secrets", True)):
        run(f"export --database {served.name} -o out.ravendbdump --gzip {option}")
        assert (MARKER.encode() in gzip.decompress(Path("out.ravendbdump").read_bytes())) == has_password
        run(f"import out.ravendbdump --database {copy.name}")
        assert ("pg" in copy.record()["SqlConnectionStrings"]) == has_password
    assert MARKER.encode() in gzip.decompress(served.export(CompressionAlgorithm="Gzip"))  # as in RavenDB


def test_a_script_covers_revisions_and_conflicts(run, new) -> None:
    """Both in an export and in an import. A deleted document has revisions too."""
    served, copy = new(), new()
    served.call("POST", "admin/revisions/config", json={"Default": {"MinimumRevisionsToKeep": 9}})
    with pynori.open(f"{served.url}/{served.name}") as db:
        for id, age in (("users/1", 1), ("users/1", 2), ("users/2", 1)):
            db.put(id, {"ssn": MARKER, "age": age, "@metadata": {"@collection": "Users"}})
        db.delete("users/2")
    version = {"Id": "torn", "Collection": "Things", "LastModified": "2020-01-02T03:04:05.1234567Z"}
    vectors = (f"{tag}:1-{tag * 21}A" for tag in "BC")
    versions = [
        version | {"ChangeVector": vector, "Doc": document("torn", ssn=MARKER, side=vector)} for vector in vectors
    ]
    served.load(dump_of(Conflicts=versions))
    Path("a.js").write_text("delete this.ssn")
    run(f"export --database {served.name} -o masked.ravendbdump --gzip --script a.js")
    text = gzip.decompress(Path("masked.ravendbdump").read_bytes())
    assert MARKER.encode() not in text and len(json.loads(text)["RevisionDocuments"]) >= 4
    assert len(json.loads(text)["Conflicts"]) == 2
    run(f"export --database {served.name} -o all.ravendbdump")
    run(f"import all.ravendbdump --database {copy.name} --script a.js")
    assert [revision["age"] for revision in copy.revisions("users/1")] == [2, 1]
    assert len(copy.versions("torn")) == 2
    assert MARKER.encode() not in gzip.decompress(copy.export(CompressionAlgorithm="Gzip"))
    assert "in conflict" in run(f"export --database {served.name} --documents-only", 6).output


def test_a_script_that_skips_a_document_skips_its_revisions(run, new) -> None:
    source, target = new(), new()
    source.call("POST", "admin/revisions/config", json={"Default": {"MinimumRevisionsToKeep": 9}})
    for id, is_private in (("a", False), ("a", True), ("b", False)):
        source.call("PUT", f"docs?id={id}", json={"private": is_private, "@metadata": {"@collection": "Users"}})
    Path("skip.js").write_text("if (this.private) throw 'skip'")
    run(f"export --database {source.name} -o all.ravendbdump")
    run(f"import all.ravendbdump --database {target.name} --script skip.js")
    assert [len(target.revisions(id)) for id in "ab"] == [0, 1]


@pytest.mark.parametrize("name", ["all.ravendbdump", "all.jsonl"])
def test_an_encrypted_file_needs_an_encrypted_target_or_a_choice(run, new, name: str) -> None:
    Path("key").write_text(KEY.text())
    Path("key").chmod(0o600)
    with pynori.open("vault", key=KEY) as db:
        db.put("things/1", {"secret": MARKER}, collection="Things")
    run(f"export --folder vault --key-file key --output-key-file key -o {name}")
    served, command = new(), f"import {name} --dump-key-file key --create"
    for target in ("--folder plain", f"--database {served.name}"):
        assert "--in-the-clear" in run(f"{command} {target}", 2).output
    assert not Path("plain").exists() and not served.documents()
    run(f"{command} --dry-run")
    for folder, option, key in (("sealed", "--key-file key", KEY), ("plain", "--in-the-clear", None)):
        run(f"{command} --folder {folder} {option}")
        with pynori.open(folder, key=key) as db:
            assert db.get("things/1")["secret"] == MARKER
    assert "--in-the-clear" in run(f"{command} --folder plain", 2).output
    run(f"{command} --folder plain --key-file key", 1)
