"""Compressed documents through `pynori.open` and the command line."""

from __future__ import annotations

from pathlib import Path

import pytest
import ravendb

import pynori
from pynori.errors import InvalidArgument
from tests.api.test_schemas import target_options
from tests.api.test_verbs import run
from tests.documents.test_compressed_rows import codings, order
from tests.encrypted import files_with

ORDERS = [order(number) for number in range(200)]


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
