"""A program can list conflicts, read their versions, and resolve them without overwriting a version unseen."""

import asyncio
import gzip
import json

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import cli
from pynori.errors import ConcurrencyError, DocumentConflict, IncompleteResult, InvalidArgument

BIG = 2**63 - 1


def version(id, node, value):
    """Return a version in the form of a dump. Each node has its own database id."""
    document = value and {**value, "@metadata": {"@collection": "People"}}
    vector = f"{node}:1-{node * 21}A"
    time = f"2020-01-0{'ABC'.index(node) + 1}T00:00:00.0000000Z"
    fields = {"Id": id, "Doc": document, "Collection": "People", "Flags": "None", "Etag": 1}
    return fields | {"ChangeVector": vector, "LastModified": time}


IDS = [f"users/{number}" for number in range(1, 5)]
VERSIONS = [version(id, node, value) for id in IDS for node, value in (("B", None), ("A", {"n": BIG}))]
on_servers = pytest.mark.parametrize("connect", ["server", "cluster", "sharded"], indirect=True)


def import_versions(tmp_path, versions, *target):
    file = tmp_path / "conflicts.ravendbdump"
    file.write_bytes(gzip.compress(json.dumps({"BuildVersion": 72000, "Conflicts": versions}).encode()))
    result = CliRunner().invoke(cli, ["import", str(file), *target], catch_exceptions=False)
    assert result.exit_code == 0, result.output


@pytest.fixture
def receive(db, tmp_path):
    """Import concurrent versions into a database on a server."""
    url = db.backend.server_url()
    return lambda *versions: import_versions(tmp_path, versions, "--url", url, "--database", db.name, "--replace")


def test_a_document_without_a_conflict_has_no_versions(db):
    db.put("users/1", {})
    assert db.conflicts() == [] and db.conflict("users/1") is None and db.conflict("") is None
    with pytest.raises(InvalidArgument):
        db.resolve_conflict(db.conflict("users/1"), {})


@on_servers
def test_conflicts_are_listed_read_and_resolved(db, receive):
    receive(*VERSIONS)
    check_resolutions(db)


@pytest.mark.parametrize("connect", ["server", "cluster"], indirect=True)
def test_a_conflict_that_changes_a_count_makes_a_transaction_run_again(db, receive):
    db.put("users/1", {"n": 1}, collection="People")
    counts = []

    def function(session):
        counts.append(session.where("People").count())
        if len(counts) == 1:
            receive(version("users/1", "B", {"n": 2}), version("users/1", "C", {"n": 3}))

    with pytest.raises(IncompleteResult, match="users/1"):
        db.transaction(function)
    assert counts == [1]


def check_reads_are_whole_or_refused(db, lenient):
    for collection in ("People", "Pets"):
        db.put(f"{collection}/9", {"n": 5}, collection=collection)
    reads = [
        lambda handle, name: len(handle.collection(name)),
        lambda handle, name: len(list(handle.collection(name))),
        lambda handle, name: len(list(handle.scan(collection=name, newest_first=True))),
        lambda handle, name: handle.collection(name).count("n > 0"),
        lambda handle, name: handle.collection(name).where().sum(handle.collection(name).fields.n) // 5,
        lambda handle, name: handle.query(f"from {name} group by n select n, count() as c")[0]["c"],
    ]
    for read in reads * 4:  # A recurring query gets an index, and the engine runs it.
        with pytest.raises(IncompleteResult, match=r"'People'.*'users/\d'.*allow_partial=True"):
            read(db, "People")
        assert read(db, "Pets") == read(lenient, "People") == 1
    for read in (len, lambda handle: list(handle.scan()), lambda handle: list(handle.scan(prefix="Users/"))):
        with pytest.raises(IncompleteResult):
            read(db)
    with pytest.raises(IncompleteResult):
        db.collection("People").where().delete()
    assert len(list(db.scan(prefix="pets/"))) == 1
    for id in IDS:
        db.resolve_conflict(db.conflict(id), None)
    assert [read(db, "People") for read in reads] == [1] * len(reads)


@on_servers
def test_a_read_that_would_omit_documents_in_conflict_is_refused(db, receive):
    receive(*VERSIONS)
    with pynori.open(f"{db.backend.server_url()}/{db.name}", allow_partial=True) as lenient:
        check_reads_are_whole_or_refused(db, lenient)


@pytest.mark.parametrize("is_joined", [False, True])
def test_a_folder_with_conflicts_refuses_such_reads_too(tmp_path, is_joined):
    import_versions(tmp_path, VERSIONS, "--folder", str(tmp_path / "db"), "--create")
    with (
        pynori.open(tmp_path / "db", allow_partial=is_joined) as first,
        pynori.open(tmp_path / "db", allow_partial=not is_joined) as second,
    ):
        strict, lenient = (second, first) if is_joined else (first, second)
        with strict.snapshot() as snapshot, pytest.raises(IncompleteResult):
            snapshot.scan(collection="People")
        check_reads_are_whole_or_refused(strict, lenient)


def test_the_query_subcommand_has_the_option_that_the_error_names(tmp_path):
    import_versions(tmp_path, VERSIONS, "--folder", str(tmp_path / "db"), "--create")
    with pynori.open(tmp_path / "db") as db:
        db.collection("People").put({"n": 1})
    words = ["query", str(tmp_path / "db"), "from People"]
    refused, partial = (CliRunner().invoke(cli, words + option) for option in ([], ["--allow-partial"]))
    assert refused.exit_code != 0 and "allow_partial" in refused.output
    assert partial.exit_code == 0 and "1 result" in partial.output


@pytest.mark.parametrize("is_joined", [False, True])
def test_the_conflicts_of_a_folder_are_resolved(tmp_path, is_joined):
    import_versions(tmp_path, VERSIONS, "--folder", str(tmp_path / "db"), "--create")
    with pynori.open(tmp_path / "db") as holder, pynori.open(tmp_path / "db") as joined:
        check_resolutions(joined if is_joined else holder)


def check_resolutions(db):
    people = db.collection("People", unique="email")
    people.put({"email": "taken"}, id="users/0")
    assert db.conflicts() == IDS and db.conflicts(skip=1, limit=2) == IDS[1:3] and db.conflicts(limit=0) == []
    with pytest.raises(DocumentConflict, match="resolve_conflict"):
        db.get("users/1")
    conflict = db.conflict("users/1")
    assert [version.value for version in conflict.versions] == [{"n": BIG}, None]
    with pytest.raises(pynori.errors.DuplicateValue):
        db.resolve_conflict(conflict, {"email": "taken"})
    db.resolve_conflict(conflict, {"email": "free"})
    assert people.get("users/1") == {"email": "free"}
    db.resolve_conflict(db.conflict("users/2"), None)
    assert db.get("users/2") is None

    async def keep_first():
        adb = pynori.AsyncDatabase(db)
        for id in await adb.conflicts():
            conflict = await adb.conflict(id)
            await adb.resolve_conflict(conflict, conflict.versions[0].value)

    asyncio.run(keep_first())
    assert db.conflicts() == [] and people.get("users/4") == {"n": BIG}


@on_servers
def test_a_resolution_does_not_overwrite_what_arrived_meanwhile(db, receive, monkeypatch):
    receive(version("users/1", "A", {"n": 1}), version("users/1", "B", {"n": 2}))
    outdated = db.conflict("users/1")
    write = db.connected.write

    def write_after_an_arrival(transaction):
        receive(*(version("users/1", node, {"n": n}) for n, node in enumerate("ABC", 1)))
        return write(transaction)

    with monkeypatch.context() as patch, pytest.raises(ConcurrencyError):
        patch.setattr(db.connected, "write", write_after_an_arrival)
        db.resolve_conflict(outdated, {"n": 3})
    with pytest.raises(ConcurrencyError):
        db.resolve_conflict(outdated, None)
    current = db.conflict("users/1")
    assert [version.value["n"] for version in current.versions] == [1, 2, 3]
    db.resolve_conflict(current, {"n": 6})
    with pytest.raises(ConcurrencyError):
        db.resolve_conflict(current, {"n": 7})
    assert db.get("users/1") == {"n": 6}
