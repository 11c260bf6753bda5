"""What documents carry goes through `pynori export`, `pynori salvage` and both ways of importing, and is checked."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from pynori_core.documents import DocumentSnapshot
from pynori_core.storage import Env
from pynori_core.tools import dump_document

from pynori.cli import check, export, import_rows, salvage
from pynori.documents.series.commands import Entry, SeriesChange
from tests.compat.make_tables import Side
from tests.core.carrying import batch_with, one_of_each, values_of

LARGE = random.Random(1).randbytes(1_200_000)


async def command(api: Any, verb: Any, *words: object) -> Result:
    url = f"http://127.0.0.1:{api.door.listener.address.port}"
    return await asyncio.to_thread(CliRunner().invoke, verb.command, [*map(str, words), "--url", url])


def values(api: Any, name: str) -> dict[str, Any]:
    return values_of(api.server.databases.find(name).database.snapshot())


def test_an_export_is_imported_whole(run, open_api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also twice, and with a content across segments; a damaged content rejects the lines that name it."""
    monkeypatch.setattr("pynori.limits.IMPORT_SEGMENT_ROWS", 3)
    file = tmp_path / "all.jsonl"

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=Users/1", {"@extension": "Counter"}, 201)
            await api.json("PUT", "/databases/db/attachments?id=Users/1&name=large", LARGE, 201)
            await api.json("PUT", "/databases/db/attachments?id=Users/1&name=empty", b"", 201)
            votes = SeriesChange("users/1", "INC:Votes").increment([Entry(5, (2.0,))]).command()
            await api.server.databases.find("db").database.submit(batch_with(votes, *one_of_each("users/1")))
            assert "1 documents exported, and" in (await command(api, export, "--database", "db", "-o", file)).output
            for _ in range(2):
                done = await command(api, import_rows, file, "--database", "copy", "--create")
                assert done.exit_code == 0 and values(api, "copy") == values(api, "db"), done.output
            assert (await api.call("GET", "/databases/copy/attachments?id=users/1&name=large")).body == LARGE
            await api.json("PUT", "/admin/databases", {"DatabaseName": "posted"}, 201)
            await api.call("POST", "/databases/posted/import", file.read_bytes())
            assert values(api, "posted") == values(api, "db")
            file.write_bytes(b"\n".join(line for line in file.read_bytes().split(b"\n") if b'"Last":false' not in line))
            done = await command(api, import_rows, file, "--database", "hurt", "--create")
            assert done.exit_code == 8 and "or incomplete" in done.output
            assert [each["Name"] for each in values(api, "hurt")["ATTACHMENT Users/1"]] == ["empty", "File"]
            await command(api, export, "--database", "db", "--documents-only", "-o", file)
            assert json.loads(file.read_bytes())["@metadata"]["@id"] == "Users/1"

    run(main())


@pytest.fixture
def stored(tmp_path: Path) -> dict[str, Any]:
    """The values of the closed database `db` in `tmp_path`."""
    with closing(Side(tmp_path / "db", "A")) as side:
        side.put("users/1", "Users")
        side.writer.execute(batch_with(*one_of_each("users/1")))
        return values_of(DocumentSnapshot(side.store))


def test_a_salvage_is_imported_whole(run, open_api, tmp_path: Path, stored: dict[str, Any]) -> None:
    """The dump of the document names its rows too."""
    assert salvage.salvage(tmp_path / "db", tmp_path / "saved.jsonl")
    assert any(line.startswith("counter") and "likes" in line for line in dump_document(tmp_path / "db", "users/1"))

    async def main() -> None:
        async with open_api() as api:
            await command(api, import_rows, tmp_path / "saved.jsonl", "--database", "db")
            assert values(api, "db") == stored

    run(main())


@pytest.mark.parametrize(
    ("kind", "old", "new", "found"),
    [(1, b"Likes", b"Hates", "D11"), (6, b"small", b"smell", "A1"), (7, b"likes", b"hates", "D2")],
)
def test_check_finds_a_changed_row(tmp_path: Path, stored: Any, kind: int, old: bytes, new: bytes, found: str) -> None:
    """The pages are sound; only what the rows say is wrong."""
    assert CliRunner().invoke(check.command, [str(tmp_path / "db")]).exit_code == 0
    with Env.open(str(tmp_path / "db")) as env, env.write() as txn:
        rows = txn.tree(b"items", integer=True)
        for etag in range(1, 40):
            if (row := rows.get(etag)) and row[0] == kind:
                rows.put(etag, row.replace(old, new))
    done = CliRunner().invoke(check.command, [str(tmp_path / "db")])
    assert done.exit_code == 7 and f"{found}: " in done.output
