"""Compressed documents through `pynori.open` and the command line."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import ravendb

import pynori
from pynori.cli.check import check_of_database
from pynori.errors import InvalidArgument
from tests.api.test_schemas import target_options
from tests.api.test_verbs import run
from tests.documents.test_compressed_rows import codings, dictionary_keys, order
from tests.encrypted import files_with

ORDERS = [order(number) for number in range(200)]
ENDLESS_WRITER = """
import itertools, sys, pynori

db = pynori.open(sys.argv[1])
db.set_compression(True)
for number in itertools.count():
    db.collection(f"Orders{number}").put_many([{"text": f"batch {number} " * 40}] * 100)
    print(flush=True)
"""


def test_an_encrypted_folder_and_its_restored_copy(tmp_path: Path) -> None:
    key = bytes(range(32))
    with pynori.open(tmp_path / "db", key=key) as db:
        db.set_compression(["Orders"])
        db.collection("Orders").put_many(ORDERS)
        db.backup(tmp_path / "backups")
    for db in pynori.open(tmp_path / "db", key=key), pynori.restore(tmp_path / "backups", tmp_path / "new", key=key):
        with db:
            assert db.compression() == ["Orders"]
            batches = db.subscribe("all", "Orders", timeout=0)
            assert [stored["lines"] for batch in batches for stored in batch] == [given["lines"] for given in ORDERS]
    assert files_with(tmp_path, b"a line of order") == []


@pytest.mark.parametrize("book_count", [1, 280])
def test_loaded_documents_do_not_count_against_the_memory_of_a_map(book_count: int) -> None:
    ids = [f"books/{number % book_count}" for number in range(600)]
    with pynori.open("mem://") as db:
        db.set_compression(True)
        for id in ids[:book_count]:
            db.collection("Books").put({"name": id, "text": "x" * 1_000_000}, id=id)
        db.collection("Shelves").put_many([{"books": ids}, {"books": ids[:1]}])
        is_right = 's.books.All(b => LoadDocument(b, "Books").name == b)'
        db.put_index("Loading", f"from s in docs.Shelves select new {{ isRight = {is_right} }}")
        assert [shelf["books"] for shelf in db.query("from index Loading where isRight = true")] == [ids, ids[:1]]


def test_a_renamed_collection_is_scanned_reported_and_exported(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    lines = sorted(given["lines"] for given in ORDERS)
    with pynori.open(folder) as db:
        db.set_compression(True)
        db.collection("Orders").put_many(ORDERS)
        assert db.collection("Orders").rename("Sales", full_ids=True) == len(ORDERS)
        assert sorted(sale["lines"] for sale in db.collection("Sales").scan()) == lines
        (report,) = db.query("from Sales select sum(number) as total, countDistinct(number) as numbers")
        assert (report["total"], report["numbers"]) == (sum(range(200)), 200)
    assert sum(codings(folder)) >= len(ORDERS)
    dump = tmp_path / "sales.ravendbdump"
    run("export", "--folder", folder, "--output", dump)
    run("import", dump, "--folder", tmp_path / "imported", "--create")
    with pynori.open(tmp_path / "imported") as db:
        assert sorted(sale["lines"] for sale in db.collection("Sales").scan()) == lines


def test_a_kill_while_dictionaries_are_made_loses_no_document(tmp_path: Path) -> None:
    folder = tmp_path / "db"
    with subprocess.Popen([sys.executable, "-c", ENDLESS_WRITER, folder], stdout=subprocess.PIPE) as writer:
        assert writer.stdout is not None
        try:
            assert writer.stdout.read(10) == b"\n" * 10
        finally:
            writer.kill()
        batch_count = 10 + len(writer.stdout.read())
    with pynori.open(folder) as db:
        for number in range(batch_count):
            texts = [stored["text"] for stored in db.collection(f"Orders{number}").scan()]
            assert texts == [f"batch {number} " * 40] * 100
    assert dictionary_keys(folder)
    assert check_of_database(folder) == []


@pytest.mark.parametrize("collections", ["Orders", None, 1, [dict], [""]])
def test_wrong_collections_are_refused(collections) -> None:
    with pynori.open("mem://") as db:
        with pytest.raises(InvalidArgument):
            db.set_compression(collections)
        assert db.compression() is False


def test_the_command_line(tmp_path: Path, url: str) -> None:
    folder = tmp_path / "db"
    with pynori.open(folder) as db:
        db.collection("Orders").put_many(ORDERS)
    run("compression", "enable", folder, "Orders")
    run("compact", folder)
    assert sum(codings(folder)) == len(ORDERS)

    url = f"{url}-copy"
    run("copy", folder, url)
    assert run("compression", "show", url).stdout == "Orders\n"
    run("compression", "enable", url)
    assert run("compression", "show", url).stdout == "all collections\n"
    dump = tmp_path / "shop.ravendbdump"
    run("export", *target_options(url), "--output", dump)
    run("import", dump, "--folder", tmp_path / "imported", "--create")
    run("compact", tmp_path / "imported")
    assert sum(codings(tmp_path / "imported")) == len(ORDERS)

    run("compression", "disable", folder)
    assert run("compression", "show", folder).stdout == "no collection\n"
    run("compact", folder)
    assert sum(codings(folder)) == 0


def test_the_official_client_changes_the_setting(url: str) -> None:
    server, _, name = url.rpartition("/")
    with pynori.open(url) as db, ravendb.DocumentStore(server, name) as store:
        store.initialize()
        setting = ravendb.DocumentsCompressionConfiguration(collections=["Orders"])
        store.maintenance.send(ravendb.UpdateDocumentsCompressionConfigurationOperation(setting))
        assert db.compression() == ["Orders"]
