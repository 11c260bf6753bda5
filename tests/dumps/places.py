"""New databases in a folder, on a server or on shards, for tests that move data between two of them."""

from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

import pytest

import pynori
from pynori.client.http import HttpClient
from tests.api.test_verbs import run


class Place(NamedTuple):
    address: str
    options: list[str]

    def run(self, line: str, code: int = 0):
        return run(*line.split(), *self.options, code=code)

    def open(self):
        return pynori.open(self.address)


@pytest.fixture(params=["folder", "server", "shards"])
def new_place(request, tmp_path: Path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def create() -> Place:
        name = f"place{uuid4().hex}"
        if request.param == "folder":
            pynori.open(name).close()
            return Place(name, ["--folder", name])
        url = request.getfixturevalue("server_url")
        shards = {"Sharding": {"Shards": {"0": {}, "1": {}}}} if request.param == "shards" else {}
        with HttpClient(url) as client:
            client.call("PUT", "/admin/databases", {"DatabaseName": name} | shards)
        return Place(f"{url}/{name}", ["--url", url, "--database", name])

    return create


def move(source, target, exported="one.jsonl --collection tariffs", imported=""):
    source.run(f"export -o {exported}")
    target.run(f"import {exported.split()[0]} {imported}")
    return target
