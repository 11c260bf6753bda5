"""A server does not take over a folder whose rules it would ignore."""

import tarfile
from pathlib import Path

import pytest

import pynori
from pynori.client.http import HttpClient, RequestFailed
from tests.servers import RestartableServer, stop_all


@pytest.fixture
def server(tmp_path):
    server = RestartableServer(tmp_path / "data").start()
    yield server
    stop_all([server])


def test_a_new_database_does_not_drop_the_rules_of_an_embedded_folder(server, tmp_path):
    with pynori.open(tmp_path / "shop") as db:
        db.collection("Users", unique=["mail"]).put({"mail": "a"})
    folder = server.directory / "Databases/Shop"
    folder.parent.mkdir(exist_ok=True)
    (tmp_path / "shop").rename(folder)
    with HttpClient(server.url) as client:
        with pytest.raises(RequestFailed, match="pynori copy"):
            client.call("PUT", "/admin/databases", {"DatabaseName": "Shop"})
        (folder / "configuration.json").unlink()
        client.call("PUT", "/admin/databases", {"DatabaseName": "Shop"})
    with pynori.open(f"{server.url}/Shop") as db:
        assert len(db.collection("Users")) == 1


def test_a_new_database_does_not_drop_a_rule_that_an_index_declares(server, tmp_path):
    with tarfile.open(Path(__file__).parents[1] / "compat/unique/1.tar.xz") as archive:
        archive.extractall(tmp_path / "old", filter="data")
    (server.directory / "Databases").mkdir(exist_ok=True)
    next((tmp_path / "old").rglob("indexes.json")).parent.rename(server.directory / "Databases/Old")
    with HttpClient(server.url) as client, pytest.raises(RequestFailed, match=r"delete its indexes\.json"):
        client.call("PUT", "/admin/databases", {"DatabaseName": "Old"})
