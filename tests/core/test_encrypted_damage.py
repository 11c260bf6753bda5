"""A page of an encrypted environment that goes bad after it has left memory fails reads, and never the process.

Decrypted pages are evicted from a small memory budget. A page that a reader still uses is first copied to a
temporary file. The tests evict pages by reading the value LARGE, and then damage the data file, those copies, or
both.
"""

import asyncio
import ctypes
import mmap
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from pynori_core.base import CorruptError, EngineError
from pynori_core.storage import Env, set_page_budget

from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import PynoriError
from tests.core.test_encryption import MIB, fill, one_megabyte, read_all, value  # noqa: F401  (a fixture)
from tests.encrypted import KEY
from tests.robustness.damage.sample import DATA, PAGE_SIZE

pytestmark = pytest.mark.usefixtures("one_megabyte")
ROOT = Path(__file__).resolve().parents[2]
MAP_FIXED = 0x10
MAPPINGS_MAX = int(Path("/proc/sys/vm/max_map_count").read_text())
LOST = "a page that was in use is lost"
LARGE = random.Random(0).randbytes(3 * MIB)


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Env]:
    """Yield a read-only encrypted environment with 1,000 values, and one value that exceeds the memory budget."""
    with Env.create(tmp_path / "env", key=KEY) as writable:
        fill(writable, 1_000)
        with writable.write() as txn:
            txn.tree(b"large", create=True).put(b"one", LARGE)
    with Env.open(tmp_path / "env", key=KEY, read_only=True) as opened:
        yield opened


def flip(folder: Path, pages: range) -> None:
    """Flip one bit in each of these pages of the data file. A second call repairs them."""
    with (folder / DATA).open("r+b") as file:
        for page in pages:
            file.seek(page * PAGE_SIZE + 100)
            byte = file.read(1)[0]
            file.seek(-1, 1)
            file.write(bytes([byte ^ 1]))


def test_a_large_value_is_asked_for_again_by_each_read(env: Env, tmp_path: Path) -> None:
    """One page in each stretch of the file goes bad between two reads, and is repaired before the next."""
    failures = 0
    for page in range(20, env.statistics()["file_pages"], 61):
        with env.read() as txn:
            assert txn.tree(b"large").get(b"one") == LARGE
        flip(tmp_path / "env", range(page, page + 1))
        try:
            with env.read() as txn:
                assert txn.tree(b"large").get(b"one") == LARGE
        except CorruptError as error:
            assert f"page {page}:" in str(error)
            failures += 1
        flip(tmp_path / "env", range(page, page + 1))
    assert failures  # how many of the pages have left memory depends on the other environments of the process


def test_a_read_that_is_in_a_page_gets_it_from_its_copy(env: Env, tmp_path: Path) -> None:
    """The cursor's pages leave memory and the whole file goes bad. The copies end with the transaction."""
    with env.read() as txn:
        waiting = txn.tree(b"values").items()
        assert next(waiting)[1] == value(0)
        assert txn.tree(b"large").get(b"one") == LARGE
        flip(tmp_path / "env", range(env.statistics()["file_pages"]))
        assert next(waiting)[1] == value(1)
    with pytest.raises(CorruptError), env.read() as txn:
        txn.tree(b"large").get(b"one")


def temporary_maps(folder: Path) -> list[tuple[int, int]]:
    """Return the address and size of each map of copies or of spilled pages."""
    lines = [line for line in Path("/proc/self/maps").read_text().splitlines() if str(folder) in line]
    spans = [[int(address, 16) for address in line.split()[0].split("-")] for line in lines if "(deleted)" in line]
    assert spans
    return [(start, end - start) for start, end in spans]


def overwrite_temporary_files(folder: Path) -> None:
    for address, size in temporary_maps(folder):
        ctypes.memset(address, 1, size)


def fail_temporary_files(folder: Path) -> None:
    """Map an empty file over the temporary files, so that touching them raises SIGBUS as a bad sector does."""
    with tempfile.TemporaryFile() as empty:
        for address, size in temporary_maps(folder):
            access = mmap.PROT_READ | mmap.PROT_WRITE
            place = ctypes.c_void_p(address), ctypes.c_size_t(size)
            ctypes.CDLL(None).mmap(*place, access, mmap.MAP_SHARED | MAP_FIXED, empty.fileno(), ctypes.c_long(0))


DAMAGES = pytest.mark.parametrize("damage", [overwrite_temporary_files, fail_temporary_files])


@DAMAGES
def test_a_page_that_is_lost_with_its_copy_fails_all_readers(env: Env, tmp_path: Path, damage: Callable) -> None:
    """Zeros are not taken for the end of a scan or for a missing key. The files open again once they are repaired."""
    pages = range(env.statistics()["file_pages"])
    bystander = env.read()
    bystanders_tree = bystander.tree(b"values")
    with pytest.raises(CorruptError, match=LOST), env.read() as txn:
        waiting = txn.tree(b"values").items()
        assert next(waiting)[1] == value(0)
        assert txn.tree(b"large").get(b"one") == LARGE
        flip(tmp_path / "env", pages)
        damage(tmp_path)
        with pytest.raises(CorruptError, match=LOST):
            next(waiting)
    flip(tmp_path / "env", pages)
    for read in (env.read, lambda: bystanders_tree.get(1), lambda: len(bystanders_tree)):
        with pytest.raises(CorruptError):
            read()
    bystander.close()
    env.close()
    assert len(read_all(tmp_path / "env")) == 1_000


def use_up_mappings() -> None:
    """Map one page of a file again and again, until the system refuses."""
    map_file = ctypes.CDLL(None).mmap
    map_file.restype = ctypes.c_ssize_t
    with tempfile.TemporaryFile() as empty:
        arguments = None, ctypes.c_size_t(1), mmap.PROT_READ, mmap.MAP_SHARED, empty.fileno(), ctypes.c_long(0)
        while map_file(*arguments) != -1:
            pass


def lose_a_page_without_mappings(folder: Path) -> None:
    """Lose a page that is in use after using up all mappings. This must run in a process of its own."""
    set_page_budget(2 * MIB)
    env = Env.open(folder / "env", key=KEY, read_only=True)
    txn = env.read()
    waiting = txn.tree(b"values").items()
    assert next(waiting)[1] == value(0)
    assert txn.tree(b"large").get(b"one") == LARGE
    flip(folder / "env", range(env.statistics()["file_pages"]))
    overwrite_temporary_files(folder)
    set_page_budget(0)  # an eviction could give a mapping back
    use_up_mappings()
    with pytest.raises(CorruptError, match=LOST):
        next(waiting)
    txn.close()
    env.close()


@pytest.mark.skipif("ASAN_OPTIONS" in os.environ, reason="a sanitizer cannot work without new mappings")
@pytest.mark.skipif(MAPPINGS_MAX > 1 << 20, reason="vm.max_map_count is too high to be reached")
def test_a_loss_does_not_end_a_process_that_has_used_up_its_mappings(env: Env, tmp_path: Path) -> None:
    env.close()
    program = f"""if True:
        from tests.core.test_encrypted_damage import Path, lose_a_page_without_mappings
        lose_a_page_without_mappings(Path({str(tmp_path)!r}))
    """
    ended = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=120)
    assert ended.returncode == 0, ended.stderr


@DAMAGES
def test_damaged_spilled_pages_are_neither_read_nor_stored(tmp_path: Path, damage: Callable) -> None:
    """Reads and writes fail from then on, and the journal brings back all that was acknowledged."""
    env = Env.create(tmp_path / "env", key=KEY)
    fill(env, 50)
    with env.read() as old:
        fill(env, 1_500, turn=1)
        damage(tmp_path)
        with pytest.raises(CorruptError, match=LOST), env.read() as txn:
            for number, stored in txn.tree(b"values").items():
                assert stored == value(number, 1)
        with pytest.raises(EngineError, match=LOST):
            fill(env, 50, turn=2)
        old.close()
    env.close()
    assert read_all(tmp_path / "env") == [value(number, 1) for number in range(1_500)]


def test_no_read_of_a_database_returns_after_a_loss(tmp_path: Path) -> None:
    """Scans that wait in a page fail, and so do new reads and writes. The database then opens with all documents."""
    options = DatabaseOptions(key=KEY)
    ids = [f"notes/{number}" for number in range(1_500)]
    body = b'{"Text": "%b", "@metadata": {"@collection": "Notes"}}' % value(1)[:800].ljust(3_000, b"x")

    async def main() -> None:
        database = await Database.create(tmp_path / "env", "db", options)
        for start in range(0, len(ids), 100):
            await asyncio.gather(*(database.put(id, body) for id in ids[start : start + 100]))
        await database.close()
        database = await Database.open(tmp_path / "env", "db", options)
        snapshot = database.snapshot()
        scans = [snapshot.items_since(400), snapshot.by_prefix("notes/"), database.items_since(0)]
        assert all(next(scan) for scan in scans)
        for _ in range(2):
            assert len(list(snapshot.items_since(600))) == len(ids) - 600
        pages = range((tmp_path / "env" / DATA).stat().st_size // PAGE_SIZE)
        flip(tmp_path / "env", pages)
        overwrite_temporary_files(tmp_path)
        reads = [
            *(scan.__next__ for scan in scans), snapshot.counts, snapshot.collections, lambda: snapshot.get("none"),
            lambda: snapshot.json(ids[-1]), lambda: database.get(ids[-1]), lambda: database.load(ids[-3:]),
            database.list_recent, database.collections, lambda: database.last_etag,
            lambda: database.outgoing(0, "", 10, MIB),
        ]  # fmt: skip
        for read in reads:
            with pytest.raises((EngineError, PynoriError), match=LOST):
                read()
        with pytest.raises(PynoriError, match=LOST):
            await database.delete(ids[0])
        assert LOST in str(database.failure)
        scans[-1].close()
        snapshot.close()
        await database.close()
        flip(tmp_path / "env", pages)
        database = await Database.open(tmp_path / "env", "db", options)
        assert [item.id for item in database.items_since(0)] == ids
        await database.close()

    asyncio.run(main())
