"""A stored record, setting, definition or folder that cannot be used takes down one thing, and `/health` names it."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pynori.errors import DatabaseLoadFailure
from pynori.server import health
from pynori.server.server import Server

WithServer = Callable[..., None]
Change = Callable[[dict[str, Any]], None]
MAPS = ["from u in docs.Users select new { u.Name }"]


def prepare(with_server: WithServer, change: Change) -> None:
    """Two databases with two indexes and a document; the record of `odd` is changed past all checks."""

    async def steps(server: Server) -> None:
        for name in ("odd", "sound"):
            indexes = {"First": {"Maps": MAPS}, "Second": {"Maps": MAPS}}
            await server.databases.create({"DatabaseName": name, "Indexes": indexes}, 1)
            await server.databases.find(name).database.put("users/1", b'{"Name":"Ada"}')
        await server.state.records.update("odd", change)

    with_server(steps)


def problems(server: Server) -> str:
    assert server.databases.find("sound").problems() == []
    return "\n".join(each for each in health.full(server)["problems"] if each.startswith("database odd: "))


@pytest.mark.parametrize(
    ("change", "said", "faulty"),
    [
        (lambda record: record.update(Settings={"Indexing.MapBatchSize": 100}), "", []),
        (lambda record: record["Indexes"]["First"].update(LockMode="", Priority=""), "", []),
        (lambda record: record.update(Settings={"Indexing.MapBatchSize": "0"}), "the default is used", []),
        (lambda record: record.update(ConflictSolverConfig="latest"), "'ConflictSolverConfig' must be an object", []),
        (lambda record: record["Indexes"]["First"].update(Maps=7), "index First: its stored definition", ["First"]),
    ],
)
def test_the_rest_of_the_database_serves(with_server: WithServer, change: Change, said: str, faulty: list[str]) -> None:
    """The server starts, documents and other indexes are there, and a new definition mends a faulty index."""

    async def steps(server: Server) -> None:
        odd = server.databases.find("odd")
        assert odd.database.get("users/1") is not None
        assert said in problems(server) if said else not problems(server)
        assert [each.name for each in odd.indexes.all() if each.state == "Error"] == faulty
        await odd.indexes.put({"Name": "First", "Maps": MAPS})
        assert odd.indexes.find("First").state == "Normal"

    prepare(with_server, change)
    with_server(steps)


@pytest.mark.parametrize("field", ["Settings", "Analyzers"])
def test_a_record_that_cannot_be_used(with_server: WithServer, field: str) -> None:
    """Its database fails with the name of the field, lets go of its files, and opens once the record is mended."""

    async def steps(server: Server) -> None:
        assert f"'{field}' must be an object" in problems(server)
        with pytest.raises(DatabaseLoadFailure, match=field):
            server.databases.find("odd")
        await server.state.records.update("odd", lambda record: record.update({field: {}}))
        await server.databases.set_disabled("odd", False)
        assert server.databases.find("odd").database.get("users/1") is not None
        assert not problems(server)

    prepare(with_server, lambda record: record.update({field: ["wrong"]}))
    with_server(steps)


def test_a_folder_of_indexes_that_cannot_be_read(with_server: WithServer, tmp_path: Path) -> None:
    """The indexes are faulty and name the folder; the documents are served."""
    folder = tmp_path / "data" / "Indexes" / "odd"

    async def steps(server: Server) -> None:
        assert server.databases.find("odd").database.get("users/1") is not None
        assert problems(server).count(str(folder)) == 2

    prepare(with_server, lambda record: None)
    shutil.rmtree(folder)
    folder.write_text("no folder")
    with_server(steps)
