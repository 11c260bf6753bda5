"""Tests that encrypted files hide their content, that any change to them is noticed, and that they may exceed
memory.

Each page has a seal of 40 bytes, its nonce and authentication tag, in a separate file that stores every seal twice.
"""

import ctypes
import gc
import os
import random
import shutil
import signal
import struct
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import blake2b
from pathlib import Path

import pytest
from pynori_core.base import CorruptError, WrongKey, xxh3_64_of
from pynori_core.storage import Env, decrypted_memory, page_budget, set_page_budget
from pynori_core.tools import Wreck, check

from pynori.runtime.system import resources
from pynori.security.keys import Key
from pynori.security.sodium import unseal
from pynori.server.process.open_files import needed_by
from tests.encrypted import KEY, MARKER, files_with
from tests.robustness.damage.sample import DATA, PAGE_SIZE, live_records, read_files

MIB = 2**20
RUN = 5  # the page type of a run, which stores a large value in consecutive pages
SEALS = "seals.pynori"
SEAL_COPIES = (0, 65_536)  # the offsets of the two copies of the first block of seals


def value(number: int, turn: int = 0) -> bytes:
    """Return a value that contains MARKER, its number and `turn`. Every tenth is large enough to need a run."""
    return f"{MARKER}{number:06}{turn:04}".encode() * (50 if number % 10 else 1_000)


def fill(env: Env, count: int, turn: int = 0) -> None:
    for start in range(0, count, 50):
        with env.write() as txn:
            for number in range(start, start + 50):
                txn.tree(b"values", create=True, integer=True).put(number, value(number, turn))


def read_all(folder: Path) -> list[bytes]:
    with Env.open(folder, key=KEY, read_only=True) as env, env.read() as txn:
        return [content for _, content in txn.tree(b"values").items()]


def write_at(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def stored(files: dict[str, bytes], page: int) -> tuple[bytes, bytes]:
    """The encrypted bytes of one of the first pages, and its seal."""
    return files[DATA][page * PAGE_SIZE :][:PAGE_SIZE], files[SEALS][16 + page * 40 :][:40]


def plant(folder: Path, page: int, content: bytes, seal: bytes) -> None:
    """Overwrite a page and its seal, and recompute the hashes of the blocks of seals."""
    write_at(folder / DATA, page * PAGE_SIZE, content)
    for offset in SEAL_COPIES:
        write_at(folder / SEALS, offset + 16 + page * 40, seal)
        block = (folder / SEALS).read_bytes()[offset + 8 : offset + 4_096]
        write_at(folder / SEALS, offset, struct.pack("<Q", xxh3_64_of(block)))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    with Env.create(tmp_path / "env", key=KEY) as env:
        fill(env, 50)
    return tmp_path / "env"


@pytest.fixture
def one_megabyte() -> Iterator[None]:
    """Set a page budget of 2 MiB, which leaves about one megabyte for decrypted pages."""
    before = page_budget()
    set_page_budget(2 * MIB)
    yield
    set_page_budget(before)


def test_files_are_as_the_format_says(folder: Path) -> None:
    """Nothing is in the clear, no nonce repeats, and libsodium alone decrypts a page."""
    assert files_with(folder, KEY.secret, KEY.engine_secret()) == [] and check(folder, KEY) == []
    files = read_files(folder)
    assert len({stored(files, page)[1][:24] for page in range(9, 24)}) == 15
    content, seal = stored(files, 3)
    with Env.open(folder, key=KEY) as env, env.read() as txn:
        key = blake2b(env.id + b"\1", key=KEY.derive("pynori storage"), digest_size=32).digest()
        assert unseal(key, seal[:24] + content + seal[24:], struct.pack("<Q", 3)) == txn.page(3)


@pytest.mark.parametrize("opener", [Env.open, Wreck, check])
def test_wrong_keys_change_nothing(folder: Path, opener: type) -> None:
    """A missing key, a wrong key and a key for plain files each get their own message."""
    Env.create(plain := folder.with_name("plain")).close()
    before = read_files(folder)
    for place, key, words in ((folder, None, "no key"), (folder, Key.generate(), "another"), (plain, KEY, "are not")):
        with pytest.raises(WrongKey, match=words):
            opener(place, key=key)
    assert read_files(folder) == before


def test_open_files_are_counted(folder: Path) -> None:
    """The server reserves what an environment keeps open, and one more for the change of journals."""
    gc.collect()
    before = resources.open_files()
    with Env.open(folder, key=KEY):
        assert resources.open_files() - before < needed_by(1, is_encrypted=True)


def test_changed_pages_are_noticed(folder: Path) -> None:
    """A flipped bit in a page or its seal; a page with its seal from another place, or another file of the same key."""
    with Env.create(other := folder.with_name("other"), key=KEY) as env:
        fill(env, 50)
    files, foreign, dice = read_files(folder), read_files(other), random.Random(1)

    def flipped(data: bytes) -> bytes:
        return (int.from_bytes(data) ^ 1 << dice.randrange(len(data) * 8)).to_bytes(len(data))

    for page in (*range(1, 7), *range(9, 20)):
        content, seal = stored(files, page)
        for wrong in ((flipped(content), seal), (content, flipped(seal)), stored(files, 21), stored(foreign, page)):
            plant(folder, page, *wrong)
            with pytest.raises(CorruptError, match=f"page {page}: fails authentication"):
                read_all(folder)
        plant(folder, page, content, seal)
    assert read_all(folder) == [value(number) for number in range(50)]


def test_an_old_page_in_its_own_place_is_noticed(folder: Path) -> None:
    """An older version of a page, as a lost write leaves it, fails authentication."""
    old = stored(read_files(folder), 3)[0]
    with Env.open(folder, key=KEY) as env:
        fill(env, 50, turn=1)
    write_at(folder / DATA, 3 * PAGE_SIZE, old)
    assert "page 3: fails authentication" in check(folder, KEY)[0]


@pytest.mark.parametrize("offset", SEAL_COPIES)
def test_one_copy_of_the_seals_is_enough(folder: Path, offset: int) -> None:
    """The check names the damaged one, and the next write of the block mends it."""
    write_at(folder / SEALS, offset + 100, b"damage")
    assert len(read_all(folder)) == 50 and "E2 violated" in check(folder, KEY)[0]
    with Env.open(folder, key=KEY) as env:
        fill(env, 50, turn=1)
    assert check(folder, KEY) == []


def test_changed_headers_with_right_hashes_are_noticed(folder: Path) -> None:
    """The headers of journal records and of the data file are authenticated, and not only hashed."""
    with Env.open(folder, key=KEY) as env:
        fill(env, 50, turn=1)
        crashed = shutil.copytree(folder, folder.with_name("crashed"))
    assert read_all(crashed)[0] == value(0, 1)
    files = read_files(crashed)
    record = live_records(files)[-1]
    header = bytearray(files[record.journal][record.offset :][:120])
    header[96] ^= 1  # its time
    header += struct.pack("<Q", xxh3_64_of(bytes(header), int.from_bytes(header[8:16], "little")))
    write_at(crashed / record.journal, record.offset, header)
    with pytest.raises(CorruptError, match=r"the record .* fails authentication"):
        read_all(crashed)
    header = bytearray(files[DATA][:504])
    header[55] ^= 1  # its sequence
    write_at(crashed / DATA, 0, header + struct.pack("<Q", xxh3_64_of(bytes(header))))
    with pytest.raises(WrongKey):
        read_all(crashed)


@pytest.mark.usefixtures("one_megabyte")
def test_snapshots_read_more_than_memory_holds(tmp_path: Path) -> None:
    """Threads scan, and keep cursors in pages that are gone, while a writer changes everything."""

    def scan(seed: int) -> None:
        with env.read() as txn:
            tree, dice = txn.tree(b"values"), random.Random(seed)
            waiting = tree.items()
            for number, content in tree.items():
                assert content == value(number, int(content[16:20])) and decrypted_memory() < 1.5 * MIB
                assert tree.get(other := dice.randrange(2_000)).startswith(value(other)[:16])
                if number % 400 == 0:
                    assert next(waiting)[1] == tree.get(number // 400)
            assert txn.tree(b"large").get(b"one") == large

    large = random.Random(0).randbytes(3 * MIB)
    with Env.create(tmp_path / "env", key=KEY) as env, ThreadPoolExecutor(3) as threads:
        with env.write() as txn:
            txn.tree(b"large", create=True).put(b"one", large)
        fill(env, 2_000)
        env.checkpoint()
        scans = threads.map(scan, range(4))
        fill(env, 2_000, turn=1)
        list(scans)
    assert check(tmp_path / "env", KEY) == []


@pytest.mark.usefixtures("one_megabyte")
def test_spilled_pages_are_encrypted(folder: Path) -> None:
    """What an old snapshot keeps from the data file goes to the disk, and comes back."""
    with Env.open(folder, key=KEY) as env, env.read() as old:
        fill(env, 2_000, turn=1)
        assert env.statistics()["spilled_bytes"] > 3 * MIB > decrypted_memory()
        assert old.tree(b"values").get(0) == value(0)
        maps = [line for line in Path("/proc/self/maps").read_text().splitlines() if str(folder) in line]
        spans = [[int(address, 16) for address in line.split()[0].split("-")] for line in maps]
        spilled = b"".join(ctypes.string_at(start, end - start) for start, end in spans)
        assert len(spilled) - spilled.count(0) > 2 * MIB and MARKER.encode() not in spilled
    assert read_all(folder) == [value(number, 1) for number in range(2_000)]


def test_a_file_outgrows_its_window(folder: Path) -> None:
    """An old snapshot keeps reading after the file has outgrown the address range that was reserved for it."""
    with Env.open(folder, key=KEY) as env, env.read() as old:
        items = old.tree(b"values").items()
        assert next(items) == (0, value(0))
        with env.write() as txn:
            assert max(txn.allocate(run_pages=33_000, type=RUN) for _ in range(3)) > 130_000
            txn.abort()
        with env.read() as new:
            assert (
                list(items)
                == list(new.tree(b"values").items(1))
                == [(number, value(number)) for number in range(1, 50)]
            )
    shutil.rmtree(folder)  # more than 1 GB of blocks


@pytest.mark.parametrize(
    ("first", "later", "reports"),
    [("pass", "enable()", 1), ("enable()", "disable()", 0), ("pass", "enable(); read(); disable()", 0)],
)
def test_faults_of_others_stay_theirs(folder: Path, first: str, later: str, reports: int) -> None:
    """Python's faulthandler never sees the engine's own page faults, whenever it is enabled or disabled.

    A real segmentation fault still ends the process.
    """
    program = f"""if True:
        import ctypes, resource
        from faulthandler import disable, enable
        from pynori_core.storage import Env, set_page_budget
        from tests.encrypted import KEY
        import pynori.runtime.codecs

        def read():
            with env.read() as txn:
                return txn.tree(b"values").get(0).count(b"x")

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        {first}
        set_page_budget({2 * MIB})
        env = Env.open({str(folder)!r}, key=KEY)
        old = env.read()
        for number in reversed(range(12)):  # the last ones are spilled
            with env.write() as txn:
                txn.tree(b"values").put(number, b"x" * {MIB})
        {later}
        print(read(), flush=True)
        ctypes.string_at(0)
    """
    env = os.environ | {name: os.environ.get(name, "") + ":handle_segv=0" for name in ("ASAN_OPTIONS", "TSAN_OPTIONS")}
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, env=env)
    assert (done.stdout, done.returncode) == (f"{MIB}\n", -signal.SIGSEGV), done.stderr
    assert done.stderr.count("Segmentation fault") == reports
