"""`read_only=True` reads and queries the latest commit, and writes nothing."""

import asyncio
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest

import pynori
from pynori.errors import DatabaseDoesNotExist, DatabaseInUse, ReadOnly
from tests.embed.folders import BY_NUMBER, embed, numbers_in_index, state_of

NEAREST = "from Rows where vector.search(embedding.text(text), 'aaa') limit 1"


def fill(db: pynori.Database) -> None:
    rows = db.collection("Rows", unique=["n"])
    rows.put({"n": 1, "text": "banana"}, id="rows/1", ttl=3_600)
    rows.put({"n": 2, "text": "cocoon"}, id="rows/2")
    db.put_index("ByNumber", BY_NUMBER)
    assert numbers_in_index(db) == [1, 2]


@pytest.mark.parametrize("key", [None, bytes(range(32))], ids=["plain", "encrypted"])
@pytest.mark.parametrize("state", ["closed", "behind", "crashed"])
def test_queries_change_no_file(tmp_path: Path, key: bytes | None, state: str) -> None:
    folder = tmp_path / "db"
    with pynori.open(folder, key=key, embed=embed) as db:
        db.set_compression(True)
        db.collection("Rows").keep_revisions(2)
        db.collection("Rows").set_schema({"required": ["n"]})
        fill(db)
        db.query(NEAREST)
    if state != "closed":
        with pynori.open(folder, key=key, join=False) as db:
            db.put("rows/3", {"n": 3, "text": "oak"})
            if state == "crashed":
                folder = shutil.copytree(folder, tmp_path / "copy", ignore=shutil.ignore_patterns("lock"))
    numbers = [1, 2] if state == "closed" else [1, 2, 3]
    before = state_of(folder)
    options = {"key": key, "embed": embed, "read_only": True}
    with pynori.open(folder, **options) as first, pynori.open(folder, scan_first=False, **options) as second:
        for db in (first, second):
            rows = db.collection("Rows", unique=["n"])
            assert numbers_in_index(db) == numbers == [row["n"] for row in rows]
            assert [row["n"] for row in db.query("from Rows where search(text, 'cocoon')")] == [2]
            assert db.query(NEAREST)[0]["n"] == 1
            assert rows.where().sum(rows.fields.n) == sum(numbers)
            assert len(db.query("from Rows group by text select text, count()")) == len(numbers)
            assert rows.duplicates() == [] and rows.schema() and rows.revisions(1)
        first.backup(tmp_path / "backups")
        assert state_of(folder) == before
        with pytest.raises(DatabaseInUse, match="read-only"):
            pynori.open(folder, key=key, join=False)
        before = state_of(folder)
    assert state_of(folder) == before


@pytest.mark.parametrize("place", ["alone", "joined", "server"])
def test_every_write_is_refused(tmp_path: Path, place: str, request: pytest.FixtureRequest) -> None:
    address = request.getfixturevalue("url") if place == "server" else tmp_path
    with pynori.open(address) as writer:
        fill(writer)
        if place == "alone":
            writer.close()
        with pynori.open(address, read_only=True) as db:
            rows = db.collection("Rows", unique=["n"])
            for write in (
                lambda: rows.put({}),
                lambda: db.put("rows/1", {}),
                lambda: rows.put_many([{}]),
                lambda: rows.upsert({"n": 1}, on="n"),
                lambda: rows.update(1, text=""),
                lambda: rows.increment(1, n=5),
                lambda: rows.delete(1),
                lambda: rows.where(rows.fields.n == 1).delete(),
                lambda: rows.rename("Others", full_ids=True),
                lambda: rows.attachments(1).put("a", b""),
                lambda: rows.series(1, "a").append(datetime.now(UTC), 1),
                lambda: rows.keep_revisions(1),
                lambda: db.put_index("Other", BY_NUMBER),
                lambda: db.reset_index("ByNumber"),
                lambda: db.delete_index("ByNumber"),
                lambda: db.transaction(lambda session: session.delete("rows/1")),
                rows.drop,
                db.checkpoint,
            ):
                with pytest.raises(ReadOnly):
                    write()
            assert db.transaction(lambda session: rows[1]["n"] + rows[2]["n"] + len(rows.query("n = 2"))) == 4


def test_nothing_is_created(tmp_path: Path) -> None:
    for folder in (tmp_path, tmp_path / "missing"):
        with pytest.raises(DatabaseDoesNotExist):
            pynori.open(folder, read_only=True)
    assert not list(tmp_path.iterdir())


def test_a_busy_reader_lets_writers_come_and_go(tmp_path: Path) -> None:
    with pynori.open(tmp_path) as writer:
        fill(writer)
    stop = threading.Event()
    with pynori.open(tmp_path, read_only=True) as db, ThreadPoolExecutor() as pool:

        def read() -> None:
            while not stop.wait(0.001):
                assert db.query("from index 'ByNumber' where n = 1") and list(db.scan()) and db.get("rows/1")

        reading = pool.submit(read)
        try:
            for number in range(3, 9):
                with pynori.open(tmp_path) as writer:
                    writer.put("rows/3", {"n": number})
                    assert db.get("rows/3") == {"n": number}
                assert numbers_in_index(db) == [1, 2, number]
        finally:
            stop.set()
        reading.result()


def test_a_writer_is_told_of_the_snapshot_that_keeps_it_out(tmp_path: Path) -> None:
    pynori.open(tmp_path).close()
    with pynori.open(tmp_path, read_only=True) as db, db.snapshot() as snapshot:
        with pytest.raises(DatabaseInUse, match=r"read-only\. End its scans"):
            pynori.open(tmp_path, timeout=0.5)
        assert snapshot.get("a") is None


def test_the_asyncio_form(tmp_path: Path) -> None:
    with pynori.open(tmp_path) as writer:
        fill(writer)

    async def read() -> None:
        async with pynori.aopen(tmp_path, read_only=True) as db:
            assert await db.get("rows/1") and len(await db.query("from Rows where n = 2")) == 1
            with pytest.raises(ReadOnly):
                await db.put("a", {})

    asyncio.run(read())


ON_A_SMALL_DISK = """
import contextlib, os, subprocess, sys, pynori
disk, ending = sys.argv[1:]
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", disk], check=True)
if not os.fork():
    db = pynori.open(disk + "/db")
    with contextlib.suppress(pynori.errors.DiskFull):
        for number in range(10**6):
            db.put(f"rows/{number}", {"n": number, "text": os.urandom(4_000).hex()})
    if ending == "close":
        db.close()
    os._exit(0)
os.wait()
with contextlib.suppress(OSError), open(disk + "/filler", "wb", 0) as filler:
    while True:
        filler.write(bytes(4_096))
for mode in ("ro", "rw"):
    subprocess.run(["mount", "-o", "remount," + mode, disk], check=True)
    with pynori.open(disk + "/db", read_only=True, scan_first=False) as db:
        assert len(db.query("from Rows where n < 5")) == 5
with pynori.open(disk + "/db") as db:
    for number in range(200):
        db.delete(f"rows/{number}")
with pynori.open(disk + "/db") as db:
    assert db.get("rows/199") is None and db.get("rows/200")
"""


@pytest.mark.parametrize("ending", ["close", "crash"])
def test_a_full_disk_and_a_read_only_mount(tmp_path: Path, ending: str) -> None:
    if not shutil.which("unshare") or subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode:
        pytest.skip("this user may not create a mount namespace")
    subprocess.run(["unshare", "-rm", sys.executable, "-c", ON_A_SMALL_DISK, tmp_path, ending], check=True)
