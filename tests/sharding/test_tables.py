"""CSV tables whose query cannot run twice with the same results."""

import asyncio
import csv
import io
import itertools
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from threading import Event

import pytest

from pynori.http.handlers.spooled_tables import SpooledTable
from tests.encrypted import KEY, MARKER
from tests.secured import secured_server
from tests.security.test_encrypted_server import MASTER, ok
from tests.sharding.databases import Db
from tests.waiting import until

COUNT = 20
LARGE = {f"things/{number}": {"Text": "x" * 100_000, f"Own{number}": 5} for number in range(COUNT)}


def rows_in(body: bytes) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(body.decode("utf-8-sig"))))


def has_own_value(row: dict[str, str]) -> bool:
    return [value for name, value in row.items() if name.startswith("Own") and value] == ["5"]


@contextmanager
def renaming_a_field(db: Db) -> Iterator[None]:
    has_ended = Event()

    def write() -> None:
        for number in itertools.count(COUNT):
            db.store({"things/0": {f"Own{number}": 5}})
            if has_ended.is_set():
                return

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            has_ended.set()
        writing.result()


@pytest.mark.parametrize("path", ["/streams/queries", "/collections/export"])
def test_a_long_table_does_not_fail_when_a_writer_adds_columns(db, path):
    db.store(LARGE)
    with renaming_a_field(db):
        tables = [
            rows_in(db.send("GET", path, query="from Things", name="Things", format="csv").body) for _ in range(2)
        ]
    for rows in tables:
        assert len(rows) == COUNT
        assert all(map(has_own_value, rows))


@pytest.mark.parametrize(
    "text",
    [
        "from Things order by random() limit 15",
        "from Things as t limit 15 select { Text: t.Text, ...{['Own' + Math.random()]: 5} }",
    ],
)
def test_a_long_table_of_random_results_has_all_their_columns(pair, text):
    pair.store(LARGE)
    for database in pair:
        rows = rows_in(database.send("GET", "/streams/queries", query=text, format="csv").body)
        assert len(rows) == 15
        assert all(map(has_own_value, rows))


def test_the_order_of_named_columns_changes_no_cell(pair):
    pair.store({"things/1": {"A": {"B": {"C": 1}, "D": 2}}})
    for database, fields in itertools.product(pair, (["A", "A.B"], ["A.B", "A"])):
        body = database.send("GET", "/streams/queries", query="from Things", format="csv", field=fields).body
        assert rows_in(body) == [{"A": '{"B":{"C":1},"D":2}', "A.B": '{"C":1}'}]


def unnamed_files_in(folder: Path) -> list[bytes]:
    """Return the contents of this process's open files that were created in a folder and have no name."""
    links = [link for link in Path("/proc/self/fd").iterdir() if link.exists()]
    return [link.read_bytes() for link in links if re.fullmatch(rf"{folder}/[^/]* \(deleted\)", str(link.readlink()))]


def test_waiting_rows_are_encrypted_and_leave_the_last_free_space_alone(certificates, tmp_path, monkeypatch):
    (tmp_path / "master.key").write_text(MASTER.text() + "\n")
    folder = tmp_path / "files"
    export = "/databases/Vault/collections/export?format=csv"
    files_at_end = []
    aclose = SpooledTable.aclose

    async def read_and_close(table: SpooledTable) -> None:
        files_at_end.extend(unnamed_files_in(folder))
        await aclose(table)

    async def run() -> None:
        async with secured_server(certificates, data_dir=folder, master_key_path=tmp_path / "master.key") as node:
            await ok(node, "POST", "/admin/secrets?name=Vault", KEY.text().encode())
            record = {"Encrypted": True, "Sharding": {"Shards": {"0": {}, "1": {}}}}
            await ok(node, "PUT", "/admin/databases?name=Vault", record)
            for number in range(4):
                await ok(node, "PUT", f"/databases/Vault/docs?id=notes/{number}", {"Text": MARKER + "x" * 500_000})
            monkeypatch.setattr(SpooledTable, "aclose", read_and_close)
            assert (await node.call("GET", export))[1].count(MARKER.encode()) == 4
            await until(lambda: files_at_end and not unnamed_files_in(folder))
            assert [len(file) > 1_000_000 and MARKER.encode() not in file for file in files_at_end] == [True]

            nearly_full = replace(node.server.disk_watch.measure(), free_bytes=2_000_000, refuse_bytes=1_000_000)
            monkeypatch.setattr(node.server.disk_watch, "measure", lambda: nearly_full)
            assert b"too little free space" in (await node.call("GET", export))[1]
            assert MARKER.encode() in (await node.call("GET", export + "&pageSize=1"))[1]
            assert unnamed_files_in(folder) == []

    asyncio.run(run())
